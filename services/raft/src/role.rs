//! The `raft-node` role: its settings, startup and shutdown.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use axum::http::uri::Authority;
use chassis::peers::Peer;
use chassis::telemetry::view_metrics;
use chassis::{Chassis, CommonSettings, Environment, Inbox, Role, Settings as _, drive};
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

/// The default file that lists the initial members.
const CONFIG_FILE: &str = "config.conf";
/// The subdirectory for textbook mode's data. That mode can lose entries when a disk is lost or a
/// lab server misbehaves, so it never opens the default mode's data.
const TEXTBOOK_DIRECTORY: &str = "textbook";
/// A marker file that the data directory's creator adds to say that the cluster is new.
const NEW_CLUSTER_FILE: &str = "new-cluster";

chassis::settings! {
    /// The settings of a node.
    pub(crate) struct Settings from "RAFT_" {
        /// This node's id: a number, or a name such as `raft-3`.
        id: String = "",
        /// A file that lists the initial members, with one `id address port` line for each. The
        /// default is `config.conf` unless RAFT_MEMBERS is set.
        config: Option<String> = "",
        /// The initial members, as `1=host:port,2=host:port,…`, for use instead of a file.
        members: Option<Vec<Peer>> = "",
        /// This node's address, as `host:port`, if it is not an initial member. Such a node asks
        /// the cluster to add it.
        address: Option<String> = "",
        /// The host name that etcd clients should use to reach every member, such as `127.0.0.1`
        /// for containers with published ports. By default, clients are given the same hosts that
        /// the members use.
        client_host: Option<String> = "",
        /// Join as a learner, which receives the log but does not vote until it is promoted.
        learner: bool = "off",
        /// The directory for this node's log and snapshots, which no other node may share. The
        /// default is `raft-data-ID`. With ENSEMBLE_TEXTBOOK=on, the node uses the subdirectory
        /// `textbook`. If no member has data yet, you can skip a 1.5-second wait at startup by
        /// creating a file named `new-cluster` in it.
        directory: Option<String> = "",
        /// The cluster's name. Nodes from other clusters are rejected.
        cluster: String = "ensemble",
        /// The interval between the leader's heartbeats, in milliseconds.
        heartbeat: Duration = "50" in 1..=10_000,
        /// The shortest election timeout, in milliseconds.
        election_min: Duration = "150" in 1..=60_000,
        /// The longest election timeout, in milliseconds. Each timeout is chosen at random between
        /// the shortest and the longest.
        election_max: Duration = "300" in 1..=120_000,
        /// The quota for keys, values and history, in MiB. The store raises the NOSPACE alarm when
        /// it exceeds the quota, and compacts the history when that exceeds an eighth of it.
        store_mib: u64 = "2048" in 1..=65_536,
        /// How large the in-memory log can grow before the node must take a snapshot, in KiB.
        log_kib: usize = "262144" in 1..=1 << 20,
        /// How many of the initial members must be running for a new cluster's first election:
        /// `all` or `majority`. With `majority`, nodes that have lost their disks can form a second
        /// cluster. Textbook mode always uses `majority`.
        bootstrap: Bootstrap = "all",
        /// With TLS, a comma-separated list of the common names in the members' certificates. A
        /// trailing `*` matches any suffix.
        peers: String = "raft,raft-*",
        /// With TLS, the common names that are allowed to change the membership, take backups and
        /// restore them.
        admins: String = "admin,console",
        /// With TLS, the common names that are allowed to read, write and watch keys.
        clients: String = "client",
        /// Let the leader serve reads without a round of heartbeats while it holds a lease. This is
        /// faster, but is correct only if no node's clock drifts by more than 10%. All nodes must
        /// use the same value.
        lease_reads: bool = "off",
        /// The gRPC service name that students' Lab 6 servers use, including the package if their
        /// `raft.proto` declares one, such as `RaftNode` or `raft.RaftNode`.
        lab_service: String = "RaftService",
    }
}

/// A node of the replicated store.
pub static NODE: Role = Role {
    name: "raft-node",
    about: "A node in a key-value store that is replicated with Raft.",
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
                "RAFT_CLIENT_HOST must be a host without a scheme or a port, but is '{host}'"
            );
        }
        let initial_members = match (&settings.members, &settings.config) {
            (Some(_), Some(_)) => {
                anyhow::bail!(
                    "RAFT_MEMBERS and RAFT_CONFIG both name the initial members; set only one"
                )
            }
            (Some(members), None) => Members::new(members).context("RAFT_MEMBERS")?,
            (None, Some(path)) => Members::read(Path::new(path)).context("RAFT_CONFIG")?,
            (None, None) if Path::new(CONFIG_FILE).exists() => {
                Members::read(Path::new(CONFIG_FILE))?
            }
            (None, None) => anyhow::bail!(
                "no members are configured; set RAFT_MEMBERS=1=host:port,2=host:port,… or \
                 RAFT_CONFIG=FILE, or create config.conf"
            ),
        };
        let address = match (initial_members.0.get(&me), &settings.address) {
            (Some(address), _) | (None, Some(address)) => address.clone(),
            (None, None) => {
                let known = initial_members.0.keys().map(|id| id.0.to_string()).collect::<Vec<_>>();
                anyhow::bail!(
                    "RAFT_ID is {}, but the initial members are {}; add this node to them, or set \
                     RAFT_ADDRESS so that it joins the running cluster",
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
    protocol_config(&settings, identity.me, common.textbook)?;
    LabService::new(Some(&settings.lab_service))?;
    chassis::resolve(&identity.address, &format!("node {}", settings.id))
}

fn protocol_config(settings: &Settings, me: NodeId, is_textbook: bool) -> anyhow::Result<Config> {
    let Settings { heartbeat, election_min, election_max, lease_reads, .. } = *settings;
    ensure!(
        election_min >= 2 * heartbeat,
        "RAFT_ELECTION_MIN_MS ({election_min:?}) must be at least twice RAFT_HEARTBEAT_MS \
         ({heartbeat:?}), or followers would replace a healthy leader"
    );
    ensure!(
        election_max > election_min,
        "RAFT_ELECTION_MAX_MS ({election_max:?}) must be more than RAFT_ELECTION_MIN_MS \
         ({election_min:?}), or all nodes would become candidates at once"
    );
    ensure!(
        !(lease_reads && is_textbook),
        "RAFT_LEASE_READS and ENSEMBLE_TEXTBOOK cannot both be on, because leases are an addition \
         to the paper; turn one of them off"
    );
    let mode = if is_textbook {
        Config::textbook(me)
    } else {
        Config { bootstraps: false, ..Config::new(me) }
    };
    Ok(Config {
        election_timeout: election_min..=election_max,
        heartbeat_interval: heartbeat,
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

/// On loopback, the legacy client's `suspend` (see `docs/origin.md`) is always allowed, because
/// local clients can remove members anyway.
fn accepts_suspend(chassis: &Chassis) -> bool {
    match chassis.environment.get("ENSEMBLE_FAULTS") {
        Some(_) => chassis.common.faults == chassis::FaultAccess::On,
        None => chassis.address.ip().is_loopback(),
    }
}

async fn run(chassis: Chassis) -> anyhow::Result<()> {
    let settings: Settings = chassis.environment.read()?;
    let identity = Identity::from_settings(&settings)?;
    let is_textbook = chassis.common.textbook;
    let config = protocol_config(&settings, identity.me, is_textbook)?;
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
    // The marker is used only once, so that it can't outlast a later loss of the other files.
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
        directory,
        storage,
        is_marked_new,
        quota_bytes,
        accepts_suspend: accepts_suspend(&chassis),
        is_textbook,
        lab_service: LabService::new(Some(&settings.lab_service))?,
    };
    let service = Service::new(&chassis, inbox.clone(), node, &protocol).await?;
    let rights = Rights::new(&settings.peers, &settings.admins, &settings.clients);
    let check_rights =
        move |name: &str, path: &str| rights.check(name, &usual_path(&settings.lab_service, path));
    let mut services = service.services().with_rights(check_rights);
    service.spawn_tasks(settings.bootstrap, settings.learner);
    let driver = drive(me, protocol, service.clone(), receiver, chassis.faults.clone());
    let driver = service.links().unless_twin(&mut services, driver);
    let parse_peer = |name: &str| parse_id(name).ok();
    let view_observer = view_metrics(&chassis.telemetry.meter(), &metrics::GAUGES, &[]);
    let serving = async {
        // The protocol runs alongside this, because the handover happens after the port closes.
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
            (&[("RAFT_ID", "3"), members][..], "the initial members are 1, 2"),
            (&[members], "RAFT_ID"),
            (&[("RAFT_ID", "1"), members, ("RAFT_CONFIG", "config.conf")], "set only one"),
            (&[("RAFT_ID", "1"), ("RAFT_CONFIG", "/nowhere")], "RAFT_CONFIG: cannot read /nowhere"),
            (&[("RAFT_ID", "1"), members, ("RAFT_HEARTBEAT_MS", "100")], "at least twice"),
            (&[("RAFT_ID", "1"), members, ("RAFT_ELECTION_MAX_MS", "150")], "more than"),
            (&[("RAFT_ID", "1"), members, ("RAFT_STORE_MIB", "0")], "RAFT_STORE_MIB must be at"),
            (&[("RAFT_ID", "1"), members, textbook, ("RAFT_LEASE_READS", "on")], "an addition"),
            (&[("RAFT_ID", "1"), members, ("RAFT_LAB_SERVICE", "/Raft")], "a gRPC service name"),
            (&[("RAFT_ID", "1"), members, ("RAFT_COLOR", "red")], "RAFT_COLOR"),
        ] {
            let error = format!("{:#}", check(variables).unwrap_err());
            assert!(error.contains(expected), "{variables:?}: {error}");
        }
        let joins = [("RAFT_ID", "3"), members, ("RAFT_ADDRESS", "127.0.0.1:50073")];
        assert_eq!(check(&joins).unwrap().port(), 50073);
    }
}
