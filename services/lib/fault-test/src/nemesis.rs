//! The nemesis: injects faults, confirms that they took effect, and heals them.

mod damage;
mod scaling;
mod twin;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use chassis::client::inject::{self, Injection};
use chassis::platform::{Signal, Usage};
use command::{Failure, Frontend, Node};
use fs_err as fs;
use history::{Fault, FaultKind};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use self::damage::DamagedFile;
pub use self::scaling::{EXTRA_NODES, Ports, Scalable, Step};
use self::twin::Twin;
pub use self::twin::TwinPlan;
use crate::faults::NemesisConfig;
use crate::observer::Observer;
use crate::recorder::Recorder;
use crate::schedule::{Episode, Groups, Schedule};
use crate::{Work, network};

/// How long the nemesis tries to heal a node, and waits to see that a process has died.
const NODE_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
const DELAY: Injection = Injection::Delay { min_ms: 0, max_ms: 200 };
const BANDWIDTH: Injection = Injection::Bandwidth { kilobits_per_second: 1_000 };
const LOSS: Injection = Injection::Loss { probability: 0.3 };

/// The processes under test.
pub trait Cluster: Send + Sync {
    /// The frontend through which clients reach the nodes.
    fn frontend(&self) -> Arc<dyn Frontend>;

    /// Sends a signal to the process of a service. Returns false if it runs on Windows or in a
    /// container. The nemesis then requests the fault from the process itself.
    fn signal(&self, service: &str, signal: Signal) -> bool;

    /// Whether [`Self::kill`] works for a service. If not, the nemesis asks its process to exit.
    fn can_kill(&self, service: &str) -> bool;

    /// Kills the processes of these services at the same time, which stay down until
    /// [`Self::start`], or deletes their pods.
    fn kill(&self, services: &[String]) -> Work;

    /// Stops these services gracefully. They stay down until [`Self::start`]. Returns `None` if
    /// they run elsewhere.
    fn stop(&self, _services: &[String]) -> Option<Work> {
        None
    }

    /// A service's data directories, unless they hold a user's data, which a test must not touch.
    fn volumes(&self, _service: &str) -> Vec<PathBuf> {
        Vec::new()
    }

    /// Plans a second process with a service's settings, but with its own address and directory.
    fn plan_twin(&self, _service: &str) -> anyhow::Result<TwinPlan> {
        bail!("only local processes can be copied")
    }

    /// What a service's process has used, if the operating system tells.
    fn usage(&self, _service: &str) -> Option<Usage> {
        None
    }

    /// Starts a service that is down, or waits until its deleted pod is replaced.
    fn start(&self, service: &str) -> Work;

    /// Returns `None` if the test must not change the system's size.
    fn scalable(&self) -> Option<Arc<dyn Scalable>> {
        None
    }
}

/// Injects and heals faults.
pub(crate) struct Nemesis<'a> {
    pub(crate) config: &'a NemesisConfig,
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) observer: &'a Observer,
    pub(crate) schedule: Schedule,
    /// Receives each fault when it begins, and again if it turns out to have no effect.
    pub(crate) on_fault: &'a dyn Fn(&Fault),
    pub(crate) faults: Vec<Fault>,
    /// The faults that are not healed yet, from the oldest to the newest.
    pub(crate) active: Vec<ActiveFault>,
    /// The index of a fault after which the original size has yet to be restored.
    pub(crate) resized: Option<usize>,
    /// The first promise that the system broke during such a fault.
    pub(crate) scale_failure: Option<anyhow::Error>,
    /// The first service whose twin has not stopped.
    pub(crate) surviving_twin: Option<String>,
}

pub(crate) struct ActiveFault {
    /// The index in [`Nemesis::faults`].
    index: usize,
    nodes: Vec<Node>,
    /// The services that need [`Cluster::start`].
    stopped: Vec<String>,
    /// A file of the first node.
    damaged: Option<DamagedFile>,
    twin: Option<Twin>,
    /// How often the observer had lost each service before the fault.
    disconnects: BTreeMap<String, u64>,
    /// Whether all steps of the injection have ended.
    is_injected: bool,
}

impl Nemesis<'_> {
    /// Injects the faults of an episode, and waits for its duration. [`Self::heal`] ends it.
    pub(crate) async fn run(&mut self, episode: Episode) {
        let Episode { kind, duration, overlap, .. } = episode;
        self.begin(kind, duration).await;
        match overlap {
            Some(second) => {
                sleep(duration / 4).await;
                self.begin(second, duration / 2).await;
                sleep(duration / 2).await;
                self.heal_newest().await;
                sleep(duration / 4).await;
            }
            None => sleep(duration).await,
        }
    }

    /// The active fault, if the other nodes must take over the work of its nodes.
    pub(crate) fn tolerated_fault(&self) -> Option<Fault> {
        let fault = &self.faults[self.active.last()?.index];
        let is_tolerated = self.config.fails_over
            && fault.kind.isolates_nodes()
            && fault.nodes.len() <= (self.config.max_faulty)(self.nodes().len());
        (is_tolerated && fault.problem.is_none()).then(|| fault.clone())
    }

    /// Heals all faults.
    pub(crate) async fn heal(&mut self) {
        while !self.active.is_empty() {
            self.heal_newest().await;
        }
        self.restore_size().await;
    }

    fn nodes(&self) -> Vec<Node> {
        self.cluster.frontend().nodes(self.config.role)
    }

    pub(crate) fn choose(&mut self, kind: FaultKind) -> Groups<Node> {
        let targets = self.observer.targets();
        let mut hit = self.schedule.order(&self.nodes(), |node| targets.contains(&node.service));
        if kind == FaultKind::Stall || kind == FaultKind::Slow && self.schedule.is_first_round() {
            // A stalled disk or a slow link does the most harm if it is the leader's.
            hit.sort_by_key(|node| !targets.contains(&node.service));
        }
        let max_faulty = (self.config.max_faulty)(hit.len());
        let mut groups = self.schedule.split(kind, hit, max_faulty);
        if let Some(system) = self.cluster.scalable().filter(|_| kind == FaultKind::Scale) {
            groups.hit = system.nodes_after(system.smallest_size());
        }
        groups
    }

    pub(crate) async fn begin(&mut self, kind: FaultKind, duration: Duration) {
        let groups = self.choose(kind);
        self.begin_at(kind, &groups, duration).await;
    }

    /// Injects a fault into these nodes. [`Self::heal`] ends it.
    pub(crate) async fn begin_at(
        &mut self,
        kind: FaultKind,
        groups: &Groups<Node>,
        duration: Duration,
    ) {
        let fault = Fault {
            kind,
            nodes: services(&groups.hit),
            description: groups.describe(kind, |node| node.service.clone()),
            began_us: self.recorder.elapsed_us(),
            ended_us: u64::MAX,
            recovered_us: u64::MAX,
            problem: None,
        };
        (self.on_fault)(&fault);
        // Recorded first, so that an interrupted injection is healed too.
        self.active.push(ActiveFault {
            index: self.faults.len(),
            nodes: groups.hit.clone(),
            stopped: Vec::new(),
            damaged: None,
            twin: None,
            disconnects: self.observer.disconnects(),
            is_injected: false,
        });
        self.faults.push(fault);
        self.mark_faulty_nodes();
        let result = self.inject(kind, groups, duration).await;
        self.newest().is_injected = true;
        if let Err(problem) = result {
            self.report(self.faults.len() - 1, format!("{problem:#}"));
        }
    }

    fn newest(&mut self) -> &mut ActiveFault {
        self.active.last_mut().expect("a fault is active")
    }

    async fn inject(
        &mut self,
        kind: FaultKind,
        groups: &Groups<Node>,
        duration: Duration,
    ) -> anyhow::Result<()> {
        let Groups { hit, others, direction, slow_link, .. } = groups;
        let [for_ms, delay_ms, ramp_ms] = [duration, slow_link.delay, slow_link.ramp]
            .map(|time| u32::try_from(time.as_millis()).unwrap_or(u32::MAX));
        match kind {
            FaultKind::Kill | FaultKind::KillAll => self.kill(hit).await,
            FaultKind::Restart | FaultKind::RestartAll => self.stop(hit).await,
            FaultKind::Stall => self.request(hit, Injection::Stall { for_ms }).await,
            FaultKind::PowerLoss => self.request(hit, Injection::PowerLoss).await,
            FaultKind::Wipe => {
                self.kill(hit).await?;
                for volume in hit.iter().flat_map(|node| self.cluster.volumes(&node.service)) {
                    fs::remove_dir_all(&volume)?;
                    chassis::trust::create_directory(&volume, 0o700)?;
                }
                Ok(())
            }
            FaultKind::Damage => self.damage(hit).await,
            FaultKind::Twin => self.start_twin(&hit[0]).await,
            FaultKind::Pause | FaultKind::MajorityLoss => self.pause(hit, for_ms).await,
            FaultKind::Partition | FaultKind::OneWayPartition | FaultKind::Bridge => {
                let frontend = self.cluster.frontend();
                let named = |nodes| network::named(frontend.connector(), nodes);
                let (hit, others) = tokio::try_join!(named(hit), named(others))?;
                network::partition(frontend.connector(), hit, others, *direction).await
            }
            FaultKind::Delay => self.request(hit, DELAY).await,
            FaultKind::Loss => self.request(hit, LOSS).await,
            FaultKind::Bandwidth => self.request(hit, BANDWIDTH).await,
            FaultKind::Slow => self.request(hit, Injection::Slow { delay_ms, ramp_ms }).await,
            FaultKind::Scale | FaultKind::UnsafeRemoval | FaultKind::Move => {
                self.resize(kind).await
            }
            // The test sends the requests.
            FaultKind::Overload => Ok(()),
            FaultKind::Duplication => Err(anyhow!("real connections cannot duplicate messages")),
        }
    }

    /// Pauses processes with a signal, or else asks them to pause themselves for this time.
    async fn pause(&self, nodes: &[Node], for_ms: u32) -> anyhow::Result<()> {
        let mut running = nodes.to_vec();
        running.retain(|node| !self.cluster.signal(&node.service, Signal::Stop));
        self.request(&running, Injection::Pause { for_ms }).await
    }

    /// Kills processes. A container's runtime starts it again at once.
    async fn kill(&mut self, nodes: &[Node]) -> anyhow::Result<()> {
        let (killable, others): (Vec<_>, Vec<_>) =
            nodes.iter().cloned().partition(|node| self.cluster.can_kill(&node.service));
        if !killable.is_empty() {
            self.newest().stopped.extend(services(&killable));
            self.cluster.kill(&services(&killable)).await.map_err(described)?;
        }
        self.request(&others, Injection::Kill).await
    }

    /// Stops processes gracefully. A container's runtime starts it again at once.
    async fn stop(&mut self, nodes: &[Node]) -> anyhow::Result<()> {
        let Some(stopping) = self.cluster.stop(&services(nodes)) else {
            return self.request(nodes, Injection::Stop).await;
        };
        self.newest().stopped = services(nodes);
        stopping.await.map_err(described)
    }

    /// Requests a fault from all these processes at the same time.
    async fn request(&self, nodes: &[Node], fault: Injection) -> anyhow::Result<()> {
        network::inject(self.cluster.frontend().connector(), nodes, &fault).await
    }

    /// Heals the newest fault. It can be canceled and called again.
    async fn heal_newest(&mut self) {
        if let Some(twin) = self.active.last_mut().and_then(|active| active.twin.as_mut()) {
            twin.remove().await;
        }
        let Some(active) = self.active.last() else { return };
        let index = active.index;
        let result = if self.faults[index].kind.is_applied_by_process() {
            self.request_healing().await
        } else {
            self.heal_processes(active).await
        };
        match (active.is_injected, result) {
            (false, _) => self.report(index, "the test ended mid-injection".to_owned()),
            (true, Err(problem)) => self.report(index, format!("{problem:#}")),
            (true, Ok(())) => (),
        }
        self.faults[index].ended_us = self.recorder.elapsed_us();
        self.active.pop();
        self.mark_faulty_nodes();
    }

    /// Fails if the fault has affected no message and no sync.
    async fn request_healing(&self) -> anyhow::Result<()> {
        let mut requests = JoinSet::new();
        for node in self.nodes() {
            let frontend = self.cluster.frontend();
            let was_killed = self.was_killed_meanwhile(&node.service);
            requests.spawn(async move {
                let deadline = Instant::now() + NODE_TIMEOUT;
                loop {
                    match inject::heal(frontend.connector(), &node.address).await {
                        Ok(affected_messages) => return affected_messages,
                        // A new process has no faults, and may wait for the others to be healed.
                        Err(_) if was_killed || deadline <= Instant::now() => return 0,
                        Err(_) => sleep(RETRY_INTERVAL).await,
                    }
                }
            });
        }
        match requests.join_all().await.into_iter().sum::<u64>() {
            0 => Err(anyhow!("no running node reported an affected message or disk sync")),
            _ => Ok(()),
        }
    }

    /// Whether a fault after the newest active one may have ended this service's process.
    fn was_killed_meanwhile(&self, service: &String) -> bool {
        let later = self.active.last().map_or(&[][..], |active| &self.faults[active.index..]);
        let may_end = |kind: FaultKind| kind.kills_process() || kind == FaultKind::Scale;
        later.iter().any(|fault| may_end(fault.kind) && fault.nodes.contains(service))
    }

    /// Fails if a process that should have died has not.
    async fn heal_processes(&self, active: &ActiveFault) -> anyhow::Result<()> {
        for node in &active.nodes {
            self.cluster.signal(&node.service, Signal::Continue);
        }
        let mut result = Ok(());
        if let Some(file) = &active.damaged {
            // Its supervisor keeps restarting a node that refuses to run.
            if let Some(stopping) = self.cluster.stop(&services(&active.nodes[..1])) {
                result = stopping.await.map_err(described);
            }
            result = result.and(file.repair());
        }
        for service in &active.stopped {
            result = result.and(self.cluster.start(service).await.map_err(described));
        }
        let fault = &self.faults[active.index];
        let must_have_died =
            fault.kind.ends_process() && active.is_injected && fault.problem.is_none();
        let deadline = Instant::now() + NODE_TIMEOUT;
        for service in fault.nodes.iter().filter(|_| must_have_died) {
            while self.observer.disconnects().get(service) == active.disconnects.get(service) {
                if deadline <= Instant::now() {
                    bail!("{service} did not die");
                }
                sleep(RETRY_INTERVAL).await;
            }
        }
        result
    }

    /// Records that a fault had no effect.
    fn report(&mut self, index: usize, problem: String) {
        let fault = &mut self.faults[index];
        if fault.problem.is_none() {
            fault.problem = Some(problem);
            (self.on_fault)(fault);
        }
    }

    fn mark_faulty_nodes(&self) {
        let nodes = self.active.iter().flat_map(|active| services(&active.nodes));
        let absent = self.resized.iter().flat_map(|index| self.faults[*index].nodes.clone());
        self.observer.set_faulty(&nodes.chain(absent).collect());
    }
}

/// Returns the names of the services in alphabetical order.
fn services(nodes: &[Node]) -> Vec<String> {
    let mut services: Vec<_> = nodes.iter().map(|node| node.service.clone()).collect();
    services.sort();
    services
}

/// Converts a cluster's [`Failure`], which does not implement `Error`.
fn described(failure: Failure) -> anyhow::Error {
    anyhow!("{failure}")
}
