//! Raft for the lin-kv workload as a learner might write it, optionally with one typical mistake.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::machines::lin_kv;
use crate::node::{Message, Node, Outbox, Program};

/// The command of the chapter.
pub(crate) const FLAGS: &str = "-w lin-kv --node-count 3 --concurrency 2n --rate 30 \
    --time-limit 60 --nemesis all";
const ELECTION_TICKS: Range<u64> = 5..11;
const ENTRIES_LIMIT: usize = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mistake {
    NoDisk,
    ForgetsVote,
    NeverClearsVote,
    VotesTwice,
    NoLogCheck,
    NoConsistencyCheck,
    KeepsConflicts,
    TruncatesAlways,
    NoMajority,
    CommitsOldTerm,
    LeaderReads,
    FollowerReads,
}

pub(crate) const MISTAKES: [(Mistake, &str); 12] = [
    (Mistake::NoDisk, "stores nothing on disk"),
    (Mistake::ForgetsVote, "does not store its vote"),
    (Mistake::NeverClearsVote, "keeps its vote in a new term"),
    (Mistake::VotesTwice, "votes twice in a term"),
    (Mistake::NoLogCheck, "votes without comparing the logs"),
    (Mistake::NoConsistencyCheck, "appends without comparing the previous term"),
    (Mistake::KeepsConflicts, "keeps conflicting entries"),
    (Mistake::TruncatesAlways, "truncates its log on a late AppendEntries"),
    (Mistake::NoMajority, "responds before a majority has the entry"),
    (Mistake::CommitsOldTerm, "counts replicas of an old term (Figure 8)"),
    (Mistake::LeaderReads, "reads on the leader without the log"),
    (Mistake::FollowerReads, "reads on any node without the log"),
];

/// The term, the client and the body of its request.
type Entry = (u64, String, Value);

#[derive(Default)]
struct Disk {
    term: u64,
    voted_for: Option<String>,
    log: Vec<Entry>,
}

enum Role {
    /// It may know its leader.
    Follower(Option<String>),
    Candidate(BTreeSet<String>),
    /// For each peer, the entries to assume that it has, and those that it is known to have.
    Leader(BTreeMap<String, (usize, usize)>),
}

struct Raft {
    mistake: Option<Mistake>,
    forwards: bool,
    disk: Disk,
    role: Role,
    /// The number of entries that are committed and applied.
    applied: usize,
    state: Value,
    /// The `msg_id` of each client's last applied request. A forwarded request can arrive twice.
    sessions: BTreeMap<String, Option<u64>>,
    ticks_left: u64,
    random: StdRng,
}

/// A follower forwards requests to its leader, or else rejects them.
pub(crate) fn raft(mistake: Option<Mistake>, forwards: bool) -> Node {
    Node::new(Raft {
        mistake,
        forwards,
        disk: Disk::default(),
        role: Role::Follower(None),
        applied: 0,
        state: Value::Null,
        sessions: BTreeMap::new(),
        ticks_left: 0,
        random: StdRng::seed_from_u64(0),
    })
}

fn number(body: &Value, field: &str) -> usize {
    body[field].as_u64().expect("a number") as usize
}

impl Raft {
    fn has(&self, mistake: Mistake) -> bool {
        self.mistake == Some(mistake)
    }

    fn restart_timer(&mut self) {
        self.ticks_left = self.random.random_range(ELECTION_TICKS);
    }

    /// The term of the last one of this many entries.
    fn term_at(&self, length: usize) -> u64 {
        self.disk.log[..length].last().map_or(0, |(term, ..)| *term)
    }

    fn log_end(&self) -> (u64, usize) {
        (self.term_at(self.disk.log.len()), self.disk.log.len())
    }

    fn on_vote(&mut self, request: &Message, is_current: bool, out: &mut Outbox) {
        let is_free = self.disk.voted_for.as_ref().is_none_or(|node| *node == request.src);
        let end = <(u64, usize)>::deserialize(&request.body["end"]).expect("a term and a length");
        let is_granted = is_current
            && (is_free || self.has(Mistake::VotesTwice))
            && (self.log_end() <= end || self.has(Mistake::NoLogCheck));
        if is_granted {
            self.disk.voted_for = Some(request.src.clone());
            self.restart_timer();
        }
        out.respond(request, json!({ "term": self.disk.term, "success": is_granted }));
    }

    fn on_granted_vote(&mut self, voter: String, out: &mut Outbox) {
        let Role::Candidate(voters) = &mut self.role else { return };
        voters.insert(voter);
        if out.nodes.len() < 2 * voters.len() {
            let progress = out.peers().into_iter().map(|peer| (peer, (self.disk.log.len(), 0)));
            self.role = Role::Leader(progress.collect());
            self.replicate(out);
        }
    }

    fn replicate(&self, out: &mut Outbox) {
        let Role::Leader(progress) = &self.role else { return };
        for (peer, &(start, _)) in progress {
            let entries: Vec<_> = self.disk.log[start..].iter().take(ENTRIES_LIMIT).collect();
            let request = json!({
                "type": "append", "term": self.disk.term, "commit": self.applied,
                "start": start, "previous": self.term_at(start), "entries": entries,
            });
            out.request(peer, request);
        }
    }

    fn on_append(&mut self, request: &Message, is_current: bool, out: &mut Outbox) {
        let body = &request.body;
        let start = number(body, "start");
        let entries = Vec::<Entry>::deserialize(&body["entries"]).expect("entries");
        let end = start + entries.len();
        if is_current {
            self.role = Role::Follower(Some(request.src.clone()));
            self.restart_timer();
        }
        let is_accepted = is_current
            && start <= self.disk.log.len()
            && (body["previous"] == self.term_at(start) || self.has(Mistake::NoConsistencyCheck));
        if is_accepted {
            if self.has(Mistake::TruncatesAlways) {
                self.disk.log.truncate(start);
            }
            for (index, entry) in (start..).zip(entries) {
                let existing = self.disk.log.get(index);
                let keeps = |old: &Entry| old.0 == entry.0 || self.has(Mistake::KeepsConflicts);
                if !existing.is_some_and(keeps) {
                    self.disk.log.truncate(index);
                    self.disk.log.push(entry);
                }
            }
            self.commit(number(body, "commit").min(end), out);
        }
        let end = if is_accepted { end } else { self.applied };
        out.respond(request, json!({ "term": self.disk.term, "success": is_accepted, "end": end }));
    }

    fn on_append_response(&mut self, response: &Message, out: &mut Outbox) {
        let Role::Leader(progress) = &mut self.role else { return };
        let (next, matched) = progress.get_mut(&response.src).expect("a peer");
        *next = number(&response.body, "end").min(self.disk.log.len());
        if response.body["success"] == true {
            *matched = (*next).max(*matched);
        }
        let mut lengths: Vec<_> = progress.values().map(|(_, matched)| *matched).collect();
        lengths.sort_unstable();
        let on_majority = lengths[lengths.len() / 2];
        if self.term_at(on_majority) == self.disk.term || self.has(Mistake::CommitsOldTerm) {
            self.commit(on_majority, out);
        }
    }

    fn commit(&mut self, length: usize, out: &mut Outbox) {
        for (_, client, body) in self.disk.log.iter().take(length).skip(self.applied) {
            let last_id = self.sessions.entry(client.clone()).or_default();
            if body["msg_id"].as_u64() <= *last_id {
                continue;
            }
            *last_id = body["msg_id"].as_u64();
            let response = lin_kv(&mut self.state, body);
            if matches!(self.role, Role::Leader(_)) {
                out.respond(&Message { src: client.clone(), body: body.clone() }, response);
            }
        }
        self.applied = self.applied.max(length);
    }

    fn on_request(&mut self, mut request: Message, out: &mut Outbox) {
        let is_leader = matches!(self.role, Role::Leader(_));
        let reads_locally =
            self.has(Mistake::FollowerReads) || (is_leader && self.has(Mistake::LeaderReads));
        match &self.role {
            _ if request.kind() == "read" && reads_locally => {
                out.respond(&request, lin_kv(&mut self.state, &request.body));
            }
            Role::Leader(_) => {
                self.disk.log.push((self.disk.term, request.src, request.body));
                self.replicate(out);
                if self.has(Mistake::NoMajority) {
                    self.commit(self.disk.log.len(), out);
                }
            }
            // Error 11 promises that the request has no effect, but another copy of it may have.
            _ if request.body["forwarded"] == true => (),
            Role::Follower(Some(leader)) if self.forwards => {
                request.body["forwarded"] = true.into();
                out.forward(leader, &request);
            }
            Role::Follower(_) | Role::Candidate(_) => {
                out.respond(&request, json!({ "type": "error", "code": 11 }));
            }
        }
    }
}

impl Program for Raft {
    fn start(&mut self, out: &mut Outbox) {
        self.random = StdRng::seed_from_u64(out.seed);
        self.restart_timer();
        if let Some(disk) = out.disk.take() {
            self.disk = *disk.downcast().expect("the disk of a Raft");
        }
    }

    fn receive(&mut self, message: Message, out: &mut Outbox) {
        let Some(term) = message.body["term"].as_u64() else {
            return self.on_request(message, out);
        };
        if self.disk.term < term {
            self.disk.term = term;
            self.role = Role::Follower(None);
            if !self.has(Mistake::NeverClearsVote) {
                self.disk.voted_for = None;
            }
        }
        let is_current = term == self.disk.term;
        match message.kind() {
            "vote" => self.on_vote(&message, is_current, out),
            "append" => self.on_append(&message, is_current, out),
            "vote_ok" if is_current && message.body["success"] == true => {
                self.on_granted_vote(message.src, out);
            }
            "append_ok" if is_current => self.on_append_response(&message, out),
            _ => (),
        }
    }

    fn tick(&mut self, out: &mut Outbox) {
        if matches!(self.role, Role::Leader(_)) {
            return self.replicate(out);
        }
        self.ticks_left -= 1;
        if self.ticks_left == 0 {
            self.restart_timer();
            self.disk.term += 1;
            self.disk.voted_for = Some(out.id.clone());
            self.role = Role::Candidate([out.id.clone()].into());
            let request = json!({ "type": "vote", "term": self.disk.term, "end": self.log_end() });
            out.peers().iter().for_each(|peer| _ = out.request(peer, request.clone()));
        }
    }

    fn into_disk(mut self: Box<Self>) -> Option<Box<dyn Any>> {
        if self.has(Mistake::ForgetsVote) {
            self.disk.voted_for = None;
        }
        (!self.has(Mistake::NoDisk)).then(|| Box::new(self.disk) as _)
    }
}
