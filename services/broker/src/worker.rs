//! The workers: each connects to the broker and provides one service.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use chassis::client::Backoff;
use chassis::clock::{Stopwatch, timeout};
use chassis::telemetry::{
    PeerStatus, Reachability, RequestRate, Requests, ServedRequest, Span, Telemetry,
};
use chassis::{Flow, Shutdown, excerpt, log_limited};
use num_bigint::BigInt;
use num_integer::Integer as _;
use num_prime::PrimalityTestConfig;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use zeromq::PubSocket;

use crate::compat_sockets::CompatSocket;
use crate::traces::{self, ACCEPTS_CONTEXT, PROTOCOL};
use crate::zmtp::{Connection, HEARTBEAT_LIVENESS, Options, error_of, split_envelope};

/// The maximum number of digits, so that no request takes long.
pub(crate) const MAX_DIGITS: usize = 1000;
/// The longest job that a request can simulate with `sleep=MS`.
const MAX_SLEEP_MS: u64 = 5000;
const RECONNECT_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
/// The worker doesn't warn about a missing broker for this long, because the broker may be
/// starting.
const QUIET_PERIOD: Duration = Duration::from_secs(3);
/// How long a stopping worker waits for the broker to close the connection.
const DISCONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// An error reply that begins like this blames the client.
pub(crate) const MALFORMED: &str = "the request is malformed";

/// The implementation of a service.
#[derive(Debug)]
pub struct Handler {
    /// The service name: the first word of its requests.
    pub service: &'static str,
    /// Computes the reply from the rest of a request. Returns `None` if it is malformed.
    pub(crate) compute: fn(&str) -> Option<String>,
    pub(crate) usage: &'static str,
}

/// Tests a number for primality.
pub static IS_PRIME: Handler = Handler {
    service: "isprime",
    compute: |text| {
        let [number] = numbers(text)?;
        let config = Some(PrimalityTestConfig::strict());
        let is_prime = |number| num_prime::nt_funcs::is_prime(&number, config).probably();
        let is = if number.to_biguint().is_some_and(is_prime) { "is" } else { "is not" };
        Some(format!("{number} {is} prime"))
    },
    usage: "isprime N",
};

/// Computes the greatest common divisor of two numbers.
pub static GCD: Handler = Handler {
    service: "gcd",
    compute: |text| {
        let [a, b] = numbers(text)?;
        Some(format!("gcd for {a} {b} is {}", a.gcd(&b)))
    },
    usage: "gcd A B",
};

fn numbers<const N: usize>(text: &str) -> Option<[BigInt; N]> {
    let words = text.split_whitespace().take(N + 1).map(|word| match word.len() {
        0..=MAX_DIGITS => word.parse().ok(),
        _ => None,
    });
    words.collect::<Option<Vec<_>>>()?.try_into().ok()
}

/// Splits `gcd 4 6 sleep=800` into the request and the time for which it simulates a long job.
fn split_sleep(line: &str) -> Option<(&str, Duration)> {
    let (request, ms) = line.split_once(" sleep=")?;
    let ms = ms.trim().parse().ok().filter(|&ms| ms <= MAX_SLEEP_MS)?;
    Some((request, Duration::from_millis(ms)))
}

impl Handler {
    /// Returns the reply to a line. Errors begin with `error: `.
    pub fn reply(&self, line: &str) -> String {
        let rest = line.strip_prefix(self.service).unwrap_or_default();
        (self.compute)(rest).unwrap_or_else(|| format!("error: {}", self.usage_error()))
    }

    /// Returns the error message for a malformed request.
    pub fn usage_error(&self) -> String {
        let usage = self.usage;
        format!("{MALFORMED}; send `{usage}` with integers of at most 1,000 digits")
    }
}

/// Where a worker connects.
#[derive(Debug)]
pub(crate) enum Endpoint {
    /// The service port of a native broker.
    Service(String),
    /// The original spec's `worker_inputs` and `worker_outputs` sockets (`docs/origin.md`).
    Compat { inputs: String, outputs: String },
}

/// The state that a worker reports to the console and the metrics.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct View {
    /// Whether the worker is connected to the broker.
    pub is_connected: bool,
    /// Replies computed since the start.
    replies: u64,
}

/// A worker. Clones share everything.
#[derive(Clone, Debug)]
pub(crate) struct Worker {
    name: String,
    handler: &'static Handler,
    options: Options,
    requests: Requests,
    reachability: Reachability,
    replies: Arc<AtomicU64>,
    pub(crate) is_connected: watch::Sender<bool>,
}

impl Worker {
    pub(crate) fn new(
        name: String,
        handler: &'static Handler,
        options: Options,
        telemetry: &Arc<Telemetry>,
    ) -> Self {
        Self {
            name,
            handler,
            options,
            requests: Requests::new(telemetry, PROTOCOL),
            reachability: telemetry.reachability(),
            replies: Arc::default(),
            is_connected: watch::Sender::default(),
        }
    }

    pub(crate) fn view(&self) -> View {
        let is_connected = *self.is_connected.borrow();
        View { is_connected, replies: self.replies.load(Ordering::Relaxed) }
    }

    /// Serves requests until shutdown. Reconnects when the connection is lost.
    pub(crate) async fn run(&self, endpoint: &Endpoint, mut shutdown: Shutdown) {
        let (Endpoint::Service(address) | Endpoint::Compat { inputs: address, .. }) = endpoint;
        let mut status = self.reachability.peer(address);
        let mut connection = None;
        let working = async {
            let mut backoff = RECONNECT_BACKOFF;
            let mut disconnected = Stopwatch::start();
            loop {
                let Err(reason) = match endpoint {
                    Endpoint::Service(address) => {
                        self.serve(address, &mut connection, &mut status).await
                    }
                    Endpoint::Compat { inputs, outputs } => {
                        self.serve_compat(inputs, outputs, &status).await
                    }
                };
                connection = None;
                let reason = format!("{reason:#}");
                let was_connected = self.is_connected.send_replace(false);
                if was_connected {
                    tracing::info!("disconnected from the broker: {reason}");
                    status.set_reachable(false);
                    backoff.reset();
                    disconnected = Stopwatch::start();
                }
                if disconnected.elapsed() >= QUIET_PERIOD {
                    status.set_reachable(false);
                    tracing::warn!(?endpoint, %reason, "cannot connect to the broker; retrying");
                }
                backoff.wait().await;
            }
        };
        tokio::select! {
            biased;
            () = shutdown.requested() => (),
            () = working => (),
        }
        if let Some(connection) = connection {
            // If this fails, the broker reports this worker as unreachable for a while.
            let _ = timeout(DISCONNECT_TIMEOUT, connection.disconnect()).await;
        }
    }

    /// Opens a `connection` and serves it. The `status` takes the name that the broker sends.
    async fn serve(
        &self,
        address: &str,
        connection: &mut Option<Connection>,
        status: &mut PeerStatus,
    ) -> anyhow::Result<Infallible> {
        let broker =
            connection.insert(Connection::open_with(address, "REP", self.options.clone()).await?);
        *status = self.reachability.peer(broker.peer.instance.as_deref().unwrap_or(address));
        status.set_reachable(true);
        broker.status = status.clone();
        self.is_connected.send_replace(true);
        let rate = RequestRate::default();
        loop {
            let (envelope, request) = split_envelope(broker.receive().await?, false);
            if request == [Bytes::new()] {
                // The broker's first request is empty. Its reply names the service and the worker.
                let names = format!("{} {}", self.handler.service, self.name);
                let heartbeat_ms = self.options.heartbeat_interval.as_millis().to_string();
                let ready = [names.into(), ACCEPTS_CONTEXT.into(), heartbeat_ms.into()];
                broker.send(&envelope, &ready).await?;
                continue;
            }
            let mut served = self.requests.start(self.handler.service);
            let parent = traces::parent(&envelope);
            // A request without a context is one that the broker has chosen not to trace.
            if parent.is_sampled() {
                served = served.traced(parent, &rate);
            }
            broker.send(&envelope, &self.reply(request, served).await?).await?;
        }
    }

    async fn serve_compat(
        &self,
        inputs: &str,
        outputs: &str,
        status: &PeerStatus,
    ) -> anyhow::Result<Infallible> {
        let Options { heartbeat_interval, network, .. } = &self.options;
        let max_silence = *heartbeat_interval * HEARTBEAT_LIVENESS;
        network.transmit(Flow::Outgoing).await;
        // In this order, the server can subscribe to replies before the first request arrives.
        let mut outputs = CompatSocket::<PubSocket>::connect(outputs).await?;
        let mut inputs = CompatSocket::subscribe(inputs, self.handler.service).await?;
        status.set_reachable(true);
        self.is_connected.send_replace(true);
        let rate = RequestRate::default();
        loop {
            let received = tokio::select! {
                received = timeout(max_silence, inputs.receive()) => received,
                closed = outputs.closed() => return closed,
            };
            let Ok(request) = received else {
                let probing = async {
                    network.transmit(Flow::Outgoing).await;
                    inputs.probe().await
                };
                timeout(*heartbeat_interval, probing)
                    .await
                    .context("the server did not respond to a probe")??;
                continue;
            };
            network.transmit(Flow::Incoming).await;
            let request = request?;
            let served = self.requests.start(self.handler.service).traced(Span::default(), &rate);
            let reply = self.reply(request, served).await?;
            // Legacy workers ignore malformed lines.
            if error_of(&reply).is_none() {
                let [reply] = reply;
                network.transmit(Flow::Outgoing).await;
                outputs.send(reply).await?;
            }
        }
    }

    /// Computes the reply to a request, whose frames are words of one line.
    async fn reply(&self, request: Vec<Bytes>, served: ServedRequest) -> io::Result<[Bytes; 1]> {
        let mut line = String::from_utf8_lossy(&request.join(&b' ')).into_owned();
        if let Some((request, time)) = split_sleep(&line) {
            line.truncate(request.len());
            tokio::time::sleep(time).await;
        }
        // Runs on another thread, so that health checks are still served.
        let handler = self.handler;
        let reply = tokio::task::spawn_blocking(move || handler.reply(&line)).await?;
        self.replies.fetch_add(1, Ordering::Relaxed);
        let _entered = served.span().entered();
        log_limited!(INFO, "replies", "replied \"{}\"", excerpt(&reply));
        let reply = [reply.into()];
        match error_of(&reply) {
            None => served.succeed(),
            Some(usage) => served.fail("INVALID_ARGUMENT", usage),
        }
        Ok(reply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_have_the_format_of_the_original_spec() {
        for (line, reply) in [
            ("isprime 15492781", "15492781 is prime"),
            ("isprime 15492810", "15492810 is not prime"),
            ("isprime -7", "-7 is not prime"),
            ("isprime 170141183460469231731687303715884105727", "is prime"),
        ] {
            assert!(IS_PRIME.reply(line).ends_with(reply), "{line}");
        }
        assert_eq!(GCD.reply("gcd 12 -18"), "gcd for 12 -18 is 6");
    }

    #[test]
    fn malformed_requests_get_the_usage_as_an_error() {
        let error =
            "error: the request is malformed; send `gcd A B` with integers of at most 1,000 digits";
        let too_long = format!("gcd 1 {}", "1".repeat(MAX_DIGITS + 1));
        for line in ["gcd", "gcd 1", "gcd 1 2 3", "gcd a b", &too_long] {
            assert_eq!(GCD.reply(line), error, "{line}");
        }
    }
}
