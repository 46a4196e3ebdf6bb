//! Turns a surviving node's directory into a one-node cluster after the majority has been lost.
//!
//! The node keeps every entry in its log, including uncommitted ones. Writes that only the lost
//! nodes had are gone.
//!
//! Two things must change together: a snapshot replaces the log, and the directory gets a new
//! identity, so that the old members reject the node. A recovery therefore first records its
//! snapshot in `meta` and then installs the snapshot. The installation is the commit point: at its
//! next start, the node changes its identity only if it finds that snapshot. If a recovery fails
//! before that point, the node remains an ordinary member of the old cluster.

use std::io;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use protocol::NodeId;
use raft_protocol::{Config, Configuration, EntryId, Member, MemberRole, StateMachine as _, Term};
use raft_store::replicated::{Raft, Record, Snapshot};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use wal::Directory;

use super::meta::{self, Meta};
use super::{ADVICE, Purpose, Storage};

/// The address of a node whose log does not name it. The node replaces it with the address in its
/// settings.
const UNKNOWN_ADDRESS: &str = "unknown.invalid:1";

/// The result of [`recover`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The only member of the new cluster.
    pub node: NodeId,
    /// The revision at which the store continues, above all that clients may have seen.
    pub revision: i64,
    /// The number of keys.
    pub keys: u64,
    /// Whether the end of the log was damaged, and has been dropped.
    pub has_lost_writes: bool,
}

/// Makes the stopped node of this directory the only member of its cluster.
///
/// # Errors
///
/// The directory is missing, in use or damaged, it has no data, or the disk fails.
pub async fn recover(directory: &Path) -> anyhow::Result<Recovered> {
    let path = directory.to_owned();
    let read = tokio::task::spawn_blocking(move || read_whole_log(&path));
    let (storage, node, term, snapshot) =
        read.await.context("cannot read the data directory")??;
    let outcome = match snapshot.last.index.0 {
        0 => Err(no_data(directory)),
        _ => replace_log(&storage, node, term, snapshot).await,
    };
    let closed = storage.close().await;
    outcome.and_then(|recovered| closed.map(|()| recovered))
}

/// Returns the storage, its node, its term, and the state after the last entry.
fn read_whole_log(path: &Path) -> anyhow::Result<(Storage, NodeId, Term, Snapshot)> {
    ensure!(path.is_dir(), "data directory {} does not exist", path.display());
    // Opening the directory would create a file in it.
    ensure!(path.join(meta::NAME).exists(), no_data(path));
    let directory = Directory::open(path, ADVICE)?;
    let meta = Meta::read(&directory)?.ok_or_else(|| no_data(path))?;
    let node = meta.node;
    let (storage, records) = Storage::load(directory, meta, Purpose::Recovery)
        .context("this directory cannot be recovered; use another survivor, or restore a backup")?;
    let random = StdRng::seed_from_u64(0);
    let raft: Raft = Raft::new(Config::new(node), Configuration::default(), records, random);
    Ok((storage, node, raft.stats().term, raft.into_snapshot_of_log()))
}

async fn replace_log(
    storage: &Storage,
    node: NodeId,
    term: Term,
    Snapshot { last, time, configuration, mut state }: Snapshot,
) -> anyhow::Result<Recovered> {
    state.skip_to(crate::revision_after_disaster(state.revision()));
    let recovered = Recovered {
        node,
        revision: state.revision(),
        keys: state.summary().keys,
        has_lost_writes: storage.meta.lock().await.has_lost_writes,
    };
    let known = configuration.members.get(&node).map(|member| member.address.clone());
    let address = known.unwrap_or_else(|| UNKNOWN_ADDRESS.into());
    let members = [(node, Member { address, role: MemberRole::Voter })].into();
    let term = Term(term.max(last.term).0 + 1);
    let last = EntryId { index: last.index.next(), term };
    let snapshot =
        Snapshot { last, time, configuration: Arc::new(Configuration { members }), state };
    storage.update_meta(|meta| meta.pending_recovery = Some(last)).await?;
    let records = vec![Record::HardState(term, None), Record::Install(Arc::new(snapshot))];
    storage.persist(records).await?;
    Ok(recovered)
}

/// Completes a pending recovery if the log has its snapshot, and forgets it otherwise.
pub(super) fn resolve(directory: &Directory, meta: &mut Meta, snapshot: EntryId) -> io::Result<()> {
    let Some(expected) = meta.pending_recovery.take() else { return Ok(()) };
    if snapshot == expected {
        let identity = chassis::seed();
        meta.recovered_identity = Some(identity);
        meta.founders = [identity].into();
        meta.has_lost_writes = false;
        meta.peers.clear();
        meta.announced_address = None;
    }
    meta.write(directory)
}

fn no_data(path: &Path) -> anyhow::Error {
    anyhow::anyhow!(
        "data directory {} has no data; pass the surviving node's RAFT_DIRECTORY, or restore a \
         backup into a new cluster",
        path.display()
    )
}
