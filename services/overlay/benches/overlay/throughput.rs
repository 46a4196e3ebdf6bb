//! Measures the rate, latency and cost of requests that pass through A to all six processes. Rounds
//! alternate between the overlay and the relay.

use testing::bench::figures::{Figure, Section};
use testing::bench::usage::largest_memory;
use testing::cluster::Cluster;

use super::Schedule;
use super::clients::Clients;
use super::cluster::{overlay_node, relay_node, start};

/// The numbers of clients, with a section for each.
const IN_FLIGHT: [usize; 4] = [1, 16, 64, 100];

pub(super) async fn measure(schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let overlay = start(overlay_node).await?;
    let baseline = start(relay_node).await?;
    let mut sections = Vec::new();
    let mut ours_mib = Vec::new();
    let mut baseline_mib = Vec::new();
    for in_flight in IN_FLIGHT {
        let title = "through A to all six and back";
        sections.push(compare(title, [&overlay, &baseline], in_flight, schedule).await?);
        ours_mib.push(largest_memory(&overlay)?.resident);
        baseline_mib.push(largest_memory(&baseline)?.resident);
    }
    let mut memory = Section::new("memory after each of those loads", "the relay");
    memory.add(Figure::of_rounds("largest process: resident", "MiB", &ours_mib, &baseline_mib));
    sections.push(memory);
    Ok(sections)
}

pub(super) async fn compare(
    title: &str,
    [overlay, baseline]: [&Cluster<char>; 2],
    in_flight: usize,
    schedule: Schedule,
) -> anyhow::Result<Section> {
    let mut sides = [
        Clients::start("ours", overlay, in_flight, schedule).await?,
        Clients::start("the relay", baseline, in_flight, schedule).await?,
    ];
    for _ in 0..schedule.rounds {
        for side in &mut sides {
            side.round(schedule).await?;
        }
    }
    let title = format!("{title}, {in_flight} in flight, 64 bytes");
    let mut section = Section::new(title, "a bare tonic relay of unary calls");
    let [overlay, baseline] = &sides;
    section.add_all(overlay.rounds.compare(&baseline.rounds, "requests"));
    sides.iter().for_each(|side| section.note(side.note()));
    Ok(section)
}
