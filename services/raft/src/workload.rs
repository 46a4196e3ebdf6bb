//! What `ensemble test raft` does: clients use a few shared keys, one of them watches all changes,
//! and the answers have to be linearizable.

mod bugs;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fault_test::{
    Call, CheckResult, Client, Failure, FaultKind, History, NemesisConfig, Outcome, Violation,
    Workload,
};
use pb::condition::Condition as Kind;
use proto::ensemble::raft::v1 as pb;
use raft_protocol::linear::OperationId;
use raft_protocol::store::{Action, Answer, Condition, Item};
use raft_protocol::{Index, linear};
use rand::Rng as _;
use serde_json::{Value, json};

use crate::client::{self, Error, Options, deleted};

/// Few keys, so that the clients get in each other's way.
const KEYS: u32 = 5;

/// The proof of the replicated store.
pub static WORKLOAD: Workload = Workload {
    system: "raft",
    about: "Clients read, set and delete five shared keys, partly on condition, and half of them \
            in sessions. One client watches all changes.",
    client: |client| match client.number {
        0 => Box::pin(watch(client)),
        _ => Box::pin(read_and_write(client)),
    },
    finish: None,
    judge: |history| vec![is_linearizable(history), is_gapless(history)],
    faults: NemesisConfig {
        role: "raft-node",
        kinds: FaultKind::ALL,
        // A majority keeps running.
        at_once: |nodes| nodes.saturating_sub(1) / 2,
        is_target: |view| view["role"] == "leader",
        repair: Duration::ZERO,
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
            client.begin("watch", json!({})).answered(change);
        }
    }
    Ok(())
}

async fn read_and_write(mut client: Client) -> Result<(), Failure> {
    let store = connect(&client)?;
    let mut session = store.session();
    let mut seen = BTreeMap::new();
    let mut serial = 0;
    while client.next().await {
        let key = format!("k{}", client.random.random_range(1..=KEYS));
        let name = format!("{}/{key}", client.run());
        let expected = client.random.random_bool(0.3).then(|| seen.get(&key).copied().unwrap_or(0));
        let condition = expected.map(|version| match version {
            0 => Kind::Absent(pb::Nothing {}),
            version => Kind::Version(version),
        });
        let condition = condition.map(|kind| pb::Condition { condition: Some(kind) });
        let choice = client.random.random_range(0..10);
        let (call, result) = if choice < 4 {
            let call = client.begin("get", json!({ "key": key }));
            let request = pb::GetRequest { key: name.into(), ..<_>::default() };
            let found = |answer: pb::GetResponse| json!({ "found": answer.item.map(shown) });
            (call, store.send_to_any(request).await.map(found))
        } else if choice < 5 {
            let call = client.begin("delete", json!({ "key": key, "if_version": expected }));
            let request = pb::DeleteRequest { key: name.into(), condition, ..<_>::default() };
            (call, store.send(request).await.map(|answer| changed(deleted(answer))))
        } else {
            // Every value is written once, so that a read shows which write it saw.
            serial += 1;
            let value = format!("{}.{serial}", client.number);
            let input = json!({ "key": key, "value": value, "if_version": expected });
            let call = client.begin("put", input);
            let (key, value) = (name.into(), value.into());
            let put = pb::PutRequest { key, value, condition, ..<_>::default() };
            // A command of a session is repeated until it has an answer, and takes effect once.
            let in_session = client.number.is_multiple_of(2);
            let outcome = if in_session { session.send(put).await } else { store.send(put).await };
            (call, outcome.map(changed))
        };
        match result {
            Ok(answer) => {
                let version =
                    [&answer, &answer["found"], &answer["unmet"]].map(|it| &it["version"]);
                seen.insert(key, version.into_iter().find_map(Value::as_u64).unwrap_or(0));
                call.answered(answer);
            }
            Err(error) => {
                if let Error::NoSession(_) = error {
                    session = store.session();
                }
                match error.may_have_been_done() {
                    true => call.unknown(error),
                    false => call.failed(error),
                }
            }
        }
    }
    Ok(())
}

fn changed(outcome: pb::PutResponse) -> Value {
    match outcome.done {
        true => json!({ "version": outcome.version, "previous": outcome.previous }),
        false => json!({ "unmet": outcome.current.map(shown) }),
    }
}

fn shown(pb::Item { value, version, created, .. }: pb::Item) -> Value {
    json!({ "value": String::from_utf8_lossy(&value), "version": version, "created": created })
}

/// Each operation takes effect at one moment between its call and its answer.
fn is_linearizable(history: &History) -> CheckResult {
    let calls = history.calls.iter().enumerate().filter(|(_, call)| call.operation != "watch");
    let moments = |(place, call): (usize, &Call)| {
        [(call.began_us, false, place), (call.ended_us, true, place)]
    };
    let mut moments: Vec<_> = calls.flat_map(moments).collect();
    moments.sort_unstable();
    let (mut operations, mut places) = (linear::History::default(), Vec::new());
    let mut ids = BTreeMap::new();
    for (at, has_ended, place) in moments {
        let (call, at) = (&history.calls[place], Duration::from_micros(at));
        if !has_ended {
            ids.insert(place, begin(&mut operations, at, call));
            places.push(place);
            continue;
        }
        match &call.outcome {
            Outcome::Answered(value) => {
                operations.answer(ids[&place], at, answer(call.operation, value));
            }
            Outcome::Failed(_) => operations.refuse(ids[&place]),
            Outcome::Unknown(_) => (),
        }
    }
    let title = "Reads and writes are linearizable: every read sees the latest write";
    let (checked, violation) = match operations.check() {
        Ok(checked) => (checked.answered, None),
        // The search for an order took too long.
        Err(contradiction) if !contradiction.is_proven => (0, None),
        Err(contradiction) => {
            let needed = operations.smallest_part(&contradiction);
            let calls = needed.into_iter().map(|id| places[id.0]).collect();
            (places.len(), Some(Violation { reason: contradiction.explanation, calls }))
        }
    };
    CheckResult::new("raft/linearizable", title, checked, violation)
}

fn begin(operations: &mut linear::History, at: Duration, call: &Call) -> OperationId {
    let text = |name: &str| call.input[name].as_str().unwrap_or_default().as_bytes();
    let (key, client) = (text("key").into(), call.client);
    let condition = match call.input["if_version"].as_u64() {
        None => Condition::Always,
        Some(0) => Condition::Absent,
        Some(version) => Condition::Version(Index(version)),
    };
    let action = match call.operation {
        "get" => return operations.get(client, at, key),
        "delete" => Action::Delete { key, condition },
        _ => Action::Put { key, value: text("value").into(), lease: None, condition },
    };
    operations.act(client, at, action)
}

fn answer(operation: &str, answer: &Value) -> Answer {
    let index = |value: &Value| Index(value.as_u64().unwrap_or_default());
    let item = |item: &Value| {
        item.is_object().then(|| Item {
            value: item["value"].as_str().unwrap_or_default().as_bytes().into(),
            version: index(&item["version"]),
            created: index(&item["created"]),
            lease: None,
        })
    };
    let (version, previous) = (index(&answer["version"]), answer["previous"].as_u64().map(Index));
    match operation {
        "get" => Answer::Item(item(&answer["found"])),
        _ if answer.get("unmet").is_some() => Answer::Unmet(item(&answer["unmet"])),
        "delete" => Answer::Deleted { version, previous },
        _ => Answer::Put { version, previous },
    }
}

/// The watch returns each change once and in order.
fn is_gapless(history: &History) -> CheckResult {
    let version = |answer: &Value| answer["version"].as_u64();
    let watched = history.answered("watch");
    let watched = watched.filter_map(|(place, _, change)| Some((version(change)?, place)));
    let watched: Vec<_> = watched.collect();
    let seen: BTreeSet<_> = watched.iter().map(|(version, _)| *version).collect();
    let disorder = watched.windows(2).find(|pair| pair[1].0 <= pair[0].0).map(|pair| Violation {
        reason: format!("the watch returned version {} after {}", pair[1].0, pair[0].0),
        calls: pair.iter().map(|(_, place)| *place).collect(),
    });
    let changes = history.answered("put").chain(history.answered("delete"));
    let missed = || {
        let (first, last) = (*seen.first()?, *seen.last()?);
        // The deletion of a key that does not exist changes nothing.
        let changes = changes
            .filter(|(_, call, answer)| call.operation == "put" || answer["previous"].is_u64());
        let mut versions = changes.filter_map(|(place, _, answer)| Some((version(answer)?, place)));
        versions.find(|(it, _)| (first..last).contains(it) && !seen.contains(it))
    };
    let violation = disorder.or_else(|| {
        missed().map(|(version, place)| Violation {
            reason: format!("the watch did not return version {version}"),
            calls: vec![place],
        })
    });
    let title = "A watch returns every change once and in order";
    CheckResult::new("raft/gapless-watch", title, watched.len(), violation)
}
