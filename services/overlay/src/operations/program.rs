//! Runs a user's program under a shim, so that it ends with its query or with the worker.

use std::mem;

use anyhow::{Context as _, bail, ensure};
use shim::{CommandExit, Event, Launch, Shim, ShimRequest};

use super::{LINE_LIMIT, Lines, Output};

/// How long a program has between SIGTERM and SIGKILL, in milliseconds.
const GRACE_MS: u64 = 1_000;

pub(super) async fn run(launch: Launch, output: &mut Output) -> anyhow::Result<()> {
    let mut shim = Shim::start().context("cannot start a shim")?;
    let launch = Launch { lease_end: u64::MAX, grace_ms: GRACE_MS, ..launch };
    let mut reader = Reader { output, unfinished: Vec::new(), exit: None };
    let result = reader.read(&mut shim, launch).await;
    if reader.exit.is_none() && shim.send(&ShimRequest::Stop).await.is_ok() {
        while let Ok(Event::Output(_)) = shim.next(true).await {}
    }
    shim.kill().await;
    result
}

struct Reader<'a> {
    output: &'a mut Output,
    /// The beginning of a line whose end has yet to arrive.
    unfinished: Vec<u8>,
    exit: Option<CommandExit>,
}

impl Reader<'_> {
    async fn read(&mut self, shim: &mut Shim, launch: Launch) -> anyhow::Result<()> {
        shim.send(&ShimRequest::Run(launch)).await.context("its shim has died")?;
        let exit = loop {
            let event = tokio::select! {
                event = shim.next(true) => event.context("its shim has died")?,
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
        if let Some(failure) = exit.failure {
            bail!(failure);
        }
        // A program that has failed may have stopped in the middle of a line.
        ensure!(exit.stopped.is_none(), "its program ran out of time");
        ensure!(exit.code == 0, "its program exited with {}", exit.code);
        ensure!(exit.killed == 0, "its program must wait for its children, which were killed");
        self.output.lines.send(mem::take(&mut self.unfinished)).await
    }

    async fn add(
        &mut self,
        shim::Output { mut data, is_error }: shim::Output,
    ) -> anyhow::Result<()> {
        if is_error {
            self.output.add_error(&data);
            return Ok(());
        }
        let first_end = memchr::memchr(b'\n', &data).unwrap_or(data.len());
        ensure!(
            self.unfinished.len() + first_end <= LINE_LIMIT,
            "its program printed a line of more than 1 MiB"
        );
        let Some(last_end) = memchr::memrchr(b'\n', &data) else {
            self.unfinished.append(&mut data);
            return Ok(());
        };
        let beginning = mem::replace(&mut self.unfinished, data.split_off(last_end + 1));
        let lines = if beginning.is_empty() { data } else { [beginning, data].concat() };
        self.output.lines.send(lines).await
    }
}
