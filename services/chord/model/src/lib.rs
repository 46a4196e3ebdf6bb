//! Chord in the simulator: `ensemble simulate chord`.
//!
//! | file | what it contains |
//! |---|---|
//! | `lib.rs` | the parameters, the nodes and the commands |
//! | `exercises` | commands for setting up exercises: `join`, `fingers`, `owners`, `copies` |
//! | `ids` | node and key ids |
//! | `clients` | client requests, and the invariants on their history |
//! | `invariants` | all invariants, and the checks for the ring, elections and recovery |
//! | `ring` | the properties of a stable ring |
//! | `random_tests` | joins, departures and crashes on faulty networks |
//! | `bugs` | the injected bugs |
//! | `sentences`, `labels` | steps and messages in words |
//! | `replicas` | a node's values and votes, for the drawing |
//! | `rules` | the rule behind each step, and the function that implements it |
//! | `lessons/`, `scripts/` | scripts with their expected output |

mod bugs;
mod clients;
mod exercises;
mod ids;
mod invariants;
mod labels;
mod random_tests;
mod replicas;
mod ring;
mod rules;
mod sentences;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use chord_protocol::PeerRequest::{Execute, HandOver, Replicate};
use chord_protocol::PeerResponse::{Executed, Keys, Reconciled};
use chord_protocol::{
    Action, Additions, Body, Config, ITEMS_BYTES, Id, IdSpace, Item, Message, Mode, Operation,
    Outcome, Peer, Totals, VALUE_LIMIT,
};
use chord_store::{Chord, Notification, Record, Request, Timer, View};
use protocol::{NodeId, Protocol as _};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde::Serialize;
use simulator::{
    Bug, Call, EventCounts, Invariant, Label, Model, NarratedStep, Observation, Parameter,
    RandomTest, Run, Sentence, Setup, Simulation, Simulator, Stop, Violation, WarmUp,
};

use self::clients::Clients;
pub use self::ids::key_id;
use self::invariants::Checker;
use self::labels::Fields;
pub use self::ring::Members;
use self::sentences::Narrator;

/// Chord in the simulator.
pub static SIMULATION: Simulation = Simulation::of::<ChordModel>();
simulator::export_to_webassembly!(SIMULATION);

/// The number of rounds to run after the last join, so that every node refreshes all its fingers.
const WARM_UP_ROUNDS: u32 = 8;
const MEMORY_BYTES: u64 = 256 << 20;
/// The approximate size of a message without its keys and values.
const HEADER_BYTES: usize = 300;

/// One run of a ring and its clients.
pub struct ChordModel {
    setup: Setup,
    id_space: IdSpace,
    /// The initial nodes, and then the spare ones.
    ids: Vec<NodeId>,
    started: BTreeSet<NodeId>,
    clients: Clients,
    checker: Checker,
    counts: EventCounts,
    /// Only the sentences read it, so it cannot change a run.
    narrator: RefCell<Narrator>,
}

/// The node state that the page draws.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct State {
    #[serde(flatten)]
    view: View,
    /// The lookup that this node is running for a client, with the same fields as a forwarded one.
    lookup: Option<Fields>,
    /// The values that it holds, by key.
    values: BTreeMap<String, String>,
    votes: Vec<replicas::Vote>,
}

impl Model for ChordModel {
    type Protocol = Chord;
    type State = State;

    const NAME: &str = "chord";
    const TITLE: &str = "Chord";
    const PARAMETERS: &[Parameter] = &[
        Parameter::new(
            "nodes",
            "Number of nodes; use 0 to choose their ids with the join command",
            [0, 10, ids::NODES_LIMIT],
        ),
        Parameter::new("bits", "m: bits per id", [3, 6, 32]),
        Parameter::new("replicas", "r: copies of each write", [2, 2, 4]),
        Parameter::new(
            "stabilize",
            "Stabilization interval and request timeout, ms",
            [10, 500, 10_000],
        ),
        Parameter::new("recursive", "Nodes forward lookups recursively, 0 or 1", [0, 1, 1]),
        Parameter::addition("successor_list", "Successor list: the ring survives a crash"),
        Parameter::addition("retries", "Retries: lookups avoid unresponsive nodes"),
        Parameter::addition("zave", "Zave's corrections: check a new successor first"),
        Parameter::addition("failure_detector", "Failure detector: tolerate a few timeouts"),
        Parameter::addition("merging", "Merging: rings reunite after a partition"),
        Parameter::addition("announcement", "Announcement: a new node tells its predecessor"),
        Parameter::addition("list_routing", "Lookups also use the successor list"),
        Parameter::addition("fast_fingers", "Refresh several fingers per round"),
        Parameter::addition("member_count", "Count the members"),
        Parameter::addition("replication", "Replication, with elections and leases"),
        Parameter::advanced("random_bits", "If not 0: m, with completely random ids", [0, 0, 64]),
        Parameter::advanced(
            "pool",
            "If not 0: how many nodes can run; all are contacts, even before they start",
            [0, 0, ids::NODES_LIMIT],
        ),
        Parameter::advanced("warm_up", "Start with a stable ring, 0 or 1", [0, 1, 1]),
        Parameter::advanced("deadline", "Rounds before a client gives up", [1, 10, 100]),
        Parameter::advanced("timeouts", "Timeouts before a node is suspected", [1, 3, 10]),
        Parameter::advanced("create_after", "Delay before creating a ring, ms", [0, 8_000, 60_000]),
        Parameter::advanced("fast_start", "Time of fast rounds at first, ms", [0, 0, 60_000]),
        Parameter::advanced("tombstone", "Tombstone lifetime, ms", [0, 600_000, 600_000]),
        Parameter::advanced("memory", "Space for keys, bytes", [0, MEMORY_BYTES, MEMORY_BYTES]),
        Parameter::advanced(
            "small_node",
            "If not 0: the only node with limited memory",
            [0, 0, u64::MAX],
        ),
        Parameter::advanced(
            "checkpoint",
            "Obsolete records before a checkpoint, bytes",
            [0, MEMORY_BYTES, MEMORY_BYTES],
        ),
        Parameter::advanced(
            "preload",
            "Bytes above which keys are copied outside of elections",
            [0, ITEMS_BYTES as u64, MEMORY_BYTES],
        ),
        Parameter::advanced("lookups", "Concurrent lookups per node", [1, 4_096, 4_096]),
        Parameter::advanced("padding", "Bytes added to each value", [0, 0, VALUE_LIMIT as u64 / 2]),
        Parameter::advanced("signals", "Remove nodes with SIGTERM, 0 or 1", [0, 0, 1]),
        Parameter::advanced("check_ring", "Check One Ring at every step, 0 or 1", [0, 0, 1]),
        Parameter::advanced("check_elections", "Check each election, 0 or 1", [0, 0, 1]),
    ];
    const REQUESTS: &[&str] = &["locate 54", "save 24 x", "find 24", "remove 24"];
    const ACTIONS: &[&str] = &["fingers n8", "owners", "copies 24", "join 5 17"];
    const INVARIANTS: &[Invariant] = invariants::ALL;
    const TESTS: &[RandomTest<Self>] = random_tests::ALL;
    const BUGS: &[Bug<Chord>] = bugs::ALL;
    const EXERCISES: &[(&str, &str)] =
        simulator::exercises!["scripts": "small-rings", "finger-table", "lookup-path"];
    const LESSONS: &[(&str, &str)] = simulator::lessons![
        "consistent-hashing",
        "lookup",
        "log-n",
        "join",
        "leave",
        "successor-list",
        "zave",
        "retries",
        "failure-detector",
        "merging",
        "replication",
        "announcement",
        "list-routing",
        "fast-fingers",
        "member-count",
        "lost-key",
        "two-rings",
        "forgotten-vote",
        "challenge"
    ];

    fn new(setup: &Setup) -> Result<Self> {
        let is_slow_enough = 10 * setup.number("latency") <= setup.number("stabilize");
        ensure!(is_slow_enough, "stabilize must be at least ten times the latency");
        ensure!(
            additions(setup).are_consistent(),
            "replication needs successor_list, retries, zave, failure_detector and merging; turn \
             them on, or set replication=0"
        );
        let (id_space, ids) = ids::choose(setup)?;
        Ok(Self {
            setup: setup.clone(),
            id_space,
            ids,
            started: BTreeSet::new(),
            clients: Clients::new(id_space, setup.number("padding") as usize),
            checker: Checker::new(id_space, setup),
            counts: EventCounts::default(),
            narrator: RefCell::default(),
        })
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.ids[..self.setup.number("nodes") as usize].to_vec()
    }

    fn spare_nodes(&self) -> Vec<NodeId> {
        self.ids[self.setup.number("nodes") as usize..].to_vec()
    }

    fn warm_up(&self) -> WarmUp {
        let round = self.setup.duration("stabilize");
        if !self.setup.is_on("warm_up") || !self.setup.is_on("nodes") {
            return WarmUp { between_starts: round, after_starts: Duration::ZERO };
        }
        // Nodes that join in the order of their ids, one after another, need the fewest elections.
        let mut between_starts = self.setup.duration("latency") * 6;
        if !self.setup.is_on("announcement") {
            // The new node and then its predecessor must stabilize.
            between_starts += round * 2;
        }
        let mut rounds = WARM_UP_ROUNDS;
        if !self.setup.is_on("fast_fingers") {
            rounds += 2 * self.id_space.bits();
        }
        WarmUp { between_starts, after_starts: round * rounds }
    }

    fn create(&mut self, me: NodeId, records: Vec<Record>, seed: u64) -> Chord {
        let setup = &self.setup;
        let is_small = [0, me.0].contains(&setup.number("small_node"));
        let config = Config {
            additions: additions(setup),
            replicas: setup.number("replicas") as usize,
            stabilize_interval: setup.duration("stabilize"),
            fast_start: setup.duration("fast_start") * u32::from(records.is_empty()),
            rpc_timeout: setup.duration("stabilize"),
            max_timeouts: setup.number("timeouts") as u32,
            create_after: Some(setup.duration("create_after")),
            bytes_limit: if is_small { setup.number("memory") } else { MEMORY_BYTES },
            checkpoint_bytes: setup.number("checkpoint"),
            preload_bytes: setup.number("preload"),
            tombstone_ttl: setup.duration("tombstone"),
            max_lookups: setup.number("lookups") as usize,
            ..Config::new(peer(me), self.id_space.bits())
        };
        // The first node has no contact, so it starts the ring.
        let knows_all = setup.is_on("pool") && !self.started.is_empty();
        let contacts = self.ids.iter().filter(|id| knows_all || self.started.contains(id));
        let contacts = contacts.copied().map(peer).collect();
        self.started.insert(me);
        Chord::restore(config, contacts, records.into(), StdRng::seed_from_u64(seed))
    }

    /// A request can end with `recursively` or `iteratively` to choose the lookup mode.
    fn request(&mut self, call: Call, words: &[&str]) -> Result<Request> {
        let (words, mode) = match words {
            ["forget", name] => {
                let id = name.strip_prefix('n').and_then(|id| id.parse().ok());
                let id = id.map(Id).context("forget needs a node, as in `forget n8`")?;
                self.checker.on_forget();
                return Ok(Request::Forget(vec![id]));
            }
            [words @ .., "recursively"] => (words, Mode::Recursive),
            [words @ .., "iteratively"] => (words, Mode::Iterative),
            _ if self.setup.is_on("recursive") => (words, Mode::Recursive),
            _ => (words, Mode::Iterative),
        };
        let deadline = self.setup.duration("stabilize") * self.setup.number("deadline") as u32;
        Ok(Request::Execute(call.id, self.clients.begin(call, words)?, mode, deadline))
    }

    fn leave(&mut self, call: Call, cluster: &Simulator<Chord>) -> Option<(NodeId, Request)> {
        self.checker.on_leave(call.node, cluster);
        Some((call.node, if self.setup.is_on("signals") { Request::Stop } else { Request::Leave }))
    }

    fn exits_after(&self, notification: &Notification) -> bool {
        matches!(notification, Notification::Left)
    }

    fn on_down(&mut self, node: NodeId, _: Duration) {
        self.clients.abandon(node);
        self.checker.on_down(node, &mut self.counts);
    }

    fn on_wipe(&mut self, _: NodeId) {
        self.checker.on_wipe();
        self.counts.count("wiped");
    }

    fn check(&mut self, step: &Observation<'_, Chord>) -> Result<(), Violation> {
        self.checker.check(step, &mut self.counts)?;
        for notification in step.notifications {
            if let Some(event) = random_tests::event_name(notification) {
                self.counts.count(event);
            }
            if let Notification::Completed(id, result) = notification {
                let outcome = result.as_ref().map(|result| &result.outcome).map_err(|error| *error);
                self.clients.end(*id, outcome, step.event);
                self.clients.check(*id)?;
            }
        }
        Ok(())
    }

    fn recover(run: &mut Run<Self>) -> Result<(), Stop> {
        invariants::recover(run)
    }

    fn serve(run: &mut Run<Self>, node: NodeId, deadline: Duration) -> Result<bool, Stop> {
        clients::serve(run, node, deadline)
    }

    fn broken_assumption(run: &Run<Self>, invariant: Invariant) -> Option<String> {
        run.model().checker.broken_assumption(invariant, run.cluster()).map(str::to_owned)
    }

    fn counts(&self) -> EventCounts {
        self.counts.clone()
    }

    fn act(run: &mut Run<Self>, words: &[&str]) -> Result<String, Stop> {
        exercises::act(run, words)
    }

    fn size(message: &Message) -> usize {
        HEADER_BYTES + payload_bytes(&message.body)
    }

    fn state(chord: &Chord) -> State {
        // The counters change in most steps, and nothing draws them.
        let view =
            View { totals: Totals::default(), lookups: 0, last_lookup: None, ..chord.view() };
        let lookup = chord.newest_lookup().map(|(id, path)| labels::path(id, path));
        State { view, lookup, values: replicas::values(chord), votes: replicas::votes(chord) }
    }

    fn explain(&self, step: &NarratedStep<'_, Self>) -> Sentence {
        self.narrator.borrow_mut().explain(step)
    }

    fn describe_request(request: &Request) -> String {
        labels::describe_request(request)
    }

    fn describe_node(chord: &Chord) -> String {
        labels::describe_node(chord)
    }

    fn label(message: &Message) -> Label {
        labels::label(message)
    }

    fn is_drawn(_: Timer) -> bool {
        false
    }
}

impl ChordModel {
    /// Makes a node a contact for later ones, even if the setup has not listed its id.
    fn list_id(&mut self, node: NodeId) {
        if !self.ids.contains(&node) {
            self.ids.push(node);
        }
    }
}

fn additions(setup: &Setup) -> Additions {
    Additions {
        successor_list: setup.is_on("successor_list"),
        retries: setup.is_on("retries"),
        zave: setup.is_on("zave"),
        failure_detector: setup.is_on("failure_detector"),
        merging: setup.is_on("merging"),
        announcement: setup.is_on("announcement"),
        list_routing: setup.is_on("list_routing"),
        fast_fingers: setup.is_on("fast_fingers"),
        member_count: setup.is_on("member_count"),
        replication: setup.is_on("replication"),
    }
}

/// The size of the values in a message.
fn payload_bytes(body: &Body) -> usize {
    match body {
        Body::Request { request: Replicate(_, items) | HandOver(items), .. }
        | Body::Response {
            response: Reconciled { newer_items: items, .. } | Keys(Some(items)),
            ..
        } => items.iter().map(Item::bytes).sum(),
        Body::Request { request: Execute { operation: Operation { action, .. }, .. }, .. } => {
            match action {
                Action::Save(value) | Action::Overwrite(value) => value.len(),
                Action::Locate | Action::Find | Action::Remove | Action::List { .. } => 0,
            }
        }
        Body::Response { response: Executed(Outcome::Found(value)), .. }
        | Body::Routed { outcome: Outcome::Found(value), .. } => value.len(),
        Body::Request { .. }
        | Body::Response { .. }
        | Body::Route(_)
        | Body::Routed { .. }
        | Body::Count(_) => 0,
    }
}

fn peer(node: NodeId) -> Peer {
    Peer { id: node.into(), address: node.to_string().into() }
}
