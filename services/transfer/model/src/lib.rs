//! The file transfer's simulator model, which `ensemble simulate transfer` runs. Every node is a
//! client, and `n1` is also a server that holds one file.
//!
//! | file | what it contains |
//! |---|---|
//! | `lib.rs` | the model, its parameters and its requests |
//! | `node.rs` | a node that drives the real protocol |
//! | `disk.rs`, `node/path.rs` | files that a power loss damages; the MTU and a bottleneck |
//! | `invariants.rs` | the checks on each outcome, and on recovery from faults |
//! | `bugs.rs` | the bugs that a setup can inject |
//! | `random_tests.rs` | transfers under random faults |
//! | `sentences.rs`, `labels.rs`, `state.rs` | step descriptions and state for the page |
//! | `lessons/`, `scripts/` | scripted runs and their expected output |

mod bugs;
mod disk;
mod invariants;
mod labels;
mod node;
mod random_tests;
mod sentences;
mod state;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use protocol::NodeId;
use simulator::{
    Bug, Call, EventCounts, Invariant, Label, Model, NarratedStep, Observation, Parameter,
    RandomTest, Run, Sentence, Setup, Simulation, Stop, Transition, Violation,
};

use self::disk::{Content, Disk, JobId, Record};
use self::invariants::Checker;
use self::node::path::{Bottleneck, Path};
use self::node::{Datagram, Job, Kind, Node, Request, Timer};
use self::state::State;

/// The file transfer in the simulator.
pub static SIMULATION: Simulation = Simulation::of::<TransferModel>();
simulator::export_to_webassembly!(SIMULATION);

const SERVER: NodeId = NodeId(1);
/// The upload that the parameter `file` stands for.
const FIRST_FILE: JobId = JobId(0);
/// The largest file that the page can draw, in kB, and the maximum number of transfers in a run.
const SIZE_LIMIT: u64 = 300;
const TRANSFERS_LIMIT: u64 = 50;
/// Every path carries datagrams of this many bytes.
const MIN_MTU: u64 = 512;

/// One server and its clients.
pub struct TransferModel {
    setup: Setup,
    /// How often each node has started.
    starts: BTreeMap<NodeId, u64>,
    /// The MTU of the path from each node, which outlasts a restart.
    mtus: BTreeMap<NodeId, u64>,
    last_job: u64,
    checker: Checker,
}

impl Model for TransferModel {
    type Protocol = Node;
    type State = State;

    const NAME: &str = "transfer";
    const TITLE: &str = "File transfer";
    const PARAMETERS: &[Parameter] = &[
        Parameter::new("nodes", "Nodes: one server and its clients", [2, 3, 5]).in_textbook(2),
        Parameter::new("size", "Each client's first upload, kB; 0 for none", [0, 8, SIZE_LIMIT]),
        Parameter::addition("window", "Use a sliding window with resumption and a hash"),
        // With jitter, datagrams overtake each other, which the lessons leave out.
        Parameter::new("jitter", "Random extra time, % of the latency", [0, 0, 10_000]),
        Parameter::advanced("file", "The server's first file, kB; 0 for none", [0, 0, 100_000]),
        Parameter::advanced("size_limit", "Largest upload, kB", [1, SIZE_LIMIT, 100_000]),
        Parameter::advanced("lost_writes", "Unsynced chunks lost in a crash, %", [0, 100, 100]),
        // By default the window sends 1,000 bytes at once, like stop-and-wait.
        Parameter::advanced("overhead", "Packet header size, bytes", [0, 200, 200]),
        Parameter::advanced("rate_limit", "Rate limit, kB/s; 0 for none", [0, 0, 100_000]),
        Parameter::advanced("bottleneck", "Server's link, kB/s; 0 is unlimited", [0, 0, 100_000]),
    ];
    const REQUESTS: &[&str] = &["put 8", "put 8 stop-and-wait", "get"];
    const INVARIANTS: &[Invariant] = invariants::ALL;
    const TESTS: &[RandomTest<Self>] = random_tests::ALL;
    const BUGS: &[Bug<Node>] = bugs::ALL;
    const EXERCISES: &[(&str, &str)] = simulator::exercises!["scripts": "throughput", "lost-data"];
    const LESSONS: &[(&str, &str)] = simulator::lessons![
        "stop-and-wait",
        "lost-datagram",
        "lost-ack",
        "silence",
        "window",
        "selective-ack",
        "resume",
        "ignored-hash",
        "challenge",
    ];

    fn new(setup: &Setup) -> Result<Self> {
        Ok(Self {
            setup: setup.clone(),
            starts: BTreeMap::new(),
            mtus: BTreeMap::new(),
            last_job: 0,
            checker: Checker::new(setup.is_on("file").then_some(FIRST_FILE)),
        })
    }

    fn nodes(&self) -> Vec<NodeId> {
        (1..=self.setup.number("nodes")).map(NodeId).collect()
    }

    fn create(&mut self, me: NodeId, records: Vec<Record>, seed: u64) -> Node {
        let bytes = |name| Some(1_000 * self.setup.number(name)).filter(|bytes| 0 < *bytes);
        let mut disk = Disk::recover(records, self.setup.number("lost_writes"), seed);
        if me == SERVER && disk.file.is_none() {
            disk.file = bytes("file").map(|size| Content::of_upload(FIRST_FILE, size));
        }
        let rate = bytes("bottleneck").filter(|_| me == SERVER);
        let overhead = self.setup.number("overhead");
        let round_trip = 2 * self.setup.duration("latency");
        let bottleneck = rate.map(|rate| Bottleneck::new(rate, overhead, round_trip));
        let path = Path { overhead, mtu: self.mtus.get(&me).copied(), bottleneck };
        let starts = self.starts.get(&me).copied().unwrap_or_default();
        // The ids are short, and no two incarnations have the same.
        let last_id = starts * 1_000_000_000 + me.0 * 100;
        let mut node = Node::new(disk, path, bytes("rate_limit"), last_id);
        if let Some(size) = bytes("size").filter(|_| starts == 0 && me != SERVER) {
            // Every second client uses stop-and-wait, for comparison.
            let has_window = self.setup.is_on("window") && me.0.is_multiple_of(2);
            let kind = if has_window { Kind::Put } else { Kind::PutByStopAndWait };
            node.first_job = self.begin(me, kind(size)).ok();
        }
        self.starts.insert(me, starts + 1);
        node
    }

    /// In addition to [`Self::REQUESTS`], `retry` resumes the node's oldest failed transfer, and
    /// `mtu 1232` makes the path from the node drop longer windowed-protocol packets.
    fn request(&mut self, call: Call, words: &[&str]) -> Result<Request> {
        let limit = self.setup.number("size_limit");
        let size = |word: &str| {
            let size = word.parse::<u64>().ok().filter(|size| (1..=limit).contains(size));
            size.map(|size| 1_000 * size)
                .with_context(|| format!("the size must be 1 to {limit} kB, as in 'put 8'"))
        };
        let has_window = self.setup.is_on("window");
        let job = match *words {
            ["put", kilobytes] if has_window => {
                self.begin(call.node, Kind::Put(size(kilobytes)?))?
            }
            ["put", kilobytes] | ["put", kilobytes, "stop-and-wait"] => {
                self.begin(call.node, Kind::PutByStopAndWait(size(kilobytes)?))?
            }
            ["get"] if has_window => self.begin(call.node, Kind::Get)?,
            ["get"] => bail!("stop-and-wait has no download; add window=1 to the setup"),
            ["retry"] => {
                self.checker.retry(call.node).context("there is no failed transfer to retry")?
            }
            ["mtu", bytes] => {
                let mtu = bytes.parse().ok().filter(|mtu| MIN_MTU <= *mtu);
                let mtu = mtu.with_context(|| format!("the MTU must be at least {MIN_MTU}"))?;
                self.mtus.insert(call.node, mtu);
                return Ok(Request::SetMtu(mtu));
            }
            _ => bail!("unknown request: try 'put 8', 'put 8 stop-and-wait', 'get' or 'retry'"),
        };
        Ok(Request::Begin(job))
    }

    fn state(node: &Node) -> State {
        State::new(node)
    }

    fn check_transition(&mut self, step: &Transition<'_, Node>) -> Result<(), Violation> {
        self.checker.on_transition(step);
        Ok(())
    }

    fn check(&mut self, step: &Observation<'_, Node>) -> Result<(), Violation> {
        self.checker.check(step)
    }

    fn recover(run: &mut Run<Self>) -> Result<(), Stop> {
        invariants::check_progress(run)
    }

    fn on_down(&mut self, node: NodeId, _: Duration) {
        self.checker.on_down(node);
    }

    fn on_wipe(&mut self, node: NodeId) {
        self.checker.on_wipe(node);
    }

    fn broken_assumption(run: &Run<Self>, invariant: Invariant) -> Option<String> {
        run.model().checker.broken_assumption(invariant)
    }

    fn counts(&self) -> EventCounts {
        self.checker.counts.clone()
    }

    fn explain(&self, step: &NarratedStep<'_, Self>) -> Sentence {
        sentences::explain(step)
    }

    fn describe_request(request: &Request) -> String {
        labels::request(request)
    }

    fn label(datagram: &Datagram) -> Label {
        labels::label(datagram)
    }

    fn is_drawn(timer: Timer) -> bool {
        matches!(timer, Timer::Transfer(_, transfer_protocol::Timer::Retransmit) | Timer::Store(_))
    }
}

impl TransferModel {
    fn begin(&mut self, client: NodeId, kind: Kind) -> Result<Job> {
        ensure!(
            self.last_job < TRANSFERS_LIMIT,
            "a run can have at most {TRANSFERS_LIMIT} transfers; start a new run"
        );
        self.last_job += 1;
        let job = Job { id: JobId(self.last_job), kind, is_retry: false };
        self.checker.on_begin(client, job);
        Ok(job)
    }
}
