//! Simulated clients, which record their requests and responses in a history.
//!
//! Each client has one pending request. It retries a command without a session only if the server
//! reported that it had no effect. It retries a command of a session with the same sequence number
//! until it receives the response. Every value is written once.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::{NodeId, RequestId, Trace};
use raft_protocol::store::{
    Action, Command, Condition, Item, Key, LeaseId, Query, SessionId, SessionSequence,
    StoreResponse, Value,
};
use raft_protocol::{Error, Request, Route};
use rand::Rng as _;
use rand::rngs::StdRng;

use crate::history::{History, OperationId};
use crate::{EventCounts, ms};

pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_millis(1_500);
const KEYS: u64 = 4;
const MAX_ATTEMPTS: u32 = 12;

/// The kind of a pending request, and its operations in the history.
#[derive(Clone, Debug)]
enum Kind {
    Get(OperationId, Key),
    SingleKey(OperationId, Key),
    Range(Vec<(Key, OperationId)>),
    /// The client's retried command.
    InSession,
    OpenSession,
    Grant(Duration),
    KeepAlive(LeaseId),
    Unchecked,
}

#[derive(Clone, Debug)]
struct RetriedCommand {
    command: Command,
    id: OperationId,
    key: Key,
    attempts: u32,
}

#[derive(Debug)]
struct Client {
    name: u64,
    due: Duration,
    pending: Option<RequestId>,
    /// The server it usually sends requests to.
    preferred_node: NodeId,
    session: Option<(SessionId, u64)>,
    retried: Option<RetriedCommand>,
    seen: BTreeMap<Key, Item>,
    lease: Option<LeaseId>,
}

#[derive(Debug)]
pub(crate) struct PendingRequest {
    client: usize,
    pub(crate) node: NodeId,
    pub(crate) since: Duration,
    kind: Kind,
}

/// The time to live of a lease, and when it was last renewed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lease {
    pub(crate) ttl: Duration,
    pub(crate) since: Duration,
}

#[derive(Debug)]
pub(crate) struct Clients {
    clients: Vec<Client>,
    pub(crate) pending: BTreeMap<RequestId, PendingRequest>,
    pub(crate) history: History,
    pub(crate) leases: BTreeMap<LeaseId, Lease>,
    value_size: usize,
    serial: u64,
    pub(crate) counts: EventCounts,
}

impl Clients {
    pub(crate) fn new(
        count: u64,
        value_size: usize,
        nodes: &[NodeId],
        random: &mut StdRng,
    ) -> Self {
        let clients = (0..count).map(|name| Client {
            name,
            due: ms(random.random_range(0..600)),
            pending: None,
            preferred_node: nodes[random.random_range(0..nodes.len())],
            session: None,
            retried: None,
            seen: BTreeMap::new(),
            lease: None,
        });
        Self {
            clients: clients.collect(),
            pending: BTreeMap::new(),
            history: History::default(),
            leases: BTreeMap::new(),
            value_size,
            serial: 0,
            counts: EventCounts::default(),
        }
    }

    pub(crate) fn request_id(&mut self) -> RequestId {
        self.serial += 1;
        RequestId(self.serial)
    }

    /// Returns the next request of an idle client, if one is due.
    pub(crate) fn next_request(
        &mut self,
        now: Duration,
        nodes: &[NodeId],
        random: &mut StdRng,
    ) -> Option<(NodeId, RequestId, Request)> {
        let ready = |client: &Client| client.pending.is_none() && client.due <= now;
        let number = self.clients.iter().position(ready)?;
        let switches_node = random.random_bool(0.3);
        let client = &mut self.clients[number];
        if switches_node {
            client.preferred_node = nodes[random.random_range(0..nodes.len())];
        }
        let node = client.preferred_node;
        let route = if random.random_bool(0.75) { Route::Forward } else { Route::Redirect };
        let request_id = self.request_id();
        let (kind, request) = match &mut self.clients[number].retried {
            Some(retried) => {
                retried.attempts += 1;
                self.counts.add("retried commands", 1);
                (Kind::InSession, Request::Propose(request_id, retried.command.clone(), route))
            }
            None => self.random_request(number, now, request_id, route, random),
        };
        self.clients[number].pending = Some(request_id);
        self.pending.insert(request_id, PendingRequest { client: number, node, since: now, kind });
        Some((node, request_id, request))
    }

    /// Returns a put and a read that a healthy server must serve.
    pub(crate) fn probe_requests(
        &mut self,
        now: Duration,
        node: NodeId,
    ) -> [(RequestId, Request); 2] {
        let (key, name) = (key(0), 1_000 + node.0);
        let (put, read) = (self.request_id(), self.request_id());
        let (value, condition) = (self.value(), Condition::Always);
        let action = Action::Put { key: key.clone(), value, lease: None, condition };
        let id = self.history.write(name, now, action.clone());
        let requests = [
            (put, Request::Propose(put, action.into(), Route::Forward)),
            (read, Request::Read(read, Query::Get(key.clone()), Route::Forward)),
        ];
        let kind = Kind::SingleKey(id, key.clone());
        self.pending.insert(put, PendingRequest { client: 0, node, since: now, kind });
        let kind = Kind::Get(self.history.get(name, now, key.clone()), key);
        self.pending.insert(read, PendingRequest { client: 0, node, since: now, kind });
        requests
    }

    fn random_request(
        &mut self,
        number: usize,
        now: Duration,
        request_id: RequestId,
        route: Route,
        random: &mut StdRng,
    ) -> (Kind, Request) {
        let name = self.clients[number].name;
        let propose = |action: Action| Request::Propose(request_id, action.into(), route);
        match random.random_range(0..100_u32) {
            0..30 => {
                let key = key(random.random_range(0..KEYS));
                let id = self.history.get(name, now, key.clone());
                (Kind::Get(id, key.clone()), Request::Read(request_id, Query::Get(key), route))
            }
            30..65 => {
                let (key, action) = self.action(number, random);
                let id = self.history.write(name, now, action.clone());
                (Kind::SingleKey(id, key), propose(action))
            }
            65..70 => {
                let gets = (0..KEYS).map(key).map(|key| {
                    let id = self.history.get(name, now, key.clone());
                    (key, id)
                });
                let kind = Kind::Range(gets.collect());
                let query = Query::Range { prefix: b"k"[..].into(), after: None, limit: 100 };
                (kind, Request::Read(request_id, query, route))
            }
            70..85 => self.random_session_command(number, now, request_id, route, random),
            85..98 => {
                let (kind, action) = self.random_lease_request(number, random);
                (kind, propose(action))
            }
            98.. => (Kind::Unchecked, Request::StaleRead(request_id, Query::Get(key(0)))),
        }
    }

    fn random_session_command(
        &mut self,
        number: usize,
        now: Duration,
        request_id: RequestId,
        route: Route,
        random: &mut StdRng,
    ) -> (Kind, Request) {
        let name = self.clients[number].name;
        let Some((session, sequence)) = self.clients[number].session else {
            let request = Request::Propose(request_id, Action::OpenSession.into(), route);
            return (Kind::OpenSession, request);
        };
        let (key, action) = self.action(number, random);
        let sequence = sequence + 1;
        self.clients[number].session = Some((session, sequence));
        let session_sequence = SessionSequence { session, sequence, acknowledged: sequence - 1 };
        let id = self.history.write(name, now, action.clone());
        let command =
            Command { session_sequence: Some(session_sequence), action, trace: Trace::default() };
        let retried = RetriedCommand { command: command.clone(), id, key, attempts: 1 };
        self.clients[number].retried = Some(retried);
        (Kind::InSession, Request::Propose(request_id, command, route))
    }

    fn random_lease_request(&mut self, number: usize, random: &mut StdRng) -> (Kind, Action) {
        let client = &mut self.clients[number];
        let Some(lease) = client.lease else {
            let ttl = ms(random.random_range(100..1_000));
            return (Kind::Grant(ttl), Action::Grant(ttl));
        };
        match random.random_range(0..10_u32) {
            0..5 => (Kind::KeepAlive(lease), Action::KeepAlive(lease)),
            5..8 => {
                let key = format!("lease {}", client.name).into_bytes().into();
                let value = self.value();
                let condition = Condition::Always;
                (Kind::Unchecked, Action::Put { key, value, lease: Some(lease), condition })
            }
            8.. => {
                client.lease = None;
                if random.random_bool(0.3) {
                    self.leases.remove(&lease);
                    return (Kind::Unchecked, Action::Revoke(lease));
                }
                let ttl = ms(random.random_range(100..1_000));
                (Kind::Grant(ttl), Action::Grant(ttl))
            }
        }
    }

    fn value(&mut self) -> Value {
        self.serial += 1;
        let mut value = format!("v{}", self.serial).into_bytes();
        value.resize(value.len().max(self.value_size), b'.');
        value.into()
    }

    /// Draws a put or a deletion with a condition that may hold.
    fn action(&mut self, number: usize, random: &mut StdRng) -> (Key, Action) {
        let key = key(random.random_range(0..KEYS));
        let seen = self.clients[number].seen.get(&key).cloned();
        let condition = match (random.random_range(0..6), seen) {
            (0, Some(item)) => Condition::Value(item.value),
            (1, Some(item)) => Condition::Version(item.version),
            (2, _) => Condition::Absent,
            _ => Condition::Always,
        };
        if random.random_bool(0.2) {
            return (key.clone(), Action::Delete { key, condition });
        }
        let value = self.value();
        (key.clone(), Action::Put { key, value, lease: None, condition })
    }

    pub(crate) fn on_response(
        &mut self,
        request_id: RequestId,
        now: Duration,
        response: StoreResponse,
    ) {
        let Some(pending) = self.pending.remove(&request_id) else { return };
        self.counts.add("responses", 1);
        let client = &mut self.clients[pending.client];
        (client.pending, client.due) = (None, now + ms(5));
        match pending.kind {
            Kind::Get(id, key) | Kind::SingleKey(id, key) => {
                self.record_response(pending.client, (id, key), response);
            }
            Kind::Range(gets) => {
                let StoreResponse::Items(items, more) = response else {
                    panic!("{response:?} to a range")
                };
                assert!(items.is_sorted_by(|(one, _), (other, _)| one < other) && !more);
                let items = items.into_iter().collect::<BTreeMap<_, _>>();
                for (key, id) in gets {
                    let item = items.get(&key).cloned();
                    self.history.complete(id, StoreResponse::Item(item));
                }
            }
            Kind::InSession => {
                let retried = client.retried.take().expect("it is kept until the response");
                if let StoreResponse::NoSession(_) = response {
                    client.session = None;
                } else {
                    assert_ne!(
                        response,
                        StoreResponse::ResponseDiscarded,
                        "the response of a pending command was discarded"
                    );
                    self.record_response(pending.client, (retried.id, retried.key), response);
                }
            }
            Kind::OpenSession => {
                let StoreResponse::Opened(session) = response else {
                    panic!("{response:?} to an opening")
                };
                client.session = Some((session, 0));
            }
            Kind::Grant(requested) => {
                let StoreResponse::Granted(id, ttl) = response else {
                    panic!("{response:?} to a grant")
                };
                assert_eq!(requested, ttl);
                client.lease = Some(id);
                self.leases.insert(id, Lease { ttl, since: pending.since });
            }
            Kind::KeepAlive(lease) if matches!(response, StoreResponse::KeptAlive(..)) => {
                self.counts.add("renewed leases", 1);
                if let Some(lease) = self.leases.get_mut(&lease) {
                    lease.since = pending.since;
                }
            }
            Kind::KeepAlive(_) => client.lease = None,
            Kind::Unchecked => (),
        }
    }

    fn record_response(
        &mut self,
        client: usize,
        (id, key): (OperationId, Key),
        response: StoreResponse,
    ) {
        if let StoreResponse::Item(Some(item)) | StoreResponse::ConditionFailed(Some(item)) =
            &response
        {
            self.clients[client].seen.insert(key, item.clone());
        }
        self.history.complete(id, response);
    }

    pub(crate) fn on_error(&mut self, request_id: RequestId, now: Duration, error: &Error) {
        if let Error::Invalid(field, problem) = error {
            panic!("{field}: {problem}");
        }
        let had_no_effect = *error != Error::Unknown;
        if let Error::NotLeader(Some(leader)) = error
            && let Some(pending) = self.pending.get(&request_id)
        {
            self.clients[pending.client].preferred_node = *leader;
        }
        self.counts.add("rejected requests", u64::from(had_no_effect));
        self.counts.add("overwritten commands", u64::from(*error == Error::Overwritten));
        self.counts.add("unknown outcomes", u64::from(!had_no_effect));
        self.fail_request(request_id, now, had_no_effect);
    }

    fn fail_request(&mut self, request_id: RequestId, now: Duration, had_no_effect: bool) {
        let Some(pending) = self.pending.remove(&request_id) else { return };
        let client = &mut self.clients[pending.client];
        (client.pending, client.due) = (None, now + ms(20));
        match pending.kind {
            Kind::Get(id, _) => self.history.reject(id),
            Kind::SingleKey(id, _) if had_no_effect => self.history.reject(id),
            Kind::Range(gets) => gets.into_iter().for_each(|(_, id)| self.history.reject(id)),
            Kind::InSession => {
                if client.retried.as_ref().is_some_and(|retried| MAX_ATTEMPTS < retried.attempts) {
                    // The client gives up and opens a new session.
                    (client.retried, client.session) = (None, None);
                }
            }
            Kind::SingleKey(..)
            | Kind::OpenSession
            | Kind::Grant(_)
            | Kind::KeepAlive(_)
            | Kind::Unchecked => (),
        }
    }

    /// A server crashed, so its clients lose their connections.
    pub(crate) fn on_crash(&mut self, node: NodeId, now: Duration) {
        let lost = self.pending.iter().filter(|(_, pending)| pending.node == node);
        for request_id in lost.map(|(request_id, _)| *request_id).collect::<Vec<_>>() {
            self.fail_request(request_id, now, false);
        }
    }

    /// Times out old requests, and returns them so that the servers can cancel them.
    pub(crate) fn time_out_requests(&mut self, now: Duration) -> Vec<(NodeId, RequestId)> {
        let late =
            self.pending.iter().filter(|(_, pending)| pending.since + REQUEST_TIMEOUT <= now);
        let late =
            late.map(|(request_id, pending)| (pending.node, *request_id)).collect::<Vec<_>>();
        for (_, request_id) in &late {
            self.counts.add("timeouts", 1);
            self.fail_request(*request_id, now, false);
        }
        late
    }
}

fn key(number: u64) -> Key {
    format!("k{number}").into_bytes().into()
}
