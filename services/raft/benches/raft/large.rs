//! A large store: its memory, the restart of a follower, and a new member that catches up.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::ensure;
use proto::etcdserverpb::RangeRequest;
use testing::bench::figures::{Figure, Goal, Section, number};
use testing::bench::process::Process;
use testing::bench::rounds::alternate;
use testing::bench::spread::Spread;
use testing::bench::usage::{largest_memory, peak_memory};

use super::Schedule;
use super::clients::{key, value};
use super::cluster::{ALL_NODES, Cluster, Kind, NODES, Setup};
use super::connection::Connection;

const VALUE_BYTES: usize = 1000;
const CATCH_UP_DEADLINE: Duration = Duration::from_secs(300);
const READ_DEADLINE: Duration = Duration::from_secs(1);
const READ_INTERVAL: Duration = Duration::from_millis(10);

/// The figures of one cluster. Memory is that of the node that uses most.
struct Results {
    fill_seconds: f64,
    fill_elections: f64,
    resident_mib: f64,
    peak_mib: f64,
    restart_seconds: f64,
    join: Option<Join>,
}

/// The figures of a new member that catches up.
struct Join {
    seconds: f64,
    elections: f64,
}

/// Measures one cluster after the other. Only ours gets a new member, because etcd's call for that
/// is not part of the API that both serve.
pub(super) async fn measure(setup: &Setup, schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let keys = schedule.large_keys;
    let run = async |kind| {
        let (mut cluster, _) = Cluster::start(setup, kind).await?;
        let mut results = fill_and_restart(&mut cluster, schedule).await?;
        if kind == Kind::Ours {
            results.join = Some(add_member(&mut cluster, keys + 1).await?);
        }
        Ok(results)
    };
    let [ours, peer] = alternate([Kind::Ours, Kind::Etcd], schedule.runs, run).await?;

    let data_mib = (keys * (key(0).len() + VALUE_BYTES) as u64) as f64 / f64::from(1 << 20);
    let title = format!("{} keys of 1 kB, {} MiB", number(keys as f64), number(data_mib));
    let mut section = Section::new(title, "etcd");
    let figure = |what: &str, unit, read: &dyn Fn(&Results) -> f64| {
        Figure::of_results(what, unit, [&ours, &peer], read)
    };
    section.add(figure("writing them", "s", &|it| it.fill_seconds));
    section.add(Figure::of_totals("elections meanwhile", [&ours, &peer], |it| it.fill_elections));
    let resident = figure("resident memory", "× the data", &|it| it.resident_mib / data_mib);
    section.add(resident.goal(Goal::AtMost(2.0)).stretch_goal(Goal::AtMost(1.3)));
    section.add(figure("peak memory", "× the data", &|it| it.peak_mib / data_mib));
    let restart = figure("a killed follower is up to date", "s", &|it| it.restart_seconds);
    section.add(restart.goal(Goal::AtMost(10.0)));
    let joins = || ours.iter().filter_map(|it| it.join.as_ref());
    let seconds = Spread::of(joins().map(|it| it.seconds)).median;
    section.add(Figure::new("a new member is up to date", "s", seconds));
    let elections: f64 = joins().map(|it| it.elections).sum();
    let elections = Figure::new("elections meanwhile, in all runs", "", elections);
    section.add(elections.goal(Goal::AtMost(0.0)));
    Ok(vec![section])
}

/// Puts the key of this number, and starts a new member, which must receive it.
async fn add_member(cluster: &mut Cluster<'_>, number: u64) -> anyhow::Result<Join> {
    eprintln!("  ours: a new member …");
    let term = cluster.term().await?;
    cluster.put_acknowledged(&ALL_NODES, key(number)).await?;
    let started = Instant::now();
    let (mut process, address) = cluster.start_new_member()?;
    wait_for_key(&mut process, address, number).await?;
    let seconds = started.elapsed().as_secs_f64();
    Ok(Join { seconds, elections: (cluster.term().await? - term) as f64 })
}

async fn fill_and_restart(
    cluster: &mut Cluster<'_>,
    schedule: Schedule,
) -> anyhow::Result<Results> {
    eprintln!("  {}: writing the keys …", cluster.kind.name());
    let keys = schedule.large_keys;
    let term = cluster.term().await?;
    let started = Instant::now();
    cluster.clients(&ALL_NODES).fill(keys, value(VALUE_BYTES)).await?;
    let fill_seconds = started.elapsed().as_secs_f64();
    tokio::time::sleep(schedule.idle).await;
    let fill_elections = (cluster.term().await? - term) as f64;
    let resident_mib = largest_memory(&cluster.processes)?.resident;
    let mut peak_mib = resident_mib;
    for process in &cluster.processes {
        peak_mib = peak_mib.max(peak_memory(process.pid())?);
    }

    let leader = cluster.agreed_leader().await?;
    let follower = (leader + 1) % NODES;
    cluster.processes[follower].kill_and_wait();
    cluster.put_acknowledged(&[leader], key(keys)).await?;
    let started = Instant::now();
    cluster.restart(follower)?;
    wait_for_key(&mut cluster.processes[follower], cluster.addresses[follower], keys).await?;
    let restart_seconds = started.elapsed().as_secs_f64();
    Ok(Results {
        fill_seconds,
        fill_elections,
        resident_mib,
        peak_mib,
        restart_seconds,
        join: None,
    })
}

/// Waits until a node finds the key of this number in its own copy of the store.
async fn wait_for_key(
    process: &mut Process,
    address: SocketAddr,
    number: u64,
) -> anyhow::Result<()> {
    let mut connection = Connection::lazy(address);
    let started = Instant::now();
    loop {
        let request = RangeRequest { key: key(number), serializable: true, ..Default::default() };
        let outcome = tokio::time::timeout(READ_DEADLINE, connection.get(request)).await;
        if matches!(outcome, Ok(Ok(()))) {
            return Ok(());
        }
        process.ensure_running()?;
        let name = process.name();
        ensure!(started.elapsed() < CATCH_UP_DEADLINE, "{name} does not catch up: {outcome:?}");
        tokio::time::sleep(READ_INTERVAL).await;
    }
}
