//! Without this file, a slow node is worse than a dead one. It responds just often enough to keep
//! its ids, but too late to renew its lease, so nobody serves its keys. A node with lossy links
//! or a slow disk does the same damage, and so does one that crashes soon after every start.
//!
//! Such a node therefore steps aside: it reports that it is not a member, so its neighbors close
//! the ring and its successor takes over its keys. It still votes, because an old group may need it
//! for a majority. The node decides this itself, since its neighbors might disagree about a delay
//! that is close to the limit. It returns once it has been healthy for [`RECOVERY_PERIOD`].
//!
//! A write needs r copies, so a node steps aside only if r others can do without it. Otherwise they
//! wait for it. The `slow-node` and `crash-loop` scripts show examples.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::links::RECOVERY_PERIOD;
use protocol::{LinkReport, Outbox};

use super::{Phase, Purpose, Ring, Upcall};
use crate::{Event, Handicap, Id, Membership, NodeInfo, Peer, PeerRequest};

/// A node is in a crash loop once this many runs in a row were shorter than [`RECOVERY_PERIOD`].
const SHORT_RUNS_LIMIT: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct State {
    /// Why the node has stepped aside, if it has.
    handicap: Option<Handicap>,
    /// The number of runs in a row that were short, not counting the current one.
    short_runs: u32,
    /// Whether the current run is no longer short.
    has_run_long: bool,
    started_at: Option<Duration>,
    /// Its successors and fellow voters before the restart, unless they have stepped aside too.
    substitutes: BTreeSet<Id>,
    /// The number of peers whose links are much faster than this node's.
    faster_peers: usize,
    /// The peers whose links have been measured recently.
    measured_peers: BTreeSet<Id>,
    /// When a member last named each node as a successor, within [`RECOVERY_PERIOD`].
    reported_members: BTreeMap<Id, Duration>,
    /// The round trip to each slow peer.
    slow_peers: BTreeMap<Id, Duration>,
    /// Whether the link monitor wants to measure the disk again.
    needs_sync: bool,
}

impl State {
    pub(super) fn restore(&mut self, membership: &Membership, voters: &[Peer]) {
        self.short_runs = membership.short_runs;
        self.substitutes =
            voters.iter().chain(&membership.successors).map(|peer| peer.id).collect();
        self.substitutes.remove(&membership.me.id);
    }

    /// The number that the node stores, in case it crashes now.
    pub(super) fn short_runs_after_crash(&self) -> u32 {
        if self.has_run_long { 0 } else { self.short_runs.saturating_add(1) }
    }

    pub(super) fn set_links(&mut self, report: &LinkReport) {
        self.faster_peers = report.closer.len();
        self.needs_sync = report.needs_sync;
        let measured = report.round_trips.keys().chain(&report.closer);
        self.measured_peers = measured.map(|node| (*node).into()).collect();
        let slow = report.round_trips.iter().filter(|(node, _)| report.slow.contains(node));
        self.slow_peers = slow.map(|(node, round_trip)| ((*node).into(), *round_trip)).collect();
    }
}

impl Ring {
    /// Whether the node is a member or has stepped aside. Either way it keeps track of the ring.
    pub(super) fn has_joined(&self) -> bool {
        matches!(self.phase, Phase::Member)
    }

    /// Whether the node has given up its ids for now.
    pub fn is_aside(&self) -> bool {
        self.has_handicap() || self.is_preloading() // preloading.rs
    }

    pub(super) fn has_handicap(&self) -> bool {
        self.aside.handicap.is_some()
    }

    /// Steps aside or returns. Without replication, this node has the only copy of its keys.
    pub(super) fn check_own_health(&mut self, out: &mut Outbox<Self>) {
        if !self.config.additions.replication || !self.has_joined() {
            return;
        }
        let has_bad_links = self.config.replicas <= self.faster_nodes();
        let is_crashing = self.is_in_crash_loop(out);
        let handicap = is_crashing.then_some(Handicap::CrashLoop);
        let handicap = handicap.or(has_bad_links.then_some(Handicap::BadLinks));
        if self.aside.handicap != handicap {
            self.aside.handicap = handicap;
            self.wait_for_keys(); // preloading.rs
            out.notify(Upcall::Event(handicap.map_or(Event::Returned, Event::SteppedAside)));
            // Its neighbors' questions are slow to arrive, or get stuck behind its next vote.
            if handicap == Some(Handicap::BadLinks) {
                self.send_leave(BTreeSet::new(), Purpose::Ping, out); // leave.rs
            }
        }
    }

    /// Whether the disk seems slow, in which case the layer above must keep syncing it.
    pub fn has_slow_disk(&self) -> bool {
        self.aside.needs_sync
    }

    /// Keeps a slow node's links in use. The host closes idle links, so the node would seem
    /// healthy.
    pub(super) fn keep_measuring(&mut self, out: &mut Outbox<Self>) {
        if self.aside.handicap == Some(Handicap::BadLinks) {
            for peer in self.successors.clone() {
                self.ping(&peer, out);
            }
        }
    }

    /// A slow node may be unable to reach some members at all. They count too, because a peer does
    /// reach them.
    fn faster_nodes(&self) -> usize {
        let State { measured_peers, reported_members, .. } = &self.aside;
        let is_unmeasured = |id: &&Id| **id != self.config.me.id && !measured_peers.contains(id);
        match self.aside.faster_peers {
            0 => 0,
            measured => measured + reported_members.keys().filter(is_unmeasured).count(),
        }
    }

    fn is_in_crash_loop(&mut self, out: &mut Outbox<Self>) -> bool {
        let state = &mut self.aside;
        let started_at = *state.started_at.get_or_insert(self.now);
        if !state.has_run_long && started_at + RECOVERY_PERIOD <= self.now {
            state.has_run_long = true;
            out.notify(Upcall::MembershipChanged);
        }
        let can_be_spared = self.config.replicas <= state.substitutes.len();
        !state.has_run_long && SHORT_RUNS_LIMIT <= state.short_runs && can_be_spared
    }

    /// Routes around a peer that has stepped aside. Even a late response counts, because it also
    /// keeps the peer from being suspected.
    pub(super) fn note_absence(&mut self, from: &Peer, info: &NodeInfo, out: &mut Outbox<Self>) {
        if info.is_aside {
            self.aside.substitutes.remove(&from.id);
            self.aside.reported_members.remove(&from.id);
            self.remove_peer(from, &info.successors, out);
        } else if info.member {
            let reported = &mut self.aside.reported_members;
            reported.retain(|_, at| self.now < *at + RECOVERY_PERIOD);
            reported.extend(info.successors.iter().map(|peer| (peer.id, self.now)));
        }
    }

    /// Asks a slow predecessor whether it has stepped aside. `check_predecessor` may never do so,
    /// because on a slow link some other call is always pending.
    pub(super) fn check_slow_predecessor(&mut self, out: &mut Outbox<Self>) {
        let is_slow = |peer: &Peer| self.aside.slow_peers.contains_key(&peer.id);
        if let Some(predecessor) = self.predecessor.clone().filter(is_slow) {
            self.call(&predecessor, PeerRequest::GetInfo, Purpose::Ping, out);
        }
    }

    /// The extra time for a call to a slow peer, which is called mostly when it is needed. The peer
    /// may make a call of its own before it responds. A longer wait would outlast any lease.
    pub(super) fn allowance_for(&self, peer: Id) -> Duration {
        let round_trip = self.aside.slow_peers.get(&peer).copied().unwrap_or_default();
        round_trip.saturating_mul(2).min(self.config.lease())
    }
}
