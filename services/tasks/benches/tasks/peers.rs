//! Celery with Redis, and Dask: the script `peers.py` runs them.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use testing::bench::process::{Process, free_addresses};

use crate::cluster::Cluster;

pub(super) struct Baselines {
    pub(super) python: Option<PathBuf>,
    pub(super) redis: PathBuf,
}

impl Baselines {
    /// Tasks per second of Celery, whose queue is on disk.
    pub(super) async fn celery(&self, count: usize) -> anyhow::Result<Option<f64>> {
        let Some(python) = &self.python else { return Ok(None) };
        let [address] = free_addresses::<1>();
        let directory = Cluster::directory()?;
        let mut command = Command::new(&self.redis);
        command.current_dir(directory.path()).args(["--appendonly", "yes"]);
        command.args(["--bind", "127.0.0.1", "--port", &address.port().to_string()]);
        let mut redis = Process::start("redis-server", command)?;
        redis.listening(address).await?;
        let broker = format!("redis://{address}/0");
        run(python, "celery", count, &[("BROKER", &broker)]).map(Some)
    }

    /// Tasks per second of Dask, whose queue is in memory.
    pub(super) fn dask(&self, count: usize) -> anyhow::Result<Option<f64>> {
        let python = self.python.as_deref();
        python.map(|python| run(python, "dask", count, &[])).transpose()
    }
}

fn run(
    python: &Path,
    peer: &str,
    count: usize,
    variables: &[(&str, &String)],
) -> anyhow::Result<f64> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/tasks/peers.py");
    let mut command = Command::new(python);
    command.arg(script).args([peer, &count.to_string()]).envs(variables.iter().copied());
    let output = command.output().with_context(|| format!("running {}", python.display()))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{peer} failed: {errors}");
    let seconds = text.lines().last().and_then(|line| line.parse::<f64>().ok());
    Ok(count as f64 / seconds.with_context(|| format!("{peer} prints no time: {text}"))?)
}
