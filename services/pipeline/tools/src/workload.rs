//! The workload for `ensemble test pipeline`. One client acts as a source of unique numbers and
//! another follows the results, so that the checkers can compare both ends of the pipeline. The
//! remaining clients send numbers directly to the workers.

mod burst;
mod checkers;

use std::io::{self, Write as _};
use std::time::Duration;

use chassis::client::AnyNode;
use chassis::server::UserCheck;
use fault_test::{
    Client, Failure, FaultKind, InKubernetes, NemesisConfig, Timing, Workload, parse_views,
};
use pipeline::{Member, State, client, heartbeats};
use rand::Rng as _;
use rand::seq::IndexedRandom as _;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_stream::StreamExt as _;

use crate::checks::View;

/// How long a client waits for a worker. A worker on a busy machine responds well within this time.
const WORKER_TIMEOUT: Duration = Duration::from_secs(5);
/// The TTL of the client that is a source.
const SOURCE_TTL_MS: u32 = 10_000;
/// The masters take 20 numbers per second, so that every fault affects some of them.
const INTERVAL: (&str, &str) = ("PIPELINE_INTERVAL_MS", "50");

/// The fault test of the pipeline.
pub(crate) static WORKLOAD: Workload = Workload {
    system: "pipeline",
    about: "One client gives numbers to the masters, and one follows their results. The others \
            send numbers to workers.",
    client: |client| match client.number {
        0 => Box::pin(follow(client)),
        1 => Box::pin(give_numbers(client)),
        _ => Box::pin(assign(client)),
    },
    finish: Some(|client| Box::pin(read_last_results(client))),
    check: checkers::check,
    limits: &[
        ("pipeline/correct-squares", "None"),
        (
            "pipeline/workers",
            "Unless a fault hits that worker, in which case the master tries the next one",
        ),
        (
            "pipeline/no-loss",
            "A master that is killed or replaced can lose the one number that it is processing",
        ),
        (
            "pipeline/results",
            "The registry keeps the last 100 results, and its file must not be lost or rolled back",
        ),
        (
            "pipeline/progress",
            "Results may pause for up to 12 s; the registry and the source must also be reachable, \
             and the registry's disk must not be full",
        ),
        ("pipeline/squares", "None"),
        ("pipeline/outcomes", "A master that crashes forgets the number that is in progress"),
        ("pipeline/epochs", "The registry's file must not be lost or rolled back"),
    ],
    nemesis: NemesisConfig {
        role: "pipeline",
        kinds: &[
            FaultKind::Kill,
            FaultKind::KillAll,
            FaultKind::PowerLoss,
            FaultKind::Restart,
            FaultKind::RestartAll,
            FaultKind::Pause,
            FaultKind::MajorityLoss,
            FaultKind::Partition,
            FaultKind::OneWayPartition,
            FaultKind::Delay,
            FaultKind::Loss,
        ],
        minimum_sizes: &[],
        max_faulty: |nodes| nodes / 2,
        is_target: |view| View::deserialize(view).is_ok_and(|view| view.active_master().is_some()),
        is_recovered: |views| Ok(is_recovered(&parse_views(views)?)),
        fails_over: false,
        is_timed: None,
        burst: Some(&burst::BURST),
        // A long fault exceeds the 10 s of a legacy node, and the longest pause of the results.
        timing: Timing {
            settings: &[INTERVAL],
            ..Timing::with_long_fault(Duration::from_secs(15))
        },
        quick_timing: Timing {
            settings: &[INTERVAL, ("PIPELINE_TTL_MS", "1500")],
            ..Timing::with_long_fault(Duration::from_millis(5_200))
        },
    },
    at_endpoints: None,
    in_kubernetes: InKubernetes::Unsupported {
        reason: "the masters must connect to a process that the test runs",
    },
};

/// Whether the registry counts all processes as alive, and one master reports in its epoch.
fn is_recovered(views: &[View]) -> bool {
    let active: Vec<_> = views.iter().filter_map(View::active_master).collect();
    let [master] = active[..] else { return false };
    views.iter().any(|view| {
        let View::Registry(registry) = view else { return false };
        let processes = registry.members.iter().filter(|(id, _)| !id.starts_with("test-"));
        let alive = processes.filter(|(_, state)| *state == State::Alive).count();
        views.len() - 1 <= alive
            && master.last.as_ref().is_some_and(|last| last.epoch == registry.epoch)
    })
}

/// The input of `give`.
#[derive(Serialize, Deserialize)]
struct Given<'a> {
    number: &'a str,
}

/// The input of `assign`.
#[derive(Serialize, Deserialize)]
struct Assignment<'a> {
    number: &'a str,
    worker: &'a str,
}

/// The response to `assign`.
#[derive(Serialize, Deserialize)]
struct Squared {
    square: String,
}

fn registry(client: &Client) -> Result<client::Client, Failure> {
    let connector = client.connector();
    let addresses = client.addresses("pipeline-registry");
    Ok(client::Client::new(AnyNode::new(connector, &addresses, client.deadline())?))
}

/// Records the results of the masters as they are reported. After each restart of the registry it
/// reads the earlier ones again, which must not have changed.
async fn follow(mut client: Client) -> Result<(), Failure> {
    let registry = registry(&client)?;
    while client.next().await {
        // The registry may be down.
        let Ok(mut results) = registry.follow(0).await else { continue };
        while let Some(Some(squares)) = client.wait_for(results.next()).await {
            for square in squares {
                client.begin("result", json!({})).succeeded(square);
            }
        }
    }
    Ok(())
}

/// Records results until two new ones were reported. The masters take one number at a time, so all
/// numbers of the test have then been reported or lost.
async fn read_last_results(mut client: Client) -> Result<(), Failure> {
    let registry = registry(&client)?;
    let mut first = None;
    let mut last = 0;
    while first.is_none_or(|first| last < first + 2) && client.next().await {
        let Ok(mut squares) = registry.results().await else { continue };
        squares.retain(|square| last < square.index);
        last = squares.last().map_or(last, |square| square.index);
        first.get_or_insert(last);
        for square in squares {
            client.begin("result", json!({})).succeeded(square);
        }
    }
    Ok(())
}

/// Registers as a second source, and gives each master that connects a number that is unique.
async fn give_numbers(mut client: Client) -> Result<(), Failure> {
    let registry = registry(&client)?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let id = format!("test-{}", client.run());
    let users = UserCheck::new(listener.local_addr()?, false);
    let address = listener.local_addr()?.to_string();
    let role = "source".to_owned();
    let member = Member { id, role, address, ttl_ms: SOURCE_TTL_MS, ..Member::default() };
    // The registry may still have results of an earlier run.
    let mut number = u64::from_str_radix(client.run(), 16)? % 1_000_000 * 10_000_000 + 1_000;
    let giving = async {
        while let Some(accepted) = client.wait_for(listener.accept()).await {
            let (stream, _) = accepted?;
            if !users.admits(&stream) {
                continue;
            }
            let mut stream = stream.into_std()?;
            // A master that has given up waiting takes no number.
            if stream.peek(&mut [0]).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
                number += 1;
                let operation = client.begin("give", Given { number: &number.to_string() });
                match stream.write_all(number.to_string().as_bytes()) {
                    Ok(()) => operation.succeeded(()),
                    Err(error) => operation.failed(error),
                }
            }
        }
        Ok(())
    };
    let (_, giving) =
        heartbeats::send_during(giving, Some(registry), member, watch::Sender::default());
    giving.await
}

/// Sends numbers to random workers, as a master does.
async fn assign(mut client: Client) -> Result<(), Failure> {
    let addresses = client.other_addresses("pipeline-worker", "port").await?;
    let workers: Vec<_> = client.nodes("pipeline-worker").into_iter().zip(addresses).collect();
    while client.next().await {
        let number = client.random.random::<i64>().to_string();
        let (worker, address) = workers.choose(&mut client.random).expect("there is at least one");
        let call = client.begin("assign", Assignment { number: &number, worker: &worker.service });
        // Workers are stateless, so a failed request has no effect.
        match timeout(WORKER_TIMEOUT, request_square(address, &number)).await {
            Ok(Ok(square)) if square.is_empty() => call.failed("the worker closed the connection"),
            Ok(Ok(response)) if is_rejection(&response) => call.failed(response.trim()),
            Ok(Ok(square)) => call.succeeded(Squared { square }),
            Ok(Err(error)) => call.failed(error),
            Err(_) => call.failed("the worker did not respond in time"),
        }
    }
    Ok(())
}

/// Returns the response of the worker at this address.
async fn request_square(address: &str, number: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    let mut response = String::new();
    stream.write_all(format!("{number}\n").as_bytes()).await?;
    stream.read_to_string(&mut response).await?;
    Ok(response)
}

/// Whether a worker has responded that it has no room for the client or for its number.
fn is_rejection(response: &str) -> bool {
    response.contains("; retry later")
}
