//! The messages that `GET /events` and `GET /history` send to the page.
//!
//! Times are in milliseconds since 1970, according to the console's clock.

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::ensure;
use axum::body::Bytes;
use chassis::client::inject::{Direction, Injection};
use command::checks::Guarantee;
use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::supervisor::Process;
use crate::traces::Stats;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Health {
    Serving,
    #[default]
    NotServing,
    Unreachable,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct Node {
    /// `system/name`, which is unique.
    pub(crate) key: String,
    /// Such as `raft`.
    pub(crate) system: String,
    /// Such as `raft-node`.
    pub(crate) role: String,
    /// The name that its peers use, such as `1`.
    pub(crate) name: String,
    /// The name that people use, such as `raft-1`.
    pub(crate) service: String,
    /// The name of its entry in `CONSOLE_NODES`, which may stand for several nodes.
    #[serde(skip)]
    pub(crate) target: String,
    /// Known only under `ensemble up`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) process: Option<Process>,
    /// Whether it runs on another machine. Known only under `ensemble up`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_remote: bool,
    /// `host:port`.
    pub(crate) address: String,
    /// The page groups nodes by host.
    pub(crate) host: String,
    pub(crate) health: Health,
    /// What it waits for, and how to end the wait.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) waiting: String,
    /// When the health last changed.
    pub(crate) since: u64,
    pub(crate) started: Option<u64>,
    pub(crate) is_textbook: bool,
    pub(crate) faults_on: bool,
    /// Whether it can be partitioned from individual peers, rather than only from all of them.
    pub(crate) has_peers: bool,
    pub(crate) faults: ActiveFaults,
    /// Messages per second to each peer.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) traffic: BTreeMap<String, u64>,
    /// JSON text, because a parsed tree takes ten times the memory.
    pub(crate) view: Option<Box<RawValue>>,
    /// The same view as the node sent it, for the checks. In `view`, large integers are quoted.
    #[serde(skip)]
    pub(crate) exact_view: Option<String>,
    /// When the view arrived.
    pub(crate) viewed: u64,
}

impl Node {
    /// Fails with the remedy unless the console may inject faults into this node.
    pub(crate) fn check_accepts_faults(&self) -> anyhow::Result<()> {
        let Self { service, host, .. } = self;
        ensure!(
            self.faults_on || !self.is_remote,
            "{service} runs on another machine; use the console on {host}"
        );
        ensure!(
            self.faults_on,
            "fault injection is off for {service}; start it with ENSEMBLE_FAULTS=on"
        );
        Ok(())
    }
}

/// The faults that are currently injected into a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(crate) struct ActiveFaults {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) paused_until: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) partitions: Vec<Partition>,
    /// The shortest and the longest delay of a message, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) delay: Option<(u32, u32)>,
    /// The probability that a message is dropped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) loss: Option<f64>,
    /// The bandwidth of its links, in kilobits per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) bandwidth: Option<u32>,
    /// The final delay of its links in each direction, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) slow: Option<u32>,
    /// Whether its disk is stalled.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) stalled: bool,
}

impl ActiveFaults {
    pub(crate) fn apply(&mut self, fault: &Injection, at: u64) {
        match fault {
            Injection::Pause { for_ms } => self.paused_until = Some(at + u64::from(*for_ms)),
            Injection::Kill | Injection::PowerLoss | Injection::Stop | Injection::Heal => {
                *self = Self::default()
            }
            Injection::Partition { peers, direction } => {
                let partition = Partition { peers: peers.clone(), direction: *direction };
                // A repeated partition is recorded once.
                if !self.partitions.contains(&partition) {
                    self.partitions.push(partition);
                }
            }
            Injection::Delay { min_ms, max_ms } => self.delay = Some((*min_ms, *max_ms)),
            Injection::Loss { probability } => self.loss = Some(*probability),
            Injection::Bandwidth { kilobits_per_second } => {
                self.bandwidth = Some(*kilobits_per_second)
            }
            Injection::Slow { delay_ms, .. } => self.slow = Some(*delay_ms),
            Injection::Stall { .. } => self.stalled = true,
        }
    }
}

/// Peers whose messages are blocked; all peers if the list is empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Partition {
    pub(crate) peers: Vec<String>,
    pub(crate) direction: Direction,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Event {
    pub(crate) at: u64,
    /// The key of a node, or the name of a system for the start of a command.
    pub(crate) node: String,
    pub(crate) text: String,
    /// Whether it was done to the node, such as a kill or a partition.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_cause: bool,
}

/// How a command has fallen short.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Problem {
    /// It has a partial result.
    Incomplete,
    Failed,
}

/// A command that a user ran through the console.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Action {
    pub(crate) started: u64,
    /// When it ended.
    pub(crate) at: u64,
    pub(crate) system: &'static str,
    pub(crate) text: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) problem: Option<Problem>,
    pub(crate) response: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) trace_id: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Snapshot<'a> {
    pub(crate) at: u64,
    pub(crate) nodes: Vec<&'a Node>,
    pub(crate) guarantees: Vec<Guarantee>,
    pub(crate) spans: Stats,
    /// The number of the newest line of each log.
    pub(crate) logs: BTreeMap<String, u64>,
    /// The start of the history.
    pub(crate) oldest: u64,
    /// Whether the page can start and stop processes.
    pub(crate) supervised: bool,
    /// Whether the console sends example requests.
    pub(crate) is_traffic_on: bool,
}

/// The changes since the previous frame.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Frame<'a> {
    pub(crate) at: u64,
    pub(crate) number: u64,
    /// The changed nodes, complete.
    pub(crate) nodes: Vec<&'a Node>,
    /// The keys of removed nodes.
    pub(crate) gone: Vec<String>,
    pub(crate) events: Vec<Event>,
    pub(crate) guarantees: Vec<Guarantee>,
    /// The ids of the guarantees that no longer apply.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) retired: Vec<&'static str>,
    pub(crate) actions: Vec<Action>,
    /// The number of the newest line of each log that has grown.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) logs: BTreeMap<String, u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) spans: Option<Stats>,
    /// The new position of the Traffic switch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) is_traffic_on: Option<bool>,
}

/// A server-sent event with its JSON, encoded once for all viewers.
#[derive(Clone, Debug)]
pub(crate) struct EncodedFrame {
    event: Bytes,
    json: Range<usize>,
}

impl EncodedFrame {
    /// Encodes the content on one line, as server-sent events require.
    pub(crate) fn new(kind: &str, number: u64, content: &impl Serialize) -> Self {
        let mut text = format!("event: {kind}\nid: {number}\ndata: ").into_bytes();
        let begin = text.len();
        let written = serde_json::to_writer(&mut text, content);
        written.expect("all keys are strings, and all numbers are finite");
        let json = begin..text.len();
        text.extend(b"\n\n");
        Self { event: text.into_boxed_slice().into(), json }
    }

    pub(crate) fn event(&self) -> Bytes {
        self.event.clone()
    }

    /// The JSON without the event around it. Nothing is copied.
    pub(crate) fn json_bytes(&self) -> Bytes {
        self.event.slice(self.json.clone())
    }

    #[cfg(test)]
    pub(crate) fn json(&self) -> &str {
        str::from_utf8(&self.event[self.json.clone()]).expect("it was written as text")
    }
}

pub(crate) type Nodes = BTreeMap<String, Node>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_partition_is_recorded_once() {
        let mut faults = ActiveFaults::default();
        let partition = |peer: &str| {
            let peers = vec![peer.to_owned()];
            let direction = Direction::Both;
            Injection::Partition { peers, direction }
        };
        for peer in ["2", "2", "3", "2"] {
            faults.apply(&partition(peer), 1_000);
        }
        let peers =
            faults.partitions.iter().flat_map(|partition| &partition.peers).collect::<Vec<_>>();
        assert_eq!(peers, ["2", "3"]);
        faults.apply(&Injection::Heal, 1_000);
        assert_eq!(faults, ActiveFaults::default());
    }
}
