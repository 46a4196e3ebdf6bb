//! The rules of Raft that `ensemble test raft --bug NAME` breaks in the simulator.

use std::collections::BTreeMap;

use fault_test::{InjectedBug, Model, Mutation, Outcome, persist_last, simulate};
use protocol::{Effect, Input, NodeId, RequestId};
use raft_protocol::store::{Action, Answer, Condition, Item, Query};
use raft_protocol::{
    Config, Configuration, Index, Member, Message, Notification, Occurrence, Raft, Record, Refusal,
    Request, Route, Standing, Term,
};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: "persist-after-send",
        about: "A node answers before its disk has what the answer promises",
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
        run: |seed| simulate::<Cluster>(seed, Mutation { input: trust_log, ..Mutation::default() }),
    },
    InjectedBug {
        name: "read-locally",
        about: "A node answers reads from its own copy without asking the others",
        run: |seed| simulate::<Cluster>(seed, Mutation { input: peek, ..Mutation::default() }),
    },
];

fn vote_again(_: &Raft, mut effects: Vec<Effect<Raft>>) -> Vec<Effect<Raft>> {
    for effect in &mut effects {
        if let Effect::Send(_, Message::Vote { granted, pre: false, .. }) = effect {
            *granted = true;
        }
    }
    effects
}

/// Lets each candidate claim the longest log.
fn trust_log(_: &Raft, mut input: Input<Raft>) -> Option<Input<Raft>> {
    if let Input::Message(_, Message::RequestVote { term, last, .. }) = &mut input {
        *last = (Index(1 << 40), *term);
    }
    Some(input)
}

fn peek(_: &Raft, input: Input<Raft>) -> Option<Input<Raft>> {
    match input {
        Input::Request(Request::Read(request_id, query, _)) => {
            Some(Input::Request(Request::Peek(request_id, query)))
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
    values: u64,
    leaders: BTreeMap<Term, NodeId>,
}

impl Model for Cluster {
    type Protocol = Raft;

    fn node(me: NodeId, records: Vec<Record>, seed: u64) -> Raft {
        let member = |id| {
            let address = format!("n{id}:50071").into();
            (NodeId(id), Member { address, standing: Standing::Voter })
        };
        let founders = Configuration { members: (1..=Self::NODES).map(member).collect() };
        Raft::new(Config::of(me), founders, records, StdRng::seed_from_u64(seed))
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
        self.values += 1;
        let text = self.values.to_string();
        let (value, condition) = (text.as_bytes().into(), Condition::Always);
        let action = Action::Put { key, value, lease: None, condition };
        let request = Request::Propose(request_id, action.into(), Route::Forward);
        ("put", json!({ "key": name, "value": text }), request)
    }

    fn outcome(notification: &Notification) -> Option<(RequestId, Outcome)> {
        if let Notification::Answered(request_id, answer, _) = notification {
            return Some((*request_id, Outcome::Answered(shown(answer))));
        }
        let Notification::Refused(request_id, refusal) = notification else { return None };
        let may_be_done = *refusal == Refusal::Unknown;
        let outcome = if may_be_done { Outcome::Unknown } else { Outcome::Failed };
        Some((*request_id, outcome(format!("{refusal:?}"))))
    }

    fn check(&mut self, node: NodeId, notification: &Notification) -> Result<(), String> {
        let Notification::Occurred(Occurrence::Won(term)) = notification else { return Ok(()) };
        let leader = *self.leaders.entry(*term).or_insert(node);
        match leader == node {
            true => Ok(()),
            false => Err(format!("{leader} and {node} both lead in term {}", term.0)),
        }
    }

    fn describe_message(from: NodeId, to: NodeId, message: &Message) -> Option<String> {
        let Message::Vote { term, granted: true, pre: false } = message else { return None };
        Some(format!("{from} votes for {to} in term {}", term.0))
    }

    fn describe_notification(node: NodeId, notification: &Notification) -> Option<String> {
        let Notification::Occurred(occurrence) = notification else { return None };
        if let Occurrence::Stood(term) = occurrence {
            return Some(format!("{node} is a candidate in term {}, with its own vote", term.0));
        }
        let Occurrence::Won(term) = occurrence else { return None };
        Some(format!("{node} leads in term {}", term.0))
    }
}

/// The answer as the clients of a real cluster record it.
fn shown(answer: &Answer) -> Value {
    let item = |item: &Item| {
        let value = String::from_utf8_lossy(&item.value);
        json!({ "value": value, "version": item.version, "created": item.created })
    };
    if let Answer::Put { version, previous } = answer {
        return json!({ "version": version, "previous": previous });
    }
    let Answer::Item(found) = answer else { return json!(format!("{answer:?}")) };
    json!({ "found": found.as_ref().map(item) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn judge_finds_every_flaw_and_nothing_else() {
        fault_test::assert_finds_only_bugs(&crate::WORKLOAD, |seed| {
            simulate::<Cluster>(seed, Mutation::default())
        });
    }
}
