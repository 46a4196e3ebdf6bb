//! Transfers over simulated networks: with every fault, and over lines of limited bandwidth.

mod node;

use std::collections::BTreeSet;
use std::error::Error;
use std::time::Duration;

use goldenscript::ArgumentConsumer;
use protocol::{NodeId, Protocol as _};
use simulator::script::{Scenario, run_scripts};
use simulator::{FaultProfile, FaultRate, Simulator};
use transfer_protocol::{Action, Notification};

use self::node::{LINE, Node, Plan, SERVER, Saved};

const CLIENTS: [NodeId; 2] = [NodeId(2), NodeId(3)];

fn seconds(seconds: f64) -> Duration {
    Duration::from_secs_f64(seconds)
}

fn simulate(seed: u64, plan: &Plan, clients: &[NodeId]) -> Simulator<Node> {
    let members = [SERVER, LINE].into_iter().chain(clients.iter().copied());
    let plan = plan.clone();
    Simulator::new(seed, members, move |id, records, seed| {
        Node::new(id, plan.clone(), records, seed)
    })
}

/// Runs until so many clients are done, and adds those that are.
fn run(simulator: &mut Simulator<Node>, until: f64, count: usize, done: &mut BTreeSet<NodeId>) {
    while done.len() < count
        && let Some(step) = simulator.step_until(seconds(until))
    {
        if step.node != SERVER && step.notifications.contains(&Notification::Done) {
            done.insert(step.node);
        }
    }
}

fn storm() -> FaultProfile {
    let spell =
        |between, lasting| Some(FaultRate { between: seconds(between), lasting: seconds(lasting) });
    FaultProfile {
        latency: seconds(0.001)..=seconds(0.02),
        straggling: 0.01,
        straggler: seconds(0.5),
        loss: 0.1,
        repetition: 0.1,
        crashes: spell(0.5, 0.3),
        cuts: spell(1.0, 0.5),
        pauses: spell(1.0, 0.3),
        ..FaultProfile::calm()
    }
}

/// Two clients in a storm that calms down. Each node compares every file that it stores.
fn weather(plan: &Plan) {
    let mut crashes = 0;
    for seed in 0..300 {
        let mut simulator = simulate(seed, plan, &CLIENTS);
        simulator.set_fault_profile(storm());
        let mut done = BTreeSet::new();
        run(&mut simulator, 10.0, CLIENTS.len(), &mut done);
        crashes += simulator.counts().crashes;
        simulator.heal();
        run(&mut simulator, 120.0, CLIENTS.len(), &mut done);
        assert_eq!(done.len(), CLIENTS.len(), "seed {seed}: only {done:?}");
    }
    assert!(crashes > 0, "the storms were mild");
}

#[test]
fn files_arrive_whole_through_storms_and_restarts() {
    let put = Plan::put(300_000);
    weather(&put);
    weather(&Plan { action: Action::Get { name: "a".into() }, ..put.clone() });
    // Parts of different lengths overlap.
    let mtus = vec![(seconds(0.2), 1_232), (seconds(0.5), 600), (seconds(1.5), 1_500)];
    weather(&Plan { mtus, ..put.clone() });
    weather(&Plan { loses_writes: true, ..put });
}

#[test]
fn files_arrive_whole_by_the_protocol_of_the_document() {
    weather(&Plan { is_document: true, ..Plan::put(20_000) });
}

#[test]
fn datagrams_follow_the_mtu_of_the_path_in_both_directions() {
    // From which second on the path carries how many bytes, and what the sender then uses.
    let stages = [(0, 1_472, 1_452), (2, 1_252, 1_232), (6, 548, 512), (10, 1_392, 512)];
    let mtus = stages.map(|(from, mtu, _)| (Duration::from_secs(from), mtu)).to_vec();
    let put = Plan { mtus, limit: Some(100_000), ..Plan::put(4_500_000) };
    let get = Plan { action: Action::Get { name: "a".into() }, ..put.clone() };
    for (plan, sender) in [(put, CLIENTS[0]), (get, SERVER)] {
        let mut simulator = simulate(1, &plan, &CLIENTS[..1]);
        let mut done = BTreeSet::new();
        // A wider path is found by the next search, 30 s after the last one.
        let expected = stages.map(|(from, _, size)| (from as f64 + 1.9, size));
        for (at, size) in expected.into_iter().chain([(40.0, 1_372)]) {
            run(&mut simulator, at, 1, &mut done);
            let view = &simulator.node(sender).expect("it runs").view()[0];
            assert_eq!(view.datagram, size, "{sender} at {at} s");
        }
        run(&mut simulator, 50.0, 1, &mut done);
        assert_eq!(done.len(), 1, "{sender} was slowed or began again");
    }
}

#[test]
fn stop_and_wait_keeps_the_limit() {
    let plan = Plan { is_document: true, limit: Some(10_000), ..Plan::put(50_000) };
    let mut simulator = simulate(1, &plan, &CLIENTS[..1]);
    run(&mut simulator, 100.0, 1, &mut BTreeSet::new());
    // The first second passes with greetings.
    assert!((5.8..6.5).contains(&simulator.now().as_secs_f64()), "{:?}", simulator.now());
}

#[test]
fn same_seed_produces_same_trace() {
    let trace = |seed| {
        let mut simulator = simulate(seed, &Plan::put(100_000), &CLIENTS);
        simulator.start_trace();
        simulator.set_fault_profile(storm());
        run(&mut simulator, 10.0, CLIENTS.len(), &mut BTreeSet::new());
        simulator.take_trace()
    };
    assert!((0..20).all(|seed| trace(seed) == trace(seed)));
    assert_ne!(trace(0), trace(1));
}

/// Clients behind a line that carries `rate` bytes per second. Its queue takes as much as is on the
/// way in one round trip.
fn line(rate: f64, round_trip: f64, loss: f64, clients: &[NodeId]) -> Simulator<Node> {
    let queue = (rate * round_trip) as u64;
    let plan = Plan { line: Some((rate, queue)), ..Plan::put((rate * 3.0) as u64) };
    let mut simulator = simulate(1, &plan, clients);
    // A round trip passes to the line, through it, and back.
    let latency = seconds(round_trip / 3.0);
    let loss = loss / 2.0;
    let profile = FaultProfile { latency: latency..=latency, loss, ..FaultProfile::calm() };
    simulator.set_fault_profile(profile);
    simulator
}

const LINES: [(f64, f64, f64); 3] = [(5e6, 0.1, 0.05), (2e7, 0.01, 0.0), (2e7, 0.05, 0.01)];

#[test]
fn a_line_is_used_in_spite_of_losses() {
    for (rate, round_trip, loss) in LINES {
        let mut simulator = line(rate, round_trip, loss, &CLIENTS[..1]);
        run(&mut simulator, 100.0, 1, &mut BTreeSet::new());
        let used = 3.0 / simulator.now().as_secs_f64();
        assert!(used > 0.75, "{rate} bytes/s, {round_trip} s, loss {loss}: {used:.2} is used");
    }
}

#[test]
fn two_transfers_share_a_line() {
    for (rate, round_trip, loss) in LINES {
        let mut simulator = line(rate, round_trip, loss, &CLIENTS);
        let mut done = BTreeSet::new();
        run(&mut simulator, 100.0, 1, &mut done);
        let slower = CLIENTS.into_iter().find(|client| !done.contains(client)).expect("one");
        let view = &simulator.node(slower).expect("it runs").view()[0];
        // The faster one had all of its bytes by then, so this is a third of both.
        let share = view.done as f64 / view.size as f64;
        assert!(share > 0.5, "{rate} bytes/s, {round_trip} s, loss {loss}: {share:.2} as much");
    }
}

/// A server n1 and clients that send 3,000 bytes each.
#[derive(Default)]
struct Script;

impl Scenario for Script {
    type Protocol = Node;

    fn make(node: NodeId, records: Vec<Saved>, seed: u64) -> Node {
        Node::new(node, Plan::put(3_000), records, seed)
    }

    fn request(&mut self, _: &mut ArgumentConsumer<'_>) -> Result<(), Box<dyn Error>> {
        Err("a client begins when it starts".into())
    }

    fn format_trace(&mut self, trace: String) -> String {
        // What is received was sent before.
        let is_shown = |line: &&str| !line.contains("> arm") && !line.contains("< from ");
        trace.split_inclusive('\n').filter(is_shown).collect()
    }
}

#[test]
fn scripts_produce_expected_traces() {
    run_scripts::<Script>("tests/scripts");
}
