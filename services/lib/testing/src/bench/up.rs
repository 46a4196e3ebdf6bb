//! Measures a system as a user runs it: by `ensemble up`, with its console, traces and faults.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tempfile::TempDir;

use super::figures::{Goal, Section};
use super::load::Tally;
use super::process::{POLL_INTERVAL, Process};
use super::rounds::Rounds;

/// Longer than the goal for twenty nodes, so that a slow start is measured too.
const HEALTH_DEADLINE: Duration = Duration::from_secs(60);

/// A system in a cluster of its own. Dropping this stops it and removes its data.
#[derive(Debug)]
pub struct Up {
    /// The token of a system that needs one.
    pub token: String,
    program: PathBuf,
    /// The output of `ensemble env`.
    variables: BTreeMap<String, String>,
    supervisor: Option<Process>,
    directory: TempDir,
}

impl Up {
    /// Runs `ensemble up` with these arguments and variables, and waits until all are healthy.
    pub async fn start(arguments: &[&str], variables: &[(&str, &str)]) -> anyhow::Result<Self> {
        let benchmark = std::env::current_exe()?;
        let program = benchmark.ancestors().nth(2).context("no target directory")?.join("ensemble");
        ensure!(program.exists(), "{} is not built; use scripts/bench", program.display());
        // Unlike /tmp, this directory is always on a disk.
        let directory = tempfile::tempdir_in("/var/tmp")?;
        let mut up = Self {
            token: chassis::secret(),
            program,
            variables: BTreeMap::new(),
            supervisor: None,
            directory,
        };
        let mut command = up.command();
        command.arg("up").args(arguments).envs(variables.iter().copied());
        let supervisor = up.supervisor.insert(Process::start("ensemble up", command)?);
        let deadline = Instant::now() + HEALTH_DEADLINE;
        while !supervisor.log().contains("are healthy") {
            supervisor.ensure_running()?;
            ensure!(Instant::now() < deadline, "it is not healthy: {}", supervisor.log());
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        up.variables =
            serde_json::from_slice(&up.command().args(["env", "--json"]).output()?.stdout)?;
        Ok(up)
    }

    fn command(&self) -> Command {
        let mut command = super::process::command(&self.program);
        command.current_dir(&self.directory).env("ENSEMBLE_HOME", self.directory.path());
        command.env("TASKS_TOKEN", &self.token);
        command
    }

    /// The address whose port this variable of a Compose file sets.
    pub fn address(&self, variable: &str) -> SocketAddr {
        let name = format!("ENSEMBLE_{}_ADDRESS", variable.trim_end_matches("_PORT"));
        self.variables[&name].parse().expect("`ensemble env` prints addresses")
    }

    /// The addresses from `PREFIX_1_PORT` to `PREFIX_COUNT_PORT`.
    pub fn nodes(&self, prefix: &str, count: usize) -> Vec<SocketAddr> {
        (1..=count).map(|number| self.address(&format!("{prefix}_{number}_PORT"))).collect()
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        // If this fails, the services exit with their supervisor.
        let _ = self.command().arg("down").output();
    }
}

/// Measures the rate of a load with the default traces, beside that without any. `load` runs for
/// the given time, and `what` describes it.
pub async fn measure(
    system: &str,
    what: &str,
    quick: bool,
    load: impl AsyncFn(&Up, Duration) -> anyhow::Result<Tally>,
) -> anyhow::Result<Vec<Section>> {
    let (count, round) = if quick { (2, 300) } else { (7, 1000) };
    let round = Duration::from_millis(round);
    let traced = Up::start(&[system], &[]).await?;
    let untraced = Up::start(&[system], &[("OTEL_TRACES_EXPORTER", "none")]).await?;
    let mut sides = [traced, untraced].map(|up| (up, Rounds::new(&[])));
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
    section.add(traced.compare_with(untraced, what).goal(Goal::RatioAtLeast(0.9)));
    if !traced.sum().latencies.is_empty() {
        section.add(traced.compare_latency(untraced, "p99", 0.99));
    }
    traced.sum().problems().into_iter().for_each(|problems| section.note(problems));
    Ok(vec![section])
}
