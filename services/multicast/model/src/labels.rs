//! How messages are drawn, and how batches are named in sentences.

use multicast_protocol::lamport::{self, Kind};
use multicast_protocol::{
    Batch, Content, Direct, Message, Multicast, Notification, Packet, Post, Timestamp, ViewId,
};
use protocol::Effect;
use simulator::{Label, list};

/// The maximum length of a quoted text, in characters.
const QUOTE_LIMIT: usize = 24;

pub(crate) fn quote(text: &str) -> String {
    let start: String = text.chars().take(QUOTE_LIMIT).collect();
    format!("\"{start}{}\"", if start.len() < text.len() { "…" } else { "" })
}

/// Such as `(4, n2)`.
pub(crate) fn timestamp(Timestamp { clock, sender }: Timestamp) -> String {
    format!("({}, {sender})", clock.count())
}

/// The texts of some batches, or `none`.
pub(crate) fn texts<'a>(batches: impl IntoIterator<Item = &'a Batch>) -> String {
    let posts = batches.into_iter().flat_map(|batch| batch.posts.iter());
    list(posts.flat_map(|post| &post.texts).map(|text| quote(text)))
}

pub(crate) fn post(post: &Post) -> String {
    quote(&post.texts.join(" "))
}

/// The texts of a batch, or the view that it announces.
pub(crate) fn batch(batch: &Batch) -> String {
    if batch.members.is_empty() {
        texts([batch])
    } else {
        format!("a view of {}", list(&batch.members))
    }
}

/// The batches that a node delivers in the step with these effects.
pub(crate) fn delivered(effects: &[Effect<Multicast>]) -> impl Iterator<Item = &Batch> {
    effects.iter().filter_map(|effect| {
        let Effect::Notify(Notification::Delivered(batch)) = effect else { return None };
        Some(batch)
    })
}

pub(crate) fn label(message: &Message) -> Label {
    let view_change = |kind: &str, word: &str, color, ViewId { number, .. }: ViewId| {
        Label::new(kind, format!("{word} {number}"), color).with_field("view-number", number)
    };
    match message {
        Message::Frame(frame) => textbook_label(&frame.message),
        Message::Direct(Direct { text, clock }) => Label::new("Message", quote(text), 1)
            .with_field("text", text)
            .with_field("clock", clock.count()),
        Message::Hello(_) => Label { is_routine: true, ..Label::new("Hello", "", 6) },
        Message::Packet(packet) => packet_label(packet),
        Message::Heartbeat(heartbeat) => match &heartbeat.packet {
            Some(packet) if !packet.batches.is_empty() => {
                Label { kind: "Retransmission".to_owned(), color: 5, ..packet_label(packet) }
            }
            packet => {
                let mut fields = vec![("receives from", list(&heartbeat.receives_from))];
                fields.extend(packet.iter().flat_map(|packet| packet_label(packet).fields));
                Label { is_routine: true, fields, ..Label::new("Heartbeat", "", 6) }
            }
        },
        Message::StartViewChange(change) => {
            view_change("StartViewChange", "propose", 3, change.view)
        }
        Message::DoViewChange(state) => {
            Label { is_response: true, ..view_change("DoViewChange", "promise", 7, state.view) }
                .with_field("last normal view", state.last_normal.number)
                .with_field("clock", state.clock.count())
                .with_field("delivered up to", timestamp(state.delivered))
                .with_field("queue", texts(&state.pending))
        }
        Message::StartView(start) => view_change("StartView", "start", 2, start.view)
            .with_field("members", list(&start.members))
            .with_field("clock", start.clock.count())
            .with_field("missed texts", texts(&start.history))
            .with_field("queue", texts(&start.pending)),
    }
}

fn textbook_label(message: &lamport::Message<Content>) -> Label {
    let clock = message.clock.count();
    match &message.kind {
        Kind::Message(content) => {
            let texts = list(content.posts.iter().map(post));
            Label::new("MESSAGE", format!("{texts} {clock}"), 0)
                .with_field("clock", clock)
                .with_field("text", texts)
        }
        Kind::Ack(of) => {
            Label { is_response: true, ..Label::new("ACK", format!("ACK {clock}"), 4) }
                .with_field("clock", clock)
                .with_field("acknowledges", timestamp(*of))
        }
    }
}

fn packet_label(packet: &Packet) -> Label {
    let acks = packet.acks.iter().map(|(node, clock)| format!("{node}: {}", clock.count()));
    let mut fields = vec![
        ("view-number", packet.view.number.to_string()),
        ("acknowledged clocks", acks.collect::<Vec<_>>().join(", ")),
    ];
    let Some(first) = packet.batches.first() else {
        return Label { is_response: true, fields, ..Label::new("Ack", "ack", 4) };
    };
    fields.push(("timestamp", list(packet.batches.iter().map(|batch| timestamp(batch.timestamp)))));
    fields.push(("text", texts(&packet.batches)));
    Label { fields, ..Label::new("Text", timestamp(first.timestamp), 0) }
}
