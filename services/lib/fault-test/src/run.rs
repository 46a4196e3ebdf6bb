//! Runs a fault test: the clients work, the nemesis injects and heals faults, the system recovers,
//! and the checkers examine the history.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use chassis::client::inject::Injection;
use chassis::platform::Signal;
use command::{Failure, Frontend, Node, Panel};
use serde::Serialize;
use tokio::time::{Instant, sleep, timeout};

use crate::check_result::{CheckResult, Violation};
use crate::faults::{Fault, FaultKind, Schedule};
use crate::history::{History, Recorder};
use crate::load::Load;
use crate::observer::{NodeEvent, NodeTimeline, Observer};
use crate::{Work, Workload};

/// The longest wait for a killed process to restart, and for a healed system to recover.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the clients continue after the recovery, so that they notice lost data.
const FINAL_LOAD_TIME: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const STATUS_INTERVAL: Duration = Duration::from_millis(250);
/// The time between two attempts to heal a node.
const HEAL_INTERVAL: Duration = Duration::from_millis(100);

/// The processes under test.
pub trait Cluster: Send + Sync {
    /// The frontend through which clients reach the nodes.
    fn frontend(&self) -> Arc<dyn Frontend>;

    /// Sends a signal to the process of a service. Returns false if it runs elsewhere, such as in a
    /// container. The nemesis then requests the fault from the process itself.
    fn signal(&self, service: &str, signal: Signal) -> bool;

    /// Stops a service, deletes its data, and starts it again.
    fn wipe(&self, service: &str) -> Work;
}

/// The options of a fault test.
#[derive(Clone, Debug)]
pub struct Options {
    /// Determines the operations and faults, but not process scheduling.
    pub seed: u64,
    /// How long faults are injected.
    pub length: Duration,
    /// The number of clients.
    pub clients: u64,
    /// The time between two operations of a client.
    pub period: Duration,
    /// The faults to inject.
    pub kinds: Vec<FaultKind>,
}

/// The progress of a running fault test.
#[derive(Clone, Debug)]
pub enum Progress {
    /// The number of operations so far.
    Operations(usize),
    /// A fault begins on these services.
    Fault(FaultKind, Vec<String>),
    /// All faults are healed.
    Healed,
    /// A fault cannot be injected.
    Problem(String),
}

/// The result of a fault test.
#[derive(Clone, Debug)]
pub struct TestRun {
    /// The operations of the clients.
    pub history: History,
    /// The results of the checks on the history and on the observed nodes.
    pub results: Vec<CheckResult>,
    /// The faults in their order.
    pub faults: Vec<Fault>,
    /// The nodes over time.
    pub nodes: Vec<NodeTimeline>,
    /// The events of the nodes.
    pub events: Vec<NodeEvent>,
    /// When the test ended, in microseconds since the start.
    pub ended_us: u64,
}

/// The longest time without a successful operation of any client, after one kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Outage {
    /// The kind of the fault.
    pub kind: FaultKind,
    /// How often it was injected.
    pub count: usize,
    /// The longest time between two successful operations, in microseconds.
    pub longest_us: u64,
}

/// Runs a fault test until its time is over, or until `interrupted` completes. In both cases, all
/// faults are healed and the history so far is checked.
///
/// # Errors
///
/// A client cannot run at all, so that there is nothing to check.
pub async fn run(
    workload: &Workload,
    panel: &'static Panel,
    cluster: Arc<dyn Cluster>,
    options: &Options,
    on_progress: impl Fn(Progress),
    interrupted: impl Future<Output = ()>,
) -> Result<TestRun, Failure> {
    let frontend = cluster.frontend();
    let Options { seed, length, clients, period, ref kinds } = *options;
    let mut load = Load::start(workload, frontend.clone(), seed, clients, period);
    let recorder = load.recorder.clone();
    let observer = Observer::start(&recorder, &frontend, panel, workload.nemesis.is_target);
    let mut nemesis = Nemesis {
        cluster,
        nodes: frontend.nodes(workload.nemesis.role),
        frontend,
        recorder: recorder.clone(),
        observer: &observer,
        on_progress: &on_progress,
        faults: Vec::new(),
    };
    let failure = tokio::select! {
        () = interrupted => None,
        () = sleep(length) => None,
        () = nemesis.run(workload, Schedule::new(seed, kinds, length)) => None,
        () = report_progress(&recorder, &on_progress) => None,
        failure = load.failure() => Some(failure),
    };
    nemesis.heal().await;
    if let Some(failure) = failure {
        return Err(failure);
    }
    on_progress(Progress::Healed);
    let recovery = check_recovery(&load, clients).await;
    sleep(FINAL_LOAD_TIME).await;
    let faults = std::mem::take(&mut nemesis.faults);
    let history = load.end(workload).await?;
    let ended_us = recorder.elapsed_us();
    let (observed, nodes, events) = observer.finish();
    let mut results = (workload.check)(&history);
    results.push(recovery);
    results.extend(observed);
    Ok(TestRun { history, results, faults, nodes, events, ended_us })
}

/// Reports the number of operations until the history is full.
async fn report_progress(recorder: &Recorder, on_progress: &impl Fn(Progress)) {
    while !recorder.is_full() {
        on_progress(Progress::Operations(recorder.count(u64::MAX).0));
        sleep(STATUS_INTERVAL).await;
    }
}

/// Waits until as many new operations have succeeded as there are clients.
async fn check_recovery(load: &Load, clients: u64) -> CheckResult {
    let clients = usize::try_from(clients).unwrap_or(usize::MAX);
    let has_recovered = timeout(RECOVERY_TIMEOUT, load.progress(clients)).await.is_ok();
    let violation = (!has_recovered).then(|| Violation {
        reason: format!(
            "{} s after the last fault, operations still do not succeed",
            RECOVERY_TIMEOUT.as_secs()
        ),
        operations: Vec::new(),
    });
    let title = "The system recovers after the faults are healed";
    CheckResult::new("test/recovery", title, clients, violation)
}

/// Injects and heals faults.
struct Nemesis<'a, T> {
    cluster: Arc<dyn Cluster>,
    nodes: Vec<Node>,
    frontend: Arc<dyn Frontend>,
    recorder: Arc<Recorder>,
    observer: &'a Observer,
    on_progress: &'a T,
    faults: Vec<Fault>,
}

impl<T: Fn(Progress)> Nemesis<'_, T> {
    /// Injects one fault after another, forever.
    async fn run(&mut self, workload: &Workload, mut schedule: Schedule) {
        let config = &workload.nemesis;
        while let Some((kind, duration, pause)) = schedule.next() {
            sleep(pause + config.recovery_time).await;
            let targets = self.observer.targets();
            let is_target = |index: &usize| targets.contains(&self.nodes[*index].service);
            let targets: Vec<_> = (0..self.nodes.len()).filter(is_target).collect();
            let max = (config.max_faulty)(self.nodes.len());
            let chosen = schedule.choose(self.nodes.len(), max, &targets);
            let services = chosen.iter().map(|index| self.nodes[*index].service.clone());
            let services: Vec<_> = services.collect();
            (self.on_progress)(Progress::Fault(kind, services.clone()));
            let began_us = self.recorder.elapsed_us();
            self.observer.set_faulty(&services.iter().cloned().collect());
            let fault = Fault { kind, nodes: services, began_us, ended_us: u64::MAX };
            // Recorded first, so that an interrupted fault is healed too.
            self.faults.push(fault);
            for index in chosen {
                self.inject(kind, index, duration, &mut schedule).await;
            }
            if !kind.kills_process() {
                sleep(duration).await;
            }
            self.heal().await;
        }
        // There are no faults to inject.
        pending().await
    }

    async fn inject(
        &self,
        kind: FaultKind,
        index: usize,
        duration: Duration,
        schedule: &mut Schedule,
    ) {
        let Node { service, address, .. } = &self.nodes[index];
        let injection = kind.injection(duration, &mut schedule.random);
        let is_signalled = (kind == FaultKind::Kill && self.cluster.signal(service, Signal::Kill))
            || (kind == FaultKind::Freeze && self.cluster.signal(service, Signal::Stop));
        let result = if is_signalled {
            Ok(())
        } else if kind == FaultKind::Wipe {
            self.cluster.wipe(service).await.map_err(|error| error.to_string())
        } else {
            injection.inject(self.frontend.connector(), address).await
        };
        if let Err(reason) = result {
            (self.on_progress)(Progress::Problem(format!("{} {service}: {reason}", kind.name())));
        }
    }

    /// Heals the last fault, and waits until its nodes are reachable again.
    async fn heal(&mut self) {
        let Some(fault) = self.faults.last_mut().filter(|fault| fault.ended_us == u64::MAX) else {
            return;
        };
        let faulty: BTreeSet<_> = fault.nodes.iter().cloned().collect();
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        for node in self.nodes.iter().filter(|node| faulty.contains(&node.service)) {
            if fault.kind == FaultKind::Freeze {
                self.cluster.signal(&node.service, Signal::Continue);
            }
            let heal = Injection::Heal;
            while fault.kind.is_network_fault()
                && heal.inject(self.frontend.connector(), &node.address).await.is_err()
                && Instant::now() < deadline
            {
                sleep(HEAL_INTERVAL).await;
            }
        }
        fault.ended_us = self.recorder.elapsed_us();
        if fault.kind.kills_process() {
            // The observer needs a moment to notice that a process has died.
            sleep(HEAL_INTERVAL).await;
            while !self.observer.running().is_superset(&faulty) && Instant::now() < deadline {
                sleep(POLL_INTERVAL).await;
            }
            fault.ended_us = self.recorder.elapsed_us();
        }
        self.observer.set_faulty(&BTreeSet::new());
    }
}

impl TestRun {
    /// Whether no check has failed.
    pub fn passed(&self) -> bool {
        self.results.iter().all(|result| result.violation.is_none())
    }

    /// The longest outage after each kind of fault.
    pub fn outages(&self) -> Vec<Outage> {
        let succeeded =
            self.history.operations.iter().filter(|operation| operation.response().is_some());
        let mut responses: Vec<_> = succeeded.map(|operation| operation.ended_us).collect();
        responses.sort_unstable();
        let mut outages = BTreeMap::new();
        for (index, fault) in self.faults.iter().enumerate() {
            // After the last fault, the clients continue until they are stopped.
            let end = responses.last().copied().unwrap_or(self.ended_us).max(fault.began_us);
            let next = self.faults.get(index + 1).map_or(end, |next| next.began_us);
            let from = responses.partition_point(|at| *at < fault.began_us);
            let to = responses.partition_point(|at| *at < next);
            let times = [fault.began_us].into_iter().chain(responses[from..to].iter().copied());
            let times: Vec<_> = times.chain([next]).collect();
            let longest_us = times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0);
            let outage = outages.entry(fault.kind).or_insert((0, 0));
            *outage = (outage.0 + 1, longest_us.max(outage.1));
        }
        let outage = |(kind, (count, longest_us))| Outage { kind, count, longest_us };
        outages.into_iter().map(outage).collect()
    }
}
