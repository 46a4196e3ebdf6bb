//! Gives tasks to connected workers: each to the one with the most free slots.

use std::collections::BTreeMap;
use std::sync::Arc;

use tracing::debug;

use super::{Order, Outbox};
use crate::queue::{Effect, Heartbeat, QUICK_MS, Result, Transaction};
use crate::task::{Labels, Run, Spec, WORKER_LABEL, matches};
use crate::worker::PATIENCE;

/// The most tasks in one message. It fits into the worker's limit even if all are as long as
/// possible.
const RUNS_LIMIT: usize = 32;
/// A worker whose tasks are quick gets this many for each slot.
const AHEAD: usize = 8;
// While tasks are quick, the last of them finds a slot before its worker returns it.
const _: () = assert!(PATIENCE.as_millis() > (AHEAD as u128 - 1) * QUICK_MS as u128);

impl Order {
    /// Orders to run these tasks, in messages that a worker accepts.
    pub(crate) fn run(mut tasks: Vec<(Run, Spec)>) -> Vec<Self> {
        let mut orders = Vec::new();
        while !tasks.is_empty() {
            let rest = tasks.split_off(tasks.len().min(RUNS_LIMIT));
            orders.push(Self::Run(std::mem::replace(&mut tasks, rest)));
        }
        orders
    }
}

/// A connected worker.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    worker: Arc<str>,
    labels: Arc<Labels>,
    /// It is a legacy worker: see `service/old.rs`.
    is_old: bool,
    slots: usize,
    running: usize,
    is_draining: bool,
    /// Its last task was quick: see [`Sessions::dispatch`].
    is_quick: bool,
    outbox: Outbox,
    connection: u64,
}

impl Session {
    pub(super) fn new(heartbeat: &Heartbeat, outbox: Outbox, connection: u64) -> Self {
        let mut labels = heartbeat.labels.clone();
        labels.insert(WORKER_LABEL.into(), heartbeat.worker.clone());
        Self {
            worker: (&*heartbeat.worker).into(),
            labels: labels.into(),
            is_old: heartbeat.is_old,
            slots: heartbeat.slots as usize,
            // It gets no tasks until its first heartbeat says how many it has.
            running: usize::MAX,
            is_draining: false,
            is_quick: false,
            outbox,
            connection,
        }
    }

    /// How many more tasks it gets, with those that it gets ahead of its slots or without them.
    fn free(&self, ahead: bool) -> usize {
        let limit = match (self.is_draining, ahead && self.is_quick) {
            (true, _) => 0,
            (false, true) => AHEAD * self.slots,
            (false, false) => self.slots,
        };
        limit.saturating_sub(self.running)
    }

    /// Sends an order. One that is lost is repeated after the next heartbeat.
    fn send(&self, order: Order) {
        if let Err(error) = self.outbox.try_send(order) {
            debug!(worker = &*self.worker, %error, "an order was not sent");
        }
    }
}

/// Connected workers, and whether there may be work for them.
#[derive(Clone, Debug, Default)]
pub(super) struct Sessions {
    connected: BTreeMap<Arc<str>, Session>,
    may_have_work: bool,
}

/// Tasks for sessions.
pub(super) type Assignments = Vec<(Arc<str>, Vec<(Run, Spec)>)>;

impl Sessions {
    pub(super) fn attach(&mut self, session: &str, worker: &Session) {
        self.connected.insert(session.into(), worker.clone());
    }

    pub(super) fn detach(&mut self, session: &str, connection: u64) {
        // The worker may have connected again.
        if self.connected.get(session).is_some_and(|it| it.connection == connection) {
            self.connected.remove(session);
        }
    }

    /// Counts free slots.
    pub(super) fn update(&mut self, effects: &[Effect]) {
        for effect in effects {
            match effect {
                Effect::Ready => self.may_have_work = true,
                Effect::Free(session, is_quick) => {
                    self.may_have_work = true;
                    if let Some(session) = self.connected.get_mut(&**session) {
                        session.running = session.running.saturating_sub(1);
                        // An old worker returns nothing.
                        session.is_quick = *is_quick && !session.is_old;
                    }
                }
                Effect::Standing(session, running, is_draining) => {
                    self.may_have_work = true;
                    if let Some(session) = self.connected.get_mut(&**session) {
                        (session.running, session.is_draining) = (*running, *is_draining);
                    }
                }
                Effect::Drain(worker, is_draining) => {
                    let all = self.connected.values_mut();
                    let named = all.filter(|session| *session.worker == **worker);
                    named.for_each(|session| session.is_draining = *is_draining);
                }
                Effect::Lost(session) => _ = self.connected.remove(&**session),
                Effect::Changed(_) | Effect::Stop(..) => (),
            }
        }
    }

    pub(super) fn stop(&self, session: &str, run: Run) {
        if let Some(session) = self.connected.get(session) {
            session.send(Order::Stop(run));
        }
    }

    /// Name, slots and number of tasks of each worker.
    pub(super) fn list(&self) -> Vec<(String, usize, usize)> {
        let list = self.connected.values();
        list.map(|it| (it.worker.to_string(), it.slots, it.running.min(it.slots))).collect()
    }

    /// Whether a worker gets tasks with this target. Our workers report the outcome, so a legacy
    /// worker gets tasks for any worker only while none of ours takes them.
    fn accepts(&self, session: &Session, target: &str) -> bool {
        let takes_tasks = |it: &Session| !it.is_old && !it.is_draining && it.slots > 0;
        match (session.is_old, target) {
            (false, _) => matches(target, &session.labels),
            (true, "") => !self.connected.values().any(takes_tasks),
            (true, _) => target.strip_prefix("worker=") == Some(&session.worker),
        }
    }

    /// Takes tasks out of the queue for the free slots. They are sent after the transaction.
    ///
    /// A worker whose tasks are quick also gets some ahead of its slots, so that it need not wait
    /// for the next transaction. It returns those that it cannot begin soon.
    pub(super) async fn dispatch(&mut self, txn: &mut Transaction<'_>) -> Result<Assignments> {
        let free: usize = self.connected.values().map(|session| session.free(true)).sum();
        if !std::mem::take(&mut self.may_have_work) || free == 0 {
            return Ok(Vec::new());
        }
        let mut targets = txn.ready_targets(free).await?;
        if targets.iter().any(|(target, _)| target == "*") {
            txn.start_on_all_workers().await?;
            targets = txn.ready_targets(free).await?;
        }
        targets.retain(|(target, _)| {
            self.connected.values().any(|it| it.free(true) > 0 && self.accepts(it, target))
        });
        let mut targets = txn.by_priority(targets).await?;
        let mut assignments = Vec::new();
        for ahead in [false, true] {
            for (target, ready) in &mut targets {
                for (name, share) in self.divide(target, *ready, ahead) {
                    let session = self.connected.get_mut(&name).expect("it has a share");
                    let leased = match session.is_old && target.is_empty() {
                        true => txn.lease_to_legacy(&name, &session.worker, share).await?,
                        false => txn.lease(target, &name, &session.worker, share, ahead).await?,
                    };
                    session.running += leased.len();
                    *ready -= leased.len();
                    assignments.push((name, leased));
                }
            }
        }
        Ok(assignments)
    }

    /// Divides ready tasks with this target: each goes to the worker with the most free slots.
    fn divide(&self, target: &str, ready: usize, ahead: bool) -> BTreeMap<Arc<str>, usize> {
        let matching = self.connected.iter().filter(|(_, it)| self.accepts(it, target));
        let mut free: Vec<_> = matching.map(|(name, it)| (it.free(ahead), name)).collect();
        let mut shares = BTreeMap::new();
        for _ in 0..ready {
            let Some((free @ 1.., name)) = free.iter_mut().max() else { break };
            *free -= 1;
            *shares.entry((*name).clone()).or_default() += 1;
        }
        shares
    }

    pub(super) fn send(&self, assignments: Assignments) {
        for (session, tasks) in assignments {
            let Some(session) = self.connected.get(&session) else { continue };
            Order::run(tasks).into_iter().for_each(|order| session.send(order));
        }
    }
}
