//! A fake cluster without Raft: nodes on loopback that share one store. Tests choose the leader and
//! inject faults.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use chassis::status::status_with_reason;
use proto::ensemble::raft::v1 as pb;
use proto::ensemble::raft::v1::session_service_server::{SessionService, SessionServiceServer};
use proto::etcdserverpb as etcd;
use proto::etcdserverpb::kv_server::{Kv, KvServer};
use proto::etcdserverpb::request_op::Request as Operation;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::watch_server::{Watch, WatchServer};
use proto::mvccpb::{Event, KeyValue};
use raft_store::{SessionId, SessionSequence};
pub(crate) use testing::server::Fault;
use testing::server::{Connections, Server};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Response, Status, Streaming};

/// The time limit of a test, with a margin for slow machines.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Call {
    pub(crate) node: u64,
    pub(crate) method: &'static str,
    pub(crate) session_sequence: Option<SessionSequence>,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) leader: Option<u64>,
    /// The address of each node, as the others name it.
    pub(crate) addresses: BTreeMap<u64, String>,
    pub(crate) calls: Vec<Call>,
    pub(crate) faults: Vec<(&'static str, Fault)>,
    /// The revision that each command of each open session has returned.
    pub(crate) sessions: BTreeMap<u64, BTreeMap<u64, i64>>,
    /// Nodes whose open watches send nothing.
    pub(crate) paused: BTreeSet<u64>,
    /// The earliest revision that a watch can start from.
    pub(crate) compacted: i64,
    /// All writes, in order.
    history: Vec<KeyValue>,
}

impl State {
    /// Returns the revision of the write.
    fn put(
        &mut self,
        key: Bytes,
        value: Bytes,
        id: Option<SessionSequence>,
    ) -> Result<i64, Status> {
        let mod_revision = self.revision() + 1;
        if let Some(SessionSequence { session, sequence, .. }) = id {
            let responses = self.sessions.get_mut(&session.0).ok_or_else(no_session)?;
            let first = *responses.entry(sequence).or_insert(mod_revision);
            if first != mod_revision {
                return Ok(first);
            }
        }
        self.history.push(KeyValue { key, value, mod_revision, ..<_>::default() });
        Ok(mod_revision)
    }

    fn revision(&self) -> i64 {
        self.history.len() as i64 + 1
    }

    /// The revisions of all writes.
    pub(crate) fn revisions(&self) -> Vec<i64> {
        self.history.iter().map(|item| item.mod_revision).collect()
    }

    /// Returns an error unless the node leads or may forward the call.
    fn check_leader(&self, node: u64, metadata: &MetadataMap) -> Result<(), Status> {
        let redirects = metadata.get("ensemble-route").expect("a route") == "redirect";
        match self.leader {
            Some(leader) if leader == node || !redirects => Ok(()),
            None if !redirects => Err(unavailable("NOT_LEADER")),
            leader => {
                let address = leader.map(|leader| self.addresses[&leader].clone());
                Err(status("NOT_LEADER", Code::FailedPrecondition, "it does not lead", address))
            }
        }
    }
}

fn header(revision: i64) -> Option<etcd::ResponseHeader> {
    Some(etcd::ResponseHeader { revision, ..<_>::default() })
}

fn session_sequence(metadata: &MetadataMap) -> Option<SessionSequence> {
    let text = metadata.get("ensemble-session")?.to_str().expect("text");
    let numbers: Vec<u64> =
        text.split('/').map(|number| number.parse().expect("a number")).collect();
    let [session, sequence, acknowledged] = numbers[..] else { panic!("{text}") };
    Some(SessionSequence { session: SessionId(session), sequence, acknowledged })
}

pub(crate) fn unavailable(reason: &str) -> Status {
    status(reason, Code::Unavailable, "it is not available", None)
}

fn no_session() -> Status {
    status("NO_SESSION", Code::NotFound, "there is no such session", None)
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
        let shared = self.shared.clone();
        let connections = server.connections.clone();
        let node = Node { id, shared, connections };
        let services = tonic::transport::Server::builder()
            .add_service(KvServer::new(node.clone()))
            .add_service(WatchServer::new(node.clone()))
            .add_service(SessionServiceServer::new(node));
        server.serve(services).await;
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
    fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state.lock().expect("no holder panics")
    }

    /// Records a call, and executes it with the injected fault, if any. A call with metadata needs
    /// the leader.
    async fn execute<A>(
        &self,
        method: &'static str,
        metadata: Option<&MetadataMap>,
        work: impl FnOnce(&mut State) -> Result<A, Status>,
    ) -> Reply<A> {
        let fault = {
            let mut state = self.state();
            let session_sequence = metadata.and_then(session_sequence);
            state.calls.push(Call { node: self.id, method, session_sequence });
            let position = state.faults.iter().position(|(name, _)| *name == method);
            position.map(|position| state.faults.remove(position).1)
        };
        let work = || {
            let mut state = self.state();
            metadata.map_or(Ok(()), |metadata| state.check_leader(self.id, metadata))?;
            let outcome = work(&mut state);
            self.shared.changed.send_replace(());
            outcome
        };
        self.connections.execute(fault, work).await
    }

    /// Sends the changes of one key until the client is gone. As in etcd, each header has the
    /// latest revision, even if the watch lags.
    async fn serve_watch(
        self,
        create: etcd::WatchCreateRequest,
        mut requests: Streaming<etcd::WatchRequest>,
        sender: mpsc::Sender<Result<etcd::WatchResponse, Status>>,
    ) -> Option<()> {
        let mut changed = self.shared.changed.subscribe();
        let (revision, compacted) = {
            let state = self.state();
            (state.revision(), state.compacted)
        };
        let empty = |revision| etcd::WatchResponse { header: header(revision), ..<_>::default() };
        sender.send(Ok(etcd::WatchResponse { created: true, ..empty(revision) })).await.ok()?;
        let mut next = if create.start_revision > 0 { create.start_revision } else { revision + 1 };
        if next < compacted {
            let end =
                etcd::WatchResponse { canceled: true, compact_revision: compacted, ..empty(0) };
            return sender.send(Ok(end)).await.ok();
        }
        let mut wants_progress = false;
        loop {
            let response = {
                let state = self.state();
                let is_next =
                    |item: &&KeyValue| item.key == create.key && item.mod_revision >= next;
                match state.history.iter().find(is_next) {
                    _ if state.paused.contains(&self.id) => None,
                    Some(item) => {
                        next = item.mod_revision + 1;
                        let events = vec![Event { kv: Some(item.clone()), ..<_>::default() }];
                        Some(etcd::WatchResponse { events, ..empty(state.revision()) })
                    }
                    None => std::mem::take(&mut wants_progress).then(|| empty(state.revision())),
                }
            };
            match response {
                Some(response) => sender.send(Ok(response)).await.ok()?,
                None => tokio::select! {
                    change = changed.changed() => change.ok()?,
                    request = requests.message() => wants_progress = request.ok()?.map(|_| true)?,
                },
            }
        }
    }
}

#[tonic::async_trait]
impl Kv for Node {
    async fn put(&self, request: Request<etcd::PutRequest>) -> Reply<etcd::PutResponse> {
        let (metadata, _, etcd::PutRequest { key, value, .. }) = request.into_parts();
        let put = |state: &mut State| {
            let revision = state.put(key, value, session_sequence(&metadata))?;
            Ok(etcd::PutResponse { header: header(revision), prev_kv: None })
        };
        self.execute("put", Some(&metadata), put).await
    }

    /// Executes only the first put, which is enough for `ensemble raft put`.
    async fn txn(&self, request: Request<etcd::TxnRequest>) -> Reply<etcd::TxnResponse> {
        let (metadata, _, txn) = request.into_parts();
        let put = txn.success.into_iter().find_map(|operation| {
            let Some(Operation::RequestPut(put)) = operation.request else { return None };
            Some(put)
        });
        let txn = |state: &mut State| {
            let revision = match put {
                Some(put) => state.put(put.key, put.value, session_sequence(&metadata))?,
                None => state.revision(),
            };
            Ok(etcd::TxnResponse { header: header(revision), succeeded: true, ..<_>::default() })
        };
        self.execute("txn", Some(&metadata), txn).await
    }

    async fn range(&self, request: Request<etcd::RangeRequest>) -> Reply<etcd::RangeResponse> {
        let (metadata, _, etcd::RangeRequest { key, serializable, .. }) = request.into_parts();
        let read = |state: &mut State| {
            let kvs = Vec::from_iter(state.history.iter().rfind(|item| item.key == key).cloned());
            Ok(etcd::RangeResponse { header: header(state.revision()), kvs, ..<_>::default() })
        };
        self.execute("get", (!serializable).then_some(&metadata), read).await
    }

    async fn delete_range(
        &self,
        _: Request<etcd::DeleteRangeRequest>,
    ) -> Reply<etcd::DeleteRangeResponse> {
        Err(Status::unimplemented("no test calls it"))
    }

    async fn compact(
        &self,
        _: Request<etcd::CompactionRequest>,
    ) -> Reply<etcd::CompactionResponse> {
        Err(Status::unimplemented("no test calls it"))
    }
}

#[tonic::async_trait]
impl Watch for Node {
    type WatchStream = ReceiverStream<Result<etcd::WatchResponse, Status>>;

    async fn watch(
        &self,
        request: Request<Streaming<etcd::WatchRequest>>,
    ) -> Reply<Self::WatchStream> {
        let mut requests = request.into_inner();
        let first = requests.message().await?.and_then(|request| request.request_union);
        let Some(RequestUnion::CreateRequest(create)) = first else { panic!("{first:?}") };
        self.execute("watch", None, |_| Ok(())).await?;
        let (sender, responses) = mpsc::channel(1);
        tokio::spawn(self.clone().serve_watch(create, requests, sender));
        Ok(Response::new(ReceiverStream::new(responses)))
    }
}

#[tonic::async_trait]
impl SessionService for Node {
    async fn open_session(
        &self,
        request: Request<pb::OpenSessionRequest>,
    ) -> Reply<pb::OpenSessionResponse> {
        let open = |state: &mut State| {
            let session = state.calls.len() as u64;
            state.sessions.insert(session, BTreeMap::new());
            Ok(pb::OpenSessionResponse { session })
        };
        self.execute("open_session", Some(request.metadata()), open).await
    }

    async fn close_session(
        &self,
        request: Request<pb::CloseSessionRequest>,
    ) -> Reply<pb::CloseSessionResponse> {
        let close = |state: &mut State| {
            state.sessions.remove(&request.get_ref().session).ok_or_else(no_session)?;
            Ok(pb::CloseSessionResponse {})
        };
        self.execute("close_session", Some(request.metadata()), close).await
    }
}
