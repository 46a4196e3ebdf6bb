//! Runs a fault test: the clients work, the nemesis injects and heals faults, the system recovers
//! after each one, and the checkers examine the history.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use command::{Failure, Panel};
use history::{CheckResult, Fault, FaultKind, Violation};
use tokio::time::{sleep, timeout};

use crate::burst::{BurstCheck, Target};
use crate::faults::Timing;
use crate::load::Load;
use crate::nemesis::{Cluster, Nemesis};
use crate::observer::Observer;
use crate::recorder::{Recorder, microseconds};
use crate::schedule::{Episode, Schedule};
use crate::slow_node::SlowNodeCheck;
use crate::test_run::TestRun;
use crate::{Client, Workload};

/// The longest wait for a healed system to recover.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
const RECOVERY_LIMIT: &str = "Within 60 s after the fault is healed";
/// Why a test that [`report_progress`] has ended is inconclusive.
pub(crate) const HISTORY_IS_FULL: &str =
    "the history reached its size limit before the end of the test; lower --rate or --for";
const FAILOVER_ID: &str = "test/failover";
/// How many operations in a row must succeed during a fault that the system tolerates.
const FAILOVER_OPERATIONS: usize = 30;
/// The longest wait for the checks that need a stable system.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the clients continue after the last recovery, so that they notice lost data.
const FINAL_LOAD_TIME: Duration = Duration::from_secs(1);
/// How often a run without a duration tries a kind of fault that has had no effect.
const ATTEMPTS_LIMIT: usize = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const STATUS_INTERVAL: Duration = Duration::from_millis(250);

/// The options of a fault test.
#[derive(Clone, Debug)]
pub struct Options {
    /// Determines the operations and faults, but not process scheduling.
    pub seed: u64,
    /// How long faults are injected. Without it, until each kind has taken effect.
    pub length: Option<Duration>,
    /// The number of clients.
    pub clients: u64,
    /// The time between two operations of a client.
    pub period: Duration,
    /// The faults to inject, as far as the cluster is large enough for them.
    pub kinds: Vec<FaultKind>,
    /// The mean duration of a short fault, and of the pause before a fault.
    pub short_fault: Duration,
    /// The times that depend on the settings of the nodes.
    pub timing: Timing,
}

/// The progress of a running fault test.
#[derive(Clone, Debug)]
pub enum Progress {
    /// The number of operations so far.
    Operations(usize),
    /// A fault begins, a burst has ended, or a fault with a problem has had no effect.
    Fault(Fault),
    /// All faults are healed.
    Healed,
    /// The time is over, and the faults are the user's to heal.
    Finishing,
    /// The test waits until this guarantee can be checked.
    Waiting(String),
}

/// Runs a fault test until its faults are over, or until `interrupted` completes. In both cases,
/// all faults are healed and the history so far is checked.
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
    let size = frontend.nodes(workload.nemesis.role).len();
    let (kinds, mut not_checked) = faults_at_size(workload, &options.kinds, size);
    let options = &Options { kinds, ..*options };
    let Options { seed, clients, period, short_fault, timing, .. } = *options;
    let mut recorder = Recorder::new();
    recorder.is_size_changing = options.kinds.iter().any(|kind| kind.changes_size());
    let mut load = Load::start_with(recorder, workload, frontend.clone(), seed, clients, period);
    let recorder = load.recorder.clone();
    let observer = Observer::start(&recorder, &frontend, panel, workload.nemesis.is_target);
    let nemesis = Nemesis {
        config: &workload.nemesis,
        cluster,
        recorder: recorder.clone(),
        observer: &observer,
        schedule: Schedule::new(seed, short_fault, timing.long_fault),
        on_fault: &|fault| on_progress(Progress::Fault(fault.clone())),
        faults: Vec::new(),
        active: Vec::new(),
        resized: None,
        scale_failure: None,
        surviving_twin: None,
    };
    let mut test = Test::new(workload, options, size, nemesis, load.idle_client());
    let mut interrupted = std::pin::pin!(interrupted);
    let end = tokio::select! {
        () = &mut interrupted => Ok(true),
        () = test.inject_faults() => Ok(false),
        () = report_progress(&recorder, &on_progress) => Ok(true),
        failure = load.failure() => Err(failure),
    };
    let is_full = recorder.is_full();
    test.end_faults().await;
    let is_cut_short = end?;
    on_progress(Progress::Healed);
    if test.stuck.is_none() && test.recover().await && !is_cut_short {
        tokio::select! {
            () = interrupted => (),
            () = test.settle(&on_progress) => (),
        }
    }
    sleep(FINAL_LOAD_TIME).await;
    let failover = test.failover_result();
    let (shared_results, faults) = test.finish();
    recorder.set_faults(faults);
    let (history, problem) = load.end_anyway(workload).await;
    let ended_us = recorder.elapsed_us();
    let (observed, nodes, events) = observer.finish();
    let mut results = (workload.check)(&history);
    results.extend(failover.into_iter().chain(observed));
    results.iter_mut().for_each(|result| result.limit = workload.limit(result.id));
    results.extend(shared_results);
    not_checked.extend(remove_unpromised(&mut results, workload, size));
    let mut problems = kinds_without_effect(&options.kinds, &history.faults);
    problems.extend(problem.map(|failure| format!("the final operations failed: {failure}")));
    problems.extend(is_full.then(|| HISTORY_IS_FULL.to_owned()));
    let test_run = TestRun { history, results, problems, not_checked, ..TestRun::default() };
    Ok(TestRun { nodes, events, ended_us, ..test_run })
}

/// Removes the guarantees that don't apply to this many nodes, and returns why.
fn remove_unpromised(
    results: &mut Vec<CheckResult>,
    workload: &Workload,
    size: usize,
) -> Vec<String> {
    let mut reasons = Vec::new();
    results.retain(|CheckResult { id, title, .. }| {
        let Some(minimum) = workload.nemesis.excludes_guarantee(id, size) else { return true };
        reasons.push(format!("\"{title}\" is not promised at this size. It {minimum}"));
        false
    });
    reasons
}

/// Returns the faults that apply to this many nodes, and why each of the others does not.
fn faults_at_size(
    workload: &Workload,
    kinds: &[FaultKind],
    size: usize,
) -> (Vec<FaultKind>, Vec<String>) {
    let mut applicable = Vec::new();
    let mut reasons = Vec::new();
    for kind in kinds {
        match workload.nemesis.excludes_fault(*kind, size) {
            Some(minimum) => reasons.push(format!("the fault {} {minimum}", kind.name())),
            None => applicable.push(*kind),
        }
    }
    (applicable, reasons)
}

/// Reports the number of operations until the history is full.
pub(crate) async fn report_progress(recorder: &Recorder, on_progress: &impl Fn(Progress)) {
    while !recorder.is_full() {
        on_progress(Progress::Operations(recorder.count(u64::MAX).0));
        sleep(STATUS_INTERVAL).await;
    }
}

fn has_taken_effect(kind: FaultKind, faults: &[Fault]) -> bool {
    faults.iter().any(|fault| fault.kind == kind && fault.problem.is_none())
}

/// Describes the chosen kinds of faults that have not taken effect.
fn kinds_without_effect(kinds: &[FaultKind], faults: &[Fault]) -> Vec<String> {
    let mut problems = Vec::new();
    let mut untried = Vec::new();
    for kind in kinds.iter().filter(|kind| !has_taken_effect(**kind, faults)) {
        let last_attempt = faults.iter().rfind(|fault| fault.kind == *kind);
        match last_attempt.and_then(|fault| fault.problem.as_ref()) {
            Some(problem) => problems.push(format!("{} had no effect: {problem}", kind.name())),
            None => untried.push(kind.name()),
        }
    }
    if !untried.is_empty() {
        let untried = untried.join(", ");
        problems.push(format!("the test ended before injecting {untried}; let it run longer"));
    }
    problems
}

/// The faults of a test, and the recoveries between them.
struct Test<'a> {
    options: &'a Options,
    /// The number of nodes.
    size: usize,
    nemesis: Nemesis<'a>,
    /// Why the system has not recovered, which ends the test.
    stuck: Option<String>,
    /// The number of faults during which the other nodes had to take over.
    failovers: usize,
    /// The first fault during which they have not.
    outage: Option<String>,
    slow_node: SlowNodeCheck<'a>,
    bursts: BurstCheck,
    /// The system, and a client from which those of the bursts are forked.
    system: (&'static str, Client),
}

impl<'a> Test<'a> {
    fn new(
        workload: &'a Workload,
        options: &'a Options,
        size: usize,
        nemesis: Nemesis<'a>,
        client: Client,
    ) -> Self {
        let slow_node = SlowNodeCheck::new(workload, nemesis.recorder.clone());
        Self {
            options,
            size,
            nemesis,
            stuck: None,
            failovers: 0,
            outage: None,
            slow_node,
            bursts: BurstCheck::default(),
            system: (workload.system, client),
        }
    }

    fn is_promised(&self, guarantee: &str) -> bool {
        self.nemesis.config.excludes_guarantee(guarantee, self.size).is_none()
    }

    /// Injects faults for the length of the test, or until the system does not recover.
    async fn inject_faults(&mut self) {
        if !self.recover().await {
            return;
        }
        let kinds = &self.options.kinds;
        let Some(length) = self.options.length else {
            let mut left = kinds.clone();
            for _ in 0..ATTEMPTS_LIMIT {
                if !self.run_round(&left).await {
                    return;
                }
                left.retain(|kind| !has_taken_effect(*kind, &self.nemesis.faults));
            }
            // Without faults, the clients still need time to do something.
            return sleep(self.options.short_fault * if kinds.is_empty() { 5 } else { 0 }).await;
        };
        let rounds = async {
            if kinds.is_empty() {
                pending().await
            }
            while self.run_round(kinds).await {}
        };
        let _ = timeout(length, rounds).await;
    }

    /// Ends an episode, which may have been cut short at any point.
    async fn end_faults(&mut self) {
        self.nemesis.heal().await;
        self.slow_node.stop_clients().await;
    }

    /// Returns whether the system has recovered from each fault.
    async fn run_round(&mut self, kinds: &[FaultKind]) -> bool {
        for episode in self.nemesis.schedule.round(kinds) {
            let has_recovered = if episode.kind == FaultKind::Slow {
                self.run_slow_episode(episode).await
            } else if episode.kind == FaultKind::Overload {
                self.run_overload_episode(episode).await
            } else {
                self.run_episode(episode).await
            };
            if !has_recovered {
                return false;
            }
        }
        true
    }

    async fn run_episode(&mut self, episode: Episode) -> bool {
        sleep(episode.pause).await;
        self.nemesis.run(episode).await;
        if episode.overlap.is_none() && self.options.timing.long_fault <= episode.duration {
            self.wait_for_failover().await;
        }
        self.nemesis.heal().await;
        self.recover().await
    }

    /// Keeps a node slow until the others have been timed, and then kills it if their latency has
    /// to be compared. Returns whether the system has recovered.
    async fn run_slow_episode(&mut self, episode: Episode) -> bool {
        self.slow_node.announce();
        sleep(episode.pause).await;
        let groups = self.nemesis.choose(FaultKind::Slow);
        let frontend = self.nemesis.cluster.frontend();
        self.slow_node.start_clients(&frontend, &groups.others, &mut self.nemesis.schedule.random);
        let index = self.nemesis.faults.len();
        self.nemesis.begin_at(FaultKind::Slow, &groups, episode.duration).await;
        let slow = self.slow_node.measure(groups.slow_link.ramp).await;
        self.nemesis.heal().await;
        if let Some(slow) = slow.filter(|_| self.nemesis.faults[index].problem.is_none()) {
            let mut dead = None;
            if slow.needs_baseline() {
                // The slow node's own clients get their turn between the two faults.
                if !self.recover().await {
                    return false;
                }
                sleep(episode.pause).await;
                self.nemesis.begin_at(FaultKind::Kill, &groups, episode.duration).await;
                dead = self.slow_node.measure(Duration::ZERO).await;
                self.nemesis.heal().await;
            }
            self.slow_node.record(&self.nemesis.faults[index], slow, dead);
        }
        self.slow_node.stop_clients().await;
        self.recover().await
    }

    async fn run_overload_episode(&mut self, episode: Episode) -> bool {
        sleep(episode.pause).await;
        self.nemesis.begin(FaultKind::Overload, episode.duration).await;
        let cluster = &*self.nemesis.cluster;
        let (system, client) = &mut self.system;
        let target = Target {
            burst: self.nemesis.config.burst.expect("the system supports the fault"),
            cluster,
            services: cluster.frontend().nodes(system).into_iter().map(|it| it.service).collect(),
            client: client.fork(),
        };
        let is_measuring = &self.nemesis.recorder.is_measuring_latency;
        is_measuring.store(true, Ordering::Relaxed);
        let summary = self.bursts.run(target).await;
        is_measuring.store(false, Ordering::Relaxed);
        if let Some(fault) = self.nemesis.faults.last_mut().filter(|_| !summary.is_empty()) {
            fault.description = summary;
            (self.nemesis.on_fault)(fault);
        }
        self.nemesis.heal().await;
        self.recover().await
    }

    /// Prolongs a fault that the system tolerates until the other nodes serve all requests. The
    /// start of the fault does not count, because no timeout of the system has expired by then.
    async fn wait_for_failover(&mut self) {
        let fault = self.nemesis.tolerated_fault();
        let fault = fault.filter(|_| self.outage.is_none() && self.is_promised(FAILOVER_ID));
        let Some(Fault { kind, nodes, description, began_us, .. }) = fault else { return };
        let since_us = began_us + microseconds(self.options.timing.long_fault / 2);
        let failover = async {
            while !self.nemesis.recorder.has_streak(since_us, &nodes, FAILOVER_OPERATIONS) {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(RECOVERY_TIMEOUT, failover).await.is_err() {
            let seconds = RECOVERY_TIMEOUT.as_secs();
            let kind = kind.name();
            self.outage = Some(format!(
                "during {seconds} s of {kind} ({description}), the other nodes never completed \
                 {FAILOVER_OPERATIONS} operations in a row"
            ));
        }
        self.failovers += 1;
    }

    /// `None` if the system does not fail over, or if none of the chosen faults makes it do so.
    fn failover_result(&self) -> Option<CheckResult> {
        // The first round has a long fault of these kinds, in as few nodes as the system tolerates.
        let is_due = |kind: &_| matches!(kind, FaultKind::Pause | FaultKind::OneWayPartition);
        let applies = 0 < self.failovers || self.options.kinds.iter().any(is_due);
        let violation =
            self.outage.clone().map(|reason| Violation { reason, operations: Vec::new() });
        let title = "While some nodes are down or partitioned, the others serve all requests";
        (applies && self.nemesis.config.fails_over).then(|| {
            CheckResult::new(FAILOVER_ID, title, self.failovers, violation).timing_dependent()
        })
    }

    /// Waits until all processes run, their views show that they have recovered, and as many new
    /// operations have succeeded as there are clients. Returns false if that takes too long.
    async fn recover(&mut self) -> bool {
        if let Some(failure) = &self.nemesis.scale_failure {
            self.stuck = Some(format!("{failure:#}"));
            return false;
        }
        let Nemesis { config, observer, recorder, faults, .. } = &mut self.nemesis;
        if faults.last().is_some_and(|fault| fault.recovered_us == u64::MAX) {
            sleep(self.options.timing.recovery_time).await;
        }
        let since_us = recorder.elapsed_us();
        let obstacle = || match observer.views().map(|views| (config.is_recovered)(&views)) {
            Err(error) => Some(error.to_string()),
            Ok(Err(error)) => Some(format!("a node's state cannot be parsed: {error}")),
            Ok(Ok(false)) => Some("the nodes still do not report a healthy system".to_owned()),
            Ok(Ok(true)) if (recorder.count(since_us).1 as u64) < self.options.clients => {
                Some("operations are still not succeeding".to_owned())
            }
            Ok(Ok(true)) => None,
        };
        let recovery = async {
            while obstacle().is_some() {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(RECOVERY_TIMEOUT, recovery).await.is_err()
            && let Some(obstacle) = obstacle()
        {
            let cause =
                faults.last().map(|fault| format!("{} ({})", fault.kind.name(), fault.description));
            let seconds = RECOVERY_TIMEOUT.as_secs();
            let cause = cause.unwrap_or("the start".into());
            self.stuck = Some(format!("{seconds} s after {cause}, {obstacle}"));
            return false;
        }
        let now_us = recorder.elapsed_us();
        faults.iter_mut().for_each(|fault| fault.recovered_us = fault.recovered_us.min(now_us));
        true
    }

    /// Waits until each promised guarantee on the views of the nodes has been checked.
    async fn settle(&self, on_progress: &impl Fn(Progress)) {
        let unchecked = || self.nemesis.observer.unchecked_guarantee(|id| self.is_promised(id));
        let waiting = async {
            while let Some(title) = unchecked() {
                on_progress(Progress::Waiting(title.clone()));
                while unchecked().as_ref() == Some(&title) {
                    sleep(STATUS_INTERVAL).await;
                }
            }
        };
        // The result of a guarantee that takes longer is inconclusive.
        let _ = timeout(SETTLE_TIMEOUT, waiting).await;
    }

    /// Returns the results of the checks that all systems share, and the faults.
    fn finish(self) -> (Vec<CheckResult>, Vec<Fault>) {
        let has_slow_fault = self.options.kinds.contains(&FaultKind::Slow);
        let mut results = Vec::from_iter(has_slow_fault.then(|| self.slow_node.result()));
        let has_overload = self.options.kinds.contains(&FaultKind::Overload);
        results.extend(has_overload.then(|| self.bursts.result()));
        let has_twins = self.options.kinds.contains(&FaultKind::Twin);
        results.extend(has_twins.then(|| self.nemesis.twin_result()));
        let applies = self.stuck.is_some() || !self.options.kinds.is_empty();
        let checked = self.nemesis.faults.iter().filter(|fault| fault.problem.is_none()).count();
        let title = "The system recovers from every fault";
        let result = |violation| {
            CheckResult::new("test/recovery", title, checked, violation).timing_dependent()
        };
        let result = match self.stuck {
            // A system that never became ready has had no fault to recover from.
            Some(reason) if self.nemesis.faults.is_empty() => result(None).inconclusive(reason),
            stuck => result(stuck.map(|reason| Violation { reason, operations: Vec::new() })),
        };
        results.extend(applies.then_some(CheckResult { limit: RECOVERY_LIMIT, ..result }));
        (results, self.nemesis.faults)
    }
}
