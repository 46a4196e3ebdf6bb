//! A client for the primes server. It has one request in flight at a time.

use std::io::{self, ErrorKind};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, bail, ensure};
use chassis::client::channel::record_failed_connect;
use chassis::clock::timeout;
use chassis::telemetry::SentRequest;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::request::{BUSY, PROTOCOL, method};

/// The maximum size of a response. Our own server's responses are shorter, even when they quote the
/// request.
const MAX_RESPONSE_BYTES: usize = 4096;
/// The responses in the original spec (`docs/origin.md`). Legacy servers send no newline.
const COMPAT_RESPONSES: [&str; 2] = ["is prime", "is not prime"];

/// One connection to a server.
#[derive(Debug)]
pub struct Client {
    stream: TcpStream,
    address: String,
    accepts_context: bool,
    /// The deadline of one request.
    deadline: Duration,
}

impl Client {
    /// Connects to a server. The deadline also limits each request.
    ///
    /// # Errors
    ///
    /// The server accepts no connection before the deadline.
    pub async fn connect(address: &str, deadline: Duration) -> anyhow::Result<Self> {
        let started = SystemTime::now();
        let connecting = timeout(deadline, TcpStream::connect(address)).await;
        let stream = connecting.with_context(|| format!("timed out while connecting to {address}"));
        let stream = stream
            .and_then(|stream| stream.with_context(|| format!("cannot connect to {address}")));
        let stream = stream.inspect_err(|error| {
            record_failed_connect(address, started, format!("{error:#}"));
        })?;
        Ok(Self { stream, address: address.to_owned(), accepts_context: false, deadline })
    }

    /// Sets whether traced requests carry their trace context, which only our own server accepts.
    #[must_use]
    pub fn with_trace_context(self, accepts_context: bool) -> Self {
        Self { accepts_context, ..self }
    }

    /// Sends a line, and returns the response.
    ///
    /// # Errors
    ///
    /// The connection is lost, the deadline passes, or the server rejects the line.
    pub async fn request(&mut self, line: &str) -> anyhow::Result<String> {
        let deadline = self.deadline;
        let request = SentRequest::to(&self.address, PROTOCOL, method(line));
        let line = format!("{line}{}", request.line_suffix(self.accepts_context));
        let mut received = Vec::new();
        let result = timeout(deadline, self.exchange(&line, &mut received)).await;
        // A response in other words, and without a newline, looks unfinished.
        if !matches!(result, Ok(Ok(_))) && !received.trim_ascii().is_empty() && is_text(&received) {
            request.fail("UNKNOWN", "the response has an unknown wording");
            bail!(unexpected(&line, &String::from_utf8_lossy(&received)));
        }
        match result {
            Ok(Ok(response)) if response == BUSY => {
                request.fail("RESOURCE_EXHAUSTED", "all workers are busy");
                Ok(response)
            }
            Ok(Ok(response)) if response.starts_with("error: ") => {
                request.fail("INVALID_ARGUMENT", "the server rejected the line");
                Ok(response)
            }
            Ok(response) => request.end(response),
            Err(_) => {
                let reason = format!("{} did not respond in time", self.address);
                request.fail("DEADLINE_EXCEEDED", &reason);
                bail!("the server did not respond to {line:?} within {deadline:?}")
            }
        }
    }

    async fn exchange(&mut self, line: &str, received: &mut Vec<u8>) -> anyhow::Result<String> {
        self.stream.write_all(format!("{line}\n").as_bytes()).await?;
        loop {
            let length = self.stream.read_buf(received).await?;
            let reason = format!("the server closed the connection instead of answering {line:?}");
            ensure!(length > 0, io::Error::new(ErrorKind::UnexpectedEof, reason));
            let text = String::from_utf8_lossy(received);
            // The newline of the previous response may arrive late.
            let text = text.trim_start();
            if !is_text(received) {
                bail!(
                    "the server sent \"{}\", which is not UTF-8 text; if this is our server, use \
                     its client port, not the side port",
                    chassis::excerpt(text)
                );
            }
            // An explanation begins like a compat response, so it needs its newline.
            let is_compat_response = !line.starts_with("explain ")
                && COMPAT_RESPONSES.iter().any(|response| text.ends_with(response));
            if is_compat_response || text.ends_with('\n') {
                return Ok(text.trim_end().to_owned());
            }
        }
    }
}

fn is_text(response: &[u8]) -> bool {
    response.len() <= MAX_RESPONSE_BYTES && !response.contains(&0)
}

/// Describes a response that isn't in the lab's words, which a student's server may well send.
pub fn unexpected(request: &str, response: &str) -> String {
    let response = chassis::excerpt(response.trim());
    format!("we sent {request:?} and expected `is prime` or `is not prime`, but got \"{response}\"")
}
