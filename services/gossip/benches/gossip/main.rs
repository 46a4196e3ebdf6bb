//! Measures five members beside five agents of Serf, and the spread of rumors in simulated groups.
//! `scripts/bench gossip` runs it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use anyhow::ensure;
use chassis::client::AnyNode;
use chassis::client::channel::Connector;
use clap::{Parser, ValueEnum};
use gossip::client::{Client, MemberState};
use gossip_protocol::{Config, Gossip, MemberId, Notification, Request};
use protocol::{NodeId, RequestId};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use simulator::Simulator;
use testing::bench::figures::{Figure, Goal, Section};
use testing::bench::load::{Tally, closed_loop};
use testing::bench::process::{
    Failure, POLL_INTERVAL, Process, command, free_address_list, free_addresses,
};
use testing::bench::rounds::alternate;
use testing::bench::scale::Scale;
use testing::bench::spread::Spread;
use testing::bench::up::{self, Up};
use testing::bench::{self, Options, usage};

const NODES: usize = 5;
const DEADLINE: Duration = Duration::from_secs(30);
/// The wait before a measurement, because joining causes background work.
const WARM_UP: Duration = Duration::from_secs(5);
/// An author waits a second if its rumor misses a member, so a short round may get no response.
const EXTRA_TIME: Duration = Duration::from_secs(3);
/// The member lists of a larger simulated group do not fit into one process.
const FULL_VIEW_LIMIT: u64 = 1_000;
/// The random members that each one knows in such a group.
const PARTIAL_VIEW: usize = 256;

/// Measure the gossip system
#[derive(Debug, Parser)]
struct Cli {
    #[command(flatten)]
    options: Options<Part>,
    /// The program `serf`
    #[arg(long)]
    serf: PathBuf,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Part {
    /// CPU time and memory without requests
    Idle,
    /// Time until all members have an event
    Events,
    /// Time until all members know that one was killed or paused
    Crashes,
    /// The rate under `ensemble up`, with and without traces
    Up,
    /// Rate, latency and cost of larger clusters
    Scale,
}

/// Processes that know each other.
struct Group {
    processes: Vec<Process>,
    peer: Peer,
}

enum Peer {
    Native(Vec<Client>),
    Serf { program: PathBuf, first: SocketAddr },
}

async fn until(
    what: &str,
    mut condition: impl AsyncFnMut() -> anyhow::Result<bool>,
) -> anyhow::Result<f64> {
    let started = Instant::now();
    while !condition().await? {
        ensure!(started.elapsed() < DEADLINE, "{what}: not within {DEADLINE:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(started.elapsed().as_secs_f64() * 1e3)
}

/// Whether each of these nodes sees `count` members in this state.
async fn all_see(clients: &[Client], state: MemberState, count: usize) -> anyhow::Result<bool> {
    for client in clients {
        let members = client.members().await?;
        if members.iter().filter(|it| it.state() == state).count() != count {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The number of processes whose log contains `text`.
fn count_logs_with(processes: &[Process], text: &str) -> usize {
    processes.iter().filter(|process| process.log().contains(text)).count()
}

impl Group {
    async fn native(addresses: &[SocketAddr]) -> anyhow::Result<Self> {
        let peers = (1..=NODES).zip(addresses).map(|(id, address)| format!("{id}={address}"));
        let peers = peers.collect::<Vec<_>>().join(",");
        let mut processes = Vec::new();
        let mut clients = Vec::new();
        for (id, address) in (1..).zip(addresses) {
            let mut command = command(env!("CARGO_BIN_EXE_gossip-node"));
            command.args([&format!("{id}"), &address.to_string(), &peers]);
            processes.push(Process::start(format!("node {id}"), command)?);
            clients.push(connect(*address)?);
        }
        let joined = async || all_see(&clients, MemberState::Alive, addresses.len()).await;
        until("all members", joined).await?;
        Ok(Self { processes, peer: Peer::Native(clients) })
    }

    async fn serf(program: &Path) -> anyhow::Result<Self> {
        let addresses = free_addresses::<NODES>();
        let commands = free_addresses::<NODES>();
        let mut processes = Vec::new();
        for (id, (address, rpc)) in addresses.iter().zip(&commands).enumerate() {
            let mut command = command(program);
            command.args(["agent", "-profile=local", "-log-level=info", "-retry-interval=1s"]);
            command.args([format!("-node=n{id}"), format!("-bind={address}")]);
            command.args([format!("-rpc-addr={rpc}"), format!("-retry-join={}", addresses[0])]);
            processes.push(Process::start(format!("agent {id}"), command)?);
        }
        let joined = |id| count_logs_with(&processes, &format!("EventMemberJoin: n{id} ")) == NODES;
        until("five agents", async || Ok((0..NODES).all(joined))).await?;
        Ok(Self { processes, peer: Peer::Serf { program: program.to_owned(), first: commands[0] } })
    }

    /// Returns the milliseconds until all members have an event.
    async fn spread(&self, number: usize) -> anyhow::Result<f64> {
        let event = format!("event-{number}.");
        let clients = match &self.peer {
            Peer::Native(clients) => clients,
            Peer::Serf { program, first } => {
                let mut command = Command::new(program);
                command.args(["event", &format!("-rpc-addr={first}"), &event]);
                let _sender = Process::start("serf event", command)?;
                until("an event", async || Ok(count_logs_with(&self.processes, &event) > 0))
                    .await?;
                let seen = async || Ok(count_logs_with(&self.processes, &event) == NODES);
                return until("an event everywhere", seen).await;
            }
        };
        let mut watches = Vec::new();
        for client in clients {
            watches.push(client.watch(None).await?);
        }
        let started = Instant::now();
        let author = clients[0].clone();
        let publishing = tokio::spawn(async move { author.publish(None, &event).await });
        for watch in &mut watches {
            tokio::time::timeout(DEADLINE, watch.next()).await??;
        }
        let time = started.elapsed().as_secs_f64() * 1e3;
        publishing.await??;
        Ok(time)
    }

    /// Makes the last member fail. Returns the milliseconds until all others know.
    async fn fail(mut self, failure: Failure) -> anyhow::Result<f64> {
        let victim = self.processes.pop().expect("five processes");
        victim.fail(failure)?;
        match &self.peer {
            Peer::Native(clients) => {
                let others = &clients[..NODES - 1];
                until("failure detection", async || all_see(others, MemberState::Down, 1).await)
                    .await
            }
            Peer::Serf { .. } => {
                let failed = format!("EventMemberFailed: n{} ", NODES - 1);
                let known = async || Ok(count_logs_with(&self.processes, &failed) == NODES - 1);
                until("failure detection", known).await
            }
        }
    }
}

async fn idle(serf: &Path, duration: Duration) -> anyhow::Result<Section> {
    let mut section = Section::new("idle: five members", "Serf, local profile");
    let groups = [Group::native(&free_address_list(NODES)).await?, Group::serf(serf).await?];
    tokio::time::sleep(WARM_UP).await;
    let run = async |group: &Group| {
        let cpu = usage::cpu_percent(&group.processes, duration).await?;
        Ok((cpu, usage::largest_memory(&group.processes)?.resident))
    };
    let [ours, peer] = alternate(groups.each_ref(), 3, run).await?;
    let cpu = Figure::of_results("CPU time of all five", "% of a core", [&ours, &peer], |it| it.0);
    section.add(cpu.goal(Goal::AtMost(0.5)));
    let memory = Figure::of_results("memory of the largest", "MiB", [&ours, &peer], |it| it.1);
    section.add(memory.goal(Goal::AtMost(10.0)));
    Ok(section)
}

async fn events(serf: &Path, count: usize) -> anyhow::Result<Section> {
    let mut section = Section::new("one event, five members", "Serf, local profile");
    let mut times = Vec::new();
    for group in [Group::native(&free_address_list(NODES)).await?, Group::serf(serf).await?] {
        let mut all = Vec::new();
        for number in 0..count {
            all.push(group.spread(number).await?);
        }
        times.push(all);
    }
    let what = format!("until all have it, median of {count}");
    let figure = Figure::of_rounds(what, "ms", &times[0], &times[1]);
    section.add(figure.goal(Goal::AtMost(20.0)));
    Ok(section)
}

async fn crashes(serf: &Path, count: usize) -> anyhow::Result<Section> {
    let title = "one of five members fails: time until all others know";
    let mut section = Section::new(title, "Serf, local profile");
    for (name, failure) in Failure::ALL {
        let mut ours = Vec::new();
        let mut peer = Vec::new();
        for _ in 0..count {
            ours.push(Group::native(&free_address_list(NODES)).await?.fail(failure).await? / 1e3);
            peer.push(Group::serf(serf).await?.fail(failure).await? / 1e3);
        }
        let figure = Figure::of_rounds(format!("{name}: median of {count}"), "s", &ours, &peer);
        section.add(figure.goal(Goal::AtMost(2.0)));
    }
    section.note("Serf has no setting for its suspicion timeout, which is longer than ours");
    Ok(section)
}

fn connect(node: SocketAddr) -> anyhow::Result<Client> {
    AnyNode::new(Connector::new(None), &[node.to_string()], DEADLINE).map(Client)
}

/// Runs clients that are spread over these nodes. Each waits until its rumor has stopped spreading.
async fn publish(
    nodes: &[SocketAddr],
    clients: usize,
    duration: Duration,
) -> anyhow::Result<Tally> {
    let nodes = nodes.iter().copied().map(connect).collect::<anyhow::Result<Vec<_>>>()?;
    let publish = move |client: usize, _| {
        let node = nodes[client % nodes.len()].clone();
        async move { node.publish(None, "rumor").await }
    };
    closed_loop(clients, duration, publish).await
}

async fn scale(quick: bool) -> anyhow::Result<Vec<Section>> {
    // The pushes, and a report of each member to the author.
    let mut scale = Scale::new("rumors", "members", "n ln n + n", quick);
    for size in [5, 20, 50, 100].into_iter().take(if quick { 2 } else { 4 }) {
        let addresses = free_address_list(size);
        let group = Group::native(&addresses).await?;
        let load = async |clients, time| publish(&addresses, clients, time + EXTRA_TIME).await;
        scale.measure(size, &group.processes, load).await?;
        scale.count_messages(&addresses, size as f64 * ((size as f64).ln() + 1.0), load).await?;
    }
    Ok([scale.into_sections(), rounds(quick).await?].concat())
}

/// What rumor mongering has achieved in a simulation, before anti-entropy.
struct Outcome {
    /// Until the last member that it reached.
    rounds: f64,
    pushes_per_member: f64,
    /// The members that it did not reach, which the paper calls the residue.
    missed: usize,
}

/// Publishes a rumor in a simulated group in which a message takes as long as a round.
fn simulate(nodes: u64, seed: u64) -> anyhow::Result<Outcome> {
    let member = |id| {
        let address = format!("node-{id}").into();
        MemberId { node: NodeId(id), address, started_ms: 1, rejoins: 0 }
    };
    let members = (1..=nodes).map(member).collect::<Vec<_>>();
    let config = Config { round: Duration::from_millis(1), ..Config::default() };
    let mut group = Simulator::new(seed, (1..=nodes).map(NodeId), move |node, _, seed| {
        let me = members[node.0 as usize - 1].clone();
        let count = if nodes <= FULL_VIEW_LIMIT { members.len() } else { PARTIAL_VIEW };
        let view = members.choose_multiple(&mut StdRng::seed_from_u64(seed), count).cloned();
        Gossip::new(config, me, BTreeMap::new(), seed).with_members(&view.collect::<Vec<_>>())
    });
    group.run_until(Duration::ZERO, |_, _| ());
    group.request(NodeId(1), Request::Publish(RequestId(1), None, "rumor".into()));
    let mut last = Duration::ZERO;
    let mut messages = 0;
    // The author responds within a second. After that, SWIM would complete the partial views.
    group.run_until(Duration::from_micros(1_000_500), |_, step| {
        for notification in step.notifications {
            if let Notification::Published(_, spread) = notification {
                messages = spread.messages();
            } else if let Notification::Learned(_) = notification {
                last = step.now;
            }
        }
    });
    let missed = group.nodes().filter(|(_, gossip)| gossip.rumors().count() == 0).count();
    if nodes <= FULL_VIEW_LIMIT {
        group.run_until(Duration::from_secs(3), |_, _| ());
        let all = group.nodes().all(|(_, gossip)| gossip.rumors().count() == 1);
        ensure!(all, "a rumor did not reach everyone");
    }
    let pushes_per_member = f64::from(messages) / nodes as f64;
    Ok(Outcome { rounds: last.as_secs_f64() * 1e3, pushes_per_member, missed })
}

async fn rounds(quick: bool) -> anyhow::Result<Vec<Section>> {
    let mut traffic = Section::new("simulated pushes per member", "ln n");
    let mut section = Section::new("simulated rounds of a rumor", "log₂ n + ln n");
    let sizes = [(5, 30), (50, 30), (1_000, 30), (10_000, 3)];
    for (nodes, runs) in sizes.into_iter().take(if quick { 2 } else { 4 }) {
        eprintln!("  simulated members: {nodes} …");
        let mut all = Vec::new();
        for seed in 0..runs {
            all.push(simulate(nodes, seed)?);
            // Lets Ctrl-C take effect.
            tokio::task::yield_now().await;
        }
        let median = |unit, read: fn(&Outcome) -> f64| {
            Figure::at_size(
                nodes as usize,
                "members",
                unit,
                Spread::of(all.iter().map(read)).median,
            )
        };
        let log2 = (nodes as f64).log2();
        let ln = (nodes as f64).ln();
        section
            .add(median("rounds", |it| it.rounds).against(log2 + ln).goal(Goal::RatioAtMost(1.2)));
        let missed: usize = all.iter().map(|it| it.missed).sum();
        section.note(format!("{nodes} members: {runs} rumors left {missed} to anti-entropy"));
        // The author stops counting pushes when as many have reported as it knows.
        if nodes <= FULL_VIEW_LIMIT {
            traffic.add(median("messages", |it| it.pushes_per_member).against(ln));
        } else {
            section.note(format!("each of {nodes} members knows {PARTIAL_VIEW} random ones"));
        }
    }
    Ok(vec![section, traffic])
}

fn main() -> ExitCode {
    let Cli { options, serf } = Cli::parse();
    let (idle_seconds, count) = if options.quick { (5, 5) } else { (30, 30) };
    bench::run(options.measure(async |part| {
        let section = match part {
            Part::Idle => idle(&serf, Duration::from_secs(idle_seconds)).await,
            Part::Events => events(&serf, count).await,
            Part::Crashes => crashes(&serf, count.div_ceil(10)).await,
            Part::Up => {
                let load = async |up: &Up, time| publish(&up.nodes("GOSSIP", 6), 16, time).await;
                return up::measure("gossip", "rumors by 16 clients", options.quick, load).await;
            }
            Part::Scale => return scale(options.quick).await,
        };
        Ok(vec![section?])
    }))
}
