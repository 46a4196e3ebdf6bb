//! Fencing numbers.

use std::fmt::{self, Debug, Display};

use protocol::NodeId;
use serde::{Deserialize, Serialize};

/// Hops that a token has: its numbers are equal if they are divided by this.
pub const HOPS: u64 = 1_000_000_000;
/// The greatest id of a node.
pub const ID_LIMIT: u64 = 999;
const PER_ROUND: u64 = (ID_LIMIT + 1) * HOPS;

/// The number of the token. It grows with every node that receives the token and with every lock.
///
/// It consists of a round, the node that created the token of this round, and a count of hops. In
/// decimal the parts can be read: 3002000000017 is round 3, created by node 2, hop 17. It fits into
/// a signed integer of 64 bits.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Number(pub u64);

impl Number {
    /// The number of a new token.
    pub(crate) fn first(round: u64, creator: NodeId) -> Self {
        Self(round * PER_ROUND + creator.0 * HOPS)
    }

    /// A number that no token of this round exceeds.
    pub(crate) fn last(round: u64) -> Self {
        Self((round + 1) * PER_ROUND - 1)
    }

    /// The next number, or `None` if the round has no more.
    pub(crate) fn next(self) -> Option<Self> {
        let next = self.0 + 1;
        (!next.is_multiple_of(HOPS)).then_some(Self(next))
    }

    /// The round. Each has a token of its own.
    pub fn round(self) -> u64 {
        self.0 / PER_ROUND
    }
}

impl Debug for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(number) = self;
        write!(f, "t{}.{}.{}", number / PER_ROUND, number % PER_ROUND / HOPS, number % HOPS)
    }
}

impl Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_grow_by_round_then_creator_then_hop() {
        let first = Number::first(3, NodeId(2));
        assert_eq!((first.0, first.round()), (3_002_000_000_000, 3));
        assert_eq!(format!("{:?}", first.next().unwrap()), "t3.2.1");
        assert!(first < Number::first(3, NodeId(3)));
        assert!(Number::first(3, NodeId(ID_LIMIT)) < Number::last(3));
        assert!(Number::last(3) < Number::first(4, NodeId(0)));
        assert_eq!(Number(first.0 + HOPS - 1).next(), None, "the next creator's numbers follow");
    }
}
