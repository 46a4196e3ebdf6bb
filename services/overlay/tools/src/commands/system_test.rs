//! `ensemble overlay test`: the original project's `test_system.py`, and a stress test.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use command::{Color, Failure, Session, Usage, paint};
use overlay::client::{Client, Load, Operation, Response, Team};
use overlay::{PAYLOAD_LIMIT, work};
use serde_json::json;
use tokio::task::JoinSet;

/// The longest time that one request may take without `--timeout`. Only a failure takes so long.
const DEADLINE: Duration = Duration::from_secs(60);
/// The deadline for a legacy server, whose requests are small.
const COMPAT_DEADLINE: Duration = Duration::from_secs(10);

/// Test a single request, the queue status and ten concurrent requests; exit with 1 if any fail
#[derive(Debug, Args)]
pub(super) struct Test {
    /// The process to send the requests to, as an id or HOST:PORT [default: the leader]
    #[arg(long, value_name = "NODE")]
    at: Option<String>,
    /// Also send 1,000 requests and the largest allowed payload (not supported by legacy servers)
    #[arg(long)]
    stress: bool,
}

impl Test {
    pub(super) fn usage(&self) -> Usage {
        Usage { endpoints: self.at.is_none(), ..Usage::REQUEST }
    }

    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let client = &super::connect(session, self.at.as_deref()).await?;
        let started = Instant::now();
        let is_native = matches!(client.load(session.deadline()).await?, Load::Native(_));
        if self.stress && !is_native {
            let reason = "--stress needs calls that this server does not support";
            return Err(Failure::new(reason).remedy("run the test without it"));
        }
        let deadline =
            session.timeout().unwrap_or(if is_native { DEADLINE } else { COMPAT_DEADLINE });
        let mut results = vec![
            step(session, "single request", single(client, deadline)).await,
            step(session, "queue status", status(client, deadline)).await,
            step(session, "10 concurrent requests", concurrent(client, deadline, 10, 10)).await,
        ];
        if self.stress {
            let many = concurrent(client, deadline, 1_000, 64);
            results.push(step(session, "1,000 requests, 64 at once", many).await);
            results.push(
                step(session, "digest of 8 MiB", digest_largest_payload(client, deadline)).await,
            );
        }
        let steps = results.len();
        let failed = results.iter().filter(|passed| !**passed).count();
        let text = format!("{steps} steps, {failed} failed, {:.1?}", started.elapsed());
        session.respond(text, json!({ "steps": steps, "failed": failed })).await;
        if failed == 0 { Ok(()) } else { Err(Failure::silent(1)) }
    }
}

/// Runs a step and reports its result. Returns whether it passed.
async fn step(session: &Session, name: &str, work: impl Future<Output = Result<String>>) -> bool {
    let started = Instant::now();
    let result = work.await;
    let duration = started.elapsed();
    let passed = result.is_ok();
    let mark = if passed { paint(Color::Green, "ok    ") } else { paint(Color::Red, "FAILED") };
    let detail = result.unwrap_or_else(|error| format!("{error:#}"));
    let json = json!({ "step": name, "passed": passed, "detail": detail });
    session.respond(format!("{mark} {name}: {detail} ({duration:.1?})"), json).await;
    passed
}

/// Sends a request and returns its response if it is complete.
async fn forward(
    client: &Client,
    deadline: Duration,
    payload: Vec<u8>,
    operation: Operation,
) -> Result<Response> {
    let response = client.forward(payload, operation, Team::Unspecified, deadline).await?;
    super::ensure_nothing_is_missing(&response)?;
    Ok(response)
}

async fn single(client: &Client, deadline: Duration) -> Result<String> {
    let response =
        forward(client, deadline, b"single request".to_vec(), Operation::Process).await?;
    ensure!(!response.result.is_empty(), "the response is empty");
    Ok(response.result)
}

async fn status(client: &Client, deadline: Duration) -> Result<String> {
    let metrics = match client.load(deadline).await? {
        Load::Native(metrics) => metrics,
        Load::Compat(metrics) => {
            ensure!(metrics.is_healthy, "the process reports that it is unhealthy");
            let active = metrics.active_requests;
            let limit = metrics.max_capacity;
            return Ok(format!("{active} of {limit} active, {} in the queue", metrics.queue_size));
        }
    };
    ensure!(metrics.completed > 0, "the process has not completed any requests");
    Ok(format!(
        "{} of {} active, {} of {} in the queue, {} completed",
        metrics.active,
        metrics.active_limit,
        metrics.queued,
        metrics.queue_limit,
        metrics.completed
    ))
}

async fn concurrent(
    client: &Client,
    deadline: Duration,
    count: usize,
    concurrency: usize,
) -> Result<String> {
    let started = Instant::now();
    let mut running = JoinSet::new();
    let mut results: Vec<String> = Vec::new();
    for index in 0..count {
        if running.len() == concurrency {
            results.push(running.join_next().await.context("a request is running")???);
        }
        let client = client.clone();
        running.spawn(async move {
            let payload = format!("request {index}").into_bytes();
            forward(&client, deadline, payload, Operation::Process)
                .await
                .map(|response| response.result)
        });
    }
    while let Some(result) = running.join_next().await {
        results.push(result??);
    }
    results.dedup();
    ensure!(results.len() == 1, "the responses differ: {}", results.join(" / "));
    let rate = count as f64 / started.elapsed().as_secs_f64();
    Ok(format!("{count} equal responses, {rate:.0} per second"))
}

/// Sends the largest payload, and compares its digest with a locally computed one.
async fn digest_largest_payload(client: &Client, deadline: Duration) -> Result<String> {
    let line = b"the quick brown fox jumps over the lazy dog\n";
    let payload: Vec<u8> = line.iter().copied().cycle().take(PAYLOAD_LIMIT).collect();
    let expected = work::digest_text(&payload);
    let response = forward(client, deadline, payload, Operation::Digest).await?;
    ensure!(response.result == expected, "expected {expected}, but got {}", response.result);
    let parts = response.visits.iter().filter(|visit| visit.part.is_some()).count();
    Ok(format!("{} from {parts} workers", response.result))
}
