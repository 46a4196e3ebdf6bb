//! The bugs that `ensemble test raft --bug NAME` injects into Raft in the simulator.

use std::collections::BTreeMap;

use fault_test::{InjectedBug, Model, Mutation, Outcome, persist_last, simulate};
use protocol::{Effect, Input, NodeId, RequestId};
use raft_protocol::store::{Action, Condition, Item, Query, StoreResponse};
use raft_protocol::{
    Config, Configuration, EntryId, Error, Index, Member, MemberRole, Message, Notification, Raft,
    Record, Request, RequestVote, RequestVoteResponse, Route, ServerEvent, Term,
};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: "persist-after-send",
        about: "A node responds before its vote or its entries are on disk",
        run: |seed| {
            simulate::<Cluster>(seed, Mutation { effects: persist_last, ..Mutation::default() })
        },
    },
    InjectedBug {
        name: "forget-vote",
        about: "A node forgets that it has voted, and votes again in the same term",
        run: |seed| {
            simulate::<Cluster>(seed, Mutation { effects: vote_again, ..Mutation::default() })
        },
    },
    InjectedBug {
        name: "vote-for-anyone",
        about: "A node votes for candidates whose log lacks entries",
        run: |seed| {
            simulate::<Cluster>(seed, Mutation { input: claim_longest_log, ..Mutation::default() })
        },
    },
    InjectedBug {
        name: "read-locally",
        about: "A node serves reads from its own copy without confirming them with a quorum",
        run: |seed| {
            simulate::<Cluster>(seed, Mutation { input: read_locally, ..Mutation::default() })
        },
    },
];

fn vote_again(_: &Raft, mut effects: Vec<Effect<Raft>>) -> Vec<Effect<Raft>> {
    for effect in &mut effects {
        if let Effect::Send(
            _,
            Message::RequestVoteResponse(RequestVoteResponse {
                vote_granted, pre_vote: false, ..
            }),
        ) = effect
        {
            *vote_granted = true;
        }
    }
    effects
}

/// Lets each candidate claim the longest log.
fn claim_longest_log(_: &Raft, mut input: Input<Raft>) -> Option<Input<Raft>> {
    if let Input::Message(_, Message::RequestVote(RequestVote { term, last_log, .. })) = &mut input
    {
        *last_log = EntryId { index: Index(1 << 40), term: *term };
    }
    Some(input)
}

fn read_locally(_: &Raft, input: Input<Raft>) -> Option<Input<Raft>> {
    match input {
        Input::Request(Request::Read(request_id, query, _)) => {
            Some(Input::Request(Request::StaleRead(request_id, query)))
        }
        Input::Start
        | Input::Message(..)
        | Input::Unreachable(_)
        | Input::Timeout(_)
        | Input::Request(_) => Some(input),
    }
}

/// A cluster and its clients in the simulator.
#[derive(Default)]
struct Cluster {
    last_value: u64,
    leaders: BTreeMap<Term, NodeId>,
}

impl Model for Cluster {
    type Protocol = Raft;

    fn node(me: NodeId, records: Vec<Record>, seed: u64) -> Raft {
        let member = |id| {
            let address = format!("n{id}:50071").into();
            (NodeId(id), Member { address, role: MemberRole::Voter })
        };
        let initial_members = Configuration { members: (1..=Self::NODES).map(member).collect() };
        Raft::new(Config::new(me), initial_members, records, StdRng::seed_from_u64(seed))
    }

    fn request(
        &mut self,
        request_id: RequestId,
        random: &mut StdRng,
    ) -> (&'static str, Value, Request) {
        let name = format!("k{}", random.random_range(1..=2));
        let key = name.as_bytes().into();
        if random.random_bool(0.4) {
            let request = Request::Read(request_id, Query::Get(key), Route::Forward);
            return ("get", json!({ "key": name }), request);
        }
        self.last_value += 1;
        let text = self.last_value.to_string();
        let (value, condition) = (text.as_bytes().into(), Condition::Always);
        let action = Action::Put { key, value, lease: None, condition };
        let request = Request::Propose(request_id, action.into(), Route::Forward);
        ("put", json!({ "key": name, "value": text }), request)
    }

    fn outcome(notification: &Notification) -> Option<(RequestId, Outcome)> {
        if let Notification::Response(request_id, response, _) = notification {
            return Some((*request_id, Outcome::Succeeded(response_json(response))));
        }
        let Notification::Failed(request_id, error) = notification else { return None };
        let may_be_executed = *error == Error::Unknown;
        let outcome = if may_be_executed { Outcome::Unknown } else { Outcome::Failed };
        Some((*request_id, outcome(format!("{error:?}"))))
    }

    fn check(&mut self, node: NodeId, notification: &Notification) -> Result<(), String> {
        let Notification::Event(ServerEvent::BecameLeader(term)) = notification else {
            return Ok(());
        };
        let leader = *self.leaders.entry(*term).or_insert(node);
        match leader == node {
            true => Ok(()),
            false => Err(format!("{leader} and {node} both lead in term {}", term.0)),
        }
    }

    fn describe_message(from: NodeId, to: NodeId, message: &Message) -> Option<String> {
        let Message::RequestVoteResponse(RequestVoteResponse {
            term,
            vote_granted: true,
            pre_vote: false,
        }) = message
        else {
            return None;
        };
        Some(format!("{from} votes for {to} in term {}", term.0))
    }

    fn describe_notification(node: NodeId, notification: &Notification) -> Option<String> {
        let Notification::Event(event) = notification else { return None };
        if let ServerEvent::BecameCandidate(term) = event {
            return Some(format!("{node} is a candidate in term {}, with its own vote", term.0));
        }
        let ServerEvent::BecameLeader(term) = event else { return None };
        Some(format!("{node} leads in term {}", term.0))
    }
}

/// The response as the clients of a real cluster record it.
fn response_json(response: &StoreResponse) -> Value {
    let item = |item: &Item| {
        let value = String::from_utf8_lossy(&item.value);
        json!({ "value": value, "version": item.version, "created": item.created })
    };
    if let StoreResponse::Put { version, previous } = response {
        return json!({ "version": version, "previous": previous });
    }
    let StoreResponse::Item(found) = response else { return json!(format!("{response:?}")) };
    json!({ "found": found.as_ref().map(item) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checker_finds_every_injected_bug_and_nothing_else() {
        fault_test::assert_finds_only_bugs(&crate::WORKLOAD, |seed| {
            simulate::<Cluster>(seed, Mutation::default())
        });
    }
}
