//! Gossip in the simulator: `ensemble simulate gossip`.
//!
//! | file | what it contains |
//! |---|---|
//! | `lib.rs` | the parameters, the nodes and the requests |
//! | `invariants.rs` | what must hold after each step, and after the faults |
//! | `bugs.rs` | the bugs that a setup can inject |
//! | `random_tests.rs` | runs with random writes and faults |
//! | `figures.rs` | the residue, traffic and delay of a rumor |
//! | `sentences.rs`, `mongering.rs`, `swim.rs` | the sentences that describe each step |
//! | `labels.rs` | how messages are drawn |
//! | `../lessons`, `../scripts` | scripts with the sentences of their runs |

mod bugs;
mod figures;
mod invariants;
mod labels;
mod mongering;
mod random_tests;
mod sentences;
mod swim;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::num::NonZeroU32;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use gossip_protocol::{
    Additions, Arrival, Config, Gossip, MemberId, Message, Request, State, Timer, Variant,
    Variation,
};
use protocol::NodeId;
use serde::Serialize;
use simulator::{
    Bug, Call, EventCounts, Invariant, Label, Model, NarratedStep, Parameter, RandomTest, Run,
    Sentence, Setup, Simulation, Stop, Transition, Violation, WarmUp,
};

use self::figures::Traffic;
pub use self::figures::{Figures, average};
use self::invariants::Invariants;

/// The size of the simulations in the paper.
const NODES_LIMIT: u64 = 1_000;
/// With SWIM, starting a group takes quadratic time.
const SWIM_NODES_LIMIT: u64 = 200;
/// The first nodes are the seeds, through which a node joins when it is added or restarted.
const SEEDS: usize = 3;
/// The nodes start within one protocol period, so that their timers are spread over it.
const WARM_UP_MS: u64 = 1_000;
/// The maximum number of rumors that a node's state shows.
const SHOWN_RUMORS_LIMIT: usize = 4;
/// The approximate size of a message without its rumors, and of a rumor without its text.
const OVERHEAD_BYTES: usize = 100;

/// Gossip in the simulator.
pub static SIMULATION: Simulation = Simulation::of::<GossipModel>();
simulator::export_to_webassembly!(SIMULATION);

/// A small part of a node's view. In particular, it omits the live members.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct NodeState {
    /// The first few rumors in its store. `rumors` is the total number.
    store: Vec<String>,
    rumors: usize,
    hot_rumors: usize,
    newest: Option<Arrival>,
    /// Whether the node is susceptible, infective or removed. The original spec has no such states.
    is_demers: bool,
    suspects: Vec<NodeId>,
    down: Vec<NodeId>,
    rejoins: u32,
}

/// A group whose clients send texts, and write keys.
pub struct GossipModel {
    config: Config,
    /// The nodes that the setup starts.
    members: Vec<MemberId>,
    /// Whether the nodes must find each other, instead of knowing each other from the start.
    must_join: bool,
    skew_ms: u64,
    starts: usize,
    /// The wall clock for the next start: later than all steps and all versions so far.
    clock_ms: u64,
    /// The incarnation number in each node's last SWIM packet.
    incarnations: BTreeMap<NodeId, u16>,
    invariants: Invariants,
    traffic: Traffic,
}

fn member(node: NodeId, started_ms: u64) -> MemberId {
    MemberId { node, address: node.to_string().into(), started_ms, rejoins: 0 }
}

fn read_config(setup: &Setup) -> Result<Config> {
    let variation = Variation {
        is_blind: setup.is_on("blind"),
        has_counter: setup.is_on("counter"),
        is_pull: setup.is_on("pull"),
    };
    let is_course = setup.is_on("course");
    ensure!(
        !is_course || variation == Variation::default(),
        "blind, counter and pull apply only to the paper's rule; add course=0 to select it"
    );
    let has_rounds = !is_course || setup.is_on("repeat");
    ensure!(
        has_rounds || setup.number("fanout") == 1,
        "fanout needs rounds, which the original spec's rule lacks; add repeat=1 or course=0"
    );
    Ok(Config {
        variant: if is_course { Variant::Course } else { Variant::Demers(variation) },
        k: NonZeroU32::try_from(setup.number("k") as u32)?,
        fanout: NonZeroU32::try_from(setup.number("fanout") as u32)?,
        round: setup.duration("round"),
        additions: Additions {
            anti_entropy: setup.is_on("anti_entropy"),
            bulk_transfer: setup.is_on("bulk_transfer"),
            swim: setup.is_on("swim"),
            reports: setup.is_on("reports"),
            shuffle: setup.is_on("shuffle"),
            repeat: setup.is_on("repeat"),
        },
    })
}

/// The nodes' starts are staggered only if they have periodic work.
fn warm_up_ms(config: &Config) -> u64 {
    if config.additions.swim || config.additions.anti_entropy { WARM_UP_MS } else { 0 }
}

fn between_starts_ms(config: &Config, nodes: u64) -> u64 {
    let between_ms = warm_up_ms(config).saturating_sub(1) / nodes;
    match config.variant {
        // Whole rounds, so that the nodes are in lockstep.
        Variant::Demers(_) => between_ms - between_ms % config.round.as_millis() as u64,
        Variant::Course => between_ms,
    }
}

impl Model for GossipModel {
    type Protocol = Gossip;
    type State = NodeState;

    const NAME: &str = "gossip";
    const TITLE: &str = "Gossip";
    const PARAMETERS: &[Parameter] = &[
        Parameter::new("nodes", "Nodes", [1, 8, NODES_LIMIT]),
        Parameter::new("k", "k: a higher value keeps nodes interested for longer", [1, 5, 100]),
        Parameter::new("fanout", "Fanout: peers that a node contacts in a round", [1, 1, 20]),
        Parameter::new("round", "Duration of a round, ms", [1, 10, 10_000]).in_textbook(50),
        Parameter::new("blind", "Blind instead of feedback, 0 or 1", [0, 0, 1]),
        Parameter::new("counter", "Counter instead of coin, 0 or 1", [0, 0, 1]),
        Parameter::new("pull", "Pull instead of push, 0 or 1", [0, 0, 1]),
        Parameter::new("course", "Use the original spec's rule, 0 or 1", [0, 1, 1]).in_textbook(0),
        Parameter::addition("anti_entropy", "Anti-entropy: compare the stores every second"),
        Parameter::addition("bulk_transfer", "Anti-entropy pulls many rumors from one member"),
        Parameter::addition("swim", "SWIM: find members, and detect failures"),
        Parameter::addition("reports", "A write waits for the members' reports"),
        Parameter::addition("shuffle", "Pick every member once before repeating any"),
        Parameter::addition("repeat", "The original spec's rule forwards in every round"),
        Parameter::advanced("join", "Nodes initially know only n1, 0 or 1", [0, 0, 1]),
        Parameter::advanced("skew", "How far a joining node's clock is ahead, ms", [0, 0, 1 << 32]),
    ];
    const LATENCY_MS: u64 = 10;
    const REQUESTS: &[&str] = &["send hello", "set x 1", "delete x", "list"];
    const INVARIANTS: &[Invariant] = invariants::ALL;
    const BUGS: &[Bug<Gossip>] = bugs::ALL;
    const TESTS: &[RandomTest<Self>] = random_tests::ALL;
    const ACTIONS: &[&str] = figures::ACTIONS;
    const EXERCISES: &[(&str, &str)] =
        simulator::exercises!["scripts": "rounds", "ignorant-share", "push-or-pull"];
    const LESSONS: &[(&str, &str)] = simulator::lessons![
        "rumor",
        "residue",
        "variants",
        "map",
        "course",
        "anti-entropy",
        "bulk-transfer",
        "swim",
        "suspicion",
        "reports",
        "shuffle",
        "repeat",
        "compare-counts",
        "challenge",
    ];

    fn new(setup: &Setup) -> Result<Self> {
        let config = read_config(setup)?;
        let nodes = setup.number("nodes");
        ensure!(
            nodes <= SWIM_NODES_LIMIT || !config.additions.swim,
            "with SWIM, a group can have at most {SWIM_NODES_LIMIT} nodes; add swim=0 or textbook"
        );
        let between_ms = between_starts_ms(&config, nodes);
        let members = (0..nodes).map(|at| member(NodeId(at + 1), at * between_ms));
        Ok(Self {
            config,
            members: members.collect(),
            must_join: setup.is_on("join"),
            skew_ms: setup.number("skew"),
            starts: 0,
            clock_ms: warm_up_ms(&config),
            incarnations: BTreeMap::new(),
            invariants: Invariants::default(),
            traffic: Traffic::default(),
        })
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.members.iter().map(|member| member.node).collect()
    }

    fn spare_nodes(&self) -> Vec<NodeId> {
        let limit = if self.config.additions.swim { SWIM_NODES_LIMIT } else { NODES_LIMIT };
        (self.members.len() as u64 + 1..=limit).map(NodeId).collect()
    }

    fn warm_up(&self) -> WarmUp {
        if self.must_join {
            return WarmUp::default();
        }
        let nodes = self.members.len() as u64;
        let between_ms = between_starts_ms(&self.config, nodes);
        WarmUp {
            between_starts: Duration::from_millis(between_ms),
            after_starts: Duration::from_millis(warm_up_ms(&self.config) - nodes * between_ms),
        }
    }

    fn create(&mut self, me: NodeId, _: Vec<Infallible>, seed: u64) -> Gossip {
        let seeds = self.members.iter().take(if self.must_join { 1 } else { SEEDS });
        let seeds = seeds.map(|member| (member.node, member.address.clone())).collect();
        self.starts += 1;
        if let Some(initial) = self.members.get(self.starts - 1).filter(|_| !self.must_join) {
            let gossip = Gossip::new(self.config, initial.clone(), seeds, seed);
            return gossip.with_members(&self.members);
        }
        self.clock_ms += 1 + self.skew_ms;
        Gossip::new(self.config, member(me, self.clock_ms), seeds, seed)
    }

    fn request(&mut self, Call { id, .. }: Call, words: &[&str]) -> Result<Request> {
        let request = match *words {
            ["send", _, ..] => Request::Publish(id, None, words[1..].join(" ").into()),
            ["set", key, value] => Request::Publish(id, Some(key.into()), value.into()),
            ["delete", key] => Request::Delete(id, key.into()),
            ["list"] => Request::Read(id, "".into()),
            _ => bail!("expected 'send TEXT', 'set KEY VALUE', 'delete KEY' or 'list'"),
        };
        self.invariants.on_request(&request);
        Ok(request)
    }

    fn state(gossip: &Gossip) -> NodeState {
        NodeState {
            store: gossip.rumors().take(SHOWN_RUMORS_LIMIT).map(labels::rumor).collect(),
            rumors: gossip.rumors().count(),
            hot_rumors: gossip.hot_rumors().len(),
            newest: gossip.newest(),
            is_demers: gossip.config().variant != Variant::Course,
            suspects: gossip.members_in(State::Suspect),
            down: gossip.members_in(State::Down),
            rejoins: gossip.id().rejoins,
        }
    }

    /// Each invariant needs the input of a step, so they are all checked here.
    fn check_transition(&mut self, step: &Transition<'_, Gossip>) -> Result<(), Violation> {
        let times = labels::learned(step.effects).into_iter().map(|rumor| rumor.version.time);
        self.clock_ms = times.fold(self.clock_ms.max(step.now.as_millis() as u64), u64::max);
        self.incarnations.extend(swim::incarnation(step.effects).map(|number| (step.node, number)));
        self.traffic.count(step);
        self.invariants.check(step)
    }

    fn recover(run: &mut Run<Self>) -> Result<(), Stop> {
        invariants::check_recovery(run)
    }

    fn serve(run: &mut Run<Self>, node: NodeId, deadline: Duration) -> Result<bool, Stop> {
        invariants::serve(run, node, deadline)
    }

    fn act(run: &mut Run<Self>, words: &[&str]) -> Result<String, Stop> {
        run.fast_forward(|run| figures::act(run, words))
    }

    fn on_down(&mut self, node: NodeId, now: Duration) {
        self.clock_ms = self.clock_ms.max(now.as_millis() as u64);
        self.invariants.on_down(node);
    }

    fn counts(&self) -> EventCounts {
        self.invariants.counts.clone()
    }

    fn explain(&self, step: &NarratedStep<'_, Self>) -> Sentence {
        let known = self.incarnations.get(&step.node).copied().unwrap_or(0);
        let refutation = swim::incarnation(step.effects).filter(|number| known < *number);
        sentences::explain(step, refutation, self.members.len())
    }

    fn describe_request(request: &Request) -> String {
        match request {
            Request::Publish(_, None, text) => format!("send \"{text}\""),
            Request::Publish(_, Some(key), value) => format!("set {key}={value}"),
            Request::Delete(_, key) => format!("delete {key}"),
            Request::Read(..) => "list".to_owned(),
            Request::Cancel(_) => "cancel".to_owned(),
            Request::Stop => "stop".to_owned(),
        }
    }

    fn describe_node(gossip: &Gossip) -> String {
        let alive = simulator::list(gossip.members_in(State::Alive));
        let others = if gossip.config().additions.swim { "live members" } else { "peers" };
        format!("rumors: {}; {others}: {alive}", labels::rumors(gossip.rumors()))
    }

    fn label(message: &Message) -> Label {
        labels::label(message)
    }

    fn size(message: &Message) -> usize {
        let texts = labels::rumors_in(message).into_iter().map(|rumor| rumor.text.len());
        OVERHEAD_BYTES + texts.map(|bytes| OVERHEAD_BYTES + bytes).sum::<usize>()
    }

    fn is_drawn(timer: Timer) -> bool {
        timer == Timer::Round
    }
}
