//! Measures a system the way a user runs it: under `ensemble up`, with the console, tracing and
//! fault injection enabled.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tempfile::TempDir;

use super::figures::Section;
use super::load::Tally;
use super::process::{POLL_INTERVAL, guarded_command, output, poll};
use super::rounds::Rounds;
use crate::process::Process;

/// Returns the path of the `ensemble` that was built with this benchmark.
pub fn program() -> anyhow::Result<PathBuf> {
    let benchmark = std::env::current_exe()?;
    let program = benchmark.ancestors().nth(2).context("no target directory")?.join("ensemble");
    ensure!(program.exists(), "{} has not been built; run scripts/bench", program.display());
    Ok(program)
}

/// A system running in its own cluster. Dropping it stops the system and deletes its data.
#[derive(Debug)]
pub struct Up {
    /// The API token, for systems that require one.
    pub token: String,
    program: PathBuf,
    /// The output of `ensemble env`.
    variables: BTreeMap<String, String>,
    supervisor: Option<Process>,
    directory: TempDir,
}

impl Up {
    /// Runs `ensemble up` with these arguments and variables, and waits until it is healthy.
    pub async fn start(arguments: &[&str], variables: &[(&str, &str)]) -> anyhow::Result<Self> {
        // Unlike /tmp, this directory is always on a disk.
        let directory = tempfile::tempdir_in("/var/tmp")?;
        let mut up = Self {
            token: chassis::secret(),
            program: program()?,
            variables: BTreeMap::new(),
            supervisor: None,
            directory,
        };
        let mut command = up.command();
        command.arg("up").args(arguments).envs(variables.iter().copied());
        let supervisor = &*up.supervisor.insert(Process::run(&mut command));
        let is_healthy = async || {
            ensure!(supervisor.log().contains("are healthy"), "the services are not healthy");
            Ok(())
        };
        poll([supervisor], POLL_INTERVAL, is_healthy).await?;
        up.variables = serde_json::from_str(&output(up.command().args(["env", "--json"]))?)?;
        Ok(up)
    }

    fn command(&self) -> Command {
        self.beside(&self.program)
    }

    /// Returns a command that runs in the cluster's directory, with its variables.
    pub fn beside(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = guarded_command(program);
        command.envs(&self.variables);
        command.current_dir(&self.directory).env("ENSEMBLE_HOME", self.directory.path());
        command.env("TASKS_TOKEN", &self.token);
        command
    }

    /// Returns the address whose port is set by this Compose variable, such as `TEXT_PORT`.
    pub fn address(&self, variable: &str) -> SocketAddr {
        let name = format!("ENSEMBLE_{}_ADDRESS", variable.trim_end_matches("_PORT"));
        self.variables[&name].parse().expect("`ensemble env` prints addresses")
    }

    /// Returns the addresses for `PREFIX_1_PORT` through `PREFIX_COUNT_PORT`.
    pub fn nodes(&self, prefix: &str, count: usize) -> Vec<String> {
        (1..=count).map(|id| self.address(&format!("{prefix}_{id}_PORT")).to_string()).collect()
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        // If this fails, the services exit with their supervisor.
        let _ = self.command().arg("down").output();
    }
}

/// Compares a load's rate with default tracing to its rate without tracing. `load` runs for the
/// given time, and `what` describes it.
pub async fn measure(
    system: &str,
    what: &str,
    quick: bool,
    load: impl AsyncFn(&Up, Duration) -> anyhow::Result<Tally>,
) -> anyhow::Result<Vec<Section>> {
    // Single rounds often differ by a third, and the cost that we look for is below a tenth.
    let (count, round) = if quick { (2, 300) } else { (15, 1000) };
    let round = Duration::from_millis(round);
    let traced = Up::start(&[system], &[]).await?;
    let untraced = Up::start(&[system], &[("OTEL_TRACES_EXPORTER", "none")]).await?;
    let mut sides = [traced, untraced].map(|up| (up, Rounds::new([])));
    for (up, _) in &sides {
        load(up, round).await?;
    }
    for _ in 0..count {
        for (up, rounds) in &mut sides {
            rounds.run(load(up, round)).await?;
        }
    }
    let [(_, traced), (_, untraced)] = &sides;
    let mut section = Section::new("as `ensemble up` starts it", "the same without traces");
    section.add(traced.compare_rate(untraced, what));
    if !traced.sum().latencies.is_empty() {
        section.add(traced.compare_latency(untraced, "p99", 0.99));
    }
    traced.sum().problems().into_iter().for_each(|problems| section.note(problems));
    Ok(vec![section])
}
