//! A cluster's state directory, which holds the supervisor's lock, state, sizes, logs and volumes.
//!
//! Each cluster belongs to one user and has a name. The default cluster lives in the user's
//! Ensemble home directory, and every other cluster lives in `clusters/NAME` below it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{ErrorKind, Write as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf, absolute};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use chassis::Environment;
use chassis::advice::{self, DEFAULT_CLUSTER};
use chassis::disk::write_durably;
use chassis::platform::{self, make_private, replace_file};
use chassis::trust::{create_directory, reserve_directory};
use command::{Node, has_role};
use serde::{Deserialize, Serialize};

use crate::compose::plan::RemoteService;
use crate::compose::roles::system_of;
use crate::compose::sizes::{Scaling, Size};
use crate::supervisor::build::Build;
use crate::terminal::notify;

/// The variable with the directory of all clusters of a user.
const HOME: &str = "ENSEMBLE_HOME";
/// The variable with the name of a cluster, which `--name` sets.
pub(crate) const NAME: &str = "ENSEMBLE_NAME";
/// The maximum length of a cluster name.
const NAME_LIMIT: usize = 40;
/// Contains the clusters that have other names.
const CLUSTERS: &str = "clusters";
const CHOOSE_HOME: &str = "set ENSEMBLE_HOME to a writable directory that you own";

/// How long `ensemble ps` may hold the lock while it checks for a supervisor.
const CHECK_TIME: Duration = Duration::from_millis(200);
pub(crate) const LOCK_FILE: &str = "lock";
/// The process id of the supervisor. On Windows, other processes cannot read a locked file.
pub(crate) const PID_FILE: &str = "pid";
const STATE_FILE: &str = "state.json";

#[derive(Clone, Debug)]
pub(crate) struct StateDirectory {
    home: PathBuf,
    name: String,
    path: PathBuf,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) pid: u32,
    pub(crate) started_unix_ms: u64,
    pub(crate) profiles: Vec<String>,
    pub(crate) host: Option<u32>,
    /// With `--host`, the services of the other hosts.
    pub(crate) remote: Vec<RemoteService>,
    /// The files of `ensemble up`, which later commands use too.
    pub(crate) files: Files,
    /// The client certificates for connections to the services.
    pub(crate) client_certs: Option<PathBuf>,
    /// Whether the console was started alone, and so outlives the systems.
    pub(crate) keeps_console: bool,
    /// Whether the supervisor is a user's command, which stops with its terminal.
    pub(crate) is_foreground: bool,
    /// The supervisor's binary, as it was at the start.
    pub(crate) build: Option<Build>,
    pub(crate) services: Vec<ServiceState>,
}

/// The files that a user has named, by their absolute paths.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Files {
    pub(crate) compose: Option<PathBuf>,
    pub(crate) variables: Option<PathBuf>,
    /// The cluster keeps this only for as long as it has a service of that system.
    pub(crate) config: Option<SystemConfig>,
}

/// A copy of a `--config` file, which the user may edit or delete while the system runs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SystemConfig {
    pub(crate) system: String,
    /// The file's name in errors.
    pub(crate) file: String,
    pub(crate) text: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ServiceState {
    pub(crate) service: String,
    pub(crate) role: String,
    /// The name within its system, such as `A`, if its settings contain one.
    pub(crate) id: Option<String>,
    pub(crate) address: SocketAddr,
    /// All addresses at which it listens, by the variables that set their ports.
    pub(crate) listeners: BTreeMap<String, SocketAddr>,
    pub(crate) pid: Option<u32>,
    pub(crate) started_unix_ms: Option<u64>,
    pub(crate) restarts: u32,
    pub(crate) state: Phase,
    /// What it waits for and how to end the wait, or why its process has just failed.
    pub(crate) waiting: Option<String>,
    /// The warnings that `ensemble up` prints about it.
    pub(crate) warnings: Vec<String>,
    /// Whether it was started with `--textbook`.
    pub(crate) is_textbook: bool,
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
    /// Returns the systems that keep their data only in memory, and that would have no running node
    /// left without these services.
    pub(crate) fn systems_that_lose_data(&self, stopping: &[String]) -> Vec<&'static str> {
        let loses_all_nodes = |role: &&str| {
            let nodes = self.services.iter().filter(|service| service.role == *role);
            let mut running = nodes.filter(|node| node.pid.is_some()).peekable();
            running.peek().is_some() && running.all(|node| stopping.contains(&node.service))
        };
        catalog::in_memory_roles().filter(loses_all_nodes).filter_map(system_of).collect()
    }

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

    /// Like [`Self::nodes`], but includes the services of the other hosts.
    pub(crate) fn nodes_on_all_hosts(&self, role: &str) -> Vec<Node> {
        let remote = self.remote.iter().filter(|remote| has_role(&remote.role, role));
        let mut all = self.nodes(role);
        all.extend(remote.map(|RemoteService { service, id, address, .. }| Node {
            id: id.clone(),
            service: service.clone(),
            address: address.to_string(),
        }));
        all.sort();
        all
    }

    pub(crate) fn service(&self, name: &str) -> Option<&ServiceState> {
        self.services.iter().find(|service| service.service == name)
    }

    /// # Panics
    ///
    /// There is no such service.
    pub(super) fn service_mut(&mut self, name: &str) -> &mut ServiceState {
        self.services.iter_mut().find(|service| service.service == name).expect("a known service")
    }

    /// Returns the directory that contains the certificates of all services.
    pub(crate) fn certs(&self) -> Option<&Path> {
        self.client_certs.as_deref()?.parent()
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
        let list = missing.map(|service| format!("{} ({})", service.service, service.state.name()));
        list.collect::<Vec<_>>().join(", ")
    }

    /// Stopped services are ignored.
    pub(crate) fn all_healthy(&self) -> bool {
        let is_ok = |state| matches!(state, Phase::Healthy | Phase::Finished | Phase::Stopped);
        self.services.iter().all(|service| is_ok(service.state))
    }
}

impl StateDirectory {
    /// The directory of the cluster that the user's variables select. It need not exist.
    ///
    /// # Errors
    ///
    /// The name is invalid, or another user controls the directory. That user could otherwise make
    /// this one delete files, run their commands, or send data to their nodes.
    pub(crate) fn of_user(environment: &Environment) -> Result<Self> {
        let usual = || Some(platform::state_directory(environment)?.join("ensemble"));
        let home = environment.get(HOME).map(PathBuf::from).or_else(usual);
        let home =
            home.with_context(|| format!("this user has no home directory; {CHOOSE_HOME}"))?;
        let home = absolute(&home).with_context(|| format!("{HOME}={}", home.display()))?;
        let name = environment.get(NAME).unwrap_or(DEFAULT_CLUSTER);
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
        ensure!(
            name.len() <= NAME_LIMIT && name.chars().all(is_allowed) && !name.starts_with('-'),
            "invalid cluster name '{name}': use up to {NAME_LIMIT} letters, digits, `-` and `_`"
        );
        let directory = Self::at(&home).named(name);
        for path in [&home, &directory.path, &directory.logs(), &directory.volumes()] {
            let unusable = || format!("cannot use {} as {HOME}", home.display());
            reserve_directory(path, 0o700).with_context(unusable)?;
        }
        Ok(directory)
    }

    /// The directory of the default cluster in this home.
    pub(crate) fn at(home: &Path) -> Self {
        Self { home: home.to_owned(), name: DEFAULT_CLUSTER.to_owned(), path: home.to_owned() }
    }

    fn named(&self, name: &str) -> Self {
        let home = self.home.clone();
        let path =
            if name == DEFAULT_CLUSTER { home.clone() } else { home.join(CLUSTERS).join(name) };
        Self { home, name: name.to_owned(), path }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn is_default(&self) -> bool {
        self.name == DEFAULT_CLUSTER
    }

    /// Sets the variables that select this cluster, in any working directory.
    pub(crate) fn select_in(&self, environment: &mut Environment) {
        environment.set(HOME, self.home.display().to_string());
        environment.set(NAME, self.name.clone());
    }

    /// Adds the name of this cluster to the commands in a text, unless it is the default one.
    pub(crate) fn address_commands(&self, text: &str) -> String {
        advice::name_cluster(text, &self.name)
    }

    /// Returns the names of this user's other clusters that are running.
    pub(crate) fn others_running(&self) -> Vec<String> {
        let entries = fs::read_dir(self.home.join(CLUSTERS)).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let mut names: BTreeSet<_> = names.chain([DEFAULT_CLUSTER.to_owned()]).collect();
        names.remove(&self.name);
        let runs = |name: &String| self.named(name).holder().is_ok_and(|pid| pid.is_some());
        names.into_iter().filter(runs).collect()
    }

    /// Creates the directory. Only this user can read the logs and the volumes.
    pub(crate) fn create(&self) -> Result<()> {
        let unwritable = || format!("cannot write to {}; {CHOOSE_HOME}", self.path.display());
        for private in [self.logs(), self.volumes()] {
            create_directory(&private, 0o700)
                .and_then(|()| make_private(&private))
                .with_context(unwritable)?;
        }
        open_lock(&self.path.join(LOCK_FILE)).map(drop).with_context(unwritable)
    }

    /// Fails if the directory exists but cannot store data, for example because its disk is full.
    pub(crate) fn check_writable(&self) -> Result<()> {
        let probe =
            tempfile::tempfile_in(&self.path).and_then(|mut file| file.write_all(&[0; 4096]));
        let Err(error) = probe else { return Ok(()) };
        let remedy =
            if is_disk_full(&error) { "free up space on its disk" } else { "make it writable" };
        ensure!(
            error.kind() == ErrorKind::NotFound,
            "cannot write to {}: {error}; {remedy}",
            self.path.display()
        );
        Ok(())
    }

    /// Tells the user about an unwritable directory, because the logs cannot.
    pub(crate) fn warn_if_unwritable(&self) {
        if let Err(error) = self.check_writable() {
            notify!("logs and data may not be saved: {error}");
        }
    }

    /// Tells the user if the cluster doesn't run the code that they have just built.
    pub(crate) fn warn_about_build(&self, state: &State) {
        if let Some(warning) = state.build.as_ref().and_then(Build::warning) {
            notify!("{}", self.address_commands(&warning));
        }
    }

    /// Returns the directory that contains the supervisor's control socket.
    pub(crate) fn control_socket(&self) -> PathBuf {
        self.path.join("supervisor")
    }

    pub(crate) fn volumes(&self) -> PathBuf {
        self.path.join("volumes")
    }

    /// Returns the volumes of a system's nodes with their names, whatever its present size is.
    pub(crate) fn volumes_of(&self, scaling: &Scaling) -> Vec<(String, PathBuf)> {
        let entries = fs::read_dir(self.volumes()).into_iter().flatten().flatten();
        let named =
            entries.filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry.path())));
        named.filter(|(name, _)| scaling.number_of(name).is_some()).collect()
    }

    /// Deletes volumes. Each is moved aside first, so that an interruption cannot leave a node with
    /// only some of its files.
    pub(crate) fn delete_volumes(&self, volumes: &BTreeSet<PathBuf>) -> Result<()> {
        let aside = self.volumes().join(".deleted");
        // An interrupted deletion may have left it behind.
        let _ = fs::remove_dir_all(&aside);
        for volume in volumes {
            fs::rename(volume, &aside)
                .and_then(|()| fs::remove_dir_all(&aside))
                .with_context(|| format!("cannot delete {}", volume.display()))?;
        }
        Ok(())
    }

    /// Returns the default directory of `ensemble certs`.
    pub(crate) fn certs(&self) -> PathBuf {
        self.path.join("certs")
    }

    /// Returns the size with which a system was last started or to which it was scaled.
    pub(crate) fn size(&self, system: &str) -> Result<Option<Size>> {
        let path = self.path.join(format!("{system}.size"));
        let text = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.with_context(|| format!("cannot read {}", path.display()))?,
        };
        let size = chassis::stored::decode_json(&text, Size::FORMAT);
        size.map(Some).with_context(|| format!("cannot read {}", path.display()))
    }

    /// Stores the size durably, because the nodes need it to use their data.
    pub(crate) fn write_size(&self, system: &str, size: Size) -> Result<()> {
        let path = self.path.join(format!("{system}.size"));
        write_durably(&path, serde_json::to_string(&size)?)
            .with_context(|| format!("cannot write {}", path.display()))
    }

    /// Keeps other commands from changing the size of a system, until the file is closed.
    pub(crate) fn lock_size(&self, system: &str) -> Result<File> {
        let file = open_lock(&self.path.join(format!("{system}.size.lock")))?;
        file.try_lock().ok().with_context(|| {
            format!("another command is changing the size of {system}; try again when it finishes")
        })?;
        Ok(file)
    }

    pub(crate) fn logs(&self) -> PathBuf {
        self.path.join("logs")
    }

    pub(crate) fn log(&self, service: &str) -> PathBuf {
        self.logs().join(format!("{service}.log"))
    }

    /// Returns the file with the lines typed into the shell of a system.
    pub(crate) fn history(&self, system: &str) -> PathBuf {
        self.path.join(format!("{system}.history"))
    }

    /// Locks the directory and writes this process id beside the lock. Fails if another supervisor
    /// is running. The operating system releases the lock when the file is closed or the process
    /// exits.
    pub(crate) async fn lock(&self) -> Result<File> {
        let path = self.path.join(LOCK_FILE);
        let file = open_lock(&path)?;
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
        let path = self.path.join(PID_FILE);
        match fs::write(&path, std::process::id().to_string()) {
            // `ensemble down --volumes` needs the lock to free up space.
            Err(error) if is_disk_full(&error) => (),
            written => written.with_context(|| format!("cannot write {}", path.display()))?,
        }
        Ok(file)
    }

    fn describe_holder(&self) -> String {
        let pid = self.holder().ok().flatten().map_or_else(String::new, |pid| format!(" {pid}"));
        let profiles = match self.read() {
            Ok(Some(state)) => format!(" ({})", state.profiles.join(", ")),
            _ => String::new(),
        };
        format!(
            "the cluster is already running in process{pid}{profiles}; see `ensemble ps`, or stop \
             it with `ensemble down`"
        )
    }

    /// Returns the process id of the running supervisor. For a moment after the start, it may be
    /// missing or belong to the previous supervisor.
    pub(crate) fn holder(&self) -> Result<Option<u32>> {
        let path = self.path.join(LOCK_FILE);
        let file = match File::open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => {
                opened.with_context(|| format!("cannot open {}; {CHOOSE_HOME}", path.display()))?
            }
        };
        match file.try_lock_shared() {
            Ok(()) => Ok(None),
            Err(TryLockError::Error(error)) => {
                Err(error).with_context(|| format!("cannot lock {}", path.display()))
            }
            Err(TryLockError::WouldBlock) => Ok(fs::read_to_string(self.path.join(PID_FILE))
                .ok()
                .and_then(|text| text.parse().ok())),
        }
    }

    /// Whether commands can no longer find this supervisor, because its files have been deleted.
    pub(crate) fn has_lost_this_process(&self) -> bool {
        match fs::read_to_string(self.path.join(PID_FILE)) {
            Ok(pid) => {
                pid != std::process::id().to_string()
                    || self.path.join(LOCK_FILE).try_exists().is_ok_and(|exists| !exists)
            }
            Err(error) => error.kind() == ErrorKind::NotFound,
        }
    }

    /// Returns the last state, even if its supervisor has exited.
    pub(crate) fn read(&self) -> Result<Option<State>> {
        let path = self.path.join(STATE_FILE);
        let text = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.with_context(|| format!("cannot read {}", path.display()))?,
        };
        let state = serde_json::from_slice(&text);
        let failed = || {
            let remedy = "if another version started this cluster, stop it with `ensemble down`";
            format!("cannot parse {}; {remedy}", path.display())
        };
        Ok(Some(state.with_context(failed)?))
    }

    /// Returns the state that the running supervisor last saved. That is enough to find services,
    /// but use [`control::state`](super::control::state) for their phases and process ids.
    pub(crate) fn running(&self) -> Result<Option<State>> {
        let Some(pid) = self.holder()? else {
            return Ok(None);
        };
        Ok(self.read()?.filter(|state| state.pid == pid))
    }

    /// Replaces the state atomically.
    pub(crate) fn write(&self, state: &State) -> Result<()> {
        let path = self.path.join(STATE_FILE);
        let temporary = path.with_extension("json.new");
        let mut text = serde_json::to_string_pretty(state)?;
        text.push('\n');
        fs::write(&temporary, text)
            .and_then(|()| replace_file(&temporary, &path))
            .with_context(|| format!("cannot write {}", path.display()))
    }

    pub(crate) fn remove_state(&self) {
        // If this fails, the lock still shows that no supervisor is running.
        let _ = fs::remove_file(self.path.join(STATE_FILE));
    }
}

fn is_disk_full(error: &std::io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

fn open_lock(path: &Path) -> Result<File> {
    let open = OpenOptions::new().create(true).read(true).write(true).truncate(false).open(path);
    open.with_context(|| format!("cannot open {}", path.display()))
}

/// Whether a volume has any data.
pub(crate) fn has_files(volume: &Path) -> bool {
    fs::read_dir(volume).is_ok_and(|mut entries| entries.next().is_some())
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
            is_textbook: false,
            service: service.to_owned(),
            role: role.to_owned(),
            id: id.map(str::to_owned),
            address: ([127, 0, 0, 1], 1).into(),
            listeners: BTreeMap::new(),
            pid: Some(7),
            started_unix_ms: Some(1),
            restarts: 2,
            state: Phase::Healthy,
            waiting: None,
            warnings: Vec::new(),
        };
        let state = State {
            keeps_console: false,
            is_foreground: false,
            build: None,
            pid: 3,
            started_unix_ms: 1,
            profiles: vec!["p".to_owned()],
            host: None,
            remote: Vec::new(),
            files: Files::default(),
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
