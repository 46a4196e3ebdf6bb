//! The requests of the client: how to send each one, and whether it only reads.

use chassis::client::channel::Channel;
use proto::ensemble::chord::v1 as pb;
use proto::ensemble::chord::v1::node_service_client::NodeServiceClient;
use proto::ensemble::chord::v1::registry_service_client::RegistryServiceClient;
use tonic::{Request, Response, Status};

/// The longest response: all nodes of a registry.
const RESPONSE_LIMIT: usize = 64 << 20;

pub(crate) trait ClientRequest: Clone + Send + 'static {
    type Answer: Send;
    /// Whether it changes nothing, so that it is always safe to retry.
    const IS_READ: bool;

    fn ask(
        request: Request<Self>,
        channel: Channel,
    ) -> impl Future<Output = Result<Response<Self::Answer>, Status>> + Send;
}

fn registry(channel: Channel) -> RegistryServiceClient<Channel> {
    RegistryServiceClient::new(channel).max_decoding_message_size(RESPONSE_LIMIT)
}

fn node(channel: Channel) -> NodeServiceClient<Channel> {
    NodeServiceClient::new(channel)
}

/// One line per request: its service and method, its response, and whether it only reads.
macro_rules! requests {
    ($($request:ident: $service:ident.$method:ident -> $answer:ident, reads $reads:literal;)*) => {
        $(impl ClientRequest for pb::$request {
            type Answer = pb::$answer;
            const IS_READ: bool = $reads;

            async fn ask(
                request: Request<Self>,
                channel: Channel,
            ) -> Result<Response<pb::$answer>, Status> {
                $service(channel).$method(request).await
            }
        })*
    };
}

requests! {
    GetChordInfoRequest: registry.get_chord_info -> GetChordInfoResponse, reads true;
    SaveRequest: node.save -> SaveResponse, reads false;
    RemoveRequest: node.remove -> RemoveResponse, reads false;
    FindRequest: node.find -> FindResponse, reads true;
    ListRequest: node.list -> ListResponse, reads true;
    LocateRequest: node.locate -> LocateResponse, reads true;
    QuitRequest: node.quit -> QuitResponse, reads false;
    GetStateRequest: node.get_state -> GetStateResponse, reads true;
}
