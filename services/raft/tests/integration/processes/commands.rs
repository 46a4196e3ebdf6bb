//! `ensemble raft …` on real nodes, without a terminal.

use proto::compat;
use proto::compat::raft_service_client::RaftServiceClient;
use proto::etcdserverpb::RangeRequest;
use raft::client::Error;
use raft_tools::SYSTEM;
use serde_json::{Value, json};
use testing::commands::Shell;
use testing::wait::until_ok;

use super::cluster::{LONG_ELECTION_TIMEOUTS, RaftCluster, get, put};

async fn start(nodes: u64, timeouts: &[(&'static str, &str)]) -> (RaftCluster, Shell) {
    let variables = [&[("ENSEMBLE_FAULTS", "on")][..], timeouts].concat();
    let cluster = RaftCluster::start(nodes, &variables).await;
    let shell = Shell::new(SYSTEM.commands, &cluster.addresses());
    (cluster, shell)
}

/// Repeats a command that the cluster may reject while it elects a leader or changes its members.
async fn eventually(shell: &Shell, command: &str) -> Value {
    until_ok(async || {
        let mut output = shell.run(command).await;
        output.failure.map_or_else(|| Ok(output.json.remove(0)), |failure| Err((command, failure)))
    })
    .await
}

#[tokio::test]
async fn keys_are_set_read_and_deleted() {
    let (_cluster, shell) = start(1, &[]).await;
    let first = shell.succeed("put greeting hello").await;
    assert!(first.text.starts_with("greeting is set at revision 2"), "{}", first.text);
    let item = &shell.succeed("get greeting --stale").await.json[0];
    assert_eq!([&item["key"], &item["value"]], ["greeting", "hello"]);
    let second = &shell.succeed("put greeting -x").await.json[0];
    assert_eq!([&second["done"], &second["previous"]], [&json!(true), &item["mod_revision"]]);
    shell.succeed("delete greeting").await;
    for command in ["get greeting", "delete greeting"] {
        assert_eq!(shell.fail(command, 3).await, "greeting: there is no such key");
    }
    // Conditions.
    let revision = &shell.succeed("put k 1 --if-absent").await.json[0]["revision"];
    let error = shell.fail("put k 2 --if-absent", 3).await;
    assert_eq!(error, format!("k: the condition does not hold: it has 1 at revision {revision}"));
    shell.succeed(&format!("put k 2 --if-revision {revision}")).await;
    shell.fail(&format!("put k 3 --if-revision {revision}"), 3).await;
    shell.succeed("put k 3 --if-value 2").await;
    shell.fail("delete k --if-value 2", 3).await;
    shell.succeed("cas k 3 4").await;
    let failed = &shell.run("cas k 3 5").await.json[0];
    assert_eq!([&failed["done"], &failed["current"]["value"]], [&json!(false), &json!("4")]);
    assert!(shell.fail("cas none x y", 3).await.contains("there is no such key"));
}

#[tokio::test]
async fn keys_and_changes_are_listed_in_order() {
    let cluster = RaftCluster::start(1, &[("RAFT_STORE_MIB", "16")]).await;
    let shell = Shell::new(SYSTEM.commands, &cluster.addresses());
    for key in ["b/2", "a", "b/1", "b/3", "c"] {
        shell.succeed(&format!("put {key} x")).await;
    }
    shell.succeed("delete b/2").await;
    let changes = shell.succeed("watch b/ --after 0 --count 4").await;
    let lines = changes.text.lines().collect::<Vec<_>>();
    assert!(lines[0].ends_with(" set b/2 x") && lines[3].ends_with(" deleted b/2"), "{lines:?}");
    assert_eq!([&changes.json[0]["value"], &changes.json[3]["event"]], ["x", "deleted"]);
    // These values exceed a page, and those that are replaced exceed the history.
    let client = cluster.client();
    for number in (0..6).chain(0..3) {
        client.send(put(format!("d/{number}"), vec![b'x'; 1 << 20])).await.unwrap();
    }
    for (command, expected) in [
        ("list b/", &["b/1", "b/3"][..]),
        ("list --limit 2", &["a", "b/1"]),
        ("list b/ --after b/1 --stale", &["b/3"]),
        ("list d/", &["d/0", "d/1", "d/2", "d/3", "d/4", "d/5"]),
        ("list e", &[]),
    ] {
        let pages = shell.succeed(command).await.json;
        let items = pages.iter().flat_map(|page| page.as_array().expect("a list"));
        assert_eq!(items.map(|item| &item["key"]).collect::<Vec<_>>(), expected, "{command}");
    }
    let first = RangeRequest { revision: 2, ..get("a") };
    let Err(Error::Compacted { earliest }) = client.send(first).await else { panic!() };
    let error = shell.fail("watch --after 1", 1).await;
    assert!(error.contains(&format!("before revision {earliest} was compacted")), "{error}");
    shell.succeed(&format!("watch --after {} --count 1", earliest - 1)).await;
}

#[tokio::test]
async fn lease_is_kept_alive_until_it_is_revoked() {
    let (mut cluster, shell) = start(3, &[]).await;
    let lease = &shell.succeed("lease grant 10").await.json[0];
    assert_eq!(lease["ttl_ms"], 10_000);
    let id = lease["id"].as_u64().expect("a number");
    shell.succeed(&format!("put lock me --lease {id}")).await;
    assert_eq!(shell.succeed(&format!("lease keep {id} --once")).await.json[0], *lease);
    assert_eq!(shell.succeed(&format!("lease show {id}")).await.json[0]["keys"], 1);
    let keep = format!("lease keep {id}");
    let revoke = async {
        let leader = cluster.leader().await;
        cluster.nodes.kill(leader);
        // The lease must have been renewed if it outlives a later one with the same TTL.
        let other = &shell.succeed("lease grant 10").await.json[0]["id"];
        shell.succeed(&format!("put other me --lease {other}")).await;
        let ended = shell.succeed("watch other --after 0 --count 2").await;
        assert_eq!(ended.json[1]["event"], "deleted");
        shell.succeed(&format!("lease revoke {id}")).await.json
    };
    let (error, revoked) = tokio::join!(shell.fail(&keep, 1), revoke);
    assert_eq!(error, format!("lease {id} has ended"));
    assert_eq!(revoked, [json!({ "done": true, "revision": 5 })]);
    let error = shell.fail(&keep, 1).await;
    assert_eq!(error, format!("keep: there is no lease {id}; it may have expired"));
}

#[tokio::test]
async fn status_shows_every_node_and_which_do_not_respond() {
    let (mut cluster, shell) = start(2, &LONG_ELECTION_TIMEOUTS).await;
    let table = shell.succeed("status").await.text;
    let rows = table.lines().collect::<Vec<_>>();
    assert!(rows[1].starts_with("1 ") && rows[2].starts_with("2 "), "{table}");
    assert!(table.contains("leader") && table.contains("follower"), "{table}");
    // A shell with one address learns of the other node from the first.
    let one = Shell::new(SYSTEM.commands, &[cluster.nodes.address(1).to_owned()]);
    assert_eq!(one.succeed("status").await.json[0].as_array().map(Vec::len), Some(2));

    cluster.nodes.kill(2);
    assert!(shell.fail("status", 1).await.starts_with("no response from 127.0.0.1:"));
    assert!(one.fail("status", 1).await.contains("list them all in --endpoints"));
    let row = &shell.run("status").await.json[0][1];
    assert_eq!([&row["node"], &row["status"]], [&json!(2), &Value::Null]);
    assert!(row["error"].as_str().is_some_and(|error| error.contains("refused")), "{row}");
}

#[tokio::test]
async fn backup_is_restored_with_its_leases() {
    let (cluster, shell) = start(1, &[]).await;
    let grant = proto::etcdserverpb::LeaseGrantRequest { id: 7, ttl: 600 };
    cluster.client().session().send(grant).await.unwrap();
    let leased = proto::etcdserverpb::PutRequest { lease: 7, ..put("k", "1") };
    cluster.client().session().send(leased).await.unwrap();
    let before = cluster.client().send(get("k")).await.unwrap().kvs;
    let file = cluster.nodes.directory().join("backup");
    shell.succeed(&format!("backup {}", file.display())).await;
    shell.succeed("put k 2").await;
    let restored = shell.succeed(&format!("restore {} --replace", file.display())).await;
    assert_eq!(restored.json[0]["leases"], 1);
    assert_eq!(cluster.client().send(get("k")).await.unwrap().kvs, before);
}

#[tokio::test]
async fn members_and_leadership_change() {
    let (cluster, shell) = start(3, &LONG_ELECTION_TIMEOUTS).await;
    let (_, next) = cluster.leader_and_follower().await;
    assert_eq!(eventually(&shell, &format!("transfer {next}")).await["leader"], next);
    let leader = &shell.succeed("leader").await.json[0];
    let id = leader["id"].as_u64().expect("a number");
    assert_eq!(leader["address"], cluster.nodes.address(id));

    let other = 1 + id % 3;
    let member_role = async || {
        let members = &shell.succeed("member list").await.json[0];
        members[other as usize - 1]["role"].clone()
    };
    eventually(&shell, &format!("member remove {other}")).await;
    let add = format!("member add {other} {} --learner", cluster.nodes.address(other));
    eventually(&shell, &add).await;
    assert_eq!(member_role().await, "learner");
    // The learner has to catch up first.
    eventually(&shell, &format!("member promote {other}")).await;
    assert_eq!(member_role().await, "voter");
    let error = shell.fail("member promote 9", 1).await;
    assert!(error.starts_with("member 9: ") && error.contains("not found"), "{error}");

    assert_eq!(shell.succeed("snapshot").await.json.len(), 3);
    assert_eq!(shell.succeed("snapshot 2").await.json[0]["address"], cluster.nodes.address(2));
    shell.succeed(&format!("suspend {other} 1")).await;
    let error = shell.fail("suspend 9 7", 1).await;
    assert_eq!(error, "there is no node 9; use HOST:PORT or one of 1, 2, 3");
}

#[tokio::test]
async fn legacy_client_is_served_without_settings() {
    let cluster = RaftCluster::start(1, &[]).await;
    eventually(&Shell::new(SYSTEM.commands, &cluster.addresses()), "put word hello").await;
    let mut client = RaftServiceClient::new(cluster.channel(1).await);
    let leader = client.get_leader(compat::GetLeaderRequest {}).await.unwrap().into_inner();
    assert_eq!((leader.leader_id, &*leader.address), (1, cluster.nodes.address(1)));
    client.set_val(compat::SetValRequest { key: "k".into(), value: -5 }).await.unwrap();
    let get = |key: &str| compat::GetValRequest { key: key.into() };
    assert_eq!(client.get_val(get("k")).await.unwrap().into_inner().value, -5);
    assert!(client.get_val(get("word")).await.unwrap_err().message().contains("not an int32"));
    client.suspend(compat::SuspendRequest { period: f32::NAN }).await.unwrap_err();
    client.suspend(compat::SuspendRequest { period: 0.5 }).await.unwrap();
}
