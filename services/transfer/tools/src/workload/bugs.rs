//! The bugs that `ensemble test transfer --bug NAME` injects into the protocol in the simulator.

use fault_test::{InjectedBug, Mutation, simulate};
use protocol::{Effect, Input, NodeId};
use transfer_protocol::{Message, Packet};

use super::checkers::hash;
use super::simulated::{Datagram, Node, NodeTimer, OneFile};

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: "acknowledge-early",
        about: "The server acknowledges a file before it has synced and renamed it",
        run: |seed| simulate::<OneFile>(seed, mutation("acknowledge-early")),
    },
    InjectedBug {
        name: "ignore-hash",
        about: "The server stores a file without comparing its hash with that of the client",
        run: |seed| simulate::<OneFile>(seed, mutation("ignore-hash")),
    },
];

/// The change that one of the [`BUGS`] makes to the algorithm.
pub(crate) fn mutation(bug: &str) -> Mutation<Node> {
    let none = Mutation::default();
    match bug {
        "acknowledge-early" => {
            Mutation { effects: acknowledge_early, cause: describe_early_acknowledgement, ..none }
        }
        "ignore-hash" => Mutation { input: ignore_hash, cause: describe_ignored_hash, ..none },
        _ => unreachable!("{bug} is not among the bugs"),
    }
}

/// Sends `Stored` instead of the empty `Ack`, which only says that `Fin` has arrived.
fn acknowledge_early(node: &Node, mut effects: Vec<Effect<Node>>) -> Vec<Effect<Node>> {
    for effect in &mut effects {
        if let Effect::Send(_, Datagram { packet, .. }) = effect
            && packet.message == (Message::Ack { ranges: Vec::new() })
            && node.pending_upload(packet.id).is_some_and(|upload| upload.lost_bytes == 0)
        {
            packet.message = Message::Stored;
        }
    }
    effects
}

fn describe_early_acknowledgement(
    me: NodeId,
    node: &Node,
    effects: &[Effect<Node>],
) -> Option<String> {
    effects.iter().find_map(|effect| {
        let Effect::Send(_, Datagram { packet, .. }) = effect else { return None };
        let upload =
            node.pending_upload(packet.id).filter(|_| packet.message == Message::Stored)?;
        let hash = hash(&upload.content);
        Some(format!("{me} acknowledges file 1 with the hash {hash}, which it has not stored yet"))
    })
}

/// Replaces the hash in `Fin` by that of the received bytes, so that the two are always equal.
fn ignore_hash(node: &Node, mut input: Input<Node>) -> Option<Input<Node>> {
    if let Input::Message(_, Datagram { packet: Packet { id, message }, .. }) = &mut input
        && let (Message::Fin { hash: Some(sent) }, Some(upload)) =
            (message, node.pending_upload(*id))
    {
        *sent = hash(&upload.content);
    }
    Some(input)
}

fn describe_ignored_hash(me: NodeId, node: &Node, effects: &[Effect<Node>]) -> Option<String> {
    effects.iter().find_map(|effect| {
        let Effect::Arm(NodeTimer::Store(id), _) = effect else { return None };
        let lost = node.pending_upload(*id).filter(|upload| upload.lost_bytes > 0)?.lost_bytes;
        Some(format!("{me} accepts file 1, although its first {lost} bytes were lost in the crash"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkers_find_every_injected_bug_and_nothing_else() {
        let correct = |seed| simulate::<OneFile>(seed, Mutation::default());
        fault_test::assert_no_false_alarm(&crate::WORKLOAD, correct);
    }
}
