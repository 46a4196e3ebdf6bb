//! The wire format. Stop-and-wait messages are text, as in the original spec (`docs/origin.md`).
//! File chunks have a short binary header. All other messages are JSON prefixed with `h | 0 | `,
//! which a legacy server ignores.
//!
//! With a key, every datagram is sealed with AES-256-GCM. The encryption keys are derived from the
//! pre-shared key, the connection id and the direction.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use serde::{Deserialize, Serialize};
use transfer_protocol::{Action, Chunk, Message, Packet, compat};

/// The prefix of JSON messages, in every version of the protocol.
const TEXT: &[u8] = b"h | 0 | ";
const DATA: u8 = 1;
const SEALED: u8 = 2;
/// Kind, connection id, packet number, its distance from `least_unacked`, offset.
pub const DATA_HEADER: usize = 1 + 8 + 8 + 4 + 8;
/// Kind, connection id, counter.
pub(crate) const SEAL_HEADER: usize = 1 + 8 + 8;
/// The additional bytes of a sealed datagram.
pub(crate) const SEAL_OVERHEAD: usize = SEAL_HEADER + 16;
/// A `ClientHello` is padded to be longer than its response, so that a spoofed one cannot amplify
/// an attack (RFC 9000, section 8.1).
const MIN_CLIENT_HELLO_BYTES: usize = 320;
/// The size of the anti-replay window, in datagrams.
const REPLAY_WINDOW: u64 = 4096;

/// The name of this protocol in spans and metrics.
pub(crate) const PROTOCOL: &str = "udp";

/// A `ClientHello` with the trace context of its transfer as an additional JSON field.
#[derive(Serialize, Deserialize)]
struct Traced<P> {
    #[serde(flatten)]
    packet: P,
    traceparent: String,
}

/// Returns the name of a transfer in spans and metrics.
pub(crate) fn method(action: &Action) -> &'static str {
    match action {
        Action::Put { .. } => "Put",
        Action::Get { .. } => "Get",
    }
}

/// Writes a message that carries no bytes of a file. Only a `ClientHello` gets the `traceparent`.
pub(crate) fn encode(packet: &Packet, traceparent: Option<&str>) -> Vec<u8> {
    if let Message::Compat(message) = &packet.message {
        return message.header().into_bytes();
    }
    let mut datagram = TEXT.to_vec();
    let is_client_hello = matches!(packet.message, Message::ClientHello(_));
    let written = match traceparent.filter(|_| is_client_hello).map(str::to_owned) {
        None => serde_json::to_writer(&mut datagram, packet),
        Some(traceparent) => serde_json::to_writer(&mut datagram, &Traced { packet, traceparent }),
    };
    written.expect("packets serialize to JSON");
    if is_client_hello {
        datagram.resize(datagram.len().max(MIN_CLIENT_HELLO_BYTES), b' ');
    }
    datagram
}

/// Writes the header of a chunk of a file.
pub(crate) fn encode_data(
    id: u64,
    packet_number: u64,
    least_unacked: u64,
    offset: u64,
    datagram: &mut [u8],
) {
    let distance = u32::try_from(packet_number - least_unacked).unwrap_or(u32::MAX);
    datagram[0] = DATA;
    datagram[1..9].copy_from_slice(&id.to_le_bytes());
    datagram[9..17].copy_from_slice(&packet_number.to_le_bytes());
    datagram[17..21].copy_from_slice(&distance.to_le_bytes());
    datagram[21..29].copy_from_slice(&offset.to_le_bytes());
}

/// Reads a datagram that begins at `start` in the driver's buffer.
pub fn decode(datagram: &[u8], start: usize) -> Option<Packet> {
    if let Some(text) = datagram.strip_prefix(TEXT) {
        let packet = serde_json::from_slice::<Packet>(text).ok()?;
        let is_unpadded = matches!(packet.message, Message::ClientHello(_))
            && datagram.len() < MIN_CLIENT_HELLO_BYTES;
        return (!is_unpadded).then_some(packet);
    }
    if datagram.first() != Some(&DATA) {
        let mut message = compat::Message::parse(datagram)?;
        if let compat::Message::Data { chunk, .. } = &mut message {
            chunk.start += start as u64;
        }
        return Some(Packet { id: 0, message: Message::Compat(message) });
    }
    let length = datagram.len().checked_sub(DATA_HEADER)? as u64;
    let distance = u32::from_le_bytes(*datagram[17..].first_chunk()?);
    let packet_number = read_u64(datagram, 9)?;
    let least_unacked = packet_number.checked_sub(distance.into())?;
    let chunk = Chunk { start: (start + DATA_HEADER) as u64, length };
    let message =
        Message::Data { packet_number, least_unacked, offset: read_u64(datagram, 21)?, chunk };
    Some(Packet { id: read_u64(datagram, 1)?, message })
}

/// Reads the trace context of a datagram that was decoded as `packet`.
pub(crate) fn traceparent(datagram: &[u8], packet: &Packet) -> Option<String> {
    let Message::ClientHello(_) = packet.message else { return None };
    let traced: Traced<Packet> = serde_json::from_slice(datagram.strip_prefix(TEXT)?).ok()?;
    Some(traced.traceparent)
}

/// Whether a datagram begins like one of the windowed protocol.
pub(crate) fn is_windowed(datagram: &[u8]) -> bool {
    matches!(datagram.first(), Some(&(DATA | SEALED))) || datagram.starts_with(TEXT)
}

fn read_u64(datagram: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*datagram.get(at..)?.first_chunk()?))
}

/// The id of a sealed datagram.
pub(crate) fn sealed_id(datagram: &[u8]) -> Option<u64> {
    (datagram.first() == Some(&SEALED)).then(|| read_u64(datagram, 1)).flatten()
}

/// The client and the server seal their datagrams with different keys.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Side {
    /// The side that opens the connection.
    Client,
    /// The side that accepts it.
    Server,
}

/// Seals the datagrams of one side of a connection, and opens those of the other.
pub struct Cipher {
    pub(crate) id: u64,
    sealing_key: LessSafeKey,
    opening_key: LessSafeKey,
    counter: u64,
    /// The highest counter of the peer, and which ones below it have arrived.
    newest: u64,
    seen: [u64; REPLAY_WINDOW as usize / 64],
}

impl Cipher {
    /// Derives the keys of one side of a connection from the shared key.
    pub fn new(key: &str, id: u64, side: Side) -> Self {
        let derive = |side: Side| {
            let context = match side {
                Side::Client => "ensemble transfer 2026 client to server",
                Side::Server => "ensemble transfer 2026 server to client",
            };
            let material = [&id.to_le_bytes(), key.as_bytes()].concat();
            let key = UnboundKey::new(&AES_256_GCM, &blake3::derive_key(context, &material));
            LessSafeKey::new(key.expect("32 bytes"))
        };
        let client = derive(Side::Client);
        let server = derive(Side::Server);
        let (sealing_key, opening_key) =
            if side == Side::Client { (client, server) } else { (server, client) };
        // Random, because a restarted server may respond to the same `ClientHello` with the same
        // key.
        let counter = chassis::seed() >> 1;
        Self { id, sealing_key, opening_key, counter, newest: 0, seen: [0; _] }
    }

    /// Seals a datagram whose content begins after the header and ends before the tag.
    pub(crate) fn seal(&mut self, datagram: &mut [u8]) {
        self.counter += 1;
        let (header, content) = datagram.split_at_mut(SEAL_HEADER);
        header[0] = SEALED;
        header[1..9].copy_from_slice(&self.id.to_le_bytes());
        header[9..17].copy_from_slice(&self.counter.to_le_bytes());
        let (content, tag) = content.split_at_mut(content.len() - AES_256_GCM.tag_len());
        let sealed = self.sealing_key.seal_in_place_separate_tag(
            nonce(self.counter),
            Aad::from(header),
            content,
        );
        tag.copy_from_slice(sealed.expect("a datagram is short").as_ref());
    }

    /// Opens a datagram in place. Returns its content, or `None` if it is forged or replayed.
    pub fn open<'a>(&mut self, datagram: &'a mut [u8]) -> Option<&'a mut [u8]> {
        let counter = read_u64(datagram, 9)?;
        let (header, content) = datagram.split_at_mut_checked(SEAL_HEADER)?;
        let opened =
            self.opening_key.open_in_place(nonce(counter), Aad::from(header), content).ok()?;
        // A server without state cannot continue its counter. A replayed reset is harmless, because
        // the client abandons the connection id with the first one.
        let is_reset = |packet: Packet| packet.message == Message::StatelessReset;
        (self.is_new(counter) || decode(opened, 0).is_some_and(is_reset)).then_some(opened)
    }

    /// Records an authentic counter (RFC 4303, 3.4.3). Returns false if it is a replay, or older
    /// than the window.
    fn is_new(&mut self, counter: u64) -> bool {
        let slot = |counter: u64| ((counter % REPLAY_WINDOW / 64) as usize, 1 << (counter % 64));
        if self.newest < counter {
            for skipped in (self.newest + 1).max(counter.saturating_sub(REPLAY_WINDOW))..=counter {
                let (word, bit) = slot(skipped);
                self.seen[word] &= !bit;
            }
            self.newest = counter;
        }
        let (word, bit) = slot(counter);
        let is_new = self.newest - counter < REPLAY_WINDOW && self.seen[word] & bit == 0;
        if is_new {
            self.seen[word] |= bit;
        }
        is_new
    }
}

fn nonce(counter: u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[..8].copy_from_slice(&counter.to_le_bytes());
    Nonce::assume_unique_for_key(nonce)
}

/// A sealed copy of a datagram, or the datagram itself without a key.
pub(crate) fn seal(cipher: Option<&mut Cipher>, datagram: Vec<u8>) -> Vec<u8> {
    let Some(cipher) = cipher else { return datagram };
    let mut sealed = vec![0; datagram.len() + SEAL_OVERHEAD];
    sealed[SEAL_HEADER..][..datagram.len()].copy_from_slice(&datagram);
    cipher.seal(&mut sealed);
    sealed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_acknowledgement_fits_the_shortest_datagram() {
        let ranges = vec![(4_000_000_000, 4_000_000_001); 16];
        let datagram = encode(&Packet { id: u64::MAX, message: Message::Ack { ranges } }, None);
        assert!(datagram.len() + SEAL_OVERHEAD <= 512, "{}", datagram.len());
    }

    #[test]
    fn stateless_reset_is_opened_although_its_counter_is_lower() {
        let mut client = Cipher::new("a key", 7, Side::Client);
        let mut is_opened = |counter, message| {
            let mut server = Cipher { counter, ..Cipher::new("a key", 7, Side::Server) };
            client
                .open(&mut seal(Some(&mut server), encode(&Packet { id: 7, message }, None)))
                .is_some()
        };
        assert!(is_opened(1 << 40, Message::Stored));
        assert!(!is_opened(1, Message::Stored));
        assert!(is_opened(1, Message::StatelessReset));
    }

    #[test]
    fn sealed_datagrams_are_opened_once_and_only_with_the_key() {
        let mut client = Cipher::new("a key", 7, Side::Client);
        let mut server = Cipher::new("a key", 7, Side::Server);
        let sealed = seal(Some(&mut client), b"content".to_vec());
        assert_eq!(sealed_id(&sealed), Some(7));
        for (key, id, side) in
            [("a Key", 7, Side::Server), ("a key", 8, Side::Server), ("a key", 7, Side::Client)]
        {
            assert_eq!(Cipher::new(key, id, side).open(&mut sealed.clone()), None);
        }
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert_eq!(server.open(&mut changed), None, "byte {at}");
        }
        let late = seal(Some(&mut client), b"late".to_vec());
        let mut old = (0..REPLAY_WINDOW + 1).map(|_| seal(Some(&mut client), b"x".to_vec()));
        let mut overtaken = old.nth(REPLAY_WINDOW as usize - 1).expect("many");
        let later = old.next().expect("many");
        assert_eq!(server.open(&mut sealed.clone()).as_deref(), Some(&b"content"[..]));
        assert_eq!(server.open(&mut sealed.clone()), None, "repeated");
        assert!(server.open(&mut later.clone()).is_some());
        assert_eq!(server.open(&mut late.clone()), None, "too old");
        assert!(server.open(&mut overtaken).is_some(), "reordered, but within the window");
    }
}
