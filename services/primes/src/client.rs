//! The client: sends one number, and waits for its answer before it sends the next.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The most bytes of an answer. Ours are shorter, even if they quote the request.
const ANSWER_LIMIT: usize = 4096;
/// The answers of the lab. Its servers send them without a newline.
const LAB_ANSWERS: [&str; 2] = ["is prime", "is not prime"];

pub(crate) struct Client {
    stream: TcpStream,
    /// For one answer.
    deadline: Duration,
}

impl Client {
    pub(crate) async fn connect(address: &str, deadline: Duration) -> anyhow::Result<Self> {
        let connecting = timeout(deadline, TcpStream::connect(address)).await;
        let stream = connecting.with_context(|| format!("{address} accepts no connection"))?;
        let stream = stream.with_context(|| format!("cannot connect to {address}"))?;
        Ok(Self { stream, deadline })
    }

    /// Sends a line, and returns the answer to it.
    pub(crate) async fn ask(&mut self, line: &str) -> anyhow::Result<String> {
        let deadline = self.deadline;
        let asking = timeout(deadline, self.exchange(line)).await.ok();
        asking.with_context(|| format!("the server does not answer within {deadline:?}"))?
    }

    async fn exchange(&mut self, line: &str) -> anyhow::Result<String> {
        self.stream.write_all(format!("{line}\n").as_bytes()).await?;
        let mut received = Vec::new();
        loop {
            let length = self.stream.read_buf(&mut received).await?;
            ensure!(length > 0, "the server has closed the connection");
            let text = String::from_utf8_lossy(&received);
            // The newline of the previous answer may arrive late.
            let text = text.trim_start();
            if received.len() > ANSWER_LIMIT || received.contains(&0) {
                bail!(
                    "this port belongs to another kind of server; give the port for clients, not \
                     the side port"
                );
            }
            // An explanation begins like an answer of the lab.
            let is_lab_answer = !line.starts_with("explain ")
                && LAB_ANSWERS.iter().any(|answer| text.ends_with(answer));
            if is_lab_answer || text.ends_with('\n') {
                return Ok(text.trim_end().to_owned());
            }
        }
    }
}
