//! Keeps results on disk until a master has them. Otherwise, a worker that stops while no master is
//! running would lose a finished task's result, and the task would run again.
//!
//! A master acknowledges most results within milliseconds, so a result is only written if it's
//! still unacknowledged after [`SPOOL_DELAY`], or when the worker shuts down.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use chassis::disk::write_durably;
use chassis::platform::{is_own, no_follow};
use chassis::stored::undecodable;
use prost::Message as _;
use proto::ensemble::tasks::v1 as pb;
use tokio::sync::watch;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::{AttemptState, Worker};
use crate::client::wire;
use crate::shims::StopMode;
use crate::task::{Report, ReportKind};

/// How long a result may wait for its acknowledgement before it is written.
const SPOOL_DELAY: Duration = Duration::from_millis(100);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The file with the results. Its content is a message to a master: the reports, and the sessions
/// to which they may belong.
pub(super) struct Spool {
    content: watch::Sender<pb::WorkRequest>,
    /// Writes in the background, so that a slow disk delays no heartbeat.
    writer: JoinHandle<()>,
    /// The number of the last report in the file.
    last_written: Option<u64>,
    /// The number of the last report when [`Worker::spool_overdue_results`] was last called.
    last_seen: u64,
}

async fn write_changes(path: PathBuf, mut content: watch::Receiver<pb::WorkRequest>) {
    while content.changed().await.is_ok() {
        let bytes = content.borrow_and_update().encode_to_vec();
        let file = path.clone();
        if let Ok(Err(error)) = spawn_blocking(move || write_durably(&file, bytes)).await {
            warn!(file = %path.display(), %error, "cannot save unacknowledged results");
            // The disk may recover before the results change again. A stopping worker gives up.
            if content.has_changed().is_ok() {
                sleep(RETRY_INTERVAL).await;
                content.mark_changed();
            }
        }
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    // In a shared directory, another user could forge results.
    let mut file = no_follow(File::options().read(true)).open(path)?;
    if !is_own(&file.metadata()?) {
        return Err(io::Error::other("it belongs to another user"));
    }
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Returns the sessions and the reports in the file.
fn decode(bytes: &[u8]) -> anyhow::Result<(Vec<String>, Vec<Report>)> {
    let request = pb::WorkRequest::decode(bytes).map_err(undecodable)?;
    let pb::WorkRequest { heartbeat, reports, .. } = request;
    let reports = reports.into_iter().map(wire::read_report).collect::<Result<_, _>>();
    let reports = reports.map_err(|_| undecodable("a report is of an unknown kind"))?;
    Ok((heartbeat.unwrap_or_default().ended_sessions, reports))
}

impl Worker {
    /// Takes over the results that the last process has left beside its session file. Fails if it
    /// can't decode them, because the next result would overwrite them.
    pub(super) fn open_spool(&mut self, session_file: &Path) -> anyhow::Result<()> {
        if let Some(directory) = session_file.parent() {
            chassis::telemetry::report_disk_space(directory);
        }
        let path = session_file.with_added_extension("results");
        match read(&path) {
            Ok(bytes) => {
                let (sessions, reports) =
                    decode(&bytes).with_context(|| format!("cannot read {}", path.display()))?;
                self.ended_sessions.extend(sessions);
                self.restored = reports;
            }
            Err(error) if error.kind() == ErrorKind::NotFound => (),
            Err(error) => warn!(file = %path.display(), %error, "cannot read the saved results"),
        }
        for Report { attempt_id, .. } in &self.restored {
            let stop_mode = watch::Sender::new(StopMode::KeepRunning);
            let state =
                AttemptState { stop_mode, started_as: None, is_lost: false, has_ended: true };
            self.attempts.insert(*attempt_id, state);
        }
        let (content, receiver) = watch::channel(pb::WorkRequest::default());
        let writer = tokio::spawn(write_changes(path, receiver));
        self.spool = Some(Spool { content, writer, last_written: None, last_seen: 0 });
        if !self.restored.is_empty() {
            // The results may move to the new session, so the file must name it.
            self.write_spool(Some(0));
        }
        Ok(())
    }

    /// Reports the results of the last process, now that a master has said which it still needs.
    pub(super) fn report_restored_results(&mut self) {
        for report in std::mem::take(&mut self.restored) {
            self.add_report(report);
        }
    }

    /// Whether the file has exactly the unacknowledged results.
    pub(super) fn is_spool_current(&self) -> bool {
        let last = self.last_result().or((!self.restored.is_empty()).then_some(0));
        self.spool.as_ref().is_none_or(|spool| spool.last_written == last)
    }

    /// Writes the results if any has been unacknowledged since the previous call. Empties the file
    /// if all are acknowledged.
    pub(super) fn spool_overdue_results(&mut self) {
        let Some(spool) = &mut self.spool else { return };
        self.next_spool = Instant::now() + SPOOL_DELAY;
        let last_seen = std::mem::replace(&mut spool.last_seen, self.last_report);
        if self.results().next().is_none_or(|(number, _)| *number <= last_seen) {
            self.write_spool(self.last_result());
        }
    }

    /// Writes all unacknowledged results, and waits until they are on the disk.
    pub(super) async fn close_spool(&mut self) {
        if !self.is_spool_current() {
            self.write_spool(None);
        }
        if let Some(Spool { content, writer, .. }) = self.spool.take() {
            drop(content);
            // The writer logs its errors.
            let _ = writer.await;
        }
    }

    fn results(&self) -> impl DoubleEndedIterator<Item = &(u64, Report)> {
        self.unacknowledged
            .iter()
            .filter(|(_, report)| matches!(report.kind, ReportKind::Finished(_)))
    }

    /// The number of the last result that no master has acknowledged.
    fn last_result(&self) -> Option<u64> {
        self.results().next_back().map(|(number, _)| *number)
    }

    /// Writes the reports of the attempts that have ended. `last` is the number of the last one.
    fn write_spool(&mut self, last: Option<u64>) {
        let ended: BTreeSet<_> = self.results().map(|(_, report)| report.attempt_id).collect();
        let reports = self.unacknowledged.iter().map(|(_, report)| report);
        let reports =
            reports.filter(|report| ended.contains(&report.attempt_id)).chain(&self.restored);
        let reports: Vec<_> = reports.cloned().map(wire::write_report).collect();
        let sessions = self.ended_sessions.iter().chain([&self.session]).cloned();
        let heartbeat = pb::Heartbeat { ended_sessions: sessions.collect(), ..<_>::default() };
        let heartbeat = (!reports.is_empty()).then_some(heartbeat);
        if let Some(spool) = &mut self.spool {
            spool.content.send_replace(pb::WorkRequest { heartbeat, reports, last_report: 0 });
            spool.last_written = last;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn wait_for_file(path: &Path) {
        testing::wait::until_ok(async || path.is_file().then_some(()).ok_or(path)).await;
    }

    #[tokio::test]
    async fn failed_write_is_retried() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("results");
        // A directory with the file's name makes the last step of the write fail.
        std::fs::create_dir(&path).unwrap();
        let (content, receiver) = watch::channel(pb::WorkRequest::default());
        tokio::spawn(write_changes(path.clone(), receiver));
        content.send_replace(pb::WorkRequest::default());
        wait_for_file(&path.with_extension("new")).await;
        std::fs::remove_dir(&path).unwrap();
        wait_for_file(&path).await;
    }
}
