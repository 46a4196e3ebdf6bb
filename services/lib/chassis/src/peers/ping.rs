//! Finds out which peers this node can reach, for metrics and traces.
//!
//! A paused or partitioned peer breaks no link, and a one-way message to it looks as if it had been
//! delivered. So each open link carries a ping every second, and another one behind each traced
//! message. A link keeps its order, so the echo acknowledges the messages before the ping.
//!
//! Pings only observe. They never open a link, and the protocol doesn't learn of them.

use std::collections::VecDeque;
use std::sync::Weak;
use std::time::Duration;

use prost::bytes::Bytes;
use protocol::NodeId;
use tokio::time::{Instant, sleep};

use super::link::PeerLink;
use super::{Links, Shared, codec};
use crate::client::health;
use crate::driver::faults::Delivery;
use crate::driver::traces::{Destination, Destinations, HopSpans};
use crate::telemetry::reachability::{LOST_PERIOD, NAME_LIMIT};
use crate::telemetry::{PeerStatus, Span};

const INTERVAL: Duration = Duration::from_secs(1);
/// A node with more links than this pings each of them less often.
const PINGS_PER_INTERVAL: usize = 16;
/// A peer is unreachable after this many pings without an echo, plus one for each second of the
/// link margin. Counting pings rather than time keeps a paused node from blaming its peers.
const MISSED_LIMIT: u64 = 3;
/// How long a failed connection attempt is reported. The peer may simply have left the system.
const FAILED_DIAL_PERIOD: Duration = Duration::from_secs(10);
/// The most spans that wait for an echo on one link. Further ones end at once.
const UNACKNOWLEDGED_LIMIT: usize = 256;

/// A ping or its echo. A node of an earlier version reads it as an empty list of fingerprints.
#[derive(Clone, Copy)]
pub(super) struct Ping {
    is_echo: bool,
    /// The time since the sender's links were created.
    sent_at: Duration,
}

impl Ping {
    fn encode(self) -> Bytes {
        let time = (self.sent_at.as_micros() as u64).to_be_bytes();
        [&[codec::FINGERPRINTS, u8::from(self.is_echo)], &time[2..]].concat().into()
    }

    pub(super) fn decode(message: &[u8]) -> Option<Self> {
        let [codec::FINGERPRINTS, kind, time @ ..] = <[u8; 8]>::try_from(message).ok()? else {
            return None;
        };
        let micros = time.into_iter().fold(0, |high, byte| high << 8 | u64::from(byte));
        Some(Self { is_echo: kind != 0, sent_at: Duration::from_micros(micros) })
    }
}

/// Whether one peer responds.
#[derive(Debug, Default)]
pub(super) struct Liveness {
    /// The peer's `service.instance.id`. It is empty until the peer has sent one.
    instance: String,
    /// `None` while the peer is not reported.
    status: Option<PeerStatus>,
    /// Why the peer is unreachable, if it is.
    pub(super) failure: Option<String>,
    /// The failure is reported until then, even without a link.
    report_until: Option<Instant>,
    pub(super) missed_pings: u64,
    /// The spans of one-way messages, each with the microsecond in which it was sent.
    pub(super) unacknowledged: VecDeque<(u128, Span)>,
}

impl PeerLink {
    pub(super) fn destination(&self) -> Destination {
        let Liveness { instance, failure, .. } = &self.liveness;
        let address = self.peer.address.clone();
        let instance = if instance.is_empty() { &address } else { instance }.clone();
        Destination { name: self.peer.name.clone(), address, instance, failure: failure.clone() }
    }

    fn fail_unacknowledged(&mut self, reason: &str) {
        let explanation = format!("{} is unreachable: {reason}", self.destination().instance);
        for (_, span) in self.liveness.unacknowledged.drain(..) {
            span.fail_as("UNAVAILABLE", &explanation);
        }
    }

    fn answers_pings(&self) -> bool {
        self.is_open() && !self.liveness.instance.is_empty()
    }
}

impl Links {
    fn ping(&self, link: &PeerLink) {
        if link.answers_pings() {
            link.push_ping(Ping { is_echo: false, sent_at: self.0.started.elapsed() }.encode());
        }
    }

    /// Starts to ping a peer that has introduced itself as `instance`.
    pub(super) fn start_pinging(&self, link: &mut PeerLink, instance: &str) {
        link.liveness = Liveness {
            instance: instance[..instance.floor_char_boundary(NAME_LIMIT)].to_owned(),
            unacknowledged: std::mem::take(&mut link.liveness.unacknowledged),
            ..Liveness::default()
        };
        self.ping(link);
    }

    /// Keeps the spans of a one-way message open until the peer has acknowledged it.
    pub(super) fn await_acknowledgment(&self, link: &mut PeerLink, spans: &HopSpans) {
        let waiting = &mut link.liveness.unacknowledged;
        let before = waiting.len();
        for span in spans.one_way().take(UNACKNOWLEDGED_LIMIT - before) {
            waiting.push_back((self.0.started.elapsed().as_micros(), span));
        }
        if before < waiting.len() {
            self.ping(link);
        }
    }

    /// Handles a ping or an echo, after the injected faults have had their effect.
    pub(super) fn receive_ping(&self, from: NodeId, ping: Ping) {
        match self.0.faults.ping_delivery(from) {
            Delivery::Deliver => self.on_ping(from, ping),
            Delivery::Delay(delay) => {
                let links = self.clone();
                tokio::spawn(async move {
                    sleep(delay).await;
                    links.on_ping(from, ping);
                });
            }
            Delivery::Drop => (),
        }
    }

    fn on_ping(&self, from: NodeId, ping: Ping) {
        let mut links = self.links();
        let Some(link) = links.get_mut(&from).filter(|link| link.is_open()) else { return };
        if !ping.is_echo {
            return link.push_ping(Ping { is_echo: true, ..ping }.encode());
        }
        self.status(link).record_round_trip(self.0.started.elapsed().saturating_sub(ping.sent_at));
        link.liveness.failure = None;
        link.liveness.report_until = None;
        link.liveness.missed_pings = 0;
        link.liveness.unacknowledged.retain(|(sent_at, _)| ping.sent_at.as_micros() < *sent_at);
    }

    fn status(&self, link: &mut PeerLink) -> PeerStatus {
        let register = || self.0.reachability.peer(&link.destination().instance);
        let status = link.liveness.status.clone().unwrap_or_else(register);
        link.liveness.status.insert(status).clone()
    }

    /// Reports a peer as unreachable until it responds, or for `period` if it has no link.
    pub(super) fn report_unreachable(&self, link: &mut PeerLink, reason: &str, period: Duration) {
        self.status(link).set_reachable(false);
        link.liveness.failure = Some(reason.to_owned());
        link.liveness.report_until = link.liveness.report_until.max(Some(Instant::now() + period));
        link.fail_unacknowledged(reason);
    }

    pub(super) fn report_failed_dial(&self, link: &mut PeerLink, reason: &str) {
        let is_lost = link.liveness.report_until.is_some();
        if self.0.hooks.calls_former_members() && !is_lost {
            link.liveness.status = None;
            link.fail_unacknowledged(reason);
        } else {
            self.report_unreachable(link, reason, FAILED_DIAL_PERIOD);
        }
    }

    pub(super) async fn ping_periodically(&self) {
        loop {
            let reported = self.links().values().flat_map(|link| &link.liveness.status).count();
            sleep(INTERVAL * (1 + reported / PINGS_PER_INTERVAL) as u32).await;
            self.links().values_mut().for_each(|link| self.check(link));
        }
    }

    fn check(&self, link: &mut PeerLink) {
        if link.answers_pings() {
            let margin = self.0.margin.as_ref().map_or(0, |margin| margin.current().as_secs());
            if MISSED_LIMIT + margin <= link.liveness.missed_pings {
                self.report_unreachable(link, "it does not answer pings", LOST_PERIOD);
            }
            link.liveness.missed_pings += 1;
            self.ping(link);
        } else if link.is_dialing {
            // The result of the attempt will decide.
        } else if link.liveness.report_until.is_none_or(|until| until <= Instant::now()) {
            let instance = std::mem::take(&mut link.liveness.instance);
            link.liveness = Liveness { instance, ..Liveness::default() };
        } else if link.rejection().is_none() {
            tokio::spawn(self.clone().check_for_return(link.peer.id, link.peer.address.clone()));
        }
    }

    /// Stops reporting a lost peer once it is back, since the protocol may never contact it again.
    async fn check_for_return(self, peer: NodeId, address: String) {
        if health::report_through(&self.0.connector, &address, "", INTERVAL).await.is_ok()
            && let Some(link) = self.links().get_mut(&peer)
        {
            link.liveness.report_until = None;
        }
    }
}

impl Destinations for Weak<Shared> {
    fn find(&self, node: NodeId) -> Option<Destination> {
        Links(self.upgrade()?).links().get(&node).map(PeerLink::destination)
    }

    fn unreachable(&self) -> Vec<NodeId> {
        let Some(links) = self.upgrade().map(Links) else { return Vec::new() };
        let links = links.links();
        let failed = links.values().filter(|link| link.liveness.failure.is_some());
        failed.map(|link| link.peer.id).collect()
    }
}
