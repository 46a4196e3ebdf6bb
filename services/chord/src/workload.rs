//! What `ensemble test chord` does: clients save keys, and find them again. The final reads must
//! find all saved keys.

mod bugs;

use std::collections::BTreeMap;
use std::time::Duration;

use fault_test::{
    CheckResult, Client, Failure, FaultKind, History, NemesisConfig, Operation, Violation, Workload,
};
use rand::Rng as _;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::client::{self, Error};

/// Each client saves this many keys, and then only finds them.
const KEYS: u64 = 200;
/// The time for the ring to repair itself after the faults.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The fault test of the hash table.
pub static WORKLOAD: Workload = Workload {
    system: "chord",
    about: "Clients save keys and find them again. In the end, all saved keys are read.",
    client: |client| Box::pin(save_and_find(client)),
    finish: Some(|client| Box::pin(read_saved(client))),
    check: |history| vec![no_lost_keys(history), returns_saved_values(history)],
    limits: &[],
    nemesis: NemesisConfig {
        kinds: FaultKind::IN_MEMORY,
        // Each key is on three nodes.
        max_faulty: |nodes| nodes.saturating_sub(1).min(2),
        is_target: |_| false,
        ..NemesisConfig::of_processes("chord-node")
    },
    bugs: bugs::BUGS,
};

fn connect(client: &Client) -> Result<client::Client, Error> {
    let addresses = client.addresses("chord-node");
    client::Client::new(&client.connector(), &addresses, client.deadline())
}

fn value(key: &str) -> String {
    format!("value of {key}")
}

async fn save_and_find(mut client: Client) -> Result<(), Failure> {
    let ring = connect(&client)?;
    let mut saved = 0;
    while client.next().await {
        if saved == 0 || saved < KEYS && client.random.random_bool(0.5) {
            saved += 1;
            let key = format!("{}.{saved}", client.number);
            let name = format!("{}/{key}", client.run());
            let call = client.begin("save", json!({ "key": key }));
            match ring.save(name.as_bytes(), value(&key).as_bytes(), false, None).await {
                Ok(done) => call.succeeded(json!({ "saved": done.outcome })),
                Err(Error::Unknown(reason)) => call.unknown(reason),
                Err(error) => call.failed(error),
            }
        } else {
            let key = format!("{}.{}", client.number, client.random.random_range(1..=saved));
            let call = client.begin("find", json!({ "key": key }));
            match find(&ring, client.run(), &key).await {
                Ok(found) => call.succeeded(found),
                Err(error) => call.failed(error),
            }
        }
    }
    Ok(())
}

async fn find(ring: &client::Client, run: &str, key: &str) -> Result<Value, Error> {
    let name = format!("{run}/{key}");
    let value = ring.find(name.as_bytes(), None).await?.outcome;
    Ok(json!({ "found": value.map(|value| String::from_utf8_lossy(&value).into_owned()) }))
}

/// Reads all saved keys. Retries the missing ones while the ring repairs itself.
async fn read_saved(client: Client) -> Result<(), Failure> {
    let ring = connect(&client)?;
    let deadline = Instant::now() + REPAIR_TIMEOUT;
    let history = client.history();
    let mut keys: Vec<_> = history.succeeded("save").map(|(_, call, _)| key(call)).collect();
    while !keys.is_empty() {
        let is_last_attempt = deadline <= Instant::now();
        let mut missing = Vec::new();
        for key in keys {
            let found = find(&ring, client.run(), key).await;
            match found {
                Ok(found) if is_last_attempt || found["found"].is_string() => {
                    client.begin("read", json!({ "key": key })).succeeded(found);
                }
                Err(error) if is_last_attempt => {
                    client.begin("read", json!({ "key": key })).failed(error)
                }
                Ok(_) | Err(_) => missing.push(key),
            }
        }
        keys = missing;
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn key(call: &Operation) -> &str {
    call.input["key"].as_str().unwrap_or_default()
}

fn no_lost_keys(history: &History) -> CheckResult {
    let read = history.succeeded("read");
    let read =
        read.map(|(index, call, response)| (key(call), (index, response["found"].is_string())));
    let read: BTreeMap<_, _> = read.collect();
    let (mut checked, mut violation) = (0, None);
    for (index, call, _) in history.succeeded("save").filter(|_| !read.is_empty()) {
        checked += 1;
        let (reason, read_index) = match read.get(key(call)) {
            Some((_, true)) => continue,
            Some((read_index, false)) => {
                ("was saved, and is missing in the end", Some(*read_index))
            }
            None => ("was saved, and no node serves it in the end", None),
        };
        violation = violation.or_else(|| {
            let calls = [index].into_iter().chain(read_index).collect();
            Some(Violation { reason: format!("{} {reason}", key(call)), operations: calls })
        });
    }
    let title = "No saved key is lost while fewer than three nodes fail at once";
    CheckResult::new("chord/no-lost-keys", title, checked, violation)
}

fn returns_saved_values(history: &History) -> CheckResult {
    let title = "A key that is found has the value that was saved";
    history.check_responses("chord/saved-values", title, |input, response| {
        let key = input["key"].as_str().unwrap_or_default();
        match response["found"].as_str() {
            Some(found) if found != value(key) => Err(format!("{key} has the value {found:?}")),
            Some(_) | None => Ok(()),
        }
    })
}
