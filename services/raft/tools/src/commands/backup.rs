//! `ensemble raft backup`, `restore` and `recover`, which bring a cluster back after it has lost
//! its majority.

use std::path::{Path, PathBuf};
use std::time::Duration;

use chassis::client::channel::reason;
use chassis::clock::timeout;
use chassis::telemetry::Span;
use clap::Subcommand;
use command::{Failure, INTERRUPTED, Session};
use proto::ensemble::raft::v1 as pb;
use proto::ensemble::raft::v1::restore_request::{Begin, Finish, Step};
use proto::etcdserverpb::{RangeRequest, SnapshotRequest};
use raft::client::{self, Client, Error};
use raft::storage::{self, Recovered};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::Instant;

use super::backup_file::{Reader, Summary, Writer};
use super::failure;

/// How many times a backup is attempted. Each attempt chooses a node again.
const ATTEMPTS_LIMIT: u32 = 5;
/// The least time for a step of a restore that has begun, so that it outlasts an election.
const STEP_DEADLINE: Duration = Duration::from_secs(60);
/// The least time for the first part of a backup, before which the node sorts all of its keys.
const FIRST_PART_DEADLINE: Duration = Duration::from_secs(60);
const STATUS_INTERVAL: Duration = Duration::from_millis(100);
/// How long a failed backup looks for a node that would serve a stale one.
const PROBE_DEADLINE: Duration = Duration::from_secs(1);

#[derive(Debug, Subcommand)]
pub(super) enum Backups {
    /// Write the keys and leases at one revision to a file, while the store keeps serving
    ///
    /// An existing file is replaced only once the backup is complete, and never if the store has
    /// visibly started over since. Only its owner can read the new one. A backup contains neither
    /// the history nor the members. It has the same format as `etcdctl snapshot save`.
    Backup {
        /// The file to write
        file: PathBuf,
        /// Use the newest local copy; this works without a majority until the survivors restart
        #[arg(long)]
        stale: bool,
    },
    /// Load a backup into a running cluster that has no keys
    ///
    /// The whole file is verified first. The store keeps serving its old data during the upload,
    /// and switches to the backup in one step, so a restore that fails or is interrupted before
    /// then changes nothing. The store continues at a much higher revision without a history, so
    /// that every watcher notices the restore and fencing tokens keep increasing.
    Restore {
        /// A file written by `backup` or `etcdctl snapshot save`, from this store or from etcd
        file: PathBuf,
        /// Discard the store's existing keys; its leases are discarded in any case
        #[arg(long)]
        replace: bool,
    },
    /// Turn a stopped node's data into a new cluster after a majority is permanently lost
    ///
    /// Writes that this node has not received are lost, so choose the survivor with the highest
    /// LAST in `status`. Stop all nodes first. Afterward, start this node as usual. Then delete the
    /// other nodes' data and start them, and they will join the new cluster.
    Recover {
        /// The node's data directory, which is changed in place. Under `ensemble up`, it is
        /// volumes/SERVICE in ENSEMBLE_HOME, or below clusters/NAME there for a named cluster
        directory: PathBuf,
    },
}

impl Backups {
    pub(super) async fn run(self, session: &Session, client: &Client) -> Result<(), Failure> {
        match self {
            Self::Backup { file, stale } => backup(session, client, &file, stale).await,
            Self::Restore { file, replace } => restore(session, client, &file, replace).await,
            Self::Recover { directory } => recover(session, &directory).await,
        }
    }
}

/// Shows how much is left, a few times per second.
struct Progress<'a> {
    session: &'a Session,
    next: Instant,
}

impl<'a> Progress<'a> {
    fn new(session: &'a Session) -> Self {
        Self { session, next: Instant::now() + STATUS_INTERVAL }
    }

    async fn show(&mut self, activity: &str, left: u64, unit: &str) {
        if Instant::now() >= self.next {
            self.next = Instant::now() + STATUS_INTERVAL;
            self.session.status(format!("{activity}: {left} {unit} left")).await;
        }
    }
}

fn file_failure(path: &Path) -> impl Fn(anyhow::Error) -> Failure {
    move |error| Failure::new(format!("{}: {error:#}", path.display()))
}

async fn backup(
    session: &Session,
    client: &Client,
    path: &Path,
    stale: bool,
) -> Result<(), Failure> {
    let path = session.local_path(path)?;
    // Without a handler, a signal would leave the temporary file behind.
    let writer = tokio::select! {
        biased;
        () = session.interrupted() => return Err(Failure::silent(INTERRUPTED)),
        writer = download(session, client, path, stale) => writer?,
    };
    session.status("backup: verifying the file").await;
    let summary = spawn_blocking(|| writer.finish()).await?;
    let Summary { revision, keys, leases } = summary.map_err(file_failure(path))?;
    let text =
        format!("{} has revision {revision}; keys: {keys}; leases: {leases}", path.display());
    session.respond(text, json!({ "revision": revision, "keys": keys, "leases": leases })).await;
    Ok(())
}

/// Receives a whole backup into a temporary file next to `path`.
async fn download(
    session: &Session,
    client: &Client,
    path: &Path,
    stale: bool,
) -> Result<Writer, Failure> {
    let request = SnapshotRequest { linearizable: !stale };
    let mut attempts = 0;
    loop {
        let mut writer = Writer::create(path).map_err(file_failure(path))?;
        let response = if stale && let Some(address) = newest_copy(session, client).await {
            let choice = format!("{address} has the newest copy among the nodes that serve one");
            session.progress(choice).await;
            client.send_to(&address, request).await
        } else {
            client.send_to_any(request).await
        };
        let chunks = match response {
            // A node that refuses a stale backup says what to do itself.
            Err(error @ Error::Unavailable(_)) if !stale => {
                let probe = client.with_deadline(PROBE_DEADLINE);
                let remedy = if newest_copy(session, &probe).await.is_some() {
                    "retry, or use --stale if the majority is lost"
                } else {
                    "start a majority of the nodes, or see `ensemble raft recover --help` if it is \
                     lost"
                };
                return Err(failure("backup")(error).remedy(remedy));
            }
            response => response.map_err(failure("backup"))?,
        };
        let received = receive(session, chunks, &mut writer).await.map_err(file_failure(path))?;
        let Transfer::Interrupted(problem) = received else { return Ok(writer) };
        attempts += 1;
        if attempts == ATTEMPTS_LIMIT {
            let remedy = format!("{} is unchanged, so you can retry", path.display());
            return Err(Failure::new(format!("the backup failed: {problem}")).remedy(remedy));
        }
        session.progress(format!("{problem}; restarting the backup")).await;
    }
}

/// Returns the address of the node whose local copy has the highest revision, or `None` if no node
/// serves stale reads. Any other survivor may lack acknowledged writes that this one has.
async fn newest_copy(session: &Session, client: &Client) -> Option<String> {
    let read =
        RangeRequest { key: "any".into(), serializable: true, count_only: true, ..<_>::default() };
    let mut revisions = JoinSet::new();
    for node in session.nodes("raft") {
        let client = client.clone();
        let read = read.clone();
        revisions.spawn(Span::current().scope(async move {
            let response = client.send_to(&node.address, read).await.ok()?;
            Some((response.header?.revision, node.address))
        }));
    }
    revisions.join_all().await.into_iter().flatten().max().map(|(_, address)| address)
}

/// How the stream of a backup has ended.
enum Transfer {
    Complete,
    /// The transfer stopped for this reason. Another node may be able to send the backup.
    Interrupted(String),
}

/// Writes the parts that one node sends. An error means that the file couldn't be written.
async fn receive(
    session: &Session,
    mut chunks: client::BackupStream,
    writer: &mut Writer,
) -> anyhow::Result<Transfer> {
    let mut progress = Progress::new(session);
    let mut deadline = session.deadline().max(FIRST_PART_DEADLINE);
    loop {
        let response = match timeout(deadline, chunks.message()).await {
            Ok(Ok(Some(response))) => response,
            Ok(Ok(None)) => return Ok(Transfer::Interrupted("the file is incomplete".into())),
            Ok(Err(status)) => return Ok(Transfer::Interrupted(reason(&status))),
            Err(_) => return Ok(Transfer::Interrupted("the node has stopped sending".into())),
        };
        deadline = session.deadline();
        writer.append(&response.blob)?;
        if response.remaining_bytes == 0 {
            return Ok(Transfer::Complete);
        }
        progress.show("backup", response.remaining_bytes >> 20, "MiB").await;
    }
}

async fn restore(
    session: &Session,
    client: &Client,
    path: &Path,
    replace: bool,
) -> Result<(), Failure> {
    let path = session.local_path(path)?;
    let owned = path.to_owned();
    session.status("restore: verifying the file").await;
    let reader = spawn_blocking(move || Reader::open(&owned)).await?.map_err(file_failure(path))?;
    let Summary { revision: backup_revision, keys, leases } = reader.summary;

    let mut restore =
        Restore { commands: client.session(), id: chassis::seed(), is_committing: false };
    let outcome = tokio::select! {
        outcome = restore.run(session, path, reader, replace) => outcome,
        () = session.interrupted() => {
            let failure = Failure::new("the restore was interrupted").code(INTERRUPTED);
            return Err(failure.remedy(describe_data(restore.is_committing)));
        }
    };
    restore.commands.set_deadline(session.deadline());
    // A session that cannot be closed expires after an hour.
    let _ = restore.commands.close().await;
    let revision = outcome?;
    let text = format!(
        "revision {backup_revision} is restored as revision {revision}; \
         keys: {keys}; leases: {leases}"
    );
    let json = json!({
        "revision": revision, "backup_revision": backup_revision, "keys": keys, "leases": leases,
    });
    session.respond(text, json).await;
    Ok(())
}

/// Says what a failed restore has left behind.
fn describe_data(may_be_replaced: bool) -> &'static str {
    if may_be_replaced {
        "the store has either its old data or the whole backup; check which, or restore again"
    } else {
        "this restore did not change any data, so you can run it again"
    }
}

/// The steps of one restore.
struct Restore {
    commands: client::Session,
    id: u64,
    /// Whether the last step, which replaces the data, may have been sent.
    is_committing: bool,
}

impl Restore {
    /// Returns the revision of the store after the step.
    async fn send(&mut self, step: Step) -> Result<i64, Failure> {
        let request = pb::RestoreRequest { restore_id: self.id, step: Some(step) };
        match self.commands.send(request).await {
            Ok(response) => Ok(response.revision),
            Err(Error::NotEmpty(_)) => {
                Err(Failure::new("cannot restore, because the store already has keys")
                    .remedy("use --replace to discard them"))
            }
            Err(error) => {
                let may_be_replaced = self.is_committing && error.may_have_been_executed();
                Err(failure("restore")(error).remedy(describe_data(may_be_replaced)))
            }
        }
    }

    /// Uploads the leases and the keys, commits them, and returns the new revision.
    async fn run(
        &mut self,
        session: &Session,
        path: &Path,
        reader: Reader,
        replace: bool,
    ) -> Result<i64, Failure> {
        self.send(Step::Begin(Begin { replace })).await?;
        self.commands.set_deadline(session.deadline().max(STEP_DEADLINE));
        let Summary { revision: backup_revision, keys: mut keys_left, .. } = reader.summary;
        let (sender, mut chunks) = mpsc::channel(1);
        let reading =
            spawn_blocking(move || reader.stream(|chunk| Ok(sender.blocking_send(chunk)?)));
        let mut progress = Progress::new(session);
        while let Some(chunk) = chunks.recv().await {
            keys_left = keys_left.saturating_sub(chunk.keys.len() as u64);
            self.send(Step::Chunk(chunk)).await?;
            progress.show("restore", keys_left, "keys").await;
        }
        reading.await?.map_err(|error| file_failure(path)(error).remedy(describe_data(false)))?;
        self.is_committing = true;
        self.send(Step::Finish(Finish { backup_revision })).await
    }
}

pub(super) async fn recover(session: &Session, directory: &Path) -> Result<(), Failure> {
    let Recovered { node, revision, keys, has_lost_writes } =
        storage::recover(session.local_path(directory)?).await?;
    if has_lost_writes {
        let warning = "the end of the log was damaged, so the latest writes may be lost";
        session.progress(warning).await;
    }
    let node = node.0;
    let text = format!(
        "node {node} is the only member of a new cluster at revision {revision}; keys: {keys}\n\
         start it, then delete the other nodes' data and start them so that they join it"
    );
    session.respond(text, json!({ "node": node, "revision": revision, "keys": keys })).await;
    Ok(())
}
