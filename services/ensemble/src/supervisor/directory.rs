//! A cluster's state directory, which holds the supervisor's lock, state, sizes, logs and volumes.
//!
//! Each cluster belongs to one user and has a name. The default cluster lives in the user's
//! Ensemble home directory, and every other cluster lives in `clusters/NAME` below it.

mod lock;

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf, absolute};

use anyhow::{Context, Result, ensure};
use chassis::Environment;
use chassis::advice::{self, DEFAULT_CLUSTER};
use chassis::disk::write_durably;
use chassis::platform::{self, make_private, replace_file};
use chassis::trust::{create_directory, reserve_directory};

use crate::compose::sizes::{Scaling, Size};
use crate::supervisor::build::Build;
use crate::supervisor::state::State;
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
