//! The workload for `ensemble test overlay`. Clients send work to the leader, and each request must
//! get a correct response in which only faulty processes are missing.

mod burst;
mod checkers;
mod queries;
mod setup;

use std::time::Duration;

use clap::ValueEnum as _;
use command::Node;
use fault_test::{
    Client, Failure, FaultKind, InKubernetes, MinimumSize, NemesisConfig, PendingOperation, Timing,
    Workload, parse_views,
};
use overlay::client::{self, Error};
use overlay_protocol::View;
use rand::seq::IndexedRandom as _;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::checkers::{TEXTS, Text};
use self::setup::Setup;
use crate::choices::{Operation, Team};

/// The deadline of a request, at which the leader returns a partial result.
const DEADLINE: Duration = Duration::from_secs(2);
/// How late the leader's response may be on a busy machine.
const MARGIN: Duration = Duration::from_millis(3_500);
/// The maximum number of requests that a client has in flight.
const REQUESTS_LIMIT: usize = 4;
/// How long a client retries to get a complete response, before and after the faults.
const COMPLETE_TIMEOUT: Duration = Duration::from_secs(10);

const LINES_LIMIT: &str = "If the leader fails, the query ends with an error instead of a summary";

/// The fault test of the leader queue.
pub(crate) static WORKLOAD: Workload = Workload {
    system: "overlay",
    about: "Clients send texts to the leader to be processed, counted or hashed by one or both \
            teams. Another client runs queries.",
    client: |client| Box::pin(run_client(client)),
    finish: Some(|client| Box::pin(finish(client))),
    check: checkers::check,
    limits: &[
        (
            "overlay/responses",
            "The leader must not be killed or paused. An overloaded leader responds with a \
             rejection",
        ),
        ("overlay/missing-reported", "Processes behind a missing one are not named"),
        (
            "overlay/only-faulty-missing",
            "A process also counts as faulty if it is too slow for the deadline even under a \
             light load, or pauses for OVERLAY_FAILURE_TIMEOUT_MS",
        ),
        (
            "overlay/correct-result",
            "An incomplete count covers only the processed parts; an incomplete digest is empty",
        ),
        ("overlay/lines-once", LINES_LIMIT),
        ("overlay/limits", "None"),
    ],
    nemesis: NemesisConfig {
        kinds: &[
            FaultKind::Kill,
            FaultKind::KillAll,
            FaultKind::Restart,
            FaultKind::RestartAll,
            FaultKind::Pause,
            FaultKind::MajorityLoss,
            FaultKind::Partition,
            FaultKind::OneWayPartition,
            FaultKind::Bridge,
            FaultKind::Delay,
            FaultKind::Loss,
            FaultKind::Bandwidth,
        ],
        minimum_sizes: &[MinimumSize::LINKS, MinimumSize::BRIDGE],
        max_faulty: |nodes| nodes / 2,
        burst: Some(&burst::BURST),
        is_recovered: |views| Ok(parse_views(views)?.iter().all(reaches_all_neighbors)),
        // The longest timeout is that of a request without a deadline. A view shows the end of a
        // fault after one heartbeat in each direction.
        timing: Timing {
            settings: &[],
            long_fault: Duration::from_secs(11),
            recovery_time: Duration::from_secs(1),
        },
        quick_timing: Timing {
            settings: &[("OVERLAY_HEARTBEAT_MS", "100"), ("OVERLAY_FAILURE_TIMEOUT_MS", "1000")],
            long_fault: Duration::from_millis(2_500),
            recovery_time: Duration::from_millis(200),
        },
        ..NemesisConfig::of_processes("overlay")
    },
    at_endpoints: None,
    in_kubernetes: InKubernetes::Supported { side_effects: "It stores nothing." },
};

/// The fault test of the spec's algorithm, with the same clients, faults and checkers.
pub(crate) static TEXTBOOK_WORKLOAD: Workload = Workload {
    limits: &[
        ("overlay/responses", "No process stalls or goes silent, and no message is lost"),
        ("overlay/missing-reported", "Processes behind a missing one are not named"),
        ("overlay/only-faulty-missing", "None"),
        ("overlay/correct-result", "An incomplete count covers only the processed parts"),
        ("overlay/lines-once", LINES_LIMIT),
        ("overlay/limits", "None"),
    ],
    ..WORKLOAD
};

/// The guarantees that the spec's algorithm loses under faults, and what restores them.
pub(crate) const REPAIRS: &[(&str, &str)] = &[(
    "overlay/responses",
    "With deadlines, a process responds with a partial result instead of waiting forever. See \
         `ensemble simulate overlay --lesson deadline`.",
)];

/// The input of an operation.
#[derive(Serialize, Deserialize)]
struct Request {
    /// The id of the leader that gets the request.
    leader: String,
    operation: Operation,
    team: Team,
    /// Identifies the payload, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    words: Option<u64>,
}

/// The fields of a response that the checkers read. A part is an offset and a length.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Summary {
    result: String,
    complete: bool,
    visits: Vec<String>,
    missing: Vec<String>,
    reasons: Vec<String>,
    detours: Vec<String>,
    parts: Vec<[usize; 2]>,
    missing_parts: Vec<[usize; 2]>,
}

fn reaches_all_neighbors(view: &View) -> bool {
    view.neighbors.iter().all(|(_, is_alive)| *is_alive)
}

/// The leader to which a client sends its requests. Several leaders share the clients.
fn leader(client: &Client) -> Node {
    let leaders = client.nodes("overlay-leader");
    let own = leaders.iter().cycle().nth(client.number as usize);
    own.cloned().unwrap_or_else(|| Node::at(""))
}

async fn connect(client: &Client) -> anyhow::Result<client::Client> {
    client::Client::connect(&client.connector(), &leader(client).address, MARGIN).await
}

async fn run_client(mut client: Client) -> Result<(), Failure> {
    let setup = Setup::of(&client);
    if client.number == 0 {
        setup.record(&client).await?;
    }
    let leader_id = leader(&client).id;
    let teams = setup.teams(&leader_id)?;
    // The processes need a moment to connect to each other after they start.
    wait_until_complete(&mut client, |_| None).await;
    let queries = (client.number == 0).then(|| tokio::spawn(queries::run_client(client.fork())));
    let mut connection = None;
    let mut requests = JoinSet::new();
    while client.next().await {
        while let Some(is_connected) = match requests.len() {
            REQUESTS_LIMIT => requests.join_next().await,
            _ => requests.try_join_next(),
        } {
            if !is_connected? {
                connection = None;
            }
        }
        let random = &mut client.random;
        let Text { words, text, .. } = TEXTS.choose(random).expect("there are texts");
        let operation = *Operation::value_variants().choose(random).expect("there are operations");
        let team = *teams.choose(random).expect("there are teams");
        let request = Request { leader: leader_id.clone(), operation, team, words: Some(*words) };
        let call = client.begin("forward", request);
        let leader = match connection.clone() {
            Some(leader) => Ok(leader),
            None => connect(&client).await,
        };
        match leader {
            Ok(leader) => {
                connection = Some(leader.clone());
                requests.spawn(record(call, forward(leader, operation, team, text)));
            }
            Err(error) => call.unknown(error),
        }
    }
    requests.join_all().await;
    if let Some(queries) = queries {
        queries.await?;
    }
    Ok(())
}

async fn forward(
    leader: client::Client,
    operation: Operation,
    team: Team,
    text: &str,
) -> Result<client::Response, Error> {
    leader.forward_with_margin(text.into(), operation.into(), team.into(), DEADLINE, MARGIN).await
}

/// Records the outcome of a request. Returns whether the leader has responded.
async fn record(
    call: PendingOperation,
    response: impl Future<Output = Result<client::Response, Error>>,
) -> bool {
    match response.await {
        Ok(response) => call.succeeded(summary(response)),
        Err(error @ Error::Exhausted(_)) => call.failed(error),
        Err(error) => {
            call.unknown(error);
            return false;
        }
    }
    true
}

fn summary(response: client::Response) -> Summary {
    let client::Response { result, complete, visits, missing, detours } = response;
    let range = |part: client::Part| [part.offset as usize, part.length as usize];
    Summary {
        result,
        complete,
        visits: visits.iter().map(|visit| visit.process.clone()).collect(),
        missing: missing.iter().map(|absent| absent.process.clone()).collect(),
        reasons: missing.iter().map(|absent| absent.reason.clone()).collect(),
        detours: detours.into_iter().map(|detour| detour.through).collect(),
        parts: visits.iter().filter_map(|visit| visit.part).map(range).collect(),
        missing_parts: missing.iter().filter_map(|absent| absent.part).map(range).collect(),
    }
}

/// Records requests until all processes take part again, so that the checkers notice one that
/// stays missing.
async fn finish(mut client: Client) -> Result<(), Failure> {
    let leader = leader(&client).id;
    let request = Request { leader, operation: Operation::Process, team: Team::Both, words: None };
    wait_until_complete(&mut client, |client| Some(client.begin("forward", &request))).await;
    Ok(())
}

/// Sends requests until a response is complete, for a limited time. `begin` may record them.
async fn wait_until_complete(
    client: &mut Client,
    begin: impl Fn(&Client) -> Option<PendingOperation>,
) {
    let end = Instant::now() + COMPLETE_TIMEOUT;
    let mut is_complete = false;
    while !is_complete && Instant::now() < end && client.next().await {
        let Ok(leader) = connect(client).await else { continue };
        let call = begin(client);
        let response = async {
            let response = forward(leader, Operation::Process, Team::Both, "").await;
            response.inspect(|response| is_complete = response.missing.is_empty())
        };
        match call {
            Some(call) => _ = record(call, response).await,
            None => _ = response.await,
        }
    }
}
