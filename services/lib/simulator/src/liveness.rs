//! Checks progress under faults that never heal.
//!
//! Random faults come and go, so a cluster that is stuck because of one is soon freed by the next.
//! Here the faults of a majority end, the other nodes keep theirs for good, and the majority must
//! serve its clients. The idea is from TigerBeetle's [Simulation Testing For
//! Liveness](https://tigerbeetle.com/blog/2023-07-06-simulation-testing-for-liveness/), 2023.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::anyhow;
use protocol::NodeId;
use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

use crate::invariant::Invariant;
use crate::run::{Run, Stop};
use crate::{Model, require};

/// How long the healthy nodes have to leave the others behind.
const SETTLING_TIME: Duration = Duration::from_secs(30);
/// How long requests are then timed. It is long enough for a faulty node to return, if it flaps.
const MEASURING_TIME: Duration = Duration::from_secs(15);
/// A client tries again after this long.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// A client gives up after this long.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const TIME_BETWEEN_ATTEMPTS: Duration = Duration::from_millis(200);
/// How long another client's request has been under way when a timed request is sent.
const HEAD_START: Duration = Duration::from_millis(10);
/// How much more one slow node may cost a request than a dead one.
const SLOW_NODE_ALLOWANCE: Duration = Duration::from_millis(500);
/// The random faults of the whole network, which would also hit the healthy nodes.
const HEALTHY_NETWORK: [&str; 4] = ["loss=0", "spikes=0", "stalls=0", "false_hints=0"];

/// Executes the command `progress`, which checks [`Invariant::PROGRESS`].
pub(crate) fn check<M: Model>(run: &mut Run<M>, healthy: &BTreeSet<NodeId>) -> Result<(), Stop> {
    let mut faulty = run.cluster().members();
    faulty.retain(|node| !healthy.contains(node));
    if healthy.len() <= faulty.len() {
        return Err(anyhow!("name a majority of the nodes").into());
    }
    run.end_faults(healthy, &HEALTHY_NETWORK)?;
    healthy.iter().for_each(|node| run.start_node(*node));
    run.run_for(Duration::ZERO)?;
    let (with_slow, node) = slowest_request(run, healthy)?;
    if let [slow] = faulty[..]
        && SLOW_NODE_ALLOWANCE < with_slow
        && run.is_only_slow(slow)
    {
        run.kill(slow);
        let (with_dead, _) = slowest_request(run, healthy)?;
        require!(
            with_slow <= with_dead + SLOW_NODE_ALLOWANCE,
            Invariant::PROGRESS,
            "a request to {} takes {} ms while {} is slow, but at most {} ms once it is dead",
            M::name(node),
            with_slow.as_millis(),
            M::name(slow),
            with_dead.as_millis()
        );
    }
    Ok(())
}

/// Sends requests to the healthy nodes in turn. Returns the longest time that one has taken after
/// the settling time, and its node.
///
/// Each timed request closely follows one to another node. A lone client would never notice that a
/// system makes a request wait for the round trips of the one before it.
fn slowest_request<M: Model>(
    run: &mut Run<M>,
    healthy: &BTreeSet<NodeId>,
) -> Result<(Duration, NodeId), Stop> {
    let settled = run.now() + SETTLING_TIME;
    let mut slowest = None;
    for &node in healthy.iter().cycle() {
        if settled + MEASURING_TIME <= run.now() {
            break;
        }
        if run.now() < settled {
            M::serve(run, node, settled.min(run.now() + ATTEMPT_TIMEOUT))?;
        } else {
            M::serve(run, next_node(healthy, node), run.now() + HEAD_START)?;
            let sent = run.now();
            retry_until_served(run, node, healthy)?;
            slowest = slowest.max(Some((run.now() - sent, node)));
        }
        run.run_for(M::TIME_BETWEEN_REQUESTS)?;
    }
    Ok(slowest.expect("a request is sent after the settling time"))
}

/// While some links are cut or lossy, a client that fails tries the next healthy node. The faulty
/// nodes may then form a working majority with some of the healthy ones, and no algorithm could
/// know which of the two majorities the test has chosen.
fn retry_until_served<M: Model>(
    run: &mut Run<M>,
    first: NodeId,
    healthy: &BTreeSet<NodeId>,
) -> Result<(), Stop> {
    let deadline = run.now() + REQUEST_TIMEOUT;
    let mut node = first;
    while !M::serve(run, node, deadline.min(run.now() + ATTEMPT_TIMEOUT))? {
        run.run_for(TIME_BETWEEN_ATTEMPTS)?;
        require!(
            run.now() < deadline,
            Invariant::PROGRESS,
            "{} is part of a healthy majority, but its client is not served within {} s",
            M::name(first),
            REQUEST_TIMEOUT.as_secs()
        );
        if run.cluster().loses_messages() {
            node = next_node(healthy, node);
        }
    }
    Ok(())
}

fn next_node(healthy: &BTreeSet<NodeId>, node: NodeId) -> NodeId {
    *healthy.iter().cycle().skip_while(|other| **other != node).nth(1).expect("it cycles")
}

/// Draws the commands that end a random test: lasting faults for a minority, and `progress`.
pub(crate) fn draw_commands(mut nodes: Vec<String>, random: &mut StdRng) -> Vec<String> {
    nodes.shuffle(random);
    let most = (nodes.len() as u64 - 1) / 2;
    let mut commands = Vec::new();
    let faulty = if 0 < most && random.random() {
        // One slow node has a stricter bound, so nothing else may be wrong.
        commands.push("heal".to_owned());
        for node in &nodes {
            commands.extend([format!("resume {node}"), format!("start {node}")]);
        }
        commands.push(draw_slowdown(&nodes[0], random));
        1
    } else {
        let faulty = random.random_range(most.min(1)..=most) as usize;
        for node in &nodes[..faulty] {
            // A node without a new fault keeps those that the nemesis has left it with.
            for _ in 0..random.random_range(0..=2_u32) {
                commands.extend([format!("resume {node}"), format!("start {node}")]);
                commands.extend(draw_fault(node, &nodes, random));
            }
        }
        faulty
    };
    nodes[faulty..].sort();
    commands.push(format!("progress {}", nodes[faulty..].join(" ")));
    commands
}

fn draw_fault(node: &str, nodes: &[String], random: &mut StdRng) -> Vec<String> {
    match random.random_range(0..5_u32) {
        0 => vec![draw_slowdown(node, random)],
        1 => vec![format!("lossy {node} {}", random.random_range(5..=90))],
        2 => vec![format!("crash-loop {node} {}ms", random.random_range(50..=5_000))],
        kind => {
            let share = if random.random() { 1.0 } else { 0.5 };
            let peers = nodes.iter().filter(|peer| *peer != node && random.random_bool(share));
            let cut = |peer| match kind {
                3 => format!("partition {node} to {peer}"),
                _ => format!("partition {peer} to {node}"),
            };
            peers.map(cut).collect()
        }
    }
}

/// Draws a stutter, a slow disk, a relapse, or a delay from 10 ms to 5 s. Each order of magnitude
/// of the delay is about equally likely.
fn draw_slowdown(node: &str, random: &mut StdRng) -> String {
    if random.random_ratio(1, 5) {
        let paused = random.random_range(1_000..=4_000);
        return format!("stutter {node} {paused}ms {}ms", random.random_range(100..=1_000));
    }
    match random.random_range(0..8_u32) {
        0 => return format!("slow-disk {node} {}ms", random.random_range(300..=2_000)),
        // The node is fast for just long enough to return, unless it must stay out for longer.
        // The first relapse is allowed, so it must be over within the settling time.
        1 => return format!("relapse {node} 7s {}s", random.random_range(12..=13)),
        _ => (),
    }
    let shortest = 10 << random.random_range(0..9_u32);
    let delay: u64 = random.random_range(shortest..=5_000.min(2 * shortest));
    if random.random() {
        format!("slow {node} {delay}ms")
    } else {
        format!("slow {node} {delay}ms over {}s", random.random_range(1..=20))
    }
}
