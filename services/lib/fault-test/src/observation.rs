//! Observes the nodes during a proof: their events, who is worth breaking, and the guarantees that
//! their views show.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use command::checks::{Checker, Guarantee, Observation};
use command::watch::{Report, Shown, now, watch};
use command::{Frontend, Node, Panel};
use serde::Serialize;
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::check_result::{CheckResult, Violation};
use crate::history::Recorder;

/// The most events of all nodes.
const MARKS_LIMIT: usize = 20_000;
const REPORTS_LIMIT: usize = 64;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// An event of a node.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Mark {
    /// The service, such as `raft-1`.
    pub node: String,
    /// When it was seen, in microseconds since the start.
    pub at_us: u64,
    /// What happened, such as `became leader in term 3`.
    pub text: String,
}

/// The condition of a node over time.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct NodeLine {
    /// The service, such as `raft-1`.
    pub node: String,
    /// Each new condition, and when it began, in microseconds since the start.
    pub conditions: Vec<(u64, Condition)>,
}

/// The condition of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Condition {
    /// It does not answer.
    Down,
    /// It answers.
    Up,
    /// It answers and has a special role, such as that of the leader.
    Leads,
}

/// Observes all nodes until it is dropped.
pub(crate) struct Observer {
    observed: Arc<Mutex<Observed>>,
    _watching: JoinSet<()>,
}

struct Observed {
    recorder: Arc<Recorder>,
    checker: Checker,
    is_target: fn(&Value) -> bool,
    nodes: Vec<ObservedNode>,
    marks: Vec<Mark>,
}

struct ObservedNode {
    line: NodeLine,
    key: String,
    process: Option<u64>,
    view: Option<Value>,
    is_faulty: bool,
}

impl Observer {
    pub(crate) fn start(
        recorder: &Arc<Recorder>,
        frontend: &Arc<dyn Frontend>,
        panel: &'static Panel,
        is_target: fn(&Value) -> bool,
    ) -> Self {
        let nodes = frontend.nodes(panel.system);
        let observed = |node: &Node| ObservedNode {
            line: NodeLine { node: node.service.clone(), conditions: vec![(0, Condition::Down)] },
            key: String::new(),
            process: None,
            view: None,
            is_faulty: false,
        };
        let observed = Observed {
            recorder: recorder.clone(),
            checker: Checker::new((panel.checks)()),
            is_target,
            nodes: nodes.iter().map(observed).collect(),
            marks: Vec::new(),
        };
        let observed = Arc::new(Mutex::new(observed));
        let mut watching = JoinSet::new();
        for (place, node) in nodes.into_iter().enumerate() {
            let (frontend, observed) = (frontend.clone(), observed.clone());
            watching.spawn(async move {
                loop {
                    let (sender, mut reports) = mpsc::channel(REPORTS_LIMIT);
                    let connector = frontend.connector();
                    let watched = watch(connector, panel.system, &node.address, &sender);
                    let mut watched = std::pin::pin!(watched);
                    loop {
                        tokio::select! {
                            // A node that is down is looked for again.
                            _ = &mut watched => break,
                            Some(report) = reports.recv() => lock(&observed).add(place, report),
                        }
                    }
                    lock(&observed).lose(place);
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            });
        }
        Self { observed, _watching: watching }
    }

    /// Marks the nodes that have a fault, because some guarantees depend on it.
    pub(crate) fn set_faulty(&self, faulty: &BTreeSet<String>) {
        let mut observed = lock(&self.observed);
        for place in 0..observed.nodes.len() {
            let node = &mut observed.nodes[place];
            let is_faulty = faulty.contains(&node.line.node);
            if node.is_faulty != is_faulty {
                node.is_faulty = is_faulty;
                observed.check(place);
            }
        }
    }

    pub(crate) fn running(&self) -> BTreeSet<String> {
        self.services(|condition| condition != Condition::Down)
    }

    /// The services that are worth breaking.
    pub(crate) fn targets(&self) -> BTreeSet<String> {
        self.services(|condition| condition == Condition::Leads)
    }

    fn services(&self, is_wanted: impl Fn(Condition) -> bool) -> BTreeSet<String> {
        let observed = lock(&self.observed);
        let wanted = observed.nodes.iter().filter(|node| is_wanted(node.condition()));
        wanted.map(|node| node.line.node.clone()).collect()
    }

    /// The guarantees on what was observed, the conditions of the nodes, and their events.
    pub(crate) fn finish(self) -> (Vec<CheckResult>, Vec<NodeLine>, Vec<Mark>) {
        let mut observed = lock(&self.observed);
        observed.checker.tick(now());
        let results = observed.checker.all().into_iter().map(result).collect();
        let nodes = observed.nodes.drain(..).map(|node| node.line).collect();
        (results, nodes, std::mem::take(&mut observed.marks))
    }
}

impl Observed {
    fn add(&mut self, place: usize, report: Report) {
        let at_us = self.recorder.elapsed_us();
        let node = &mut self.nodes[place];
        node.key = report.key;
        // The start time is computed from two clocks, so it varies a little.
        if node.process.is_none_or(|process| process.abs_diff(report.started) > 1_000) {
            node.process = Some(report.started);
        }
        match report.shown {
            Shown::View(view) => {
                let leads = (self.is_target)(&view);
                node.view = Some(view);
                node.enter(at_us, if leads { Condition::Leads } else { Condition::Up });
                self.check(place);
            }
            Shown::Event(text) if self.marks.len() < MARKS_LIMIT => {
                self.marks.push(Mark { node: node.line.node.clone(), at_us, text });
            }
            Shown::Event(_) => (),
        }
    }

    fn lose(&mut self, place: usize) {
        self.nodes[place].enter(self.recorder.elapsed_us(), Condition::Down);
        self.check(place);
    }

    fn check(&mut self, place: usize) {
        let node = &self.nodes[place];
        let Some((_, name)) = node.key.split_once('/') else { return };
        let (key, view, started) = (&*node.key, node.view.as_ref(), node.process);
        let (reachable, faulty) = (node.condition() != Condition::Down, node.is_faulty);
        let at = now();
        let observation = Observation { key, name, view, reachable, started, faulty };
        self.checker.observe(at, &observation);
        self.checker.tick(at);
    }
}

impl ObservedNode {
    fn condition(&self) -> Condition {
        self.line.conditions.last().map_or(Condition::Down, |(_, condition)| *condition)
    }

    fn enter(&mut self, at_us: u64, condition: Condition) {
        if self.condition() != condition {
            self.line.conditions.push((at_us, condition));
        }
    }
}

fn result(guarantee: Guarantee) -> CheckResult {
    let Guarantee { id, title, holds, checked, evidence, .. } = guarantee;
    let reason = || Violation { reason: evidence.join("\n"), calls: Vec::new() };
    let violation = (holds == Some(false)).then(reason);
    CheckResult { id, title, checked, violation }
}

fn lock(observed: &Mutex<Observed>) -> MutexGuard<'_, Observed> {
    observed.lock().expect("no holder panics")
}
