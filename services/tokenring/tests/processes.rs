//! Real nodes on loopback: how they start, stop and restart, and how they reject bad input.
//! `ensemble test tokenring` kills, pauses and partitions them while clients compete for the lock.

use std::io::Write as _;
use std::time::Duration;

use chassis::client::channel::Connector;
use chassis::client::health::{READINESS, Status, check};
use rustix::process::Signal;
use tempfile::TempDir;
use testing::commands::Shell;
use testing::process::{Process, free_address};
use testing::wait::until;
use tokenring::client::{Client, LockError, LockOptions};

/// Longer than anything here takes, even on a busy machine.
const DEADLINE: Duration = Duration::from_secs(60);

/// The nodes l1, l2 and so on.
struct Ring {
    addresses: Vec<String>,
    nodes: Vec<Process>,
    directory: TempDir,
}

impl Ring {
    fn start(count: usize) -> Self {
        Self::start_with(count, &[])
    }

    /// Starts nodes with these additional or overriding settings.
    fn start_with(count: usize, overrides: &[(&str, &str)]) -> Self {
        let addresses = (0..count).map(|_| free_address()).collect();
        let directory = tempfile::tempdir().expect("a directory");
        let mut ring = Self { addresses, nodes: Vec::new(), directory };
        for index in 0..count {
            ring.nodes.push(ring.start_node(index, overrides));
        }
        ring
    }

    fn machines(&self) -> String {
        let machines = (1..).zip(&self.addresses).map(|(id, address)| format!("l{id}={address}"));
        machines.collect::<Vec<_>>().join(",")
    }

    /// Starts a node with these additional or overriding settings.
    fn start_node(&self, index: usize, overrides: &[(&str, &str)]) -> Process {
        let id = format!("l{}", index + 1);
        let machines = self.machines();
        let directory = self.directory.path().to_str().expect("a name").to_owned();
        let defaults = [
            ("TOKENRING_ID", &*id),
            ("TOKENRING_MACHINES", &machines),
            ("TOKENRING_DIRECTORY", &directory),
        ];
        Process::start(
            env!("CARGO_BIN_EXE_tokenring-node"),
            defaults.into_iter().chain(overrides.to_vec()),
        )
    }

    /// Waits until every node has a link to another one.
    async fn linked(&self) {
        for node in &self.nodes {
            until(node, async || node.log().contains("linked").then_some(())).await;
        }
    }

    fn client(&self, index: usize) -> Client {
        let address = std::slice::from_ref(&self.addresses[index]);
        Client::new(Connector::new(None), address, DEADLINE).expect("an address")
    }

    /// Returns the fencing token of a lock at this node.
    async fn lock_and_unlock(&self, index: usize) -> u64 {
        let guard = self.client(index).lock(&options()).await.expect("locked");
        guard.fencing_token()
    }

    fn shell(&self) -> Shell {
        Shell::new(tokenring_tools::SYSTEM.commands, &self.addresses)
    }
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
    let mut ring = Ring::start(2);
    let mut resource = Resource::default();
    let old = ring.client(0).lock(&options()).await.expect("locked");
    assert!(resource.accepts(old.fencing_token()));
    ring.nodes.clear();
    ring.nodes = (0..2).map(|index| ring.start_node(index, &[])).collect();
    let new = ring.client(1).lock(&options()).await.expect("locked");
    assert!(
        resource.accepts(new.fencing_token()),
        "{}, then {}",
        old.fencing_token(),
        new.fencing_token()
    );
    assert!(!resource.accepts(old.fencing_token()));
}

#[tokio::test]
async fn lock_fails_when_no_node_runs() {
    let client = Client::new(Connector::new(None), &["127.0.0.1:1".into()], DEADLINE / 1_000);
    let error = within_deadline(client.expect("an address").lock(&LockOptions::default()))
        .await
        .expect_err("none");
    assert!(error.to_string().starts_with("no node responds"), "{error}");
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
    let client = Client::new(Connector::new(None), &[address], Duration::from_secs(1));
    let error = within_deadline(client.expect("an address").lock(&LockOptions::default()))
        .await
        .expect_err("none");
    assert!(error.to_string().starts_with("no node responds"), "{error}");
}

#[tokio::test]
async fn stopping_node_passes_the_token_on_when_its_client_has_unlocked() {
    // No token is regenerated within the deadline.
    let mut ring = Ring::start_with(3, &[("TOKENRING_TOKEN_TIMEOUT_MS", "600000")]);
    let guard = ring.client(2).lock(&LockOptions { lease: DEADLINE, ..options() }).await;
    let guard = guard.expect("locked");
    ring.client(1).start().await.expect("it is part of the ring");
    ring.nodes[2].signal(Signal::TERM);
    within_deadline(guard.lost()).await;
    let taken = ring.client(1).lock(&LockOptions { is_try: true, ..options() }).await;
    assert!(matches!(taken, Err(LockError::Taken)), "{taken:?}");
    guard.unlock().await.expect("the node waits for it");
    assert!(ring.nodes[2].wait_for_exit(DEADLINE).await.success());
    ring.client(1).lock(&options()).await.expect("it has handed the token over");
}

#[tokio::test]
async fn minority_is_alive_but_not_ready_and_grants_nothing() {
    let mut ring = Ring::start(3);
    ring.client(0).start().await.expect("there is a token");
    let address = ring.addresses[0].parse().expect("an address");
    let is_serving = async |service| {
        matches!(check(address, None, service, DEADLINE).await, Ok(Status::Serving))
    };
    until(&ring.nodes[0], async || is_serving(READINESS).await.then_some(())).await;
    ring.nodes.truncate(1);
    until(&ring.nodes[0], async || (!is_serving(READINESS).await).then_some(())).await;
    assert!(is_serving("").await);
    let short = LockOptions { wait: Duration::from_secs(3), ..options() };
    let rejected = ring.client(0).lock(&short).await;
    assert!(matches!(rejected, Err(LockError::NoMajority)), "{rejected:?}");
}

#[tokio::test]
async fn waiting_client_leaves_a_paused_node() {
    let ring = Ring::start(3);
    let client = Client::new(Connector::new(None), &ring.addresses, DEADLINE).expect("addresses");
    client.lock(&options()).await.expect("locked").unlock().await.expect("unlocked");
    ring.nodes[0].signal(Signal::STOP);
    client.lock(&options()).await.expect("another node grants the lock");
}

#[tokio::test]
async fn ring_that_grows_to_seven_and_shrinks_to_three_tolerates_a_crash() {
    let mut ring = Ring::start(3);
    let machines = ring.machines();
    ring.addresses.extend((3..7).map(|_| free_address()));
    let join = |ring: &Ring, index: usize| {
        let address = ("TOKENRING_ADDRESS", &*ring.addresses[index]);
        ring.start_node(index, &[("TOKENRING_MACHINES", &machines), address])
    };
    let mut added: Vec<_> = (3..7).map(|index| join(&ring, index)).collect();
    for node in &added {
        until(node, async || node.log().contains("l3, l4, l5, l6, l7").then_some(())).await;
    }
    let grown = ring.lock_and_unlock(6).await;
    added.iter().for_each(|node| node.signal(Signal::TERM));
    for node in &mut added {
        assert!(node.wait_for_exit(DEADLINE).await.success());
    }
    ring.nodes.remove(0);
    let shrunk = ring.lock_and_unlock(1).await;
    let _with_old_directory = join(&ring, 4);
    let returned = ring.lock_and_unlock(4).await;
    assert!(grown < shrunk && shrunk < returned, "{grown}, {shrunk}, {returned}");
}

/// The last version without view changes wrote `tests/upgrade`.
#[tokio::test]
async fn fencing_tokens_keep_growing_after_an_upgrade() {
    const LAST_GRANTED: u64 = 3_001_000_000_001;
    let mut ring = Ring::start(0);
    for file in ["l1.round", "l2.round", "l3.round"] {
        let stored = format!("{}/tests/upgrade/{file}", env!("CARGO_MANIFEST_DIR"));
        std::fs::copy(stored, ring.directory.path().join(file)).expect("copied");
        ring.addresses.push(free_address());
    }
    ring.nodes = (0..3).map(|index| ring.start_node(index, &[])).collect();
    let first = ring.lock_and_unlock(0).await;
    assert!(LAST_GRANTED < first, "{first}");
}

#[tokio::test]
async fn node_with_a_duplicate_name_is_rejected() {
    let ring = Ring::start(2);
    ring.linked().await;
    let address = free_address();
    let machines = format!("l1={address},l2={}", ring.addresses[1]);
    let duplicate = ring.start_node(0, &[("TOKENRING_MACHINES", &machines)]);
    let log = duplicate.expect_failure(DEADLINE).await;
    assert!(log.contains(&format!("l1 at {address} claims to be node 1")), "{log}");
}

#[tokio::test]
async fn invalid_requests_are_rejected() {
    let ring = Ring::start(1);
    let client = ring.client(0);
    for (invalid, reason) in [
        (LockOptions { label: "x".repeat(201), ..options() }, "label: 201 bytes"),
        (LockOptions { label: "x".repeat(10 << 20), ..options() }, "too large"),
        (LockOptions { lease: Duration::from_millis(1), ..options() }, "lease_ms: 1; 100 to"),
    ] {
        let error = client.lock(&invalid).await.expect_err("it is rejected").to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[tokio::test]
async fn invalid_settings_are_rejected_with_the_reason() {
    let ring = Ring::start(0);
    for (overrides, reason) in [
        ([("TOKENRING_ID", "l9"), ("TOKENRING_MACHINES", "l1=a:1,l2=b:1")], "TOKENRING_ID=l9: "),
        ([("TOKENRING_MACHINES", "l1=a:1"), ("TOKENRING_TOKEN_TIMEOUT_MS", "600")], "six times"),
    ] {
        let log = ring.start_node(0, &overrides).expect_failure(DEADLINE).await;
        assert!(log.contains(reason), "{log}");
    }
}

#[tokio::test]
async fn next_machine_must_be_the_next_one_that_runs() {
    let mut ring = Ring::start(0);
    ring.addresses = vec![free_address(), free_address(), free_address()];
    let first = ring.start_node(0, &[]);
    until(&first, async || first.log().contains("serving").then_some(())).await;
    let log = ring.start_node(1, &[("TOKENRING_NEXT", "l2")]).expect_failure(DEADLINE).await;
    assert!(log.contains("TOKENRING_NEXT=l2: ") && log.contains("first to l1"), "{log}");
    let _skips_l3 = ring.start_node(1, &[("TOKENRING_NEXT", "l1")]);
    ring.client(1).lock(&options()).await.expect("locked");
}

#[tokio::test]
async fn node_asks_for_its_name_and_takes_commands_in_the_terminal() {
    let mut ring = Ring::start(0);
    ring.addresses = vec![free_address(), free_address()];
    let token_timeout = ("TOKENRING_TOKEN_TIMEOUT_MS", "10000");
    ring.nodes.push(ring.start_node(1, &[token_timeout]));
    let file = ring.directory.path().join("machines.txt");
    let machines = format!(r#"{{"l1": "{}", "l2": "{}"}}"#, ring.addresses[0], ring.addresses[1]);
    std::fs::write(&file, machines).expect("written");
    let variables = [
        ("ENSEMBLE_EXIT_WITH_PARENT", "off"),
        ("TOKENRING_MACHINES", file.to_str().expect("a name")),
        ("TOKENRING_DIRECTORY", ring.directory.path().to_str().expect("a name")),
        token_timeout,
    ];
    let mut node = Process::start(env!("CARGO_BIN_EXE_tokenring-node"), variables);
    let mut input = node.child.stdin.take().expect("a pipe");
    let mut type_in = async |lines: &str, expected: &str| {
        writeln!(input, "{lines}").expect("it reads");
        until(&node, async || node.log().contains(expected).then_some(())).await;
    };
    type_in("l1\nl2", "linked").await;
    type_in("start", "there is a token").await;
    type_in("open", "open: no such command").await;
    type_in("", "Token: ").await;
    type_in("lock", "locked with fencing token").await;
    let short = LockOptions { wait: Duration::from_millis(200), ..options() };
    let timed_out = ring.client(1).lock(&short).await;
    assert!(matches!(timed_out, Err(LockError::TimedOut)), "{timed_out:?}");
    type_in("unlock", "unlocked").await;
    ring.client(1).lock(&options()).await.expect("it is free");
}

#[tokio::test]
async fn commands_lock_and_unlock() {
    // On a busy machine, the token must not be replaced while a command has the lock.
    let ring = Ring::start_with(2, &[("TOKENRING_TOKEN_TIMEOUT_MS", "10000")]);
    ring.linked().await;
    let shell = ring.shell();
    let first = shell.succeed("start").await.json[0]["fencing_token"].as_u64().expect("a number");
    let locked = shell.succeed("lock").await.json[0]["fencing_token"].as_u64().expect("a number");
    assert!(first < locked);
    assert!(within_deadline(shell.fail("lock", 1)).await.contains("has the lock already"));
    let other = ring.shell();
    let rejected = other.fail("lock --try -- true", 3).await;
    assert!(rejected.contains("another client holds the lock"), "{rejected}");
    let short = LockOptions { wait: Duration::from_millis(200), ..options() };
    let timed_out = ring.client(1).lock(&short).await;
    assert!(matches!(timed_out, Err(LockError::TimedOut)), "{timed_out:?}");
    let status = other.succeed("status").await;
    assert!(status.text.contains(&locked.to_string()), "{status:?}");
    shell.succeed("unlock").await;
    shell.fail("unlock", 1).await;
    let checked = other.succeed("check --during 1").await;
    assert_ne!(checked.json[0][0]["passed"], false, "{checked:?}");
}
