//! The workload for `ensemble test transfer`. Clients upload and download a few files using both
//! protocols, and interrupt and resume some of the transfers.

mod burst;
mod checkers;
mod legacy;

use std::fs::{self, File};
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use fault_test::{Failure, InKubernetes, NemesisConfig, PendingOperation, Timing, Workload};
use rand::rngs::StdRng;
use rand::{Rng as _, RngCore as _};
use tokio::task::spawn_blocking;
use transfer::client::{Addresses, Client, GetOptions, OnProgress, View};

use self::checkers::{INTERRUPTED, Input, MISSING, STOP_AND_WAIT, WINDOWED, hash};

/// Few files, so that clients replace the same one.
const FILES: u32 = 8;
/// The ranges of the sizes in bytes: empty, short, about one datagram, and several.
const SIZES: [(usize, usize); 4] = [(0, 0), (8, 1_000), (1_100, 1_500), (1_500, 12_000)];
/// The sizes of the files that fill the window. Stop-and-wait would be too slow for them.
const LARGE_SIZES: (usize, usize) = (12_000, 300_000);
/// Bytes per second, low enough that faults and interruptions hit running transfers.
const RATE: u64 = 1_000_000;
/// The deadline of a windowed transfer. It is longer than any fault.
const DEADLINE: Duration = Duration::from_secs(60);
/// How long a client waits before it retries a server that is full.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The fault test of the file transfer.
pub(crate) static WORKLOAD: Workload = Workload {
    system: "transfer",
    about: "Clients replace and download eight files, using both the windowed and the \
            stop-and-wait protocol, and resume interrupted transfers.",
    client: |client| Box::pin(run_client(client)),
    finish: Some(|client| Box::pin(finish(client))),
    check: checkers::check,
    limits: &[
        (
            "transfer/whole",
            "Damage to a stored file goes unnoticed; stop-and-wait has no hash, so it relies on \
             the UDP checksum",
        ),
        (
            "transfer/durable",
            "The server's disk must not be lost, damaged or rolled back; an upload that fails may \
             still replace the file",
        ),
        (
            "transfer/progress",
            "Within 60 s for 300 kB, if the client waits that long; a server with a full disk or \
             no free session rejects it",
        ),
        (
            "transfer/stop-and-wait",
            "It may need a second attempt after a pause of 3 s; a server with a key, a full disk \
             or no free session rejects it",
        ),
        (
            "transfer/one-outcome",
            "A server that crashes records no outcome for its running transfers",
        ),
        ("transfer/limit", "None"),
    ],
    nemesis: NemesisConfig {
        // The server abandons a transfer after 10 s of silence, and after 3 s in the handshake and
        // in stop-and-wait.
        timing: Timing::with_long_fault(Duration::from_secs(11)),
        quick_timing: Timing::with_long_fault(Duration::from_secs(3)),
        burst: Some(&burst::BURST),
        ..NemesisConfig::of_processes("transfer")
    },
    at_endpoints: None,
    in_kubernetes: InKubernetes::Unsupported {
        reason: "`kubectl port-forward` does not carry UDP",
    },
};

async fn run_client(client: fault_test::Client) -> Result<(), Failure> {
    let mut user = User::new(client).await?;
    while user.client.next().await {
        let file = user.client.random.random_range(1..=FILES);
        let small = SIZES[user.client.random.random_range(0..SIZES.len())];
        match user.client.random.random_range(0..10) {
            0..3 => user.put(file, small, false).await?,
            3 => user.put(file, LARGE_SIZES, false).await?,
            4 => user.put(file, LARGE_SIZES, true).await?,
            5..7 => user.put_by_stop_and_wait(file, small).await?,
            _ => (),
        }
        // A download right after an upload notices an acknowledgement that came too early.
        let interrupts = user.client.random.random_ratio(1, 4);
        user.get(file, interrupts).await?;
    }
    Ok(())
}

/// Downloads every file, and uploads each size with stop-and-wait once all faults have ended.
async fn finish(client: fault_test::Client) -> Result<(), Failure> {
    let mut user = User::new(client).await?;
    for file in 1..=FILES {
        user.get(file, false).await?;
    }
    for sizes in SIZES.into_iter().flat_map(|sizes| [sizes; 2]) {
        user.put_by_stop_and_wait(1, sizes).await?;
        user.get(1, false).await?;
    }
    Ok(())
}

/// Runs transfers, and records them in the history.
struct User {
    client: fault_test::Client,
    server: SocketAddr,
    transfer: Client,
}

impl User {
    async fn new(client: fault_test::Client) -> Result<Self, Failure> {
        let address = client.other_addresses("transfer", "port").await?.remove(0);
        let resolve = move || -> anyhow::Result<_> {
            let candidates = Addresses::resolve(&address)?.candidates();
            candidates.first().copied().context("the server has no address")
        };
        let server = spawn_blocking(resolve).await??;
        let key = client.setting("TRANSFER_KEY").map(|key| key.trim().to_owned());
        let transfer = Client {
            key: key.filter(|key| !key.is_empty()),
            rate_limit: Some(RATE),
            idle_timeout: Some(DEADLINE),
            ..Client::new(server, DEADLINE)
        };
        Ok(Self { client, server, transfer })
    }

    fn name(&self, file: u32) -> String {
        format!("{}-{file}", self.client.run())
    }

    /// Uploads new content. If it `interrupts` the upload, a second operation resumes it.
    async fn put(
        &mut self,
        file: u32,
        sizes: (usize, usize),
        interrupts: bool,
    ) -> Result<(), Failure> {
        let content = random_content(&mut self.client.random, sizes);
        let size = Some(content.len());
        let hash = hash(&content);
        let source = Arc::new(temporary_file(&content)?);
        for resume in [false, true] {
            let transfer = self.transfer.clone();
            let name = self.name(file);
            let source = source.clone();
            let put = move |on_progress: OnProgress<'_>| {
                transfer.put(source.try_clone()?, &name, resume, on_progress).map(drop)
            };
            let input =
                Input { file, protocol: WINDOWED, resume: Some(resume), size, hash: Some(&hash) };
            let operation = self.client.begin("put", input);
            let result = spawn_blocking(move || run(interrupts && !resume, put)).await?;
            let is_interrupted = is_interrupted(&result);
            end_put(operation, result);
            if !is_interrupted {
                break;
            }
        }
        Ok(())
    }

    async fn put_by_stop_and_wait(
        &mut self,
        file: u32,
        sizes: (usize, usize),
    ) -> Result<(), Failure> {
        if self.transfer.key.is_some() {
            return Ok(());
        }
        let content = random_content(&mut self.client.random, sizes);
        let size = Some(content.len());
        let hash = hash(&content);
        let server = self.server;
        let name = self.name(file);
        let seqno = self.client.random.random_range(0..1_000_000);
        let input = Input { file, protocol: STOP_AND_WAIT, resume: None, size, hash: Some(&hash) };
        let operation = self.client.begin("put", input);
        let result = spawn_blocking(move || legacy::put(server, seqno, &name, &content)).await?;
        end_put(operation, result);
        Ok(())
    }

    /// Downloads a file. If it `interrupts` the download, it also resumes it.
    async fn get(&mut self, file: u32, interrupts: bool) -> Result<(), Failure> {
        let transfer = self.transfer.clone();
        let name = self.name(file);
        let input = Input { file, protocol: WINDOWED, resume: None, size: None, hash: None };
        let operation = self.client.begin("get", input);
        let download = move || get(&transfer, &name, tempfile::tempdir()?.path(), interrupts);
        match spawn_blocking(download).await? {
            Ok(content) => operation.succeeded(hash(&content)),
            Err(error) if error.to_string().contains("no such file") => {
                operation.succeeded(MISSING)
            }
            Err(error) => operation.failed(format!("{error:#}")),
        }
        Ok(())
    }
}

fn random_content(random: &mut StdRng, (min, max): (usize, usize)) -> Vec<u8> {
    let mut content = vec![0; random.random_range(min..=max)];
    random.fill_bytes(&mut content);
    content
}

fn temporary_file(content: &[u8]) -> anyhow::Result<File> {
    let mut file = tempfile::tempfile()?;
    file.write_all(content)?;
    Ok(file)
}

fn end_put(operation: PendingOperation, result: anyhow::Result<()>) {
    match result {
        Ok(()) => operation.succeeded("stored"),
        // The last acknowledgement may be all that is missing.
        Err(error) => operation.unknown(format!("{error:#}")),
    }
}

fn get(transfer: &Client, name: &str, into: &Path, interrupts: bool) -> anyhow::Result<Vec<u8>> {
    let attempt = |resume: bool| {
        let options = GetOptions { resume, force: true };
        run(interrupts && !resume, |progress| transfer.get(name, into, options, progress).map(drop))
    };
    let result = attempt(false);
    if is_interrupted(&result) { attempt(true) } else { result }?;
    Ok(fs::read(into.join(name))?)
}

/// Runs a transfer until the deadline, or with `interrupts` until some of its bytes have arrived.
fn run(
    interrupts: bool,
    transfer: impl Fn(OnProgress<'_>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + DEADLINE;
    let mut is_interrupted = false;
    loop {
        let result = transfer(&mut |view: &View| {
            is_interrupted = interrupts && view.done > 0;
            !is_interrupted && Instant::now() < deadline
        });
        match result {
            Err(_) if is_interrupted => bail!(INTERRUPTED),
            Err(_) if deadline <= Instant::now() => {
                bail!("the transfer did not finish within {DEADLINE:?}")
            }
            // The test has more clients than the server has sessions.
            Err(error) if is_full(&error) => {
                #[expect(clippy::disallowed_methods, reason = "retries until a deadline")]
                std::thread::sleep(RETRY_INTERVAL);
            }
            result => return result,
        }
    }
}

/// Whether the server has rejected a transfer because it has no free session.
fn is_full(error: &anyhow::Error) -> bool {
    error.to_string().ends_with("try again later")
}

fn is_interrupted(result: &anyhow::Result<()>) -> bool {
    result.as_ref().is_err_and(|error| error.to_string() == INTERRUPTED)
}
