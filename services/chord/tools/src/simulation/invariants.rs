//! The invariants of the keys, checked on the responses that the clients receive.
//!
//! The shape of the ring is no invariant here, because a user may split it with a partition.

use std::collections::BTreeMap;

use chord_protocol::{Action, Id, Notification, Outcome, Value};
use protocol::RequestId;
use stepper::{Observation, Violation};

use super::SimulatedChord;
use super::labels::text;

const NO_LOST_KEYS: &str = "No Lost Keys";
const NO_STALE_READS: &str = "No Stale Reads";

pub(super) const ALL: &[(&str, &str)] = &[
    (
        NO_LOST_KEYS,
        "A find never misses a key that was saved before and not removed. Keys are only in \
         memory, so this is checked until r nodes, or all initial ones, have been restarted.",
    ),
    (
        NO_STALE_READS,
        "A find never returns a value that was overwritten or removed before. The limit is the \
         same.",
    ),
];

/// The operations of the clients. Its times count their beginnings and ends.
pub(super) struct History {
    time: u64,
    /// The key and the beginning of each find.
    finds: BTreeMap<RequestId, (Id, u64)>,
    writes: BTreeMap<RequestId, Write>,
    /// The number of further restarts after which a key may be lost.
    restarts_left: u64,
}

struct Write {
    key: Id,
    /// `None` for a remove.
    value: Option<Value>,
    began: u64,
    /// The time and the event of its acknowledgement.
    ended: Option<(u64, usize)>,
}

impl History {
    pub(super) fn new(copies: u64) -> Self {
        Self { time: 0, finds: BTreeMap::new(), writes: BTreeMap::new(), restarts_left: copies }
    }

    pub(super) fn on_restart(&mut self) {
        self.restarts_left = self.restarts_left.saturating_sub(1);
    }

    pub(super) fn begin(&mut self, id: RequestId, key: Id, action: &Action) {
        self.time += 1;
        let value = match action {
            Action::Save(value) | Action::Overwrite(value) => Some(value.clone()),
            Action::Remove => None,
            Action::Find => {
                self.finds.insert(id, (key, self.time));
                return;
            }
            Action::Locate | Action::List { .. } => return,
        };
        self.writes.insert(id, Write { key, value, began: self.time, ended: None });
    }

    pub(super) fn check(
        &mut self,
        step: &Observation<'_, SimulatedChord>,
    ) -> Result<(), Violation> {
        for notification in step.notifications {
            let Notification::Completed(id, Ok(result)) = notification else { continue };
            self.time += 1;
            if let Some(write) = self.writes.get_mut(id) {
                write.ended = Some((self.time, step.event));
            } else if let Some((key, began)) = self.finds.remove(id)
                && 0 < self.restarts_left
            {
                let found = if let Outcome::Found(it) = &result.outcome { Some(it) } else { None };
                self.check_find(key, began, found)?;
            }
        }
        Ok(())
    }

    /// A find may return the last write that ended before it, or one that had not ended before that
    /// write began.
    fn check_find(&self, key: Id, began: u64, found: Option<&Value>) -> Result<(), Violation> {
        let writes = || self.writes.values().filter(|write| write.key == key);
        let ended_before = |write: &Write, time| write.ended.is_some_and(|(at, _)| at < time);
        let Some(last) = writes().rfind(|write| ended_before(write, began)) else { return Ok(()) };
        if writes().any(|write| write.value.as_ref() == found && !ended_before(write, last.began)) {
            return Ok(());
        }
        let (invariant, result) = match found {
            Some(value) => (NO_STALE_READS, format!("returns {}", text(value))),
            None => (NO_LOST_KEYS, "finds nothing".to_owned()),
        };
        let write = match &last.value {
            Some(value) => format!("{} was saved", text(value)),
            None => "the key was removed".to_owned(),
        };
        let reason = format!("A find of key {key} {result}, although {write} before");
        Err(Violation { invariant, reason, related: last.ended.iter().map(|it| it.1).collect() })
    }
}
