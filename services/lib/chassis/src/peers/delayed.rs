//! Applies an injected slow link or bandwidth limit to the frames of a stream.
//!
//! These faults act below the link monitor and keep the frames in order, so a node can't tell them
//! from a real link. A process delays both what it sends and what it receives, so one injection
//! slows both directions.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};
use tokio_stream::Stream;

use crate::driver::faults::InjectedFaults;

/// The most frames that are held back. Flow control then stops the sender, as on a real link.
const FRAMES_LIMIT: usize = 4096;
/// How often a waiting stream checks whether the fault has been healed.
const HEAL_CHECK_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct Delayed<S: Stream> {
    /// `None` once it has ended.
    stream: Option<S>,
    faults: InjectedFaults,
    /// Whether the stream carries messages rather than signals.
    is_data: bool,
    /// How many of a frame's bytes count toward the bandwidth limit. By default, none do.
    pub(super) size: fn(&S::Item) -> usize,
    /// The frames that are held back, with the times at which they are due.
    held: VecDeque<(Instant, S::Item)>,
    /// When the frames so far have passed the bandwidth limit.
    free_at: Instant,
    timer: Option<Pin<Box<Sleep>>>,
}

impl<S: Stream> Delayed<S> {
    pub(super) fn data(stream: S, faults: &InjectedFaults) -> Self {
        Self { is_data: true, ..Self::signals(stream, faults) }
    }

    pub(super) fn signals(stream: S, faults: &InjectedFaults) -> Self {
        let stream = Some(stream);
        let faults = faults.clone();
        let held = VecDeque::new();
        let free_at = Instant::now();
        Self { stream, faults, is_data: false, size: |_| 0, held, free_at, timer: None }
    }

    fn hold(&mut self, item: S::Item) {
        let (transfer, delay) = self.faults.link_delay((self.size)(&item), self.is_data);
        self.free_at = self.free_at.max(Instant::now()) + transfer;
        self.held.push_back((self.free_at + delay, item));
    }
}

impl<S: Stream<Item: Unpin> + Unpin> Stream for Delayed<S> {
    type Item = S::Item;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<S::Item>> {
        let this = self.get_mut();
        while this.held.len() < FRAMES_LIMIT
            && let Some(stream) = &mut this.stream
            && let Poll::Ready(next) = Pin::new(stream).poll_next(context)
        {
            match next {
                Some(item) if this.held.is_empty() && !this.faults.slows_links() => {
                    return Poll::Ready(Some(item));
                }
                Some(item) => this.hold(item),
                None => this.stream = None,
            }
        }
        while let Some((due, _)) = this.held.front() {
            let now = Instant::now();
            let is_healed = !this.faults.slows_links();
            if is_healed {
                this.free_at = now;
            }
            if is_healed || *due <= now {
                return Poll::Ready(this.held.pop_front().map(|(_, item)| item));
            }
            let wakeup = sleep_until((*due).min(now + HEAL_CHECK_INTERVAL));
            ready!(this.timer.insert(Box::pin(wakeup)).as_mut().poll(context));
        }
        if this.stream.is_some() { Poll::Pending } else { Poll::Ready(None) }
    }
}
