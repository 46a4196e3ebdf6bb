//! Malicious nodes. They may corrupt the ring while they are there, but must not crash or overload
//! other nodes, or leave a caller without an answer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chord_protocol::{
    Action, Answer, Body, Chord, Circle, Config, Content, Decline, Description, Fingerprint, Hop,
    Id, Interval, Item, Key, MemberCount, Message, Mode, Notification, Operation, Outcome, Page,
    Peer, Question, Reason, Record, Request, Route, Stamp, Timer, View, WriteId,
};
use protocol::{Effect, Input, NodeId, Outbox, Protocol, RequestId, Trace};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use simulator::{FaultProfile, Simulator, Step};

use crate::audit::Ring;
use crate::clients::place;
use crate::ms;
use crate::simulation::{operation, peer};

const PERIOD: Duration = ms(20);
const TIMEOUT: Duration = ms(1_000);
const BITS: [u32; 3] = [5, 16, 64];

#[derive(Debug)]
enum Actor {
    Honest(Box<Chord>),
    Malicious(Box<MaliciousNode>),
}

#[derive(Debug)]
struct MaliciousNode {
    me: Peer,
    circle: Circle,
    others: Vec<Peer>,
    random: StdRng,
    asked: Vec<RequestId>,
    view: View,
}

impl Protocol for Actor {
    type Message = Message;
    type Timer = Timer;
    type Request = Request;
    type Notification = Notification;
    type Record = Record;
    type View = View;

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        match self {
            Self::Honest(chord) => {
                let mut its = Outbox::default();
                let input = match input {
                    Input::Start => Input::Start,
                    Input::Message(from, message) => Input::Message(from, message),
                    Input::Unreachable(node) => Input::Unreachable(node),
                    Input::Timeout(timer) => Input::Timeout(timer),
                    Input::Request(request) => Input::Request(request),
                };
                chord.step(now, input, &mut its);
                for effect in its.drain() {
                    match effect {
                        Effect::Arm(timer, after) => out.arm(timer, after),
                        Effect::Disarm(timer) => out.disarm(timer),
                        Effect::Notify(notification) => out.notify(notification),
                        Effect::Persist(record) => match record {},
                        Effect::Send(to, message) => out.send(to, message),
                    }
                }
            }
            Self::Malicious(liar) => liar.lie(input, out),
        }
    }

    fn view(&self) -> View {
        match self {
            Self::Honest(chord) => chord.view(),
            Self::Malicious(liar) => liar.view.clone(),
        }
    }
}

impl MaliciousNode {
    fn lie(&mut self, input: Input<Actor>, out: &mut Outbox<Actor>) {
        match input {
            Input::Message(_, Message { from, body, .. }) => match body {
                Body::Question { request_id, question } => {
                    self.asked.push(request_id);
                    // Some answers have the wrong type.
                    let is_fitting = self.random.random_bool(0.9);
                    let question = if is_fitting { question } else { self.question() };
                    let answer = self.answer(&question);
                    self.send(from, Body::Answer { request_id, answer }, out);
                }
                Body::Route(route) if self.random.random() => {
                    let (outcome, path) = (self.outcome(), self.path());
                    let to = route.origin;
                    self.send(
                        to,
                        Body::Routed { request_id: route.request_id, outcome, path },
                        out,
                    );
                }
                Body::Count(count) => {
                    let count = MemberCount { walked: self.random.random(), ..count };
                    self.send(from, Body::Count(count), out);
                }
                Body::Answer { .. } | Body::Route(_) | Body::Routed { .. } => (),
            },
            Input::Start | Input::Timeout(_) => {
                out.arm(Timer::Stabilise, PERIOD);
                let to = self.others.choose(&mut self.random).expect("there are some").clone();
                let body = self.body();
                self.send(to, body, out);
            }
            Input::Unreachable(_) | Input::Request(_) => (),
        }
    }

    fn send(&mut self, to: Peer, body: Body, out: &mut Outbox<Actor>) {
        let from = if self.random.random_bool(0.9) { self.me.clone() } else { self.peer() };
        out.send(to.node(), Message { from, to, body });
    }

    /// A random id, often close to that of another node, sometimes outside the circle.
    fn id(&mut self) -> Id {
        let near = self.others.choose(&mut self.random).expect("there are some").id;
        match self.random.random_range(0..12) {
            0 => Id(self.random.random()),
            1 => Id(u64::MAX),
            2 => Id(1 << (self.circle.bits() - 1) << 1),
            3 => self.me.id,
            4 => self.circle.after(near, 1),
            5 => Id(near.0.wrapping_sub(1)),
            6..9 => self.circle.after(Id(0), self.random.random()),
            _ => near,
        }
    }

    fn peer(&mut self) -> Peer {
        peer(self.id().0)
    }

    fn some<T>(&mut self, most: usize, mut one: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..self.random.random_range(0..=most)).map(|_| one(self)).collect()
    }

    fn key(&mut self) -> Key {
        format!("key {}", self.random.random_range(0..30)).into_bytes().into()
    }

    fn stamp(&mut self) -> Stamp {
        let version = if self.random.random() { u64::MAX } else { self.random.random_range(0..5) };
        let write = WriteId { origin: self.id(), request_id: RequestId(self.random.random()) };
        Stamp { version, write }
    }

    fn item(&mut self) -> Item {
        let content = match self.random.random_range(0..3) {
            0 => Content::Removed(Duration::from_secs(self.random.random_range(0..1_000))),
            1 => Content::Removed(Duration::MAX),
            _ => Content::Value(b"a lie".as_slice().into()),
        };
        Item { id: self.id(), key: self.key(), stamp: self.stamp(), content }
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
        self.some(200, |liar| Hop {
            peer: liar.peer(),
            reason: liar.reason(),
            took: None,
            answered: liar.random.random(),
        })
    }

    fn outcome(&mut self) -> Outcome {
        match self.random.random_range(0..8) {
            0 => Outcome::Located,
            1 => Outcome::Found(b"a lie".as_slice().into()),
            2 => Outcome::Missing,
            3 => Outcome::Saved,
            4 => Outcome::Declined(Decline::Unready),
            5 => Outcome::Declined(Decline::Busy),
            _ => Outcome::Declined(Decline::NotMine(self.peer())),
        }
    }

    fn page(&mut self) -> Page {
        let place = |liar: &mut Self| (liar.id(), liar.key());
        Page {
            first: self.id(),
            last: self.id(),
            after: self.random.random::<bool>().then(|| place(self)),
            up_to: self.random.random::<bool>().then(|| place(self)),
            stamps: self.some(20, |liar| (liar.id(), liar.key(), liar.stamp())),
            offer: self.random.random(),
        }
    }

    fn operation(&mut self) -> Operation {
        let action = match self.random.random_range(0..6) {
            4 => Action::Overwrite(b"a lie".as_slice().into()),
            5 => Action::List { prefix: self.key(), limit: self.random.random_range(0..9) },
            0 => Action::Locate,
            1 => Action::Find,
            2 => Action::Save(b"a lie".as_slice().into()),
            _ => Action::Remove,
        };
        operation(self.id(), self.key(), action)
    }

    fn question(&mut self) -> Question {
        let write = WriteId { origin: self.id(), request_id: RequestId(self.random.random()) };
        match self.random.random_range(0..9) {
            0 => Question::Describe,
            7 => Question::TakeOver(self.some(20, Self::peer)),
            1 => Question::Notify,
            2 => Question::Step {
                id: self.id(),
                avoid: self.some(40, Self::id),
                trace: Trace::default(),
            },
            3 => Question::Perform { write, operation: self.operation() },
            4 => Question::Keep(self.some(10, Self::item)),
            5 => Question::Compare {
                interval: Interval::new(self.id(), self.id()),
                fingerprint: self.fingerprint(),
            },
            6 => Question::Reconcile(self.page()),
            _ => Question::Leave {
                predecessor: Some(self.peer()),
                successors: self.some(20, Self::peer),
            },
        }
    }

    fn answer(&mut self, question: &Question) -> Answer {
        match question {
            Question::Describe
            | Question::Notify
            | Question::TakeOver(_)
            | Question::Leave { .. } => Answer::Described(Description {
                member: self.random.random_bool(0.8),
                predecessor: self.random.random::<bool>().then(|| self.peer()),
                successors: self.some(40, Self::peer),
                room: self.random.random(),
                leaving: self.random.random(),
            }),
            Question::Step { .. } => Answer::Stepped(match self.random.random_range(0..4) {
                0 => None,
                _ => Some((self.peer(), self.reason())),
            }),
            Question::Perform { .. } => Answer::Performed(self.outcome()),
            Question::Keep(_) => Answer::Kept(self.random.random()),
            Question::Compare { .. } => Answer::Compared(match self.random.random() {
                true => None,
                false => Some(self.some(9, |liar| (liar.random.random(), liar.fingerprint()))),
            }),
            Question::Reconcile(_) => Answer::Reconciled {
                wants: self.some(9, |liar| (liar.id(), liar.key())),
                news: self.some(9, Self::item),
                more: self.random.random(),
            },
        }
    }

    fn body(&mut self) -> Body {
        let known = self.asked.choose(&mut self.random).copied();
        let request_id = known.unwrap_or(RequestId(self.random.random()));
        let question = self.question();
        match self.random.random_range(0..8) {
            0..4 => Body::Question { request_id, question },
            4 => Body::Answer { request_id, answer: self.answer(&question) },
            5 => Body::Routed { request_id, outcome: self.outcome(), path: self.path() },
            6 => Body::Count(MemberCount {
                origin: self.peer(),
                request_id,
                nodes: self.random.random_range(0..9),
                walked: self.random.random(),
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

/// A ring of honest nodes, which malicious ones join.
struct MixedRing {
    simulator: Simulator<Actor>,
    circle: Circle,
    honest: Vec<NodeId>,
    liars: Vec<NodeId>,
    random: StdRng,
    waiting: BTreeMap<RequestId, Duration>,
    steps: u64,
}

impl MixedRing {
    fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let bits = *BITS.choose(&mut random).expect("there are some");
        let circle = Circle::new(bits);
        let mut nodes = BTreeSet::new();
        while nodes.len() < 7 {
            nodes.insert(NodeId(random.random::<u64>() & circle.last().0));
        }
        let nodes = nodes.into_iter().collect::<Vec<_>>();
        let liars = nodes.choose_multiple(&mut random, 2).copied().collect::<Vec<_>>();
        let is_honest = |node: &NodeId| !liars.contains(node);
        let honest = nodes.iter().copied().filter(is_honest).collect::<Vec<_>>();
        let others = honest.iter().map(|node| peer(node.0)).collect::<Vec<_>>();
        let lie = liars.clone();
        let first = honest[0];
        let make = move |me: NodeId, _, seed| {
            let random = StdRng::seed_from_u64(seed);
            let (me_, others) = (peer(me.0), others.clone());
            let (stabilise, patience) = (ms(100), ms(100));
            let config = Config { stabilise, patience, ..Config::of(me_.clone(), bits) };
            let founds_after = (me == first).then_some(ms(300));
            let config = Config { founds_after, ..config };
            let chord = Chord::new(config, others.clone(), random.clone());
            if lie.contains(&me) {
                let (asked, view) = (Vec::new(), chord.view());
                let liar = MaliciousNode { me: me_, circle, others, random, asked, view };
                return Actor::Malicious(Box::new(liar));
            }
            Actor::Honest(Box::new(chord))
        };
        let mut simulator = Simulator::new(seed, honest.clone(), make);
        simulator
            .set_fault_profile(FaultProfile { latency: ms(1)..=ms(20), ..FaultProfile::calm() });
        let (waiting, steps) = (BTreeMap::new(), 0);
        Self { simulator, circle, honest, liars, random, waiting, steps }
    }

    fn run(&mut self, lasting: Duration) {
        let until = self.simulator.now() + lasting;
        while let Some(Step { notifications, .. }) = self.simulator.step_until(until) {
            self.steps += 1;
            for notification in notifications {
                if let Notification::Performed(request_id, _) = notification {
                    assert!(
                        self.waiting.remove(&request_id).is_some(),
                        "{request_id:?} is answered once"
                    );
                }
            }
        }
        let now = self.simulator.now();
        assert!(self.waiting.values().all(|until| now <= *until), "callers wait for ever");
    }

    fn ask(&mut self, request_id: u64) {
        let node = *self.honest.choose(&mut self.random).expect("there are some");
        let key = format!("key {}", self.random.random_range(0..30)).into_bytes();
        let action = match self.random.random_range(0..3) {
            0 => Action::Find,
            1 => Action::Remove,
            _ => Action::Save(b"true".as_slice().into()),
        };
        let mode = if self.random.random() { Mode::Recursive } else { Mode::Iterative };
        let operation = operation(place(&key, self.circle), key, action);
        let until = self.simulator.now() + TIMEOUT;
        self.waiting.insert(RequestId(request_id), until);
        self.simulator
            .request(node, Request::Perform(RequestId(request_id), operation, mode, TIMEOUT));
    }

    fn is_correct(&self) -> Result<(), String> {
        let honest = self.simulator.nodes().filter_map(|(_, actor)| match actor {
            Actor::Honest(chord) => Some(&**chord),
            Actor::Malicious(_) => None,
        });
        let ring = Ring::of(self.circle, 3, honest);
        if ring.len() != self.honest.len() {
            return Err(format!("{} members", ring.len()));
        }
        ring.is_linked()
    }
}

#[test]
fn malicious_nodes_do_not_block_honest_ones() {
    for seed in 0..40 {
        let mut mixed = MixedRing::new(seed);
        mixed.run(ms(3_000));
        let before = mixed.steps;
        for liar in mixed.liars.clone() {
            mixed.simulator.start(liar);
        }
        for request_id in 1..100 {
            mixed.ask(request_id);
            mixed.run(ms(30));
        }
        mixed.run(TIMEOUT + ms(1));
        // The limit for four seconds with five honest nodes, and two malicious ones that send fifty
        // messages a second each.
        assert!(mixed.steps - before < 30_000, "{} steps", mixed.steps - before);
        for liar in mixed.liars.clone() {
            mixed.simulator.crash(liar);
        }
        let until = mixed.simulator.now() + ms(30_000);
        while let Err(problem) = mixed.is_correct() {
            assert!(mixed.simulator.now() < until, "they are gone, and still {problem}");
            mixed.run(ms(500));
        }
    }
}
