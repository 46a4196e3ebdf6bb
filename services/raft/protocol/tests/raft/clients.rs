//! Simulated clients, which record their requests and responses in a history.
//!
//! Each client has one pending request. It retries a command without a session only if the server
//! reported that it had no effect. It retries a command of a session with the same sequence number
//! until it receives the response. Every value is written once.

use std::collections::BTreeMap;
use std::time::Duration;

use linearizability::store::{self as model, Condition, Input};
use protocol::{NodeId, RequestId};
use raft_protocol::store::{
    Action, Command, Key, KeyRange, LeaseId, Operation, Output, Put, Query, Range, Revision,
    SessionId, SessionSequence, StoreError, StoreResponse,
};
use raft_protocol::{Error, Request, Route};
use rand::Rng as _;
use rand::rngs::StdRng;

use crate::history::{History, OperationId, model_item, operation, output};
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
    seen: BTreeMap<Key, model::Item>,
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
    /// The highest revision in a response.
    revision: Revision,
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
            revision: 1,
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
        let key = key(0);
        let name = 1_000 + node.0;
        let put = self.request_id();
        let read = self.request_id();
        let input = Input::Put(self.value(), Condition::Always);
        let requests = [
            (put, Request::Propose(put, operation(&key, &input).into(), Route::Forward)),
            (read, Request::Read(read, Query::get(key.clone()), Route::Forward)),
        ];
        let id = self.history.invoke(name, now, key.clone(), input);
        let kind = Kind::SingleKey(id, key.clone());
        self.pending.insert(put, PendingRequest { client: 0, node, since: now, kind });
        let kind = Kind::Get(self.history.invoke(name, now, key.clone(), Input::Get), key);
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
                let id = self.history.invoke(name, now, key.clone(), Input::Get);
                (Kind::Get(id, key.clone()), Request::Read(request_id, Query::get(key), route))
            }
            30..65 => {
                let (key, id, action) = self.random_write(number, now, random);
                (Kind::SingleKey(id, key), propose(action))
            }
            65..70 => {
                let gets = (0..KEYS).map(key).map(|key| {
                    let id = self.history.invoke(name, now, key.clone(), Input::Get);
                    (key, id)
                });
                let kind = Kind::Range(gets.collect());
                let keys = KeyRange { start: "k".into(), end: "l".into() };
                let query =
                    Query::Operation(Operation::Range(Range { keys, ..<_>::default() }.into()));
                (kind, Request::Read(request_id, query, route))
            }
            70..85 => self.random_session_command(number, now, request_id, route, random),
            85..97 => {
                let (kind, action) = self.random_lease_request(number, random);
                (kind, propose(action))
            }
            97 => (Kind::Unchecked, propose(Action::Compact(self.revision - 2))),
            98.. => (Kind::Unchecked, Request::StaleRead(request_id, Query::get(key(0)))),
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
        let Some((session, sequence)) = self.clients[number].session else {
            let request = Request::Propose(request_id, Action::OpenSession.into(), route);
            return (Kind::OpenSession, request);
        };
        let (key, id, action) = self.random_write(number, now, random);
        let sequence = sequence + 1;
        self.clients[number].session = Some((session, sequence));
        let session_sequence = SessionSequence { session, sequence, acknowledged: sequence - 1 };
        let command = Command { session_sequence: Some(session_sequence), ..action.into() };
        let retried = RetriedCommand { command: command.clone(), id, key, attempts: 1 };
        self.clients[number].retried = Some(retried);
        (Kind::InSession, Request::Propose(request_id, command, route))
    }

    fn random_lease_request(&mut self, number: usize, random: &mut StdRng) -> (Kind, Action) {
        // The serial number is that of the request, so it is unique.
        let client = &mut self.clients[number];
        let new_lease = LeaseId(self.serial.cast_signed());
        let Some(lease) = client.lease else {
            let ttl = ms(random.random_range(100..1_000));
            return (Kind::Grant(ttl), Action::Grant(new_lease, ttl));
        };
        match random.random_range(0..10_u32) {
            0..5 => (Kind::KeepAlive(lease), Action::KeepAlive(lease)),
            5..8 => {
                let key = format!("lease {}", client.name).into_bytes().into();
                let put = Put {
                    key,
                    value: self.value()[..].into(),
                    lease: Some(lease),
                    ..<_>::default()
                };
                (Kind::Unchecked, Operation::Put(put).into())
            }
            8.. => {
                client.lease = None;
                if random.random_bool(0.3) {
                    self.leases.remove(&lease);
                    return (Kind::Unchecked, Action::Revoke(lease));
                }
                let ttl = ms(random.random_range(100..1_000));
                (Kind::Grant(ttl), Action::Grant(new_lease, ttl))
            }
        }
    }

    fn value(&mut self) -> model::Bytes {
        self.serial += 1;
        let mut value = format!("v{}", self.serial).into_bytes();
        value.resize(value.len().max(self.value_size), b'.');
        value.into()
    }

    /// Draws a put or a deletion with a condition that may hold, and records its invocation.
    fn random_write(
        &mut self,
        number: usize,
        now: Duration,
        random: &mut StdRng,
    ) -> (Key, OperationId, Action) {
        let key = key(random.random_range(0..KEYS));
        let seen = self.clients[number].seen.get(&key).cloned();
        let condition = match (random.random_range(0..6), seen) {
            (0, Some(item)) => Condition::Value(item.value),
            (1, Some(item)) => Condition::Version(item.version),
            (2, _) => Condition::Absent,
            _ => Condition::Always,
        };
        let input = if random.random_bool(0.2) {
            Input::Delete(condition)
        } else {
            Input::Put(self.value(), condition)
        };
        let name = self.clients[number].name;
        let action = operation(&key, &input).into();
        (key.clone(), self.history.invoke(name, now, key, input), action)
    }

    pub(crate) fn on_response(
        &mut self,
        request_id: RequestId,
        now: Duration,
        response: &StoreResponse,
    ) {
        let Some(pending) = self.pending.remove(&request_id) else { return };
        self.counts.add("responses", 1);
        self.revision = self.revision.max(response.revision);
        let client = &mut self.clients[pending.client];
        client.pending = None;
        client.due = now + ms(5);
        match pending.kind {
            Kind::Get(id, key) | Kind::SingleKey(id, key) => {
                self.record_response(pending.client, (id, key), response);
            }
            Kind::Range(gets) => {
                let Ok(Output::Range(range)) = &response.outcome else {
                    panic!("{response:?} to a range")
                };
                assert!(
                    range.items.is_sorted_by(|(one, _), (other, _)| one < other) && !range.more
                );
                for (key, id) in gets {
                    let item = range.items.iter().find(|(it, _)| *it == key);
                    let item = item.map(|(_, item)| model_item(item));
                    self.history.complete(id, model::Output::Found(item));
                }
            }
            Kind::InSession => {
                let retried = client.retried.take().expect("it is kept until the response");
                if let Err(StoreError::NoSession(_)) = response.outcome {
                    client.session = None;
                } else {
                    self.record_response(pending.client, (retried.id, retried.key), response);
                }
            }
            Kind::OpenSession => {
                let Ok(Output::Opened(session)) = response.outcome else {
                    panic!("{response:?} to an opening")
                };
                client.session = Some((session, 0));
            }
            Kind::Grant(requested) => {
                let Ok(Output::Granted(id, ttl)) = response.outcome else {
                    panic!("{response:?} to a grant")
                };
                assert_eq!(requested, ttl);
                client.lease = Some(id);
                self.leases.insert(id, Lease { ttl, since: pending.since });
            }
            Kind::KeepAlive(lease) if response.outcome.is_ok() => {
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
        response: &StoreResponse,
    ) {
        let output = output(response);
        if let model::Output::Found(Some(item)) | model::Output::ConditionFailed(Some(item)) =
            &output
        {
            self.clients[client].seen.insert(key, item.clone());
        }
        self.history.complete(id, output);
    }

    pub(crate) fn on_error(&mut self, request_id: RequestId, now: Duration, error: &Error) {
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
        client.pending = None;
        client.due = now + ms(20);
        match pending.kind {
            Kind::Get(id, _) => self.history.reject(id),
            Kind::SingleKey(id, _) if had_no_effect => self.history.reject(id),
            Kind::Range(gets) => gets.into_iter().for_each(|(_, id)| self.history.reject(id)),
            Kind::InSession => {
                if client.retried.as_ref().is_some_and(|retried| MAX_ATTEMPTS < retried.attempts) {
                    // The client gives up and opens a new session.
                    client.retried = None;
                    client.session = None;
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
