//! The workload of `ensemble test multicast`: clients send texts, while a watch at each node
//! records what that node delivers. `checkers.rs` compares the sequences.

mod burst;
mod checkers;

use std::time::Duration;

use chassis::client::AnyNode;
use fault_test::{
    Client, Failure, FaultKind, InKubernetes, MinimumSize, NemesisConfig, Timing, Workload,
    parse_views,
};
use multicast::client::{self, Watch};
use multicast_protocol::{Phase, Status};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

/// How many earlier texts a watch starts with. This exceeds the lag of the watches that run during
/// the faults.
const LATEST: u32 = 5_000;
/// The time for all nodes to accept a text after the faults, and again to deliver everything.
const FINISH_TIMEOUT: Duration = Duration::from_secs(30);
/// The last text of the sequence.
const END: &str = "end";
/// The name in the history of the watch that may use any node.
const FAILOVER: &str = "the watch that fails over";
/// Watches wait when this many of their batches are not recorded yet.
const BATCHES_LIMIT: usize = 10_000;
/// An operation of the history has about this many texts at most.
const TEXTS_PER_READ: usize = 20;

/// The fault test of the ordered chat.
pub(crate) static WORKLOAD: Workload = DEFAULT;

/// The textbook version's test. Its only fault kills one node, which stops the others forever.
pub(crate) static TEXTBOOK_WORKLOAD: Workload = Workload {
    nemesis: NemesisConfig {
        kinds: &[FaultKind::Kill],
        max_faulty: |_| 1,
        is_timed: None,
        ..DEFAULT.nemesis
    },
    ..DEFAULT
};

const DEFAULT: Workload = Workload {
    system: "multicast",
    about: "Clients send texts through all nodes, and a watch at each node records what it \
            delivers. The sequences must be the same, and contain every acknowledged text.",
    client: |client| Box::pin(send(client)),
    finish: Some(|client| Box::pin(read_all(client))),
    check: checkers::check,
    limits: &[
        (
            "multicast/same-sequence",
            "Fewer than half of the nodes may crash at once, and never all initial members; a node \
             that misses more than 1 MiB reports a gap",
        ),
        (
            "multicast/uniform-agreement",
            "Fewer than half of the nodes may crash at once, and never all initial members; a node \
             that rejoins receives only the last 1 MiB",
        ),
        (
            "multicast/fifo-order",
            "A node detects retries from the last 1,000 authors, as long as the group keeps its \
             state",
        ),
        ("multicast/integrity", "None"),
        (
            "multicast/availability",
            "After a pause of at most 10 s on a local network; the majority must include an \
             initial member, and a restarted node counts only once it has rejoined",
        ),
        (
            "multicast/progress",
            "Within 30 s after the faults end; a node must reach a majority, or every node if half \
             of them have crashed",
        ),
        (
            "multicast/total-order",
            "Fewer than half of the nodes may crash at once, and never all initial members",
        ),
        (
            "multicast/majority",
            "In a group that has grown, the initial members can form a new group if they all \
             restart at once",
        ),
    ],
    nemesis: NemesisConfig {
        kinds: FaultKind::IN_MEMORY,
        minimum_sizes: &[
            MinimumSize::LINKS,
            MinimumSize::BRIDGE,
            MinimumSize::SLOW,
            MinimumSize {
                nodes: 3,
                faults: &[FaultKind::Kill, FaultKind::Restart],
                guarantees: &[],
                reason: "the messages survive only in the memory of a majority",
            },
            MinimumSize {
                nodes: 3,
                faults: &[],
                guarantees: &["multicast/availability"],
                reason: "the other nodes must form a majority",
            },
        ],
        // A majority keeps its state.
        max_faulty: |nodes| nodes.saturating_sub(1) / 2,
        is_recovered: |views| {
            let has_all = |view: &Status| view.members.len() == views.len();
            Ok(parse_views(views)?.iter().all(|view| has_all(view) && view.phase == Phase::Member))
        },
        burst: Some(&burst::BURST),
        is_timed: Some(|_| true),
        // Longer than the 10 s for which all sends may fail.
        timing: Timing::with_long_fault(Duration::from_secs(13)),
        // Longer than the 3 s after which a client gives up on a node.
        quick_timing: Timing::with_long_fault(Duration::from_millis(3_500)),
        ..NemesisConfig::of_processes("multicast-node")
    },
    at_endpoints: None,
    in_kubernetes: InKubernetes::Supported {
        side_effects: "It sends texts that every client receives, which can push yours out of the \
                       nodes' memory.",
    },
};

/// The input of an operation. The fields that don't apply to it are empty.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
struct Input<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    text: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    node: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    watch: &'a str,
}

fn connect(
    client: &Client,
    addresses: &[String],
    deadline: Duration,
) -> anyhow::Result<client::Client> {
    AnyNode::new(client.connector(), addresses, deadline).map(client::Client)
}

/// A client for each node by its name, and one that fails over.
fn connect_to_each(client: &Client) -> anyhow::Result<Vec<(String, client::Client)>> {
    let nodes = client.nodes("multicast-node").into_iter();
    let nodes = nodes.map(|node| (node.service, vec![node.address]));
    let all = nodes.chain([(FAILOVER.to_owned(), client.addresses("multicast-node"))]);
    all.map(|(name, addresses)| Ok((name, connect(client, &addresses, FINISH_TIMEOUT)?))).collect()
}

/// The texts of this run in a batch. The run is the name of their author.
struct Batch {
    texts: Vec<String>,
    /// The node reports that batches before this one are missing.
    is_incomplete: bool,
}

/// Sends the batches of a watch until the last text.
async fn forward(mut watch: Watch, run: String, batches: mpsc::Sender<Batch>) {
    loop {
        // After an error, the next call connects again.
        let Ok(batch) = watch.next().await else { continue };
        let posts = batch.posts.into_iter().filter(|post| post.name == run);
        let texts: Vec<_> = posts.flat_map(|post| post.texts).collect();
        let is_last = texts.iter().any(|text| text == END);
        if batches.send(Batch { texts, is_incomplete: batch.incomplete }).await.is_err() || is_last
        {
            return;
        }
    }
}

/// A watch at each node. They run until this is dropped.
struct Watches {
    /// Distinguishes, in the history, the watches that run during the faults from the final ones.
    name: &'static str,
    batches: Vec<(String, mpsc::Receiver<Batch>)>,
    running: JoinSet<()>,
}

impl Watches {
    fn start(client: &Client, name: &'static str) -> anyhow::Result<Self> {
        let mut watches = Self { name, batches: Vec::new(), running: JoinSet::new() };
        for (node, group) in connect_to_each(client)? {
            let (sender, batches) = mpsc::channel(BATCHES_LIMIT);
            watches.running.spawn(forward(group.watch(LATEST), client.run().to_owned(), sender));
            watches.batches.push((node, batches));
        }
        Ok(watches)
    }

    /// Records the batches that have arrived.
    fn record(&mut self, client: &Client) {
        for (node, batches) in &mut self.batches {
            let input = Input { node, watch: self.name, ..Input::default() };
            let mut texts = Vec::new();
            while let Ok(batch) = batches.try_recv() {
                if batch.is_incomplete {
                    record_texts(client, input, &mut texts);
                    client.begin("gap", input).succeeded(());
                }
                texts.extend(batch.texts);
                if texts.len() >= TEXTS_PER_READ {
                    record_texts(client, input, &mut texts);
                }
            }
            record_texts(client, input, &mut texts);
        }
    }
}

fn record_texts(client: &Client, input: Input, texts: &mut Vec<String>) {
    if !texts.is_empty() {
        client.begin("read", input).succeeded(std::mem::take(texts));
    }
}

async fn send(mut client: Client) -> Result<(), Failure> {
    let group = connect(&client, &client.addresses("multicast-node"), client.deadline())?;
    let mut watches = (client.number == 0).then(|| Watches::start(&client, "live")).transpose()?;
    let mut author = group.author(client.run());
    let mut serial = 0;
    while client.next().await {
        serial += 1;
        let text = format!("{}.{serial}", client.number);
        let operation = client.begin("send", Input { text: &text, ..Input::default() });
        match author.send(&[text]).await {
            Ok(()) => operation.succeeded("delivered"),
            Err(error) => operation.unknown(error),
        }
        if let Some(watches) = &mut watches {
            watches.record(&client);
        }
    }
    Ok(())
}

/// Sends a text through each node, and then reads the latest texts of each up to the last one.
async fn read_all(client: Client) -> Result<(), Failure> {
    let deadline = Instant::now() + FINISH_TIMEOUT;
    for (node, group) in connect_to_each(&client)? {
        let text = if node == FAILOVER { END.to_owned() } else { format!("last-{node}") };
        let operation =
            client.begin("send", Input { text: &text, node: &node, ..Input::default() });
        // A node that fails must leave time for the others.
        let time_left = deadline.saturating_duration_since(Instant::now()).max(client.deadline());
        let group = client::Client(group.0.with_deadline(time_left));
        match group.author(client.run()).send(&[text]).await {
            Ok(()) => operation.succeeded("delivered"),
            Err(error) => operation.unknown(error),
        }
    }
    let mut watches = Watches::start(&client, "final")?;
    let deadline = Instant::now() + FINISH_TIMEOUT;
    while let Ok(Some(_)) = timeout_at(deadline, watches.running.join_next()).await {}
    watches.record(&client);
    // The checkers also need to know about the nodes that delivered nothing.
    for (node, _) in &watches.batches {
        client.begin("close", Input { node, ..Input::default() }).succeeded(());
    }
    Ok(())
}
