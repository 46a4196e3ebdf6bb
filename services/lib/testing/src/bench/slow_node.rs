//! Measures what one slow node costs the clients of the other nodes. That node is alone on the far
//! host, and its link gets slower step by step until, at last, the node is killed.

use std::time::{Duration, Instant};

use anyhow::Result;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::figures::{Figure, Section};
use super::spread::quantiles_ms;
use super::two_hosts::TwoHosts;

/// `scripts/bench-report` plots the sections whose titles begin with these words.
pub const TITLE: &str = "one slow node";
/// More than the link can carry, so that only its delay matters.
pub const MEGABITS: u32 = 10_000;

const CLIENTS: usize = 16;
/// The round trips in milliseconds. `None` stands for a dead node.
const STEPS: [Option<u64>; 8] =
    [Some(0), Some(50), Some(200), Some(500), Some(1_000), Some(2_000), Some(5_000), None];
/// A client gives up on a request after this long, and that counts as the request's latency.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// The rate and the p99 latency in milliseconds at each step.
pub type Curve = Vec<[f64; 2]>;

/// Goes through the steps. `request` receives the client's number and its number of attempts so
/// far, and returns whether it has succeeded.
pub async fn measure<F: Future<Output = bool> + Send + 'static>(
    hosts: &TwoHosts,
    mut kill: impl FnMut(),
    is_quick: bool,
    request: impl Fn(usize, usize) -> F + Clone + Send + 'static,
) -> Result<Curve> {
    let period = Duration::from_secs(if is_quick { 2 } else { 10 });
    let mut curve = Vec::new();
    for step in STEPS {
        match step {
            Some(round_trip_ms) => hosts.set_round_trip(Duration::from_millis(round_trip_ms))?,
            None => kill(),
        }
        // The first period is the store's time to adapt, so it doesn't count.
        let start = Instant::now() + period;
        let clients = (0..CLIENTS).map(|number| client(number, start, period, request.clone()));
        let results = JoinSet::from_iter(clients).join_all().await;
        let (served, latencies): (Vec<_>, Vec<_>) = results.into_iter().unzip();
        let rate = f64::from(served.iter().sum::<u32>()) / period.as_secs_f64();
        curve.push([rate, quantiles_ms(&latencies.concat(), [0.99])[0]]);
    }
    hosts.set_round_trip(Duration::ZERO)?;
    Ok(curve)
}

/// Returns how many requests succeeded within the period, and the latencies in microseconds of all
/// that were pending during it, including their retries.
async fn client<F: Future<Output = bool>>(
    number: usize,
    start: Instant,
    period: Duration,
    request: impl Fn(usize, usize) -> F + Send,
) -> (u32, Vec<u32>) {
    let mut served = 0;
    let mut latencies = Vec::new();
    let mut attempts = 0;
    let mut now = Instant::now();
    while now < start + period {
        let sent = now;
        let mut is_served = false;
        while !is_served && now < sent + REQUEST_TIMEOUT {
            attempts += 1;
            let attempt = timeout(sent + REQUEST_TIMEOUT - now, request(number, attempts));
            is_served = attempt.await == Ok(true);
            if !is_served {
                sleep(RETRY_DELAY).await;
            }
            now = Instant::now();
        }
        if start <= now {
            served += u32::from(is_served && now < start + period);
            latencies.push((now - sent).as_micros() as u32);
        }
    }
    (served, latencies)
}

/// Lists our curve, and etcd's if it was measured. `node` says which node was slow.
pub fn section(node: &str, ours: &Curve, etcd: Option<&Curve>) -> Section {
    let mut section = Section::new(format!("{TITLE}: {node}"), etcd.map_or("", |_| "etcd"));
    for (index, step) in STEPS.into_iter().enumerate() {
        let step = step.map_or("dead".to_owned(), |ms| format!("{} s", ms as f64 / 1e3));
        for (field, (name, unit)) in [("rate", "per second"), ("p99", "ms")].iter().enumerate() {
            let figure = Figure::new(format!("{step}: {name}"), unit, ours[index][field]);
            section.add(figure.against(etcd.map(|etcd| etcd[index][field])));
        }
    }
    section
}
