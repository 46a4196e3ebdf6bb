//! Runs a broadcast of your own in the simulator, against the checkers of `ensemble maelstrom`.
//!
//! Time and the network are simulated, so a seed repeats a run exactly. This shows a seed with
//! which a broadcast without retries loses a value, and that none of the seeds does with retries:
//!
//! ```text
//! cargo run -p maelstrom --example simulated_broadcast
//! ```

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Parser;
use fault_test::{CheckResult, History, Model, Mutation, Outcome, Verdict, simulate};
use maelstrom::Options;
use maelstrom::workload::{Request, Workload};
use protocol::{Input, NodeId, Outbox, Protocol, RequestId};
use rand::rngs::StdRng;
use serde_json::{Value, json};

const NODES: u64 = 3;
const SEEDS: u64 = 20;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone, Debug)]
enum Message {
    Gossip(u64),
    Ack(u64),
}

/// The algorithm. Replace it with yours.
#[derive(Debug)]
struct Broadcast {
    me: NodeId,
    has_retries: bool,
    values: BTreeSet<u64>,
    unacknowledged: BTreeSet<(NodeId, u64)>,
}

impl Broadcast {
    /// Stores a value before it is acknowledged, because the simulator also crashes nodes.
    fn store(&mut self, value: u64, out: &mut Outbox<Self>) {
        if self.values.insert(value) {
            out.persist(value);
        }
    }

    fn spread(&mut self, value: u64, out: &mut Outbox<Self>) {
        for peer in (1..=NODES).map(NodeId).filter(|peer| *peer != self.me) {
            self.unacknowledged.insert((peer, value));
            out.send(peer, Message::Gossip(value));
        }
    }
}

impl Protocol for Broadcast {
    type Message = Message;
    type Timer = ();
    type Request = (RequestId, u64);
    type Notification = RequestId;
    type Record = u64;
    type View = BTreeSet<u64>;

    fn step(&mut self, _now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        match input {
            Input::Start if self.has_retries => {
                // A restarted node does not know which values its peers have.
                self.values.clone().into_iter().for_each(|value| self.spread(value, out));
                out.arm((), RETRY_INTERVAL);
            }
            Input::Request((request_id, value)) => {
                self.store(value, out);
                self.spread(value, out);
                out.notify(request_id);
            }
            Input::Message(from, Message::Gossip(value)) => {
                self.store(value, out);
                out.send(from, Message::Ack(value));
            }
            Input::Message(from, Message::Ack(value)) => {
                self.unacknowledged.remove(&(from, value));
            }
            Input::Timeout(()) => {
                for &(peer, value) in &self.unacknowledged {
                    out.send(peer, Message::Gossip(value));
                }
                out.arm((), RETRY_INTERVAL);
            }
            Input::Start | Input::Unreachable(_) | Input::Transferring(_) => (),
        }
    }

    fn view(&self) -> Self::View {
        self.values.clone()
    }
}

/// The clients. They record their operations as the broadcast workload does.
#[derive(Default)]
struct Clients<const HAS_RETRIES: bool>;

impl<const HAS_RETRIES: bool> Model for Clients<HAS_RETRIES> {
    type Protocol = Broadcast;

    const NODES: u64 = NODES;
    const SETTLE_TIME: Duration = Duration::from_secs(1);

    fn node(me: NodeId, records: Vec<u64>, _seed: u64) -> Broadcast {
        let values = records.into_iter().collect();
        let unacknowledged = BTreeSet::new();
        Broadcast { me, has_retries: HAS_RETRIES, values, unacknowledged }
    }

    fn request(
        &mut self,
        id: RequestId,
        _: &mut StdRng,
    ) -> (&'static str, Value, (RequestId, u64)) {
        ("broadcast", json!({"message": id.0}), (id, id.0))
    }

    fn outcome(request_id: &RequestId) -> Option<(RequestId, Outcome)> {
        Some((*request_id, Outcome::Succeeded(Value::Null)))
    }

    fn read(&self, node: NodeId, protocol: &Broadcast) -> Vec<(&'static str, Value, Value)> {
        let request = Request { name: "read", fields: json!({}) };
        // The workload converts the body of a response to what its checkers expect.
        let response = workload().response(0, &request, json!({"messages": protocol.values}));
        let input = json!({"node": node.to_string(), "final": true});
        vec![(request.name, input, response.expect("a list is well-formed"))]
    }
}

fn workload() -> Box<dyn Workload> {
    // The simulator's nodes begin at n1. No program is started.
    let nodes = (1..=NODES).map(|node| format!("--node={}", NodeId(node)));
    let arguments = ["test", "--workload=broadcast", "--bin=unused"].map(String::from);
    maelstrom::workload::new(&Options::parse_from(arguments.into_iter().chain(nodes)))
}

fn run<const HAS_RETRIES: bool>(seed: u64) -> History {
    let run = simulate::<Clients<HAS_RETRIES>>(seed, Mutation::default());
    assert_eq!(run.violation, None, "the protocol has panicked with seed {seed}");
    run.history
}

/// Returns the first seed with which a check does not pass, and that check.
fn first_failure(run: fn(u64) -> History) -> Option<(u64, CheckResult)> {
    (0..SEEDS).find_map(|seed| {
        let mut results = workload().check(&run(seed)).results.into_iter();
        Some((seed, results.find(|result| result.verdict() != Verdict::Passed)?))
    })
}

fn main() {
    let versions = [("Without", first_failure(run::<false>)), ("With", first_failure(run::<true>))];
    for (name, failure) in versions {
        let Some((seed, result)) = failure else {
            println!("{name} retries: {SEEDS} seeds passed");
            continue;
        };
        let reason = result.violation.map(|it| it.reason).or(result.inconclusive_reason);
        println!("{name} retries, seed {seed}: {}", reason.unwrap_or_default());
    }
}

#[test]
fn broadcast_without_retries_fails_and_its_seed_repeats_the_run() {
    let (seed, result) = first_failure(run::<false>).expect("a seed that loses a value");
    assert_eq!(result.verdict(), Verdict::Failed);
    assert_eq!(run::<false>(seed).operations, run::<false>(seed).operations);
}

#[test]
fn broadcast_with_retries_passes() {
    assert_eq!(first_failure(run::<true>), None);
}
