//! Tells observers, metrics and traces which workers a master has lost contact with.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Job, Session, Writer, job};
use crate::traces::Loss;

/// A session that has connected to this master and still has a lease.
pub(super) struct Contact {
    pub(super) worker: Arc<str>,
    pub(super) instance: Arc<str>,
    is_missing: bool,
}

impl Contact {
    pub(super) fn new(Session { worker, instance, .. }: &Session) -> Self {
        Self { worker: worker.clone(), instance: instance.clone(), is_missing: false }
    }
}

impl Writer {
    /// Shows observers how much longer a missing worker's tasks will wait for it. Returns the jobs
    /// that add the loss to those tasks' traces.
    pub(super) fn report_missing(&mut self, silent: &BTreeSet<String>) -> Vec<Job> {
        self.contacts.retain(|session, _| {
            self.detector.expires_at(session).is_some() || self.sessions.is_connected(session)
        });
        let mut view = self.shared.view.lock().expect("no holder panics");
        view.expiring.clear();
        let mut jobs = Vec::new();
        for (session, Contact { worker, is_missing, .. }) in &mut self.contacts {
            // With a shared database, it may have connected to another master.
            let has_left = !self.database.is_shared && !self.sessions.is_connected(session);
            let was_missing = *is_missing;
            *is_missing = has_left || silent.contains(session);
            let Some(end) = self.detector.expires_at(session).filter(|_| *is_missing) else {
                continue;
            };
            let seconds = end.saturating_sub(self.started.elapsed()).as_secs();
            view.expiring.insert(worker.to_string(), seconds);
            if !was_missing {
                let event =
                    format!("lost contact with {worker}, and waits up to {seconds} s for it");
                self.events.publish(&event);
                let reason = if has_left { "the connection closed" } else { "heartbeats stopped" };
                jobs.push(job((session.clone(), reason), |txn, (session, reason)| {
                    Box::pin(async {
                        txn.trace_loss(session, Loss::Contact(reason)).await.map(drop)
                    })
                }));
            }
        }
        jobs
    }

    /// Reports the connected and the missing workers, but not those that use another master.
    pub(super) fn report_reachability(&mut self) {
        let mut reachable = BTreeMap::new();
        for (session, Contact { instance, is_missing, .. }) in &self.contacts {
            if *is_missing || self.sessions.is_connected(session) {
                // A worker that has restarted without its session file has two sessions.
                *reachable.entry(instance).or_insert(false) |= !is_missing;
            }
        }
        let statuses = reachable.iter().map(|(instance, is_reachable)| {
            let status = self.reachability.peer(instance);
            status.set_reachable(*is_reachable);
            status
        });
        self.reported = statuses.collect();
        // With a shared database, an expired worker could return to another master unnoticed.
        for (session, _) in self.detector.expired().filter(|_| !self.database.is_shared) {
            if let Some(Contact { instance, .. }) = self.contacts.get(session)
                && reachable.get(instance) == Some(&false)
            {
                self.reachability.peer(instance).lose();
            }
        }
    }
}
