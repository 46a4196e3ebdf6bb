//! The limit of each guarantee, worded exactly as in the README.

/// The limits, by check id.
pub(super) const LIMITS: &[(&str, &str)] = &[
    (
        "raft/linearizable",
        "Excludes --stale reads; lost or rolled-back disks, `restore` and `recover` can undo \
         writes; RAFT_LEASE_READS needs clock drift under 10%",
    ),
    (
        "raft/transactions",
        "The same faults that break linearizable reads and writes break transactions too",
    ),
    (
        "raft/durability",
        "A majority of the voters must keep their disks, no disk is rolled back, and no operator \
         runs `restore` or `recover`",
    ),
    (
        "raft/progress",
        "Needs at least three voters and a store below its quota; a read or a write succeeds \
         within 10 s, and both within 30 s",
    ),
    (
        "raft/stale-reads",
        "Lost or rolled-back disks, `restore` and `recover` can bring back older values",
    ),
    ("raft/restore", "Once the last step is committed, the store has the whole backup instead"),
    (
        "raft/exactly-once",
        "A session keeps 256 responses, and ends after an idle hour or to make room for others; \
         lost or rolled-back disks can undo a command",
    ),
    (
        "raft/gapless-watch",
        "A watch whose next change was compacted ends with an error; lost or rolled-back disks can \
         make it skip changes",
    ),
    (
        "raft/atomic-watch",
        "A watch that asks for fragments gets a revision above 1.5 MiB in several responses",
    ),
    (
        "raft/resumable-watch",
        "Lost or rolled-back disks lose changes; the history is compacted on request, by `restore` \
         and `recover`, or at an eighth of the quota",
    ),
    ("raft/watch-notifications", "Lost or rolled-back disks can make a resumed watch skip changes"),
    ("raft/watch-progress", "It may lag by up to 10 s, not counting time without a majority"),
    (
        "raft/lease-duration",
        "Counted from when the renewal was sent; a fast clock on the leader, lost or rolled-back \
         disks, `restore` and `recover` can end it early",
    ),
    (
        "raft/lease-end",
        "This may take up to 10 s after expiry, not counting time when no leader can write; \
         `restore` renews the backup's leases",
    ),
    (
        "raft/membership",
        "A partitioned node lists the members that it last knew; lost or rolled-back disks and \
         `recover` can undo changes",
    ),
    ("raft/rejoin", "The node must be running, and a majority of the voters must be connected"),
    (
        "raft/election-safety",
        "No disk is rolled back, and no operator runs `recover` while a majority of the old nodes \
         still runs",
    ),
    ("raft/one-vote", "Its disk must not be lost or rolled back"),
    ("raft/monotonic", "None"),
    ("raft/index-order", "None"),
    (
        "raft/leader-completeness",
        "No disk is rolled back, a majority keeps its disks, and no operator runs `recover`",
    ),
    ("raft/match-index", "The follower's disk must not be lost or rolled back"),
    ("raft/stable-leader", "Needs pre-vote; checking starts 2 s after a partition begins"),
    ("raft/step-down", "Needs check-quorum; checking starts 2 s after a partition begins"),
];
