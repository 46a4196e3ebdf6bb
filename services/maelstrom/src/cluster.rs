//! The parts of a run that are the same in real and in virtual time: the program, the nodes'
//! working directories and logs, and the journal.

use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Mutex;

use anyhow::{Context as _, Result};
use fault_test::TestRun;
use shim::{adopt_orphans, kill_descendants};

use crate::directory::WorkingDirectory;
use crate::host::{Effect, Exit, Host};
use crate::journal::Journal;
use crate::log::Log;
use crate::message::StepLine;
use crate::options::Options;
use crate::process::{Process, Reader, lock};
use crate::program::Program;
use crate::runtimes::Runtimes;
use crate::workload::LostValue;

const CANNOT_RECORD: &str = "cannot record the run; check that the disk has space";

/// Held while a run copies the program or starts a process. A process that starts during another
/// run's copy briefly inherits the open file, and Linux refuses to execute such a file.
static STARTING: Mutex<()> = Mutex::new(());

pub(crate) struct Cluster {
    /// Tells the user which files the nodes don't get.
    pub(crate) warning: Option<String>,
    pub(crate) names: Vec<String>,
    options: Options,
    program: Program,
    directories: Vec<WorkingDirectory>,
    logs: Vec<Log>,
    journal: Journal,
}

impl Cluster {
    /// Prepares a run that writes to `directory`, which is `output` or a directory below it.
    pub(crate) fn create(options: &Options, output: &Path, directory: &Path) -> Result<Self> {
        let _starting = lock(&STARTING);
        let names = options.node_names();
        let cannot_write = || format!("cannot write to {}", directory.display());
        chassis::trust::create_directory(directory, 0o755).with_context(cannot_write)?;
        let directories = WorkingDirectory::create_all(Path::new("."), output, directory, &names);
        let directories = directories.with_context(cannot_write)?;
        let warning = directories[0].leftovers.first().map(|path| {
            let path = path.display();
            format!("ignoring files named after a node, such as {path}, so nodes start fresh")
        });
        let runtimes = options.simulate.then(|| Runtimes::install(directory)).transpose();
        let runtimes = runtimes.with_context(cannot_write)?;
        let program = Program::find(&options.bin, &options.arguments, runtimes)?;
        let journal = Journal::create(directory, options.simulate).with_context(cannot_write)?;
        let logs = names.iter().map(|node| {
            let path = directory.join(format!("{node}.log"));
            Log::create(&path, options.log_stderr.then(|| node.clone()))
        });
        let logs = logs.collect::<io::Result<_>>().with_context(cannot_write)?;
        Ok(Self { warning, names, options: options.clone(), program, directories, logs, journal })
    }

    /// Whether the program itself has to keep away from the real clock and from threads.
    pub(crate) fn is_self_simulated(&self) -> bool {
        !self.program.has_runtime()
    }

    pub(crate) fn spawn(&self, now_us: u64, node: usize, seed: u32) -> Result<(Process, Reader)> {
        let _starting = lock(&STARTING);
        let directory = &self.directories[node];
        self.program.spawn(&self.names[node], directory, seed, now_us).map(Process::new)
    }

    pub(crate) fn record(&mut self, now_us: u64, host: &Host, effect: &Effect) -> Result<()> {
        if let (Effect::Sent(envelope), true) = (effect, self.options.log_net_send) {
            write!(io::stderr(), "sent {}", host.names.line(envelope))?;
        }
        if let (Effect::Delivered(envelope), true) = (effect, self.options.log_net_recv) {
            write!(io::stderr(), "delivered {}", host.names.line(envelope))?;
        }
        self.journal.record(now_us, host, effect).context(CANNOT_RECORD)
    }

    pub(crate) fn record_step(&mut self, now_us: u64, node: usize, id: Option<u64>) -> Result<()> {
        self.journal.recording.begin_step(now_us, &self.names[node], id).context(CANNOT_RECORD)
    }

    /// As in real time, the message counts as delivered, and only the page shows that it was lost.
    pub(crate) fn record_unread(&mut self, now_us: u64, id: u64) -> Result<()> {
        self.journal.recording.add_drop(now_us, id, "the kill fault").context(CANNOT_RECORD)
    }

    pub(crate) fn record_state(&mut self, now_us: u64, node: usize, step: &StepLine) -> Result<()> {
        let Some(state) = step.state else { return Ok(()) };
        let added =
            self.journal.recording.set_state(now_us, &self.names[node], step.id, state.get());
        added.context(CANNOT_RECORD)
    }

    pub(crate) fn record_log(&mut self, now_us: u64, node: usize, lines: &[u8]) -> Result<()> {
        if !self.logs[node].is_full() {
            let added = self.journal.recording.add_log(now_us, &self.names[node], lines);
            added.context(CANNOT_RECORD)?;
        }
        self.logs[node].add(now_us, lines).context(CANNOT_RECORD)
    }

    pub(crate) fn flush_logs(&mut self) -> Result<()> {
        self.logs.iter_mut().try_for_each(Log::flush).context(CANNOT_RECORD)
    }

    /// Adds the end of a node's log to its exit.
    pub(crate) fn explain_exit(&self, node: usize, exit: Exit) -> Exit {
        let restore = |line: &String| self.directories[node].restore_paths(line);
        Exit { log: self.logs[node].tail().iter().map(restore).collect(), ..exit }
    }

    /// Explains a violation and completes the files. The processes must have been killed.
    pub(crate) fn finish(mut self, test_run: &mut TestRun, lost: Option<&LostValue>) -> Result<()> {
        self.flush_logs()?;
        self.journal.finish(test_run, lost).context(CANNOT_RECORD)
    }
}

/// When dropped, kills all children of this process, including any processes that have escaped
/// their node's process group.
pub(crate) struct Descendants(());

impl Descendants {
    pub(crate) fn adopt() -> Self {
        adopt_orphans();
        Self(())
    }
}

impl Drop for Descendants {
    fn drop(&mut self) {
        kill_descendants();
    }
}
