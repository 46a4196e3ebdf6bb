//! Measures lookups in rings of growing size, first with real processes and then in the simulator.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::ensure;
use chord_protocol::{Action, Config, Id, Mode, Operation, Peer};
use chord_store::{Chord, Notification, Request};
use proto::ensemble::chord::v1 as pb;
use proto::ensemble::chord::v1::node_service_client::NodeServiceClient;
use protocol::{NodeId, RequestId};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use simulator::Simulator;
use testing::bench::figures::{Figure, Section};
use testing::bench::load::{Tally, closed_loop};
use testing::bench::scale::Scale;

use super::cluster::Ring;

/// The lookups in each simulated ring.
const LOOKUPS: u64 = 2_000;
const SECOND: Duration = Duration::from_secs(1);

/// Runs clients that look up a new key each time, rotating through these nodes.
pub(super) async fn find(
    nodes: &[String],
    clients: usize,
    duration: Duration,
) -> anyhow::Result<Tally> {
    let mut connections = Vec::new();
    for address in nodes {
        connections.push(NodeServiceClient::connect(format!("http://{address}")).await?);
    }
    let find = move |client: usize, turn: usize| {
        let mut node = connections[(client + turn) % connections.len()].clone();
        let request = pb::FindRequest { key: format!("{client}-{turn}").into(), ..<_>::default() };
        async move { node.find(request).await }
    };
    closed_loop(clients, duration, find).await
}

pub(super) async fn measure(quick: bool) -> anyhow::Result<Vec<Section>> {
    // The hops of section V-C of the paper, and the response.
    let mut scale = Scale::new("finds", "nodes", "½ log₂ n + 1", quick);
    for size in [6, 16, 32, 64].into_iter().take(if quick { 2 } else { 4 }) {
        let ring = Ring::start(size).await?;
        let addresses = ring.nodes.running_addresses();
        let load = async |clients, duration| find(&addresses, clients, duration).await;
        scale.measure(size, &ring.nodes, load).await?;
        scale.count_messages(&addresses, (size as f64).log2() / 2.0 + 1.0, load).await?;
    }
    // The paper stops at 16,384 nodes. A ring of 100,000 would need more than 14 GiB of memory.
    let sizes = &[100, 1_000, 10_000][..if quick { 2 } else { 3 }];
    Ok([scale.into_sections(), simulate(sizes).await?].concat())
}

/// Lets a ring grow by joins, and measures it at each size.
async fn simulate(sizes: &[usize]) -> anyhow::Result<Vec<Section>> {
    let mut random = StdRng::seed_from_u64(0);
    let ids: Vec<u64> = (0..sizes[sizes.len() - 1]).map(|_| random.random()).collect();
    let peer = |id: u64| Peer { id: Id(id), address: id.to_string().into() };
    // Each node joins through one of an earlier wave.
    let contacts: BTreeMap<_, _> =
        (1..ids.len()).map(|index| (ids[index], ids[index / 2])).collect();
    let mut ring = Simulator::new(0, [NodeId(ids[0])], move |me, _, seed| {
        let contacts = contacts.get(&me.0).copied().map(peer).into_iter().collect();
        Chord::new(Config::new(peer(me.0), 64), contacts, StdRng::seed_from_u64(seed))
    });
    let mut hops = Section::new("simulated finds", "½ log₂ n");
    let mut idle = Section::new("inputs of an idle simulated node", "");
    let mut started = 1;
    for &size in sizes {
        eprintln!("  simulated nodes: {size} …");
        while started < size {
            let wave = &ids[started..size.min(2 * started)];
            for id in wave {
                ring.start(NodeId(*id));
                // The simulator limits the number of steps at one instant.
                ring.run_until(ring.now() + Duration::from_micros(1), |_, _| ());
            }
            started += wave.len();
            let deadline = ring.now() + 60 * SECOND;
            while ring.nodes().filter(|(_, node)| node.ready().is_some()).count() < started {
                ensure!(ring.now() < deadline, "{started} simulated nodes do not form a ring");
                ring.run_until(ring.now() + SECOND / 10, |_, _| ());
                // Lets Ctrl-C take effect.
                tokio::task::yield_now().await;
            }
        }
        // The paper predicts the hops with complete tables. A node fills two fingers per second.
        for _ in 0..size.ilog2() {
            ring.run_until(ring.now() + SECOND / 2, |_, _| ());
            tokio::task::yield_now().await;
        }
        let mean = mean_hops(&mut ring, &ids[..size], &mut random)?;
        let predicted = (size as f64).log2() / 2.0;
        hops.add(Figure::at_size(size, "nodes", "hops", mean).against(predicted));
        let before = ring.counts().steps;
        ring.run_until(ring.now() + SECOND, |_, _| ());
        let inputs = (ring.counts().steps - before) as f64 / size as f64;
        idle.add(Figure::at_size(size, "nodes", "per second", inputs));
    }
    Ok(vec![hops, idle])
}

fn mean_hops(ring: &mut Simulator<Chord>, ids: &[u64], random: &mut StdRng) -> anyhow::Result<f64> {
    for _ in 0..LOOKUPS {
        let id = Id(random.random());
        let key = b"key".to_vec().into();
        let find = Operation { id, key, action: Action::Find };
        let request = Request::Execute(RequestId(random.random()), find, Mode::Recursive, SECOND);
        ring.request(NodeId(ids[random.random_range(0..ids.len())]), request);
    }
    let mut completed = 0;
    let mut hops = 0;
    ring.run_until(ring.now() + SECOND, |_, step| {
        for notification in step.notifications {
            if let Notification::Completed(_, Ok(result)) = notification {
                completed += 1;
                hops += result.path.len() - 1;
            }
        }
    });
    ensure!(completed == LOOKUPS, "only {completed} of {LOOKUPS} simulated finds succeeded");
    Ok(hops as f64 / LOOKUPS as f64)
}
