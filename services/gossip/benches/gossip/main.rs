//! Benchmarks five members against five Serf agents, and measures how rumors spread in simulated
//! groups. Run it with `scripts/bench gossip`.

use std::collections::BTreeMap;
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
use testing::bench::figures::{Figure, Section};
use testing::bench::load::{Tally, closed_loop};
use testing::bench::process::{FAILURES, POLL_INTERVAL, guarded_command, poll};
use testing::bench::rounds::alternate;
use testing::bench::scale::Scale;
use testing::bench::spread::Spread;
use testing::bench::up::{self, Up};
use testing::bench::{self, Options, usage};
use testing::cluster::Cluster;
use testing::process::{Process, Signal};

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
    /// The serf binary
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

/// Members that all know each other. Their ids start at 1.
struct Group {
    nodes: Cluster<usize>,
    kind: Kind,
}

enum Kind {
    /// Our nodes, with a client for each.
    Ours(Vec<Client>),
    /// Serf agents, which run this binary.
    Serf(PathBuf),
}

/// Whether each of these nodes sees `count` members in this state.
async fn all_see(clients: &[Client], state: MemberState, count: usize) -> anyhow::Result<bool> {
    for client in clients {
        let members = client.members().await?;
        if members.iter().filter(|member| member.state() == state).count() != count {
            return Ok(false);
        }
    }
    Ok(true)
}

impl Group {
    async fn ours(size: usize) -> anyhow::Result<Self> {
        let mut nodes = Cluster::new(|nodes, id: usize| {
            let mut node = guarded_command(env!("CARGO_BIN_EXE_gossip-node"));
            node.args([&id.to_string(), nodes.address(id), &nodes.member_list("", 1..=NODES)]);
            node
        });
        nodes.run_all(1..=size);
        let clients = connect_all(&nodes.running_addresses())?;
        let group = Self { nodes, kind: Kind::Ours(clients.clone()) };
        group.time_until(async || all_see(&clients, MemberState::Alive, size).await).await?;
        Ok(group)
    }

    async fn serf(program: &Path) -> anyhow::Result<Self> {
        let serf = program.to_owned();
        let mut nodes = Cluster::new(move |nodes, id: usize| {
            let mut agent = guarded_command(&serf);
            agent.args(["agent", "-profile=local", "-log-level=info", "-retry-interval=1s"]);
            agent.args([format!("-node=n{id}"), format!("-bind={}", nodes.address(id))]);
            agent.arg(format!("-rpc-addr={}", nodes.named_address(id, "rpc")));
            agent.arg(format!("-retry-join={}", nodes.address(1)));
            agent
        });
        nodes.run_all(1..=NODES);
        let group = Self { nodes, kind: Kind::Serf(program.to_owned()) };
        for id in 1..=NODES {
            group.time_until_logged(&format!("EventMemberJoin: n{id} "), NODES).await?;
        }
        Ok(group)
    }

    /// Waits until the condition holds, and returns how many milliseconds that took.
    async fn time_until(
        &self,
        condition: impl AsyncFn() -> anyhow::Result<bool>,
    ) -> anyhow::Result<f64> {
        let started = Instant::now();
        let attempt = async || {
            ensure!(condition().await?, "the news has not reached every member");
            Ok(())
        };
        poll(&self.nodes, POLL_INTERVAL, attempt).await?;
        Ok(started.elapsed().as_secs_f64() * 1e3)
    }

    /// Returns the milliseconds until at least `count` members have logged `text`.
    async fn time_until_logged(&self, text: &str, count: usize) -> anyhow::Result<f64> {
        let has_logged = |node: &&Process| node.log().contains(text);
        self.time_until(async || Ok(self.nodes.into_iter().filter(has_logged).count() >= count))
            .await
    }

    /// Publishes an event, and returns the milliseconds until all members have it.
    async fn spread(&self, number: usize) -> anyhow::Result<f64> {
        let event = format!("event-{number}.");
        let clients = match &self.kind {
            Kind::Ours(clients) => clients,
            Kind::Serf(program) => {
                let first = format!("-rpc-addr={}", self.nodes.named_address(1, "rpc"));
                let _sender = Process::run(Command::new(program).args(["event", &first, &event]));
                self.time_until_logged(&event, 1).await?;
                return self.time_until_logged(&event, NODES).await;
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

    /// Sends a signal to the last member, and returns the milliseconds until all the others know
    /// that it has failed.
    async fn fail(mut self, signal: Signal) -> anyhow::Result<f64> {
        let victim = self.nodes.take(NODES);
        victim.signal(signal);
        match &self.kind {
            Kind::Ours(clients) => {
                let others = &clients[..NODES - 1];
                self.time_until(async || all_see(others, MemberState::Down, 1).await).await
            }
            Kind::Serf(_) => {
                self.time_until_logged(&format!("EventMemberFailed: n{NODES} "), NODES - 1).await
            }
        }
    }
}

async fn idle(serf: &Path, duration: Duration) -> anyhow::Result<Section> {
    let mut section = Section::new("idle: five members", "Serf, local profile");
    let groups = [Group::ours(NODES).await?, Group::serf(serf).await?];
    tokio::time::sleep(WARM_UP).await;
    let run = async |group: &Group| {
        let cpu = usage::cpu_percent(&group.nodes, duration).await?;
        Ok((cpu, usage::largest_memory(&group.nodes)?.resident))
    };
    let [ours, baseline] = alternate(groups.each_ref(), 3, run).await?;
    let cpu =
        Figure::of_results("CPU time of all five", "% of a core", [&ours, &baseline], |run| run.0);
    section.add(cpu);
    let memory =
        Figure::of_results("memory of the largest", "MiB", [&ours, &baseline], |run| run.1);
    section.add(memory);
    Ok(section)
}

async fn events(serf: &Path, count: usize) -> anyhow::Result<Section> {
    let mut section = Section::new("one event, five members", "Serf, local profile");
    let mut times = Vec::new();
    for group in [Group::ours(NODES).await?, Group::serf(serf).await?] {
        let mut all = Vec::new();
        for number in 0..count {
            all.push(group.spread(number).await?);
        }
        times.push(all);
    }
    let what = format!("until all have it, median of {count}");
    section.add(Figure::of_rounds(what, "ms", &times[0], &times[1]));
    Ok(section)
}

async fn crashes(serf: &Path, count: usize) -> anyhow::Result<Section> {
    let title = "one of five members fails: time until all others know";
    let mut section = Section::new(title, "Serf, local profile");
    for (name, signal) in FAILURES {
        let mut ours = Vec::new();
        let mut baseline = Vec::new();
        for _ in 0..count {
            ours.push(Group::ours(NODES).await?.fail(signal).await? / 1e3);
            baseline.push(Group::serf(serf).await?.fail(signal).await? / 1e3);
        }
        section.add(Figure::of_rounds(format!("{name}: median of {count}"), "s", &ours, &baseline));
    }
    section.note("Serf has no setting for its suspicion timeout, which is longer than ours");
    Ok(section)
}

/// Returns a separate client for each node.
fn connect_all(nodes: &[String]) -> anyhow::Result<Vec<Client>> {
    nodes
        .chunks(1)
        .map(|node| AnyNode::new(Connector::new(None), node, DEADLINE).map(Client))
        .collect()
}

/// Runs clients that are spread over these nodes. Each waits until its rumor has stopped spreading.
async fn publish(nodes: &[String], clients: usize, duration: Duration) -> anyhow::Result<Tally> {
    let nodes = connect_all(nodes)?;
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
        let group = Group::ours(size).await?;
        let addresses = group.nodes.running_addresses();
        let load = async |clients, time| publish(&addresses, clients, time + EXTRA_TIME).await;
        scale.measure(size, &group.nodes, load).await?;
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
        section.add(median("rounds", |run| run.rounds).against(log2 + ln));
        let missed: usize = all.iter().map(|run| run.missed).sum();
        section.note(format!("{nodes} members: {runs} rumors left {missed} to anti-entropy"));
        // The author stops counting pushes when as many have reported as it knows.
        if nodes <= FULL_VIEW_LIMIT {
            traffic.add(median("messages", |run| run.pushes_per_member).against(ln));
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
