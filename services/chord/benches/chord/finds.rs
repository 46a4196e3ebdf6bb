//! Measures the rate, latency and cost of finds. Rounds alternate between Chord and the relay. Each
//! relay request follows the path of a find from the previous round, so both sides visit the same
//! nodes equally often.

use testing::bench::figures::Section;
use testing::bench::load::Tally;
use testing::bench::rounds::Rounds;

use super::Schedule;
use super::clients::{Clients, KEYS, Operation, Path, keys};
use super::cluster::{NODES, Ring, start_relay};

/// The numbers of clients, with a section for each.
pub(super) const CLIENTS: [usize; 3] = [1, 16, 64];
/// What limits the rate when no core is saturated.
const LIMIT: &str = "limited by the network's round trips";

pub(super) async fn measure(schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let ring = Ring::start(NODES).await?;
    let relay = start_relay().await?;
    let keys = keys(KEYS);
    let clients = Clients::connect(&ring.nodes, keys.clone()).await?;
    let mut relay_clients = Clients::connect(&relay, keys).await?;
    clients.fill().await?;
    let mut sections = Vec::new();
    for count in CLIENTS {
        relay_clients.follow(&clients.run(Operation::Find, count, schedule.warm_up, 0).await?);
        relay_clients.run(Operation::Relay, count, schedule.warm_up, 0).await?;
        let mut rounds = Rounds::new(&ring.nodes);
        let mut baseline = Rounds::new(&relay);
        for _ in 0..schedule.rounds {
            clients.round(&mut rounds, Operation::Find, count, schedule.round).await?;
            relay_clients.follow(rounds.last().expect("a round has just ended"));
            relay_clients.round(&mut baseline, Operation::Relay, count, schedule.round).await?;
        }
        sections.push(section(count, &rounds, &baseline));
    }
    Ok(sections)
}

fn section(clients: usize, native: &Rounds, baseline: &Rounds) -> Section {
    let title =
        format!("find a value of 64 bytes through a random node of six, clients: {clients}");
    let mut section = Section::new(title, "a bare tonic relay with the same paths");
    section.add_all(native.compare(baseline, "finds"));
    let [nodes, relays] = [native, baseline].map(|rounds| mean_nodes(&rounds.sum()));
    section.note(format!("a path has {nodes:.2} of our nodes, and {relays:.2} relays"));
    section.note(format!("ours: {}", native.note(LIMIT)));
    section.note(format!("the relay: {}", baseline.note(LIMIT)));
    section
}

/// The mean number of nodes on a path, including the first and the responsible one.
fn mean_nodes(tally: &Tally) -> f64 {
    tally.paths.iter().map(|path| Path(*path).len()).sum::<usize>() as f64
        / tally.paths.len() as f64
}
