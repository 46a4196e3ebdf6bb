//! A group with random faults, and authors that send posts and retry those that may be lost.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use multicast_protocol::{
    Batch, Config, Multicast, Notification, Phase, Post, PostId, Request, Timestamp, ViewId,
};
use protocol::{NodeId, Protocol as _};
use rand::Rng as _;
use rand::seq::IndexedRandom as _;
use simulator::{FaultProfile, Simulator, Step};

use crate::ms;

const DURATION: Duration = Duration::from_secs(6);
/// Longer than the longest latency of all fault profiles, and the time to agree on a view.
const RECOVERY: Duration = Duration::from_secs(8);
const AUTHORS: u64 = 4;
/// An author retries a post after this time.
const RETRY_TIMEOUT: Duration = Duration::from_secs(1);

/// One incarnation of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Process {
    node: NodeId,
    incarnation: u64,
}

pub(crate) struct Simulation {
    pub(crate) simulator: Simulator<Multicast>,
    /// Whether crashes leave a majority with its state.
    keeps_majority: bool,
    pub(crate) initial_members: u64,
    /// The highest id of a node that crashes and starts.
    pub(crate) size: u64,
    /// The latest view in which a post was confirmed.
    primary: ViewId,
    next_crash: Duration,
    /// Nodes that crash in their next step.
    crashing: BTreeSet<NodeId>,
    nodes: BTreeMap<NodeId, Deliveries>,
    /// The probability that an author pauses in a step.
    pub(crate) idleness: f64,
    /// Each batch by the timestamp of its predecessor, with the processes that delivered it there.
    order: BTreeMap<Timestamp, (Batch, BTreeSet<Process>)>,
    /// The highest timestamp that was ever delivered.
    latest: Timestamp,
    authors: Vec<Author>,
    pub(crate) totals: Totals,
}

/// What a process has delivered.
struct Deliveries {
    incarnation: u64,
    last: Timestamp,
    /// The last post of each author.
    sequences: BTreeMap<u64, u64>,
}

#[derive(Default)]
struct Author {
    /// The last post that was sent.
    sent: u64,
    /// The last post that was confirmed.
    confirmed: u64,
    /// The primary view when the last post was first sent.
    primary: Option<ViewId>,
    /// The node that has the post, and when to try another node.
    attempt: Option<(NodeId, Duration)>,
}

/// The count of each kind of event.
pub(crate) type Totals = BTreeMap<&'static str, u64>;

/// The settings of a node in a group with this many initial members.
pub(crate) fn config(me: NodeId, nodes: u64, incarnation: u64) -> Config {
    Config {
        me,
        initial_members: (1..=nodes).map(NodeId).collect(),
        contact: format!("host-{}", me.0),
        incarnation,
        heartbeat: ms(100),
        suspect_after: ms(500),
        forget_after: ms(30_000),
        history_limit: 1 << 20,
    }
}

impl Simulation {
    pub(crate) fn new(seed: u64, faults: FaultProfile, keeps_majority: bool) -> Self {
        let nodes = 3 + seed % 3;
        let history_limit = if seed.is_multiple_of(2) { 5_000 } else { 1 << 20 };
        let forget_after = ms(if seed % 4 < 2 { 1_000 } else { 3_600_000 });
        let mut starts = 0;
        let make = move |me, _, _| {
            starts += 1;
            Multicast::new(Config {
                forget_after,
                history_limit,
                ..config(me, nodes, starts * 1_000)
            })
        };
        let mut simulator = Simulator::new(seed, (1..=nodes).map(NodeId), make);
        let crashes = faults.crashes.filter(|_| !keeps_majority);
        simulator.set_fault_profile(FaultProfile { crashes, ..faults });
        Self {
            simulator,
            keeps_majority,
            initial_members: nodes,
            size: nodes,
            primary: ViewId::NONE,
            next_crash: ms(700),
            crashing: BTreeSet::new(),
            nodes: BTreeMap::new(),
            idleness: 0.9,
            order: BTreeMap::new(),
            latest: Timestamp::ZERO,
            authors: (0..AUTHORS).map(|_| Author::default()).collect(),
            totals: Totals::new(),
        }
    }

    pub(crate) fn run(&mut self) {
        self.run_for(DURATION, Self::crash_or_start);
        self.simulator.heal();
        self.recover(RECOVERY);
    }

    /// Sends posts for this long, and calls `after_step` after each step.
    pub(crate) fn run_for(&mut self, duration: Duration, after_step: fn(&mut Self)) {
        let end = self.simulator.now() + duration;
        while let Some(step) = self.simulator.step_until(end) {
            self.observe(step);
            after_step(self);
            self.send_posts(true);
        }
    }

    /// Sends posts for half of this time, and checks at its end that the group has recovered.
    pub(crate) fn recover(&mut self, duration: Duration) {
        let end = self.simulator.now() + duration;
        self.run_for(duration / 2, |_| ());
        while let Some(step) = self.simulator.step_until(end) {
            self.observe(step);
            self.send_posts(false);
        }
        self.check_recovery();
        self.totals.insert("crashes", self.simulator.counts().crashes);
    }

    fn observe(&mut self, step: Step<Multicast>) {
        let node = step.node;
        if let Some(protocol) = self.simulator.node(node) {
            let incarnation = protocol.incarnation();
            if self.nodes.get(&node).is_none_or(|known| known.incarnation != incarnation) {
                let sequences = BTreeMap::new();
                self.nodes
                    .insert(node, Deliveries { incarnation, last: Timestamp::ZERO, sequences });
            }
        }
        for notification in step.notifications {
            match notification {
                Notification::Delivered(batch) => self.check_delivery(node, batch),
                Notification::Skipped(timestamp) => {
                    *self.totals.entry("skipped").or_default() += 1;
                    self.nodes.get_mut(&node).expect("it has started").last = timestamp;
                }
                Notification::Confirmed(PostId { author, sequence }) => {
                    let author = &mut self.authors[author as usize];
                    if author.confirmed < sequence {
                        if let Some(view) = self.simulator.node(node).map(Multicast::view_id) {
                            assert!(Some(view) >= author.primary, "two primary views: {view:?}");
                            self.primary = self.primary.max(view);
                        }
                        author.confirmed = sequence;
                        author.attempt = None;
                        *self.totals.entry("confirmed").or_default() += 1;
                    }
                }
                Notification::Rejected(PostId { author, sequence }) => {
                    let author = &mut self.authors[author as usize];
                    author.attempt.take_if(|(at, _)| *at == node && author.sent == sequence);
                }
                Notification::PhaseChanged(phase) => {
                    *self.totals.entry("no quorum").or_default() +=
                        u64::from(phase == Phase::NoQuorum);
                }
                Notification::Discovered(..) => (),
                Notification::MayStop => {
                    *self.totals.entry("left").or_default() += 1;
                    self.simulator.crash(node);
                }
                Notification::Replaced => panic!("{node} runs once"),
            }
        }
    }

    /// Checks that every batch has the same predecessor everywhere, and that no post is duplicated.
    fn check_delivery(&mut self, node: NodeId, batch: Batch) {
        *self.totals.entry("delivered").or_default() += 1;
        *self.totals.entry("views").or_default() += u64::from(!batch.members.is_empty());
        let process = self.nodes.get_mut(&node).expect("it has started");
        for post in batch.posts.iter() {
            let before = process.sequences.insert(post.author, post.sequence);
            assert!(before < Some(post.sequence), "{node} delivers {post:?} after {before:?}");
        }
        let previous = std::mem::replace(&mut process.last, batch.timestamp);
        let me = Process { node, incarnation: process.incarnation };
        let (known, delivered_by) =
            self.order.entry(previous).or_insert_with(|| (batch.clone(), [].into()));
        if *known != batch {
            let is_alive = |process: &Process| {
                let node = self.simulator.node(process.node);
                node.is_some_and(|node| node.incarnation() == process.incarnation)
            };
            let disagree =
                delivered_by.iter().filter(|process| self.keeps_majority || is_alive(process));
            let disagree = disagree.collect::<Vec<_>>();
            // Initial members that have all crashed continue without the state of the other nodes.
            let may_start_anew = !self.keeps_majority && self.size > self.initial_members;
            assert!(
                disagree.is_empty() || may_start_anew,
                "after {previous:?} {node} delivers {batch:?}, and {disagree:?} {known:?}"
            );
            *self.totals.entry("lost").or_default() += 1;
            *known = batch;
            *delivered_by = [].into();
        }
        delivered_by.insert(me);
        self.latest = self.latest.max(process.last);
    }

    /// Sends the next post of each author, or retries the last one through another node.
    fn send_posts(&mut self, may_begin: bool) {
        let now = self.simulator.now();
        for id in 0..self.authors.len() {
            let author = &self.authors[id];
            let waits = author.attempt.is_some_and(|(_, until)| now < until);
            if waits || author.sent == author.confirmed && !may_begin {
                continue;
            }
            let nodes = self.simulator.nodes().map(|(node, _)| node).collect::<Vec<_>>();
            // Authors pause between posts, so that the group is sometimes idle.
            let Some(node) = nodes.choose(self.simulator.random()).copied() else { return };
            if may_begin && self.simulator.random().random_bool(self.idleness) {
                continue;
            }
            let author = &mut self.authors[id];
            *self.totals.entry("retried").or_default() += u64::from(author.sent > author.confirmed);
            if author.sent == author.confirmed {
                author.primary = Some(self.primary);
            }
            author.sent = author.confirmed + 1;
            author.attempt = Some((node, now + RETRY_TIMEOUT));
            let sequence = author.sent;
            let texts = vec!["x".repeat(100)];
            let post = Post { author: id as u64, sequence, name: "a".into(), texts };
            self.simulator.request(node, Request::Send(post));
        }
    }

    /// Crashes a node if the other nodes with state are a majority, or starts one that is down.
    pub(crate) fn crash_or_start(&mut self) {
        let now = self.simulator.now();
        if now < self.next_crash || !self.keeps_majority {
            return;
        }
        self.next_crash = now + ms(self.simulator.random().random_range(0..600));
        let all = (1..=self.size).map(NodeId).collect::<Vec<_>>();
        let node = *all.choose(self.simulator.random()).expect("there are some");
        if self.simulator.node(node).is_none() {
            self.crashing.remove(&node);
            return self.simulator.start(node);
        }
        if self.may_crash(node) {
            let kept = self.simulator.random().random_range(0..8);
            self.simulator.crash_after(node, kept);
            self.crashing.insert(node);
        }
    }

    /// Whether the other nodes with state are a majority, with an initial member that has the
    /// latest view.
    fn may_crash(&self, node: NodeId) -> bool {
        let survivor = |other: &NodeId| {
            let view = self.simulator.node(*other)?.view_id();
            (view != ViewId::NONE && *other != node && !self.crashing.contains(other))
                .then_some(view)
        };
        let nodes = self.simulator.nodes().map(|(_, protocol)| protocol);
        let latest = nodes.max_by_key(|protocol| protocol.view_id()).expect("the node is up");
        let has_initial_member =
            (1..=self.initial_members).any(|id| survivor(&NodeId(id)) == Some(latest.view_id()));
        latest.configuration().has_majority(|node| survivor(node).is_some())
            && (has_initial_member || self.size == self.initial_members)
    }

    /// Checks that all nodes work together again, and that every confirmed post was delivered.
    fn check_recovery(&self) {
        let nodes = self.simulator.nodes().collect::<Vec<_>>();
        let last = nodes[0].1.history().last();
        for (node, protocol) in &nodes {
            let state = protocol.view();
            assert_eq!(state.phase, Phase::Member, "{node} {state:?}");
            assert_eq!(state.members.len(), nodes.len(), "{node} {state:?}");
            assert_eq!(
                state.nodes,
                nodes.len().max(self.initial_members as usize),
                "{node} {state:?}"
            );
            assert_eq!((state.pending, protocol.history().last()), (0, last), "{node}");
        }
        // A client that has seen a lost batch resumes after its timestamp.
        assert_eq!(self.latest, last, "new batches have earlier timestamps than lost ones");
        for author in &self.authors {
            assert_eq!(author.sent, author.confirmed, "a post is not confirmed");
        }
        if self.keeps_majority {
            let mut confirmed = vec![0; self.authors.len()];
            let mut at = Timestamp::ZERO;
            while let Some((batch, _)) = self.order.get(&at) {
                for post in batch.posts.iter() {
                    confirmed[post.author as usize] += 1;
                    assert_eq!(post.sequence, confirmed[post.author as usize], "a post is missing");
                }
                at = batch.timestamp;
            }
            assert_eq!(at, last, "the order has a gap");
            assert_eq!(confirmed, self.authors.iter().map(|a| a.confirmed).collect::<Vec<_>>());
        }
    }
}
