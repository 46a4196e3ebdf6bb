//! The bugs that `setup bug=NAME` and `ensemble test gossip --bug NAME` inject.

use gossip_protocol::{Gossip, Message, Rumor};
use protocol::{Effect, Input, NodeId};
use simulator::{Bug, Mutation, change_input};

use crate::{GossipModel, labels};

pub(crate) const ALL: &[Bug<Gossip>] = &[
    Bug {
        name: "no-anti-entropy",
        about: "Members spread rumors, but never run anti-entropy",
        test: "long-faults",
        mutation: || Box::new(NoAntiEntropy),
    },
    Bug {
        name: "compare-counts",
        about: "Anti-entropy compares the number of keys instead of a checksum",
        test: "long-faults",
        mutation: || Box::new(CompareCounts::default()),
    },
    Bug {
        name: "keep-first-value",
        about: "A member keeps the first value of a key that it receives, and ignores later ones",
        test: "long-faults",
        mutation: || change_input::<GossipModel>(keep_first_value),
    },
];

type Effects = Vec<Effect<Gossip>>;

struct NoAntiEntropy;

impl Mutation<Gossip> for NoAntiEntropy {
    fn effects(&mut self, node: NodeId, _: &Gossip, effects: &mut Effects) -> Option<String> {
        let is_checksum = |effect: &_| matches!(effect, Effect::Send(_, Message::Checksum { .. }));
        let index = effects.iter().position(is_checksum)?;
        let Effect::Send(to, _) = effects.remove(index) else { return None };
        Some(format!("{node} skips anti-entropy with {to}"))
    }
}

/// Sends the number of rumors as the checksum, and treats equal counts as equal checksums.
#[derive(Default)]
struct CompareCounts {
    /// The sender of this step's input, if it has the same number of rumors.
    same_count: Option<NodeId>,
}

impl Mutation<Gossip> for CompareCounts {
    fn input(&mut self, gossip: &Gossip, mut input: Input<Gossip>) -> Option<Input<Gossip>> {
        if let Input::Message(from, Message::Checksum { checksum, .. }) = &mut input
            && *checksum == gossip.rumors().count() as u64
        {
            self.same_count = Some(*from);
            *checksum = gossip.checksum();
        }
        Some(input)
    }

    fn effects(&mut self, node: NodeId, gossip: &Gossip, effects: &mut Effects) -> Option<String> {
        for effect in effects {
            if let Effect::Send(_, Message::Checksum { checksum, .. }) = effect {
                *checksum = gossip.rumors().count() as u64;
            }
        }
        let from = self.same_count.take()?;
        Some(format!("{node} has as many keys as {from}, so they exchange nothing"))
    }
}

fn keep_first_value(gossip: &Gossip, input: &mut Input<Gossip>) -> Option<String> {
    let mut ignored = Vec::new();
    let mut is_first = |rumor: &Rumor| {
        let known = gossip.rumors().find(|known| known.key.is_some() && known.key == rumor.key);
        if known.is_some_and(|known| known.version < rumor.version) {
            ignored.push(rumor.clone());
        }
        known.is_none()
    };
    if let Input::Message(_, Message::Rumors { rumors }) = input {
        rumors.retain(|forwarded| is_first(&forwarded.rumor));
    } else if let Input::Message(_, Message::PushPull { rumors, .. }) = input {
        rumors.retain(is_first);
    }
    (!ignored.is_empty())
        .then(|| format!("keeps its first value, and ignores {}", labels::rumors(&ignored)))
}
