//! The fuzz targets for peer messages, the disk, backups and the JSON gateway.

use std::io::Cursor;

use fuzzing::{FuzzTarget, Scenario, parts};
use raft::bolt::{BackupReader, check_key};
use raft_model::RaftModel;

static SCENARIO: Scenario = Scenario { setup: &["nodes=3"], tick_ms: 25 };

/// The fuzz targets of this system.
pub(crate) const FUZZ_TARGETS: &[FuzzTarget] = &[
    FuzzTarget {
        name: "raft-peers",
        run: |input| SCENARIO.run::<RaftModel>(input),
        seeds: || SCENARIO.seeds::<RaftModel>(),
    },
    FuzzTarget::new("raft-log", |input| raft::fuzz::log(&parts(input))),
    FuzzTarget::new("raft-snapshot", |input| raft::fuzz::snapshot(&parts(input))),
    FuzzTarget::new("raft-backup", |input| {
        let mut reader = BackupReader::open_unverified(Cursor::new(input)).ok()?;
        reader.for_each_key(|pair| check_key(&pair)).ok().map(drop)
    }),
    FuzzTarget::new("etcd-gateway", |input| raft::fuzz::gateway(&parts(input))),
];
