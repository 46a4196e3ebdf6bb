//! Records a test's history in real time.

use std::any::Any;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use history::checkers::operations::node;
use history::{Fault, History, OPERATIONS_LIMIT, Operation, Outcome};
use serde_json::Value;
use tokio::time::Instant;

/// Records the operations of all clients.
#[derive(Debug)]
pub(crate) struct Recorder {
    /// An id that no other history has.
    pub(crate) run: String,
    /// What a client has left for the final operations.
    pub(crate) left: Mutex<Option<Box<dyn Any + Send>>>,
    /// Whether the nemesis will add and remove nodes.
    pub(crate) is_size_changing: bool,
    /// Whether the test is timing requests for a slow fault, or is about to.
    pub(crate) is_measuring_latency: AtomicBool,
    started: Instant,
    clients: AtomicU64,
    operations: Mutex<Vec<Operation>>,
    faults: OnceLock<Vec<Fault>>,
}

impl Recorder {
    pub(crate) fn new() -> Self {
        Self {
            run: format!("{:x}", chassis::seed()),
            left: Mutex::default(),
            is_size_changing: false,
            is_measuring_latency: AtomicBool::new(false),
            started: Instant::now(),
            clients: AtomicU64::new(0),
            operations: Mutex::default(),
            faults: OnceLock::new(),
        }
    }

    /// Returns the number of a new client.
    pub(crate) fn new_client(&self) -> u64 {
        self.clients.fetch_add(1, Ordering::Relaxed)
    }

    /// Adds the faults, when the last one is over.
    pub(crate) fn set_faults(&self, faults: Vec<Fault>) {
        self.faults.set(faults).expect("the faults are added once");
    }

    fn faults(&self) -> Vec<Fault> {
        self.faults.get().cloned().unwrap_or_default()
    }

    /// Returns the index of the operation. It is recorded even if the history [is
    /// full](Self::is_full), because a checker would take a missing write for a violation.
    pub(crate) fn begin(&self, client: u64, name: &'static str, input: Value) -> usize {
        let mut operations = self.operations();
        // The clock is read under the lock, so that the operations are in the order of their times.
        let began_us = self.elapsed_us();
        let outcome = Outcome::Unknown("no response before the end of the test".to_owned());
        operations.push(Operation { client, name, input, began_us, ended_us: u64::MAX, outcome });
        operations.len() - 1
    }

    pub(crate) fn end(&self, index: usize, outcome: Outcome) {
        let mut operations = self.operations();
        let ended_us = self.elapsed_us();
        if let Some(operation) = operations.get_mut(index) {
            operation.ended_us = ended_us;
            operation.outcome = outcome;
        }
    }

    /// Whether the test has to end, so that the history fits into memory.
    pub(crate) fn is_full(&self) -> bool {
        self.operations().len() >= OPERATIONS_LIMIT
    }

    /// Returns the total number of operations, and the number of successful ones that began at or
    /// after `from_us`.
    pub(crate) fn count(&self, from_us: u64) -> (usize, usize) {
        let operations = self.operations();
        // Operations are sorted by their start, so only the newest ones are scanned.
        let recent = operations.iter().rev().take_while(|operation| from_us <= operation.began_us);
        (operations.len(), recent.filter(|operation| shows_progress(operation)).count())
    }

    /// Whether `count` operations in a row have succeeded, among those that began at or after
    /// `from_us` and were sent to other nodes than these.
    pub(crate) fn has_streak(&self, from_us: u64, except: &[String], count: usize) -> bool {
        let operations = self.operations();
        let recent = operations.iter().rev().take_while(|operation| from_us <= operation.began_us);
        let others =
            recent.filter(|operation| !except.iter().any(|other| other == node(operation)));
        let successes: Vec<_> = others.map(|operation| operation.response().is_some()).collect();
        successes.split(|has_succeeded| !has_succeeded).any(|streak| count <= streak.len())
    }

    /// Selects from the operations so far and their indexes, without copying the history.
    pub(crate) fn filter_map<T>(&self, select: impl Fn(usize, &Operation) -> Option<T>) -> Vec<T> {
        let operations = self.operations();
        let indexed = operations.iter().enumerate();
        indexed.filter_map(|(index, operation)| select(index, operation)).collect()
    }

    pub(crate) fn elapsed_us(&self) -> u64 {
        microseconds(self.started.elapsed())
    }

    pub(crate) fn history(&self) -> History {
        History { operations: self.operations().clone(), faults: self.faults() }
    }

    /// Removes and returns the history.
    pub(crate) fn take(&self) -> History {
        let mut operations = std::mem::take(&mut *self.operations());
        let end = self.elapsed_us();
        for operation in &mut operations {
            operation.ended_us = operation.ended_us.min(end);
        }
        History { operations, faults: self.faults() }
    }

    fn operations(&self) -> MutexGuard<'_, Vec<Operation>> {
        self.operations.lock().expect("the lock is not poisoned")
    }
}

pub(crate) fn microseconds(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// The name of a read that a node serves from its own copy. It succeeds even during an outage.
pub const STALE_READ: &str = "stale_read";

/// Whether an operation shows that the system was serving requests.
pub(crate) fn shows_progress(operation: &Operation) -> bool {
    operation.response().is_some() && operation.name != STALE_READ
}
