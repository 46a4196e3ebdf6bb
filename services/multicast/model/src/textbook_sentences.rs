//! The sentences for `setup textbook`, in the paper's terms. Each one shows its event's clock.

use multicast_protocol::lamport::{self, Kind};
use multicast_protocol::{Content, Event, Message, Notification, Phase, Status, Timestamp};
use protocol::NodeId;
use simulator::{Rule, Sentence, Trigger, list, rule};

use crate::MulticastModel;
use crate::labels::{self, quote, timestamp};

type Step<'a> = simulator::NarratedStep<'a, MulticastModel>;

const LOCAL_ORDER: Rule = rule!(
    "A process's events, including its sends, happen one after another (Lamport)",
    "protocol/src/events.rs",
    on_event,
    "match event"
);
const MESSAGE_ORDER: Rule = rule!(
    "Sending a message happens before receiving it (Lamport)",
    "protocol/src/events.rs",
    on_direct
);
const IR1: Rule = rule!(
    "IR1: a process increments its clock between any two events (Lamport)",
    "protocol/src/lamport.rs",
    tick,
    "self.0 += 1"
);
const ADVANCE: Rule = rule!(
    "An exercise may advance a clock, but never sets it back",
    "protocol/src/events.rs",
    on_event,
    "Event::AdvanceTo"
);
const TELL: Rule = rule!(
    "IR1 and IR2: a send is an event, and the message carries its clock (Lamport)",
    "protocol/src/events.rs",
    on_event,
    "if let Event::Tell"
);
pub(crate) const IR2: Rule = rule!(
    "IR2: a receiver sets its clock past the timestamp of the message (Lamport)",
    "protocol/src/lamport.rs",
    receive,
    "max(sent.0) + 1"
);
const MULTICAST: Rule = rule!(
    "IR1 and IR2: a multicast is one event, and each copy carries its clock (Lamport)",
    "protocol/src/lamport.rs",
    send_to_others,
    "for process in"
);
const QUEUE: Rule = rule!(
    "IR2: a receiver sets its clock past the timestamp, and queues the message (Lamport)",
    "protocol/src/lamport.rs",
    receive,
    "max(sent.0) + 1"
);
const RECORD_ACK: Rule = rule!(
    "An ACK shows that its sender has the message. Its receipt is an event too (IR2)",
    "protocol/src/lamport.rs",
    on_message,
    "Kind::Ack"
);
const DELIVER: Rule = rule!(
    "A process delivers the head of its queue when all others have acknowledged it (van Steen and \
     Tanenbaum)",
    "protocol/src/lamport.rs",
    next_delivery,
    "if self.waits_for"
);
const FIFO: Rule = rule!(
    "Lamport assumes that each channel keeps its messages in order and loses none",
    "protocol/src/textbook.rs",
    on_frame,
    "if textbook.is_fifo"
);
pub(crate) const GREET: Rule = rule!(
    "Lamport assumes a fixed set of processes that never fail",
    "protocol/src/fixed_group.rs",
    send_hellos,
    "for node in"
);
const BEGIN: Rule = rule!(
    "A process begins once it has heard from all the others",
    "protocol/src/fixed_group.rs",
    start_if_complete,
    "self.greeted.len() <"
);
const REJECT: Rule = rule!(
    "A process multicasts nothing until it has heard from all others",
    "protocol/src/textbook.rs",
    multicast_post,
    "let has_room ="
);

pub(crate) fn explain(step: &Step) -> Sentence {
    let mut sentence = describe_event(step);
    if let Some((clock, of)) = acknowledgement(step) {
        let of = timestamp(of);
        sentence.text += &format!("; it sends an ACK for {of} to all, at clock {clock}");
        if sentence.tag != clock.to_string() {
            sentence.tag += &format!(",{clock}");
        }
    }
    let delivered: Vec<_> = labels::delivered(step.effects).collect();
    if !delivered.is_empty() {
        sentence.text += &format!("; it delivers {}", labels::texts(delivered));
        sentence.rule = DELIVER;
    }
    sentence.text = format!("{} {}", step.node, sentence.text);
    sentence
}

fn describe_event(step: &Step) -> Sentence {
    for notification in step.notifications() {
        if let Notification::Received(from, message) = notification {
            return receipt(step, *from, message);
        }
    }
    match step.trigger {
        Trigger::Start => Sentence::new("starts, and waits for all other processes", GREET),
        Trigger::Restart => Sentence::new("restarts, and has lost its clock and queue", GREET),
        Trigger::Request(request) => request_sentence(step, request),
        Trigger::Message(from, Message::Direct(direct)) => {
            let text = format!("receives {} from {from}", quote(&direct.text));
            if !step.after.has_clock {
                return Sentence::new(text, MESSAGE_ORDER).with_tag(name_tag(&direct.text));
            }
            let rule = clock_rule(step.before.clock, direct.clock.count(), step.after.clock);
            Sentence::new(format!("{text}, and {rule}"), IR2).with_tag(step.after.clock)
        }
        Trigger::Message(from, message @ Message::Frame(_)) => {
            let kind = labels::label(message).kind;
            let text = format!(
                "holds back the {kind} from {from}, because it is not the next message on their \
                 FIFO channel"
            );
            Sentence::new(text, FIFO)
        }
        _ if step.before.phase != step.after.phase => {
            Sentence::new("has heard from all processes, and begins", BEGIN)
        }
        Trigger::Message(from, _) => Sentence::routine(format!("is greeted by {from}"), BEGIN),
        Trigger::Unreachable(_) | Trigger::Synced | Trigger::Timeout(_) => {
            Sentence::routine("waits", Rule::NONE)
        }
    }
}

/// Without clocks, the diagram shows the names of events and messages, if they are short.
fn name_tag(name: &str) -> &str {
    if name.len() <= 3 { name } else { "" }
}

pub(crate) fn clock_rule(own: u32, sent: u32, result: u32) -> String {
    format!("sets its clock to max({own}, {sent}) + 1 = {result}")
}

/// The clock of the ACK that this step sends, and the timestamp that it acknowledges.
fn acknowledgement(step: &Step) -> Option<(u32, Timestamp)> {
    step.sent().find_map(|(_, message)| {
        let Message::Frame(frame) = message else { return None };
        let Kind::Ack(of) = frame.message.kind else { return None };
        Some((frame.message.clock.count(), of))
    })
}

fn request_sentence(step: &Step, request: &str) -> Sentence {
    let clock = step.after.clock;
    let (verb, rest) = request.split_once(' ').unwrap_or((request, ""));
    let action = match (verb, step.sent().next()) {
        (_, Some((to, Message::Direct(direct)))) => {
            format!("sends {} to {to}", quote(&direct.text))
        }
        ("event", _) => format!("performs event {rest}"),
        ("clock", _) => {
            return Sentence::new(format!("is now at clock {clock}"), ADVANCE).with_tag(clock);
        }
        _ => return multicast(step, rest),
    };
    if !step.after.has_clock {
        let name = rest.split('"').nth(1).unwrap_or_default();
        return Sentence::new(action, LOCAL_ORDER).with_tag(name_tag(name));
    }
    let rule = if verb == "event" { IR1 } else { TELL };
    Sentence::new(format!("increments its clock to {clock}, and {action}"), rule).with_tag(clock)
}

fn multicast(step: &Step, text: &str) -> Sentence {
    if step.before.clock == step.after.clock {
        return if step.after.phase == Phase::Member {
            Sentence::new("multicasts nothing new", Rule::NONE)
        } else {
            Sentence::new("multicasts nothing, because it has not heard from all processes", REJECT)
        };
    }
    let (sent, clock) = step.protocol.receipts().next_back().expect("it has sent a message");
    let sent = timestamp(sent);
    let text =
        format!("increments its clock to {clock}, and multicasts {text} with timestamp {sent}");
    Sentence::new(text, MULTICAST).with_tag(clock)
}

fn receipt(step: &Step, from: NodeId, message: &lamport::Message<Content>) -> Sentence {
    let own = step.before.clock;
    let sent = message.clock.count();
    match &message.kind {
        Kind::Message(content) => {
            let (of, clock) = step.protocol.receipts().next_back().expect("it has received one");
            let texts = list(content.posts.iter().map(labels::post));
            let rule = clock_rule(own, sent, clock);
            Sentence::new(format!("queues {texts} {}, and {rule}", timestamp(of)), QUEUE)
                .with_tag(clock)
        }
        Kind::Ack(of) => {
            let clock = step.after.clock;
            let rule = clock_rule(own, sent, clock);
            let of = timestamp(*of);
            Sentence::new(format!("receives {from}'s ACK for {of}, and {rule}"), RECORD_ACK)
                .with_tag(clock)
        }
    }
}

pub(crate) fn describe_event_request(event: &Event) -> String {
    match event {
        Event::Local(name) => format!("event {}", quote(name)),
        Event::Tell(to, text) => format!("tell {to} {}", quote(text)),
        Event::AdvanceTo(count) => format!("clock {count}"),
    }
}

/// The clock, the latest deliveries and the queue of a process.
pub(crate) fn describe_process(status: &Status) -> String {
    let batches = |is_delivered: bool| {
        let chosen = status.batches.iter().filter(|batch| batch.delivered == is_delivered);
        let words = chosen.map(|batch| {
            let entry = format!(
                "{} ({}, {})",
                list(batch.text.lines().map(quote)),
                batch.clock,
                batch.sender
            );
            if batch.waits_for.is_empty() {
                entry
            } else {
                format!("{entry} without an ACK from {}", list(&batch.waits_for))
            }
        });
        let words = words.collect::<Vec<_>>().join(", ");
        if words.is_empty() { "nothing".to_owned() } else { words }
    };
    format!("clock {}; delivered {}; queued {}", status.clock, batches(true), batches(false))
}
