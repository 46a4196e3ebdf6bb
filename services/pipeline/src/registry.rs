//! The registry: knows all members and results, listens for heartbeats, and looks for failures.
//!
//! Each change is in a file before anybody sees it. So a registry that is killed and restarted
//! forgets nothing, and never gives an epoch twice. Its limit is that file: without it epochs begin
//! again at 1, and masters of before must be restarted too.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{fs, io};

use anyhow::Context as _;
use chassis::platform::write_durably;
use chassis::{Events, Shutdown};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::{error, warn};

use crate::failover::Failover;
use crate::members::{Member, Members, State};
use crate::source::DEADLINE;

const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// What the tutorial's nodes send.
const HEARTBEAT: &[u8] = b"Heartbeat";

/// What the registry knows.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Knowledge {
    pub(crate) members: Members,
    pub(crate) failover: Failover,
}

/// The registry. Clones share everything.
#[derive(Clone, Debug)]
pub(crate) struct Registry {
    file: Arc<Path>,
    /// Keeps a second registry out of the directory.
    _lock: Arc<fs::File>,
    /// What it knows, and the content of the file.
    knowledge: Arc<Mutex<(Knowledge, String)>>,
    /// Tells watchers that something has changed.
    pub(crate) changes: watch::Sender<()>,
    pub(crate) shutdown: Shutdown,
    events: Events,
}

/// What observers see.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct View {
    epoch: u64,
    active: String,
    /// How many results were reported.
    reported: u64,
    members: Vec<(String, State)>,
}

impl Registry {
    /// Reads what an earlier process has left in this folder.
    pub(crate) fn open(folder: &str, events: Events, shutdown: Shutdown) -> anyhow::Result<Self> {
        fs::create_dir_all(folder).with_context(|| format!("cannot make the folder {folder}"))?;
        let file = PathBuf::from(folder).join("registry.json");
        let lock = fs::File::options().create(true).append(true).read(true).clone();
        let lock = lock.open(file.with_extension("lock"));
        let lock = lock.with_context(|| format!("cannot write in {folder}"))?;
        lock.try_lock().with_context(|| {
            format!("{folder}: another registry uses it; set another PIPELINE_DIRECTORY")
        })?;
        let text = match fs::read_to_string(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            text => text.with_context(|| format!("cannot read {}", file.display()))?,
        };
        let knowledge = match &*text {
            "" => Knowledge::default(),
            text => serde_json::from_str(text).with_context(|| {
                format!("{}: malformed; delete it, and restart all masters", file.display())
            })?,
        };
        let knowledge = Arc::new(Mutex::new((knowledge, text)));
        let changes = watch::Sender::default();
        Ok(Self { file: file.into(), _lock: lock.into(), knowledge, changes, shutdown, events })
    }

    /// Changes what the registry knows, looks for failures, and elects a master if one is missing.
    ///
    /// # Errors
    ///
    /// The file cannot be written. Then nothing has changed.
    pub(crate) fn update<A>(
        &self,
        change: impl FnOnce(&mut Knowledge, Instant) -> A,
    ) -> anyhow::Result<A> {
        let mut known = self.knowledge.lock().expect("no holder panics");
        let (mut next, now) = (known.0.clone(), Instant::now());
        let answer = change(&mut next, now);
        let mut events = Vec::new();
        for Member { id, state, ttl_ms, .. } in next.members.detect_failures(now) {
            events.push(match state {
                State::Alive => format!("{id} is alive again"),
                State::Suspect => format!("{id} may have failed"),
                State::Failed => format!("{id} has failed: it was silent for {ttl_ms} ms"),
            });
        }
        if let Some(id) = next.failover.elect(&next.members).map(str::to_owned) {
            events.push(format!("{id} is the active master of epoch {}", next.failover.epoch));
        }
        let text = serde_json::to_string(&next)?;
        let changed = text != known.1;
        if changed {
            write_durably(&self.file, &text)
                .with_context(|| format!("cannot write {}", self.file.display()))?;
        }
        *known = (next, text);
        drop(known);
        events.iter().for_each(|event| self.events.tell(event));
        if changed {
            self.changes.send_replace(());
        }
        Ok(answer)
    }

    /// Reads what the registry knows.
    pub(crate) fn read<A>(&self, read: impl FnOnce(&Knowledge) -> A) -> A {
        read(&self.knowledge.lock().expect("no holder panics").0)
    }

    /// Looks for failures until shutdown.
    pub(crate) async fn look_for_failures(self) {
        let (mut shutdown, mut interval) =
            (self.shutdown.clone(), tokio::time::interval(LOOK_INTERVAL));
        while !shutdown.is_requested() {
            if let Err(error) = self.update(|_, _| ()) {
                error!(reason = format!("{error:#}"), "nothing can change");
            }
            tokio::select! {
                _ = interval.tick() => (),
                () = shutdown.requested() => (),
            }
        }
        // Ends the streams of watchers.
        self.changes.send_replace(());
    }

    /// Serves one of the tutorial's nodes, which connects for each heartbeat.
    pub(crate) async fn hear(self, mut stream: TcpStream, from: SocketAddr) {
        let mut word = [0; HEARTBEAT.len()];
        let read = timeout(DEADLINE, stream.read_exact(&mut word)).await;
        if !matches!(read, Ok(Ok(_))) || word != HEARTBEAT {
            let answer = b"this is no heartbeat: send the word Heartbeat\n";
            // The client may have gone.
            let _ = timeout(DEADLINE, stream.write_all(answer)).await;
            return;
        }
        match self.update(|known, now| known.members.hear(from.ip(), now)) {
            Ok(true) => (),
            Ok(false) => warn!(%from, "too many members: its heartbeat is ignored"),
            Err(error) => warn!(%from, reason = format!("{error:#}"), "its heartbeat is lost"),
        }
    }

    pub(crate) fn view(&self) -> View {
        self.read(|Knowledge { members, failover }| View {
            epoch: failover.epoch,
            active: failover.active().to_owned(),
            reported: failover.last(),
            members: members.all().map(|member| (member.id.clone(), member.state)).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Square;

    #[test]
    fn restarted_registry_forgets_nothing() {
        let folder = tempfile::tempdir().expect("a folder");
        let open = || {
            let path = folder.path().to_str().expect("UTF-8");
            Registry::open(path, Events::default(), Shutdown::default()).expect("opened")
        };
        let (id, role) = ("a".to_owned(), "master".to_owned());
        let master = Member { id, role, ttl_ms: 3_000, ..Member::default() };
        let registered = open().update(|known, now| known.members.register(master, now));
        assert_eq!(registered.expect("written"), Ok(1));
        let square = Square { index: 1, epoch: 1, master: "a".into(), ..Square::default() };
        assert_eq!(
            open().update(|known, _| known.failover.report(square)).expect("written"),
            Ok(())
        );
        let (registry, path) = (open(), folder.path().to_str().expect("UTF-8"));
        assert!(Registry::open(path, Events::default(), Shutdown::default()).is_err(), "locked");
        let view = registry.view();
        assert_eq!((view.epoch, &*view.active, view.reported), (1, "a", 1));
    }
}
