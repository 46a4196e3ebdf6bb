//! The lock's clients: their requests, and what they have learned from the responses.
//!
//! A client knows only what its responses have told it. A client therefore believes that it holds
//! the lock until the lease ends, even if its node has crashed or has revoked the lock. The
//! invariants check these beliefs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use protocol::{NodeId, RequestId};
use simulator::{Call, EventCounts, Observation};
use tokenring_protocol::{
    Error, FencingToken, Grant, Lock, Notification, Request, RevokeReason, TokenRing,
};

use crate::limits::on_slowest_clock;

/// The maximum length of a client's name.
const NAME_LIMIT: usize = 8;
/// The longest lease that a client can ask for.
const LEASE_LIMIT_MS: u64 = 60_000;

#[derive(Clone, Copy, PartialEq)]
enum Operation {
    Start,
    Lock,
    Renew,
    Unlock,
    Leave,
}

struct SentRequest {
    operation: Operation,
    client: String,
    call: Call,
    responses: u32,
    /// [`Clients::hops`] at the time of the request.
    hops: u64,
}

/// A lock that a client has received, or its renewal.
pub(crate) struct Lease {
    /// The request that it responds to.
    pub(crate) id: RequestId,
    pub(crate) client: String,
    pub(crate) node: NodeId,
    pub(crate) fencing_token: FencingToken,
    pub(crate) is_renewal: bool,
    pub(crate) requested_at: Duration,
    pub(crate) received_at: Duration,
    /// When it ends on the client's clock. A response that was delayed may arrive after that.
    pub(crate) until: Duration,
    /// The event of the response, which the page marks in a violation.
    pub(crate) event: usize,
}

/// All clients of a run, and the operator who removes nodes.
#[derive(Default)]
pub(crate) struct Clients {
    /// All leases, in the order in which they were received.
    pub(crate) leases: Vec<Lease>,
    /// How often each kind of response has arrived.
    pub(crate) counts: EventCounts,
    /// How many times a message has brought Le Lann's token to a node.
    pub(crate) hops: u64,
    /// [`Self::hops`] at the last unlock.
    hops_at_unlock: u64,
    requests: BTreeMap<RequestId, SentRequest>,
    /// The requests that can still get a response, with their nodes.
    pending: BTreeMap<RequestId, NodeId>,
    /// The locks that their clients have given up. Two tokens of Le Lann's ring can have the same
    /// counter, so the client is part of the key.
    released: BTreeMap<FencingToken, BTreeSet<String>>,
    /// The nodes whose `Lock` timer a script has just fired.
    expiring: BTreeSet<NodeId>,
    /// The nodes that have left, and have not started since.
    departed: BTreeSet<NodeId>,
}

/// What the invariants, the random tests and the sentences can ask.
impl Clients {
    /// Whether a client believes at this time that it holds the lock.
    pub(crate) fn is_held(&self, lease: &Lease, now: Duration) -> bool {
        let is_released = |clients: &BTreeSet<_>| clients.contains(&lease.client);
        now < lease.until && !self.released.get(&lease.fencing_token).is_some_and(is_released)
    }

    /// The lease that a notification has brought to a client.
    pub(crate) fn lease(&self, notification: &Notification) -> Option<&Lease> {
        let Notification::Response(id, Ok(_)) = notification else { return None };
        self.leases.iter().rfind(|lease| lease.id == *id)
    }

    /// The name of the client that has sent a request.
    pub(crate) fn name(&self, id: RequestId) -> &str {
        self.requests.get(&id).map_or("a client", |request| &request.client)
    }

    /// The number of responses to a request.
    pub(crate) fn responses(&self, id: RequestId) -> u32 {
        self.requests.get(&id).map_or(0, |request| request.responses)
    }

    /// The requests that wait for a response, with their nodes.
    pub(crate) fn pending(&self) -> &BTreeMap<RequestId, NodeId> {
        &self.pending
    }

    /// Returns the client delay and, if there is one, the synchronization delay: how many messages
    /// a request has waited for, and how many of those came after another client's unlock.
    pub(crate) fn delays(&self, id: RequestId, hops: u64) -> (u64, Option<u64>) {
        let Some(request) = self.requests.get(&id) else { return (0, None) };
        let is_unlock = |request: &SentRequest| request.operation == Operation::Unlock;
        let has_followed = self.requests.range(id..).any(|(_, later)| is_unlock(later));
        (hops - request.hops, has_followed.then(|| hops - self.hops_at_unlock))
    }

    pub(crate) fn is_renewal(&self, id: RequestId) -> bool {
        self.requests.get(&id).is_some_and(|request| request.operation == Operation::Renew)
    }

    pub(crate) fn is_start(&self, id: RequestId) -> bool {
        self.requests.get(&id).is_some_and(|request| request.operation == Operation::Start)
    }

    /// Whether any node has received a `start` request.
    pub(crate) fn have_started(&self) -> bool {
        self.requests.keys().any(|id| self.is_start(*id))
    }

    pub(crate) fn is_leave(&self, id: RequestId) -> bool {
        self.requests.get(&id).is_some_and(|request| request.operation == Operation::Leave)
    }

    pub(crate) fn is_leaving(&self, node: NodeId) -> bool {
        self.pending.iter().any(|(id, at)| *at == node && self.is_leave(*id))
    }

    pub(crate) fn has_left(&self, node: NodeId) -> bool {
        self.departed.contains(&node)
    }
}

/// What happens to the clients.
impl Clients {
    /// Parses a request. `lock` and `try` ask for `default_lease` unless they name a time.
    pub(crate) fn send(
        &mut self,
        call: Call,
        words: &[&str],
        default_lease: Duration,
    ) -> Result<Request> {
        let (operation, client, request) = match *words {
            ["start"] => (Operation::Start, "the operator", Request::Start(call.id)),
            [verb @ ("lock" | "try"), client] | [verb @ ("lock" | "try"), client, _] => {
                let is_short = client.chars().count() <= NAME_LIMIT;
                ensure!(is_short, "a client's name can have at most {NAME_LIMIT} characters");
                let lease = words.get(2).map_or(Ok(default_lease), |time| parse_lease(time))?;
                let lock = Lock { label: client.to_owned(), lease, is_try: verb == "try" };
                (Operation::Lock, client, Request::Lock(call.id, lock))
            }
            ["renew", client] => {
                (Operation::Renew, client, Request::Renew(call.id, self.fencing_token(client)?))
            }
            ["unlock", client] => {
                let fencing_token = self.fencing_token(client)?;
                // A client stops its work before it sends the request.
                self.release(fencing_token, client.to_owned());
                self.hops_at_unlock = self.hops;
                (Operation::Unlock, client, Request::Unlock(call.id, fencing_token))
            }
            _ => bail!(
                "expected 'lock NAME', 'lock NAME 500ms', 'try NAME', 'renew NAME', \
                 'unlock NAME' or 'start'"
            ),
        };
        self.add_request(operation, client, call);
        Ok(request)
    }

    pub(crate) fn send_leave(&mut self, call: Call) -> Request {
        self.add_request(Operation::Leave, "the operator", call);
        Request::Leave(call.id)
    }

    /// Delivers the notifications of a step.
    pub(crate) fn observe(&mut self, step: &Observation<'_, TokenRing>) {
        for notification in step.notifications {
            match *notification {
                Notification::Response(id, response) => self.receive(id, response, step),
                Notification::Revoked(fencing_token, reason) => {
                    self.counts.count("revoked");
                    if reason == RevokeReason::Expired && self.expiring.remove(&step.node) {
                        let lock =
                            self.leases.iter().rfind(|lease| lease.fencing_token == fencing_token);
                        let client = lock.map(|lock| lock.client.clone()).unwrap_or_default();
                        self.release(fencing_token, client);
                    }
                }
                Notification::Membership(_) => self.counts.count("view changes"),
                Notification::Ready(_) | Notification::TooSlow | Notification::Event(_) => (),
            }
        }
    }

    /// Firing the `Lock` timer skips the rest of a lease, for the node and for its client.
    pub(crate) fn on_early_expiry(&mut self, node: NodeId) {
        self.expiring.insert(node);
    }

    pub(crate) fn on_start(&mut self, node: NodeId) {
        self.departed.remove(&node);
    }

    pub(crate) fn on_down(&mut self, node: NodeId) {
        self.pending.retain(|_, at| *at != node);
        self.expiring.remove(&node);
    }

    /// The fencing token of a client's last lock.
    pub(crate) fn fencing_token(&self, client: &str) -> Result<FencingToken> {
        let lock = self.leases.iter().rfind(|lease| lease.client == client && !lease.is_renewal);
        let missing = || format!("{client} has never held the lock; request 'lock {client}' first");
        Ok(lock.with_context(missing)?.fencing_token)
    }

    fn release(&mut self, fencing_token: FencingToken, client: String) {
        self.released.entry(fencing_token).or_default().insert(client);
    }

    fn add_request(&mut self, operation: Operation, client: &str, call: Call) {
        let client = client.to_owned();
        let request = SentRequest { operation, client, call, responses: 0, hops: self.hops };
        self.requests.insert(call.id, request);
        self.pending.insert(call.id, call.node);
    }

    fn receive(
        &mut self,
        id: RequestId,
        response: Result<Grant, Error>,
        step: &Observation<'_, TokenRing>,
    ) {
        self.pending.remove(&id);
        let Some(request) = self.requests.get_mut(&id) else { return };
        request.responses += 1;
        self.counts.count(outcome(request.operation, response));
        match (request.operation, response) {
            (Operation::Lock | Operation::Renew, Ok(Grant { fencing_token, waited, left })) => {
                self.leases.push(Lease {
                    id,
                    client: request.client.clone(),
                    node: step.node,
                    fencing_token,
                    is_renewal: request.operation == Operation::Renew,
                    requested_at: request.call.now,
                    received_at: step.now,
                    // The worst case: the client believes in its lock for as long as possible.
                    until: request.call.now + on_slowest_clock(waited + left),
                    event: step.event,
                });
            }
            (Operation::Leave, _) => _ = self.departed.insert(step.node),
            (Operation::Start | Operation::Lock | Operation::Renew | Operation::Unlock, _) => (),
        }
    }
}

fn parse_lease(word: &str) -> Result<Duration> {
    let ms = word.strip_suffix("ms").and_then(|number| number.parse().ok());
    let ms = ms.filter(|ms| (1..=LEASE_LIMIT_MS).contains(ms));
    let invalid = || format!("invalid lease '{word}': expected 1ms to {LEASE_LIMIT_MS}ms");
    ms.map(Duration::from_millis).with_context(invalid)
}

/// The name of a response in the `covers` of a random test.
fn outcome(operation: Operation, response: Result<Grant, Error>) -> &'static str {
    match (operation, response) {
        (Operation::Start, Ok(_)) => "started",
        (Operation::Lock, Ok(_)) => "locked",
        (Operation::Renew, Ok(_)) => "renewed",
        (Operation::Unlock, Ok(_)) => "unlocked",
        (Operation::Leave, Ok(_)) => "left",
        (_, Err(Error::Taken)) => "taken",
        (_, Err(Error::NotHeld)) => "not held",
        (_, Err(Error::NoMajority)) => "no majority",
        (_, Err(Error::Stopping)) => "stopping",
        (_, Err(Error::QueueFull)) => "queue full",
        (_, Err(Error::CannotTry)) => "cannot try",
    }
}
