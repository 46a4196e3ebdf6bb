//! The limit of each guarantee, in the words of the README.

/// By the id of the check.
pub(super) const LIMITS: &[(&str, &str)] = &[
    (
        "raft/linearizable",
        "Not for reads with --stale; with RAFT_LEASE_READS, clocks may drift by at most a tenth",
    ),
    ("raft/transactions", "At most 128 operations and 1.5 MiB; not for reads with --stale"),
    (
        "raft/durability",
        "A majority of the voters keeps its disks, and a disk keeps what it has synced",
    ),
    (
        "raft/progress",
        "One of the two within 10 s, both within 30 s, and only with at least three voters",
    ),
    ("raft/stale-reads", "A restarted node rejects them until it has caught up with a leader"),
    ("raft/restore", "Once its last step is committed, the store has the whole backup instead"),
    ("raft/exactly-once", "A session ends after an idle hour, and keeps its last 256 responses"),
    ("raft/gapless-watch", "A watch whose next change was compacted ends with an error"),
    ("raft/atomic-watch", "Only the changes of the keys that it watches"),
    (
        "raft/resumable-watch",
        "The history is compacted on request, or beyond an eighth of the quota",
    ),
    ("raft/watch-notifications", "The revision may be old if the node is behind or partitioned"),
    ("raft/watch-progress", "It may be behind for 10 s, not counting the time without a majority"),
    (
        "raft/lease-duration",
        "Counted from when the renewal was sent, in whole milliseconds of the leader's clock",
    ),
    (
        "raft/lease-end",
        "Up to 10 s after the expiry, not counting the time in which no leader can write",
    ),
    (
        "raft/membership",
        "One change at a time; a node that is partitioned lists the members that it knew last",
    ),
    ("raft/rejoin", "The node must be running, and a majority of the voters must be connected"),
    ("raft/election-safety", "A node that has lost its disk must be removed and added again"),
    ("raft/one-vote", "The node keeps its disk"),
    ("raft/monotonic", "After a restart, the two indexes begin again at the snapshot"),
    ("raft/index-order", "None"),
    (
        "raft/leader-completeness",
        "The test compares the lengths of logs; the simulator compares their entries",
    ),
    ("raft/match-index", "Checked only in terms that last longer than 5 s"),
    ("raft/stable-leader", "Needs pre-vote; checked from 2 s after a partition begins"),
    ("raft/step-down", "Needs check-quorum; checked from 2 s after a partition begins"),
];
