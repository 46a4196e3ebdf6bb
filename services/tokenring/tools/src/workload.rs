//! The workload for `ensemble test tokenring`. Clients compete for the lock and record how long
//! they believe they hold it.

mod burst;
mod checkers;
mod wrapper;

use std::time::Duration;

use fault_test::{
    Client, Failure, FaultKind, InKubernetes, MinimumSize, NemesisConfig, Timing, Workload,
    parse_views,
};
use rand::Rng as _;
use serde::{Deserialize, Serialize};
use tokenring::client::{self, Guard, LockError, LockOptions};
use tokenring_protocol::View;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

const ROLE: &str = "tokenring-node";
const SHORT_HOLD_TIME: Duration = Duration::from_millis(20);
/// Longer than the ring allows, so that the node has to shorten it.
const LEASE: Duration = Duration::from_secs(60);
/// Long enough to get a turn on a busy machine, because a client that gives up loses its place.
const WAIT: Duration = Duration::from_secs(3);
const DEFAULT_TOKEN_TIMEOUT_MS: u64 = 4_500;
/// The share of the requests that do not wait for the lock.
const TRY_SHARE: f64 = 0.2;
/// The time between two locks of a client that never leaves its node.
const RESIDENT_PAUSE: Duration = Duration::from_millis(500);
const START_DEADLINE: Duration = Duration::from_secs(30);

/// The fault test of the distributed lock.
pub(crate) static WORKLOAD: Workload = Workload {
    system: "tokenring",
    about: "Clients take the lock and release it, usually at once but sometimes after a few \
            seconds. Half of them stay with their node even when it is cut off. One more client \
            runs `lock -- COMMAND`, and kills or pauses it.",
    client: |client| Box::pin(work(client)),
    finish: None,
    check: checkers::check,
    limits: &[
        (
            "tokenring/mutual-exclusion",
            "No holder's whole machine is paused, clock rates differ by at most 3%, a majority \
             keeps its disks, and no disk is rolled back",
        ),
        (
            "tokenring/command-ends",
            "Any fault that allows two holders breaks this too, as does killing the wrapper, shim \
             and watchdog together; macOS and Windows have more limits",
        ),
        (
            "tokenring/fencing-order",
            "A majority must keep its disks, and no disk is rolled back; a node that has not \
             joined yet counts as one without a disk",
        ),
        (
            "tokenring/minority",
            "After the token timeout of 4.5 s; in a ring that has grown, a majority of the initial \
             members must keep their disks",
        ),
        (
            "tokenring/progress",
            "After the token timeout, or twice that in a one-way partition; a node with an empty \
             disk counts as down; the test allows 5 s more",
        ),
        (
            "tokenring/no-starvation",
            "Holders must release the lock; a node that can't hear the holder rejects its \
             clients; the test allows 60 s",
        ),
        ("tokenring/unique", "A majority must keep its disks, and no disk is rolled back"),
        ("tokenring/monotonic", "A restarted node shows 0 until it hears of the token"),
    ],
    nemesis: NemesisConfig {
        role: ROLE,
        kinds: &[
            FaultKind::Kill,
            FaultKind::KillAll,
            FaultKind::PowerLoss,
            FaultKind::Wipe,
            FaultKind::Twin,
            FaultKind::Restart,
            FaultKind::RestartAll,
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
            MinimumSize::SLOW,
            MinimumSize {
                nodes: 2,
                faults: &[],
                guarantees: &["tokenring/minority", "tokenring/unique"],
                reason: "a single node has no peers",
            },
            MinimumSize {
                nodes: 3,
                faults: &[FaultKind::Wipe],
                guarantees: &[],
                reason: "a majority must keep its disks",
            },
            MinimumSize {
                nodes: 3,
                faults: &[],
                guarantees: &["tokenring/progress"],
                reason: "the other nodes must form a majority",
            },
        ],
        max_faulty: |nodes| nodes.saturating_sub(1) / 2,
        is_target: |view| View::deserialize(view).is_ok_and(|view| view.has_token),
        is_recovered: |views| {
            Ok(parse_views::<View>(views)?.iter().all(|view| view.is_ready && view.is_voter))
        },
        // A request for a held lock fails in a healthy ring too, so there is another checker.
        fails_over: false,
        is_timed: Some(|operation| operation.name == "lock" && operation.input["try"] == false),
        burst: Some(&burst::BURST),
        timing: Timing::with_long_fault(Duration::from_secs(11)),
        quick_timing: Timing {
            settings: &[("TOKENRING_HEARTBEAT_MS", "150"), ("TOKENRING_TOKEN_TIMEOUT_MS", "1500")],
            // A partition must outlast the token timeout and the margins of its checker.
            ..Timing::with_long_fault(Duration::from_secs(5))
        },
    },
    at_endpoints: None,
    in_kubernetes: InKubernetes::Supported {
        side_effects: "It takes the lock again and again, so your clients wait, and may lose a \
            lock that they hold.",
    },
};

/// The fault test of Le Lann's ring: the same faults, and the checkers that need no majority.
pub(crate) static TEXTBOOK_WORKLOAD: Workload = Workload {
    about: "One client starts the token. All clients wait for the lock and release it, usually at \
            once but sometimes after a few seconds.",
    client: |client| Box::pin(work_in_textbook(client)),
    check: |history| {
        let mut results = checkers::check(history);
        results.retain(|result| !["tokenring/minority", "tokenring/progress"].contains(&result.id));
        results
    },
    limits: &[
        ("tokenring/mutual-exclusion", "Only one node gets `start`"),
        ("tokenring/fencing-order", "The counter of the token begins at 1 with each `start`"),
        ("tokenring/no-starvation", "No node or client crashes, and no message is lost"),
    ],
    nemesis: NemesisConfig {
        // No view shows a lost token. Only the operations do, which stop succeeding.
        is_recovered: |_| Ok(true),
        is_timed: None,
        timing: Timing { settings: SHORT_LAP, ..WORKLOAD.nemesis.timing },
        quick_timing: Timing { settings: SHORT_LAP, ..WORKLOAD.nemesis.quick_timing },
        ..WORKLOAD.nemesis
    },
    in_kubernetes: InKubernetes::Supported {
        side_effects: "It takes the lock again and again, and its faults can destroy the token for \
                       good.",
    },
    ..WORKLOAD
};

/// A client waits for up to one lap of the token.
const SHORT_LAP: &[(&str, &str)] = &[("TOKENRING_HEARTBEAT_MS", "20")];

const REGENERATION: &str = "Regeneration replaces a lost token. See `ensemble simulate tokenring \
                            --lesson regeneration`.";
const MAJORITY: &str = "Only a majority can create a token and keep it valid. See `ensemble \
    simulate tokenring --lesson majority`.";
const FENCING: &str = "A fencing token begins with a round that a majority has stored, so the \
    numbers never start over. See `ensemble simulate tokenring --lesson fencing`.";

/// The addition that repairs each check that Le Lann's ring can fail.
pub(crate) const REPAIRS: &[(&str, &str)] = &[
    ("test/recovery", REGENERATION),
    ("tokenring/no-starvation", REGENERATION),
    ("tokenring/mutual-exclusion", MAJORITY),
    ("tokenring/fencing-order", FENCING),
    ("tokenring/unique", FENCING),
    ("tokenring/monotonic", FENCING),
];

/// The input of `lock`.
#[derive(Default, Serialize, Deserialize)]
struct Request {
    #[serde(rename = "try", skip_serializing_if = "Option::is_none")]
    is_try: Option<bool>,
    #[serde(flatten)]
    command: Option<wrapper::Command>,
    /// The service of the node, unless the client fails over.
    node: Option<String>,
    /// The size of the ring.
    #[serde(skip_serializing_if = "Option::is_none")]
    nodes: Option<usize>,
    token_timeout_ms: u64,
}

/// The response to `lock`, and the input of `unlock`.
#[derive(Serialize, Deserialize)]
struct Grant {
    fencing_token: u64,
    /// For how long after its request the client believes that it holds the lock.
    #[serde(skip_serializing_if = "Option::is_none")]
    valid_ms: Option<f64>,
}

/// A client of the ring, and the service of its node if it knows only one.
type Connection = (client::Client, Option<String>);

/// Clients with an even number fail over between all nodes. The others use one node at a time.
fn connect(client: &Client) -> anyhow::Result<Vec<Connection>> {
    if client.number.is_multiple_of(2) {
        let addresses = client.addresses(ROLE);
        let ring = client::Client::new(client.connector(), &addresses, client.deadline())?;
        return Ok(vec![(ring, None)]);
    }
    connect_to_each(client)
}

fn connect_to_each(client: &Client) -> anyhow::Result<Vec<Connection>> {
    let connect = |address| client::Client::new(client.connector(), &[address], client.deadline());
    let nodes = client.nodes(ROLE).into_iter();
    nodes.map(|node| Ok((connect(node.address)?, Some(node.service)))).collect()
}

fn token_timeout(client: &Client) -> Duration {
    let timeout_ms =
        client.setting("TOKENRING_TOKEN_TIMEOUT_MS").and_then(|text| text.parse().ok());
    Duration::from_millis(timeout_ms.unwrap_or(DEFAULT_TOKEN_TIMEOUT_MS))
}

async fn work(mut client: Client) -> Result<(), Failure> {
    let connections = connect(&client)?;
    if client.number > 0 {
        return compete(client, connections, TRY_SHARE, Duration::ZERO).await;
    }
    let commands = wrapper::run_commands(client.fork());
    // Each node has a resident client, so that every minority is asked for the lock.
    let mut clients = JoinSet::new();
    for connection in connect_to_each(&client)? {
        clients.spawn(compete(client.fork(), vec![connection], 0.0, RESIDENT_PAUSE));
    }
    clients.spawn(compete(client, connections, TRY_SHARE, Duration::ZERO));
    commands.await?;
    clients.join_all().await.into_iter().collect()
}

/// No client is killed, because its lock would never be released, and none uses `--try`.
async fn work_in_textbook(client: Client) -> Result<(), Failure> {
    if client.number == 0 {
        let addresses = client.addresses(ROLE);
        // A retry at another node could create a second token.
        client::Client::new(client.connector(), &addresses[..1], START_DEADLINE)?.start().await?;
    }
    let connections = connect(&client)?;
    compete(client, connections, 0.0, Duration::ZERO).await
}

/// Takes the lock again and again, and waits for `rest` after releasing it.
async fn compete(
    mut client: Client,
    connections: Vec<Connection>,
    try_share: f64,
    rest: Duration,
) -> Result<(), Failure> {
    let nodes = client.frontend().nodes(ROLE).len();
    let token_timeout = token_timeout(&client);
    let mut long_hold_at = Instant::now() + token_timeout;
    let mut current = client.number as usize;
    let mut has_locked = false;
    // Even in a short run, each client waits for its turn.
    while client.next().await || !has_locked {
        let (ring, node) = &connections[current % connections.len()];
        let is_try = has_locked && client.random.random_bool(try_share);
        let options = LockOptions { lease: LEASE, wait: WAIT, is_try, ..LockOptions::default() };
        let input = Request {
            is_try: Some(is_try),
            command: None,
            node: node.clone(),
            nodes: Some(nodes),
            token_timeout_ms: token_timeout.as_millis() as u64,
        };
        let began = Instant::now();
        let operation = client.begin("lock", input);
        let locked = ring.lock(&options).await;
        if client.random.random_bool(if locked.is_ok() { 0.02 } else { 0.2 }) {
            current += 1;
        }
        let guard = match locked {
            Ok(guard) => guard,
            Err(error @ LockError::Failed(_)) => {
                operation.unknown(error);
                continue;
            }
            Err(error) => {
                operation.failed(error);
                continue;
            }
        };
        has_locked = true;
        let valid_ms = (guard.valid_until() - began).as_secs_f64() * 1e3;
        let fencing_token = guard.fencing_token();
        operation.succeeded(Grant { fencing_token, valid_ms: Some(valid_ms.floor()) });
        let mut time = client.random.random_range(Duration::ZERO..=SHORT_HOLD_TIME);
        // One client sometimes holds the lock for so long that a fault begins or ends meanwhile.
        if client.number == 0 && long_hold_at <= Instant::now() && !client.is_measuring_latency() {
            time = token_timeout.mul_f64(client.random.random_range(0.2..1.3));
            let pause = token_timeout.mul_f64(client.random.random_range(2.0..6.0));
            long_hold_at = Instant::now() + time + pause;
        }
        hold(&mut client, guard, began, time).await;
        client.wait_for(sleep(rest)).await;
    }
    Ok(())
}

/// Holds a lock for some time, or until its lease ends. Records until when the client has believed
/// that it holds the lock, counted from `began`, the time of its request.
async fn hold(client: &mut Client, guard: Guard, began: Instant, time: Duration) {
    if let Some(Ok(_)) = client.wait_for(timeout(time, guard.lost())).await {
        // A client may use its lease to the end, so restarted nodes must still honor it.
        client.wait_for(sleep_until(guard.valid_until())).await;
    }
    // A client that was starved of CPU time wakes up after its lease, and does nothing more.
    let valid_us = (guard.valid_until().min(Instant::now()) - began).as_micros();
    let valid_ms = valid_us as f64 / 1e3;
    let input = Grant { fencing_token: guard.fencing_token(), valid_ms: Some(valid_ms) };
    let operation = client.begin("unlock", input);
    match guard.unlock().await {
        Ok(()) => operation.succeeded("released"),
        Err(error) => operation.unknown(error),
    }
}
