//! The workload for `ensemble test chord`. Clients save, overwrite, remove and find the same keys
//! through all nodes. Every value is unique, so we can tell which write a read saw.

mod burst;
mod checkers;

use std::collections::BTreeSet;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use chord::client::{self, Error};
use fault_test::{
    Client, Failure, FaultKind, InKubernetes, MinimumSize, NemesisConfig, PendingOperation, Timing,
    Workload, parse_views,
};
use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::checks;

/// The clients move on to new keys after this time. The old keys then keep their last value, so
/// that the loss of a write stays visible.
const GENERATION_TIME: Duration = Duration::from_secs(4);
/// The number of keys of each kind in a generation.
const KEYS: u64 = 2;
/// How long a client uses one node. Without failover, both sides of a partition get requests.
const NODE_TIME: Duration = Duration::from_secs(1);
/// How long a final operation is retried.
const FINAL_TIMEOUT: Duration = Duration::from_secs(60);
/// How many final operations each node gets at once.
const FINAL_CLIENTS: usize = 4;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

const READ_LIMIT: &str =
    "No disk is rolled back, no majority is forgotten, and clock rates differ by under 10%";
const STABLE_LIMIT: &str = "A ring is stable after 30 stabilization rounds (15 s) without a change";

/// The fault test of the hash table.
pub(crate) static WORKLOAD: Workload = DEFAULT;

const DEFAULT: Workload = Workload {
    system: "chord",
    about: "Clients save, overwrite, remove and find the same keys through all nodes. At the end, \
            they ask every node for every key.",
    client: |client| Box::pin(use_keys(client, 0)),
    finish: Some(|client| Box::pin(use_every_node(client))),
    check: checkers::check,
    limits: &[
        ("chord/no-lost-keys", READ_LIMIT),
        ("chord/no-stale-values", READ_LIMIT),
        (
            "chord/later-write-wins",
            "No disk is rolled back and no majority is forgotten; timed-out writes may land \
             later",
        ),
        (
            "chord/removed-keys",
            "No disk is rolled back, no majority is forgotten, clock rates differ by under 10%, \
             and no message is delayed for 10 minutes",
        ),
        ("chord/first-save-wins", "No disk is rolled back, and no operator forgets a majority"),
        ("chord/written-values", "None"),
        (
            "chord/progress",
            "Each group needs r live nodes (all, if it has fewer), a majority of its disks, and \
             free space",
        ),
        (
            "test/failover",
            "Needs at least 5 nodes, fewer than r (3) of them faulty; the test allows 60 s",
        ),
        ("chord/one-ring", STABLE_LIMIT),
        ("chord/own-interval", "None"),
        ("chord/one-owner", STABLE_LIMIT),
        ("chord/member-count", STABLE_LIMIT),
    ],
    nemesis: NemesisConfig {
        role: "chord-node",
        kinds: &[
            FaultKind::Kill,
            FaultKind::KillAll,
            FaultKind::PowerLoss,
            FaultKind::Wipe,
            FaultKind::Damage,
            FaultKind::Twin,
            FaultKind::Restart,
            FaultKind::RestartAll,
            FaultKind::Stall,
            FaultKind::Pause,
            FaultKind::MajorityLoss,
            FaultKind::Partition,
            FaultKind::OneWayPartition,
            FaultKind::Bridge,
            FaultKind::Delay,
            FaultKind::Loss,
            FaultKind::Bandwidth,
        ],
        minimum_sizes: &[
            MinimumSize::LINKS,
            MinimumSize::BRIDGE,
            MinimumSize::TWIN,
            MinimumSize {
                nodes: 4,
                reason: "a write needs three copies on the other nodes",
                ..MinimumSize::SLOW
            },
            MinimumSize {
                nodes: 5,
                faults: &[FaultKind::Wipe],
                guarantees: &[],
                reason: "a majority must keep its disks while two nodes lose theirs",
            },
            MinimumSize {
                nodes: 5,
                faults: &[],
                guarantees: &["test/failover"],
                reason: "a write needs three copies while two nodes are down",
            },
        ],
        // A write is acknowledged with three copies.
        max_faulty: |nodes| nodes.saturating_sub(1).min(2),
        is_target: |_| false,
        is_recovered: |views| parse_views(views).map(checks::is_recovered),
        fails_over: true,
        burst: Some(&burst::BURST),
        is_timed: Some(|_| true),
        // A node is suspected after 2 s, and its lease ends at about the same time.
        timing: Timing {
            settings: &[],
            long_fault: Duration::from_secs(7),
            recovery_time: Duration::from_millis(500),
        },
        quick_timing: Timing {
            settings: &[("CHORD_STABILIZE_MS", "200"), ("CHORD_RPC_TIMEOUT_MS", "400")],
            long_fault: Duration::from_secs(3),
            recovery_time: Duration::from_millis(200),
        },
    },
    at_endpoints: None,
    in_kubernetes: InKubernetes::Supported { side_effects: "It leaves keys under a new prefix." },
};

const NO_FAULTS: &str = "No node crashes, pauses or is partitioned";

/// The same test for textbook nodes, which run without our additions.
pub(crate) static TEXTBOOK_WORKLOAD: Workload = Workload {
    // A crash loses only the keys of one node, which may have only one of the 32 ids.
    client: |client| Box::pin(use_keys(client, 32)),
    limits: &[
        ("chord/no-lost-keys", NO_FAULTS),
        ("chord/no-stale-values", NO_FAULTS),
        ("chord/later-write-wins", NO_FAULTS),
        ("chord/removed-keys", NO_FAULTS),
        ("chord/first-save-wins", NO_FAULTS),
        ("chord/written-values", NO_FAULTS),
        ("chord/progress", NO_FAULTS),
        ("chord/one-ring", NO_FAULTS),
        ("chord/own-interval", "None"),
        ("chord/one-owner", NO_FAULTS),
    ],
    // No node takes over the ids of a failed one.
    nemesis: NemesisConfig {
        fails_over: false,
        is_timed: None,
        kinds: FaultKind::IN_MEMORY,
        minimum_sizes: &[MinimumSize::LINKS, MinimumSize::BRIDGE, MinimumSize::SURVIVOR],
        ..DEFAULT.nemesis
    },
    ..DEFAULT
};

const REPLICATION: &str = "Replication keeps each key on a group of nodes, which elects the one \
    that serves it. See `ensemble simulate chord --lesson replication`.";
const SUCCESSOR_LIST: &str = "A successor list closes the ring around a failed node. See \
    `ensemble simulate chord --lesson successor-list`.";

/// The addition that repairs each check.
pub(crate) const REPAIRS: &[(&str, &str)] = &[
    ("chord/no-lost-keys", REPLICATION),
    ("chord/no-stale-values", REPLICATION),
    ("chord/later-write-wins", REPLICATION),
    ("chord/removed-keys", REPLICATION),
    ("chord/first-save-wins", REPLICATION),
    ("chord/written-values", REPLICATION),
    ("chord/own-interval", REPLICATION),
    ("chord/progress", SUCCESSOR_LIST),
    ("chord/one-ring", SUCCESSOR_LIST),
    ("chord/one-owner", SUCCESSOR_LIST),
    ("test/recovery", SUCCESSOR_LIST),
];

/// The input of an operation.
#[derive(Clone, Serialize, Deserialize)]
struct Input {
    key: String,
    node: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Response {
    Found(Option<String>),
    Removed(bool),
    Saved(bool),
}

/// Picks an operation and its key. Only the `r…` keys are ever removed, because a removal with an
/// unknown outcome would excuse any missing key. The `s…` keys are never overwritten either.
fn draw(random: &mut StdRng, generation: u64) -> (&'static str, String) {
    const CHOICES: [(&str, char); 12] = [
        ("save", 's'),
        ("find", 's'),
        ("overwrite", 'o'),
        ("overwrite", 'o'),
        ("find", 'o'),
        ("find", 'o'),
        ("find", 'o'),
        ("save", 'r'),
        ("overwrite", 'r'),
        ("remove", 'r'),
        ("find", 'r'),
        ("find", 'r'),
    ];
    let (name, kind) = *CHOICES.choose(random).expect("the list is not empty");
    let age = if name == "find" { random.random_range(0..6_u64).saturating_sub(2) } else { 0 };
    let number = generation.saturating_sub(age) * KEYS + random.random_range(0..KEYS);
    (name, format!("{kind}{number}"))
}

/// Creates a client for each node, paired with the node's service name.
fn connect(client: &Client) -> Result<Vec<(String, client::Client)>, Error> {
    let connect = |node: command::Node| {
        let address = slice::from_ref(&node.address);
        Ok((node.service, client::Client::new(&client.connector(), address, client.deadline())?))
    };
    client.nodes("chord-node").into_iter().map(connect).collect()
}

/// Runs a client, which first saves `spread` keys with consecutive last bytes and ids.
async fn use_keys(mut client: Client, spread: u8) -> Result<(), Failure> {
    let nodes = connect(&client)?;
    let mut node = client.number as usize % nodes.len().max(1);
    let mut since = Instant::now();
    let mut writes = 0;
    // Every other client reads each key back, so that even a slow run has finds to check.
    let names: &[_] = if client.number % 2 == 1 { &["save", "find"] } else { &["save"] };
    let mut first_operations = Vec::new();
    for suffix in (b'0'..b'0' + spread).map(char::from) {
        first_operations.extend(names.iter().map(|name| (*name, format!("s-{suffix}"))));
    }
    let mut first_operations = first_operations.into_iter();
    while client.next().await {
        if NODE_TIME <= since.elapsed() {
            node = client.random.random_range(0..nodes.len());
            since = Instant::now();
        }
        let generation = client.elapsed().as_secs() / GENERATION_TIME.as_secs();
        let (name, key) =
            first_operations.next().unwrap_or_else(|| draw(&mut client.random, generation));
        let (service, ring) = &nodes[node];
        let mut input = Input { key, node: service.clone(), value: None };
        if matches!(name, "save" | "overwrite") {
            writes += 1;
            input.value = Some(format!("{}.{writes}", client.number));
        }
        let operation = client.begin(name, &input);
        record(operation, execute(ring, client.run(), name, &input).await);
    }
    Ok(())
}

async fn execute(
    ring: &client::Client,
    run: &str,
    name: &str,
    input: &Input,
) -> Result<Response, Error> {
    let key = format!("{run}/{}", input.key);
    let key = key.as_bytes();
    let value = input.value.as_deref().unwrap_or_default().as_bytes();
    Ok(match name {
        "find" | "read" => {
            let found = ring.find(key, None).await?.outcome;
            Response::Found(found.map(|value| String::from_utf8_lossy(&value).into_owned()))
        }
        "remove" => Response::Removed(ring.remove(key, None).await?.outcome),
        _ => Response::Saved(ring.save(key, value, name != "save", None).await?.outcome),
    })
}

fn record(operation: PendingOperation, result: Result<Response, Error>) {
    match result {
        Ok(response) => operation.succeeded(response),
        Err(Error::Unknown(reason)) => operation.unknown(reason),
        Err(error) => operation.failed(error),
    }
}

/// Writes a new key and reads all keys through every node. Only errors are retried.
async fn use_every_node(client: Client) -> Result<(), Failure> {
    let history = client.history();
    let client = Arc::new(client);
    let keys = history.operations.iter().map(|operation| operation.parse_input::<Input>().key);
    let keys: BTreeSet<_> = keys.collect();
    let mut nodes = JoinSet::new();
    for (service, ring) in connect(&client)? {
        let input = |key: &str| Input { key: key.to_owned(), node: service.clone(), value: None };
        let write = ("write", Input { value: Some("last".to_owned()), ..input(&service) });
        let reads = keys.iter().map(|key| ("read", input(key)));
        let operations: Vec<_> = std::iter::once(write).chain(reads).collect();
        for part in operations.chunks(operations.len().div_ceil(FINAL_CLIENTS)) {
            nodes.spawn(execute_all(client.clone(), ring.clone(), part.to_vec()));
        }
    }
    nodes.join_all().await;
    Ok(())
}

async fn execute_all(
    client: Arc<Client>,
    ring: client::Client,
    operations: Vec<(&'static str, Input)>,
) {
    for (name, input) in operations {
        let operation = client.begin(name, &input);
        let deadline = Instant::now() + FINAL_TIMEOUT;
        let mut result = execute(&ring, client.run(), name, &input).await;
        while result.is_err() && Instant::now() < deadline {
            sleep(RETRY_INTERVAL).await;
            result = execute(&ring, client.run(), name, &input).await;
        }
        let has_failed = result.is_err();
        record(operation, result);
        if has_failed {
            return;
        }
    }
}
