//! `ensemble raft backup`, `restore` and `recover`: the ways back after the loss of a majority.

use std::path::{Path, PathBuf};
use std::time::Duration;

use chassis::client::channel::reason;
use clap::Subcommand;
use command::{Failure, INTERRUPTED, Session};
use prost::Message as _;
use proto::ensemble::raft::v1 as pb;
use proto::ensemble::raft::v1::restore_request::{Begin, Finish, Step};
use raft::client::{self, Client, Error};
use raft::storage::{self, Recovered};
use serde_json::json;
use tokio::task::{spawn_blocking, yield_now};
use tokio::time::{Instant, timeout};

use super::backup_file::{Reader, Summary, Writer};
use super::failure;

/// How often a backup is started. Each attempt uses the next node.
const ATTEMPTS_LIMIT: u32 = 5;
/// The size up to which chunks are merged, because each step of a restore waits for the disks.
const STEP_BYTES: usize = 1 << 20;
/// The most keys and leases in a merged chunk, because a node sends no heartbeat while it applies
/// one.
const STEP_ITEMS: usize = 2048;
/// The least time for a step of a restore that has begun, so that it outlasts an election.
const STEP_DEADLINE: Duration = Duration::from_secs(60);
const STATUS_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Subcommand)]
pub(super) enum Backups {
    /// Write the keys and leases of one revision to a file, while the store goes on serving
    ///
    /// The file is replaced only by a complete backup, and only its owner can read it. It has
    /// neither the history nor the members.
    Backup {
        /// The file to write
        file: PathBuf,
        /// Accept the stale copy of any node, which works without a majority
        #[arg(long)]
        stale: bool,
    },
    /// Load a backup into a running cluster that has no keys
    ///
    /// The whole file is verified first. The store rejects other requests until the end. It then
    /// continues at a much higher revision without a history, so that every watcher notices the
    /// restore and fencing tokens still grow.
    Restore {
        /// The file that `backup` has written
        file: PathBuf,
        /// Discard the keys and leases that the store has
        #[arg(long)]
        replace: bool,
    },
    /// Turn the data of one stopped node into a new cluster, after a majority is lost for good
    ///
    /// Writes that this node has not received are lost, so choose the survivor with the highest
    /// LAST in `status`. Stop all nodes first. Afterwards, start this node as usual. Delete the
    /// data of the other nodes and start them: they join it.
    Recover {
        /// The node's data directory, which is changed in place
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

/// Shows how many keys are done, a few times per second.
struct Progress<'a> {
    session: &'a Session,
    next: Instant,
}

impl<'a> Progress<'a> {
    fn new(session: &'a Session) -> Self {
        Self { session, next: Instant::now() + STATUS_INTERVAL }
    }

    async fn show(&mut self, activity: &str, keys: u64, total: Option<u64>) {
        if Instant::now() >= self.next {
            self.next = Instant::now() + STATUS_INTERVAL;
            let total = total.map(|total| format!(" of {total}")).unwrap_or_default();
            self.session.status(format!("{activity}: {keys}{total} keys")).await;
            // Reading a file never waits, and Ctrl-C must still work.
            yield_now().await;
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
    let mut attempts = 0;
    let writer = loop {
        let mut writer = Writer::create(path).map_err(file_failure(path))?;
        let chunks = client.send_to_any(pb::BackupRequest { stale }).await.map_err(|error| {
            let may_lack_majority = !stale && matches!(error, Error::Unavailable(_));
            let failure = failure("backup")(error);
            if may_lack_majority {
                failure.remedy("retry, or use --stale if a majority is lost")
            } else {
                failure
            }
        })?;
        let received = receive(session, chunks, &mut writer).await.map_err(file_failure(path))?;
        let Transfer::Interrupted(problem) = received else { break writer };
        attempts += 1;
        if attempts == ATTEMPTS_LIMIT {
            let remedy = format!("{} is unchanged; retry", path.display());
            return Err(Failure::new(format!("backup: {problem}")).remedy(remedy));
        }
        session.progress(format!("backup: {problem}; starting again on the next node")).await;
    };
    let summary = spawn_blocking(|| writer.finish()).await?.map_err(file_failure(path))?;
    let Summary { revision, keys, leases } = summary;
    let text =
        format!("{} has revision {revision}; keys: {keys}; leases: {leases}", path.display());
    session.respond(text, summary).await;
    Ok(())
}

/// How the stream of a backup has ended.
enum Transfer {
    Complete,
    /// For this reason. Another node may be able to send the backup.
    Interrupted(String),
}

/// Writes the chunks of one node. The outer error is the file's, and the inner one is the node's.
async fn receive(
    session: &Session,
    mut chunks: client::BackupStream,
    writer: &mut Writer,
) -> anyhow::Result<Transfer> {
    let mut progress = Progress::new(session);
    let mut total = None;
    loop {
        let response = match timeout(session.deadline(), chunks.message()).await {
            Ok(Ok(Some(response))) => response,
            Ok(Ok(None)) if total == Some(writer.summary.keys) => return Ok(Transfer::Complete),
            Ok(Ok(None)) => {
                return Ok(Transfer::Interrupted("the node has not sent all keys".into()));
            }
            Ok(Err(status)) => return Ok(Transfer::Interrupted(reason(&status))),
            Err(_) => return Ok(Transfer::Interrupted("the node has stopped sending".into())),
        };
        total = Some(response.total_keys);
        writer.summary.revision = response.revision;
        writer.append(&response.chunk.unwrap_or_default())?;
        progress.show("backup", writer.summary.keys, total).await;
    }
}

async fn restore(
    session: &Session,
    client: &Client,
    path: &Path,
    replace: bool,
) -> Result<(), Failure> {
    let path = session.local_path(path)?;
    let mut reader = Reader::open(path).map_err(file_failure(path))?;
    let mut progress = Progress::new(session);
    while reader.next_chunk().map_err(file_failure(path))?.is_some() {
        progress.show("verifying", reader.summary.keys, None).await;
    }
    let summary = reader.summary;
    reader.rewind().map_err(file_failure(path))?;

    let mut restore = Restore { commands: client.session(), id: chassis::seed() };
    if let Err(error) = restore.send(Step::Begin(Begin { replace })).await {
        let failure = if let Error::Rejected(text) = &error
            && text.contains("`replace`")
        {
            Failure::new("restore: the store has keys").remedy("use --replace to discard them")
        } else if error.may_have_been_executed() {
            incomplete(failure("restore")(error))
        } else {
            failure("restore")(error)
        };
        // A session that cannot be closed expires after an hour.
        let _ = restore.commands.close().await;
        return Err(failure);
    }
    restore.commands.set_deadline(session.deadline().max(STEP_DEADLINE));
    let revision = tokio::select! {
        loaded = restore.load(&mut progress, path, &mut reader, summary) => loaded,
        () = session.interrupted() => {
            Err(Failure::new("restore: it was interrupted").code(INTERRUPTED))
        }
    };
    let revision = revision.map_err(incomplete)?;
    let _ = restore.commands.close().await;
    let Summary { revision: backup_revision, keys, leases } = summary;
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

fn incomplete(failure: Failure) -> Failure {
    failure.remedy("the store rejects requests until a restore ends, so run it again")
}

/// The steps of one restore.
struct Restore {
    commands: client::Session,
    id: u64,
}

impl Restore {
    /// Returns the revision of the store after the step.
    async fn send(&mut self, step: Step) -> Result<i64, Error> {
        let request = pb::RestoreRequest { restore_id: self.id, step: Some(step) };
        Ok(self.commands.send(request).await?.revision)
    }

    /// Sends all chunks and the last step, and returns the new revision.
    async fn load(
        &mut self,
        progress: &mut Progress<'_>,
        path: &Path,
        reader: &mut Reader,
        summary: Summary,
    ) -> Result<i64, Failure> {
        let items = |chunk: &pb::BackupChunk| chunk.keys.len() + chunk.leases.len();
        let mut merged = pb::BackupChunk::default();
        loop {
            let chunk = reader.next_chunk().map_err(file_failure(path))?;
            let fits = chunk.as_ref().is_some_and(|chunk| {
                merged.encoded_len() + chunk.encoded_len() <= STEP_BYTES
                    && items(&merged) + items(chunk) <= STEP_ITEMS
            });
            if !fits && items(&merged) > 0 {
                let step = Step::Chunk(std::mem::take(&mut merged));
                self.send(step).await.map_err(failure("restore"))?;
                progress.show("restore", reader.summary.keys, Some(summary.keys)).await;
            }
            let Some(chunk) = chunk else { break };
            merged.leases.extend(chunk.leases);
            merged.keys.extend(chunk.keys);
        }
        if reader.summary != summary {
            return Err(Failure::new(format!("{}: the file has changed", path.display())));
        }
        let finish = Step::Finish(Finish { backup_revision: summary.revision });
        self.send(finish).await.map_err(failure("restore"))
    }
}

pub(super) async fn recover(session: &Session, directory: &Path) -> Result<(), Failure> {
    let Recovered { node, revision, keys, dropped_bytes } =
        storage::recover(session.local_path(directory)?).await?;
    if dropped_bytes > 0 {
        let warning = format!(
            "the last {dropped_bytes} bytes of the log were incomplete or damaged, and are lost; \
             after a crash that is normal, and otherwise they held acknowledged writes"
        );
        session.progress(warning).await;
    }
    let node = node.0;
    let text = format!(
        "node {node} is the only member of a new cluster at revision {revision}; keys: {keys}\n\
         start it; then delete the data of the other nodes and start them, and they join it"
    );
    session.respond(text, json!({ "node": node, "revision": revision, "keys": keys })).await;
    Ok(())
}
