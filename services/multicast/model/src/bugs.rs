//! The bugs that `setup bug=NAME` and `ensemble test multicast --bug NAME` inject.

use multicast_protocol::{Clock, Message, Multicast, Packet};
use protocol::{Effect, Input, NodeId};
use simulator::{Bug, Mutation, change_input};

use crate::{MulticastModel, labels};

pub(crate) const ALL: &[Bug<Multicast>] = &[
    Bug {
        name: "deliver-early",
        about: "A node delivers a text before it knows that all members have it",
        test: "partitions",
        mutation: || Box::new(DeliverEarly),
    },
    Bug {
        name: "forget-pending",
        about: "A node begins a view without the queued texts that it still has to deliver",
        test: "partitions",
        mutation: || change_input::<MulticastModel>(forget_pending),
    },
    Bug {
        name: "ignore-latest-state",
        about: "A node that was partitioned leads the next view, although others have newer texts",
        test: "partitions",
        mutation: || change_input::<MulticastModel>(ignore_latest_state),
    },
];

type Effects = Vec<Effect<Multicast>>;

/// Makes each node appear to acknowledge all the other nodes' batches, even if it never got them.
struct DeliverEarly;

impl Mutation<Multicast> for DeliverEarly {
    fn input(&mut self, _: &Multicast, mut input: Input<Multicast>) -> Option<Input<Multicast>> {
        if let Input::Message(from, message) = &mut input
            && let Some(packet) = packet(message)
        {
            let others = packet.acks.iter_mut().filter(|(node, _)| *node != from);
            others.for_each(|(_, clock)| *clock = Clock(u64::MAX));
        }
        Some(input)
    }

    fn effects(&mut self, node: NodeId, _: &Multicast, effects: &mut Effects) -> Option<String> {
        let has_texts = labels::delivered(effects).any(|batch| !batch.posts.is_empty());
        let texts = has_texts.then(|| labels::texts(labels::delivered(effects)))?;
        Some(format!("{node} does not wait until all members have {texts}"))
    }
}

fn packet(message: &mut Message) -> Option<&mut Packet> {
    match message {
        Message::Packet(packet) => Some(packet),
        Message::Heartbeat(heartbeat) => heartbeat.packet.as_mut(),
        Message::StartViewChange(_)
        | Message::DoViewChange(_)
        | Message::StartView(_)
        | Message::Hello(_)
        | Message::Frame(_)
        | Message::Direct(_) => None,
    }
}

fn forget_pending(_: &Multicast, input: &mut Input<Multicast>) -> Option<String> {
    let Input::Message(_, Message::StartView(start)) = input else { return None };
    let batches: Vec<_> = start.pending.extract_if(.., |batch| !batch.posts.is_empty()).collect();
    (!batches.is_empty()).then(|| format!("begins a view without {}", labels::texts(&batches)))
}

/// Makes the other nodes appear to have no later view than this one.
fn ignore_latest_state(node: &Multicast, input: &mut Input<Multicast>) -> Option<String> {
    if let Input::Message(_, Message::Heartbeat(heartbeat)) = input {
        heartbeat.view = heartbeat.view.min(node.view_id());
    } else if let Input::Message(from, Message::DoViewChange(state)) = input
        && node.view_id() < state.last_normal
    {
        state.last_normal = node.view_id();
        return Some(format!("leads with its own state, although {from} has a later one"));
    }
    None
}
