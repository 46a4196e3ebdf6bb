//! The server. Each connection is an async task, which costs little while its client is idle. A
//! pool of worker threads tests large numbers, so that slow tests do not delay other clients.

use std::borrow::Cow;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chassis::clock::timeout;
use chassis::telemetry::log_limit::LogLimit;
use chassis::telemetry::{RequestRate, Requests, Span, split_context};
use chassis::{Chassis, Events, Flow, NetworkFaults, Shutdown, excerpt, log_limited};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::request::{BUSY, MAX_DIGITS, PROTOCOL, Request, method, split_sleep};
use crate::view::{ConnectionId, View};

/// The original spec's client (`docs/origin.md`) sends no newline, so its number counts as complete
/// once nothing more has arrived for this long.
const IDLE_TIMEOUT: Duration = Duration::from_millis(10);
/// The maximum size of a line, and of one read.
const MAX_LINE_BYTES: usize = MAX_DIGITS + 64 + Span::SHORT_TEXT_LIMIT;
/// How long a request may wait for a worker. After a burst, the workers would otherwise spend
/// minutes on the numbers of clients that have given up.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

/// The server. Clones share everything.
#[derive(Clone, Debug)]
pub(crate) struct Server {
    view: Arc<Mutex<View>>,
    workers: Arc<Semaphore>,
    requests: Requests,
    events: Events,
    network: NetworkFaults,
    shutdown: Shutdown,
}

impl Server {
    pub(crate) fn new(chassis: &Chassis, port: u16, workers: usize) -> Self {
        Self {
            view: Arc::new(Mutex::new(View::new(port, workers))),
            workers: Arc::new(Semaphore::new(workers)),
            requests: Requests::new(&chassis.telemetry, PROTOCOL),
            events: chassis.events.clone(),
            network: chassis.faults.network(),
            shutdown: chassis.shutdown.clone(),
        }
    }

    pub(crate) fn view(&self) -> View {
        self.lock_view().clone()
    }

    fn lock_view(&self) -> MutexGuard<'_, View> {
        self.view.lock().expect("no holder panics")
    }

    /// Serves a client until it disconnects.
    pub(crate) async fn serve(self, stream: TcpStream, client: SocketAddr) {
        log_limited!(INFO, "connections", "accepted a connection from {client}");
        let id = self.lock_view().connect();
        // An error means that the client has disconnected.
        let _ = self.serve_requests(id, stream).await;
        self.lock_view().disconnect(id);
    }

    async fn serve_requests(&self, id: ConnectionId, mut stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let mut shutdown = self.shutdown.clone();
        let mut stopping = pin!(shutdown.requested());
        let mut input = Vec::with_capacity(MAX_LINE_BYTES);
        let mut responses = String::new();
        let mut sends_newlines = false;
        let rate = RequestRate::default();
        loop {
            let may_be_complete = !input.is_empty() && !sends_newlines;
            // 0 at the end of the stream, and after the idle timeout.
            let received = tokio::select! {
                received = stream.read_buf(&mut input) => received?,
                () = sleep(IDLE_TIMEOUT), if may_be_complete => 0,
                () = &mut stopping => return Ok(()),
            };
            if received == 0 && input.is_empty() {
                return Ok(());
            }
            self.transmit(Flow::Incoming).await?;
            let newline = input.iter().rposition(|&byte| byte == b'\n');
            sends_newlines |= newline.is_some();
            let complete_bytes = match newline {
                _ if received == 0 => input.len(),
                Some(last) => last + 1,
                None => 0,
            };
            // The responses to pipelined requests are sent in one write.
            for line in input[..complete_bytes].split_inclusive(|&byte| byte == b'\n') {
                responses += &self.respond(id, &rate, &String::from_utf8_lossy(line)).await;
                responses += if line.ends_with(b"\n") { "\n" } else { "" };
            }
            self.transmit(Flow::Outgoing).await?;
            stream.write_all(responses.as_bytes()).await?;
            self.lock_view().count_responses(id, responses.lines().count());
            responses.clear();
            input.drain(..complete_bytes);
            // The beginning of a line that is too long is enough to reject it.
            input.truncate(MAX_LINE_BYTES);
        }
    }

    /// Waits while an injected fault holds back a message. Fails if the server stops meanwhile.
    async fn transmit(&self, flow: Flow) -> io::Result<()> {
        let stopping = async { self.shutdown.clone().requested().await };
        tokio::select! {
            biased;
            () = self.network.transmit(flow) => Ok(()),
            () = stopping => Err(io::ErrorKind::Interrupted.into()),
        }
    }

    /// Handles a line, and records it in the log, the metrics and the traces.
    async fn respond(&self, id: ConnectionId, rate: &RequestRate, line: &str) -> Cow<'static, str> {
        let (line, parent) = split_context(line);
        let request = self.requests.start(method(line)).traced(parent, rate);
        let response = request.scope(self.handle(id, line)).await;
        let _entered = request.span().entered();
        log_limited!(
            INFO,
            "answers",
            "answered \"{}\" with \"{}\"",
            excerpt(line.trim_ascii()),
            excerpt(&*response)
        );
        if response == BUSY {
            request.fail("RESOURCE_EXHAUSTED", "all workers are busy");
        } else if response.starts_with("error: ") {
            request.fail("INVALID_ARGUMENT", "the line is not a valid request");
        } else {
            request.succeed();
        }
        response
    }

    /// Returns the response to a line.
    async fn handle(&self, id: ConnectionId, line: &str) -> Cow<'static, str> {
        let (line, extra_time) = split_sleep(line).unwrap_or((line, Duration::ZERO));
        match Request::parse(line) {
            Ok(request) if request.is_cheap() && extra_time.is_zero() => {
                self.lock_view().succeeded += 1;
                request.response()
            }
            Ok(request) => self.handle_on_worker(id, request, extra_time).await,
            Err(reason) => {
                self.lock_view().rejected += 1;
                format!("error: {reason:#}").into()
            }
        }
    }

    async fn handle_on_worker(
        &self,
        id: ConnectionId,
        request: Request,
        extra_time: Duration,
    ) -> Cow<'static, str> {
        self.report_busy_pool();
        self.lock_view().enqueue(id);
        let worker = timeout(QUEUE_TIMEOUT, self.workers.acquire()).await;
        self.lock_view().dequeue(id);
        let Ok(Ok(worker)) = worker else {
            self.lock_view().rejected += 1;
            return BUSY.into();
        };
        self.lock_view().start_test(id);
        if !extra_time.is_zero() {
            sleep(extra_time).await;
        }
        let response = tokio::task::spawn_blocking(move || request.response()).await;
        self.lock_view().finish_test(id);
        drop(worker);
        response.expect("a primality test does not panic")
    }

    fn report_busy_pool(&self) {
        static LIMIT: LogLimit = LogLimit::new("busy workers");
        if self.workers.available_permits() == 0 && LIMIT.admit() {
            self.events.publish("has no free worker, so large numbers wait in the queue");
        }
    }
}
