//! A node's data directory, which holds the state that must survive a process or machine crash.
//!
//! | file | what it contains |
//! |---|---|
//! | `LOCK` | locked while a process uses the directory |
//! | `meta` | the cluster, node and initial members, and the directory's and peers' identities |
//! | `log-…` | a segment of the log: frames of records, each made durable with one sync |
//! | `watermark` | how far the log has been synced, which reveals damage to its end |
//! | `snapshot-…` | the store and the members after some entry |
//! | `ensemble-migration` | the new files, while `migration.rs` converts an earlier format |
//! | `….new` | an unfinished file, which is removed at the next start |
//!
//! Opening the directory either returns everything that was made durable, complete and in order, or
//! fails. The process can safely be killed at any moment, because the steps happen in a fixed
//! order. A file gets its name only once it is durable. The log refers to a snapshot only once the
//! snapshot's file exists. Entries are removed only once the log refers to a snapshot that covers
//! them.

pub(crate) mod fuzz;
mod meta;
mod migration;
mod recovery;
mod replay;
mod snapshot;
mod terms;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::thread;

use anyhow::{Context as _, anyhow, bail};
use protocol::NodeId;
use raft_protocol::Index;
use raft_store::replicated::Record;
use tokio::sync::{Mutex, mpsc, oneshot, watch};
use wal::{Advice, Directory, Log, Origin, segment};

use self::meta::Meta;
pub use self::recovery::{Recovered, recover};
use self::replay::LogState;
use self::writer::{Job, Progress, Reply, Writer};

/// The maximum number of jobs that wait for the writer thread.
const JOBS_LIMIT: usize = 64;
const ADVICE: Advice = Advice {
    setting: "RAFT_DIRECTORY",
    replacement: "remove this member with `ensemble raft member remove ID` and start it with an \
                  empty directory; if no other node has the data, see `ensemble raft recover \
                  --help`",
};

/// The owner of a data directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Owner {
    /// The cluster's name.
    pub cluster: String,
    /// The node.
    pub node: NodeId,
    /// The initial members of the cluster. Empty for a node that joined later.
    pub initial_members: BTreeSet<NodeId>,
}

/// Why a directory is opened.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Restart,
    /// An operator has chosen to continue with whatever the log still has.
    Recovery,
}

/// The data directory of one node. Only one process can use it at a time.
#[derive(Debug)]
pub struct Storage {
    identity: u64,
    meta: Mutex<Meta>,
    jobs: mpsc::Sender<Job>,
    progress: watch::Receiver<Progress>,
}

impl Storage {
    /// Opens or creates the directory, and returns its durable state in order: a snapshot, the
    /// hard state, and the entries after the snapshot.
    ///
    /// # Errors
    ///
    /// Another process uses the directory, it has another owner, it is damaged or too new, or the
    /// disk fails. The error says which, and what to do.
    pub fn open(directory: &Path, owner: &Owner) -> anyhow::Result<(Self, Vec<Record>)> {
        let directory = Directory::open(directory, ADVICE)?;
        let meta = match Meta::read(&directory)? {
            Some(meta) => meta,
            None => initialize(&directory, owner)?,
        };
        meta.check_owner(&directory, owner)?;
        Self::load(directory, meta, Purpose::Restart)
    }

    /// Reads the log and the snapshot, and starts the writer.
    fn load(
        directory: Directory,
        mut meta: Meta,
        purpose: Purpose,
    ) -> anyhow::Result<(Self, Vec<Record>)> {
        let directory = Arc::new(directory);
        migration::run(&directory, &meta)?;
        let failed = |error| directory.io_error("clean up unfinished work", &error);
        directory.clear_unfinished(is_data_file).map_err(failed)?;
        let origin = meta.origin();
        let (mut state, mut replay) = replay::read(&directory, origin)?;
        let records = recovered_records(&directory, origin, &state)?;
        if purpose == Purpose::Recovery && replay.accept_loss() {
            meta.has_lost_writes = true;
            meta.write(&directory).map_err(failed)?;
        }
        let wal = replay.into_log(segment::MAX_BYTES)?;
        recovery::resolve(&directory, &mut meta, state.snapshot).map_err(failed)?;
        if purpose == Purpose::Restart && meta.has_lost_writes {
            let path = directory.path.display();
            bail!("the recovery of {path} was interrupted; run `ensemble raft recover` again");
        }
        remove_obsolete_files(&directory, &mut state)?;

        let snapshot = state.snapshot.index;
        let (progress_sender, progress) = watch::channel(Progress { snapshot, failure: None });
        let (jobs, job_receiver) = mpsc::channel(JOBS_LIMIT);
        let writer = Writer::new(directory, origin, state, wal, progress_sender, jobs.downgrade());
        let thread = thread::Builder::new().name("raft-storage".into());
        thread.spawn(move || writer.run(job_receiver)).context("cannot start the writer thread")?;
        let identity = meta.recovered_identity.unwrap_or(meta.identity);
        let storage = Self { identity, meta: Mutex::new(meta), jobs, progress };
        Ok((storage, records))
    }

    /// The random identity of this directory. [`recover`] replaces it.
    pub fn identity(&self) -> u64 {
        self.identity
    }

    /// Makes records durable with a single sync, except for received snapshots, which have a file
    /// of their own. Snapshots of the node's own state are written in the background.
    ///
    /// # Errors
    ///
    /// The disk fails or is full. Every later call fails too, so the process must restart.
    pub async fn persist(&self, records: Vec<Record>) -> anyhow::Result<()> {
        self.submit(|done| Job::Persist(records, done)).await
    }

    /// Waits for a durable snapshot that contains this entry.
    ///
    /// # Errors
    ///
    /// The storage fails or is closed before that.
    pub async fn snapshot_written(&self, index: Index) -> anyhow::Result<()> {
        let mut progress = self.progress.clone();
        let is_settled =
            |progress: &Progress| index <= progress.snapshot || progress.failure.is_some();
        let reached = progress.wait_for(is_settled).await.map_err(|_| writer_stopped())?;
        match &reached.failure {
            Some(failure) if reached.snapshot < index => Err(anyhow!("{failure}")),
            _ => Ok(()),
        }
    }

    /// The recorded identities of the peers.
    pub async fn peer_identities(&self) -> BTreeMap<NodeId, u64> {
        self.meta.lock().await.peers.clone()
    }

    /// Durably records the identity of a peer on first contact. Returns whether the given identity
    /// is the recorded one.
    pub async fn record_peer(&self, peer: NodeId, identity: u64) -> anyhow::Result<bool> {
        self.update_meta(|meta| *meta.peers.entry(peer).or_insert(identity) == identity).await
    }

    /// Forgets the peers that are not members, so that a removed member can rejoin with another
    /// directory.
    pub async fn retain_peers(&self, members: &BTreeSet<NodeId>) -> anyhow::Result<()> {
        self.update_meta(|meta| meta.peers.retain(|peer, _| members.contains(peer))).await
    }

    /// The identities of the directories that formed this node's cluster, if they are recorded.
    pub(crate) async fn founders(&self) -> BTreeSet<u64> {
        self.meta.lock().await.founders.clone()
    }

    /// Durably records which cluster this directory belongs to.
    pub(crate) async fn set_founders(&self, founders: BTreeSet<u64>) -> anyhow::Result<()> {
        self.update_meta(|meta| meta.founders = founders).await
    }

    /// Whether this node may form a new cluster, if [`Self::set_bootstrap`] has recorded it.
    pub async fn bootstrap(&self) -> Option<bool> {
        self.meta.lock().await.bootstrap
    }

    /// Durably records whether this node may form a new cluster.
    pub async fn set_bootstrap(&self, bootstraps: bool) -> anyhow::Result<()> {
        self.update_meta(|meta| meta.bootstrap = Some(bootstraps)).await
    }

    /// The address that this node last announced to its cluster, as `host:port`.
    pub(crate) async fn announced_address(&self) -> Option<String> {
        self.meta.lock().await.announced_address.clone()
    }

    /// Durably records that the cluster has learned this address.
    pub(crate) async fn set_announced_address(&self, address: &str) -> anyhow::Result<()> {
        self.update_meta(|meta| meta.announced_address = Some(address.to_owned())).await
    }

    /// Finishes pending writes and snapshots, and unlocks the directory.
    pub async fn close(&self) -> anyhow::Result<()> {
        self.submit(Job::Close).await
    }

    /// Applies a change to `meta`. Other callers see it only once it is durable.
    async fn update_meta<T>(&self, change: impl FnOnce(&mut Meta) -> T) -> anyhow::Result<T> {
        let mut meta = self.meta.lock().await;
        let mut updated = meta.clone();
        let result = change(&mut updated);
        if updated != *meta {
            self.submit(|done| Job::WriteMeta(updated.clone(), done)).await?;
            *meta = updated;
        }
        Ok(result)
    }

    async fn submit(&self, job: impl FnOnce(Reply) -> Job) -> anyhow::Result<()> {
        let (done, outcome) = oneshot::channel();
        self.jobs.send(job(done)).await.map_err(|_| writer_stopped())?;
        outcome.await.map_err(|_| writer_stopped())?
    }
}

/// Whether the storage creates files with this name.
fn is_data_file(name: &str) -> bool {
    name == meta::NAME || segment::sequence(name).is_some() || snapshot::is_snapshot(name)
}

fn writer_stopped() -> anyhow::Error {
    anyhow!("the storage thread has stopped; restart the node")
}

/// Initializes a directory with an empty log, and writes `meta` last.
fn initialize(directory: &Directory, owner: &Owner) -> anyhow::Result<Meta> {
    let failed = |error| directory.io_error("create the log", &error);
    let names = directory.names().map_err(failed)?;
    // An unused log means that a crash interrupted the initialization before `meta` was written.
    if names.iter().any(|name| snapshot::is_snapshot(name)) || Log::is_used(directory)? {
        return Err(directory.damage_error(meta::NAME, "it is missing, but there is a log"));
    }
    let meta = Meta::new(owner);
    Log::create(directory, meta.origin(), 1, &replay::encode_last(<_>::default()))?;
    meta.write(directory).map_err(|error| directory.io_error("write meta", &error))?;
    Ok(meta)
}

/// Converts the replayed state into records for the protocol.
fn recovered_records(
    directory: &Directory,
    origin: Origin,
    state: &LogState,
) -> anyhow::Result<Vec<Record>> {
    let LogState { hard_state, snapshot, entries, .. } = state;
    let mut records = Vec::new();
    if snapshot.index > Index(0) {
        let snapshot = snapshot::read(directory, origin, *snapshot)?;
        records.push(Record::Install(Arc::new(snapshot)));
    }
    if let Some((term, vote)) = *hard_state {
        records.push(Record::HardState(term, vote));
    }
    if !entries.is_empty() {
        records.push(Record::Append(entries.iter().cloned().collect()));
    }
    Ok(records)
}

/// Removes files that a crash has left behind: segments that the snapshot replaces, and snapshots
/// that the log does not name.
fn remove_obsolete_files(directory: &Directory, state: &mut LogState) -> anyhow::Result<()> {
    let failed = |error| directory.io_error("remove an old file", &error);
    let LogState { snapshot, segments, .. } = state;
    while let Some(segment) = segments.pop_front_if(|segment| segment.last_index <= snapshot.index)
    {
        directory.remove(&segment::name(segment.sequence)).map_err(failed)?;
    }
    let current_snapshot = snapshot::name(*snapshot);
    for name in directory.names().map_err(failed)? {
        if snapshot::is_snapshot(&name) && name != current_snapshot {
            directory.remove(&name).map_err(failed)?;
        }
    }
    Ok(())
}
