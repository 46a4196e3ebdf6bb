//! Assigns each task to the connected worker with the most free slots. Workers with equally many
//! take turns, and a retry prefers a worker on which the task has failed least often.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chassis::{excerpt, log_limited};
use serde::{Deserialize, Serialize};
use tracing::debug;

use super::{Outbox, WorkerMessage};
use crate::queue::{Effect, Heartbeat, PREFETCH_TIMEOUT, Result, SHORT_TASK_MS, Transaction};
use crate::task::{Assignment, AttemptId, Labels, WORKER_LABEL, matches};

/// A worker doesn't prefetch after a task of this many bytes. On a slow link, its lease could end
/// while the renewal waits behind dozens of such tasks.
const LARGE_TASK_BYTES: usize = 64 << 10;
/// A worker whose tasks are short gets this many for each slot.
const PREFETCH_PER_SLOT: usize = 8;
// While tasks are short, the last prefetched one gets a slot before its worker returns it.
const _: () =
    assert!(PREFETCH_TIMEOUT.as_millis() > (PREFETCH_PER_SLOT as u128 - 1) * SHORT_TASK_MS as u128);

/// A connected worker, as it appears in a master's view.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WorkerView {
    /// The name of the worker.
    pub name: String,
    slots: usize,
    running: usize,
    /// Whether it gets no new tasks.
    pub is_draining: bool,
}

/// A connected worker.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    pub(super) worker: Arc<str>,
    /// The worker's `service.instance.id`, or else its name.
    pub(super) instance: Arc<str>,
    labels: Arc<Labels>,
    /// It is a legacy worker: see `service/compat.rs`.
    is_legacy: bool,
    slots: usize,
    running: usize,
    is_draining: bool,
    /// It has missed its last heartbeats, so a task would probably wait for its lease to expire.
    is_silent: bool,
    /// Its last task was short: see [`Sessions::dispatch`].
    has_short_tasks: bool,
    /// The last tasks that it got included a large one.
    has_large_tasks: bool,
    /// The value of [`Sessions::turn`] when it last got a task.
    last_turn: u64,
    outbox: Outbox,
    connection: u64,
}

impl Session {
    pub(super) fn new(heartbeat: &Heartbeat, outbox: Outbox, connection: u64) -> Self {
        let mut labels = heartbeat.labels.clone();
        labels.insert(WORKER_LABEL.into(), heartbeat.worker.clone());
        Self {
            worker: (&*heartbeat.worker).into(),
            instance: heartbeat.instance.as_deref().unwrap_or(&heartbeat.worker).into(),
            labels: labels.into(),
            is_legacy: heartbeat.is_legacy,
            slots: heartbeat.slots as usize,
            // It gets no tasks until its first heartbeat reports how many it runs.
            running: usize::MAX,
            is_draining: false,
            is_silent: false,
            has_short_tasks: false,
            has_large_tasks: false,
            last_turn: 0,
            outbox,
            connection,
        }
    }

    /// Returns how many more tasks the worker may get, with or without prefetching.
    fn free(&self, prefetch: bool) -> usize {
        let prefetch = prefetch && self.has_short_tasks && !self.has_large_tasks;
        let limit = match (self.is_draining || self.is_silent, prefetch) {
            (true, _) => 0,
            (false, true) => PREFETCH_PER_SLOT * self.slots,
            (false, false) => self.slots,
        };
        limit.saturating_sub(self.running)
    }

    /// Sends a message. If it's lost, it is resent after the next heartbeat.
    fn send(&self, message: WorkerMessage) {
        if let Err(error) = self.outbox.messages.try_send(message) {
            debug!(worker = &*self.worker, %error, "cannot send a message");
        }
    }
}

/// Connected workers, and whether there may be work for them.
#[derive(Clone, Debug, Default)]
pub(super) struct Sessions {
    connected: BTreeMap<Arc<str>, Session>,
    may_have_work: bool,
    /// Counts the times that a worker has got tasks.
    turn: u64,
}

/// The tasks that were assigned to each session.
pub(super) type Assignments = Vec<(Arc<str>, Vec<Assignment>)>;

impl Sessions {
    pub(super) fn attach(&mut self, session: &str, worker: &Session) {
        if self.connected.insert(session.into(), worker.clone()).is_none() {
            log_limited!(INFO, "workers", "worker {} has connected", excerpt(&*worker.worker));
        }
    }

    pub(super) fn detach(&mut self, session: &str, connection: u64) {
        // The worker may have connected again.
        if self.connected.get(session).is_some_and(|current| current.connection == connection) {
            self.connected.remove(session);
        }
    }

    /// Updates the free slots from the effects of a transaction.
    pub(super) fn update(&mut self, effects: &[Effect]) {
        for effect in effects {
            match effect {
                Effect::Ready => self.may_have_work = true,
                Effect::SlotFreed { session, is_short } => {
                    self.may_have_work = true;
                    if let Some(session) = self.connected.get_mut(&**session) {
                        session.running = session.running.saturating_sub(1);
                        // A legacy worker cannot return prefetched tasks.
                        session.has_short_tasks = *is_short && !session.is_legacy;
                    }
                }
                Effect::LeaseRenewed { session, running, is_draining } => {
                    self.may_have_work = true;
                    if let Some(session) = self.connected.get_mut(&**session) {
                        session.running = *running;
                        session.is_draining = *is_draining;
                        session.is_silent = false;
                    }
                }
                Effect::Drain(worker, is_draining) => {
                    let all = self.connected.values_mut();
                    let named = all.filter(|session| *session.worker == **worker);
                    named.for_each(|session| session.is_draining = *is_draining);
                }
                Effect::SessionEnded(session) => _ = self.connected.remove(&**session),
                Effect::TaskChanged(_)
                | Effect::Stop(..)
                | Effect::Finished(_)
                | Effect::Requeued { .. }
                | Effect::PeriodEnded(_)
                | Effect::SchedulerRan
                | Effect::Backlog => (),
            }
        }
    }

    pub(super) fn mark_silent(&mut self, silent: &BTreeSet<String>) {
        for (id, session) in &mut self.connected {
            session.is_silent = silent.contains(&**id);
        }
    }

    pub(super) fn stop(&self, session: &str, attempt_id: AttemptId) {
        if let Some(session) = self.connected.get(session) {
            session.send(WorkerMessage::Stop(attempt_id));
        }
    }

    pub(super) fn is_connected(&self, session: &str) -> bool {
        self.connected.contains_key(session)
    }

    pub(super) fn list(&self) -> Vec<WorkerView> {
        let view = |entry: &Session| WorkerView {
            name: entry.worker.to_string(),
            slots: entry.slots,
            running: entry.running.min(entry.slots),
            is_draining: entry.is_draining,
        };
        self.connected.values().map(view).collect()
    }

    /// Whether a worker gets tasks with this target. Only native workers report outcomes, so a
    /// legacy worker only gets untargeted tasks when no native worker can take them.
    fn accepts(&self, session: &Session, target: &str) -> bool {
        let takes_tasks =
            |other: &Session| !other.is_legacy && !other.is_draining && other.slots > 0;
        match (session.is_legacy, target) {
            (false, _) => matches(target, &session.labels),
            (true, "") => !self.connected.values().any(takes_tasks),
            (true, _) => target.strip_prefix("worker=") == Some(&session.worker),
        }
    }

    /// Takes tasks out of the queue for the free slots. They are sent after the transaction.
    ///
    /// A worker whose tasks are short also prefetches some, so that it need not wait for the next
    /// transaction. It returns those that it cannot start soon.
    pub(super) async fn dispatch(&mut self, txn: &mut Transaction<'_>) -> Result<Assignments> {
        let free: usize = self.connected.values().map(|session| session.free(true)).sum();
        let may_have_work = std::mem::take(&mut self.may_have_work);
        if !may_have_work || free == 0 {
            return Ok(Vec::new());
        }
        let mut targets = txn.ready_targets(free).await?;
        if targets.iter().any(|(target, _)| target == "*") {
            txn.start_on_all_workers().await?;
            targets = txn.ready_targets(free).await?;
        }
        targets.retain(|(target, _)| {
            let mut sessions = self.connected.values();
            sessions.any(|session| session.free(true) > 0 && self.accepts(session, target))
        });
        let mut targets = txn.by_priority(targets).await?;
        let mut assignments = Vec::new();
        for prefetch in [false, true] {
            for (target, ready) in &mut targets {
                assignments.extend(self.assign(txn, target, ready, prefetch).await?);
            }
        }
        Ok(assignments)
    }

    /// Assigns up to `ready` tasks with this target, and subtracts them from that number.
    async fn assign(
        &mut self,
        txn: &mut Transaction<'_>,
        target: &str,
        ready: &mut usize,
        prefetch: bool,
    ) -> Result<Assignments> {
        let eligible = self.connected.iter().filter(|(_, session)| {
            self.accepts(session, target)
                && !session.is_draining
                && !session.is_silent
                && 0 < session.slots
        });
        let (mut candidates, names): (Vec<_>, Vec<_>) =
            eligible.map(|(id, session)| (id.clone(), session.worker.clone())).unzip();
        let mut assignments = Vec::new();
        loop {
            let shares = self.divide(&candidates, *ready, prefetch);
            if shares.is_empty() {
                return Ok(assignments);
            }
            for (session_id, share) in shares {
                let session = self.connected.get_mut(&session_id).expect("it has a share");
                let leased = if session.is_legacy && target.is_empty() {
                    txn.lease_to_legacy(&session_id, &session.worker, share).await?
                } else {
                    txn.lease(target, &session_id, &session.worker, &names, share, prefetch).await?
                };
                if leased.len() < share {
                    // The remaining tasks are not for this worker, so the others divide them.
                    candidates.retain(|id| *id != session_id);
                }
                if !leased.is_empty() {
                    self.turn += 1;
                    session.last_turn = self.turn;
                    session.running += leased.len();
                    session.has_large_tasks =
                        leased.iter().any(|task| LARGE_TASK_BYTES <= task.spec.size());
                    *ready -= leased.len();
                    assignments.push((session_id, leased));
                }
            }
        }
    }

    /// Divides ready tasks: each goes to the session with the most free slots, and among those, to
    /// the one that has waited longest.
    fn divide(
        &self,
        sessions: &[Arc<str>],
        ready: usize,
        prefetch: bool,
    ) -> BTreeMap<Arc<str>, usize> {
        let sessions = sessions.iter().map(|id| (id, &self.connected[id]));
        let mut free: Vec<_> = sessions
            .map(|(id, session)| (session.free(prefetch), Reverse(session.last_turn), id))
            .collect();
        let mut shares = BTreeMap::new();
        for _ in 0..ready {
            let Some((free @ 1.., _, session_id)) = free.iter_mut().max() else { break };
            *free -= 1;
            *shares.entry((*session_id).clone()).or_default() += 1;
        }
        shares
    }

    pub(super) fn send(&self, assignments: Assignments) {
        for (session, tasks) in assignments {
            let Some(session) = self.connected.get(&session) else { continue };
            session.outbox.assign(tasks);
        }
    }
}
