//! Compares the simulator with the equations and the 1,000-site tables in Demers et al. (1987),
//! section 1.4. The runs use fixed seeds, and each tolerance is about three standard errors of the
//! mean.

use gossip_model::{Figures, GossipModel, average};
use gossip_protocol::Config;
use simulator::testing::runs_all_seeds;
use simulator::{Run, Stop};

const SITES: f64 = 1_000.0;

/// Returns the mean figures for several rumors among 1,000 sites, and prints them for
/// `--nocapture`.
fn simulate(setup: &str, rumors: usize) -> Result<Figures, Stop> {
    let figures = average(&mut Run::start(&format!("textbook nodes={SITES} {setup}"))?, rumors)?;
    println!("{setup}: {figures}");
    Ok(figures)
}

/// A row takes seconds in an unoptimized build, so by default the one for k = 2 stands for all.
fn sample<T>(rows: &[T]) -> &[T] {
    if runs_all_seeds() { rows } else { &rows[1..2] }
}

#[track_caller]
fn assert_near(name: &str, actual: f64, expected: f64, tolerance: f64) {
    assert!((actual - expected).abs() <= tolerance, "{name} is {actual}, not {expected}");
}

/// The number of missed sites varies a little more than it would if the misses were independent.
#[track_caller]
fn assert_residue(figures: &Figures, expected: f64, rumors: usize) {
    let standard_error = 1.4 * (expected / SITES / rumors as f64).sqrt();
    assert_near("the residue", figures.residue, expected, 3.0 * standard_error);
}

/// Each row has k, the residue s and the traffic m. The paper simulates cycles in lockstep, as the
/// nodes do without jitter.
fn assert_table(variation: &str, rows: &[(u32, f64, f64)]) -> Result<(), Stop> {
    for &(k, residue, traffic) in sample(rows) {
        let rumors = if k == 1 { 30 } else { 10 };
        let figures = simulate(&format!("{variation} k={k} jitter=0"), rumors)?;
        assert_residue(&figures, residue, rumors);
        assert_near("the traffic", figures.traffic, traffic, 0.02 + 0.03 * traffic);
    }
    Ok(())
}

#[test]
fn feedback_and_counter_give_table_1() -> Result<(), Stop> {
    let rows = [
        (1, 0.176, 1.74),
        (2, 0.037, 3.30),
        (3, 0.011, 4.53),
        (4, 0.0036, 5.64),
        (5, 0.0012, 6.68),
    ];
    assert_table("counter=1", &rows)
}

#[test]
fn blind_and_coin_give_table_2() -> Result<(), Stop> {
    let rows =
        [(1, 0.960, 0.04), (2, 0.205, 1.59), (3, 0.060, 2.82), (4, 0.021, 3.91), (5, 0.008, 4.95)];
    assert_table("blind=1", &rows)
}

#[test]
fn pull_with_feedback_and_counter_gives_table_3() -> Result<(), Stop> {
    assert_table("pull=1 counter=1", &[(1, 0.031, 2.70), (2, 0.00058, 4.49)])
}

/// The equation assumes one contact at a time, which the jitter of the network provides.
#[test]
fn feedback_and_coin_solve_the_residue_equation() -> Result<(), Stop> {
    for &(k, rumors) in sample(&[(1, 30), (2, 10), (3, 10)]) {
        let next = |s: f64, _| (-f64::from(k + 1) * (1.0 - s)).exp();
        let residue = (0..100).fold(0.0, next);
        let figures = simulate(&format!("k={k}"), rumors)?;
        assert_residue(&figures, residue, rumors);
        // s = e^−m
        assert_near("the traffic", figures.traffic, -residue.ln(), -0.03 * residue.ln());
    }
    Ok(())
}

#[test]
fn simulator_and_processes_use_the_same_textbook_config() -> Result<(), Stop> {
    let run = Run::<GossipModel>::start("textbook")?;
    let (_, node) = run.cluster().nodes().next().expect("it runs");
    assert_eq!(*node.config(), Config::TEXTBOOK);
    Ok(())
}

/// Under the original spec's rule, the single copy ends at its k-th repeat on average. So there are
/// k more copies than informed peers in total, whereas the paper's rule sends k more per peer.
#[test]
fn receiver_of_a_repeat_stops_with_probability_one_in_k() -> Result<(), Stop> {
    for k in [3.0, 5.0] {
        let figures = average(&mut Run::start(&format!("textbook course=1 nodes=6 k={k}"))?, 600)?;
        let informed_peers = 6.0 * (1.0 - figures.residue) - 1.0;
        assert_near("the number of repeats", 6.0 * figures.traffic - informed_peers, k, 0.12 * k);
    }
    Ok(())
}
