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
    size: u64,
    next_crash: Duration,
    /// Nodes that crash in their next step.
    crashing: BTreeSet<NodeId>,
    nodes: BTreeMap<NodeId, Deliveries>,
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
    /// The node that has the post, and when to try another node.
    attempt: Option<(NodeId, Duration)>,
}

/// The count of each kind of event.
pub(crate) type Totals = BTreeMap<&'static str, u64>;

/// The settings of a node in a group of this size.
pub(crate) fn config(me: NodeId, nodes: u64, incarnation: u64) -> Config {
    Config {
        me,
        nodes: (1..=nodes).map(NodeId).collect(),
        incarnation,
        heartbeat: ms(100),
        suspect_after: ms(500),
        history_limit: 1 << 20,
    }
}

impl Simulation {
    pub(crate) fn new(seed: u64, faults: FaultProfile, keeps_majority: bool) -> Self {
        let nodes = 3 + seed % 3;
        let history_limit = if seed.is_multiple_of(2) { 5_000 } else { 1 << 20 };
        let mut starts = 0;
        let make = move |me, _, _| {
            starts += 1;
            Multicast::new(Config { history_limit, ..config(me, nodes, starts * 1_000) })
        };
        let mut simulator = Simulator::new(seed, (1..=nodes).map(NodeId), make);
        let crashes = faults.crashes.filter(|_| !keeps_majority);
        simulator.set_fault_profile(FaultProfile { crashes, ..faults });
        Self {
            simulator,
            keeps_majority,
            size: nodes,
            next_crash: ms(700),
            crashing: BTreeSet::new(),
            nodes: BTreeMap::new(),
            order: BTreeMap::new(),
            latest: Timestamp::ZERO,
            authors: (0..AUTHORS).map(|_| Author::default()).collect(),
            totals: Totals::new(),
        }
    }

    pub(crate) fn run(&mut self) {
        while let Some(step) = self.simulator.step_until(DURATION) {
            self.observe(step);
            self.crash_or_start();
            self.send_posts(true);
        }
        self.simulator.heal();
        while let Some(step) = self.simulator.step_until(DURATION + RECOVERY) {
            self.observe(step);
            self.send_posts(self.simulator.now() < DURATION + RECOVERY / 2);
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
                        (author.confirmed, author.attempt) = (sequence, None);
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
            assert!(
                disagree.is_empty(),
                "after {previous:?} {node} delivers {batch:?}, and {disagree:?} {known:?}"
            );
            *self.totals.entry("lost").or_default() += 1;
            (*known, *delivered_by) = (batch, [].into());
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
            if self.simulator.random().random_bool(0.9) {
                continue;
            }
            let author = &mut self.authors[id];
            *self.totals.entry("retried").or_default() += u64::from(author.sent > author.confirmed);
            (author.sent, author.attempt) =
                (author.confirmed + 1, Some((node, now + RETRY_TIMEOUT)));
            let (sequence, texts) = (author.sent, vec!["x".repeat(100)]);
            let post = Post { author: id as u64, sequence, name: "a".into(), texts };
            self.simulator.request(node, Request::Send(post));
        }
    }

    /// Crashes a node if the other nodes with state are a majority, or starts one that is down.
    fn crash_or_start(&mut self) {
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
        let with_state = self.simulator.nodes().filter(|(other, protocol)| {
            let has_state = protocol.view().view != ViewId::NONE.number;
            has_state && *other != node && !self.crashing.contains(other)
        });
        if with_state.count() > all.len() / 2 {
            let kept = self.simulator.random().random_range(0..8);
            self.simulator.crash_after(node, kept);
            self.crashing.insert(node);
        }
    }

    /// Checks that all nodes work together again, and that every confirmed post was delivered.
    fn check_recovery(&self) {
        let nodes = self.simulator.nodes().collect::<Vec<_>>();
        let last = nodes[0].1.history().last();
        for (node, protocol) in &nodes {
            let state = protocol.view();
            assert_eq!(state.phase, Phase::Member, "{node} {state:?}");
            assert_eq!(state.members.len(), nodes.len(), "{node} {state:?}");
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
