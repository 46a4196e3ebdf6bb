//! The sweep: times each feature through each interface, on an input and on a hundred times as
//! much. It shows fixed delays, and work that grows faster than its job.
//!
//! Each system lists its jobs in `services/SYSTEM/benches/sweep.yaml`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::Instant;
use std::{env, fs};

use anyhow::{Context as _, Result};
use clap::{Parser, ValueEnum};
use serde::Deserialize;
use testing::bench::figures::{Figure, Section, number};
use testing::bench::process::{free_addresses, output, until_listening};
use testing::bench::spread::Spread;
use testing::bench::up::{self, Up};
use testing::bench::{self, Options};
use testing::process::Process;

/// Functions for all scripts. `each COUNT LINE` prints a line with `&` replaced by 1 to COUNT, and
/// `page SYSTEM WORD…` runs a command as the console's page does.
const FUNCTIONS: &str = r#"set -eo pipefail
each() { seq "$1" | sed "s|.*|$2|"; }
post() { curl -fsS -H "${3:-Authorization: Bearer $TASKS_TOKEN}" --json "$2" "$1"; }
page() {
  words=$(printf ',"%s"' "${@:2}")
  session=$(post "$ENSEMBLE_CONSOLE_ADDRESS/login" "{\"token\":\"$CONSOLE_TOKEN\"}" | cut -d'"' -f4)
  post "$ENSEMBLE_CONSOLE_ADDRESS/run" "{\"system\":\"$1\",\"words\":[${words:1}]}" \
    "Ensemble-Session: $session" >page.json
  if grep '"problem":"' page.json >&2; then return 1; fi
}"#;

/// Time every feature on a small and a large input, beside a comparable program if there is one
#[derive(Debug, Parser)]
struct Cli {
    #[command(flatten)]
    options: Options<Part>,
    /// Run only this system's jobs; can be repeated
    #[arg(long)]
    system: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// All jobs
    Sweep,
}

/// A `sweep.yaml`. Its scripts are for Bash, and get `$N` and the variables of `ensemble env`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Table {
    /// The arguments of `ensemble up`.
    up: String,
    /// The smaller `$N`.
    size: u32,
    /// What `$N` counts.
    unit: String,
    /// The program to compare with.
    #[serde(default)]
    baseline: String,
    /// Runs that program's server at `$BASELINE`. It may use `$SPARE` too.
    server: Option<String>,
    /// Precedes each script.
    #[serde(default)]
    functions: String,
    /// They run in this order, in one cluster and one directory.
    jobs: Vec<Job>,
}

#[derive(Debug, Deserialize)]
struct Job {
    /// The baseline's script, if it can do the same.
    baseline: Option<String>,
    /// The job's name, and our script.
    #[serde(flatten)]
    ours: BTreeMap<String, String>,
}

impl Job {
    fn name(&self) -> &str {
        self.ours.keys().next().map_or("", |name| name)
    }
}

/// The milliseconds that each round of a job took us and the baseline.
type Times = [Vec<f64>; 2];

fn main() -> ExitCode {
    let Cli { options, system } = Cli::parse();
    bench::run(options.measure(async |Part::Sweep| {
        let services = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."))?;
        let mut services: Vec<PathBuf> = services.flatten().map(|entry| entry.path()).collect();
        services.sort();
        let mut sections = Vec::new();
        for directory in services {
            let name = directory.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let path = directory.join("benches/sweep.yaml");
            if path.exists() && (system.is_empty() || system.contains(&name)) {
                let table = serde_saphyr::from_str(&fs::read_to_string(&path)?);
                let table = table.with_context(|| path.display().to_string())?;
                sections.push(measure(&name, table, if options.quick { 1 } else { 3 }).await?);
            }
        }
        Ok(sections)
    }))
}

async fn measure(system: &str, table: Table, rounds: usize) -> Result<Section> {
    let mut section = Section::new(format!("sweep of {system}"), table.baseline.clone().leak());
    let sizes = [table.size, 100 * table.size];
    let mut times = sizes.map(|_| vec![Times::default(); table.jobs.len()]);
    for _ in 0..rounds {
        for (size, times) in sizes.iter().zip(&mut times) {
            run_round(&table, *size, times, &mut section).await?;
        }
    }
    for (index, job) in table.jobs.iter().enumerate() {
        for (size, times) in sizes.iter().zip(&times) {
            let what = format!("{}, {} {}", job.name(), number((*size).into()), table.unit);
            let what = what.replace(".0 ", " ");
            let [ours, theirs] = &times[index];
            if ours.len() == theirs.len() && !ours.is_empty() {
                section.add(Figure::of_rounds(what, "ms", ours, theirs));
            } else if !ours.is_empty() {
                let median = Spread::of(ours.iter().copied()).median;
                section.add(Figure::new(what, "ms", median));
            }
        }
    }
    Ok(section)
}

async fn run_round(
    table: &Table,
    size: u32,
    times: &mut [Times],
    section: &mut Section,
) -> Result<()> {
    let token = [("CONSOLE_TOKEN", &*chassis::secret())];
    let up = Up::start(&Vec::from_iter(table.up.split(' ')), &token).await?;
    let [baseline, spare] = free_addresses().map(|address| address.to_string());
    let directory = up::program()?.parent().map(Path::to_owned).unwrap_or_default();
    #[expect(clippy::disallowed_methods, reason = "the jobs need the baselines' programs")]
    let path = format!("{}:{}", directory.display(), env::var("PATH")?);
    let bash = |script: &str| -> Command {
        let mut command = up.beside("bash");
        command.args(["-c", &[FUNCTIONS, &table.functions, script].join("\n")]);
        command.envs([("PATH", &path), ("BASELINE", &baseline), ("SPARE", &spare)]);
        command.envs(token).env("N", size.to_string()).stdout(Stdio::null());
        command
    };
    let server = table.server.as_ref().map(|script| Process::run(&mut bash(script)));
    if let Some(server) = &server {
        until_listening(server, &baseline).await?;
    }
    for (job, times) in table.jobs.iter().zip(times) {
        for (script, times) in job.ours.values().chain(&job.baseline).zip(times) {
            let started = Instant::now();
            match output(&mut bash(script)) {
                Ok(_) => times.push(started.elapsed().as_secs_f64() * 1e3),
                Err(error) => {
                    let error = error.to_string();
                    let reason = error.rsplit_once(" failed: ").map_or(&*error, |(_, it)| it);
                    section.note(format!("{} at {size} failed: {reason:.200}", job.name()));
                }
            }
            // Lets a stop signal end the benchmark.
            tokio::task::yield_now().await;
        }
    }
    Ok(())
}
