//! Writes the way Kubernetes does: a transaction compares a key's revision and puts 2 kB, while 100
//! watchers receive events that include the previous value.
//!
//! A write counts only when its watchers have received it, so that a store gains nothing by letting
//! them lag.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use raft::client::txn::{has_revision, operations};
use testing::bench::figures::Section;
use testing::bench::load::Tally;
use testing::bench::rounds::Rounds;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tonic::Streaming;

use super::clients::value;
use super::cluster::{ALL_NODES, Kind, NODES, RaftCluster};
use super::connection::{Connection, put_operation};
use super::{Cli, Schedule, throughput};

const CLIENTS: u8 = 64;
const WATCHERS: u8 = 100;
const VALUE_BYTES: usize = 2000;
/// A key is this prefix, a byte for its resource, and a byte for the client that writes it.
const PREFIX: &[u8] = b"/registry/";
const RESOURCES: u8 = WATCHERS;
/// A shorter round may complete no write, because all clients wait for thousands of events.
const MIN_ROUND: Duration = Duration::from_secs(2);

/// Which keys a watcher watches.
#[derive(Clone, Copy, Debug)]
enum Scope {
    /// One resource's keys, as in kube-apiserver.
    OneResource,
    AllKeys,
}

/// One of the clients that write.
#[derive(Debug)]
struct Writer {
    number: u8,
    /// The revision of this writer's key for each resource, or 0 until the key exists.
    revisions: Vec<AtomicI64>,
    /// Gets a permit whenever a watcher receives one of its writes.
    deliveries: Semaphore,
}

/// The writers and watchers of one cluster.
struct Load {
    scope: Scope,
    connections: Vec<Connection>,
    writers: Arc<[Writer]>,
    watchers: JoinSet<anyhow::Result<()>>,
}

/// Measures each scope with empty clusters, whose rounds take turns.
pub(super) async fn measure(cli: &Cli, schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let title = format!("compare-and-put of 2 kB, clients: {CLIENTS}, watchers: {WATCHERS}");
    let mut section = Section::new(title, "etcd");
    for (scope, name) in [(Scope::OneResource, "a prefix each"), (Scope::AllKeys, "all keys each")]
    {
        eprintln!("  watchers with {name} …");
        let mut sides = Vec::new();
        for kind in [Kind::Ours, Kind::Etcd] {
            let cluster = RaftCluster::start(cli, kind).await?;
            let mut load = Load::start(&cluster, scope).await?;
            load.run(schedule.warm_up.max(MIN_ROUND)).await?;
            sides.push((load, Rounds::new(&cluster.nodes), cluster));
        }
        for _ in 0..schedule.rounds {
            for (load, rounds, _) in &mut sides {
                rounds.run(load.run(schedule.round.max(MIN_ROUND))).await?;
            }
        }
        section.add_all(sides[0].1.compare(&sides[1].1, name));
        for (_, rounds, cluster) in &sides {
            let note = rounds.note(throughput::OTHER_LIMIT);
            section.note(format!("{}, {name}: {note}", cluster.kind.name()));
        }
    }
    Ok(vec![section])
}

impl Load {
    /// Creates the watches, each on its own stream.
    async fn start(cluster: &RaftCluster, scope: Scope) -> anyhow::Result<Self> {
        let writer = |number| Writer {
            number,
            revisions: (0..RESOURCES).map(|_| AtomicI64::new(0)).collect(),
            deliveries: Semaphore::new(0),
        };
        let writers: Arc<[Writer]> = (0..CLIENTS).map(writer).collect();
        let connections = cluster.clients(&ALL_NODES).0;
        let mut watchers = JoinSet::new();
        for number in 0..WATCHERS {
            let resources = match scope {
                Scope::OneResource => [number, number + 1],
                Scope::AllKeys => [0, RESOURCES],
            };
            let [key, range_end] = resources.map(|resource| [PREFIX, &[resource]].concat().into());
            let create =
                pb::WatchCreateRequest { key, range_end, prev_kv: true, ..Default::default() };
            let responses = connections[usize::from(number) % NODES].watch(create).await?;
            watchers.spawn(receive(responses, writers.clone()));
        }
        Ok(Self { scope, connections, writers, watchers })
    }

    async fn run(&mut self, duration: Duration) -> anyhow::Result<Tally> {
        let end = Instant::now() + duration;
        let mut running = JoinSet::new();
        for index in 0..self.writers.len() {
            let writers = self.writers.clone();
            let scope = self.scope;
            let connections = self.connections.clone();
            running.spawn(async move { writers[index].run(connections, scope, end).await });
        }
        tokio::select! {
            tally = Tally::collect(running, duration) => tally,
            Some(ended) = self.watchers.join_next() => {
                ended?.context("watching")?;
                bail!("a watch has ended")
            }
        }
    }
}

async fn receive(
    mut responses: Streaming<pb::WatchResponse>,
    writers: Arc<[Writer]>,
) -> anyhow::Result<()> {
    while let Some(response) = responses.message().await? {
        ensure!(!response.canceled, "a watch was canceled: {response:?}");
        for event in response.events {
            let number = event.kv.and_then(|pair| pair.key.last().copied());
            let writer = number.and_then(|number| writers.get(usize::from(number)));
            writer.context("an event has an unknown key")?.deliveries.add_permits(1);
        }
    }
    Ok(())
}

impl Writer {
    /// Writes its keys in turn, and uses the connections in turn.
    async fn run(&self, mut connections: Vec<Connection>, scope: Scope, end: Instant) -> Tally {
        let mut tally = Tally::default();
        let value = value(VALUE_BYTES);
        let resources = (0..RESOURCES).cycle().enumerate().skip(self.number.into());
        for (turn, resource) in resources {
            let sent = Instant::now();
            let connection = &mut connections[turn % NODES];
            let outcome = self.write(connection, resource, value.clone(), scope).await;
            let received = Instant::now();
            if received >= end {
                break;
            }
            match outcome {
                Ok(()) => tally.record(received - sent),
                Err(error) => tally.fail(error).await,
            }
        }
        tally
    }

    /// Sends the transaction of kube-apiserver, and waits for the watchers of the key.
    async fn write(
        &self,
        connection: &mut Connection,
        resource: u8,
        value: Bytes,
        scope: Scope,
    ) -> anyhow::Result<()> {
        let key = Bytes::from([PREFIX, &[resource, self.number]].concat());
        let revision = &self.revisions[usize::from(resource)];
        let read = pb::RangeRequest { key: key.clone(), ..Default::default() };
        let request = pb::TxnRequest {
            compare: vec![has_revision(key.clone(), revision.load(Ordering::Relaxed))],
            success: operations([put_operation(key, value)]),
            failure: operations([Request::RequestRange(read)]),
        };
        let mut response = connection.kv.txn(request).await?.into_inner();
        let current = match response.responses.pop().and_then(|op| op.response) {
            Some(Response::ResponseRange(range)) => range.kvs.first().map(|pair| pair.mod_revision),
            _ => response.header.map(|header| header.revision),
        };
        revision.store(current.unwrap_or_default(), Ordering::Relaxed);
        // A comparison fails only if an earlier write took effect without a response. Then the
        // deliveries are those of that write.
        let watchers = match scope {
            Scope::OneResource => 1,
            Scope::AllKeys => WATCHERS,
        };
        self.deliveries.acquire_many(watchers.into()).await?.forget();
        ensure!(response.succeeded, "a comparison failed");
        Ok(())
    }
}
