//! `ensemble up --detach`: starts the supervisor in the background.

use std::fs::{self, OpenOptions};
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use chassis::clock::Stopwatch;
use chassis::platform;
use tokio::process::Command;
use tokio::time::sleep;

use super::Arguments;
use crate::cluster::startup::{POLL_INTERVAL, wait_until_healthy};
use crate::commands::scale;
use crate::compose::sizes::Sizes;
use crate::context::Context;
use crate::supervisor::directory::StateDirectory;
use crate::supervisor::output::LogFile;
use crate::supervisor::summary::summary;
use crate::supervisor::{SUPERVISOR_NAME, control};
use crate::terminal::wrap::print_line;

/// Runs this command again in the background and waits until all services are healthy. If this
/// takes too long, the services continue to run.
pub(crate) async fn run(
    arguments: &Arguments,
    context: &Context,
    directory: &StateDirectory,
    interrupted: &Sizes,
) -> Result<ExitCode> {
    let started = Stopwatch::start();
    let log = directory.log(SUPERVISOR_NAME);
    drop(LogFile::open(log.clone())?);
    let output = OpenOptions::new()
        .append(true)
        .open(&log)
        .with_context(|| format!("cannot open {}", log.display()))?;
    let log_offset = output.metadata()?.len();
    let mut command = Command::new(std::env::current_exe()?);
    platform::detach_from_terminal(command.as_std_mut());
    let mut child = command
        .arg("--background")
        .args(std::env::args_os().skip(1))
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output)
        .spawn()
        .context("cannot start the supervisor")?;
    let mut state = async || {
        if let Some(status) = child.try_wait()? {
            // On a full disk, the supervisor could not log why it exited.
            directory.check_writable()?;
            let log = fs::read(&log).unwrap_or_default();
            let printed = log.get(usize::try_from(log_offset)?..).unwrap_or_default();
            bail!(reason(&String::from_utf8_lossy(printed)).unwrap_or_else(|| status.to_string()));
        }
        // Another `ensemble up` may have been faster.
        let state = control::state(directory).await?.filter(|state| Some(state.pid) == child.id());
        let is_late = started.elapsed() >= Duration::from_secs(arguments.timeout);
        ensure!(state.is_some() || !is_late, "the supervisor did not start; see {}", log.display());
        Ok(state)
    };
    while state().await?.is_none() {
        sleep(POLL_INTERVAL).await;
    }
    scale::resume(interrupted, arguments.timeout, context).await?;
    let state = wait_until_healthy(arguments.timeout, state).await?;
    let text = context.palette.apply(summary(&state, started.elapsed(), directory));
    let hint = directory.address_commands("stop it with `ensemble down`");
    print_line(format!("{text}\n{hint}"))?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the error that the supervisor printed.
fn reason(printed: &str) -> Option<String> {
    let line = printed.lines().rev().find_map(|line| line.strip_prefix("ensemble: "))?;
    Some(line.to_owned())
}
