//! Runs a proof: clients call, faults come and go, and then the system has to serve again.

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
use crate::observation::{Mark, NodeLine, Observer};
use crate::{Work, Workload};

/// The time until a killed process answers again, and until a healed system serves again.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long clients continue to call when the system serves again, so that they see what was lost.
const AFTERMATH: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const STATUS_INTERVAL: Duration = Duration::from_millis(250);
/// How often an ended fault is reported to its node until the node has heard it.
const HEAL_INTERVAL: Duration = Duration::from_millis(100);

/// The processes that are tested.
pub trait Cluster: Send + Sync {
    /// The nodes, for clients.
    fn frontend(&self) -> Arc<dyn Frontend>;

    /// Sends a signal to the process of a service. Returns false if it runs elsewhere, such as in a
    /// container. The process itself is then asked to do the same.
    fn signal(&self, service: &str, signal: Signal) -> bool;

    /// Stops a service, deletes its data, and starts it again.
    fn wipe(&self, service: &str) -> Work;
}

/// How to run a proof.
#[derive(Clone, Debug)]
pub struct Options {
    /// Repeats the decisions of the clients and the faults, but not the moments at which processes
    /// run.
    pub seed: u64,
    /// How long faults are injected.
    pub length: Duration,
    /// The number of clients.
    pub clients: u64,
    /// The time between two calls of a client.
    pub period: Duration,
    /// The faults to inject.
    pub kinds: Vec<FaultKind>,
}

/// What a proof tells while it runs.
#[derive(Clone, Debug)]
pub enum Progress {
    /// Calls so far.
    Calls(usize),
    /// A fault begins on these services.
    Fault(FaultKind, Vec<String>),
    /// All faults have ended.
    Healed,
    /// A fault cannot be injected.
    Problem(String),
}

/// The result of a proof.
#[derive(Clone, Debug)]
pub struct TestRun {
    /// What the clients did.
    pub history: History,
    /// The guarantees on the history and on the observed nodes.
    pub results: Vec<CheckResult>,
    /// The faults in their order.
    pub faults: Vec<Fault>,
    /// The nodes over time.
    pub nodes: Vec<NodeLine>,
    /// The events of the nodes.
    pub marks: Vec<Mark>,
    /// When the proof ended, in microseconds since the start.
    pub ended_us: u64,
}

/// The longest time without an answer for any client, after one kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Outage {
    /// The kind of the fault.
    pub kind: FaultKind,
    /// How often it was injected.
    pub count: usize,
    /// The longest time between two answers, in microseconds.
    pub longest_us: u64,
}

/// Runs a proof until its time is over, or until `interrupted` completes. In both cases, all faults
/// end and the history so far is judged.
///
/// # Errors
///
/// The system cannot be called at all, so that there is nothing to judge.
pub async fn run(
    workload: &Workload,
    panel: &'static Panel,
    site: Arc<dyn Cluster>,
    options: &Options,
    tell: impl Fn(Progress),
    interrupted: impl Future<Output = ()>,
) -> Result<TestRun, Failure> {
    let frontend = site.frontend();
    let Options { seed, length, clients, period, ref kinds } = *options;
    let mut load = Load::start(workload, frontend.clone(), seed, clients, period);
    let recorder = load.recorder.clone();
    let observer = Observer::start(&recorder, &frontend, panel, workload.faults.is_target);
    let mut breaker = Nemesis {
        site,
        nodes: frontend.nodes(workload.faults.role),
        frontend,
        recorder: recorder.clone(),
        observer: &observer,
        tell: &tell,
        faults: Vec::new(),
    };
    let failure = tokio::select! {
        () = interrupted => None,
        () = sleep(length) => None,
        () = breaker.run(workload, Schedule::new(seed, kinds, length)) => None,
        () = report_calls(&recorder, &tell) => None,
        failure = load.failure() => Some(failure),
    };
    breaker.heal().await;
    if let Some(failure) = failure {
        return Err(failure);
    }
    tell(Progress::Healed);
    let serves_again = wait_until_served(&load, clients).await;
    sleep(AFTERMATH).await;
    let faults = std::mem::take(&mut breaker.faults);
    let history = load.end(workload).await?;
    let ended_us = recorder.elapsed_us();
    let (observed, nodes, marks) = observer.finish();
    let mut results = (workload.judge)(&history);
    results.push(serves_again);
    results.extend(observed);
    Ok(TestRun { history, results, faults, nodes, marks, ended_us })
}

/// Tells the number of calls until the history is full.
async fn report_calls(recorder: &Recorder, tell: &impl Fn(Progress)) {
    while !recorder.is_full() {
        tell(Progress::Calls(recorder.count(u64::MAX).0));
        sleep(STATUS_INTERVAL).await;
    }
}

/// Waits until there were as many new answers as there are clients.
async fn wait_until_served(load: &Load, clients: u64) -> CheckResult {
    let clients = usize::try_from(clients).unwrap_or(usize::MAX);
    let is_served = timeout(RECOVERY_TIMEOUT, load.progress(clients)).await.is_ok();
    let violation = (!is_served).then(|| Violation {
        reason: format!(
            "{} s after the last fault, clients still wait",
            RECOVERY_TIMEOUT.as_secs()
        ),
        calls: Vec::new(),
    });
    let title = "After the faults, the system serves again";
    CheckResult::new("test/serves-again", title, clients, violation)
}

struct Nemesis<'a, T> {
    site: Arc<dyn Cluster>,
    nodes: Vec<Node>,
    frontend: Arc<dyn Frontend>,
    recorder: Arc<Recorder>,
    observer: &'a Observer,
    tell: &'a T,
    faults: Vec<Fault>,
}

impl<T: Fn(Progress)> Nemesis<'_, T> {
    /// Injects one fault after another, for ever.
    async fn run(&mut self, workload: &Workload, mut schedule: Schedule) {
        let faults = &workload.faults;
        while let Some((kind, lasting, pause)) = schedule.next() {
            sleep(pause + faults.repair).await;
            let targets = self.observer.targets();
            let is_target = |place: &usize| targets.contains(&self.nodes[*place].service);
            let targets: Vec<_> = (0..self.nodes.len()).filter(is_target).collect();
            let most = (faults.at_once)(self.nodes.len());
            let chosen = schedule.choose(self.nodes.len(), most, &targets);
            let services = chosen.iter().map(|place| self.nodes[*place].service.clone());
            let services: Vec<_> = services.collect();
            (self.tell)(Progress::Fault(kind, services.clone()));
            let began_us = self.recorder.elapsed_us();
            self.observer.set_faulty(&services.iter().cloned().collect());
            let strike = Fault { kind, nodes: services, began_us, ended_us: u64::MAX };
            // Recorded first, so that an interrupted fault is healed too.
            self.faults.push(strike);
            for place in chosen {
                self.inject(kind, place, lasting, &mut schedule).await;
            }
            if !kind.ends_process() {
                sleep(lasting).await;
            }
            self.heal().await;
        }
        // There are no faults to inject.
        pending().await
    }

    async fn inject(&self, kind: FaultKind, place: usize, time: Duration, schedule: &mut Schedule) {
        let Node { service, address, .. } = &self.nodes[place];
        let fault = kind.fault(time, &mut schedule.random);
        let is_signalled = (kind == FaultKind::Kill && self.site.signal(service, Signal::Kill))
            || (kind == FaultKind::Freeze && self.site.signal(service, Signal::Stop));
        let result = if is_signalled {
            Ok(())
        } else if kind == FaultKind::Wipe {
            self.site.wipe(service).await.map_err(|error| error.to_string())
        } else {
            fault.inject(self.frontend.connector(), address).await
        };
        if let Err(reason) = result {
            (self.tell)(Progress::Problem(format!("{} {service}: {reason}", kind.name())));
        }
    }

    /// Ends the last fault, and waits until its nodes answer again.
    async fn heal(&mut self) {
        let Some(strike) = self.faults.last_mut().filter(|strike| strike.ended_us == u64::MAX)
        else {
            return;
        };
        let broken: BTreeSet<_> = strike.nodes.iter().cloned().collect();
        let until = Instant::now() + RECOVERY_TIMEOUT;
        for node in self.nodes.iter().filter(|node| broken.contains(&node.service)) {
            if strike.kind == FaultKind::Freeze {
                self.site.signal(&node.service, Signal::Continue);
            }
            let heal = Injection::Heal;
            while strike.kind.is_of_messages()
                && heal.inject(self.frontend.connector(), &node.address).await.is_err()
                && Instant::now() < until
            {
                sleep(HEAL_INTERVAL).await;
            }
        }
        strike.ended_us = self.recorder.elapsed_us();
        if strike.kind.ends_process() {
            // The observer needs a moment to notice the end of a process.
            sleep(HEAL_INTERVAL).await;
            while !self.observer.running().is_superset(&broken) && Instant::now() < until {
                sleep(POLL_INTERVAL).await;
            }
            strike.ended_us = self.recorder.elapsed_us();
        }
        self.observer.set_faulty(&BTreeSet::new());
    }
}

impl TestRun {
    /// Whether no guarantee is violated.
    pub fn holds(&self) -> bool {
        self.results.iter().all(|result| result.violation.is_none())
    }

    /// The longest time without an answer after each kind of fault.
    pub fn outages(&self) -> Vec<Outage> {
        let answered = self.history.calls.iter().filter(|call| call.answer().is_some());
        let mut answers: Vec<_> = answered.map(|call| call.ended_us).collect();
        answers.sort_unstable();
        let mut outages = BTreeMap::new();
        for (place, strike) in self.faults.iter().enumerate() {
            // After the last fault, the clients call until they are stopped.
            let end = answers.last().copied().unwrap_or(self.ended_us).max(strike.began_us);
            let next = self.faults.get(place + 1).map_or(end, |next| next.began_us);
            let from = answers.partition_point(|at| *at < strike.began_us);
            let to = answers.partition_point(|at| *at < next);
            let moments = [strike.began_us].into_iter().chain(answers[from..to].iter().copied());
            let moments: Vec<_> = moments.chain([next]).collect();
            let longest_us = moments.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0);
            let outage = outages.entry(strike.kind).or_insert((0, 0));
            *outage = (outage.0 + 1, longest_us.max(outage.1));
        }
        let outage = |(kind, (count, longest_us))| Outage { kind, count, longest_us };
        outages.into_iter().map(outage).collect()
    }
}
