//! Measures the job runner's memory, latency and throughput on SQLite.

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use proto::ensemble::tasks::v1 as pb;
use sqlx::Connection as _;
use testing::bench::figures::{Figure, Section};
use testing::bench::load::closed_loop;
use testing::bench::rounds::alternate;
use testing::bench::spread::Spread;
use testing::bench::usage;
use tokio::task::JoinSet;

use crate::baselines::Baselines;
use crate::cluster::{DATA, JobRunner, shell_command};

const CLIENTS: usize = 64;

pub(super) async fn memory() -> anyhow::Result<Section> {
    let cluster = JobRunner::start(None, 2).await?;
    let mut total = 0.0;
    for process in &cluster.nodes {
        total += usage::memory(process.pid())?.resident;
    }
    let mut section = Section::new("memory", "");
    section.add(Figure::new("master and two workers, idle", "MiB", total));
    Ok(section)
}

pub(super) async fn latency(quick: bool) -> anyhow::Result<Section> {
    let cluster = JobRunner::start(None, 1).await?;
    let mut client = cluster.client.clone();
    let mut latencies = Vec::new();
    for _ in 0..if quick { 5 } else { 50 } {
        // Lets the system become idle after the previous task.
        tokio::time::sleep(Duration::from_millis(50)).await;
        let started = Instant::now();
        let id = client.submit(shell_command("echo hello")).await?.into_inner().id;
        let request = pb::FollowRequest { id, ..pb::FollowRequest::default() };
        let mut events = client.follow(request).await?.into_inner();
        while events.message().await?.context("no output")?.data.is_empty() {}
        latencies.push(started.elapsed().as_secs_f64() * 1e3);
    }
    let Spread { median, min, max } = Spread::of(latencies);
    let mut section = Section::new("latency", "");
    section.add(Figure::new("from a submission to the first output, median", "ms", median));
    section.note(format!("{min:.2} to {max:.2} ms"));
    Ok(section)
}

/// Measures how many synced appends per second the disk manages, one at a time.
fn appends(duration: Duration) -> anyhow::Result<f64> {
    let mut file = tempfile::tempfile_in(DATA)?;
    let started = Instant::now();
    let mut count = 0;
    while started.elapsed() < duration {
        file.write_all(&[b'-'; 256]).and_then(|()| file.sync_data())?;
        count += 1;
    }
    Ok(f64::from(count) / started.elapsed().as_secs_f64())
}

/// Measures submissions per second from clients that each have one request in flight.
async fn submit(cluster: &JobRunner, duration: Duration) -> anyhow::Result<f64> {
    let client = cluster.client.clone();
    let submit = move |_, _| {
        let mut client = client.clone();
        async move { client.submit(shell_command("true")).await }
    };
    Ok(closed_loop(CLIENTS, duration, submit).await?.rate())
}

pub(super) async fn submissions(quick: bool) -> anyhow::Result<Section> {
    let duration = Duration::from_millis(if quick { 300 } else { 3_000 });
    let cluster = JobRunner::start(None, 0).await?;
    let mut ours = Vec::new();
    let mut disk = Vec::new();
    for _ in 0..3 {
        disk.push(appends(duration / 3)?);
        ours.push(submit(&cluster, duration).await?);
    }
    let mut section = Section::new("submissions", "one synced append of 256 bytes at a time");
    section.add(Figure::of_rounds(format!("{CLIENTS} clients"), "per second", &ours, &disk));
    Ok(section)
}

/// Measures tasks per second, where each task runs `true` in a shell.
async fn run_tasks(cluster: &JobRunner, count: usize) -> anyhow::Result<f64> {
    let mut clients = JoinSet::new();
    let started = Instant::now();
    for _ in 0..CLIENTS {
        let mut client = cluster.client.clone();
        clients.spawn(async move {
            for _ in 0..count / CLIENTS {
                client.submit(shell_command("true")).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(client) = clients.join_next().await {
        client??;
    }
    cluster.until_none(pb::State::Queued).await?;
    cluster.until_none(pb::State::Running).await?;
    Ok((count / CLIENTS * CLIENTS) as f64 / started.elapsed().as_secs_f64())
}

pub(super) async fn shell(baselines: &Baselines, quick: bool) -> anyhow::Result<Section> {
    let (rounds, count) = if quick { (1, 500) } else { (3, 5_000) };
    let mut ours = Vec::new();
    let mut celery = Vec::new();
    let mut dask = Vec::new();
    for _ in 0..rounds {
        let cluster = JobRunner::start(None, 2).await?;
        run_tasks(&cluster, CLIENTS).await?;
        ours.push(run_tasks(&cluster, count).await?);
        drop(cluster);
        celery.extend(baselines.celery(count / 5).await?);
        dask.extend(baselines.dask(count / 5)?);
    }
    let mut section =
        Section::new("`true` in a shell", "Celery with Redis, or Dask, which saves nothing");
    let median = |rates: &[f64]| (!rates.is_empty()).then(|| Spread::of(rates.to_vec()).median);
    for (name, baseline) in [("Celery", &celery), ("Dask", &dask)] {
        let ratio = (!baseline.is_empty()).then(|| Spread::of_ratios(&ours, baseline));
        let figure = Figure::new(format!("two workers, and {name}"), "per second", median(&ours));
        section.add(figure.against(median(baseline)).by_rounds(ratio));
    }
    Ok(section)
}

/// Fills the database with tasks that have succeeded, as if they had run during the last day.
async fn fill(directory: &std::path::Path, count: u64) -> anyhow::Result<()> {
    sqlx::any::install_default_drivers();
    let url = format!("sqlite:{}/tasks.db", directory.display());
    let mut database = sqlx::AnyConnection::connect(&url).await?;
    let fill = "INSERT INTO tasks (state, target, priority, run_at, pending, parent, schedule, key,
                    spec, created_at, attempt, worker, started_at, finished_at, exit_code)
                WITH RECURSIVE numbers (number) AS
                    (SELECT 1 UNION ALL SELECT number + 1 FROM numbers WHERE number < $1)
                SELECT $2, '', 0, time, 0, 0, '', '', '{\"cmd\":\"true\"}',
                       time, 1, '1', time, time, 0
                FROM (SELECT unixepoch() * 1000 - 80000 * number / 1000 AS time FROM numbers)";
    let fill = sqlx::query(fill).bind(count as i64).bind(tasks::task::State::Succeeded as i64);
    fill.execute(&mut database).await?;
    database.close().await.context("closing the database")
}

pub(super) async fn large(quick: bool) -> anyhow::Result<Section> {
    let (tasks, calls) = if quick { (10_000, 20) } else { (1_000_000, 200) };
    let duration = Duration::from_millis(if quick { 300 } else { 2_000 });
    let run = async |is_large| {
        let mut cluster = JobRunner::start(None, 0).await?;
        if is_large {
            cluster.nodes.kill_all();
            fill(cluster.nodes.directory(), tasks).await?;
        }
        // Run tasks before measuring submissions, which leave a long queue behind.
        cluster = JobRunner::restart(cluster.nodes, 2).await?;
        // The first page of the list is the same in both cases.
        run_tasks(&cluster, 2 * CLIENTS).await?;
        let leased = run_tasks(&cluster, if quick { 512 } else { 2_048 }).await?;
        cluster = JobRunner::restart(cluster.nodes, 0).await?;
        let mut latencies = Vec::new();
        for _ in 0..calls {
            let started = Instant::now();
            cluster.client.list(pb::ListRequest::default()).await?;
            latencies.push(started.elapsed().as_secs_f64() * 1e3);
        }
        let submitted = submit(&cluster, duration).await?;
        Ok([Spread::of(latencies).median, submitted, leased])
    };
    let [empty, large] = alternate([false, true], if quick { 1 } else { 3 }, run).await?;
    let mut section =
        Section::new(format!("{tasks} finished tasks"), "the same with an empty database");
    let figures =
        [("list, median", "ms"), ("submissions", "per second"), ("tasks run", "per second")];
    for (index, (what, unit)) in figures.into_iter().enumerate() {
        section.add(Figure::of_results(what, unit, [&large, &empty], |run| run[index]));
    }
    Ok(section)
}
