//! Checks what the clients of the replayed nodes are told.

use std::collections::{BTreeMap, BTreeSet};

use chord_protocol::{Action, Operation, Outcome, Value};
use protocol::RequestId;

use crate::state::{Item, State};
use crate::voting::Voting;

#[derive(Debug, Default)]
pub(crate) struct Clients(BTreeMap<RequestId, Pending>);

#[derive(Debug)]
struct Pending {
    id: usize,
    action: Action,
    /// The latest item that any client had been told about when the operation began.
    earlier: Option<Item>,
    /// What an owner in the specification would have returned at some time since then.
    readable: BTreeSet<Option<Item>>,
}

impl Clients {
    pub(crate) fn begin(&mut self, request: RequestId, it: &Operation, by: Voting, state: &State) {
        let id = it.id.0 as usize;
        let action = it.action.clone();
        let pending = Pending { id, action, earlier: state.latest[id], readable: BTreeSet::new() };
        self.0.insert(request, pending);
        self.observe(by, state);
    }

    /// Called after every step.
    pub(crate) fn observe(&mut self, voting: Voting, state: &State) {
        for Pending { id, readable, .. } in self.0.values_mut() {
            readable.extend(state.nodes.iter().filter_map(|node| voting.read(node, *id)));
            // A write can complete, and the next one begin, within one step.
            readable.insert(state.latest[*id]);
        }
    }

    /// Checks an outcome. An operation that has failed promises nothing.
    pub(crate) fn complete(
        &mut self,
        request: RequestId,
        outcome: Option<&Outcome>,
        values: &BTreeMap<(usize, Item), Value>,
        state: &mut State,
    ) {
        let pending = self.0.remove(&request).expect("the operation has begun");
        let Pending { id, action, earlier, readable } = &pending;
        let Some(outcome) = outcome.filter(|_| !state.reported.contains(*id)) else { return };
        let value = |item: Option<Item>| values.get(&(*id, item?));
        let is_explained_by = |item: &&Option<Item>| match (action, outcome) {
            (Action::Find, Outcome::Found(found)) => value(**item) == Some(found),
            (Action::Find | Action::Remove, Outcome::Missing) => value(**item).is_none(),
            (Action::Overwrite(saved), Outcome::Saved) => value(**item) == Some(saved),
            (Action::Remove, Outcome::Removed) => earlier < *item && value(**item).is_none(),
            (_, _) => false,
        };
        let item = readable.range(earlier..).find(is_explained_by);
        let item = item.unwrap_or_else(|| panic!("{outcome:?} is not allowed for {pending:?}"));
        state.latest[*id] = state.latest[*id].max(*item);
    }
}
