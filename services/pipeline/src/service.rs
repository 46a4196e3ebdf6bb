//! Part 4, remote procedure calls: the registry's gRPC services.

use std::pin::Pin;
use std::time::Duration;

use chassis::status::{exhausted, invalid};
use chassis::{Flow, RpcResult, Services};
use proto::ensemble::membership::v1::membership_service_server::{
    MembershipService, MembershipServiceServer,
};
use proto::ensemble::membership::v1::{
    DeregisterRequest, DeregisterResponse, ListRequest, ListResponse, Member, RegisterRequest,
    RegisterResponse, RenewRequest, RenewResponse,
};
use proto::ensemble::pipeline::v1 as pipeline;
use proto::ensemble::pipeline::v1::result_service_server::{ResultService, ResultServiceServer};
use tokio_stream::wrappers::WatchStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Request, Response, Status};

use crate::members::RegisterError;
use crate::registry::{Registry, RegistryState};

/// The maximum size of a message, in bytes: a number, its square, and their metadata.
const MESSAGE_LIMIT: usize = 64 << 10;
/// The maximum size of a member's strings, in bytes, so that the list of all members fits into one
/// message.
const MEMBER_BYTES: usize = 2048;

impl Registry {
    pub(crate) fn services(&self) -> Services {
        let members = MembershipServiceServer::new(self.clone());
        let results = ResultServiceServer::new(self.clone());
        Services::default()
            .with(members.max_decoding_message_size(MESSAGE_LIMIT))
            .with(results.max_decoding_message_size(MESSAGE_LIMIT))
    }

    /// Changes the state. Injected faults can hold back the request and the response.
    async fn write<A: Send + 'static>(
        &self,
        change: impl FnOnce(&mut RegistryState, Duration) -> A + Send + 'static,
    ) -> Result<A, Status> {
        self.network.transmit(Flow::Incoming).await;
        let result = self.update(change).await;
        self.network.transmit(Flow::Outgoing).await;
        result.map_err(|error| Status::unavailable(format!("{error:#}")))
    }

    /// Creates a response that tells a member the registry's instance id.
    fn heartbeat_response<A>(&self, message: A) -> Response<A> {
        let mut response = Response::new(message);
        chassis::telemetry::write_instance(response.metadata_mut(), &self.instance);
        response
    }

    fn members(&self) -> Vec<Member> {
        self.read(|RegistryState { members, failover, .. }| {
            let members = members.all().cloned().map(|mut member| {
                member.epoch = if member.id == failover.active() { failover.epoch } else { 0 };
                member.into()
            });
            members.collect()
        })
    }
}

#[tonic::async_trait]
impl MembershipService for Registry {
    async fn register(&self, request: Request<RegisterRequest>) -> RpcResult<RegisterResponse> {
        let member = request.into_inner().member.unwrap_or_default();
        if !(1..=100).contains(&member.id.len()) {
            return Err(invalid("member.id", "must be 1 to 100 bytes long"));
        }
        if !(100..=86_400_000).contains(&member.ttl_ms) {
            return Err(invalid("member.ttl_ms", "must be between 100 and 86,400,000"));
        }
        let labels = member.labels.iter().map(|(name, value)| name.len() + value.len() + 8);
        if member.role.len() + member.address.len() + labels.sum::<usize>() > MEMBER_BYTES {
            return Err(invalid(
                "member",
                "the role, address and labels must total at most 2,048 bytes",
            ));
        }
        let Ok(_slot) = self.registrations.try_acquire() else {
            let reason = "the registry is busy with other registrations; retry later";
            return Err(exhausted(reason, Duration::from_secs(1)));
        };
        let id = member.id.clone();
        let registration =
            self.write(|state, now| state.members.register(member.into(), now)).await?;
        let registration = registration.map_err(|error| match error {
            RegisterError::Full => Status::resource_exhausted("the registry has too many members"),
            RegisterError::IdInUse => Status::already_exists(format!(
                "a live process already has the id {id}; choose a different PIPELINE_ID, or wait \
                 until that process is marked as failed"
            )),
        })?;
        let epoch = self.read(|state| state.failover.epoch_of(&id, registration));
        Ok(self.heartbeat_response(RegisterResponse { registration, epoch }))
    }

    async fn renew(&self, request: Request<RenewRequest>) -> RpcResult<RenewResponse> {
        let RenewRequest { id, registration } = request.into_inner();
        let renewed = id.clone();
        if !self.write(move |state, now| state.members.renew(&renewed, registration, now)).await? {
            let reason = format!("{id} is not registered or was replaced; register again");
            return Err(Status::not_found(reason));
        }
        let epoch = self.read(|state| state.failover.epoch_of(&id, registration));
        Ok(self.heartbeat_response(RenewResponse { epoch }))
    }

    async fn deregister(
        &self,
        request: Request<DeregisterRequest>,
    ) -> RpcResult<DeregisterResponse> {
        let DeregisterRequest { id, registration } = request.into_inner();
        self.write(move |state, _| state.members.deregister(&id, registration)).await?;
        Ok(Response::new(DeregisterResponse {}))
    }

    async fn list(&self, _: Request<ListRequest>) -> RpcResult<ListResponse> {
        self.network.transmit(Flow::Incoming).await;
        let members = self.members();
        self.network.transmit(Flow::Outgoing).await;
        Ok(Response::new(ListResponse { members }))
    }
}

#[tonic::async_trait]
impl ResultService for Registry {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<pipeline::WatchResponse, Status>> + Send>>;

    async fn report(
        &self,
        request: Request<pipeline::ReportRequest>,
    ) -> RpcResult<pipeline::ReportResponse> {
        let square = request.into_inner().square.unwrap_or_default().into();
        let reported = self.write(|state, _| state.failover.report(square)).await?;
        reported.map_err(|reason| Status::failed_precondition(format!("{reason:#}")))?;
        Ok(Response::new(pipeline::ReportResponse {}))
    }

    async fn watch(
        &self,
        request: Request<pipeline::WatchRequest>,
    ) -> RpcResult<Self::WatchStream> {
        let pipeline::WatchRequest { mut after, follow, newest_only } = request.into_inner();
        self.network.transmit(Flow::Incoming).await;
        let registry = self.clone();
        let network = self.network.clone();
        // Responds now, and again after each change until shutdown.
        let responses = WatchStream::new(self.changes.subscribe()).map_while(move |()| {
            if registry.shutdown.is_requested() {
                return None;
            }
            let squares = registry.read(|state| {
                if newest_only {
                    after = after.max(state.failover.last().saturating_sub(1));
                }
                let results = state.failover.results.iter().filter(|square| square.index > after);
                results.cloned().map(pipeline::Square::from).collect::<Vec<_>>()
            });
            after = squares.last().map_or(after, |square| square.index);
            Some(Ok::<_, Status>(pipeline::WatchResponse { squares }))
        });
        let responses = responses.then(move |response| {
            let network = network.clone();
            async move {
                network.transmit(Flow::Outgoing).await;
                response
            }
        });
        let responses: Self::WatchStream =
            if follow { Box::pin(responses) } else { Box::pin(responses.take(1)) };
        Ok(Response::new(responses))
    }
}
