//! The observed state of the cluster: its nodes, the changes since the last frame, and the history.
//!
//! The state is a plain value that does no I/O, so callers pass in the current time.

mod causes;
mod history;
#[cfg(test)]
mod tests;
mod traffic;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::body::Bytes;
use chassis::client::inject::Injection;
use command::checks::{Checker, Observation, is_restart};
use command::is_of_system;
use proto::ensemble::observe::v1::{LogLevel, LogLine};
use serde_json::Value;
use serde_json::value::to_raw_value;

use self::history::History;
use self::traffic::Meter;
use crate::limits::{quote_large_integers, truncate_text};
use crate::logs::Logs;
use crate::messages::{
    Action, ActiveFaults, EncodedFrame, Event, Frame, Health, Node, Nodes, Snapshot,
};
use crate::supervisor::Process;
use crate::traces::Stats;

const NODES_LIMIT: usize = 1024;
/// The maximum length of a name, in characters.
const NAME_LIMIT: usize = 128;
/// The maximum length of an event, in characters.
pub(crate) const EVENT_LIMIT: usize = 1024;
/// The maximum number of events, and of actions, in one frame. The rest are dropped.
const FRAME_EVENTS_LIMIT: usize = 1000;
/// Milliseconds after which an unreachable node is removed, unless the page can start it.
const UNREACHABLE_LIMIT_MS: u64 = 60_000;
/// Milliseconds between two checks of guarantees that depend on time.
const CHECK_INTERVAL_MS: u64 = 250;
/// A viewer that lags by more than this many frames (at least ten seconds) receives a snapshot.
const LAG_LIMIT: u64 = 300;

/// A process to watch, or a host name that stands for several.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    /// The service name. It identifies processes that cannot be observed.
    pub(crate) service: Arc<str>,
    /// `host:port`.
    pub(crate) address: Arc<str>,
}

/// A change in the process at an address.
#[derive(Clone, Debug)]
pub(crate) enum Update {
    Identity(Identity),
    Health(Health),
    /// What the process waits for; empty if it does not.
    Waiting(String),
    /// Whether the process has fault injection enabled.
    FaultsEnabled {
        is_on: bool,
        has_peers: bool,
    },
    /// The network faults that the process reports, including those from `ensemble fault`.
    Faults(Vec<Injection>),
    View(String),
    /// The next update has taken long to arrive.
    Late,
    /// An event as the node describes it.
    Event(String),
    /// The uptime in microseconds, and the messages sent since the start by peer.
    Traffic(u64, BTreeMap<String, u64>),
    /// The addresses of the peers to which a link is open, by name.
    Linked(BTreeMap<String, String>),
    Log(LogLine),
    /// The number of log lines that the console missed.
    MissedLogs(u64),
    /// An encoded batch of spans.
    Spans(Bytes),
    /// The name no longer resolves to this address, or the supervisor has removed its service.
    Removed,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Identity {
    /// The name of its entry in `CONSOLE_NODES`.
    pub(crate) target: String,
    pub(crate) role: String,
    pub(crate) name: String,
    pub(crate) started: Option<u64>,
    pub(crate) is_textbook: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum NextMessage {
    /// The frame that follows the viewer's last one, and its number.
    Frame(u64, EncodedFrame),
    UpToDate,
    /// The viewer has fallen too far behind.
    Snapshot,
}

#[derive(Debug, Default)]
pub(crate) struct ClusterState {
    pub(crate) nodes: Nodes,
    /// Whether the console runs under `ensemble up`.
    pub(crate) supervised: bool,
    /// Whether the console sends example requests.
    pub(crate) is_traffic_on: bool,
    /// The position of the Traffic switch in the last frame.
    was_traffic_on: bool,
    /// The key of the node at each address.
    keys: BTreeMap<Arc<str>, String>,
    /// The message counts by node key.
    meters: BTreeMap<String, Meter>,
    logs: Logs,
    changed: BTreeSet<String>,
    gone: Vec<String>,
    events: Vec<Event>,
    actions: Vec<Action>,
    /// The guarantees of each system.
    checkers: BTreeMap<&'static str, Checker>,
    /// When the guarantees that depend on time were last checked.
    checked_at: u64,
    spans: Stats,
    /// The number of the last frame.
    pub(crate) number: u64,
    history: History,
}

impl ClusterState {
    /// An empty state whose history takes at most this many bytes.
    pub(crate) fn new(history_bytes: usize) -> Self {
        let checker = |panel: &&command::Panel| (panel.system, Checker::new((panel.checks)()));
        let checkers = catalog::PANELS.iter().map(checker).collect();
        Self { checkers, history: History::new(history_bytes), ..Self::default() }
    }

    pub(crate) fn apply(&mut self, at: u64, address: &Arc<str>, update: Update) {
        if let Update::Identity(identity) = update {
            return self.identify(at, address, identity);
        }
        let Some(key) = self.keys.get(address).cloned() else { return };
        if let Update::Removed = update {
            return self.remove_node(at, &key);
        }
        let Some(node) = self.nodes.get_mut(&key) else { return };
        let mut new_view = None;
        match update {
            Update::Health(health) if node.health != health => {
                let before = std::mem::replace(&mut node.health, health);
                node.since = at;
                if health == Health::Unreachable {
                    node.waiting.clear();
                    self.add_event(at, key.clone(), "does not respond".to_owned());
                } else if before == Health::Unreachable {
                    self.add_event(at, key.clone(), "responds again".to_owned());
                }
            }
            Update::Waiting(waiting) => node.waiting = waiting,
            Update::FaultsEnabled { is_on, has_peers } => {
                node.faults_on = is_on;
                node.has_peers = has_peers;
            }
            Update::Faults(injections) => {
                return self.set_faults(at, &key, |faults| {
                    let paused_until = faults.paused_until;
                    *faults = ActiveFaults { paused_until, ..ActiveFaults::default() };
                    injections.iter().for_each(|fault| faults.apply(fault, at));
                });
            }
            Update::View(text) => match serde_json::from_str::<Value>(&text) {
                Ok(view) if view.is_object() => {
                    let quoted = quote_large_integers(view.clone());
                    node.view = Some(to_raw_value(&quoted).expect("a value is JSON"));
                    node.exact_view = Some(text);
                    node.viewed = at;
                    new_view = Some(view);
                }
                Ok(_) | Err(_) => {
                    return self.add_event(at, key, "sent a malformed view".to_owned());
                }
            },
            Update::Late => {
                let Some(checker) = self.checkers.get_mut(&*node.system) else { return };
                return checker.on_late_report(at);
            }
            Update::Event(text) => return self.add_event(at, key, text),
            Update::Traffic(uptime_us, sent) => {
                return self.update_traffic(at, key, uptime_us, sent);
            }
            Update::Log(line) => return self.logs.add(&key, line),
            Update::MissedLogs(count) => return self.logs.add_missed(at, &key, count),
            Update::Health(_)
            | Update::Identity(_)
            | Update::Linked(_)
            | Update::Spans(_)
            | Update::Removed => return,
        }
        self.check_guarantees(at, &key, new_view);
        self.changed.insert(key);
    }

    /// Returns the peers of the node at `address` that no watcher reaches.
    pub(crate) fn unwatched_peers(
        &self,
        address: &str,
        linked: &BTreeMap<String, String>,
    ) -> Vec<Target> {
        let Some(node) = self.keys.get(address).and_then(|key| self.nodes.get(key)) else {
            return Vec::new();
        };
        let is_watched = |name: &str| {
            let peer = self.nodes.get(&format!("{}/{name}", node.system));
            peer.is_some_and(|peer| peer.health != Health::Unreachable)
        };
        let unwatched = linked.iter().filter(|(name, _)| !is_watched(name));
        let target = |(name, address): (&String, &String)| Target {
            service: truncate_text(self.service_of_peer(node, name, address), NAME_LIMIT).into(),
            address: address.as_str().into(),
        };
        unwatched.map(target).collect()
    }

    /// Names a peer that has no service. For example, node 6 in the same cluster as `raft-1`
    /// becomes `raft-6`. Chord nodes are named by ids that would look like service numbers, so we
    /// use the port.
    fn service_of_peer(&self, node: &Node, name: &str, address: &str) -> String {
        let system = &node.system;
        let service =
            |name: &str| format!("{system}-{}", name.trim_start_matches(&format!("{system}-")));
        let mut peers = self.nodes.values().filter(|other| other.role == node.role);
        if peers.all(|peer| peer.service == service(&peer.name)) {
            service(name)
        } else {
            service(address.rsplit(':').next().unwrap_or_default())
        }
    }

    fn update_traffic(
        &mut self,
        at: u64,
        key: String,
        uptime_us: u64,
        sent: BTreeMap<String, u64>,
    ) {
        let Some(node) = self.nodes.get_mut(&key) else { return };
        let meter = self.meters.entry(key.clone()).or_default();
        match meter.update(at, uptime_us, sent, &node.traffic) {
            Ok(Some(rates)) => {
                node.traffic = rates;
                self.changed.insert(key);
            }
            Ok(None) => (),
            Err(reason) => self.add_event(at, key, format!("{reason:#}")),
        }
    }

    /// Checks the guarantees with `new_view`, or else with the node's latest view.
    fn check_guarantees(&mut self, at: u64, key: &str, new_view: Option<Value>) {
        let Some(node) = self.nodes.get(key) else { return };
        let parse = |text| serde_json::from_str(text).expect("it was a value");
        let view = new_view.or_else(|| node.exact_view.as_deref().map(parse));
        let observed = Observation {
            key,
            name: &node.name,
            view: view.as_ref(),
            reachable: node.health != Health::Unreachable,
            started: node.started,
            faulty: node.faults != ActiveFaults::default(),
        };
        if let Some(checker) = self.checkers.get_mut(&*node.system) {
            checker.observe(at, &observed);
        }
    }

    fn add_event(&mut self, at: u64, node: String, text: String) {
        if self.events.len() < FRAME_EVENTS_LIMIT {
            let text = truncate_text(text, EVENT_LIMIT);
            self.events.push(Event { at, node, text, is_cause: false });
        }
    }

    pub(crate) fn add_cause(&mut self, at: u64, node: &str, text: String) {
        // Causes have room of their own, so that a flood of other events cannot hide them.
        if self.events.len() < 2 * FRAME_EVENTS_LIMIT {
            let node = node.to_owned();
            let text = truncate_text(text, EVENT_LIMIT);
            self.events.push(Event { at, node, text, is_cause: true });
        }
    }

    /// Identifies the process at an address. A new process replaces the old one, and a restarted
    /// process has no faults.
    fn identify(&mut self, at: u64, address: &Arc<str>, identity: Identity) {
        let role = truncate_text(identity.role, NAME_LIMIT);
        let name = truncate_text(identity.name, NAME_LIMIT);
        let system = catalog::NAMES.iter().copied().find(|system| is_of_system(&role, system));
        if let Some(system) = system.filter(|system| !self.checkers.contains_key(system))
            && !self.nodes.values().any(|node| node.system == system)
        {
            let mut needed = Vec::from_iter(self.checkers.keys().copied().chain([system]));
            needed.sort_unstable();
            tracing::warn!(
                "{system} is running, but this console was built without it; under Docker Compose, \
                 start again with CONSOLE_SYSTEMS={}",
                needed.join("-")
            );
        }
        let system = system.or_else(|| role.split('-').next()).unwrap_or_default().to_owned();
        let key = format!("{system}/{name}");
        if let Some(before) = self.keys.get(address).filter(|before| **before != key).cloned() {
            self.remove_node(at, &before);
        }
        if self.nodes.len() >= NODES_LIMIT && !self.nodes.contains_key(&key) {
            return;
        }
        let node = self.nodes.entry(key.clone()).or_insert_with(|| Node {
            key: key.clone(),
            system,
            name,
            since: at,
            viewed: at,
            ..Node::default()
        });
        let starts = node.started.zip(identity.started);
        if starts.is_none_or(|(known, started)| is_restart(known, at, started)) {
            node.started = identity.started;
            node.faults = ActiveFaults::default();
            // Otherwise a former leader would seem to lead again until its first view arrives.
            node.view = None;
            node.exact_view = None;
        }
        node.role = role;
        node.is_textbook = identity.is_textbook;
        node.address = address.to_string();
        node.host = address.rsplit_once(':').map_or(&**address, |(host, _)| host).to_owned();
        node.target.clone_from(&identity.target);
        self.name_services(&identity.target);
        // The node has moved: its old address no longer reports on it.
        self.keys.retain(|_, known| *known != key);
        self.keys.insert(address.clone(), key.clone());
        self.changed.insert(key);
    }

    /// Names the nodes behind a `CONSOLE_NODES` entry. A single node gets the entry's name.
    fn name_services(&mut self, target: &str) {
        let nodes: Vec<_> = self.nodes.values_mut().filter(|node| node.target == target).collect();
        let is_single = nodes.len() == 1;
        for node in nodes {
            node.service = if is_single {
                target.to_owned()
            } else if node.name.starts_with(&node.system) {
                node.name.clone()
            } else {
                format!("{target}-{}", node.name)
            };
            self.changed.insert(node.key.clone());
        }
    }

    fn remove_node(&mut self, at: u64, key: &str) {
        self.keys.retain(|_, known| known.as_str() != key);
        if let Some(node) = self.nodes.remove(key) {
            if let Some(checker) = self.checkers.get_mut(&*node.system) {
                checker.forget(at, key);
            }
            self.meters.remove(key);
            self.logs.forget(key);
            self.changed.remove(key);
            self.gone.push(key.to_owned());
            self.name_services(&node.target);
        }
    }

    pub(crate) fn add_action(&mut self, action: Action) {
        // A failed command may still have a response, such as an incomplete one.
        if let Some(checker) = self.checkers.get_mut(action.system) {
            checker.on_response(action.at, &action.response);
        }
        if self.actions.len() < FRAME_EVENTS_LIMIT {
            self.actions.push(action);
        }
    }

    /// Encodes the changes since the last frame. Returns `None` if there are none.
    pub(crate) fn frame(&mut self, at: u64, spans: Option<Stats>) -> Option<EncodedFrame> {
        self.remove_outdated(at);
        let is_check_due = CHECK_INTERVAL_MS <= at.abs_diff(self.checked_at);
        // The counts of spans change all the time, so viewers get them once per second.
        let are_counts_due = is_check_due && at / 1_000 != self.checked_at / 1_000;
        let mut retired = Vec::new();
        if is_check_due {
            self.checked_at = at;
            self.checkers.values_mut().for_each(|checker| checker.tick(at));
            retired.extend(self.checkers.values_mut().flat_map(Checker::retired));
        }
        let guarantees = self.checkers.values_mut().flat_map(Checker::changed).collect::<Vec<_>>();
        let spans = spans.filter(|spans| are_counts_due && *spans != self.spans);
        self.spans = spans.unwrap_or(self.spans);
        let changed = std::mem::take(&mut self.changed);
        let nodes = changed.iter().filter_map(|key| self.nodes.get(key)).collect::<Vec<_>>();
        let gone = std::mem::take(&mut self.gone);
        let events = std::mem::take(&mut self.events);
        let actions = std::mem::take(&mut self.actions);
        let logs = self.logs.changed(at);
        let is_traffic_on = Some(self.is_traffic_on).filter(|is_on| *is_on != self.was_traffic_on);
        self.was_traffic_on = self.is_traffic_on;
        let is_unchanged =
            nodes.is_empty() && gone.is_empty() && events.is_empty() && actions.is_empty();
        let has_same_checks = guarantees.is_empty() && retired.is_empty();
        let has_same_status = spans.is_none() && is_traffic_on.is_none();
        if is_unchanged && has_same_checks && has_same_status && logs.is_empty() {
            return None;
        }
        self.number += 1;
        let number = self.number;
        let frame = Frame {
            at,
            number,
            nodes,
            gone,
            events,
            guarantees,
            retired,
            actions,
            logs,
            spans,
            is_traffic_on,
        };
        let frame = EncodedFrame::new("frame", number, &frame);
        if self.history.oldest().is_none() {
            // The history needs a snapshot before its first frame. If it was emptied for lack of
            // room, the current state is that snapshot.
            let empty = Snapshot { at, oldest: at, ..Snapshot::default() };
            let before = match number {
                1 => EncodedFrame::new("snapshot", 0, &empty),
                _ => self.snapshot(at),
            };
            self.history.push_snapshot(at, number - 1, before);
        }
        self.history.push_frame(at, number, frame.clone());
        if self.history.needs_snapshot(at) {
            let snapshot = self.snapshot(at);
            self.history.push_snapshot(at, number, snapshot);
        }
        Some(frame)
    }

    /// Returns the log lines of a node at least as severe as `min_level` and after line `after`.
    /// Returns `None` if the node is unknown.
    pub(crate) fn log(&self, key: &str, min_level: LogLevel, after: u64) -> Option<Value> {
        self.nodes.contains_key(key).then(|| self.logs.list(key, min_level, after))
    }

    /// Removes nodes that are unreachable for too long, expired pauses and outdated traffic.
    fn remove_outdated(&mut self, at: u64) {
        let expired = |node: &&Node| {
            node.health == Health::Unreachable
                && node.process.is_none_or(|process| process == Process::Finished)
                && node.since.saturating_add(UNREACHABLE_LIMIT_MS) <= at
        };
        let expired = self.nodes.values().filter(expired).map(|node| node.key.clone());
        for key in expired.collect::<Vec<_>>() {
            self.remove_node(at, &key);
        }
        for node in self.nodes.values_mut() {
            if node.faults.paused_until.take_if(|until| *until <= at).is_some() {
                self.changed.insert(node.key.clone());
            }
            let meter = self.meters.get(&node.key);
            if !node.traffic.is_empty() && meter.is_none_or(|meter| meter.is_outdated(at)) {
                node.traffic.clear();
                self.changed.insert(node.key.clone());
            }
        }
    }

    pub(crate) fn next_after(&self, number: u64) -> NextMessage {
        match self.number.saturating_sub(number) {
            0 => NextMessage::UpToDate,
            // A snapshot would lack the events and actions that the viewer missed.
            1..=LAG_LIMIT => match self.history.frame(number + 1) {
                Some(frame) => NextMessage::Frame(number + 1, frame.clone()),
                None => NextMessage::Snapshot,
            },
            _ => NextMessage::Snapshot,
        }
    }

    pub(crate) fn snapshot(&mut self, at: u64) -> EncodedFrame {
        let oldest = self.history.oldest().unwrap_or(at);
        let nodes = self.nodes.values().collect();
        let guarantees = self.checkers.values_mut().flat_map(Checker::all).collect();
        let spans = self.spans;
        let logs = self.logs.last();
        let supervised = self.supervised;
        let is_traffic_on = self.is_traffic_on;
        let snapshot =
            Snapshot { at, nodes, guarantees, spans, logs, oldest, supervised, is_traffic_on };
        EncodedFrame::new("snapshot", self.number, &snapshot)
    }

    /// The history between two times, as pieces of one JSON document.
    pub(crate) fn history(&self, from: u64, to: u64) -> Option<Vec<Bytes>> {
        self.history.between(from, to)
    }
}
