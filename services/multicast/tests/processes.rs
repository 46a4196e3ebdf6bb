//! Real nodes on loopback. `ensemble test multicast` kills, pauses and partitions them.

use std::time::Duration;

use chassis::client::channel::Connector;
use chassis::client::{AnyNode, CallError};
use multicast::client::Client;
use multicast::client::pb::get_status_response::Phase;
use rustix::process::Signal;
use testing::commands::Shell;
use testing::process::{Process, free_address};
use testing::wait::until;

/// Longer than anything here takes, even on a busy machine.
const DEADLINE: Duration = Duration::from_secs(60);

struct Group {
    addresses: Vec<String>,
    nodes: Vec<Process>,
}

impl Group {
    async fn start() -> Self {
        let addresses = [free_address(), free_address(), free_address()].to_vec();
        // No member is removed because the machine is busy.
        let long_timeout = [("MULTICAST_SUSPECT_MS", "10000")];
        let nodes = (0..3).map(|node| start_node(node, &addresses, &long_timeout));
        let group = Self { nodes: nodes.collect(), addresses };
        for (index, node) in group.nodes.iter().enumerate() {
            let client = group.client(index);
            until(node, async || {
                let status = client.status().await.ok()?;
                let is_linked = node.log().matches("linked").count() >= 2;
                (is_linked && status.phase() == Phase::Member).then_some(())
            })
            .await;
        }
        group
    }

    fn client(&self, node: usize) -> Client {
        let address = std::slice::from_ref(&self.addresses[node]);
        AnyNode::new(Connector::new(None), address, DEADLINE).map(Client).expect("an address")
    }
}

/// Starts a node with these addresses of all nodes, and with additional settings.
fn start_node(node: usize, addresses: &[String], overrides: &[(&str, &str)]) -> Process {
    let nodes = (1..).zip(addresses).map(|(id, address)| format!("{id}={address}"));
    let id = (node + 1).to_string();
    let nodes = nodes.collect::<Vec<_>>().join(",");
    let required = [("MULTICAST_ID", &*id), ("MULTICAST_NODES", &nodes)];
    let variables = required.into_iter().chain(overrides.iter().copied());
    Process::start(env!("CARGO_BIN_EXE_multicast-node"), variables)
}

#[tokio::test]
async fn duplicate_node_and_other_initial_members_are_rejected_with_the_reason() {
    let group = Group::start().await;
    let mut addresses = group.addresses.clone();
    addresses[0] = free_address();
    let duplicate = start_node(0, &addresses, &[]).expect_failure(DEADLINE).await;
    assert!(
        duplicate.contains(&format!("1 at {} claims to be node 1", addresses[0])),
        "{duplicate}"
    );
    let fourth = start_node(3, &[group.addresses.clone(), vec![free_address()]].concat(), &[]);
    let reason = "node 4 lists the initial members 1, 2, 3, 4, not 1, 2, 3";
    until(&fourth, async || fourth.log().contains(reason).then_some(())).await;
}

#[tokio::test]
async fn group_that_grows_and_shrinks_tolerates_a_failure() {
    let mut group = Group::start().await;
    group.client(0).author("ann").send(&["before".to_owned()]).await.expect("delivered");
    for node in 3..7 {
        group.addresses.push(free_address());
        let settings =
            [("MULTICAST_ADDRESS", &*group.addresses[node]), ("MULTICAST_SUSPECT_MS", "10000")];
        group.nodes.push(start_node(node, &group.addresses[..3], &settings));
    }
    let shell = Shell::new(multicast_tools::SYSTEM.commands, &group.addresses[6..]);
    until(&group.nodes[6], async || group.nodes[6].log().contains("is a member").then_some(()))
        .await;
    assert!(shell.succeed("watch --count 1").await.text.ends_with("ann: before\n"));
    until(&group.nodes[6], async || {
        (shell.succeed("members").await.json[0][0]["nodes"] == 7).then_some(())
    })
    .await;

    group.nodes[3..].iter().for_each(|node| node.signal(Signal::TERM));
    for node in &mut group.nodes[3..] {
        assert!(node.wait_for_exit(DEADLINE).await.success(), "{}", node.log());
    }
    group.nodes[0].signal(Signal::KILL);
    group.client(1).author("ann").send(&["after".to_owned()]).await.expect("two of three suffice");
}

#[tokio::test]
async fn member_joins_again_after_another_process_has_run_in_its_place() {
    let group = Group::start().await;
    let member = &group.nodes[0];
    let client = group.client(0);
    client.author("ann").send(&["before".to_owned()]).await.expect("delivered");
    member.signal(Signal::STOP);
    let mut addresses = group.addresses.clone();
    addresses[0] = free_address();
    let duplicate = start_node(0, &addresses, &[]);
    until(&duplicate, async || duplicate.log().contains("is a member").then_some(())).await;
    drop(duplicate);
    member.signal(Signal::CONT);
    until(member, async || member.log().contains("has run as this node").then_some(())).await;
    client.author("ann").send(&["after".to_owned()]).await.expect("delivered");
    let mut watch = client.watch(10);
    let mut texts = Vec::new();
    while texts.len() < 2 {
        let posts = watch.next().await.expect("a batch").posts;
        texts.extend(posts.into_iter().flat_map(|post| post.texts));
    }
    assert_eq!(texts, ["before", "after"]);
}

#[tokio::test]
async fn watch_that_fails_over_before_its_first_batch_misses_nothing() {
    let group = Group::start().await;
    let any_node = AnyNode::new(Connector::new(None), &group.addresses, DEADLINE).map(Client);
    let mut watch = any_node.expect("addresses").watch(0);
    watch.open().await.expect("it opens at the first node");
    group.nodes[0].signal(Signal::KILL);
    let mut author = group.client(1).author("ann");
    author.send(&["during the failover".to_owned()]).await.expect("delivered");
    let first_text = async {
        loop {
            if let Some(post) = watch.next().await.expect("a batch").posts.pop() {
                return post.texts;
            }
        }
    };
    let texts = tokio::time::timeout(DEADLINE, first_text).await.expect("the text is not skipped");
    assert_eq!(texts, ["during the failover"]);
}

#[tokio::test]
async fn minority_stops_and_reports_the_reason() {
    let mut group = Group::start().await;
    group.nodes.truncate(1);
    let alone = Client(group.client(0).0.with_deadline(Duration::from_millis(300)));
    until(&group.nodes[0], async || {
        let error = alone.author("ann").send(&["alone".to_owned()]).await.expect_err("it is alone");
        error.to_string().contains("cannot reach a majority").then_some(())
    })
    .await;
    assert_eq!(group.client(0).status().await.expect("it responds").phase(), Phase::NoQuorum);
}

#[tokio::test]
async fn commands_chat_and_check() {
    let group = Group::start().await;
    let shell = Shell::new(multicast_tools::SYSTEM.commands, &group.addresses);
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
    assert!(until(&group.nodes[0], passed).await);
    group.client(0).author("\x1b[2J").send(&["a\nbob: b".to_owned()]).await.expect("delivered");
    let forged = shell.succeed("watch --count 4").await.text;
    assert!(forged.ends_with("\\x1b[2J: a\\nbob: b\n"), "{forged}");
    shell.set_input(&"x".repeat(40_000));
    let endless = shell.fail("chat ann", 1).await;
    assert!(endless.contains("a line of the input is longer than"), "{endless}");
    let error = group.client(0).author("ann").send(&["x".repeat(40_000)]).await;
    let Err(CallError::Rejected(status)) = error else { panic!("{error:?}") };
    assert!(status.message().starts_with("texts: 40"), "{status}");
}

#[tokio::test]
async fn node_generates_words() {
    let addresses = [free_address()];
    let _node = start_node(0, &addresses, &[("MULTICAST_WORD_MS", "10")]);
    let shell = Shell::new(multicast_tools::SYSTEM.commands, &addresses);
    let watched = tokio::time::timeout(DEADLINE, shell.succeed("watch --count 3")).await;
    let lines = watched.expect("words arrive").json;
    let is_word = |text: &str| !text.is_empty() && text.chars().all(char::is_alphabetic);
    let words = lines.iter().filter(|it| it["name"] == "1").filter_map(|it| it["text"].as_str());
    assert_eq!(words.filter(|text| is_word(text)).count(), 3, "{lines:?}");
}

#[tokio::test]
async fn list_and_file_of_nodes_exclude_each_other() {
    let node = start_node(0, &[free_address()], &[("MULTICAST_PEERS", "peers.json")]);
    let log = node.expect_failure(DEADLINE).await;
    assert!(log.contains("MULTICAST_NODES and MULTICAST_PEERS both"), "{log}");
}
