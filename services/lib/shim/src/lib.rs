//! The shim is a small process that supervises a command on its parent's behalf, like containerd's
//! shim.
//!
//! The shim kills the command and all its descendants when the parent dies, requests a stop, or
//! stops renewing the lease. The lease covers the case where the parent is paused. If the shim is
//! killed along with its parent, the shim's watchdog kills the command. On Linux, if the shim is
//! paused along with its parent, an alarm resumes the shim.
//!
//! A command run by a [`Shim`] gets SIGTERM shortly before its lease ends, and counts as running
//! for as long as its process group exists.
//!
//! The shim is the parent's own binary, started with the argument `shim`, so that binary's `main`
//! must call [`run_if_requested`] first. Requests and results are one JSON object per line. The
//! shim and the command share their standard output and standard error. A [`TerminalShim`] runs one
//! command that also shares the caller's standard input and the terminal.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Duration;
use std::{env, thread};

use chassis::{Environment, platform};
use serde::{Deserialize, Serialize};

#[cfg(unix)]
pub use self::unix::*;
#[cfg(windows)]
pub use self::windows::*;

/// The argument that makes a binary a shim.
const ARGUMENT: &str = "shim";
/// The first argument of a [`TerminalShim`]. The command follows it.
#[cfg(unix)]
const TERMINAL_ARGUMENT: &str = "terminal-shim";
/// How often the deadlines of a running command are checked. The clock may jump forwards while the
/// machine sleeps, so one long sleep is not enough.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const DEFAULT_PATH: &str = "/usr/local/bin:/usr/bin:/bin";
/// The maximum size of a chunk of output in bytes, which is the capacity of a pipe.
pub const PIPE_BYTES: usize = 64 << 10;

/// A request to the shim.
#[derive(Debug, Serialize, Deserialize)]
pub enum ShimRequest {
    /// Run a command. The shim responds with [`CommandExit`].
    Run(Launch),
    /// The command may run until this time of [`clock_ms`].
    Renew(u64),
    /// Stop the command.
    Stop,
    /// Send SIGINT to the command, as Ctrl-C does.
    Interrupt,
}

/// A command to run. Its limits and its hidden directory also apply to the shim's later commands.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Launch {
    /// The program and its arguments.
    pub arguments: Vec<String>,
    /// All environment variables.
    pub environment: BTreeMap<String, String>,
    /// The working directory, if it is not that of the shim.
    pub directory: Option<String>,
    /// The standard input of the command.
    pub input: Vec<u8>,
    /// The command may run until this time of [`clock_ms`].
    pub lease_end: u64,
    /// The command is stopped after this time, in milliseconds.
    pub time_limit_ms: Option<u64>,
    /// Time between SIGTERM and SIGKILL, in milliseconds. Windows kills a command at once.
    pub grace_ms: u64,
    /// The memory limit of each process, in bytes.
    pub memory: Option<u64>,
    /// The limit on the processes of this user.
    pub processes: Option<u64>,
    /// A directory whose files the command cannot read, on Linux 5.19 and later with Landlock.
    /// It cannot read files that are later created directly in that directory's ancestors either.
    pub hidden: Option<PathBuf>,
}

/// How a command ended. None of its processes is still running.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandExit {
    /// The exit code, or 128 + N after signal N. As in a shell, it is 127 if there is no such
    /// program and 126 if it cannot be run.
    pub code: i32,
    /// Why the shim stopped it, if it did.
    pub stopped: Option<Cause>,
    /// Why it could not be started, if it was not.
    pub failure: Option<String>,
    /// How many processes had left its process group, and were killed after it. Only Linux knows.
    pub killed: usize,
}

/// Why a command was stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// [`ShimRequest::Stop`].
    StopRequest,
    /// The time limit.
    TimeLimit,
    /// The lease was not renewed, or the process that started the shim has exited.
    Lease,
}

/// A chunk of a command's output.
#[derive(Debug)]
pub struct Output {
    /// At most [`PIPE_BYTES`] bytes.
    pub data: Vec<u8>,
    /// Whether it was written to standard error.
    pub is_error: bool,
}

/// An event of a running command.
#[derive(Debug)]
pub enum Event {
    /// It has written something.
    Output(Output),
    /// It has ended. [`Shim::remaining_output`] returns the rest of its output.
    CommandExit(CommandExit),
}

impl Event {
    /// Parses the shim's result. There is no line if the shim has died.
    fn from_result(line: Option<String>) -> io::Result<Self> {
        Ok(Self::CommandExit(serde_json::from_str(&line.ok_or(ErrorKind::UnexpectedEof)?)?))
    }
}

impl Launch {
    /// Starts the command. `prepare` adds its arguments, and the options of the operating system.
    fn spawn(
        &self,
        prepare: impl for<'a> FnOnce(&'a mut Command, &[String]) -> &'a mut Command,
    ) -> io::Result<Child> {
        let (program, arguments) = self.arguments.split_first().ok_or(ErrorKind::NotFound)?;
        let mut command = Command::new(program);
        prepare(&mut command, arguments).env_clear().envs(&self.environment);
        if let Some(directory) = &self.directory {
            command.current_dir(directory);
        }
        command.stdin(if self.input.is_empty() { Stdio::null() } else { Stdio::piped() });
        let mut child = command.spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            let input = self.input.clone();
            // The thread ends when the command exits, even if input is left unread.
            thread::Builder::new().spawn(move || stdin.write_all(&input))?;
        }
        Ok(child)
    }

    /// The result of the command, from its exit code or the reason why it did not start.
    fn exit(&self, code: io::Result<i32>, stopped: Option<Cause>) -> CommandExit {
        let error = match code {
            Ok(code) => return CommandExit { code, stopped, failure: None, killed: 0 },
            Err(error) => error,
        };
        let program = self.arguments.first().map_or("", |program| program);
        let failure = match &self.directory {
            // The operating system does not report which of the two is missing.
            Some(directory) if !Path::new(directory).is_dir() => {
                format!("cannot enter the directory {directory}: {error}")
            }
            _ if error.kind() == ErrorKind::NotFound
                && program.contains('/')
                && Path::new(self.directory.as_deref().unwrap_or(".")).join(program).exists() =>
            {
                format!(
                    "cannot run {program}: its #! line names no interpreter, or ends as on Windows"
                )
            }
            _ => format!("cannot run {program}: {error}"),
        };
        let code = if error.kind() == ErrorKind::NotFound { 127 } else { 126 };
        CommandExit { code, stopped, failure: Some(failure), killed: 0 }
    }
}

/// The variables that every command gets from this environment.
pub fn inherited(environment: &Environment) -> BTreeMap<String, String> {
    let inherited = INHERITED.iter().filter_map(|wanted| {
        // Windows has `Path`.
        let (_, value) = environment.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted))?;
        Some(((*wanted).to_owned(), value.to_owned()))
    });
    let mut environment: BTreeMap<_, _> = inherited.collect();
    // Nobody logs in to a container, but scripts written for cron expect these variables.
    if let Some(user) = platform::own_user_name() {
        environment.entry("LOGNAME".into()).or_insert_with(|| user.clone());
        environment.entry("USER".into()).or_insert(user);
    }
    environment.entry("PATH".into()).or_insert_with(|| DEFAULT_PATH.into());
    environment
}

/// Runs this process as a shim if it was started as one, and returns its exit code. Returns `None`
/// otherwise, and the caller goes on with its own `main`.
pub fn run_if_requested() -> Option<ExitCode> {
    match env::args_os().nth(1)?.to_str()? {
        ARGUMENT => Some(run()),
        #[cfg(unix)]
        _ => run_if_terminal_shim(),
        #[cfg(windows)]
        _ => None,
    }
}

/// The command line that starts a shim.
fn command(program: PathBuf) -> Command {
    let mut command = Command::new(program);
    command.arg(ARGUMENT).env_clear();
    command
}

fn json_line(message: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    Ok(line)
}
