//! The operations that local callers request: find, save, remove and list.
//!
//! The ring carries each operation to the responsible node. A save or remove takes two steps. The
//! first step locates the responsible node and reads that node's logical time. The second sends the
//! write, with that time attached. The attached time lets the replicated store tell a new write
//! from a retry or a delayed message. With the `retries` addition, a failed operation is retried
//! with backoff until its deadline.

use std::collections::BTreeMap;
use std::time::Duration;

use chord_protocol::{
    Action, Attempt, Id, Mode, Operation, Outcome, Rejection, RingHandle, Timestamp, WriteId,
};
use protocol::{Outbox, RequestId};

use crate::{Chord, Notification, OperationError, OperationResult, Timer};

/// The backoff between two attempts doubles between these limits.
const MIN_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_millis(640);
/// A node that is waiting for operations with this many bytes rejects further ones. They would
/// only time out in the queue of a link, and be sent again.
const BYTES_LIMIT: usize = 4 << 20;

#[derive(Debug, Default)]
pub(crate) struct Operations {
    /// The operations in progress, by lookup id.
    pending: BTreeMap<RequestId, Pending>,
    /// Maps a local caller's request id to its lookup id.
    callers: BTreeMap<RequestId, RequestId>,
    /// The size of the operations in progress.
    bytes: usize,
}

#[derive(Debug)]
struct Pending {
    caller: RequestId,
    operation: Operation,
    started_at: Duration,
    /// When the caller stops waiting.
    deadline: Duration,
    attempts: u32,
    /// How many times a save or remove has been sent and may have taken effect.
    writes_sent: u32,
    /// The responsible node's logical time before the first of those attempts.
    since: Option<Timestamp>,
    /// Why the last attempt failed.
    reason: OperationError,
}

impl Operations {
    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// The id and the lookup of the newest operation.
    pub(crate) fn newest(&self) -> Option<(Id, RequestId)> {
        let (lookup, pending) =
            self.pending.iter().max_by_key(|(_, pending)| pending.started_at)?;
        Some((pending.operation.id, *lookup))
    }

    pub(crate) fn begin(
        &mut self,
        caller: RequestId,
        operation: Operation,
        mode: Mode,
        timeout: Duration,
        ring: &mut RingHandle,
        out: &mut Outbox<Chord>,
    ) {
        let error = if self.callers.contains_key(&caller) {
            Some(OperationError::Busy)
        } else if ring.is_leaving() || ring.is_aside() {
            Some(OperationError::NotReady)
        } else if ring.config().max_lookups <= self.callers.len() || BYTES_LIMIT <= self.bytes {
            Some(OperationError::Busy)
        } else if !ring.config().id_space().contains(operation.id) {
            Some(OperationError::LookupFailed)
        } else {
            None
        };
        if let Some(error) = error {
            ring.totals.failed += 1;
            return out.notify(Notification::Completed(caller, Err(error)));
        }
        out.arm(Timer::Deadline(caller), timeout);
        let action = if is_write(&operation) { Action::Locate } else { operation.action.clone() };
        let first_step = Operation { action, key: operation.key.clone(), ..operation };
        let lookup = ring.route(first_step, mode);
        self.bytes += operation.bytes();
        let pending = Pending {
            caller,
            operation,
            started_at: ring.now(),
            deadline: ring.now().saturating_add(timeout),
            attempts: 0,
            writes_sent: 0,
            since: None,
            reason: OperationError::NotReady,
        };
        self.pending.insert(lookup, pending);
        self.callers.insert(caller, lookup);
    }

    /// Handles the response of the node that the lookup has found.
    pub(crate) fn on_outcome(
        &mut self,
        lookup: RequestId,
        outcome: Outcome,
        ring: &mut RingHandle,
        out: &mut Outbox<Chord>,
    ) {
        let Some(pending) = self.pending.get_mut(&lookup) else { return };
        match outcome {
            Outcome::Rejected(reason) => self.on_rejected(lookup, &reason, ring, out),
            Outcome::Located(time) if is_write(&pending.operation) => {
                // After a pause, messages arrive before the deadline timer fires. A retry this late
                // could restore a key whose tombstone has expired.
                if ring.now() < pending.deadline {
                    let write = WriteId { origin: ring.me().id, request_id: lookup };
                    let attempt = Attempt { write, since: *pending.since.get_or_insert(time) };
                    pending.writes_sent += 1;
                    ring.deliver(lookup, attempt, pending.operation.clone());
                }
            }
            Outcome::Located(_)
            | Outcome::Found(_)
            | Outcome::Missing
            | Outcome::Saved
            | Outcome::Exists
            | Outcome::Removed
            | Outcome::Listed(_) => self.finish(lookup, Ok(outcome), ring, out),
        }
    }

    fn on_rejected(
        &mut self,
        lookup: RequestId,
        reason: &Rejection,
        ring: &mut RingHandle,
        out: &mut Outbox<Chord>,
    ) {
        let Some(pending) = self.pending.get_mut(&lookup) else { return };
        match reason {
            Rejection::NotResponsible(predecessor) => {
                pending.reason = OperationError::LookupFailed;
                if ring.redirect(lookup, predecessor) {
                    return;
                }
            }
            Rejection::NotReady => pending.reason = OperationError::NotReady,
            Rejection::NoQuorum => pending.reason = OperationError::NoQuorum,
            // The only attempt had no effect, so the write can begin again.
            Rejection::Outdated if pending.writes_sent == 1 => {
                pending.writes_sent = 0;
                pending.since = None;
            }
            Rejection::Outdated => {
                return self.finish(lookup, Err(OperationError::Unknown), ring, out);
            }
            Rejection::Busy | Rejection::Full => {
                pending.writes_sent = pending.writes_sent.saturating_sub(1);
                let is_full = *reason == Rejection::Full;
                let error = if is_full { OperationError::Full } else { OperationError::Busy };
                return self.finish(lookup, Err(error), ring, out);
            }
        }
        self.retry_later(lookup, ring, out);
    }

    pub(crate) fn on_undelivered(
        &mut self,
        lookup: RequestId,
        ring: &mut RingHandle,
        out: &mut Outbox<Chord>,
    ) {
        if ring.is_member() && !ring.config().additions.retries {
            return self.finish(lookup, Err(OperationError::LookupFailed), ring, out);
        }
        self.retry_later(lookup, ring, out);
    }

    /// A leaving node does not retry, because its callers can use another node.
    fn retry_later(&mut self, lookup: RequestId, ring: &mut RingHandle, out: &mut Outbox<Chord>) {
        let Some(pending) = self.pending.get_mut(&lookup) else { return };
        if ring.is_leaving() || !ring.config().additions.retries {
            let reason = pending.reason;
            return self.finish(lookup, Err(reason), ring, out);
        }
        let backoff = MIN_BACKOFF * (1 << pending.attempts.min(16));
        pending.attempts += 1;
        out.arm(Timer::Retry(lookup), backoff.min(MAX_BACKOFF));
    }

    pub(crate) fn on_deadline(
        &mut self,
        caller: RequestId,
        ring: &mut RingHandle,
        out: &mut Outbox<Chord>,
    ) {
        let Some(lookup) = self.callers.get(&caller).copied() else { return };
        let reason =
            self.pending.get(&lookup).map(|pending| pending.reason).filter(|_| ring.is_member());
        self.finish(lookup, Err(reason.unwrap_or(OperationError::NotReady)), ring, out);
    }

    pub(crate) fn fail_all(&mut self, ring: &mut RingHandle, out: &mut Outbox<Chord>) {
        while let Some((lookup, pending)) = self.pending.first_key_value() {
            self.finish(*lookup, Err(pending.reason), ring, out);
        }
    }

    pub(crate) fn cancel(
        &mut self,
        caller: RequestId,
        ring: &mut RingHandle,
        out: &mut Outbox<Chord>,
    ) {
        if let Some(lookup) = self.callers.get(&caller).copied() {
            self.remove(lookup, out);
            ring.end_lookup(lookup);
        }
    }

    fn finish(
        &mut self,
        lookup: RequestId,
        result: Result<Outcome, OperationError>,
        ring: &mut RingHandle,
        out: &mut Outbox<Chord>,
    ) {
        let Some(pending) = self.remove(lookup, out) else { return };
        let path = ring.end_lookup(lookup);
        let result = match result {
            Ok(outcome) => {
                let time = ring.now().saturating_sub(pending.started_at);
                ring.totals.completed += 1;
                ring.totals.hops += path.len().saturating_sub(1) as u64;
                ring.totals.lookup_time += time;
                let Operation { id, key, .. } = pending.operation;
                ring.last_lookup = Some((id, key, path.clone()));
                let owner = path.last().map_or(ring.me(), |hop| &hop.peer).clone();
                Ok(OperationResult { outcome, owner, path })
            }
            Err(error) => {
                ring.totals.failed += 1;
                Err(if pending.writes_sent == 0 { error } else { OperationError::Unknown })
            }
        };
        out.notify(Notification::Completed(pending.caller, result));
    }

    fn remove(&mut self, lookup: RequestId, out: &mut Outbox<Chord>) -> Option<Pending> {
        let pending = self.pending.remove(&lookup)?;
        self.callers.remove(&pending.caller);
        self.bytes -= pending.operation.bytes();
        out.disarm(Timer::Deadline(pending.caller));
        out.disarm(Timer::Retry(lookup));
        Some(pending)
    }
}

fn is_write(operation: &Operation) -> bool {
    match operation.action {
        Action::Locate | Action::Find | Action::List { .. } => false,
        Action::Save(_) | Action::Overwrite(_) | Action::Remove => true,
    }
}
