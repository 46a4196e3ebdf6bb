//! The `ensemble transfer …` commands for the terminal and the shell. `put` and `get` don't work in
//! the console, because they need access to the user's files.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use chassis::client::channel::is_address;
use chassis::telemetry::Span;
use clap::Parser;
use command::bytes::escape;
use command::{Certs, Check, Commands, Failure, INTERRUPTED, Run, Secret, Session, Table, Usage};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use transfer::check_key;
use transfer::client::{Addresses, Client, GetOptions, Kind, OnProgress, Summary};
use transfer_protocol::View;

use crate::PANEL;
use crate::examples::EXAMPLES;

/// The commands of the file transfer.
pub(crate) static COMMANDS: Commands = Commands::of::<Transfer>(&EXAMPLES);

/// The width of the progress bar, in characters.
const BAR_WIDTH: usize = 24;
/// How long an interrupted transfer gets to notify the server. Its thread may wait for a pipe.
const INTERRUPT_TIMEOUT: Duration = Duration::from_secs(1);
/// Generated data always gets this name, so that repeated transfers do not fill the disk.
const GENERATED_NAME: &str = "ensemble-generated.bin";

/// Send and receive files over UDP
#[derive(Debug, Parser)]
#[command(
    name = "transfer",
    after_help = "In a terminal:
  ensemble transfer put notes.txt
  ensemble transfer put *.jpg 10.0.0.7:12300 --limit 20M
  ensemble transfer put photos 10.0.0.7:12300/backup/
  pg_dump shop | ensemble transfer put - 10.0.0.7:12300/shop.sql
  ensemble transfer get notes.txt --into /tmp --resume

Without a key, anyone on the network path can read the files. Set the same TRANSFER_KEY here and \
on the server, or use --key.

With ENSEMBLE_TEXTBOOK=on, `put` sends only the stop-and-wait messages of Lab 1."
)]
enum Transfer {
    /// Send files and directories, preserving their permissions and modification times
    ///
    /// A file is skipped if the server has it with the same hash, permissions and time.
    Put {
        /// The files to send (`-` for standard input), followed by the destination as HOST:PORT,
        /// HOST:PORT/NAME or HOST:PORT/DIRECTORY/ [default: the local server]
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
        #[command(flatten)]
        options: Options,
    },
    /// Receive files and directories, preserving their permissions and modification times
    Get {
        /// The files to receive, as NAME or HOST:PORT/NAME
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// The directory to write to
        #[arg(long, value_name = "DIRECTORY", default_value = ".")]
        into: PathBuf,
        /// Replace local files that are different
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        options: Options,
    },
    /// Send generated data, replacing the file ensemble-generated.bin on the server
    Generate {
        /// The number of bytes, from 1k to 1G
        #[arg(long, default_value = "20M", value_parser = parse_size)]
        size: u64,
        /// The maximum rate in bytes per second, such as 500k or 20M
        #[arg(long, value_name = "RATE", value_parser = parse_rate)]
        limit: Option<u64>,
        /// A file containing the key [default: the TRANSFER_KEY variable]
        #[arg(long, value_name = "FILE")]
        key: Option<Secret>,
    },
    /// List the files on a server
    List {
        /// HOST:PORT, a directory, or HOST:PORT/DIRECTORY [default: the local server]
        location: Option<String>,
        /// A file containing the key [default: the TRANSFER_KEY variable]
        #[arg(long, value_name = "FILE")]
        key: Option<Secret>,
    },
    Check(Check),
}

#[derive(Debug, clap::Args)]
struct Options {
    /// Continue an interrupted transfer of the same file
    #[arg(long)]
    resume: bool,
    /// The maximum rate in bytes per second, such as 500k or 20M
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    limit: Option<u64>,
    /// A file containing the key [default: the TRANSFER_KEY variable]
    #[arg(long, value_name = "FILE")]
    key: Option<Secret>,
}

impl Run for Transfer {
    fn usage(&self) -> Usage {
        let has_address = match self {
            Self::Put { files, .. } => {
                files.last().is_some_and(|last| !last.exists() && split(last).is_some())
            }
            Self::Get { names, .. } => names.iter().all(|name| split(Path::new(name)).is_some()),
            Self::List { location, .. } => {
                location.as_ref().is_some_and(|location| split(Path::new(location)).is_some())
            }
            Self::Generate { .. } => false,
            Self::Check(_) => return Usage::REQUEST,
        };
        let certs = if has_address { Certs::Never } else { Certs::ToFindNodes };
        Usage { endpoints: !has_address, certs, ..Usage::REQUEST }
    }

    async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Put { files, options } => put(session, files, &options).await,
            Self::Get { names, into, force, options } => {
                get(session, &names, &into, force, &options).await
            }
            Self::Generate { size, limit, key } => {
                let client = Options { resume: false, limit, key }.connect(session, None).await?;
                let work = move |on_progress: OnProgress<'_>| {
                    client.put_generated(size, GENERATED_NAME, on_progress)
                };
                run_with_progress(session, "sent", GENERATED_NAME, work).await.map(drop)
            }
            Self::List { location, key } => list(session, &location.unwrap_or_default(), key).await,
            Self::Check(check) => check.run(session, &PANEL, probe(session)).await,
        }
    }
}

/// The request that `check` sends. Listing the files is a transfer like any other.
async fn probe(session: &Session) -> Result<(), Failure> {
    let server = session.reported_address("transfer", "port").await?;
    let options = Options { resume: false, limit: None, key: None };
    let client = options.connect(session, Some(server)).await?;
    let client = Client { sends_trace_context: true, ..client };
    spawn_traced(move || client.list("")).await??;
    Ok(())
}

async fn put(session: &Session, mut paths: Vec<PathBuf>, options: &Options) -> Result<(), Failure> {
    let target = paths.pop_if(|last| !last.exists() && split(last).is_some());
    let (server, target) = target.as_deref().and_then(split).unzip();
    let target = target.flatten().unwrap_or_default();
    if paths.is_empty() {
        return Err(Failure::new("there is no file to send").remedy("name it before the address"));
    }
    // Checks all paths first, because a mistyped address counts as a file, and the real files would
    // then go to the default server.
    for path in paths.iter().filter(|path| *path != Path::new("-")) {
        path.metadata().map_err(|error| {
            Failure::new(format!("{}: {error}", path.display()))
                .remedy("nothing was sent; to name a server, use HOST:PORT or HOST:PORT/NAME")
        })?;
    }
    let names = paths.iter().map(|path| name_at_server(path, &target));
    let names = names.collect::<Result<Vec<_>, _>>()?;
    reject_duplicates(names.iter().map(String::as_str))?;
    let is_textbook = session.setting("ENSEMBLE_TEXTBOOK").is_some_and(|value| value == "on");
    let client = Client { is_textbook, ..options.connect(session, server).await? };
    let resume = options.resume;
    let mut skipped = Vec::new();
    for (path, name) in paths.into_iter().zip(names) {
        let is_stdin = path == Path::new("-");
        if is_stdin && session.is_shell() {
            return Err(Failure::new("cannot send standard input from inside the shell"));
        }
        if is_stdin && resume {
            return Err(Failure::new("a stream cannot be resumed").remedy("omit --resume"));
        }
        let client = client.clone();
        let sent = name.clone();
        let work = move |on_progress: OnProgress<'_>| {
            if is_stdin {
                client.put_stream(std::io::stdin().lock(), &sent, on_progress)
            } else {
                client.put_path(&path, &sent, resume, on_progress)
            }
        };
        skipped.extend(run_with_progress(session, "sent", &name, work).await?);
    }
    fail_if_skipped(&skipped)
}

/// `target` is what follows `HOST:PORT/`: nothing, a name, or a directory with a `/` at its end.
fn name_at_server(path: &Path, target: &str) -> Result<String, Failure> {
    if !target.is_empty() && !target.ends_with('/') {
        return Ok(target.to_owned());
    }
    // `.` and `..` have no file name until they are canonicalized.
    let absolute = path.file_name().is_none().then(|| path.canonicalize().ok()).flatten();
    match absolute.as_deref().unwrap_or(path).file_name().and_then(|name| name.to_str()) {
        Some(name) if path != Path::new("-") => Ok(format!("{target}{name}")),
        Some(_) | None => {
            Err(Failure::new(format!("{} needs a name on the server", path.display()))
                .remedy("add it to the address: HOST:PORT/NAME"))
        }
    }
}

async fn get(
    session: &Session,
    locations: &[String],
    into: &Path,
    force: bool,
    options: &Options,
) -> Result<(), Failure> {
    let locations = locations.iter().map(|location| locate(location)).collect::<Vec<_>>();
    if let Some((Some(server), _)) = locations.iter().find(|(_, name)| name.is_empty()) {
        return Err(
            Failure::new(format!("{server} does not name a file")).remedy("use HOST:PORT/NAME")
        );
    }
    reject_duplicates(locations.iter().filter_map(|(_, name)| name.rsplit('/').next()))?;
    let mut skipped = Vec::new();
    for (server, name) in locations {
        let client = options.connect(session, server).await?;
        let into = into.to_owned();
        let wanted = name.clone();
        let options = GetOptions { resume: options.resume, force };
        let work =
            move |on_progress: OnProgress<'_>| client.get(&wanted, &into, options, on_progress);
        skipped.extend(run_with_progress(session, "received", &name, work).await?);
    }
    fail_if_skipped(&skipped)
}

async fn list(session: &Session, location: &str, key: Option<Secret>) -> Result<(), Failure> {
    let (server, name) = locate(location);
    let client = Options { resume: false, limit: None, key }.connect(session, server).await?;
    let entries = spawn_traced(move || client.list(&name)).await??;
    let mut table = Table::new(["NAME", "SIZE"]);
    for entry in &entries {
        let name = escape(entry.name.as_bytes());
        table.row(match entry.kind {
            Kind::File => [name.into(), size(entry.size).into()],
            Kind::Directory => [format!("{name}/").into(), "directory".into()],
            Kind::Other => [name.into(), "cannot be received".into()],
        });
    }
    session.respond(table, entries).await;
    Ok(())
}

fn reject_duplicates<'a>(mut names: impl Iterator<Item = &'a str>) -> Result<(), Failure> {
    let mut seen = BTreeSet::new();
    names.find(|name| !seen.insert(*name)).map_or(Ok(()), |name| {
        Err(Failure::new(format!("two files would both be named {name}"))
            .remedy("transfer them to different names or directories"))
    })
}

fn fail_if_skipped(skipped: &[String]) -> Result<(), Failure> {
    if skipped.is_empty() {
        return Ok(());
    }
    let names = skipped.join(", ");
    Err(Failure::new(format!("skipped links, special files or invalid names: {names}"))
        .remedy("everything else was transferred; to include these, send a tar archive"))
}

/// Splits `NAME`, `HOST:PORT` or `HOST:PORT/NAME` into the server and the name.
fn locate(location: &str) -> (Option<String>, String) {
    let (server, name) = match split(Path::new(location)) {
        Some((server, name)) => (Some(server), name.unwrap_or_default()),
        None => (None, location.to_owned()),
    };
    (server, name.trim_end_matches('/').to_owned())
}

/// Splits `HOST:PORT` or `HOST:PORT/NAME`.
fn split(target: &Path) -> Option<(String, Option<String>)> {
    let target = target.to_str()?;
    let (address, name) = match target.split_once('/') {
        Some((address, name)) => (address, Some(name.to_owned())),
        None => (target, None),
    };
    is_address(address).then(|| (address.to_owned(), name))
}

impl Options {
    /// Finds the server and the key.
    async fn connect(&self, session: &Session, server: Option<String>) -> Result<Client, Failure> {
        // A server that the user named may be a legacy one.
        let sends_trace_context = server.is_none() && session.endpoint()?.is_none();
        let server = match server {
            Some(server) => server,
            None => session.other_address("transfer", "port").await?,
        };
        let server = tokio::task::spawn_blocking(move || Addresses::resolve(&server));
        let key = match &self.key {
            Some(file) => Some(session.read_text(file).await?),
            None => session.setting("TRANSFER_KEY").filter(|key| !key.is_empty()),
        };
        let key = key.map(|key| key.trim().to_owned());
        key.as_deref().map_or(Ok(()), check_key)?;
        Ok(Client {
            server: server.await??,
            key,
            rate_limit: self.limit,
            handshake_timeout: session.deadline(),
            idle_timeout: session.timeout(),
            sends_trace_context,
            is_textbook: false,
        })
    }
}

/// Runs blocking work on another thread, within the current span.
fn spawn_traced<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    let span = Span::current();
    tokio::task::spawn_blocking(move || {
        let _entered = span.enter();
        work()
    })
}

/// Runs a transfer in its own thread, and shows its progress. Dropping this future interrupts the
/// transfer. Returns the skipped names.
async fn run_with_progress(
    session: &Session,
    verb: &str,
    name: &str,
    work: impl FnOnce(OnProgress<'_>) -> anyhow::Result<Summary> + Send + 'static,
) -> Result<Vec<String>, Failure> {
    let (progress, mut views) = mpsc::channel::<View>(1);
    let started = Instant::now();
    let working = spawn_traced(move || {
        work(&mut |view| {
            // A slow terminal misses some updates.
            let _ = progress.try_send(view.clone());
            !progress.is_closed()
        })
    });
    let show_progress = async move {
        while let Some(view) = views.recv().await {
            session.status(progress_line(name, &view, started.elapsed())).await;
        }
    };
    tokio::select! {
        () = show_progress => (),
        () = session.interrupted() => {
            let _ = tokio::time::timeout(INTERRUPT_TIMEOUT, working).await;
            return Err(Failure::silent(INTERRUPTED));
        }
    }
    let Summary { files, bytes, resumed_bytes, unchanged, skipped, is_unverified } =
        working.await??;
    if is_unverified {
        session.progress("sent by stop-and-wait, without a hash, mode or time").await;
    }
    let seconds = started.elapsed().as_secs_f64();
    let rate = size(((bytes - resumed_bytes) as f64 / seconds) as u64);
    let count = if files == 1 { String::new() } else { format!("{files} files, ") };
    let mut text = format!("{verb} {name}: {count}{} in {seconds:.1} s, {rate}/s", size(bytes));
    if unchanged > 0 {
        text += &format!(" ({unchanged} unchanged)");
    } else if resumed_bytes > 0 {
        text += &format!(" (resumed after {})", size(resumed_bytes));
    }
    let json = json!({
        "name": name, "files": files, "size": bytes, "resumed": resumed_bytes,
        "unchanged": unchanged, "seconds": seconds
    });
    session.respond(text, json).await;
    Ok(skipped)
}

/// A progress bar with the rate and the time left.
fn progress_line(name: &str, view: &View, elapsed: Duration) -> String {
    let share = view.done as f64 / view.size.max(1) as f64;
    let rate = view.done.saturating_sub(view.resumed_from) as f64 / elapsed.as_secs_f64();
    let seconds_left = (view.size - view.done) as f64 / rate.max(1.0);
    let filled = (share * BAR_WIDTH as f64) as usize;
    let bar = format!("{}{}", "━".repeat(filled), "─".repeat(BAR_WIDTH - filled));
    format!("{name} {bar} {:.0} % {}/s, {seconds_left:.0} s left", 100.0 * share, size(rate as u64))
}

/// Formats a number of bytes with a unit.
fn size(bytes: u64) -> String {
    let units = [(1e9, "GB"), (1e6, "MB"), (1e3, "kB")];
    let unit = units.into_iter().find(|(unit, _)| *unit <= bytes as f64);
    unit.map_or(format!("{bytes} B"), |(unit, name)| format!("{:.1} {name}", bytes as f64 / unit))
}

/// Reads `500k`, `20M` or `1G` bytes.
fn parse_bytes(text: &str) -> Option<f64> {
    let (digits, unit) = match text.char_indices().last() {
        Some((at, 'k' | 'K')) => (&text[..at], 1e3),
        Some((at, 'M')) => (&text[..at], 1e6),
        Some((at, 'G')) => (&text[..at], 1e9),
        _ => (text, 1.0),
    };
    digits.parse::<f64>().ok().map(|number| number * unit)
}

fn parse_size(text: &str) -> anyhow::Result<u64> {
    let size = parse_bytes(text).filter(|size| (1e3..=1e9).contains(size));
    size.map(|size| size as u64).context("expected a size from 1k to 1G, such as 20M")
}

fn parse_rate(text: &str) -> anyhow::Result<u64> {
    let rate = parse_bytes(text).filter(|rate| (1e3..1e12).contains(rate));
    rate.map(|rate| rate as u64).context("expected a rate from 1k to 999G, such as 20M")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_have_units() {
        assert_eq!(parse_rate("1.5M").unwrap(), 1_500_000);
        assert_eq!(parse_rate("2000").unwrap(), 2_000);
        for invalid in ["", "k", "-1M", "1", "NaN", "1T", "ü"] {
            assert!(parse_rate(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn targets_are_distinguished_from_files() {
        let split = |text| split(Path::new(text));
        assert_eq!(split("a:1"), Some(("a:1".into(), None)));
        assert_eq!(split("[::1]:12300/a b"), Some(("[::1]:12300".into(), Some("a b".into()))));
        assert_eq!((split("a.txt"), split("./a:1"), split("a:b")), (None, None, None));
    }
}
