//! The file transfer in the simulator: `ensemble simulate transfer`. The nodes are those of the
//! injected bugs, which drive the real protocol.

mod labels;
mod sentences;

use std::collections::{BTreeMap, BTreeSet};

use fault_test::{Mutation, Outcome, SharedObserver, Steppable};
use protocol::{NodeId, RequestId};
use serde::Serialize;
use stepper::{
    Algorithm, Engine, Label, Observation, Parameter, Sentence, Setup, Simulation, Step, Violation,
};
use transfer_protocol::Timer;

use crate::workload::bugs;
use crate::workload::checkers::{MISSING, hash};
use crate::workload::simulated::{
    Connection, Datagram, DiskRecord, Job, Node, NodeTimer, OneFile, Report, SERVER,
};

/// The largest file in kB, and the most transfers of a run, because all files are in memory.
const SIZE_LIMIT: u64 = 300;
const TRANSFERS_LIMIT: usize = 50;

const WHOLE_FILES: &str = "Whole Files";
const STORED_FIRST: &str = "Stored Before Acknowledged";

/// The file transfer in the simulator.
pub(crate) static SIMULATION: Simulation = Simulation {
    system: "transfer",
    title: "File transfer",
    parameters: &[
        Parameter::new("nodes", "Nodes: one server and its clients", [2, 3, 5]),
        Parameter::new("size", "First upload of each client, kB; 0 for none", [0, 8, SIZE_LIMIT]),
        // The sender repeats datagrams that others overtake, which would look like a loss.
        Parameter::new("jitter", "Random extra time, % of the latency", [0, 0, 1_000]),
    ],
    latency_ms: 20,
    requests: &["put 8", "put 8 stop-and-wait", "get"],
    invariants: &[
        (WHOLE_FILES, "A stored or downloaded file has exactly the bytes of one upload."),
        (STORED_FIRST, "An upload succeeds only after the server has stored its file."),
    ],
    lessons: stepper::lessons!["window", "lost-datagram", "lost-ack", "ignored-hash"],
    workload: &crate::WORKLOAD,
    engine: Engine::of::<SimulatedTransfer>(),
};

/// What the page draws of a node.
#[derive(Clone, PartialEq, Serialize)]
struct State {
    /// The size of the stored file, in bytes.
    file: Option<usize>,
    transfers: Vec<TransferState>,
    /// The port of the last transfer of this client that has succeeded.
    succeeded: Option<String>,
}

/// One side of one transfer.
#[derive(Clone, PartialEq, Serialize)]
struct TransferState {
    #[serde(skip)]
    id: u64,
    peer: NodeId,
    /// It is text, because JavaScript rounds large numbers.
    port: String,
    is_client: bool,
    is_sender: bool,
    is_stop_and_wait: bool,
    is_stored: bool,
    size: u64,
    /// The bytes that a receiver has in order, or that a sender no longer has in flight.
    done: u64,
    in_flight: u64,
    /// The packets that a sender has declared lost.
    lost: u64,
    #[serde(skip)]
    writes: u64,
}

impl TransferState {
    fn new(id: u64, connection: &Connection) -> Self {
        let Connection { peer, is_upload, is_stop_and_wait, is_stored, writes, .. } = *connection;
        let view = connection.transfer.view();
        let is_client = connection.request_id.is_some();
        Self {
            id,
            peer,
            port: connection.port.to_string(),
            is_client,
            is_sender: is_client == is_upload,
            is_stop_and_wait,
            is_stored,
            size: connection.content.len() as u64,
            done: view.done,
            in_flight: view.in_flight,
            lost: view.lost,
            writes,
        }
    }
}

struct SimulatedTransfer {
    setup: Setup,
    /// How often each node has started.
    starts: BTreeMap<NodeId, u64>,
    /// The hash of each upload, and `None` for a download.
    requests: BTreeMap<RequestId, Option<String>>,
    /// The hashes of the files that the server has stored.
    stored: BTreeSet<String>,
}

impl SimulatedTransfer {
    /// Returns a content that no other upload has.
    fn new_content(&mut self, id: RequestId, kilobytes: u64) -> Vec<u8> {
        let line = format!("{}\n", id.0);
        let content: Vec<_> = line.bytes().cycle().take(1_000 * kilobytes as usize).collect();
        self.requests.insert(id, Some(hash(&content)));
        content
    }

    fn check_report(&mut self, node: NodeId, report: &Report) -> Result<(), Violation> {
        let is_uploaded = |hash: &str| self.requests.values().flatten().any(|it| it == hash);
        let (invariant, reason) = match report {
            Report::Stored(hash) if is_uploaded(hash) => {
                self.stored.insert(hash.clone());
                return Ok(());
            }
            Report::Stored(_) => {
                (WHOLE_FILES, format!("{node} has stored a file that no client has sent"))
            }
            Report::Outcome(id, Outcome::Succeeded(result)) => {
                match (&self.requests[id], result.as_str().unwrap_or_default()) {
                    (Some(hash), _) if !self.stored.contains(hash) => (
                        STORED_FIRST,
                        format!("{node} reports success, but {SERVER} has not stored its file"),
                    ),
                    (None, hash) if hash != MISSING && !is_uploaded(hash) => {
                        (WHOLE_FILES, format!("{node} has received a file that no client has sent"))
                    }
                    _ => return Ok(()),
                }
            }
            Report::Outcome(..) | Report::Resumed(_) => return Ok(()),
        };
        Err(Violation { invariant, reason, related: Vec::new() })
    }
}

impl Algorithm for SimulatedTransfer {
    type Protocol = Node;
    type State = State;

    fn new(setup: &Setup) -> Result<Self, String> {
        let (starts, requests, stored) = Default::default();
        Ok(Self { setup: setup.clone(), starts, requests, stored })
    }

    fn nodes(&self) -> Vec<NodeId> {
        (1..=self.setup.number("nodes")).map(NodeId).collect()
    }

    fn create(&mut self, me: NodeId, records: Vec<DiskRecord>, _: u64) -> Node {
        let starts = self.starts.entry(me).or_default();
        let is_first = *starts == 0;
        let size = self.setup.number("size");
        // The ids are short, and no two incarnations have the same.
        let mut node = Node::new(records, *starts * 1_000_000_000 + me.0 * 100);
        *starts += 1;
        if is_first && me != SERVER && 0 < size {
            // The requests of a script count up from 1.
            let id = RequestId(u64::MAX - me.0);
            let job = if me.0.is_multiple_of(2) { Job::Put } else { Job::PutByStopAndWait };
            node.first_request = Some((id, job(self.new_content(id, size))));
        }
        node
    }

    fn mutation(bug: &str) -> Mutation<Node> {
        bugs::mutation(bug)
    }

    fn test(bug: &str, seed: u64, observer: SharedObserver<Node>) -> Box<dyn Steppable<Node>> {
        fault_test::prepare::<OneFile>(seed, bugs::mutation(bug), observer)
    }

    fn request(&mut self, id: RequestId, words: &[&str]) -> Result<(RequestId, Job), String> {
        if TRANSFERS_LIMIT <= self.requests.len() {
            return Err(format!("a run has at most {TRANSFERS_LIMIT} transfers; begin a new one"));
        }
        let size = |word: &str| {
            let size = word.parse().ok().filter(|size| (1..=SIZE_LIMIT).contains(size));
            size.ok_or(format!("the size must be 1 to {SIZE_LIMIT} kB, as in put 8"))
        };
        let job = match *words {
            ["put", kilobytes] => Job::Put(self.new_content(id, size(kilobytes)?)),
            ["put", kilobytes, "stop-and-wait"] => {
                Job::PutByStopAndWait(self.new_content(id, size(kilobytes)?))
            }
            ["get"] => {
                self.requests.insert(id, None);
                Job::Get
            }
            _ => return Err("write put KILOBYTES, put KILOBYTES stop-and-wait, or get".to_owned()),
        };
        Ok((id, job))
    }

    fn state(node: &Node) -> State {
        let transfers = node.connections.iter().map(|(id, it)| TransferState::new(*id, it));
        State {
            file: node.file.as_ref().map(Vec::len),
            transfers: transfers.collect(),
            succeeded: node.succeeded.map(|port| port.to_string()),
        }
    }

    fn describe_request((_, job): &(RequestId, Job)) -> String {
        match job {
            Job::Put(content) => format!("upload {} bytes with the window", content.len()),
            Job::PutByStopAndWait(content) => {
                format!("upload {} bytes by stop-and-wait", content.len())
            }
            Job::Get => "download the file".to_owned(),
        }
    }

    fn label(datagram: &Datagram) -> Label {
        labels::label(datagram)
    }

    fn is_drawn(timer: NodeTimer) -> bool {
        matches!(timer, NodeTimer::Transfer(_, Timer::Retransmit) | NodeTimer::Store(_))
    }

    fn explain(&mut self, step: &Step<'_, Self>) -> Sentence {
        sentences::explain(step)
    }

    fn check(&mut self, observation: &Observation<'_, Self>) -> Result<(), Violation> {
        let Observation { node, notifications, .. } = *observation;
        notifications.iter().try_for_each(|report| self.check_report(node, report))
    }
}

#[cfg(test)]
mod tests;
