//! `ensemble scale`: changes the number of nodes of a running system.
//!
//! The command compares the actual processes and members with the desired size, and performs only
//! the steps that are still needed. You can therefore kill the command at any point and run it
//! again, with the same size or another one. Two rules make that safe:
//!
//! - The stored size covers every node that the system may depend on. The size grows before a new
//!   node starts, and shrinks only after the remaining nodes have been seen to work without the
//!   removed node.
//! - A node's data is deleted last, when its removal is committed and its process has stopped.
//!
//! The desired size is stored until it is reached, so that `ensemble up` knows about the change.
//!
//! The steps that differ between systems are in each system's [`Membership`].

use std::collections::BTreeSet;
use std::ops::RangeBounds;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use command::{Failure, Frontend, Node};
use system::membership::{Departure, Membership, Progress};
use tokio::time::{Instant, sleep};

use super::health::check_all;
use super::services;
use super::system::frontend::Terminal;
use super::up::add::{AddedServices, assign_ports};
use crate::cluster::planning::plan_on_ports;
use crate::cluster::startup::DEFAULT_TIMEOUT_S;
use crate::cluster::{containers, sizes, textbook};
use crate::compose::plan::Unit;
use crate::compose::sizes::{Resize, Scaling, Size, Sizes};
use crate::compose::topology::{Selection, Topology};
use crate::context::Context;
use crate::supervisor::control::{self, Request};
use crate::supervisor::directory::StateDirectory;
use crate::supervisor::preflight;
use crate::supervisor::state::{Phase, ServiceState, State};
use crate::terminal::notify;
use crate::terminal::time::short;
use crate::terminal::wrap::print_line;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The deadline of one request to the system, in seconds.
pub(super) const REQUEST_TIMEOUT: f64 = 5.0;
/// The minimum time between progress messages, and before the first one.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// How long the remaining nodes get to show that they work without a node before it is restarted.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(15);

/// Change the number of nodes or workers in a running system
///
/// New nodes get the same settings as the running ones, and any stopped nodes are started. When you
/// scale down, the highest-numbered nodes leave one at a time, after finishing their tasks or
/// handing over their data. Clients can keep working throughout.
///
/// You can interrupt this command at any point. Run it again to finish the change, or run it with
/// the old number to undo it.
///
/// raft can have 1 to 9 nodes, gossip up to 100, and multicast and tokenring up to 15. tasks,
/// broker and pipeline can have up to 16 workers. chord can have up to 32 nodes, or 64 if it was
/// started with more than 32. multicast and tokenring cannot shrink below their initial size.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble scale chord 20
  ensemble scale raft=3
  ensemble scale tasks +1")]
pub(crate) struct Arguments {
    /// A system from `ensemble list`, or SYSTEM=NUMBER as in Docker Compose
    system: String,
    /// The new number, or a difference such as +1 or -2
    #[arg(value_name = "NUMBER", allow_negative_numbers = true, value_parser = change)]
    nodes: Option<Change>,
    /// Stop nodes without waiting for their tasks, locks or keys, which may be lost
    ///
    /// This never skips a Raft membership change.
    #[arg(long)]
    force: bool,
    /// How many seconds to wait for each step [default: 60; no limit for running tasks and locks]
    #[arg(long, value_name = "SECONDS")]
    timeout: Option<u64>,
}

impl Arguments {
    /// Returns the system and its change, from either `raft 7` or `raft=7`.
    fn target(&self) -> Result<(&str, Change), &'static str> {
        match (self.system.split_once('='), self.nodes) {
            (None, Some(nodes)) => Ok((&self.system, nodes)),
            (Some((system, nodes)), None) => Ok((system, change(nodes)?)),
            _ => Err("expected a system and a number, as in `ensemble scale raft 7`"),
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Change {
    To(u32),
    By(i32),
}

impl Change {
    /// Repeating an interrupted `-2` finishes that change, instead of removing two more nodes.
    fn resolve(self, size: Size, is_forced: bool) -> Resize {
        let target = |from: u32| match self {
            Self::To(to) => to,
            Self::By(difference) => from.saturating_add_signed(difference),
        };
        let repeated = size.unfinished.filter(|resize| resize.to == target(resize.from));
        let from = repeated.map_or(size.nodes, |resize| resize.from);
        Resize { from, to: target(from), is_forced }
    }
}

fn change(text: &str) -> Result<Change, &'static str> {
    let parsed = if text.starts_with(['+', '-']) {
        text.parse().map(Change::By)
    } else {
        text.parse().map(Change::To)
    };
    parsed.or(Err("expected a number such as 7, or a difference such as +1"))
}

pub(crate) async fn run(arguments: &Arguments, context: &Context) -> Result<ExitCode> {
    let started = Instant::now();
    let Arguments { force, timeout, .. } = arguments;
    let (system, nodes) = match arguments.target() {
        Ok(target) => target,
        Err(remedy) => {
            notify!("{remedy}");
            return Ok(ExitCode::from(2));
        }
    };
    let topology = context.topology()?;
    let scaling = topology.scaling(system)?;
    let directory = context.directory()?;
    let Some(state) = directory.running()?.filter(|state| scaling.count(state.names()) > 0) else {
        let in_containers = containers::projects().await;
        ensure!(
            in_containers.values().all(|project| !project.systems.contains(system)),
            "{system} runs under Docker Compose; use `ensemble config {system} --nodes NUMBER` to \
             generate a Compose file for a new cluster of that size"
        );
        bail!("{system} is not running; start it with `ensemble up {system} --nodes NUMBER`");
    };
    textbook::check_scaling(system, scaling, &state, &directory)?;
    let _lock = directory.lock_size(system)?;
    let size = sizes::present(&topology, &directory, system)?;
    let resize = nodes.resolve(size, *force);
    let nodes = resize.to;
    scaling.check(system, size.scaled_to(nodes))?;
    let membership = catalog::membership(system);
    for (name, volume) in directory.volumes_of(scaling) {
        if membership.remove.is_some() && scaling.number_of(&name) > Some(nodes.min(size.nodes)) {
            textbook::check_deletable(&volume, scaling.marker.as_deref())?;
        }
    }
    let scaled = System {
        name: system,
        scaling,
        membership,
        topology: &topology,
        directory,
        context,
        desired: nodes,
        is_forced: *force,
        timeout: Duration::from_secs(timeout.unwrap_or(DEFAULT_TIMEOUT_S)),
        waits_for_work: timeout.is_none(),
    };
    if let Err(error) = scaled.reconcile(size.with_unfinished(Some(resize))).await {
        let command = resize.command(system);
        bail!("{error:#}\nThe change is not finished. Run `{command}` to continue it.");
    }
    let elapsed = short(started.elapsed());
    let from = if size.nodes == nodes { String::new() } else { format!(" from {}", size.nodes) };
    print_line(format!("{system}: scaled{from} to {nodes} after {elapsed}"))?;
    Ok(ExitCode::SUCCESS)
}

/// Continues the changes that were interrupted when these systems stopped. Until then, a node that
/// has already been removed would never become healthy.
///
/// # Errors
///
/// A change fails again. The other systems' changes are still made.
pub(super) async fn resume(sizes: &Sizes, timeout: u64, context: &Context) -> Result<()> {
    let mut failures = Vec::new();
    for (system, size) in sizes {
        let Some(resize) = size.unfinished else { continue };
        let command = resize.command(system);
        notify!("continuing `{command}`, which was interrupted");
        let arguments = Arguments {
            system: system.clone(),
            nodes: Some(Change::To(resize.to)),
            force: resize.is_forced,
            timeout: Some(timeout),
        };
        if let Err(error) = Box::pin(run(&arguments, context)).await {
            failures.push(format!("{system} was started, but `{command}` failed: {error:#}"));
        }
    }
    ensure!(failures.is_empty(), failures.join("\n"));
    Ok(())
}

/// A running system whose size changes.
struct System<'a> {
    name: &'a str,
    scaling: &'a Scaling,
    membership: &'a Membership,
    topology: &'a Topology,
    directory: StateDirectory,
    context: &'a Context,
    /// The target number of nodes.
    desired: u32,
    is_forced: bool,
    /// The limit for each step.
    timeout: Duration,
    /// Whether the timeout is suspended while a node finishes a user's work.
    waits_for_work: bool,
}

impl System<'_> {
    /// Brings the system from its stored size to the desired one.
    async fn reconcile(&self, size: Size) -> Result<()> {
        // Even a leaving node must run: the others may need its vote to let it go.
        self.start(size).await?;
        for number in (self.desired + 1..=size.nodes).rev() {
            self.retire(size.scaled_to(number)).await?;
        }
        self.delete_unused_volumes(size.nodes.min(self.desired)).await?;
        if self.membership.remove.is_some() {
            // Initial members that were removed come back without data. If they all started at
            // once, they could make up a majority of the initial members and form a second cluster.
            for count in size.nodes..self.desired {
                self.wait_for_members(count, self.timeout).await?;
                self.start(size.scaled_to(count + 1)).await?;
            }
        } else if size.nodes < self.desired {
            self.start(size.scaled_to(self.desired)).await?;
        }
        self.wait_for_members(self.desired, self.timeout).await?;
        self.directory.write_size(self.name, size.scaled_to(self.desired).with_unfinished(None))?;
        for ServiceState { service, address, .. } in self.services(size.nodes + 1..).await?.services
        {
            print_line(format!("{service}: healthy at {address}"))?;
        }
        Ok(())
    }

    async fn state(&self) -> Result<State> {
        control::state(&self.directory).await?.context("the cluster has stopped")
    }

    /// Returns the state of the nodes with these numbers.
    async fn services(&self, numbers: impl RangeBounds<u32>) -> Result<State> {
        let mut state = self.state().await?;
        let is_wanted = |name: &str| {
            self.scaling.number_of(name).is_some_and(|number| numbers.contains(&number))
        };
        state.services.retain(|service| is_wanted(&service.service));
        Ok(state)
    }

    async fn nodes(&self, numbers: impl RangeBounds<u32>) -> Result<Vec<Node>> {
        Ok(self.services(numbers).await?.nodes(self.name))
    }

    /// Stores this size, and starts each of its nodes that is missing, stopped or still stopping.
    async fn start(&self, size: Size) -> Result<()> {
        let state = self.state().await?;
        let topology = self.topology.with_sizes(&[(self.name.to_owned(), size)].into())?;
        let nodes = topology.role_services().filter(|name| self.scaling.number_of(name).is_some());
        let names = nodes.map(str::to_owned).collect();
        let certs = state.certs().map(ToOwned::to_owned);
        let selection = Selection { names, host: state.host, certs };
        let assign = async |wanted| assign_ports(&self.directory, wanted).await;
        let mut plan = plan_on_ports(topology, &selection, assign).await?;
        plan.units.retain(|unit| self.scaling.number_of(&unit.service).is_some());
        let is_present = |unit: &mut Unit| state.service(&unit.service).is_some();
        let present: Vec<_> = plan.units.extract_if(.., is_present).collect();
        preflight::check(&plan, state.certs()).await?;
        for unit in &mut plan.units {
            // This shell may lack the settings with which the system was started.
            if let Some(original) = present.iter().find(|other| other.role.name == unit.role.name) {
                unit.environment
                    .retain(|name, value| original.environment.get(name) != Some(value));
                unit.copy_of = Some(original.service.clone());
            }
        }
        self.directory.write_size(self.name, size)?;
        let present = present.into_iter().map(|unit| unit.service).collect();
        control::send(&self.directory, &Request::Start(present)).await?;
        if !plan.units.is_empty() {
            AddedServices::start(plan, &self.directory, self.context).await?;
        }
        Ok(())
    }

    /// Takes the last node out of a system of this size, and stops it.
    async fn retire(&self, size: Size) -> Result<()> {
        let number = size.nodes;
        let started = Instant::now();
        let skips_checks = self.is_forced && self.membership.remove.is_none();
        loop {
            if !skips_checks {
                self.wait_for_members(self.desired, self.timeout).await?;
                self.drain(number).await?;
                self.remove_member(number, self.timeout).await?;
            }
            let node = self.services(number..=number).await?;
            let stop_timeout = self.timeout.as_secs().max(DEFAULT_TIMEOUT_S);
            services::remove(self.directory.clone(), node, stop_timeout).await?;
            if skips_checks {
                break;
            }
            let Err(error) = self.confirm_departure(number).await else { break };
            // The others may have lost their majority with this node.
            notify!("starting node {number} again, because {error:#}");
            self.start(size).await?;
            ensure!(started.elapsed() < self.timeout, error);
        }
        self.directory.write_size(self.name, size.scaled_to(number - 1))
    }

    /// Waits until the node with this number has finished its work and handed over its data.
    async fn drain(&self, number: u32) -> Result<()> {
        let step = async |frontend: &dyn Frontend| {
            // A node may exit on its own once it is drained.
            let Some(next) = self.nodes(number..=number).await?.pop() else {
                return Ok(Progress::Done);
            };
            let staying = self.nodes(..=self.desired).await?;
            let leaving = self.nodes(self.desired + 1..).await?;
            (self.membership.drain)(frontend, &Departure { staying, leaving, next }).await
        };
        let drained = self.repeat(self.timeout, step).await;
        drained.with_context(|| format!("cannot stop node {number} without --force"))
    }

    async fn remove_member(&self, number: u32, timeout: Duration) -> Result<()> {
        let Some(remove) = self.membership.remove else { return Ok(()) };
        self.repeat(timeout, async |frontend| remove(frontend, number).await).await
    }

    /// Checks that the system works without a node that has stopped. A partition may have kept the
    /// node from leaving, and a new node may have joined just before it stopped.
    async fn confirm_departure(&self, number: u32) -> Result<()> {
        self.remove_member(number, CONFIRMATION_TIMEOUT).await?;
        self.wait_for_members(self.desired, CONFIRMATION_TIMEOUT).await
    }

    /// Deletes the data of the removed members after the first `count` nodes. Other systems keep
    /// their volumes, which may hold results that nobody else has.
    async fn delete_unused_volumes(&self, count: u32) -> Result<()> {
        if self.membership.remove.is_none() {
            return Ok(());
        }
        let state = self.state().await?;
        let mut unused = BTreeSet::new();
        for (name, volume) in self.directory.volumes_of(self.scaling) {
            let number = self.scaling.number_of(&name).filter(|number| count < *number);
            if let Some(number) = number.filter(|_| state.service(&name).is_none()) {
                // The system has the last word on who is a member, not the stored size.
                self.remove_member(number, self.timeout).await?;
                unused.insert(volume);
            }
        }
        self.directory.delete_volumes(&unused)
    }

    /// Waits until the first `count` nodes are full members, and ready for requests.
    async fn wait_for_members(&self, count: u32, timeout: Duration) -> Result<()> {
        let step = async |frontend: &dyn Frontend| {
            let state = self.services(..=count).await?;
            // A node that an interrupted command told to leave may have exited only now.
            if state.services.iter().any(|service| service.state == Phase::Finished) {
                control::send(&self.directory, &Request::Start(state.names())).await?;
            }
            let admission = (self.membership.admit)(frontend, &state.nodes(self.name)).await;
            // A node's own explanation is the more helpful one.
            first_obstacle(&state).await.map_or(admission, |reason| Ok(Progress::Blocked(reason)))
        };
        self.repeat(timeout, step).await
    }

    /// Repeats a step until it is done, and tells the user what it is waiting for.
    async fn repeat(
        &self,
        timeout: Duration,
        step: impl AsyncFn(&dyn Frontend) -> Result<Progress, Failure>,
    ) -> Result<()> {
        let mut started = Instant::now();
        let mut shown = String::new();
        let mut shown_at = started;
        let terminal = Terminal::with_timeout(REQUEST_TIMEOUT, self.name, self.context).await?;
        loop {
            self.state().await?;
            let (reason, hint) = match step(&terminal).await {
                Ok(Progress::Done) => return Ok(()),
                Ok(Progress::Working(reason)) => {
                    if self.waits_for_work {
                        started = Instant::now();
                    }
                    (reason, "; use --force to skip the wait")
                }
                Ok(Progress::Blocked(reason)) => (reason, ""),
                Err(failure) => (failure.to_string(), ""),
            };
            ensure!(started.elapsed() < timeout, "after {} s, {reason}", timeout.as_secs());
            if reason != shown && PROGRESS_INTERVAL <= shown_at.elapsed() {
                notify!("waiting: {}{hint}", self.directory.address_commands(&reason));
                shown = reason;
                shown_at = Instant::now();
            }
            // Polling a hundred starting nodes at full speed would slow them down.
            sleep((started.elapsed() / 8).clamp(RETRY_INTERVAL, PROGRESS_INTERVAL)).await;
        }
    }
}

/// Describes the first of these services that is not ready for requests.
async fn first_obstacle(state: &State) -> Option<String> {
    let describe = |service: &ServiceState, waiting: Option<&str>| {
        format!("{} {}", service.service, waiting.unwrap_or("is not ready; see `ensemble ps`"))
    };
    if let Some(service) = state.services.iter().find(|service| service.state != Phase::Healthy) {
        return Some(describe(service, service.waiting.as_deref()));
    }
    // The supervisor notices a failure only after several checks.
    let addresses = state.services.iter().map(|service| service.address);
    let health = check_all(addresses, state.client_certs.as_deref()).await;
    let (service, health) =
        state.services.iter().zip(&health).find(|(_, health)| !health.is_serving())?;
    Some(describe(service, health.waiting()))
}
