//! Reads the data stream of a link: reassembles its messages, and delivers them to the protocol.

use std::sync::atomic::Ordering;
use std::time::Duration;

use prost::bytes::Bytes;
use proto::ensemble::peers::v1::Piece;
use proto::ensemble::peers::v1::frame::Content;
use protocol::NodeId;
use tokio_stream::StreamExt as _;
use tonic::Status;
use tracing::{debug, warn};

use super::delayed::Delayed;
use super::link::{PeerLink, StreamId};
use super::{Incoming, Links, MESSAGE_LIMIT};
use crate::client::channel::reason;
use crate::driver::faults::Delivery;
use crate::driver::traces::Cause;
use crate::telemetry::reachability::LOST_PERIOD;

impl Links {
    /// Delivers messages until the link closes or breaks.
    pub(super) async fn read(&self, from: NodeId, stream: StreamId, frames: Incoming) {
        let _open = self.0.streams.subscribe();
        let link =
            |link: &PeerLink| (link.peer.name.clone(), link.used.clone(), link.is_replaced.clone());
        let Some((name, used, is_replaced)) = self.links().get(&from).map(link) else { return };
        debug!(peer = name, "linked");
        let traffic = self.0.chassis.traffic.to(&name);
        let mut frames = Delayed::data(frames, &self.0.chassis.faults);
        frames.size = |frame| frame.as_ref().map_or(0, prost::Message::encoded_len);
        let mut earlier_pieces = Vec::new();
        let mut is_peer_stopping = false;
        let result = loop {
            let content = match frames.next().await {
                Some(Ok(frame)) if !is_replaced.load(Ordering::Relaxed) => frame.content,
                Some(Err(status)) => break Err(status),
                Some(Ok(_)) | None => break Ok(()),
            };
            used.store(true, Ordering::Relaxed);
            match content {
                Some(Content::Piece(piece)) => {
                    if MESSAGE_LIMIT < earlier_pieces.len() + piece.data.len() {
                        break Err(Status::out_of_range(
                            "the peer sent a message that is too long",
                        ));
                    }
                    let Some(message) = self.receive(from, &piece, &mut earlier_pieces) else {
                        continue;
                    };
                    traffic.count_received(message.len());
                    let causes = Cause::received(&piece.traces);
                    match self.0.inbox.put_message(from, &message, causes).await {
                        Ok(true) => (),
                        Ok(false) => break Ok(()),
                        // The other node may run a newer version.
                        Err(error) => debug!(from = name, %error, "ignored an unknown message"),
                    }
                }
                Some(Content::Fingerprints(new)) => self.merge_fingerprints(from, &new.hashes),
                Some(Content::Stop(_)) => is_peer_stopping = true,
                Some(Content::Ping(_) | Content::PongUs(_) | Content::ProgressUs(_)) | None => (),
            }
        };
        let is_current = self.end_stream(from, stream, result.is_err());
        match &result {
            Ok(()) => debug!(peer = name, stops = is_peer_stopping, "link closed"),
            Err(status) if is_current && !is_peer_stopping => {
                warn!(peer = name, reason = reason(status), "link broken");
                if let Some(link) = self.links().get_mut(&from).filter(|link| !link.is_open()) {
                    self.report_unreachable(link, "its link broke", LOST_PERIOD);
                }
            }
            Err(_) => (),
        }
        if is_current && (is_peer_stopping || result.is_err()) {
            self.0.inbox.put_unreachable(from).await;
        }
    }

    /// Returns the whole message, if this is its last piece.
    fn receive(&self, from: NodeId, piece: &Piece, earlier_pieces: &mut Vec<u8>) -> Option<Bytes> {
        // The driver will drop the message, so it must not count as a sign of life.
        if !self.0.chassis.faults.is_partitioned_from(from) {
            let sent_at = Duration::from_micros(piece.sent_at_us);
            self.update_monitor(|monitor, now| monitor.on_piece(now, from, sent_at));
        }
        if piece.wants_confirmation {
            let sent_at_us = piece.sent_at_us;
            // The driver applies an injected delay, and the sender's span must last as long.
            let delivery = match self.0.chassis.faults.signal_delivery(from) {
                Delivery::Drop => Delivery::Deliver,
                delivery @ (Delivery::Deliver | Delivery::Delay(_)) => delivery,
            };
            self.deliver(delivery, move |links| {
                links.links().entry(from).and_modify(|link| link.confirmed_us = sent_at_us);
                links.send_signal(from, None);
            });
        }
        if earlier_pieces.is_empty() && !piece.is_continued {
            return Some(piece.data.clone());
        }
        earlier_pieces.extend_from_slice(&piece.data);
        (!piece.is_continued).then(|| std::mem::take(earlier_pieces).into())
    }

    /// Returns whether the stream was in use.
    fn end_stream(&self, from: NodeId, stream: StreamId, has_broken: bool) -> bool {
        let mut links = self.links();
        let is_current = links.get_mut(&from).is_some_and(|link| link.end(stream, has_broken));
        if !links.get(&from).is_some_and(PeerLink::is_open) {
            self.0.monitor.lock().close(from);
        }
        is_current
    }
}
