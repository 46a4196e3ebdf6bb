//! Processes whose resources are measured.

use std::ffi::OsStr;
use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use chassis::client::health;
use rustix::process::{Pid, Signal, kill_process};

use crate::process::{self, free_address};

/// A process starts within this time, even on a busy machine.
pub const START_DEADLINE: Duration = Duration::from_secs(10);
/// The deadline of one health check.
const CHECK_DEADLINE: Duration = Duration::from_secs(1);
/// The time between two checks of a condition that is not measured itself.
pub const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How many lines of a log an error shows.
const LOG_LINES: usize = 10;

/// How a process fails.
#[derive(Clone, Copy, Debug)]
pub enum Failure {
    /// The kernel closes its connections, so its peers know at once.
    Killed,
    /// It is silent like a dead machine, so only a timeout shows that it is gone.
    Paused,
}

impl Failure {
    /// Both kinds, with their names.
    pub const ALL: [(&str, Self); 2] = [("killed", Self::Killed), ("paused", Self::Paused)];
}

/// A command without variables. The kernel kills its process if the benchmark dies, even a paused
/// one.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("setpriv");
    command.env_clear().args(["--pdeathsig", "KILL", "--"]).arg(program);
    command
}

/// A running process. It is killed when this is dropped.
#[derive(Debug)]
pub struct Process {
    name: String,
    started: Instant,
    process: process::Process,
}

impl Process {
    /// Starts a program.
    pub fn start(name: impl Into<String>, command: Command) -> anyhow::Result<Self> {
        let program = command.get_program().to_owned();
        let started = Instant::now();
        let process = process::Process::run(command);
        let process = process.with_context(|| format!("starting {}", program.display()))?;
        Ok(Self { name: name.into(), started, process })
    }

    /// Its name in errors and notes.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its process id.
    pub fn pid(&self) -> u32 {
        self.process.child.id()
    }

    /// Fails if the process has exited.
    pub fn ensure_running(&mut self) -> anyhow::Result<()> {
        if let Some(status) = self.process.child.try_wait()? {
            bail!("{} ended with {status}; its last lines:\n{}", self.name, self.last_lines());
        }
        Ok(())
    }

    /// Fails if the process has exited, or has been starting for too long.
    pub fn ensure_starting(&mut self) -> anyhow::Result<()> {
        self.ensure_running()?;
        if self.started.elapsed() >= START_DEADLINE {
            let lines = self.last_lines();
            bail!(
                "{} does not serve after {START_DEADLINE:?}; its last lines:\n{lines}",
                self.name
            );
        }
        Ok(())
    }

    /// Everything that the process has written so far.
    pub fn log(&self) -> String {
        self.process.log()
    }

    fn last_lines(&self) -> String {
        let text = self.log();
        let lines: Vec<_> = text.lines().collect();
        lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")
    }

    /// Checks the health of the process until it serves. Returns the time since its start.
    pub async fn serving(
        &mut self,
        address: SocketAddr,
        interval: Duration,
    ) -> anyhow::Result<Duration> {
        loop {
            let status = health::check(address, None, "", CHECK_DEADLINE).await;
            if matches!(status, Ok(health::Status::Serving)) {
                return Ok(self.started.elapsed());
            }
            self.ensure_starting()?;
            match interval {
                // The shortest sleep is a millisecond.
                Duration::ZERO => tokio::task::yield_now().await,
                interval => tokio::time::sleep(interval).await,
            }
        }
    }

    /// Waits until the process accepts connections.
    pub async fn listening(&mut self, address: SocketAddr) -> anyhow::Result<()> {
        while tokio::net::TcpStream::connect(address).await.is_err() {
            self.ensure_starting()?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Kills or pauses the process, without waiting.
    pub fn fail(&self, failure: Failure) -> anyhow::Result<()> {
        let signal = match failure {
            Failure::Killed => Signal::KILL,
            Failure::Paused => Signal::STOP,
        };
        kill_process(Pid::from_child(&self.process.child), signal).context("sending a signal")
    }

    /// Kills the process and waits until its ports and files are free.
    pub fn kill_and_wait(&mut self) {
        // The process may have exited already.
        let _ = self.process.child.kill();
        let _ = self.process.child.wait();
    }
}

/// Addresses on loopback with free ports.
pub fn free_addresses<const N: usize>() -> [SocketAddr; N] {
    std::array::from_fn(|_| free_address().parse().expect("an address"))
}

/// The same for a number that is not a constant.
pub fn free_address_list(count: usize) -> Vec<SocketAddr> {
    (0..count).flat_map(|_| free_addresses::<1>()).collect()
}
