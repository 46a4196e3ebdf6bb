//! Part 3, the worker: it receives a number and returns its square.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use chassis::clock::timeout;
use chassis::telemetry::{RequestRate, Requests, Span, split_context};
use chassis::{Chassis, Flow, NetworkFaults, excerpt, log_limited};
use num_bigint::BigInt;
use serde::Serialize;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};
use tokio::task::spawn_blocking;

use crate::IO_TIMEOUT;
use crate::traces::{ASSIGN, PROTOCOL};

/// How long a client may take to send the first digit, so that a person can type it.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(30);
/// A legacy master (`docs/origin.md`) sends no line break, so a number also ends after this long
/// without data.
const IDLE_TIMEOUT: Duration = Duration::from_millis(100);
/// A longer number may arrive in several TCP segments, so it must end with a line break.
pub(crate) const SEGMENT_BYTES: usize = 1024;
/// How many such long numbers a worker squares at once. Hundreds of threads would leave no CPU time
/// for its heartbeats.
const LONG_NUMBERS_LIMIT: usize = 8;
const BUSY: &str = "the worker is busy with other long numbers; retry later";

/// Squares numbers. Clones share their view.
#[derive(Clone, Debug)]
pub(crate) struct Worker {
    view: watch::Sender<View>,
    network: NetworkFaults,
    requests: Requests,
    long_numbers: Arc<Semaphore>,
}

/// The state that observers see.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct View {
    port: u16,
    max_digits: usize,
    /// Numbers squared since the start.
    squared: u64,
    /// Requests that did not contain a valid number, or that found the worker busy.
    rejected: u64,
}

impl Worker {
    pub(crate) fn new(chassis: &Chassis, port: u16, max_digits: usize) -> Self {
        Self {
            view: watch::Sender::new(View { port, max_digits, ..View::default() }),
            network: chassis.faults.network(),
            requests: Requests::new(&chassis.telemetry, PROTOCOL),
            long_numbers: Arc::new(Semaphore::new(LONG_NUMBERS_LIMIT)),
        }
    }

    /// Responds to one number with its square, and closes the connection.
    pub(crate) async fn serve(self, mut stream: TcpStream) {
        self.network.transmit(Flow::Incoming).await;
        let max_digits = self.view().max_digits;
        let line = read_line(&mut stream, max_digits).await;
        let is_long = line.as_ref().is_ok_and(|line| SEGMENT_BYTES < line.len());
        let slot = self.long_numbers.try_acquire_many(is_long.into());
        // Even looking at every long number of a burst would delay the heartbeats.
        let task = line.and_then(|line| {
            ensure!(slot.is_ok(), BUSY);
            parse_task(&line, max_digits)
        });
        let parent = task.as_ref().map(|(_, parent)| parent.clone()).unwrap_or_default();
        let request = self.requests.start(ASSIGN).traced(parent, &RequestRate::default());
        let span = request.span();
        // On another thread, so that a long number delays neither heartbeats nor other clients.
        let squaring = spawn_blocking(move || span.in_scope(|| square(&task?.0)));
        let square = squaring.await.expect("it does not panic");
        match square {
            Ok(_) => request.succeed(),
            Err(_) if slot.is_err() => request.fail("RESOURCE_EXHAUSTED", BUSY),
            Err(_) => request.fail("INVALID_ARGUMENT", "the request is not a valid number"),
        }
        self.view.send_modify(|view| match square {
            Ok(_) => view.squared += 1,
            Err(_) => view.rejected += 1,
        });
        let response = square.unwrap_or_else(|error| format!("{error:#}\n"));
        self.network.transmit(Flow::Outgoing).await;
        let responding = async {
            stream.write_all(response.as_bytes()).await?;
            stream.shutdown().await?;
            // Closing with unread input would reset the connection, and could destroy the response.
            tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
        };
        // If this fails, the master tries another worker.
        let _ = timeout(IO_TIMEOUT, responding).await;
    }

    pub(crate) fn view(&self) -> View {
        *self.view.borrow()
    }
}

/// Returns the square of a number, or an error message for the client.
fn square(task: &str) -> anyhow::Result<String> {
    let Ok(number) = task.parse::<BigInt>() else {
        bail!("{:?} is not a number; send decimal digits, such as 12", format!("{task:.40}"));
    };
    let square = (&number * &number).to_string();
    log_limited!(INFO, "tasks", "squared {}, which is {}", excerpt(task), excerpt(&square));
    Ok(square)
}

/// Reads until a line break, the end of the stream, or an idle timeout. A number that may be
/// incomplete is an error, because its square would be wrong.
async fn read_line(stream: &mut TcpStream, max_digits: usize) -> anyhow::Result<Vec<u8>> {
    let mut text = Vec::new();
    while !text.ends_with(b"\n") {
        // The margin is for a sign, spaces and a trace context.
        if text.len() > max_digits.saturating_add(SEGMENT_BYTES) {
            return Err(too_long(max_digits));
        }
        let is_short = (1..=SEGMENT_BYTES).contains(&text.len());
        let read_timeout = match text.len() {
            0 => FIRST_BYTE_TIMEOUT,
            _ if is_short => IDLE_TIMEOUT,
            _ => IO_TIMEOUT,
        };
        match timeout(read_timeout, stream.read_buf(&mut text)).await {
            Ok(Ok(0)) => break,
            Ok(Ok(_)) => (),
            Err(_) if is_short => break,
            Ok(Err(_)) | Err(_) => {
                bail!("the request is incomplete; send a number and end it with a line break");
            }
        }
    }
    Ok(text)
}

/// Returns the number and the client's span.
fn parse_task(line: &[u8], max_digits: usize) -> anyhow::Result<(String, Span)> {
    let text = String::from_utf8_lossy(line);
    let (task, parent) = split_context(&text);
    if task.bytes().filter(u8::is_ascii_digit).count() > max_digits {
        return Err(too_long(max_digits));
    }
    Ok((task.trim().to_owned(), parent))
}

fn too_long(max_digits: usize) -> anyhow::Error {
    anyhow!("the number has more digits than PIPELINE_MAX_DIGITS={max_digits}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_any_sign_and_size_have_squares() {
        let large = format!("-1{}", "0".repeat(40));
        for (task, expected) in
            [("5", "25"), ("-12", "144"), ("0", "0"), (&large, &format!("1{}", "0".repeat(80)))]
        {
            assert_eq!(square(task).unwrap(), expected);
        }
        for task in ["", "five", "1.5", "1 2"] {
            assert!(square(task).is_err(), "{task}");
        }
    }
}
