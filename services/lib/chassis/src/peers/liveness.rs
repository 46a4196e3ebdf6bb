//! Finds out which peers this node can reach, for metrics and traces.
//!
//! A paused or partitioned peer breaks no link, and a one-way message to it looks as if it had been
//! delivered. So a peer counts as unreachable when it misses the link monitor's pings, and the span
//! of a traced one-way message stays open until the peer has confirmed it.

use std::collections::VecDeque;
use std::sync::Weak;
use std::time::Duration;

use protocol::NodeId;
use tokio::time::{Instant, sleep};

use super::link::PeerLink;
use super::{Links, Shared};
use crate::client::health;
use crate::driver::traces::{Destination, Destinations, HopSpans};
use crate::telemetry::reachability::{LOST_PERIOD, NAME_LIMIT};
use crate::telemetry::{PeerStatus, Span};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A peer is unreachable after this many pings without a pong, which usually takes three seconds.
const MISSED_LIMIT: u32 = 7;
/// How long a failed connection attempt is reported. The peer may simply have left the system.
const FAILED_DIAL_PERIOD: Duration = Duration::from_secs(10);
/// The most spans that wait for a confirmation on one link. Further ones end at once.
const UNCONFIRMED_LIMIT: usize = 256;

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
    /// The spans of one-way messages, each with the microsecond in which it was sent.
    pub(super) unconfirmed: VecDeque<(u64, Span)>,
}

impl PeerLink {
    pub(super) fn destination(&self) -> Destination {
        let Liveness { instance, failure, .. } = &self.liveness;
        let address = self.peer.address.clone();
        let instance = if instance.is_empty() { &address } else { instance }.clone();
        Destination { name: self.peer.name.clone(), address, instance, failure: failure.clone() }
    }

    fn fail_unconfirmed(&mut self, reason: &str) {
        let explanation = format!("{} is unreachable: {reason}", self.destination().instance);
        for (_, span) in self.liveness.unconfirmed.drain(..) {
            span.fail_as("UNAVAILABLE", &explanation);
        }
    }

    /// Keeps the spans of a one-way message open until the peer has confirmed it. Returns whether
    /// there are any.
    pub(super) fn await_confirmation(&mut self, sent_at_us: u64, spans: &HopSpans) -> bool {
        let waiting = &mut self.liveness.unconfirmed;
        let before = waiting.len();
        waiting.extend(
            spans.one_way().take(UNCONFIRMED_LIMIT - before).map(|span| (sent_at_us, span)),
        );
        before < waiting.len()
    }

    /// Ends the spans of the messages up to this one.
    pub(super) fn confirm(&mut self, sent_at_us: u64) {
        self.liveness.unconfirmed.retain(|(waiting, _)| sent_at_us < *waiting);
    }

    /// Forgets the status of an earlier stream, now that the peer has introduced itself.
    pub(super) fn set_instance(&mut self, instance: &str) {
        self.liveness = Liveness {
            instance: instance[..instance.floor_char_boundary(NAME_LIMIT)].to_owned(),
            unconfirmed: std::mem::take(&mut self.liveness.unconfirmed),
            ..Liveness::default()
        };
    }
}

impl Links {
    pub(super) fn report_reachable(&self, link: &mut PeerLink, round_trip: Duration) {
        self.status(link).record_round_trip(round_trip);
        link.liveness.failure = None;
        link.liveness.report_until = None;
    }

    fn status(&self, link: &mut PeerLink) -> PeerStatus {
        let register =
            || self.0.chassis.telemetry.reachability().peer(&link.destination().instance);
        let status = link.liveness.status.clone().unwrap_or_else(register);
        link.liveness.status.insert(status).clone()
    }

    /// Reports a peer as unreachable until it responds, or for `period` if it has no link.
    pub(super) fn report_unreachable(&self, link: &mut PeerLink, reason: &str, period: Duration) {
        self.status(link).set_reachable(false);
        link.liveness.failure = Some(reason.to_owned());
        link.liveness.report_until = link.liveness.report_until.max(Some(Instant::now() + period));
        link.fail_unconfirmed(reason);
    }

    pub(super) fn report_failed_dial(&self, link: &mut PeerLink, reason: &str) {
        let is_lost = link.liveness.report_until.is_some();
        if self.0.hooks.calls_former_members() && !is_lost {
            link.liveness.status = None;
            link.fail_unconfirmed(reason);
        } else {
            self.report_unreachable(link, reason, FAILED_DIAL_PERIOD);
        }
    }

    pub(super) async fn check_periodically(&self) {
        loop {
            sleep(CHECK_INTERVAL).await;
            self.links().values_mut().for_each(|link| self.check(link));
        }
    }

    fn check(&self, link: &mut PeerLink) {
        if link.is_open() {
            if MISSED_LIMIT <= self.0.monitor.lock().missed_pings(link.peer.id) {
                self.report_unreachable(link, "it does not answer pings", LOST_PERIOD);
            }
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
        if health::report_through(&self.0.chassis.connector, &address, "", CHECK_INTERVAL)
            .await
            .is_ok()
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
