//! Times `ensemble overlay query` beside programs that read the same files on the same cores. Each
//! side is a whole command, whose output is discarded.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use testing::bench::baseline;
use testing::bench::figures::{Figure, Section};
use testing::bench::process::{free_addresses, until_listening};
use testing::bench::usage::peak_memory;
use testing::cluster::Cluster;
use testing::process::Process;

use super::clients;
use super::cluster::{overlay_node, until_complete};

const WORKERS: [&str; 3] = ["C", "D", "F"];
const READINGS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/operations/readings");
const FILTER: [&str; 3] = ["PM2.5", "10", "50"];
/// Few readings are this high.
const RARE: &str = r#""PM2\.5","[4-9]\d\d\."#;
/// The same filter with Dask's bag, in as many processes as there are cores.
const DASK: &str = "
import csv, sys, dask.bag
def keep(line):
    row = next(csv.reader([line]))
    return row[3:4] == ['PM2.5'] and 10 <= float(row[4]) <= 50
sys.stdout.writelines(dask.bag.read_text('**/*.csv').filter(keep).compute())";
const STREAM_BYTES: usize = 1_000_000_000;

/// The files to query, and the programs to compare with.
#[derive(Debug, clap::Args)]
pub(super) struct Inputs {
    /// A directory with C, D and F, which hold CSV files like AirNow's [default: made-up ones]
    #[arg(long)]
    data: Option<PathBuf>,
    /// The path of ripgrep
    #[arg(long, default_value = "rg")]
    ripgrep: PathBuf,
    /// A Python that has Dask
    #[arg(long, default_value = "python3")]
    python: PathBuf,
}

pub(super) async fn measure(inputs: &Inputs, rounds: usize) -> anyhow::Result<Vec<Section>> {
    let temporary = tempfile::tempdir()?;
    let operations = temporary.path();
    let data = inputs.data.clone().map_or_else(|| make_up(&operations.join("data")), Ok)?;
    // The copy has the original's permissions.
    fs::copy(READINGS, operations.join("readings"))?;
    fs::copy("/bin/sh", operations.join("sh"))?;
    let lines = operations.join("lines");
    fs::write(&lines, ("x".repeat(99) + "\n").repeat(STREAM_BYTES / WORKERS.len() / 100))?;
    let mut nodes = Cluster::new(overlay_node);
    let [data_setting, operations] = [&*data, operations].map(Path::to_string_lossy);
    let path = inputs.python.parent().context("--python")?.display().to_string() + ":/usr/bin:/bin";
    nodes.configure(&[
        ("OVERLAY_DATA", &data_setting),
        ("OVERLAY_OPERATIONS", &operations),
        ("PATH", &path),
    ]);
    nodes.run_all('A'..='F');
    until_complete(&nodes).await?;
    let ours = |words: &[&str]| query(nodes.address('A'), words);
    let local = |program: &Path, words: &[&str], directory: &Path| {
        let mut command = Command::new(program);
        command.args(words).current_dir(directory).env("PATH", &path);
        command
    };

    let ripgrep = local(&inputs.ripgrep, &["-uuu", RARE, "."], &data);
    let mut sections = vec![compare(
        "search with few matches",
        "ripgrep",
        ours(&["search", RARE]),
        [ripgrep],
        rounds,
    )?];
    let filter = || ours(&[&["readings"], &FILTER[..]].concat());
    let copies = WORKERS.map(|worker| local(Path::new(READINGS), &FILTER, &data.join(worker)));
    sections.push(compare("the Python filter", "three local copies", filter(), copies, rounds)?);
    let dask = local(&inputs.python, &["-c", DASK], &data);
    sections.push(compare(
        "the Python filter, against Dask",
        "Dask's bag",
        filter(),
        [dask],
        rounds,
    )?);

    let addresses = free_addresses::<3>().map(|address| address.to_string());
    let mut relays = Vec::new();
    for index in 0..addresses.len() {
        let mut relay = baseline::command(&["stream-relay"]);
        relays.push(Process::run(relay.args(addresses[index..].iter().take(2))));
        until_listening(&relays[index], &addresses[index]).await?;
    }
    let bare = query(&addresses[0], &[&STREAM_BYTES.to_string()]);
    let cat = ours(&["sh", "-c", r#"exec cat "$0""#, &lines.to_string_lossy()]);
    let relay = "a bare tonic stream from memory through two relays";
    let mut stream = compare("a result of 1 GB from `cat`", relay, cat, [bare], rounds)?;
    let peaks = (&nodes).into_iter().map(|node| peak_memory(node.pid()));
    let peak = peaks.collect::<anyhow::Result<Vec<_>>>()?.into_iter().fold(0.0, f64::max);
    stream.add(Figure::new("largest process: peak memory", "MiB", peak));
    sections.push(stream);

    let endless = ours(&["sh", "-c", r#"while cat "$0"; do :; done"#, &lines.to_string_lossy()]);
    sections.push(requests_beside(endless, &nodes).await?);
    Ok(sections)
}

async fn requests_beside(mut endless: Command, nodes: &Cluster<char>) -> anyhow::Result<Section> {
    let mut endless = endless.stdout(Stdio::null()).spawn()?;
    let channels = clients::connect(nodes.address('A')).await?;
    let tally = clients::send(&channels, 1, Duration::from_secs(5)).await;
    endless.kill().and_then(|()| endless.wait())?;
    let tally = tally?;
    let mut beside = Section::new("one client's requests beside an endless result", "");
    beside.add(Figure::new("p99", "ms", tally.latency_ms([0.99])[0]));
    tally.problems().into_iter().for_each(|problems| beside.note(problems));
    Ok(beside)
}

fn query(address: &str, words: &[&str]) -> Command {
    let ensemble = Path::new(env!("CARGO_BIN_EXE_overlay-leader")).with_file_name("ensemble");
    let mut command = Command::new(ensemble);
    command.args(["overlay", "--endpoints", address, "query", "--"]).args(words);
    command
}

/// Alternates between the two sides. The first round only fills the page cache.
fn compare<const N: usize>(
    title: &str,
    baseline: &'static str,
    ours: Command,
    theirs: [Command; N],
    rounds: usize,
) -> anyhow::Result<Section> {
    let mut sides = [(vec![ours], Vec::new()), (theirs.into(), Vec::new())];
    for _ in 0..=rounds {
        for (commands, times) in &mut sides {
            let started = Instant::now();
            let spawned = commands.iter_mut().map(|command| command.stdout(Stdio::null()).spawn());
            for mut child in spawned.collect::<Result<Vec<_>, _>>()? {
                ensure!(child.wait()?.success(), "one of these has failed: {commands:?}");
            }
            times.push(started.elapsed().as_secs_f64() * 1e3);
        }
    }
    let mut section = Section::new(title, baseline);
    section.add(Figure::of_rounds("time", "ms", &sides[0].1[1..], &sides[1].1[1..]));
    Ok(section)
}

/// Writes 510 files of about 370 kB.
fn make_up(data: &Path) -> anyhow::Result<PathBuf> {
    let row = |number: usize| {
        let pollutant = ["PM2.5", "PM10", "OZONE"][number % 3];
        let value = if number.is_multiple_of(2_000) { 450 } else { number * 7 % 90 };
        let site = "Made-up Air Quality District,".repeat(3);
        format!(r#""41.7","-124.2","2020-08-10T01:00","{pollutant}","{value}.3","{site}""#) + "\n"
    };
    let rows: String = (0..2_600).map(row).collect();
    for worker in WORKERS {
        fs::create_dir_all(data.join(worker))?;
        (0..170).try_for_each(|day| fs::write(data.join(format!("{worker}/{day}.csv")), &rows))?;
    }
    Ok(data.to_owned())
}
