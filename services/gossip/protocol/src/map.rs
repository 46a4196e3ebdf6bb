//! Client requests, which send texts or use the replicated map (Demers et al., 1987, section 1.1).
//!
//! A node serves each request from its own store. A write gets a timestamp and becomes a rumor, and
//! the latest write to a key wins everywhere. This means that a read may be stale, and that one of
//! two concurrent writes is lost. The lesson `map` shows these effects, and a deletion.

use std::sync::Arc;
use std::time::Duration;

use protocol::{Outbox, RequestId};

use crate::{
    ForwardedRumor, Gossip, MAP_LIMIT, Notification, Rejection, Request, Rumor, TOMBSTONES_LIMIT,
    Version,
};

impl Gossip {
    /// Serves a request from this node's store, so a read may return an old value.
    pub(crate) fn on_request(&mut self, now: Duration, request: Request, out: &mut Outbox<Self>) {
        match request {
            Request::Publish(request_id, ..)
            | Request::Delete(request_id, _)
            | Request::Read(request_id, _)
                if self.is_catching_up() =>
            {
                out.notify(Notification::Rejected(request_id, Rejection::CatchingUp));
            }
            Request::Publish(request_id, ..) | Request::Delete(request_id, _)
                if self.hand_over.is_some() =>
            {
                out.notify(Notification::Rejected(request_id, Rejection::Stopping));
            }
            Request::Stop => self.start_hand_over(out),
            Request::Publish(request_id, key, text) => {
                self.write(now, request_id, key, Some(text), out)
            }
            Request::Delete(request_id, key) => self.write(now, request_id, Some(key), None, out),
            Request::Read(request_id, prefix) => {
                let found = self.site.store.with_prefix(&prefix).cloned().collect();
                out.notify(Notification::Read(request_id, found));
            }
            Request::Cancel(_) => (),
        }
    }

    /// Spreads a text, or a tombstone if `text` is `None`.
    fn write(
        &mut self,
        now: Duration,
        request_id: RequestId,
        key: Option<Arc<str>>,
        text: Option<Arc<str>>,
        out: &mut Outbox<Self>,
    ) {
        let deleted = text.is_none();
        let store = &self.site.store;
        let old = key.as_ref().map(|key| store.entry(key));
        let is_new_key = matches!(old, Some(None));
        if is_new_key && deleted {
            return out.notify(Notification::Rejected(request_id, Rejection::UnknownKey));
        }
        let adds_value = !deleted && old.is_some_and(|old| old.is_none_or(|old| old.deleted));
        if adds_value && store.live_keys() >= MAP_LIMIT {
            return out.notify(Notification::Rejected(request_id, Rejection::MapFull));
        }
        if is_new_key && store.tombstones >= TOMBSTONES_LIMIT {
            return out.notify(Notification::Rejected(request_id, Rejection::TooManyTombstones));
        }
        // The write must win against every version that this node has seen, despite clock skew.
        let Some(next) = self.clock().checked_add(1) else {
            return out.notify(Notification::Rejected(request_id, Rejection::ClockExhausted));
        };
        if !self.reports.make_room() {
            return out.notify(Notification::Rejected(request_id, Rejection::Busy));
        }
        // The wall clock orders writes whose authors are partitioned from each other.
        let time = self.wall_clock(now);
        let me = self.group.me().node;
        let boot = self.group.me().started_ms as u32;
        let version = Version { time: time.max(next), author: me, boot };
        let rumor = Rumor { version, key, text: text.unwrap_or_default(), deleted };
        self.on_rumors(now, me, vec![ForwardedRumor { rumor, round: 0 }], out);
        self.site.store.history.iter_mut().for_each(|history| history.add_own(version));
        self.await_reports(now, request_id, version, out);
    }

    /// Milliseconds since 1970.
    pub(crate) fn wall_clock(&self, now: Duration) -> u64 {
        self.group.me().started_ms.saturating_add(now.as_millis() as u64)
    }

    /// The hybrid logical clock, which is our form of the paper's `Now`. It begins at the start
    /// time of the process, so that a restarted node's writes win against its earlier ones.
    pub(crate) fn clock(&self) -> u64 {
        self.site.store.latest_time.max(self.group.me().started_ms)
    }
}
