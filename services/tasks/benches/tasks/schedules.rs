//! Makes many schedules come due in the same second, while a client submits tasks and a worker runs
//! them.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use jiff::{SignedDuration, Timestamp};
use proto::ensemble::tasks::v1 as pb;
use testing::bench::figures::{Figure, Section};
use testing::process::free_address;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::cluster::{DATA, JobRunner, shell_command};
use crate::postgres::Postgres;
use crate::proxy;

const DATABASE_DELAY: Duration = Duration::from_millis(10);
/// How long it may take to add one schedule.
const TIME_TO_ADD: Duration = Duration::from_millis(2);
const DEADLINE: Duration = Duration::from_secs(120);

pub(super) async fn measure(quick: bool) -> anyhow::Result<Section> {
    let count = if quick { 300 } else { 10_000 };
    let mut section = Section::new("schedules", "");
    let mut add = |name: &str, [all, slowest]: [f64; 2]| {
        section.add(Figure::new(format!("{count} schedules have their task, {name}"), "s", all));
        section.add(Figure::new(format!("slowest submission meanwhile, {name}"), "s", slowest));
    };
    let directory = tempfile::tempdir_in(DATA)?;
    let file = directory.path().join("tasks.db").display().to_string();
    add("SQLite", burst(count, &file, &file).await?);
    let address = free_address();
    if let Ok(database) = Postgres::start(&address).await {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = database.url().replace(&address, &listener.local_addr()?.to_string());
        let mut proxy = JoinSet::new();
        proxy.spawn(proxy::serve(listener, address, DATABASE_DELAY, |_| false));
        let times = burst(count, &database.url(), &url).await?;
        add("PostgreSQL 10 ms away", times);
    } else {
        section.note("PostgreSQL is not installed, so only SQLite is measured");
    }
    Ok(section)
}

/// Returns the seconds from the planned time until the last task exists, and those of the slowest
/// submission. The schedules are added through the `direct` address of the database.
async fn burst(count: u32, direct: &str, database: &str) -> anyhow::Result<[f64; 2]> {
    let cluster = JobRunner::start(Some(direct), 0).await?;
    let due = Timestamp::now() + SignedDuration::from_secs(6) + count * TIME_TO_ADD;
    let due = Timestamp::from_second(due.as_second())?;
    add_schedules(&cluster, count, &due.strftime("%S %M %H * * *").to_string()).await?;
    drop(cluster);
    let cluster = JobRunner::start(Some(database), 1).await?;
    let left = Duration::try_from(due.duration_since(Timestamp::now()));
    tokio::time::sleep(left.context("adding the schedules has taken too long")?).await;
    let mut client = cluster.client.clone();
    let started = Instant::now();
    let mut slowest = Duration::ZERO;
    // Ids have no gaps here, so they count the tasks.
    for submitted in 1.. {
        let sent = Instant::now();
        let id = client.submit(shell_command("true")).await?.into_inner().id;
        slowest = slowest.max(sent.elapsed());
        if submitted + i64::from(count) <= id {
            break;
        }
        ensure!(started.elapsed() < DEADLINE, "only {} schedules have a task", id - submitted);
    }
    let all = started.elapsed();
    let schedules =
        client.list_schedules(pb::ListSchedulesRequest {}).await?.into_inner().schedules;
    let ran_once = schedules.iter().all(|schedule| schedule.results.len() == 1);
    ensure!(ran_once, "not every schedule ran exactly once");
    let workers = client.list_workers(pb::ListWorkersRequest {}).await?.into_inner().workers;
    ensure!(matches!(&workers[..], [worker] if !worker.silent), "the worker has missed heartbeats");
    Ok([all, slowest].map(|time| time.as_secs_f64()))
}

async fn add_schedules(cluster: &JobRunner, count: u32, cron: &str) -> anyhow::Result<()> {
    let mut requests = JoinSet::new();
    for number in 0..count {
        if requests.len() == 64 {
            requests.join_next().await.context("the set is not empty")???;
        }
        let name = number.to_string();
        let cron = cron.to_owned();
        let spec = shell_command("true").spec;
        let schedule = Some(pb::Schedule { name, cron, spec, ..pb::Schedule::default() });
        let mut client = cluster.client.clone();
        let keep_paused = false;
        requests.spawn(async move {
            client.put_schedule(pb::PutScheduleRequest { schedule, keep_paused }).await.map(drop)
        });
    }
    Ok(requests.join_all().await.into_iter().collect::<Result<(), _>>()?)
}
