//! Part 1, processes on different machines: one sends a random number to each client that connects,
//! another receives it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use chassis::clock::timeout;
use chassis::{Flow, NetworkFaults, log_limited};
use num_bigint::BigInt;
use rustls::ServerConfig;
use serde::Serialize;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tracing::debug;

use crate::{IO_TIMEOUT, tls};

/// The maximum number of digits of a number from a source.
pub const DIGITS_LIMIT: usize = 10_000;

/// Sends numbers. Clones share their view.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    view: watch::Sender<View>,
    network: NetworkFaults,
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
    pub(crate) fn new(port: u16, tls_port: u16, network: NetworkFaults) -> Self {
        Self { view: watch::Sender::new(View { port, tls_port, ..View::default() }), network }
    }

    /// Sends a number from 1 to 100 in decimal digits, and closes the connection.
    pub(crate) async fn send(self, mut stream: impl AsyncWrite + Unpin) {
        let number = 1 + chassis::seed() % 100;
        let sending = async {
            self.network.transmit(Flow::Incoming).await;
            self.network.transmit(Flow::Outgoing).await;
            stream.write_all(number.to_string().as_bytes()).await?;
            stream.shutdown().await
        };
        if let Ok(Ok(())) = timeout(IO_TIMEOUT, sending).await {
            self.view.send_modify(|view| view.sent += 1);
            log_limited!(INFO, "sent data", "sent data: {number}");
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

/// Receives the number that the process at this address sends.
///
/// # Errors
///
/// The process is unreachable, or sends no number before the deadline.
pub async fn receive(address: &str, deadline: Duration) -> anyhow::Result<BigInt> {
    let receiving = async { read_number(TcpStream::connect(address).await?, DIGITS_LIMIT).await };
    timeout(deadline, receiving).await.context("no number in time")?
}

/// Reads a number until the other side closes the connection.
///
/// # Errors
///
/// The connection fails, or the text is not a number of at most `limit` digits.
pub async fn read_number(stream: impl AsyncRead + Unpin, limit: usize) -> anyhow::Result<BigInt> {
    // Bytes, because `read_to_string` discards what it has read when an error follows.
    let mut text = Vec::new();
    match stream.take(limit as u64 + 1).read_to_end(&mut text).await {
        // Python closes a TLS connection without close_notify, which is an error here.
        Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error)?,
        Ok(_) | Err(_) => (),
    }
    ensure!(text.len() <= limit, "a number of more than {limit} digits");
    let text = String::from_utf8_lossy(&text);
    text.trim()
        .parse()
        .map_err(|_| anyhow!("the response is not a number: {:.160}", format!("{:?}", text.trim())))
}
