//! Keeps a long message on a slow link from looking like a failure.
//!
//! A megabyte takes almost a second at 10 Mbit/s, and heartbeats and responses wait behind it. Each
//! node would conclude that the other is dead, and the megabyte would be sent again. So the
//! receiver tells the protocols on both nodes that the message is making progress. The margin
//! from `delay.rs` covers the gaps between two such reports.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use prost::bytes::Bytes;
use proto::ensemble::peers::v1::Timing;
use protocol::{NodeId, TRANSFER_HINT_INTERVAL};
use tokio::time::{Instant, sleep_until};
use tokio_stream::Stream;
use tonic::Status;

use super::codec::Frame;
use super::link::PeerLink;
use super::ping::Ping;
use super::{Links, codec};
use crate::base::clock;
use crate::driver::link_margin::LinkMargin;

/// Announces a long message, or reports progress to its sender. A node of an earlier version reads
/// it as an empty list of fingerprints.
pub(super) const PROGRESS: Bytes = Bytes::from_static(&[codec::FINGERPRINTS]);
/// Timers are not more precise than this, so shorter delays are added up.
const MIN_DELAY: Duration = Duration::from_millis(2);
const TRANSFER_WAIT_LIMIT: Duration = Duration::from_secs(120);
/// How many peers are warned of a burst. The others learn of it from their next message.
const WARNINGS_LIMIT: usize = 16;

type AllLinks = BTreeMap<NodeId, PeerLink>;

impl Links {
    /// Whether a long message to or from this node is crossing a slow link.
    pub fn is_transferring(&self) -> bool {
        self.0.margin.as_ref().and_then(LinkMargin::transfer_wait).is_some()
    }

    /// Waits for a future that needs other nodes, and returns `None` after `limit`. While a long
    /// message is crossing a slow link, it keeps waiting for up to two more minutes.
    pub async fn timeout<F: Future>(&self, limit: Duration, future: F) -> Option<F::Output> {
        let mut future = pin!(future);
        let deadline = Instant::now() + limit + TRANSFER_WAIT_LIMIT;
        let mut wait = limit;
        loop {
            if let Ok(output) = clock::timeout(wait, &mut future).await {
                return Some(output);
            }
            wait = self.0.margin.as_ref()?.transfer_wait().filter(|_| Instant::now() < deadline)?;
        }
    }

    /// Queues a message with its timing. Returns false if the link is unknown or its queue is full.
    pub(super) fn push_timed(&self, links: &mut AllLinks, to: NodeId, frame: Frame) -> bool {
        let Some(link) = links.get_mut(&to) else { return false };
        // The wait for a connection would look like a long round trip.
        let Some(margin) = self.0.margin.as_ref().filter(|_| link.is_open()) else {
            return link.push(frame);
        };
        let now = self.0.started.elapsed();
        let before = link.delay.estimate(now);
        link.delay.on_send(now, frame.message.len() as u32);
        let may_fill_link = before < link.delay.estimate(now);
        let longest = update_margin(margin, links, now);
        let push = |link: &mut PeerLink, at, frame| {
            link.push(Frame { timing: Some(link.delay.timing(at, longest)), ..frame })
        };
        if may_fill_link {
            // Warn the peers while the link is still free. The earlier timestamp keeps an echo of
            // the warning from confirming the message.
            let earlier = now.saturating_sub(Duration::from_micros(1));
            for (index, link) in links.values_mut().filter(|link| link.is_open()).enumerate() {
                let is_chosen = index < WARNINGS_LIMIT || link.peer.id == to;
                if is_chosen && !self.0.faults.is_partitioned_from(link.peer.id) {
                    push(link, earlier, codec::plain_frame(PROGRESS));
                }
            }
        }
        links.get_mut(&to).is_some_and(|link| push(link, now, frame))
    }

    fn on_timing(&self, from: NodeId, timing: Option<Timing>) {
        let Some((margin, timing)) = self.0.margin.as_ref().zip(timing) else { return };
        let mut links = self.links();
        let now = self.0.started.elapsed();
        if let Some(link) = links.get_mut(&from) {
            link.delay.on_receive(now, timing);
        }
        update_margin(margin, &links, now);
    }

    /// Handles the progress of a long message to or from a peer.
    pub(super) async fn on_progress(&self, peer: NodeId) {
        if self.0.faults.is_partitioned_from(peer) {
            return;
        }
        if let Some(link) = self.links().get_mut(&peer) {
            link.delay.heard_at = self.0.started.elapsed();
            // Pings wait behind the message too.
            link.liveness.missed_pings = 0;
            self.0.margin.iter().for_each(LinkMargin::record_progress);
        }
        self.0.inbox.put_transferring(peer).await;
    }
}

/// Sets the margin for the longest known delay, and returns the longest of this node's own links.
/// A node passes on only the latter, or the nodes would report an old delay to each other forever.
fn update_margin(margin: &LinkMargin, links: &AllLinks, now: Duration) -> Duration {
    let delays = links.values().filter(|link| link.is_open()).map(|link| &link.delay);
    let own = delays.clone().map(|delay| delay.estimate(now)).max().unwrap_or_default();
    margin.set_delay(delays.map(|delay| delay.reported(now)).fold(own, Duration::max));
    own
}

/// Reads the messages of one stream.
pub(super) struct Reader<'a, S> {
    links: &'a Links,
    from: NodeId,
    messages: S,
    next_report: Instant,
    /// When the messages so far would have arrived under an injected limit on the bandwidth.
    arrival: Instant,
}

impl<'a, S: Stream<Item = Result<Frame, Status>> + Unpin> Reader<'a, S> {
    pub(super) fn new(links: &'a Links, from: NodeId, messages: S) -> Self {
        let now = Instant::now();
        Self { links, from, messages, next_report: now, arrival: now }
    }

    /// Returns the next message, or `None` at the end of the stream.
    pub(super) async fn next(&mut self) -> Option<Result<Frame, Status>> {
        loop {
            match self.next_frame().await {
                Poll::Pending => self.report_progress().await,
                Poll::Ready(Some(Ok(frame))) => {
                    if let Some(ping) = Ping::decode(&frame.message) {
                        self.links.receive_ping(self.from, ping);
                        continue;
                    }
                    self.apply_bandwidth_limit(frame.message.len()).await;
                    self.links.on_timing(self.from, frame.timing);
                    return Some(Ok(frame));
                }
                Poll::Ready(end) => return end,
            }
        }
    }

    /// Returns `Pending` if only a part of a message has arrived. gRPC yields whole messages, but
    /// it wakes its reader for each frame of HTTP/2.
    async fn next_frame(&mut self) -> Poll<Option<S::Item>> {
        let mut has_waited = false;
        poll_fn(|context| {
            let message = Pin::new(&mut self.messages).poll_next(context);
            if message.is_ready() || has_waited {
                return Poll::Ready(message);
            }
            has_waited = true;
            Poll::Pending
        })
        .await
    }

    async fn report_progress(&mut self) {
        let now = Instant::now();
        if now < self.next_report || self.links.0.faults.is_partitioned_from(self.from) {
            return;
        }
        self.next_report = now + TRANSFER_HINT_INTERVAL;
        // A protocol that does not read its inbox, because its disk is stalled for example, must
        // not look alive to the sender.
        if self.links.0.inbox.is_empty() && self.links.is_linked(self.from) {
            self.links.push_timed(&mut self.links.links(), self.from, codec::plain_frame(PROGRESS));
        }
        self.links.on_progress(self.from).await;
    }

    /// Waits for as long as this many bytes take under an injected limit. The flow control of
    /// HTTP/2 holds the sender back meanwhile.
    async fn apply_bandwidth_limit(&mut self, bytes: usize) {
        let faults = &self.links.0.faults;
        let Some(duration) = faults.transfer_time(bytes) else { return };
        self.arrival = self.arrival.max(Instant::now()) + duration;
        while Instant::now() + MIN_DELAY < self.arrival && faults.has_bandwidth_limit() {
            if TRANSFER_HINT_INTERVAL < duration {
                self.report_progress().await;
            }
            sleep_until(self.arrival.min(Instant::now() + TRANSFER_HINT_INTERVAL)).await;
        }
        if !faults.has_bandwidth_limit() {
            self.arrival = Instant::now();
        }
    }
}
