//! Real nodes on loopback. `ensemble prove multicast` kills, freezes and cuts them off.

use std::time::Duration;

use chassis::channel::Connector;
use chassis::client::{AnyNode, CallError};
use multicast::client::Client;
use multicast::client::pb::get_status_response::Phase;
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
        let patience = [("MULTICAST_SUSPECT_MS", "10000")];
        let nodes = (0..3).map(|node| start_node(node, &addresses, &patience));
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

/// Starts a node with these addresses of all nodes, and with other settings.
fn start_node(node: usize, addresses: &[String], others: &[(&str, &str)]) -> Process {
    let nodes = (1..).zip(addresses).map(|(id, address)| format!("{id}={address}"));
    let (id, nodes) = ((node + 1).to_string(), nodes.collect::<Vec<_>>().join(","));
    let own = [("MULTICAST_ID", &*id), ("MULTICAST_NODES", &nodes)];
    let variables = own.into_iter().chain(others.iter().copied());
    Process::start(env!("CARGO_BIN_EXE_multicast-node"), variables)
}

#[tokio::test]
async fn twin_and_unlisted_node_are_rejected_with_the_reason() {
    let group = Group::start().await;
    let mut addresses = group.addresses.clone();
    addresses[0] = free_address();
    let twin = start_node(0, &addresses, &[]).refused(DEADLINE).await;
    assert!(twin.contains(&format!("1 at {} says that it is node 1", addresses[0])), "{twin}");
    let fourth = start_node(3, &[group.addresses.clone(), vec![free_address()]].concat(), &[]);
    until(&fourth, async || fourth.log().contains("node 4 is not listed").then_some(())).await;
}

#[tokio::test]
async fn minority_stops_and_says_why() {
    let mut group = Group::start().await;
    group.nodes.truncate(1);
    let alone = Client(group.client(0).0.with_deadline(Duration::from_millis(300)));
    until(&group.nodes[0], async || {
        let error = alone.author("ann").send(&["alone".to_owned()]).await.expect_err("it is alone");
        error.to_string().contains("cannot reach a majority").then_some(())
    })
    .await;
    assert_eq!(group.client(0).status().await.expect("it answers").phase(), Phase::CutOff);
}

#[tokio::test]
async fn commands_chat_and_check() {
    let group = Group::start().await;
    let shell = Shell::new(&multicast::COMMANDS, &group.addresses);
    shell.type_in("one\n\ntwo");
    let chat = shell.succeed("chat ann").await;
    assert!(chat.text.ends_with("ann: one\nann: two\n"), "{chat:?}");
    shell.succeed("send --name bob three words here").await;
    let watched = shell.succeed("watch --count 3").await;
    assert!(watched.text.ends_with("ann: two\nbob: three words here\n"), "{watched:?}");
    assert_eq!(watched.json.last().expect("answers")["name"], "bob");
    let members = shell.succeed("members").await;
    assert_eq!(members.json[0][2]["state"], "member", "{members:?}");
    let holds = async || shell.succeed("check --during 0.3").await.json[0][0]["holds"].as_bool();
    assert!(until(&group.nodes[0], holds).await);
    group.client(0).author("\x1b[2J").send(&["a\nbob: b".to_owned()]).await.expect("delivered");
    let forged = shell.succeed("watch --count 4").await.text;
    assert!(forged.ends_with("\\x1b[2J: a\\nbob: b\n"), "{forged}");
    let error = group.client(0).author("ann").send(&["x".repeat(40_000)]).await;
    let Err(CallError::Rejected(status)) = error else { panic!("{error:?}") };
    assert!(status.message().starts_with("texts: 40"), "{status}");
}
