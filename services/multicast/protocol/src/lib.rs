//! Totally ordered multicast: all members deliver the same messages in the same order.
//!
//! **Start with [`lamport`]**, which contains the paper's whole algorithm and doesn't depend on any
//! other file. Everything else builds on it. This file defines the node, [`Multicast`], which runs
//! the chosen [`Layers`].
//!
//! | file | what it adds | without it |
//! |---|---|---|
//! | `channels.rs` | FIFO channels for textbook mode | an ACK overtakes a message |
//! | `fixed_group.rs` | a common start | the first messages are lost |
//! | `textbook.rs`, `events.rs` | `--textbook`, and events for exercises | |
//! | `posts.rs` | duplicate detection | a client's retry is delivered twice |
//! | `batching.rs` | packets | each message costs n(n - 1) sends |
//! | `retransmission.rs` | reliable channels | one lost message stops the group |
//! | `failure_detector.rs`, `view_change.rs` | views | one crash stops the group |
//! | `slow_members.rs` | views without slow nodes | one slow link delays every message |
//! | `history.rs` | history transfer | a node that rejoins has a gap |
//! | `reconfiguration.rs` | joining and leaving | the set of nodes can never change |
//!
//! # Guarantees with all layers
//!
//! - Total order: all members deliver the same sequence without gaps, and never deliver a post
//!   twice.
//! - Uniform agreement: if one member delivers a batch, the others do too, even if the first member
//!   crashes.
//! - FIFO order: if an author waits for each post before sending the next, its posts are delivered
//!   in that order, even if the author fails over to another member.
//! - A node that is not connected to a majority delivers nothing new.
//!
//! # Limits
//!
//! - A node that has crashed has no state until it joins again. While a majority of the nodes has
//!   no state, the group waits until all nodes can be reached. The group then continues from the
//!   latest state that is left, which may lack the last batches. A new group starts in the same
//!   way.
//! - A majority must include an initial member. If no initial member remembers the nodes that have
//!   joined, the initial members may continue without the state that the joined nodes hold.
//! - A node that rejoins receives only the recent history.

mod batching;
mod channels;
mod events;
mod failure_detector;
mod fixed_group;
mod history;
pub mod lamport;
mod messages;
mod posts;
mod reconfiguration;
mod retransmission;
mod slow_members;
mod status;
mod textbook;
mod view_change;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use protocol::{Input, LinkReport, NodeId, Outbox, Protocol};

use self::channels::Channels;
use self::failure_detector::PeerState;
pub use self::history::History;
pub use self::lamport::{Clock, Timestamp};
use self::lamport::{Conventions, Lamport};
pub use self::messages::*;
pub use self::status::{BatchStatus, Status};
pub use self::textbook::Textbook;
use self::view_change::{View, ViewChange};

/// The largest post, in bytes as [`Post::size`] counts them.
pub const MAX_POST_BYTES: usize = 32 << 10;
/// The size limit for a view. Each member slows down every message, because it must acknowledge it.
pub const MAX_MEMBERS: usize = 15;

/// What runs above Lamport's algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layers {
    /// Nothing: the paper's messages, with a fixed set of members.
    Textbook(Textbook),
    /// Packets, which batch and retransmit messages, with a fixed set of members.
    Packets,
    /// Packets, and view changes with history transfer and reconfiguration.
    ViewChanges,
}

/// The settings of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// The layers to run. All nodes must use the same value.
    pub layers: Layers,
    /// The nodes that form the first view, which must be the same on all nodes. Any other node
    /// joins later.
    pub initial_members: BTreeSet<NodeId>,
    /// How other processes reach this one. The protocol only passes it on.
    pub contact: String,
    /// When this process started, in milliseconds since 1970.
    pub incarnation: u64,
    /// The time between two heartbeats.
    pub heartbeat: Duration,
    /// A node without a heartbeat for this long is suspected, and removed from the view.
    pub suspect_after: Duration,
    /// A node that is silent for this long leaves the configuration, unless it is an initial
    /// member.
    pub forget_after: Duration,
    /// The size of the history that a rejoining node can receive, in bytes.
    pub history_limit: usize,
}

/// A node of the group.
#[derive(Debug)]
pub struct Multicast {
    config: Config,
    phase: Phase,
    /// The paper's algorithm, among the members of the view. Each view gets a new instance.
    lamport: Lamport<Content>,

    /// The FIFO channels for textbook mode.
    channels: Channels,
    /// Without view changes: the first incarnation of each other node.
    greeted: BTreeMap<NodeId, u64>,

    /// The latest known incarnation of each node.
    crash_vector: CrashVector,
    /// What the host has measured on the links.
    links: LinkReport,
    /// The slow nodes, which are treated as suspected.
    left_behind: BTreeSet<NodeId>,
    /// The content of the last heartbeat of each other node.
    peers: BTreeMap<NodeId, PeerState>,
    /// The sequence number of the last heartbeat.
    heartbeats: u64,

    /// The last view that this node has started.
    view: View,
    /// The nodes that count for the next view change.
    configuration: Configuration,
    /// Whether this node was asked to leave, and whether it has reported that it may stop.
    is_leaving: bool,
    may_stop: bool,
    /// The latest view that this node has promised to join. It takes part in no earlier one.
    promised: ViewId,
    /// The highest view number that any node is known to have promised.
    max_view_number: u64,
    /// The view change that this node leads.
    change: Option<ViewChange>,
    /// When the current view change times out.
    view_change_deadline: Duration,

    /// The clock of this node's last batch.
    sent: Clock,
    /// Whether this node owes the other members an acknowledgement.
    must_acknowledge: bool,

    /// Local posts that are not in a batch yet, and their size.
    unsent: VecDeque<Post>,
    unsent_bytes: usize,
    /// Local posts that are neither confirmed nor rejected yet.
    unconfirmed: BTreeSet<PostId>,

    history: History,
    /// The last delivered post of each recent author, to detect duplicates.
    authors: BTreeMap<u64, LastPost>,
    /// When recent batches were received, for the Lamport diagram.
    receipts: VecDeque<(Timestamp, u32)>,
}

impl Multicast {
    /// Creates a node that has just started.
    pub fn new(config: Config) -> Self {
        let others = config.initial_members.iter().filter(|node| **node != config.me);
        Self {
            phase: Phase::Joining,
            lamport: Lamport::new(config.me, &BTreeSet::new(), Clock(0), Conventions::USUAL),
            channels: Channels::new(),
            greeted: BTreeMap::new(),
            crash_vector: BTreeMap::from([(config.me, config.incarnation)]),
            peers: others.map(|node| (*node, PeerState::default())).collect(),
            heartbeats: 0,
            view: View::NONE,
            configuration: Configuration::new(config.initial_members.clone()),
            is_leaving: false,
            may_stop: false,
            promised: ViewId::NONE,
            max_view_number: 0,
            change: None,
            view_change_deadline: Duration::ZERO,
            links: LinkReport::default(),
            left_behind: BTreeSet::new(),
            sent: Clock::default(),
            must_acknowledge: false,
            unsent: VecDeque::new(),
            unsent_bytes: 0,
            unconfirmed: BTreeSet::new(),
            history: History::new(config.history_limit),
            authors: BTreeMap::new(),
            receipts: VecDeque::new(),
            config,
        }
    }

    /// What runs above Lamport's algorithm.
    pub fn layers(&self) -> Layers {
        self.config.layers
    }

    /// When this process started, as the other nodes know it.
    pub fn incarnation(&self) -> u64 {
        self.crash_vector[&self.config.me]
    }

    /// The last view that this node has started.
    pub fn view_id(&self) -> ViewId {
        self.view.id
    }

    /// The nodes that count for the next view change.
    pub fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    /// The recent batches that this node has delivered.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// The newest post that waits for a batch.
    pub fn last_unsent(&self) -> Option<&Post> {
        self.unsent.back()
    }

    /// Whether this node may send and acknowledge in its view.
    fn is_active(&self) -> bool {
        self.promised == self.view.id && self.view.id != ViewId::NONE
    }

    /// Starts Lamport's algorithm among the members of a view, with an empty queue.
    fn install(&mut self, view: View, conventions: Conventions) {
        self.lamport = Lamport::new(self.config.me, &view.members, view.clock, conventions);
        self.sent = view.clock;
        self.view = view;
    }

    /// The batches in Lamport's queue.
    fn pending(&self) -> impl Iterator<Item = Batch> {
        let queue = self.lamport.queue.iter();
        queue.map(|(timestamp, content)| Batch::new(*timestamp, content.clone()))
    }

    fn set_phase(&mut self, phase: Phase, out: &mut Outbox<Self>) {
        if self.phase != phase {
            self.phase = phase;
            out.notify(Notification::PhaseChanged(phase));
        }
    }

    /// Checks the view, and sends a heartbeat to all nodes.
    fn on_heartbeat_timer(&mut self, now: Duration, out: &mut Outbox<Self>) {
        if self.config.layers == Layers::Packets {
            self.send_hellos(out);
        }
        self.forget_silent_peers(now);
        self.check_view(now, out);
        if self.phase != Phase::Member {
            self.reject_unconfirmed(out);
        }
        self.send_heartbeats(now, out);
        out.arm(Timer::Heartbeat, self.config.heartbeat);
    }
}

impl Protocol for Multicast {
    type Message = Message;
    type Timer = Timer;
    type Request = Request;
    type Notification = Notification;
    type Record = ();
    type View = Status;

    const USES_HINTS: bool = true;

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        if let Layers::Textbook(textbook) = self.config.layers {
            return self.step_textbook(textbook, input, out);
        }
        match input {
            Input::Start | Input::Timeout(Timer::Heartbeat) => self.on_heartbeat_timer(now, out),
            Input::Timeout(Timer::Flush) => self.flush(out),
            Input::Request(Request::Send(post)) => self.add_to_batch(post, out),
            Input::Request(Request::Leave) => self.leave(now, out),
            Input::Request(Request::Event(_)) => (),
            Input::Unreachable(peer) => {
                self.suspect(peer);
                self.check_view(now, out);
            }
            Input::Synced(_) => (),
            Input::Transferring(peer) => self.on_transferring(now, peer),
            Input::Message(from, message) => match message {
                Message::Heartbeat(heartbeat) => self.on_heartbeat(now, from, heartbeat, out),
                // A node introduces itself with a heartbeat.
                _ if !self.peers.contains_key(&from) => (),
                Message::Packet(packet) => self.on_packet(from, packet, out),
                Message::StartViewChange(change) => {
                    self.on_start_view_change(now, from, change, out);
                }
                Message::DoViewChange(state) => self.on_do_view_change(now, from, state, out),
                Message::StartView(start) => self.on_start_view(now, start, out),
                Message::Hello(hello) if self.config.layers == Layers::Packets => {
                    self.on_hello(from, hello, out);
                }
                Message::Hello(_) | Message::Frame(_) | Message::Direct(_) => (),
            },
        }
    }

    fn on_resume(&mut self, duration: Duration) {
        self.discount_suspension(duration);
    }

    fn set_links(&mut self, report: &LinkReport) {
        self.links.clone_from(report);
    }

    fn members(&self) -> Vec<NodeId> {
        self.configuration.nodes.iter().copied().collect()
    }

    fn view(&self) -> Status {
        self.status()
    }
}
