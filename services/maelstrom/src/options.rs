//! The command-line options for a test. Their names and defaults match Maelstrom's.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, ValueEnum, value_parser};
pub use history::checkers::transactions::ConsistencyModel;

const LATENCY_LIMIT_MS: u64 = 60_000;
const NODES_LIMIT: i64 = 1_000;
const CLIENTS_LIMIT: usize = 10_000;
const NUMBERS_LIMIT: usize = 1_000_000;
/// The messages that a node may send by default, apart from flooding each request to its peers.
const MESSAGES_PER_SECOND: f64 = 1_000.0;
const MESSAGES_PER_REQUEST: usize = 10;
const REPLAY: &str = "Replaying a shrunk run (the test prints these options)";

// Not a doc comment, which clap would show as the help of the command.
#[expect(missing_docs)]
#[derive(Clone, Debug, Parser)]
#[command(about = None, args_override_self = true)]
pub struct Options {
    /// The workload, which determines what the clients request and what is checked
    #[arg(long, short, value_name = "NAME", default_value = "lin-kv")]
    pub workload: WorkloadName,
    /// The program to run as each node
    #[arg(long, value_name = "FILE")]
    pub bin: PathBuf,
    /// Arguments for the program. Put them after `--` if any of them starts with `-`
    pub arguments: Vec<OsString>,
    /// The number of nodes, which are called n0, n1 and so on [default: 5]
    #[arg(long, value_name = "NUMBER", value_parser = value_parser!(u16).range(1..=NODES_LIMIT))]
    pub node_count: Option<u16>,
    /// The node names. Ignored if --node-count is given
    #[arg(long, short, alias = "node", value_name = "NAMES", value_delimiter = ',',
        value_parser = node_name)]
    pub nodes: Vec<String>,
    /// How long the clients send requests
    #[arg(long, value_name = "SECONDS", default_value = "60", value_parser = seconds)]
    pub time_limit: Duration,
    /// The total number of requests per second, across all clients
    #[arg(long, value_name = "NUMBER", default_value = "5", value_parser = rate)]
    pub rate: f64,
    /// The number of clients. Add n for a number per node: 2n means two for each node
    #[arg(long, value_name = "NUMBER", default_value = "1n", value_parser = concurrency)]
    pub concurrency: Concurrency,
    /// The mean message delay. Messages to and from clients are never delayed
    #[arg(long, value_name = "MILLISECONDS", default_value_t = 0,
        value_parser = value_parser!(u64).range(..=LATENCY_LIMIT_MS))]
    pub latency: u64,
    /// The distribution of message delays
    #[arg(long, value_name = "NAME", default_value = "constant")]
    pub latency_dist: LatencyDistribution,
    /// The faults to inject
    #[arg(long, value_name = "FAULTS", value_delimiter = ',')]
    pub nemesis: Vec<NemesisName>,
    /// The minimum duration of a fault. Half of the faults last longer, up to twice as long
    /// [default: 10, or less if needed to fit every selected fault into the time limit; with
    /// --simulate, each seed chooses up to 10]
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub nemesis_interval: Option<Duration>,
    /// The fraction of requests that must succeed: a number from 0 to 1, or total for all of them
    #[arg(long, value_name = "FRACTION", value_parser = availability)]
    pub availability: Option<f64>,
    /// The topology that the broadcast workload suggests to the nodes
    #[arg(long, value_name = "NAME", default_value = "grid")]
    pub topology: Topology,
    /// The consistency models that transactions must satisfy
    #[arg(
        long,
        value_name = "MODELS",
        value_delimiter = ',',
        default_value = "strict-serializable"
    )]
    pub consistency_models: Vec<ConsistencyModel>,
    /// How many keys are in use at a time [default: depends on the workload]
    #[arg(long, value_name = "NUMBER", value_parser = value_parser!(u16).range(1..))]
    pub key_count: Option<u16>,
    /// The maximum number of reads and writes in a transaction
    #[arg(long, value_name = "NUMBER", default_value_t = 4,
        value_parser = value_parser!(u16).range(1..=1_000))]
    pub max_txn_length: u16,
    /// How many writes a key gets before it is retired, in the kafka and transaction workloads
    #[arg(long, value_name = "NUMBER", default_value_t = 16,
        value_parser = value_parser!(u32).range(1..))]
    pub max_writes_per_key: u32,
    /// How long the nodes may take to agree after the last fault is healed. They get three times
    /// as long to serve requests again
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = seconds)]
    pub convergence_timeout: Duration,
    /// Run the nodes step by step in virtual time, which is fast and repeatable. This works for
    /// Python, JavaScript, Go built as WebAssembly, and the nodes from `ensemble maelstrom new`
    #[arg(long)]
    pub simulate: bool,
    /// How many messages a simulated node may send per second, on average, before the test stops
    /// it as a message storm [default: 1000, and more with --rate]
    #[arg(long, value_name = "NUMBER", requires = "simulate")]
    pub message_limit: Option<u32>,
    /// The seed for all random choices. With --simulate, the same seed gives the same run
    #[arg(long, value_name = "NUMBER")]
    pub seed: Option<u64>,
    /// Print what the nodes write to standard error
    #[arg(long)]
    pub log_stderr: bool,
    /// Print each message when it is sent
    #[arg(long)]
    pub log_net_send: bool,
    /// Print each message when it is delivered
    #[arg(long)]
    pub log_net_recv: bool,
    /// Give a verdict even if the machine is overloaded. Ensemble's own tests use this, because
    /// their nodes need almost no processor time
    #[arg(long, hide = true)]
    pub ignore_overload: bool,
    #[command(flatten)]
    pub replay: Replay,
}

// The part of a seed's run to simulate, which by default is all of it. It is displayed as options.
#[derive(Clone, Debug, Default, PartialEq, Args)]
pub struct Replay {
    /// Inject only the faults of these numbered plans, such as 2,5-7 or none
    #[arg(long, value_name = "NUMBERS", value_parser = numbers, requires = "simulate",
        help_heading = REPLAY)]
    pub(crate) only_plans: Option<Numbers>,
    /// Leave the kills and pauses out of the plans
    #[arg(long, requires = "only_plans", help_heading = REPLAY)]
    pub(crate) only_network_faults: bool,
    /// Send only the requests with these numbers, apart from those that end the test
    #[arg(long, value_name = "NUMBERS", value_parser = numbers, requires = "simulate",
        help_heading = REPLAY)]
    pub(crate) only_requests: Option<Numbers>,
    /// End the faults and requests at this time [default: after the last plan]
    #[arg(long, value_name = "SECONDS", value_parser = seconds, requires = "simulate",
        help_heading = REPLAY)]
    pub(crate) stop_after: Option<Duration>,
    /// Keep the seed's plans, but vary all other random choices
    #[arg(long, value_name = "NUMBER", default_value_t = 0, requires = "simulate",
        help_heading = REPLAY)]
    pub(crate) timing: u64,
}

impl fmt::Display for Replay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let options = [
            self.only_plans.as_ref().map(|plans| format!("--only-plans {plans}")),
            self.only_network_faults.then(|| "--only-network-faults".to_owned()),
            self.only_requests.as_ref().map(|requests| format!("--only-requests {requests}")),
            self.stop_after.map(|at| format!("--stop-after {}", at.as_micros() as f64 / 1e6)),
            (self.timing != 0).then(|| format!("--timing {}", self.timing)),
        ];
        f.write_str(&Vec::from_iter(options.into_iter().flatten()).join(" "))
    }
}

/// A set of numbers, written as `2,5-7` or `none`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Numbers(pub(crate) BTreeSet<u64>);

impl Numbers {
    pub(crate) fn has(&self, number: u64) -> bool {
        self.0.contains(&number)
    }
}

impl fmt::Display for Numbers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("none");
        }
        let numbers = Vec::from_iter(self.0.iter().copied());
        let ranges = numbers.chunk_by(|left, right| left + 1 == *right).map(|range| match range {
            [first, .., last] => format!("{first}-{last}"),
            _ => range[0].to_string(),
        });
        f.write_str(&Vec::from_iter(ranges).join(","))
    }
}

/// The name of a workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum WorkloadName {
    /// A node returns what it receives
    Echo,
    /// The nodes generate globally unique ids
    UniqueIds,
    /// A value that one node receives reaches all nodes
    Broadcast,
    /// A replicated set that only grows
    GSet,
    /// A replicated counter that only grows
    GCounter,
    /// A replicated counter that can go up and down
    PnCounter,
    /// Logs with offsets, as in Kafka
    Kafka,
    /// Transactions that read and write registers
    TxnRwRegister,
    /// Transactions that read lists and append to them
    TxnListAppend,
    /// A linearizable key-value store
    LinKv,
}

/// A fault that the user can choose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum NemesisName {
    /// Every fault: network, pause and kill
    All,
    /// Everything that an asynchronous network can do: it partitions the nodes, and delays,
    /// reorders, duplicates and drops messages, differently for each seed
    Network,
    /// Splits the nodes into two groups, targeting the busiest node. Later faults add a bridge
    Partition,
    /// Blocks the messages between two groups in one direction
    OneWayPartition,
    /// Splits the nodes into two groups, with one node that can still reach both
    Bridge,
    /// Adds up to 200 ms to each message to or from some nodes, which reorders messages
    #[value(alias = "latency")]
    Delay,
    /// Drops 30% of the messages to or from some nodes
    Loss,
    /// Duplicates 30% of the messages to or from some nodes
    Duplication,
    /// Pauses a minority of the nodes (at least one). Later faults pause a majority
    Pause,
    /// Kills and restarts all nodes. Later faults kill only some of them
    Kill,
}

/// The distribution of the delay of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LatencyDistribution {
    /// Always the mean
    Constant,
    /// Between zero and twice the mean
    Uniform,
    /// Mostly short, sometimes very long
    Exponential,
}

/// The neighbors of each node in the broadcast workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Topology {
    /// A square grid, with up to four neighbors per node
    Grid,
    /// A line, with up to two neighbors per node
    Line,
    /// A tree with two children per node
    #[value(alias = "tree")]
    Tree2,
    /// A tree with three children per node
    Tree3,
    /// A tree with four children per node
    Tree4,
    /// Every node is a neighbor of every other node
    Total,
}

/// The number of clients.
#[derive(Clone, Copy, Debug)]
pub struct Concurrency {
    count: usize,
    is_per_node: bool,
}

impl Options {
    /// The names of the nodes.
    pub fn node_names(&self) -> Vec<String> {
        if self.node_count.is_none() && !self.nodes.is_empty() {
            let mut seen = BTreeSet::new();
            return self.nodes.iter().filter(|name| seen.insert(*name)).cloned().collect();
        }
        (0..self.node_count.unwrap_or(5)).map(|index| format!("n{index}")).collect()
    }

    /// The number of clients. Client `i` sends to node `i` modulo the number of nodes.
    pub fn client_count(&self) -> usize {
        let Concurrency { count, is_per_node } = self.concurrency;
        (count * if is_per_node { self.node_names().len() } else { 1 }).min(CLIENTS_LIMIT)
    }

    /// The chosen faults, with `all` replaced by its parts. `network` includes `partition`.
    pub(crate) fn faults(&self) -> BTreeSet<NemesisName> {
        let mut faults = BTreeSet::from_iter(self.nemesis.iter().copied());
        if faults.remove(&NemesisName::All) {
            faults.extend([NemesisName::Network, NemesisName::Pause, NemesisName::Kill]);
        }
        if faults.contains(&NemesisName::Network) {
            faults.remove(&NemesisName::Partition);
        }
        faults
    }

    /// How many messages each node may send per second of a simulation, on average.
    pub(crate) fn message_limit(&self) -> f64 {
        // A request may make every node send a message to every other one, and get a response.
        let per_request = 2 * self.node_names().len() + MESSAGES_PER_REQUEST;
        let default = MESSAGES_PER_SECOND + self.rate * per_request as f64;
        self.message_limit.map_or(default, f64::from)
    }

    /// Whether the logs or the messages are printed during the run.
    pub(crate) fn is_printing(&self) -> bool {
        self.log_stderr || self.log_net_send || self.log_net_recv
    }

    pub(crate) fn without_printing(&self) -> Self {
        Self { log_stderr: false, log_net_send: false, log_net_recv: false, ..self.clone() }
    }
}

fn numbers(text: &str) -> Result<Numbers, &'static str> {
    let expected = "expected none, or up to a million numbers such as 2,5-7";
    let mut numbers = BTreeSet::new();
    for range in text.split(',').filter(|_| text != "none") {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let first: u32 = first.parse().or(Err(expected))?;
        let last = last.parse().or(Err(expected))?;
        numbers.extend((first..=last).take(NUMBERS_LIMIT + 1).map(u64::from));
        if last < first || NUMBERS_LIMIT < numbers.len() {
            return Err(expected);
        }
    }
    Ok(Numbers(numbers))
}

fn node_name(text: &str) -> Result<String, &'static str> {
    let rest = text.strip_prefix('n').filter(|rest| (1..32).contains(&rest.len()));
    let is_valid = rest.is_some_and(|rest| rest.bytes().all(|byte| byte.is_ascii_alphanumeric()));
    is_valid.then(|| text.to_owned()).ok_or("expected n followed by letters or digits, like n1")
}

fn seconds(text: &str) -> Result<Duration, &'static str> {
    let seconds = text.parse().ok().filter(|seconds| (0.01..=86_400.0).contains(seconds));
    seconds.map(Duration::from_secs_f64).ok_or("expected between 0.01 and 86400 seconds")
}

fn rate(text: &str) -> Result<f64, &'static str> {
    let is_valid = |rate: &f64| *rate == 0.0 || (0.001..=1e6).contains(rate);
    text.parse().ok().filter(is_valid).ok_or("expected 0, or a rate from 0.001 to 1000000")
}

fn availability(text: &str) -> Result<f64, &'static str> {
    let fraction = if text == "total" { Some(1.0) } else { text.parse().ok() };
    fraction.filter(|fraction| (0.0..=1.0).contains(fraction)).ok_or("expected total or 0 to 1")
}

fn concurrency(text: &str) -> Result<Concurrency, &'static str> {
    let count = text.strip_suffix('n').unwrap_or(text).parse().ok();
    let count = count.filter(|count| (1..=CLIENTS_LIMIT).contains(count));
    let count = count.ok_or("expected 1 to 10000, or a number per node such as 2n")?;
    Ok(Concurrency { count, is_per_node: text.ends_with('n') })
}
