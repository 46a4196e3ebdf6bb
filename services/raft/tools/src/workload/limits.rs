//! The limit of each guarantee, worded exactly as in the README.

/// The limits, by check id.
pub(super) const LIMITS: &[(&str, &str)] = &[
    (
        "raft/linearizable",
        "Excludes --stale reads; with RAFT_LEASE_READS, clocks must not drift by more than 10%",
    ),
    ("raft/transactions", "Limited to 128 operations and 1.5 MiB; excludes --stale reads"),
    (
        "raft/durability",
        "A majority of the voters must keep their disks, and none may return to an older state",
    ),
    (
        "raft/progress",
        "Needs at least three voters; a read or a write succeeds within 10 s, and both within 30 s",
    ),
    ("raft/stale-reads", "A restarted node rejects them until it has caught up with a leader"),
    ("raft/restore", "Once the last step is committed, the store has the whole backup instead"),
    ("raft/exactly-once", "A session expires after an idle hour and keeps its last 256 responses"),
    ("raft/gapless-watch", "A watch whose next change was compacted ends with an error"),
    ("raft/atomic-watch", "Covers only the changes to the watched keys"),
    (
        "raft/resumable-watch",
        "The history is compacted on request, or when it exceeds an eighth of the quota",
    ),
    ("raft/watch-notifications", "The revision may be old if the node is behind or partitioned"),
    ("raft/watch-progress", "It may lag by up to 10 s, not counting time without a majority"),
    (
        "raft/lease-duration",
        "Measured from when the renewal was sent, in whole milliseconds on the leader's clock",
    ),
    (
        "raft/lease-end",
        "This may take up to 10 s after expiry, not counting time when no leader can write",
    ),
    (
        "raft/membership",
        "Members change one at a time; a partitioned node lists the members that it last knew",
    ),
    ("raft/rejoin", "The node must be running, and a majority of the voters must be connected"),
    ("raft/election-safety", "No disk may return to an older state"),
    ("raft/one-vote", "Its disk must not return to an older state"),
    ("raft/monotonic", "After a restart, both indexes start again from the snapshot"),
    ("raft/index-order", "None"),
    (
        "raft/leader-completeness",
        "The test compares only log lengths; the simulator compares the entries",
    ),
    ("raft/match-index", "Checked only in terms that last longer than 5 s"),
    ("raft/stable-leader", "Needs pre-vote; checking starts 2 s after a partition begins"),
    ("raft/step-down", "Needs check-quorum; checking starts 2 s after a partition begins"),
];
