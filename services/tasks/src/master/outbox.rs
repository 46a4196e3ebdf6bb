//! The messages that wait to be sent on one connection to a worker.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use tokio::sync::mpsc;

use super::WorkerMessage;
use crate::task::{Assignment, AttemptId};

/// The maximum number of tasks in one message. The message then fits into the worker's limit even
/// if all have the maximum size.
const MAX_ASSIGNMENTS_PER_MESSAGE: usize = 32;
/// How many sent assignments are remembered. Forgetting one costs at most a needless copy.
const ASSIGNED_LIMIT: usize = 4_096;

/// The channel to a worker. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Outbox {
    pub(crate) messages: mpsc::Sender<WorkerMessage>,
    assigned: Arc<Mutex<BTreeSet<AttemptId>>>,
}

impl Outbox {
    /// Creates an outbox for up to `limit` messages, and its receiving end.
    pub(crate) fn new(limit: usize) -> (Self, mpsc::Receiver<WorkerMessage>) {
        let (messages, receiver) = mpsc::channel(limit);
        (Self { messages, assigned: Arc::default() }, receiver)
    }

    /// Sends the assignments that this connection hasn't carried yet. If there is no room, the
    /// worker's next heartbeat reveals that they are missing.
    ///
    /// A task that is still crossing a slow link is missing from heartbeats too. Sending another
    /// copy for each of them would fill the link faster than it drains.
    pub(crate) fn assign(&self, mut tasks: Vec<Assignment>) {
        let mut assigned = self.assigned.lock().expect("no holder panics");
        tasks.retain(|task| !assigned.contains(&task.attempt_id));
        if ASSIGNED_LIMIT < assigned.len() {
            assigned.clear();
        }
        while !tasks.is_empty()
            && let Ok(permit) = self.messages.try_reserve()
        {
            let rest = tasks.split_off(tasks.len().min(MAX_ASSIGNMENTS_PER_MESSAGE));
            assigned.extend(tasks.iter().map(|task| task.attempt_id));
            permit.send(WorkerMessage::Assign(tasks));
            tasks = rest;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignment_is_repeated_only_if_there_was_no_room_for_it() {
        let assignment = |task| Assignment {
            attempt_id: AttemptId { task, attempt: 1 },
            spec: <_>::default(),
            parent_span: <_>::default(),
        };
        let (outbox, mut messages) = Outbox::new(1);
        outbox.assign(vec![assignment(1)]);
        outbox.assign(vec![assignment(2)]);
        messages.try_recv().unwrap();
        outbox.assign(vec![assignment(1), assignment(2)]);
        let Ok(WorkerMessage::Assign(sent)) = messages.try_recv() else { panic!("nothing sent") };
        assert_eq!(Vec::from_iter(sent.iter().map(|task| task.attempt_id.task)), [2]);
    }
}
