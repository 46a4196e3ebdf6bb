//! The fault test `ensemble test broker`: clients pipeline requests on the service port, and wait
//! for each reply for as long as their connection lasts.

mod burst;
mod checkers;

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use broker::Connection;
use bytes::Bytes;
use fault_test::{
    Client, Failure, InKubernetes, NemesisConfig, PendingOperation, Timing, Workload, parse_views,
};
use rand::Rng as _;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::checks::View;

/// Numbers are below this bound, which makes repetitions rare and trial division fast.
const NUMBER_LIMIT: u64 = 1 << 24;
/// The maximum number of requests that a client has in flight.
const REQUESTS_LIMIT: usize = 16;

/// The fault test of the broker.
pub(crate) static WORKLOAD: Workload = Workload {
    system: "broker",
    about: "Clients pipeline `isprime` and `gcd` requests. Each must get one correct reply.",
    client: |client| Box::pin(run_client(client)),
    finish: None,
    check: |history| vec![checkers::check_replies(history), checkers::check_no_loss(history)],
    limits: &[
        ("broker/correct-replies", "None"),
        (
            "broker/no-lost-requests",
            "A request fails if the broker stops or is full, if three workers die while processing \
             it, or after BROKER_REQUEST_TIMEOUT_MS",
        ),
        ("broker/no-loss", "A broker that crashes forgets its pending requests"),
    ],
    nemesis: NemesisConfig {
        max_faulty: |nodes| nodes,
        burst: Some(&burst::BURST),
        is_recovered: |views| Ok(parse_views(views)?.iter().all(is_recovered)),
        // The longest timeout is that of a request.
        timing: Timing::with_long_fault(Duration::from_secs(31)),
        quick_timing: Timing {
            settings: &[
                ("BROKER_REQUEST_TIMEOUT_MS", "5000"),
                ("BROKER_STALL_TIMEOUT_MS", "500"),
                ("BROKER_HEARTBEAT_MS", "500"),
            ],
            ..Timing::with_long_fault(Duration::from_millis(5_500))
        },
        ..NemesisConfig::of_processes("broker")
    },
    at_endpoints: None,
    in_kubernetes: InKubernetes::Unsupported {
        reason: "its clients use ZeroMQ ports that the test does not forward",
    },
};

/// Whether a worker is connected, or the broker has a healthy worker for each service.
fn is_recovered(view: &View) -> bool {
    match view {
        View::Broker(queue) => {
            let has_worker = |service| queue.workers.get(service).is_some_and(|count| *count > 0);
            has_worker("isprime") && has_worker("gcd") && queue.stalled_workers == 0
        }
        View::Worker(worker) => worker.is_connected,
    }
}

/// The input of a request. A reply that matches no request has no numbers.
#[derive(Serialize, Deserialize)]
struct Arguments {
    #[serde(default)]
    numbers: Vec<u64>,
}

/// Returns a random service and its arguments.
fn random_request(random: &mut StdRng) -> (&'static str, Vec<u64>) {
    let mut number = || random.random_range(0..NUMBER_LIMIT);
    match number() % 5 {
        0 => ("isprime", vec![number() % 200]),
        1 | 2 => ("isprime", vec![number()]),
        _ => ("gcd", vec![12 * number(), 18 * number()]),
    }
}

async fn run_client(mut client: Client) -> Result<(), Failure> {
    let addresses = client.other_addresses("broker", "service_port").await?;
    while client.next().await {
        match client.wait_for(Connection::open(&addresses[0], "DEALER")).await {
            Some(Ok(mut broker)) => {
                let mut pending = BTreeMap::new();
                if let Err(error) = send_requests(&mut client, &mut broker, &mut pending).await {
                    let reason = format!("{}: {error}", checkers::DISCONNECTED);
                    pending.into_values().for_each(|operation| operation.unknown(&reason));
                }
            }
            Some(Err(error)) => client.begin("connect", json!({})).failed(error),
            None => (),
        }
    }
    Ok(())
}

/// Sends requests until the client has to stop, and waits for all replies. The broker returns the
/// id of a request in the envelope of its reply.
async fn send_requests(
    client: &mut Client,
    broker: &mut Connection,
    pending: &mut BTreeMap<Bytes, PendingOperation>,
) -> io::Result<()> {
    let mut serial = 0_u64;
    let mut is_running = true;
    while is_running || !pending.is_empty() {
        tokio::select! {
            biased;
            frames = broker.receive() => {
                let frames = frames?;
                let reply = String::from_utf8_lossy(frames.last().map_or(&[], |frame| frame));
                match frames.first().and_then(|id| pending.remove(id)) {
                    Some(operation) if reply.starts_with("error: ") => operation.failed(reply),
                    Some(operation) => operation.succeeded(reply),
                    None => client.begin("nothing", json!({})).succeeded(reply),
                }
            }
            is_due = client.next(), if is_running && pending.len() < REQUESTS_LIMIT => {
                is_running = is_due;
                if is_due {
                    let (service, numbers) = random_request(&mut client.random);
                    let line = numbers.iter().fold(service.to_owned(), |a, b| format!("{a} {b}"));
                    serial += 1;
                    let id = Bytes::copy_from_slice(&serial.to_be_bytes());
                    let operation = client.begin(service, Arguments { numbers });
                    pending.insert(id.clone(), operation);
                    broker.send(&[id, Bytes::new()], &[line.into()]).await?;
                }
            }
        }
    }
    Ok(())
}
