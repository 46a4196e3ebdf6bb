//! Part 4, remote procedure calls: the registry's typed client. Every request is idempotent, so the
//! client retries until the registry responds or the deadline passes.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use chassis::client::channel::Channel;
use chassis::client::{AnyNode, CallError, request};
use chassis::clock::Stopwatch;
use chassis::telemetry::{PeerStatus, Reachability, Span, SpanKind, names, read_instance};
use chassis::{Chassis, Flow, NetworkFaults};
use proto::ensemble::membership::v1 as membership;
use proto::ensemble::membership::v1::membership_service_client::MembershipServiceClient;
use proto::ensemble::pipeline::v1 as pipeline;
use proto::ensemble::pipeline::v1::result_service_client::ResultServiceClient;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Code, Response, Status};

use crate::{Member, Square};

/// A client of the registry. Clones share the connection.
#[derive(Clone, Debug)]
pub struct Client {
    registry: AnyNode,
    network: NetworkFaults,
    reachability: Reachability,
    peer: Arc<Mutex<Peer>>,
}

/// The registry in spans and metrics.
#[derive(Debug, Default)]
struct Peer {
    /// Its instance id, or its address until it has sent one.
    name: String,
    status: PeerStatus,
}

/// The registration of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The number of this registration. It is unique, so that a replaced process cannot renew.
    pub number: u64,
    /// The current epoch if this is the active master, otherwise 0.
    pub epoch: u64,
}

impl Client {
    /// Creates a client of the registry at these addresses.
    pub fn new(registry: AnyNode) -> Self {
        Self {
            registry,
            network: NetworkFaults::default(),
            reachability: Reachability::default(),
            peer: Arc::default(),
        }
    }

    /// Applies a process's injected faults to this client, and reports in that process's metrics
    /// whether the registry is reachable.
    pub(crate) fn within(mut self, chassis: &Chassis) -> Self {
        self.network = chassis.faults.network();
        self.reachability = chassis.telemetry.reachability();
        self.name_peer(self.registry.addresses()[0].clone());
        self
    }

    fn peer(&self) -> MutexGuard<'_, Peer> {
        self.peer.lock().expect("no holder panics")
    }

    fn name_peer(&self, name: String) {
        *self.peer() = Peer { status: self.reachability.peer(&name), name };
    }

    /// Adds a failed span to the current trace, for an untraced call to [`Self::members`].
    pub(crate) fn trace_failed_poll(&self, started: SystemTime, error: &CallError) {
        const METHOD: &str = "ensemble.membership.v1.MembershipService/List";
        let name = self.peer().name.clone();
        let span = Span::current().child_since(METHOD, SpanKind::Client, started);
        span.set_attribute(names::RPC_SYSTEM_NAME, "grpc");
        span.set_attribute(names::RPC_METHOD, METHOD);
        span.set_server(&self.registry.addresses()[0]);
        span.fail_as("UNAVAILABLE", format!("cannot reach {name}: {error}"));
        span.set_attribute(names::PEER_INSTANCE, name);
    }

    /// Sends a request until the registry responds or the deadline passes.
    async fn call<A: Send, F: Future<Output = Result<Response<A>, Status>> + Send>(
        &self,
        send: impl Fn(Channel, Duration) -> F + Sync,
    ) -> Result<A, CallError> {
        let send = &send;
        let network = &self.network;
        let response = self.registry.call(|channel, timeout| async move {
            let sent = Stopwatch::start();
            network.transmit(Flow::Outgoing).await;
            let response = send(channel, timeout).await;
            network.transmit(Flow::Incoming).await;
            let response = response?;
            // Only the responses to heartbeats have this header.
            if let Some(instance) = read_instance(response.metadata()) {
                self.name_peer(instance);
                self.peer().status.record_round_trip(sent.elapsed());
            }
            Ok(response)
        });
        let response = match response.await {
            // The registry may notice the deadline first, which doesn't count as a rejection.
            Err(CallError::Rejected(status))
                if matches!(status.code(), Code::Cancelled | Code::DeadlineExceeded) =>
            {
                Err(CallError::Unreachable(status.message().to_owned()))
            }
            response => response,
        };
        self.peer().status.set_reachable(!matches!(response, Err(CallError::Unreachable(_))));
        response
    }

    /// Adds a process that has started.
    ///
    /// # Errors
    ///
    /// The registry does not respond, or rejects the member.
    pub async fn register(&self, member: &Member) -> Result<Registration, CallError> {
        let response = self.call(|channel, timeout| async move {
            let message = membership::RegisterRequest { member: Some(member.clone().into()) };
            MembershipServiceClient::new(channel).register(request(message, timeout)).await
        });
        let membership::RegisterResponse { registration: number, epoch } = response.await?;
        Ok(Registration { number, epoch })
    }

    /// Sends a heartbeat.
    pub(crate) async fn renew(&self, id: &str, number: u64) -> Result<Registration, CallError> {
        let response = self.call(|channel, timeout| async move {
            let message = membership::RenewRequest { id: id.to_owned(), registration: number };
            MembershipServiceClient::new(channel).renew(request(message, timeout)).await
        });
        Ok(Registration { number, epoch: response.await?.epoch })
    }

    /// Removes a process that stops.
    pub(crate) async fn deregister(&self, id: &str, number: u64) -> Result<(), CallError> {
        let response = self.call(|channel, timeout| async move {
            let message = membership::DeregisterRequest { id: id.to_owned(), registration: number };
            MembershipServiceClient::new(channel).deregister(request(message, timeout)).await
        });
        response.await.map(|_| ())
    }

    /// All members.
    ///
    /// # Errors
    ///
    /// The registry does not respond.
    pub async fn members(&self) -> Result<Vec<Member>, CallError> {
        let response = self.call(|channel, timeout| async move {
            let message = membership::ListRequest {};
            MembershipServiceClient::new(channel).list(request(message, timeout)).await
        });
        Ok(response.await?.members.into_iter().map(Member::from).collect())
    }

    /// Reports the next result of the active master.
    ///
    /// # Errors
    ///
    /// The registry does not respond, or another master is active.
    pub async fn report(&self, square: &Square) -> Result<(), CallError> {
        let response = self.call(|channel, timeout| async move {
            let message = pipeline::ReportRequest { square: Some(square.clone().into()) };
            ResultServiceClient::new(channel).report(request(message, timeout)).await
        });
        response.await.map(|_| ())
    }

    /// The last results, 100 at most.
    ///
    /// # Errors
    ///
    /// The registry does not respond.
    pub async fn results(&self) -> Result<Vec<Square>, CallError> {
        self.read_results(false).await
    }

    /// The index of the last result, or 0. This downloads only one result, because all of them
    /// together can take longer to cross a slow link than a master's registration lasts.
    pub(crate) async fn last_index(&self) -> Result<u64, CallError> {
        Ok(self.read_results(true).await?.last().map_or(0, |square| square.index))
    }

    async fn read_results(&self, newest_only: bool) -> Result<Vec<Square>, CallError> {
        let response = self.call(|channel, timeout| async move {
            let message = pipeline::WatchRequest { after: 0, follow: false, newest_only };
            let response =
                ResultServiceClient::new(channel).watch(request(message, timeout)).await?;
            response.into_inner().collect::<Result<Vec<_>, _>>().await.map(Response::new)
        });
        Ok(response.await?.into_iter().flat_map(squares).collect())
    }

    /// The results after this index, as they are reported. The stream ends when the registry stops.
    pub async fn follow(
        &self,
        after: u64,
    ) -> Result<impl Stream<Item = Vec<Square>> + Unpin + use<>, CallError> {
        let response = self.call(|channel, _| async move {
            let message = pipeline::WatchRequest { after, follow: true, newest_only: false };
            ResultServiceClient::new(channel).watch(message).await
        });
        Ok(response.await?.map_while(|response| response.ok().map(squares)))
    }
}

fn squares(response: pipeline::WatchResponse) -> Vec<Square> {
    response.squares.into_iter().map(Square::from).collect()
}
