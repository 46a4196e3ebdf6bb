//! A Raft server that records the messages it receives and reports the entries it applies.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use protocol::{Effect, Input, NodeId, Outbox, Protocol};
use raft_protocol::{
    Index, Message, Notification, Raft, Record, Request, RequestVote, RequestVoteResponse, Term,
    Timer, View,
};

#[derive(Clone, Debug)]
pub(crate) enum Report {
    Notification(Notification),
    /// The last applied entry, and the server's term when it applied it. Directly follows the last
    /// record of the step, so all earlier entries are durable.
    Applied(Index, Term),
}

/// Facts from all delivered messages, which no crash can undo.
#[derive(Debug, Default)]
pub(crate) struct Observations {
    /// Votes since the last check: voter, term and candidate.
    pub(crate) new_votes: Vec<(NodeId, Term, NodeId)>,
    /// The highest term in a message of each server.
    pub(crate) highest_term: BTreeMap<NodeId, Term>,
}

impl Observations {
    fn record(&mut self, from: NodeId, to: NodeId, message: &Message) {
        if let Message::RequestVote(RequestVote { pre_vote: true, .. })
        | Message::RequestVoteResponse(RequestVoteResponse {
            pre_vote: true,
            vote_granted: true,
            ..
        }) = message
        {
            // Its term is only proposed: no server has entered it.
            return;
        }
        if let Message::RequestVoteResponse(RequestVoteResponse {
            term, vote_granted: true, ..
        }) = message
        {
            self.new_votes.push((from, *term, to));
        }
        if let Some(term) = message.term() {
            let highest_term = self.highest_term.entry(from).or_default();
            *highest_term = term.max(*highest_term);
        }
    }
}

/// A server whose messages and progress are recorded.
#[derive(Debug)]
pub(crate) struct ObservedRaft {
    pub(crate) raft: Raft,
    pub(crate) me: NodeId,
    /// Changes with each restart of the server.
    pub(crate) incarnation: u64,
    pub(crate) observations: Arc<Mutex<Observations>>,
}

impl Protocol for ObservedRaft {
    type Message = Message;
    type Timer = Timer;
    type Request = Request;
    type Notification = Report;
    type Record = Record;
    type View = View;

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        let input = match input {
            Input::Start => Input::Start,
            Input::Message(from, message) => {
                let mut observations = self.observations.lock().expect("no step has panicked");
                observations.record(from, self.me, &message);
                Input::Message(from, message)
            }
            Input::Unreachable(peer) => Input::Unreachable(peer),
            Input::Transferring(peer) => Input::Transferring(peer),
            Input::Timeout(timer) => Input::Timeout(timer),
            Input::Request(request) => Input::Request(request),
        };
        let before = self.raft.stats();
        let mut inner = Outbox::default();
        self.raft.step(now, input, &mut inner);
        let after = self.raft.stats();
        assert!(before.term <= after.term, "terms never decrease");
        assert!(before.applied <= after.applied, "the applied index never decreases");
        if before.is_leader && after.is_leader && before.term == after.term {
            assert!(before.last <= after.last, "a leader only adds to its log");
        }

        let is_record = |effect: &Effect<Raft>| matches!(effect, Effect::Persist(_));
        let durable = inner.effects().iter().rposition(is_record).map_or(0, |last| last + 1);
        let mut effects = inner.drain();
        forward(effects.by_ref().take(durable), out);
        if before.applied < after.applied {
            out.notify(Report::Applied(after.applied, after.term));
        }
        forward(effects, out);
    }

    fn view(&self) -> View {
        self.raft.view()
    }
}

fn forward(effects: impl Iterator<Item = Effect<Raft>>, out: &mut Outbox<ObservedRaft>) {
    for effect in effects {
        match effect {
            Effect::Arm(timer, after) => out.arm(timer, after),
            Effect::Disarm(timer) => out.disarm(timer),
            Effect::Notify(notification) => out.notify(Report::Notification(notification)),
            Effect::Persist(record) => out.persist(record),
            Effect::Send(to, message) => out.send(to, message),
        }
    }
}
