//! Starts real processes on free ports, and kills them when the test or benchmark ends.

use std::ffi::OsStr;
use std::fs::File;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Once;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::Duration;

use rustix::fs::Mode;
pub use rustix::process::Signal;
use rustix::process::{Pid, WaitId, WaitIdOptions, kill_process, umask, waitid};
use tokio::signal::unix::{SignalKind, signal};

use crate::wait::{POLL_INTERVAL, eventually, retry};

/// Returns a free port that no earlier call has returned. The ports lie below the ephemeral range,
/// and below the ports that `ensemble up` picks for extra nodes and for systems that have to move.
pub fn free_port() -> u16 {
    const FIRST: u32 = 10_000;
    const COUNT: u32 = 10_000;
    static NEXT: AtomicU32 = AtomicU32::new(0);
    // Test binaries that run at the same time start at different ports.
    let start = std::process::id() * 61;
    let next_port = |_| (FIRST + (start + NEXT.fetch_add(1, Ordering::Relaxed)) % COUNT) as u16;
    (0..COUNT).map(next_port).find(|&port| is_free(port)).expect("every test port is in use")
}

/// Returns a loopback address with a [free port](free_port).
pub fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}

/// Returns the port of a `host:port` address.
pub fn port_of(address: &str) -> String {
    address.rsplit_once(':').expect("an address has a port").1.to_owned()
}

/// Whether a server could listen on this loopback port. The probe avoids listening itself, because
/// a process that another test is starting would inherit the socket and hold the port for a while.
pub fn is_free(port: u16) -> bool {
    let address = ([127, 0, 0, 1], port).into();
    match chassis::platform::reserve_port(address) {
        Err(error) if error.kind() == ErrorKind::Unsupported => TcpListener::bind(address).is_ok(),
        reserved => reserved.is_ok(),
    }
}

/// Returns a command whose process starts in the same state however the tests were started: with
/// no environment variables, no ignored signals, and the usual umask.
pub fn isolated(program: impl AsRef<OsStr>) -> Command {
    static RESET: Once = Once::new();
    RESET.call_once(|| {
        umask(Mode::from(0o022));
        // The caller may be inside a runtime, where it cannot drop another one.
        thread::spawn(stop_passing_on_ignored_signals).join().expect("the handlers are installed");
    });
    let mut command = Command::new(program);
    command.env_clear();
    command
}

/// A child inherits ignored signals, and `nohup`, `&` and `$(…)` all ignore some. A signal with a
/// handler gets its default action back in a child, so each ignored signal gets a handler that does
/// nothing. Tokio never removes a handler.
fn stop_passing_on_ignored_signals() {
    use Signal as S;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
    let _entered = runtime.enter();
    for number in [S::HUP, S::INT, S::QUIT, S::TERM, S::TSTP, S::TTIN, S::TTOU].map(S::as_raw) {
        // A shell cannot trap a signal that was ignored when it started.
        let probe = format!("trap 'exit 1' {number}; kill -{number} $$");
        if Command::new("/bin/sh").args(["-c", &probe]).status().unwrap().success() {
            drop(signal(SignalKind::from_raw(number)).unwrap());
        }
    }
}

/// Returns an [`isolated`] command for one of our binaries. The process exits when its standard
/// input closes, so it does not outlive a test that is killed.
pub fn command(binary: impl AsRef<OsStr>) -> Command {
    let mut command = isolated(binary);
    command.env("ENSEMBLE_EXIT_WITH_PARENT", "on");
    command
}

/// A child process and its log. Dropping it kills the process and waits for it to exit.
#[derive(Debug)]
pub struct Process {
    /// The underlying child, for access to its standard streams.
    pub child: Child,
    /// Identifies the process in error messages and benchmark notes.
    pub(crate) name: String,
    log: Option<File>,
}

impl Process {
    /// Runs one of our binaries with exactly these environment variables.
    pub fn start(
        binary: &str,
        variables: impl IntoIterator<Item = (impl AsRef<OsStr>, impl AsRef<OsStr>)>,
    ) -> Self {
        Self::run(command(binary).envs(variables))
    }

    /// Runs a command with a pipe as its input, and captures its output in the log. The log is a
    /// file, so a benchmark spends no time reading it.
    pub fn run(command: &mut Command) -> Self {
        let log = tempfile::tempfile().unwrap();
        command.stdout(log.try_clone().unwrap()).stderr(log.try_clone().unwrap());
        let mut process = Self::spawn(command.stdin(Stdio::piped()));
        process.log = Some(log);
        process
    }

    /// Runs a command with the standard streams that the caller has set up. The log stays empty.
    pub fn spawn(command: &mut Command) -> Self {
        let program = Path::new(command.get_program());
        let name = program.file_name().unwrap_or_default().display().to_string();
        let child = command.spawn().unwrap_or_else(|error| panic!("cannot start {name}: {error}"));
        Self { child, name, log: None }
    }

    /// Returns the process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns everything that the process has written so far.
    pub fn log(&self) -> String {
        let Some(log) = &self.log else { return String::new() };
        let mut text = vec![0; log.metadata().map_or(0, |file| file.len() as usize)];
        // An unreadable log must not hide the error that it was meant to explain.
        let length = log.read_at(&mut text, 0).unwrap_or(0);
        String::from_utf8_lossy(&text[..length]).into_owned()
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Whether the process has exited. Its exit status remains available.
    pub fn has_exited(&self) -> bool {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        !matches!(waitid(WaitId::Pid(Pid::from_child(&self.child)), options), Ok(None))
    }

    /// Waits for the process to exit.
    pub async fn wait_for_exit(&mut self, timeout: Duration) -> ExitStatus {
        let exited =
            retry(timeout, POLL_INTERVAL, async || self.child.try_wait().unwrap().ok_or(()));
        exited.await.unwrap_or_else(|()| panic!("{} did not exit:\n{}", self.name, self.log()))
    }

    /// Waits for the process to exit with an error, and returns its log.
    pub async fn expect_failure(mut self, timeout: Duration) -> String {
        let status = self.wait_for_exit(timeout).await;
        assert!(!status.success(), "{status}:\n{}", self.log());
        self.log()
    }

    /// Blocks until the process exits, and returns its exit code, or `None` if a signal killed it.
    pub fn exit_code(&mut self) -> Option<i32> {
        eventually(&format!("{} exits", self.name), || self.child.try_wait().unwrap()).code()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // This fails if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
