//! Tests real nodes on loopback. Crashes, pauses and partitions are covered by `ensemble test
//! multicast`.

use std::io::Write as _;
use std::time::Duration;

use chassis::client::channel::Connector;
use chassis::client::inject::Injection;
use chassis::client::{AnyNode, CallError};
use multicast::client::pb::get_status_response::Phase;
use multicast::client::{Client, Watch};
use rustix::process::Signal;
use testing::cluster::Cluster;
use testing::commands::Shell;
use testing::process::{Process, command, free_address, isolated};
use testing::wait::{DEADLINE, until, until_logged};

/// No member is removed because the machine is busy.
const LONG_TIMEOUT: (&str, &str) = ("MULTICAST_SUSPECT_MS", "10000");
/// Logs each new link to another node.
const LOG_LINKS: (&str, &str) = ("ENSEMBLE_LOG", "info,chassis::peers=debug");

/// Nodes with these initial members. They do not run yet.
fn nodes(initial_size: usize) -> Cluster<usize> {
    Cluster::new(move |group, id: usize| {
        let mut node = command(env!("CARGO_BIN_EXE_multicast-node"));
        node.env("MULTICAST_ID", id.to_string());
        node.env("MULTICAST_NODES", group.member_list("", 1..=initial_size));
        node
    })
}

/// Starts the nodes 1 to 3, and waits until they are members.
async fn start() -> Cluster<usize> {
    let mut group = nodes(3);
    for id in 1..=3 {
        group.run_with(id, &[LONG_TIMEOUT, LOG_LINKS, ("ENSEMBLE_FAULTS", "on")]);
    }
    for id in 1..=3 {
        let client = client(&group, id);
        until(&group[id], async || {
            let status = client.status().await.ok()?;
            let is_linked = group[id].log().matches("linked").count() >= 2;
            (is_linked && status.phase() == Phase::Member).then_some(())
        })
        .await;
    }
    group
}

fn client(group: &Cluster<usize>, id: usize) -> Client {
    let nodes = AnyNode::new(Connector::new(None), &group.addresses([id]), DEADLINE);
    nodes.map(Client).expect("an address")
}

/// Sends a text as Ann through one node, and waits until it is delivered.
async fn say(group: &Cluster<usize>, id: usize, text: &str) {
    client(group, id).author("ann").send(&[text.to_owned()]).await.expect("it is delivered");
}

/// Opens a watch at node 1, which may continue at the other nodes.
async fn watch_at_first_node(group: &Cluster<usize>) -> Watch {
    let any_node =
        AnyNode::new(Connector::new(None), &group.addresses(1..=3), DEADLINE).map(Client);
    let mut watch = any_node.expect("addresses").watch(0);
    watch.open().await.expect("it opens");
    watch
}

/// Waits for the next post, and returns its texts.
async fn next_texts(mut watch: Watch) -> Vec<String> {
    let texts = async {
        loop {
            if let Some(post) = watch.next().await.expect("a batch").posts.pop() {
                return post.texts;
            }
        }
    };
    tokio::time::timeout(DEADLINE, texts).await.expect("the watch returns a post")
}

/// Starts a second process as node 1, at this address.
fn start_duplicate(group: &Cluster<usize>, address: &str) -> Process {
    let members = format!("1={address},2={},3={}", group.address(2), group.address(3));
    group.spawn(1, &[("MULTICAST_NODES", &members)])
}

#[tokio::test]
async fn duplicate_node_and_other_initial_members_are_rejected_with_the_reason() {
    let group = start().await;
    let address = free_address();
    let duplicate = start_duplicate(&group, &address).expect_failure(DEADLINE).await;
    assert!(duplicate.contains(&format!("its twin at {}", group.address(1))), "{duplicate}");
    let fourth = group.spawn(4, &[("MULTICAST_NODES", &group.member_list("", 1..=4))]);
    let reason = "node 4 lists the initial members 1, 2, 3, 4, not 1, 2, 3";
    until_logged(&fourth, reason).await;
}

#[tokio::test]
async fn group_that_grows_and_shrinks_tolerates_a_failure() {
    let mut group = start().await;
    say(&group, 1, "before").await;
    for id in 4..=7 {
        group.run_with(id, &[("MULTICAST_ADDRESS", group.address(id)), LONG_TIMEOUT]);
    }
    let shell = Shell::new(multicast_tools::SYSTEM.commands, &group.addresses([7]));
    until_logged(&group[7], "is a member").await;
    assert!(shell.succeed("watch --count 1").await.text.ends_with("ann: before\n"));
    until(&group[7], async || {
        (shell.succeed("members").await.json[0][0]["nodes"] == 7).then_some(())
    })
    .await;

    (4..=7).for_each(|id| group[id].signal(Signal::TERM));
    for id in 4..=7 {
        assert!(group[id].wait_for_exit(DEADLINE).await.success(), "{}", group[id].log());
    }
    group[1].signal(Signal::KILL);
    // Two out of three are enough.
    say(&group, 2, "after").await;
}

#[tokio::test]
async fn member_joins_again_after_another_process_has_run_in_its_place() {
    let group = start().await;
    let member = &group[1];
    say(&group, 1, "before").await;
    member.signal(Signal::STOP);
    let duplicate = start_duplicate(&group, &free_address());
    until_logged(&duplicate, "is a member").await;
    drop(duplicate);
    member.signal(Signal::CONT);
    until_logged(member, "another process has used its id").await;
    say(&group, 1, "after").await;
    let mut watch = client(&group, 1).watch(10);
    let mut texts = Vec::new();
    while texts.len() < 2 {
        let posts = watch.next().await.expect("a batch").posts;
        texts.extend(posts.into_iter().flat_map(|post| post.texts));
    }
    assert_eq!(texts, ["before", "after"]);
}

#[tokio::test]
async fn watch_that_fails_over_before_its_first_batch_misses_nothing() {
    let group = start().await;
    let watch = watch_at_first_node(&group).await;
    group[1].signal(Signal::KILL);
    say(&group, 2, "during the failover").await;
    assert_eq!(next_texts(watch).await, ["during the failover"]);
}

/// Containers and pods are paused by injection, which leaves the node's gRPC server running.
#[tokio::test]
async fn watch_leaves_a_node_with_an_injected_pause() {
    let group = start().await;
    let watch = watch_at_first_node(&group).await;
    let pause = Injection::Pause { for_ms: 600_000 };
    pause.inject(&Connector::new(None), group.address(1)).await.expect("it accepts faults");
    say(&group, 2, "during the pause").await;
    assert_eq!(next_texts(watch).await, ["during the pause"]);
}

#[tokio::test]
async fn minority_stops_and_reports_the_reason() {
    let mut group = start().await;
    group.kill(2);
    group.kill(3);
    let alone = Client(client(&group, 1).0.with_deadline(Duration::from_millis(300)));
    until(&group[1], async || {
        let error = alone.author("ann").send(&["alone".to_owned()]).await.expect_err("it is alone");
        error.to_string().contains("cannot reach a majority").then_some(())
    })
    .await;
    assert_eq!(client(&group, 1).status().await.expect("it responds").phase(), Phase::NoQuorum);
}

#[tokio::test]
async fn commands_chat_and_check() {
    let group = start().await;
    let shell = Shell::new(multicast_tools::SYSTEM.commands, &group.addresses(1..=3));
    shell.set_input("one\n\ntwo");
    let chat = shell.succeed("chat ann").await;
    assert!(chat.text.ends_with("ann: one\nann: two\n"), "{chat:?}");
    shell.succeed("send --node 3 --name bob three words here").await;
    let watched = shell.succeed("watch --count 3").await;
    assert!(watched.text.ends_with("ann: two\nbob: three words here\n"), "{watched:?}");
    assert_eq!(watched.json.last().expect("a message")["name"], "bob");
    assert_eq!(watched.json.last().expect("a message")["node"], 3);
    let members = shell.succeed("members").await;
    assert_eq!(members.json[0][2]["state"], "member", "{members:?}");
    let passed = async || shell.succeed("check --during 0.3").await.json[0][0]["passed"].as_bool();
    assert!(until(&group[1], passed).await);
    client(&group, 1).author("\x1b[2J").send(&["a\nbob: b".to_owned()]).await.expect("delivered");
    let forged = shell.succeed("watch --count 4").await.text;
    assert!(forged.ends_with("\\x1b[2J: a\\nbob: b\n"), "{forged}");
    shell.set_input("x".repeat(40_000));
    let endless = shell.fail("chat ann", 1).await;
    assert!(endless.contains("a line of the input is longer than"), "{endless}");
    shell.set_input(b"valid\n\xff\nlater\n");
    assert!(shell.fail("chat ann", 1).await.contains("a line is not UTF-8"));
    assert!(shell.succeed("watch --count 5").await.text.ends_with("ann: valid\n"));
    assert_eq!(shell.succeed("send --all hi").await.json[0]["senders"], 3);
    let error = client(&group, 1).author("ann").send(&["x".repeat(40_000)]).await;
    let Err(CallError::Rejected(status)) = error else { panic!("{error:?}") };
    assert!(status.message().starts_with("texts: 40"), "{status}");
}

#[tokio::test]
async fn node_generates_words() {
    let mut group = nodes(1);
    group.run_with(1, &[("MULTICAST_WORD_MS", "10")]);
    let shell = Shell::new(multicast_tools::SYSTEM.commands, &group.addresses([1]));
    let watched = tokio::time::timeout(DEADLINE, shell.succeed("watch --count 3")).await;
    let lines = watched.expect("words arrive").json;
    let is_word = |text: &str| !text.is_empty() && text.chars().all(char::is_alphabetic);
    let own = lines.iter().filter(|line| line["name"] == "1");
    let words = own.filter(|line| line["text"].as_str().is_some_and(is_word));
    assert_eq!(words.count(), 3, "{lines:?}");
}

/// Starts node `lN` as in the original spec: by its name, next to `peers.json`.
fn start_from_file(group: &Cluster<usize>, id: usize) -> Process {
    let mut command = isolated(env!("CARGO_BIN_EXE_multicast-node"));
    command.arg(format!("l{id}")).current_dir(group.directory());
    command.envs([("ENSEMBLE_TEXTBOOK", "on"), LOG_LINKS]);
    Process::run(&mut command)
}

async fn answer(node: &mut Process, reply: &str) {
    until_logged(node, "Start generating words?").await;
    writeln!(node.child.stdin.as_mut().expect("a pipe"), "{reply}").expect("the node reads");
}

fn nodes_of_peers_json(size: usize) -> Cluster<usize> {
    let group = nodes(size);
    let peers = (1..=size).map(|id| format!(r#""l{id}": "{}""#, group.address(id)));
    let peers = format!("{{{}}}", peers.collect::<Vec<_>>().join(", "));
    std::fs::write(group.directory().join("peers.json"), peers).expect("written");
    group
}

#[tokio::test]
async fn lines_typed_before_the_group_forms_are_delivered_once_and_in_order() {
    let group = nodes_of_peers_json(2);
    let mut first = start_from_file(&group, 1);
    // The first line ignores the question, and the second is not UTF-8.
    let mut input = first.child.stdin.take().expect("a pipe");
    input.write_all(b"one\n\xff\ntwo\n").expect("the node reads");
    drop(input);
    until_logged(&first, "waits for all nodes").await;
    let second = start_from_file(&group, 2);
    for node in [&first, &second] {
        until_logged(node, "l1 says: two (Lamport time ").await;
        let log = node.log();
        let texts =
            log.lines().filter_map(|line| line.strip_prefix("l1 says: ")?.split(' ').next());
        assert_eq!(texts.collect::<Vec<_>>(), ["one", "\u{fffd}", "two"], "{log}");
    }
    // Without a terminal to echo an answer, the prompt has to end its own line.
    until_logged(&second, "Start generating words? y/n:\n").await;
}

#[tokio::test]
async fn textbook_nodes_of_peers_json_chat_until_one_dies() {
    let group = nodes_of_peers_json(3);
    let mut processes = [1, 2, 3].map(|id| start_from_file(&group, id));
    for node in &mut processes[1..] {
        answer(node, "n").await;
    }
    say(&group, 1, "hello").await;
    // Each of the two ACKs carries a clock of at least 3, and its receipt is an event.
    let status = client(&group, 1).status().await.expect("it responds");
    assert!(status.view == 0 && status.clock >= 5, "{status:?}");
    answer(&mut processes[0], "y").await;
    for node in &processes {
        until_logged(node, "l1 says: ").await;
        assert!(!node.log().contains("l2 says: "), "{}", node.log());
    }

    processes[2].signal(Signal::KILL);
    processes[2].wait_for_exit(DEADLINE).await;
    let restarted = start_from_file(&group, 3);
    until_logged(&restarted, "linked").await;
    // Longer than a view change would take.
    let impatient = Client(client(&group, 2).0.with_deadline(Duration::from_secs(2)));
    impatient.author("bob").send(&["anyone?".to_owned()]).await.expect_err("it waits for l3");
    assert_eq!(client(&group, 3).status().await.expect("it responds").phase(), Phase::Joining);
}

#[tokio::test]
async fn list_and_file_of_nodes_exclude_each_other() {
    let node = nodes(1).spawn(1, &[("MULTICAST_PEERS", "peers.json")]);
    let log = node.expect_failure(DEADLINE).await;
    assert!(log.contains("MULTICAST_NODES and MULTICAST_PEERS both"), "{log}");
}
