//! Distinguishes a silent server from a large message on a slow link.
//!
//! Ten megabytes take eight seconds at 10 Mbit/s. A client that limited the wait for a whole
//! message would give up on a healthy server, and start the same transfer again, forever. Clients
//! therefore limit only the time in which nothing is transferred.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use http_body_util::BodyExt as _;
use tonic::body::Body;

use crate::base::clock::{Stopwatch, sleep};

/// The kernel's buffers hide the progress of a request, so its transfer is assumed to take this
/// long per byte. That is 1 Mbit/s, which allows for a link that several clients share.
const TIME_PER_BYTE: Duration = Duration::from_micros(8);
/// Smaller messages take no time worth counting, in bytes.
const LARGE_BYTES: usize = 64 << 10;

/// The progress of the calls on a [`Channel`](super::Channel). Clones share it.
#[derive(Clone, Debug)]
pub struct Progress(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    stopwatch: Stopwatch,
    /// When the last transfer ended, or is assumed to end.
    busy_until: Duration,
    /// No request's transfer is assumed to end later than this.
    request_limit: Duration,
    bytes: usize,
}

impl Progress {
    pub(super) fn start(request_limit: Duration) -> Self {
        let stopwatch = Stopwatch::start();
        let state = State { stopwatch, busy_until: Duration::ZERO, request_limit, bytes: 0 };
        Self(Arc::new(Mutex::new(state)))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("not poisoned")
    }

    /// Returns for how long no part of a response has arrived, not counting the time that a large
    /// request may have needed.
    pub fn silence(&self) -> Duration {
        let state = self.state();
        state.stopwatch.elapsed().saturating_sub(state.busy_until)
    }

    /// Waits until the silence has lasted for `limit`.
    pub(crate) async fn silent_for(&self, limit: Duration) {
        while self.silence() < limit {
            sleep(limit.saturating_sub(self.silence())).await;
        }
    }

    /// Excuses the silence for this long, because the server is transferring a large message.
    pub(crate) fn extend(&self, wait: Duration) {
        let mut state = self.state();
        state.busy_until = state.busy_until.max(state.stopwatch.elapsed().saturating_add(wait));
        state.bytes = state.bytes.max(LARGE_BYTES);
    }

    /// Whether enough was transferred for a slow link to matter.
    pub(crate) fn is_large(&self) -> bool {
        LARGE_BYTES <= self.state().bytes
    }

    pub(super) fn track_request(self, body: Body) -> Body {
        self.track(body, |bytes| (LARGE_BYTES <= bytes).then(|| TIME_PER_BYTE * bytes as u32))
    }

    pub(super) fn track_response(self, body: Body) -> Body {
        self.track(body, |_| Some(Duration::ZERO))
    }

    /// `busy_for` returns how long a frame of this size keeps the link busy, if it counts at all.
    fn track(self, body: Body, busy_for: fn(usize) -> Option<Duration>) -> Body {
        Body::new(body.map_frame(move |frame| {
            if let Some(data) = frame.data_ref()
                && let Some(duration) = busy_for(data.len())
            {
                let mut state = self.state();
                state.bytes = state.bytes.saturating_add(data.len());
                let now = state.stopwatch.elapsed();
                let end = (now + duration).min(state.request_limit).max(now);
                state.busy_until = state.busy_until.max(end);
            }
            frame
        }))
    }
}
