//! The state of a simulated node.

use std::time::Duration;

use super::clock::Clock;
use super::disk::Disk;
use super::envelope::Envelope;
use litemap::LiteMap;
use protocol::{NodeId, Protocol};

/// A node across its restarts.
pub(super) struct Member<P: Protocol> {
    /// `None` while the node is down.
    pub(super) incarnation: Option<Incarnation<P>>,
    /// The durable records.
    pub(super) records: Vec<P::Record>,
    /// Incremented when the node starts or crashes, so that an older scheduled start is ignored.
    pub(super) epoch: u64,
}

impl<P: Protocol> Member<P> {
    pub(super) fn new() -> Self {
        Self { incarnation: None, records: Vec::new(), epoch: 0 }
    }
}

/// The state of a node between a start and the next crash.
pub(super) struct Incarnation<P: Protocol> {
    pub(super) protocol: P,
    pub(super) clock: Clock,
    /// Armed timers, each with the serial number that it got when it was last armed, and the
    /// simulation time at which it fires.
    pub(super) timers: LiteMap<P::Timer, (u64, Duration)>,
    pub(super) disk: Disk<P>,
    /// Arrivals since the node was paused. `None` if it is not paused.
    pub(super) waiting: Option<Vec<Arrival<P>>>,
    /// The simulation time of the last pause's start.
    pub(super) paused_at: Duration,
    /// The simulation time of the last step, or of the end of the last reported pause.
    pub(super) last_step: Duration,
    pub(super) scheduled_crash: Option<CrashPoint>,
}

impl<P: Protocol> Incarnation<P> {
    pub(super) fn new(protocol: P, clock: Clock) -> Self {
        Self {
            protocol,
            clock,
            timers: LiteMap::new(),
            disk: Disk::idle(),
            waiting: None,
            paused_at: Duration::ZERO,
            last_step: Duration::ZERO,
            scheduled_crash: None,
        }
    }

    /// Whether a timer is still armed with this serial number.
    pub(super) fn is_armed(&self, timer: P::Timer, serial: u64) -> bool {
        self.timers.get(&timer).is_some_and(|(armed, _)| *armed == serial)
    }
}

/// An event for a running node.
pub(super) enum Arrival<P: Protocol> {
    /// A timer, with the serial number that it got when it was armed.
    Timer(P::Timer, u64),
    /// A message from a peer.
    Message(Envelope<P::Message>),
    /// A request from a local caller.
    Request(P::Request),
    /// A hint that a peer is unreachable.
    Unreachable(NodeId),
    /// A hint that bulk data to or from a peer is making progress.
    Transferring(NodeId),
    /// The end of the sync with this serial number.
    Synced(u64),
}

/// When a scheduled crash happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashPoint {
    /// In the next step, after this many effects.
    After(usize),
    /// In the next step, after a random number of effects.
    Any,
    /// In the next step that persists a record, after a random number of effects.
    Persisting,
    /// At the end of the next sync, after a random number of the released effects.
    Synced,
}
