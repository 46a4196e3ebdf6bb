//! The workload for `ensemble test raft`. All clients read and write a few shared keys, and their
//! history must be linearizable. The first client also starts clients for the other guarantees:
//!
//! | file | what its client does |
//! |---|---|
//! | `transactions.rs` | moves money between accounts, and reads all of them, now and in the past |
//! | `watch.rs` | watches the shared keys and the accounts, also from old revisions |
//! | `leases.rs` | holds short leases, which expire or are revoked |
//! | `sessions.rs` | writes keys once in one session, and repeats its commands |
//! | `members.rs` | removes and adds members, forces snapshots, and transfers leadership |
//! | `restores.rs` | begins restores, and abandons them at random points |
//! | `stale_reads.rs` | polls each node's own copy |
//! | `copies.rs` | reads each node's own copy at the end |
//! | `partitions.rs` | with `--textbook`: polls the terms and roles of the nodes |
//!
//! `external.rs` selects the clients and checks that suit any store with etcd's API.
//!
//! Operations on the shared keys call a key's `mod_revision` its version, as the linearizability
//! checker's model does.

mod burst;
mod calls;
mod copies;
mod external;
#[cfg(test)]
mod histories;
mod leases;
mod limits;
mod members;
mod partitions;
mod progress;
mod restores;
mod sessions;
mod stale_reads;
mod transactions;
mod watch;

use std::collections::BTreeMap;
use std::time::Duration;

use etcd::request_op::Request;
use etcd::response_op::Response;
use fault_test::{
    CheckResult, Client, Failure, FaultKind, History, InKubernetes, MinimumSize, NemesisConfig,
    Timing, Workload, parse_views,
};
use proto::etcdserverpb as etcd;
use raft::client::txn::{has_revision, operations};
use raft::client::{self, Error, Session};
use raft_protocol::RoleView;
use raft_store::replicated::View;
use rand::Rng as _;
use serde::Deserialize as _;
use serde_json::json;

use self::calls::{Api, Item, Reply, connect, ranges, revision};

/// Few keys, so that the clients contend for them.
const KEYS: u32 = 5;
/// More than one, so that a fault is more likely to hit the node of a watch.
const WATCHES: usize = 2;

/// The fault test of the replicated store.
pub(crate) static WORKLOAD: Workload = Workload {
    system: "raft",
    about: "Clients read, set and delete five shared keys. Others run multi-key transactions, \
            watch for changes, hold leases, repeat a session's commands, abandon restores, and \
            remove and add members.",
    client: |client| match client.number {
        0 => Box::pin(run_all_kinds(client)),
        _ => Box::pin(read_and_write(client, Api::Own)),
    },
    finish: Some(|client| Box::pin(finish(client))),
    check: |history| {
        vec![
            check_linearizability(history),
            transactions::check(history),
            copies::check(history),
            stale_reads::check(history),
            restores::check(history),
            progress::check(history),
            sessions::check(history),
            watch::check_order(history),
            watch::check_atomicity(history),
            watch::check_resumption(history),
            watch::check_notifications(history),
            watch::check_delay(history),
            leases::check_duration(history),
            leases::check_end(history),
            members::check_listings(history),
            members::check_complete(history),
        ]
    },
    limits: limits::LIMITS,
    nemesis: NemesisConfig {
        role: "raft-node",
        // The others reject a wiped node until an operator removes it and adds it again.
        kinds: &[
            FaultKind::Kill,
            FaultKind::KillAll,
            FaultKind::PowerLoss,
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
            MinimumSize::SLOW,
            MinimumSize {
                nodes: 2,
                faults: &[],
                guarantees: &["raft/membership", "raft/rejoin"],
                reason: "the last member cannot be removed",
            },
            MinimumSize {
                nodes: 2,
                faults: &[],
                guarantees: &["raft/match-index"],
                reason: "a single node has no followers",
            },
            MinimumSize {
                nodes: 3,
                faults: &[],
                guarantees: &["raft/progress"],
                reason: "the other nodes must form a majority",
            },
        ],
        // A majority keeps running.
        max_faulty: |nodes| nodes.saturating_sub(1) / 2,
        is_target: |view| View::deserialize(view).is_ok_and(|view| view.role == RoleView::Leader),
        is_recovered: |views| Ok(has_one_leader(&parse_views(views)?)),
        // The clients fail over themselves, which `progress` checks.
        fails_over: false,
        burst: Some(&burst::BURST),
        is_timed: Some(|_| true),
        // With a short log, a node that was down for a few seconds needs a snapshot. A long fault
        // exceeds the 10 s that a request, a watch or an outage may take.
        timing: Timing {
            settings: &[("RAFT_LOG_KIB", "64")],
            ..Timing::with_long_fault(Duration::from_secs(13))
        },
        // A long fault exceeds a lease, and the time until a node closes its watches.
        quick_timing: Timing {
            settings: &[("RAFT_LOG_KIB", "16")],
            ..Timing::with_long_fault(Duration::from_millis(2_500))
        },
    },
    at_endpoints: Some(&external::AT_ENDPOINTS),
    in_kubernetes: InKubernetes::Supported {
        side_effects: "It leaves keys under a new prefix, which count toward the quota and can \
                       push old revisions out of the history. It removes members and adds them \
                       again, and cancels any restore that is in progress.",
    },
};

/// The fault test of textbook mode. It also checks what pre-vote and check-quorum add.
pub(crate) static TEXTBOOK_WORKLOAD: Workload = Workload {
    client: |mut client| match client.number {
        0 => Box::pin(async {
            tokio::try_join!(partitions::run(client.fork()), run_all_kinds(client)).map(drop)
        }),
        _ => Box::pin(read_and_write(client, Api::Own)),
    },
    check: |history| {
        let mut results = (WORKLOAD.check)(history);
        results.extend(partitions::check(history));
        results
    },
    nemesis: NemesisConfig { is_timed: None, ..WORKLOAD.nemesis },
    ..WORKLOAD
};

/// Whether all members follow one leader. The workload may have removed a node.
fn has_one_leader(views: &[View]) -> bool {
    views.iter().filter(|view| view.role == RoleView::Leader).any(|leader| {
        let is_member = |view: &&View| leader.members.iter().any(|member| member.id == view.id);
        views.iter().filter(is_member).all(|view| view.leader == Some(leader.id))
    })
}

/// Runs a client of each kind, so that every guarantee is checked with any number of clients.
async fn run_all_kinds(mut client: Client) -> Result<(), Failure> {
    for address in client.addresses("raft") {
        tokio::spawn(stale_reads::run(client.fork(), address));
    }
    let restores = Box::pin(restores::run(client.fork()));
    let sessions = sessions::run(client.fork());
    let members = members::run(client.fork());
    // On the stack, the futures of all kinds would overflow it in an unoptimized build.
    let common = Box::pin(run_common_kinds(client.fork(), Api::Own));
    let until_stopped = async { client.wait_for(sessions).await.transpose() };
    tokio::try_join!(members, restores, common, until_stopped).map(drop)
}

/// Runs a client of each kind that needs only etcd's API.
async fn run_common_kinds(mut client: Client, api: Api) -> Result<(), Failure> {
    for _ in 0..WATCHES {
        // It ends during `finish`.
        tokio::spawn(watch::run(client.fork()));
    }
    let leases = Box::pin(leases::run(client.fork()));
    let registers = read_and_write(client.fork(), api);
    let replays = watch::replay_repeatedly(client.fork());
    // Two clients, so that their transactions conflict.
    let first = transactions::run(client.fork(), api);
    let second = transactions::run(client.fork(), api);
    let until_stopped = async {
        let all = async { tokio::try_join!(leases, replays) };
        client.wait_for(all).await.transpose()
    };
    tokio::try_join!(registers, first, second, until_stopped).map(drop)
}

/// Restores the members, completes what a short run has left unchecked, and reads every node.
async fn finish(mut client: Client) -> Result<(), Failure> {
    // A snapshot is forced by removing a follower, which a single node does not have.
    let has_followers = client.nodes("raft").len() > 1;
    let needs_snapshot = has_followers && !copies::has_forced_snapshot(&client.history());
    // The checkers report a cluster that stays incomplete, so the other steps still run.
    let restored = members::restore(&client, needs_snapshot).await;
    restores::finish(&mut client).await?;
    transactions::finish(&mut client, Api::Own).await?;
    watch::finish(&mut client).await?;
    leases::finish(&client).await?;
    let writer = sessions::finish(&mut client).await?;
    if restored.is_ok() {
        // A removal with an unknown outcome may have taken effect by now.
        members::restore(&client, false).await?;
    }
    let nodes = members::list_at_each_node(&client).await?;
    copies::read(&client, &nodes, Some(writer.lease)).await?;
    writer.close().await;
    restored
}

async fn read_and_write(mut client: Client, api: Api) -> Result<(), Failure> {
    let store = connect(&client)?;
    let mut session = store.session();
    let mut last_versions = BTreeMap::new();
    let mut serial = 0;
    while client.next().await {
        let key = format!("k{}", client.random.random_range(1..=KEYS));
        let name = format!("{}/{key}", client.run());
        let expected =
            client.random.random_bool(0.3).then(|| last_versions.get(&key).copied().unwrap_or(0));
        let choice = client.random.random_range(0..10);
        let (call, result) = if choice < 4 {
            let call = client.begin("get", json!({ "key": key }));
            let request = etcd::RangeRequest { key: name.into(), ..<_>::default() };
            let found = |range: etcd::RangeResponse| Reply::Found(range.kvs.first().map(Item::of));
            (call, store.send_to_any(request).await.map(found))
        } else if choice < 5 {
            let call = client.begin("delete", json!({ "key": key, "if_version": expected }));
            (call, delete(&store, name, expected).await)
        } else {
            // Every value is written once, so that a read shows which write it saw.
            serial += 1;
            let value = format!("{}.{serial}", client.number);
            let input = json!({ "key": key, "value": value, "if_version": expected });
            let call = client.begin("put", input);
            // A command of a session is retried until it has a response, and takes effect once.
            let in_session = api == Api::Own && client.number.is_multiple_of(2);
            let session = in_session.then_some(&mut session);
            (call, put(&store, session, (name, value), expected).await)
        };
        match result {
            Ok(response) => {
                let version = match &response {
                    Reply::Changed { version, .. } => *version,
                    Reply::Found(item) | Reply::ConditionFailed(item) => {
                        item.as_ref().map_or(0, |item| item.version)
                    }
                };
                last_versions.insert(key, version);
                call.succeeded(response);
            }
            Err(error) => {
                if let Error::NoSession(_) = error {
                    session = store.session();
                }
                if error.may_have_been_executed() {
                    call.unknown(error)
                } else {
                    call.failed(error)
                }
            }
        }
    }
    Ok(())
}

async fn put(
    store: &client::Client,
    session: Option<&mut Session>,
    (key, value): (String, String),
    expected: Option<i64>,
) -> Result<Reply, Error> {
    let name = key.clone().into();
    let value = value.into();
    let put = etcd::PutRequest { key: name, value, prev_kv: true, ..<_>::default() };
    let Some(expected) = expected else {
        let response = match session {
            Some(session) => session.send(put).await?,
            None => store.send(put).await?,
        };
        return Ok(Reply::changed(revision(&response.header), response.prev_kv.as_ref()));
    };
    let txn = conditional(key, expected, Request::RequestPut(put));
    Ok(conditional_reply(&match session {
        Some(session) => session.send(txn).await?,
        None => store.send(txn).await?,
    }))
}

async fn delete(
    store: &client::Client,
    key: String,
    expected: Option<i64>,
) -> Result<Reply, Error> {
    let delete =
        etcd::DeleteRangeRequest { key: key.clone().into(), prev_kv: true, ..<_>::default() };
    let Some(expected) = expected else {
        let response = store.send(delete).await?;
        return Ok(deletion_reply(revision(&response.header), &response));
    };
    let txn = conditional(key, expected, Request::RequestDeleteRange(delete));
    Ok(conditional_reply(&store.send(txn).await?))
}

/// Executes the write if the key has the expected `mod_revision`, and reads the key otherwise.
fn conditional(key: String, expected: i64, write: Request) -> etcd::TxnRequest {
    let read = etcd::RangeRequest { key: key.clone().into(), ..<_>::default() };
    etcd::TxnRequest {
        compare: vec![has_revision(key, expected)],
        success: operations([write]),
        failure: operations([Request::RequestRange(read)]),
    }
}

fn conditional_reply(txn: &etcd::TxnResponse) -> Reply {
    let version = revision(&txn.header);
    match txn.responses.first().and_then(|first| first.response.as_ref()) {
        Some(Response::ResponsePut(put)) => Reply::changed(version, put.prev_kv.as_ref()),
        Some(Response::ResponseDeleteRange(deletion)) => deletion_reply(version, deletion),
        Some(Response::ResponseRange(_) | Response::ResponseTxn(_)) | None => {
            Reply::ConditionFailed(ranges(txn).next().map(Item::of))
        }
    }
}

fn deletion_reply(version: i64, deletion: &etcd::DeleteRangeResponse) -> Reply {
    match deletion.deleted {
        // Nothing changed, so the request has no revision of its own.
        0 => Reply::Found(None),
        _ => Reply::changed(version, deletion.prev_kvs.first()),
    }
}

/// Checks that each operation takes effect at one instant between its invocation and its response.
fn check_linearizability(history: &History) -> CheckResult {
    let title = "Reads and writes are linearizable: every read sees the latest write";
    let result = fault_test::checkers::store::check(history, "raft/linearizable", title);
    result.expect("the clients record the operations of this model")
}
