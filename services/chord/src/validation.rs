//! Checks the messages of other nodes.
//!
//! Every id must be on the circle, every key and every address must have its id, and lengths are
//! limited. Whether a message is plausible is for the protocol to decide.

use chord_protocol::{
    AVOID_LIMIT, Action, Answer, Body, Content, Decline, Description, Fingerprint, HOPS_LIMIT, Hop,
    ITEMS_BYTES, Id, Item, KEY_LIMIT, Key, Message, Operation, Outcome, PAGE_STAMPS, Page, Peer,
    Question, REPLICAS_LIMIT, Reason, Stamp, VALUE_LIMIT, Value,
};
use protocol::NodeId;

use crate::identity::Ring;
use crate::wire;

/// Real counters stay below this limit, so the sum of two cannot overflow.
const COUNTER_LIMIT: u64 = 1 << 63;
/// The most parts of the circle in one comparison.
const PARTS_LIMIT: usize = 1 << 10;

/// The reason why a message is invalid.
type Checked = Result<(), &'static str>;

fn ensure(is_valid: bool, problem: &'static str) -> Checked {
    if is_valid { Ok(()) } else { Err(problem) }
}

fn each<T>(all: &[T], limit: usize, check: impl Fn(&T) -> Checked) -> Checked {
    ensure(all.len() <= limit, "a list is too long")?;
    all.iter().try_for_each(check)
}

fn counter(number: u64) -> Checked {
    ensure(number < COUNTER_LIMIT, "a counter is too large")
}

fn value(value: &Value) -> Checked {
    ensure(value.len() <= VALUE_LIMIT, "a value is too long")
}

impl Ring {
    /// Checks a message that has arrived on the link of this node.
    pub(crate) fn check(&self, from: NodeId, message: &Message) -> Checked {
        ensure(message.from.node() == from, "it names another sender")?;
        self.peer(&message.from)?;
        match &message.body {
            Body::Question { question, .. } => self.question(question),
            Body::Answer { answer, .. } => self.answer(answer),
            Body::Route(route) => {
                self.peer(&route.origin)?;
                self.operation(&route.operation)?;
                self.path(&route.path)
            }
            Body::Routed { outcome, path, .. } => {
                self.outcome(outcome)?;
                self.path(path)
            }
            Body::Count(count) => {
                self.peer(&count.origin)?;
                counter(count.nodes)?;
                count.total.map_or(Ok(()), counter)?;
                let circle = u128::from(self.circle.last().0) + 1;
                ensure(count.walked <= circle, "a distance is longer than the circle")
            }
        }
    }

    fn question(&self, question: &Question) -> Checked {
        match question {
            Question::Describe | Question::Notify => Ok(()),
            Question::TakeOver(successors) => self.successors(successors),
            Question::Step { id, avoid, trace: _ } => {
                self.id(*id)?;
                each(avoid, AVOID_LIMIT, |id| self.id(*id))
            }
            Question::Perform { write, operation } => {
                self.id(write.origin)?;
                self.operation(operation)
            }
            Question::Keep(items) => self.items(items),
            Question::Compare { interval, fingerprint } => {
                self.id(interval.after)?;
                self.id(interval.to)?;
                counter(fingerprint.count)
            }
            Question::Reconcile(Page { first, last, after, up_to, stamps, offer: _ }) => {
                self.id(*first)?;
                self.id(*last)?;
                after.iter().chain(up_to).try_for_each(|(id, key)| self.key_at(*id, key))?;
                each(stamps, PAGE_STAMPS, |(id, key, stamp)| self.stamp(*id, key, *stamp))
            }
            Question::Leave { predecessor, successors } => {
                predecessor.iter().try_for_each(|peer| self.peer(peer))?;
                self.successors(successors)
            }
        }
    }

    fn answer(&self, answer: &Answer) -> Checked {
        match answer {
            Answer::Described(Description { predecessor, successors, .. }) => {
                predecessor.iter().try_for_each(|peer| self.peer(peer))?;
                self.successors(successors)
            }
            Answer::Stepped(next) => {
                next.iter().try_for_each(|(peer, reason)| self.step(peer, *reason))
            }
            Answer::Performed(outcome) => self.outcome(outcome),
            Answer::Kept(_) | Answer::Compared(None) => Ok(()),
            Answer::Compared(Some(parts)) => {
                each(parts, PARTS_LIMIT, |(part, Fingerprint { count, .. })| {
                    ensure((*part as usize) < PARTS_LIMIT, "there is no such part of the circle")?;
                    counter(*count)
                })
            }
            Answer::Reconciled { wants, news, more: _ } => {
                each(wants, PAGE_STAMPS, |(id, key)| self.key_at(*id, key))?;
                self.items(news)
            }
        }
    }

    fn id(&self, id: Id) -> Checked {
        ensure(self.circle.contains(id), "an id is not on the circle")
    }

    fn peer(&self, Peer { id, address }: &Peer) -> Checked {
        self.id(*id)?;
        ensure(wire::address("", address).is_ok(), "an address is malformed")?;
        let expected = self.node(address).unwrap_or(*id);
        ensure(expected == *id, "an address belongs to another id")
    }

    fn successors(&self, peers: &[Peer]) -> Checked {
        each(peers, REPLICAS_LIMIT, |peer| self.peer(peer))
    }

    fn step(&self, peer: &Peer, reason: Reason) -> Checked {
        let has_valid_index = match reason {
            Reason::Finger(index) => index < self.circle.bits(),
            Reason::Successor(index) => (index as usize) < REPLICAS_LIMIT,
            Reason::Entry | Reason::Responsible | Reason::Redirected => true,
        };
        ensure(has_valid_index, "there is no such finger or successor")?;
        self.peer(peer)
    }

    fn path(&self, path: &[Hop]) -> Checked {
        each(path, HOPS_LIMIT, |hop| self.step(&hop.peer, hop.reason))
    }

    fn key_at(&self, id: Id, key: &Key) -> Checked {
        ensure((1..=KEY_LIMIT).contains(&key.len()), "a key is empty or too long")?;
        ensure(self.key(key) == id, "a key has another id")
    }

    /// The start of a page. An empty key is before all others with the same id.
    fn cursor(&self, id: Id, key: &Key) -> Checked {
        if key.is_empty() { self.id(id) } else { self.key_at(id, key) }
    }

    fn stamp(&self, id: Id, key: &Key, stamp: Stamp) -> Checked {
        self.key_at(id, key)?;
        self.id(stamp.write.origin)?;
        counter(stamp.version)
    }

    fn items(&self, items: &[Item]) -> Checked {
        let bytes = |item: &Item| match &item.content {
            Content::Value(value) => item.key.len() + value.len(),
            Content::Removed(_) => item.key.len(),
        };
        let all = items.iter().map(bytes).sum::<usize>();
        ensure(all <= ITEMS_BYTES || items.len() == 1, "the items are too long")?;
        each(items, PAGE_STAMPS, |item| {
            self.stamp(item.id, &item.key, item.stamp)?;
            match &item.content {
                Content::Value(content) => value(content),
                Content::Removed(_) => Ok(()),
            }
        })
    }

    fn operation(&self, Operation { id, key, action, trace: _ }: &Operation) -> Checked {
        match action {
            // It has only an id.
            Action::Locate => self.cursor(*id, key),
            Action::Find | Action::Remove => self.key_at(*id, key),
            Action::Save(content) | Action::Overwrite(content) => {
                value(content)?;
                self.key_at(*id, key)
            }
            Action::List { prefix, limit: _ } => {
                ensure(prefix.len() <= KEY_LIMIT, "a prefix is too long")?;
                self.cursor(*id, key)
            }
        }
    }

    fn outcome(&self, outcome: &Outcome) -> Checked {
        match outcome {
            Outcome::Found(content) => value(content),
            Outcome::Listed(listing) => {
                each(&listing.keys, PAGE_STAMPS, |(id, key)| self.key_at(*id, key))?;
                listing.next.iter().try_for_each(|(id, key)| self.cursor(*id, key))
            }
            Outcome::Declined(Decline::NotMine(peer)) => self.peer(peer),
            Outcome::Located
            | Outcome::Missing
            | Outcome::Saved
            | Outcome::Exists
            | Outcome::Removed
            | Outcome::Declined(Decline::Unready | Decline::Busy | Decline::Full) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
