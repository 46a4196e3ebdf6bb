//! Tests how transfers adapt to their path: its MTU, its round trip, a rate limit and a
//! bottleneck.

use std::time::Duration;

use protocol::{NodeId, Protocol as _};
use simulator::testing::runs_all_seeds;
use simulator::{Model as _, Run};
use transfer_model::TransferModel;
use transfer_protocol::View;

const SERVER: NodeId = NodeId(1);
const CLIENTS: [NodeId; 2] = [NodeId(2), NodeId(3)];
/// The rate in kB/s, the latency in ms, and the loss in %.
const LINKS: [(u64, u64, u64); 3] = [(5_000, 50, 5), (20_000, 5, 0), (20_000, 25, 1)];

/// The fast links carry four times as many datagrams, so they are left to `scripts/simulations`.
fn links() -> impl Iterator<Item = (u64, u64, u64)> {
    LINKS.into_iter().take(if runs_all_seeds() { LINKS.len() } else { 1 })
}

fn start(setup: &str, commands: &str) -> Run<TransferModel> {
    let mut run = Run::start(&format!("size=0 size_limit=100000 overhead=30 latency=1 {setup}"))
        .expect("valid");
    run.execute(commands).expect("they are valid");
    run
}

fn views(run: &Run<TransferModel>, node: NodeId) -> Vec<View> {
    run.cluster().node(node).expect("it runs").view()
}

/// Runs until the first transfer of a client has succeeded, and returns the time in seconds.
fn finish(run: &mut Run<TransferModel>) -> f64 {
    let successes = |run: &Run<TransferModel>| {
        let counts = run.model().counts();
        counts.of("uploads") + counts.of("downloads")
    };
    while successes(run) == 0 {
        assert!(run.now() < Duration::from_secs(100), "no transfer has succeeded");
        run.run_for(Duration::from_millis(20)).expect("the invariants hold");
    }
    run.now().as_secs_f64()
}

#[test]
fn datagrams_follow_the_mtu_of_the_path_in_both_directions() {
    for (request, sender) in [("put 4500", CLIENTS[0]), ("get", SERVER)] {
        let mut run = start("file=4500 rate_limit=100", &format!("request n2 {request}"));
        // Each stage: the path MTU, and the datagram size after some seconds. A larger MTU is found
        // by the next search, 30 s after the last one.
        let stages = [
            (1_472, 2, 1_452),
            (1_252, 4, 1_232),
            (548, 4, 512),
            (1_392, 2, 512),
            (1_392, 28, 1_372),
        ];
        for (mtu, seconds, size) in stages {
            run.execute(&format!("request {sender} mtu {mtu}; run {seconds}s")).unwrap();
            let at = run.now();
            assert_eq!(views(&run, sender)[0].max_datagram_size, size, "{sender} at {at:?}");
        }
        assert!(finish(&mut run) < 50.0, "{sender} was slowed or began again");
    }
}

/// Runs a transfer that needs 5 s, with these commands after its first second.
fn finish_after(request: &str, commands: &str) -> f64 {
    let commands = format!("request n2 {request}; run 1s; {commands}");
    finish(&mut start("file=500 rate_limit=100", &commands))
}

#[test]
fn transfer_finishes_although_its_round_trip_outgrows_the_probe_timeout() {
    for request in ["put 500", "get"] {
        for (latency, limit) in [("150ms", 15.0), ("400ms", 25.0), ("2s", 100.0)] {
            let seconds = finish_after(request, &format!("latency n1 n2 {latency}"));
            assert!(seconds < limit, "{request} took {seconds} s at {latency}");
        }
    }
}

#[test]
fn transfer_continues_soon_after_a_partition_heals() {
    for request in ["put 500", "get"] {
        let seconds = finish_after(request, "partition n2; run 5s; heal");
        assert!(seconds < 11.0, "{request} took {seconds} s");
    }
}

#[test]
fn stop_and_wait_respects_the_rate_limit() {
    let seconds = finish(&mut start("rate_limit=10", "request n2 put 50 stop-and-wait"));
    assert!((4.8..5.5).contains(&seconds), "{seconds}");
}

/// Each client uploads as much as the link carries in 3 s.
fn start_behind_bottleneck(link: (u64, u64, u64), clients: &[NodeId]) -> Run<TransferModel> {
    let (rate, latency, loss) = link;
    let put = |client| format!("request {client} put {};", 3 * rate);
    let commands: String = clients.iter().map(put).collect();
    start(&format!("bottleneck={rate} latency={latency} loss={loss}"), &commands)
}

#[test]
fn bottleneck_is_utilized_despite_losses() {
    for link in links() {
        let utilization = 3.0 / finish(&mut start_behind_bottleneck(link, &CLIENTS[..1]));
        assert!(0.75 < utilization && utilization < 1.0, "{link:?}: {utilization:.2} is used");
    }
}

#[test]
fn two_transfers_share_a_bottleneck() {
    for link in links() {
        let mut run = start_behind_bottleneck(link, &CLIENTS);
        finish(&mut run);
        // The faster transfer is complete, so half of the slower one is a third of the total.
        for view in CLIENTS.into_iter().flat_map(|client| views(&run, client)) {
            let share = view.done as f64 / view.size as f64;
            assert!(0.5 < share, "{link:?}: {share:.2} as much");
        }
    }
}

#[test]
fn reordering_costs_less_than_half_of_the_rate() {
    let upload = "request n2 put 6000";
    let steady = finish(&mut start("bottleneck=2000 latency=20", upload));
    let varying = finish(&mut start("bottleneck=2000 latency=1 jitter=4000", upload));
    assert!(varying < 2.0 * steady, "{varying} s instead of {steady} s");
}
