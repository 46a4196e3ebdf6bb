//! Decides how gossip messages appear in a trace. A node's sends are children of the span in which
//! the node first heard the rumor, so the trace shows the tree along which the rumor spread. SWIM
//! is not traced.

use chassis::{Hop, TraceRules};
use gossip_protocol::{Gossip, Message, Notification, Version};
use protocol::Effect;

use super::Service;

/// An item is a rumor, which is forwarded for several rounds.
impl TraceRules<Gossip> for Service {
    fn hop(_: &Gossip, message: &Message) -> Option<Hop> {
        Some(match message {
            Message::Rumors { rumors } => {
                let items = rumors.iter().map(|forwarded| item(forwarded.rumor.version));
                Hop::message("Rumors").carrying(items).broadcast()
            }
            Message::Feedback { .. } => Hop::ack("Feedback"),
            Message::PushPull { rumors, .. } => {
                let items = rumors.iter().map(|rumor| item(rumor.version));
                Hop::message("PushPull").carrying(items).last()
            }
            Message::FollowUp(copy) => {
                Hop::message("FollowUp").carrying([item(copy.rumor.version)])
            }
            Message::Report(report) => Hop::ack("Report").carrying([item(report.version)]),
            Message::Pull
            | Message::Register { .. }
            | Message::Registered
            | Message::Membership { .. }
            | Message::Suspect { .. }
            | Message::Checksum { .. }
            | Message::Versions { .. }
            | Message::Offer { .. } => return None,
        })
    }

    fn newest_item(_: &Gossip, effects: &[Effect<Gossip>]) -> Option<u64> {
        effects.iter().find_map(|effect| {
            let Effect::Notify(Notification::Learned(rumor)) = effect else { return None };
            Some(item(rumor.version))
        })
    }
}

/// The time in milliseconds leaves the high bits free for the author.
fn item(version: Version) -> u64 {
    version.time ^ version.author.0.reverse_bits()
}
