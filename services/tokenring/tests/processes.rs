//! Tests how real nodes on loopback start, stop, restart and reject bad input. `ensemble test
//! tokenring` kills, pauses and partitions them while clients compete for the lock.

use std::io::Write as _;
use std::time::Duration;

use chassis::client::channel::Connector;
use rustix::process::Signal;
use testing::cluster::Cluster;
use testing::commands::Shell;
use testing::health::{READINESS, Status, check};
use testing::process::{Process, command, free_address};
use testing::wait::{DEADLINE, until, until_logged};
use tokenring::client::{Client, LockError, LockOptions};

/// A filter that logs each new link to another node.
const LOG_LINKS: &str = "info,chassis::peers=debug";

/// The nodes l1, l2 and so on.
type Ring = Cluster<usize>;

/// A ring with these initial members. They do not run yet.
fn nodes(initial_size: usize) -> Ring {
    Cluster::new(move |ring, id: usize| {
        let mut node = command(env!("CARGO_BIN_EXE_tokenring-node"));
        node.env("TOKENRING_ID", format!("l{id}")).env("TOKENRING_DIRECTORY", ring.directory());
        node.env("TOKENRING_MACHINES", ring.member_list("l", 1..=initial_size));
        node.env("ENSEMBLE_LOG", LOG_LINKS);
        node
    })
}

/// Starts a ring with these additional settings.
fn start(size: usize, settings: &[(&'static str, &str)]) -> Ring {
    let mut ring = nodes(size);
    ring.configure(settings);
    ring.run_all(1..=size);
    ring
}

/// Waits until every node has a link to another one.
async fn until_linked(ring: &Ring) {
    for id in ring.ids() {
        until_logged(&ring[id], "linked").await;
    }
}

fn client(ring: &Ring, id: usize) -> Client {
    Client::new(Connector::new(None), &ring.addresses([id]), DEADLINE).expect("an address")
}

/// Returns the fencing token of a lock at this node.
async fn lock_and_unlock(ring: &Ring, id: usize) -> u64 {
    client(ring, id).lock(&options()).await.expect("locked").fencing_token()
}

/// Asserts that a client of this node has to wait for the lock.
async fn assert_waits(ring: &Ring, id: usize) {
    let short = LockOptions { wait: Duration::from_millis(200), ..options() };
    let result = client(ring, id).lock(&short).await;
    assert!(matches!(result, Err(LockError::TimedOut)), "{result:?}");
}

fn new_shell(ring: &Ring) -> Shell {
    Shell::new(tokenring_tools::SYSTEM.commands, &ring.running_addresses())
}

/// An example of a protected resource. No lease can stop a paused client, so the resource rejects a
/// fencing token that is smaller than one it has seen.
#[derive(Default)]
struct Resource {
    highest: u64,
}

impl Resource {
    fn accepts(&mut self, fencing_token: u64) -> bool {
        self.highest = self.highest.max(fencing_token);
        self.highest == fencing_token
    }
}

fn options() -> LockOptions {
    LockOptions { wait: DEADLINE, ..LockOptions::default() }
}

async fn within_deadline<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, work).await.expect("in time")
}

#[tokio::test]
async fn resource_rejects_the_old_holder_after_all_nodes_are_killed_and_restarted() {
    let mut ring = start(2, &[]);
    let mut resource = Resource::default();
    let old = client(&ring, 1).lock(&options()).await.expect("locked");
    assert!(resource.accepts(old.fencing_token()));
    ring.kill_all();
    ring.run_all(1..=2);
    let new = client(&ring, 2).lock(&options()).await.expect("locked");
    assert!(resource.accepts(new.fencing_token()), "{old:?}, then {new:?}");
    assert!(!resource.accepts(old.fencing_token()));
}

/// Asserts that a lock without a time limit fails, because nothing responds at this address.
async fn assert_unreachable(address: String, deadline: Duration) {
    let client = Client::new(Connector::new(None), &[address], deadline).expect("an address");
    let error = within_deadline(client.lock(&LockOptions::default())).await.expect_err("no node");
    assert!(error.to_string().starts_with("no node is available"), "{error}");
}

#[tokio::test]
async fn lock_fails_when_no_node_runs() {
    assert_unreachable("127.0.0.1:1".into(), DEADLINE / 1_000).await;
}

#[tokio::test]
async fn lock_fails_when_a_proxy_accepts_connections_without_a_node_behind_it() {
    let proxy = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = proxy.local_addr().expect("it is bound").to_string();
    tokio::spawn(async move {
        while let Ok((connection, _)) = proxy.accept().await {
            let _ = connection.readable().await;
        }
    });
    assert_unreachable(address, Duration::from_secs(1)).await;
}

#[tokio::test]
async fn stopping_node_passes_the_token_on_when_its_client_has_unlocked() {
    // No token is regenerated within the deadline.
    let mut ring = start(3, &[("TOKENRING_TOKEN_TIMEOUT_MS", "600000")]);
    let guard = client(&ring, 3).lock(&LockOptions { lease: DEADLINE, ..options() }).await;
    let guard = guard.expect("locked");
    client(&ring, 2).start().await.expect("it is part of the ring");
    ring[3].signal(Signal::TERM);
    within_deadline(guard.lost()).await;
    let taken = client(&ring, 2).lock(&LockOptions { is_try: true, ..options() }).await;
    assert!(matches!(taken, Err(LockError::Taken)), "{taken:?}");
    guard.unlock().await.expect("the node waits for it");
    assert!(ring[3].wait_for_exit(DEADLINE).await.success());
    client(&ring, 2).lock(&options()).await.expect("it has handed the token over");
}

#[tokio::test]
async fn restarted_holder_says_that_it_waits_for_a_token_and_not_for_other_nodes() {
    // No token is regenerated within the deadline.
    let mut ring = start(3, &[("TOKENRING_TOKEN_TIMEOUT_MS", "600000")]);
    let _guard = client(&ring, 1).lock(&options()).await.expect("locked");
    ring.kill(1);
    ring.run(1);
    until_logged(&ring[1], "waits for a token").await;
}

#[tokio::test]
async fn minority_is_alive_but_not_ready_and_grants_nothing() {
    let mut ring = start(3, &[]);
    client(&ring, 1).start().await.expect("there is a token");
    let address = ring.address(1).parse().expect("an address");
    let is_serving = async |service| {
        matches!(check(address, None, service, DEADLINE).await, Ok(Status::Serving))
    };
    until(&ring[1], async || is_serving(READINESS).await.then_some(())).await;
    ring.kill(2);
    ring.kill(3);
    until(&ring[1], async || (!is_serving(READINESS).await).then_some(())).await;
    assert!(is_serving("").await);
    let short = LockOptions { wait: Duration::from_secs(3), ..options() };
    let rejected = client(&ring, 1).lock(&short).await;
    assert!(matches!(rejected, Err(LockError::NoMajority)), "{rejected:?}");
    // A script must not mistake the outage for a lock that another client has.
    new_shell(&ring).fail("lock --try --hold 0", 1).await;
}

#[tokio::test]
async fn waiting_client_leaves_a_paused_node() {
    let ring = start(3, &[]);
    let client =
        Client::new(Connector::new(None), &ring.addresses(1..=3), DEADLINE).expect("addresses");
    client.lock(&options()).await.expect("locked").unlock().await.expect("unlocked");
    ring[1].signal(Signal::STOP);
    client.lock(&options()).await.expect("another node grants the lock");
}

#[tokio::test]
async fn ring_that_grows_to_seven_and_shrinks_to_three_tolerates_a_crash() {
    let mut ring = start(3, &[]);
    let join = |ring: &mut Ring, id| ring.run_with(id, &[("TOKENRING_ADDRESS", ring.address(id))]);
    (4..=7).for_each(|id| join(&mut ring, id));
    for id in 4..=7 {
        until_logged(&ring[id], "l3, l4, l5, l6, l7").await;
    }
    let grown = lock_and_unlock(&ring, 7).await;
    (4..=7).for_each(|id| ring[id].signal(Signal::TERM));
    for id in 4..=7 {
        assert!(ring[id].wait_for_exit(DEADLINE).await.success());
    }
    ring.kill(1);
    let shrunk = lock_and_unlock(&ring, 2).await;
    // It still has its old directory.
    join(&mut ring, 5);
    let returned = lock_and_unlock(&ring, 5).await;
    assert!(grown < shrunk && shrunk < returned, "{grown}, {shrunk}, {returned}");
}

#[tokio::test]
async fn second_node_with_the_same_name_stops_and_fails_the_check() {
    let ring = start(2, &[]);
    lock_and_unlock(&ring, 1).await;
    let machines = format!("l1={},l2={}", free_address(), ring.address(2));
    let directory = ring.directory().join("twin").display().to_string();
    let variables = [("TOKENRING_MACHINES", &*machines), ("TOKENRING_DIRECTORY", &directory)];
    let twin = ring.spawn(1, &variables);
    until_logged(&twin, &format!("its twin at {}", ring.address(1))).await;
    new_shell(&ring).fail("check", 3).await;
    lock_and_unlock(&ring, 1).await;
}

#[tokio::test]
async fn invalid_requests_are_rejected() {
    let ring = start(1, &[]);
    let client = client(&ring, 1);
    for (invalid, reason) in [
        (LockOptions { label: "x".repeat(201), ..options() }, "but is 201"),
        (LockOptions { label: "x".repeat(10 << 20), ..options() }, "too large"),
        (LockOptions { lease: Duration::from_millis(1), ..options() }, "lease_ms: must be"),
    ] {
        let error = client.lock(&invalid).await.expect_err("it is rejected").to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[tokio::test]
async fn invalid_settings_are_rejected_with_the_reason() {
    let ring = nodes(1);
    for (overrides, reason) in [
        ([("TOKENRING_ID", "l9"), ("TOKENRING_MACHINES", "l1=a:1,l2=b:1")], "machine 'l9'"),
        ([("TOKENRING_MACHINES", "l1=a:1"), ("TOKENRING_TOKEN_TIMEOUT_MS", "600")], "six times"),
    ] {
        let log = ring.spawn(1, &overrides).expect_failure(DEADLINE).await;
        assert!(log.contains(reason), "{log}");
    }
}

#[tokio::test]
async fn next_machine_must_be_the_next_one_that_runs() {
    let ring = nodes(3);
    let first = ring.spawn(1, &[]);
    until_logged(&first, "serving").await;
    let log = ring.spawn(2, &[("TOKENRING_NEXT", "l2")]).expect_failure(DEADLINE).await;
    assert!(log.contains("TOKENRING_NEXT is l2") && log.contains("in the ring is l1"), "{log}");
    let _skips_l3 = ring.spawn(2, &[("TOKENRING_NEXT", "l1")]);
    client(&ring, 2).lock(&options()).await.expect("locked");
}

/// Starts a node as in the original spec: with a machines file, and without a name.
fn start_in_terminal(ring: &Ring, size: usize, settings: &[(&str, &str)]) -> Process {
    let file = ring.directory().join("machines.txt");
    let machines = (1..=size).map(|id| format!(r#""l{id}": "{}""#, ring.address(id)));
    let machines = format!("{{{}}}", machines.collect::<Vec<_>>().join(", "));
    std::fs::write(&file, machines).expect("written");
    let mut node = command(env!("CARGO_BIN_EXE_tokenring-node"));
    node.env("TOKENRING_MACHINES", file).env("TOKENRING_DIRECTORY", ring.directory());
    Process::run(node.env("ENSEMBLE_EXIT_WITH_PARENT", "off").envs(settings.iter().copied()))
}

/// Types lines into a node's terminal, and waits for the expected output.
async fn type_in(node: &mut Process, lines: &str, expected: &str) {
    writeln!(node.child.stdin.as_mut().expect("a pipe"), "{lines}").expect("it reads");
    until_logged(node, expected).await;
}

#[tokio::test]
async fn node_asks_for_its_name_and_takes_commands_in_the_terminal() {
    let mut ring = nodes(2);
    let token_timeout = ("TOKENRING_TOKEN_TIMEOUT_MS", "10000");
    ring.run_with(2, &[token_timeout]);
    let mut node = start_in_terminal(&ring, 2, &[("ENSEMBLE_LOG", LOG_LINKS), token_timeout]);
    type_in(&mut node, "l1\nl2", "linked").await;
    type_in(&mut node, "start", "there is a token").await;
    type_in(&mut node, "open", "unknown command 'open'").await;
    type_in(&mut node, "", "Token: ").await;
    type_in(&mut node, "lock", "locked with fencing token").await;
    assert_waits(&ring, 2).await;
    type_in(&mut node, "unlock", "unlocked").await;
    client(&ring, 2).lock(&options()).await.expect("it is free");
}

/// Tests the original spec's terminal commands. The model's scripts test its rules.
#[tokio::test]
async fn textbook_token_waits_for_start_and_goes_to_the_named_machine() {
    let mut ring = nodes(3);
    ring.configure(&[("ENSEMBLE_TEXTBOOK", "on"), ("TOKENRING_HEARTBEAT_MS", "50")]);
    // The ring runs against the order of the file.
    ring.run_with(2, &[("TOKENRING_NEXT", "l1")]);
    ring.run_with(3, &[("TOKENRING_NEXT", "l2")]);
    let mut node = start_in_terminal(&ring, 3, &[("ENSEMBLE_TEXTBOOK", "on")]);
    type_in(&mut node, "l1\nl3", "Type start, lock or unlock").await;
    for address in [1, 2, 3].map(|id| ring.address(id).parse().expect("an address")) {
        let readiness = async || check(address, None, READINESS, DEADLINE).await;
        until(&node, async || matches!(readiness().await, Ok(Status::Serving)).then_some(())).await;
    }
    let shell = new_shell(&ring);
    assert_waits(&ring, 3).await;
    assert!(shell.fail("lock --try -- true", 1).await.contains("remove --try"));
    type_in(&mut node, "start", "Token: 1.").await;
    type_in(&mut node, "", "Token: 4.").await;
    type_in(&mut node, "lock", "locked with").await;
    assert_waits(&ring, 3).await;
    type_in(&mut node, "unlock", "unlocked").await;
    let guard = client(&ring, 3).lock(&options()).await.expect("the token comes round");
    assert_eq!(guard.fencing_token() % 3, 2, "l3 is the second machine of each lap");
}

#[tokio::test]
async fn commands_lock_and_unlock() {
    // On a busy machine, the token must not be replaced while a command has the lock.
    let ring = start(2, &[("TOKENRING_TOKEN_TIMEOUT_MS", "10000")]);
    until_linked(&ring).await;
    let shell = new_shell(&ring);
    let first = shell.succeed("start").await.json[0]["fencing_token"].as_u64().expect("a number");
    let locked = shell.succeed("lock").await.json[0]["fencing_token"].as_u64().expect("a number");
    assert!(first < locked);
    assert!(within_deadline(shell.fail("lock", 1)).await.contains("already holds the lock"));
    let other = new_shell(&ring);
    let rejected = other.fail("lock --try -- true", 3).await;
    assert!(rejected.contains("another client holds the lock"), "{rejected}");
    assert_waits(&ring, 2).await;
    let status = other.succeed("status").await;
    assert!(status.text.contains(&locked.to_string()), "{status:?}");
    shell.succeed("unlock").await;
    shell.fail("unlock", 1).await;
    let checked = other.succeed("check --during 1").await;
    assert_ne!(checked.json[0][0]["passed"], false, "{checked:?}");
}

#[tokio::test]
async fn fencing_tokens_keep_growing_after_an_upgrade() {
    const LAST_GRANTED: u64 = 3_001_000_000_001;
    let mut ring = nodes(3);
    for file in ["l1.round", "l2.round", "l3.round"] {
        let stored = testing::samples::path("ring-fec8e2cb").join(file);
        std::fs::copy(stored, ring.directory().join(file)).expect("copied");
    }
    ring.run_all(1..=3);
    let first = lock_and_unlock(&ring, 1).await;
    assert!(LAST_GRANTED < first, "{first}");
}
