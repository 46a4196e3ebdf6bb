//! The server. Each connection is an async task, which costs little while its client is idle. A
//! pool of worker threads tests large numbers, so that they do not delay other clients.

use std::borrow::Cow;
use std::io;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chassis::{Flow, NetworkFaults, Shutdown};
use serde::Serialize;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::request::{MAX_DIGITS, Request};

/// The client of the course document (`docs/origin.md`) sends no newline. Its number is complete
/// when nothing follows for this time.
const IDLE_TIMEOUT: Duration = Duration::from_millis(10);
/// The maximum size of a line, and of one read.
const MAX_LINE_BYTES: usize = MAX_DIGITS + 100;

/// The state that the server reports to the console, the metrics and the checks.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct View {
    /// The TCP port.
    pub(crate) port: u16,
    /// Threads that test large numbers.
    pub(crate) workers: usize,
    connections: u64,
    /// Requests since the start that got a result.
    succeeded: u64,
    /// Malformed lines since the start.
    rejected: u64,
    /// Large numbers that wait for a worker.
    waiting: u64,
    /// Large numbers that are being tested.
    testing: u64,
}

/// The server. Clones share everything.
#[derive(Clone, Debug)]
pub(crate) struct Server {
    view: Arc<Mutex<View>>,
    workers: Arc<Semaphore>,
    network: NetworkFaults,
    shutdown: Shutdown,
}

impl Server {
    pub(crate) fn new(
        port: u16,
        workers: usize,
        network: NetworkFaults,
        shutdown: Shutdown,
    ) -> Self {
        let view = View { port, workers, ..View::default() };
        let workers = Arc::new(Semaphore::new(workers));
        Self { view: Arc::new(Mutex::new(view)), workers, network, shutdown }
    }

    pub(crate) fn view(&self) -> View {
        *self.view.lock().expect("no holder panics")
    }

    fn update_view(&self, change: impl FnOnce(&mut View)) {
        change(&mut self.view.lock().expect("no holder panics"));
    }

    /// Serves a client until it disconnects.
    pub(crate) async fn serve(self, stream: TcpStream) {
        self.update_view(|view| view.connections += 1);
        // An error means that the client has disconnected.
        let _ = self.serve_requests(stream).await;
        self.update_view(|view| view.connections -= 1);
    }

    async fn serve_requests(&self, mut stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let mut shutdown = self.shutdown.clone();
        let mut stopping = pin!(shutdown.requested());
        let mut input = Vec::with_capacity(MAX_LINE_BYTES);
        let mut responses = String::new();
        let mut sends_newlines = false;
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
                responses += &self.handle(&String::from_utf8_lossy(line)).await;
                responses += if line.ends_with(b"\n") { "\n" } else { "" };
            }
            self.transmit(Flow::Outgoing).await?;
            stream.write_all(responses.as_bytes()).await?;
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

    /// Returns the response to a line.
    async fn handle(&self, line: &str) -> Cow<'static, str> {
        match Request::parse(line) {
            Ok(request) if request.is_cheap() => {
                self.update_view(|view| view.succeeded += 1);
                request.response()
            }
            Ok(request) => self.handle_on_worker(request).await,
            Err(reason) => {
                self.update_view(|view| view.rejected += 1);
                format!("error: {reason}").into()
            }
        }
    }

    async fn handle_on_worker(&self, request: Request) -> Cow<'static, str> {
        self.update_view(|view| view.waiting += 1);
        let worker = self.workers.acquire().await.expect("never closed");
        self.update_view(|view| {
            view.waiting -= 1;
            view.testing += 1;
        });
        let response = tokio::task::spawn_blocking(move || request.response()).await;
        self.update_view(|view| {
            view.testing -= 1;
            view.succeeded += 1;
        });
        drop(worker);
        response.expect("a primality test does not panic")
    }
}
