//! The baseline for a large result: a bare tonic stream through two relays.

use std::net::SocketAddr;
use std::pin::Pin;

use proto::ensemble::overlay::v1 as pb;
use proto::ensemble::overlay::v1::overlay_service_client::OverlayServiceClient;
use proto::ensemble::overlay::v1::overlay_service_server::{OverlayService, OverlayServiceServer};
use proto::ensemble::overlay::v1::query_response::Content;
use tokio_stream::Stream;
use tonic::{Request, Response, Status};

/// The size of a message, in bytes, which is also that of a pipe.
const MESSAGE_BYTES: usize = 64 << 10;

/// One process of the stream's baseline
#[derive(Clone, Debug, clap::Args)]
pub(super) struct StreamRelay {
    address: SocketAddr,
    /// The process to relay; without one, it makes as many bytes as the query's operation says
    next: Option<SocketAddr>,
}

impl StreamRelay {
    pub(super) async fn run(self) -> anyhow::Result<()> {
        testing::bench::baseline::exit_with_parent()?;
        let address = self.address;
        let server =
            tonic::transport::Server::builder().add_service(OverlayServiceServer::new(self));
        Ok(server.serve(address).await?)
    }
}

#[tonic::async_trait]
impl OverlayService for StreamRelay {
    type QueryStream = Pin<Box<dyn Stream<Item = Result<pb::QueryResponse, Status>> + Send>>;

    async fn query(
        &self,
        request: Request<pb::QueryRequest>,
    ) -> Result<Response<Self::QueryStream>, Status> {
        let request = request.into_inner();
        if let Some(next) = self.next {
            let client = OverlayServiceClient::connect(format!("http://{next}")).await;
            let mut client = client.map_err(|error| Status::from_error(error.into()))?;
            return Ok(Response::new(Box::pin(client.query(request).await?.into_inner())));
        }
        let message = |content| Ok(pb::QueryResponse { content: Some(content), ..<_>::default() });
        let count = request.operation.parse().unwrap_or(0) / MESSAGE_BYTES;
        let lines = std::iter::repeat_n(Content::Text("x".repeat(MESSAGE_BYTES)), count);
        let summary = Content::Summary(pb::QuerySummary { complete: true, ..<_>::default() });
        Ok(Response::new(Box::pin(tokio_stream::iter(lines.chain([summary]).map(message)))))
    }

    async fn forward(
        &self,
        _: Request<pb::ForwardRequest>,
    ) -> Result<Response<pb::ForwardResponse>, Status> {
        Err(Status::unimplemented("it only streams"))
    }

    async fn get_metrics(
        &self,
        _: Request<pb::GetMetricsRequest>,
    ) -> Result<Response<pb::GetMetricsResponse>, Status> {
        Err(Status::unimplemented("it only streams"))
    }
}
