//! A connection drives one transfer and owns its timers, file and hash. The protocol decides which
//! bytes go where, and this module moves them between the file and the socket's buffers with a
//! single copy.

use std::collections::BTreeMap;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::SocketAddr;
use std::time::Duration;

use chassis::platform::FileExt as _;
use protocol::{Effect, Input, Outbox, Protocol as _};
use transfer_protocol::{
    Chunk, Message, Notification, Packet, Record, Request, Timer, Transfer, compat,
};

use crate::client::exchange::Exchange;
use crate::content::Content;
use crate::partial;
use crate::socket::{MAX_UDP_PAYLOAD, Peer, Socket};
use crate::source::changed;
use crate::wire::{self, Cipher, DATA_HEADER, SEAL_HEADER, SEAL_OVERHEAD, Side};

/// The hash is computed in blocks of this length, between other work.
const HASH_BLOCK: u64 = 128 << 10;
/// The maximum number of blocks to hash in a row. That's more than one call receives, so hashing
/// keeps up and reads bytes that are still in the CPU cache.
const HASH_BLOCKS_LIMIT: usize = 10;

/// A block that is being hashed. It is aligned, because the kernel then fills it faster.
#[repr(align(64))]
pub(crate) struct Block([u8; HASH_BLOCK as usize]);

impl Default for Block {
    fn default() -> Self {
        Self([0; _])
    }
}

/// The state that all transfers of an endpoint share.
pub(crate) struct Shared {
    pub(crate) socket: Socket,
    /// Encrypts all datagrams.
    pub(crate) key: Option<String>,
    pub(crate) side: Side,
    pub(crate) block: Box<Block>,
    /// Only a client uses it.
    pub(crate) exchange: Exchange,
    /// Notifications for the owner of the endpoint, with the local id of their connection.
    pub(crate) notifications: Vec<(u64, Notification)>,
}

/// Datagrams that are sent with one system call (segmentation offload).
#[derive(Debug, Default)]
struct Batch {
    datagrams: Vec<u8>,
    /// The length of each datagram but the last.
    stride: usize,
    /// The bytes of the file that each datagram carries.
    chunks: Vec<Chunk>,
}

/// Received bytes that are not written yet.
struct PendingWrite {
    /// Their position in the file.
    offset: u64,
    /// Their position in the receive buffer.
    chunk: Chunk,
}

/// The last progress of a transfer.
#[derive(Clone, Copy)]
struct LastProgress {
    /// A number that changes when the transfer makes progress.
    counter: u64,
    at: Duration,
}

/// One transfer of an endpoint.
pub(crate) struct Connection {
    /// The key of this connection in its endpoint.
    pub(crate) local_id: u64,
    pub(crate) peer: Peer,
    /// The name of the file at the server.
    pub(crate) name: String,
    pub(crate) transfer: Transfer,
    pub(crate) content: Content,
    /// Whether the peer has responded, so that its address is not spoofed (RFC 9000, section 8).
    pub(crate) is_address_validated: bool,
    /// Whether it has succeeded, and is kept for a peer that has missed the last message.
    pub(crate) is_done: bool,
    /// Whether this side has made the transfer fail, for example because of a disk error.
    pub(crate) has_failed_locally: bool,
    /// The clients whose transfers of the same file this one replaced, most recent first.
    pub(crate) replaced_clients: Vec<SocketAddr>,
    progress: Option<LastProgress>,
    pub(crate) cipher: Option<Cipher>,
    /// The trace context that a client sends with its `ClientHello`.
    pub(crate) traceparent: Option<String>,
    timers: BTreeMap<Timer, Duration>,
    outbox: Outbox<Transfer>,
    batch: Batch,
    writes: Vec<PendingWrite>,
    hasher: blake3::Hasher,
    hashed: u64,
    /// The hash from the first read of a source, while it is read a second time.
    first_hash: Option<blake3::Hash>,
    is_hash_known: bool,
}

impl Connection {
    pub(crate) fn new(
        local_id: u64,
        peer: Peer,
        name: String,
        transfer: Transfer,
        content: Content,
    ) -> Self {
        Self {
            local_id,
            peer,
            name,
            transfer,
            content,
            is_address_validated: false,
            is_done: false,
            has_failed_locally: false,
            replaced_clients: Vec::new(),
            progress: None,
            cipher: None,
            traceparent: None,
            timers: BTreeMap::new(),
            outbox: Outbox::default(),
            batch: Batch::default(),
            writes: Vec::new(),
            hasher: blake3::Hasher::new(),
            hashed: 0,
            first_hash: None,
            is_hash_known: false,
        }
    }

    /// Passes an input to the protocol, and performs the effects. `buffer` has the bytes that the
    /// input refers to.
    pub(crate) fn step(
        &mut self,
        now: Duration,
        input: Input<Transfer>,
        buffer: &[u8],
        shared: &mut Shared,
    ) {
        let mut outbox = std::mem::take(&mut self.outbox);
        self.transfer.step(now, input, &mut outbox);
        let mut result = Ok(());
        for effect in outbox.drain() {
            if result.is_ok() {
                result = self.perform(now, effect, buffer, shared);
            }
        }
        self.outbox = outbox;
        let result = result.and_then(|()| self.send_batch(shared));
        self.fail_on_error(now, result, shared);
    }

    fn fail_on_error(&mut self, now: Duration, result: io::Result<()>, shared: &mut Shared) {
        if let Err(error) = result {
            // The rest of the failed step is dropped.
            self.writes.clear();
            self.batch = Batch::default();
            self.has_failed_locally = error.raw_os_error().is_some();
            let failure = Request::Fail(error.to_string());
            self.step(now, Input::Request(failure), &[], shared);
        }
    }

    fn perform(
        &mut self,
        now: Duration,
        effect: Effect<Transfer>,
        buffer: &[u8],
        shared: &mut Shared,
    ) -> io::Result<()> {
        match effect {
            Effect::Arm(timer, after) => _ = self.timers.insert(timer, now + after),
            Effect::Disarm(timer) => _ = self.timers.remove(&timer),
            Effect::Write(_) => unreachable!("a transfer writes nothing in the background"),
            Effect::Persist(Record::Write { offset, chunk }) => {
                self.writes.push(PendingWrite { offset, chunk })
            }
            Effect::Persist(Record::Progress(progress)) => {
                self.write(buffer)?;
                if let Content::Partial(partial) = &mut self.content {
                    partial.save_progress(progress)?;
                }
            }
            Effect::Notify(notification) => {
                self.write(buffer)?;
                shared.notifications.push((self.local_id, notification));
            }
            Effect::Send(_, packet) => self.send(&packet, shared)?,
        }
        Ok(())
    }

    /// Adds a `Data` packet to the batch. Sends any other packet at once, after the batch.
    fn send(&mut self, packet: &Packet, shared: &mut Shared) -> io::Result<()> {
        if let Message::Data { packet_number, least_unacked, offset, chunk } = packet.message {
            let datagram = self.add_to_batch(chunk, shared)?;
            wire::encode_data(packet.id, packet_number, least_unacked, offset, datagram);
            self.prepare_cipher(packet.id, shared);
            return Ok(());
        }
        self.send_batch(shared)?;
        let mut datagram = wire::encode(packet, self.traceparent.as_deref());
        if let (Message::Compat(message), Side::Client) = (&packet.message, shared.side) {
            shared.exchange.on_sent(message);
        }
        if let Message::Compat(compat::Message::Data { chunk, .. }) = &packet.message {
            let header = datagram.len();
            datagram.resize(header + chunk.length as usize, 0);
            self.read_in_order(&mut datagram[header..], chunk.start)?;
        }
        let datagram = if matches!(packet.message, Message::ServerHello(_)) {
            // It has the id of the handshake, and may respond to a late `ClientHello`. The cipher
            // of the transfer must stay, or the client would reject its new counters as replays.
            let cipher = |key: &String| Cipher::new(key, packet.id, shared.side);
            wire::seal(shared.key.as_ref().map(cipher).as_mut(), datagram)
        } else {
            self.prepare_cipher(packet.id, shared);
            wire::seal(self.cipher.as_mut(), datagram)
        };
        shared.socket.send(self.peer, &datagram, datagram.len());
        Ok(())
    }

    /// Reads a chunk for the stop-and-wait protocol. That protocol has no hash, so the last chunk
    /// of a file that has changed must not be sent.
    fn read_in_order(&mut self, bytes: &mut [u8], at: u64) -> io::Result<()> {
        let Content::Source(source) = &self.content else { return Err(changed()) };
        source.check()?;
        source.file.read_exact_at(bytes, at)?;
        if at == self.hashed {
            self.hasher.update(bytes);
            self.hashed += bytes.len() as u64;
        }
        let is_last = self.hashed == source.size();
        if is_last && partial::hash(&source.file, self.hashed)? != self.hasher.finalize() {
            return Err(changed());
        }
        Ok(())
    }

    /// Derives new keys when the connection id changes, as it does after the handshake.
    fn prepare_cipher(&mut self, id: u64, shared: &Shared) {
        if let Some(key) = &shared.key
            && self.cipher.as_ref().is_none_or(|cipher| cipher.id != id)
        {
            self.cipher = Some(Cipher::new(key, id, shared.side));
        }
    }

    /// Adds room for a chunk of the file to the next batch.
    fn add_to_batch(&mut self, chunk: Chunk, shared: &mut Shared) -> io::Result<&mut [u8]> {
        let seal = if shared.key.is_some() { SEAL_OVERHEAD } else { 0 };
        let length = DATA_HEADER + chunk.length as usize + seal;
        let batch = &self.batch;
        let is_last_short = batch.datagrams.len() < batch.stride * batch.chunks.len();
        if batch.datagrams.len() + length > MAX_UDP_PAYLOAD
            || length > batch.stride
            || is_last_short
        {
            self.send_batch(shared)?;
            self.batch.stride = length;
        }
        let batch = &mut self.batch;
        let start = batch.datagrams.len();
        batch.datagrams.resize(start + length, 0);
        batch.chunks.push(chunk);
        Ok(&mut batch.datagrams[start + if seal > 0 { SEAL_HEADER } else { 0 }..])
    }

    /// Reads the chunks of the batch from the file into its datagrams, and sends them.
    fn send_batch(&mut self, shared: &mut Shared) -> io::Result<()> {
        if self.batch.chunks.is_empty() {
            return Ok(());
        }
        let mut batch = std::mem::take(&mut self.batch);
        let header = DATA_HEADER + if shared.key.is_some() { SEAL_HEADER } else { 0 };
        let mut datagrams = batch.datagrams.chunks_mut(batch.stride);
        for contiguous in batch.chunks.chunk_by(|one, next| one.start + one.length == next.start) {
            let slices = contiguous.iter().zip(&mut datagrams).map(|(chunk, datagram)| {
                IoSliceMut::new(&mut datagram[header..][..chunk.length as usize])
            });
            self.content.read(&mut slices.collect::<Vec<_>>(), contiguous[0].start)?;
        }
        if let Some(cipher) = &mut self.cipher {
            batch.datagrams.chunks_mut(batch.stride).for_each(|datagram| cipher.seal(datagram));
        }
        shared.socket.send(self.peer, &batch.datagrams, batch.stride);
        batch.datagrams.clear();
        batch.chunks.clear();
        self.batch = batch;
        Ok(())
    }

    /// Writes the bytes that have arrived in this buffer.
    pub(crate) fn finish_buffer(&mut self, now: Duration, buffer: &[u8], shared: &mut Shared) {
        let result = self.write(buffer);
        self.fail_on_error(now, result, shared);
    }

    fn write(&mut self, buffer: &[u8]) -> io::Result<()> {
        if self.writes.is_empty() {
            return Ok(());
        }
        let writes = std::mem::take(&mut self.writes);
        let is_next =
            |one: &PendingWrite, next: &PendingWrite| one.offset + one.chunk.length == next.offset;
        let bytes = |chunk: &Chunk| &buffer[chunk.start as usize..][..chunk.length as usize];
        for contiguous in writes.chunk_by(is_next) {
            let slices = contiguous.iter().map(|write| IoSlice::new(bytes(&write.chunk)));
            self.content.write(&slices.collect::<Vec<_>>(), contiguous[0].offset)?;
        }
        self.writes = writes;
        self.writes.clear();
        Ok(())
    }

    /// Fires the timers that are due, and computes a part of the hash. Returns when to call this
    /// again.
    pub(crate) fn advance(&mut self, now: Duration, shared: &mut Shared) -> Duration {
        let due = self.timers.extract_if(.., |_, at| *at <= now).collect::<Vec<_>>();
        for (timer, _) in due {
            self.step(now, Input::Timeout(timer), &[], shared);
        }
        for _ in 0..HASH_BLOCKS_LIMIT {
            match self.hash(now, shared) {
                Ok(true) => continue,
                Ok(false) => (),
                Err(error) => self.fail_on_error(now, Err(error), shared),
            }
            return self.timers.values().min().copied().unwrap_or(Duration::MAX);
        }
        now
    }

    /// Hashes the next block. Returns whether more of the file can be hashed.
    fn hash(&mut self, now: Duration, shared: &mut Shared) -> io::Result<bool> {
        let Some(size) = self.content.size() else { return Ok(false) };
        let Some(hashable_length) = self.transfer.hashable_length() else {
            // A transfer that begins again needs the hash again.
            self.is_hash_known = false;
            return Ok(false);
        };
        let length = HASH_BLOCK.min(size - self.hashed);
        if 0 < length && self.hashed + length <= hashable_length {
            if let Content::Source(source) = &self.content {
                source.check()?;
            }
            let block = &mut shared.block.0[..length as usize];
            self.content.read(&mut [IoSliceMut::new(block)], self.hashed)?;
            self.hasher.update(block);
            self.hashed += length;
            return Ok(true);
        }
        if self.hashed < size || self.is_hash_known {
            return Ok(false);
        }
        let hash = self.hasher.finalize();
        if let Content::Source(source) = &self.content {
            source.check()?;
            if self.first_hash.is_none() && source.needs_second_read()? {
                self.first_hash = Some(hash);
                self.hashed = 0;
                self.hasher.reset();
                return Ok(true);
            }
            if self.first_hash.is_some_and(|first| first != hash) {
                return Err(changed());
            }
        }
        self.is_hash_known = true;
        let hash = Request::Hashed(hash.to_hex().to_string());
        self.step(now, Input::Request(hash), &[], shared);
        Ok(false)
    }

    /// Returns when the transfer last made progress, as sampled by the calls of this method.
    pub(crate) fn progress_at(&mut self, now: Duration) -> Duration {
        let counter = self.transfer.view().done.wrapping_add(self.hashed);
        let is_being_stored = matches!(self.content, Content::None);
        let unchanged = self.progress.filter(|last| last.counter == counter && !is_being_stored);
        self.progress.insert(unchanged.unwrap_or(LastProgress { counter, at: now })).at
    }

    /// Deletes the received bytes.
    pub(crate) fn discard(&mut self) {
        if matches!(self.content, Content::Partial(_))
            && let Content::Partial(partial) = self.replace_content(Content::None)
        {
            partial.delete();
        }
    }

    /// Uses another file from now on.
    pub(crate) fn replace_content(&mut self, content: Content) -> Content {
        self.hashed = 0;
        self.first_hash = None;
        self.is_hash_known = false;
        self.hasher.reset();
        std::mem::replace(&mut self.content, content)
    }
}
