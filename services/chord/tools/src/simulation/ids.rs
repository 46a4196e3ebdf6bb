//! The ids of the simulated nodes: random, but so far apart that each node can be drawn at its id.

use protocol::NodeId;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{Rng as _, SeedableRng as _};

/// The circle has this many slots of equal length, and a slot has at most one node.
pub(super) const NODES_LIMIT: u64 = 64;
/// The ring in the figures of the paper, with six bits, and the node that joins it there.
const PAPER: [u64; 11] = [1, 8, 14, 21, 32, 38, 42, 48, 51, 56, 26];

/// Returns the ids of all nodes, those of a small ring first. `bits` is at least 6.
pub(super) fn choose(bits: u64, seed: u64) -> Vec<NodeId> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut shuffled: Vec<_> = (0..NODES_LIMIT).collect();
    shuffled.shuffle(&mut random);
    let mut slots = if bits == 6 { PAPER.to_vec() } else { Vec::new() };
    // The first nodes keep the largest distance, because a small ring is drawn with large nodes.
    for gap in [4, 2, 1] {
        for slot in &shuffled {
            if slots.iter().all(|it| (gap..=NODES_LIMIT - gap).contains(&it.abs_diff(*slot))) {
                slots.push(*slot);
            }
        }
    }
    let length = (1 << bits) / NODES_LIMIT;
    slots.iter().map(|slot| NodeId(slot * length + random.random_range(0..=length / 4))).collect()
}
