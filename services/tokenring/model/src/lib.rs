//! The token ring in the simulator. The lessons, scripts and random tests all run this one model,
//! as do `ensemble simulate tokenring` and `ensemble test tokenring --bug NAME`.
//!
//! To add an invariant, edit `invariants.rs`. To add a bug that violates it, edit `bugs.rs`. Both
//! files begin with instructions, and `cargo test -p tokenring-model` checks the result.
//!
//! | file | what it contains |
//! |---|---|
//! | `lib.rs` | the nodes and the parameters of a run |
//! | `clients.rs` | the requests, and what the clients have learned from the responses |
//! | `file.rs` | the resource that the lock protects |
//! | `invariants.rs` | what is true in every run |
//! | `limits.rs` | the faults that the algorithm does not tolerate |
//! | `bugs.rs` | the injected bugs, which show that the invariants can fail |
//! | `random_tests.rs` | runs with random clients and faults |
//! | `sentences.rs`, `labels.rs` | descriptions of steps, requests and messages |
//! | `rules.rs` | the rule of each step, and the function that performs it |
//! | `../lessons/`, `../scripts/` | runs with their sentences, for the page and for readers |

mod bugs;
mod clients;
mod file;
mod invariants;
mod labels;
mod limits;
mod random_tests;
mod rules;
mod sentences;

use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use protocol::{NodeId, Protocol as _};
use simulator::{
    Bug, Call, EventCounts, Invariant, Label, Model, NarratedStep, Observation, Parameter,
    RandomTest, Run, Sentence, Setup, Simulation, Simulator, Stop, Transition, Trigger, Violation,
    WarmUp,
};
use tokenring_protocol::{
    Config, Member, Message, Notification, Record, Request, Ring, Timer, TokenRing, View,
};

use self::clients::Clients;
use self::file::File;
use self::invariants::Checker;
use self::limits::Limits;

/// The token ring in the simulator.
pub static SIMULATION: Simulation = Simulation::of::<TokenRingModel>();
simulator::export_to_webassembly!(SIMULATION);

/// The parameters that only the robust lock has.
const LOCK_PARAMETERS: [&str; 5] = ["majority", "leases", "skipping", "requests", "spare"];

/// One run of a ring and its clients.
pub struct TokenRingModel {
    setup: Setup,
    clients: Clients,
    file: File,
    limits: Limits,
    checker: Checker,
}

impl TokenRingModel {
    /// Whether the nodes run Le Lann's ring instead of the robust lock.
    fn is_plain(&self) -> bool {
        !self.setup.is_on("regeneration")
    }
}

fn validate(setup: &Setup) -> Result<()> {
    let heartbeat = setup.number("heartbeat");
    if setup.is_on("regeneration") {
        let timeout = setup.number("timeout");
        let latency = setup.number("latency");
        ensure!(
            6 * heartbeat <= timeout,
            "timeout must be at least six times as long as heartbeat"
        );
        ensure!(4 * latency <= heartbeat, "heartbeat must be at least four times latency");
        ensure!(10 <= heartbeat, "heartbeat must be at least 10 ms, but is {heartbeat}");
        return Ok(());
    }
    let mut parts: Vec<_> = LOCK_PARAMETERS.into_iter().filter(|part| setup.is_on(part)).collect();
    parts.extend(setup.bug);
    ensure!(
        parts.is_empty(),
        "Le Lann's ring does not announce its token, so it can't use {}; add regeneration=1",
        parts.join(" or ")
    );
    ensure!(0 < heartbeat || 1 < setup.number("nodes"), "heartbeat must be above 0 for one node");
    Ok(())
}

impl Model for TokenRingModel {
    type Protocol = TokenRing;
    type State = View;

    const NAME: &str = "tokenring";
    const TITLE: &str = "Token ring";
    const PARAMETERS: &[Parameter] = &[
        Parameter::new("nodes", "Nodes", [1, 5, 9]),
        Parameter::new("heartbeat", "Time an idle token rests at a node, ms", [0, 500, 10_000]),
        Parameter::addition("regeneration", "Regeneration: replace a lost token"),
        Parameter::addition("skipping", "Skipping: the token avoids dead nodes"),
        Parameter::addition("majority", "Majority: only a majority has a token"),
        Parameter::addition("leases", "Leases: a lock ends unless it is renewed"),
        Parameter::addition("fencing", "Fencing: the file rejects a former holder"),
        Parameter::addition("requests", "Requests: a node asks for the token"),
        Parameter::new("timeout", "Token timeout, ms", [60, 4_500, 60_000]),
        Parameter::new("lease", "Lease that a client asks for, ms", [10, 5_000, 60_000]),
        Parameter::advanced("spare", "Extra nodes, which join when they start", [0, 0, 4]),
        Parameter::advanced("warm_up", "Begin after the first election, 0 or 1", [0, 1, 1]),
    ];
    const LATENCY_MS: u64 = 40;
    // The token becomes idle after two heartbeats, and only then visits the faulty nodes.
    const TIME_BETWEEN_REQUESTS: Duration = Duration::from_millis(1_100);
    const REQUESTS: &[&str] =
        &["lock Ann", "renew Ann", "unlock Ann", "lock Bob", "try Eve", "start"];
    const ACTIONS: &[&str] = &["write Ann"];
    const INVARIANTS: &[Invariant] = invariants::ALL;
    const BUGS: &[Bug<TokenRing>] = bugs::ALL;
    const TESTS: &[RandomTest<Self>] = random_tests::ALL;
    const EXERCISES: &[(&str, &str)] =
        simulator::exercises!["scripts": "messages-per-entry", "delays", "happened-before"];
    const LESSONS: &[(&str, &str)] = simulator::lessons![
        "ring",
        "fairness",
        "cost",
        "regeneration",
        "skipping",
        "majority",
        "leases",
        "fencing",
        "requests",
        "forgotten-round",
        "challenge"
    ];

    fn new(setup: &Setup) -> Result<Self> {
        validate(setup)?;
        Ok(Self {
            setup: setup.clone(),
            clients: Clients::default(),
            file: File::default(),
            limits: Limits::new(setup.number("nodes")),
            checker: Checker::default(),
        })
    }

    /// The initial members.
    fn nodes(&self) -> Vec<NodeId> {
        (1..=self.setup.number("nodes")).map(NodeId).collect()
    }

    fn spare_nodes(&self) -> Vec<NodeId> {
        let initial = self.setup.number("nodes");
        (initial + 1..=initial + self.setup.number("spare")).map(NodeId).collect()
    }

    fn warm_up(&self) -> WarmUp {
        if self.is_plain() || !self.setup.is_on("warm_up") {
            return WarmUp::default();
        }
        // The first token needs probes, pre-votes, votes and promises: four round trips.
        let after_starts = self.setup.duration("heartbeat") + 12 * self.setup.duration("latency");
        WarmUp { between_starts: Duration::ZERO, after_starts }
    }

    fn create(&mut self, me: NodeId, records: Vec<Record>, seed: u64) -> TokenRing {
        self.clients.on_start(me);
        let member = |id: NodeId| Member { name: id.to_string(), address: String::new() };
        let initial: Ring = self.nodes().into_iter().map(|id| (id, member(id))).collect();
        let has_majority = self.setup.is_on("majority");
        let config = Config {
            me,
            joins_as: (!initial.contains_key(&me)).then(|| member(me)),
            heartbeat: self.setup.duration("heartbeat"),
            token_timeout: self.setup.duration("timeout"),
            quorum: if has_majority { bugs::quorum(self.setup.bug, &initial) } else { Some(1) },
            has_leases: self.setup.is_on("leases"),
            has_skipping: self.setup.is_on("skipping"),
            has_requests: self.setup.is_on("requests"),
            initial,
        };
        if self.is_plain() {
            return TokenRing::textbook(config, NodeId(me.0 % self.setup.number("nodes") + 1));
        }
        TokenRing::new(config, &records, seed)
    }

    fn request(&mut self, call: Call, words: &[&str]) -> Result<Request> {
        self.clients.send(call, words, self.setup.duration("lease"))
    }

    fn act(run: &mut Run<Self>, words: &[&str]) -> Result<String, Stop> {
        let ["write", client] = *words else { return Err(anyhow!("expected 'write NAME'").into()) };
        let mut model = run.model_mut();
        let fencing_token = model.clients.fencing_token(client)?;
        Ok(model.file.write(client, fencing_token, run.setup().is_on("fencing")))
    }

    fn leave(&mut self, call: Call, cluster: &Simulator<TokenRing>) -> Option<(NodeId, Request)> {
        cluster.is_up(call.node).then(|| (call.node, self.clients.send_leave(call)))
    }

    fn exits_after(&self, notification: &Notification) -> bool {
        matches!(notification, Notification::Response(id, _) if self.clients.is_leave(*id))
    }

    fn on_down(&mut self, node: NodeId, _: Duration) {
        self.clients.on_down(node);
    }

    fn on_fire(&mut self, node: NodeId, timer: Timer) {
        if timer == Timer::Lock {
            self.clients.on_early_expiry(node);
        }
    }

    fn check_transition(&mut self, step: &Transition<'_, TokenRing>) -> Result<(), Violation> {
        if matches!(step.trigger, Trigger::Message(_, Message::PlainToken(_))) {
            self.clients.hops += 1;
        }
        self.checker.check_transition(step)
    }

    fn check(&mut self, step: &Observation<'_, TokenRing>) -> Result<(), Violation> {
        self.clients.observe(step);
        self.limits.observe(step);
        self.file.check()?;
        self.checker.check(step, &self.clients)
    }

    fn recover(run: &mut Run<Self>) -> Result<(), Stop> {
        invariants::check_progress(run)
    }

    fn serve(run: &mut Run<Self>, node: NodeId, deadline: Duration) -> Result<bool, Stop> {
        // The lease is short, because a client that has given up still gets the lock later.
        let id = run.request(node, "lock Zoe 50ms")?;
        let is_granted = run.wait_for(deadline, |_, notification| {
            let Notification::Response(request_id, response) = notification else { return None };
            (*request_id == id).then_some(response.is_ok())
        })?;
        if is_granted != Some(true) {
            return Ok(false);
        }
        run.request(node, "unlock Zoe")?;
        Ok(true)
    }

    fn broken_assumption(run: &Run<Self>, invariant: Invariant) -> Option<String> {
        invariants::broken_assumption(invariant, &run.model().limits).map(str::to_owned)
    }

    fn counts(&self) -> EventCounts {
        let mut counts = self.clients.counts.clone();
        counts.add("wipes", self.limits.wipes);
        counts.add("runs beyond the limits", self.limits.are_exceeded().into());
        counts
    }

    fn state(node: &TokenRing) -> View {
        // The page knows the time and the ring.
        View { ring: Vec::new(), ..node.view_at(Duration::ZERO) }
    }

    fn explain(&self, step: &NarratedStep<'_, Self>) -> Sentence {
        if self.is_plain() {
            sentences::le_lann::explain(step, &self.clients)
        } else {
            sentences::explain(step, &self.clients)
        }
    }

    fn describe_request(request: &Request) -> String {
        labels::describe_request(request)
    }

    fn describe_node(node: &TokenRing) -> String {
        labels::describe_node(&node.view())
    }

    fn label(message: &Message) -> Label {
        labels::label(message)
    }

    fn is_drawn(timer: Timer) -> bool {
        matches!(timer, Timer::Idle | Timer::TokenLost)
    }
}
