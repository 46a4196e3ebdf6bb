//! Describes each step in one sentence: what the node noticed, and what it does about it.

use protocol::{Effect, NodeId};
use simulator::{NarratedStep, Rule, Sentence, Trigger, list, rule};
use transfer_protocol::{Chunk, Message, Timer, compat};

use crate::TransferModel;
use crate::labels::{label, packet_numbers};
use crate::node::{self, Datagram, Outcome, Report};
use crate::state::TransferState;

type Step<'a> = NarratedStep<'a, TransferModel>;

const HELLO: Rule = rule!(
    "A client repeats its first message until the server responds",
    "protocol/src/lib.rs",
    send_client_hello,
    "Timer::Retransmit"
);

const ACCEPT: Rule = rule!(
    "A handshake agrees on the file, the offset and a connection id",
    "model/src/node.rs",
    accept,
    "let response ="
);
const ANSWER_HELLO: Rule = rule!(ACCEPT.text, "protocol/src/lib.rs", open, "(Role::Server");
const HANDSHAKE: Rule = rule!(
    ACCEPT.text,
    "protocol/src/lib.rs",
    on_server_hello,
    "self.id = server_hello.connection_id"
);

const WINDOW: Rule = rule!(
    "A sender sends what its window and its pacer allow, without waiting (RFC 9002, 7 and 7.7)",
    "protocol/src/sender.rs",
    transmit,
    "while self.next_send_at"
);

const ANY_ORDER: Rule = rule!(
    "A receiver writes each chunk at its offset, in any order",
    "protocol/src/receiver.rs",
    receive,
    "if self.received.insert"
);

const SELECTIVE: Rule = rule!(
    "An acknowledgment lists ranges of packet numbers (RFC 9000, 19.3)",
    "protocol/src/receiver.rs",
    acknowledge,
    "for ranges in"
);
const ACKNOWLEDGED: Rule =
    rule!(SELECTIVE.text, "protocol/src/sender.rs", on_ack_received, "for (start, end) in");

const LOSS: Rule = rule!(
    "A packet is lost if one that was sent 3 packets later is acknowledged, or any later one \
     after 9/8 of a round trip (RFC 9002, 6.1)",
    "protocol/src/sender.rs",
    detect_lost_packets,
    "let is_lost ="
);

const TIMEOUT: Rule = rule!(
    "A timer declares overdue packets lost, or else sends a probe; the bytes get a new packet \
     number (RFC 9002, 6.1.2 and 6.2)",
    "protocol/src/sender.rs",
    on_loss_detection_timeout,
    "if lost == self.lost"
);

const HASH: Rule = rule!(
    "A file gets its final name only if its hash matches the sender's",
    "protocol/src/lib.rs",
    verify,
    "match receiver.hashes_match()"
);

const DURABLE: Rule = rule!(
    "The last acknowledgment waits until the file is durable",
    "protocol/src/lib.rs",
    on_request,
    "(Phase::Receiving(_), Request::Stored)"
);
const AWAIT_STORED: Rule =
    rule!(DURABLE.text, "protocol/src/lib.rs", receive, "(Phase::Sending(_), Message::Stored)");
const LAST_ACK: Rule = rule!(DURABLE.text, "protocol/src/compat.rs", store, "match self.size");

const RESET: Rule = rule!(
    "A server resets a connection that it does not recognize (RFC 9000, 10.3)",
    "model/src/node.rs",
    receive,
    "(None, Message::Data"
);
const RECONNECT: Rule =
    rule!(RESET.text, "protocol/src/lib.rs", restart_handshake, "Phase::Handshake(0)");

const IDLE: Rule = rule!(
    "A transfer ends if the other side is silent for too long (RFC 9000, 10.1)",
    "protocol/src/lib.rs",
    check_idle_timeout,
    "let remaining ="
);

const START: Rule = rule!(
    "Stop-and-wait: the first acknowledgment says how large a datagram may be",
    "protocol/src/compat.rs",
    start,
    "let buffer ="
);

const ONE_AT_A_TIME: Rule = rule!(
    "Stop-and-wait: the next message waits for the acknowledgment",
    "protocol/src/compat.rs",
    on_ack,
    "if next != self.seqno + 1"
);
const IN_ORDER: Rule =
    rule!(ONE_AT_A_TIME.text, "protocol/src/compat.rs", receive, "if seqno > self.next");

const REPEAT: Rule = rule!(
    "Stop-and-wait: a message is repeated after 500 ms, at most five times",
    "protocol/src/compat.rs",
    on_timeout,
    "if self.retries <= MAX_RETRIES"
);

const DUPLICATE: Rule = rule!(
    "Stop-and-wait: a duplicate is acknowledged again, but not written again",
    "protocol/src/compat.rs",
    receive,
    "if seqno == self.next"
);

const UNKNOWN: Rule = rule!(
    "Stop-and-wait: a server ignores data for a transfer that it does not recognize",
    "model/src/node.rs",
    receive,
    "(None, _) =>"
);

/// What a node has noticed.
struct Cause {
    text: String,
    rule: Rule,
    is_routine: bool,
}

fn cause(text: impl Into<String>, rule: Rule) -> Cause {
    Cause { text: text.into(), rule, is_routine: false }
}

fn routine(text: impl Into<String>, rule: Rule) -> Cause {
    Cause { is_routine: true, ..cause(text, rule) }
}

pub(crate) fn explain(step: &Step<'_>) -> Sentence {
    let is_own = |transfer: &&TransferState| match step.trigger {
        Trigger::Message(from, datagram) => {
            (transfer.peer, transfer.is_client) == (*from, !datagram.is_from_client)
                && transfer.port == datagram.port.to_string()
        }
        Trigger::Timeout(node::Timer::Transfer(id, _) | node::Timer::Store(id)) => {
            transfer.id == *id
        }
        Trigger::Timeout(node::Timer::Bottleneck)
        | Trigger::Start
        | Trigger::Restart
        | Trigger::Unreachable(_)
        | Trigger::Synced
        | Trigger::Request(_) => false,
    };
    let [before, after] =
        [step.before, step.after].map(|state| state.transfers.iter().rfind(is_own));
    let Cause { text, rule, is_routine } = match step.trigger {
        Trigger::Start => routine("starts", Rule::NONE),
        Trigger::Restart => cause("restarts, and has forgotten its transfers", Rule::NONE),
        Trigger::Synced => routine("has synced its disk".to_owned(), Rule::NONE),
        Trigger::Unreachable(peer) => routine(format!("cannot reach {peer}"), Rule::NONE),
        Trigger::Request(request) if 0 < step.sent().count() => {
            let is_stop_and_wait =
                step.sent().any(|(_, sent)| matches!(sent.packet.message, Message::Compat(_)));
            cause(format!("begins to {request}"), if is_stop_and_wait { REPEAT } else { HELLO })
        }
        Trigger::Request(request) => cause(format!("begins to {request}"), Rule::NONE),
        Trigger::Timeout(node::Timer::Bottleneck) => {
            routine("takes a datagram from its slow link", Rule::NONE)
        }
        Trigger::Message(from, _) if step.protocol.path.bottleneck.is_some() => {
            routine(format!("has a datagram from {from} at its slow link"), Rule::NONE)
        }
        Trigger::Timeout(timer) => on_timeout(step, *timer, before, after),
        Trigger::Message(from, datagram) => on_datagram(step, *from, datagram, before, after),
    };
    let actions = actions(step, before);
    let is_routine = is_routine && actions.is_empty();
    let mut clauses: Vec<_> = [text].into_iter().chain(actions).collect();
    clauses.retain(|clause| !clause.is_empty());
    let last = clauses.pop().unwrap_or("has nothing to send".to_owned());
    let words =
        if clauses.is_empty() { last } else { format!("{}, and {last}", clauses.join(", ")) };
    Sentence { is_routine, ..step.sentence(words, rule) }
}

fn on_timeout(
    step: &Step<'_>,
    timer: node::Timer,
    before: Option<&TransferState>,
    after: Option<&TransferState>,
) -> Cause {
    let Some(before) = before else {
        return routine("ignores an old transfer's timer", Rule::NONE);
    };
    let peer = before.peer;
    let lost = after.map_or(0, |after| after.lost.saturating_sub(before.lost));
    let node::Timer::Transfer(_, timer) = timer else {
        let rule = if before.is_stop_and_wait { LAST_ACK } else { DURABLE };
        return cause(format!("has synced and renamed {peer}'s file"), rule);
    };
    let sends_hello =
        step.sent().any(|(_, sent)| matches!(sent.packet.message, Message::ClientHello(_)));
    match timer {
        Timer::Ack => routine("", SELECTIVE),
        Timer::Pacing if before.is_stop_and_wait => routine("", ONE_AT_A_TIME),
        Timer::Pacing => routine("", WINDOW),
        Timer::Retransmit if before.is_stop_and_wait => {
            cause("times out without an acknowledgment", REPEAT)
        }
        Timer::Retransmit if 0 < lost => {
            cause(format!("declares {} lost after a timeout", packets(lost)), TIMEOUT)
        }
        Timer::Retransmit if sends_hello => cause("times out without a response", HELLO),
        Timer::Retransmit if 0 < before.in_flight => {
            cause("times out without an acknowledgment", TIMEOUT)
        }
        Timer::Retransmit if 0 < step.sent().count() => {
            cause("times out without a response", Rule::NONE)
        }
        Timer::Retransmit => routine("has nothing to repeat", Rule::NONE),
        Timer::Idle if after.is_some() => routine(format!("keeps its transfer with {peer}"), IDLE),
        Timer::Idle if before.is_stored => {
            routine(format!("forgets {peer}'s finished transfer"), IDLE)
        }
        Timer::Idle => cause(format!("ends its transfer with {peer}, which is silent"), IDLE),
    }
}

fn on_datagram(
    step: &Step<'_>,
    from: NodeId,
    datagram: &Datagram,
    before: Option<&TransferState>,
    after: Option<&TransferState>,
) -> Cause {
    let message = &datagram.packet.message;
    let kind = label(datagram).kind;
    let is_stop_and_wait = matches!(message, Message::Compat(_));
    let is_ignored = step.effects.is_empty() && step.before == step.after;
    let is_reset = step.sent().any(|(_, sent)| sent.packet.message == Message::StatelessReset);
    let is_closed = step.after.transfers.len() < step.before.transfers.len();
    let lost =
        before.zip(after).map_or(0, |(before, after)| after.lost.saturating_sub(before.lost));
    match message {
        Message::Progress(_) => routine(format!("receives {from}'s statistics"), Rule::NONE),
        _ if is_reset && !is_closed => {
            cause(format!("receives {kind} from {from} on an unknown connection"), RESET)
        }
        Message::Data { .. } | Message::Compat(compat::Message::Data { .. }) => {
            match before.zip(after) {
                Some((before, after)) => on_data(step, datagram, before, after),
                None if is_closed => cause(format!("receives the last bytes from {from}"), HASH),
                None => {
                    let rule = if is_stop_and_wait { UNKNOWN } else { Rule::NONE };
                    cause(format!("has no transfer for this Data from {from}"), rule)
                }
            }
        }
        _ if is_ignored => {
            routine(format!("ignores a late or repeated {kind} from {from}"), Rule::NONE)
        }
        Message::ClientHello(_) | Message::Compat(compat::Message::Start { .. }) => {
            on_start(from, datagram, before, after)
        }
        Message::ServerHello(_) => cause("completes the handshake", HANDSHAKE),
        Message::SendFrom(offset) => {
            cause(format!("learns that {from} wants the file from byte {offset}"), WINDOW)
        }
        Message::Ack { ranges } if ranges.is_empty() => {
            routine(format!("learns that {from} has received Fin"), AWAIT_STORED)
        }
        Message::Ack { ranges } if 0 < lost => {
            let numbers = packet_numbers(ranges);
            let lost = packets(lost);
            cause(format!("declares {lost} lost after the Ack for {numbers}"), LOSS)
        }
        Message::Ack { ranges } => {
            cause(format!("receives the Ack for {}", packet_numbers(ranges)), ACKNOWLEDGED)
        }
        Message::Compat(compat::Message::Ack { next, .. }) => {
            cause(format!("receives a|{next}"), ONE_AT_A_TIME)
        }
        Message::Fin { .. } if is_reset => {
            cause(format!("finds that its hash differs from {from}'s, discards the bytes"), HASH)
        }
        Message::Fin { .. } => cause(format!("receives Fin from {from}"), HASH),
        Message::Stored => cause(format!("learns that {from} has stored the file"), AWAIT_STORED),
        Message::StatelessReset => {
            cause(format!("learns that {from} has reset the connection"), RECONNECT)
        }
        Message::ConnectionClose(_) | Message::Interrupted => {
            cause(format!("receives {kind} from {from}"), Rule::NONE)
        }
    }
}

/// Describes the first message of a client.
fn on_start(
    from: NodeId,
    datagram: &Datagram,
    before: Option<&TransferState>,
    after: Option<&TransferState>,
) -> Cause {
    let kind = label(datagram).kind;
    let is_stop_and_wait = matches!(datagram.packet.message, Message::Compat(_));
    let is_opened = after.is_some_and(|after| before.is_none_or(|before| before.id != after.id));
    let (text, rule) = match (is_opened, before) {
        (true, _) => (format!("accepts {from}'s transfer"), ACCEPT),
        (false, Some(_)) => (format!("receives {kind} from {from} again"), ANSWER_HELLO),
        (false, None) => (format!("has no file for {from}"), ACCEPT),
    };
    cause(text, if is_stop_and_wait { START } else { rule })
}

fn on_data(
    step: &Step<'_>,
    datagram: &Datagram,
    before: &TransferState,
    after: &TransferState,
) -> Cause {
    let Chunk { start, length } = datagram.chunk().expect("it has data");
    let end = start + length;
    let number = label(datagram).text;
    let bytes = format!("bytes {start}–{}", end - 1);
    let is_written = before.writes < after.writes;
    if before.is_stop_and_wait {
        return match (is_written, end <= before.done) {
            (true, _) => cause(format!("writes {bytes} from {number}"), IN_ORDER),
            (false, true) => cause(format!("has already written {number}"), DUPLICATE),
            (false, false) => cause(format!("does not expect {number}"), IN_ORDER),
        };
    }
    let written = format!("writes {bytes} from packet {number}");
    if is_written && after.done < start {
        cause(format!("{written} after a gap"), ANY_ORDER)
    } else if is_written && end < after.done {
        cause(format!("{written}, which fill a gap"), ANY_ORDER)
    } else if is_written {
        routine(written, ANY_ORDER)
    } else if end <= before.done || !step.effects.is_empty() {
        cause(format!("already has the bytes in packet {number}"), ANY_ORDER)
    } else {
        cause(format!("does not write packet {number}, which is late or repeated"), Rule::NONE)
    }
}

/// What the node does, one clause for each action.
fn actions(step: &Step<'_>, before: Option<&TransferState>) -> Vec<String> {
    let mut actions = Vec::new();
    if step.effects.iter().any(|effect| matches!(effect, Effect::Arm(node::Timer::Store(_), _))) {
        actions.push("begins to sync the file".to_owned());
    }
    actions.extend(describe_data(step, before.map_or(0, |before| before.done + before.in_flight)));
    let is_repeated = matches!(step.trigger, Trigger::Timeout(node::Timer::Transfer(..)));
    let again = if is_repeated { " again" } else { "" };
    actions.extend(step.sent().filter_map(|(to, datagram)| {
        Some(match &datagram.packet.message {
            Message::Data { .. } | Message::Progress(_) => return None,
            Message::Ack { ranges } if ranges.is_empty() => return None,
            Message::Ack { ranges } => {
                let noun =
                    if matches!(ranges[..], [(start, end)] if start + 1 == end) { "" } else { "s" };
                format!("acknowledges packet{noun} {} to {to}", packet_numbers(ranges))
            }
            Message::ServerHello(hello) if 0 < hello.from => {
                format!("asks for the rest from byte {}", hello.from)
            }
            Message::SendFrom(from) => format!("asks for the file from byte {from}"),
            Message::Fin { .. } => format!("sends Fin with the file's hash{again}"),
            Message::Compat(_) => format!("sends {}{again}", label(datagram).text),
            Message::ClientHello(_)
            | Message::ServerHello(_)
            | Message::Stored
            | Message::ConnectionClose(_)
            | Message::Interrupted
            | Message::StatelessReset => format!("sends {}{again}", label(datagram).kind),
        })
    }));
    actions.extend(step.notifications().filter_map(|report| {
        let Report::Ended(_, outcome) = report else { return None };
        Some(match outcome {
            Outcome::Uploaded | Outcome::Downloaded(_) => "reports success".to_owned(),
            Outcome::Missing => "reports a missing file".to_owned(),
            Outcome::Failed(reason) => format!("fails: {reason}"),
        })
    }));
    actions
}

/// Describes the data packets of a step. The bytes before `sent_end` were sent before.
fn describe_data(step: &Step<'_>, sent_end: u64) -> Vec<String> {
    let data = step.sent().filter_map(|(_, datagram)| {
        let Message::Data { packet_number, offset, chunk, .. } = datagram.packet.message else {
            return None;
        };
        Some((packet_number, offset..offset + chunk.length))
    });
    let (repeated, new): (Vec<_>, Vec<_>) = data.partition(|(_, bytes)| bytes.start < sent_end);
    let clause = |packets: &[(u64, std::ops::Range<u64>)], again: &str| {
        let first = packets.first()?.0;
        let last = packets.last()?.0;
        let mut ranges: Vec<_> = packets.iter().map(|(_, bytes)| bytes.clone()).collect();
        // Adjacent ranges are merged.
        ranges.dedup_by(|next, range| {
            let is_adjacent = range.end == next.start;
            range.end = if is_adjacent { next.end } else { range.end };
            is_adjacent
        });
        let bytes = list(ranges.iter().map(|range| format!("{}–{}", range.start, range.end - 1)));
        Some(if first == last {
            format!("sends bytes {bytes}{again} in packet {first}")
        } else {
            format!("sends bytes {bytes}{again} in packets {first}–{last}")
        })
    };
    clause(&repeated, " again").into_iter().chain(clause(&new, "")).collect()
}

fn packets(count: u64) -> String {
    if count == 1 { "one packet".to_owned() } else { format!("{count} packets") }
}
