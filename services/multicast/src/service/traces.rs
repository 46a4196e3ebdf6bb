//! Decides how multicast messages appear in a trace. A trace follows a post to each member, and
//! includes the members' acknowledgments. View changes are not traced.

use chassis::{Hop, TraceRules};
use multicast_protocol::lamport::Kind;
use multicast_protocol::{Message, Multicast, Post};
use protocol::Effect;

use super::Service;

/// An item is a post, which may have to wait for a later batch.
impl TraceRules<Multicast> for Service {
    fn hop(_: &Multicast, message: &Message) -> Option<Hop> {
        Some(match message {
            Message::Packet(packet) if packet.batches.is_empty() => Hop::ack("Ack"),
            Message::Packet(packet) => {
                let posts = packet.batches.iter().flat_map(|batch| batch.posts.iter());
                Hop::message("Batch").carrying(posts.map(item)).broadcast()
            }
            Message::Frame(frame) => match frame.message.kind {
                Kind::Message(_) => Hop::message("Message").broadcast(),
                Kind::Ack(_) => Hop::ack("Ack"),
            },
            Message::Direct(_) => Hop::message("Direct").last(),
            Message::Heartbeat(_)
            | Message::StartViewChange(_)
            | Message::DoViewChange(_)
            | Message::StartView(_)
            | Message::Hello(_) => return None,
        })
    }

    fn newest_item(multicast: &Multicast, _: &[Effect<Multicast>]) -> Option<u64> {
        multicast.last_unsent().map(item)
    }
}

/// Authors are random numbers, so their posts are very unlikely to share an id.
fn item(post: &Post) -> u64 {
    post.author.wrapping_add(post.sequence)
}
