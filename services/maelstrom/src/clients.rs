//! The clients, which send requests, match responses to them, and record the history.
//!
//! The workload's clients are numbered first. They are followed by two more clients for each node:
//! one sends the final reads, and the other sends `init` and the workload's setup request.

use std::collections::{BTreeMap, BTreeSet};

use fault_test::{History, Operation, Outcome};
use history::checkers::register::was_served;
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use crate::mistake::{Mistake, excerpt};
use crate::workload::{Malformed, Request, Workload};

/// How long a node may take to start, in microseconds.
const SETUP_TIMEOUT_US: u64 = 10_000_000;
/// The error codes that guarantee that a request had no effect.
const DEFINITE_ERRORS: [i64; 9] = [1, 10, 11, 12, 14, 20, 21, 22, 30];

pub(crate) struct Clients {
    pub(crate) workload: Box<dyn Workload>,
    pub(crate) history: History,
    /// How many operations have had a response, or an error.
    pub(crate) responses: usize,
    /// The kinds of request that have ended so far, not counting final requests.
    pub(crate) kinds: BTreeMap<&'static str, Kind>,
    nodes: Vec<String>,
    clients: Vec<Client>,
    /// The number of workload clients.
    count: usize,
    /// The workload clients that are not waiting for a response.
    idle: Vec<usize>,
    deadlines: BTreeSet<(u64, usize)>,
    /// The size of the responses in the history, as JSON.
    pub(crate) history_bytes: usize,
}

/// How the requests of one kind have fared.
#[derive(Default)]
pub(crate) struct Kind {
    pub(crate) attempts: usize,
    /// When the latest request that was served began.
    pub(crate) served_us: Option<u64>,
}

#[derive(Default)]
struct Client {
    last_id: u64,
    responses: u64,
    pending: Option<Pending>,
    /// The last final request, if it did not succeed. Only final requests are retried.
    unsuccessful: Option<Request>,
}

struct Pending {
    request: Request,
    began_us: u64,
    deadline_us: u64,
    /// The index in the history. Setup requests are not recorded, so they have none.
    operation: Option<usize>,
    /// A message that looks like the response, except for its `in_reply_to`.
    stray: Option<String>,
}

/// A request that has timed out.
#[derive(Clone)]
pub(crate) struct Timeout {
    pub(crate) client: usize,
    pub(crate) node: usize,
    pub(crate) request: &'static str,
    pub(crate) body: String,
    pub(crate) seconds: u64,
    pub(crate) is_setup: bool,
    /// What the node sent instead of a response.
    pub(crate) mistake: Option<Mistake>,
}

impl Clients {
    pub(crate) fn new(workload: Box<dyn Workload>, count: usize, nodes: Vec<String>) -> Self {
        Self {
            workload,
            history: History::default(),
            responses: 0,
            kinds: BTreeMap::new(),
            clients: (0..count + 2 * nodes.len()).map(|_| Client::default()).collect(),
            nodes,
            count,
            idle: (0..count).collect(),
            deadlines: BTreeSet::new(),
            history_bytes: 0,
        }
    }

    pub(crate) fn total(&self) -> usize {
        self.clients.len()
    }

    pub(crate) fn final_client(&self, node: usize) -> usize {
        self.count + node
    }

    pub(crate) fn setup_client(&self, node: usize) -> usize {
        self.count + self.nodes.len() + node
    }

    pub(crate) fn node_of(&self, client: usize) -> usize {
        client.checked_sub(self.count).unwrap_or(client) % self.nodes.len()
    }

    pub(crate) fn has_idle(&self) -> bool {
        !self.idle.is_empty()
    }

    /// Whether a client waits for the response to a request that is not its first.
    pub(crate) fn is_waiting_again(&self, client: usize) -> bool {
        self.clients[client].pending.is_some() && 1 < self.clients[client].last_id
    }

    /// When the next request times out. `None` if no client waits.
    pub(crate) fn next_deadline_us(&self) -> Option<u64> {
        self.deadlines.first().map(|(deadline_us, _)| *deadline_us)
    }

    /// Picks an idle workload client and its next request, unless its node may not get requests.
    ///
    /// With `is_independent`, the choice doesn't depend on which clients are idle, and there is no
    /// request if it falls on a waiting client.
    pub(crate) fn draw(
        &mut self,
        random: &mut StdRng,
        is_independent: bool,
        admits_requests: impl Fn(usize) -> bool,
    ) -> Option<(usize, Request)> {
        let index = if is_independent {
            let client = random.random_range(0..self.count);
            self.idle.iter().position(|idle| *idle == client)?
        } else {
            random.random_range(0..self.idle.len())
        };
        admits_requests(self.node_of(self.idle[index])).then(|| {
            let client = self.idle.swap_remove(index);
            (client, self.workload.request(client, random))
        })
    }

    /// Returns the next final request for a node, retrying the last one if it did not succeed.
    pub(crate) fn final_request(&mut self, node: usize) -> Option<Request> {
        let client = self.final_client(node);
        self.clients[client].unsuccessful.take().or_else(|| self.workload.final_request(client))
    }

    /// Whether the last final request to a node has ended without success.
    pub(crate) fn has_final_request_failed(&self, node: usize) -> bool {
        self.clients[self.final_client(node)].unsuccessful.is_some()
    }

    /// Records that a client sends a request, and returns its body.
    pub(crate) fn begin(&mut self, now_us: u64, client: usize, request: Request) -> String {
        let is_setup = self.setup_client(0) <= client;
        let operation = (!is_setup).then(|| {
            let mut input = request.fields.clone();
            input["node"] = self.nodes[self.node_of(client)].as_str().into();
            if self.count <= client {
                input["final"] = true.into();
            }
            self.history.operations.push(Operation {
                client: client as u64,
                name: request.name,
                input,
                began_us: now_us,
                ended_us: u64::MAX,
                outcome: Outcome::Unknown("the test ended before a response arrived".to_owned()),
            });
            self.history.operations.len() - 1
        });
        let timeout_us = self.workload.timeout().as_micros() as u64;
        let deadline_us = now_us + if is_setup { SETUP_TIMEOUT_US } else { timeout_us };
        self.deadlines.insert((deadline_us, client));
        let client = &mut self.clients[client];
        client.last_id += 1;
        let body = body(&request, client.last_id);
        let pending = Pending { request, began_us: now_us, deadline_us, operation, stray: None };
        client.pending = Some(pending);
        body
    }

    /// Ends the request of a client, if it has one.
    pub(crate) fn end(&mut self, now_us: u64, client: usize, outcome: Outcome) {
        let Some(pending) = self.clients[client].pending.take() else { return };
        self.deadlines.remove(&(pending.deadline_us, client));
        if client < self.count {
            self.idle.push(client);
        }
        let Some(operation) = pending.operation else { return };
        let operation = &mut self.history.operations[operation];
        operation.ended_us = now_us;
        operation.outcome = outcome;
        if client < self.count {
            let kind = self.kinds.entry(pending.request.name).or_default();
            kind.attempts += 1;
            if was_served(operation) {
                kind.served_us = kind.served_us.max(Some(pending.began_us));
            } else if matches!(operation.outcome, Outcome::Failed(_)) {
                self.workload.on_rejection(&pending.request);
            }
        } else if operation.response().is_none() {
            self.clients[client].unsuccessful = Some(pending.request);
        }
    }

    /// Handles a message to a client. If it completes a request successfully, returns its name.
    pub(crate) fn receive(
        &mut self,
        now_us: u64,
        index: usize,
        text: &str,
        has_had_faults: bool,
    ) -> Result<Option<&'static str>, Mistake> {
        let line = || text.to_owned();
        let client = &mut self.clients[index];
        // A response may come late or twice.
        let Some(pending) = &mut client.pending else { return Ok(None) };
        let body: Value =
            serde_json::from_str(text).map_err(|_| Mistake::InvalidJson { line: line() })?;
        let request = pending.request.name;
        let is_setup = pending.operation.is_none();
        let is_ok =
            body["type"].as_str().and_then(|kind| kind.strip_suffix("_ok")) == Some(request);
        let in_reply_to = body["in_reply_to"].as_u64();
        if in_reply_to != Some(client.last_id) {
            let is_earlier = in_reply_to.is_some_and(|id| (1..client.last_id).contains(&id));
            if is_ok && client.last_id == 1 && (is_setup || in_reply_to.is_none()) {
                return Err(Mistake::WrongInReplyTo { request, msg_id: 1, line: line() });
            }
            // If a node hard-codes `in_reply_to` as 1, only its first response ever matches. But
            // after a fault, a correct node may repeat that response and miss the next request.
            let is_constant = in_reply_to == Some(1) && client.responses == 1 && !has_had_faults;
            if is_ok && (!is_earlier || is_constant) {
                pending.stray = Some(line());
            }
            return Ok(None);
        }
        client.responses += 1;
        let outcome = match (is_ok, body["type"] == "error") {
            (false, false) => return Err(Mistake::WrongType { request, line: line() }),
            (false, true) if is_setup => return Err(Mistake::Rejected { request, line: line() }),
            (false, true) => error_outcome(&mut *self.workload, &pending.request, &body),
            (true, _) if is_setup => Outcome::Succeeded(Value::Null),
            (true, _) => {
                let response = self.workload.response(index, &pending.request, body);
                let response = response.map_err(|Malformed { field, expected }| {
                    let what = format!("{request}_ok");
                    Mistake::MissingField { what, field, expected, line: line() }
                })?;
                self.history_bytes += response.to_string().len();
                Outcome::Succeeded(response)
            }
        };
        self.responses += usize::from(!is_setup);
        let has_succeeded = matches!(outcome, Outcome::Succeeded(_));
        self.end(now_us, index, outcome);
        Ok(has_succeeded.then_some(request))
    }

    /// Ends the next request that has timed out.
    pub(crate) fn expire(&mut self, now_us: u64) -> Option<Timeout> {
        let &(_, client) = self.deadlines.first().filter(|(at_us, _)| *at_us <= now_us)?;
        let node = self.node_of(client);
        let msg_id = self.clients[client].last_id;
        let pending = self.clients[client].pending.as_mut().expect("it has a deadline");
        let request = pending.request.name;
        let timeout = Timeout {
            client,
            node,
            request,
            body: body(&pending.request, msg_id),
            seconds: (pending.deadline_us - pending.began_us) / 1_000_000,
            is_setup: pending.operation.is_none(),
            mistake: (pending.stray.take()).map(|line| Mistake::WrongInReplyTo {
                request,
                msg_id,
                line,
            }),
        };
        let reason = format!("no response within {} s", timeout.seconds);
        self.end(now_us, client, Outcome::Unknown(reason));
        Some(timeout)
    }
}

fn body(request: &Request, msg_id: u64) -> String {
    let mut body = json!({ "type": request.name, "msg_id": msg_id });
    for (name, value) in request.fields.as_object().into_iter().flatten() {
        body[name] = value.clone();
    }
    body.to_string()
}

fn error_outcome(workload: &mut dyn Workload, request: &Request, body: &Value) -> Outcome {
    // Go leaves out a code of 0.
    let code = body["code"].as_i64().unwrap_or(0);
    if let Some(response) = workload.response_from_error(request, code) {
        return Outcome::Succeeded(response);
    }
    let text = body["text"].as_str().map(|text| format!(": {}", excerpt(text)));
    let number = if body["code"].is_i64() { format!(" {code}") } else { String::new() };
    let reason = format!("error{number}{}", text.unwrap_or_default());
    if DEFINITE_ERRORS.contains(&code) { Outcome::Failed(reason) } else { Outcome::Unknown(reason) }
}
