//! Random requests of clients, and the results of workers.

use std::time::Duration;

use overlay_protocol::{
    Operation, Part, Range, SubtreeHash, Task, Team, Teams, Topology, WordCount, WorkResult,
};
use protocol::{NodeId, RequestId, Trace};
use rand::Rng;
use rand::rngs::StdRng;

use crate::ms;

#[derive(Clone, Debug)]
pub(crate) struct ClientRequest {
    pub(crate) at: Duration,
    pub(crate) process: NodeId,
    pub(crate) request_id: RequestId,
    pub(crate) task: Task,
    pub(crate) hops: Vec<NodeId>,
    /// When the client cancels the request, if it does.
    pub(crate) cancels_at: Option<Duration>,
}

/// Returns random requests, most of them for the leader and some of them in bursts.
pub(crate) fn random_requests(
    count: u64,
    within: Duration,
    random: &mut StdRng,
) -> Vec<ClientRequest> {
    let topology = Topology::two_hosts();
    let text = text(random);
    let mut at = Duration::ZERO;
    let mut requests: Vec<ClientRequest> = (0..count)
        .map(|number| {
            if random.random_bool(0.4) {
                at = random.random_range(Duration::ZERO..=within);
            }
            random_request(number, at, &topology, &text, random)
        })
        .collect();
    requests.sort_by_key(|request| request.at);
    requests
}

fn random_request(
    number: u64,
    at: Duration,
    topology: &Topology,
    text: &[u8],
    random: &mut StdRng,
) -> ClientRequest {
    let process = NodeId(if random.random_bool(0.7) { 1 } else { random.random_range(1..=6) });
    let operation = match random.random_range(0..5) {
        0 | 1 => Operation::Process,
        2 => Operation::Digest,
        _ => Operation::WordCount,
    };
    let length = match random.random_range(0..8) {
        0 => 0,
        1 => random.random_range(1..20),
        2 if operation == Operation::Digest => random.random_range(0..100_000),
        _ => random.random_range(0..1_000),
    };
    let timeout = match random.random_range(0..8) {
        0 => random.random_range(Duration::ZERO..=ms(1)),
        1..=4 => ms(random.random_range(1..1_000)),
        _ => ms(random.random_range(1_000..3_000)),
    };
    let forged = |_: &u64| random.random_bool(0.02);
    let hops = (1..=6).filter(forged).map(NodeId).collect();
    let choices = teams(topology, process);
    let task = Task {
        operation,
        teams: choices[random.random_range(0..choices.len())],
        detour: random.random_bool(0.7),
        part: Part::whole(text[text.len() - length..].to_vec().into()),
        timeout,
        trace: Trace::default(),
    };
    let cancels_at = random.random_bool(0.1).then(|| at + ms(random.random_range(0..500)));
    ClientRequest { at, process, request_id: RequestId(number), task, hops, cancels_at }
}

/// Returns the teams that a client can request from a process.
fn teams(topology: &Topology, process: NodeId) -> Vec<Teams> {
    let served = Team::ALL.into_iter().filter(|&team| topology.serves(process, team));
    let default = topology.served_by_default(process);
    served.map(Teams::from).chain([default]).collect()
}

/// Returns 100,000 bytes. The last thousand are words, sometimes with a very long one.
fn text(random: &mut StdRng) -> Vec<u8> {
    let mut text = vec![b'~'; 99_000];
    let longest = if random.random_bool(0.1) { 800 } else { 12 };
    while text.len() < 100_000 {
        let length = random.random_range(0..longest).min(99_999 - text.len());
        text.resize(text.len() + length, b'a' + random.random_range(0..26));
        text.push(if random.random_bool(0.1) { b'\n' } else { b' ' });
    }
    text
}

/// Returns the result of a worker.
pub(crate) fn work(operation: Operation, part: &Part) -> WorkResult {
    match operation {
        Operation::WordCount => WorkResult::Count(count(&part.bytes)),
        Operation::Process | Operation::Digest => {
            let half = part.bytes.len() / 2;
            let (left, right) = part.bytes.split_at(half);
            let first = Range { offset: part.offset, length: left.len() as u64 };
            let second = Range { offset: part.offset + half as u64, length: right.len() as u64 };
            let halves = [(first, left), (second, right)].into_iter();
            let halves = halves.filter(|(range, _)| part.bytes.is_empty() || range.length != 0);
            let halves = halves.skip(usize::from(part.bytes.is_empty()));
            let subtree = |(range, bytes)| SubtreeHash { range, value: value(range, bytes) };
            WorkResult::Subtrees(halves.map(subtree).collect())
        }
    }
}

/// Counts like `wc`.
pub(crate) fn count(bytes: &[u8]) -> WordCount {
    let lines = bytes.iter().filter(|byte| **byte == b'\n').count() as u64;
    let words = bytes.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    WordCount { lines, words: words.count() as u64, bytes: bytes.len() as u64 }
}

/// Computes a cheap stand-in for a digest.
pub(crate) fn value(range: Range, bytes: &[u8]) -> [u8; 32] {
    let mut value = [0; 32];
    value[..8].copy_from_slice(&range.offset.to_le_bytes());
    value[8..16].copy_from_slice(&range.length.to_le_bytes());
    value[16] = bytes.iter().fold(0, |sum, byte| sum ^ byte);
    value
}
