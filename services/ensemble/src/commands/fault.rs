//! `ensemble fault`: injects faults into running services by hand, like a fault test's nemesis.

use std::process::ExitCode;
use std::slice;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use chassis::client::inject::{self, Direction, InjectError, Injection};
use chassis::platform::has_listener;
use clap::builder::RangedI64ValueParser;
use clap::{Args, Subcommand, value_parser};
use command::watch::watch;
use command::{Node, has_role};
use fault_test::SlowLink;
use fault_test::network::{self, NamedNode};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::cluster::containers;
use crate::cluster::targets::{Candidate, Candidates};
use crate::compose::plan::{RemoteService, Unit};
use crate::context::Context;
use crate::supervisor::control::{self, Request};
use crate::supervisor::directory::StateDirectory;
use crate::supervisor::state::State;
use crate::terminal::notify;
use crate::terminal::suggest::suggestion;
use crate::terminal::wrap::print_line;

/// The longest pause that a process accepts, in milliseconds.
const PAUSE_LIMIT_MS: u32 = 600_000;
/// How long a service on another machine may take to report its faults.
const REMOTE_TIMEOUT: Duration = Duration::from_secs(3);

const EXAMPLES: &str = "Examples:
  ensemble fault partition raft-1,raft-2          cut two nodes off from the other three
  ensemble fault partition raft-1 --from raft-2   cut only this link
  ensemble fault delay raft-3 --max-ms 500
  ensemble fault loss transfer --probability 0.1
  ensemble fault bandwidth raft-3 --mbit 10
  ensemble fault slow raft:leader --ms 2000 --ramp-seconds 20
  ensemble fault stall raft:leader --seconds 20
  ensemble fault pause raft:leader
  ensemble fault restart tasks
  ensemble fault heal

A fault lasts until `heal`, or until its process restarts. Containers need ENSEMBLE_FAULTS=on.
In a system of peers such as raft, network faults affect only the messages between peers.
In other systems, they affect all of a service's messages, including client traffic.";

/// Partition, delay or pause running services until you run `fault heal`
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    fault: Fault,
}

#[derive(Debug, Subcommand)]
enum Fault {
    /// Block the messages between these services and the rest of their system
    Partition {
        #[command(flatten)]
        group: Group,
        /// Cut them off from only these services
        #[arg(long, value_name = "SERVICES", value_delimiter = ',')]
        from: Vec<String>,
        /// Block only their incoming messages (in) or only their outgoing messages (out)
        #[arg(long, value_name = "DIRECTION", value_parser = ["in", "out"])]
        one_way: Option<String>,
    },
    /// Delay each of these services' messages by a random amount, which also reorders them
    Delay {
        #[command(flatten)]
        group: Group,
        /// The shortest delay in milliseconds
        #[arg(long, value_name = "MS", default_value_t = 0, value_parser = milliseconds())]
        min_ms: u32,
        /// The longest delay in milliseconds [default: 200 more than the shortest]
        #[arg(long, value_name = "MS", value_parser = milliseconds())]
        max_ms: Option<u32>,
    },
    /// Drop these services' messages at random
    Loss {
        #[command(flatten)]
        group: Group,
        /// The probability that a message is dropped, from 0 to 1
        #[arg(long, default_value_t = 0.3, value_parser = probability)]
        probability: f64,
    },
    /// Limit the bandwidth of each link from a peer to these services
    Bandwidth {
        #[command(flatten)]
        group: Group,
        /// The limit in megabits per second (at least 0.001)
        #[arg(long, value_name = "MBIT", default_value_t = 10.0, value_parser = megabits)]
        mbit: f64,
    },
    /// Delay everything between these services and their peers, in order, as a long link does
    Slow {
        #[command(flatten)]
        group: Group,
        /// The delay in each direction, in milliseconds
        #[arg(long, default_value_t = 2_000, value_parser = value_parser!(u32).range(1..=60_000))]
        ms: u32,
        /// How many seconds the delay takes to grow from zero (at most 600)
        #[arg(long, value_name = "SECONDS", default_value_t = 0,
            value_parser = value_parser!(u32).range(..=600))]
        ramp_seconds: u32,
    },
    /// Stall every disk sync on these services
    Stall {
        #[command(flatten)]
        group: Group,
        /// How many seconds the stall lasts (at most 600)
        #[arg(long, default_value_t = 30, value_parser = value_parser!(u32).range(1..=600))]
        seconds: u32,
    },
    /// Stop these services gracefully and start them again, even if they run in containers
    Restart(Group),
    /// Pause these services with SIGSTOP (containers resume after at most ten minutes)
    Pause(Group),
    /// Remove all faults from these services and both ends of their links [default: all services]
    Heal {
        #[arg(value_name = "SERVICES", value_delimiter = ',')]
        services: Vec<String>,
    },
}

#[derive(Debug, Args)]
struct Group {
    /// Services from `ensemble ps`, systems or SYSTEM:leader, separated by commas
    #[arg(value_name = "SERVICES", value_delimiter = ',', required = true)]
    services: Vec<String>,
}

fn milliseconds() -> RangedI64ValueParser<u32> {
    value_parser!(u32).range(..=60_000)
}

fn probability(text: &str) -> Result<f64, &'static str> {
    let probability = text.parse().ok().filter(|value| (0.0..=1.0).contains(value));
    probability.ok_or("expected a number from 0 to 1")
}

fn megabits(text: &str) -> Result<f64, &'static str> {
    let megabits = text.parse().ok().filter(|value| (0.001..=1e6).contains(value));
    megabits.ok_or("expected a number from 0.001 to 1000000")
}

pub(crate) async fn run(arguments: &Arguments, context: &Context) -> Result<ExitCode> {
    let services = Services::find(context).await?;
    let resolve = async |targets: &[String]| services.resolve(targets).await;
    let inject = async |group: &Group, fault: Injection| {
        services.inject(&resolve(&group.services).await?, fault).await
    };
    let outcome = match &arguments.fault {
        Fault::Partition { group, from, one_way } => {
            let direction = match one_way.as_deref() {
                None => Direction::Both,
                Some("in") => Direction::In,
                Some(_) => Direction::Out,
            };
            let names = resolve(&group.services).await?;
            services.partition(&names, &resolve(from).await?, direction).await?
        }
        Fault::Delay { group, min_ms, max_ms } => {
            let max_ms = max_ms.unwrap_or((min_ms + 200).min(60_000));
            let min_ms = *min_ms;
            ensure!(
                min_ms <= max_ms,
                "--max-ms must be at least --min-ms ({min_ms}), but is {max_ms}"
            );
            let names = inject(group, Injection::Delay { min_ms, max_ms }).await?;
            format!("{names}: messages are delayed by {min_ms} to {max_ms} ms")
        }
        Fault::Loss { group, probability } => {
            let names = inject(group, Injection::Loss { probability: *probability }).await?;
            format!("{names}: messages are lost with probability {probability}")
        }
        Fault::Bandwidth { group, mbit } => {
            let fault = Injection::Bandwidth { kilobits_per_second: (mbit * 1e3).round() as u32 };
            let names = inject(group, fault).await?;
            format!("{names}: each link from a peer is limited to {mbit} Mbit/s")
        }
        Fault::Slow { group, ms, ramp_seconds } => {
            let fault = Injection::Slow { delay_ms: *ms, ramp_ms: 1_000 * ramp_seconds };
            let names = inject(group, fault).await?;
            let delay = Duration::from_millis(u64::from(*ms));
            let ramp = Duration::from_secs(u64::from(*ramp_seconds));
            format!("{names}: the links to peers are slowed by {}", SlowLink { delay, ramp })
        }
        Fault::Stall { group, seconds } => {
            let names = inject(group, Injection::Stall { for_ms: 1_000 * seconds }).await?;
            format!("{names}: disk syncs are stalled for the next {seconds} s")
        }
        Fault::Restart(group) => {
            let names = resolve(&group.services).await?;
            if services.are_local(&names) {
                return super::services::restart(&names.into(), context).await;
            }
            let names = services.inject(&names, Injection::Stop).await?;
            format!("{names}: stopping; the container runtime will restart them")
        }
        Fault::Pause(group) => services.pause(&resolve(&group.services).await?).await?,
        Fault::Heal { services: names } => services.heal(names).await?,
    };
    print_line(outcome)?;
    Ok(ExitCode::SUCCESS)
}

/// The services of the cluster, and those in containers.
struct Services {
    /// Each node, and the name of its system.
    nodes: Vec<(&'static str, Node)>,
    directory: StateDirectory,
    state: Option<State>,
    candidates: Candidates,
}

impl Services {
    async fn find(context: &Context) -> Result<Self> {
        let directory = context.directory()?;
        let state = directory.running()?;
        let local = state.as_ref().map(State::systems).unwrap_or_default();
        let in_containers = containers::units(context, |system| !local.contains(system)).await;
        let mut candidates = Candidates::of(state.as_ref())?;
        let mut nodes = Vec::new();
        for system in catalog::WORKLOADS.iter().map(|workload| workload.system) {
            let mut found = state.as_ref().map(|state| state.nodes(system)).unwrap_or_default();
            let units = in_containers.iter().map(|(_, unit)| unit);
            let units = units.filter(|unit| has_role(unit.role.name, system));
            candidates.services.extend(units.clone().map(Candidate::planned));
            found.extend(units.map(Unit::node));
            found.sort();
            nodes.extend(found.into_iter().map(|node| (system, node)));
        }
        ensure!(state.is_some() || !nodes.is_empty(), context.nothing_runs_message());
        Ok(Self { nodes, directory, state, candidates })
    }

    /// Returns the services that the targets name. A system name skips services that are down.
    async fn resolve(&self, targets: &[String]) -> Result<Vec<String>> {
        let mut names = self.candidates.resolve(targets).await?;
        let local = |name: &str| self.state.as_ref().and_then(|state| state.service(name));
        names.retain(|name| {
            targets.contains(name) || local(name).is_none_or(|service| service.state.runs())
        });
        let list = targets.join(" ");
        ensure!(
            targets.is_empty() || !names.is_empty(),
            "{list} is not running; start it with `ensemble start {list}`"
        );
        Ok(names)
    }

    /// Whether `ensemble up` runs all these services.
    fn are_local(&self, names: &[String]) -> bool {
        self.state
            .as_ref()
            .is_some_and(|state| names.iter().all(|name| state.service(name).is_some()))
    }

    /// Returns the nodes with these names, each once.
    fn named(&self, names: &[String]) -> Result<Vec<Node>> {
        let all = || self.nodes.iter().map(|(_, node)| node);
        if let Some(name) = names.iter().find(|name| all().all(|node| node.service != **name)) {
            let suggestion = suggestion(name, all().map(|node| node.service.as_str()));
            bail!("{name} is not a service in any running system{suggestion}");
        }
        Ok(all().filter(|node| names.contains(&node.service)).cloned().collect())
    }

    /// Like [`Self::named`], but first checks that each accepts faults, so that a fault is injected
    /// into all or none.
    async fn accepting(&self, names: &[String]) -> Result<Vec<NamedNode>> {
        network::named(&self.candidates.connector, &self.named(names)?).await.map_err(|reason| {
            anyhow!(
                "{reason:#}; the service must run with ENSEMBLE_FAULTS=on and must not be paused"
            )
        })
    }

    async fn inject(&self, names: &[String], fault: Injection) -> Result<String> {
        let nodes: Vec<_> = self.accepting(names).await?.into_iter().map(|named| named.0).collect();
        network::inject(&self.candidates.connector, &nodes, &fault).await?;
        Ok(list(&nodes))
    }

    async fn partition(
        &self,
        names: &[String],
        from: &[String],
        direction: Direction,
    ) -> Result<String> {
        let of_either_side =
            |node: &Node| names.contains(&node.service) || from.contains(&node.service);
        let group = self.accepting(names).await?;
        let mut others = self.accepting(from).await?;
        let mut systems =
            self.nodes.iter().filter(|(_, node)| of_either_side(node)).map(|entry| entry.0);
        let system = systems.next().context("a partition needs at least one service")?;
        ensure!(systems.all(|other| other == system), "the services must all belong to one system");
        ensure!(
            !others.iter().any(|node| group.contains(node)),
            "a service cannot be on both sides"
        );
        for (node, name) in group.iter().chain(&others).filter(|_| !from.is_empty()) {
            ensure!(
                name.is_some(),
                "{} can only be partitioned from everything; remove --from",
                node.service
            );
        }
        let rest =
            self.nodes.iter().filter(|(other, node)| *other == system && !of_either_side(node));
        for (_, node) in rest.filter(|_| from.is_empty()) {
            match inject::peer_name(&self.candidates.connector, &node.address).await {
                Ok(name) => others.extend(name.is_some().then(|| (node.clone(), name))),
                Err(InjectError::FaultsAreOff) => (),
                Err(_) => {
                    notify!("{} is not responding, so it is on neither side", node.service)
                }
            }
        }
        let sides = [&group, &others].map(|side| {
            if side.is_empty() {
                "everything".to_owned()
            } else {
                list(side.iter().map(|(node, _)| node))
            }
        });
        network::partition(&self.candidates.connector, group, others, direction).await?;
        let [group, others] = sides;
        Ok(match direction {
            Direction::Both => format!("{group}: partitioned from {others}"),
            Direction::In => format!("{group}: messages from {others} are blocked"),
            Direction::Out => format!("{group}: messages to {others} are blocked"),
        })
    }

    /// Sends a request about a node to the supervisor. Returns false if it has no such process.
    async fn signal(&self, node: &Node, request: fn(String) -> Request) -> bool {
        self.state.is_some()
            && control::send(&self.directory, &request(node.service.clone())).await.is_ok()
    }

    async fn pause(&self, names: &[String]) -> Result<String> {
        let nodes = self.named(names)?;
        for node in &nodes {
            if !self.signal(node, Request::Pause).await {
                let fault = Injection::Pause { for_ms: PAUSE_LIMIT_MS };
                self.inject(slice::from_ref(&node.service), fault).await?;
            }
        }
        Ok(format!("{}: paused", list(&nodes)))
    }

    /// Heals the named services, or all services if none are named.
    async fn heal(&self, targets: &[String]) -> Result<String> {
        let nodes = match targets {
            [] => self.nodes.iter().map(|(_, node)| node.clone()).collect(),
            _ => self.named(&self.candidates.resolve(targets).await?)?,
        };
        for node in &nodes {
            self.signal(node, Request::Resume).await;
        }
        let mut healed = Vec::new();
        let mut lines = Vec::new();
        let mut problems = Vec::new();
        for node in &nodes {
            let name = &node.service;
            let heal =
                async || Injection::Heal.inject(&self.candidates.connector, &node.address).await;
            let peers = self.peers(node, &nodes);
            match self.unless_down(node, heal).await {
                Ok(true) => {
                    problems.extend(self.unblock(node, &peers).await);
                    healed.push(node);
                }
                Ok(false) if peers.is_empty() => {
                    lines.push(format!("{name}: down, so it has no faults"))
                }
                Ok(false) => lines.push(format!(
                    "{name}: down; if its peers still block it, run `ensemble fault heal`"
                )),
                Err(reason) => problems.push(format!("cannot heal {name}: {reason}")),
            }
        }
        ensure!(problems.is_empty(), problems.join("; "));
        if !healed.is_empty() {
            lines.insert(0, format!("{}: healed", list(healed)));
        }
        ensure!(!lines.is_empty(), "no system is running; start one with `ensemble up SYSTEM`");
        let remaining = self.remote_faults().await;
        let outcome =
            self.directory.address_commands(&[&remaining[..], &lines].concat().join("\n"));
        ensure!(remaining.is_empty() || !targets.is_empty(), outcome);
        Ok(outcome)
    }

    /// Names the services on other machines that report faults, which only that machine can heal.
    async fn remote_faults(&self) -> Vec<String> {
        let mut checks = JoinSet::new();
        for RemoteService { service, role, address, .. } in self.candidates.remote.clone() {
            let connector = self.candidates.connector.clone();
            checks.spawn(async move {
                let (reports, mut received) = mpsc::channel(1);
                let at = address.to_string();
                let is_faulty = tokio::select! {
                    _ = timeout(REMOTE_TIMEOUT, watch(&connector, &role, &at, &reports)) => false,
                    Some(report) = received.recv() => report.is_faulty,
                };
                let host = address.ip();
                is_faulty
                    .then(|| format!("{service}: still has faults; run this command on {host}"))
            });
        }
        let mut lines: Vec<_> = checks.join_all().await.into_iter().flatten().collect();
        lines.sort();
        lines
    }

    /// Returns the nodes of the same system as `node`, apart from the `excluded` ones.
    fn peers(&self, node: &Node, excluded: &[Node]) -> Vec<&Node> {
        let own = self.nodes.iter().find(|(_, other)| other == node).map(|(system, _)| system);
        let members = self.nodes.iter().filter(|(system, _)| Some(system) == own);
        members.map(|(_, peer)| peer).filter(|peer| !excluded.contains(peer)).collect()
    }

    /// Removes the peers' side of any partition from `node`, and returns the problems.
    async fn unblock(&self, node: &Node, peers: &[&Node]) -> Vec<String> {
        let connector = &self.candidates.connector;
        let mut problems = Vec::new();
        let Ok(Some(name)) = inject::peer_name(connector, &node.address).await else {
            return problems;
        };
        for peer in peers {
            let unblock =
                async || inject::unblock(connector, &peer.address, vec![name.clone()]).await;
            if self.unless_down(peer, unblock).await.is_err() {
                problems.push(format!(
                    "{0} is not responding and may still block {1}; run `ensemble fault heal {0}`",
                    peer.service, node.service
                ));
            }
        }
        problems
    }

    /// Sends a request that removes faults. Returns false if the node is down, and so has none.
    async fn unless_down(
        &self,
        node: &Node,
        request: impl AsyncFn() -> Result<(), InjectError>,
    ) -> Result<bool, InjectError> {
        // While a service is down, another program may have its port.
        let local = self.state.as_ref().and_then(|state| state.service(&node.service));
        if local.is_some_and(|service| service.pid.is_none()) {
            return Ok(false);
        }
        // A process that starts or exits during the request has no faults either.
        let is_listening = || node.address.parse().is_ok_and(has_listener);
        let was_listening = is_listening();
        match request().await {
            Ok(()) | Err(InjectError::FaultsAreOff) => Ok(true),
            Err(reason) if was_listening && is_listening() => Err(reason),
            Err(_) => Ok(false),
        }
    }
}

fn list<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> String {
    nodes.into_iter().map(|node| node.service.as_str()).collect::<Vec<_>>().join(", ")
}
