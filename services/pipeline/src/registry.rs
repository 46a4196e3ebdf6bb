//! The registry: stores the members and the results, receives heartbeats, and detects failures.
//!
//! Each change is written to a file before it becomes visible, so a registry that crashes and
//! restarts loses nothing and never reuses an epoch. If the file is lost, epochs start over at 1
//! and the masters must be restarted too.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, io};

use anyhow::Context as _;
use chassis::clock::{Stopwatch, timeout};
use chassis::disk::{Directory, FileLock, write_durably};
use chassis::stored;
use chassis::telemetry::{PeerStatus, Reachability, ServedRequest};
use chassis::{Events, Flow, NetworkFaults, Shutdown, excerpt, log_limited};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{Mutex as AsyncMutex, Semaphore, watch};
use tokio::task::spawn_blocking;
use tracing::{error, warn};

use crate::IO_TIMEOUT;
use crate::failover::Failover;
use crate::heartbeats::HEARTBEAT;
use crate::members::{Member, Members, State};

const DETECTION_INTERVAL: Duration = Duration::from_millis(250);
/// How many registrations may wait for the disk. Heartbeats wait behind them, so a burst would
/// otherwise make healthy members fail.
const REGISTRATIONS_LIMIT: usize = 16;
/// The format of the file that holds the [`RegistryState`].
const FORMAT: u32 = stored::FIRST_FORMAT;

/// The durable state of the registry.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct RegistryState {
    pub(crate) members: Members,
    pub(crate) failover: Failover,
    /// The total suspended time at the last update. If it has grown, the registry has just resumed.
    #[serde(skip)]
    suspended: Duration,
}

/// The state in memory, and its serialized form on disk.
#[derive(Debug)]
struct Storage {
    state: RegistryState,
    json: String,
}

/// The registry. Clones share everything.
#[derive(Clone, Debug)]
pub(crate) struct Registry {
    pub(crate) instance: Arc<str>,
    file: Arc<Path>,
    /// Keeps a second registry out of the directory.
    _lock: Arc<FileLock>,
    storage: Arc<Mutex<Storage>>,
    /// Held during a change, so that readers need not wait for the disk.
    writer: Arc<AsyncMutex<()>>,
    /// Has a permit for each further registration that may wait for `writer`.
    pub(crate) registrations: Arc<Semaphore>,
    /// Notifies watchers of changes.
    pub(crate) changes: watch::Sender<()>,
    pub(crate) shutdown: Shutdown,
    pub(crate) network: NetworkFaults,
    events: Events,
    started: Stopwatch,
}

/// The state that observers see.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct View {
    /// The current epoch.
    pub epoch: u64,
    active: String,
    /// How many results were reported.
    reported: u64,
    /// The id and the state of each member.
    pub members: Vec<(String, State)>,
}

impl Registry {
    /// Opens the registry in this directory, with the state of an earlier process if there is one.
    pub(crate) fn open(
        directory: &str,
        instance: &str,
        events: Events,
        shutdown: Shutdown,
        network: NetworkFaults,
    ) -> anyhow::Result<Self> {
        Directory::create(directory.as_ref())
            .with_context(|| format!("cannot open the directory {directory}"))?;
        chassis::telemetry::report_disk_space(directory.as_ref());
        let file = PathBuf::from(directory).join("registry.json");
        let lock = FileLock::try_acquire(&file.with_extension("lock"));
        let lock = lock.with_context(|| format!("cannot write to the directory {directory}"))?;
        let lock = lock.with_context(|| {
            format!(
                "another registry is using {directory}; set PIPELINE_DIRECTORY to a different \
                 directory"
            )
        })?;
        let text = match fs::read_to_string(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            text => text.with_context(|| format!("cannot read {}", file.display()))?,
        };
        let state = match &*text {
            "" => RegistryState::default(),
            text => stored::decode_json(text.as_bytes(), FORMAT)
                .with_context(|| format!("cannot read {}", file.display()))?,
        };
        let storage = Arc::new(Mutex::new(Storage { state, json: text }));
        let changes = watch::Sender::default();
        Ok(Self {
            instance: instance.into(),
            file: file.into(),
            _lock: lock.into(),
            storage,
            writer: Arc::default(),
            registrations: Arc::new(Semaphore::new(REGISTRATIONS_LIMIT)),
            changes,
            shutdown,
            network,
            events,
            started: Stopwatch::start(),
        })
    }

    /// Changes the state, detects failures, and elects a master if none is active.
    ///
    /// # Errors
    ///
    /// The file cannot be written. Then nothing has changed.
    pub(crate) async fn update<A: Send + 'static>(
        &self,
        change: impl FnOnce(&mut RegistryState, Duration) -> A + Send + 'static,
    ) -> anyhow::Result<A> {
        let writer = self.writer.clone().lock_owned().await;
        let registry = self.clone();
        // On another thread, so that a slow disk does not silence the process. That thread keeps
        // the lock even if the caller cancels its request.
        let update = move || {
            let _writer = writer;
            registry.update_blocking(change)
        };
        spawn_blocking(update).await?
    }

    fn update_blocking<A>(
        &self,
        change: impl FnOnce(&mut RegistryState, Duration) -> A,
    ) -> anyhow::Result<A> {
        let mut next = self.read(RegistryState::clone);
        let reading = self.started.read();
        let now = reading.running();
        if next.suspended < reading.suspended {
            next.members.grant_grace_to_masters();
            next.suspended = reading.suspended;
        }
        let result = change(&mut next, now);
        let mut events = Vec::new();
        for Member { id, state, ttl_ms, .. } in next.members.detect_failures(now) {
            events.push(match state {
                State::Alive => format!("lists {id} as alive again"),
                State::Suspect => format!("suspects {id}, whose heartbeat is late"),
                State::Failed => format!("lists {id} as failed: no heartbeat for {ttl_ms} ms"),
            });
        }
        if let Some(id) = next.failover.elect(&next.members).map(str::to_owned) {
            events.push(format!("elects {id} as the master of epoch {}", next.failover.epoch));
        }
        let text = serde_json::to_string(&next)?;
        let changed = text != self.storage.lock().expect("no holder panics").json;
        if changed {
            write_durably(&self.file, &text)
                .with_context(|| format!("cannot write {}", self.file.display()))?;
        }
        let has_same_nodes = self.read(|old| active_nodes(old).eq(active_nodes(&next)));
        if !has_same_nodes {
            log_limited!(INFO, "active nodes", "active nodes: {}", list_active_nodes(&next));
        }
        *self.storage.lock().expect("no holder panics") = Storage { state: next, json: text };
        events.iter().for_each(|event| self.events.publish(event));
        if changed {
            self.changes.send_replace(());
        }
        Ok(result)
    }

    /// Reads the state.
    pub(crate) fn read<A>(&self, read: impl FnOnce(&RegistryState) -> A) -> A {
        read(&self.storage.lock().expect("no holder panics").state)
    }

    /// Detects failures periodically until shutdown.
    pub(crate) async fn run_failure_detector(self, reachability: Reachability) {
        let mut peers = BTreeMap::new();
        let mut shutdown = self.shutdown.clone();
        let mut interval = tokio::time::interval(DETECTION_INTERVAL);
        while !shutdown.is_requested() {
            if let Err(error) = self.update(|_, _| ()).await {
                error!(reason = format!("{error:#}"), "cannot update the registry");
            }
            self.report_members(&reachability, &mut peers);
            tokio::select! {
                _ = interval.tick() => (),
                () = shutdown.requested() => (),
            }
        }
        // Ends the streams of watchers.
        self.changes.send_replace(());
    }

    /// Reports each member as reachable unless it has failed. `peers` holds the previous report.
    fn report_members(
        &self,
        reachability: &Reachability,
        peers: &mut BTreeMap<String, (PeerStatus, State)>,
    ) {
        let mut removed = std::mem::take(peers);
        self.read(|state| {
            for member in state.members.all() {
                let name = member.instance();
                let (status, best) = peers.entry(name.to_owned()).or_insert_with(|| {
                    let known = removed.remove(name).map(|(status, _)| status);
                    (known.unwrap_or_else(|| reachability.peer(name)), State::Failed)
                });
                // An instance that has restarted under a new id is listed twice for a while.
                *best = member.state.min(*best);
                status.set_reachable(*best != State::Failed);
            }
        });
        // A member that was removed without having failed has deregistered.
        let expired = removed.into_values().filter(|(_, state)| *state == State::Failed);
        expired.for_each(|(status, _)| status.lose());
    }

    /// Serves a legacy node, which connects for each heartbeat.
    pub(crate) async fn serve_legacy_heartbeat(
        self,
        mut stream: TcpStream,
        from: SocketAddr,
        request: ServedRequest,
    ) {
        self.network.transmit(Flow::Incoming).await;
        let mut word = [0; HEARTBEAT.len()];
        let read = timeout(IO_TIMEOUT, stream.read_exact(&mut word)).await;
        if !matches!(read, Ok(Ok(_))) || word != HEARTBEAT {
            let response = b"this port only accepts heartbeats; send the word Heartbeat\n";
            // The client may have gone.
            let _ = timeout(IO_TIMEOUT, stream.write_all(response)).await;
            return request.fail("INVALID_ARGUMENT", "the request is not a heartbeat");
        }
        let recorded =
            self.update(move |state, now| state.members.record_legacy_heartbeat(from.ip(), now));
        match recorded.await {
            Ok(true) => request.succeed(),
            Ok(false) => {
                warn!(%from, "ignored a heartbeat because there are too many members");
                request.fail("RESOURCE_EXHAUSTED", "the registry has too many members");
            }
            Err(error) => {
                warn!(%from, reason = format!("{error:#}"), "cannot record a heartbeat");
                request.fail("UNAVAILABLE", error);
            }
        }
    }

    pub(crate) fn view(&self) -> View {
        self.read(|RegistryState { members, failover, .. }| View {
            epoch: failover.epoch,
            active: failover.active().to_owned(),
            reported: failover.last(),
            members: members.all().map(|member| (member.id.clone(), member.state)).collect(),
        })
    }
}

/// Returns the ids of the members that have not failed.
fn active_nodes(state: &RegistryState) -> impl Iterator<Item = &str> {
    let active = state.members.all().filter(|member| member.state != State::Failed);
    active.map(|member| &*member.id)
}

/// Lists the first active nodes for the log.
fn list_active_nodes(state: &RegistryState) -> String {
    const LIMIT: usize = 20;
    let ids = active_nodes(state).take(LIMIT).map(excerpt).collect::<Vec<_>>().join(", ");
    match active_nodes(state).count() {
        0 => "none".to_owned(),
        1..=LIMIT => ids,
        count => format!("{ids} and {} more", count - LIMIT),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Square;

    #[test]
    fn stored_types_change_only_with_the_format() {
        testing::samples::Schema::of::<State>().and::<RegistryState>().assert_is_format(FORMAT);
    }

    #[test]
    fn released_file_keeps_everything_and_a_newer_one_is_rejected() {
        let directory = testing::samples::copy("format-1-fec8e2cb");
        let path = directory.path().to_str().expect("UTF-8");
        let events = || Events::new("registry");
        let open = || Registry::open(path, "a", events(), <_>::default(), <_>::default());
        let file = directory.path().join("registry.json");
        let read = open().expect("opened").read(serde_json::to_string).expect("JSON");
        assert_eq!(read, fs::read_to_string(&file).expect("readable"));
        fs::write(&file, r#"{"format":2}"#).expect("written");
        let error = format!("{:#}", open().expect_err("it is newer"));
        assert!(error.contains("a newer version") && !error.contains("delete"), "{error}");
    }

    #[test]
    fn restarted_registry_keeps_its_state() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().to_str().expect("UTF-8");
        let try_open = || {
            Registry::open(
                path,
                "a",
                Events::new("registry"),
                Shutdown::default(),
                NetworkFaults::default(),
            )
        };
        let open = || try_open().expect("opened");
        let id = "a".to_owned();
        let role = "master".to_owned();
        let master = Member { id, role, ttl_ms: 3_000, ..Member::default() };
        let registered = open().update_blocking(|state, now| state.members.register(master, now));
        assert_eq!(registered.expect("written"), Ok(1));
        let square = Square { index: 1, epoch: 1, master: "a".into(), ..Square::default() };
        open().update_blocking(|state, _| state.failover.report(square)).expect("written").unwrap();
        let registry = open();
        assert!(try_open().is_err(), "locked");
        let view = registry.view();
        assert_eq!((view.epoch, &*view.active, view.reported), (1, "a", 1));
    }
}
