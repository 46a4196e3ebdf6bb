//! The directory `.ensemble`: the supervisor's lock, its state and the logs.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use chassis::platform::{make_private, replace_file};
use command::{Node, has_role};
use serde::{Deserialize, Serialize};

use crate::compose::roles::system_of;
use crate::compose::topology::STATE_DIRECTORY;

/// How long `ensemble ps` may hold the lock while it checks for a supervisor.
const CHECK_TIME: Duration = Duration::from_millis(200);
const LOCK_FILE: &str = "lock";
/// The process id of the supervisor. On Windows, other processes cannot read a locked file.
const PID_FILE: &str = "pid";
const STATE_FILE: &str = "state.json";

#[derive(Clone, Debug)]
pub(crate) struct StateDirectory(PathBuf);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) pid: u32,
    pub(crate) started_unix_ms: u64,
    pub(crate) profiles: Vec<String>,
    pub(crate) host: Option<u32>,
    /// The client certificates for connections to the services.
    pub(crate) client_certs: Option<PathBuf>,
    /// Whether the console was started alone, and so outlives the systems.
    #[serde(default)]
    pub(crate) keeps_console: bool,
    pub(crate) services: Vec<ServiceState>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ServiceState {
    pub(crate) service: String,
    pub(crate) role: String,
    /// The name within its system, such as `A`, if its settings contain one.
    pub(crate) id: Option<String>,
    pub(crate) address: SocketAddr,
    pub(crate) pid: Option<u32>,
    pub(crate) started_unix_ms: Option<u64>,
    pub(crate) restarts: u32,
    pub(crate) state: Phase,
    /// What it waits for, and how to end the wait.
    #[serde(default)]
    pub(crate) waiting: Option<String>,
    /// The warnings that `ensemble up` prints about it.
    #[serde(default)]
    pub(crate) warnings: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Phase {
    /// It waits for its dependencies.
    Waiting,
    /// It is running but has not been healthy yet.
    Starting,
    Healthy,
    /// It fails its health checks after having been healthy.
    Unhealthy,
    /// It exited and will be restarted.
    Restarting,
    /// It exited successfully and is not restarted.
    Finished,
    /// It failed and is not restarted.
    Failed,
    /// A user stopped it.
    Stopped,
}

impl Phase {
    pub(crate) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub(crate) fn runs(self) -> bool {
        matches!(self, Self::Starting | Self::Healthy | Self::Unhealthy)
    }

    /// Whether it has exited and is not restarted automatically.
    pub(crate) fn is_over(self) -> bool {
        matches!(self, Self::Finished | Self::Failed | Self::Stopped)
    }
}

impl State {
    /// Returns the services with this role, sorted by id, except finished ones.
    pub(crate) fn nodes(&self, role: &str) -> Vec<Node> {
        let is_node = |service: &&ServiceState| {
            service.state != Phase::Finished && has_role(&service.role, role)
        };
        let node = |service: &ServiceState| Node {
            id: service.id.as_ref().unwrap_or(&service.service).clone(),
            service: service.service.clone(),
            address: service.address.to_string(),
        };
        let mut all: Vec<_> = self.services.iter().filter(is_node).map(node).collect();
        all.sort();
        all
    }

    pub(crate) fn service(&self, name: &str) -> Option<&ServiceState> {
        self.services.iter().find(|service| service.service == name)
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.services.iter().map(|service| service.service.clone()).collect()
    }

    /// Returns the systems that have a service here.
    pub(crate) fn systems(&self) -> BTreeSet<&'static str> {
        self.services.iter().filter_map(|service| system_of(&service.role)).collect()
    }

    pub(crate) fn only(mut self, names: &[String]) -> Self {
        self.services.retain(|service| names.contains(&service.service));
        self
    }

    pub(crate) fn unhealthy(&self) -> String {
        let missing = self.services.iter().filter(|service| service.state != Phase::Healthy);
        let list = missing.map(|it| format!("{} ({})", it.service, it.state.name()));
        list.collect::<Vec<_>>().join(", ")
    }

    /// Stopped services are ignored.
    pub(crate) fn all_healthy(&self) -> bool {
        let is_ok = |state| matches!(state, Phase::Healthy | Phase::Finished | Phase::Stopped);
        self.services.iter().all(|service| is_ok(service.state))
    }
}

impl StateDirectory {
    pub(crate) fn at(path: &Path) -> Self {
        Self(path.to_owned())
    }

    /// The state directory inside this directory.
    pub(crate) fn within(parent: &Path) -> Self {
        Self(parent.join(STATE_DIRECTORY))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// Creates the directory with a `.gitignore`. Only this user can read the logs and the volumes.
    pub(crate) fn create(&self) -> Result<()> {
        let create = || {
            for private in [self.logs(), self.0.join("volumes")] {
                fs::create_dir_all(&private)?;
                make_private(&private)?;
            }
            fs::write(self.0.join(".gitignore"), "*\n")
        };
        create().with_context(|| format!("cannot create the directory {}", self.0.display()))
    }

    pub(crate) fn logs(&self) -> PathBuf {
        self.0.join("logs")
    }

    pub(crate) fn log(&self, service: &str) -> PathBuf {
        self.logs().join(format!("{service}.log"))
    }

    /// Returns the file with the lines typed into the shell of a system.
    pub(crate) fn history(&self, system: &str) -> PathBuf {
        self.0.join(format!("{system}.history"))
    }

    /// Locks the directory and writes this process id beside the lock. Fails if another supervisor
    /// is running. The operating system releases the lock when the file is closed or the process
    /// exits.
    pub(crate) async fn lock(&self) -> Result<File> {
        let path = self.0.join(LOCK_FILE);
        let open =
            OpenOptions::new().create(true).read(true).write(true).truncate(false).open(&path);
        let file = open.with_context(|| format!("cannot open {}", path.display()))?;
        let started = tokio::time::Instant::now();
        loop {
            match file.try_lock() {
                Ok(()) => break,
                // `ensemble ps` may be checking the lock.
                Err(TryLockError::WouldBlock) if started.elapsed() < CHECK_TIME => {
                    tokio::time::sleep(CHECK_TIME / 20).await;
                }
                Err(TryLockError::WouldBlock) => bail!(self.describe_holder()),
                Err(TryLockError::Error(error)) => {
                    return Err(error).with_context(|| format!("cannot lock {}", path.display()));
                }
            }
        }
        fs::write(self.0.join(PID_FILE), std::process::id().to_string())?;
        Ok(file)
    }

    fn describe_holder(&self) -> String {
        let pid = self.holder().ok().flatten().map_or_else(String::new, |pid| format!(" {pid}"));
        let profiles = match self.read() {
            Ok(Some(state)) => format!(" ({})", state.profiles.join(", ")),
            _ => String::new(),
        };
        format!(
            "a topology is already running here: process{pid}{profiles}; see `ensemble ps`, or \
             stop it with `ensemble down`"
        )
    }

    /// Returns the process id of the running supervisor. For a moment after the start, it may be
    /// missing or belong to the previous supervisor.
    pub(crate) fn holder(&self) -> Result<Option<u32>> {
        let path = self.0.join(LOCK_FILE);
        let file = match File::open(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            opened => opened.with_context(|| format!("cannot open {}", path.display()))?,
        };
        match file.try_lock_shared() {
            Ok(()) => Ok(None),
            Err(TryLockError::Error(error)) => {
                Err(error).with_context(|| format!("cannot lock {}", path.display()))
            }
            Err(TryLockError::WouldBlock) => Ok(fs::read_to_string(self.0.join(PID_FILE))
                .ok()
                .and_then(|text| text.parse().ok())),
        }
    }

    /// Returns the last state, even if its supervisor has exited.
    pub(crate) fn read(&self) -> Result<Option<State>> {
        let path = self.0.join(STATE_FILE);
        let text = match fs::read(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            read => read.with_context(|| format!("cannot read {}", path.display()))?,
        };
        let state = serde_json::from_slice(&text);
        Ok(Some(state.with_context(|| format!("cannot parse {}", path.display()))?))
    }

    /// Returns the state of the running supervisor.
    pub(crate) fn running(&self) -> Result<Option<State>> {
        let Some(pid) = self.holder()? else {
            return Ok(None);
        };
        Ok(self.read()?.filter(|state| state.pid == pid))
    }

    /// Replaces the state atomically.
    pub(crate) fn write(&self, state: &State) -> Result<()> {
        let path = self.0.join(STATE_FILE);
        let temporary = path.with_extension("json.new");
        let mut text = serde_json::to_string_pretty(state)?;
        text.push('\n');
        fs::write(&temporary, text)
            .and_then(|()| replace_file(&temporary, &path))
            .with_context(|| format!("cannot write {}", path.display()))
    }

    pub(crate) fn remove_state(&self) {
        // If this fails, the lock still shows that no supervisor is running.
        let _ = fs::remove_file(self.0.join(STATE_FILE));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn second_supervisor_is_rejected() {
        let temporary = tempfile::tempdir().expect("a directory");
        let directory = StateDirectory::at(&temporary.path().join(".ensemble"));
        directory.create().expect("created");
        assert_eq!(directory.holder().expect("readable"), None);
        let lock = directory.lock().await.expect("free");
        assert_eq!(directory.holder().expect("readable"), Some(std::process::id()));
        let error = directory.lock().await.expect_err("taken").to_string();
        assert!(error.contains(&format!("process {}", std::process::id())), "{error}");
        drop(lock);
        assert_eq!(directory.holder().expect("readable"), None);
        directory.lock().await.expect("free again");
    }

    #[test]
    fn nodes_are_sorted_by_id_or_name() {
        let service = |service: &str, role: &str, id: Option<&str>| ServiceState {
            service: service.to_owned(),
            role: role.to_owned(),
            id: id.map(str::to_owned),
            address: ([127, 0, 0, 1], 1).into(),
            pid: Some(7),
            started_unix_ms: Some(1),
            restarts: 2,
            state: Phase::Healthy,
            waiting: None,
            warnings: Vec::new(),
        };
        let state = State {
            keeps_console: false,
            pid: 3,
            started_unix_ms: 1,
            profiles: vec!["p".to_owned()],
            host: None,
            client_certs: None,
            services: vec![
                service("overlay-c", "overlay-worker", Some("C")),
                service("overlay-x", "overlay-worker", None),
                service("raft-1", "raft-node", Some("1")),
                service("overlay-a", "overlay-leader", Some("A")),
            ],
        };
        let known = state.nodes("overlay");
        let ids: Vec<_> = known.iter().map(|known| known.id.as_str()).collect();
        assert_eq!(ids, ["A", "C", "overlay-x"]);
        assert_eq!(known[0].address, "127.0.0.1:1");
    }
}
