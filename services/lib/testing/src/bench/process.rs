//! Starts and waits for a benchmark's processes. Where a test would panic, these functions return
//! an error.

use std::ffi::OsStr;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use tokio::net::TcpStream;

use crate::health;
use crate::process::{Process, Signal, free_port};
use crate::wait::retry;

/// The usual pause between two checks of a condition.
pub const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Long enough for the slowest wait, in which a new node copies a large store.
const POLL_DEADLINE: Duration = Duration::from_secs(300);
const HEALTH_CHECK_DEADLINE: Duration = Duration::from_secs(1);
/// How many log lines an error shows.
const LOG_LINES: usize = 10;

/// The two ways to fail a process. When it is killed, the kernel closes its connections and its
/// peers notice at once. When it is paused, it is as silent as a dead machine, and only a timeout
/// reveals that it is gone.
pub const FAILURES: [(&str, Signal); 2] = [("killed", Signal::KILL), ("paused", Signal::STOP)];

/// Returns a command with an empty environment, whose process the kernel kills if the benchmark
/// dies. Unlike [`crate::process::command`], this also covers baselines and paused processes.
pub fn guarded_command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("setpriv");
    command.env_clear().args(["--pdeathsig", "KILL", "--"]).arg(program);
    command
}

/// Runs a command that must succeed, and returns its standard output.
pub fn output(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output().with_context(|| format!("cannot start {command:?}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?} failed: {}", errors.trim());
    Ok(String::from_utf8(output.stdout)?)
}

/// Fails with the end of the process's log if it has exited.
pub fn ensure_running(process: &Process) -> anyhow::Result<()> {
    if process.has_exited() {
        bail!("a process exited unexpectedly:\n{}", log_tail(process));
    }
    Ok(())
}

fn log_tail(process: &Process) -> String {
    let log = process.log();
    let lines: Vec<_> = log.lines().collect();
    format!("--- {}\n{}\n", process.name, lines[lines.len().saturating_sub(LOG_LINES)..].join("\n"))
}

/// Repeats `attempt` until it succeeds, and gives up as soon as one of the processes exits.
pub async fn poll<'a, T>(
    processes: impl IntoIterator<Item = &'a Process> + Copy,
    interval: Duration,
    mut attempt: impl AsyncFnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    // An error in the outer result is retried, and one in the inner result is final.
    let attempt = async || match processes.into_iter().try_for_each(ensure_running) {
        Ok(()) => attempt().await.map(Ok),
        Err(exited) => Ok(Err(exited)),
    };
    retry(POLL_DEADLINE, interval, attempt).await.with_context(|| {
        let logs: String = processes.into_iter().map(log_tail).collect();
        format!("{logs}timed out after {POLL_DEADLINE:?}")
    })?
}

/// Waits until the process's health check reports that it is serving.
pub async fn until_serving(
    process: &Process,
    address: &str,
    interval: Duration,
) -> anyhow::Result<()> {
    let address: SocketAddr = address.parse()?;
    let check = async || {
        let status = health::check(address, None, "", HEALTH_CHECK_DEADLINE).await;
        ensure!(matches!(status, Ok(health::Status::Serving)), "{address} is not serving");
        Ok(())
    };
    poll([process], interval, check).await
}

/// Waits until the process accepts connections.
pub async fn until_listening(process: &Process, address: &str) -> anyhow::Result<()> {
    poll([process], POLL_INTERVAL, async || Ok(TcpStream::connect(address).await?)).await.map(drop)
}

/// Returns loopback addresses with free ports.
pub fn free_addresses<const N: usize>() -> [SocketAddr; N] {
    std::array::from_fn(|_| ([127, 0, 0, 1], free_port()).into())
}
