//! The settings and startup code of the pipeline's four roles.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use chassis::client::AnyNode;
use chassis::client::channel::check_address;
use chassis::telemetry::Requests;
use chassis::{Chassis, Role, Settings as _, Tls};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::client::Client;
use crate::heartbeats::{send_during, send_to_legacy};
use crate::master::Master;
use crate::registry::Registry;
use crate::source::Source;
use crate::traces::{CONTEXT_LABEL, INSTANCE, PROTOCOL};
use crate::worker::Worker;
use crate::{IO_TIMEOUT, Member, tls};

const TTL_RANGE_MS: RangeInclusive<u64> = 100..=86_400_000;

chassis::settings! {
    /// The settings of a source.
    struct SourceSettings from "PIPELINE_" {
        /// This process's unique name. The default is made from its role and its gRPC address.
        id: Option<String> = "",
        /// The address for the original TCP protocol (`docs/origin.md`), as `host:port`.
        address: String = "127.0.0.1:12345",
        /// The address for the same protocol over TLS, as `host:port`.
        tls_address: String = "127.0.0.1:12347",
        /// A PEM file containing the certificate for the TLS port, such as `server.crt`.
        certificate: Option<String> = "",
        /// A PEM file containing that certificate's private key.
        key: Option<String> = "",
        /// The gRPC address for health checks, metrics and observers, as `host:port`.
        side_address: String = "127.0.0.1:50142",
        /// The registry's gRPC address, as `host:port`.
        registry: Option<String> = "",
        /// How long the registry waits for a heartbeat before it considers this process failed, in
        /// milliseconds. The default is 3000.
        ttl_ms: Option<u32> = "" in TTL_RANGE_MS,
    }
}

chassis::settings! {
    /// The settings of a worker.
    struct WorkerSettings from "PIPELINE_" {
        /// This process's unique name. The default is made from its role and its gRPC address.
        id: Option<String> = "",
        /// The address for the original TCP protocol (`docs/origin.md`), as `host:port`.
        address: String = "127.0.0.1:12345",
        /// The gRPC address for health checks, metrics and observers, as `host:port`.
        side_address: String = "127.0.0.1:50143",
        /// The registry's gRPC address, as `host:port`. For a registry that speaks the original TCP
        /// protocol, set PIPELINE_LEGACY_REGISTRY instead.
        registry: Option<String> = "",
        /// The address of a registry that gets the bytes `Heartbeat` every 3 s, as `host:port`.
        legacy_registry: Option<String> = "",
        /// How long the registry waits for a heartbeat before it considers this process failed, in
        /// milliseconds. The default is 3000.
        ttl_ms: Option<u32> = "" in TTL_RANGE_MS,
        /// The maximum number of digits in a number.
        max_digits: usize = "100000",
    }
}

chassis::settings! {
    /// The settings of a master.
    struct MasterSettings from "PIPELINE_" {
        /// This process's unique name. The default is made from its role and its gRPC address.
        id: Option<String> = "",
        /// The gRPC address for health checks, metrics and observers, as `host:port`.
        side_address: String = "127.0.0.1:50146",
        /// The registry's gRPC address, as `host:port`.
        registry: Option<String> = "",
        /// How long the registry waits for a heartbeat before it considers this process failed, in
        /// milliseconds. The default is 3000.
        ttl_ms: Option<u32> = "" in TTL_RANGE_MS,
        /// The interval between numbers, in milliseconds.
        interval: Duration = "1000" in 1..,
    }
}

chassis::settings! {
    /// The settings of a registry.
    struct RegistrySettings from "PIPELINE_" {
        /// The address for the original TCP protocol (`docs/origin.md`), as `host:port`.
        address: String = "127.0.0.1:12345",
        /// The gRPC address for clients, health checks, metrics and observers, as `host:port`.
        side_address: String = "127.0.0.1:50141",
        /// The directory in which the registry stores its state.
        directory: String = "pipeline-data",
    }
}

/// Sends random numbers.
pub static SOURCE: Role = Role {
    name: "pipeline-source",
    about: "Sends a random number to each client that connects, over TCP and over TLS.",
    variables: (SourceSettings::PREFIX, SourceSettings::VARIABLES),
    arguments: &[],
    address: |environment| side_address(&environment.read::<SourceSettings>()?.side_address),
    other_addresses: |environment| {
        let settings: SourceSettings = environment.read()?;
        Ok(vec![tcp_address(&settings.address)?, tls_address(&settings.tls_address)?])
    },
    start: |chassis| Box::pin(source(chassis)),
};

/// Squares numbers.
pub static WORKER: Role = Role {
    name: "pipeline-worker",
    about: "Returns the square of each number that it receives over TCP.",
    variables: (WorkerSettings::PREFIX, WorkerSettings::VARIABLES),
    arguments: &[],
    address: |environment| side_address(&environment.read::<WorkerSettings>()?.side_address),
    other_addresses: |environment| {
        Ok(vec![tcp_address(&environment.read::<WorkerSettings>()?.address)?])
    },
    start: |chassis| Box::pin(worker(chassis)),
};

/// Assigns numbers to workers.
pub static MASTER: Role = Role {
    name: "pipeline-master",
    about: "Takes numbers from the source, assigns them to workers, and reports the results.",
    variables: (MasterSettings::PREFIX, MasterSettings::VARIABLES),
    arguments: &[],
    address: |environment| side_address(&environment.read::<MasterSettings>()?.side_address),
    other_addresses: |_| Ok(Vec::new()),
    start: |chassis| Box::pin(master(chassis)),
};

/// Tracks the other processes.
pub static REGISTRY: Role = Role {
    name: "pipeline-registry",
    about: "Tracks which processes are alive, elects the active master, and keeps the results.",
    variables: (RegistrySettings::PREFIX, RegistrySettings::VARIABLES),
    arguments: &[],
    address: |environment| side_address(&environment.read::<RegistrySettings>()?.side_address),
    other_addresses: |environment| {
        Ok(vec![tcp_address(&environment.read::<RegistrySettings>()?.address)?])
    },
    start: |chassis| Box::pin(registry(chassis)),
};

/// Every role of the pipeline.
pub static ROLES: &[&Role] = &[&REGISTRY, &SOURCE, &WORKER, &MASTER];

fn side_address(address: &str) -> anyhow::Result<SocketAddr> {
    chassis::resolve(address, "PIPELINE_SIDE_ADDRESS")
}

fn tcp_address(address: &str) -> anyhow::Result<SocketAddr> {
    chassis::resolve(address, "PIPELINE_ADDRESS")
}

fn tls_address(address: &str) -> anyhow::Result<SocketAddr> {
    chassis::resolve(address, "PIPELINE_TLS_ADDRESS")
}

/// Returns the registry entry of this process, and the client that registers it.
fn member(
    chassis: &Chassis,
    role: &str,
    id: Option<String>,
    registry: Option<String>,
    ttl_ms: Option<u32>,
) -> anyhow::Result<(Member, Option<Client>)> {
    ensure!(
        ttl_ms.is_none() || registry.is_some(),
        "PIPELINE_TTL_MS has no effect without a registry; set PIPELINE_REGISTRY too"
    );
    let ttl_ms = ttl_ms.unwrap_or(3000);
    let client = |address| {
        let registry = AnyNode::new(chassis.connector.clone(), &[address], IO_TIMEOUT)?;
        anyhow::Ok(Client::new(registry).within(chassis))
    };
    let id = id.unwrap_or_else(|| format!("{role}@{}", chassis.address));
    let labels = [(INSTANCE.to_owned(), chassis.telemetry.instance().to_owned())].into();
    let member = Member { id, role: role.to_owned(), labels, ttl_ms, ..Member::default() };
    Ok((member, registry.map(client).transpose()?))
}

/// Like [`Chassis::listen_tcp`], for a port whose connections each carry one short exchange. If a
/// connection is still open shortly after a shutdown request, its client is idle.
async fn listen_for_exchanges<S, F>(
    chassis: &mut Chassis,
    purpose: &'static str,
    address: SocketAddr,
    serve: S,
) -> anyhow::Result<impl Future<Output = anyhow::Result<()>> + use<S, F>>
where
    S: Fn(TcpStream, SocketAddr) -> F,
    F: Future<Output = ()> + Send + 'static,
{
    const EXCHANGE_TIME: Duration = Duration::from_millis(500);
    let shutdown = chassis.shutdown.clone();
    let serve = move |stream, peer| {
        let mut exchange = Box::pin(serve(stream, peer));
        let mut shutdown = shutdown.clone();
        async move {
            tokio::select! {
                () = &mut exchange => (),
                () = shutdown.requested() => drop(timeout(EXCHANGE_TIME, exchange).await),
            }
        }
    };
    chassis.listen_tcp(purpose, address, serve).await
}

async fn source(mut chassis: Chassis) -> anyhow::Result<()> {
    let settings: SourceSettings = chassis.environment.read()?;
    let (mut member, registry) =
        member(&chassis, "source", settings.id, settings.registry, settings.ttl_ms)?;
    let address = tcp_address(&settings.address)?;
    let tls_address = tls_address(&settings.tls_address)?;
    member.address = settings.address;
    member.labels.insert(CONTEXT_LABEL.to_owned(), "accepted".to_owned());
    let source = Source::new(&chassis, address.port(), tls_address.port());
    let sender = source.clone();
    let send = move |stream, _| sender.clone().send(stream);
    let tcp = listen_for_exchanges(&mut chassis, "numbers", address, send).await?;

    let shared_tls = chassis.connector.tls().filter(|_| settings.certificate.is_none()).cloned();
    let (own_tls, certificate) = match (settings.certificate, settings.key) {
        (None, None) => tls::self_signed()?,
        (Some(certificate), Some(key)) => tls::from_files(&certificate, &key).context(format!(
            "cannot load the certificate {certificate} and the key {key}; check \
             PIPELINE_CERTIFICATE and PIPELINE_KEY"
        ))?,
        _ => bail!("set both PIPELINE_CERTIFICATE and PIPELINE_KEY, or neither"),
    };
    member.labels.insert("certificate".to_owned(), certificate);
    let sender = source.clone();
    let tls =
        listen_for_exchanges(&mut chassis, "numbers over TLS", tls_address, move |stream, _| {
            let config = shared_tls.as_ref().map_or_else(|| own_tls.clone(), Tls::public_server);
            sender.clone().send_by_tls(stream, config)
        });
    let tls = tls.await?;

    let id = member.id.clone();
    let epoch = watch::Sender::default();
    let work = async { tokio::try_join!(tcp, tls).map(|_| ()) };
    let (services, work) = send_during(work, registry, member, epoch);
    chassis.serve_view_beside(&id, services, move || source.view(), work).await
}

async fn worker(mut chassis: Chassis) -> anyhow::Result<()> {
    let settings: WorkerSettings = chassis.environment.read()?;
    let (mut member, registry) =
        member(&chassis, "worker", settings.id, settings.registry, settings.ttl_ms)?;
    let address = tcp_address(&settings.address)?;
    member.address = settings.address;
    member.labels.insert(CONTEXT_LABEL.to_owned(), "accepted".to_owned());
    let worker = Worker::new(&chassis, address.port(), settings.max_digits);
    let server = worker.clone();
    let serve = move |stream, _| server.clone().serve(stream);
    let tasks = listen_for_exchanges(&mut chassis, "tasks", address, serve).await?;
    let network = chassis.faults.network();
    let work = async {
        let Some(registry) = &settings.legacy_registry else { return tasks.await };
        check_address(registry).context("PIPELINE_LEGACY_REGISTRY")?;
        tokio::select! {
            result = tasks => result,
            never = send_to_legacy(registry, network) => match never {},
        }
    };
    let id = member.id.clone();
    let epoch = watch::Sender::default();
    let (services, work) = send_during(work, registry, member, epoch);
    chassis.serve_view_beside(&id, services, move || worker.view(), work).await
}

async fn master(chassis: Chassis) -> anyhow::Result<()> {
    let settings: MasterSettings = chassis.environment.read()?;
    let (member, registry) =
        member(&chassis, "master", settings.id, settings.registry, settings.ttl_ms)?;
    let client = registry.clone().context("PIPELINE_REGISTRY must be set for a master")?;
    let master = Master::new(&chassis, &member.id, client);
    let id = member.id.clone();
    let view = master.view.subscribe();
    let epoch = watch::Sender::default();
    let work = master.work(epoch.subscribe(), settings.interval, chassis.shutdown.clone());
    let (services, work) = send_during(work, registry, member, epoch);
    let explained = view.clone();
    let services = services.explained_by(move || std::future::ready(explained.borrow().waiting()));
    chassis.serve_view_beside(&id, services, move || view.borrow().clone(), work).await
}

async fn registry(mut chassis: Chassis) -> anyhow::Result<()> {
    let RegistrySettings { directory, address, .. } = chassis.environment.read()?;
    let events = chassis.events.clone();
    let shutdown = chassis.shutdown.clone();
    let instance = chassis.telemetry.instance();
    let registry =
        Registry::open(&directory, instance, events, shutdown, chassis.faults.network())?;
    let address = tcp_address(&address)?;
    let server = registry.clone();
    let requests = Requests::new(&chassis.telemetry, PROTOCOL);
    let tcp = listen_for_exchanges(&mut chassis, "heartbeats", address, move |stream, from| {
        server.clone().serve_legacy_heartbeat(stream, from, requests.start("Heartbeat"))
    });
    let tcp = tcp.await?;
    let services = registry.services();
    let observed = registry.clone();
    let detector = registry.run_failure_detector(chassis.telemetry.reachability());
    let work = async { tokio::join!(tcp, detector).0 };
    chassis.serve_view_beside("registry", services, move || observed.view(), work).await
}
