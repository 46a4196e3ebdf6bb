//! The shim on Windows. It runs a single command in a job object. The shim joins the job before
//! starting the command, so that no process can start outside the job. Windows kills all processes
//! of the job when the shim exits or crashes. The shim reads requests from standard input, and
//! writes the result to a named pipe.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, ErrorKind, Write as _};
use std::os::windows::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;
use std::{env, thread};

use chassis::platform::{
    KILLED, Signal, detach_from_terminal, end_children_with_this_process, join_new_job, send_signal,
};
use chassis::{Environment, secret};
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader, Lines,
};
use tokio::net::windows::named_pipe::{NamedPipeServer, ServerOptions};
use tokio::process::{Child, ChildStderr, ChildStdin};
use win32job::{ExtendedLimitInfo, Job};

use super::{
    CHECK_INTERVAL, Cause, CommandExit, Event, Launch, Output, PIPE_BYTES, ShimRequest, json_line,
};

/// The variables that commands inherit.
pub const INHERITED: &[&str] =
    &["COMSPEC", "PATH", "PATHEXT", "SYSTEMROOT", "TEMP", "TMP", "USERNAME", "USERPROFILE"];
/// Whether [`Launch::memory`] and [`Launch::processes`] are enforced.
pub const HAS_LIMITS: bool = false;
/// Whether a shim that is paused still kills its command when the lease ends.
pub const HAS_ALARM: bool = false;
/// The variable with the name of the pipe for the result.
const RESULT_PIPE: &str = "SHIM_RESULT_PIPE";

/// A shim, as its parent uses it.
#[derive(Debug)]
pub struct Shim {
    child: Child,
    requests: ChildStdin,
    result: Lines<BufReader<NamedPipeServer>>,
}

impl Shim {
    /// Whether a shim can run another command after the first.
    pub const IS_REUSABLE: bool = false;

    /// Starts a shim.
    pub fn start() -> io::Result<Self> {
        let name = format!(r"\\.\pipe\ensemble-shim-{}", secret());
        let pipe = ServerOptions::new().first_pipe_instance(true).create(&name)?;
        let mut command = super::command(env::current_exe()?);
        command.env(RESULT_PIPE, name);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        detach_from_terminal(&mut command);
        let mut child = tokio::process::Command::from(command).spawn()?;
        let requests = child.stdin.take().expect("it is piped");
        Ok(Self { child, requests, result: BufReader::new(pipe).lines() })
    }

    /// Sends a request. An error means that the shim has died.
    pub async fn send(&mut self, request: &ShimRequest) -> io::Result<()> {
        if let ShimRequest::Run(_) = request {
            tokio::select! {
                connected = self.result.get_ref().get_ref().connect() => connected?,
                _ = self.child.wait() => return Err(ErrorKind::UnexpectedEof.into()),
            }
        }
        // The shim may have just ended with its command. `next` detects if it has died instead.
        let _ = self.requests.write_all(&json_line(request)?).await;
        Ok(())
    }

    /// Waits until the command exits, or writes output if `wants_output`. It is cancel safe. An
    /// error means that the shim has died.
    pub async fn next(&mut self, wants_output: bool) -> io::Result<Event> {
        tokio::select! {
            line = self.result.next_line() => Event::from_result(line?),
            Some(chunk) = read_either(&mut self.child), if wants_output => Ok(Event::Output(chunk)),
        }
    }

    /// Returns the next chunk of the output that is still buffered after the command has exited.
    /// The pipes close when the shim and its job have exited.
    pub async fn remaining_output(&mut self) -> Option<Output> {
        read_either(&mut self.child).await
    }

    /// Kills a shim that has failed, and the processes that it has left behind.
    pub async fn kill(mut self) {
        // It may have exited already.
        let _ = self.child.kill().await;
    }
}

/// A command that shares the console of its caller. On Windows the caller supervises it itself, and
/// the command dies with the caller.
#[derive(Debug)]
pub struct TerminalShim {
    child: Child,
    /// Closing it kills the command's processes at once. `taskkill` would take longer to start than
    /// a lease has to spare.
    job: Option<Job>,
    lease_end: u64,
    stopped: Option<Cause>,
}

impl TerminalShim {
    /// Starts a command with these additional variables. It may run until `lease_end`, a time of
    /// [`clock_ms`]. Windows has no grace period.
    pub fn start(
        words: &[OsString],
        variables: &[(&str, String)],
        lease_end: u64,
        _grace_ms: u64,
    ) -> io::Result<Self> {
        let (name, arguments) = words.split_first().ok_or(ErrorKind::NotFound)?;
        end_children_with_this_process();
        let mut command = tokio::process::Command::new(name);
        command.args(arguments).envs(variables.iter().cloned()).kill_on_drop(true);
        let job = Job::create_with_limit_info(ExtendedLimitInfo::new().limit_kill_on_job_close())?;
        let mut child = command.spawn()?;
        let handle = child.raw_handle().expect("a new child has a handle");
        // A process that has already exited cannot join a job.
        if let Err(error) = job.assign_process(handle as isize)
            && child.try_wait()?.is_none()
        {
            return Err(error.into());
        }
        Ok(Self { child, job: Some(job), lease_end, stopped: None })
    }

    /// Executes a request.
    pub fn send(&mut self, request: &ShimRequest) {
        match request {
            ShimRequest::Renew(lease_end) => self.lease_end = *lease_end,
            ShimRequest::Stop => self.stop(Cause::StopRequest),
            // The console sends Ctrl-C to the command.
            ShimRequest::Run(_) | ShimRequest::Interrupt => (),
        }
    }

    fn stop(&mut self, cause: Cause) {
        if self.job.take().is_some() {
            self.stopped = Some(cause);
        }
    }

    /// Waits until the command has exited. It is cancel safe.
    pub async fn exit(&mut self) -> io::Result<CommandExit> {
        loop {
            let left = Duration::from_millis(self.lease_end.saturating_sub(clock_ms()));
            if left.is_zero() {
                self.stop(Cause::Lease);
            }
            let delay = if self.job.is_none() { CHECK_INTERVAL } else { left.min(CHECK_INTERVAL) };
            if let Ok(status) = tokio::time::timeout(delay, self.child.wait()).await {
                self.job = None;
                // A process that dies with its job reports success.
                let code = status?.code().filter(|_| self.stopped.is_none()).unwrap_or(KILLED);
                return Ok(CommandExit { code, stopped: self.stopped, failure: None, killed: 0 });
            }
        }
    }
}

/// Whether the operating system runs a file that begins with `#!`.
pub const RUNS_SCRIPTS: bool = false;

/// The processes of a command. They are killed when this is dropped, and after [`adopt_orphans`]
/// also when this process dies.
pub struct ProcessGroup(u32);

impl ProcessGroup {
    /// Starts a command that the signals of the terminal do not reach.
    pub fn spawn(mut command: Command) -> io::Result<(Child, Self)> {
        detach_from_terminal(&mut command);
        let child = tokio::process::Command::from(command).spawn()?;
        let id = child.id().expect("a new child has an id");
        Ok((child, Self(id)))
    }

    /// Always fails, because Windows has no signal for it.
    pub fn set_paused(&self, _is_paused: bool) -> io::Result<()> {
        Err(io::Error::new(ErrorKind::Unsupported, "Windows cannot pause a process"))
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // The command may have exited already.
        let _ = send_signal(self.0, Signal::Terminate);
    }
}

/// Does nothing, because reading a child's pipe could block. A later read gets the bytes.
pub fn read_available(_pipe: &ChildStderr, _bytes: &mut Vec<u8>) {}

/// Does nothing: after [`adopt_orphans`], all descendants end with this process.
pub fn kill_descendants() {}

/// Returns `None` when standard output and error are both closed.
async fn read_either(child: &mut Child) -> Option<Output> {
    tokio::select! {
        Some(data) = read(&mut child.stdout) => Some(Output { data, is_error: false }),
        Some(data) = read(&mut child.stderr) => Some(Output { data, is_error: true }),
        else => None,
    }
}

async fn read(pipe: &mut Option<impl AsyncRead + Unpin>) -> Option<Vec<u8>> {
    let mut data = Vec::with_capacity(PIPE_BYTES);
    let count = pipe.as_mut()?.read_buf(&mut data).await.ok()?;
    data.shrink_to_fit();
    (count > 0).then_some(data)
}

/// Does nothing: after [`adopt_orphans`], no command outlives this process and its locks.
pub fn share_lock(_: &File) -> io::Result<()> {
    Ok(())
}

/// Milliseconds on a clock that never goes back, keeps running while the machine sleeps, and is the
/// same for all processes.
pub fn clock_ms() -> u64 {
    winsafe::GetTickCount64()
}

/// Makes Windows kill all descendants of this process when it exits.
pub fn adopt_orphans() {
    end_children_with_this_process();
}

/// An input of the loop that supervises the command.
enum Input {
    Request(ShimRequest),
    Exit(io::Result<ExitStatus>),
}

/// The `main` of a shim.
pub(crate) fn run() -> ExitCode {
    // Only the parent could read the reason, and it is gone or sees the pipe close.
    serve().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn serve() -> io::Result<()> {
    let environment = Environment::of_process();
    let pipe = environment.get(RESULT_PIPE).ok_or(ErrorKind::NotFound)?;
    let mut result = File::options().write(true).open(pipe)?;
    let (requests, inputs) = sync_channel(1);
    let exit = requests.clone();
    thread::Builder::new().spawn(move || {
        let lines = io::stdin().lines().map_while(|line| serde_json::from_str(&line.ok()?).ok());
        // The lease expires when the parent is gone.
        lines
            .chain([ShimRequest::Renew(0)])
            .all(|request| requests.send(Input::Request(request)).is_ok())
    })?;
    let Ok(Input::Request(ShimRequest::Run(launch))) = inputs.recv() else { return Ok(()) };
    // The parent may have been paused since it checked the lease.
    if launch.lease_end <= clock_ms() {
        return result.write_all(&json_line(&supervise(&launch, &inputs))?);
    }
    let child = join_new_job().and_then(|()| launch.spawn(add_arguments));
    thread::Builder::new()
        .spawn(move || exit.send(Input::Exit(child.and_then(|mut child| child.wait()))).is_ok())?;
    result.write_all(&json_line(&supervise(&launch, &inputs))?)
}

/// Returns when the command has exited, or must be killed.
fn supervise(launch: &Launch, inputs: &Receiver<Input>) -> CommandExit {
    let time_limit_end = launch.time_limit_ms.map(|limit| clock_ms().saturating_add(limit));
    let mut lease_end = launch.lease_end;
    let cause = loop {
        if lease_end <= clock_ms() {
            break Cause::Lease;
        }
        if time_limit_end.is_some_and(|end| end <= clock_ms()) {
            break Cause::TimeLimit;
        }
        match inputs.recv_timeout(CHECK_INTERVAL) {
            Ok(Input::Exit(status)) => {
                return launch.exit(status.map(|status| status.code().unwrap_or(KILLED)), None);
            }
            Ok(Input::Request(ShimRequest::Stop)) => break Cause::StopRequest,
            // The lease may have expired while the machine slept.
            Ok(Input::Request(ShimRequest::Renew(end))) if clock_ms() < lease_end => {
                lease_end = end;
            }
            Ok(Input::Request(_)) | Err(RecvTimeoutError::Timeout) => (),
            Err(RecvTimeoutError::Disconnected) => break Cause::Lease,
        }
    };
    launch.exit(Ok(KILLED), Some(cause))
}

/// Other shells take a command line after `-c`. `cmd.exe` has its own option and rules for quotes.
fn add_arguments<'a>(command: &'a mut Command, arguments: &[String]) -> &'a mut Command {
    let name = Path::new(command.get_program()).file_stem().unwrap_or_default();
    match arguments {
        [option, line] if option == "-c" && name.eq_ignore_ascii_case("cmd") => {
            command.raw_arg(format!("/D /S /C \"{line}\""))
        }
        _ => command.args(arguments),
    }
}
