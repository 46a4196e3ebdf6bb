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

fn plain(kind: &str, color: u8, text: &str, fields: Vec<(&'static str, String)>) -> Label {
    Label { kind: kind.to_owned(), text: text.to_owned(), color, fields, ..Label::default() }
}

pub(crate) fn label(message: &Message) -> Label {
    let view_change = |kind, color, word, view: ViewId, fields: Vec<_>| {
        let fields = [vec![("view-number", view.number.to_string())], fields].concat();
        plain(kind, color, &format!("{word} {}", view.number), fields)
    };
    match message {
        Message::Frame(frame) => textbook_label(&frame.message),
        Message::Direct(Direct { text, clock }) => {
            let fields = vec![("text", text.clone()), ("clock", clock.count().to_string())];
            plain("Message", 1, &quote(text), fields)
        }
        Message::Hello(_) => Label { is_routine: true, ..plain("Hello", 6, "", Vec::new()) },
        Message::Packet(packet) => packet_label(packet),
        Message::Heartbeat(heartbeat) => match &heartbeat.packet {
            Some(packet) if !packet.batches.is_empty() => {
                Label { kind: "Retransmission".to_owned(), color: 5, ..packet_label(packet) }
            }
            packet => {
                let mut fields = vec![("receives from", list(&heartbeat.receives_from))];
                fields.extend(packet.iter().flat_map(|packet| packet_label(packet).fields));
                Label { is_routine: true, ..plain("Heartbeat", 6, "", fields) }
            }
        },
        Message::StartViewChange(change) => {
            view_change("StartViewChange", 3, "propose", change.view, Vec::new())
        }
        Message::DoViewChange(state) => {
            let fields = vec![
                ("last normal view", state.last_normal.number.to_string()),
                ("clock", state.clock.count().to_string()),
                ("delivered up to", timestamp(state.delivered)),
                ("queue", texts(&state.pending)),
            ];
            let label = view_change("DoViewChange", 7, "promise", state.view, fields);
            Label { is_response: true, ..label }
        }
        Message::StartView(start) => {
            let fields = vec![
                ("members", list(&start.members)),
                ("clock", start.clock.count().to_string()),
                ("missed texts", texts(&start.history)),
                ("queue", texts(&start.pending)),
            ];
            view_change("StartView", 2, "start", start.view, fields)
        }
    }
}

fn textbook_label(message: &lamport::Message<Content>) -> Label {
    let clock = message.clock.count();
    let clock_field = ("clock", clock.to_string());
    match &message.kind {
        Kind::Message(content) => {
            let texts = list(content.posts.iter().map(post));
            plain("MESSAGE", 0, &format!("{texts} {clock}"), vec![clock_field, ("text", texts)])
        }
        Kind::Ack(of) => {
            let fields = vec![clock_field, ("acknowledges", timestamp(*of))];
            Label { is_response: true, ..plain("ACK", 4, &format!("ACK {clock}"), fields) }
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
        return Label { is_response: true, ..plain("Ack", 4, "ack", fields) };
    };
    fields.push(("timestamp", list(packet.batches.iter().map(|batch| timestamp(batch.timestamp)))));
    fields.push(("text", texts(&packet.batches)));
    plain("Text", 0, &timestamp(first.timestamp), fields)
}
