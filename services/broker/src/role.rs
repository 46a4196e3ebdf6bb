//! The roles `broker`, `broker-prime` and `broker-gcd`.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::ensure;
use chassis::client::channel::is_address;
use chassis::{Chassis, Environment, Role, Services, Settings as _, Start, advice};
use tokio::task::JoinSet;

use crate::queue::Limits;
use crate::router::Port;
use crate::server::Broker;
use crate::worker::{self, Endpoint, Handler, Worker};
use crate::zmtp::{MESSAGE_LIMIT, Options};

const TIMEOUT_RANGE_MS: RangeInclusive<u64> = 100..=u32::MAX as u64;

chassis::settings! {
    /// The settings of the broker.
    struct Settings from "BROKER_" {
        /// The port to which legacy clients send requests.
        client_inputs: u16 = "5555",
        /// The port on which every legacy client receives every reply.
        client_outputs: u16 = "5556",
        /// The port on which legacy workers receive requests.
        worker_inputs: u16 = "5557",
        /// The port to which legacy workers publish replies.
        worker_outputs: u16 = "5558",
        /// The port for reliable request-reply, on which each client gets only its own replies and
        /// a failed worker's requests are retried.
        service_port: u16 = "5559",
        /// The port for health checks, metrics and observers.
        side_port: u16 = "50133",
        /// The IP address or host name on which all ports listen.
        host: String = "127.0.0.1",
        /// The name under which this node appears in the console.
        id: String = "broker",
        /// The maximum size of a request or reply, in bytes. Each frame counts as at least 32
        /// bytes.
        max_message_bytes: usize = "16777216" in 100..=MESSAGE_LIMIT as u64,
        /// The high-water mark for all pending requests, and for each connection's unread messages,
        /// in bytes. The default is 128 MiB or eight times the maximum message size, whichever is
        /// larger.
        max_queue_bytes: Option<usize> = "" in 64 << 10..,
        /// How long a request waits for a reply before it fails, in milliseconds.
        request_timeout: Duration = "30000" in TIMEOUT_RANGE_MS,
        /// How long a worker may spend on one request before idle workers also get its requests, in
        /// milliseconds. Set this above your longest job, so that jobs don't run twice needlessly.
        stall_timeout: Duration = "3000" in TIMEOUT_RANGE_MS,
    }
}

chassis::settings! {
    /// The settings of a worker.
    struct WorkerSettings from "BROKER_" {
        /// The broker's service port, as `host:port`, or as a port alone if it is on this machine.
        address: String = "127.0.0.1:5559",
        /// The address of a broker's `worker_outputs` port. If set, the worker uses the legacy
        /// sockets, and BROKER_ADDRESS must be that broker's `worker_inputs` port.
        outputs_address: Option<String> = "",
        /// The port for health checks, metrics and observers. The default is 50134 for broker-prime
        /// and 50135 for broker-gcd.
        side_port: Option<u16> = "",
        /// The IP address or host name on which the side port listens.
        host: String = "127.0.0.1",
        /// The name under which this node appears in the console. The default is `prime` or `gcd`.
        id: Option<String> = "",
        /// How long the broker may be silent before the worker sends a heartbeat, in milliseconds.
        /// The worker reconnects after five unanswered heartbeats. On the legacy sockets, it
        /// instead opens a second connection after five such intervals of silence.
        heartbeat: Duration = "2000" in TIMEOUT_RANGE_MS,
    }
}

/// The broker.
pub static BROKER: Role = Role {
    name: "broker",
    about: "A ZeroMQ broker between clients and workers.",
    variables: (Settings::PREFIX, Settings::VARIABLES),
    arguments: &[
        "BROKER_CLIENT_INPUTS",
        "BROKER_CLIENT_OUTPUTS",
        "BROKER_WORKER_INPUTS",
        "BROKER_WORKER_OUTPUTS",
    ],
    address: |environment| {
        let settings: Settings = environment.read()?;
        settings.limits()?;
        resolve(&settings.host, settings.side_port)
    },
    other_addresses: |environment| {
        let settings: Settings = environment.read()?;
        let ports = settings.ports().into_iter();
        ports.map(|(_, port)| resolve(&settings.host, port)).collect()
    },
    start: |chassis| Box::pin(broker(chassis)),
};

/// The worker for `isprime N`.
pub static PRIME: Role = worker(
    "broker-prime",
    "A broker worker that tests numbers for primality.",
    |environment| worker_address(environment, 50134),
    |chassis| Box::pin(work(chassis, "prime", &worker::IS_PRIME)),
);

/// The worker for `gcd A B`.
pub static GCD: Role = worker(
    "broker-gcd",
    "A broker worker that computes greatest common divisors.",
    |environment| worker_address(environment, 50135),
    |chassis| Box::pin(work(chassis, "gcd", &worker::GCD)),
);

/// Every role of the broker.
pub static ROLES: &[&Role] = &[&BROKER, &PRIME, &GCD];

const fn worker(
    name: &'static str,
    about: &'static str,
    address: fn(&Environment) -> anyhow::Result<SocketAddr>,
    start: fn(Chassis) -> Start,
) -> Role {
    Role {
        name,
        about,
        variables: (WorkerSettings::PREFIX, WorkerSettings::VARIABLES),
        arguments: &["BROKER_ADDRESS", "BROKER_OUTPUTS_ADDRESS"],
        address,
        other_addresses: |_| Ok(Vec::new()),
        start,
    }
}

impl Settings {
    fn ports(&self) -> [(Port, u16); 5] {
        [
            (Port::ClientInputs, self.client_inputs),
            (Port::ClientOutputs, self.client_outputs),
            (Port::WorkerInputs, self.worker_inputs),
            (Port::WorkerOutputs, self.worker_outputs),
            (Port::Service, self.service_port),
        ]
    }

    fn limits(&self) -> anyhow::Result<Limits> {
        let message = self.max_message_bytes;
        let queue = self.max_queue_bytes.unwrap_or(message.saturating_mul(8).max(128 << 20));
        ensure!(
            queue >= 2 * message,
            "BROKER_MAX_QUEUE_BYTES ({queue}) must be at least twice BROKER_MAX_MESSAGE_BYTES \
             ({message}), because a queue has to hold two messages"
        );
        Ok(Limits {
            max_message_bytes: message,
            max_queue_bytes: queue,
            request_timeout: self.request_timeout,
            stall_timeout: self.stall_timeout,
        })
    }
}

impl WorkerSettings {
    fn endpoint(&self) -> anyhow::Result<Endpoint> {
        let with_host = |name: &str, given: &str| {
            let is_port = given.parse::<u16>().is_ok();
            let address = if is_port { format!("127.0.0.1:{given}") } else { given.to_owned() };
            ensure!(is_address(&address), "{name} must be HOST:PORT or PORT, but is '{given}'");
            Ok(address)
        };
        let inputs = with_host("BROKER_ADDRESS", &self.address)?;
        Ok(match &self.outputs_address {
            Some(given) => {
                Endpoint::Compat { inputs, outputs: with_host("BROKER_OUTPUTS_ADDRESS", given)? }
            }
            None => Endpoint::Service(inputs),
        })
    }
}

fn resolve(host: &str, port: u16) -> anyhow::Result<SocketAddr> {
    chassis::resolve(&format!("{host}:{port}"), "this process")
}

fn worker_address(environment: &Environment, side_port: u16) -> anyhow::Result<SocketAddr> {
    let settings: WorkerSettings = environment.read()?;
    settings.endpoint()?;
    resolve(&settings.host, settings.side_port.unwrap_or(side_port))
}

async fn broker(mut chassis: Chassis) -> anyhow::Result<()> {
    let settings: Settings = chassis.environment.read()?;
    let broker = Broker::new(&chassis, settings.service_port, settings.limits()?);
    let mut tasks = JoinSet::new();
    for (port, number) in settings.ports() {
        let address = resolve(&settings.host, number)?;
        let broker = broker.clone();
        let serve = move |stream, from| broker.clone().serve(port, stream, from);
        tasks.spawn(chassis.listen_tcp(port.purpose(), address, serve).await?);
    }
    let timers = broker.clone();
    tasks.spawn(async move { timers.run_timers().await });
    let work = async {
        while let Some(result) = tasks.join_next().await {
            result??;
        }
        Ok(())
    };
    let explained = broker.clone();
    let services =
        Services::default().explained_by(move || std::future::ready(explained.waiting()));
    chassis.serve_view_beside(&settings.id, services, move || broker.view(), work).await
}

async fn work(chassis: Chassis, name: &str, handler: &'static Handler) -> anyhow::Result<()> {
    let settings: WorkerSettings = chassis.environment.read()?;
    let options = Options {
        heartbeat_interval: settings.heartbeat,
        network: chassis.faults.network(),
        instance: Some(chassis.telemetry.instance().to_owned()),
        connector: chassis.connector.clone(),
    };
    let id = settings.id.as_deref().unwrap_or(name);
    let worker = Worker::new(id.to_owned(), handler, options, &chassis.telemetry);
    let shutdown = chassis.shutdown.clone();
    let observed = worker.clone();
    let work = async {
        worker.run(&settings.endpoint()?, shutdown).await;
        Ok(())
    };
    let is_ready = worker.is_connected.subscribe();
    let address = &settings.address;
    let start = advice::start("broker", "broker");
    let waiting = format!("waits for the broker at {address}; {start}");
    let services = Services::default().ready_while(is_ready, waiting);
    chassis.serve_view_beside(id, services, move || observed.view(), work).await
}
