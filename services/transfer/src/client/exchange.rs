//! Remembers what a client last exchanged with a server that isn't ours, so that an error can tell
//! a wrong response from none.

use std::net::SocketAddr;

use chassis::escape;
use transfer_protocol::compat::Message;

#[derive(Debug, Default)]
pub(crate) struct Exchange {
    /// The last stop-and-wait message that was sent.
    sent: Option<Message>,
    /// The start of the last datagram that has arrived since its first attempt, and its sender.
    pub(crate) response: Option<(SocketAddr, Vec<u8>)>,
}

impl Exchange {
    pub(crate) fn on_sent(&mut self, message: &Message) {
        if self.sent.as_ref().map(expected_number) != Some(expected_number(message)) {
            self.response = None;
        }
        self.sent = Some(message.clone());
    }

    /// Names the data message that is waiting for its acknowledgment, as the start of a sentence.
    pub(super) fn unanswered(&self) -> String {
        match &self.sent {
            Some(sent @ Message::Data { seqno, .. }) => {
                format!("we sent `{}…` and expected `a | {}`, but got ", sent.header(), seqno + 1)
            }
            Some(Message::Start { .. } | Message::Ack { .. }) | None => String::new(),
        }
    }

    /// Explains why the response from `server` was of no use, if there was one.
    pub(super) fn explain(&self, server: SocketAddr) -> Option<String> {
        let (from, bytes) = self.response.as_ref()?;
        let response = escape(bytes);
        let Some(sent) = &self.sent else {
            return Some(format!(
                "the server responded with `{response}`, which is not our protocol; a server for \
                 Lab 1 only accepts uploads of single files"
            ));
        };
        let number = expected_number(sent);
        let buffer = if matches!(sent, Message::Start { .. }) { " | BUFFER" } else { "" };
        let sent = escape(sent.header().as_bytes());
        if *from != server {
            return Some(format!(
                "we sent `{sent}`, and `{response}` came from {from}; the server must respond from \
                 the port that it listens on"
            ));
        }
        let is_right =
            matches!(Message::parse(bytes), Some(Message::Ack { next, .. }) if next == number);
        (!is_right).then(|| {
            format!("we sent `{sent}` and expected `a | {number}{buffer}`, but got `{response}`")
        })
    }
}

/// The number in the acknowledgment of a message.
fn expected_number(message: &Message) -> u64 {
    match message {
        Message::Start { seqno, .. } | Message::Data { seqno, .. } => seqno + 1,
        Message::Ack { next, .. } => *next,
    }
}
