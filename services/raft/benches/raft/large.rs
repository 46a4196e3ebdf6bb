//! Measures a large store: its memory usage, a follower's restart, and how long a new member takes
//! to catch up.

use std::time::{Duration, Instant};

use proto::etcdserverpb::RangeRequest;
use testing::bench::figures::{Figure, Section, number};
use testing::bench::process::poll;
use testing::bench::rounds::alternate;
use testing::bench::spread::Spread;
use testing::bench::usage::{largest_memory, peak_memory};
use testing::process::Process;

use super::clients::{key, value};
use super::cluster::{ALL_NODES, Kind, NODES, RaftCluster};
use super::connection::Connection;
use super::{Cli, Schedule};

const VALUE_BYTES: usize = 1000;
const READ_DEADLINE: Duration = Duration::from_secs(1);
const READ_INTERVAL: Duration = Duration::from_millis(10);

/// One cluster's results. The memory figures are for the largest node.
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

/// Measures one cluster after the other. Only ours gets a new member, because etcd's call for
/// adding one isn't part of the API that both serve.
pub(super) async fn measure(cli: &Cli, schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let keys = schedule.large_keys;
    let run = async |kind| {
        let mut cluster = RaftCluster::start(cli, kind).await?;
        let mut results = fill_and_restart(&mut cluster, schedule).await?;
        if kind == Kind::Ours {
            results.join = Some(add_member(&cluster, keys + 1).await?);
        }
        Ok(results)
    };
    let [ours, baseline] = alternate([Kind::Ours, Kind::Etcd], schedule.runs, run).await?;

    let data_mib = (keys * (key(0).len() + VALUE_BYTES) as u64) as f64 / f64::from(1 << 20);
    let title = format!("{} keys of 1 kB, {} MiB", number(keys as f64), number(data_mib));
    let mut section = Section::new(title, "etcd");
    let figure = |what: &str, unit, read: &dyn Fn(&Results) -> f64| {
        Figure::of_results(what, unit, [&ours, &baseline], read)
    };
    section.add(figure("writing them", "s", &|run| run.fill_seconds));
    section.add(Figure::of_totals("elections while writing", [&ours, &baseline], |run| {
        run.fill_elections
    }));
    section.add(figure("resident memory", "× the data", &|run| run.resident_mib / data_mib));
    section.add(figure("peak memory", "× the data", &|run| run.peak_mib / data_mib));
    section.add(figure("a killed follower is up to date", "s", &|run| run.restart_seconds));
    let joins = || ours.iter().filter_map(|run| run.join.as_ref());
    let seconds = Spread::of(joins().map(|join| join.seconds)).median;
    section.add(Figure::new("a new member is up to date", "s", seconds));
    let elections: f64 = joins().map(|join| join.elections).sum();
    section.add(Figure::new("elections while a new member catches up, in all runs", "", elections));
    Ok(vec![section])
}

/// Puts the key with this number, then starts a fourth node and waits until it has that key.
async fn add_member(cluster: &RaftCluster, number: u64) -> anyhow::Result<Join> {
    eprintln!("  ours: a new member …");
    let term = cluster.term().await?;
    cluster.put_acknowledged(&ALL_NODES, key(number)).await?;
    let started = Instant::now();
    let address = cluster.nodes.address(NODES + 1);
    let member = cluster.nodes.spawn(NODES + 1, &[("RAFT_ADDRESS", address)]);
    wait_for_key(&member, address, number).await?;
    let seconds = started.elapsed().as_secs_f64();
    Ok(Join { seconds, elections: (cluster.term().await? - term) as f64 })
}

async fn fill_and_restart(
    cluster: &mut RaftCluster,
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
    let resident_mib = largest_memory(&cluster.nodes)?.resident;
    let mut peak_mib = resident_mib;
    for process in &cluster.nodes {
        peak_mib = peak_mib.max(peak_memory(process.pid())?);
    }

    let leader = cluster.agreed_leader().await?;
    let follower = leader % NODES + 1;
    cluster.nodes.kill(follower);
    cluster.put_acknowledged(&[leader], key(keys)).await?;
    let started = Instant::now();
    cluster.nodes.run(follower);
    wait_for_key(&cluster.nodes[follower], cluster.nodes.address(follower), keys).await?;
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

/// Waits until a node has the key with this number in its own copy of the store.
async fn wait_for_key(node: &Process, address: &str, number: u64) -> anyhow::Result<()> {
    let mut connection = Connection::lazy(address);
    let read = async || {
        let request = RangeRequest { key: key(number), serializable: true, ..Default::default() };
        Ok(tokio::time::timeout(READ_DEADLINE, connection.get(request)).await??)
    };
    poll([node], READ_INTERVAL, read).await
}
