//! The commands that take no time: requests, faults, and changes to individual messages and timers.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use protocol::{NodeId, RequestId};

use super::{Loop, Run, Stop};
use crate::cluster::CrashPoint;
use crate::recorder::timer_name;
use crate::script::{Action, MessageAction, Messages, NodeAction};
use crate::words::list;
use crate::{Call, Model, Record};

/// `duplicate` fails above this many messages in flight, because each call could double them.
const MESSAGES_LIMIT: usize = 2_000;

impl<M: Model> Run<M> {
    /// Executes an action, and returns its sentence. An invalid action changes nothing.
    pub(super) fn act(&mut self, action: &Action) -> Result<String> {
        Ok(match action {
            Action::Request(name, words) => self.describe_and_send(name, words)?,
            Action::Node(action, names) => self.change_nodes(*action, names)?,
            Action::KillLater(name, point) => self.kill_later(name, *point)?,
            Action::Partition(names) => {
                self.cluster.partition(self.nodes(names)?);
                format!("A partition separates {} from the other nodes", list(names))
            }
            Action::PartitionOneWay(from, to) => {
                self.cluster.partition_one_way(self.node(from)?, self.node(to)?);
                format!("A partition blocks the messages from {from} to {to}")
            }
            Action::Heal(names) if names.is_empty() => {
                self.cluster.heal_all_links();
                "All partitions heal".to_owned()
            }
            Action::Heal(names) => {
                self.cluster.heal_group(self.nodes(names)?);
                format!("The partition between {} and the other nodes heals", list(names))
            }
            Action::HealOneWay(from, to) => {
                self.cluster.heal_one_way(self.node(from)?, self.node(to)?);
                format!("The link from {from} to {to} heals")
            }
            Action::Network(words) => {
                self.setup = self.setup.with_network(words)?;
                self.cluster.set_fault_profile(self.setup.fault_profile());
                format!("The network settings change to {}", words.join(" "))
            }
            Action::Latency(one, other, latency) => {
                self.cluster.set_latency(self.node(one)?, self.node(other)?, *latency);
                self.cluster.set_latency(self.node(other)?, self.node(one)?, *latency);
                format!("Messages between {one} and {other} now take {latency:?}")
            }
            Action::LatencyOneWay(from, to, latency) => {
                self.cluster.set_latency(self.node(from)?, self.node(to)?, *latency);
                format!("Messages from {from} to {to} now take {latency:?}")
            }
            Action::Slow(name, delay, growth) => self.slow_down(name, *delay, *growth)?,
            Action::SlowDisk(name, delay) => self.slow_down_disk(name, *delay)?,
            Action::Lossy(name, percent) => {
                self.cluster.set_loss(self.node(name)?, f64::from(*percent) / 100.0);
                format!("The network now loses {percent}% of the messages to and from {name}")
            }
            Action::CrashLoop(name, time) => self.start_loop(name, Loop::Crash(*time))?,
            &Action::Stutter(name, paused, running) => {
                self.start_loop(name, Loop::Stutter { paused, running })?
            }
            &Action::Relapse(name, this, next) => {
                self.start_loop(name, Loop::Relapse { this, next, is_slow: true })?
            }
            Action::Add(name) => self.add(*name)?,
            Action::Remove(name) => self.remove(name)?,
            Action::Fire(name, timer) => self.fire(name, timer)?,
            Action::Message(messages, action) => self.change_messages(messages, *action)?,
            Action::View(name) => match self.cluster.node(self.node(name)?) {
                Some(protocol) => format!("{name}: {}", M::describe_node(protocol)),
                None => format!("{name} is down"),
            },
            Action::Records(name) => {
                format!("{name}'s disk contains {:?}", self.cluster.records(self.node(name)?))
            }
            Action::CountMessages => {
                self.cluster.traffic().context("tests can't use `messages`")?.to_string()
            }
        })
    }

    /// Executes `given`, and returns its sentence.
    ///
    /// # Errors
    ///
    /// The state is invalid, comes too late, or violates an invariant.
    pub fn give(&mut self, name: &str, words: &[&str]) -> Result<String, Stop> {
        let node = self.node(name)?;
        self.ensure_up(node)?;
        self.ensure_no_requests()?;
        if self.hand_built.contains(&node) {
            return Err(anyhow!("{name} has already been given a state").into());
        }
        self.hand_built.insert(node);
        let state = M::given(self, node, words)?;
        Ok(format!("This state is set by hand, and may be unreachable: {name} {state}"))
    }

    /// Restarts a node with one more record on its disk, and describes the node.
    ///
    /// # Errors
    ///
    /// The new state violates an invariant.
    pub fn restart_with(&mut self, node: NodeId, record: Record<M>) -> Result<String, Stop> {
        // A node reads its disk only when it starts.
        self.kill(node);
        self.cluster.add_record(node, record);
        self.start_node(node);
        self.advance(Duration::ZERO)?;
        Ok(self.cluster.node(node).map_or("is down".to_owned(), M::describe_node))
    }

    /// Returns the request in words, if the run is recorded.
    pub(super) fn send_request(&mut self, node: NodeId, words: &[&str]) -> Result<String> {
        self.ensure_up(node)?;
        let call = self.next_call(node);
        let request = self.model_mut().request(call, words)?;
        self.last_request_id = call.id.0;
        let description = self.recorder.is_some().then(|| M::describe_request(&request));
        self.cluster.request(node, request);
        Ok(description.unwrap_or_default())
    }

    fn describe_and_send(&mut self, name: &str, words: &[&str]) -> Result<String> {
        let request = self.send_request(self.node(name)?, words)?;
        Ok(if M::HAS_OUTSIDE_CLIENTS {
            format!("A client sends {name} a request: {request}")
        } else {
            format!("{name} is asked to {request}")
        })
    }

    fn change_nodes(&mut self, action: NodeAction, names: &[&str]) -> Result<String> {
        let mut nodes = Vec::new();
        for name in names {
            let spare = (action == NodeAction::Start).then(|| self.spare_node(Some(name)).ok());
            let node = spare.flatten().map_or_else(|| self.node(name), Ok)?;
            match action {
                NodeAction::Kill | NodeAction::Pause | NodeAction::Resume => {
                    self.ensure_up(node)?
                }
                NodeAction::Start => {
                    ensure!(!self.cluster.is_up(node), "{name} is already running")
                }
                NodeAction::Restart | NodeAction::Wipe => (),
            }
            nodes.push(node);
        }
        for node in nodes {
            self.change_node(action, node);
        }
        let done = match action {
            NodeAction::Kill => "killed",
            NodeAction::Start => "started",
            NodeAction::Restart => "restarted",
            NodeAction::Wipe => "wiped, and started with an empty disk",
            NodeAction::Pause => "paused",
            NodeAction::Resume => "resumed",
        };
        Ok(format!("{} {} {done}", list(names), if names.len() == 1 { "is" } else { "are" }))
    }

    fn change_node(&mut self, action: NodeAction, node: NodeId) {
        match action {
            NodeAction::Kill => self.kill(node),
            NodeAction::Start => self.start_node(node),
            NodeAction::Restart => {
                self.kill(node);
                self.start_node(node);
            }
            NodeAction::Wipe => {
                self.kill(node);
                if !self.cluster.records(node).is_empty() {
                    self.wiped.insert(node);
                }
                self.cluster.wipe(node);
                self.model_mut().on_wipe(node);
                self.start_node(node);
            }
            NodeAction::Pause => self.cluster.pause(node),
            NodeAction::Resume => self.cluster.resume(node),
        }
    }

    fn start_loop(&mut self, name: &str, fault: Loop) -> Result<String> {
        let delay = if let Loop::Crash(time) = fault { time } else { Duration::ZERO };
        self.loops.insert(self.node(name)?, (self.now() + delay, fault));
        Ok(match fault {
            Loop::Crash(time) => {
                format!("{name} will be killed and started in turn, every {time:?}")
            }
            Loop::Stutter { paused, running } => {
                format!("{name} will be paused for {paused:?} and run for {running:?} in turn")
            }
            Loop::Relapse { this, next, .. } => {
                format!("{name}'s links will be slow for {this:?} and fast for {next:?} in turn")
            }
        })
    }

    fn slow_down_disk(&mut self, name: &str, delay: Duration) -> Result<String> {
        self.cluster.slow_down_disk(self.node(name)?, delay);
        Ok(format!("Each sync of {name}'s disk now takes {delay:?} longer"))
    }

    fn slow_down(&mut self, name: &str, delay: Duration, growth: Duration) -> Result<String> {
        self.cluster.slow_down(self.node(name)?, delay, growth);
        Ok(if delay.is_zero() {
            format!("Messages to and from {name} are no longer delayed")
        } else if growth.is_zero() {
            format!("Messages to and from {name} now take {delay:?} longer")
        } else {
            format!("The delay to and from {name} grows by {delay:?} over {growth:?}")
        })
    }

    fn kill_later(&mut self, name: &str, point: CrashPoint) -> Result<String> {
        let node = self.node(name)?;
        self.ensure_up(node)?;
        self.cluster.crash_at(node, point);
        let when = match point {
            CrashPoint::After(1) => "during its next step, after the first effect".to_owned(),
            CrashPoint::After(count) => format!("during its next step, after {count} effects"),
            CrashPoint::Any => "during its next step".to_owned(),
            CrashPoint::Persisting | CrashPoint::Synced => "when it writes to its disk".to_owned(),
        };
        Ok(format!("{name} will be killed {when}"))
    }

    fn add(&mut self, name: Option<&str>) -> Result<String> {
        let node = self.spare_node(name)?;
        let call = self.next_call(node);
        self.last_request_id = call.id.0;
        let join = self.model_mut().join(call, &self.cluster);
        self.start_node(node);
        if let Some((to, request)) = join {
            self.cluster.request(to, request);
        }
        Ok(format!("An operator adds {}", M::name(node)))
    }

    fn remove(&mut self, name: &str) -> Result<String> {
        let call = self.next_call(self.node(name)?);
        self.last_request_id = call.id.0;
        let leave = self.model_mut().leave(call, &self.cluster);
        match leave {
            Some((to, request)) => self.cluster.request(to, request),
            None => self.kill(call.node),
        }
        Ok(format!("An operator removes {name}"))
    }

    fn fire(&mut self, name: &str, wanted: &str) -> Result<String> {
        let node = self.node(name)?;
        self.ensure_up(node)?;
        let timers: Vec<_> = self.cluster.timers(node).collect();
        let timer = timers.iter().find(|timer| timer_name(timer).eq_ignore_ascii_case(wanted));
        let timer = *timer.with_context(|| {
            let armed = list(timers.iter().map(timer_name));
            format!("{name} has no armed timer '{wanted}' (armed timers: {armed})")
        })?;
        self.model_mut().on_fire(node, timer);
        self.cluster.fire_timer(node, timer);
        Ok(format!("{name}'s {} timer fires early", timer_name(timer)))
    }

    fn change_messages(&mut self, messages: &Messages, action: MessageAction) -> Result<String> {
        ensure!(
            action != MessageAction::Duplicate || self.cluster.messages().count() <= MESSAGES_LIMIT,
            "more than {MESSAGES_LIMIT} messages are already in flight"
        );
        let link = match messages {
            Messages::One(_) => None,
            Messages::Link(from, to) => Some((self.node(from)?, self.node(to)?)),
        };
        let chosen = self.cluster.messages().filter(|sent| {
            link == Some((sent.from, sent.to)) || *messages == Messages::One(sent.id.0)
        });
        let chosen: Vec<_> = chosen.cloned().collect();
        let first = chosen.first().context("no such message is in flight")?;
        for id in chosen.iter().map(|envelope| envelope.id) {
            match action {
                MessageAction::Drop => self.cluster.drop_message(id),
                MessageAction::Delay(time) => self.cluster.reschedule_message(id, |at| at + time),
                MessageAction::Duplicate => self.cluster.duplicate_message(id),
                MessageAction::Deliver => self.cluster.reschedule_message(id, |_| Duration::ZERO),
            }
        }
        let kinds: BTreeSet<_> =
            chosen.iter().map(|envelope| M::label(&envelope.message).kind).collect();
        let what = format!("{} from {} to {}", list(kinds), M::name(first.from), M::name(first.to));
        Ok(match action {
            MessageAction::Drop => format!("The network drops {what}"),
            MessageAction::Delay(time) => format!("The network delays {what} by {time:?}"),
            MessageAction::Duplicate => format!("The network duplicates {what}"),
            MessageAction::Deliver => format!("The network delivers {what} now"),
        })
    }

    fn next_call(&self, node: NodeId) -> Call {
        Call { id: RequestId(self.last_request_id + 1), node, now: self.now() }
    }

    /// The spare node with this name, or without a name the next one.
    fn spare_node(&self, name: Option<&str>) -> Result<NodeId> {
        let mut spare = self.model().spare_nodes();
        spare.retain(|node| !self.known.contains(node));
        ensure!(!spare.is_empty(), "this run cannot have more nodes");
        let node =
            spare.iter().copied().find(|node| name.is_none_or(|name| M::name(*node) == name));
        node.with_context(|| format!("only {} can be added", list(spare.into_iter().map(M::name))))
    }

    pub(super) fn nodes(&self, names: &[&str]) -> Result<Vec<NodeId>> {
        names.iter().map(|name| self.node(name)).collect()
    }

    fn ensure_up(&self, node: NodeId) -> Result<()> {
        if self.cluster.is_up(node) {
            return Ok(());
        }
        let name = M::name(node);
        ensure!(!self.cluster.is_starting(node), "{name} is still starting; add `step 1` first");
        Err(anyhow!("{name} is down; start it and advance one step first"))
    }
}
