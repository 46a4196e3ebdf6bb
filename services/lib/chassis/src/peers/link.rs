//! The link to one peer: its queue, and which of its streams is in use.
//!
//! Two nodes may open streams to each other at the same moment. Streams are ranked (see
//! [`StreamId`]), so both sides keep the same one.

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use proto::ensemble::peers::v1::frame::Content;
use proto::ensemble::peers::v1::{Frame, Handshake, Stop};
use protocol::NodeId;
use tokio::sync::{Mutex, mpsc};
use tokio::time::Instant;

use super::Peer;
use super::handshake::PROBE_TIMEOUT;
use super::liveness::Liveness;
use crate::base::random::seed;
use crate::client::Backoff;
use crate::peers::queue::{Outgoing, Queue};
use crate::telemetry::traffic::Counter;

const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), MAX_RETRY_DELAY);
const REJECTED_DELAY: Duration = Duration::from_secs(2);

/// A stream between two nodes. Of two streams, the one with the higher rank is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StreamId {
    pub(super) number: u64,
    opened_by: NodeId,
    /// A peer's new process counts from 1 again. Without this, the end of its old process's stream
    /// could close the new one.
    nonce: u64,
}

impl StreamId {
    pub(super) fn new(number: u64, opened_by: NodeId) -> Self {
        Self { number, opened_by, nonce: seed() }
    }

    fn rank(self) -> (u64, Reverse<NodeId>) {
        (self.number, Reverse(self.opened_by))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Closed,
    /// This node has opened the stream, and waits for the response.
    Handshake,
    Open(Instant),
}

/// The process that has passed a link's latest handshake.
#[derive(Debug)]
pub(super) struct Process {
    pub(super) peer: Peer,
    pub(super) incarnation: u64,
    pub(super) identity: Option<u64>,
}

#[derive(Debug)]
pub(super) struct PeerLink {
    pub(super) peer: Peer,
    /// Whether there were messages recently.
    pub(super) used: Arc<AtomicBool>,
    /// When the last message was queued.
    pub(super) last_push: Instant,
    /// Whether a task of this node is opening a stream.
    pub(super) is_dialing: bool,
    state: State,
    /// The newest stream.
    stream: StreamId,
    /// The epoch of the other node on that stream. It changes when messages may have been lost.
    epoch: u64,
    pub(super) process: Option<Process>,
    /// When the latest answered ping was sent, on the monitor's clock.
    pub(super) answered_ping: Option<Duration>,
    /// How many of this node's connection attempts have failed.
    pub(super) failures: usize,
    /// How long it has taken to reach a distant peer. The next attempt gets this much more time.
    pub(super) dial_time: Duration,
    /// Locked while that time is being measured.
    pub(super) measuring: Arc<Mutex<()>>,
    /// Why the last attempt failed, unless a stream has opened since.
    pub(super) dial_error: Option<String>,
    /// Tells the reader of a stream to stop, because a new epoch replaced it. The new stream gets a
    /// new flag.
    pub(super) is_replaced: Arc<AtomicBool>,
    /// How many streams have broken. The other node may not have noticed.
    pub(super) broken_streams: u64,
    /// The queue of the signal stream, while there is one.
    pub(super) signals: Option<mpsc::Sender<Frame>>,
    /// The timestamp of the last received message that asked to be confirmed.
    pub(super) confirmed_us: u64,
    pub(super) liveness: Liveness,
    queue: Queue,
    /// When the next attempt is due.
    retry_at: Option<Instant>,
    backoff: Backoff,
    /// Whether `dial_error` is a rejection by the peer.
    is_rejected: bool,
}

impl PeerLink {
    pub(super) fn new(peer: Peer, sent: Counter) -> Self {
        Self {
            stream: StreamId::new(0, peer.id),
            peer,
            used: Arc::default(),
            last_push: Instant::now(),
            is_dialing: false,
            state: State::Closed,
            epoch: 0,
            process: None,
            answered_ping: None,
            failures: 0,
            dial_time: Duration::ZERO,
            measuring: Arc::default(),
            dial_error: None,
            is_replaced: Arc::default(),
            broken_streams: 0,
            signals: None,
            confirmed_us: 0,
            liveness: Liveness::default(),
            queue: Queue::new(sent),
            retry_at: None,
            backoff: BACKOFF,
            is_rejected: false,
        }
    }

    /// Whether there is no stream, and this node is not opening one.
    pub(super) fn is_closed(&self) -> bool {
        self.state == State::Closed && !self.is_dialing
    }

    pub(super) fn is_open(&self) -> bool {
        matches!(self.state, State::Open(_))
    }

    /// False after a pause of this node that was long enough for a copy to take its place.
    pub(super) fn is_responsive(&self, now: Duration) -> bool {
        self.is_open() && self.answered_ping.is_some_and(|at| now < at + PROBE_TIMEOUT)
    }

    pub(super) fn has_identity(&self, identity: Option<u64>) -> bool {
        identity.is_some() && self.process.as_ref().is_some_and(|known| known.identity == identity)
    }

    /// Where another process with this peer's id or identity may be running.
    pub(super) fn possible_rival(&self, peer: &Peer, remote: &Handshake) -> Option<Peer> {
        let known = self.process.as_ref().map_or(&self.peer, |process| &process.peer);
        let is_rival = (known.id == peer.id || self.has_identity(remote.identity))
            && self.process.as_ref().is_none_or(|known| known.incarnation != remote.incarnation)
            && (self.is_open() || known.address != peer.address);
        is_rival.then(|| known.clone())
    }

    /// Closes the stream, and ignores whatever still arrives in it.
    pub(super) fn forget_process(&mut self) {
        self.process = None;
        std::mem::take(&mut self.is_replaced).store(true, Ordering::Relaxed);
        self.close();
    }

    /// Queues a message. Returns false if the queue is full.
    pub(super) fn push(&mut self, content: Content) -> bool {
        self.used.store(true, Ordering::Relaxed);
        self.last_push = Instant::now();
        self.queue.push(content)
    }

    /// How long to wait before the next attempt.
    pub(super) fn retry_delay(&self) -> Duration {
        self.retry_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(Instant::now()))
    }

    /// Begins a stream from this node, unless the peer has opened one meanwhile.
    pub(super) fn begin_handshake(&mut self, me: NodeId) -> Option<StreamId> {
        if self.is_open() {
            self.is_dialing = false;
            return None;
        }
        self.state = State::Handshake;
        self.stream = StreamId::new(self.stream.number + 1, me);
        Some(self.stream)
    }

    /// Opens the stream from this node, unless the peer has opened a newer one meanwhile.
    pub(super) fn end_handshake(&mut self, stream: StreamId, epoch: u64) -> Option<Outgoing> {
        self.is_dialing = false;
        if self.stream != stream {
            return None;
        }
        self.open(epoch);
        Some(self.queue.take())
    }

    /// Accepts a stream from the peer, unless this node knows a newer stream. Also returns whether
    /// messages may be lost, because the stream replaces one that the other node no longer reads.
    pub(super) fn accept(&mut self, stream: StreamId, epoch: u64) -> Option<(Outgoing, bool)> {
        let is_same_epoch = self.epoch == epoch;
        let has_newer = match self.state {
            State::Closed => false,
            State::Handshake => stream.rank() < self.stream.rank(),
            State::Open(_) => is_same_epoch && stream.rank() < self.stream.rank(),
        };
        if has_newer {
            return None;
        }
        let may_have_lost_messages = self.is_open() && !is_same_epoch;
        if may_have_lost_messages {
            std::mem::take(&mut self.is_replaced).store(true, Ordering::Relaxed);
        }
        self.stream = stream;
        self.open(epoch);
        Some((self.queue.take(), may_have_lost_messages))
    }

    fn open(&mut self, epoch: u64) {
        self.state = State::Open(Instant::now());
        self.epoch = epoch;
        // A restarted peer has a new clock.
        self.confirmed_us = 0;
        self.retry_at = None;
        self.dial_error = None;
    }

    /// Records a failed connection attempt. Returns `None` if the peer has opened a stream
    /// meanwhile, otherwise whether the reason is new.
    pub(super) fn fail(&mut self, reason: &str, is_rejected: bool) -> Option<bool> {
        self.yield_to_peer();
        if self.is_open() {
            return None;
        }
        self.failures += 1;
        // The messages were meant for this attempt.
        self.queue.fail();
        if is_rejected {
            self.retry_at = Some(Instant::now() + REJECTED_DELAY);
        }
        let is_new = self.dial_error.as_deref() != Some(reason);
        self.dial_error = Some(reason.to_owned());
        self.is_rejected = is_rejected;
        Some(is_new)
    }

    /// Why the peer has rejected the last connection attempt.
    pub(super) fn rejection(&self) -> Option<&str> {
        self.dial_error.as_deref().filter(|_| self.is_rejected)
    }

    /// Abandons this node's connection attempt, and keeps the messages for the peer's stream.
    pub(super) fn yield_to_peer(&mut self) {
        self.is_dialing = false;
        if !self.is_open() {
            self.state = State::Closed;
            self.retry_at = Some(Instant::now() + self.backoff.next_delay());
        }
    }

    /// Records that a stream has ended. Returns whether it was in use.
    pub(super) fn end(&mut self, stream: StreamId, has_broken: bool) -> bool {
        let State::Open(since) = self.state else { return false };
        if self.stream != stream {
            return false;
        }
        self.broken_streams += u64::from(has_broken);
        // Only a stable connection resets the backoff, so that a peer that closes connections at
        // once is not flooded with attempts.
        if since.elapsed() >= MAX_RETRY_DELAY {
            self.backoff.reset();
        }
        self.retry_at = Some(Instant::now() + self.backoff.next_delay());
        self.close();
        true
    }

    /// Sends [`Stop`] after the queued messages, and closes the stream.
    pub(super) fn stop(&mut self) {
        // The spans must end before the last export.
        self.liveness.unconfirmed.clear();
        if self.is_open() {
            self.push(Content::Stop(Stop {}));
            self.close();
        }
    }

    /// Closes the stream after the queued messages.
    pub(super) fn close(&mut self) {
        if self.is_open() {
            self.state = State::Closed;
            self.signals = None;
            self.queue.renew();
        }
    }

    /// Whether there were messages since the last call.
    pub(super) fn take_used(&self) -> bool {
        self.used.swap(false, Ordering::Relaxed)
    }
}
