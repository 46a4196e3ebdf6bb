//! The actions of a user: requests, faults, and changes to single messages and timers.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::{NodeId, RequestId};
use simulator::MessageId;

use super::{Session, locked};
use crate::algorithm::Algorithm;
use crate::recorder::timer_name;
use crate::script::{Action, MessageAction, Messages};
use crate::words::list;

/// With more messages on their way, none can be duplicated. Each command could double them.
const MESSAGES_LIMIT: usize = 2_000;

impl<A: Algorithm> Session<A> {
    /// Executes an action, and returns its sentence.
    pub(super) fn act(&mut self, action: &Action) -> Result<String, String> {
        Ok(match action {
            Action::Request(name, words) => {
                let node = self.running_node(name)?;
                let id = self.request_id();
                let request = locked(&self.narrator).algorithm.request(id, words)?;
                let text =
                    format!("A client sends {name} a request: {}", A::describe_request(&request));
                self.simulator().request(node, request);
                text
            }
            Action::Crash(names) => {
                self.running_nodes(names)?
                    .into_iter()
                    .for_each(|node| self.simulator().crash(node));
                sentence(names, ["crashes", "crash"])
            }
            Action::CrashAfter(name, effects) => {
                let node = self.running_node(name)?;
                self.simulator().crash_after(node, *effects);
                format!("{name} will crash in its next step, after {effects} of its effects")
            }
            Action::Restart(names) => {
                for node in self.nodes(names)? {
                    self.simulator().crash(node);
                    self.simulator().start(node);
                }
                sentence(names, ["is restarted", "are restarted"])
            }
            Action::Pause(names) => {
                self.running_nodes(names)?
                    .into_iter()
                    .for_each(|node| self.simulator().pause(node));
                sentence(names, ["is paused", "are paused"])
            }
            Action::Resume(names) => {
                self.running_nodes(names)?
                    .into_iter()
                    .for_each(|node| self.simulator().resume(node));
                sentence(names, ["resumes", "resume"])
            }
            Action::Partition(names) => {
                let group = self.nodes(names)?;
                self.simulator().partition(group);
                format!("A partition separates {} from the other nodes", list(names))
            }
            Action::PartitionOneWay(from, to) => {
                let link = (self.node(from)?, self.node(to)?);
                self.simulator().partition_one_way(link.0, link.1);
                format!("A partition blocks the messages from {from} to {to}")
            }
            Action::Heal => {
                self.simulator().heal_all_links();
                "All partitions heal".to_owned()
            }
            Action::Add(name) => self.add(*name)?,
            Action::Remove(name) => self.remove(name)?,
            Action::Fire(name, timer) => self.fire(name, timer)?,
            Action::Message(messages, action) => self.change_messages(messages, *action)?,
        })
    }

    fn add(&mut self, name: Option<&str>) -> Result<String, String> {
        let id = self.request_id();
        let narrator = locked(&self.narrator);
        let mut spare = narrator.algorithm.spare_nodes();
        spare.retain(|node| !self.is_test && !self.added.contains(node));
        let node =
            spare.iter().copied().find(|node| name.is_none_or(|name| A::name(*node) == name));
        let node = node.ok_or_else(|| {
            if spare.is_empty() {
                "this run cannot have more nodes".to_owned()
            } else {
                format!("the nodes that can be added are {}", list(spare.into_iter().map(A::name)))
            }
        })?;
        let join = narrator.algorithm.join(id, node, &narrator.states);
        drop(narrator);
        self.added.insert(node);
        self.simulator().start(node);
        join.into_iter().for_each(|(to, request)| self.simulator().request(to, request));
        Ok(format!("An operator adds {}", A::name(node)))
    }

    fn remove(&mut self, name: &str) -> Result<String, String> {
        let node = self.node(name)?;
        let id = self.request_id();
        let narrator = locked(&self.narrator);
        let leave = narrator.algorithm.leave(id, node, &narrator.states);
        drop(narrator);
        match leave {
            Some((to, request)) => self.simulator().request(to, request),
            None => self.simulator().crash(node),
        }
        Ok(format!("An operator removes {name}"))
    }

    fn fire(&mut self, name: &str, wanted: &str) -> Result<String, String> {
        let node = self.running_node(name)?;
        let timers: Vec<_> = self.simulator().timers(node).collect();
        let timer = timers.iter().find(|timer| timer_name(timer).eq_ignore_ascii_case(wanted));
        let timer = *timer.ok_or_else(|| {
            format!("the armed timers of {name} are {}", list(timers.iter().map(timer_name)))
        })?;
        self.simulator().fire_timer(node, timer);
        Ok(format!("The timer {} of {name} is fired early", timer_name(timer)))
    }

    fn change_messages(
        &mut self,
        messages: &Messages,
        action: MessageAction,
    ) -> Result<String, String> {
        if action == MessageAction::Duplicate
            && MESSAGES_LIMIT < self.simulator().messages().count()
        {
            return Err(format!("more than {MESSAGES_LIMIT} messages are on their way already"));
        }
        let link = match messages {
            Messages::One(_) => None,
            Messages::Link(from, to) => Some((self.node(from)?, self.node(to)?)),
        };
        let chosen = self
            .simulator()
            .messages()
            .filter(|it| link == Some((it.from, it.to)) || *messages == Messages::One(it.id.0));
        let chosen: Vec<_> =
            chosen.map(|it| (it.id, it.from, it.to, A::label(&it.message).kind)).collect();
        let (_, from, to, _) = *chosen.first().ok_or("no such message is on its way")?;
        for (id, ..) in &chosen {
            self.change_message(*id, action);
        }
        let kinds: BTreeSet<_> = chosen.iter().map(|(.., kind)| kind).collect();
        let kinds = list(kinds);
        let from = A::name(from);
        let to = A::name(to);
        Ok(match action {
            MessageAction::Drop => format!("The network drops {kinds} from {from} to {to}"),
            MessageAction::Delay(time) => {
                format!("The network delays {kinds} from {from} to {to} by {time:?}")
            }
            MessageAction::Duplicate => {
                format!("The network duplicates {kinds} from {from} to {to}")
            }
            MessageAction::Deliver => {
                format!("The network delivers {kinds} from {from} to {to} now")
            }
        })
    }

    fn change_message(&mut self, id: MessageId, action: MessageAction) {
        let simulator = self.simulator();
        match action {
            MessageAction::Drop => simulator.drop_message(id),
            MessageAction::Delay(time) => simulator.reschedule_message(id, |at| at + time),
            MessageAction::Duplicate => simulator.duplicate_message(id),
            MessageAction::Deliver => simulator.reschedule_message(id, |_| Duration::ZERO),
        }
    }

    fn request_id(&mut self) -> RequestId {
        self.last_request_id += 1;
        RequestId(self.last_request_id)
    }

    fn node(&self, name: &str) -> Result<NodeId, String> {
        let started = &locked(&self.narrator).started;
        let node = started.iter().copied().find(|node| A::name(*node) == name);
        node.ok_or_else(|| {
            format!(
                "there is no node {name}; the nodes are {}",
                list(started.iter().copied().map(A::name))
            )
        })
    }

    fn nodes(&self, names: &[&str]) -> Result<Vec<NodeId>, String> {
        names.iter().map(|name| self.node(name)).collect()
    }

    fn running_node(&mut self, name: &str) -> Result<NodeId, String> {
        let node = self.node(name)?;
        self.simulator()
            .is_up(node)
            .then_some(node)
            .ok_or(format!("{name} is down; restart it, and then take a step"))
    }

    fn running_nodes(&mut self, names: &[&str]) -> Result<Vec<NodeId>, String> {
        names.iter().map(|name| self.running_node(name)).collect()
    }
}

/// The names of some nodes, and the singular or the plural of a verb.
fn sentence(names: &[&str], [singular, plural]: [&str; 2]) -> String {
    format!("{} {}", list(names), if names.len() == 1 { singular } else { plural })
}
