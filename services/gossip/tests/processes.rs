//! Tests real nodes on loopback. Crashes, pauses and partitions are covered by `ensemble test
//! gossip`.

use std::fs::{self, File};
use std::io::Write as _;
use std::process::Stdio;
use std::time::Duration;

use chassis::client::channel::Connector;
use chassis::client::{AnyNode, CallError};
use gossip::client::{Client, MemberState};
use testing::cluster::Cluster;
use testing::commands::Shell;
use testing::http::until_reported;
use testing::process::{Process, Signal, command, free_address, isolated};
use testing::wait::{DEADLINE, until, until_ok};

/// Starts the nodes 1 to `count`, which know the first one. Waits until all know each other.
async fn start(count: usize) -> Cluster<usize> {
    let mut group = Cluster::new(|group, id: usize| {
        let mut node = command(env!("CARGO_BIN_EXE_gossip-node"));
        node.env("GOSSIP_ID", id.to_string()).env("GOSSIP_ADDRESS", group.address(id));
        node.env("GOSSIP_PEERS", group.member_list("", [1]));
        node.env("ENSEMBLE_INSTANCE", format!("gossip-{id}"));
        node
    });
    group.run_all(1..=count);
    wait_for_members(&group.addresses(1..=count), MemberState::Alive, count).await;
    group
}

fn client(address: &str) -> Client {
    AnyNode::new(Connector::new(None), &[address.to_owned()], DEADLINE)
        .map(Client)
        .expect("an address")
}

/// Waits until all these nodes see `count` members in this state.
async fn wait_for_members(addresses: &[String], state: MemberState, count: usize) {
    for client in addresses.iter().map(|address| client(address)) {
        until_ok(async || {
            let members = client.members().await.expect("it responds");
            let matching = members.iter().filter(|member| member.state() == state).count();
            (matching == count).then_some(()).ok_or(members)
        })
        .await;
    }
}

#[tokio::test]
async fn crashed_member_is_reported_as_unreachable_but_a_stopped_one_is_not() {
    let mut group = start(3).await;
    for peer in ["gossip-2", "gossip-3"] {
        until_reported(group.address(1), peer, Some("1")).await;
    }
    group[2].signal(Signal::TERM);
    group.kill(3);
    wait_for_members(&group.addresses([1]), MemberState::Down, 2).await;
    until_reported(group.address(1), "gossip-2", None).await;
    until_reported(group.address(1), "gossip-3", Some("0")).await;
}

#[tokio::test]
async fn node_with_a_duplicate_id_exits_and_names_the_first() {
    let group = start(2).await;
    let log = group.spawn(2, &[("GOSSIP_ADDRESS", &free_address())]).expect_failure(DEADLINE).await;
    assert!(log.contains(group.address(2)), "{log}");
    wait_for_members(&group.addresses(1..=2), MemberState::Alive, 2).await;
}

#[tokio::test]
async fn nodes_of_machines_txt_prompt_for_their_names_and_spread_words() {
    spread_words_as_in_the_original_spec(&[]).await;
}

#[tokio::test]
async fn textbook_nodes_register_symmetrically_and_spread_words_by_either_rule() {
    let textbook = ("ENSEMBLE_TEXTBOOK", "on");
    spread_words_as_in_the_original_spec(&[textbook]).await;
    spread_words_as_in_the_original_spec(&[textbook, ("GOSSIP_VARIANT", "course")]).await;
}

/// The user writes machines.txt, and types at each node its name, a count, and that many names.
/// l1 names no peer, so it gets the words of l2 only because registration is symmetric.
async fn spread_words_as_in_the_original_spec(variables: &[(&str, &str)]) {
    let [one, two, three] = [(); 3].map(|()| free_address());
    let directory = tempfile::tempdir().expect("a directory");
    let directory = directory.path();
    let machines = format!(r#"{{"l1": "{one}", "l2": "{two}", "l3": "{three}"}}"#);
    fs::write(directory.join("machines.txt"), machines).expect("it is written");
    fs::write(directory.join("words.txt"), "1\nquince\n").expect("it is written");
    let start = |name: &str, arguments: &[&str], input: &str, word_ms: &str| {
        let mut command = isolated(env!("CARGO_BIN_EXE_gossip-node"));
        command.args(arguments).current_dir(directory).env("GOSSIP_WORD_MS", word_ms);
        command.envs(variables.iter().copied()).stdin(Stdio::piped()).stderr(Stdio::null());
        let output = File::create(directory.join(name)).expect("a file");
        let mut node = Process::spawn(command.stdout(output));
        node.child.stdin.take().expect("a pipe").write_all(input.as_bytes()).expect("it reads");
        node
    };
    let _second = start("l2", &[], "l2\n1\nl1\ntyped early\n", "100");
    client(&two).members().await.expect("l2 runs before l1");
    let _first = start("l1", &[], "l1\n0\n", "0");
    wait_for_members(&[one.clone(), two.clone()], MemberState::Alive, 2).await;
    let _third = start("l3", &["l3"], "", "0");
    wait_for_members(&[one, two, three], MemberState::Alive, 3).await;
    for expected in ["quince <- l2", "typed early <- l2"] {
        until_ok(async || {
            let output = fs::read_to_string(directory.join("l1")).expect("a file");
            output.lines().any(|line| line == expected).then_some(()).ok_or(output)
        })
        .await;
    }
}

#[tokio::test]
async fn invalid_input_is_rejected_with_a_reason() {
    for (name, value, reason) in [
        ("GOSSIP_PEERS", "2=127.0.0.1", "node 2 has the invalid address '127.0.0.1'"),
        ("GOSSIP_PEERS", "2=a:1,2=b:1", "node 2 is listed twice"),
        ("GOSSIP_ID", "node", "must end with a number, but 'node' does not"),
        ("GOSSIP_VARIANT", "blind", "GOSSIP_VARIANT must be course, or one of feedback-coin"),
        ("GOSSIP_K", "0", "GOSSIP_K must be at least 1, but is 0"),
    ] {
        let node = Process::start(env!("CARGO_BIN_EXE_gossip-node"), [(name, value)]);
        let log = node.expect_failure(DEADLINE).await;
        assert!(log.contains(reason), "{log}");
    }
    let group = start(1).await;
    let error =
        client(group.address(1)).publish(None, &"x".repeat(1_025)).await.expect_err("too long");
    let CallError::Rejected(status) = error else { panic!("{error}") };
    assert_eq!(status.message(), "text: must be at most 1024 bytes long, but is 1025");
}

#[tokio::test]
async fn full_map_names_its_limit() {
    let group = start(1).await;
    let client = client(group.address(1));
    let mut writes = tokio::task::JoinSet::new();
    for key in (0..1_000).map(|number| number.to_string()) {
        let client = client.clone();
        writes.spawn(async move { client.publish(Some(&key), "").await.expect("there is room") });
        if writes.len() == 50 {
            writes.join_next().await.expect("a write").expect("it succeeds");
        }
    }
    writes.join_all().await;
    let error = Shell::new(gossip_tools::SYSTEM.commands, &group.addresses([1]))
        .fail("put more text", 1)
        .await;
    assert!(
        error.contains("'more', because the map has reached its limit of 1000 keys"),
        "{error}"
    );
}

#[tokio::test]
async fn commands_use_any_node_or_the_one_that_is_named() {
    let group = start(2).await;
    let addresses = group.addresses(1..=2);
    let shell = Shell::new(gossip_tools::SYSTEM.commands, &addresses);
    let prints = async |line: &str, expected: &str| {
        let attempt = async || shell.run(line).await.text.contains(expected).then_some(());
        until(&group[1], attempt).await;
    };
    prints("send hello to all", "all 2 members have it after ").await;
    shell.succeed("put motd hi\x07 --node 2").await;
    prints("get motd --node 1", "hi\\x07\n").await;
    prints("list mo", "KEY   VALUE   SET BY\nmotd  hi\\x07  2\n").await;
    assert_eq!(shell.fail("get none", 3).await, "none: there is no such key");
    let watched = tokio::select! {
        watched = shell.run_until("watch mo", 1) => watched.text,
        // The command prints nothing when its watch starts, so the write is repeated.
        () = async { loop { shell.succeed("put mood good\x07").await; } } => unreachable!(),
    };
    assert!(watched.ends_with(": mood = good\\x07\n"), "{watched}");
    let watched = tokio::select! {
        watched = shell.run_until("watch tip --node 1", 2) => watched.text,
        () = async {
            loop {
                shell.succeed("put tip x --node 1").await;
                shell.succeed("delete tip --node 1").await;
            }
        } => unreachable!(),
    };
    assert!(watched.contains("1: tip is deleted\n"), "{watched}");
    shell.succeed("delete motd --node 1").await;
    assert_eq!(shell.fail("get motd --node 1", 3).await, "motd: there is no such key");
    assert!(!shell.succeed("list --node 1").await.text.contains("motd"));
    assert_eq!(shell.fail("delete none", 3).await, "none: there is no such key");
    assert!(shell.fail("check --node 1", 2).await.contains("cannot use --node"));
    prints("members", &format!("2     {}  alive", addresses[1])).await;
    let passed = async || {
        let checked = shell.run("check --during 0.3").await;
        checked.json.first()?[0]["passed"].as_bool().filter(|_| checked.failure.is_none())
    };
    assert!(until(&group[1], passed).await);
}

#[tokio::test]
async fn watch_skips_a_paused_node_and_shows_random_words() {
    // It accepts connections and never responds, like a paused process.
    let paused = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let addresses = [paused.local_addr().expect("an address").to_string(), free_address()];
    let variables = [("GOSSIP_ADDRESS", &*addresses[1]), ("GOSSIP_WORD_MS", "10")];
    let _node = Process::start(env!("CARGO_BIN_EXE_gossip-node"), variables);
    wait_for_members(&addresses[1..], MemberState::Alive, 1).await;
    // Shorter than the 30 s after which an unresponsive connection times out.
    let nodes = AnyNode::new(Connector::new(None), &addresses, Duration::from_secs(14));
    let mut watch = Client(nodes.expect("addresses")).watch(None).await.expect("one responds");
    tokio::time::timeout(DEADLINE, watch.next()).await.expect("in time").expect("a word");
}
