//! Counts what this process exchanges with each peer and with all clients, and lists the linked
//! peers.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

const PEERS_LIMIT: usize = 256;

/// Message counts by peer. Clones share them.
#[derive(Clone, Default)]
pub struct Traffic {
    counters: Arc<Mutex<BTreeMap<String, Counter>>>,
    clients: Counter,
    linked: Arc<OnceLock<Box<ListLinked>>>,
}

/// Returns the name and the address of each peer to which a link is open.
type ListLinked = dyn Fn() -> Vec<(String, String)> + Send + Sync;

impl fmt::Debug for Traffic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Traffic").field("counters", &self.counters).finish_non_exhaustive()
    }
}

/// The traffic with one peer, or with all clients. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Counter(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    sent_messages: AtomicU64,
    sent_bytes: AtomicU64,
    received_bytes: AtomicU64,
    failures: AtomicU64,
}

impl Counter {
    /// Counts a message.
    pub fn count(&self) {
        self.0.sent_messages.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_sent(&self, bytes: usize) {
        self.0.sent_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn count_received(&self, bytes: usize) {
        self.0.received_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn count_failure(&self) {
        self.0.failures.fetch_add(1, Ordering::Relaxed);
    }

    /// The bytes of the sent messages.
    pub fn sent_bytes(&self) -> u64 {
        self.0.sent_bytes.load(Ordering::Relaxed)
    }

    /// The bytes of the received messages.
    pub fn received_bytes(&self) -> u64 {
        self.0.received_bytes.load(Ordering::Relaxed)
    }

    /// How often the peer could not be connected to, or its queue was full.
    pub fn failures(&self) -> u64 {
        self.0.failures.load(Ordering::Relaxed)
    }
}

impl Traffic {
    fn all(&self) -> MutexGuard<'_, BTreeMap<String, Counter>> {
        self.counters.lock().expect("not poisoned")
    }

    /// Returns the counter of a peer, which all links to this peer share. At the limit, peers
    /// without a link are removed. If all have links, the new counter is not reported.
    pub fn to(&self, peer: &str) -> Counter {
        let mut all = self.all();
        if let Some(known) = all.get(peer) {
            return known.clone();
        }
        if all.len() >= PEERS_LIMIT {
            all.retain(|_, Counter(count)| Arc::strong_count(count) > 1);
        }
        if all.len() >= PEERS_LIMIT {
            return Counter::default();
        }
        all.entry(peer.to_owned()).or_default().clone()
    }

    /// Returns the counter of each peer, by its name.
    pub fn peers(&self) -> BTreeMap<String, Counter> {
        self.all().clone()
    }

    /// Returns the counter of all gRPC clients, except health checks and observers.
    pub fn clients(&self) -> Counter {
        self.clients.clone()
    }

    /// Sets the source of [`Self::linked`]. A process has one.
    pub(crate) fn list_linked_by(&self, list: Box<ListLinked>) {
        let _ = self.linked.set(list);
    }

    /// Returns the name and the address of each peer to which a link is open.
    pub(crate) fn linked(&self) -> impl Iterator<Item = (String, String)> {
        self.linked.get().map(|list| list()).into_iter().flatten().take(PEERS_LIMIT)
    }

    pub(crate) fn sent(&self) -> BTreeMap<String, u64> {
        let sent = |Counter(counts)| counts.sent_messages.load(Ordering::Relaxed);
        self.peers().into_iter().map(|(peer, counter)| (peer, sent(counter))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_to_one_peer_share_a_counter() {
        let traffic = Traffic::default();
        let first = traffic.to("A");
        first.count();
        traffic.to("A").count();
        drop(first);
        traffic.to("A").count();
        traffic.to("B");
        assert_eq!(traffic.sent(), BTreeMap::from([("A".into(), 3), ("B".into(), 0)]));
    }

    #[test]
    fn unused_counters_are_removed_at_the_limit() {
        let traffic = Traffic::default();
        let links = (0..PEERS_LIMIT).map(|peer| traffic.to(&peer.to_string()));
        let mut links = links.collect::<Vec<_>>();
        traffic.to("one more").count();
        assert_eq!(traffic.sent().get("one more"), None, "all others are in use");
        drop(links.swap_remove(7));
        traffic.to("one more").count();
        let sent = traffic.sent();
        assert_eq!(
            (sent.len(), sent.get("one more"), sent.get("7")),
            (PEERS_LIMIT, Some(&1), None)
        );
    }
}
