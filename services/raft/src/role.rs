//! The role `raft-node`: its settings, its startup and its shutdown.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use axum::http::uri::Authority;
use chassis::telemetry::view_metrics;
use chassis::{Chassis, CommonSettings, Environment, Inbox, Role, Settings as _, Switch, drive};
use protocol::NodeId;
use raft_protocol::{Config, Configuration};
use raft_store::replicated::Raft;
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use crate::client::LabService;
use crate::config::{Members, parse_id};
use crate::service::rights::Rights;
use crate::service::{Bootstrap, Node, Service, metrics, usual_path};
use crate::storage::{Owner, Storage};

/// The default file of the initial members.
const CONFIG_FILE: &str = "config.conf";
/// The subdirectory for the data of textbook mode. That mode can lose entries together with a disk
/// or by the fault of a lab server, so it never opens the data of the default mode.
const TEXTBOOK_DIRECTORY: &str = "textbook";
/// The file in the data directory with which its creator says that the cluster is new.
const NEW_CLUSTER_FILE: &str = "new-cluster";

chassis::settings! {
    /// The settings of a node.
    pub(crate) struct Settings from "RAFT_" {
        /// The id of this node: a number, or a name that ends with one, such as `raft-3`.
        id: String = "",
        /// The file of the initial members, with a line `id address port` for each. The default is
        /// `config.conf`, unless RAFT_MEMBERS is set.
        config: Option<String> = "",
        /// The initial members, instead of a file: `1=host:port,2=host:port,…`.
        members: Option<String> = "",
        /// The address of this node, `host:port`, if it is not an initial member. It then sends the
        /// cluster a request to add it.
        address: Option<String> = "",
        /// The host at which etcd's clients reach the ports of all members, such as `127.0.0.1` for
        /// published ports of containers [default: the hosts that the members use].
        client_host: Option<String> = "",
        /// `on` joins as a learner, which receives the log but does not vote until it is promoted.
        learner: Switch = "off",
        /// The directory for the log and snapshots of this node alone [default: `raft-data-ID`].
        /// With ENSEMBLE_TEXTBOOK=on, the node uses its subdirectory `textbook`. A file
        /// `new-cluster` in it says that no member has data yet, which saves a wait of 1.5 s.
        directory: Option<String> = "",
        /// The name of the cluster. Nodes of other clusters are rejected.
        cluster: String = "ensemble",
        /// Time between two heartbeats of the leader, in milliseconds.
        heartbeat_ms: u64 = "50",
        /// The shortest election timeout, in milliseconds.
        election_min_ms: u64 = "150",
        /// The longest election timeout, in milliseconds. Each timeout is random between the two.
        election_max_ms: u64 = "300",
        /// The quota for keys, values and history, in mebibytes. Beyond it the store raises the
        /// alarm NOSPACE. The history is compacted when it exceeds an eighth of it.
        store_mib: u64 = "2048",
        /// The size of the log in memory that triggers a snapshot at the latest, in kibibytes.
        log_kib: usize = "262144",
        /// Which initial members must run for the first election of a new cluster: `all` or
        /// `majority`. With `majority`, nodes that have lost their disks can form a second cluster.
        /// With ENSEMBLE_TEXTBOOK=on, it is always `majority`.
        bootstrap: Bootstrap = "all",
        /// With TLS: the common names of the certificates of members, separated by commas. A `*` at
        /// the end stands for any rest.
        peers: String = "raft,raft-*",
        /// With TLS: the certificates that may change the members, and back up and restore.
        admins: String = "admin,console",
        /// With TLS: the certificates that may read, write and watch keys.
        clients: String = "client",
        /// `on` lets the leader serve reads without a round of heartbeats while its lease lasts.
        /// This is faster, but correct only if the clocks of all nodes drift by at most a tenth.
        /// All nodes need the same value.
        lease_reads: Switch = "off",
        /// The gRPC service name that students' Lab 6 servers use, with its package if their
        /// `raft.proto` declares one, such as `RaftNode` or `raft.RaftNode`.
        lab_service: String = "RaftService",
    }
}

/// A node of the replicated store.
pub static NODE: Role = Role {
    name: "raft-node",
    about: "A node of a key-value store that is replicated with Raft.",
    variables: (Settings::PREFIX, Settings::VARIABLES),
    arguments: &["RAFT_ID"],
    address,
    other_addresses: |_| Ok(Vec::new()),
    start: |chassis| Box::pin(run(chassis)),
};

/// Every role of the store.
pub static ROLES: &[&Role] = &[&NODE];

/// The initial members, and this node's id and address.
struct Identity {
    me: NodeId,
    initial_members: Members,
    address: String,
}

impl Identity {
    fn from_settings(settings: &Settings) -> anyhow::Result<Self> {
        let me = parse_id(&settings.id).context("RAFT_ID")?;
        if let Some(host) = &settings.client_host {
            anyhow::ensure!(
                format!("{host}:1").parse::<Authority>().is_ok(),
                "RAFT_CLIENT_HOST={host}: not a host; write it without a scheme and a port"
            );
        }
        let initial_members = match (&settings.members, &settings.config) {
            (Some(_), Some(_)) => {
                anyhow::bail!(
                    "RAFT_MEMBERS and RAFT_CONFIG both name the initial members; set only one"
                )
            }
            (Some(members), None) => Members::parse(members).context("RAFT_MEMBERS")?,
            (None, Some(path)) => Members::read(Path::new(path)).context("RAFT_CONFIG")?,
            (None, None) => Members::read(Path::new(CONFIG_FILE)).context(
                "no members are configured; set RAFT_MEMBERS=1=host:port,2=host:port,… or \
                 RAFT_CONFIG=FILE, or create config.conf",
            )?,
        };
        let address = match (initial_members.0.get(&me), &settings.address) {
            (Some(address), _) | (None, Some(address)) => address.clone(),
            (None, None) => {
                let known = initial_members.0.keys().map(|id| id.0.to_string()).collect::<Vec<_>>();
                anyhow::bail!(
                    "RAFT_ID={}: not an initial member, which are {}; add it there, or set \
                     RAFT_ADDRESS so that it joins them",
                    settings.id,
                    known.join(", ")
                )
            }
        };
        Ok(Self { me, initial_members, address })
    }

    fn is_initial_member(&self) -> bool {
        self.initial_members.0.contains_key(&self.me)
    }
}

fn address(environment: &Environment) -> anyhow::Result<SocketAddr> {
    let settings: Settings = environment.read()?;
    let identity = Identity::from_settings(&settings)?;
    let common: CommonSettings = environment.read()?;
    protocol_config(&settings, identity.me, common.is_textbook())?;
    LabService::new(Some(&settings.lab_service))?;
    chassis::resolve(&identity.address, &format!("node {}", settings.id))
}

fn protocol_config(settings: &Settings, me: NodeId, is_textbook: bool) -> anyhow::Result<Config> {
    let min_ms = settings.election_min_ms;
    let max_ms = settings.election_max_ms;
    let heartbeat = settings.heartbeat_ms;
    for (name, value, limit) in [
        ("RAFT_HEARTBEAT_MS", heartbeat, 10_000),
        ("RAFT_ELECTION_MIN_MS", min_ms, 60_000),
        ("RAFT_ELECTION_MAX_MS", max_ms, 120_000),
        ("RAFT_STORE_MIB", settings.store_mib, 65_536),
        ("RAFT_LOG_KIB", settings.log_kib as u64, 1 << 20),
    ] {
        ensure!((1..=limit).contains(&value), "{name}={value}: use 1 to {limit}");
    }
    ensure!(
        min_ms >= 2 * heartbeat,
        "RAFT_ELECTION_MIN_MS={min_ms}: use at least twice RAFT_HEARTBEAT_MS={heartbeat}, or \
         followers replace a live leader"
    );
    ensure!(
        max_ms > min_ms,
        "RAFT_ELECTION_MAX_MS={max_ms}: use more than RAFT_ELECTION_MIN_MS={min_ms}, or all nodes \
         become candidates at once"
    );
    let lease_reads = settings.lease_reads == Switch::On;
    ensure!(
        !(lease_reads && is_textbook),
        "RAFT_LEASE_READS=on: leases are an addition to the paper; remove it, or ENSEMBLE_TEXTBOOK"
    );
    let mode = if is_textbook {
        Config::textbook(me)
    } else {
        Config { bootstraps: false, ..Config::new(me) }
    };
    Ok(Config {
        election_timeout: Duration::from_millis(min_ms)..=Duration::from_millis(max_ms),
        heartbeat_interval: Duration::from_millis(heartbeat),
        lease_reads,
        log_bytes: settings.log_kib << 10,
        ..mode
    })
}

fn data_directory(settings: &Settings, me: NodeId, is_textbook: bool) -> PathBuf {
    let directory = settings.directory.clone().unwrap_or_else(|| format!("raft-data-{}", me.0));
    let directory = PathBuf::from(directory);
    if is_textbook { directory.join(TEXTBOOK_DIRECTORY) } else { directory }
}

/// The legacy client's `suspend` (see `docs/origin.md`) needs no setting on loopback, whose clients
/// can remove members anyway.
fn accepts_suspend(chassis: &Chassis) -> bool {
    match chassis.environment.get("ENSEMBLE_FAULTS") {
        Some(_) => chassis.common.faults == Switch::On,
        None => chassis.address.ip().is_loopback(),
    }
}

async fn run(chassis: Chassis) -> anyhow::Result<()> {
    let settings: Settings = chassis.environment.read()?;
    let identity = Identity::from_settings(&settings)?;
    let is_textbook = chassis.common.is_textbook();
    let config = protocol_config(&settings, identity.me, is_textbook)?;
    ensure!(!settings.cluster.is_empty(), "RAFT_CLUSTER: empty; give the cluster a name");
    let directory = data_directory(&settings, identity.me, is_textbook);
    let initial_members = if identity.is_initial_member() {
        identity.initial_members.initial_configuration()
    } else {
        Configuration::default()
    };
    let owner = Owner {
        cluster: settings.cluster.clone(),
        node: identity.me,
        initial_members: initial_members.members.keys().copied().collect::<BTreeSet<_>>(),
    };
    let (storage, records) = Storage::open(&directory, &owner)
        .with_context(|| format!("RAFT_DIRECTORY={}", directory.display()))?;
    // The file counts once, so that it does not outlast a later loss of the other files.
    let is_marked_new = std::fs::remove_file(directory.join(NEW_CLUSTER_FILE)).is_ok();
    let random = StdRng::seed_from_u64(chassis::seed());
    let protocol = Raft::new(config, initial_members, records, random);
    let (inbox, receiver) = Inbox::new();
    let Identity { me, initial_members, address } = identity;
    let quota_bytes = settings.store_mib << 20;
    let node = Node {
        id: me,
        address,
        client_host: settings.client_host,
        initial_members,
        owner,
        storage,
        is_marked_new,
        quota_bytes,
        accepts_suspend: accepts_suspend(&chassis),
        is_textbook,
        lab_service: LabService::new(Some(&settings.lab_service))?,
    };
    let service = Service::new(&chassis, inbox.clone(), node, &protocol).await;
    let rights = Rights::new(&settings.peers, &settings.admins, &settings.clients);
    let check_rights =
        move |name: &str, path: &str| rights.check(name, &usual_path(&settings.lab_service, path));
    let services = service.services().with_rights(check_rights);
    service.spawn_tasks(settings.bootstrap, settings.learner == Switch::On);
    let driver = drive(me, protocol, service.clone(), receiver, chassis.faults.clone());
    let parse_peer = |name: &str| parse_id(name).ok();
    let view_observer = view_metrics(&chassis.telemetry.meter(), &metrics::GAUGES, &[]);
    let serving = async {
        // The protocol runs beside this, because it hands over after the port has closed.
        let name = me.0.to_string();
        let no_driver = std::future::pending();
        chassis
            .serve_protocol(&name, services, inbox, parse_peer, view_observer, no_driver)
            .await?;
        service.leave().await;
        Ok(())
    };
    let outcome = tokio::select! {
        outcome = serving => outcome,
        Err(error) = driver => Err(error),
    };
    service.close().await;
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(variables: &[(&str, &str)]) -> anyhow::Result<SocketAddr> {
        let to_owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let environment = variables.iter().map(to_owned).collect::<Environment>();
        NODE.check(&environment)
    }

    #[test]
    fn invalid_settings_are_reported_by_name() {
        let members = ("RAFT_MEMBERS", "1=127.0.0.1:50071,2=127.0.0.1:50072");
        let textbook = ("ENSEMBLE_TEXTBOOK", "on");
        assert_eq!(check(&[("RAFT_ID", "2"), members]).unwrap().port(), 50072);
        assert_eq!(check(&[("RAFT_ID", "raft-2"), members]).unwrap().port(), 50072);
        for (variables, expected) in [
            (&[("RAFT_ID", "3"), members][..], "which are 1, 2"),
            (&[members], "RAFT_ID"),
            (&[("RAFT_ID", "1"), members, ("RAFT_CONFIG", "config.conf")], "set only one"),
            (&[("RAFT_ID", "1"), ("RAFT_CONFIG", "/nowhere")], "RAFT_CONFIG: /nowhere"),
            (&[("RAFT_ID", "1"), members, ("RAFT_HEARTBEAT_MS", "100")], "at least twice"),
            (&[("RAFT_ID", "1"), members, ("RAFT_ELECTION_MAX_MS", "150")], "more than"),
            (&[("RAFT_ID", "1"), members, ("RAFT_STORE_MIB", "0")], "RAFT_STORE_MIB=0"),
            (&[("RAFT_ID", "1"), members, textbook, ("RAFT_LEASE_READS", "on")], "an addition"),
            (&[("RAFT_ID", "1"), members, ("RAFT_LAB_SERVICE", "/Raft")], "a gRPC service name"),
            (&[("RAFT_ID", "1"), members, ("RAFT_COLOUR", "red")], "RAFT_COLOUR"),
        ] {
            let error = format!("{:#}", check(variables).unwrap_err());
            assert!(error.contains(expected), "{variables:?}: {error}");
        }
        let joins = [("RAFT_ID", "3"), members, ("RAFT_ADDRESS", "127.0.0.1:50073")];
        assert_eq!(check(&joins).unwrap().port(), 50073);
    }
}
