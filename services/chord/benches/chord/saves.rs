//! Measures the rate, latency and cost of saving new keys. Rounds alternate between Chord and an
//! etcd cluster that keeps as many copies. Both acknowledge a write once r copies are synced.

use std::path::Path;

use testing::bench::figures::Section;
use testing::bench::rounds::Rounds;

use super::Schedule;
use super::clients::{Clients, Operation, keys};
use super::cluster::{NODES, REPLICAS, Ring, start_etcd};
use super::finds::CLIENTS;

const LIMIT: &str = "limited by the disk and the network's round trips";

pub(super) async fn measure(etcd: &Path, schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let ring = Ring::start(NODES).await?;
    let etcd = start_etcd(etcd.to_owned()).await?;
    let clients = Clients::connect(&ring.nodes, keys(1)).await?;
    let etcd_clients = Clients::connect(&etcd, keys(1)).await?;
    let mut sections = Vec::new();
    for count in CLIENTS {
        clients.run(Operation::Save, count, schedule.warm_up, count).await?;
        etcd_clients.run(Operation::Put, count, schedule.warm_up, count).await?;
        let mut rounds = Rounds::new(&ring.nodes);
        let mut baseline = Rounds::new(&etcd);
        for _ in 0..schedule.rounds {
            clients.round(&mut rounds, Operation::Save, count, schedule.round).await?;
            etcd_clients.round(&mut baseline, Operation::Put, count, schedule.round).await?;
        }
        let title =
            format!("save 64 bytes through a random node, r = {REPLICAS}, clients: {count}");
        let mut section = Section::new(title, "etcd");
        section.add_all(rounds.compare(&baseline, "saves"));
        section.note(format!("ours: {}", rounds.note(LIMIT)));
        section.note(format!("etcd: {}", baseline.note(LIMIT)));
        sections.push(section);
    }
    Ok(sections)
}
