//! A running child process.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use chassis::{Environment, platform};
use tokio::process::{Child, ChildStdin, Command};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::compose::plan::Unit;
use crate::supervisor::output::{Sink, Stream, copy_lines};

/// Limits the time to read remaining output, because grandchildren may keep the pipes open.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// How to start a role: this binary runs `ensemble role ROLE` as a child process.
#[derive(Clone, Debug)]
pub(crate) struct Launcher {
    pub(super) executable: PathBuf,
    /// The variables of `ensemble up`, for the commands that the console starts.
    pub(super) environment: Environment,
    /// The working directory for a service whose own directory is deleted or inaccessible.
    fallback_directory: PathBuf,
}

impl Launcher {
    pub(crate) fn new(cluster: &Path, environment: Environment) -> anyhow::Result<Self> {
        let executable = std::env::current_exe().context("cannot find the path of this binary")?;
        Ok(Self { executable, environment, fallback_directory: cluster.to_owned() })
    }
}

/// Returns the command that runs a service's role. The process stops when its input closes.
pub(crate) fn role_command(executable: &Path, unit: &Unit) -> Command {
    let mut command = Command::new(executable);
    // Ctrl-C in the terminal must reach only the parent, which stops its children itself.
    platform::detach_from_terminal(command.as_std_mut());
    command.args(["role", unit.role.name]).env_clear().envs(&unit.environment);
    command.stdin(Stdio::piped()).kill_on_drop(true);
    command
}

pub(crate) struct Process {
    child: Child,
    pub(crate) pid: u32,
    /// The tasks that copy the output to the sink.
    copies: JoinSet<()>,
    /// The child stops when its standard input closes, so it cannot outlive the supervisor.
    stdin: Option<ChildStdin>,
}

impl Process {
    pub(crate) fn start(unit: &Unit, sink: &Arc<Sink>, launcher: &Launcher) -> io::Result<Self> {
        let can_enter = unit.directory.is_absolute() && unit.directory.join(".").is_dir();
        let mut child = role_command(&launcher.executable, unit)
            .current_dir(if can_enter { &unit.directory } else { &launcher.fallback_directory })
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let pid = child.id().ok_or_else(|| io::Error::other("the process exited immediately"))?;
        let mut copies = JoinSet::new();
        if let (Some(stdout), Some(stderr)) = (child.stdout.take(), child.stderr.take()) {
            let sink = Arc::clone(sink);
            copies.spawn(async move {
                let stdout = copy_lines(stdout, |line| sink.line(Stream::Stdout, line));
                tokio::join!(stdout, copy_lines(stderr, |line| sink.line(Stream::Stderr, line)));
            });
        }
        let stdin = child.stdin.take();
        Ok(Self { child, pid, copies, stdin })
    }

    /// Waits for the process to exit. Cancel safe.
    pub(crate) async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// Waits until all output was copied.
    pub(crate) async fn drain_output(mut self) {
        let all = async { while self.copies.join_next().await.is_some() {} };
        // A grandchild may still hold the pipes.
        let _ = timeout(DRAIN_TIMEOUT, all).await;
    }

    /// Asks the child to stop.
    pub(crate) fn terminate(&mut self) {
        self.stdin = None;
    }

    pub(crate) fn kill(&mut self) {
        // The child may have just exited.
        let _ = self.child.start_kill();
    }
}
