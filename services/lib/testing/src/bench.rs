//! The harness that every benchmark uses.
//!
//! A benchmark starts real processes on loopback, and prints each result next to that of a
//! *baseline*: a comparable program measured in the same run. A machine's speed drifts from hour to
//! hour, but the ratio between a result and its baseline stays nearly constant.

pub mod baseline;
pub mod etcd;
pub mod figures;
pub mod load;
pub mod process;
pub mod rounds;
pub mod scale;
#[cfg(target_os = "linux")]
pub mod slow_node;
pub mod spread;
#[cfg(target_os = "linux")]
pub mod two_hosts;
pub mod up;
pub mod usage;

use std::fmt::Debug;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail};
use chassis::platform::StopSignals;
use clap::ValueEnum;
use serde_json::json;

use self::figures::Section;

/// Long enough for a whole benchmark, even on a busy machine.
const DEADLINE: Duration = Duration::from_secs(60 * 60);

/// The options that all benchmarks share.
#[derive(Debug, clap::Args)]
pub struct Options<Part: ValueEnum + Send + Sync + 'static> {
    /// Run a few short rounds, to check that the benchmark works; the figures will be rough
    #[arg(long)]
    pub quick: bool,
    /// Measure only this part; can be repeated
    #[arg(long, value_enum, value_name = "PART")]
    only: Vec<Part>,
    /// Also write the figures to this file, as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// The baselines' versions and settings, passed in by `scripts/bench`
    #[arg(long, hide = true, default_value = "")]
    baselines: String,
    /// The commit that is being measured, passed in by `scripts/bench`
    #[arg(long, hide = true)]
    commit: Option<String>,
    /// A description of this machine, passed in by `scripts/bench`
    #[arg(long, hide = true)]
    machine: Option<String>,
    /// Today's date, passed in by `scripts/bench`
    #[arg(long, hide = true)]
    date: Option<String>,
    /// `cargo bench` passes this to every benchmark
    #[arg(long = "bench", hide = true)]
    _bench: bool,
}

impl<Part: ValueEnum + Copy + Debug + PartialEq + Send + Sync + 'static> Options<Part> {
    /// Measures each chosen part and prints the figures.
    ///
    /// # Errors
    ///
    /// Fails if a part cannot be measured, if a stop signal arrives, or after an hour. In each
    /// case, the processes that the part started are killed.
    pub async fn measure(
        &self,
        measure: impl AsyncFn(Part) -> anyhow::Result<Vec<Section>>,
    ) -> anyhow::Result<()> {
        let work = async {
            let mut sections = Vec::new();
            for &part in Part::value_variants() {
                if self.only.is_empty() || self.only.contains(&part) {
                    eprintln!("measuring {part:?} …");
                    let measured = measure(part).await.with_context(|| format!("{part:?}"))?;
                    let text: String = measured.iter().map(Section::to_string).collect();
                    io::stdout().write_all(text.as_bytes()).context("printing the figures")?;
                    sections.extend(measured);
                }
            }
            anyhow::Ok(sections)
        };
        let signals = StopSignals::listen().and_then(StopSignals::with_hang_up);
        let mut signals = signals.context("listening for signals")?;
        let sections = tokio::select! {
            sections = work => sections?,
            signal = signals.next() => bail!("the benchmark was stopped by a signal: {signal:?}"),
            () = tokio::time::sleep(DEADLINE) => bail!("timed out after {DEADLINE:?}"),
        };
        let Some(path) = &self.json else { return Ok(()) };
        let sections: Vec<_> = sections.iter().map(Section::to_json).collect();
        let report = json!({
            "commit": self.commit, "machine": self.machine, "date": self.date,
            "baselines": self.baselines, "quick": self.quick, "complete": self.only.is_empty(),
            "sections": sections,
        });
        std::fs::write(path, report.to_string()).with_context(|| path.display().to_string())
    }
}

/// Runs a benchmark, or one of its baselines, on a single thread, and prints any error.
pub fn run(work: impl Future<Output = anyhow::Result<()>>) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.context("starting a runtime").and_then(|runtime| runtime.block_on(work)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}
