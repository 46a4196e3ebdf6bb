//! Totally ordered multicast: all members deliver the same batches in the same order.
//!
//! Members order batches by Lamport clocks, and deliver one when every member has acknowledged it
//! and everything before it (`order.rs`): Leslie Lamport, [Time, Clocks, and the Ordering of Events
//! in a Distributed System](https://doi.org/10.1145/359545.359563), 1978. That alone would stop
//! when one member crashes, so the members work in views (`views.rs`). A majority agrees on each
//! new view and on the batches that precede it, as in Barbara Liskov and James Cowling,
//! [Viewstamped Replication Revisited](https://hdl.handle.net/1721.1/71763), 2012, section 4.2.
//!
//! Nothing is on disk. A restarted node has forgotten its promises, so it joins as a new
//! incarnation, and answers of an earlier incarnation do not count: Ellis Michael and others,
//! [Recovering Shared Objects Without Stable Storage](https://doi.org/10.4230/LIPIcs.DISC.2017.36),
//! 2017.
//!
//! # Guarantees
//!
//! - All members deliver the same sequence without gaps, and no post twice. What one member has
//!   delivered, the others deliver, even if that member crashes.
//! - The posts of an author are delivered in the order in which it sends them, if it waits for each
//!   one, also when it changes to another member in between.
//! - A node that is not connected to a majority delivers nothing new.
//!
//! # Limits
//!
//! - While a majority of the nodes has no state, because they crashed and have not joined again,
//!   the group waits until all nodes can be reached. It then continues from the latest state that
//!   is left, which may lack the last batches. A new group starts in the same way.
//! - A node that returns gets the recent history only.

mod history;
mod order;
mod reach;
mod view;
mod views;
mod vocabulary;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use protocol::{Input, NodeId, Outbox, Protocol};

pub use self::history::History;
use self::reach::Peer;
use self::view::Receipt;
pub use self::view::{Shown, State};
use self::views::{Change, View};
pub use self::vocabulary::*;

/// The largest post, in bytes as [`Post::size`] counts them.
pub const POST_LIMIT: usize = 32 << 10;
/// Posts that wait for the next batch.
const QUEUE_LIMIT: usize = 1024;

/// The settings of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// All nodes of the group, including this one.
    pub nodes: BTreeSet<NodeId>,
    /// When this process started, in milliseconds since 1970.
    pub incarnation: u64,
    /// The time between two heartbeats.
    pub heartbeat: Duration,
    /// A node that is silent for this long is removed from the view.
    pub suspect_after: Duration,
    /// The size of the history that a returning node can get, in bytes.
    pub history_limit: usize,
}

/// A node of the group.
#[derive(Debug)]
pub struct Multicast {
    config: Config,
    phase: Phase,

    /// The latest known incarnations: the crash vector.
    incarnations: Incarnations,
    /// What the other nodes have said.
    peers: BTreeMap<NodeId, Peer>,
    /// The number of the last heartbeat.
    heartbeats: u64,

    /// The last view that this node has started.
    view: View,
    /// The latest view that this node has agreed to. It takes part in no earlier one.
    promised: ViewId,
    /// The greatest number of a view that any node has agreed to, as far as known.
    greatest_number: u64,
    /// The view change that this node leads.
    change: Option<Change>,
    /// How long to wait for the current view change.
    patience: Duration,

    /// How far each member has received each other one, in this view.
    heard: BTreeMap<NodeId, Heard>,
    /// Batches that are not delivered yet, in the total order.
    pending: BTreeMap<Stamp, Batch>,
    /// The clock of the last own batch, now and at the last heartbeat.
    sent: Clock,
    sent_before: Clock,
    /// Whether the members wait for an acknowledgement.
    must_acknowledge: bool,

    /// Local posts that are in no batch yet.
    queue: VecDeque<Post>,
    /// Author and number of local posts without an answer.
    unanswered: BTreeSet<(u64, u64)>,

    history: History,
    /// The last delivered post of each recent author, which reveals repetitions.
    authors: BTreeMap<u64, LastPost>,
    /// The receipt of recent batches, for observers.
    receipts: VecDeque<Receipt>,
}

impl Multicast {
    /// A node that has just started.
    pub fn new(config: Config) -> Self {
        let others = config.nodes.iter().filter(|node| **node != config.me);
        Self {
            phase: Phase::Joining,
            incarnations: BTreeMap::from([(config.me, config.incarnation)]),
            peers: others.map(|node| (*node, Peer::default())).collect(),
            heartbeats: 0,
            view: View::NONE,
            promised: ViewId::NONE,
            greatest_number: 0,
            change: None,
            patience: Duration::ZERO,
            heard: BTreeMap::new(),
            pending: BTreeMap::new(),
            sent: Clock::default(),
            sent_before: Clock::default(),
            must_acknowledge: false,
            queue: VecDeque::new(),
            unanswered: BTreeSet::new(),
            history: History::new(config.history_limit),
            authors: BTreeMap::new(),
            receipts: VecDeque::new(),
            config,
        }
    }

    /// When this process started, as the other nodes know it.
    pub fn incarnation(&self) -> u64 {
        self.incarnations[&self.config.me]
    }

    /// The last view that this node has started.
    pub fn view_id(&self) -> ViewId {
        self.view.id
    }

    /// The recent batches that this node has delivered.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Whether this node may send and acknowledge in its view.
    fn is_active(&self) -> bool {
        self.promised == self.view.id && self.view.id != ViewId::NONE
    }

    fn send(&mut self, post: Post, out: &mut Outbox<Self>) {
        let id = (post.author, post.number);
        if self.was_delivered(id) {
            out.notify(Notification::Confirmed(id.0, id.1));
        } else if self.queue.len() >= QUEUE_LIMIT || post.size() > POST_LIMIT {
            out.notify(Notification::Rejected(id.0, id.1));
        } else if self.unanswered.insert(id) {
            self.queue.push_back(post);
            out.arm(Timer::Flush, Duration::ZERO);
        }
    }

    fn set_phase(&mut self, phase: Phase, out: &mut Outbox<Self>) {
        if self.phase != phase {
            self.phase = phase;
            out.notify(Notification::Changed(phase));
        }
    }

    /// Sends a heartbeat to all nodes.
    fn beat(&mut self, now: Duration, out: &mut Outbox<Self>) {
        self.consider(now, out);
        if self.phase != Phase::Member {
            self.reject_unanswered(out);
        }
        self.send_heartbeats(now, out);
        self.sent_before = self.sent;
        out.arm(Timer::Heartbeat, self.config.heartbeat);
    }

    fn send_heartbeats(&mut self, now: Duration, out: &mut Outbox<Self>) {
        self.heartbeats += 1;
        let hears = self.heard_recently(now).collect::<BTreeSet<_>>();
        for node in self.peers.keys() {
            let heartbeat = Heartbeat {
                number: self.heartbeats,
                incarnations: self.incarnations.clone(),
                hears: hears.clone(),
                view: self.view.id,
                promised: self.promised,
                packet: self.repeat_for(*node),
            };
            out.send(*node, Message::Heartbeat(heartbeat));
        }
    }

    fn on_heartbeat(
        &mut self,
        now: Duration,
        from: NodeId,
        heartbeat: Heartbeat,
        out: &mut Outbox<Self>,
    ) {
        let Some(incarnation) = heartbeat.incarnations.get(&from).copied() else { return };
        let latest = (incarnation, heartbeat.number);
        if Some(&incarnation) < self.incarnations.get(&from) || latest <= self.peers[&from].latest {
            // It was sent before a crash, or before another one.
            return;
        }
        self.learn(&heartbeat.incarnations, out);
        self.greatest_number = self.greatest_number.max(heartbeat.promised.number);
        let was_silent = self.heard_recently(now).all(|node| node != from);
        let (hears, view) = (heartbeat.hears, heartbeat.view);
        self.peers.insert(from, Peer { latest, heard_at: Some(now), hears, view });
        if was_silent {
            // So that all know at once that this node hears the new one.
            self.send_heartbeats(now, out);
        }
        if let Some(packet) = heartbeat.packet {
            self.on_packet(from, packet, out);
        }
        self.consider(now, out);
    }
}

impl Protocol for Multicast {
    type Message = Message;
    type Timer = Timer;
    type Request = Request;
    type Notification = Notification;
    type Record = ();
    type View = State;

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        match input {
            Input::Start | Input::Timeout(Timer::Heartbeat) => self.beat(now, out),
            Input::Timeout(Timer::Flush) => self.flush(out),
            Input::Request(Request::Send(post)) => self.send(post, out),
            Input::Unreachable(peer) => {
                self.lose(peer);
                self.consider(now, out);
            }
            // A stranger.
            Input::Message(from, _) if !self.peers.contains_key(&from) => (),
            Input::Message(from, message) => match message {
                Message::Heartbeat(heartbeat) => self.on_heartbeat(now, from, heartbeat, out),
                Message::Packet(packet) => self.on_packet(from, packet, out),
                Message::StartViewChange(change) => {
                    self.on_start_view_change(now, from, change, out);
                }
                Message::DoViewChange(state) => self.on_do_view_change(now, from, state, out),
                Message::StartView(start) => self.on_start_view(now, start, out),
            },
        }
    }

    fn view(&self) -> State {
        self.state()
    }
}
