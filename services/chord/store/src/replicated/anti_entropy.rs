//! Anti-entropy finds and repairs the differences between two nodes.
//!
//! The first node sends an interval's fingerprint. If the second node has a different fingerprint,
//! it returns one fingerprint for each bucket (a fixed range of ids). The first node then sends the
//! versions in each differing bucket, page by page. The second node requests the items that it is
//! missing, and returns the ones that the first node is missing. Finally, the two nodes compare
//! their fingerprints once more.
//!
//! A node starts a comparison when a replica, while renewing that node's lease, reports a different
//! fingerprint (Cates calls this *local maintenance*). Elections use the same comparison to fetch
//! and copy items.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use chord_protocol::{
    Fingerprint, Id, Interval, Key, Page, Peer, PeerRequest, PeerResponse, Proposal, RingHandle,
};

use super::election::Stage;
use super::{Purpose, ReplicatedStore};

/// The maximum number of comparisons in one repair. The next round starts again.
const ROUNDS_LIMIT: u32 = 8;

/// A comparison with one peer that is in progress.
#[derive(Debug)]
pub(super) struct Repair {
    proposal: Proposal,
    interval: Interval,
    /// The counter of writes when the comparison began.
    counter: u64,
    /// The ranges that remain. The first one continues after the key `after`.
    ranges: VecDeque<(Id, Id)>,
    after: Option<(Id, Key)>,
    /// The last key of the page that was sent, and whether to send the page again.
    up_to: Option<(Id, Key)>,
    resend: bool,
    rounds: u32,
    /// Whether it sends no items, in which case the fingerprints may stay different.
    only_fetches: bool,
}

impl ReplicatedStore {
    /// Starts to compare the interval of the term with a peer, unless a comparison is in progress.
    pub(super) fn compare(&mut self, peer: &Peer, ring: &mut RingHandle) {
        let Some(term) = &self.term else { return };
        let only_fetches = self.only_fetches(ring); // preloading.rs
        if let Entry::Vacant(vacant) = self.repairs.entry(peer.id) {
            vacant.insert(Repair {
                proposal: term.proposal,
                interval: term.interval,
                counter: self.counter,
                ranges: VecDeque::new(),
                after: None,
                up_to: None,
                resend: false,
                rounds: 0,
                only_fetches,
            });
            self.next_page(peer, ring);
        }
    }

    pub(super) fn on_compare(
        &self,
        proposal: Proposal,
        interval: Interval,
        fingerprint: Fingerprint,
    ) -> PeerResponse {
        if !self.votes.has_promised(interval, proposal) {
            return PeerResponse::WrongProposal;
        }
        let same = self.store.fingerprint(interval) == fingerprint;
        PeerResponse::Compared((!same).then(|| self.store.fingerprints(interval)))
    }

    pub(super) fn on_reconcile(
        &self,
        proposal: Proposal,
        page: &Page,
        ring: &RingHandle,
    ) -> PeerResponse {
        let interval = Interval::new(self.id_space.before(page.first), page.last);
        if !self.votes.has_promised(interval, proposal) {
            return PeerResponse::WrongProposal;
        }
        let (missing_keys, newer_items, more) =
            self.store.reconcile(page, ring.now(), self.config.tombstone_ttl);
        PeerResponse::Reconciled { missing_keys, newer_items, more }
    }

    pub(super) fn on_repair(
        &mut self,
        from: &Peer,
        proposal: Proposal,
        response: PeerResponse,
        ring: &mut RingHandle,
    ) {
        let Some(repair) = self.repairs.get(&from.id).filter(|repair| repair.proposal == proposal)
        else {
            return;
        };
        let interval = repair.interval;
        match response {
            PeerResponse::Compared(None) => self.finish_comparison(from, ring),
            PeerResponse::Compared(Some(buckets)) => self.on_different(from, buckets, ring),
            PeerResponse::Reconciled { missing_keys, newer_items, more } => {
                for item in newer_items {
                    if self.id_space.contains(item.id) && interval.contains(item.id, self.id_space)
                    {
                        self.put(item, ring);
                    }
                }
                self.send_items(from, &missing_keys, more, ring);
            }
            PeerResponse::Replicated => self.page_done(from, ring),
            PeerResponse::WrongProposal => self.end_term(ring),
            PeerResponse::Info(_)
            | PeerResponse::NextHop(_)
            | PeerResponse::Executed(_)
            | PeerResponse::Voted(_)
            | PeerResponse::Assignments(_)
            | PeerResponse::Preloaded(_)
            | PeerResponse::Keys(_)
            | PeerResponse::HandedOver(_) => ring.totals.ignored += 1,
        }
    }

    /// Both nodes have all items that one of them had when the comparison began, unless it only
    /// fetches.
    fn finish_comparison(&mut self, peer: &Peer, ring: &mut RingHandle) {
        if let (Some(repair), Some(term)) = (self.repairs.remove(&peer.id), &mut self.term) {
            term.replicated.insert(peer.id, repair.counter);
            if matches!(term.stage, Stage::Fetch | Stage::Copy) {
                self.on_step_done(peer, ring);
            }
        }
    }

    fn on_different(
        &mut self,
        peer: &Peer,
        buckets: Vec<(u32, Fingerprint)>,
        ring: &mut RingHandle,
    ) {
        let Some(repair) = self.repairs.get_mut(&peer.id) else { return };
        let interval = repair.interval;
        repair.rounds += 1;
        if ROUNDS_LIMIT < repair.rounds {
            // Writes arrive faster than they can be compared. All older items are already synced.
            return self.finish_comparison(peer, ring);
        }
        let ours = self.store.fingerprints(interval).into_iter().collect::<BTreeMap<_, _>>();
        let theirs = buckets.into_iter().filter(|(bucket, _)| self.store.has_bucket(*bucket));
        let theirs = theirs.collect::<BTreeMap<_, _>>();
        let all = ours.keys().filter(|_| !repair.only_fetches).chain(theirs.keys()).copied();
        let differing = all.filter(|bucket| ours.get(bucket) != theirs.get(bucket)).collect();
        repair.ranges.extend(self.store.cover(interval, &differing));
        self.next_page(peer, ring);
    }

    /// Sends the next page. After the last one, compares once more.
    fn next_page(&mut self, peer: &Peer, ring: &mut RingHandle) {
        let Some(repair) = self.repairs.get_mut(&peer.id) else { return };
        let proposal = repair.proposal;
        let interval = repair.interval;
        let request = if let Some((first, last)) = repair.ranges.front().copied() {
            let page = self.store.page(first, last, repair.after.clone());
            repair.up_to.clone_from(&page.up_to);
            PeerRequest::Reconcile(proposal, page)
        } else if repair.only_fetches && 0 < repair.rounds {
            // The peer has promised, so its items can't have changed meanwhile.
            return self.finish_comparison(peer, ring);
        } else {
            PeerRequest::Compare {
                proposal,
                interval,
                fingerprint: self.store.fingerprint(interval),
            }
        };
        self.call(peer, request, Purpose::Repair(proposal), ring);
    }

    /// Sends the items of the page that the peer lacks.
    fn send_items(
        &mut self,
        peer: &Peer,
        missing_keys: &[(Id, Key)],
        more: bool,
        ring: &mut RingHandle,
    ) {
        let Some(repair) = self.repairs.get_mut(&peer.id) else { return };
        let missing_keys = if repair.only_fetches { &[] } else { missing_keys };
        let (items, all) = self.store.items(missing_keys, ring.now(), self.config.tombstone_ttl);
        repair.resend = more || !all;
        if items.is_empty() {
            return self.page_done(peer, ring);
        }
        ring.totals.repaired += items.len() as u64;
        let proposal = repair.proposal;
        self.call(peer, PeerRequest::Replicate(proposal, items), Purpose::Repair(proposal), ring);
    }

    fn page_done(&mut self, peer: &Peer, ring: &mut RingHandle) {
        let Some(repair) = self.repairs.get_mut(&peer.id) else { return };
        if !std::mem::take(&mut repair.resend) {
            repair.after = repair.up_to.take();
            if repair.after.is_none() {
                repair.ranges.pop_front();
            }
        }
        self.next_page(peer, ring);
    }

    /// A request has timed out. The next round starts the comparison again.
    pub(super) fn abandon_comparison(
        &mut self,
        peer: &Peer,
        proposal: Proposal,
        ring: &mut RingHandle,
    ) {
        if self.repairs.get(&peer.id).is_some_and(|repair| repair.proposal == proposal) {
            self.repairs.remove(&peer.id);
        }
        self.on_voter_timeout(peer, proposal, ring);
    }
}
