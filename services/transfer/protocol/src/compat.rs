//! The document's protocol: stop and wait. A client announces a file, then sends one message after
//! another, each when the last one is acknowledged.
//!
//! ```text
//! s | 0 | notes.txt | 2000          a | 1 | 1400
//! d | 1 | …                         a | 2
//! d | 2 | …                         a | 3
//! ```
//!
//! The document leaves open what happens when the last acknowledgement is lost and how a name with
//! a bar in it is read. The receiver keeps a finished transfer for a second and acknowledges again,
//! and only the first and the last two bars of a start message separate. Many solutions write
//! `s|0|notes.txt|2000`, so both ends follow the [`Style`] of their peer.

use std::time::Duration;

use crate::path::BASE;
use crate::{Notification, Part, Port, Record, Timer, View};

/// Pauses between retries, and their number.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_LIMIT: u32 = 5;
/// A client that is silent for so long has given up.
pub(crate) const SILENCE_LIMIT: Duration = Duration::from_secs(3);
/// How long a finished transfer is remembered.
pub(crate) const LINGER: Duration = Duration::from_secs(1);

/// How a peer writes the bar between two fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    /// `a | 1`
    Spaced,
    /// `a|1`
    Bare,
}

impl Style {
    /// The style of a client's first, second, … start message. Spaces come first, because a bare
    /// bar crashes many servers that expect them.
    pub(crate) fn of_attempt(attempt: u32) -> Self {
        if attempt > 3 && attempt.is_multiple_of(2) { Self::Bare } else { Self::Spaced }
    }

    fn bar(self) -> &'static str {
        match self {
            Self::Spaced => " | ",
            Self::Bare => "|",
        }
    }

    /// Splits at the first bar.
    fn split(self, text: &[u8]) -> Option<(&[u8], &[u8])> {
        let bar = self.bar().as_bytes();
        let at = text.windows(bar.len()).position(|bytes| bytes == bar)?;
        Some((&text[..at], &text[at + bar.len()..]))
    }
}

/// A message of the document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// `s | seqno0 | filename | total_size`
    Start {
        /// The number of this message; data follows with the next one.
        seqno: u64,
        /// The name of the file at the server.
        name: String,
        /// The bytes of the file.
        size: u64,
        /// How the bars are written.
        style: Style,
    },
    /// `d | seqno | data_bytes`
    Data {
        /// The number of this message.
        seqno: u64,
        /// The bytes. Those that have arrived begin at `at` in the datagram.
        part: Part,
        /// How the bars are written.
        style: Style,
    },
    /// `a | next_seqno | buf_size`, or `a | next_seqno`
    Ack {
        /// The number of the message that the server waits for.
        next: u64,
        /// The most bytes of a datagram, header included.
        buffer: Option<u64>,
        /// How the bars are written.
        style: Style,
    },
}

impl Message {
    /// Reads a datagram. Returns `None` if it is no message of the document.
    pub fn parse(datagram: &[u8]) -> Option<Self> {
        let style = if datagram.get(1) == Some(&b'|') { Style::Bare } else { Style::Spaced };
        let (kind, rest) = style.split(datagram)?;
        match kind {
            b"s" => {
                let (seqno, rest) = style.split(rest)?;
                let (name, size) = std::str::from_utf8(rest).ok()?.rsplit_once(style.bar())?;
                let (name, size) = (name.trim().to_owned(), number(size.as_bytes())?);
                Some(Self::Start { seqno: number(seqno)?, name, size, style })
            }
            b"d" => {
                let (seqno, data) = style.split(rest)?;
                let at = (datagram.len() - data.len()) as u64;
                let part = Part { at, length: data.len() as u64 };
                Some(Self::Data { seqno: number(seqno)?, part, style })
            }
            b"a" => {
                let (next, buffer) = match style.split(rest) {
                    Some((next, buffer)) => (next, Some(number(buffer)?)),
                    None => (rest, None),
                };
                Some(Self::Ack { next: number(next)?, buffer, style })
            }
            _ => None,
        }
    }

    pub(crate) fn is_start(&self) -> bool {
        matches!(self, Self::Start { .. })
    }

    /// The datagram, without the bytes of the file.
    pub fn header(&self) -> String {
        let (Self::Start { style, .. } | Self::Data { style, .. } | Self::Ack { style, .. }) = self;
        let bar = style.bar();
        match self {
            Self::Start { seqno, name, size, .. } => format!("s{bar}{seqno}{bar}{name}{bar}{size}"),
            Self::Data { seqno, .. } => format!("d{bar}{seqno}{bar}"),
            Self::Ack { next, buffer: Some(buffer), .. } => format!("a{bar}{next}{bar}{buffer}"),
            Self::Ack { next, buffer: None, .. } => format!("a{bar}{next}"),
        }
    }
}

/// Reads a number of 63 bits, so that counting on from it cannot overflow.
fn number(digits: &[u8]) -> Option<u64> {
    std::str::from_utf8(digits).ok()?.trim().parse::<i64>().ok()?.try_into().ok()
}

/// Keeps stop and wait below a rate.
#[derive(Debug)]
struct Pacer {
    /// Bytes per second.
    limit: Option<u64>,
    /// The next message may leave then.
    departure: Duration,
}

impl Pacer {
    /// The longest datagram. It passes usual paths, and its pause is below the peer's timeout.
    fn datagram(&self) -> u64 {
        self.limit.map_or(BASE, |limit| (limit / 4).clamp(128, BASE))
    }

    fn count(&mut self, now: Duration, bytes: u64) {
        let Some(limit) = self.limit else { return };
        // A late timer may catch up a little.
        self.departure = self.departure.max(now.saturating_sub(Duration::from_millis(10)));
        self.departure += Duration::from_secs_f64(bytes as f64 / limit.max(1) as f64);
    }
}

/// The document's client.
#[derive(Debug)]
pub(crate) struct Sender {
    size: u64,
    style: Style,
    /// The last message, repeated until it is acknowledged.
    message: Message,
    seqno: u64,
    /// The bytes of the file that are acknowledged.
    done: u64,
    /// The most bytes of a datagram.
    buffer: u64,
    retries: u32,
    pacer: Pacer,
}

impl Sender {
    pub(crate) fn new(name: String, size: u64, style: Style, limit: Option<u64>) -> Self {
        let message = Message::Start { seqno: 0, name, size, style };
        let pacer = Pacer { limit, departure: Duration::ZERO };
        Self { size, style, message, seqno: 0, done: 0, buffer: 0, retries: 0, pacer }
    }

    pub(crate) fn send(&self, port: &mut Port<'_>) {
        port.send_document(self.message.clone());
        port.out.arm(Timer::Retry, RETRY_INTERVAL);
    }

    pub(crate) fn acknowledge(
        &mut self,
        now: Duration,
        next: u64,
        buffer: Option<u64>,
        port: &mut Port<'_>,
    ) {
        if next != self.seqno + 1 {
            return;
        }
        (self.seqno, self.retries) = (next, 0);
        self.buffer = buffer.unwrap_or(self.buffer).min(self.pacer.datagram());
        if let Message::Data { part, .. } = self.message {
            self.done += part.length;
            self.pacer.count(now, part.length);
        }
        let header = format!("d | {next} | ").len() as u64;
        let length = self.buffer.saturating_sub(header).min(self.size - self.done);
        if self.done == self.size {
            port.out.notify(Notification::Done);
            port.out.notify(Notification::Closed);
        } else if length == 0 {
            let reason = format!("the server takes messages of {} bytes: too short", self.buffer);
            port.out.notify(Notification::Failed(reason));
        } else {
            let part = Part { at: self.done, length };
            self.message = Message::Data { seqno: next, part, style: self.style };
            if self.pacer.departure <= now {
                return self.send(port);
            }
            port.out.disarm(Timer::Retry);
            port.out.arm(Timer::Send, self.pacer.departure - now);
        }
    }

    pub(crate) fn retry(&mut self, port: &mut Port<'_>) {
        self.retries += 1;
        if self.retries <= RETRY_LIMIT {
            return self.send(port);
        }
        port.out.notify(Notification::Failed(format!("no answer after {RETRY_LIMIT} retries")));
    }

    pub(crate) fn view(&self) -> View {
        View { size: self.size, done: self.done, ..View::default() }
    }
}

/// One transfer at the document's server.
#[derive(Debug)]
pub(crate) struct Receiver {
    /// The number of the first message with data, and of the next one.
    first: u64,
    next: u64,
    size: u64,
    done: u64,
    style: Style,
    pacer: Pacer,
    /// Whether the file has its name.
    pub(crate) is_stored: bool,
}

impl Receiver {
    pub(crate) fn new(seqno: u64, size: u64, style: Style, limit: Option<u64>) -> Self {
        let (first, pacer) = (seqno + 1, Pacer { limit, departure: Duration::ZERO });
        Self { first, next: first, size, done: 0, style, pacer, is_stored: false }
    }

    pub(crate) fn start(&self, port: &mut Port<'_>) {
        let buffer = Some(self.pacer.datagram());
        if 0 < self.size || self.is_stored {
            port.send_document(Message::Ack { next: self.first, buffer, style: self.style });
        } else {
            port.out.notify(Notification::Store);
        }
    }

    /// Acknowledges only what it has taken, because many clients do not read the number.
    pub(crate) fn receive(&mut self, now: Duration, seqno: u64, part: Part, port: &mut Port<'_>) {
        if seqno > self.next || seqno < self.first {
            return;
        }
        if seqno == self.next {
            if part.length > self.size - self.done {
                let reason = format!("the client sends more than its {} bytes", self.size);
                return port.out.notify(Notification::Failed(reason));
            }
            self.next += 1;
            if 0 < part.length {
                port.out.persist(Record::Write { to: self.done, part });
                self.done += part.length;
                self.pacer.count(now, part.length);
                if self.done == self.size {
                    // The last message is acknowledged when the file has its name.
                    return port.out.notify(Notification::Store);
                }
            }
        }
        if self.pacer.departure <= now {
            return self.acknowledge(port);
        }
        port.out.arm(Timer::Ack, self.pacer.departure - now);
    }

    /// The file has its name.
    pub(crate) fn store(&mut self, port: &mut Port<'_>) {
        self.is_stored = true;
        match self.size {
            0 => self.start(port),
            _ => self.acknowledge(port),
        }
    }

    pub(crate) fn acknowledge(&self, port: &mut Port<'_>) {
        if self.done < self.size || self.is_stored {
            port.send_document(Message::Ack { next: self.next, buffer: None, style: self.style });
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
        let (name, style) = ("a | b.txt".to_owned(), Style::Spaced);
        assert_eq!(start, Some(Message::Start { seqno: 7, name, size: 12, style }));
        let data = Message::parse(b"d | 8 | x | \xff");
        assert_eq!(data, Some(Message::Data { seqno: 8, part: Part { at: 8, length: 5 }, style }));
        for wrong in
            [&b""[..], b"s | 0 | a", b"d | x | a", b"a | ", b"h | 0 | {}", b"s | 0 | a | -1"]
        {
            assert_eq!(Message::parse(wrong), None, "{wrong:?}");
        }
    }

    #[test]
    fn bare_bars_are_read_and_written() {
        for text in ["s|0|x.txt|3", "s|0|a | b|3", "a|1|1024", "a|2", "d|1|"] {
            assert_eq!(Message::parse(text.as_bytes()).expect(text).header(), text);
        }
        // The space belongs to the file.
        let part = Part { at: 4, length: 4 };
        let data = Message::Data { seqno: 1, part, style: Style::Bare };
        assert_eq!(Message::parse(b"d|1| | x"), Some(data));
    }
}
