//! Multicast in the simulator: `ensemble simulate multicast`.
//!
//! | file | what it contains |
//! |---|---|
//! | `lib.rs` | the parameters, the nodes and the requests |
//! | `clients.rs` | the authors, which retry a post until it is confirmed |
//! | `invariants.rs` | what must hold after each step, and after the faults |
//! | `bugs.rs` | the bugs that a setup can inject |
//! | `random_tests.rs` | runs with random posts and faults, and with nodes that join and leave |
//! | `exercises.rs` | the requests and commands that pose an exercise |
//! | `textbook_sentences.rs`, `sentences.rs` | the sentences, without and with additions |
//! | `labels.rs` | how messages are drawn |
//! | `../lessons`, `../scripts` | scripts with the sentences of their runs |

mod bugs;
mod clients;
mod exercises;
mod invariants;
mod labels;
mod random_tests;
mod sentences;
mod textbook_sentences;

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use multicast_protocol::lamport::Conventions;
use multicast_protocol::{
    Batch, Config, Heartbeat, Layers, Message, Multicast, Notification, Request, Status, Textbook,
    Timer,
};
use protocol::{Effect, NodeId, Protocol as _};
use simulator::{
    Bug, Call, EventCounts, Invariant, Label, Model, NarratedStep, Observation, Parameter,
    RandomTest, Run, Sentence, Setup, Simulation, Simulator, Stop, Transition, Violation, WarmUp,
    list,
};

use self::clients::Clients;
use self::exercises::Traffic;
use self::invariants::Invariants;

/// The approximate size of a message without its batches.
const HEADER_BYTES: usize = 200;

/// Multicast in the simulator.
pub static SIMULATION: Simulation = Simulation::of::<MulticastModel>();
simulator::export_to_webassembly!(SIMULATION);

/// A group, and the clients that send posts through it.
pub struct MulticastModel {
    setup: Setup,
    layers: Layers,
    traffic: Traffic,
    /// The number of starts so far, which stands for the wall clock in seconds.
    starts: u64,
    clients: Clients,
    invariants: Invariants,
}

/// View changes imply packets, and the textbook variants can't be combined with either.
fn layers(setup: &Setup) -> Result<Layers> {
    let conventions = Conventions {
        ack_is_event: setup.is_on("ack_event"),
        sender_acks: setup.is_on("sender_acks"),
    };
    let textbook =
        Textbook { is_fifo: setup.is_on("fifo"), has_clock: setup.is_on("clocks"), conventions };
    let layers = if setup.is_on("view_changes") {
        Layers::ViewChanges
    } else if setup.is_on("packets") {
        Layers::Packets
    } else {
        Layers::Textbook(textbook)
    };
    ensure!(
        textbook == Textbook::USUAL || matches!(layers, Layers::Textbook(_)),
        "fifo, clocks, ack_event and sender_acks require `setup textbook` without additions"
    );
    let can_join = layers == Layers::ViewChanges;
    ensure!(can_join || !setup.is_on("spare"), "spare nodes require view_changes=1");
    Ok(layers)
}

/// The longest time that a message can take, apart from spikes.
fn slowest(setup: &Setup) -> Duration {
    Duration::from_millis(setup.number("latency") * (100 + setup.number("jitter")) / 100)
}

/// Whether a view change ends before its timeout of three heartbeats.
fn is_fast_enough(setup: &Setup) -> bool {
    2 * slowest(setup) <= setup.duration("heartbeat")
}

impl Model for MulticastModel {
    type Protocol = Multicast;
    type State = Status;

    const NAME: &str = "multicast";
    const TITLE: &str = "Multicast";
    const PARAMETERS: &[Parameter] = &[
        Parameter::new("nodes", "Nodes", [1, 3, 9]),
        Parameter::addition("packets", "Packets: batching and retransmission"),
        Parameter::addition("view_changes", "View changes (these imply packets)"),
        Parameter::advanced("fifo", "Textbook: channels are FIFO, 0 or 1", [0, 1, 1]),
        Parameter::advanced("clocks", "Textbook: nodes have clocks, 0 or 1", [0, 1, 1]),
        Parameter::advanced("ack_event", "Textbook: sending an ACK is an event, 0 or 1", [0, 1, 1]),
        Parameter::advanced(
            "sender_acks",
            "Textbook: a sender sends an ACK too, 0 or 1",
            [0, 0, 1],
        ),
        Parameter::new("heartbeat", "Time between heartbeats, ms", [10, 100, 60_000]),
        Parameter::new("suspect", "Silence before a node is suspected, ms", [20, 500, 600_000]),
        Parameter::advanced("spare", "Extra nodes that can join", [0, 0, 6]),
        Parameter::advanced(
            "forget",
            "Silence before an extra node stops counting, ms",
            [1, 30_000, 1 << 30],
        ),
        Parameter::advanced(
            "history",
            "History kept for joining nodes, bytes",
            [0, 1 << 30, 1 << 30],
        ),
        Parameter::advanced(
            "may_forget",
            "The invariants ignore texts that were lost with a majority's state, 0 or 1",
            [0, 0, 1],
        ),
    ];
    const LATENCY_MS: u64 = 10;
    const REQUESTS: &[&str] = &["send hello", "event a", "tell n2 hello", "clock 10"];
    const ACTIONS: &[&str] = &["next n1 to n2", "count"];
    const INVARIANTS: &[Invariant] = invariants::ALL;
    const BUGS: &[Bug<Multicast>] = bugs::ALL;
    const TESTS: &[RandomTest<Self>] = random_tests::ALL;
    const EXERCISES: &[(&str, &str)] = simulator::exercises![
        "scripts": "clock-values", "delivery-order", "message-count", "two-replicas"
    ];
    const LESSONS: &[(&str, &str)] = simulator::lessons![
        "why-order",
        "happened-before",
        "clock-rule",
        "acknowledgements",
        "total-order",
        "fifo",
        "packets",
        "batching",
        "view-changes",
        "history",
        "partition",
        "early-delivery",
        "challenge"
    ];

    fn new(setup: &Setup) -> Result<Self> {
        let is_patient = 2 * setup.number("heartbeat") <= setup.number("suspect");
        ensure!(is_patient, "suspect must be at least twice as long as heartbeat");
        let invariants = Invariants::new(setup.number("nodes"), setup.is_on("may_forget"));
        Ok(Self {
            setup: setup.clone(),
            layers: layers(setup)?,
            traffic: Traffic::default(),
            starts: 0,
            clients: Clients::default(),
            invariants,
        })
    }

    fn nodes(&self) -> Vec<NodeId> {
        (1..=self.setup.number("nodes")).map(NodeId).collect()
    }

    fn spare_nodes(&self) -> Vec<NodeId> {
        let nodes = self.setup.number("nodes");
        (nodes + 1..=nodes + self.setup.number("spare")).map(NodeId).collect()
    }

    /// On a slow or lossy network the first view may never form, so such a run has no warm-up.
    fn warm_up(&self) -> WarmUp {
        let time = if matches!(self.layers, Layers::Textbook(_)) {
            // The greetings need a round trip, and are repeated until the first one arrives.
            3 * slowest(&self.setup)
        } else if self.setup.is_on("loss") || !is_fast_enough(&self.setup) {
            return WarmUp::default();
        } else {
            self.setup.duration("heartbeat") + 10 * slowest(&self.setup)
        };
        let after_ms = (time.as_millis() as u64).next_multiple_of(100);
        WarmUp { after_starts: Duration::from_millis(after_ms), ..WarmUp::default() }
    }

    fn create(&mut self, me: NodeId, _: Vec<()>, _: u64) -> Multicast {
        self.starts += 1;
        let multicast = Multicast::new(Config {
            me,
            layers: self.layers,
            initial_members: self.nodes().into_iter().collect(),
            contact: format!("host-{}", me.0),
            incarnation: self.starts * 1_000,
            heartbeat: self.setup.duration("heartbeat"),
            suspect_after: self.setup.duration("suspect"),
            forget_after: self.setup.duration("forget"),
            history_limit: self.setup.number("history") as usize,
        });
        self.invariants.on_start(me, &multicast);
        multicast
    }

    fn request(&mut self, call: Call, words: &[&str]) -> Result<Request> {
        let primary = self.invariants.primary;
        let post = match *words {
            ["event" | "tell" | "clock", ..] => {
                let is_textbook = matches!(self.layers, Layers::Textbook(_));
                ensure!(is_textbook, "this request requires `setup textbook` without additions");
                let mut others = self.nodes();
                others.retain(|node| *node != call.node);
                return exercises::event(words, &others).map(Request::Event);
            }
            _ if !self.setup.is_on("clocks") => bail!("send requires clocks=1; use event or tell"),
            ["send", _, ..] => {
                self.clients.send(call, self.clients.unused(), &words[1..], primary)?
            }
            ["client", client, "send", _, ..] => {
                self.clients.send(call, client.parse()?, &words[3..], primary)?
            }
            ["client", client, "retry"] => self.clients.retry(call, client.parse()?)?,
            _ => bail!("expected 'send TEXT', 'client NUMBER send TEXT' or 'client NUMBER retry'"),
        };
        Ok(Request::Send(post))
    }

    fn leave(&mut self, call: Call, _: &Simulator<Multicast>) -> Option<(NodeId, Request)> {
        self.invariants.on_leave(call.node);
        Some((call.node, Request::Leave))
    }

    fn exits_after(&self, notification: &Notification) -> bool {
        *notification == Notification::MayStop
    }

    fn state(multicast: &Multicast) -> Status {
        multicast.view()
    }

    fn check(&mut self, step: &Observation<'_, Multicast>) -> Result<(), Violation> {
        self.invariants.check(step, &self.clients)?;
        step.notifications.iter().for_each(|event| self.clients.on_notification(step.node, event));
        Ok(())
    }

    fn check_transition(&mut self, step: &Transition<'_, Multicast>) -> Result<(), Violation> {
        for effect in step.effects {
            if let Effect::Send(_, message) = effect
                && self.clients.has_begun()
            {
                self.traffic.count(message);
            }
        }
        invariants::check_clock_of_event(step)
    }

    fn act(run: &mut Run<Self>, words: &[&str]) -> Result<String, Stop> {
        exercises::act(run, words)
    }

    fn recover(run: &mut Run<Self>) -> Result<(), Stop> {
        invariants::check_recovery(run)
    }

    fn serve(run: &mut Run<Self>, node: NodeId, deadline: Duration) -> Result<bool, Stop> {
        clients::serve(run, node, deadline)
    }

    fn on_down(&mut self, node: NodeId, _: Duration) {
        self.invariants.on_down(node);
    }

    fn broken_assumption(run: &Run<Self>, invariant: Invariant) -> Option<String> {
        run.model().invariants.broken_assumption(invariant)
    }

    fn counts(&self) -> EventCounts {
        let mut counts = self.invariants.counts.clone();
        counts.add("retries", self.clients.retries);
        counts.add("runs that keep their state", u64::from(!self.invariants.is_state_lost));
        counts
    }

    fn explain(&self, step: &NarratedStep<'_, Self>) -> Sentence {
        match self.layers {
            Layers::Textbook(_) => textbook_sentences::explain(step),
            Layers::Packets | Layers::ViewChanges => sentences::explain(step),
        }
    }

    fn describe_request(request: &Request) -> String {
        match request {
            Request::Send(post) => format!("send {}", labels::post(post)),
            Request::Leave => "leave".to_owned(),
            Request::Event(event) => textbook_sentences::describe_event_request(event),
        }
    }

    fn describe_node(multicast: &Multicast) -> String {
        if multicast.layers() != Layers::ViewChanges {
            return textbook_sentences::describe_process(&multicast.view());
        }
        let Status { view, members, .. } = multicast.view();
        let counting = list(&multicast.configuration().nodes);
        format!("view {view} has {}, and {counting} count for a majority", list(members))
    }

    fn label(message: &Message) -> Label {
        labels::label(message)
    }

    fn size(message: &Message) -> usize {
        let batches: &[&[Batch]] = match message {
            Message::Packet(packet)
            | Message::Heartbeat(Heartbeat { packet: Some(packet), .. }) => &[&packet.batches],
            Message::DoViewChange(state) => &[&state.pending],
            Message::StartView(start) => &[&start.history, &start.pending],
            Message::Heartbeat(_)
            | Message::StartViewChange(_)
            | Message::Hello(_)
            | Message::Frame(_)
            | Message::Direct(_) => &[],
        };
        HEADER_BYTES + batches.iter().copied().flatten().map(Batch::size).sum::<usize>()
    }

    fn is_drawn(timer: Timer) -> bool {
        timer == Timer::Heartbeat
    }
}
