//! A fake cluster without Raft: nodes on loopback that share one store. Tests choose the leader and
//! inject faults.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chassis::server::status::status_with_reason;
use proto::ensemble::raft::v1 as pb;
use proto::ensemble::raft::v1::store_service_server::{StoreService, StoreServiceServer};
use protocol::Trace;
use raft_protocol::store::{
    Action, Command, Condition, Query, SessionId, SessionSequence, Store, StoreResponse,
};
use raft_protocol::{Index, Time};
pub(crate) use testing::server::Fault;
use testing::server::{Connections, Server};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status};

/// The time limit of a test, with a margin for slow machines.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Call {
    pub(crate) node: u64,
    pub(crate) method: &'static str,
    pub(crate) session_sequence: Option<pb::SessionSequence>,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) leader: Option<u64>,
    /// The address of each node, as the others name it.
    pub(crate) addresses: BTreeMap<u64, String>,
    pub(crate) calls: Vec<Call>,
    pub(crate) faults: Vec<(&'static str, Fault)>,
    store: Store,
    applied: Index,
}

impl State {
    pub(crate) fn apply(
        &mut self,
        session_sequence: Option<pb::SessionSequence>,
        action: Action,
    ) -> Result<StoreResponse, Status> {
        self.applied = self.applied.next();
        let session_sequence =
            session_sequence.map(|pb::SessionSequence { session, sequence, acknowledged }| {
                SessionSequence { session: SessionId(session), sequence, acknowledged }
            });
        let command = Command { session_sequence, action, trace: Trace::default() };
        match self.store.apply(self.applied, Time(0), Some(&command)).0 {
            None | Some(StoreResponse::NoSession(_)) => {
                Err(status("NO_SESSION", Code::NotFound, "there is no such session", None))
            }
            Some(response) => Ok(response),
        }
    }

    /// The versions of all writes.
    pub(crate) fn versions(&self) -> Vec<u64> {
        let events = self.store.history(Index(0)).expect("nothing is compacted");
        events.iter().map(|event| event.version.0).collect()
    }

    /// Returns an error unless the node leads or may forward the call.
    fn check_leader(&self, node: u64, route: i32) -> Result<(), Status> {
        match self.leader {
            Some(leader) if leader == node || route != pb::Route::Redirect as i32 => Ok(()),
            None if route != pb::Route::Redirect as i32 => Err(Status::unavailable("no leader")),
            leader => {
                let address = leader.map(|leader| self.addresses[&leader].clone());
                Err(status("NOT_LEADER", Code::FailedPrecondition, "it does not lead", address))
            }
        }
    }
}

fn status(reason: &str, code: Code, text: &str, leader: Option<String>) -> Status {
    let leader = leader.map(|address| ("leader_address", address));
    status_with_reason("ensemble.raft", code, reason, text, leader)
}

struct Shared {
    state: Mutex<State>,
    /// Wakes the watches.
    changed: watch::Sender<()>,
}

pub(crate) struct Fake {
    shared: Arc<Shared>,
    servers: BTreeMap<u64, Server>,
}

impl Fake {
    /// Starts nodes, the first of which is the leader.
    pub(crate) async fn start(count: u64) -> Self {
        let shared = Shared { state: Mutex::default(), changed: watch::channel(()).0 };
        let mut fake = Self { shared: Arc::new(shared), servers: BTreeMap::new() };
        for id in 1..=count {
            fake.servers.insert(id, Server::bind().await);
            fake.restart(id).await;
            let address = fake.address(id);
            fake.state().addresses.insert(id, address);
        }
        fake.elect(Some(1));
        fake
    }

    pub(crate) fn address(&self, id: u64) -> String {
        self.servers[&id].address()
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        self.servers.values().map(Server::address).collect()
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state.lock().expect("no holder panics")
    }

    pub(crate) fn elect(&self, id: Option<u64>) {
        self.state().leader = id;
    }

    /// Injects a fault into the next call of a method. Several faults of a method are used in
    /// order.
    pub(crate) fn fail(&self, method: &'static str, fault: Fault) {
        self.state().faults.push((method, fault));
    }

    pub(crate) fn calls(&self, method: &str) -> Vec<Call> {
        self.state().calls.iter().filter(|call| call.method == method).cloned().collect()
    }

    pub(crate) async fn kill(&mut self, id: u64) {
        self.servers.get_mut(&id).expect("a node").kill().await;
    }

    pub(crate) async fn restart(&mut self, id: u64) {
        let server = self.servers.get_mut(&id).expect("a node");
        let (shared, connections) = (self.shared.clone(), server.connections.clone());
        let services = StoreServiceServer::new(Node { id, shared, connections });
        server.serve(tonic::transport::Server::builder().add_service(services)).await;
    }
}

#[derive(Clone)]
struct Node {
    id: u64,
    shared: Arc<Shared>,
    connections: Connections,
}

type Reply<A> = Result<Response<A>, Status>;

impl Node {
    /// Records a call, and executes it with the injected fault, if any. A call with a route needs
    /// the leader.
    async fn execute<A>(
        &self,
        method: &'static str,
        session_sequence: Option<pb::SessionSequence>,
        route: Option<i32>,
        work: impl FnOnce(&mut State) -> Result<A, Status>,
    ) -> Reply<A> {
        let state = || self.shared.state.lock().expect("no holder panics");
        let fault = {
            let mut state = state();
            state.calls.push(Call { node: self.id, method, session_sequence });
            let position = state.faults.iter().position(|(name, _)| *name == method);
            position.map(|position| state.faults.remove(position).1)
        };
        let work = || {
            let mut state = state();
            route.map_or(Ok(()), |route| state.check_leader(self.id, route))?;
            let outcome = work(&mut state);
            self.shared.changed.send_replace(());
            outcome
        };
        self.connections.execute(fault, work).await
    }
}

/// Implements the service. The methods that no test calls return UNIMPLEMENTED.
macro_rules! implement {
    ({ $($used:tt)* } $($method:ident($request:ident) -> $response:ident;)*) => {
        #[tonic::async_trait]
        impl StoreService for Node {
            $($used)*

            $(async fn $method(&self, _: Request<pb::$request>) -> Reply<pb::$response> {
                Err(Status::unimplemented("no test calls it"))
            })*
        }
    };
}

implement! {
    {
        type WatchStream = ReceiverStream<Result<pb::WatchResponse, Status>>;

        async fn put(&self, request: Request<pb::PutRequest>) -> Reply<pb::PutResponse> {
            let pb::PutRequest { key, value, session_sequence, route, .. } = request.into_inner();
            let (key, value) = (key[..].into(), value[..].into());
            let action = Action::Put { key, value, lease: None, condition: Condition::Always };
            let put = |state: &mut State| {
                let response = state.apply(session_sequence, action)?;
                let StoreResponse::Put { version, previous } = response else {
                    panic!("it has no condition")
                };
                let (version, previous) = (version.0, previous.map(|previous| previous.0));
                Ok(pb::PutResponse { done: true, version, previous, current: None })
            };
            self.execute("put", session_sequence, Some(route), put).await
        }

        async fn get(&self, request: Request<pb::GetRequest>) -> Reply<pb::GetResponse> {
            let pb::GetRequest { key, stale, route } = request.into_inner();
            let read = |state: &mut State| {
                let response = state.store.query(&Query::Get(key[..].into()));
                let StoreResponse::Item(item) = response else {
                    panic!("a get returns an item")
                };
                let item = item.map(|item| pb::Item {
                    value: item.value.to_vec().into(),
                    ..<_>::default()
                });
                Ok(pb::GetResponse { item, applied: state.applied.0 })
            };
            self.execute("get", None, (!stale).then_some(route), read).await
        }

        async fn watch(&self, request: Request<pb::WatchRequest>) -> Reply<Self::WatchStream> {
            let after = request.into_inner().after;
            let from = |state: &mut State| Ok(after.map_or(state.applied, Index));
            let mut sent = self.execute("watch", None, None, from).await?.into_inner();
            let (sender, stream) = mpsc::channel(1);
            let (shared, mut changed) = (self.shared.clone(), self.shared.changed.subscribe());
            tokio::spawn(async move {
                let mut events = Vec::new();
                while sender.send(Ok(pb::WatchResponse { events, applied: sent.0 })).await.is_ok() {
                    let next = || {
                        let state = shared.state.lock().expect("no holder panics");
                        state.versions().into_iter().find(|version| sent.0 < *version)
                    };
                    let version = loop {
                        if let Some(version) = next() {
                            break version;
                        }
                        if changed.changed().await.is_err() {
                            return;
                        }
                    };
                    sent = Index(version);
                    events = vec![pb::Event { version, ..<_>::default() }];
                }
            });
            Ok(Response::new(ReceiverStream::new(stream)))
        }

        async fn open_session(
            &self,
            request: Request<pb::OpenSessionRequest>,
        ) -> Reply<pb::OpenSessionResponse> {
            let open = |state: &mut State| {
                let StoreResponse::Opened(session) = state.apply(None, Action::OpenSession)? else {
                    panic!("no session was opened");
                };
                Ok(pb::OpenSessionResponse { session: session.0 })
            };
            self.execute("open_session", None, Some(request.get_ref().route), open).await
        }

        async fn close_session(
            &self,
            request: Request<pb::CloseSessionRequest>,
        ) -> Reply<pb::CloseSessionResponse> {
            let pb::CloseSessionRequest { session, route } = request.into_inner();
            let close = |state: &mut State| {
                state.apply(None, Action::CloseSession(SessionId(session)))?;
                Ok(pb::CloseSessionResponse {})
            };
            self.execute("close_session", None, Some(route), close).await
        }
    }
    delete(DeleteRequest) -> DeleteResponse;
    range(RangeRequest) -> RangeResponse;
    grant_lease(GrantLeaseRequest) -> GrantLeaseResponse;
    keep_lease_alive(KeepLeaseAliveRequest) -> KeepLeaseAliveResponse;
    revoke_lease(RevokeLeaseRequest) -> RevokeLeaseResponse;
    get_lease(GetLeaseRequest) -> GetLeaseResponse;
}
