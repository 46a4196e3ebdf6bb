//! Runs a user's program under a shim, so that it ends with its query or with the worker.

use std::mem;

use anyhow::{Context as _, bail, ensure};
use shim::{CommandExit, Event, Launch, PIPE_BYTES, Shim, ShimRequest};
use tokio::time::{Instant, sleep_until};

use super::{BATCH_BYTES, BATCH_DELAY, LINE_LIMIT, Lines, Output};

/// How long a program has between SIGTERM and SIGKILL, in milliseconds.
const GRACE_MS: u64 = 1_000;

pub(super) async fn run(launch: Launch, output: &mut Output) -> anyhow::Result<()> {
    let mut shim = Shim::start().context("cannot start a shim")?;
    let launch = Launch { lease_end: u64::MAX, grace_ms: GRACE_MS, ..launch };
    let mut reader =
        Reader { output, unsent: Vec::new(), whole: 0, due: Instant::now(), exit: None };
    let result = reader.read(&mut shim, launch).await;
    if reader.exit.is_none() && shim.send(&ShimRequest::Stop).await.is_ok() {
        while let Ok(Event::Output(_)) = shim.next(true).await {}
    }
    shim.kill().await;
    result
}

struct Reader<'a> {
    output: &'a mut Output,
    /// The output that hasn't been sent, and how many of its bytes are whole lines.
    unsent: Vec<u8>,
    whole: usize,
    /// When the next message may be sent, even if it is small.
    due: Instant,
    exit: Option<CommandExit>,
}

impl Reader<'_> {
    async fn read(&mut self, shim: &mut Shim, launch: Launch) -> anyhow::Result<()> {
        shim.send(&ShimRequest::Run(launch)).await.context("its shim has died")?;
        let exit = loop {
            let event = tokio::select! {
                event = shim.next(true) => event.context("its shim has died")?,
                () = sleep_until(self.due), if 0 < self.whole => {
                    self.send().await?;
                    continue;
                }
                () = self.output.lines.0.closed() => bail!(Lines::READER_LEFT),
            };
            match event {
                Event::Output(chunk) => self.add(chunk).await?,
                Event::CommandExit(exit) => break self.exit.insert(exit).clone(),
            }
        };
        while let Some(chunk) = shim.remaining_output().await {
            self.add(chunk).await?;
        }
        self.send().await?;
        if let Some(failure) = exit.failure {
            bail!(failure);
        }
        // A program that has failed may have stopped in the middle of a line.
        ensure!(exit.stopped.is_none(), "its program ran out of time");
        ensure!(exit.code == 0, "its program exited with {}", exit.code);
        ensure!(exit.killed == 0, "its program must wait for its children, which were killed");
        self.output.lines.send(mem::take(&mut self.unsent)).await
    }

    async fn add(&mut self, shim::Output { data, is_error }: shim::Output) -> anyhow::Result<()> {
        if is_error {
            self.output.add_error(&data);
            return Ok(());
        }
        let first_end = memchr::memchr(b'\n', &data).unwrap_or(data.len());
        if LINE_LIMIT < self.unsent.len() - self.whole + first_end {
            self.send().await?;
            bail!("its program printed a line of more than 1 MiB");
        }
        if let Some(last_end) = memchr::memrchr(b'\n', &data) {
            self.whole = self.unsent.len() + last_end + 1;
        }
        self.unsent.extend_from_slice(&data);
        if BATCH_BYTES <= self.whole { self.send().await } else { Ok(()) }
    }

    /// Sends the whole lines.
    async fn send(&mut self) -> anyhow::Result<()> {
        let mut rest = Vec::with_capacity(self.unsent.len() + PIPE_BYTES);
        rest.extend(self.unsent.drain(mem::take(&mut self.whole)..));
        self.output.lines.send(mem::replace(&mut self.unsent, rest)).await?;
        self.due = Instant::now() + BATCH_DELAY;
        Ok(())
    }
}
