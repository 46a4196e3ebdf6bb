//! Checks that a system withstands a burst of requests.
//!
//! The `overload` fault sends a system its most numerous and its largest allowed requests, while
//! the workload continues. A system may reject as many of them as it likes. But it must not lose
//! any, serve one in part, run out of memory, or stay slow afterward.

use std::error::Error as _;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use chassis::client::channel::{Channel, Connector};
use chassis::platform::Usage;
use command::Failure;
use history::{CheckResult, Violation};
use prost::Message;
use tokio::sync::Barrier;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;

use crate::{Client, Cluster};

const TITLE: &str = "Under overload, each request is served or rejected, memory stays bounded, and \
    the system is idle and fast again afterward";
const LIMIT: &str = "Within 60 s; memory and CPU time are measured only for local Linux processes";
/// How long a request of a burst may take, and how long the system may then need to calm down.
pub const BURST_TIMEOUT: Duration = Duration::from_secs(60);
/// How much longer than twice its earlier time a request may take after the burst.
const LATENCY_MARGIN: Duration = Duration::from_millis(500);
/// How many more cores than twice their earlier load the processes may use after the burst.
const LOAD_MARGIN: f64 = 0.2;
/// A connection queues calls beyond about 1,000, and the server would never see them.
const CALLS_PER_CONNECTION: usize = 500;
const LOAD_PERIOD: Duration = Duration::from_secs(1);

/// The requests that overload a system.
#[derive(Debug)]
pub struct Burst {
    /// The kinds of requests, which are sent one kind after the other.
    pub waves: &'static [Wave],
    /// The most memory that any of the system's processes may use, in MiB.
    pub memory_mib: u64,
}

/// Many requests of one kind.
#[derive(Debug)]
pub struct Wave {
    /// How many requests are sent at once.
    pub count: usize,
    /// The words after that number, such as `requests of 8 MiB`.
    pub what: &'static str,
    /// Sends the given number of requests, usually with [`at_once`], and doesn't retry a rejection.
    pub send: fn(Client, usize) -> Replies,
}

/// The outcomes of a wave's requests, unless they couldn't be sent at all.
pub type Replies = Pin<Box<dyn Future<Output = Result<Vec<Reply>, Failure>> + Send>>;

/// The outcome of one request of a burst.
#[derive(Debug, PartialEq, Eq)]
pub enum Reply {
    /// The response is complete and correct.
    Served,
    /// The system has said that it is overloaded.
    Rejected,
    /// Anything else, such as a timeout, a broken connection or a partial response.
    Wrong(String),
}

impl From<Status> for Reply {
    fn from(status: Status) -> Self {
        // A status with a source comes from a broken connection, not from the server.
        let is_rejection = status.code() == Code::ResourceExhausted && status.source().is_none();
        if is_rejection { Self::Rejected } else { Self::Wrong(status.to_string()) }
    }
}

/// Runs `count` requests concurrently. `request` gets the number of each, from 0.
pub async fn at_once<F>(count: usize, mut request: impl FnMut(usize) -> F) -> Vec<Reply>
where
    F: Future<Output = Reply> + Send + 'static,
{
    let requests = (0..count).map(|number| timeout(BURST_TIMEOUT, request(number)));
    let replies = requests.collect::<JoinSet<_>>().join_all().await;
    let is_late = |_| Reply::Wrong(format!("no response within {BURST_TIMEOUT:?}"));
    replies.into_iter().map(|reply| reply.unwrap_or_else(is_late)).collect()
}

/// Like [`at_once`], for gRPC calls that are spread over these addresses.
///
/// # Errors
///
/// A node doesn't accept a connection.
pub async fn call_at_once<F>(
    connector: &Connector,
    addresses: &[String],
    count: usize,
    call: impl Fn(Channel, usize) -> F,
) -> Result<Vec<Reply>, Failure>
where
    F: Future<Output = Result<Reply, Status>> + Send + 'static,
{
    if addresses.is_empty() {
        return Err(Failure::new("no node responds"));
    }
    let connections = count.div_ceil(CALLS_PER_CONNECTION * addresses.len()) * addresses.len();
    let mut channels = Vec::new();
    for address in addresses.iter().cycle().take(connections.min(count)) {
        let channel = connector.connect(address, BURST_TIMEOUT).await?;
        keep_open(channel.clone()).await;
        channels.push(channel);
    }
    let request = |number: usize| {
        let response = call(channels[number % channels.len()].clone(), number);
        async move { response.await.unwrap_or_else(Reply::from) }
    };
    Ok(at_once(count, request).await)
}

/// Sends a health check. A server closes a connection that has had no request for ten seconds, and
/// on a busy machine, this process may need longer than that to encode a wave of large requests.
async fn keep_open(channel: Channel) {
    let mut server = Grpc::new(channel);
    let path = PathAndQuery::from_static("/grpc.health.v1.Health/Check");
    let _ = server.ready().await;
    let check = server.unary(Request::new(()), path, ProstCodec::<(), ()>::default());
    // The wave itself reports a node that doesn't respond.
    let _ = timeout(BURST_TIMEOUT, check).await;
}

/// Like [`call_at_once`], for a unary method with large responses. The client reads none of them
/// until each call has been accepted or rejected, so the server must hold them all.
///
/// # Errors
///
/// A node doesn't accept a connection.
pub async fn read_at_once<Q: Message + 'static, R: Message + Default + 'static>(
    connector: &Connector,
    addresses: &[String],
    count: usize,
    path: &'static str,
    request: impl Fn() -> Request<Q>,
    is_correct: fn(R) -> bool,
) -> Result<Vec<Reply>, Failure> {
    let all_begun = Arc::new(Barrier::new(count));
    let call = |channel, _| {
        let request = request();
        let all_begun = all_begun.clone();
        async move {
            let mut server = Grpc::new(channel);
            let path = PathAndQuery::from_static(path);
            let _ = server.ready().await;
            // Unlike a unary call, this one returns as soon as the headers have arrived.
            let response = server.server_streaming(request, path, ProstCodec::default()).await;
            all_begun.wait().await;
            let is_served = response?.into_inner().message().await?.is_some_and(is_correct);
            Ok(if is_served { Reply::Served } else { Reply::Wrong("the response is wrong".into()) })
        }
    };
    call_at_once(connector, addresses, count, call).await
}

/// Sends the bursts of a test, and keeps their results.
#[derive(Default)]
pub(crate) struct BurstCheck {
    checked: usize,
    violation: Option<Violation>,
}

/// The system that is overloaded.
pub(crate) struct Target<'a> {
    pub(crate) burst: &'a Burst,
    pub(crate) cluster: &'a dyn Cluster,
    pub(crate) services: Vec<String>,
    pub(crate) client: Client,
}

/// How the system behaves without a burst.
struct Calm {
    /// The time of a single request of each wave.
    latencies: Vec<Duration>,
    /// The number of cores that the processes keep busy.
    load: f64,
}

impl BurstCheck {
    /// Overloads the system, and waits until it has calmed down. Returns what has happened.
    pub(crate) async fn run(&mut self, mut target: Target<'_>) -> String {
        let mut summary = Vec::new();
        if let Err(problem) = target.overload(&mut summary, &mut self.checked).await {
            let reason = format!("{problem:#}");
            self.violation.get_or_insert(Violation { reason, operations: Vec::new() });
        }
        summary.join("; ")
    }

    pub(crate) fn result(&self) -> CheckResult {
        let result = CheckResult::new("test/overload", TITLE, self.checked, self.violation.clone());
        CheckResult { limit: LIMIT, ..result }.timing_dependent()
    }
}

impl Target<'_> {
    async fn overload(&mut self, summary: &mut Vec<String>, checked: &mut usize) -> Result<()> {
        let before = self.wait_for_calm(None).await.map_err(|error| error.context("before it"))?;
        for wave @ Wave { count, what, .. } in self.burst.waves {
            let served = self.send(wave, *count).await?;
            summary.push(format!("{served} of {count} {what} served"));
            *checked += count;
        }
        if let Some((service, Usage { peak_mib, .. })) =
            self.usage().max_by_key(|(_, usage)| usage.peak_mib)
        {
            let bound = self.burst.memory_mib;
            ensure!(peak_mib <= bound, "{service} used {peak_mib} MiB, but its bound is {bound}");
            summary.push(format!("at most {peak_mib} of {bound} MiB used"));
        }
        let after = self.wait_for_calm(Some(&before)).await;
        after.map(drop).map_err(|error| error.context("a minute after the burst"))
    }

    /// Returns how many requests were served. Fails unless the others, but not all, were rejected.
    async fn send(&mut self, Wave { what, send, .. }: &Wave, count: usize) -> Result<usize> {
        let replies = send(self.client.fork(), count).await;
        let replies = replies.map_err(|failure| anyhow!("cannot send {what}: {failure}"))?;
        let mut wrong = replies.iter().filter_map(|reply| match reply {
            Reply::Wrong(problem) => Some(problem),
            Reply::Served | Reply::Rejected => None,
        });
        if let Some(problem) = wrong.next() {
            let number = 1 + wrong.count();
            bail!("{number} of {count} {what} were neither served nor rejected: {problem}");
        }
        let served = replies.iter().filter(|reply| **reply == Reply::Served).count();
        ensure!(0 < served, "none of {count} {what} was served");
        Ok(served)
    }

    /// Measures the system until it serves single requests, and does about as well as `before`.
    async fn wait_for_calm(&mut self, before: Option<&Calm>) -> Result<Calm> {
        let deadline = Instant::now() + BURST_TIMEOUT;
        loop {
            let calm = self.measure().await.and_then(|calm| {
                before.map_or(Ok(()), |before| calm.compare(before, self.burst)).map(|()| calm)
            });
            if calm.is_ok() || deadline <= Instant::now() {
                return calm;
            }
        }
    }

    async fn measure(&mut self) -> Result<Calm> {
        let earlier = self.cpu_time();
        sleep(LOAD_PERIOD).await;
        let load = self.cpu_time().saturating_sub(earlier).div_duration_f64(LOAD_PERIOD);
        let mut latencies = Vec::new();
        for wave in self.burst.waves {
            let began = Instant::now();
            self.send(wave, 1).await?;
            latencies.push(began.elapsed());
        }
        Ok(Calm { latencies, load })
    }

    fn usage(&self) -> impl Iterator<Item = (&String, Usage)> {
        self.services.iter().filter_map(|service| Some((service, self.cluster.usage(service)?)))
    }

    fn cpu_time(&self) -> Duration {
        self.usage().map(|(_, usage)| usage.cpu_time).sum()
    }
}

impl Calm {
    fn compare(&self, before: &Self, burst: &Burst) -> Result<()> {
        let load = self.load;
        let usual = before.load;
        ensure!(
            load <= 2.0 * usual + LOAD_MARGIN,
            "the processes keep {load:.1} cores busy, instead of {usual:.1}"
        );
        let latencies = self.latencies.iter().zip(&before.latencies);
        for (Wave { what, .. }, (latency, usual)) in burst.waves.iter().zip(latencies) {
            ensure!(
                *latency <= 2 * *usual + LATENCY_MARGIN,
                "one of the {what} takes {latency:.1?}, instead of {usual:.1?}"
            );
        }
        Ok(())
    }
}
