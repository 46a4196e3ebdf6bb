//! Byzantine nodes, which send arbitrary messages. They may corrupt keys and groups,
//! but must not crash or overload other nodes, or leave a caller without a response.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chord_model::{Members, key_id};
use chord_protocol::{
    Action, Assignment, Attempt, Body, Config, Content, Fingerprint, Group, Hop, Id, IdSpace,
    Interval, Item, Key, MemberCount, Message, Mode, NodeInfo, Operation, Outcome, Page, Peer,
    PeerRequest, PeerResponse, Proposal, Reason, Rejection, Route, Step as VoteStep, Timestamp,
    Version, Vote, Voter, WriteId,
};
use chord_store::{Chord, Notification, Record, Request, Timer, View};
use protocol::{Effect, Input, NodeId, Outbox, Protocol, RequestId};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use simulator::testing::seeds;
use simulator::{FaultProfile, Simulator, Step};

use crate::{ms, operation, peer};

const PERIOD: Duration = ms(20);
const TIMEOUT: Duration = ms(1_000);
const BITS: [u32; 3] = [5, 16, 64];

#[derive(Debug)]
enum Node {
    Honest(Box<Chord>),
    Byzantine(Box<ByzantineNode>),
}

#[derive(Debug)]
struct ByzantineNode {
    me: Peer,
    id_space: IdSpace,
    others: Vec<Peer>,
    random: StdRng,
    requests: Vec<RequestId>,
    view: View,
}

impl Protocol for Node {
    type Message = Message;
    type Timer = Timer;
    type Request = Request;
    type Notification = Notification;
    type Record = Record;
    type View = View;

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        match self {
            Self::Honest(chord) => {
                let mut effects = Outbox::default();
                let input = match input {
                    Input::Start => Input::Start,
                    Input::Message(from, message) => Input::Message(from, message),
                    Input::Unreachable(node) => Input::Unreachable(node),
                    Input::Synced(count) => Input::Synced(count),
                    Input::Transferring(node) => Input::Transferring(node),
                    Input::Timeout(timer) => Input::Timeout(timer),
                    Input::Request(request) => Input::Request(request),
                };
                chord.step(now, input, &mut effects);
                for effect in effects.drain() {
                    match effect {
                        Effect::Arm(timer, after) => out.arm(timer, after),
                        Effect::Disarm(timer) => out.disarm(timer),
                        Effect::Notify(notification) => out.notify(notification),
                        Effect::Persist(record) => out.persist(record),
                        Effect::Write(record) => out.write(record),
                        Effect::Send(to, message) => out.send(to, message),
                    }
                }
            }
            Self::Byzantine(byzantine) => byzantine.step(input, out),
        }
    }

    fn view(&self) -> View {
        match self {
            Self::Honest(chord) => chord.view(),
            Self::Byzantine(byzantine) => byzantine.view.clone(),
        }
    }
}

impl ByzantineNode {
    fn step(&mut self, input: Input<Node>, out: &mut Outbox<Node>) {
        match input {
            Input::Message(_, Message { from, body, .. }) => match body {
                Body::Request { request_id, request } => {
                    self.requests.push(request_id);
                    // Some responses have the wrong type.
                    let has_right_type = self.random.random_bool(0.9);
                    let request = if has_right_type { request } else { self.request() };
                    let response = self.response(&request);
                    self.send(from, Body::Response { request_id, response }, out);
                }
                Body::Route(route) if self.random.random() => {
                    let outcome = self.outcome();
                    let path = self.path();
                    let to = route.origin;
                    self.send(
                        to,
                        Body::Routed { request_id: route.request_id, outcome, path },
                        out,
                    );
                }
                Body::Count(count) => {
                    let count = MemberCount { distance: self.random.random(), ..count };
                    self.send(from, Body::Count(count), out);
                }
                Body::Response { .. } | Body::Route(_) | Body::Routed { .. } => (),
            },
            Input::Start | Input::Timeout(_) => {
                out.arm(Timer::Stabilize, PERIOD);
                let to =
                    self.others.choose(&mut self.random).expect("the list is not empty").clone();
                let body = self.body();
                self.send(to, body, out);
            }
            Input::Unreachable(_)
            | Input::Transferring(_)
            | Input::Synced(_)
            | Input::Request(_) => (),
        }
    }

    fn send(&mut self, to: Peer, body: Body, out: &mut Outbox<Node>) {
        let from = if self.random.random_bool(0.9) { self.me.clone() } else { self.peer() };
        out.send(to.node(), Message { from, to, relays: vec![], ring: None, body });
    }

    /// A random id, often close to that of another node, sometimes outside the circle.
    fn id(&mut self) -> Id {
        let near = self.others.choose(&mut self.random).expect("the list is not empty").id;
        match self.random.random_range(0..12) {
            0 => Id(self.random.random()),
            1 => Id(u64::MAX),
            2 => Id(1 << (self.id_space.bits() - 1) << 1),
            3 => self.me.id,
            4 => self.id_space.after(near, 1),
            5 => Id(near.0.wrapping_sub(1)),
            6..9 => self.id_space.after(Id(0), self.random.random()),
            _ => near,
        }
    }

    fn peer(&mut self) -> Peer {
        peer(self.id().0)
    }

    fn random_list<T>(&mut self, max: usize, mut one: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..self.random.random_range(0..=max)).map(|_| one(self)).collect()
    }

    fn key(&mut self) -> Key {
        format!("key {}", self.random.random_range(0..30)).into_bytes().into()
    }

    fn number(&mut self) -> u64 {
        if self.random.random_bool(0.1) { u64::MAX } else { self.random.random_range(0..50) }
    }

    fn version(&mut self) -> Version {
        let write = WriteId { origin: self.id(), request_id: RequestId(self.random.random()) };
        Version { time: Timestamp { term: self.number(), counter: self.number() }, write }
    }

    fn interval(&mut self) -> Interval {
        Interval::new(self.id(), self.id())
    }

    fn group(&mut self) -> Group {
        let voters =
            self.random_list(6, |node| Voter { peer: node.peer(), identity: node.number() });
        Group { voters, copies: self.random.random_range(0..5) }
    }

    fn assignments(&mut self) -> Vec<(Interval, Assignment)> {
        self.random_list(3, |node| {
            let term = node.number();
            let is_committed = node.random.random();
            let interval = node.interval();
            (interval, Assignment { term, is_committed, groups: node.random_list(2, Self::group) })
        })
    }

    fn election_step(&mut self) -> VoteStep {
        let lease = Duration::from_secs(self.number());
        let replicated = Some(self.number()).filter(|counter| *counter != 0);
        match self.random.random_range(0..4) {
            0 => VoteStep::Prepare,
            1 => VoteStep::Discard(self.random_list(3, Self::interval)),
            2 => VoteStep::Accept(self.assignments()),
            _ => VoteStep::Commit { group: self.group(), lease, replicated },
        }
    }

    fn info(&mut self) -> NodeInfo {
        NodeInfo {
            member: self.random.random_bool(0.8),
            predecessor: self.random.random::<bool>().then(|| self.peer()),
            successors: self.random_list(40, Self::peer),
            has_space: self.random.random(),
            leaving: self.random.random(),
            is_aside: self.random.random(),
            has_many_keys: self.random.random(),
            is_preloading: self.random.random(),
            has_slow_disk: self.random.random(),
        }
    }

    fn item(&mut self) -> Item {
        let content = match self.random.random_range(0..3) {
            0 => Content::Tombstone(Duration::from_secs(self.random.random_range(0..1_000))),
            1 => Content::Tombstone(Duration::MAX),
            _ => Content::Value(b"forged".as_slice().into()),
        };
        Item { id: self.id(), key: self.key(), version: self.version(), content }
    }

    fn fingerprint(&mut self) -> Fingerprint {
        Fingerprint { count: self.random.random(), hash: self.random.random() }
    }

    fn reason(&mut self) -> Reason {
        match self.random.random_range(0..5) {
            0 => Reason::Entry,
            1 => Reason::Finger(self.random.random()),
            2 => Reason::Successor(self.random.random()),
            3 => Reason::Redirected,
            _ => Reason::Responsible,
        }
    }

    fn path(&mut self) -> Vec<Hop> {
        self.random_list(200, |byzantine| Hop {
            peer: byzantine.peer(),
            reason: byzantine.reason(),
            latency: None,
            responded: byzantine.random.random(),
        })
    }

    fn outcome(&mut self) -> Outcome {
        match self.random.random_range(0..8) {
            0 => Outcome::Located(self.version().time),
            1 => Outcome::Found(b"forged".as_slice().into()),
            2 => Outcome::Missing,
            3 => Outcome::Saved,
            4 => Outcome::Rejected(Rejection::NotReady),
            5 => Outcome::Rejected(Rejection::Busy),
            _ => Outcome::Rejected(Rejection::NotResponsible(self.peer())),
        }
    }

    fn page(&mut self) -> Page {
        let item_key = |byzantine: &mut Self| (byzantine.id(), byzantine.key());
        Page {
            first: self.id(),
            last: self.id(),
            after: self.random.random::<bool>().then(|| item_key(self)),
            up_to: self.random.random::<bool>().then(|| item_key(self)),
            versions: self.random_list(20, |byzantine| {
                (byzantine.id(), byzantine.key(), byzantine.version())
            }),
        }
    }

    fn operation(&mut self) -> Operation {
        let action = match self.random.random_range(0..6) {
            4 => Action::Overwrite(b"forged".as_slice().into()),
            5 => Action::List { prefix: self.key(), limit: self.random.random_range(0..9) },
            0 => Action::Locate,
            1 => Action::Find,
            2 => Action::Save(b"forged".as_slice().into()),
            _ => Action::Remove,
        };
        operation(self.id(), self.key(), action)
    }

    fn request(&mut self) -> PeerRequest {
        let Version { time: since, write } = self.version();
        let attempt = self.random.random::<bool>().then_some(Attempt { write, since });
        let proposal = Proposal { term: self.number(), candidate: 0 };
        match self.random.random_range(0..10) {
            0 => PeerRequest::GetInfo,
            7 => {
                let interval = self.interval();
                let step = self.election_step();
                PeerRequest::Vote { interval, proposal, step }
            }
            8 => PeerRequest::GetAssignments(self.interval()),
            1 => PeerRequest::Notify,
            2 => PeerRequest::NextHop { id: self.id(), excluded: self.random_list(40, Self::id) },
            3 => PeerRequest::Execute { attempt, operation: self.operation() },
            4 => PeerRequest::Replicate(proposal, self.random_list(10, Self::item)),
            5 => PeerRequest::Compare {
                proposal,
                interval: self.interval(),
                fingerprint: self.fingerprint(),
            },
            6 => PeerRequest::Reconcile(proposal, self.page()),
            _ => PeerRequest::Leave {
                predecessor: Some(self.peer()),
                successors: self.random_list(20, Self::peer),
            },
        }
    }

    fn response(&mut self, request: &PeerRequest) -> PeerResponse {
        match request {
            PeerRequest::GetInfo | PeerRequest::Notify | PeerRequest::Leave { .. } => {
                PeerResponse::Info(self.info())
            }
            PeerRequest::Vote { .. } => PeerResponse::Voted(Vote {
                is_granted: self.random.random_bool(0.8),
                is_stopping: self.random.random(),
                identity: 0,
                highest_term: self.number(),
                assignments: self.assignments(),
                lease: Duration::from_secs(self.number()),
                fingerprint: Some(self.fingerprint()),
                info: self.info(),
            }),
            PeerRequest::GetAssignments(_) => PeerResponse::Assignments(self.assignments()),
            PeerRequest::NextHop { .. } => {
                PeerResponse::NextHop(match self.random.random_range(0..4) {
                    0 => None,
                    _ => Some((self.peer(), self.reason())),
                })
            }
            PeerRequest::Execute { .. } => PeerResponse::Executed(self.outcome()),
            PeerRequest::Replicate(..) if self.random.random() => PeerResponse::WrongProposal,
            PeerRequest::Replicate(..) => PeerResponse::Replicated,
            PeerRequest::Compare { .. } => PeerResponse::Compared(if self.random.random() {
                None
            } else {
                Some(self.random_list(9, |byzantine| {
                    (byzantine.random.random(), byzantine.fingerprint())
                }))
            }),
            PeerRequest::Preload => PeerResponse::Preloaded(self.random.random()),
            PeerRequest::PullKeys { .. } | PeerRequest::HandOver(_) => PeerResponse::Keys(None),
            PeerRequest::Reconcile(..) => PeerResponse::Reconciled {
                missing_keys: self.random_list(9, |byzantine| (byzantine.id(), byzantine.key())),
                newer_items: self.random_list(9, Self::item),
                more: self.random.random(),
            },
        }
    }

    fn body(&mut self) -> Body {
        let known = self.requests.choose(&mut self.random).copied();
        let request_id = known.unwrap_or(RequestId(self.random.random()));
        let request = self.request();
        match self.random.random_range(0..8) {
            0..4 => Body::Request { request_id, request },
            4 => Body::Response { request_id, response: self.response(&request) },
            5 => Body::Routed { request_id, outcome: self.outcome(), path: self.path() },
            6 => Body::Count(MemberCount {
                origin: self.peer(),
                request_id,
                nodes: self.random.random_range(0..9),
                distance: self.random.random(),
                total: self.random.random::<bool>().then(|| self.random.random()),
            }),
            _ => Body::Route(Route {
                origin: self.peer(),
                request_id,
                operation: self.operation(),
                last: self.random.random(),
                path: self.path(),
            }),
        }
    }
}

/// A ring of honest nodes, which byzantine ones join.
struct MixedRing {
    simulator: Simulator<Node>,
    id_space: IdSpace,
    honest: Vec<NodeId>,
    byzantine_nodes: Vec<NodeId>,
    random: StdRng,
    waiting: BTreeMap<RequestId, Duration>,
    steps: u64,
}

impl MixedRing {
    fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let bits = *BITS.choose(&mut random).expect("the list is not empty");
        let id_space = IdSpace::new(bits);
        let mut nodes = BTreeSet::new();
        while nodes.len() < 7 {
            nodes.insert(NodeId(random.random::<u64>() & id_space.last().0));
        }
        let nodes = nodes.into_iter().collect::<Vec<_>>();
        let byzantine_nodes = nodes.choose_multiple(&mut random, 2).copied().collect::<Vec<_>>();
        let is_honest = |node: &NodeId| !byzantine_nodes.contains(node);
        let honest = nodes.iter().copied().filter(is_honest).collect::<Vec<_>>();
        let others = honest.iter().map(|node| peer(node.0)).collect::<Vec<_>>();
        let byzantine_ids = byzantine_nodes.clone();
        let first = honest[0];
        let make = move |me: NodeId, _, seed| {
            let random = StdRng::seed_from_u64(seed);
            let own_peer = peer(me.0);
            let others = others.clone();
            let stabilize_interval = ms(100);
            let rpc_timeout = ms(100);
            let config =
                Config { stabilize_interval, rpc_timeout, ..Config::new(own_peer.clone(), bits) };
            let create_after = (me == first).then_some(ms(300));
            let config = Config { create_after, ..config };
            let chord = Chord::new(config, others.clone(), random.clone());
            if byzantine_ids.contains(&me) {
                let requests = Vec::new();
                let view = chord.view();
                let byzantine =
                    ByzantineNode { me: own_peer, id_space, others, random, requests, view };
                return Node::Byzantine(Box::new(byzantine));
            }
            Node::Honest(Box::new(chord))
        };
        let mut simulator = Simulator::new(seed, honest.clone(), make);
        simulator.set_fault_profile(FaultProfile {
            latency: ms(1)..=ms(20),
            ..FaultProfile::reliable()
        });
        let waiting = BTreeMap::new();
        let steps = 0;
        Self { simulator, id_space, honest, byzantine_nodes, random, waiting, steps }
    }

    fn run(&mut self, duration: Duration) {
        let until = self.simulator.now() + duration;
        while let Some(Step { notifications, .. }) = self.simulator.step_until(until) {
            self.steps += 1;
            for notification in notifications {
                if let Notification::Completed(request_id, _) = notification {
                    assert!(
                        self.waiting.remove(&request_id).is_some(),
                        "{request_id:?} has one result"
                    );
                }
            }
        }
        let now = self.simulator.now();
        assert!(self.waiting.values().all(|until| now <= *until), "a caller never got a response");
    }

    fn start_operation(&mut self, request_id: u64) {
        let node = *self.honest.choose(&mut self.random).expect("the list is not empty");
        let key = format!("key {}", self.random.random_range(0..30)).into_bytes();
        let action = match self.random.random_range(0..3) {
            0 => Action::Find,
            1 => Action::Remove,
            _ => Action::Save(b"true".as_slice().into()),
        };
        let mode = if self.random.random() { Mode::Recursive } else { Mode::Iterative };
        let operation = operation(key_id(&key, self.id_space), key, action);
        let until = self.simulator.now() + TIMEOUT;
        self.waiting.insert(RequestId(request_id), until);
        self.simulator
            .request(node, Request::Execute(RequestId(request_id), operation, mode, TIMEOUT));
    }

    fn problem(&self) -> Option<String> {
        let honest = self.simulator.nodes().filter_map(|(_, node)| match node {
            Node::Honest(chord) => Some(&**chord),
            Node::Byzantine(_) => None,
        });
        let ring = Members::new(self.id_space, honest);
        if ring.size() != self.honest.len() {
            return Some(format!("{} members", ring.size()));
        }
        ring.check_successors().err().map(|violation| violation.reason)
    }
}

#[test]
fn byzantine_nodes_do_not_block_honest_ones() {
    for seed in seeds(40) {
        let mut mixed = MixedRing::new(seed);
        mixed.run(ms(3_000));
        let before = mixed.steps;
        for byzantine in mixed.byzantine_nodes.clone() {
            mixed.simulator.start(byzantine);
        }
        for request_id in 1..100 {
            mixed.start_operation(request_id);
            mixed.run(ms(30));
        }
        mixed.run(TIMEOUT + ms(1));
        // The limit for four seconds with five honest nodes, and two byzantine ones that send fifty
        // messages per second each.
        assert!(mixed.steps - before < 60_000, "{} steps", mixed.steps - before);
        for byzantine in mixed.byzantine_nodes.clone() {
            mixed.simulator.crash(byzantine);
        }
        let until = mixed.simulator.now() + ms(30_000);
        while let Some(problem) = mixed.problem() {
            assert!(mixed.simulator.now() < until, "after the byzantine nodes stopped: {problem}");
            mixed.run(ms(500));
        }
    }
}
