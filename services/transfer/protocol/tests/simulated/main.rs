//! Transfers over simulated networks: with every fault, and over a bottleneck link.

mod node;

use std::collections::BTreeSet;
use std::error::Error;
use std::time::Duration;

use goldenscript::ArgumentConsumer;
use protocol::{NodeId, Protocol as _};
use simulator::golden::{Scenario, run_scripts};
use simulator::{FaultProfile, FaultRate, Simulator};
use transfer_protocol::{Action, Notification};

use self::node::{BOTTLENECK, DiskRecord, Node, SERVER, Setup};

const CLIENTS: [NodeId; 2] = [NodeId(2), NodeId(3)];

fn seconds(seconds: f64) -> Duration {
    Duration::from_secs_f64(seconds)
}

fn simulate(seed: u64, setup: &Setup, clients: &[NodeId]) -> Simulator<Node> {
    let members = [SERVER, BOTTLENECK].into_iter().chain(clients.iter().copied());
    let setup = setup.clone();
    Simulator::new(seed, members, move |id, records, seed| {
        Node::new(id, setup.clone(), records, seed)
    })
}

/// Runs until `count` clients are done, and adds them to `done`.
fn run(simulator: &mut Simulator<Node>, until: f64, count: usize, done: &mut BTreeSet<NodeId>) {
    while done.len() < count
        && let Some(step) = simulator.step_until(seconds(until))
    {
        if step.node != SERVER && step.notifications.contains(&Notification::Done) {
            done.insert(step.node);
        }
    }
}

fn harsh_faults() -> FaultProfile {
    let fault_rate = |interval_s, duration_s| {
        Some(FaultRate { interval: seconds(interval_s), duration: seconds(duration_s) })
    };
    FaultProfile {
        latency: seconds(0.001)..=seconds(0.02),
        spike_probability: 0.01,
        max_latency: seconds(0.5),
        loss: 0.1,
        duplication: 0.1,
        crashes: fault_rate(0.5, 0.3),
        partitions: fault_rate(1.0, 0.5),
        pauses: fault_rate(1.0, 0.3),
        ..FaultProfile::reliable()
    }
}

/// Runs two clients with faults, and then heals the faults. Each node verifies every file that it
/// stores.
fn run_with_faults(setup: &Setup) {
    let mut crashes = 0;
    for seed in 0..300 {
        let mut simulator = simulate(seed, setup, &CLIENTS);
        simulator.set_fault_profile(harsh_faults());
        let mut done = BTreeSet::new();
        run(&mut simulator, 10.0, CLIENTS.len(), &mut done);
        crashes += simulator.counts().crashes;
        simulator.heal();
        run(&mut simulator, 120.0, CLIENTS.len(), &mut done);
        assert_eq!(done.len(), CLIENTS.len(), "seed {seed}: only {done:?}");
    }
    assert!(crashes > 0, "no node crashed");
}

#[test]
fn files_arrive_intact_despite_faults_and_restarts() {
    let put = Setup::put(300_000);
    run_with_faults(&put);
    run_with_faults(&Setup { action: Action::Get { name: "a".into() }, ..put.clone() });
    // Chunks of different lengths overlap.
    let mtus = vec![(seconds(0.2), 1_232), (seconds(0.5), 600), (seconds(1.5), 1_500)];
    run_with_faults(&Setup { mtus, ..put.clone() });
    run_with_faults(&Setup { loses_writes: true, ..put });
}

#[test]
fn files_arrive_intact_by_stop_and_wait() {
    run_with_faults(&Setup { is_legacy: true, ..Setup::put(20_000) });
}

#[test]
fn lost_hellos_do_not_make_our_server_a_legacy_server() {
    let setup = Setup { hellos_arrive_from: seconds(2.0), ..Setup::put(20_000) };
    let mut simulator = simulate(1, &setup, &CLIENTS[..1]);
    let mut steps = std::iter::from_fn(|| simulator.step_until(seconds(10.0)));
    let first = steps.find(|step| step.node == CLIENTS[0] && !step.notifications.is_empty());
    // The client resumes, which fails with a legacy server.
    assert_eq!(first.expect("the transfer ends").notifications[0], Notification::Done);
}

#[test]
fn datagrams_follow_the_mtu_of_the_path_in_both_directions() {
    // Each stage: its start in seconds, the path MTU, and the expected datagram size.
    let stages = [(0, 1_472, 1_452), (2, 1_252, 1_232), (6, 548, 512), (10, 1_392, 512)];
    let mtus = stages.map(|(from, mtu, _)| (Duration::from_secs(from), mtu)).to_vec();
    let put = Setup { mtus, rate_limit: Some(100_000), ..Setup::put(4_500_000) };
    let get = Setup { action: Action::Get { name: "a".into() }, ..put.clone() };
    for (setup, sender) in [(put, CLIENTS[0]), (get, SERVER)] {
        let mut simulator = simulate(1, &setup, &CLIENTS[..1]);
        let mut done = BTreeSet::new();
        // A larger MTU is found by the next search, 30 s after the last one.
        let expected = stages.map(|(from, _, size)| (from as f64 + 1.9, size));
        for (at, size) in expected.into_iter().chain([(40.0, 1_372)]) {
            run(&mut simulator, at, 1, &mut done);
            let view = &simulator.node(sender).expect("it runs").view()[0];
            assert_eq!(view.max_datagram_size, size, "{sender} at {at} s");
        }
        run(&mut simulator, 50.0, 1, &mut done);
        assert_eq!(done.len(), 1, "{sender} was slowed or began again");
    }
}

#[test]
fn stop_and_wait_respects_the_rate_limit() {
    let setup = Setup { is_legacy: true, rate_limit: Some(10_000), ..Setup::put(50_000) };
    let mut simulator = simulate(1, &setup, &CLIENTS[..1]);
    run(&mut simulator, 100.0, 1, &mut BTreeSet::new());
    // The handshake attempts take the first second.
    assert!((5.8..6.5).contains(&simulator.now().as_secs_f64()), "{:?}", simulator.now());
}

#[test]
fn same_seed_produces_same_trace() {
    let trace = |seed| {
        let mut simulator = simulate(seed, &Setup::put(100_000), &CLIENTS);
        simulator.start_trace();
        simulator.set_fault_profile(harsh_faults());
        run(&mut simulator, 10.0, CLIENTS.len(), &mut BTreeSet::new());
        simulator.take_trace()
    };
    assert!((0..20).all(|seed| trace(seed) == trace(seed)));
    assert_ne!(trace(0), trace(1));
}

/// Simulates clients behind a bottleneck of `rate` bytes per second, whose queue holds one
/// bandwidth-delay product.
fn simulate_bottleneck(rate: f64, rtt: f64, loss: f64, clients: &[NodeId]) -> Simulator<Node> {
    let queue = (rate * rtt) as u64;
    let setup = Setup { bottleneck: Some((rate, queue)), ..Setup::put((rate * 3.0) as u64) };
    let mut simulator = simulate(1, &setup, clients);
    // A round trip has three legs: to the bottleneck, through it, and back.
    let latency = seconds(rtt / 3.0);
    let loss = loss / 2.0;
    let profile = FaultProfile { latency: latency..=latency, loss, ..FaultProfile::reliable() };
    simulator.set_fault_profile(profile);
    simulator
}

const LINKS: [(f64, f64, f64); 3] = [(5e6, 0.1, 0.05), (2e7, 0.01, 0.0), (2e7, 0.05, 0.01)];

#[test]
fn bottleneck_is_utilized_despite_losses() {
    for (rate, rtt, loss) in LINKS {
        let mut simulator = simulate_bottleneck(rate, rtt, loss, &CLIENTS[..1]);
        run(&mut simulator, 100.0, 1, &mut BTreeSet::new());
        let utilization = 3.0 / simulator.now().as_secs_f64();
        assert!(
            utilization > 0.75,
            "{rate} bytes/s, {rtt} s, loss {loss}: {utilization:.2} is used"
        );
    }
}

#[test]
fn two_transfers_share_a_bottleneck() {
    for (rate, rtt, loss) in LINKS {
        let mut simulator = simulate_bottleneck(rate, rtt, loss, &CLIENTS);
        let mut done = BTreeSet::new();
        run(&mut simulator, 100.0, 1, &mut done);
        let slower = CLIENTS.into_iter().find(|client| !done.contains(client)).expect("one");
        let view = &simulator.node(slower).expect("it runs").view()[0];
        // The faster transfer is complete, so half of the slower one is a third of the total.
        let share = view.done as f64 / view.size as f64;
        assert!(share > 0.5, "{rate} bytes/s, {rtt} s, loss {loss}: {share:.2} as much");
    }
}

/// A server n1 and clients that send 3,000 bytes each.
#[derive(Default)]
struct Script;

impl Scenario for Script {
    type Protocol = Node;

    fn create(node: NodeId, records: Vec<DiskRecord>, seed: u64) -> Node {
        Node::new(node, Setup::put(3_000), records, seed)
    }

    fn request(&mut self, _: &mut ArgumentConsumer<'_>) -> Result<(), Box<dyn Error>> {
        Err("a client begins when it starts".into())
    }

    fn format_trace(&mut self, trace: String) -> String {
        // Each message is shown only when it is sent.
        let is_shown = |line: &&str| !line.contains("> arm") && !line.contains("< from ");
        trace.split_inclusive('\n').filter(is_shown).collect()
    }
}

#[test]
fn scripts_produce_expected_traces() {
    run_scripts::<Script>("tests/scripts");
}
