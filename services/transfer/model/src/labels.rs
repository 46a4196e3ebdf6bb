//! Datagram labels, and descriptions of requests.

use simulator::{Label, list};
use transfer_protocol::{Action, Message, compat};

use crate::node::{Datagram, Job, Kind, Request};

const HANDSHAKE: u8 = 6;
const DATA: u8 = 0;
const ACK: u8 = 4;
const END: u8 = 2;
const ERROR: u8 = 5;

pub(crate) fn label(datagram: &Datagram) -> Label {
    let message = &datagram.packet.message;
    let (kind, color, text) = match message {
        Message::ClientHello(_) => ("ClientHello", HANDSHAKE, "hello".to_owned()),
        Message::ServerHello(hello) => ("ServerHello", HANDSHAKE, format!("from {}", hello.from)),
        Message::SendFrom(from) => ("SendFrom", HANDSHAKE, format!("from {from}")),
        Message::Data { packet_number, .. } => ("Data", DATA, packet_number.to_string()),
        Message::Ack { ranges } if ranges.is_empty() => ("Ack", ACK, "ack".to_owned()),
        Message::Ack { ranges } => ("Ack", ACK, format!("ack {}", packet_numbers(ranges))),
        Message::Progress(_) => ("Progress", 7, String::new()),
        Message::Fin { .. } => ("Fin", END, "hash".to_owned()),
        Message::Stored => ("Stored", END, "stored".to_owned()),
        Message::ConnectionClose(_) => ("ConnectionClose", ERROR, "close".to_owned()),
        Message::Interrupted => ("Interrupted", ERROR, "interrupted".to_owned()),
        Message::StatelessReset => ("StatelessReset", ERROR, "reset".to_owned()),
        Message::Compat(compat::Message::Start { .. }) => ("Start", HANDSHAKE, "s|0".to_owned()),
        Message::Compat(compat::Message::Data { seqno, .. }) => {
            ("Data", DATA, format!("d|{seqno}"))
        }
        Message::Compat(compat::Message::Ack { next, .. }) => ("Ack", ACK, format!("a|{next}")),
    };
    let mut fields = fields(message);
    if let Some(chunk) = datagram.chunk() {
        fields.extend([("offset", chunk.start.to_string()), ("length", chunk.length.to_string())]);
    }
    fields.push(("client's port", datagram.port.to_string()));
    let is_response = matches!(kind, "ServerHello" | "Ack" | "Stored");
    Label { is_response, is_routine: kind == "Progress", fields, ..Label::new(kind, text, color) }
}

fn fields(message: &Message) -> Vec<(&'static str, String)> {
    match message {
        Message::ClientHello(hello) => match hello.action {
            Action::Put { size, resume, .. } => {
                vec![("put", format!("{size} bytes")), ("resume", resume.to_string())]
            }
            Action::Get { .. } => vec![("get", "the file".to_owned())],
        },
        Message::ServerHello(hello) => vec![
            ("connection id", hello.connection_id.to_string()),
            ("size", hello.size.to_string()),
            ("from", hello.from.to_string()),
        ],
        Message::SendFrom(from) => vec![("from", from.to_string())],
        Message::Data { packet_number, least_unacked, .. } => vec![
            ("packet number", packet_number.to_string()),
            ("least unacked", least_unacked.to_string()),
        ],
        Message::Ack { ranges } => vec![("ACK ranges", packet_numbers(ranges))],
        Message::Progress(view) => {
            vec![("window", format!("{} bytes", view.cwnd)), ("lost", view.lost.to_string())]
        }
        Message::Fin { hash } => vec![("hash", hash.clone().unwrap_or("not yet".to_owned()))],
        Message::ConnectionClose(reason) => vec![("reason", reason.clone())],
        Message::Compat(message) => vec![("header", message.header())],
        Message::Stored | Message::Interrupted | Message::StatelessReset => Vec::new(),
    }
}

/// The ranges of an acknowledgment, the lowest first: `0–2 and 4`.
pub(crate) fn packet_numbers(ranges: &[(u64, u64)]) -> String {
    list(ranges.iter().rev().map(|&(start, end)| match end - start {
        1 => start.to_string(),
        _ => format!("{start}–{}", end - 1),
    }))
}

pub(crate) fn request(request: &Request) -> String {
    let Job { kind, is_retry, .. } = match request {
        Request::Begin(job) => job,
        Request::SetMtu(mtu) => return format!("use a path with an MTU of {mtu} bytes"),
    };
    let again = if *is_retry { " again" } else { "" };
    match kind {
        Kind::Put(size) => format!("upload {size} bytes{again} with the window"),
        Kind::PutByStopAndWait(size) => format!("upload {size} bytes{again} by stop-and-wait"),
        Kind::Get => format!("download the file{again}"),
    }
}
