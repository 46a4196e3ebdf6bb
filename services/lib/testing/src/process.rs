//! Starts real processes for tests, and stops them with the test.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::net::TcpListener;
use std::os::unix::fs::FileExt as _;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

/// Returns an address with a free port below the ephemeral range.
pub fn free_address() -> String {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let base = (std::process::id() % 700) as u16 * 30;
    for _ in 0..22_000 {
        let port = 10_000 + (base + NEXT.fetch_add(1, Ordering::Relaxed)) % 22_000;
        if is_free(port) {
            return format!("127.0.0.1:{port}");
        }
    }
    panic!("no free port");
}

/// Whether a server can listen on a port of loopback. The probe does not listen itself, because a
/// process that another test starts at this moment would keep it open for a while.
pub fn is_free(port: u16) -> bool {
    let address = ([127, 0, 0, 1], port).into();
    match chassis::platform::reserve_port(address) {
        Err(error) if error.kind() == ErrorKind::Unsupported => TcpListener::bind(address).is_ok(),
        reserved => reserved.is_ok(),
    }
}

/// A process and its log. It is killed when this is dropped. Its standard input closes when this
/// program dies, and Ensemble's processes then exit by themselves.
#[derive(Debug)]
pub struct Process {
    /// The child process.
    pub child: Child,
    log: File,
}

impl Process {
    /// Starts a binary with these variables and no others.
    pub fn start(
        binary: &str,
        variables: impl IntoIterator<Item = (impl AsRef<OsStr>, impl AsRef<OsStr>)>,
    ) -> Self {
        let mut command = Command::new(binary);
        command.env_clear().env("ENSEMBLE_EXIT_WITH_PARENT", "on").envs(variables);
        Self::run(command).expect("the binary is built")
    }

    /// Runs a command. Its log goes to a file, so that nothing is read while it is measured.
    pub fn run(mut command: Command) -> io::Result<Self> {
        let log = tempfile::tempfile()?;
        command.stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log.try_clone()?);
        Ok(Self { child: command.spawn()?, log })
    }

    /// Everything that the process has written so far.
    pub fn log(&self) -> String {
        let mut text = vec![0; self.log.metadata().map_or(0, |file| file.len() as usize)];
        // A log that cannot be read must not hide the error that it would explain.
        let length = self.log.read_at(&mut text, 0).unwrap_or(0);
        String::from_utf8_lossy(&text[..length]).into_owned()
    }

    /// Waits until the process has exited.
    pub async fn wait_for_exit(&mut self, timeout: Duration) -> ExitStatus {
        let started = Instant::now();
        loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                return status;
            }
            assert!(started.elapsed() < timeout, "the process has not exited:\n{}", self.log());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits until the process has failed, and returns its log.
    pub async fn expect_failure(mut self, timeout: Duration) -> String {
        let status = self.wait_for_exit(timeout).await;
        assert!(!status.success(), "{status}:\n{}", self.log());
        self.log()
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // This fails if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
