//! The finger table: finger i of a node is the first node at or after `node + 2^i` (section IV-D of
//! the paper). `fix_fingers` refreshes one finger after another; one lookup often determines
//! several.

use protocol::Outbox;

use crate::lookup::Goal;
use crate::{Chord, FingerRun, Id, IdSpace, Peer, Reason};

#[derive(Debug)]
pub(crate) struct FingerTable {
    id_space: IdSpace,
    me: Peer,
    /// Index 0 is the successor. A finger that goes all the way round is the node itself.
    nodes: Vec<Option<Peer>>,
    next: u32,
    fixing: bool,
}

impl FingerTable {
    pub(crate) fn new(id_space: IdSpace, me: Peer) -> Self {
        let nodes = vec![None; id_space.bits() as usize];
        Self { id_space, me, nodes, next: 0, fixing: false }
    }

    pub(crate) fn get(&self, index: u32) -> Option<&Peer> {
        self.nodes.get(index as usize)?.as_ref()
    }

    /// The table, with adjacent equal fingers combined.
    pub(crate) fn runs(&self) -> Vec<FingerRun> {
        let mut runs = Vec::<FingerRun>::new();
        for (index, node) in (0u32..).zip(&self.nodes) {
            let Some(peer) = node else { continue };
            match runs.last_mut() {
                Some(run) if run.peer == *peer && run.index + run.count == index => run.count += 1,
                Some(_) | None => runs.push(FingerRun { index, count: 1, peer: peer.clone() }),
            }
        }
        runs
    }

    /// Every other node in the table, with the index of its first finger in a run.
    pub(crate) fn with_index(&self) -> impl Iterator<Item = (u32, &Peer)> {
        (0u32..).zip(&self.nodes).filter_map(|(index, node)| {
            let before = index.checked_sub(1).and_then(|before| self.get(before));
            let peer = node.as_ref().filter(|peer| **peer != self.me)?;
            (before != Some(peer)).then_some((index, peer))
        })
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Peer> {
        self.with_index().map(|(_, peer)| peer)
    }

    /// Sets all fingers that start at or before the successor.
    pub(crate) fn set_first(&mut self, successor: &Peer) {
        let reach = self.reach(successor);
        for (index, node) in (0u32..).zip(&mut self.nodes) {
            if 1_u64 << index <= reach {
                *node = Some(successor.clone());
            }
        }
    }

    /// Sets finger `index`, and all later fingers that start at or before the same node.
    fn set(&mut self, index: u32, peer: &Peer) {
        let reach = self.reach(peer);
        let later = (index + 1..self.id_space.bits()).take_while(|index| 1_u64 << index <= reach);
        let last = later.last().unwrap_or(index);
        for node in &mut self.nodes[index as usize..=last as usize] {
            *node = Some(peer.clone());
        }
        self.next = (last + 1) % self.id_space.bits();
    }

    /// The distance to a node; the whole circle for the node itself.
    fn reach(&self, peer: &Peer) -> u64 {
        match self.id_space.distance(self.me.id, peer.id) {
            0 => u64::MAX,
            distance => distance,
        }
    }

    pub(crate) fn remove(&mut self, id: Id) {
        for node in &mut self.nodes {
            node.take_if(|peer| peer.id == id);
        }
    }
}

impl Chord {
    /// The paper's `fix_fingers`: refreshes the next fingers, up to the first one that needs a
    /// lookup.
    pub(crate) fn fix_fingers(&mut self, out: &mut Outbox<Self>) {
        if self.successors.is_empty() || !self.is_member() || self.fingers.fixing {
            return;
        }
        for _ in 0..self.id_space.bits() {
            let index = self.fingers.next;
            let start = self.id_space.finger_start(self.config.me.id, index);
            match self.next_hop(start, &[]) {
                Some((peer, Reason::Responsible)) => {
                    self.fingers.set(index, &peer);
                }
                Some((peer, _)) => {
                    self.fingers.fixing = true;
                    return self.look_up_through(&peer, start, Goal::Finger(index), out);
                }
                None => return,
            }
            if self.fingers.next == 0 {
                return;
            }
        }
    }

    pub(crate) fn on_finger(&mut self, index: u32, found: Option<&Peer>) {
        self.fingers.fixing = false;
        match found {
            Some(peer) if !self.detector.is_gone(peer.id) => {
                self.fingers.set(index, peer);
            }
            // Skip this finger until the next pass over the table.
            Some(_) | None => self.fingers.next = (index + 1) % self.id_space.bits(),
        }
    }
}
