//! The test host: a state machine without I/O that takes one input and returns ordered effects.
//!
//! The host initializes the nodes, then sends requests and injects faults until the time limit.
//! After that it heals all faults, waits until requests succeed again, and reads from every node
//! until they agree. The test ends early if a node violates the protocol, if the user interrupts
//! the test, or if the host reaches one of its own resource limits. A test that ends early cannot
//! pass.

mod ending;
mod faults;
mod results;

use std::collections::BTreeMap;
use std::time::Duration;

use fault_test::{Fault, INTERRUPTED, Outcome, StopReason};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

use self::faults::ActiveFault;
use crate::clients::{Clients, Timeout};
use crate::message::{Address, Envelope, Names};
use crate::mistake::Mistake;
use crate::nemesis::Nemesis;
use crate::network::{Network, involves_client, link};
use crate::options::Options;
use crate::progress::Outage;
use crate::services::Services;
use crate::workload::{self, Request};

/// The maximum size of the messages that the nodes have not read yet.
pub(crate) const BACKLOG_MIB: usize = 64;
/// A paused node loses the messages beyond this backlog, as with a full socket buffer.
pub(crate) const PAUSED_BACKLOG_BYTES: usize = 1 << 20;
pub(crate) const PAUSED_CAUSE: &str = "the paused node's full input buffer";
/// The maximum size of the messages that the network delays.
const NETWORK_MIB: usize = 64;
/// The maximum size of the responses in the history, as JSON.
const HISTORY_MIB: usize = 64;
/// The maximum number of operations in the history.
const OPERATIONS_LIMIT: usize = 1_000_000;
/// Clients that are further behind their rate than this do not catch up, in microseconds.
const MAX_LAG_US: u64 = 20_000;
/// The time between two attempts to deliver a message to a starting node, in microseconds.
const HOLD_US: u64 = 10_000;
/// How long a silent node has to exit after its input is closed, in microseconds.
const DIAGNOSIS_US: u64 = 2_000_000;
/// A shrunk run stops at a multiple of this time, which is easy to read in a command.
pub(crate) const STOP_UNIT_US: u64 = 10_000;

/// Something that has happened outside the host. Nodes are numbered from 0.
#[derive(Debug)]
pub enum Input<'a> {
    /// The test begins.
    Start,
    /// The deadline from [`Host::next_deadline`] has passed.
    Timeout,
    /// A node has written this line to standard output.
    Line(usize, &'a [u8]),
    /// The process of a node has ended, and all its lines have been passed on.
    Exited(usize, Exit),
    /// A node has broken the protocol in a way that its lines don't show.
    Mistake(usize, Mistake),
    /// The test cannot go on for this reason, which is no fault of the node's algorithm.
    Stop(StopReason, String),
    /// The user has interrupted the test. The host still heals the faults and sends final reads.
    Interrupt,
    /// The test must end at once.
    Abort,
}

/// How a process exited.
#[derive(Debug, Default)]
pub struct Exit {
    /// Such as `exit status: 1`.
    pub status: String,
    /// The last lines of its standard error.
    pub log: Vec<String>,
    /// Its standard output after the last line feed.
    pub rest: String,
}

/// Something that the host requests or reports.
#[derive(Debug)]
pub enum Effect {
    /// Start the process of a node.
    Start(usize),
    /// Kill the process of a node.
    Kill(usize),
    /// Pause a node's process, or resume it if the flag is false.
    SetPaused(usize, bool),
    /// Close the standard input of a node.
    CloseInput(usize),
    /// A message was sent.
    Sent(Envelope),
    /// A message has arrived. If its destination is a node, write it to that node.
    Delivered(Envelope),
    /// A message was dropped by this cause, such as `the partition`.
    Dropped(Envelope, &'static str),
    /// A sentence about the progress of the test.
    Progress(String),
}

enum Phase {
    /// Waits until all nodes are ready.
    Starting,
    Running {
        until_us: u64,
        request_us: u64,
    },
    /// Sends requests without faults, until each kind has succeeded since `since_us`.
    Recovering {
        since_us: u64,
        request_us: u64,
    },
    /// Waits for the outcomes of all requests.
    Draining,
    /// Sends rounds of final reads. `round_us` is `None` during one.
    Converging {
        since_us: u64,
        round_us: Option<u64>,
        is_last: bool,
    },
    /// Finds out why a node is silent, from what it writes when its input is closed.
    Diagnosing {
        timeout: Timeout,
        kill_us: u64,
    },
    Done,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Status {
    Starting,
    Ready,
    Paused,
    Down,
}

/// The parts of a run that shrinking can remove.
#[derive(Clone, Default)]
pub(crate) struct Choices {
    /// The numbers of the nemesis's plans, and when each one began.
    pub(crate) plans: BTreeMap<u64, u64>,
    /// The numbers of the requests that were sent before `stopped_us`.
    pub(crate) requests: Vec<u64>,
    /// When the faults and the requests ended.
    pub(crate) stopped_us: Option<u64>,
}

/// One test.
pub struct Host {
    /// The names of the nodes, clients and services.
    pub names: Names,
    /// The effects that the caller has not taken yet.
    pub effects: Vec<Effect>,
    pub(crate) choices: Choices,
    pub(crate) options: Options,
    now_us: u64,
    phase: Phase,
    statuses: Vec<Status>,
    /// Whether the current process of each node has written a line.
    has_written: Vec<bool>,
    clients: Clients,
    network: Network,
    services: Services,
    nemesis: Nemesis,
    random: StdRng,
    service_random: StdRng,
    node_random: StdRng,
    /// The number of the last request that was due, whether or not it was sent.
    request_number: u64,
    /// The faults that have not been healed yet, oldest first.
    active: Vec<ActiveFault>,
    faults: Vec<Fault>,
    /// The network's noise, which lasts beneath all other faults.
    noise: Option<Fault>,
    /// When the last fault was healed.
    healed_us: u64,
    /// The kinds of request that have not succeeded again after the faults.
    outage: Option<Outage>,
    /// The nodes that must still serve a final request.
    silent_nodes: Vec<usize>,
    /// The node that has broken the protocol, and how.
    mistake: Option<(usize, Mistake)>,
    problems: Vec<String>,
    is_interrupted: bool,
    /// Whether the test has ended without giving the nodes time to recover and agree.
    is_aborted: bool,
    stop_reason: Option<StopReason>,
    /// How far the final reads had come after their previous round.
    final_progress: u64,
    first_timeout: Option<Timeout>,
    /// Message counts: the total, those that involve no client, and those that were dropped.
    messages: u64,
    server_messages: u64,
    dropped_messages: u64,
    /// How many messages one node has received from another.
    peer_messages: u64,
    /// How many requests each service has received.
    service_requests: BTreeMap<usize, u64>,
}

impl Host {
    /// Creates a test. The seed determines the faults and the random choices of the clients.
    pub fn new(options: &Options, seed: u64) -> Self {
        let mut seeds = StdRng::seed_from_u64(seed ^ options.replay.timing.reverse_bits());
        let mut random = || StdRng::from_rng(&mut seeds);
        let nodes = options.node_names();
        let clients = Clients::new(workload::new(options), options.client_count(), nodes.clone());
        Self {
            statuses: vec![Status::Down; nodes.len()],
            has_written: vec![false; nodes.len()],
            names: Names::new(nodes, clients.total()),
            effects: Vec::new(),
            choices: Choices::default(),
            options: options.clone(),
            now_us: 0,
            phase: Phase::Starting,
            clients,
            network: Network::new(options.latency, options.latency_dist, random()),
            services: Services::default(),
            nemesis: Nemesis::new(options, seed),
            random: random(),
            service_random: random(),
            node_random: random(),
            request_number: 0,
            active: Vec::new(),
            faults: Vec::new(),
            noise: None,
            healed_us: 0,
            outage: None,
            silent_nodes: Vec::new(),
            mistake: None,
            problems: Vec::new(),
            is_interrupted: false,
            is_aborted: false,
            stop_reason: None,
            final_progress: 0,
            first_timeout: None,
            messages: 0,
            server_messages: 0,
            dropped_messages: 0,
            peer_messages: 0,
            service_requests: BTreeMap::new(),
        }
    }

    /// Handles an input at this time since the start, and adds to [`Self::effects`].
    pub fn step(&mut self, now: Duration, input: Input<'_>) {
        self.now_us = now.as_micros() as u64;
        match input {
            _ if self.is_done() => (),
            Input::Start => (0..self.statuses.len()).for_each(|node| self.start(node)),
            Input::Timeout => (),
            Input::Line(node, _) | Input::Exited(node, _)
                if self.statuses[node] == Status::Down => {}
            Input::Line(node, line) => self.on_line(node, line),
            Input::Exited(node, exit) => self.on_exit(node, exit),
            Input::Mistake(node, mistake) => self.fail(node, mistake),
            Input::Stop(kind, reason) => self.stop_early(kind, &reason),
            Input::Interrupt => self.interrupt(),
            Input::Abort => self.abort(StopReason::Interrupted, INTERRUPTED.to_owned()),
        }
        self.deliver_due_messages();
        self.expire_requests();
        self.advance();
        self.deliver_due_messages();
        if let Some(limit) = self.exceeded_limit() {
            self.stop_early(StopReason::SizeLimit, &limit);
        }
    }

    /// When the host needs [`Input::Timeout`], as the time since the start.
    pub fn next_deadline(&self) -> Option<Duration> {
        let when_idle = |request_us| if self.may_draw_request() { request_us } else { u64::MAX };
        let phase_us = match self.phase {
            Phase::Running { until_us, request_us } => {
                let fault_us = self.nemesis.next_deadline_us().unwrap_or(u64::MAX);
                Some(until_us.min(when_idle(request_us)).min(fault_us))
            }
            Phase::Recovering { request_us, .. } => {
                Some(when_idle(request_us).min(self.recovery_deadline_us()))
            }
            Phase::Converging { round_us, .. } => round_us,
            Phase::Diagnosing { kill_us, .. } => (kill_us != u64::MAX).then_some(kill_us),
            Phase::Starting | Phase::Draining | Phase::Done => None,
        };
        let deadlines = [phase_us, self.network.next_due_us(), self.clients.next_deadline_us()];
        deadlines.into_iter().flatten().min().map(Duration::from_micros)
    }

    /// Whether the test is over, so that [`Self::finish`] can check it.
    pub fn is_done(&self) -> bool {
        matches!(self.phase, Phase::Done)
    }

    /// Returns the seed for a process that is starting.
    pub(crate) fn draw_node_seed(&mut self) -> u32 {
        self.node_random.random()
    }

    /// Ends the test because a node has broken the protocol.
    fn fail(&mut self, node: usize, mistake: Mistake) {
        if !self.is_done() {
            self.mistake = Some((node, mistake));
            self.phase = Phase::Done;
        }
    }

    fn interrupt(&mut self) {
        self.is_interrupted = true;
        self.stop_reason.get_or_insert(StopReason::Interrupted);
        self.report_problem(INTERRUPTED.to_owned());
        self.progress("healing all faults and checking the history; Ctrl-C skips the wait".into());
        if matches!(self.phase, Phase::Running { .. }) {
            self.end_faults();
        } else if matches!(self.phase, Phase::Starting) {
            self.phase = Phase::Done;
        }
    }

    /// Ends the test because it has reached a limit.
    pub(crate) fn stop_early(&mut self, kind: StopReason, reason: &str) {
        if !self.is_aborted {
            self.abort(kind, format!("the test stopped early because {reason}"));
        }
    }

    fn abort(&mut self, kind: StopReason, reason: String) {
        self.stop_reason.get_or_insert(kind);
        self.is_aborted = true;
        self.report_problem(reason);
        self.phase = Phase::Done;
    }

    /// Says what the host has run out of, and how to avoid that. A correct node can reach each of
    /// these limits, so none of them is a violation.
    fn exceeded_limit(&self) -> Option<String> {
        let remedy = "lower --rate or --time-limit";
        if OPERATIONS_LIMIT <= self.clients.history.operations.len() {
            Some(format!("the history reached {OPERATIONS_LIMIT} operations; {remedy}"))
        } else if HISTORY_MIB << 20 < self.clients.history_bytes {
            Some(format!("the responses in the history exceeded {HISTORY_MIB} MiB; {remedy}"))
        } else if NETWORK_MIB << 20 < self.network.bytes {
            Some(format!(
                "the delayed messages exceeded {NETWORK_MIB} MiB; send fewer or smaller messages"
            ))
        } else if self.services.is_full {
            Some(format!("the key-value services are full; store less data, or {remedy}"))
        } else {
            None
        }
    }

    /// Records a problem that prevents the test from passing.
    pub(crate) fn report_problem(&mut self, problem: String) {
        if !self.problems.contains(&problem) {
            self.problems.push(problem);
        }
    }

    fn start(&mut self, node: usize) {
        self.statuses[node] = Status::Starting;
        self.has_written[node] = false;
        self.effects.push(Effect::Start(node));
        let fields = json!({ "node_id": self.names.nodes[node], "node_ids": self.names.nodes });
        self.request(self.clients.setup_client(node), Request { name: "init", fields });
    }

    fn request(&mut self, client: usize, request: Request) {
        let node = self.clients.node_of(client);
        let body = self.clients.begin(self.now_us, client, request);
        let is_up = matches!(self.statuses[node], Status::Ready | Status::Paused);
        if is_up || client == self.clients.setup_client(node) {
            let client = Address::Client(client);
            self.send(client, client, Address::Node(node), &body);
        } else {
            self.clients.end(self.now_us, client, Outcome::Failed("the node is down".to_owned()));
        }
    }

    fn on_line(&mut self, node: usize, line: &[u8]) {
        if line.trim_ascii().is_empty() {
            return;
        }
        let is_first = !std::mem::replace(&mut self.has_written[node], true);
        let is_init_ok =
            |body| serde_json::from_str(body).is_ok_and(|body: Value| body["type"] == "init_ok");
        match (self.names.parse(line), &self.phase) {
            (Err(mistake), _) => self.fail(node, mistake),
            (Ok((_, Address::Client(client), _)), Phase::Diagnosing { timeout, .. })
                if (timeout.node, timeout.client) == (node, client) =>
            {
                let line = String::from_utf8_lossy(line).into_owned();
                self.fail(node, Mistake::NotFlushed { request: timeout.request, line });
            }
            (Ok((_, Address::Node(_), body)), _) if is_first && is_init_ok(body) => {
                let line = String::from_utf8_lossy(line).into_owned();
                self.fail(node, Mistake::MisdirectedInit { line });
            }
            (Ok((src, to, body)), _) => {
                // If the nemesis is waiting for this message, it must act before the message is
                // sent.
                if let Address::Node(to) = to {
                    self.nemesis.on_message(self.now_us, node, to);
                    self.run_nemesis();
                }
                self.send(Address::Node(node), src, to, body);
            }
        }
    }

    fn on_exit(&mut self, node: usize, Exit { status, log, rest }: Exit) {
        let mistake = match &self.phase {
            Phase::Diagnosing { timeout, .. } if timeout.node == node => {
                let Timeout { client, request, seconds, body, .. } = timeout.clone();
                let src = self.names.of(Address::Client(client));
                let dest = &self.names.nodes[node];
                let line = format!("{{\"src\":\"{src}\",\"dest\":\"{dest}\",\"body\":{body}}}");
                // The kill may have cut a line short, which is not the node's fault.
                match serde_json::Deserializer::from_str(&rest).into_iter::<Value>().next() {
                    Some(Ok(Value::Object(_))) => Mistake::NoLineFeed { line: rest },
                    _ => Mistake::NoResponse { request, seconds, line },
                }
            }
            Phase::Starting
            | Phase::Running { .. }
            | Phase::Recovering { .. }
            | Phase::Draining
            | Phase::Converging { .. }
            | Phase::Diagnosing { .. }
            | Phase::Done => Mistake::Exited { status, log },
        };
        self.fail(node, mistake);
    }

    fn send(&mut self, from: Address, src: Address, to: Address, body: &str) {
        let id = self.messages;
        let sent_us = self.now_us;
        let mut envelope =
            Envelope { id, from, src, to, body: body.into(), sent_us, due_us: sent_us };
        self.messages += 1;
        self.server_messages += u64::from(!involves_client(&envelope));
        let result = self.network.send(&mut envelope);
        self.effects.push(Effect::Sent(envelope.clone()));
        if let Err(cause) = result {
            self.drop_message(envelope, cause);
        }
    }

    fn drop_message(&mut self, envelope: Envelope, cause: &'static str) {
        self.dropped_messages += 1;
        self.effects.push(Effect::Dropped(envelope, cause));
    }

    fn deliver_due_messages(&mut self) {
        while let Some(envelope) = self.network.pop(self.now_us) {
            match (self.network.check_link(&envelope), envelope.to) {
                (Err(cause), _) => self.drop_message(envelope, cause),
                (Ok(()), Address::Node(node)) if self.statuses[node] == Status::Down => {
                    self.drop_message(envelope, "the kill fault");
                }
                // A node with a thread for each message could handle this one before `init`.
                (Ok(()), Address::Node(node))
                    if !self.has_written[node] && !involves_client(&envelope) =>
                {
                    self.network.enqueue(Envelope { due_us: self.now_us + HOLD_US, ..envelope });
                }
                (Ok(()), Address::Node(_)) => {
                    self.peer_messages += u64::from(link(&envelope).is_some());
                    self.effects.push(Effect::Delivered(envelope));
                }
                (Ok(()), Address::Client(client)) => self.deliver_to_client(client, &envelope),
                (Ok(()), Address::Service(service)) => self.deliver_to_service(service, &envelope),
            }
        }
    }

    fn deliver_to_client(&mut self, client: usize, envelope: &Envelope) {
        self.effects.push(Effect::Delivered(envelope.clone()));
        let node = self.clients.node_of(client);
        let sender = if let Address::Node(sender) = envelope.from { sender } else { node };
        let has_had_faults = !self.faults.is_empty() || self.noise.is_some();
        match self.clients.receive(self.now_us, client, &envelope.body, has_had_faults) {
            Ok(Some(request)) if client == self.clients.setup_client(node) => {
                match self.clients.workload.setup() {
                    Some(setup) if request == "init" => self.request(client, setup),
                    _ => self.statuses[node] = Status::Ready,
                }
            }
            Ok(None | Some("read")) => (),
            Ok(Some(_)) => self.nemesis.on_acknowledgement(self.now_us, sender),
            Err(mistake) => self.fail(sender, mistake),
        }
    }

    fn deliver_to_service(&mut self, service: usize, envelope: &Envelope) {
        self.effects.push(Effect::Delivered(envelope.clone()));
        // Two services would keep responding to each other forever.
        if let Address::Service(_) = envelope.src {
            return;
        }
        *self.service_requests.entry(service).or_default() += 1;
        let body: Value = serde_json::from_str(&envelope.body).unwrap_or_default();
        let is_repeated = matches!(envelope.from, Address::Node(node)
            if self.clients.is_waiting_again(self.clients.final_client(node)));
        self.services.hold_back_reads(is_repeated && self.clients.workload.checks_stale_reads());
        let client = self.names.of(envelope.src);
        let mut response = self.services.respond(service, client, &body, &mut self.service_random);
        if let Some(msg_id) = body.get("msg_id") {
            response["in_reply_to"] = msg_id.clone();
        }
        self.send(envelope.to, envelope.to, envelope.src, &response.to_string());
    }

    fn expire_requests(&mut self) {
        while let Some(mut timeout) = self.clients.expire(self.now_us) {
            if let Some(mistake) = timeout.mistake.take() {
                self.fail(timeout.node, mistake);
            } else if timeout.is_setup {
                self.diagnose(timeout);
            } else {
                self.first_timeout.get_or_insert(timeout);
            }
        }
    }

    fn diagnose(&mut self, timeout: Timeout) {
        if !matches!(self.phase, Phase::Diagnosing { .. } | Phase::Done) {
            self.heal();
            self.effects.push(Effect::CloseInput(timeout.node));
            self.phase = Phase::Diagnosing { timeout, kill_us: self.now_us + DIAGNOSIS_US };
        }
    }

    /// Does what is due in the current phase, and moves on to the next ones.
    fn advance(&mut self) {
        let now_us = self.now_us;
        let is_quiet = self.clients.next_deadline_us().is_none();
        match self.phase {
            Phase::Starting if is_quiet => {
                let until_us = now_us + self.options.time_limit.as_micros() as u64;
                self.nemesis.until_us = until_us;
                let stop_us = self.options.replay.stop_after.map(|at| at.as_micros() as u64);
                let until_us = stop_us.unwrap_or(until_us);
                let request_us = if self.options.rate == 0.0 { u64::MAX } else { now_us };
                self.phase = Phase::Running { until_us, request_us };
                self.progress("all nodes are ready".to_owned());
                self.begin_noise();
                self.advance();
            }
            Phase::Running { until_us, request_us }
                if until_us <= now_us && self.needs_more_time() =>
            {
                self.run(now_us + self.options.time_limit.as_micros() as u64 / 2, request_us);
            }
            Phase::Running { until_us, .. } if until_us <= now_us => self.end_faults(),
            Phase::Running { until_us, request_us } => self.run(until_us, request_us),
            Phase::Recovering { since_us, request_us } => self.recover(since_us, request_us),
            Phase::Draining if is_quiet => match self.first_timeout.take() {
                Some(timeout) if self.clients.responses == 0 => self.diagnose(timeout),
                _ => self.begin_final_reads(),
            },
            Phase::Converging { since_us, round_us: Some(at_us), .. } if at_us <= now_us => {
                self.send_final_reads(since_us);
            }
            Phase::Converging { since_us, round_us: None, is_last } if is_quiet => {
                self.end_round(since_us, is_last);
            }
            Phase::Diagnosing { ref timeout, ref mut kill_us } if *kill_us <= now_us => {
                *kill_us = u64::MAX;
                self.effects.push(Effect::Kill(timeout.node));
            }
            Phase::Starting
            | Phase::Draining
            | Phase::Converging { .. }
            | Phase::Diagnosing { .. }
            | Phase::Done => (),
        }
    }

    fn run(&mut self, mut until_us: u64, request_us: u64) {
        if self.note_recovery() {
            if let Some(plan) = self.nemesis.begin_plan(self.now_us) {
                self.choices.plans.insert(plan, self.now_us);
            } else if self.nemesis.is_finished() && self.options.replay.stop_after.is_none() {
                until_us = until_us.min(self.now_us.next_multiple_of(STOP_UNIT_US));
            }
        }
        self.run_nemesis();
        let request_us = self.send_due_requests(request_us, self.options.rate);
        self.phase = Phase::Running { until_us, request_us };
    }

    /// In a simulation, a request never waits for a client. Each request thus keeps its time and
    /// its client when shrinking removes the others.
    fn may_draw_request(&self) -> bool {
        self.options.simulate || self.clients.has_idle()
    }

    /// Returns when the next request is due.
    fn send_due_requests(&mut self, due_us: u64, rate: f64) -> u64 {
        let mut due_us = due_us.max(self.now_us.saturating_sub(MAX_LAG_US));
        while due_us <= self.now_us && self.may_draw_request() {
            self.draw_request();
            due_us += self.random.random_range(0..=(2e6 / rate) as u64);
        }
        due_us
    }

    fn draw_request(&mut self) {
        self.request_number += 1;
        let number = self.request_number;
        let mut random = StdRng::from_rng(&mut self.random);
        let is_optional = self.choices.stopped_us.is_none();
        let only = self.options.replay.only_requests.as_ref();
        if is_optional && only.is_some_and(|only| !only.has(number)) {
            return;
        }
        let admits_requests = |node| self.nemesis.admits_requests(node);
        let drawn = self.clients.draw(&mut random, self.options.simulate, admits_requests);
        if let Some((client, request)) = drawn {
            self.choices.requests.extend(is_optional.then_some(number));
            self.request(client, request);
        }
    }

    fn progress(&mut self, text: String) {
        self.effects.push(Effect::Progress(text));
    }
}
