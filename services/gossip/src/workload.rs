//! The workload of `ensemble test gossip`: clients set keys at all members. The final reads fetch
//! all keys from every member, and must return the latest values.

mod bugs;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chassis::client::AnyNode;
use fault_test::{
    CheckResult, Client, Failure, FaultKind, History, NemesisConfig, Operation, Violation, Workload,
};
use rand::Rng as _;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::client;

const KEYS: u32 = 50;
/// The time for all members to converge after the faults.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The fault test of the replicated map.
pub static WORKLOAD: Workload = Workload {
    system: "gossip",
    about: "Clients set fifty shared keys at different members. In the end, all keys are read \
            from all members.",
    client: |client| Box::pin(set(client)),
    finish: Some(|client| Box::pin(get_all(client))),
    check: |history| {
        vec![
            check_no_lost_writes(history),
            check_convergence(history),
            check_last_writer_wins(history),
        ]
    },
    limits: &[],
    nemesis: NemesisConfig {
        kinds: FaultKind::IN_MEMORY,
        max_faulty: |nodes| nodes / 3,
        is_target: |_| false,
        ..NemesisConfig::of_processes("gossip-node")
    },
    bugs: bugs::BUGS,
};

async fn set(mut client: Client) -> Result<(), Failure> {
    let addresses = client.addresses("gossip-node");
    // A member waits up to a second for reports before it responds.
    let deadline = 2 * client.deadline();
    let member = AnyNode::new(client.connector(), &addresses, deadline).map(client::Client)?;
    let mut serial = 0;
    while client.next().await {
        serial += 1;
        let key = format!("k{}", client.random.random_range(1..=KEYS));
        let value = format!("{}.{serial}", client.number);
        let call = client.begin("set", json!({ "key": key, "value": value }));
        match member.publish(Some(&format!("{}/{key}", client.run())), &value).await {
            Ok(client::Spread { version, reached, .. }) => {
                call.succeeded(json!({ "version": version, "members": reached }));
            }
            Err(error) => call.unknown(error),
        }
    }
    Ok(())
}

/// Reads all keys from each member, once they agree or `CONVERGENCE_TIMEOUT` has passed.
async fn get_all(client: Client) -> Result<(), Failure> {
    let (nodes, prefix) = (client.nodes("gossip-node"), format!("{}/", client.run()));
    let until = Instant::now() + CONVERGENCE_TIMEOUT;
    let all = loop {
        let mut all = Vec::new();
        for node in &nodes {
            let address = std::slice::from_ref(&node.address);
            let member =
                AnyNode::new(client.connector(), address, client.deadline()).map(client::Client)?;
            // A member that does not respond counts as empty.
            all.push(member.list(&prefix).await.unwrap_or_default());
        }
        if until <= Instant::now() || all.windows(2).all(|pair| pair[0] == pair[1]) {
            break all;
        }
        sleep(POLL_INTERVAL).await;
    };
    for (node, entries) in nodes.iter().zip(all) {
        for key in (1..=KEYS).map(|number| format!("k{number}")) {
            let entry =
                entries.iter().find(|entry| entry.key().strip_prefix(&prefix) == Some(&*key));
            let entry = entry.map(|it| json!({ "value": it.text, "version": it.version }));
            client.begin("get", json!({ "node": node.service, "key": key })).succeeded(entry);
        }
    }
    Ok(())
}

/// The time and the node of a version, such as `17.2`. Versions are compared by both.
type Version = Option<(u64, u64)>;

fn version(response: &Value) -> Version {
    let (time, node) = response["version"].as_str()?.split_once('.')?;
    Some((time.parse().ok()?, node.parse().ok()?))
}

fn text<'a>(call: &'a Operation, name: &str) -> &'a str {
    call.input[name].as_str().unwrap_or_default()
}

/// The number of members in the final reads.
fn count_members(history: &History) -> u64 {
    history.succeeded("get").map(|(_, call, _)| text(call, "node")).collect::<BTreeSet<_>>().len()
        as u64
}

/// At most a third of the members fail at once, so a write that reached more than two thirds must
/// survive.
fn check_no_lost_writes(history: &History) -> CheckResult {
    let members = count_members(history);
    let mut confirmed = BTreeMap::<_, (Version, usize)>::new();
    for (index, call, response) in history.succeeded("set") {
        if response["members"].as_u64() > Some(2 * members / 3) {
            let latest = confirmed.entry(text(call, "key")).or_default();
            *latest = (version(response), index).max(*latest);
        }
    }
    let (mut checked, mut violation) = (0, None);
    for (index, call, response) in history.succeeded("get") {
        let Some((latest, set)) = confirmed.get(text(call, "key")) else { continue };
        checked += 1;
        if version(response) < *latest && violation.is_none() {
            let (node, key) = (text(call, "node"), text(call, "key"));
            let value = text(&history.operations[*set], "value");
            let reason = format!("{node} has lost the write {key}={value}");
            violation = Some(Violation { reason, operations: vec![*set, index] });
        }
    }
    let title = "A write that reached most members is never lost";
    CheckResult::new("gossip/no-lost-writes", title, checked, violation)
}

fn check_convergence(history: &History) -> CheckResult {
    let (mut first, mut checked, mut violation) = (BTreeMap::new(), 0, None);
    for (index, call, response) in history.succeeded("get") {
        checked += 1;
        let key = text(call, "key");
        let (other, known) = *first.entry(key).or_insert((index, response));
        if known != response && violation.is_none() {
            let nodes = [text(&history.operations[other], "node"), text(call, "node")];
            let reason = format!("{} and {} have different values of {key}", nodes[0], nodes[1]);
            violation = Some(Violation { reason, operations: vec![other, index] });
        }
    }
    let title = "All members converge to the same values";
    CheckResult::new("gossip/convergence", title, checked, violation)
}

/// A write replaces all values that every member had before it began.
fn check_last_writer_wins(history: &History) -> CheckResult {
    let members = count_members(history);
    // For each key: the writes that reached every member, and the latest of those that completed
    // before the current operation began.
    let mut writes = BTreeMap::<_, (Vec<(usize, &Operation, Version)>, (Version, usize))>::new();
    let (mut checked, mut violation) = (0, None);
    for (index, call, response) in history.succeeded("set") {
        let (recent, latest) = writes.entry(text(call, "key")).or_default();
        for (index, _, version) in
            recent.extract_if(.., |(_, earlier, _)| earlier.ended_us < call.began_us)
        {
            *latest = (version, index).max(*latest);
        }
        checked += 1;
        let version = version(response);
        if version < latest.0 && violation.is_none() {
            let [old, new] = [latest.1, index].map(|it| text(&history.operations[it], "value"));
            let key = text(call, "key");
            let reason = format!("{key}={old} replaces {key}={new}, which was set later");
            violation = Some(Violation { reason, operations: vec![latest.1, index] });
        }
        if 0 < members && response["members"].as_u64() >= Some(members) {
            recent.push((index, call, version));
        }
    }
    let title = "The last writer wins, if all members knew the earlier value";
    CheckResult::new("gossip/last-writer-wins", title, checked, violation)
}
