//! Describes each step in one sentence, with one clause for the step's input and another for each
//! notable change.

use std::collections::{BTreeMap, BTreeSet};

use chord_protocol::{
    Action, Additions, Body, Event, Handicap, Hop, Interval, Item, Message, Outcome, Peer,
    PeerRequest, PeerResponse, Reason,
};
use chord_store::{Chord, Notification, OperationError, OperationResult, Timer, View};
use protocol::{Effect, NodeId, RequestId};
use simulator::{NarratedStep, Rule, Sentence, Trigger, list};

use crate::labels::{describe_operation, describe_outcome, describe_reason, name, step_name};
use crate::{ChordModel, rules};

type Step<'a> = NarratedStep<'a, ChordModel>;

/// Remembers enough context to tell notable steps from routine ones.
#[derive(Default)]
pub(crate) struct Narrator {
    /// The unanswered requests for a client or for a joining node.
    notable: BTreeSet<RequestId>,
    /// The nodes that are retrying a lookup. Only the first attempt and the result are notable.
    retrying: BTreeSet<NodeId>,
    /// The interval of the last election of each node.
    intervals: BTreeMap<NodeId, Interval>,
}

impl Narrator {
    /// The last clause that is not routine gives the sentence its rule.
    pub(crate) fn explain(&mut self, step: &Step<'_>) -> Sentence {
        // The elections during the warm-up are not narrated.
        if let Some(interval) = step.before.view.ready {
            self.intervals.entry(step.node).or_insert(interval);
        }
        match step.trigger {
            Trigger::Request(_) => _ = self.retrying.remove(&step.node),
            Trigger::Restart => _ = self.intervals.remove(&step.node),
            Trigger::Start
            | Trigger::Message(..)
            | Trigger::Unreachable(_)
            | Trigger::Synced
            | Trigger::Timeout(_) => (),
        }
        if let Trigger::Message(_, Message { from, to, .. }) = step.trigger
            && to.node() != step.node
        {
            let text =
                format!("{} relays a message from {} to {}", step.node, name(from), name(to));
            return Sentence::routine(text, rules::RELAY);
        }
        let mut clauses = Vec::from_iter(input(step));
        clauses.extend(step.effects.iter().filter_map(|effect| self.effect(step, effect)));
        clauses.extend(changed_fingers(step));
        // A message to several nodes has one clause.
        clauses.dedup_by(|one, other| one.text == other.text);
        let Some(main) = clauses.iter().max_by_key(|clause| !clause.is_routine).cloned() else {
            return Sentence::routine(format!("{} accepts the request", step.node), Rule::NONE);
        };
        let texts: Vec<_> = clauses.into_iter().map(|clause| clause.text).collect();
        let text = match texts.split_last() {
            Some((last, rest)) if !rest.is_empty() => format!("{}, and {last}", rest.join(", ")),
            Some(_) | None => texts.concat(),
        };
        let text = format!("{} {text}", step.node);
        Sentence { text, ..main }
    }

    fn effect(&mut self, step: &Step<'_>, effect: &Effect<Chord>) -> Option<Sentence> {
        match effect {
            Effect::Send(_, message) => self.sent(step, message.to.node(), &message.body),
            Effect::Notify(Notification::Event(event)) => self.event(step, event),
            Effect::Notify(Notification::Completed(_, result)) => Some(completed(step, result)),
            Effect::Notify(Notification::Left) => {
                let rule =
                    if additions(step).replication { rules::LEAVE_GROUPS } else { rules::LEAVE };
                Some(Sentence::new("leaves the ring", rule))
            }
            Effect::Arm(Timer::Retry(_), _) => {
                let is_routine = !self.retrying.insert(step.node);
                Some(Sentence {
                    is_routine,
                    ..Sentence::new("will retry the lookup", rules::BACK_OFF)
                })
            }
            Effect::Notify(Notification::Joined(_) | Notification::Ready)
            | Effect::Arm(..)
            | Effect::Disarm(_)
            | Effect::Persist(_)
            | Effect::Write(_) => None,
        }
    }

    fn sent(&mut self, step: &Step<'_>, to: NodeId, body: &Body) -> Option<Sentence> {
        match body {
            Body::Request { request_id, request } => {
                let mut clause = requested(step, to, request)?;
                clause.is_routine |= self.retrying.contains(&step.node);
                self.notable.extend((!clause.is_routine).then_some(*request_id));
                Some(clause)
            }
            Body::Response { request_id, response } => {
                let is_routine = !self.notable.remove(request_id);
                Some(Sentence { is_routine, ..responded(step, to, response)? })
            }
            Body::Route(route) => {
                let id = route.operation.id;
                let reason = route.path.last()?.reason;
                let text = format!("forwards the lookup of {id} to {}", next_node(to, reason));
                Some(Sentence::new(text, routing_rule(step, reason)).with_tag(route.path.len() - 1))
            }
            Body::Routed { outcome, .. } => Some(executed(step, to, outcome)),
            Body::Count(_) => None,
        }
    }

    fn event(&mut self, step: &Step<'_>, event: &Event) -> Option<Sentence> {
        Some(match event {
            Event::RingCreated => Sentence::new("creates a ring", rules::CREATE),
            Event::Resumed => {
                Sentence::new("reads its votes and keys from its disk", rules::RESUME)
            }
            Event::Predecessor(None) => {
                Sentence::new("forgets its predecessor", predecessor_rule(step))
            }
            Event::Predecessor(Some(peer)) => Sentence::new(
                format!("takes {} as its predecessor", name(peer)),
                predecessor_rule(step),
            ),
            Event::Successor(peer) if peer.node() == step.node => {
                Sentence::new("is alone", successor_rule(step, peer))
            }
            Event::Successor(peer) if step.before.view.phase == "joining" => {
                let has_asked = additions(step).zave || additions(step).announcement;
                let rule = if has_asked { rules::JOIN_AFTER_RESPONSE } else { rules::FINISH_JOIN };
                Sentence::new(format!("joins with {} as its successor", name(peer)), rule)
            }
            Event::Successor(peer) => {
                let rule = successor_rule(step, peer);
                Sentence::new(format!("takes {} as its successor", name(peer)), rule)
            }
            Event::Suspected(peer) => {
                Sentence::routine(format!("considers {} failed", name(peer)), rules::SUSPECT)
            }
            Event::SuspicionCleared(peer) => {
                Sentence::routine(format!("trusts {} again", name(peer)), rules::TRUST)
            }
            Event::SteppedAside(Handicap::BadLinks) => {
                Sentence::new("steps aside because its links are slow or lossy", rules::STEP_ASIDE)
            }
            Event::SteppedAside(Handicap::CrashLoop) => {
                Sentence::new("steps aside because it keeps crashing", rules::STEP_ASIDE)
            }
            Event::Returned => Sentence::new("is a member again", rules::STEP_ASIDE),
            Event::Elected { interval, group, .. } => {
                let is_routine = self.intervals.insert(step.node, *interval) == Some(*interval);
                let ids = if interval.after == interval.to {
                    "all ids".to_owned()
                } else {
                    format!("the ids {interval:?}")
                };
                let text =
                    format!("is elected for {ids} with the group {}", list(group.iter().map(name)));
                Sentence { is_routine, ..Sentence::new(text, rules::ELECTED) }
            }
            Event::KeysMayBeLost(interval) => Sentence::new(
                format!("takes over {interval:?}, whose last writes may be lost"),
                rules::ELECTED_AFTER_LOSS,
            ),
            Event::OffRing => Sentence::new("learns that the ring skips it", rules::COUNT_RETURNED),
            Event::Counted(1) => return None,
            Event::Counted(nodes) => {
                Sentence::routine(format!("counts {nodes} members"), rules::COUNT_RETURNED)
            }
        })
    }
}

fn additions(step: &Step<'_>) -> Additions {
    step.protocol.ring().config().additions
}

fn input(step: &Step<'_>) -> Option<Sentence> {
    Some(match step.trigger {
        Trigger::Start => Sentence::new("starts", rules::JOIN),
        Trigger::Restart if additions(step).replication => Sentence::new("restarts", rules::JOIN),
        Trigger::Restart => Sentence::new("restarts without its keys", rules::JOIN),
        Trigger::Message(_, message) => return received(step, message.from.node(), message),
        Trigger::Synced => Sentence::routine("syncs its disk", rules::SYNC),
        Trigger::Unreachable(peer) => {
            Sentence::routine(format!("cannot reach {peer}"), rules::TIMEOUT)
        }
        Trigger::Timeout(Timer::Stabilize) => {
            Sentence::routine("starts a stabilization round", rules::STABILIZE)
        }
        Trigger::Timeout(Timer::Rpc(_)) => {
            Sentence::routine("times out on a request", rules::TIMEOUT)
        }
        Trigger::Timeout(Timer::Retry(_)) => Sentence::routine("retries a lookup", rules::BACK_OFF),
        Trigger::Timeout(Timer::Deadline(_)) => {
            Sentence::routine("reaches a deadline", rules::BACK_OFF)
        }
        Trigger::Request(_) if step.before.view.phase != step.after.view.phase => {
            Sentence::new("starts to leave", rules::BEGIN_LEAVING)
        }
        Trigger::Request(_) => return None,
    })
}

fn received(step: &Step<'_>, from: NodeId, message: &Message) -> Option<Sentence> {
    let (text, rule) = match &message.body {
        Body::Request { request, .. } => return Some(received_request(step, from, request)),
        Body::Response { response, .. } => return Some(received_response(step, from, response)),
        Body::Route(_) if step.sent().any(|(_, sent)| matches!(sent.body, Body::Route(_))) => {
            return None;
        }
        Body::Route(route) => {
            (format!("is asked to {}", describe_operation(&route.operation)), serving_rule(step))
        }
        Body::Routed { .. } => (format!("hears from {from}"), rules::FINISH),
        Body::Count(_) => (format!("receives the member count from {from}"), rules::COUNT),
    };
    Some(Sentence::routine(text, rule))
}

fn received_keys(step: &Step<'_>, from: NodeId, items: &[Item], rule: Rule) -> Sentence {
    let count = |view: &View| view.keys + view.replica_keys;
    let has_new_keys = count(&step.before.view) < count(&step.after.view);
    let text = format!("receives key {} from {from}", list(items.iter().map(|item| item.id)));
    Sentence { is_routine: !has_new_keys, ..Sentence::new(text, rule) }
}

fn received_request(step: &Step<'_>, from: NodeId, request: &PeerRequest) -> Sentence {
    let (text, rule) = match request {
        PeerRequest::GetInfo => (format!("tells {from} about its neighbors"), rules::NEIGHBORS),
        PeerRequest::Notify => (format!("is notified by {from}"), rules::NOTIFY),
        PeerRequest::Leave { .. } => {
            (format!("hears that {from} is leaving"), rules::NEIGHBOR_LEAVES)
        }
        PeerRequest::NextHop { id, .. } => {
            (format!("is asked for the successor of {id}"), routing_rule(step, Reason::Entry))
        }
        PeerRequest::Execute { operation, .. } => {
            (format!("is asked to {}", describe_operation(operation)), serving_rule(step))
        }
        PeerRequest::Vote { interval, step, .. } => {
            (format!("is asked by {from} to {} for {interval:?}", step_name(step)), rules::VOTE)
        }
        PeerRequest::GetAssignments(ids) => {
            (format!("is asked for the group of {ids:?}"), rules::TELL_GROUP)
        }
        PeerRequest::Replicate(_, items) => {
            return received_keys(step, from, items, rules::STORE_COPY);
        }
        PeerRequest::Compare { .. } | PeerRequest::Reconcile(..) => {
            let is_first = matches!(request, PeerRequest::Compare { .. });
            let rule = if is_first { rules::COMPARE } else { rules::RECONCILE };
            (format!("compares keys with {from}"), rule)
        }
        PeerRequest::Preload => (format!("is asked for {from}'s future keys"), rules::PRELOAD),
        PeerRequest::PullKeys { .. } => (format!("is asked for {from}'s keys"), rules::GIVE_KEYS),
        PeerRequest::HandOver(items) if items.is_empty() => {
            (format!("hears that {from} has no keys to hand over"), rules::TAKE_OVER)
        }
        PeerRequest::HandOver(items) => return received_keys(step, from, items, rules::TAKE_OVER),
    };
    Sentence::routine(text, rule)
}

fn received_response(step: &Step<'_>, from: NodeId, response: &PeerResponse) -> Sentence {
    let (text, rule) = match response {
        PeerResponse::Info(_) if step.after.view.phase == "left" => {
            (format!("hears from {from}"), Rule::NONE)
        }
        PeerResponse::Info(info) if !additions(step).zave => match &info.predecessor {
            Some(x) => {
                (format!("hears that {from}'s predecessor is {}", name(x)), rules::FINISH_STABILIZE)
            }
            None => (format!("hears that {from} has no predecessor"), rules::FINISH_STABILIZE),
        },
        PeerResponse::Info(_) => (format!("learns {from}'s neighbors"), rules::NEIGHBORS),
        PeerResponse::NextHop(_) | PeerResponse::Executed(_) => {
            (format!("hears from {from}"), rules::ITERATE)
        }
        PeerResponse::Voted(vote) if vote.is_granted => {
            (format!("gets {from}'s vote"), rules::COUNT_VOTE)
        }
        PeerResponse::Voted(_) | PeerResponse::WrongProposal => {
            (format!("is rejected by {from}"), rules::COUNT_VOTE)
        }
        PeerResponse::Assignments(_) => {
            (format!("learns which groups {from} knows"), rules::LEARN_GROUP)
        }
        PeerResponse::Replicated => {
            (format!("hears that {from} has a copy"), rules::COMPLETE_WRITE)
        }
        PeerResponse::Reconciled { newer_items, .. } if !newer_items.is_empty() => {
            return received_keys(step, from, newer_items, rules::REPAIR);
        }
        PeerResponse::Compared(_) | PeerResponse::Reconciled { .. } => {
            (format!("has compared keys with {from}"), rules::REPAIR)
        }
        PeerResponse::Preloaded(true) => ("may take over its ids".to_owned(), rules::PRELOAD),
        PeerResponse::Preloaded(false) => (format!("waits for {from}'s keys"), rules::PRELOAD),
        PeerResponse::Keys(Some(items)) if !items.is_empty() => {
            return received_keys(step, from, items, rules::TAKE_KEYS);
        }
        PeerResponse::Keys(_) => (format!("gets no keys from {from}"), rules::TAKE_KEYS),
        PeerResponse::HandedOver(true) => {
            (format!("hears that {from} has its keys"), rules::HANDED_OVER)
        }
        PeerResponse::HandedOver(false) => {
            (format!("must wait until {from} has left"), rules::HANDED_OVER)
        }
    };
    Sentence::routine(text, rule)
}

fn requested(step: &Step<'_>, to: NodeId, request: &PeerRequest) -> Option<Sentence> {
    if let PeerRequest::Execute { operation, .. } = request {
        let rule = match operation.action {
            Action::Save(_) | Action::Overwrite(_) | Action::Remove => rules::WRITE,
            _ if matches!(step.trigger, Trigger::Request(_)) => {
                routing_rule(step, Reason::Responsible)
            }
            Action::Locate | Action::Find | Action::List { .. } => rules::ARRIVE,
        };
        return Some(Sentence::new(
            format!("asks {to} to {}", describe_operation(operation)),
            rule,
        ));
    }
    if *request == PeerRequest::Notify && !additions(step).zave {
        return Some(Sentence::routine(format!("notifies {to}"), rules::FINISH_STABILIZE));
    }
    if matches!(request, PeerRequest::HandOver(items) if !items.is_empty()) {
        return Some(Sentence::new(format!("hands its keys over to {to}"), rules::HAND_OVER));
    }
    if matches!(request, PeerRequest::Replicate(..))
        && step.before.view.pending_writes < step.after.view.pending_writes
    {
        return Some(Sentence::new("sends the write to its group", rules::REPLICATE));
    }
    let PeerRequest::NextHop { id, .. } = request else { return None };
    let text = format!("asks {to} for the successor of {id}");
    if step.after.view.phase == "joining" {
        return Some(Sentence::new(text, rules::JOIN));
    }
    let (_, path) = step.protocol.newest_lookup().filter(|(target, _)| target == id)?;
    // A lookup that begins again has only this node and the next one on its path.
    let rule = match (has_timed_out(step), path.len()) {
        (true, ..=2) => rules::LOOKUP_TIMEOUT,
        (true, _) => rules::REROUTE,
        (false, _) => rules::ITERATE,
    };
    Some(Sentence::new(text, rule))
}

fn responded(step: &Step<'_>, to: NodeId, response: &PeerResponse) -> Option<Sentence> {
    if let PeerResponse::Executed(outcome) = response {
        return Some(executed(step, to, outcome));
    }
    let PeerResponse::NextHop(next) = response else { return None };
    Some(match next {
        Some((peer, reason)) => Sentence::new(
            format!("answers with {}", next_node(peer.node(), *reason)),
            routing_rule(step, *reason),
        ),
        None => Sentence::new("knows no next hop", routing_rule(step, Reason::Entry)),
    })
}

fn executed(step: &Step<'_>, to: NodeId, outcome: &Outcome) -> Sentence {
    if matches!(outcome, Outcome::Located(_)) {
        return Sentence::new(
            format!("confirms to {to} that it is responsible"),
            rules::RESPONSIBLE,
        );
    }
    let text = format!("responds to {to}: {}", describe_outcome(outcome));
    Sentence::new(text, serving_rule(step))
}

fn next_node(node: NodeId, reason: Reason) -> String {
    match reason {
        Reason::Finger(_) | Reason::Successor(_) => {
            format!("{node}, its {}", describe_reason(reason))
        }
        Reason::Entry | Reason::Responsible | Reason::Redirected => {
            format!("{node}, which it considers responsible")
        }
    }
}

/// The rule by which a node has chosen the next node of a lookup.
fn routing_rule(step: &Step<'_>, reason: Reason) -> Rule {
    let avoids_nodes = matches!(
        received_body(step),
        Some(Body::Request { request: PeerRequest::NextHop { excluded, .. }, .. })
            if !excluded.is_empty()
    );
    if reason != Reason::Responsible {
        return rules::CLOSEST;
    }
    let uses_list = additions(step).list_routing || avoids_nodes;
    if uses_list { rules::LIST_ROUTING } else { rules::FIND_SUCCESSOR }
}

/// The rule by which the responsible node has produced the result of an operation.
fn serving_rule(step: &Step<'_>) -> Rule {
    if matches!(
        received_body(step),
        Some(Body::Response { response: PeerResponse::Replicated, .. })
    ) {
        return rules::COMPLETE_WRITE;
    }
    if additions(step).replication { rules::SERVE_WITH_LEASE } else { rules::SERVE }
}

fn predecessor_rule(step: &Step<'_>) -> Rule {
    if hears_of_departure(step) {
        return rules::NEIGHBOR_LEAVES;
    }
    let is_notified = matches!(received_body(step), Some(Body::Request { .. }));
    if is_notified { rules::NOTIFY } else { rules::FORGET_PREDECESSOR }
}

fn successor_rule(step: &Step<'_>, successor: &Peer) -> Rule {
    if hears_of_departure(step) {
        return rules::NEIGHBOR_LEAVES;
    }
    let Trigger::Message(_, Message { from, body: Body::Response { response, .. }, .. }) =
        step.trigger
    else {
        return if has_timed_out(step) { rules::LIST } else { rules::FINISH_STABILIZE };
    };
    if from == successor {
        return rules::NEW_SUCCESSOR;
    }
    let has_restarted = matches!(response, PeerResponse::Info(info) if !info.member);
    if has_restarted { rules::LIST } else { rules::FINISH_STABILIZE }
}

fn received_body<'a>(step: &Step<'a>) -> Option<&'a Body> {
    let Trigger::Message(_, message) = step.trigger else { return None };
    Some(&message.body)
}

fn has_timed_out(step: &Step<'_>) -> bool {
    matches!(step.trigger, Trigger::Timeout(Timer::Rpc(_)) | Trigger::Unreachable(_))
}

fn hears_of_departure(step: &Step<'_>) -> bool {
    match received_body(step) {
        Some(Body::Request { request, .. }) => matches!(request, PeerRequest::Leave { .. }),
        Some(Body::Response { response: PeerResponse::Info(info), .. }) => info.leaving,
        Some(_) | None => false,
    }
}

fn completed(step: &Step<'_>, result: &Result<OperationResult, OperationError>) -> Sentence {
    let reason = match result {
        Ok(OperationResult { outcome, owner, path }) => {
            let hops = path.len().saturating_sub(1);
            let mut hops = if hops == 1 { "1 hop".to_owned() } else { format!("{hops} hops") };
            if matches!(outcome, Outcome::Located(_)) && 1 < path.len() {
                let node =
                    |hop: &Hop| name(&hop.peer) + if hop.responded { "" } else { " (silent)" };
                let nodes: Vec<_> = path.iter().map(node).collect();
                hops = format!("{hops}: {}", nodes.join(" → "));
            }
            let outcome = describe_outcome(outcome);
            let rule = if owner.node() == step.node { serving_rule(step) } else { rules::FINISH };
            let owner = name(owner);
            return Sentence::new(
                format!("tells its client: {outcome} at {owner}, after {hops}"),
                rule,
            );
        }
        Err(OperationError::Busy) => "a node is overloaded",
        Err(OperationError::Full) => "the nodes are full",
        Err(OperationError::NotReady) => "no responsible node is ready",
        Err(OperationError::NoQuorum) => "too few nodes in the group are responding",
        Err(OperationError::LookupFailed) => "it could not find the responsible node",
        Err(OperationError::Unknown) => "the write may or may not take effect",
    };
    let gives_up = has_timed_out(step) && !additions(step).retries;
    let rule = if gives_up { rules::GIVE_UP } else { rules::FINISH };
    Sentence::new(format!("gives its client an error: {reason}"), rule)
}

/// Describes the fingers that have changed, unless a new successor caused the change.
fn changed_fingers(step: &Step<'_>) -> Option<Sentence> {
    let before = &step.before.view;
    let after = &step.after.view;
    if before.fingers == after.fingers || before.successors.first() != after.successors.first() {
        return None;
    }
    let changed = (0..after.bits).filter_map(|index| {
        let peer = finger(after, index).filter(|peer| finger(before, index) != Some(peer))?;
        Some(format!("finger {} to {}", index + 1, name(peer)))
    });
    let changed: Vec<_> = changed.collect();
    let rule = if additions(step).fast_fingers { rules::FAST_FINGERS } else { rules::FINGERS };
    (!changed.is_empty()).then(|| Sentence::new(format!("sets {}", list(changed)), rule))
}

fn finger(view: &View, index: u32) -> Option<&Peer> {
    let run = view.fingers.iter().find(|run| (run.index..run.index + run.count).contains(&index));
    run.map(|run| &run.peer)
}
