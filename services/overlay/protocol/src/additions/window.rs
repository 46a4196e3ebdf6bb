//! Decides how many bytes of pieces may be in flight on a link. With too few, a long link stays
//! idle while the sender waits for acknowledgments. With too many, they queue up in front of a slow
//! link, and hold up small messages just as the whole payload would.
//!
//! Like LEDBAT (RFC 6817), the window aims for a short queue. A piece has waited in that queue for
//! as long as its acknowledgment took beyond the link's round trip, which the host measures.

use std::collections::VecDeque;
use std::time::Duration;

use protocol::RequestId;

/// The size of the smallest piece, in bytes. A payload up to this size is not split.
pub(super) const MIN_PIECE: usize = 4 << 10;
/// The window's initial and smallest size, in bytes. This takes 13 ms at 10 Mbit/s.
const MIN_SIZE: usize = 16 << 10;
const MAX_SIZE: usize = 32 << 20;
/// With this many pieces in a window, the link keeps working while acknowledgments return.
const PIECES_PER_WINDOW: usize = 8;
/// How long pieces should wait in the link's queue.
const TARGET_DELAY: Duration = Duration::from_millis(100);
/// The window shrinks only after every piece has missed the target for this long. A queue delays
/// all of them, whereas Wi-Fi or a busy processor delays only some, whatever the window's size.
const CONGESTION_TIMEOUT: Duration = Duration::from_secs(1);
/// After this long without an acknowledgment, the link may have changed (RFC 5681, section 4.1).
const IDLE_TIME: Duration = Duration::from_secs(1);

/// Identifies a piece by its request and its offset.
type PieceId = (RequestId, usize);

#[derive(Debug, Default)]
pub(super) struct Window {
    /// How many bytes may be in flight.
    size: usize,
    in_flight: VecDeque<InFlight>,
    bytes_in_flight: usize,
    /// The shortest round trip that the host has reported since the window restarted. Later reports
    /// may include the time that these very pieces make pings wait in a router.
    base_round_trip: Duration,
    /// When a piece last met the target.
    last_on_target: Duration,
    /// When the last acknowledgment arrived, or the window restarted.
    last_progress: Option<Duration>,
}

#[derive(Debug)]
struct InFlight {
    id: PieceId,
    bytes: usize,
    sent: Duration,
    /// The bytes that were in flight when this piece was sent, including its own.
    backlog: usize,
}

impl Window {
    /// Starts over with a small window. This also frees a window whose pieces were all lost.
    pub(super) fn restart_if_idle(&mut self, now: Duration) {
        if self.last_progress.is_none_or(|last| IDLE_TIME < now - last) {
            *self = Self {
                size: MIN_SIZE,
                base_round_trip: Duration::MAX,
                last_progress: Some(now),
                ..Self::default()
            };
        }
    }

    /// Returns `None` while the window is full.
    pub(super) fn next_piece_size(&self) -> Option<usize> {
        (self.bytes_in_flight < self.size).then(|| (self.size / PIECES_PER_WINDOW).max(MIN_PIECE))
    }

    /// The queue overshoots the target at times, so this allows for twice as much.
    pub(super) fn longest_wait(&self) -> Duration {
        if self.in_flight.is_empty() { Duration::ZERO } else { 2 * TARGET_DELAY }
    }

    pub(super) fn on_sent(&mut self, id: PieceId, bytes: usize, now: Duration) {
        self.bytes_in_flight += bytes;
        self.in_flight.push_back(InFlight { id, bytes, sent: now, backlog: self.bytes_in_flight });
    }

    /// Makes room for more pieces. Any piece that was sent earlier has arrived too, or is lost.
    pub(super) fn on_acknowledged(
        &mut self,
        id: PieceId,
        now: Duration,
        reported: Option<Duration>,
    ) {
        let Some(index) = self.in_flight.iter().position(|piece| piece.id == id) else { return };
        let InFlight { sent, backlog, .. } = self.in_flight[index];
        let bytes: usize = self.in_flight.drain(..=index).map(|piece| piece.bytes).sum();
        self.bytes_in_flight -= bytes;
        self.last_progress = Some(now);

        let round_trip = (now - sent).max(Duration::from_micros(1));
        self.base_round_trip = self.base_round_trip.min(reported.unwrap_or(round_trip));
        let target = self.base_round_trip + TARGET_DELAY;
        // The link has delivered the backlog in one round trip. This much would meet the target.
        let ideal = (backlog as f64 * target.div_duration_f64(round_trip)) as usize;
        // One measurement can mislead, so the window moves by no more than what was acknowledged.
        if round_trip <= target {
            self.last_on_target = now;
            self.size = ideal.clamp(self.size, self.size + bytes).min(MAX_SIZE);
        } else if CONGESTION_TIMEOUT < now - self.last_on_target {
            self.size = ideal.clamp(self.size.saturating_sub(bytes), self.size).max(MIN_SIZE);
        }
    }
}
