//! The stop-and-wait protocol from Lab 1 (`docs/origin.md`), for legacy clients and servers. A
//! client announces a file, and then sends each message once the previous one is acknowledged.
//!
//! ```text
//! s | 0 | notes.txt | 2000          a | 1 | 1400
//! d | 1 | …                         a | 2
//! d | 2 | …                         a | 3
//! ```
//!
//! The lab doesn't say what happens when the last acknowledgment is lost, or how to parse a name
//! that contains the delimiter. Our receiver keeps a finished transfer for a second, so that it can
//! repeat the last acknowledgment. In a start message, only the first two delimiters and the last
//! one count as separators. Many legacy peers omit the spaces, as in `s|0|notes.txt|2000`, so each
//! side adopts its peer's [`Delimiter`].

use std::time::Duration;

use crate::mtu::BASE_PLPMTU;
use crate::{Chunk, HELLO_TIMEOUT, Notification, Output, Record, Timer, View};

/// The retransmission timeout, and the maximum number of retransmissions.
const RETRANSMIT_TIMEOUT: Duration = Duration::from_millis(500);
const MAX_RETRIES: u32 = 5;
/// The server abandons a transfer after this time without a message.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a finished transfer is kept.
pub(crate) const LINGER: Duration = Duration::from_secs(1);
/// The buffer size that our server announces. The number is unusual, so that our client recognizes
/// our server, and does not fall back to stop-and-wait only because its `ClientHello`s were lost.
pub(crate) const NATIVE_BUFFER: u64 = 1_187;

/// The delimiter between two fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delimiter {
    /// `a | 1`
    Spaced,
    /// `a|1`
    Bare,
}

impl Delimiter {
    /// Returns the delimiter for a client's nth start message. The spaced one is tried first,
    /// because a bare `|` crashes many servers that expect spaces.
    pub(crate) fn of_attempt(attempt: u32) -> Self {
        if attempt > 3 && attempt.is_multiple_of(2) { Self::Bare } else { Self::Spaced }
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::Spaced => " | ",
            Self::Bare => "|",
        }
    }

    /// Splits at the first delimiter.
    fn split(self, text: &[u8]) -> Option<(&[u8], &[u8])> {
        let bar = self.as_str().as_bytes();
        let at = text.windows(bar.len()).position(|bytes| bytes == bar)?;
        Some((&text[..at], &text[at + bar.len()..]))
    }
}

/// A message of the stop-and-wait protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// `s | seqno0 | filename | total_size`
    Start {
        /// The sequence number of this message; data follows with the next one.
        seqno: u64,
        /// The name of the file at the server.
        name: String,
        /// The size of the file in bytes.
        size: u64,
        /// The delimiter between the fields.
        delimiter: Delimiter,
    },
    /// `d | seqno | data_bytes`
    Data {
        /// The sequence number of this message.
        seqno: u64,
        /// The payload. In a received message, `start` is its position in the datagram.
        chunk: Chunk,
        /// The delimiter between the fields.
        delimiter: Delimiter,
    },
    /// `a | next_seqno | buf_size`, or `a | next_seqno`
    Ack {
        /// The sequence number that the server expects next.
        next: u64,
        /// The maximum size of a datagram, header included.
        buffer: Option<u64>,
        /// The delimiter between the fields.
        delimiter: Delimiter,
    },
}

impl Message {
    /// Parses a datagram. Returns `None` if it is not a stop-and-wait message.
    pub fn parse(datagram: &[u8]) -> Option<Self> {
        let delimiter =
            if datagram.get(1) == Some(&b'|') { Delimiter::Bare } else { Delimiter::Spaced };
        let (kind, rest) = delimiter.split(datagram)?;
        match kind {
            b"s" => {
                let (seqno, rest) = delimiter.split(rest)?;
                let (name, size) =
                    std::str::from_utf8(rest).ok()?.rsplit_once(delimiter.as_str())?;
                let name = name.trim().to_owned();
                let size = parse_number(size.as_bytes())?;
                Some(Self::Start { seqno: parse_number(seqno)?, name, size, delimiter })
            }
            b"d" => {
                let (seqno, data) = delimiter.split(rest)?;
                let start = (datagram.len() - data.len()) as u64;
                let chunk = Chunk { start, length: data.len() as u64 };
                Some(Self::Data { seqno: parse_number(seqno)?, chunk, delimiter })
            }
            b"a" => {
                let (next, buffer) = match delimiter.split(rest) {
                    Some((next, buffer)) => (next, Some(parse_number(buffer)?)),
                    None => (rest, None),
                };
                Some(Self::Ack { next: parse_number(next)?, buffer, delimiter })
            }
            _ => None,
        }
    }

    pub(crate) fn is_start(&self) -> bool {
        matches!(self, Self::Start { .. })
    }

    /// The datagram, without the bytes of the file.
    pub fn header(&self) -> String {
        let (Self::Start { delimiter, .. }
        | Self::Data { delimiter, .. }
        | Self::Ack { delimiter, .. }) = self;
        let bar = delimiter.as_str();
        match self {
            Self::Start { seqno, name, size, .. } => format!("s{bar}{seqno}{bar}{name}{bar}{size}"),
            Self::Data { seqno, .. } => format!("d{bar}{seqno}{bar}"),
            Self::Ack { next, buffer: Some(buffer), .. } => format!("a{bar}{next}{bar}{buffer}"),
            Self::Ack { next, buffer: None, .. } => format!("a{bar}{next}"),
        }
    }
}

/// Reads a number of 63 bits, so that incrementing it cannot overflow.
fn parse_number(digits: &[u8]) -> Option<u64> {
    std::str::from_utf8(digits).ok()?.trim().parse::<i64>().ok()?.try_into().ok()
}

/// Limits the rate of a stop-and-wait transfer.
#[derive(Debug)]
struct Pacer {
    /// Bytes per second.
    rate_limit: Option<u64>,
    /// The earliest time for the next message.
    next_send_at: Duration,
}

impl Pacer {
    /// Returns the maximum datagram size. It fits usual paths, and keeps the pacing delay below the
    /// peer's timeout.
    fn max_datagram_size(&self) -> u64 {
        self.rate_limit.map_or(BASE_PLPMTU, |rate_limit| (rate_limit / 4).clamp(128, BASE_PLPMTU))
    }

    fn on_sent(&mut self, now: Duration, bytes: u64) {
        let Some(rate_limit) = self.rate_limit else { return };
        // A late timer may catch up a little.
        self.next_send_at = self.next_send_at.max(now.saturating_sub(Duration::from_millis(10)));
        self.next_send_at += Duration::from_secs_f64(bytes as f64 / rate_limit.max(1) as f64);
    }
}

/// The stop-and-wait client.
#[derive(Debug)]
pub(crate) struct Sender {
    size: u64,
    delimiter: Delimiter,
    /// The last message, which is retransmitted until it is acknowledged.
    message: Message,
    seqno: u64,
    /// The bytes of the file that are acknowledged.
    done: u64,
    /// The maximum size of a datagram.
    buffer: u64,
    retries: u32,
    pacer: Pacer,
}

impl Sender {
    pub(crate) fn new(
        name: String,
        size: u64,
        delimiter: Delimiter,
        rate_limit: Option<u64>,
    ) -> Self {
        let message = Message::Start { seqno: 0, name, size, delimiter };
        let pacer = Pacer { rate_limit, next_send_at: Duration::ZERO };
        Self { size, delimiter, message, seqno: 0, done: 0, buffer: 0, retries: 0, pacer }
    }

    pub(crate) fn send(&self, output: &mut Output<'_>) {
        output.send_compat(self.message.clone());
        output.out.arm(Timer::Retransmit, RETRANSMIT_TIMEOUT);
    }

    /// Sends the next message if the last one is acknowledged, and ignores any other number.
    pub(crate) fn on_ack(
        &mut self,
        now: Duration,
        next: u64,
        buffer: Option<u64>,
        delimiter: Delimiter,
        output: &mut Output<'_>,
    ) {
        if next != self.seqno + 1 {
            return;
        }
        if let Message::Start { delimiter: sent @ Delimiter::Spaced, .. } = &mut self.message
            && delimiter == Delimiter::Bare
        {
            // The server has parsed the spaces as a part of the name, so the client starts over.
            *sent = delimiter;
            self.delimiter = delimiter;
            self.retries = 0;
            output.out.notify(Notification::ChangePort);
            return output.out.arm(Timer::Retransmit, HELLO_TIMEOUT);
        }
        self.seqno = next;
        self.retries = 0;
        self.buffer = buffer.unwrap_or(self.buffer).min(self.pacer.max_datagram_size());
        if let Message::Data { chunk, .. } = self.message {
            self.done += chunk.length;
            self.pacer.on_sent(now, chunk.length);
        }
        let header = format!("d | {next} | ").len() as u64;
        let length = self.buffer.saturating_sub(header).min(self.size - self.done);
        if self.done == self.size {
            output.out.notify(Notification::Done);
            output.out.notify(Notification::Closed);
        } else if length == 0 {
            let reason = format!(
                "expected `a | 1 | BUFFER` with room for a header and data, but got `{}`",
                Message::Ack { next, buffer, delimiter }.header()
            );
            output.out.notify(Notification::Failed(reason));
        } else {
            let chunk = Chunk { start: self.done, length };
            self.message = Message::Data { seqno: next, chunk, delimiter: self.delimiter };
            if self.pacer.next_send_at <= now {
                return self.send(output);
            }
            output.out.disarm(Timer::Retransmit);
            output.out.arm(Timer::Pacing, self.pacer.next_send_at - now);
        }
    }

    /// Sends the last message again, or fails after [`MAX_RETRIES`] retransmissions.
    pub(crate) fn on_timeout(&mut self, output: &mut Output<'_>) {
        self.retries += 1;
        if self.retries <= MAX_RETRIES {
            return self.send(output);
        }
        output.out.notify(Notification::Failed(format!("no response after {MAX_RETRIES} retries")));
    }

    pub(crate) fn view(&self) -> View {
        View { size: self.size, done: self.done, ..View::default() }
    }
}

/// One transfer at the stop-and-wait server.
#[derive(Debug)]
pub(crate) struct Receiver {
    /// The sequence number of the first data message, and of the next one.
    first: u64,
    next: u64,
    size: u64,
    done: u64,
    delimiter: Delimiter,
    pacer: Pacer,
    /// Whether the file is durable under its final name.
    pub(crate) is_stored: bool,
}

impl Receiver {
    pub(crate) fn new(
        seqno: u64,
        size: u64,
        delimiter: Delimiter,
        rate_limit: Option<u64>,
    ) -> Self {
        let first = seqno + 1;
        let pacer = Pacer { rate_limit, next_send_at: Duration::ZERO };
        Self { first, next: first, size, done: 0, delimiter, pacer, is_stored: false }
    }

    /// Acknowledges the start message with the buffer size. An empty file is stored first.
    pub(crate) fn start(&self, output: &mut Output<'_>) {
        let buffer = Some(self.pacer.max_datagram_size().min(NATIVE_BUFFER));
        if 0 < self.size || self.is_stored {
            output.send_compat(Message::Ack {
                next: self.first,
                buffer,
                delimiter: self.delimiter,
            });
        } else {
            output.out.notify(Notification::Store);
        }
    }

    /// Acknowledges only accepted messages, because many legacy clients ignore the sequence number.
    pub(crate) fn receive(
        &mut self,
        now: Duration,
        seqno: u64,
        chunk: Chunk,
        output: &mut Output<'_>,
    ) {
        if seqno != self.next {
            let reason = format!("its sequence number is {seqno}, but {} is expected", self.next);
            output.out.notify(Notification::Ignored(reason));
        }
        if seqno > self.next || seqno < self.first {
            return;
        }
        if seqno == self.next {
            if chunk.length > self.size - self.done {
                let reason =
                    format!("the client sent more than the {} bytes it announced", self.size);
                return output.out.notify(Notification::Failed(reason));
            }
            self.next += 1;
            if 0 < chunk.length {
                output.out.persist(Record::Write { offset: self.done, chunk });
                self.done += chunk.length;
                self.pacer.on_sent(now, chunk.length);
                if self.done == self.size {
                    // The last message is acknowledged when the file is stored.
                    return output.out.notify(Notification::Store);
                }
            }
        }
        if self.pacer.next_send_at <= now {
            return self.acknowledge(output);
        }
        output.out.arm(Timer::Ack, self.pacer.next_send_at - now);
    }

    /// Records that the file is stored, and acknowledges the last message.
    pub(crate) fn store(&mut self, output: &mut Output<'_>) {
        self.is_stored = true;
        match self.size {
            0 => self.start(output),
            _ => self.acknowledge(output),
        }
    }

    pub(crate) fn acknowledge(&self, output: &mut Output<'_>) {
        if self.done < self.size || self.is_stored {
            output.send_compat(Message::Ack {
                next: self.next,
                buffer: None,
                delimiter: self.delimiter,
            });
        }
    }

    pub(crate) fn view(&self) -> View {
        View { size: self.size, done: self.done, ..View::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_and_names_may_contain_the_delimiter() {
        let start = Message::parse(b"s | 7 | a | b.txt | 12\n");
        let name = "a | b.txt".to_owned();
        let delimiter = Delimiter::Spaced;
        assert_eq!(start, Some(Message::Start { seqno: 7, name, size: 12, delimiter }));
        let data = Message::parse(b"d | 8 | x | \xff");
        assert_eq!(
            data,
            Some(Message::Data { seqno: 8, chunk: Chunk { start: 8, length: 5 }, delimiter })
        );
        for invalid in
            [&b""[..], b"s | 0 | a", b"d | x | a", b"a | ", b"h | 0 | {}", b"s | 0 | a | -1"]
        {
            assert_eq!(Message::parse(invalid), None, "{invalid:?}");
        }
    }

    #[test]
    fn bare_bars_are_read_and_written() {
        for text in ["s|0|x.txt|3", "s|0|a | b|3", "a|1|1024", "a|2", "d|1|"] {
            assert_eq!(Message::parse(text.as_bytes()).expect(text).header(), text);
        }
        // The space belongs to the file.
        let chunk = Chunk { start: 4, length: 4 };
        let data = Message::Data { seqno: 1, chunk, delimiter: Delimiter::Bare };
        assert_eq!(Message::parse(b"d|1| | x"), Some(data));
    }
}
