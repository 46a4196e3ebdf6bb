//! The other members that a node knows, and how it picks a partner among them.
//!
//! The paper assumes a fixed set of sites. Here, that set is the peers listed in the settings.
//! Registration is symmetric, as in the original spec (see `docs/origin.md`), so when one node
//! lists another, each becomes a peer of the other. Peers are never removed. The `swim` addition
//! replaces this list of peers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::{NodeId, Outbox};
use rand10::rngs::StdRng;
use rand10::seq::{IndexedRandom as _, IteratorRandom as _};
use rand10::{RngExt as _, SeedableRng as _};

use crate::membership::Membership;
use crate::shuffle::Shuffle;
use crate::{Config, Gossip, MemberId, Message, Notification, State};

/// A node with this many peers ignores further registrations.
const PEERS_LIMIT: usize = 1_000;

pub(crate) struct Group {
    me: MemberId,
    /// Empty with SWIM.
    peers: Vec<MemberId>,
    /// The named peers that have not confirmed the registration.
    unconfirmed: Vec<NodeId>,
    pub(crate) swim: Option<Membership>,
    shuffle: Option<Shuffle>,
    /// How many partners a node has in a round.
    fanout: usize,
    /// The members that the host reports as slow: see `slow_members.rs`.
    pub(crate) slow: BTreeSet<NodeId>,
    random: StdRng,
}

fn peer(node: NodeId, address: Arc<str>) -> MemberId {
    MemberId { node, address, started_ms: 0, rejoins: 0 }
}

impl Group {
    pub(crate) fn new(
        config: Config,
        me: MemberId,
        named: BTreeMap<NodeId, Arc<str>>,
        seed: u64,
    ) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let others = named.into_iter().filter(|(node, _)| *node != me.node);
        let named: Vec<_> = others.map(|(node, address)| peer(node, address)).collect();
        let (peers, swim) = if config.additions.swim {
            // SWIM finds the members itself, beginning with the named peers.
            (Vec::new(), Some(Membership::new(me.clone(), named, random.random())))
        } else {
            (named, None)
        };
        let unconfirmed = peers.iter().map(|peer| peer.node).collect();
        let shuffle = config.additions.shuffle.then(Shuffle::default);
        let fanout = config.fanout.get() as usize;
        Self { me, peers, unconfirmed, swim, shuffle, fanout, slow: BTreeSet::new(), random }
    }

    /// Picks the partners for a round: one in the paper, and several different ones with a higher
    /// fanout. A slow partner doesn't count, because it passes a rumor on too late.
    pub(crate) fn choose_partners(&mut self) -> Vec<NodeId> {
        let count =
            self.active().filter(|member| !self.slow.contains(member)).take(self.fanout).count();
        let mut partners = Vec::new();
        while let Some(partner) = self.choose_partner() {
            if !partners.contains(&partner) {
                partners.push(partner);
            }
            if count <= partners.iter().filter(|partner| !self.slow.contains(partner)).count() {
                break;
            }
        }
        partners
    }

    /// Picks the member to share a rumor with.
    pub(crate) fn choose_partner(&mut self) -> Option<NodeId> {
        let Some(shuffle) = &mut self.shuffle else { return self.random_member() };
        shuffle.next(|| active(&self.peers, self.swim.as_ref()), &mut self.random)
    }

    /// Picks one of the other members uniformly at random.
    pub(crate) fn random_member(&mut self) -> Option<NodeId> {
        match &self.swim {
            None => self.peers.choose(&mut self.random).map(|peer| peer.node),
            Some(swim) => swim.active().choose(&mut self.random),
        }
    }

    pub(crate) fn random_member_except(&mut self, excluded: &BTreeSet<NodeId>) -> Option<NodeId> {
        let members = active(&self.peers, self.swim.as_ref());
        members.filter(|member| !excluded.contains(member)).choose(&mut self.random)
    }

    pub(crate) fn start(&self, out: &mut Outbox<Gossip>) {
        for peer in self.peers.iter().filter(|peer| self.unconfirmed.contains(&peer.node)) {
            out.notify(Notification::Address(peer.node, peer.address.clone()));
        }
        self.swim.iter().for_each(|swim| swim.start(out));
    }

    /// Repeats the registrations, because a peer may start later than this node. Returns whether
    /// the group needs further periods.
    pub(crate) fn on_period(&mut self, out: &mut Outbox<Gossip>) -> bool {
        for node in &self.unconfirmed {
            out.send(*node, Message::Register { address: self.me.address.clone() });
        }
        if let Some(swim) = &mut self.swim {
            swim.notify_suspects(out);
            swim.announce(&mut self.random, out);
        }
        self.swim.is_some() || !self.unconfirmed.is_empty()
    }

    /// Adds the sender as a peer. Otherwise, a node that nobody lists could send rumors but would
    /// never receive any.
    pub(crate) fn on_register(
        &mut self,
        from: NodeId,
        address: Arc<str>,
        out: &mut Outbox<Gossip>,
    ) {
        self.peers.retain(|peer| peer.node != from);
        if self.swim.is_none() && self.peers.len() < PEERS_LIMIT {
            self.peers.push(peer(from, address.clone()));
            out.notify(Notification::Address(from, address));
            out.send(from, Message::Registered);
        }
    }

    /// The peer has confirmed the registration, so this node stops repeating it.
    pub(crate) fn on_registered(&mut self, from: NodeId) {
        self.unconfirmed.retain(|node| *node != from);
    }

    /// Adds these members directly, without a registration or a join.
    pub(crate) fn set_members(&mut self, members: &[MemberId]) {
        if let Some(swim) = &mut self.swim {
            return swim.add_alive(members, &mut Outbox::default());
        }
        self.peers = members.iter().filter(|member| member.node != self.me.node).cloned().collect();
        self.unconfirmed.clear();
    }

    pub(crate) fn me(&self) -> &MemberId {
        self.swim.as_ref().map_or(&self.me, Membership::me)
    }

    /// The number of members that are not known to be down, including this node.
    pub(crate) fn len(&self) -> usize {
        self.swim.as_ref().map_or(self.peers.len() + 1, Membership::len)
    }

    /// The other members that are not known to be down.
    pub(crate) fn active(&self) -> impl Iterator<Item = NodeId> {
        active(&self.peers, self.swim.as_ref())
    }

    /// The other members with their states. Without SWIM, a node assumes that they are all alive.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&MemberId, State)> {
        let peers = self.peers.iter().map(|peer| (peer, State::Alive));
        peers.chain(self.swim.iter().flat_map(Membership::all))
    }
}

fn active(peers: &[MemberId], swim: Option<&Membership>) -> impl Iterator<Item = NodeId> {
    peers.iter().map(|peer| peer.node).chain(swim.into_iter().flat_map(Membership::active))
}
