//! A shim for a single command that shares its caller's standard input, output and terminal.
//!
//! The command has its own process group, and only a terminal's foreground group may read from it.
//! So the shim lends the terminal to the command. If standard input and output are the terminal,
//! the shim does so immediately. Otherwise it waits until the command is stopped for trying to use
//! the terminal. After Ctrl-Z, the shim resumes the command. The user's shell cannot resume it, so
//! the caller would otherwise keep waiting.
//!
//! The command's process starts out as a *gate*: this same binary, which waits until the watchdog
//! knows the gate's process group and then executes the command. The gate exits if the shim dies
//! first.

use std::env;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, ErrorKind, IoSlice, IoSliceMut, IsTerminal as _, Read as _, Write as _};
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitCode};

use nix::unistd::{getpgid, getppid};
use rustix::io::{Errno, FdFlags, fcntl_setfd};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, setpgid, waitid};
use rustix::termios::{tcgetpgrp, tcsetpgrp};
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};

use super::super::{CommandExit, Launch, ShimRequest, TERMINAL_ARGUMENT, json_line};
use super::{Current, adopt_orphans, keep_exit_codes, kill_orphans, own_program, serve};

/// The first argument of a gate. The command follows it.
const GATE_ARGUMENT: &str = "terminal-gate";

/// A command under a shim, as its caller uses it. Dropping it kills the command.
#[derive(Debug)]
pub struct TerminalShim {
    child: Child,
    requests: UnixStream,
    results: Lines<BufReader<tokio::net::UnixStream>>,
}

impl TerminalShim {
    /// Starts a command with these additional variables. It may run until `lease_end`, a time of
    /// [`super::clock_ms`], and has `grace_ms` between SIGTERM and SIGKILL.
    pub fn start(
        words: &[OsString],
        variables: &[(&str, String)],
        lease_end: u64,
        grace_ms: u64,
    ) -> io::Result<Self> {
        let (mut requests, shim_end) = UnixStream::pair()?;
        send_stdin(&requests, io::stdin())?;
        let arguments = words.iter().take(1).map(|name| name.display().to_string()).collect();
        let launch = Launch { arguments, lease_end, grace_ms, ..Launch::default() };
        requests.write_all(&json_line(&ShimRequest::Run(launch))?)?;
        requests.set_nonblocking(true)?;
        let results = BufReader::new(tokio::net::UnixStream::from_std(requests.try_clone()?)?);
        adopt_orphans();
        keep_exit_codes()?;
        let mut command = Command::new(own_program()?);
        command.arg(TERMINAL_ARGUMENT).args(words).envs(variables.iter().cloned());
        // In a group of its own, the shim survives a signal to the job of its caller.
        let child = command.stdin(OwnedFd::from(shim_end)).process_group(0).spawn()?;
        Ok(Self { child, requests, results: results.lines() })
    }

    /// Sends a request.
    pub fn send(&mut self, request: &ShimRequest) {
        // If this fails, the shim has died, which `exit` reports, or its lease expires.
        let _ = json_line(request).and_then(|line| self.requests.write_all(&line));
    }

    /// Waits until no process of the command is left. It is cancel safe.
    ///
    /// # Errors
    ///
    /// The shim has died. On Linux, the processes of the command are then killed from here.
    pub async fn exit(&mut self) -> io::Result<CommandExit> {
        let line = self.results.next_line().await;
        // The shim has nothing more to do.
        let _ = self.child.kill();
        self.child.wait()?;
        if let Ok(Some(line)) = line {
            return Ok(serde_json::from_str(&line)?);
        }
        kill_orphans(&[])?;
        Err(io::Error::other("the command's shim has died"))
    }
}

/// A shim's or gate's standard input is a socket, so the command's is sent over that socket.
fn send_stdin(socket: &UnixStream, stdin: impl AsFd) -> io::Result<()> {
    let files = [stdin.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&files));
    sendmsg(socket, &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
    Ok(())
}

fn receive_stdin() -> io::Result<OwnedFd> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(io::stdin(), &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::empty())?;
    let Some(RecvAncillaryMessage::ScmRights(mut files)) = control.drain().next() else {
        return Err(ErrorKind::InvalidInput.into());
    };
    let stdin = files.next().ok_or(ErrorKind::InvalidInput)?;
    fcntl_setfd(&stdin, FdFlags::CLOEXEC)?;
    Ok(stdin)
}

/// The `main` of the shim and of its gate, if [`TerminalShim::start`] has led to this process.
pub(crate) fn run_if_terminal_shim() -> Option<ExitCode> {
    let is_success = match env::args_os().nth(1)?.to_str()? {
        // Only the caller could read the reason, and it is gone or sees the socket close.
        TERMINAL_ARGUMENT => run_shim().is_ok(),
        GATE_ARGUMENT => run_gate().is_ok(),
        _ => return None,
    };
    Some(if is_success { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn run_shim() -> io::Result<()> {
    let stdin = receive_stdin()?;
    // A group outside this PID namespace has the id 0, which rustix's `getpgid` can't represent.
    let caller = Pid::from_raw(getpgid(Some(getppid()))?.as_raw());
    let (gate, gate_end) = UnixStream::pair()?;
    gate.set_nonblocking(true)?;
    let device = File::open("/dev/tty").ok();
    let terminal = Terminal { stdin, caller, device, gate, gate_end: gate_end.into() };
    serve(Current { terminal: Some(terminal), ..Current::default() })
}

/// Waits for the standard input of the command, and becomes the command. If that fails, it sends
/// the error number to the shim.
fn run_gate() -> io::Result<()> {
    let mut shim = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut words = env::args_os().skip(2);
    let error = match receive_stdin() {
        Ok(stdin) => Command::new(words.next().unwrap_or_default()).args(words).stdin(stdin).exec(),
        Err(error) => error,
    };
    shim.write_all(&error.raw_os_error().unwrap_or(Errno::IO.raw_os_error()).to_ne_bytes())?;
    Err(error)
}

/// What the command shares with the caller.
pub(super) struct Terminal {
    stdin: OwnedFd,
    /// The process group of the caller, unless it is outside this PID namespace.
    caller: Option<Pid>,
    /// The controlling terminal, if there is one.
    device: Option<File>,
    /// A socket to the gate. It never blocks, because the gate may be paused.
    gate: UnixStream,
    /// The other end of that socket.
    gate_end: OwnedFd,
}

impl Terminal {
    /// Starts the gate for the command that the arguments of this process name.
    pub(super) fn start(&self, launch: &Launch) -> io::Result<Child> {
        let mut command = Command::new(own_program()?);
        command.arg(GATE_ARGUMENT).args(env::args_os().skip(2)).envs(&launch.environment);
        let child = command.stdin(self.gate_end.try_clone()?).process_group(0).spawn()?;
        if self.stdin.is_terminal() && io::stdout().is_terminal() {
            self.hand_over(self.caller, Some(Pid::from_child(&child)));
        }
        Ok(child)
    }

    /// Lets the gate execute the command.
    pub(super) fn open_gate(&self) {
        if send_stdin(&self.gate, &self.stdin).is_err() {
            // The gate then reports an error and exits.
            let _ = self.gate.shutdown(Shutdown::Write);
        }
    }

    /// Returns why a gate that has exited could not execute the command, if it could not.
    pub(super) fn start_error(&self) -> Option<io::Error> {
        let mut number = [0; 4];
        (&self.gate).read_exact(&mut number).ok()?;
        Some(io::Error::from_raw_os_error(i32::from_ne_bytes(number)))
    }

    /// Resumes a command that the terminal has stopped, once it can be in the foreground.
    pub(super) fn resume(&self, group: Pid) {
        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let status = waitid(WaitId::Pid(group), options).ok().flatten();
        let signal = status.and_then(|status| status.stopping_signal());
        if signal.is_some_and(|signal| signal != Signal::STOP.as_raw()) {
            self.hand_over(self.caller, Some(group));
            if self.foreground() == Some(group) {
                // The command may have just been killed.
                let _ = kill_process_group(group, Signal::CONT);
            }
        }
    }

    /// Gives the terminal back. Returns the caller's process group if the command had the terminal.
    pub(super) fn release(&self, group: Pid) -> Option<Pid> {
        let was_lent = self.foreground() == Some(group);
        self.hand_over(Some(group), self.caller);
        self.caller.filter(|_| was_lent)
    }

    fn foreground(&self) -> Option<Pid> {
        tcgetpgrp(self.device.as_ref()?).ok()
    }

    /// Moves the terminal from one process group to another. A process outside the foreground group
    /// would be stopped for that, so the shim joins the group for a moment.
    fn hand_over(&self, from: Option<Pid>, to: Option<Pid>) {
        let Some((from, to)) = from.zip(to) else { return };
        if let Some(device) = self.device.as_ref().filter(|_| self.foreground() == Some(from))
            && setpgid(None, Some(from)).is_ok()
        {
            // Fails if the other group has ended. The user's shell then takes the terminal.
            let _ = tcsetpgrp(device, to);
            // A process can always lead a group of its own.
            let _ = setpgid(None, None);
        }
    }
}
