//! The nodes of a system as real processes on loopback. They stop with the test.
//!
//! A system says only how to start one node. The cluster has the ports, the directory and the
//! processes.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::{Index, IndexMut};
use std::path::Path;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::process::{Process, free_address};
use crate::wait::DEADLINE;

/// An attempt may send a request to every node, so they are not too frequent.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Environment variables. Of two with the same name, the later one counts.
pub type Variables = Vec<(&'static str, String)>;

/// Returns the program of a node, and the variables without which it cannot run.
type Launch<Id> = dyn Fn(&Cluster<Id>, Id) -> (&'static str, Variables) + Send + Sync;

/// Nodes, each of which has an id. Indexing by an id returns the process, and panics if there is
/// none.
pub struct Cluster<Id> {
    launch: Box<Launch<Id>>,
    settings: Variables,
    /// The address of each port of each node. They are leaked, so that a test can keep one while it
    /// changes the cluster.
    addresses: Mutex<BTreeMap<(Id, &'static str), &'static str>>,
    // Before the directory, so that the processes are killed before it is deleted.
    processes: BTreeMap<Id, Process>,
    directory: TempDir,
}

impl<Id: Copy + Debug + Ord> Cluster<Id> {
    /// A cluster in which no node runs yet. `launch` returns the program of a node, and the
    /// variables without which it cannot run.
    pub fn new(
        launch: impl Fn(&Self, Id) -> (&'static str, Variables) + Send + Sync + 'static,
    ) -> Self {
        Self {
            launch: Box::new(launch),
            settings: Variables::new(),
            addresses: Mutex::default(),
            processes: BTreeMap::new(),
            directory: TempDir::new().unwrap(),
        }
    }

    /// Replaces the additional variables of all nodes that start from now on.
    pub fn configure(&mut self, settings: &[(&'static str, &str)]) {
        self.settings = settings.iter().map(|&(name, value)| (name, value.to_owned())).collect();
    }

    /// Returns a directory for the files of the nodes and of the test.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the address of a node's main port. The first call chooses a free one, so the node
    /// need not run.
    pub fn address(&self, id: Id) -> &'static str {
        self.named_address(id, "")
    }

    /// Like [`Self::address`], for a further port such as `rest`.
    pub fn named_address(&self, id: Id, port: &'static str) -> &'static str {
        self.addresses.lock().unwrap().entry((id, port)).or_insert_with(|| free_address().leak())
    }

    /// Returns the addresses of these nodes.
    pub fn addresses(&self, ids: impl IntoIterator<Item = Id>) -> Vec<String> {
        ids.into_iter().map(|id| self.address(id).to_owned()).collect()
    }

    /// Gives a node other addresses for its next start.
    pub fn change_address(&mut self, id: Id) {
        self.addresses.get_mut().unwrap().retain(|(owner, _), _| *owner != id);
    }

    /// Starts a node. Kills its previous process first.
    pub fn run(&mut self, id: Id) {
        self.run_with(id, &[]);
    }

    /// Starts each of these nodes.
    pub fn run_all(&mut self, ids: impl IntoIterator<Item = Id>) {
        ids.into_iter().for_each(|id| self.run(id));
    }

    /// Like [`Self::run`], with additional variables for this process only.
    pub fn run_with(&mut self, id: Id, overrides: &[(&'static str, &str)]) {
        self.kill(id);
        self.processes.insert(id, self.spawn(id, overrides));
    }

    /// Starts a process that belongs to the caller, such as a duplicate of a node.
    pub fn spawn(&self, id: Id, overrides: &[(&'static str, &str)]) -> Process {
        let (program, required) = (self.launch)(self, id);
        let variables = required.iter().chain(&self.settings).map(|(name, it)| (*name, &**it));
        Process::start(program, variables.chain(overrides.iter().copied()))
    }

    /// Kills a node, if it runs.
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
        self.processes.remove(&id).unwrap_or_else(|| panic!("node {id:?} does not run"))
    }

    /// Returns the nodes that were started, and neither killed nor taken.
    pub fn ids(&self) -> Vec<Id> {
        self.processes.keys().copied().collect()
    }

    /// Retries `attempt` until it succeeds. After a minute, panics with its last error and the logs
    /// of all nodes.
    pub async fn until<T, E: Debug>(&self, mut attempt: impl AsyncFnMut() -> Result<T, E>) -> T {
        let started = Instant::now();
        loop {
            match attempt().await {
                Ok(found) => return found,
                Err(last) => assert!(started.elapsed() < DEADLINE, "{last:?}\n{}", self.logs()),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn logs(&self) -> String {
        let log = |(id, process): (&Id, &Process)| format!("--- node {id:?}\n{}", process.log());
        self.processes.iter().map(log).collect()
    }
}

impl<Id: Debug + Ord> Index<Id> for Cluster<Id> {
    type Output = Process;

    fn index(&self, id: Id) -> &Process {
        self.processes.get(&id).unwrap_or_else(|| panic!("node {id:?} does not run"))
    }
}

impl<Id: Debug + Ord> IndexMut<Id> for Cluster<Id> {
    fn index_mut(&mut self, id: Id) -> &mut Process {
        self.processes.get_mut(&id).unwrap_or_else(|| panic!("node {id:?} does not run"))
    }
}
