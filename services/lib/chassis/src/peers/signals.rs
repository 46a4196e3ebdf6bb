//! Runs the node's [link monitor](protocol::links), and carries its signals.
//!
//! A megabyte takes almost a second at 10 Mbit/s, and everything behind it in the same connection
//! has to wait. So, as in CockroachDB, each link has a second connection for signals. The node that
//! has opened the link opens that one too.

use std::pin::pin;
use std::time::Duration;

use proto::ensemble::peers::v1::frame::Content;
use proto::ensemble::peers::v1::{self as pb, Frame};
use protocol::NodeId;
use protocol::links::{LinkMonitor, Output, Signal};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::delayed::Delayed;
use super::link::PeerLink;
use super::{DialError, HANDSHAKE_TIMEOUT, Incoming, Links, Peer, call};
use crate::base::clock;
use crate::driver::faults::Delivery;

/// The most signals that wait for one connection. Further ones are dropped.
const QUEUE_LIMIT: usize = 64;
const RETRY_DELAY: Duration = Duration::from_millis(500);
const TRANSFER_WAIT_LIMIT: Duration = Duration::from_secs(120);

impl Links {
    /// Whether this node is much farther from a majority than other members are.
    pub fn is_slow(&self) -> bool {
        !self.0.monitor.lock().report().closer.is_empty()
    }

    /// Whether bulk data to or from this node is crossing a slow link.
    pub fn is_transferring(&self) -> bool {
        self.0.chassis.waiting.transfer_wait().is_some()
    }

    /// Waits for a future that needs other nodes, and returns `None` after `limit`. While bulk data
    /// is crossing a slow link, it keeps waiting for up to two more minutes.
    pub async fn timeout<F: Future>(&self, limit: Duration, future: F) -> Option<F::Output> {
        let mut future = pin!(future);
        let deadline = Instant::now() + limit + TRANSFER_WAIT_LIMIT;
        let mut wait = limit;
        loop {
            if let Ok(output) = clock::timeout(wait, &mut future).await {
                return Some(output);
            }
            wait = self.0.chassis.waiting.transfer_wait().filter(|_| Instant::now() < deadline)?;
        }
    }

    /// Calls the monitor with the current time, and does what it asks for. The links must not be
    /// locked.
    pub(super) fn update_monitor(&self, update: impl FnOnce(&mut LinkMonitor, Duration)) {
        let outputs = {
            let mut monitor = self.0.monitor.lock();
            let next_tick = monitor.next_tick();
            update(&mut monitor, self.0.monitor.now());
            if monitor.next_tick() < next_tick {
                self.0.early_tick.notify_one();
            }
            monitor.take_outputs()
        };
        for output in outputs {
            match output {
                Output::Send(to, signal) => self.send_signal(to, Some(signal)),
                Output::Connect(member) => self.connect(member),
                Output::Transferring(_) if self.0.chassis.common.textbook => (),
                Output::Transferring(peer) => self.0.inbox.offer_transferring(peer),
            }
        }
    }

    pub(super) async fn run_monitor(&self) {
        loop {
            let wait = self.0.monitor.lock().next_tick().saturating_sub(self.0.monitor.now());
            let _ = timeout(wait, self.0.early_tick.notified()).await;
            self.update_monitor(LinkMonitor::on_tick);
        }
    }

    /// Sends a signal if there is a connection for it. Without a signal, the frame only confirms.
    pub(super) fn send_signal(&self, to: NodeId, signal: Option<Signal>) {
        if let Some(link) = self.links().get(&to)
            && let Some(signals) = &link.signals
        {
            let frame = Frame { content: signal.map(encode), confirmed_us: link.confirmed_us };
            let _ = signals.try_send(frame);
        }
    }

    /// Keeps the signal stream of a link open, until this future is dropped.
    pub(super) async fn dial_signals(&self, peer: &Peer, margin: Duration) {
        loop {
            if let Err(DialError { reason, .. }) = self.exchange_signals(peer, margin).await {
                tracing::debug!(to = peer.name, reason, "cannot open a signal stream");
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn exchange_signals(&self, peer: &Peer, margin: Duration) -> Result<(), DialError> {
        let channel = self.connect_to(peer, HANDSHAKE_TIMEOUT + margin).await?;
        let handshake = pb::Handshake { is_for_signals: true, ..self.handshake(peer.id, 0) };
        let (sender, outgoing) = self.signal_queue();
        let (_, incoming) = call(channel, peer, &handshake, Box::pin(outgoing), margin).await?;
        self.read_signals(peer.id, sender, incoming).await;
        Ok(())
    }

    /// Accepts the signal stream of an open link, and returns the frames to send in it.
    pub(super) fn accept_signals(
        &self,
        remote: &pb::Handshake,
        incoming: Incoming,
    ) -> Result<Delayed<ReceiverStream<Frame>>, Status> {
        let from = NodeId(remote.node);
        let incarnation = |link: &PeerLink| Some(link.process.as_ref()?.incarnation);
        let linked = self.links().get(&from).filter(|link| link.is_open()).and_then(incarnation);
        if linked != Some(remote.incarnation) {
            return Err(Status::unavailable("open a link before its signal stream"));
        }
        let (sender, outgoing) = self.signal_queue();
        let links = self.clone();
        tokio::spawn(async move { links.read_signals(from, sender, incoming).await });
        Ok(outgoing)
    }

    fn signal_queue(&self) -> (mpsc::Sender<Frame>, Delayed<ReceiverStream<Frame>>) {
        let (sender, receiver) = mpsc::channel(QUEUE_LIMIT);
        (sender, Delayed::signals(ReceiverStream::new(receiver), &self.0.chassis.faults))
    }

    /// The link owns `sender`, so that the stream ends when the link closes.
    async fn read_signals(&self, from: NodeId, sender: mpsc::Sender<Frame>, incoming: Incoming) {
        match self.links().get_mut(&from).filter(|link| link.is_open()) {
            Some(link) => link.signals = Some(sender),
            None => return,
        }
        self.update_monitor(|monitor, now| monitor.ping(now, from));
        let mut frames = Delayed::signals(incoming, &self.0.chassis.faults);
        while let Some(Ok(frame)) = frames.next().await {
            let delivery = self.0.chassis.faults.signal_delivery(from);
            self.deliver(delivery, move |links| links.on_signal(from, frame));
        }
    }

    /// Handles an arrival now, later or never, as the injected faults have decided.
    pub(super) fn deliver(&self, delivery: Delivery, handle: impl FnOnce(&Self) + Send + 'static) {
        match delivery {
            Delivery::Deliver => handle(self),
            Delivery::Delay(delay) => {
                let links = self.clone();
                tokio::spawn(async move {
                    sleep(delay).await;
                    handle(&links);
                });
            }
            Delivery::Drop => (),
        }
    }

    fn on_signal(&self, from: NodeId, frame: Frame) {
        let signal = frame.content.and_then(decode);
        if let Some(link) = self.links().get_mut(&from).filter(|link| link.is_open()) {
            link.confirm(frame.confirmed_us);
            if let Some(Signal::Pong(sent_at)) = signal {
                link.answered_ping = Some(sent_at);
                self.report_reachable(link, self.0.monitor.now().saturating_sub(sent_at));
            }
        }
        if let Some(signal) = signal {
            self.update_monitor(|monitor, now| monitor.on_signal(now, from, signal));
        }
    }
}

pub(super) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

fn encode(signal: Signal) -> Content {
    match signal {
        Signal::Ping { sent_at, majority_round_trip } => Content::Ping(pb::Ping {
            sent_at_us: micros(sent_at),
            majority_round_trip_us: majority_round_trip.map(micros),
        }),
        Signal::Pong(sent_at) => Content::PongUs(micros(sent_at)),
        Signal::Progress(waited) => Content::ProgressUs(micros(waited)),
    }
}

fn decode(content: Content) -> Option<Signal> {
    match content {
        Content::Ping(ping) => Some(Signal::Ping {
            sent_at: Duration::from_micros(ping.sent_at_us),
            majority_round_trip: ping.majority_round_trip_us.map(Duration::from_micros),
        }),
        Content::PongUs(sent_at) => Some(Signal::Pong(Duration::from_micros(sent_at))),
        Content::ProgressUs(waited) => Some(Signal::Progress(Duration::from_micros(waited))),
        Content::Piece(_) | Content::Fingerprints(_) | Content::Stop(_) => None,
    }
}
