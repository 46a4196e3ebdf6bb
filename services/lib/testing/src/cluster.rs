//! Runs a system's nodes as real processes on loopback, for tests and benchmarks.
//!
//! A system only provides the command that starts one node. The cluster picks the ports, and owns
//! the processes and their data directory. Dropping the cluster kills the nodes and deletes their
//! data.

use std::collections::{BTreeMap, btree_map};
use std::fmt::{Debug, Display};
use std::ops::{Index, IndexMut};
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;

use tempfile::TempDir;

use crate::process::{Process, Signal, free_address};
use crate::wait::{DEADLINE, REQUEST_INTERVAL, retry};

/// Returns the command that starts a node.
type Launch<Id> = dyn Fn(&Cluster<Id>, Id) -> Command + Send + Sync;

/// A set of nodes. Indexing by id returns a node's process, and panics if the node isn't running.
/// Iterating yields the running processes in the order of their ids.
pub struct Cluster<Id> {
    launch: Box<Launch<Id>>,
    settings: Vec<(&'static str, String)>,
    /// The address of each node's named ports. The strings are leaked so that a test can hold on to
    /// an address while it changes the cluster.
    addresses: Mutex<BTreeMap<(Id, &'static str), &'static str>>,
    // Declared before the directory so that the processes are killed before it is deleted.
    processes: BTreeMap<Id, Process>,
    directory: TempDir,
}

impl<Id: Copy + Debug + Ord> Cluster<Id> {
    /// Creates a cluster with no running nodes. `launch` returns the command that starts a node.
    pub fn new(launch: impl Fn(&Self, Id) -> Command + Send + Sync + 'static) -> Self {
        Self::new_in(std::env::temp_dir(), launch)
    }

    /// Like [`Self::new`], but keeps the data under `parent`. Benchmarks need a real disk, and the
    /// system's temporary directory may be in memory.
    pub fn new_in(
        parent: impl AsRef<Path>,
        launch: impl Fn(&Self, Id) -> Command + Send + Sync + 'static,
    ) -> Self {
        Self {
            launch: Box::new(launch),
            settings: Vec::new(),
            addresses: Mutex::default(),
            processes: BTreeMap::new(),
            directory: TempDir::new_in(parent).expect("cannot create the data directory"),
        }
    }

    /// Sets extra environment variables for every node started from now on, in place of any that
    /// were configured earlier.
    pub fn configure(&mut self, settings: &[(&'static str, &str)]) {
        self.settings = settings.iter().map(|&(name, value)| (name, value.to_owned())).collect();
    }

    /// Returns the directory where the nodes and the test can keep files.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the address of a node's main port. The first call picks a free port, so the node
    /// doesn't have to be running.
    pub fn address(&self, id: Id) -> &'static str {
        self.named_address(id, "")
    }

    /// Like [`Self::address`], for an additional port such as `rest`.
    pub fn named_address(&self, id: Id, port: &'static str) -> &'static str {
        self.addresses.lock().unwrap().entry((id, port)).or_insert_with(|| free_address().leak())
    }

    /// Returns the addresses of these nodes.
    pub fn addresses(&self, ids: impl IntoIterator<Item = Id>) -> Vec<String> {
        ids.into_iter().map(|id| self.address(id).to_owned()).collect()
    }

    /// Returns the addresses of the running nodes.
    pub fn running_addresses(&self) -> Vec<String> {
        self.addresses(self.ids())
    }

    /// Formats these nodes as a member list, `1=ADDRESS,2=ADDRESS`, with `prefix` before each id.
    pub fn member_list(&self, prefix: &str, ids: impl IntoIterator<Item = Id>) -> String
    where
        Id: Display,
    {
        let members = ids.into_iter().map(|id| format!("{prefix}{id}={}", self.address(id)));
        members.collect::<Vec<_>>().join(",")
    }

    /// Gives a node new addresses for its next start.
    pub fn change_address(&mut self, id: Id) {
        self.addresses.get_mut().unwrap().retain(|(owner, _), _| *owner != id);
    }

    /// Moves a node's main port, and the other ports that it has so far, from loopback to another
    /// IP address, for its next start.
    pub fn move_to(&mut self, id: Id, ip: &str) {
        self.address(id);
        let addresses = self.addresses.get_mut().unwrap().iter_mut();
        for (_, address) in addresses.filter(|((owner, _), _)| *owner == id) {
            *address = address.replace("127.0.0.1", ip).leak();
        }
    }

    /// Starts a node, after killing its previous process if there is one.
    pub fn run(&mut self, id: Id) {
        self.run_with(id, &[]);
    }

    /// Starts each of these nodes.
    pub fn run_all(&mut self, ids: impl IntoIterator<Item = Id>) {
        ids.into_iter().for_each(|id| self.run(id));
    }

    /// Like [`Self::run`], with extra environment variables for this process only.
    pub fn run_with(&mut self, id: Id, overrides: &[(&'static str, &str)]) {
        self.kill(id);
        self.processes.insert(id, self.spawn(id, overrides));
    }

    /// Starts a process that the caller owns, such as a duplicate of a running node.
    pub fn spawn(&self, id: Id, overrides: &[(&'static str, &str)]) -> Process {
        let mut command = (self.launch)(self, id);
        command.envs(self.settings.iter().cloned()).envs(overrides.iter().copied());
        let mut process = Process::run(&mut command);
        process.name = format!("node {id:?}");
        process
    }

    /// Kills a node if it is running, and waits until its ports and files are free.
    pub fn kill(&mut self, id: Id) {
        self.processes.remove(&id);
    }

    /// Kills all nodes.
    pub fn kill_all(&mut self) {
        self.processes.clear();
    }

    /// Sends a signal to all nodes.
    pub fn signal_all(&self, signal: Signal) {
        self.processes.values().for_each(|process| process.signal(signal));
    }

    /// Removes a node from the cluster, and returns its process.
    pub fn take(&mut self, id: Id) -> Process {
        self.processes.remove(&id).unwrap_or_else(|| panic!("node {id:?} is not running"))
    }

    /// Returns the ids of the nodes that were started, and haven't been killed or taken since.
    pub fn ids(&self) -> Vec<Id> {
        self.processes.keys().copied().collect()
    }

    /// Repeats `attempt` until it succeeds. After a minute, panics with the last error and every
    /// node's log.
    pub async fn until<T, E: Debug>(&self, attempt: impl AsyncFnMut() -> Result<T, E>) -> T {
        retry(DEADLINE, REQUEST_INTERVAL, attempt).await.unwrap_or_else(|error| {
            let log = |node: &Process| format!("--- {}\n{}", node.name, node.log());
            panic!("{error:?}\n{}", self.processes.values().map(log).collect::<String>())
        })
    }
}

/// Copies a directory with everything in it.
pub fn copy_directory(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for file in std::fs::read_dir(from).unwrap().flatten() {
        let copy = to.join(file.file_name());
        if file.path().is_dir() {
            copy_directory(&file.path(), &copy);
        } else {
            std::fs::copy(file.path(), copy).unwrap();
        }
    }
}

impl<'a, Id> IntoIterator for &'a Cluster<Id> {
    type Item = &'a Process;
    type IntoIter = btree_map::Values<'a, Id, Process>;

    fn into_iter(self) -> Self::IntoIter {
        self.processes.values()
    }
}

impl<Id: Debug + Ord> Index<Id> for Cluster<Id> {
    type Output = Process;

    fn index(&self, id: Id) -> &Process {
        self.processes.get(&id).unwrap_or_else(|| panic!("node {id:?} is not running"))
    }
}

impl<Id: Debug + Ord> IndexMut<Id> for Cluster<Id> {
    fn index_mut(&mut self, id: Id) -> &mut Process {
        self.processes.get_mut(&id).unwrap_or_else(|| panic!("node {id:?} is not running"))
    }
}
