//! The workload of `ensemble test raft`: clients use a few shared keys, one of them watches all
//! changes, and the history must be linearizable.

mod bugs;

use std::collections::{BTreeMap, BTreeSet};

use fault_test::{
    CheckResult, Client, Failure, FaultKind, History, NemesisConfig, SequentialModel, Violation,
    Workload,
};
use pb::condition::Condition as WireCondition;
use proto::ensemble::raft::v1 as pb;
use rand::Rng as _;
use serde_json::{Value, json};

use crate::client::{self, Error, Options, deleted};

/// Few keys, so that the clients contend for them.
const KEYS: u32 = 5;

/// The fault test of the replicated store.
pub static WORKLOAD: Workload = Workload {
    system: "raft",
    about: "Clients read, set and delete five shared keys, partly on condition, and half of them \
            in sessions. One client watches all changes.",
    client: |client| match client.number {
        0 => Box::pin(watch(client)),
        _ => Box::pin(read_and_write(client)),
    },
    finish: None,
    check: |history| vec![check_linearizability(history), check_watch(history)],
    limits: &[],
    nemesis: NemesisConfig {
        kinds: FaultKind::IN_MEMORY,
        // A majority keeps running.
        max_faulty: |nodes| nodes.saturating_sub(1) / 2,
        is_target: |view| view["role"] == "leader",
        ..NemesisConfig::of_processes("raft-node")
    },
    bugs: bugs::BUGS,
};

fn connect(client: &Client) -> Result<client::Client, Error> {
    let options = Options { deadline: client.deadline(), ..Options::default() };
    client::Client::new(client.connector(), client.addresses("raft"), options)
}

async fn watch(mut client: Client) -> Result<(), Failure> {
    let (store, prefix) = (connect(&client)?, format!("{}/", client.run()));
    let mut changes = loop {
        match client.wait_for(store.watch(prefix.clone(), None)).await {
            None => return Ok(()),
            // On a busy machine, the first connection may take longer than a call.
            Some(Err(Error::Unavailable(_))) => (),
            Some(opened) => break opened?,
        }
    };
    while let Some(change) = client.wait_for(changes.next()).await {
        // After an error, the watch continues where it was.
        if let Ok(event) = change {
            let key = event.item.unwrap_or_default().key;
            let key = String::from_utf8_lossy(&key[prefix.len()..]);
            let change = json!({ "key": key, "version": event.version });
            client.begin("watch", json!({})).succeeded(change);
        }
    }
    Ok(())
}

async fn read_and_write(mut client: Client) -> Result<(), Failure> {
    let store = connect(&client)?;
    let mut session = store.session();
    let mut last_versions = BTreeMap::new();
    let mut serial = 0;
    while client.next().await {
        let key = format!("k{}", client.random.random_range(1..=KEYS));
        let name = format!("{}/{key}", client.run());
        let expected =
            client.random.random_bool(0.3).then(|| last_versions.get(&key).copied().unwrap_or(0));
        let condition = expected.map(|version| match version {
            0 => WireCondition::Absent(pb::Empty {}),
            version => WireCondition::Version(version),
        });
        let condition = condition.map(|kind| pb::Condition { condition: Some(kind) });
        let choice = client.random.random_range(0..10);
        let (call, result) = if choice < 4 {
            let call = client.begin("get", json!({ "key": key }));
            let request = pb::GetRequest { key: name.into(), ..<_>::default() };
            let found =
                |response: pb::GetResponse| json!({ "found": response.item.map(item_json) });
            (call, store.send_to_any(request).await.map(found))
        } else if choice < 5 {
            let call = client.begin("delete", json!({ "key": key, "if_version": expected }));
            let request = pb::DeleteRequest { key: name.into(), condition, ..<_>::default() };
            (call, store.send(request).await.map(|response| write_json(deleted(response))))
        } else {
            // Every value is written once, so that a read shows which write it saw.
            serial += 1;
            let value = format!("{}.{serial}", client.number);
            let input = json!({ "key": key, "value": value, "if_version": expected });
            let call = client.begin("put", input);
            let (key, value) = (name.into(), value.into());
            let put = pb::PutRequest { key, value, condition, ..<_>::default() };
            // A command of a session is retried until it has a response, and takes effect once.
            let in_session = client.number.is_multiple_of(2);
            let outcome = if in_session { session.send(put).await } else { store.send(put).await };
            (call, outcome.map(write_json))
        };
        match result {
            Ok(response) => {
                let version = [&response, &response["found"], &response["condition_failed"]]
                    .map(|it| &it["version"]);
                last_versions.insert(key, version.into_iter().find_map(Value::as_u64).unwrap_or(0));
                call.succeeded(response);
            }
            Err(error) => {
                if let Error::NoSession(_) = error {
                    session = store.session();
                }
                match error.may_have_been_executed() {
                    true => call.unknown(error),
                    false => call.failed(error),
                }
            }
        }
    }
    Ok(())
}

fn write_json(outcome: pb::PutResponse) -> Value {
    match outcome.done {
        true => json!({ "version": outcome.version, "previous": outcome.previous }),
        false => json!({ "condition_failed": outcome.current.map(item_json) }),
    }
}

fn item_json(pb::Item { value, version, created, .. }: pb::Item) -> Value {
    json!({ "value": String::from_utf8_lossy(&value), "version": version, "created": created })
}

/// Checks that each operation takes effect at one instant between its invocation and its response.
fn check_linearizability(history: &History) -> CheckResult {
    let title = "Reads and writes are linearizable: every read sees the latest write";
    let result = SequentialModel::Store.check(history, "raft/linearizable", title);
    result.expect("the clients record the operations of this model")
}

/// Checks that the watch returns each change once and in order.
fn check_watch(history: &History) -> CheckResult {
    let version = |response: &Value| response["version"].as_u64();
    let watched = history.succeeded("watch");
    let watched = watched.filter_map(|(position, _, change)| Some((version(change)?, position)));
    let watched: Vec<_> = watched.collect();
    let seen: BTreeSet<_> = watched.iter().map(|(version, _)| *version).collect();
    let out_of_order =
        watched.windows(2).find(|pair| pair[1].0 <= pair[0].0).map(|pair| Violation {
            reason: format!("the watch returned version {} after {}", pair[1].0, pair[0].0),
            operations: pair.iter().map(|(_, position)| *position).collect(),
        });
    let changes = history.succeeded("put").chain(history.succeeded("delete"));
    let missed = || {
        let (first, last) = (*seen.first()?, *seen.last()?);
        // The deletion of a key that does not exist changes nothing.
        let changes = changes
            .filter(|(_, call, response)| call.name == "put" || response["previous"].is_u64());
        let mut versions =
            changes.filter_map(|(position, _, response)| Some((version(response)?, position)));
        versions.find(|(it, _)| (first..last).contains(it) && !seen.contains(it))
    };
    let violation = out_of_order.or_else(|| {
        missed().map(|(version, position)| Violation {
            reason: format!("the watch did not return version {version}"),
            operations: vec![position],
        })
    });
    let title = "A watch returns every change once and in order";
    CheckResult::new("raft/gapless-watch", title, watched.len(), violation)
}
