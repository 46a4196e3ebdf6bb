//! `ensemble down`: stops the running topology.

use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use chassis::platform::{Signal, send_signal};
use tokio::time::{Instant, sleep};

use super::Context;
use crate::supervisor::control::{self, Request};
use crate::terminal::time::short;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Stop all services, and wait until they have stopped
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble down
  ensemble down --timeout 60")]
pub(crate) struct Arguments {
    /// How many seconds to wait
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    timeout: u64,
}

pub(crate) async fn run(arguments: &Arguments, context: &Context) -> Result<ExitCode> {
    let directory = context.directory()?;
    let mut out = io::stdout();
    // Only a running process holds the lock.
    let Some(pid) = directory.holder()? else {
        if let Some(elsewhere) = context.running_elsewhere() {
            bail!("nothing is running here; {elsewhere}");
        }
        writeln!(out, "nothing is running here")?;
        return Ok(ExitCode::SUCCESS);
    };
    let started = Instant::now();
    // A service that `ensemble fault freeze` has paused could not shut down.
    let services = directory.running().ok().flatten().into_iter().flat_map(|state| state.services);
    services
        .filter_map(|service| service.pid)
        .for_each(|pid| _ = send_signal(pid, Signal::Continue));
    if control::send(&directory, &Request::Down).await.is_err() {
        // The supervisor is still starting, is another version, or has just exited.
        if let Err(error) = send_signal(pid, Signal::Terminate)
            && error.kind() == io::ErrorKind::PermissionDenied
        {
            bail!(
                "another user has started the topology (process {pid}), and only they can stop it"
            );
        }
    }
    while directory.holder()? == Some(pid) {
        if started.elapsed() >= Duration::from_secs(arguments.timeout) {
            bail!(
                "process {pid} has not stopped after {} s; kill it, and its services end too",
                arguments.timeout
            );
        }
        sleep(POLL_INTERVAL).await;
    }
    writeln!(out, "stopped after {}", short(started.elapsed()))?;
    Ok(ExitCode::SUCCESS)
}
