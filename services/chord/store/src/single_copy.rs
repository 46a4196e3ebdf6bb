//! The store from Lab 5 (see `docs/origin.md`), which keeps each key on its successor and nowhere
//! else.
//!
//! A new node pulls its keys from its successor, and a leaving node hands its keys over to its
//! successor, so no key is lost as long as nodes join and leave one at a time. A crash loses the
//! node's keys. Two nodes can end up serving the same key if several nodes join at once, or if a
//! live node is mistaken for a failed one.

use std::collections::BTreeSet;
use std::time::Duration;

use chord_protocol::{
    Action, Attempt, Caller, Content, Id, Interval, Item, Key, Neighbors, Operation, Outcome, Peer,
    PeerRequest, PeerResponse, Rejection, RingHandle, Timestamp, Version, Voter,
};
use protocol::RequestId;

use crate::storage::{Copies, Storage, check_responsible};
use crate::store::Store;

/// With one copy there are no versions to compare, so all writes have this time.
const TIME: Timestamp = Timestamp { term: 0, counter: 0 };

#[derive(Debug)]
pub(crate) struct SingleCopyStore {
    store: Store,
    /// Whether the node has created the ring or pulled its keys. If it served requests any earlier,
    /// it would report those keys as missing.
    has_keys: bool,
    is_leaving: bool,
    /// A predecessor that has handed over its keys but has not left yet. If this node left at the
    /// same time, the node before them both would be told to use this one as its successor.
    leaving_predecessor: Option<Id>,
    /// The keys of the last page that it has pulled or handed over.
    page: Vec<(Id, Key)>,
    /// Only one page is in flight at a time.
    is_calling: bool,
    /// The node's neighbors when it last called its successor in this round. If they change, it
    /// calls again immediately.
    called: Option<Neighbors>,
}

impl SingleCopyStore {
    pub(crate) fn new(ring: &RingHandle) -> Self {
        Self {
            store: Store::new(ring.config().id_space()),
            has_keys: false,
            is_leaving: false,
            leaving_predecessor: None,
            page: Vec::new(),
            is_calling: false,
            called: None,
        }
    }

    fn execute(
        &mut self,
        attempt: Option<Attempt>,
        Operation { id, key, action, .. }: Operation,
        ring: &RingHandle,
    ) -> Outcome {
        let known = self.store.value(id, &key);
        match (action, attempt) {
            (Action::Locate, _) => Outcome::Located(TIME),
            (Action::Find, _) => known.cloned().map_or(Outcome::Missing, Outcome::Found),
            (Action::List { prefix, limit }, _) => {
                Outcome::Listed(self.store.list_of_node(ring.me().id, (id, key), &prefix, limit))
            }
            (_, None) => Outcome::Rejected(Rejection::Outdated),
            (Action::Remove, _) if known.is_none() => Outcome::Missing,
            (Action::Remove, _) => {
                self.store.delete(&(id, key));
                Outcome::Removed
            }
            (Action::Save(_), _) if known.is_some() => Outcome::Exists,
            (_, _) if ring.config().bytes_limit <= self.store.bytes() => {
                Outcome::Rejected(Rejection::Full)
            }
            (Action::Save(value) | Action::Overwrite(value), Some(Attempt { write, .. })) => {
                let version = Version { time: TIME, write };
                self.store.replace(Item { id, key, version, content: Content::Value(value) });
                Outcome::Saved
            }
        }
    }

    /// Asks the successor for the next page of keys, or sends it one.
    fn call_successor(&mut self, ring: &mut RingHandle) {
        let Some(successor) = ring.successors().first().cloned() else { return };
        self.is_calling = true;
        self.called = Some(neighbors(ring));
        if self.is_leaving {
            let items = self.store.first_items(Interval::new(successor.id, successor.id));
            self.page = keys_of(&items);
            let accepts = |response: &_| matches!(response, PeerResponse::HandedOver(_));
            ring.call(&successor, PeerRequest::HandOver(items), accepts);
        } else {
            let request = PeerRequest::PullKeys { received: std::mem::take(&mut self.page) };
            ring.call(&successor, request, |response| matches!(response, PeerResponse::Keys(_)));
        }
    }

    /// Gives the predecessor a page of the keys that no longer belong to this node. Other nodes get
    /// nothing, because this node still serves their ids, and a later write would be left behind.
    fn on_pull(
        &mut self,
        from: &Peer,
        received: &[(Id, Key)],
        ring: &RingHandle,
    ) -> Option<Vec<Item>> {
        if !self.has_keys || ring.predecessor() != Some(from) {
            return None;
        }
        // A response can be lost, so a key is deleted only once its arrival is confirmed.
        let others = Interval::new(ring.me().id, from.id);
        let id_space = ring.config().id_space();
        for key in received.iter().filter(|(id, _)| others.contains(*id, id_space)) {
            self.store.delete(key);
        }
        Some(self.store.first_items(others))
    }

    /// A leaving node accepts no keys, which makes neighbors leave one after another. The node with
    /// the lowest id is the exception, or a ring in which every node leaves would wait forever.
    fn on_hand_over(&mut self, from: &Peer, items: Vec<Item>, ring: &RingHandle) -> bool {
        let has_begun = self.leaving_predecessor == Some(from.id);
        let accepts = ring.is_member() && (!self.is_leaving || has_begun || ring.me().id < from.id);
        if accepts {
            self.leaving_predecessor = Some(from.id);
            items.into_iter().for_each(|item| self.store.replace(item));
        }
        accepts
    }

    /// The neighbors must not learn any earlier that this node is leaving, because the successor
    /// starts serving its ids as soon as it hears.
    fn finish_hand_over(ring: &mut RingHandle) {
        ring.begin_leaving();
        ring.announce_leave(BTreeSet::new());
    }
}

fn neighbors(ring: &RingHandle) -> Neighbors {
    let predecessor = ring.predecessor().unwrap_or(ring.me()).clone();
    Neighbors { predecessor, successor: ring.successor().clone() }
}

fn keys_of(items: &[Item]) -> Vec<(Id, Key)> {
    items.iter().map(|item| (item.id, item.key.clone())).collect()
}

impl Storage for SingleCopyStore {
    fn items(&self) -> &Store {
        &self.store
    }

    fn served_interval(&self, ring: &RingHandle) -> Option<Interval> {
        ring.own_interval().filter(|_| self.has_keys && !self.is_leaving && ring.is_member())
    }

    fn has_all_keys(&self, ring: &RingHandle) -> bool {
        self.served_interval(ring).is_some()
    }

    fn copies(&self, ring: &RingHandle) -> Copies {
        let me = Voter { peer: ring.me().clone(), identity: ring.identity() };
        Copies { group: vec![me], ..Copies::default() }
    }

    fn serve(
        &mut self,
        caller: Caller,
        attempt: Option<Attempt>,
        operation: Operation,
        ring: &mut RingHandle,
    ) {
        let outcome = match check_responsible(operation.id, ring) {
            Err(reason) => Outcome::Rejected(reason),
            Ok(()) if !self.has_all_keys(ring) => Outcome::Rejected(Rejection::NotReady),
            Ok(()) => {
                ring.totals.served += u64::from(operation.action != Action::Locate);
                self.execute(attempt, operation, ring)
            }
        };
        ring.reply(caller, outcome);
    }

    fn respond(
        &mut self,
        from: &Peer,
        request: PeerRequest,
        ring: &mut RingHandle,
    ) -> Option<PeerResponse> {
        if let PeerRequest::PullKeys { received } = request {
            return Some(PeerResponse::Keys(self.on_pull(from, &received, ring)));
        }
        let PeerRequest::HandOver(items) = request else { return None };
        Some(PeerResponse::HandedOver(self.on_hand_over(from, items, ring)))
    }

    fn on_response(
        &mut self,
        _: &Peer,
        _: RequestId,
        _: Duration,
        response: PeerResponse,
        ring: &mut RingHandle,
    ) {
        self.is_calling = false;
        if let PeerResponse::Keys(Some(items)) = response {
            self.has_keys |= items.is_empty();
            self.page = keys_of(&items);
            items.into_iter().for_each(|item| self.store.replace(item));
            if !self.page.is_empty() {
                self.call_successor(ring);
            }
        } else if response == PeerResponse::HandedOver(true) && self.leaving_predecessor.is_none() {
            std::mem::take(&mut self.page).iter().for_each(|key| self.store.delete(key));
            if self.store.bytes() == 0 {
                return Self::finish_hand_over(ring);
            }
            self.call_successor(ring);
        }
    }

    fn on_no_response(&mut self, _: &Peer, _: RequestId, _: &mut RingHandle) {
        self.is_calling = false;
    }

    fn on_created(&mut self, _: &RingHandle) {
        self.has_keys = true;
    }

    /// The node pulls in every round. If its successor has mistaken it for failed for a while, this
    /// brings back the keys that were saved there in the meantime.
    fn on_round(&mut self, _: &mut RingHandle) {
        self.called = None;
    }

    fn follow_neighbors(&mut self, ring: &mut RingHandle) {
        // A node that has lost all its peers has nobody to pull from.
        self.has_keys |= ring.is_member() && ring.successors().is_empty();
        let is_due = !self.is_calling && self.called != Some(neighbors(ring));
        self.leaving_predecessor.take_if(|id| ring.predecessor().is_none_or(|peer| peer.id != *id));
        if is_due && ring.is_member() && self.leaving_predecessor.is_none() {
            self.call_successor(ring);
        }
    }

    fn leave(&mut self, ring: &mut RingHandle) {
        self.is_leaving = true;
        self.called = None;
        if !ring.is_member() {
            ring.begin_leaving();
        }
    }

    fn continue_leaving(&mut self, ring: &mut RingHandle) {
        if self.is_leaving && ring.is_member() && ring.successors().is_empty() {
            Self::finish_hand_over(ring);
        }
        if ring.leaving_since().is_some() && !ring.is_announcing_leave() {
            ring.finish_leaving();
        }
    }
}
