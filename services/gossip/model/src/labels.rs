//! How messages are drawn, and how rumors are named in sentences.

use gossip_protocol::{
    Gossip, Message, Notification, Rumor, State, SwimMessage, SwimPacket, Version,
};
use protocol::Effect;
use simulator::{Label, list};

/// The maximum length of a key or a text in a sentence, in characters.
const TEXT_LIMIT: usize = 16;

/// Such as `"hello"`, `x=1` or `x=(deleted)`.
pub(crate) fn rumor(rumor: &Rumor) -> String {
    let shorten = |text: &str| {
        let start: String = text.chars().take(TEXT_LIMIT).collect();
        if start.len() < text.len() { start + "…" } else { start }
    };
    match &rumor.key {
        None => format!("\"{}\"", shorten(&rumor.text)),
        Some(key) if rumor.deleted => format!("{}=(deleted)", shorten(key)),
        Some(key) => format!("{}={}", shorten(key), shorten(&rumor.text)),
    }
}

pub(crate) fn rumors<'a>(rumors: impl IntoIterator<Item = &'a Rumor>) -> String {
    list(rumors.into_iter().map(rumor))
}

pub(crate) fn rumors_in(message: &Message) -> Vec<&Rumor> {
    if let Message::Rumors { rumors } = message {
        return rumors.iter().map(|forwarded| &forwarded.rumor).collect();
    }
    if let Message::FollowUp(copy) = message {
        return vec![&copy.rumor];
    }
    let Message::PushPull { rumors, .. } = message else { return Vec::new() };
    rumors.iter().collect()
}

/// The rumors that are new to the node in the step with these effects.
pub(crate) fn learned(effects: &[Effect<Gossip>]) -> Vec<&Rumor> {
    let learned = effects.iter().filter_map(|effect| {
        let Effect::Notify(Notification::Learned(rumor)) = effect else { return None };
        Some(rumor)
    });
    learned.collect()
}

fn versions(versions: &[Version]) -> String {
    list(versions.iter().map(|version| format!("{} ms at {}", version.time, version.author)))
}

pub(crate) fn label(message: &Message) -> Label {
    let content = rumors_in(message);
    // A long label would cover the labels of the nodes, so a text without a key has none.
    let text = content.first().filter(|first| first.key.is_some());
    let text = text.map(|first| rumor(first)).unwrap_or_default();
    match message {
        Message::Membership { packet } => SwimPacket::decode(packet).map(swim).unwrap_or_default(),
        Message::Suspect { incarnation, .. } => {
            Label::new("Suspect", "suspect", 5).with_field("incarnation", incarnation)
        }
        Message::Rumors { rumors: forwarded } => Label::new("Rumor", text, 2)
            .with_field("rumors", rumors(content))
            .with_field("round", list(forwarded.iter().map(|copy| copy.round))),
        Message::FollowUp(_) => Label::new("Rumor", text, 2).with_field("rumors", rumors(content)),
        Message::Feedback { needed, known } => {
            let fields = vec![("needed", versions(needed)), ("known", versions(known))];
            let text = if known.is_empty() { "new" } else { "known" };
            Label { is_response: true, fields, ..Label::new("Feedback", text, 3) }
        }
        Message::Pull => Label { is_routine: true, ..Label::new("Pull", "", 4) },
        Message::Register { .. } => Label::new("Register", "register", 0),
        Message::Registered => Label { is_response: true, ..Label::new("Register", "", 0) },
        Message::Checksum { checksum, .. } => {
            let fields = vec![("checksum", format!("{checksum:016x}"))];
            Label { is_routine: true, fields, ..Label::new("Checksum", "", 1) }
        }
        Message::Versions { versions: all, .. } => {
            let fields = vec![("versions", versions(all))];
            Label { is_response: true, fields, ..Label::new("Versions", "versions", 1) }
        }
        Message::Offer { versions: all } => {
            Label::new("Offer", "offer", 1).with_field("versions", versions(all))
        }
        Message::PushPull { wanted, .. } => {
            let text = if content.is_empty() { "pull" } else { &text };
            let fields = vec![("push", rumors(content)), ("pull", versions(wanted))];
            Label { fields, ..Label::new("PushPull", text, 4) }
        }
        Message::Report(report) => {
            Label { is_routine: true, is_response: true, ..Label::new("Report", "", 7) }
                .with_field("received from", report.receipt.from)
                .with_field("round", report.receipt.round)
                .with_field("copies sent", report.receipt.sent)
        }
    }
}

fn swim(SwimPacket { header, updates }: SwimPacket) -> Label {
    let (kind, color, is_response, about) = match &header.message {
        SwimMessage::Ping(_) => ("Ping", 6, false, None),
        SwimMessage::Ack(_) => ("Ack", 6, true, None),
        SwimMessage::PingReq { target, .. } => ("Ping-req", 3, false, Some(("target", target))),
        SwimMessage::IndirectPing { origin, .. } => ("Ping", 6, false, Some(("for", origin))),
        SwimMessage::IndirectAck { target, .. } => ("Ack", 6, true, Some(("for", target))),
        SwimMessage::ForwardedAck { origin, .. } => ("Ack", 6, true, Some(("of", origin))),
        SwimMessage::Announce => ("Join", 0, false, None),
        SwimMessage::Feed => ("Members", 0, true, None),
        SwimMessage::Gossip | SwimMessage::Broadcast => ("Updates", 0, false, None),
        SwimMessage::TurnUndead => ("Confirm", 5, false, None),
    };
    let updates = updates.iter().map(|member| {
        let state = match member.state() {
            State::Alive => "Alive",
            State::Suspect => "Suspect",
            State::Down => "Confirm",
        };
        format!("{state} {} (incarnation {})", member.id().node, member.incarnation())
    });
    let mut fields = Vec::from_iter(about.map(|(name, id)| (name, id.node.to_string())));
    let is_routine = fields.is_empty() && kind != "Confirm";
    fields
        .extend([("incarnation", header.src_incarnation.to_string()), ("updates", list(updates))]);
    let text = kind.to_lowercase();
    Label { kind: kind.to_owned(), text, color, is_response, is_routine, fields }
}
