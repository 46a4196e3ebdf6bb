//! The workload for `ensemble test gossip`. Clients write keys, read keys and send texts through
//! all members. A monitor for each member (`monitor.rs`) records which texts arrive at that member,
//! and which other members it declares down. `rumor_checkers.rs` and `membership_checkers.rs` check
//! the history, and `textbook.rs` checks the weaker guarantees of plain rumor mongering.

mod burst;
mod membership_checkers;
mod monitor;
mod rumor_checkers;
mod textbook;

use std::time::Duration;

use chassis::client::AnyNode;
use fault_test::{
    CheckResult, Client, Failure, FaultKind, InKubernetes, MinimumSize, NemesisConfig, Operation,
    Timing, Workload, parse_views,
};
use gossip::client::{self, Rumor, Spread};
use gossip_protocol::{State, View};
use rand::Rng as _;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use self::monitor::Monitors;
pub(crate) use self::textbook::TEXTBOOK;

const KEYS: u32 = 50;
/// Only the first keys are deleted.
const DELETED_KEYS: u32 = 10;
/// Only the first clients send texts, because a member keeps a limited number.
const SENDERS: u64 = 6;
/// The clients pause for the last second of each such period, so that the views can agree.
const PAUSE_PERIOD_S: u64 = 6;
/// The time for all members to converge after the faults.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the members are monitored at the end, when no fault can explain a member being declared
/// down. This is long enough for each member to probe every other one twice.
const CALM_TIME: Duration = Duration::from_secs(12);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The fault test of the group.
pub(crate) static WORKLOAD: Workload = DEFAULT;

const DEFAULT: Workload = Workload {
    system: "gossip",
    about: "Clients write fifty shared keys and send texts through different members, while the \
            test records the texts and the membership at each member. Finally, it reads all keys.",
    client: |client| Box::pin(work(client)),
    finish: Some(|client| Box::pin(read_all(client, CALM_TIME, CONVERGENCE_TIMEOUT))),
    check: |history| [rumor_checkers::check(history), membership_checkers::check(history)].concat(),
    limits: &[
        (
            "gossip/no-lost-texts",
            "Within 30 s, if it is among the newest 1,000 texts and some member that has it \
             survives",
        ),
        (
            "gossip/no-lost-writes",
            "Nothing is on disk, so some member that has the write must survive long enough to \
             pass it on",
        ),
        (
            "gossip/convergence",
            "Within 30 s after the faults end; until then a read may return an old value",
        ),
        (
            "gossip/last-writer-wins",
            "Only if all members have the earlier write and none restarts without it, or if that \
             write is at least 5 s older and the clocks differ by less than that",
        ),
        ("gossip/no-invented-values", "None"),
        (
            "gossip/no-false-deaths",
            "A network fault or a pause of 1 s at any member can cause a member to be wrongly \
             declared down until it rejoins",
        ),
        (
            "gossip/deaths-noticed",
            "Within 10 s on a local network; if two 5 s outages follow each other, a member \
             notices at least one of them",
        ),
        ("gossip/same-members", "After 10 s without a change"),
        ("gossip/same-rumors", "After 10 s without a change"),
    ],
    nemesis: NemesisConfig {
        kinds: FaultKind::IN_MEMORY,
        minimum_sizes: &[
            MinimumSize::LINKS,
            MinimumSize::BRIDGE,
            MinimumSize::SLOW,
            MinimumSize::SURVIVOR,
            MinimumSize {
                nodes: 2,
                faults: &[],
                guarantees: &[
                    "gossip/convergence",
                    "gossip/no-false-deaths",
                    "gossip/deaths-noticed",
                    "gossip/same-members",
                    "gossip/same-rumors",
                    "gossip/symmetric-peers",
                ],
                reason: "a single member has no peers",
            },
        ],
        max_faulty: |nodes| nodes / 3,
        is_recovered: |views| {
            Ok(parse_views(views)?.iter().all(|view| count_alive(view) >= views.len()))
        },
        // Deleting a missing key has an unknown outcome even in a healthy group.
        is_timed: Some(|operation| operation.name != "delete"),
        burst: Some(&burst::BURST),
        timing: Timing::with_long_fault(Duration::from_secs(12)),
        quick_timing: Timing::with_long_fault(Duration::from_secs(6)),
        ..NemesisConfig::of_processes("gossip-node")
    },
    at_endpoints: None,
    in_kubernetes: InKubernetes::Supported {
        side_effects: "It leaves keys under a new prefix. It also sends texts that every watch \
                       receives, which can push yours out of the members' memory.",
    },
};

fn count_alive(view: &View) -> usize {
    view.members.values().filter(|member| member.state == State::Alive).count()
}

async fn work(mut client: Client) -> Result<(), Failure> {
    let addresses = client.addresses("gossip-node");
    // A member waits up to a second for reports before it responds.
    let deadline = 2 * client.deadline();
    let member = AnyNode::new(client.connector(), &addresses, deadline).map(client::Client)?;
    let mut monitors =
        if client.number == 0 { Monitors::start(&client)? } else { Monitors::none() };
    let started = Instant::now();
    let mut serial = 0;
    while client.next().await {
        serial += 1;
        let choice = client.random.random_range(0..10);
        let key = client.random.random_range(1..=KEYS);
        let value = format!("{}.{serial}", client.number);
        let operation = async {
            match choice {
                _ if (started.elapsed().as_secs() + 1).is_multiple_of(PAUSE_PERIOD_S) => {
                    sleep(POLL_INTERVAL).await
                }
                0 if client.number < SENDERS => send(&client, &member, &value).await,
                1 | 2 => get(&client, &member, key).await,
                3..=5 if key <= DELETED_KEYS => delete(&client, &member, key).await,
                _ => set(&client, &member, key, &value).await,
            }
        };
        monitors.record_during(&client, operation).await;
    }
    if client.number == 0 {
        // A watch shows only new rumors, so it must stay open until the last ones have arrived.
        client.leave(monitors);
    }
    Ok(())
}

/// The input of an operation. The fields that don't apply to it are empty.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Input<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    node: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    key: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    value: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    text: &'a str,
}

fn input(operation: &Operation) -> Input<'_> {
    operation.parse_input()
}

/// The response to `send`, `set` and `delete`.
#[derive(Serialize, Deserialize)]
struct Published<'a> {
    version: &'a str,
    /// How many members the update has reached.
    members: usize,
}

impl<'a> Published<'a> {
    fn of(spread: &'a Spread) -> Self {
        Self { version: &spread.version, members: spread.reached as usize }
    }
}

/// The response to `get` and `read`, if the key exists.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Entry<'a> {
    value: &'a str,
    version: &'a str,
}

impl<'a> Entry<'a> {
    fn of(rumor: &'a Rumor) -> Self {
        Self { value: &rumor.text, version: &rumor.version }
    }
}

async fn send(client: &Client, member: &client::Client, text: &str) {
    let operation = client.begin("send", Input { text, ..Input::default() });
    match member.publish(None, &format!("{}/{text}", client.run())).await {
        Ok(spread) => operation.succeeded(Published::of(&spread)),
        Err(error) => operation.unknown(error),
    }
}

async fn set(client: &Client, member: &client::Client, key: u32, value: &str) {
    let operation =
        client.begin("set", Input { key: &format!("k{key}"), value, ..Input::default() });
    match member.publish(Some(&format!("{}/k{key}", client.run())), value).await {
        Ok(spread) => operation.succeeded(Published::of(&spread)),
        Err(error) => operation.unknown(error),
    }
}

async fn delete(client: &Client, member: &client::Client, key: u32) {
    let operation = client.begin("delete", Input { key: &format!("k{key}"), ..Input::default() });
    match member.delete(&format!("{}/k{key}", client.run())).await {
        Ok(Some(spread)) => operation.succeeded(Published::of(&spread)),
        // The client may have tried another member first.
        Ok(None) => operation.unknown("the member does not know the key"),
        Err(error) => operation.unknown(error),
    }
}

async fn get(client: &Client, member: &client::Client, key: u32) {
    let operation = client.begin("get", Input { key: &format!("k{key}"), ..Input::default() });
    match member.get(&format!("{}/k{key}", client.run())).await {
        Ok(entry) => operation.succeeded(entry.as_ref().map(Entry::of)),
        Err(error) => operation.failed(error),
    }
}

/// Lists the keys of this run at each member. A member that does not respond counts as empty.
async fn list_all(client: &Client, members: &[client::Client]) -> Vec<Vec<Rumor>> {
    let mut lists = Vec::new();
    for member in members {
        lists.push(member.list(&format!("{}/", client.run())).await.unwrap_or_default());
    }
    lists
}

/// After `calm_time`, waits until the members agree, all texts have arrived and no member is down,
/// or until `timeout` has passed. Then records all keys of each member.
async fn read_all(client: Client, calm_time: Duration, timeout: Duration) -> Result<(), Failure> {
    let monitors = client.take_left::<Monitors>();
    let mut monitors = monitors.ok_or_else(|| Failure::new("the first client has not finished"))?;
    let nodes = client.nodes("gossip-node");
    let members = nodes.iter().map(|node| monitor::connect(&client, node, 5 * client.deadline()));
    let members = members.collect::<Result<Vec<_>, _>>()?;
    // Even a short run on a busy machine must have a text and a write of each member to check.
    let last_updates = async {
        sleep(calm_time).await;
        for (number, member) in (1..).zip(&members) {
            let value = format!("last.{number}");
            tokio::join!(send(&client, member, &value), set(&client, member, number, &value));
        }
    };
    monitors.record_during(&client, last_updates).await;
    let deadline = Instant::now() + timeout;
    let lists = loop {
        let lists = monitors.record_during(&client, list_all(&client, &members)).await;
        let history = client.history();
        let CheckResult { violation, .. } = rumor_checkers::check_no_lost_texts(&history);
        let is_complete =
            violation.is_none() && membership_checkers::still_down(&history).is_none();
        let agree = !lists[0].is_empty() && lists.windows(2).all(|pair| pair[0] == pair[1]);
        if deadline <= Instant::now() || is_complete && agree {
            break lists;
        }
        monitors.record_during(&client, sleep(POLL_INTERVAL)).await;
    };
    for (node, entries) in nodes.iter().zip(lists) {
        for key in (1..=KEYS).map(|number| format!("k{number}")) {
            let entry =
                entries.iter().find(|entry| entry.key() == format!("{}/{key}", client.run()));
            let input = Input { node: &node.service, key: &key, ..Input::default() };
            client.begin("read", input).succeeded(entry.map(Entry::of));
        }
    }
    Ok(())
}
