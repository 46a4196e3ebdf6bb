//! The driver of one end of a transfer: its timers, its file and its hash. The protocol says which
//! bytes go where, and this moves them between the file and the socket's buffers with one copy.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut};
use std::time::Duration;

use chassis::platform::{FileExt as _, read_vectored_at, write_vectored_at};
use protocol::{Effect, Input, Outbox, Protocol as _};
use transfer_protocol::{
    Message, Notification, Packet, Part, Record, Request, Timer, Transfer, document,
};

use crate::partial::{self, Partial};
use crate::socket::{LENGTH_LIMIT, Peer, Socket};
use crate::source::{Source, changed};
use crate::wire::{self, Cipher, DATA_HEADER, SEAL, SEAL_HEADER, Side};

/// The hash is computed in blocks of this length, between other work.
const HASH_BLOCK: u64 = 128 << 10;

#[derive(Debug)]
pub(crate) enum Content {
    /// Not known yet.
    None,
    /// A file to send.
    Source(Source),
    /// A file that arrives.
    Partial(Partial),
    /// The list of a directory, in a file without a name, and its length.
    List(File, u64),
}

impl Content {
    fn file(&mut self) -> io::Result<&File> {
        match self {
            Self::Source(Source { file, .. }) | Self::List(file, _) => Ok(file),
            Self::Partial(partial) => partial.file(),
            Self::None => Err(io::Error::other("there is no file yet")),
        }
    }
}

/// The state that all transfers of an endpoint share.
pub(crate) struct Shared {
    pub(crate) socket: Socket,
    /// Encrypts all datagrams.
    pub(crate) key: Option<String>,
    pub(crate) side: Side,
    /// The block of a file that is hashed.
    pub(crate) block: Vec<u8>,
    /// Notifications for the owner of the endpoint, with the number of their transfer.
    pub(crate) notifications: Vec<(u64, Notification)>,
}

/// Datagrams that leave together.
#[derive(Debug, Default)]
struct Batch {
    datagrams: Vec<u8>,
    /// The length of each but the last.
    stride: usize,
    /// The bytes of the file that each carries.
    parts: Vec<Part>,
}

pub(crate) struct End {
    number: u64,
    pub(crate) peer: Peer,
    /// The name of the file at the server.
    pub(crate) name: String,
    pub(crate) transfer: Transfer,
    pub(crate) content: Content,
    /// Whether the peer has answered, so that its address is no forgery.
    pub(crate) is_confirmed: bool,
    /// Whether it has succeeded, and is kept for a peer that has missed the last message.
    pub(crate) is_done: bool,
    /// Whether it has replaced an older transfer of the same file.
    pub(crate) has_taken_over: bool,
    /// A number that changes when the transfer makes progress, and when it last did.
    progress: Option<(u64, Duration)>,
    pub(crate) cipher: Option<Cipher>,
    timers: BTreeMap<Timer, Duration>,
    outbox: Outbox<Transfer>,
    batch: Batch,
    /// Received bytes that are not written yet: their position in the file, and in the buffer.
    writes: Vec<(u64, Part)>,
    hasher: blake3::Hasher,
    hashed: u64,
    /// The hash of a source that is being read a second time.
    first_hash: Option<blake3::Hash>,
    is_hash_known: bool,
}

impl End {
    pub(crate) fn new(
        number: u64,
        peer: Peer,
        name: String,
        transfer: Transfer,
        content: Content,
    ) -> Self {
        Self {
            number,
            peer,
            name,
            transfer,
            content,
            is_confirmed: false,
            is_done: false,
            has_taken_over: false,
            progress: None,
            cipher: None,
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
        self.fail_if(now, result, shared);
    }

    fn fail_if(&mut self, now: Duration, result: io::Result<()>, shared: &mut Shared) {
        if let Err(error) = result {
            // The rest of the failed step is dropped.
            self.writes.clear();
            self.batch = Batch::default();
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
            Effect::Persist(Record::Write { to, part }) => self.writes.push((to, part)),
            Effect::Persist(Record::Progress(progress)) => {
                self.write(buffer)?;
                if let Content::Partial(partial) = &mut self.content {
                    partial.save_progress(progress)?;
                }
            }
            Effect::Notify(notification) => {
                self.write(buffer)?;
                shared.notifications.push((self.number, notification));
            }
            Effect::Send(_, Packet { id, message: Message::Data { number, least, to, part } }) => {
                let datagram = self.add_to_batch(part, shared)?;
                wire::encode_data(id, number, least, to, datagram);
                self.prepare_cipher(id, shared);
            }
            Effect::Send(_, packet) => {
                self.send_batch(shared)?;
                self.send(&packet, shared)?;
            }
        }
        Ok(())
    }

    fn send(&mut self, packet: &Packet, shared: &mut Shared) -> io::Result<()> {
        let mut datagram = wire::encode(packet);
        if let Message::Document(document::Message::Data { part, .. }) = &packet.message {
            let header = datagram.len();
            datagram.resize(header + part.length as usize, 0);
            self.read_in_order(&mut datagram[header..], part.at)?;
        }
        self.prepare_cipher(packet.id, shared);
        let datagram = wire::seal(self.cipher.as_mut(), datagram);
        shared.socket.send(self.peer, &datagram, datagram.len());
        Ok(())
    }

    /// Reads for the document's protocol. It has no hash, so the last part of a file that has
    /// changed must not leave.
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

    /// The id of a transfer changes when the server names it.
    fn prepare_cipher(&mut self, id: u64, shared: &Shared) {
        if let Some(key) = &shared.key
            && self.cipher.as_ref().is_none_or(|cipher| cipher.id != id)
        {
            self.cipher = Some(Cipher::new(key, id, shared.side));
        }
    }

    /// Adds room for a part of the file to the datagrams that leave next.
    fn add_to_batch(&mut self, part: Part, shared: &mut Shared) -> io::Result<&mut [u8]> {
        let seal = if shared.key.is_some() { SEAL } else { 0 };
        let length = DATA_HEADER + part.length as usize + seal;
        let batch = &self.batch;
        let is_last_short = batch.datagrams.len() < batch.stride * batch.parts.len();
        if batch.datagrams.len() + length > LENGTH_LIMIT || length > batch.stride || is_last_short {
            self.send_batch(shared)?;
            self.batch.stride = length;
        }
        let batch = &mut self.batch;
        let start = batch.datagrams.len();
        batch.datagrams.resize(start + length, 0);
        batch.parts.push(part);
        Ok(&mut batch.datagrams[start + if seal > 0 { SEAL_HEADER } else { 0 }..])
    }

    /// Reads the parts of the batch from the file into its datagrams, and sends them.
    fn send_batch(&mut self, shared: &mut Shared) -> io::Result<()> {
        if self.batch.parts.is_empty() {
            return Ok(());
        }
        let mut batch = std::mem::take(&mut self.batch);
        let header = DATA_HEADER + if shared.key.is_some() { SEAL_HEADER } else { 0 };
        let mut datagrams = batch.datagrams.chunks_mut(batch.stride);
        let file = self.content.file()?;
        for row in batch.parts.chunk_by(|one, next| one.at + one.length == next.at) {
            let slices = row.iter().zip(&mut datagrams).map(|(part, datagram)| {
                IoSliceMut::new(&mut datagram[header..][..part.length as usize])
            });
            let mut slices = slices.collect::<Vec<_>>();
            let length = row.iter().map(|part| part.length).sum::<u64>();
            if read_vectored_at(file, &mut slices, row[0].at)? as u64 != length {
                return Err(changed());
            }
        }
        if let Some(cipher) = &mut self.cipher {
            batch.datagrams.chunks_mut(batch.stride).for_each(|datagram| cipher.seal(datagram));
        }
        shared.socket.send(self.peer, &batch.datagrams, batch.stride);
        batch.datagrams.clear();
        batch.parts.clear();
        self.batch = batch;
        Ok(())
    }

    /// Writes the bytes that have arrived in this buffer.
    pub(crate) fn finish_buffer(&mut self, now: Duration, buffer: &[u8], shared: &mut Shared) {
        let result = self.write(buffer);
        self.fail_if(now, result, shared);
    }

    fn write(&mut self, buffer: &[u8]) -> io::Result<()> {
        if self.writes.is_empty() {
            return Ok(());
        }
        let writes = std::mem::take(&mut self.writes);
        let file = self.content.file()?;
        let is_next = |one: &(u64, Part), other: &(u64, Part)| one.0 + one.1.length == other.0;
        let bytes = |part: &Part| &buffer[part.at as usize..][..part.length as usize];
        for row in writes.chunk_by(is_next) {
            let slices = row.iter().map(|(_, part)| IoSlice::new(bytes(part))).collect::<Vec<_>>();
            let length = row.iter().map(|(_, part)| part.length).sum::<u64>();
            if write_vectored_at(file, &slices, row[0].0)? as u64 != length {
                // Rare: the disk is almost full, and a second write returns the reason.
                row.iter().try_for_each(|(to, part)| file.write_all_at(bytes(part), *to))?;
            }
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
        match self.hash(now, shared) {
            Ok(true) => return now,
            Ok(false) => (),
            Err(error) => self.fail_if(now, Err(error), shared),
        }
        self.timers.values().min().copied().unwrap_or(Duration::MAX)
    }

    /// Hashes the next block. Returns whether more of the file can be hashed.
    fn hash(&mut self, now: Duration, shared: &mut Shared) -> io::Result<bool> {
        let size = match &self.content {
            Content::None => return Ok(false),
            Content::Source(source) => source.size(),
            Content::Partial(partial) => partial.target.size,
            Content::List(_, size) => *size,
        };
        let Some(reached) = self.transfer.reached() else {
            // A transfer that begins again needs the hash again.
            self.is_hash_known = false;
            return Ok(false);
        };
        let length = HASH_BLOCK.min(size - self.hashed);
        if 0 < length && self.hashed + length <= reached {
            if let Content::Source(source) = &self.content {
                source.check()?;
            }
            shared.block.resize(length as usize, 0);
            self.content.file()?.read_exact_at(&mut shared.block, self.hashed)?;
            self.hasher.update(&shared.block);
            self.hashed += length;
            return Ok(true);
        }
        if self.hashed < size || self.is_hash_known {
            return Ok(false);
        }
        let hash = self.hasher.finalize();
        if let Content::Source(source) = &self.content {
            source.check()?;
            if self.first_hash.is_none() && source.needs_second_reading()? {
                (self.first_hash, self.hashed) = (Some(hash), 0);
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

    /// Returns when the transfer last made progress. It is as exact as the calls are frequent.
    pub(crate) fn progress_at(&mut self, now: Duration) -> Duration {
        let mark = self.transfer.view().done.wrapping_add(self.hashed);
        let is_being_stored = matches!(self.content, Content::None);
        let unchanged = self.progress.filter(|(old, _)| *old == mark && !is_being_stored);
        self.progress.insert(unchanged.unwrap_or((mark, now))).1
    }

    /// Deletes what has arrived.
    pub(crate) fn discard(&mut self) {
        if matches!(self.content, Content::Partial(_))
            && let Content::Partial(partial) = self.replace_content(Content::None)
        {
            partial.delete();
        }
    }

    /// Uses another file from now on.
    pub(crate) fn replace_content(&mut self, content: Content) -> Content {
        (self.hashed, self.first_hash, self.is_hash_known) = (0, None, false);
        self.hasher.reset();
        std::mem::replace(&mut self.content, content)
    }
}
