//! Describes each step of a node with additions in one sentence: what the node does with its input,
//! and what follows.

use multicast_protocol::{
    Batch, BatchStatus, Layers, Message, Notification, Packet, Phase, StartView, Status, Timer,
};
use protocol::NodeId;
use simulator::{Rule, Sentence, Trigger, list, rule};

use crate::MulticastModel;
use crate::labels::{delivered, quote, texts, timestamp};
use crate::textbook_sentences::{GREET, IR2, clock_rule};

type Step<'a> = simulator::NarratedStep<'a, MulticastModel>;

const ADD_TO_BATCH: Rule = rule!(
    "Texts that wait together form one batch",
    "protocol/src/batching.rs",
    add_to_batch,
    "if self.accept"
);
const SEND: Rule = rule!(
    "IR1: a node increments its clock for each event, and messages carry the clock (Lamport)",
    "protocol/src/lamport.rs",
    queue_own,
    "self.clock.tick()"
);
const ACKNOWLEDGE: Rule = rule!(
    "Each member acknowledges each text to all others, with its own clock",
    "protocol/src/batching.rs",
    flush,
    "for member in"
);
const WAIT: Rule = rule!(
    "A text waits in the queue until all members have acknowledged it",
    "protocol/src/lamport.rs",
    waits_for,
    "!(is_past && has_message)"
);
const DELIVER: Rule = rule!(
    "A node delivers the head of its queue when all members have acknowledged it",
    "protocol/src/lamport.rs",
    next_delivery,
    "if self.waits_for"
);
const RETRANSMIT: Rule = rule!(
    "Lamport assumes that no message is lost; retransmission ensures it",
    "protocol/src/retransmission.rs",
    retransmission_for,
    "let missing ="
);
const FIFO: Rule = rule!(
    "Lamport assumes that no message is overtaken, so a receiver accepts none after a gap",
    "protocol/src/retransmission.rs",
    is_in_order,
    "packet.after <="
);
const DUPLICATE: Rule = rule!(
    "A receiver queues only texts that are newer than everything it has from their sender",
    "protocol/src/batching.rs",
    on_packet,
    "timestamp.clock > received"
);
const SEND_HEARTBEATS: Rule = rule!(
    "Heartbeats detect failures, and repeat what may have been lost",
    "protocol/src/failure_detector.rs",
    send_heartbeats,
    "for node in"
);
const RECEIVE_HEARTBEAT: Rule = rule!(
    "A heartbeat shows that its sender is alive, and which nodes it hears from",
    "protocol/src/failure_detector.rs",
    on_heartbeat,
    "peer.received_at ="
);
const SUSPECT: Rule = rule!(
    "A node suspects another at once when their connection breaks",
    "protocol/src/failure_detector.rs",
    suspect,
    "peer.received_at = None"
);
const LEAVE_BEHIND: Rule = rule!(
    "A slow node leaves the view, unless the others need it for a majority",
    "protocol/src/slow_members.rs",
    choose_left_behind,
    "self.left_behind ="
);
const PROPOSE: Rule = rule!(
    "Among the nodes with the latest view, the one with the lowest id proposes the next view",
    "protocol/src/view_change.rs",
    check_view,
    "max_by_key"
);
const PROMISE: Rule = rule!(
    "A node that promises a view leaves all earlier ones (Viewstamped Replication, §4.2)",
    "protocol/src/view_change.rs",
    on_start_view_change,
    "if change.view > self.promised"
);
const OTHER_VIEW: Rule = rule!(
    "A node accepts packets only in its view, and only until it promises another",
    "protocol/src/batching.rs",
    on_packet,
    "if packet.view != self.view.id"
);
const START_VIEW: Rule = rule!(
    "A view starts from the latest state of a majority (Viewstamped Replication, §4.2)",
    "protocol/src/view_change.rs",
    try_start_view,
    "!self.is_quorum(&views)"
);
const JOIN_VIEW: Rule = rule!(
    "A node joins the view that it has promised, with the leader's history and queue",
    "protocol/src/view_change.rs",
    on_start_view,
    "self.install"
);
const QUORUM: Rule = rule!(
    "Only a majority continues, because any two majorities have a node in common",
    "protocol/src/view_change.rs",
    check_view,
    "if !self.is_quorum"
);
const RETRY: Rule = rule!(
    "A node remembers each author's last text, so a client may retry anywhere",
    "protocol/src/posts.rs",
    was_delivered,
    "sequence <= last.sequence"
);
const REJECT_NEW: Rule = rule!(
    "A node rejects a text for which it has no room",
    "protocol/src/posts.rs",
    accept,
    "if !has_room"
);
const REJECT_UNCONFIRMED: Rule = rule!(
    "A node outside the latest view rejects its texts, because they may never be delivered",
    "protocol/src/posts.rs",
    reject_unconfirmed,
    "while let Some(post)"
);
const RECOVERY: Rule = rule!(
    "Nothing is stored on disk, so a starting node must join a new view",
    "protocol/src/lib.rs",
    new,
    "Phase::Joining"
);

pub(crate) fn explain(step: &Step) -> Sentence {
    let mut sentence = describe_input(step);
    let membership = [view_change(step), phase_change(step)];
    // A change of membership matters more than the input that happened to cause it.
    if let Some(change) = membership.iter().flatten().next() {
        sentence.rule = change.rule;
        sentence.is_routine = false;
    }
    let consequences =
        membership.into_iter().chain([gap(step), deliveries(step), rejections(step)]);
    for Sentence { text, rule, .. } in consequences.flatten() {
        sentence.text = format!("{}; it {text}", sentence.text);
        if sentence.is_routine {
            sentence.rule = rule;
            sentence.is_routine = false;
        }
    }
    sentence.text = format!("{} {}", step.node, sentence.text);
    if step.before.clock == step.after.clock {
        sentence
    } else {
        sentence.with_tag(step.after.clock)
    }
}

fn describe_input(step: &Step) -> Sentence {
    let is_confirmation = |event: &_| matches!(event, Notification::Confirmed(_));
    let start = if step.protocol.layers() == Layers::ViewChanges { RECOVERY } else { GREET };
    match step.trigger {
        Trigger::Start => Sentence::new("starts, and sends its first heartbeats", start),
        Trigger::Restart => {
            Sentence::new("restarts, and has lost its view, clock and texts", start)
        }
        Trigger::Request(_) if step.notifications().any(is_confirmation) => {
            Sentence::new("has already delivered this text, so it only confirms it", RETRY)
        }
        Trigger::Request(request) => {
            let rule = if request.starts_with("send") { ADD_TO_BATCH } else { Rule::NONE };
            Sentence::routine(format!("receives the request {request}"), rule)
        }
        Trigger::Synced => Sentence::routine("has synced its disk", Rule::NONE),
        Trigger::Unreachable(peer) => {
            Sentence::new(format!("suspects {peer}, because their connection broke"), SUSPECT)
        }
        Trigger::Timeout(Timer::Flush) => flush(step),
        Trigger::Timeout(Timer::Heartbeat) => heartbeat_timer(step),
        Trigger::Message(from, Message::Packet(packet)) => receive(step, *from, packet),
        Trigger::Message(from, Message::Heartbeat(heartbeat)) => match &heartbeat.packet {
            Some(packet) if step.before.batches != step.after.batches => {
                receive(step, *from, packet)
            }
            _ => Sentence::routine(format!("receives a heartbeat from {from}"), RECEIVE_HEARTBEAT),
        },
        Trigger::Message(from, Message::StartViewChange(change)) => {
            let view = change.view.number;
            let text = match step.sent().next() {
                Some((_, Message::DoViewChange(state))) => format!(
                    "promises {from} to join view {view}, and reports {}",
                    queue(&state.pending)
                ),
                _ if step.protocol.left_behind().contains(from) => {
                    format!("ignores {from}'s view {view}, because {from} is too slow")
                }
                _ => format!("ignores {from}'s view {view}, having promised this or a later one"),
            };
            Sentence::new(text, PROMISE)
        }
        Trigger::Message(from, Message::DoViewChange(state)) => {
            let text = format!("receives {from}'s promise for view {}", state.view.number);
            Sentence::new(text, START_VIEW)
        }
        Trigger::Message(from, Message::StartView(start)) => start_view(step, *from, start),
        Trigger::Message(from, Message::Hello(_) | Message::Frame(_) | Message::Direct(_)) => {
            Sentence::routine(format!("is greeted by {from}"), Rule::NONE)
        }
    }
}

fn queue(batches: &[Batch]) -> String {
    if batches.iter().all(|batch| batch.posts.is_empty()) {
        "that it has no queued texts".to_owned()
    } else {
        format!("{} in its queue", texts(batches))
    }
}

/// The first text in a node's queue.
fn first_text(status: &Status) -> Option<&BatchStatus> {
    status.batches.iter().find(|batch| !batch.delivered && !batch.text.is_empty())
}

fn flush(step: &Step) -> Sentence {
    let clock = step.after.clock;
    let receivers = list(step.sent().map(|(to, _)| to));
    let batch = match step.sent().next() {
        Some((_, Message::Packet(packet))) => packet.batches.first(),
        // The only member delivers its batch at once.
        _ => delivered(step.effects).last().filter(|_| step.before.clock != clock),
    };
    if let Some(batch) = batch {
        let texts = texts([batch]);
        let timestamp = timestamp(batch.timestamp);
        let text = format!(
            "increments its clock to {clock}, and multicasts {texts} with timestamp {timestamp}"
        );
        return Sentence::new(text, SEND);
    }
    if step.sent().next().is_none() {
        let reason = if step.after.active { "nothing is due" } else { "it is waiting for a view" };
        return Sentence::routine(format!("sends nothing, because {reason}"), Rule::NONE);
    }
    let text = format!("sends an acknowledgement with clock {clock} to {receivers}");
    let is_for_view = step.after.batches.last().is_none_or(|batch| !batch.members.is_empty());
    Sentence { is_routine: is_for_view, ..Sentence::new(text, ACKNOWLEDGE) }
}

fn heartbeat_timer(step: &Step) -> Sentence {
    let repeats = step.sent().filter_map(|(to, message)| {
        let Message::Heartbeat(heartbeat) = message else { return None };
        let batches = &heartbeat.packet.as_ref()?.batches;
        batches.iter().any(|batch| !batch.posts.is_empty()).then_some((to, batches))
    });
    let repeats: Vec<_> = repeats.collect();
    let Some((_, longest)) = repeats.iter().max_by_key(|(_, batches)| batches.len()) else {
        return Sentence::routine("sends heartbeats", SEND_HEARTBEATS);
    };
    let receivers = list(repeats.iter().map(|(to, _)| to));
    let texts = texts(*longest);
    Sentence::new(
        format!("has no acknowledgement from {receivers}, and retransmits {texts}"),
        RETRANSMIT,
    )
}

fn receive(step: &Step, from: NodeId, packet: &Packet) -> Sentence {
    let before = step.before;
    let after = step.after;
    let has_texts = packet.batches.iter().any(|batch| !batch.posts.is_empty());
    let content = if has_texts { texts(&packet.batches) } else { "an acknowledgement".to_owned() };
    if !before.active || packet.view != step.protocol.view_id() {
        let view = packet.view.number;
        let text = format!("ignores {content} from {from}, because it is not in view {view}");
        return Sentence { is_routine: !has_texts, ..Sentence::new(text, OTHER_VIEW) };
    }
    let known = before.acks.get(&from).copied().unwrap_or_default();
    let new: Vec<_> =
        packet.batches.iter().filter(|batch| known < batch.timestamp.clock.count()).collect();
    match new[..] {
        [] if known < packet.after.count() => {
            let text = format!("receives {content} from {from}, but an earlier text is missing");
            Sentence::new(text, FIFO)
        }
        _ if !has_texts => acknowledgement(step, from),
        [] => Sentence::new(format!("ignores {content} from {from} as a duplicate"), DUPLICATE),
        _ if known < packet.after.count() => {
            let text = format!("drops {content}, because an earlier text from {from} is missing");
            Sentence::new(text, FIFO)
        }
        [batch] => {
            let rule = clock_rule(before.clock, batch.timestamp.clock.count(), after.clock);
            let timestamp = timestamp(batch.timestamp);
            Sentence::new(format!("queues {} {timestamp}, and {rule}", texts([batch])), IR2)
        }
        _ => {
            let texts = texts(new);
            let clock = after.clock;
            Sentence::new(format!("queues {texts} from {from}, and sets its clock to {clock}"), IR2)
        }
    }
}

fn acknowledgement(step: &Step, from: NodeId) -> Sentence {
    let text = format!("receives an acknowledgement from {from}");
    let is_progress = first_text(step.before) != first_text(step.after);
    match first_text(step.after).filter(|first| !first.waits_for.is_empty()) {
        Some(first) if is_progress && delivered(step.effects).next().is_none() => {
            let missing = list(&first.waits_for);
            let first = list(first.text.lines().map(quote));
            Sentence::new(format!("{text}, but cannot deliver {first} without {missing}"), WAIT)
        }
        _ => Sentence::routine(text, WAIT),
    }
}

fn start_view(step: &Step, from: NodeId, start: &StartView) -> Sentence {
    let view = start.view.number;
    let text = match (step.before.active, step.after.active) {
        (false, true) => format!("joins view {view} with {}", list(&start.members)),
        _ => format!("ignores {from}'s start of view {view}, because it is not waiting for it"),
    };
    Sentence::new(text, JOIN_VIEW)
}

/// What the leader of a view change does.
fn view_change(step: &Step) -> Option<Sentence> {
    let proposals = step.sent().filter_map(|(to, message)| {
        let Message::StartViewChange(change) = message else { return None };
        Some((to, change.view.number))
    });
    let (receivers, views): (Vec<_>, Vec<_>) = proposals.unzip();
    let before = step.before;
    let after = step.after;
    if let Some(view) = views.first() {
        let lost =
            before.members.iter().filter(|node| **node != step.node && !receivers.contains(node));
        let lost: Vec<_> = lost.collect();
        let (reason, rule) = if lost.is_empty() {
            (String::new(), PROPOSE)
        } else if lost.iter().all(|node| step.protocol.left_behind().contains(node)) {
            (format!("finds {} too slow, and ", list(lost)), LEAVE_BEHIND)
        } else {
            (format!("suspects {}, and ", list(lost)), PROPOSE)
        };
        let text = format!("{reason}proposes view {view} to {}", list(receivers));
        return Some(Sentence::new(text, rule));
    }
    let is_leader = step.protocol.view_id().leader == step.node;
    (is_leader && before.view != after.view).then(|| {
        let text = format!("starts view {} with {}", after.view, list(&after.members));
        Sentence::new(text, START_VIEW)
    })
}

fn phase_change(step: &Step) -> Option<Sentence> {
    let is_left_behind = step.protocol.left_behind().contains(&step.node);
    let text = match (step.before.phase, step.after.phase) {
        (Phase::Member | Phase::Joining, Phase::NoQuorum) if is_left_behind => {
            return Some(Sentence::new("learns that it is too slow, and stops", LEAVE_BEHIND));
        }
        (Phase::Member | Phase::Joining, Phase::NoQuorum) => "cannot reach a majority, and stops",
        (Phase::Member | Phase::NoQuorum, Phase::Joining) => "waits for a view that includes it",
        (Phase::NoQuorum, Phase::Member) if step.before.view == step.after.view => {
            "reaches a majority again"
        }
        _ => return None,
    };
    Some(Sentence::new(text, QUORUM))
}

fn gap(step: &Step) -> Option<Sentence> {
    let has_gap = step.notifications().any(|event| matches!(event, Notification::Skipped(_)));
    has_gap.then(|| Sentence::new("reports a gap, because the history is too short", JOIN_VIEW))
}

fn deliveries(step: &Step) -> Option<Sentence> {
    let has_texts = delivered(step.effects).any(|batch| !batch.posts.is_empty());
    let texts = has_texts.then(|| texts(delivered(step.effects)))?;
    Some(Sentence::new(format!("delivers {texts}"), DELIVER))
}

fn rejections(step: &Step) -> Option<Sentence> {
    let is_rejected = step
        .notifications()
        .any(|event| matches!(event, Notification::Rejected(_) | Notification::Busy(_)));
    let is_request = matches!(step.trigger, Trigger::Request(_));
    let rule = if is_request { REJECT_NEW } else { REJECT_UNCONFIRMED };
    is_rejected.then(|| Sentence::new("tells its client to retry", rule))
}
