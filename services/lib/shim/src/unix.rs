//! The shim on Linux and macOS. It runs commands one at a time, each in its own process group. Its
//! standard input is a socket for requests and results.

#[cfg(target_os = "linux")]
mod alarm;
mod group;
#[cfg(target_os = "linux")]
mod hiding;
mod terminal;
mod watchdog;

use std::io::{self, BufRead as _, BufReader, ErrorKind, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::PathBuf;
use std::process::{Child, ExitCode, ExitStatus};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use std::{env, fs, thread};

use rustix::buffer::spare_capacity;
use rustix::io::{Errno, FdFlags, fcntl_setfd};
use rustix::process::{
    Pid, Resource, Rlimit, Signal, WaitId, WaitIdOptions, WaitOptions, getpid, getrlimit,
    kill_process, kill_process_group, setrlimit, setsid, test_kill_process_group, waitid, waitpgid,
};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf, pipe};
use tokio::signal::unix::{SignalKind, signal};

pub use self::group::{ProcessGroup, RUNS_SCRIPTS, kill_descendants, read_available};
use self::terminal::Terminal;
pub use self::terminal::TerminalShim;
pub(crate) use self::terminal::run_if_terminal_shim;
use self::watchdog::Watchdog;
use super::{
    CHECK_INTERVAL, Cause, CommandExit, Event, Launch, Output, PIPE_BYTES, ShimRequest, json_line,
};

/// The variables that commands inherit.
pub const INHERITED: &[&str] =
    &["HOME", "LANG", "LC_ALL", "LOGNAME", "PATH", "TMPDIR", "TZ", "USER"];
/// Whether [`Launch::memory`] and [`Launch::processes`] are enforced. On macOS, a memory limit
/// applies to the address space, and every process reserves gigabytes of that.
pub const HAS_LIMITS: bool = cfg!(target_os = "linux");
/// Whether a shim that is paused still kills its command when the lease ends.
pub const HAS_ALARM: bool = cfg!(target_os = "linux");

/// The shims of this process. Locked while one starts, so that it is not taken for an orphan.
static SHIMS: Mutex<Vec<Pid>> = Mutex::new(Vec::new());

/// A shim, as its parent uses it.
#[derive(Debug)]
pub struct Shim {
    child: Child,
    requests: OwnedWriteHalf,
    results: tokio::io::Lines<tokio::io::BufReader<OwnedReadHalf>>,
    /// The standard output and error.
    pipes: [pipe::Receiver; 2],
}

impl Shim {
    /// Whether a shim can run another command after the first.
    pub const IS_REUSABLE: bool = true;

    /// Starts a shim.
    pub fn start() -> io::Result<Self> {
        keep_exit_codes()?;
        let (parent_end, shim_end) = UnixStream::pair()?;
        parent_end.set_nonblocking(true)?;
        let (results, requests) = tokio::net::UnixStream::from_std(parent_end)?.into_split();
        let (output, output_end) = io::pipe()?;
        let (error, error_end) = io::pipe()?;
        let receiver = pipe::Receiver::from_owned_fd;
        let pipes = [receiver(output.into())?, receiver(error.into())?];
        let mut command = super::command(own_program()?);
        // Otherwise mimalloc maps a gigabyte at once, which counts towards the limit of memory.
        command.env("MIMALLOC_ARENA_EAGER_COMMIT", "0");
        command.stdin(OwnedFd::from(shim_end)).stdout(output_end).stderr(error_end);
        let mut shims = SHIMS.lock().expect("not poisoned");
        let child = command.spawn()?;
        shims.push(Pid::from_child(&child));
        Ok(Self { child, requests, results: tokio::io::BufReader::new(results).lines(), pipes })
    }

    /// Sends a request. An error means that the shim has died.
    pub async fn send(&mut self, request: &ShimRequest) -> io::Result<()> {
        self.requests.write_all(&json_line(request)?).await
    }

    /// Waits until the command exits, or writes output if `wants_output`. It is cancel safe. An
    /// error means that the shim has died.
    pub async fn next(&mut self, wants_output: bool) -> io::Result<Event> {
        loop {
            let is_error = tokio::select! {
                line = self.results.next_line() => return Event::from_result(line?),
                _ = self.pipes[0].readable(), if wants_output => false,
                _ = self.pipes[1].readable(), if wants_output => true,
            };
            match self.pipes[usize::from(is_error)].try_io(|| self.read(is_error)) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => (),
                read => return read.map(Event::Output),
            }
        }
    }

    /// Returns the next chunk of the output that is still buffered after the command has exited.
    pub async fn remaining_output(&mut self) -> Option<Output> {
        // Reads the pipes directly, because the runtime may not have detected the last output yet.
        self.read(false).or_else(|_| self.read(true)).ok()
    }

    fn read(&self, is_error: bool) -> io::Result<Output> {
        let mut data = Vec::with_capacity(PIPE_BYTES);
        if rustix::io::read(&self.pipes[usize::from(is_error)], spare_capacity(&mut data))? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        data.shrink_to_fit();
        Ok(Output { data, is_error })
    }

    /// Kills a shim that has failed, and the processes that it has left behind.
    pub async fn kill(mut self) {
        let killing = tokio::task::spawn_blocking(move || {
            let mut shims = SHIMS.lock().expect("not poisoned");
            shims.retain(|&pid| pid != Pid::from_child(&self.child));
            // It may have exited already.
            let _ = self.child.kill();
            let _ = self.child.wait();
            // Fails without /proc, where this process adopts nothing.
            let _ = kill_orphans(&shims);
        });
        killing.await.expect("it does not panic");
    }
}

/// Installs a permanent handler for SIGCHLD. If the signal is ignored, which children inherit, the
/// kernel discards exit codes.
fn keep_exit_codes() -> io::Result<()> {
    signal(SignalKind::child()).map(drop)
}

fn own_program() -> io::Result<PathBuf> {
    let program = env::current_exe()?;
    // An upgrade may have replaced the file. Linux can still run the old one.
    Ok(if program.exists() { program } else { "/proc/self/exe".into() })
}

/// Lets all commands inherit a file, so that its lock lasts until the last of them has ended.
pub fn share_lock(file: &fs::File) -> io::Result<()> {
    Ok(fcntl_setfd(file, FdFlags::empty())?)
}

/// Milliseconds on a clock that never goes back, keeps running while the machine sleeps, and is the
/// same for all processes.
pub fn clock_ms() -> u64 {
    chassis::platform::continuous_time().as_millis() as u64
}

/// Kills all children of this process that are not listed, and their descendants. Only Linux makes
/// a process the parent of the orphans among its descendants. Returns how many still ran.
fn kill_orphans(except: &[Pid]) -> io::Result<usize> {
    let orphan_pid = |stat: &str| {
        // The name of a program may contain anything, but no field after it contains a parenthesis.
        let fields: Vec<_> = stat.rsplit_once(')')?.1.split_ascii_whitespace().collect();
        let pid = Pid::from_raw(stat.split(' ').next()?.parse().ok()?)?;
        let parent: i32 = fields.get(1)?.parse().ok()?;
        (parent == getpid().as_raw_pid() && !except.contains(&pid))
            .then_some((pid, fields[0] != "Z"))
    };
    let mut killed = 0;
    loop {
        let mut orphans = Vec::new();
        for process in fs::read_dir("/proc")? {
            let stat = fs::read_to_string(process?.path().join("stat"));
            orphans.extend(stat.ok().and_then(|stat| orphan_pid(&stat)));
        }
        if orphans.is_empty() {
            return Ok(killed);
        }
        for (orphan, is_running) in orphans {
            killed += usize::from(is_running);
            // It may be gone already. Its children become orphans in turn.
            let _ = kill_process(orphan, Signal::KILL);
            let _ = rustix::process::waitpid(Some(orphan), WaitOptions::empty());
        }
    }
}

/// Whether this process has adopted orphans. Linux gives them to the main thread, which must be the
/// caller. The children that other threads have started do not count.
fn has_orphans() -> bool {
    #[cfg(target_os = "linux")]
    {
        use nix::sys::wait::{WaitPidFlag, waitpid};
        let flags = WaitPidFlag::WNOHANG | WaitPidFlag::__WNOTHREAD;
        waitpid(None, Some(flags)) != Err(nix::Error::ECHILD)
    }
    #[cfg(not(target_os = "linux"))]
    false
}

/// Makes this process the parent of the orphans among its descendants, so that it can kill them.
pub fn adopt_orphans() {
    #[cfg(target_os = "linux")]
    // Fails only before Linux 3.4.
    let _ = rustix::process::set_child_subreaper(Some(getpid()));
}

/// The `main` of a shim.
pub(crate) fn run() -> ExitCode {
    // Signals of the terminal are for the parent alone.
    match setsid().map_err(io::Error::from).and_then(|_| serve(Current::default())) {
        Ok(()) => ExitCode::SUCCESS,
        // Only the parent could read the reason, and it is gone or sees the socket close.
        Err(_) => ExitCode::FAILURE,
    }
}

fn serve(current: Current) -> io::Result<()> {
    adopt_orphans();
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let (commands, receiver) = sync_channel(1);
    let current = Arc::new(current);
    let requests = socket.try_clone()?;
    let controlled = current.clone();
    thread::Builder::new().spawn(move || controlled.control(requests, &commands))?;
    current.serve(socket, &receiver)
}

/// A command that was started, or could not be.
type Started = (Launch, io::Result<Child>);

/// The command that runs now, which one thread starts and stops and another one waits for.
#[derive(Default)]
struct Current {
    state: Mutex<State>,
    /// Used only while the state is locked, because the shim may then be in the command's group.
    terminal: Option<Terminal>,
    /// Missing before the first command, and on a machine without a shell.
    watchdog: Mutex<Option<Watchdog>>,
}

#[derive(Default)]
struct State {
    /// The process group of the command.
    group: Option<Pid>,
    lease_end: u64,
    /// When the command gets SIGTERM unless its lease is renewed.
    warn_at: Option<u64>,
    time_limit_end: Option<u64>,
    grace_ms: u64,
    stopped: Option<Cause>,
    /// When SIGKILL follows.
    kill_at: Option<u64>,
}

impl State {
    fn stop(&mut self, cause: Cause, grace_ms: u64) {
        let kill_at = clock_ms() + grace_ms;
        if self.stopped.is_none() {
            self.stopped = Some(cause);
            self.signal(Signal::TERM);
        }
        self.kill_at = Some(self.kill_at.map_or(kill_at, |earlier| earlier.min(kill_at)));
        self.check();
    }

    /// Enforces the lease, the time limit and the grace period.
    fn check(&mut self) {
        if self.lease_end == 0 {
            // No command runs.
            return;
        }
        let now = clock_ms();
        if self.lease_end <= now && self.stopped != Some(Cause::Lease) {
            // Another worker may get the task soon, so there is no grace period.
            self.stopped = Some(Cause::Lease);
            self.kill_at = Some(now);
        } else if self.warn_at.is_some_and(|at| at <= now) && self.stopped.is_none() {
            self.stop(Cause::Lease, self.lease_end - now);
        } else if self.time_limit_end.is_some_and(|end| end <= now) && self.stopped.is_none() {
            self.stop(Cause::TimeLimit, self.grace_ms);
        }
        if self.kill_at.is_some_and(|at| at <= now) {
            self.signal(Signal::KILL);
        }
    }

    /// The time until the next [`Self::check`], if a command runs.
    fn check_delay(&self) -> Option<Duration> {
        let left = Duration::from_millis(self.lease_end.saturating_sub(clock_ms()).max(1));
        let is_killed = self.stopped == Some(Cause::Lease) && self.lease_end <= clock_ms();
        let delay = if is_killed { CHECK_INTERVAL } else { left.min(CHECK_INTERVAL) };
        (self.lease_end > 0).then_some(delay)
    }

    /// Sets the end of the lease. With `warns`, the grace period is its last part, at most a fifth.
    fn set_lease(&mut self, end: u64, warns: bool) {
        let grace_ms = self.grace_ms.min(end.saturating_sub(clock_ms()) / 5);
        self.lease_end = end;
        self.warn_at = warns.then_some(end - grace_ms);
    }

    fn signal(&self, signal: Signal) {
        if let Some(group) = self.group {
            // The command may have just ended.
            let _ = kill_process_group(group, signal);
        }
    }
}

impl Current {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("not poisoned")
    }

    fn watchdog(&self) -> MutexGuard<'_, Option<Watchdog>> {
        self.watchdog.lock().expect("not poisoned")
    }

    /// Prepares the watchdog for a command, and replaces it if it has died.
    fn armed_watchdog(&self) -> MutexGuard<'_, Option<Watchdog>> {
        let start = || Watchdog::start(self.terminal.is_none().then(getpid)).ok()?.arm();
        let mut watchdog = self.watchdog();
        *watchdog = watchdog.take().and_then(Watchdog::arm).or_else(start);
        watchdog
    }

    /// Executes requests until the parent closes the socket, and then stops the command.
    fn control(&self, requests: UnixStream, commands: &SyncSender<Started>) {
        let mut requests = BufReader::new(requests);
        let mut line = Vec::new();
        let mut read_timeout = None;
        // Fails only beyond the limit of pending signals. The shim then works unless it is paused.
        #[cfg(target_os = "linux")]
        let mut alarm = alarm::Alarm::new();
        loop {
            // Unlike `read_until`, `fill_buf` returns when this process is resumed.
            let filled = requests.fill_buf().map(drop);
            match filled.and_then(|()| requests.read_until(b'\n', &mut line)) {
                Ok(1..) => match serde_json::from_slice(&line) {
                    Ok(request) => {
                        line.clear();
                        #[cfg(target_os = "linux")]
                        if let ShimRequest::Run(Launch { lease_end, .. })
                        | ShimRequest::Renew(lease_end) = request
                            && let Ok(alarm) = &mut alarm
                        {
                            // 0 would turn the alarm off.
                            alarm.set(lease_end.max(1));
                        }
                        self.execute(request, commands);
                    }
                    Err(_) => break,
                },
                // `line` keeps the part that has been read.
                Err(error) if error.kind() == ErrorKind::WouldBlock => (),
                Err(error) if error.kind() == ErrorKind::Interrupted => (),
                Ok(0) | Err(_) => break,
            }
            let mut state = self.state();
            state.check();
            if let (Some(terminal), Some(group)) = (&self.terminal, state.group) {
                terminal.resume(group);
            }
            let timeout = state.check_delay();
            if timeout != read_timeout {
                read_timeout = timeout;
                // Fails on macOS if the parent has closed the socket.
                if requests.get_ref().set_read_timeout(timeout).is_err() {
                    break;
                }
            }
        }
        self.state().stop(Cause::Lease, 0);
    }

    fn execute(&self, request: ShimRequest, commands: &SyncSender<Started>) {
        match request {
            ShimRequest::Run(mut launch) => {
                let time_limit_end = launch.time_limit_ms.map(|limit| clock_ms() + limit);
                let mut state = self.state();
                let mut watchdog = self.armed_watchdog();
                launch.environment.extend(watchdog.as_ref().map(Watchdog::marker));
                // The parent may have been paused since it checked the lease.
                let stopped = (launch.lease_end <= clock_ms()).then_some(Cause::Lease);
                let child = match (stopped, &self.terminal) {
                    (Some(_), _) => Err(ErrorKind::TimedOut.into()),
                    (None, Some(terminal)) => terminal.start(&launch),
                    (None, None) => start(&launch),
                };
                let group = child.as_ref().ok().map(Pid::from_child);
                watchdog.take_if(|watchdog| watchdog.watch(group).is_err());
                drop(watchdog);
                let Launch { lease_end, grace_ms, .. } = launch;
                if let Some(terminal) = self.terminal.as_ref().filter(|_| clock_ms() < lease_end) {
                    terminal.open_gate();
                }
                *state = State { group, grace_ms, time_limit_end, stopped, ..State::default() };
                state.set_lease(lease_end, self.terminal.is_none());
                drop(state);
                // The other thread receives until this one ends.
                let _ = commands.send((launch, child));
            }
            ShimRequest::Renew(lease_end) => {
                let mut state = self.state();
                // The lease may have expired while this process was paused.
                state.check();
                if state.lease_end > 0 && state.stopped != Some(Cause::Lease) {
                    // 0 means that no command runs, so an expired lease is stored as 1.
                    state.set_lease(lease_end.max(1), self.terminal.is_none());
                }
            }
            ShimRequest::Stop => {
                let mut state = self.state();
                let grace_ms = state.grace_ms;
                state.stop(Cause::StopRequest, grace_ms);
            }
            ShimRequest::Interrupt => self.state().signal(Signal::INT),
        }
    }

    /// Waits for one command after the other.
    fn serve(&self, mut results: UnixStream, commands: &Receiver<Started>) -> io::Result<()> {
        for (launch, child) in commands {
            let mut finished = child.and_then(|child| self.finish(child));
            let State { stopped, .. } = std::mem::take(&mut *self.state());
            if let Some(terminal) = &self.terminal {
                finished = terminal.start_error().map_or(finished, Err);
                // The caller kills this process next, and would be left with a zombie.
                *self.watchdog() = None;
            }
            let killed = finished.as_ref().map_or(0, |(_, killed)| *killed);
            let exit = launch.exit(finished.map(|(status, _)| exit_code(status)), stopped);
            results.write_all(&json_line(&CommandExit { killed, ..exit })?)?;
        }
        Ok(())
    }

    /// Waits until no process of a command is left. Also returns [`CommandExit::killed`].
    fn finish(&self, mut child: Child) -> io::Result<(ExitStatus, usize)> {
        let group = Pid::from_child(&child);
        // The command remains a zombie until `wait`, so its group is certainly still its own.
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        while matches!(waitid(WaitId::Pid(group), options), Err(Errno::INTR)) {}
        let state = self.state();
        let lender = self.terminal.as_ref().and_then(|terminal| terminal.release(group));
        // After SIGTERM the rest of the group has the same grace period as the command.
        if self.terminal.is_some() && state.stopped.is_none() {
            let _ = kill_process_group(group, Signal::KILL);
        }
        drop(state);
        let status = child.wait()?;
        // Ctrl-C has reached only the command, but a script that has started it must stop too.
        if let Some(lender) = lender.filter(|_| status.signal() == Some(Signal::INT.as_raw())) {
            let _ = kill_process_group(lender, Signal::INT);
        }
        wait_for_group(group);
        self.state().group = None;
        let mut watchdog = self.watchdog();
        watchdog.take_if(|watchdog| watchdog.watch(None).is_err());
        if !has_orphans() {
            return Ok((status, 0));
        }
        Ok((status, kill_orphans(watchdog.as_ref().map(Watchdog::pid).as_slice())?))
    }
}

/// Waits until a process group is empty. It polls, because a process that leaves the group does not
/// end a blocking wait.
fn wait_for_group(group: Pid) {
    let mut delay = Duration::from_millis(1);
    loop {
        match waitpgid(group, WaitOptions::NOHANG) {
            Ok(Some(_)) | Err(Errno::INTR) => continue,
            // Only Linux lets a process adopt orphans and wait for them.
            Err(_) if cfg!(target_os = "linux") || test_kill_process_group(group).is_err() => {
                return;
            }
            Ok(None) | Err(_) => thread::park_timeout(delay),
        }
        delay = CHECK_INTERVAL.min(2 * delay);
    }
}

fn start(launch: &Launch) -> io::Result<Child> {
    for (resource, limit) in [(Resource::Data, launch.memory), (Resource::Nproc, launch.processes)]
    {
        let Some(limit) = limit else { continue };
        // The command inherits the limit of this process, and cannot raise it.
        let limit = Some(limit.min(getrlimit(resource).maximum.unwrap_or(u64::MAX)));
        setrlimit(resource, Rlimit { current: limit, maximum: limit })?;
    }
    #[cfg(target_os = "linux")]
    launch.hidden.as_deref().map_or(Ok(()), hiding::hide).map_err(io::Error::other)?;
    launch.spawn(|command, arguments| command.args(arguments).process_group(0))
}

fn exit_code(status: ExitStatus) -> i32 {
    status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default())
}
