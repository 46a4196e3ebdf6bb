//! Part 1, processes on different machines: a source sends a random number to each client that
//! connects.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use chassis::clock::timeout;
use chassis::telemetry::{RequestRate, Requests, Span, split_context};
use chassis::{Chassis, Flow, NetworkFaults, log_limited};
use num_bigint::BigInt;
use rustls::{ClientConfig, ServerConfig};
use serde::Serialize;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tracing::debug;

use crate::traces::{PROTOCOL, RECEIVE};
use crate::{IO_TIMEOUT, Server, tls};

/// The maximum number of digits of a number from a source.
const DIGITS_LIMIT: usize = 10_000;
/// The maximum size of the line with a client's trace context.
const CONTEXT_BYTES: u64 = 64 + Span::SHORT_TEXT_LIMIT as u64;
/// How long the source waits for that line, unless the client disconnects first.
const CONTEXT_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends numbers. Clones share their view.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    view: watch::Sender<View>,
    network: NetworkFaults,
    requests: Requests,
}

/// The state that observers see.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct View {
    port: u16,
    tls_port: u16,
    /// Numbers sent since the start.
    sent: u64,
}

impl Source {
    pub(crate) fn new(chassis: &Chassis, port: u16, tls_port: u16) -> Self {
        Self {
            view: watch::Sender::new(View { port, tls_port, ..View::default() }),
            network: chassis.faults.network(),
            requests: Requests::new(&chassis.telemetry, PROTOCOL),
        }
    }

    /// Sends a number from 1 to 100 in decimal digits, and closes the connection.
    pub(crate) async fn send(self, mut stream: impl AsyncRead + AsyncWrite + Unpin) {
        let mut request = self.requests.start(RECEIVE);
        let number = 1 + chassis::seed() % 100;
        let sending = async {
            self.network.transmit(Flow::Incoming).await;
            self.network.transmit(Flow::Outgoing).await;
            stream.write_all(number.to_string().as_bytes()).await?;
            stream.shutdown().await
        };
        let sent = timeout(IO_TIMEOUT, sending).await;
        if matches!(sent, Ok(Ok(()))) {
            self.view.send_modify(|view| view.sent += 1);
            log_limited!(INFO, "sent data", "sent data: {number}");
        }
        // A legacy client sends nothing, so waiting for a context first would delay its number.
        request.stop_clock();
        let request = request.traced(read_context(stream).await, &RequestRate::default());
        match sent {
            Ok(Ok(())) => request.succeed(),
            Ok(Err(_)) => request.fail("CANCELLED", "the client disconnected"),
            Err(_) => request.fail("DEADLINE_EXCEEDED", "the number could not be sent in time"),
        }
    }

    /// Sends a number over TLS.
    pub(crate) async fn send_by_tls(self, stream: TcpStream, config: Arc<ServerConfig>) {
        match tls::accept(stream, config).await {
            Ok(stream) => self.send(stream).await,
            Err(error) => debug!(%error, "the TLS handshake failed"),
        }
    }

    pub(crate) fn view(&self) -> View {
        *self.view.borrow()
    }
}

/// Reads the client's span, which is empty if the client sends none.
async fn read_context(stream: impl AsyncRead + Unpin) -> Span {
    let mut line = String::new();
    let mut stream = BufReader::new(stream.take(CONTEXT_BYTES));
    // After an error, the line contains no valid context.
    let _ = timeout(CONTEXT_TIMEOUT, stream.read_line(&mut line)).await;
    split_context(&line).1
}

/// Receives the number that a source sends. With a `tls` configuration, it connects over TLS.
///
/// # Errors
///
/// The process is unreachable, or sends no number before the deadline.
pub async fn receive(
    source: &Server,
    tls: Option<Arc<ClientConfig>>,
    deadline: Duration,
) -> anyhow::Result<BigInt> {
    let request = source.start_request(RECEIVE);
    let context = request.line_suffix(source.accepts_context);
    let receiving = async {
        match tls {
            None => receive_from(TcpStream::connect(&source.address).await?, &context).await,
            Some(tls) => receive_from(tls::connect(&source.address, tls).await?, &context).await,
        }
    };
    let response = timeout(deadline, receiving).await;
    request.end(response.context("the source did not send a number in time").flatten())
}

async fn receive_from(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    context: &str,
) -> anyhow::Result<BigInt> {
    if !context.is_empty() {
        // The source does not wait for this line, so its number may arrive even if this fails.
        let _ = stream.write_all(format!("{context}\n").as_bytes()).await;
    }
    read_number(stream, DIGITS_LIMIT).await
}

/// Reads a number until the other side closes the connection.
///
/// # Errors
///
/// The connection fails, or the text is not a number of at most `limit` digits.
pub(crate) async fn read_number(
    stream: impl AsyncRead + Unpin,
    limit: usize,
) -> anyhow::Result<BigInt> {
    // Bytes, because `read_to_string` discards what it has read when an error follows.
    let mut text = Vec::new();
    match stream.take(limit as u64 + 1).read_to_end(&mut text).await {
        // Python closes a TLS connection without close_notify, which is an error here.
        Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error)?,
        Ok(_) | Err(_) => (),
    }
    ensure!(text.len() <= limit, "the response has more than {limit} digits");
    let text = String::from_utf8_lossy(&text);
    let text = text.trim();
    if let Some(reason) = text.strip_prefix("error: ") {
        bail!("{:.160}", reason.escape_debug().to_string());
    }
    text.parse().map_err(|_| anyhow!("the response is not a number: {:.160}", format!("{text:?}")))
}
