//! The subscriptions of one subscriber: it receives messages that begin with one of its topics.

use std::collections::BTreeSet;
use std::ops::Bound;

/// The memory that a topic needs in addition to its bytes.
const TOPIC_OVERHEAD: usize = 64;

/// A set, as in libzmq: the subscriber counts repeated subscriptions and cancels only the last.
#[derive(Debug, Default)]
pub(crate) struct Topics {
    topics: BTreeSet<Vec<u8>>,
    bytes: usize,
}

impl Topics {
    /// Applies a subscriber's message: the byte 1 to subscribe or 0 to cancel, then the topic.
    pub(crate) fn apply(&mut self, message: &[u8]) {
        match message {
            [1, topic @ ..] if self.topics.insert(topic.to_vec()) => {
                self.bytes += topic.len() + TOPIC_OVERHEAD;
            }
            [0, topic @ ..] if self.topics.remove(topic) => {
                self.bytes -= topic.len() + TOPIC_OVERHEAD;
            }
            _ => (),
        }
    }

    /// The memory that the topics need.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether a topic is a prefix of this text.
    pub(crate) fn matches(&self, mut text: &[u8]) -> bool {
        // A prefix of the text is also a prefix of every topic that sorts between the two.
        loop {
            let until_text = (Bound::Unbounded, Bound::Included(text));
            let Some(topic) = self.topics.range::<[u8], _>(until_text).next_back() else {
                return false;
            };
            if text.starts_with(topic) {
                return true;
            }
            text = &text[..text.iter().zip(topic).take_while(|(a, b)| a == b).count()];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_of_many_topics_matches_until_it_is_cancelled() {
        let mut topics = Topics::default();
        for number in 0..1000 {
            topics.apply(format!("\x01sensor {number} ").as_bytes());
        }
        assert!(topics.matches(b"sensor 999 is hot") && !topics.matches(b"sensor 99x"));
        topics.apply(b"\x01sen");
        topics.apply(b"\x01sen");
        assert!(topics.matches(b"sensor 99x") && !topics.matches(b"se"));
        topics.apply(b"\0sen");
        assert!(!topics.matches(b"sensor 99x"));
    }
}
