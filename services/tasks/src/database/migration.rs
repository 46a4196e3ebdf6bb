//! The statements that bring a database of an earlier version to today's schema. They run in one
//! transaction, so a master that is killed in the meantime leaves the database as it was.
//!
//! These statements describe databases that users have, so they never change. They use the same
//! placeholders as [`SCHEMA`](super::SCHEMA).

use const_format::formatcp;

use super::VERSION;
use super::state::{
    AWAITS_LIMIT, IS_BLOCKED, IS_FINISHED, IS_QUEUED, IS_UNBLOCKED, IS_UNFINISHED, LOST, WAITING,
};

/// The step from each version to the next, beginning with version 1.
pub(super) const STEPS: [&str; VERSION as usize - 1] = [TO_2, TO_3, TO_4, TO_5, TO_6];

const TO_2: &str = formatcp!(
    "
<json_each>
CREATE INDEX queued_tasks ON tasks (id) WHERE state {IS_QUEUED};
"
);

const TO_3: &str = "
ALTER TABLE tasks ADD COLUMN attempts_before_retry BIGINT NOT NULL DEFAULT 0;
CREATE TABLE drains (worker TEXT PRIMARY KEY);
INSERT INTO drains SELECT DISTINCT name FROM workers WHERE is_draining = 1;
";

/// A scheduled task no longer awaits the previous run, because it now waits for its turn. A master
/// of version 3 would end leases too early, so renaming `heartbeats` makes a running one fail.
const TO_4: &str = formatcp!(
    "
ALTER TABLE workers RENAME COLUMN heartbeats TO renewals;
ALTER TABLE workers ADD COLUMN lease_ms BIGINT NOT NULL DEFAULT 0;
UPDATE tasks SET pending = pending - 1
    WHERE state = {WAITING} AND id IN (SELECT task FROM awaits WHERE any_end = 1);
DELETE FROM awaits WHERE any_end = 1;
ALTER TABLE awaits DROP COLUMN any_end;
ALTER TABLE tasks ADD COLUMN at_most_once BIGINT NOT NULL DEFAULT 0;
ALTER TABLE tasks ADD COLUMN concurrency_key TEXT NOT NULL DEFAULT '';
ALTER TABLE tasks ADD COLUMN concurrency BIGINT NOT NULL DEFAULT 0;
ALTER TABLE tasks ADD COLUMN run BIGINT NOT NULL DEFAULT 0;
ALTER TABLE tasks ADD COLUMN planned_at BIGINT NOT NULL DEFAULT 0;
ALTER TABLE tasks ADD COLUMN step TEXT NOT NULL DEFAULT '';
ALTER TABLE tasks ADD COLUMN steps_left BIGINT NOT NULL DEFAULT 0;
ALTER TABLE tasks ADD COLUMN is_kept BIGINT NOT NULL DEFAULT 0;
DROP INDEX waiting_tasks;
DROP INDEX finished_tasks;
CREATE INDEX waiting_tasks ON tasks (state) WHERE state {IS_BLOCKED};
CREATE INDEX due_tasks ON tasks (run_at) WHERE state = {WAITING} AND pending = 0;
CREATE INDEX limited_tasks ON tasks (concurrency_key, priority DESC, id)
    WHERE state = {AWAITS_LIMIT};
CREATE INDEX admitted_tasks ON tasks (concurrency_key)
    WHERE concurrency_key <> '' AND state {IS_UNBLOCKED} AND state {IS_UNFINISHED};
CREATE INDEX unfinished_runs ON tasks (schedule, id, state)
    WHERE schedule <> '' AND state {IS_UNFINISHED};
CREATE INDEX lost_tasks ON tasks (id) WHERE state = {LOST};
CREATE INDEX finished_tasks ON tasks (finished_at) WHERE state {IS_FINISHED} AND is_kept = 0;
CREATE INDEX kept_tasks ON tasks (schedule) WHERE is_kept = 1;
ALTER TABLE schedules ADD COLUMN runs BIGINT NOT NULL DEFAULT 0;
ALTER TABLE schedules ADD COLUMN checked_at BIGINT NOT NULL DEFAULT 0;
ALTER TABLE schedules ADD COLUMN rewound_from BIGINT NOT NULL DEFAULT 0;
ALTER TABLE schedules ADD COLUMN late_at BIGINT NOT NULL DEFAULT 0;
ALTER TABLE schedules ADD COLUMN is_late BIGINT NOT NULL DEFAULT 0;
ALTER TABLE schedules ADD COLUMN is_failing BIGINT NOT NULL DEFAULT 0;
ALTER TABLE schedules ADD COLUMN succeeded_at BIGINT NOT NULL DEFAULT 0;
ALTER TABLE schedules ADD COLUMN duration_ms BIGINT NOT NULL DEFAULT 0;
ALTER TABLE schedules ADD COLUMN failures BIGINT NOT NULL DEFAULT 0;
ALTER TABLE schedules ADD COLUMN skips BIGINT NOT NULL DEFAULT 0;
CREATE INDEX due_schedules ON schedules (next_at);
CREATE INDEX checked_schedules ON schedules (checked_at);
CREATE INDEX late_schedules ON schedules (late_at) WHERE late_at > 0;
CREATE TABLE runs (
    schedule TEXT NOT NULL,
    number BIGINT NOT NULL,
    planned_at BIGINT NOT NULL,
    state BIGINT NOT NULL,
    task BIGINT NOT NULL,
    reason TEXT NOT NULL,
    duration_ms BIGINT NOT NULL,
    PRIMARY KEY (schedule, number)
);
CREATE TABLE notifications (
    id <id>,
    schedule TEXT NOT NULL,
    body TEXT NOT NULL,
    attempts BIGINT NOT NULL,
    next_at BIGINT NOT NULL
);
CREATE INDEX notifications_of_schedules ON notifications (schedule, id);
"
);

const TO_5: &str = "
ALTER TABLE tasks ADD COLUMN traceparent TEXT NOT NULL DEFAULT '';
ALTER TABLE tasks ADD COLUMN requeued_at BIGINT NOT NULL DEFAULT 0;
";

/// A task may have `input_base64`, which an earlier master could not read.
const TO_6: &str = "SELECT 1;";
