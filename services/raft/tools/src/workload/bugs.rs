//! The bugs that `ensemble test raft --bug NAME` injects into Raft in the simulator.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use fault_test::{
    FaultProfile, FaultRate, InjectedBug, Model, Mutation, Outcome, Run, SharedObserver, Steppable,
    persist_last, simulate,
};
use protocol::{Effect, Input, NodeId, RequestId};
use raft_protocol::store::{Event, Item, Operation, Output, Put, Query, Revision, StoreResponse};
use raft_protocol::{
    Config, Configuration, EntryId, Error, Index, Member, MemberRole, Message, Notification, Raft,
    Record, Request, RequestVote, RequestVoteResponse, Route, ServerEvent, Term,
};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

/// The longest time between a write and the end of its sync in the simulator.
const SYNC_TIME: Duration = Duration::from_millis(6);

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: "persist-after-send",
        about: "A node responds before its vote or its entries are on disk",
        run: persist_after_send,
    },
    InjectedBug {
        name: "forget-vote",
        about: "A node does not store its vote, and votes again in the same term after a restart",
        run: forget_vote,
    },
    InjectedBug {
        name: "vote-for-anyone",
        about: "A node votes for candidates whose log lacks entries",
        run: |seed| simulate::<Cluster>(seed, mutation("vote-for-anyone")),
    },
    InjectedBug {
        name: "read-locally",
        about: "A node serves reads from its own copy without confirming them with a quorum",
        run: |seed| simulate::<Cluster>(seed, mutation("read-locally")),
    },
];

/// The change that one of the [`BUGS`] makes to the algorithm.
pub(crate) fn mutation(bug: &str) -> Mutation<Raft> {
    let none = Mutation::default();
    match bug {
        "persist-after-send" => {
            Mutation { effects: persist_last, cause: describe_early_response, ..none }
        }
        "forget-vote" => Mutation { records: remove_votes, cause: describe_forgotten_vote, ..none },
        "vote-for-anyone" => {
            Mutation { input: claim_longest_log, cause: describe_wrong_vote, ..none }
        }
        "read-locally" => Mutation { input: read_locally, cause: describe_local_read, ..none },
        _ => unreachable!("{bug} is not among the bugs"),
    }
}

/// The simulation that one of the [`BUGS`] runs, for a caller that steps through it.
pub(crate) fn prepare(
    bug: &str,
    seed: u64,
    observer: SharedObserver<Raft>,
) -> Box<dyn Steppable<Raft>> {
    match bug {
        "forget-vote" => fault_test::prepare::<Cluster<true>>(seed, mutation(bug), observer),
        _ => fault_test::prepare::<Cluster>(seed, mutation(bug), observer),
    }
}

// A mutation leaves here what it has removed, for the description of the step that follows.
thread_local! {
    static FORGOTTEN_VOTE: Cell<Option<(Term, NodeId)>> = const { Cell::new(None) };
    static CANDIDATE_LOG: Cell<Option<EntryId>> = const { Cell::new(None) };
}

fn persist_after_send(seed: u64) -> Run {
    let mut run = simulate::<Cluster>(seed, mutation("persist-after-send"));
    // An early response does harm only if its node crashes before the sync.
    run.causes.retain_mut(|(at, cause)| {
        let crash = format!("{} crashes", cause.split(' ').next().unwrap_or_default());
        cause.push_str(", and crashes");
        run.events
            .iter()
            .any(|(time, event)| (*at..=*at + SYNC_TIME).contains(time) && *event == crash)
    });
    run
}

fn describe_early_response(node: NodeId, _: &Raft, effects: &[Effect<Raft>]) -> Option<String> {
    let Some(Effect::Persist(record)) = effects.last() else { return None };
    effects.iter().find_map(|effect| {
        let Effect::Send(to, message) = effect else { return None };
        if let (Message::AppendEntriesResponse(_), Record::Append(entries)) = (message, record) {
            let index = entries.last()?.index;
            return Some(format!("{node} acknowledges entry {index} to {to} before it is on disk"));
        }
        let term = granted_vote(message)?.0;
        Some(format!("{node} votes for {to} in term {term} before the vote is on disk"))
    })
}

fn describe_forgotten_vote(node: NodeId, _: &Raft, _: &[Effect<Raft>]) -> Option<String> {
    let (term, vote) = FORGOTTEN_VOTE.take()?;
    Some(format!("{node} has forgotten its vote for {vote} in term {}", term.0))
}

fn forget_vote(seed: u64) -> Run {
    let mut run = simulate::<Cluster<true>>(seed, mutation("forget-vote"));
    // Only the votes of the term with two leaders matter.
    if let Some((_, term)) = run.violation.as_ref().and_then(|it| it.split_once(" in term ")) {
        run.causes.retain(|(_, cause)| cause.ends_with(&format!(" {term}")));
    }
    run
}

fn remove_votes(mut records: Vec<Record>) -> Vec<Record> {
    FORGOTTEN_VOTE.set(None);
    for record in &mut records {
        if let Record::HardState(term, vote) = record {
            FORGOTTEN_VOTE.set(vote.take().map(|vote| (*term, vote)));
        }
    }
    records
}

/// Disables the election restriction: each candidate seems to have the longest log.
fn claim_longest_log(_: &Raft, mut input: Input<Raft>) -> Option<Input<Raft>> {
    if let Input::Message(_, Message::RequestVote(RequestVote { term, last_log, .. })) = &mut input
    {
        CANDIDATE_LOG.set(Some(*last_log));
        *last_log = EntryId { index: Index(1 << 40), term: *term };
    }
    Some(input)
}

fn describe_wrong_vote(node: NodeId, raft: &Raft, effects: &[Effect<Raft>]) -> Option<String> {
    let theirs = CANDIDATE_LOG.take()?;
    let own = raft.entry(raft.stats().last)?.id();
    let (candidate, term) = effects.iter().find_map(|effect| {
        let Effect::Send(to, message) = effect else { return None };
        Some((to, granted_vote(message)?.0))
    })?;
    let end = |last: EntryId| format!("entry {} of term {}", last.index, last.term.0);
    ((theirs.term, theirs.index) < (own.term, own.index)).then(|| {
        let theirs = end(theirs);
        let own = end(own);
        format!(
            "{node} has {own}, but votes in term {term} for {candidate}, which ends at {theirs}"
        )
    })
}

fn read_locally(_: &Raft, input: Input<Raft>) -> Option<Input<Raft>> {
    match input {
        Input::Request(Request::Read(request_id, query, _)) => {
            Some(Input::Request(Request::StaleRead(request_id, query)))
        }
        Input::Start
        | Input::Message(..)
        | Input::Unreachable(_)
        | Input::Transferring(_)
        | Input::Timeout(_)
        | Input::Request(_) => Some(input),
    }
}

fn describe_local_read(node: NodeId, _: &Raft, effects: &[Effect<Raft>]) -> Option<String> {
    let [Effect::Notify(Notification::Response(_, response, _))] = effects else { return None };
    let is_read = matches!(response.outcome, Ok(Output::Range(_)));
    let version = response.revision;
    is_read.then(|| format!("{node} serves a read alone, from its copy up to version {version}"))
}

/// Returns the term if the message grants a vote.
fn granted_vote(message: &Message) -> Option<Term> {
    let Message::RequestVoteResponse(RequestVoteResponse { term, vote_granted, pre_vote }) =
        message
    else {
        return None;
    };
    (*vote_granted && !pre_vote).then_some(*term)
}

/// A cluster and its clients in the simulator. With `CLOSE_ELECTIONS`, a term often has several
/// candidates, and a node can restart while their requests are still on the way.
#[derive(Default)]
struct Cluster<const CLOSE_ELECTIONS: bool = false> {
    last_value: u64,
    leaders: BTreeMap<Term, NodeId>,
    /// The change that each revision has made, and the node that applied it first.
    applied: BTreeMap<Revision, (NodeId, String)>,
}

impl<const CLOSE_ELECTIONS: bool> Cluster<CLOSE_ELECTIONS> {
    /// Checks that all nodes make the same change at a revision (State Machine Safety).
    fn check_change(&mut self, node: NodeId, event: &Event) -> Result<(), String> {
        let value = event.item.as_ref().map(|item| String::from_utf8_lossy(&item.value));
        let change =
            format!("{}={}", String::from_utf8_lossy(&event.key), value.unwrap_or_default());
        let revision = event.revision;
        let (first, expected) =
            self.applied.entry(revision).or_insert_with(|| (node, change.clone()));
        if *expected == change {
            Ok(())
        } else {
            Err(format!(
                "{node} applies {change} as version {revision}, where {first} applied {expected}"
            ))
        }
    }
}

impl<const CLOSE_ELECTIONS: bool> Model for Cluster<CLOSE_ELECTIONS> {
    type Protocol = Raft;

    fn fault_profile(default: FaultProfile) -> FaultProfile {
        let ms = Duration::from_millis;
        let crashes = Some(FaultRate { interval: ms(60), duration: ms(3) });
        if CLOSE_ELECTIONS {
            FaultProfile { latency: ms(1)..=ms(60), crashes, ..default }
        } else {
            default
        }
    }

    fn node(me: NodeId, records: Vec<Record>, seed: u64) -> Raft {
        let member = |id| {
            let address = format!("n{id}:50071").into();
            (NodeId(id), Member { address, role: MemberRole::Voter })
        };
        let initial_members = Configuration { members: (1..=Self::NODES).map(member).collect() };
        let mut config = Config::new(me);
        if CLOSE_ELECTIONS {
            config.election_timeout = Duration::from_millis(150)..=Duration::from_millis(170);
        }
        Raft::new(config, initial_members, records, StdRng::seed_from_u64(seed))
    }

    fn request(
        &mut self,
        request_id: RequestId,
        random: &mut StdRng,
    ) -> (&'static str, Value, Request) {
        let name = format!("k{}", random.random_range(1..=2));
        let key = name.as_str();
        if random.random_bool(0.4) {
            let request = Request::Read(request_id, Query::get(key), Route::Forward);
            return ("get", json!({ "key": name }), request);
        }
        self.last_value += 1;
        let text = self.last_value.to_string();
        let key = key.into();
        let value = text.as_str().into();
        let put = Operation::Put(Put { key, value, with_previous: true, ..Put::default() });
        let request = Request::Propose(request_id, put.into(), Route::Forward);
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
        if let Notification::Changed(changes) = notification {
            return changes.events.iter().try_for_each(|event| self.check_change(node, event));
        }
        let Notification::Event(ServerEvent::BecameLeader(term)) = notification else {
            return Ok(());
        };
        let leader = *self.leaders.entry(*term).or_insert(node);
        if leader == node {
            Ok(())
        } else {
            Err(format!("{leader} and {node} both lead in term {}", term.0))
        }
    }

    fn describe_message(from: NodeId, to: NodeId, message: &Message) -> Option<String> {
        Some(format!("{from} votes for {to} in term {}", granted_vote(message)?.0))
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
        json!({ "value": value, "version": item.mod_revision, "created": item.create_revision })
    };
    if let Ok(Output::Put(previous)) = &response.outcome {
        let previous = previous.as_ref().map(|(_, item)| item.mod_revision);
        return json!({ "version": response.revision, "previous": previous });
    }
    let Ok(Output::Range(range)) = &response.outcome else { return json!(format!("{response:?}")) };
    json!({ "found": range.items.first().map(|(_, found)| item(found)) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn correct_algorithm_has_no_counterexample() {
        let correct = |seed| match seed % 2 {
            0 => simulate::<Cluster>(seed, Mutation::default()),
            _ => simulate::<Cluster<true>>(seed, Mutation::default()),
        };
        let found = fault_test::find(&crate::WORKLOAD, correct, 0, 50);
        assert!(found.is_none(), "{found:?}");
    }
}
