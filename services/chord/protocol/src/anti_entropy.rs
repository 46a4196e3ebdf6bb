//! Anti-entropy: finds and repairs the differences between two nodes.
//!
//! One node sends the fingerprint of an interval. If the other has a different one, it returns the
//! fingerprints of the buckets. The first node then sends the versions of each bucket that differs,
//! page by page. The other node requests the items that it lacks, and returns those that the first
//! one lacks. At the end they compare once more.
//!
//! In every maintenance round, a node compares its own interval with all successors (Cates calls
//! this *local maintenance*), as it does before it first serves requests. If a node has items that
//! belong neither to itself nor to a node that replicates to it, it offers them to their owner, and
//! deletes them when the owner has them all (*global maintenance*).

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use protocol::Outbox;

use crate::lookup::Goal;
use crate::{
    Chord, Fingerprint, Id, Interval, Key, Page, Peer, PeerRequest, PeerResponse, Purpose,
};

/// The maximum number of comparisons in one repair. The next maintenance round starts again.
const ROUNDS_LIMIT: u32 = 8;
/// Maintenance rounds without a comparison after which a [`Primary`] is forgotten.
const PRIMARY_TICKS: u32 = 12;
const PRIMARIES_LIMIT: usize = 64;

/// A node that replicates its keys to this one.
#[derive(Debug)]
pub(crate) struct Primary {
    /// The interval for which it is responsible.
    interval: Interval,
    last_compared: Duration,
}

/// A comparison with one peer that is in progress.
#[derive(Debug)]
pub(crate) struct Repair {
    interval: Interval,
    /// The ranges that remain. The first one continues after the key `after`.
    ranges: VecDeque<(Id, Id)>,
    after: Option<(Id, Key)>,
    /// The last key of the page that was sent, and whether to send the page again.
    up_to: Option<(Id, Key)>,
    resend: bool,
    /// Whether the peer has no space.
    rejected: bool,
    rounds: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RepairKind {
    /// Both nodes get the same items.
    Sync,
    /// The peer gets the misplaced items that it owns.
    Offer,
}

impl Chord {
    /// Compares this node's interval with every successor, and offers misplaced items to their
    /// owners.
    pub(crate) fn compare_replicas(&mut self, out: &mut Outbox<Self>) {
        self.hand_over(out);
        let Some(own) = self.own_interval().filter(|_| self.is_member()) else { return };
        for peer in self.successors.clone() {
            self.compare(&peer, own, out);
        }
        let ttl = self.config.stabilize_interval * PRIMARY_TICKS;
        self.primaries.retain(|_, primary| self.now < primary.last_compared + ttl);
        let primaries = self.primaries.values().map(|primary| primary.interval);
        let retained = std::iter::once(own).chain(primaries).collect::<Vec<_>>();
        // A new node does not yet know which nodes replicate to it.
        if u64::from(PRIMARY_TICKS) < self.ticks
            && self.ready.is_some()
            && let Some((id, _)) = self.store.first_outside(&retained)
            && !self.is_offering()
        {
            self.find_owner(id, out);
        }
    }

    pub(crate) fn is_offering(&self) -> bool {
        self.repairs.keys().any(|(_, kind)| *kind == RepairKind::Offer)
            || self.lookups.values().any(|lookup| matches!(lookup.goal, Goal::Misplaced))
    }

    /// Starts to compare an interval with a peer, unless a comparison is in progress.
    pub(crate) fn compare(&mut self, peer: &Peer, interval: Interval, out: &mut Outbox<Self>) {
        if let Entry::Vacant(vacant) = self.repairs.entry((peer.id, RepairKind::Sync)) {
            vacant.insert(Repair::new(interval));
            self.send_fingerprint(peer, interval, out);
        }
    }

    fn send_fingerprint(&mut self, peer: &Peer, interval: Interval, out: &mut Outbox<Self>) {
        let fingerprint = self.store.fingerprint(interval);
        self.send_request(
            peer,
            PeerRequest::Compare { interval, fingerprint },
            Purpose::Repair(RepairKind::Sync),
            out,
        );
    }

    /// The owner of a misplaced item was found. Offers it all items from `id` up to its own id.
    pub(crate) fn offer(&mut self, peer: &Peer, id: Id, out: &mut Outbox<Self>) {
        let before = Id(id.0.wrapping_sub(1) & self.id_space.last().0);
        let interval = Interval::new(before, peer.id);
        let mut repair = Repair::new(interval);
        repair.ranges.extend(interval.ranges(self.id_space));
        self.repairs.insert((peer.id, RepairKind::Offer), repair);
        self.next_page(peer, RepairKind::Offer, out);
    }

    pub(crate) fn on_compare(
        &mut self,
        from: &Peer,
        interval: Interval,
        fingerprint: Fingerprint,
    ) -> Option<Vec<(u32, Fingerprint)>> {
        // The peer is responsible for the interval and replicates it to this node.
        if interval.to == from.id
            && (self.primaries.len() < PRIMARIES_LIMIT || self.primaries.contains_key(&from.id))
        {
            self.primaries.insert(from.id, Primary { interval, last_compared: self.now });
        }
        let same = self.store.fingerprint(interval) == fingerprint;
        (!same).then(|| self.store.fingerprints(interval))
    }

    pub(crate) fn on_reconcile(&mut self, from: &Peer, page: &Page) -> PeerResponse {
        if let Some(primary) = self.primaries.get_mut(&from.id) {
            primary.last_compared = self.now;
        }
        let own = self.own_interval().filter(|_| self.is_member());
        let is_own = |id: Id| own.is_some_and(|own| own.contains(id, self.id_space));
        if page.offer && !page.versions.iter().all(|(id, _, _)| is_own(*id)) {
            // The sender deletes what it has offered, so only the owner may accept it.
            return PeerResponse::Replicated(false);
        }
        let (missing_keys, newer_items, more) =
            self.store.reconcile(page, self.now, self.config.tombstone_ttl);
        PeerResponse::Reconciled { missing_keys, newer_items, more }
    }

    pub(crate) fn on_repair(
        &mut self,
        from: &Peer,
        kind: RepairKind,
        response: PeerResponse,
        out: &mut Outbox<Self>,
    ) {
        match response {
            PeerResponse::Compared(None) => self.on_same(from, out),
            PeerResponse::Compared(Some(buckets)) => self.on_different(from, buckets, out),
            PeerResponse::Reconciled { missing_keys, newer_items, more } => {
                for item in newer_items {
                    if self.id_space.contains(item.id) {
                        self.store.merge(item, self.now, self.config.tombstone_ttl);
                    }
                }
                self.send_items(from, kind, &missing_keys, more, out);
            }
            PeerResponse::Replicated(true) => self.page_done(from, kind, out),
            PeerResponse::Replicated(false) => self.on_rejected(from, kind, out),
            PeerResponse::Info(_) | PeerResponse::NextHop(_) | PeerResponse::Executed(_) => {
                self.totals.ignored += 1;
            }
        }
    }

    fn on_same(&mut self, peer: &Peer, out: &mut Outbox<Self>) {
        let repair = self.repairs.get(&(peer.id, RepairKind::Sync));
        let covers_all_items = repair.is_some_and(|it| it.interval == self.stored_interval());
        if covers_all_items {
            self.announce_leave(peer, out);
        }
        self.finish_comparison(peer, out);
        if !covers_all_items {
            // The hand-over may have waited for this comparison.
            self.hand_over(out);
        }
    }

    /// This node has all items of the peer in the interval.
    fn finish_comparison(&mut self, peer: &Peer, out: &mut Outbox<Self>) {
        let Some(repair) = self.repairs.remove(&(peer.id, RepairKind::Sync)) else { return };
        if self.own_interval().is_some_and(|own| repair.interval.covers(own, self.id_space)) {
            self.synced.insert(peer.id);
            self.try_become_ready(out);
        }
        self.on_keys_fetched(peer, out);
    }

    /// The peer has no space, or is not the owner of what was offered. Its own items are still
    /// fetched, because it may have the only copy.
    fn on_rejected(&mut self, peer: &Peer, kind: RepairKind, out: &mut Outbox<Self>) {
        match self.repairs.get_mut(&(peer.id, kind)) {
            Some(repair) if kind == RepairKind::Sync => {
                repair.rejected = true;
                self.next_page(peer, kind, out);
            }
            Some(_) | None => self.abandon(peer, kind, out),
        }
    }

    fn on_different(
        &mut self,
        peer: &Peer,
        buckets: Vec<(u32, Fingerprint)>,
        out: &mut Outbox<Self>,
    ) {
        let Some(repair) = self.repairs.get_mut(&(peer.id, RepairKind::Sync)) else { return };
        let interval = repair.interval;
        repair.rounds += 1;
        if ROUNDS_LIMIT < repair.rounds {
            // Writes arrive faster than they can be compared. All older items are already synced.
            self.repairs.remove(&(peer.id, RepairKind::Sync));
            return self.on_keys_fetched(peer, out);
        }
        let ours = self.store.fingerprints(interval).into_iter().collect::<BTreeMap<_, _>>();
        let theirs = buckets.into_iter().filter(|(bucket, _)| self.store.has_bucket(*bucket));
        let theirs = theirs.collect::<BTreeMap<_, _>>();
        let all = ours.keys().chain(theirs.keys()).copied();
        let differing = all.filter(|bucket| ours.get(bucket) != theirs.get(bucket)).collect();
        repair.ranges.extend(self.store.cover(interval, &differing));
        self.next_page(peer, RepairKind::Sync, out);
    }

    /// Sends the next page. After the last one, compares once more.
    fn next_page(&mut self, peer: &Peer, kind: RepairKind, out: &mut Outbox<Self>) {
        let Some(repair) = self.repairs.get_mut(&(peer.id, kind)) else { return };
        let Some((first, last)) = repair.ranges.front().copied() else {
            let interval = repair.interval;
            return match kind {
                RepairKind::Sync if repair.rejected => self.finish_comparison(peer, out),
                RepairKind::Sync => self.send_fingerprint(peer, interval, out),
                RepairKind::Offer => {
                    self.repairs.remove(&(peer.id, kind));
                    self.hand_over(out);
                }
            };
        };
        let page = self.store.page(first, last, repair.after.clone(), kind == RepairKind::Offer);
        repair.up_to.clone_from(&page.up_to);
        self.send_request(peer, PeerRequest::Reconcile(page), Purpose::Repair(kind), out);
    }

    /// Sends the items of the page that the peer lacks.
    fn send_items(
        &mut self,
        peer: &Peer,
        kind: RepairKind,
        missing_keys: &[(Id, Key)],
        more: bool,
        out: &mut Outbox<Self>,
    ) {
        let Some(repair) = self.repairs.get_mut(&(peer.id, kind)) else { return };
        if repair.rejected {
            repair.resend = more;
            return self.page_done(peer, kind, out);
        }
        if missing_keys.is_empty() && !more {
            if kind == RepairKind::Offer {
                self.delete_offered_page(peer);
            }
            return self.page_done(peer, kind, out);
        }
        let (items, all) = self.store.items(missing_keys, self.now, self.config.tombstone_ttl);
        repair.resend = more || !all;
        if items.is_empty() {
            return self.page_done(peer, kind, out);
        }
        self.totals.repaired += items.len() as u64;
        self.send_request(peer, PeerRequest::Replicate(items), Purpose::Repair(kind), out);
    }

    /// Deletes the misplaced items of the current page, now that their owner has them.
    fn delete_offered_page(&mut self, peer: &Peer) {
        let Some(repair) = self.repairs.get(&(peer.id, RepairKind::Offer)) else { return };
        let Some((first, last)) = repair.ranges.front().copied() else { return };
        let page = self.store.page(first, last, repair.after.clone(), true);
        let primaries = self.primaries.values().map(|primary| primary.interval);
        let retained =
            self.own_interval().into_iter().chain(primaries).filter(|_| self.is_member());
        let retained = retained.collect::<Vec<_>>();
        for (id, key, _) in page.versions {
            if !retained.iter().any(|interval| interval.contains(id, self.id_space)) {
                self.store.delete(&(id, key));
            }
        }
    }

    fn page_done(&mut self, peer: &Peer, kind: RepairKind, out: &mut Outbox<Self>) {
        let Some(repair) = self.repairs.get_mut(&(peer.id, kind)) else { return };
        if !std::mem::take(&mut repair.resend) {
            repair.after = repair.up_to.take();
            if repair.after.is_none() {
                repair.ranges.pop_front();
            }
        }
        self.next_page(peer, kind, out);
    }

    pub(crate) fn abandon(&mut self, peer: &Peer, kind: RepairKind, out: &mut Outbox<Self>) {
        self.repairs.remove(&(peer.id, kind));
        self.on_fetch_failed(peer);
        self.try_become_ready(out);
    }
}

impl Repair {
    fn new(interval: Interval) -> Self {
        Self {
            interval,
            ranges: VecDeque::new(),
            after: None,
            up_to: None,
            resend: false,
            rejected: false,
            rounds: 0,
        }
    }
}
