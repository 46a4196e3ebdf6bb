//! Tests the commands against a legacy server, which offers only the service from the original spec
//! (`docs/origin.md`).

use proto::compat::overlay_node_server::{OverlayNode, OverlayNodeServer};
use proto::compat::{MetricsRequest, MetricsResponse, Request, Response};
use testing::commands::Shell;
use testing::server::Server;
use tonic::Status;

const COMPLETE: &str = "A|B|C-processed;B-processed;E|F-processed;D-processed;E-processed";

/// A legacy server whose result depends on the payload.
struct LegacyServer;

#[tonic::async_trait]
impl OverlayNode for LegacyServer {
    async fn forward(
        &self,
        request: tonic::Request<Request>,
    ) -> Result<tonic::Response<Response>, Status> {
        let result = match request.get_ref().payload.as_str() {
            "pink-is-down" => "A|B|C-processed;B-processed",
            "overloaded" => "",
            _ => COMPLETE,
        };
        Ok(tonic::Response::new(Response { result: result.into(), hops: vec!["A".into()] }))
    }

    async fn get_metrics(
        &self,
        _: tonic::Request<MetricsRequest>,
    ) -> Result<tonic::Response<MetricsResponse>, Status> {
        let metrics = MetricsResponse { is_healthy: true, queue_size: 7, ..<_>::default() };
        Ok(tonic::Response::new(metrics))
    }
}

#[tokio::test]
async fn commands_fall_back_to_the_compat_protocol() {
    let mut server = Server::bind().await;
    let service = OverlayNodeServer::new(LegacyServer);
    server.serve(tonic::transport::Server::builder().add_service(service)).await;
    let shell = Shell::at_endpoint(overlay_tools::SYSTEM.commands, &server.address());
    assert_eq!(shell.succeed("forward hello").await.text.lines().next(), Some(COMPLETE));
    assert_eq!(shell.succeed("status").await.json[0][0]["metrics"]["queued"], 7);
    assert!(shell.succeed("test").await.text.contains("3 steps, 0 failed"));

    let partial = shell.run("forward pink-is-down").await;
    assert_eq!(partial.failure.unwrap().code, 3);
    let missing = partial.json[0]["missing"].as_array().unwrap().iter();
    assert_eq!(missing.map(|absent| &absent["process"]).collect::<Vec<_>>(), ["D", "E", "F"]);
    assert!(shell.fail("forward overloaded", 1).await.contains("returned an empty result"));
    for option in ["--team pink", "--operation digest"] {
        let error = shell.fail(&format!("forward {option} hello"), 1).await;
        assert!(error.contains("the compat protocol does not support"), "{error}");
    }
}
