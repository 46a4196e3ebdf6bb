//! Starts Chord nodes with their registry, or one of their baselines.

use std::path::PathBuf;

use anyhow::ensure;
use proto::etcdserverpb::PutRequest;
use proto::etcdserverpb::kv_client::KvClient;
use testing::bench::process::{
    POLL_INTERVAL, guarded_command, poll, until_listening, until_serving,
};
use testing::bench::two_hosts::TwoHosts;
use testing::bench::{baseline, etcd};
use testing::cluster::Cluster;
use testing::commands::Shell;
use testing::process::command;
use tonic::transport::Endpoint;

/// The number of nodes in a ring.
pub(super) const NODES: usize = 6;
/// m: these rings need no more than 256 ids.
const BITS: &str = "8";
/// r: the number of copies of an acknowledged write.
pub(super) const REPLICAS: usize = 3;
/// 2r − 1: the number of nodes that store a key.
const GROUP: usize = 2 * REPLICAS - 1;
/// Where the nodes keep their data. The system's temporary directory may be in memory.
const DATA: &str = env!("CARGO_TARGET_TMPDIR");

/// A stable ring of real nodes.
pub(super) struct Ring {
    pub(super) nodes: Cluster<usize>,
    pub(super) registry: Cluster<()>,
}

impl Ring {
    /// Starts the registry and the nodes, and waits until they agree on the ring. The nodes start
    /// one at a time, so that each gets the same id in every run.
    pub(super) async fn start(size: usize) -> anyhow::Result<Self> {
        Self::start_on(None, size).await
    }

    /// With two hosts, the first node runs on the far one.
    pub(super) async fn start_on(hosts: Option<&TwoHosts>, size: usize) -> anyhow::Result<Self> {
        let mut registry = Cluster::new(|cluster, ()| {
            let mut registry = command(env!("CARGO_BIN_EXE_chord-registry"));
            registry.args([cluster.address(()), BITS]).env("CHORD_DIRECTORY", cluster.directory());
            registry
        });
        hosts.inspect(|hosts| hosts.place(&mut registry, &[()], &[]));
        let registry_address = registry.address(());
        registry.run(());
        until_serving(&registry[()], registry_address, POLL_INTERVAL).await?;
        let mut nodes = Cluster::new_in(DATA, move |nodes, id: usize| {
            let mut node = command(env!("CARGO_BIN_EXE_chord-node"));
            node.args([registry_address, nodes.address(id)]);
            node.env("CHORD_DIRECTORY", nodes.directory().join(id.to_string()));
            node
        });
        hosts.inspect(|hosts| hosts.place(&mut nodes, &Vec::from_iter(2..=size), &[1]));
        for id in 1..=size {
            match hosts {
                Some(hosts) => hosts.run(&mut nodes, id)?,
                None => nodes.run(id),
            }
            until_serving(&nodes[id], nodes.address(id), POLL_INTERVAL).await?;
        }
        let shell = Shell::new(chord_tools::SYSTEM.commands, &nodes.running_addresses());
        let checked = shell.run("check --strict --within 60").await;
        ensure!(checked.failure.is_none(), "the ring did not stabilize:\n{}", checked.text);
        Ok(Self { nodes, registry })
    }
}

/// Starts as many members of etcd as a group has, and waits until each accepts a put.
pub(super) async fn start_etcd(program: PathBuf) -> anyhow::Result<Cluster<usize>> {
    let mut nodes = Cluster::new_in(DATA, move |nodes, id| {
        let mut node = guarded_command(&program);
        etcd::configure(&mut node, nodes, id, GROUP);
        node
    });
    nodes.run_all(1..=GROUP);
    for address in nodes.running_addresses() {
        let put = async || {
            let mut client =
                KvClient::new(Endpoint::new(format!("http://{address}"))?.connect_lazy());
            Ok(client.put(PutRequest { key: "ready".into(), ..PutRequest::default() }).await?)
        };
        poll(&nodes, POLL_INTERVAL, put).await?;
    }
    Ok(nodes)
}

/// Starts a relay in which each process can forward to every other.
pub(super) async fn start_relay() -> anyhow::Result<Cluster<usize>> {
    let mut relays = Cluster::new(|relays, id| {
        // A relay is named after its address, as a Chord node is in a path.
        let address = relays.address(id);
        let mut relay = baseline::command(&["relay", "--routed", address, address]);
        relay.args(relays.addresses(1..=NODES));
        relay
    });
    for id in 1..=NODES {
        relays.run(id);
        until_listening(&relays[id], relays.address(id)).await?;
    }
    Ok(relays)
}
