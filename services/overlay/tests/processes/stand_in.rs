//! Tests a worker that serves only the original spec's `OverlayNode`.

use overlay::client::{Operation, Team};
use proto::compat::overlay_node_server::{OverlayNode, OverlayNodeServer};
use proto::compat::{MetricsRequest, MetricsResponse, Request, Response};
use tonic::Status;

use crate::cluster::{LONG_FAILURE_TIMEOUT, Overlay, TIMEOUT, process};

struct OwnWorker;

#[tonic::async_trait]
impl OverlayNode for OwnWorker {
    async fn forward(
        &self,
        request: tonic::Request<Request>,
    ) -> Result<tonic::Response<Response>, Status> {
        let Request { payload, hops } = request.into_inner();
        let result = format!("own-{}-{}", hops.concat(), payload.len());
        Ok(tonic::Response::new(Response { result, hops }))
    }

    async fn get_metrics(
        &self,
        _: tonic::Request<MetricsRequest>,
    ) -> Result<tonic::Response<MetricsResponse>, Status> {
        Err(Status::unimplemented(""))
    }
}

#[tokio::test]
async fn own_worker_takes_part_until_ours_returns() {
    let mut cluster = Overlay::start(&[LONG_FAILURE_TIMEOUT]).await;
    cluster.nodes.kill('F');
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let server = tonic::transport::Server::builder().add_service(OverlayNodeServer::new(OwnWorker));
    let address = cluster.nodes.address('F').parse().unwrap();
    let server = tokio::spawn(server.serve_with_shutdown(address, async { drop(stopped.await) }));
    cluster.until(|response| response.complete && response.result.contains("own-AE-5")).await;

    let client = cluster.client('A').await;
    let text = "word ".repeat(60_000).into_bytes();
    assert!(process(&client, &text, TIMEOUT).await.unwrap().result.contains("own-AE-300000"));
    let count =
        client.forward(text, Operation::WordCount, Team::Unspecified, TIMEOUT).await.unwrap();
    assert_eq!((count.complete, &*count.result), (true, "0 60000 300000"));
    let found = cluster.query(&["sample", "OZONE"]).await;
    assert_eq!(found.problems(), ["F Missing: F does not serve Query"]);

    drop(stop);
    server.await.unwrap().unwrap();
    cluster.until(|response| response.missing.iter().any(|missing| missing.process == "F")).await;
    cluster.run('F');
    cluster.until(|response| response.result.contains("F-processed")).await;
}
