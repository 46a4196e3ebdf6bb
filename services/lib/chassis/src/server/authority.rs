//! Accepts gRPC clients whose `:authority` begins with `#`.
//!
//! Version 3.5.0 of etcd's Go client, which CoreDNS and others embed, sends `#initially=[ADDRESS]`
//! as its `:authority` header. Go servers ignore that header, but the `h2` crate resets the stream.
//! This module therefore renames the header before `h2` sees it. The new name is as long as the old
//! one, so the client and the server still agree on HPACK's dynamic table (RFC 7541, 4.1).

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};

pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER: usize = 9;
/// Longer frames are an error, which `h2` reports.
const FRAME_LIMIT: usize = 1 << 14;
const HEADERS: u8 = 1;
/// The flags PADDED and PRIORITY, which that client never sets.
const EXTRA_FIELDS: u8 = 0x28;
/// The first byte of a field that enters the dynamic table, with its name from the static table.
const AUTHORITY: u8 = 0x40 | 1;
const USER_AGENT: u8 = 0x40 | 58;

/// Reads a connection, and repairs its requests. If the first request is valid, the checks stop.
pub(super) struct LenientAuthority<S> {
    stream: S,
    state: State,
    buffer: Vec<u8>,
    /// How many bytes at the start of `buffer` the reader may have.
    checked: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Preface,
    BeforeFirstRequest,
    Repairing,
    Off,
}

impl<S> LenientAuthority<S> {
    pub(super) fn new(stream: S) -> Self {
        Self { stream, state: State::Preface, buffer: Vec::new(), checked: 0 }
    }

    /// Checks the preface or the frame at the start of the buffer. Returns its length once it is
    /// complete.
    fn check_next(&mut self) -> Option<usize> {
        if self.state == State::Preface {
            if self.buffer.starts_with(PREFACE) {
                self.state = State::BeforeFirstRequest;
                return Some(PREFACE.len());
            }
            if PREFACE.starts_with(&self.buffer) {
                return None;
            }
            self.state = State::Off;
        }
        if self.state == State::Off {
            return Some(self.buffer.len());
        }
        let &[high, middle, low, kind, flags, ..] = self.buffer.first_chunk::<FRAME_HEADER>()?;
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        if FRAME_LIMIT < length {
            self.state = State::Off;
            return Some(self.buffer.len());
        }
        let payload = self.buffer.get_mut(FRAME_HEADER..FRAME_HEADER + length)?;
        if kind == HEADERS {
            let found = (flags & EXTRA_FIELDS == 0).then(|| invalid_authority(payload)).flatten();
            if let Some(at) = found {
                payload[at] = USER_AGENT;
                self.state = State::Repairing;
            } else if self.state == State::BeforeFirstRequest {
                self.state = State::Off;
            }
        }
        Some(FRAME_HEADER + length)
    }
}

/// The position of an `:authority` that begins with `#` in a block of fields (RFC 7541, 6).
fn invalid_authority(block: &[u8]) -> Option<usize> {
    let mut rest = block;
    loop {
        let at = block.len() - rest.len();
        let first = *rest.first()?;
        let (bits, is_literal) = match first {
            0x80.. => (7, false),
            0x40.. => (6, true),
            0x20.. => (5, false),
            _ => (4, true),
        };
        let index = integer(&mut rest, bits)?;
        if !is_literal {
            continue;
        }
        if index == 0 {
            string(&mut rest)?;
        }
        // The Huffman code for `#` is 0xFFA.
        let is_invalid =
            matches!(string(&mut rest)?, (false, [b'#', ..]) | (true, [0xFF, 0xA0..=0xAF, ..]));
        if first == AUTHORITY {
            return is_invalid.then_some(at);
        }
    }
}

/// Reads an integer that starts in the low `bits` bits of its first byte (RFC 7541, 5.1).
fn integer(bytes: &mut &[u8], bits: u32) -> Option<usize> {
    let mask = (1 << bits) - 1;
    let mut number = usize::from(*bytes.split_off_first()?) & mask;
    if number < mask {
        return Some(number);
    }
    for shift in [0, 7, 14] {
        let byte = *bytes.split_off_first()?;
        number += usize::from(byte & 0x7F) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// Reads a string, and returns whether it is Huffman-coded along with its bytes.
fn string<'a>(bytes: &mut &'a [u8]) -> Option<(bool, &'a [u8])> {
    let is_encoded = 0x80 <= *bytes.first()?;
    let length = integer(bytes, 7)?;
    Some((is_encoded, bytes.split_off(..length)?))
}

impl<S: AsyncRead + Unpin> AsyncRead for LenientAuthority<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        output: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.state == State::Off && this.buffer.is_empty() {
            return Pin::new(&mut this.stream).poll_read(context, output);
        }
        while this.checked == 0 {
            if let Some(length) = this.check_next() {
                this.checked = length;
                break;
            }
            let mut bytes = [0; 4096];
            let mut read = ReadBuf::new(&mut bytes);
            ready!(Pin::new(&mut this.stream).poll_read(context, &mut read))?;
            this.buffer.extend_from_slice(read.filled());
            if read.filled().is_empty() {
                this.state = State::Off;
            }
        }
        let count = this.checked.min(output.remaining());
        output.put_slice(this.buffer.drain(..count).as_slice());
        this.checked -= count;
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// A request with `:method`, a `:path` of the letter that `AUTHORITY` is, and this field.
    fn request(field: &[u8]) -> Vec<u8> {
        let block = [&[0x83, 0x44, 1, AUTHORITY], field].concat();
        [&[0, 0, block.len() as u8, HEADERS, 4, 0, 0, 0, 1], &block[..]].concat()
    }

    /// Passes the bytes through a connection one at a time.
    async fn pass(input: &[u8]) -> Vec<u8> {
        let (mut client, server) = tokio::io::duplex(1);
        let mut server = LenientAuthority::new(server);
        let mut output = Vec::new();
        let write = async move { client.write_all(input).await };
        tokio::try_join!(write, server.read_to_end(&mut output)).unwrap();
        output
    }

    #[tokio::test]
    async fn invalid_authority_is_renamed_in_every_request() {
        let connection = |name| {
            let [plain, indexed, encoded] =
                [&[name, 2, b'#', b'i'][..], &[0xBE], &[name, 0x82, 0xFF, 0xA3]].map(request);
            [PREFACE, &plain, &indexed, &encoded].concat()
        };
        assert_eq!(pass(&connection(AUTHORITY)).await, connection(USER_AGENT));
    }

    #[tokio::test]
    async fn other_connections_are_unchanged() {
        let valid = [PREFACE, &request(&[AUTHORITY, 1, b'a']), b"anything"].concat();
        for input in [&valid[..], b"GET / HTTP/1.1\r\n\r\n", b"PRI", &valid[..30], b""] {
            assert_eq!(pass(input).await, input);
        }
    }
}
