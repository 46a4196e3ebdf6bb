//! Measures how a system grows: the same figures for clusters of several sizes.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use proto::ensemble::observe::v1::WatchRequest;
use proto::ensemble::observe::v1::observe_service_client::ObserveServiceClient;
use proto::ensemble::observe::v1::watch_response::Payload;
use tokio::task::JoinSet;

use super::figures::{Figure, Section};
use super::load::Tally;
use super::process::{Process, START_DEADLINE};
use super::usage;

/// The clients that the rate and the latency are measured with.
const CLIENTS: usize = 16;

/// The figures of the sizes that were measured so far.
#[derive(Debug)]
pub struct Scale {
    /// What grows, such as `nodes`.
    dimension: &'static str,
    /// The size that was measured last.
    size: usize,
    round: Duration,
    rate: Section,
    latency: Section,
    cpu: Section,
    memory: Section,
    messages: Section,
}

impl Scale {
    /// `prediction` is the paper's formula for the messages of one operation.
    pub fn new(
        operation: &str,
        dimension: &'static str,
        prediction: &'static str,
        quick: bool,
    ) -> Self {
        Self {
            dimension,
            size: 0,
            round: Duration::from_millis(if quick { 300 } else { 2000 }),
            rate: Section::new(format!("{operation} by {CLIENTS} clients"), ""),
            latency: Section::new(format!("p99 of {operation}"), ""),
            cpu: Section::new("CPU time of an idle process", ""),
            memory: Section::new("memory of the largest process", ""),
            messages: Section::new("messages per operation", prediction),
        }
    }

    fn figure(&self, unit: &'static str, value: f64) -> Figure {
        Figure::at_size(self.size, self.dimension, unit, value)
    }

    /// Measures a cluster, first idle and then under a load of so many clients for so long.
    pub async fn measure(
        &mut self,
        size: usize,
        processes: &[Process],
        load: impl AsyncFn(usize, Duration) -> anyhow::Result<Tally>,
    ) -> anyhow::Result<()> {
        eprintln!("  {}: {size} …", self.dimension);
        self.size = size;
        // The start of a cluster causes background work.
        tokio::time::sleep(self.round).await;
        let cpu = usage::cpu_percent(processes, self.round).await? / processes.len() as f64;
        self.cpu.add(self.figure("% of a core", cpu));
        self.memory.add(self.figure("MiB", usage::largest_memory(processes)?.resident));
        load(CLIENTS, self.round).await?;
        let tally = load(CLIENTS, self.round).await?;
        self.rate.add(self.figure("per second", tally.rate()));
        self.latency.add(self.figure("ms", tally.latency_ms([0.99])[0]));
        if let Some(problems) = tally.problems() {
            self.rate.note(format!("{size} {}: {problems}", self.dimension));
        }
        Ok(())
    }

    /// Counts the messages for one operation in the cluster that was measured last, without those
    /// that idle nodes send too. It uses one client, because concurrent operations share messages.
    pub async fn count_messages(
        &mut self,
        nodes: &[SocketAddr],
        predicted: f64,
        load: impl AsyncFn(usize, Duration) -> anyhow::Result<Tally>,
    ) -> anyhow::Result<()> {
        let count = async || anyhow::Ok((messages_sent(nodes).await? as f64, Instant::now()));
        let before = count().await?;
        let operations = load(1, self.round / 2).await?.completed as f64;
        let after = count().await?;
        tokio::time::sleep(self.round / 2).await;
        let idle = count().await?;
        let background =
            (idle.0 - after.0) * (after.1 - before.1).div_duration_f64(idle.1 - after.1);
        let messages = (after.0 - before.0 - background) / operations;
        self.messages.add(self.figure("messages", messages).against(predicted));
        Ok(())
    }

    /// Explains a difference between the messages and their prediction.
    pub fn note_on_messages(&mut self, note: &str) {
        self.messages.note(note.to_owned());
    }

    /// A section for each kind of figure.
    pub fn into_sections(self) -> Vec<Section> {
        let all = [self.rate, self.latency, self.messages, self.cpu, self.memory];
        all.into_iter().filter(|section| !section.is_empty()).collect()
    }
}

/// The messages that these nodes have sent to their peers since their start.
async fn messages_sent(nodes: &[SocketAddr]) -> anyhow::Result<u64> {
    let of_node = async |address: SocketAddr| {
        let mut client = ObserveServiceClient::connect(format!("http://{address}")).await?;
        let request = WatchRequest { traffic: true, ..WatchRequest::default() };
        let mut responses = client.watch(request).await?.into_inner();
        while let Some(response) = responses.message().await? {
            if let Some(Payload::Traffic(traffic)) = response.payload {
                return Ok(traffic.sent.values().sum::<u64>());
            }
        }
        bail!("{address} has stopped")
    };
    let counts: JoinSet<_> = nodes.iter().copied().map(of_node).collect();
    let counts = tokio::time::timeout(START_DEADLINE, counts.join_all()).await;
    counts.context("a node does not report its traffic")?.into_iter().sum()
}
