//! Checks simulated runs of the real nodes against the specification, so that the two can't drift
//! apart. etcd-io/raft does the same with its TLA+ specification.
//!
//! Each step of a node is replayed as steps of the specification. The node may send only requests
//! that the specification has sent, must respond as the specification does, and must end up with
//! the same items. Messages carry their counterparts along, through any delay or duplication. The
//! guarantees must hold after every step, and a client may get only what the specification allows.
//!
//! These runs leave out what the specification leaves out: nodes that leave, and slow disks. They
//! are also too short for a tombstone to expire.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chord_protocol::{
    self as real, Action, Body, Config, Content, Event, Id, IdSpace, Interval, Key, Mode,
    Operation, Outcome, Peer, PeerRequest, PeerResponse, Proposal, Step, Value,
};
use chord_store::{Change, Chord, Notification, Stage, Timer};
use protocol::{Effect, Input, LinkReport, NodeId, Outbox, Protocol, RequestId};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use rand::{Rng as _, SeedableRng as _};
use simulator::{FaultProfile, Simulator};

use crate::clients::Clients;
use crate::set::Set;
use crate::state::{Assignment, Candidate, Election, Group, Item, NODES, Request, Response, State};
use crate::voting::Voting;

/// The ring has an id for each of the specification's nodes, and each id has this one key.
const BITS: u32 = NODES.ilog2();
const KEY: Key = Key::from_static(b"key");
const ROUND: Duration = Duration::from_millis(100);

/// A message's counterpart in the specification.
#[derive(Clone, Debug, Default)]
struct Counterpart {
    election: Election,
    requests: Vec<Request>,
    responses: Vec<Response>,
}

/// The state of the specification, and what is needed to translate into it.
#[derive(Debug)]
struct Replay {
    voting: Voting,
    state: State,
    /// The real identity of each running node, and the specification's for each real one.
    running: BTreeMap<usize, u64>,
    identities: BTreeMap<u64, usize>,
    /// The elections by term and candidate.
    elections: BTreeMap<(u64, u64), Election>,
    values: BTreeMap<(usize, Item), Value>,
    /// The responses that each node still owes, in order.
    owed: [VecDeque<Counterpart>; NODES],
    /// The nodes that the operator has told to forget a voter.
    forgetting: Set,
    reported: Set,
    clients: Clients,
}

impl Replay {
    fn start(&mut self, node: usize, identity: u64) {
        if let Some(before) = self.running.insert(node, identity) {
            self.voting.crash(&mut self.state, node, before != identity);
        }
        self.identities.insert(identity, self.state.nodes[node].identity);
        self.owed[node].clear();
    }

    fn on_request(&mut self, node: usize, mut message: Counterpart) {
        let mut voter = self.state.nodes[node].clone();
        let vote = |request| self.voting.vote(&mut voter, message.election, request);
        message.responses = message.requests.iter().filter_map(vote).collect();
        // A real node stores all the items of a message or none.
        let is_write = matches!(message.requests[0], Request::Store(..));
        if is_write && message.responses.len() < message.requests.len() {
            message.responses.clear();
        } else {
            self.state.nodes[node] = voter;
        }
        self.owed[node].push_back(message);
    }

    /// A real comparison takes several requests, and each of them fetches only some of the items.
    fn on_response(&mut self, from: usize, message: Counterpart, stored: &[(usize, Item)]) {
        let node = message.election.node();
        for response in message.responses {
            if let Response::Item(id, Some(item)) = response
                && self.state.nodes[node].slots[id].item < Some(item)
                && !stored.contains(&(id, item))
            {
                continue;
            }
            self.voting.receive(&mut self.state, message.election, from, response);
        }
    }

    fn on_assignment(&mut self, node: usize, part: Interval, assignment: &real::Assignment) {
        let Assignment { term, is_committed, groups } = self.assignment(assignment);
        for id in ids(part).iter().filter(|_| is_committed) {
            let release = Request::Release(id, groups[0]);
            let mut sent = self.state.network.iter();
            let found = sent.find(|(from, request)| from.term == term && *request == release);
            let (from, _) = *found.expect("the group has been committed");
            self.voting.vote(&mut self.state.nodes[node], from, &release);
        }
    }

    /// Advances a node's candidate until it has reached this stage.
    fn reach(&mut self, election: Election, stage: Stage) {
        let Self { voting, state, .. } = self;
        let node = election.node();
        let forgets = self.forgetting.contains(node);
        loop {
            let candidate = state.nodes[node].candidate.as_ref();
            let candidate = candidate.filter(|candidate| candidate.election == election);
            if stage <= candidate.expect("the election has not been superseded").stage {
                return;
            }
            if voting.advance(state, node, forgets).is_none() {
                voting.wait_for_leases(state, node);
                let result = voting.advance(state, node, forgets);
                assert!(result.is_some(), "{stage:?} is too early: {:?}", state.nodes[node]);
            }
        }
    }

    /// Executes the writes among the `stored` items, and then takes the steps of the candidate.
    fn follow_candidate(&mut self, node: usize, chord: &Chord, stored: &[(usize, Item)]) {
        for &(id, item) in stored {
            if self.state.nodes[node].slots[id].item < Some(item) {
                self.voting.write(&mut self.state, node, id, item).expect("the node may write");
            }
        }
        let Some((Proposal { term, candidate }, interval, replicas, copies, stage)) =
            chord.election()
        else {
            return self.voting.crash(&mut self.state, node, false);
        };
        let election = Election {
            term: term as u32,
            candidate: self.identities[&candidate],
            ids: ids(interval),
            group: Set::of(replicas.iter().map(number).chain([node])),
            copies,
        };
        if self.elections.insert((term, candidate), election).is_none() {
            self.voting.campaign(&mut self.state, election).expect("the term is a new one");
        }
        // A promise doesn't depend on the group, so the candidate may as well have begun with the
        // interim group that it has just chosen.
        if let Some(candidate) = &mut self.state.nodes[node].candidate
            && (candidate.election.term, candidate.stage) == (election.term, Stage::Prepare)
        {
            candidate.election = election;
        }
        self.reach(election, stage);
    }

    /// Returns a request's counterpart, after checking that the specification has sent it.
    fn check_request(&self, to: usize, request: &PeerRequest) -> Option<Counterpart> {
        let Proposal { term, candidate } = proposal_of(request)?;
        let election = self.elections[&(term, candidate)];
        let is_match = |sent: &Request| match (request, sent) {
            (PeerRequest::Vote { step, .. }, sent) => self.is_step(to, step, sent),
            (PeerRequest::Replicate(_, items), Request::Store(id, sent)) => {
                items.iter().any(|real| item(real) == (*id, *sent))
            }
            (PeerRequest::Compare { .. } | PeerRequest::Reconcile(..), Request::Fetch(_)) => true,
            (_, _) => false,
        };
        let sent = self.state.network.range((election, Request::Prepare)..);
        let sent = sent.take_while(|(from, _)| *from == election).map(|(_, request)| request);
        let requests: Vec<_> = sent.filter(|sent| is_match(sent)).cloned().collect();
        let count = if let PeerRequest::Replicate(_, items) = request { items.len() } else { 1 };
        assert!(count <= requests.len(), "the specification has not sent {request:?}");
        Some(Counterpart { election, requests, responses: Vec::new() })
    }

    fn is_step(&self, to: usize, step: &Step, request: &Request) -> bool {
        match (step, request) {
            (Step::Prepare, Request::Prepare) => true,
            (Step::Discard(parts), Request::Discard(outdated)) => {
                let is_named = |id| parts.iter().any(|part| ids(*part).contains(id));
                (0..NODES).all(|id| outdated[id].contains(to) == is_named(id))
            }
            (Step::Accept(parts), Request::Accept(joint)) => self.agree(parts, joint),
            (Step::Commit { group, .. }, Request::Commit(sent)) => self.group(group) == *sent,
            (_, _) => false,
        }
    }

    /// Returns a response's counterpart, after checking that the specification gives it too.
    fn check_response(&mut self, node: usize, response: &PeerResponse) -> Option<Counterpart> {
        let is_granted = match response {
            PeerResponse::Voted(vote) => vote.is_granted,
            PeerResponse::WrongProposal => false,
            PeerResponse::Replicated
            | PeerResponse::Compared(_)
            | PeerResponse::Reconciled { .. } => true,
            PeerResponse::Info(_)
            | PeerResponse::NextHop(_)
            | PeerResponse::Executed(_)
            | PeerResponse::Assignments(_)
            | PeerResponse::Preloaded(_)
            | PeerResponse::Keys(_)
            | PeerResponse::HandedOver(_) => return None,
        };
        let owed = self.owed[node].pop_front().expect("the node has received a request");
        assert!(!is_granted || !owed.responses.is_empty(), "{response:?} must be a rejection");
        if let (PeerResponse::Voted(vote), [Response::Promise { assignments, .. }]) =
            (response, &owed.responses[..])
        {
            let known = owed.election.ids.iter().filter(|id| assignments[*id].term != 0);
            let named = vote.assignments.iter().flat_map(|(part, _)| ids(*part).iter());
            assert_eq!(Set::of(known), Set::of(named), "{response:?}");
            assert!(self.agree(&vote.assignments, assignments), "{response:?} {assignments:?}");
        }
        is_granted.then_some(owed)
    }

    fn check_node(&self, node: usize, chord: &Chord) {
        let specified = &self.state.nodes[node];
        for (id, slot) in specified.slots.iter().enumerate() {
            let value = slot.item.and_then(|item| self.values.get(&(id, item)));
            assert_eq!(chord.value(Id(id as u64), &KEY), value, "node {node}, id {id}");
        }
        let served = chord.ready().map(ids).unwrap_or_default();
        assert!(served.is_subset(self.voting.served(specified)), "no lease: {specified:?}");
        let writes = specified.candidate.as_ref().map_or(0, |owner| owner.writing.len());
        assert!(writes <= chord.view().pending_writes, "no quorum: {specified:?}");
        assert_eq!(self.reported, self.state.reported, "the ids that may have lost writes");
        for id in (0..NODES).filter(|id| !self.reported.contains(*id)) {
            assert!(self.voting.has_one_owner(&self.state, id), "id {id} has two owners");
            assert!(self.voting.has_fresh_reads(&self.state, id), "id {id} has a stale read");
            assert!(self.voting.is_durable(&self.state, id), "id {id} has lost a write");
        }
    }

    fn agree(&self, parts: &[(Interval, real::Assignment)], assignments: &[Assignment]) -> bool {
        parts.iter().all(|(part, real)| {
            ids(*part).iter().all(|id| assignments[id] == self.assignment(real))
        })
    }

    fn assignment(&self, real: &real::Assignment) -> Assignment {
        let groups = real.groups.iter().map(|group| self.group(group)).collect();
        Assignment { term: real.term as u32, is_committed: real.is_committed, groups }
    }

    fn group(&self, real: &real::Group) -> Group {
        let identity = |voter: &real::Voter| self.identities[&voter.identity];
        Group {
            owner: identity(&real.voters[0]),
            voters: Set::of(real.voters.iter().map(identity)),
            copies: real.copies,
        }
    }
}

/// The election that a request belongs to.
fn proposal_of(request: &PeerRequest) -> Option<Proposal> {
    let (PeerRequest::Vote { proposal, .. }
    | PeerRequest::Replicate(proposal, _)
    | PeerRequest::Compare { proposal, .. }
    | PeerRequest::Reconcile(proposal, _)) = request
    else {
        return None;
    };
    Some(*proposal)
}

fn item(real: &real::Item) -> (usize, Item) {
    let real::Timestamp { term, counter } = real.version.time;
    let is_tombstone = matches!(real.content, Content::Tombstone(_));
    (real.id.0 as usize, Item { term: term as u32, counter: counter as u32, is_tombstone })
}

fn ids(interval: Interval) -> Set {
    Set::of((0..NODES).filter(|id| interval.contains(Id(*id as u64), IdSpace::new(BITS))))
}

fn number(peer: &Peer) -> usize {
    peer.id.0 as usize
}

/// A real node whose steps are replayed.
#[derive(Debug)]
struct Traced {
    chord: Chord,
    replay: Arc<Mutex<Replay>>,
}

impl Traced {
    /// Replays what a step has received and done, before its messages are checked.
    fn replay(
        &self,
        received: Option<(real::Message, Option<Counterpart>)>,
        effects: &[Effect<Chord>],
    ) {
        let mut replay = self.replay.lock().expect("not poisoned");
        let node = number(self.chord.ring().me());
        let mut stored = Vec::new();
        for effect in effects {
            if let Effect::Persist(record) | Effect::Write(record) = effect {
                for change in record {
                    let Change::Item(real) = change else { continue };
                    stored.push(item(real));
                    if let Content::Value(value) = &real.content {
                        replay.values.insert(item(real), value.clone());
                    }
                }
            } else if let Effect::Notify(Notification::Event(Event::KeysMayBeLost(part))) = effect {
                replay.reported = replay.reported | ids(*part);
            }
        }
        // A node ignores a response that comes after the timeout.
        let is_awaited = |id| {
            effects.iter().any(|it| matches!(it, Effect::Disarm(Timer::Rpc(call)) if *call == id))
        };
        match received.map(|(message, counterpart)| (message.from, message.body, counterpart)) {
            Some((_, Body::Request { .. }, Some(request))) => replay.on_request(node, request),
            Some((_, Body::Request { request: PeerRequest::Execute { operation, .. }, .. }, _)) => {
                let may_read =
                    replay.voting.read(&replay.state.nodes[node], operation.id.0 as usize);
                assert!(may_read.is_some() || !effects.iter().any(is_found), "{operation:?}");
            }
            Some((from, Body::Response { request_id, response }, counterpart))
                if is_awaited(request_id) =>
            {
                if let PeerResponse::Assignments(parts) = response {
                    parts.iter().for_each(|(part, known)| replay.on_assignment(node, *part, known));
                } else if let Some(response) = counterpart {
                    replay.on_response(number(&from), response, &stored);
                }
            }
            Some(_) | None => (),
        }
        // An interim group's term may end in the step in which it is won.
        if let Some(Candidate { election, .. }) = replay.state.nodes[node].candidate
            && effects.iter().any(|effect| is_elected(effect, election))
        {
            replay.reach(election, Stage::Commit);
        }
        replay.follow_candidate(node, &self.chord, &stored);
        let Replay { voting, state, clients, values, .. } = &mut *replay;
        clients.observe(*voting, state);
        for effect in effects {
            if let Effect::Notify(Notification::Completed(request, result)) = effect {
                let outcome = result.as_ref().ok().map(|result| &result.outcome);
                clients.complete(*request, outcome, values, state);
            }
        }
        replay.check_node(node, &self.chord);
    }
}

fn is_elected(effect: &Effect<Chord>, election: Election) -> bool {
    let Effect::Notify(Notification::Event(event)) = effect else { return false };
    matches!(event, Event::Elected { term, .. } if *term == u64::from(election.term))
}

fn is_found(effect: &Effect<Chord>) -> bool {
    let Effect::Send(_, message) = effect else { return false };
    let Body::Response { response, .. } = &message.body else { return false };
    matches!(response, PeerResponse::Executed(Outcome::Found(_)))
}

impl Protocol for Traced {
    type Message = (real::Message, Option<Counterpart>);
    type Timer = Timer;
    type Request = chord_store::Request;
    type Notification = Notification;
    type Record = chord_store::Record;
    type View = chord_store::View;

    const USES_HINTS: bool = Chord::USES_HINTS;

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        let me = self.chord.ring().me().clone();
        let node = number(&me);
        let mut received = None;
        let input = match input {
            Input::Start => {
                self.replay.lock().expect("not poisoned").start(node, self.chord.view().identity);
                Input::Start
            }
            Input::Message(from, message) => {
                Input::Message(from, received.insert(message).0.clone())
            }
            Input::Unreachable(peer) => Input::Unreachable(peer),
            Input::Transferring(peer) => Input::Transferring(peer),
            Input::Synced(count) => Input::Synced(count),
            Input::Timeout(timer) => Input::Timeout(timer),
            Input::Request(request) => {
                if let chord_store::Request::Execute(id, operation, ..) = &request {
                    let Replay { voting, state, clients, .. } =
                        &mut *self.replay.lock().expect("not poisoned");
                    clients.begin(*id, operation, *voting, state);
                }
                Input::Request(request)
            }
        };
        let mut effects = Outbox::default();
        self.chord.step(now, input, &mut effects);
        let mut relayed = received.take_if(|(message, _)| message.to != me);
        self.replay(received, effects.effects());
        let mut replay = self.replay.lock().expect("not poisoned");
        for effect in effects.drain() {
            match effect {
                Effect::Send(next, message) => {
                    let counterpart = match &message.body {
                        body if let Some((_, it)) = relayed.take_if(|(it, _)| it.body == *body) => {
                            it
                        }
                        Body::Request { request, .. } => {
                            replay.check_request(number(&message.to), request)
                        }
                        Body::Response { response, .. } => replay.check_response(node, response),
                        Body::Route(_) | Body::Routed { .. } | Body::Count(_) => None,
                    };
                    out.send(next, (message, counterpart));
                }
                Effect::Arm(timer, after) => out.arm(timer, after),
                Effect::Disarm(timer) => out.disarm(timer),
                Effect::Notify(notification) => out.notify(notification),
                Effect::Persist(record) => out.persist(record),
                Effect::Write(record) => out.write(record),
            }
        }
    }

    fn set_links(&mut self, report: &LinkReport) {
        self.chord.set_links(report);
    }

    fn round_trips_per_request(&self) -> u32 {
        self.chord.round_trips_per_request()
    }

    fn view(&self) -> chord_store::View {
        self.chord.view()
    }
}

/// Runs a ring under random faults, and returns the state that the specification has reached.
fn run(seed: u64) -> State {
    let mut random = StdRng::seed_from_u64(seed);
    let count = random.random_range(3..=6);
    let nodes = (0..NODES as u64).map(NodeId).choose_multiple(&mut random, count);
    let copies = random.random_range(2..=3);
    let preload_bytes = if seed.is_multiple_of(2) { 0 } else { u64::MAX };
    let replay = Arc::new(Mutex::new(Replay {
        voting: Voting { copies, without: None },
        state: State::new(NODES, NODES, nodes[0].0 as usize, copies),
        running: BTreeMap::new(),
        identities: BTreeMap::new(),
        elections: BTreeMap::new(),
        values: BTreeMap::new(),
        owed: Default::default(),
        forgetting: Set::default(),
        reported: Set::default(),
        clients: Clients::default(),
    }));
    let peer = |node: NodeId| Peer { id: node.into(), address: node.to_string().into() };
    let mut contacts = Vec::new();
    let mut ring = Simulator::new(seed, [nodes[0]], {
        let all: Vec<_> = nodes.iter().copied().map(peer).collect();
        let replay = replay.clone();
        move |me, records, seed| {
            let config = Config {
                replicas: copies,
                preload_bytes,
                create_after: contacts.is_empty().then_some(Duration::ZERO),
                ..timing(peer(me), seed)
            };
            // Only the first node has no contacts, so there is one ring.
            let contacts = std::mem::replace(&mut contacts, all.clone());
            let random = StdRng::seed_from_u64(seed);
            let chord = Chord::restore(config, contacts, records.into(), random);
            Traced { chord, replay: replay.clone() }
        }
    });
    ring.set_fault_profile(unreliable_network());
    let mut gone = Vec::new();
    for number in 0..600 {
        ring.run_until(ring.now() + ROUND / 3, |_, _| ());
        let node = *nodes.choose(&mut random).expect("there are nodes");
        match random.random_range(0..100) {
            _ if gone.contains(&node) => {
                let other = *nodes.choose(&mut random).expect("there are nodes");
                replay.lock().expect("not poisoned").forgetting.insert(other.0 as usize);
                ring.request(other, chord_store::Request::Forget(vec![node.into(), other.into()]));
            }
            _ if !ring.is_up(node) => ring.start(node),
            0..2 => ring.crash(node),
            2 if 200 < number => {
                ring.crash(node);
                ring.wipe(node);
                if random.random() {
                    gone.push(node);
                    let mut replay = replay.lock().expect("not poisoned");
                    let Replay { voting, state, .. } = &mut *replay;
                    voting.crash(state, node.0 as usize, true);
                }
            }
            3..6 => ring.partition([node, *nodes.choose(&mut random).expect("there are nodes")]),
            6..10 => ring.heal_all_links(),
            10 => outlast_lease(&mut ring, node),
            _ => ring.request(node, request(number, &mut random)),
        }
    }
    replay.lock().expect("not poisoned").state.clone()
}

/// A third of the nodes are patient. When one is cut off, it serves until its long lease ends,
/// while the others are already waiting to take over. Only the margin for drift keeps them apart.
fn timing(me: Peer, seed: u64) -> Config {
    let (rpc_timeout, max_timeouts) = if seed.is_multiple_of(3) { (4, 4) } else { (1, 2) };
    Config {
        stabilize_interval: ROUND,
        rpc_timeout: rpc_timeout * ROUND,
        max_timeouts,
        ..Config::new(me, BITS)
    }
}

/// Cuts a node off without a hint, and makes it take steps, so that the moment when it stops
/// serving is checked too.
fn outlast_lease(ring: &mut Simulator<Traced>, node: NodeId) {
    ring.heal_all_links();
    ring.run_until(ring.now() + 5 * ROUND, |_, _| ());
    ring.set_fault_profile(FaultProfile { hint: 0.0, ..unreliable_network() });
    ring.partition([node]);
    for _ in 0..200 {
        ring.run_until(ring.now() + ROUND / 20, |_, _| ());
        ring.request(node, chord_store::Request::Cancel(RequestId(u64::MAX)));
    }
    ring.set_fault_profile(unreliable_network());
}

fn unreliable_network() -> FaultProfile {
    FaultProfile {
        latency: Duration::from_millis(1)..=Duration::from_millis(10),
        is_fifo: false,
        spike_probability: 0.02,
        max_latency: 10 * ROUND,
        loss: 0.02,
        duplication: 0.05,
        hint: 0.5,
        false_hint: 0.01,
        // The most that leases allow.
        drift_ppm: 50_000,
        ..FaultProfile::reliable()
    }
}

fn request(number: u64, random: &mut StdRng) -> chord_store::Request {
    let actions = [Action::Find, Action::Overwrite(number.to_string().into()), Action::Remove];
    let action = actions.choose(random).expect("there are actions").clone();
    let operation = Operation { id: Id(random.random_range(0..NODES as u64)), key: KEY, action };
    chord_store::Request::Execute(RequestId(number), operation, Mode::Iterative, 10 * ROUND)
}

#[test]
fn real_nodes_take_only_steps_of_the_specification() {
    let mut commits = 0;
    let mut losses = 0;
    for seed in 0..200 {
        let State { network, reported, .. } = run(seed);
        commits += network.iter().filter(|(_, sent)| matches!(sent, Request::Commit(_))).count();
        losses += usize::from(!reported.is_empty());
    }
    assert!(1_000 < commits && 10 < losses, "{commits} commits, {losses} losses");
}
