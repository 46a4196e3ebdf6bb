//! Masters and their workers, which tests kill and start again.

use std::time::{Duration, Instant};

use chassis::client::channel::Connector;
use command::Execution;
use tasks::client::Client;
use tasks::task::{Filter, Spec, Task};
use tempfile::TempDir;
use testing::commands::{Shell, frontend};
use testing::process::{Process, free_address};
use testing::wait;

/// Longer than anything here takes, even on a busy machine.
pub(crate) const DEADLINE: Duration = Duration::from_secs(60);
/// A busy machine may pause for longer, so tests with this lease must allow further attempts.
pub(crate) const SHORT_LEASE: (&str, &str) = ("TASKS_LEASE_MS", "2000");

const MASTER_SETTINGS: &[&str] = &[
    "TASKS_DATABASE",
    "TASKS_LEASE_MS",
    "TASKS_READ_TOKEN",
    "TASKS_RETENTION_HOURS",
    "TASKS_WORKER_TOKEN",
    "TASKS_WEBHOOK",
    "TASKS_WEBHOOK_KEY",
    "TASKS_NOTIFY_COMMAND",
];
const WORKER_SETTINGS: &[&str] = &[
    "TASKS_SLOTS",
    "TASKS_OUTPUT_KIB",
    "TASKS_PROGRAMS",
    "TASKS_MEMORY_MIB",
    "TASKS_WORKER_TOKEN",
    "TASKS_SECRETS_DIRECTORY",
    "TASKS_VARIABLES",
    "LISTED",
    "UNLISTED",
];

pub(crate) struct Cluster {
    pub(crate) directory: TempDir,
    pub(crate) masters: Vec<Option<Process>>,
    pub(crate) workers: Vec<Option<Process>>,
    /// Where each master serves gRPC.
    pub(crate) addresses: Vec<String>,
    pub(crate) rest_addresses: Vec<String>,
    /// A worker that restarts on the same address finds the session file of its predecessor.
    pub(crate) worker_addresses: Vec<String>,
    pub(crate) settings: Vec<(&'static str, String)>,
}

impl Cluster {
    /// Starts a master and this many workers, with these settings besides the necessary ones.
    pub(crate) fn start(workers: usize, settings: &[(&'static str, &str)]) -> Self {
        Self::start_all(1, workers, settings)
    }

    /// Starts several masters, which need a database that they can share.
    pub(crate) fn start_all(
        masters: usize,
        workers: usize,
        settings: &[(&'static str, &str)],
    ) -> Self {
        let settings = settings.iter().map(|(name, value)| (*name, (*value).to_owned()));
        let mut cluster = Self {
            directory: tempfile::tempdir().unwrap(),
            masters: (0..masters).map(|_| None).collect(),
            workers: (0..workers).map(|_| None).collect(),
            addresses: (0..masters).map(|_| free_address()).collect(),
            rest_addresses: (0..masters).map(|_| free_address()).collect(),
            worker_addresses: (0..workers).map(|_| free_address()).collect(),
            settings: settings.collect(),
        };
        (0..masters).for_each(|index| cluster.start_master(index));
        (0..workers).for_each(|index| cluster.start_worker(index));
        cluster
    }

    fn settings(&self, names: &[&str]) -> Vec<(&'static str, String)> {
        let given = self.settings.iter().filter(|(name, _)| {
            names.contains(name) || name.starts_with("ENSEMBLE_") || *name == "TASKS_TOKEN"
        });
        given.cloned().collect()
    }

    pub(crate) fn start_master(&mut self, index: usize) {
        let mut variables = self.settings(MASTER_SETTINGS);
        let database = self.directory.path().join("tasks.db").display().to_string();
        // First, so that a setting of the test replaces it.
        variables.insert(0, ("TASKS_DATABASE", database));
        variables.push(("TASKS_ADDRESS", self.addresses[index].clone()));
        variables.push(("TASKS_REST_ADDRESS", self.rest_addresses[index].clone()));
        variables.push(("MASTER", env!("CARGO_BIN_EXE_task-master").into()));
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/master.sh");
        let master = Process::start(script, variables);
        self.masters[index] = Some(master);
    }

    pub(crate) fn start_worker(&mut self, index: usize) {
        let mut variables = self.settings(WORKER_SETTINGS);
        variables.push(("PATH", "/usr/local/bin:/usr/bin:/bin".into()));
        variables.push(("TMPDIR", self.directory.path().display().to_string()));
        variables.push(("TASKS_ID", format!("worker-{}", index + 1)));
        variables.push(("TASKS_ADDRESS", self.worker_addresses[index].clone()));
        variables.push(("TASKS_MASTERS", self.addresses.join(",")));
        let worker = Process::start(env!("CARGO_BIN_EXE_task-worker"), variables);
        self.workers[index] = Some(worker);
    }

    pub(crate) fn shell(&self) -> Shell {
        Shell::new(tasks_tools::SYSTEM.commands, &self.addresses)
    }

    /// Starts a command whose requests have this deadline.
    pub(crate) fn execute(&self, line: &str, deadline: Duration) -> Execution {
        let definition = tasks_tools::SYSTEM.commands.definition().no_binary_name(true);
        let arguments = definition.try_get_matches_from(line.split(' ')).unwrap();
        tasks_tools::SYSTEM.commands.start(&arguments, frontend(&self.addresses, deadline)).unwrap()
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(Connector::new(None), &self.addresses, DEADLINE, None).unwrap()
    }

    /// Waits until the task with this id satisfies a condition.
    pub(crate) async fn until(&self, id: i64, condition: impl Fn(&Task) -> bool) -> Task {
        let client = self.client();
        let started = Instant::now();
        let filter = Filter { ids: vec![id], ..Filter::default() };
        loop {
            let tasks = client.list(filter.clone(), 0, 0).await.unwrap();
            if let Some(task) = tasks.iter().find(|task| condition(task)) {
                return task.clone();
            }
            assert!(started.elapsed() < DEADLINE, "{tasks:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

pub(crate) fn shell_command(line: &str) -> Spec {
    Spec { cmd: line.into(), ..Spec::default() }
}

/// Waits until a process has logged this.
pub(crate) async fn until_logged(process: &Process, text: &str) {
    wait::until(process, async || process.log().contains(text).then_some(())).await;
}
