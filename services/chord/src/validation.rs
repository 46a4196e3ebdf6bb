//! Validates messages from other nodes.
//!
//! Every id must be on the circle, every key and address must match its id, and no field may exceed
//! its length limit. The protocol itself decides whether a message is plausible.

use chord_protocol::{
    Action, Assignment, Body, Content, EXCLUDED_LIMIT, Fingerprint, Group, HOPS_LIMIT, Hop,
    ITEMS_BYTES, Id, Interval, Item, KEY_LIMIT, Key, Message, NodeInfo, Operation, Outcome,
    PAGE_KEYS, Page, Peer, PeerRequest, PeerResponse, RELAYS_LIMIT, REPLICAS_LIMIT, Reason,
    Rejection, SUCCESSORS_LIMIT, Step, VALUE_LIMIT, Value, Version,
};
use protocol::NodeId;

use crate::id_scheme::RingConfig;
use crate::wire;

/// Real counters stay below this limit, so the sum of two cannot overflow.
const COUNTER_LIMIT: u64 = 1 << 63;
/// The maximum number of buckets in one comparison.
const BUCKETS_LIMIT: usize = 1 << 10;

/// The maximum number of parts in an interval, and of groups in a part.
const PARTS_LIMIT: usize = 1 << 16;

/// The error is the reason why a message is invalid.
type Validation = Result<(), &'static str>;

fn ensure(is_valid: bool, problem: &'static str) -> Validation {
    if is_valid { Ok(()) } else { Err(problem) }
}

fn each<T>(all: &[T], limit: usize, check: impl Fn(&T) -> Validation) -> Validation {
    ensure(all.len() <= limit, "a list is too long")?;
    all.iter().try_for_each(check)
}

fn counter(number: u64) -> Validation {
    ensure(number < COUNTER_LIMIT, "a counter is too large")
}

fn value(value: &Value) -> Validation {
    ensure(value.len() <= VALUE_LIMIT, "a value is too long")
}

impl RingConfig {
    /// Checks a message that has arrived on the link from the node `from`.
    pub(crate) fn check(&self, from: NodeId, message: &Message) -> Validation {
        let is_on_link = |peer: &Peer| peer.node() == from;
        let is_relayed = message.relays.iter().any(is_on_link);
        ensure(is_relayed || is_on_link(&message.from), "the sender does not match the link")?;
        self.peer(&message.from)?;
        each(&message.relays, RELAYS_LIMIT, |relay| self.peer(relay))?;
        // A relay connects to the receiver's address.
        if !message.relays.is_empty() {
            self.peer(&message.to)?;
        }
        match &message.body {
            Body::Request { request, .. } => self.request(request),
            Body::Response { response, .. } => self.response(response),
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
                let id_count = u128::from(self.id_space.last().0) + 1;
                ensure(count.distance <= id_count, "a distance is longer than the id space")
            }
        }
    }

    fn request(&self, request: &PeerRequest) -> Validation {
        match request {
            PeerRequest::GetInfo | PeerRequest::Notify | PeerRequest::Preload => Ok(()),
            PeerRequest::NextHop { id, excluded } => {
                self.id(*id)?;
                each(excluded, EXCLUDED_LIMIT, |id| self.id(*id))
            }
            PeerRequest::Execute { attempt, operation } => {
                attempt.iter().try_for_each(|attempt| self.id(attempt.write.origin))?;
                self.operation(operation)
            }
            PeerRequest::Vote { interval, proposal, step } => {
                self.interval(*interval)?;
                counter(proposal.term)?;
                match step {
                    Step::Prepare => Ok(()),
                    Step::Discard(parts) => each(parts, PARTS_LIMIT, |part| self.interval(*part)),
                    Step::Accept(assignments) => self.assignments(assignments),
                    Step::Commit { group, .. } => self.group(group),
                }
            }
            PeerRequest::GetAssignments(interval) => self.interval(*interval),
            PeerRequest::Replicate(_, items) | PeerRequest::HandOver(items) => self.items(items),
            PeerRequest::PullKeys { received } => {
                each(received, PAGE_KEYS, |(id, key)| self.item_key(*id, key))
            }
            PeerRequest::Compare { interval, fingerprint, proposal: _ } => {
                self.interval(*interval)?;
                counter(fingerprint.count)
            }
            PeerRequest::Reconcile(_, Page { first, last, after, up_to, versions }) => {
                self.id(*first)?;
                self.id(*last)?;
                after.iter().chain(up_to).try_for_each(|(id, key)| self.item_key(*id, key))?;
                each(versions, PAGE_KEYS, |(id, key, version)| self.version(*id, key, *version))
            }
            PeerRequest::Leave { predecessor, successors } => {
                predecessor.iter().try_for_each(|peer| self.peer(peer))?;
                self.successors(successors)
            }
        }
    }

    fn response(&self, response: &PeerResponse) -> Validation {
        match response {
            PeerResponse::Info(info) => self.info(info),
            PeerResponse::Voted(vote) => {
                counter(vote.highest_term)?;
                self.assignments(&vote.assignments)?;
                self.info(&vote.info)
            }
            PeerResponse::Assignments(assignments) => self.assignments(assignments),
            PeerResponse::NextHop(next) => {
                next.iter().try_for_each(|(peer, reason)| self.step(peer, *reason))
            }
            PeerResponse::Executed(outcome) => self.outcome(outcome),
            PeerResponse::Keys(Some(items)) => self.items(items),
            PeerResponse::Replicated
            | PeerResponse::Keys(None)
            | PeerResponse::HandedOver(_)
            | PeerResponse::Preloaded(_)
            | PeerResponse::WrongProposal
            | PeerResponse::Compared(None) => Ok(()),
            PeerResponse::Compared(Some(buckets)) => {
                each(buckets, BUCKETS_LIMIT, |(bucket, Fingerprint { count, .. })| {
                    ensure((*bucket as usize) < BUCKETS_LIMIT, "a bucket number is out of range")?;
                    counter(*count)
                })
            }
            PeerResponse::Reconciled { missing_keys, newer_items, more: _ } => {
                each(missing_keys, PAGE_KEYS, |(id, key)| self.item_key(*id, key))?;
                self.items(newer_items)
            }
        }
    }

    fn info(&self, NodeInfo { predecessor, successors, .. }: &NodeInfo) -> Validation {
        predecessor.iter().try_for_each(|peer| self.peer(peer))?;
        self.successors(successors)
    }

    fn interval(&self, interval: Interval) -> Validation {
        self.id(interval.after)?;
        self.id(interval.to)
    }

    fn group(&self, Group { voters, copies }: &Group) -> Validation {
        let has_quorum = !voters.is_empty() && (1..=REPLICAS_LIMIT).contains(copies);
        ensure(has_quorum, "a group has no quorum")?;
        each(voters, SUCCESSORS_LIMIT + 1, |voter| self.peer(&voter.peer))
    }

    fn assignments(&self, assignments: &[(Interval, Assignment)]) -> Validation {
        each(assignments, PARTS_LIMIT, |(part, assignment)| {
            self.interval(*part)?;
            counter(assignment.term)?;
            each(&assignment.groups, PARTS_LIMIT, |group| self.group(group))
        })
    }

    fn id(&self, id: Id) -> Validation {
        ensure(self.id_space.contains(id), "an id is outside the id space")
    }

    fn peer(&self, Peer { id, address }: &Peer) -> Validation {
        self.id(*id)?;
        ensure(wire::address("", address).is_ok(), "an address is malformed")?;
        let expected = self.node(address).unwrap_or(*id);
        ensure(expected == *id, "an address does not match its id")
    }

    fn successors(&self, peers: &[Peer]) -> Validation {
        each(peers, SUCCESSORS_LIMIT, |peer| self.peer(peer))
    }

    fn step(&self, peer: &Peer, reason: Reason) -> Validation {
        let has_valid_index = match reason {
            Reason::Finger(index) => index < self.id_space.bits(),
            Reason::Successor(index) => (index as usize) < SUCCESSORS_LIMIT,
            Reason::Entry | Reason::Responsible | Reason::Redirected => true,
        };
        ensure(has_valid_index, "a finger or successor index is out of range")?;
        self.peer(peer)
    }

    fn path(&self, path: &[Hop]) -> Validation {
        each(path, HOPS_LIMIT, |hop| self.step(&hop.peer, hop.reason))
    }

    fn item_key(&self, id: Id, key: &Key) -> Validation {
        ensure((1..=KEY_LIMIT).contains(&key.len()), "a key is empty or too long")?;
        ensure(self.key(key) == id, "a key does not match its id")
    }

    /// Checks the start of a page. An empty key sorts before all other keys with the same id.
    fn cursor(&self, id: Id, key: &Key) -> Validation {
        if key.is_empty() { self.id(id) } else { self.item_key(id, key) }
    }

    fn version(&self, id: Id, key: &Key, version: Version) -> Validation {
        self.item_key(id, key)?;
        self.id(version.write.origin)?;
        counter(version.time.term)?;
        counter(version.time.counter)
    }

    fn items(&self, items: &[Item]) -> Validation {
        let total_bytes = items.iter().map(Item::bytes).sum::<usize>();
        ensure(total_bytes <= ITEMS_BYTES || items.len() == 1, "the items are too large")?;
        each(items, PAGE_KEYS, |item| {
            self.version(item.id, &item.key, item.version)?;
            match &item.content {
                Content::Value(content) => value(content),
                Content::Tombstone(_) => Ok(()),
            }
        })
    }

    fn operation(&self, Operation { id, key, action }: &Operation) -> Validation {
        match action {
            // A locate needs only an id, so its key may be empty.
            Action::Locate => self.cursor(*id, key),
            Action::Find | Action::Remove => self.item_key(*id, key),
            Action::Save(content) | Action::Overwrite(content) => {
                value(content)?;
                self.item_key(*id, key)
            }
            Action::List { prefix, limit: _ } => {
                ensure(prefix.len() <= KEY_LIMIT, "a prefix is too long")?;
                self.cursor(*id, key)
            }
        }
    }

    fn outcome(&self, outcome: &Outcome) -> Validation {
        match outcome {
            Outcome::Found(content) => value(content),
            Outcome::Listed(listing) => {
                each(&listing.keys, PAGE_KEYS, |(id, key)| self.item_key(*id, key))?;
                listing.next.iter().try_for_each(|(id, key)| self.cursor(*id, key))
            }
            Outcome::Rejected(Rejection::NotResponsible(peer)) => self.peer(peer),
            Outcome::Located(_)
            | Outcome::Missing
            | Outcome::Saved
            | Outcome::Exists
            | Outcome::Removed
            | Outcome::Rejected(
                Rejection::NotReady
                | Rejection::NoQuorum
                | Rejection::Outdated
                | Rejection::Busy
                | Rejection::Full,
            ) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
