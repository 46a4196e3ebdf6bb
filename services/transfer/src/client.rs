//! The client. It blocks the calling thread, because a dedicated thread transfers faster.

mod download;
pub(crate) mod exchange;
mod upload;

use std::fs::File;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, anyhow, bail, ensure};
use chassis::escape;
use chassis::telemetry::SentRequest;
pub use transfer_protocol::View;
use transfer_protocol::{
    Action, Attributes, ClientHello, Notification, Page, Request, ServerHello, Transfer,
};

pub use self::download::GetOptions;
use self::exchange::Exchange;
pub use crate::addresses::Addresses;
use crate::addresses::{Reachability, bind_for};
use crate::bundle::Line;
use crate::connection::Connection;
use crate::content::Content;
use crate::endpoint::{Endpoint, PEER};
pub use crate::files::{Entry, Kind};
use crate::files::{attributes, check_name};
use crate::socket::{Peer, Socket};
use crate::source::{Source, has_true_size, spool};
use crate::wire::{DATA_HEADER, PROTOCOL, SEAL_OVERHEAD, Side, method};

/// How often the caller sees progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// Ctrl-C also kills the writer of a pipe, which looks like the end of the stream. The caller gets
/// this long to notice the signal, so that a fragment does not replace the server's file.
const END_OF_STREAM_DELAY: Duration = Duration::from_millis(200);
/// The maximum size of a directory listing, which is read into memory.
const MAX_LISTING_BYTES: u64 = 256 << 20;

/// A legacy server may crash on our `ClientHello`, and then looks like no server at all.
const TEXTBOOK_HINT: &str =
    "\nfor a server that accepts only Lab 1's messages, set ENSEMBLE_TEXTBOOK=on";
const NOT_IN_TEXTBOOK: &str =
    "Lab 1's protocol has no directories, keys or --resume; to use them, unset ENSEMBLE_TEXTBOOK";

/// A client of one server.
#[derive(Clone, Debug)]
pub struct Client {
    /// The UDP port of the server.
    pub server: Addresses,
    /// The `TRANSFER_KEY` of the server.
    pub key: Option<String>,
    /// The maximum rate, in bytes per second.
    pub rate_limit: Option<u64>,
    /// How long to wait for the server's first response.
    pub handshake_timeout: Duration,
    /// How long to wait for a packet during a transfer, instead of 30 s.
    pub idle_timeout: Option<Duration>,
    /// Whether a traced transfer sends its trace context. Leave it off if the server may be a
    /// legacy one.
    pub sends_trace_context: bool,
    /// Whether the client sends only Lab 1's messages, which can only upload a file.
    pub is_textbook: bool,
}

/// The result of a finished transfer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The number of regular files.
    pub files: u64,
    /// Their total size in bytes.
    pub bytes: u64,
    /// How many of those bytes the receiver already had from earlier transfers.
    pub resumed_bytes: u64,
    /// How many of the files the receiver already had, with the same hash.
    pub unchanged: u64,
    /// Entries of a directory that are of [`Kind::Other`].
    pub skipped: Vec<String>,
    /// Whether the server is a legacy server, whose protocol has no hash, mode or time.
    pub is_unverified: bool,
}

impl Summary {
    /// The summary of one file.
    fn of_file(connection: &Connection) -> Self {
        let View { size, resumed_from, .. } = connection.transfer.view();
        Self {
            files: 1,
            bytes: size,
            resumed_bytes: resumed_from,
            unchanged: u64::from(size > 0 && resumed_from == size),
            skipped: Vec::new(),
            is_unverified: connection.transfer.is_stop_and_wait(),
        }
    }

    fn add(&mut self, other: &Self) {
        self.files += other.files;
        self.bytes += other.bytes;
        self.resumed_bytes += other.resumed_bytes;
        self.unchanged += other.unchanged;
    }

    /// Counts a small file of a directory.
    fn count(&mut self, size: u64, is_unchanged: bool) {
        let unchanged = u64::from(is_unchanged);
        let resumed_bytes = size * unchanged;
        self.add(&Self { files: 1, bytes: size, resumed_bytes, unchanged, ..Self::default() });
    }
}

/// Receives the progress about ten times per second, and returns whether to continue.
pub type OnProgress<'a> = &'a mut dyn FnMut(&View) -> bool;

/// Opens the file for what the server sends, and returns how many bytes the file already has.
type OpenDestination<'a> = &'a mut dyn FnMut(&ServerHello) -> anyhow::Result<(Content, u64)>;

impl Client {
    /// Creates a client without a key and without a rate limit.
    pub fn new(server: impl Into<Addresses>, handshake_timeout: Duration) -> Self {
        Self {
            server: server.into(),
            key: None,
            rate_limit: None,
            handshake_timeout,
            idle_timeout: None,
            sends_trace_context: false,
            is_textbook: false,
        }
    }

    /// Sends a file, unless the server has it with the same hash, mode and time. With `resume` it
    /// continues an earlier transfer of the same file. A pipe or a device is read to its end first.
    ///
    /// # Errors
    ///
    /// The server does not respond or rejects the file, or the file cannot be read or changes
    /// meanwhile.
    pub fn put(
        &self,
        file: File,
        name: &str,
        resume: bool,
        on_progress: OnProgress<'_>,
    ) -> anyhow::Result<Summary> {
        if !has_true_size(&file)? {
            ensure!(!resume, "{name} is a stream and cannot be resumed; omit --resume");
            return self.put_stream(file, name, on_progress);
        }
        self.put_regular(file, name, resume, on_progress)
    }

    /// Reads a stream to its end, and sends it unless it is empty.
    pub fn put_stream(
        &self,
        stream: impl io::Read,
        name: &str,
        on_progress: OnProgress<'_>,
    ) -> anyhow::Result<Summary> {
        check(name)?;
        let file = spool(stream).with_context(|| name.to_owned())?;
        // A pipe doesn't tell us whether its writer has failed, but this is the usual sign.
        ensure!(
            0 < file.metadata()?.len(),
            "the input is empty, so {name} was left as it is; check the command that writes to it"
        );
        #[expect(clippy::disallowed_methods, reason = "waits for a signal that may never come")]
        std::thread::sleep(END_OF_STREAM_DELAY);
        ensure!(on_progress(&View::default()), "interrupted");
        self.put_regular(file, name, false, on_progress)
    }

    fn put_regular(
        &self,
        file: File,
        name: &str,
        resume: bool,
        on_progress: OnProgress<'_>,
    ) -> anyhow::Result<Summary> {
        check(name)?;
        let source = Source::new(file)?;
        let size = source.size();
        let attributes = attributes(&source.metadata);
        let action = Action::Put { name: name.to_owned(), size, attributes, resume, compare: true };
        let connection = self.run(action, Content::Source(source), on_progress, &mut refuse)?;
        Ok(Summary::of_file(&connection))
    }

    /// Sends `size` generated bytes as a file.
    pub fn put_generated(
        &self,
        size: u64,
        name: &str,
        on_progress: OnProgress<'_>,
    ) -> anyhow::Result<Summary> {
        let modified_ns = UNIX_EPOCH.elapsed()?.as_nanos() as i64;
        let attributes = Attributes { is_directory: false, mode: 0o644, modified_ns };
        let name = name.to_owned();
        let action = Action::Put { name, size, attributes, resume: false, compare: false };
        self.run(action, Content::Generated(size), on_progress, &mut refuse)?;
        Ok(Summary { files: 1, bytes: size, ..Summary::default() })
    }

    /// The entries of a directory of the server. The empty name is its top directory.
    ///
    /// # Errors
    ///
    /// The server does not respond, or has no such directory.
    pub fn list(&self, name: &str) -> anyhow::Result<Vec<Entry>> {
        let open_destination = &mut |server_hello: &ServerHello| {
            ensure!(server_hello.attributes.is_directory, "it is not a directory");
            receive_list(server_hello)
        };
        let action = Action::Get { name: name.to_owned(), page: None };
        let connection = self.run(action, Content::None, &mut |_| true, open_destination)?;
        Ok(serde_json::from_slice(&into_bytes(connection))?)
    }

    /// Fetches a page of the tree below a directory. Returns the bundle and its lines.
    fn page(
        &self,
        name: &str,
        page: Page,
        on_progress: OnProgress<'_>,
    ) -> anyhow::Result<(Vec<u8>, Vec<Line>)> {
        let action = Action::Get { name: name.to_owned(), page: Some(page) };
        let bundle = into_bytes(self.run(action, Content::None, on_progress, &mut receive_list)?);
        let mut rest = bundle.as_slice();
        let mut lines = Vec::new();
        let hint = "the server is too old to transfer directories with this client; upgrade it";
        while let Some(line) = Line::read(&mut rest).context(hint)? {
            if let Line::Enclosed(item) = &line {
                rest = rest.get(item.size as usize..).context("the page ends inside a file")?;
            }
            lines.push(line);
        }
        Ok((bundle, lines))
    }

    /// Runs one transfer to completion, with the first address of the server that responds.
    fn run(
        &self,
        action: Action,
        mut content: Content,
        on_progress: OnProgress<'_>,
        open_destination: OpenDestination<'_>,
    ) -> anyhow::Result<Connection> {
        let (Action::Put { name, .. } | Action::Get { name, .. }) = &action;
        let subject = if name.is_empty() { "the list of files" } else { name };
        // Lab 1 has no ping with which to choose an address.
        let candidates =
            if self.is_textbook { self.server.all() } else { self.server.candidates() };
        let handshake_timeout = self.handshake_timeout / candidates.len().max(1) as u32;
        for address in candidates {
            // This machine may lack IPv6. The diagnosis below reports it.
            let Ok(socket) = bind_for(address) else { continue };
            let mut endpoint = Endpoint::new(socket, self.key.clone(), Side::Client)?;
            let transfer = self.transfer(action.clone(), &content, handshake_timeout)?;
            let peer = Peer { address, local: None };
            let request = SentRequest::to(&address.to_string(), PROTOCOL, method(&action));
            let mut connection = Connection::new(0, peer, name.clone(), transfer, content);
            connection.traceparent =
                request.span().without_baggage().to_text().filter(|_| self.sends_trace_context);
            endpoint.start(connection);
            let outcome = drive(&mut endpoint, address, on_progress, open_destination);
            let outcome = outcome.with_context(|| subject.to_owned())?;
            match &outcome {
                Outcome::Done => request.succeed(),
                Outcome::Failed(reason) if reason.starts_with("no response") => {
                    request
                        .fail("DEADLINE_EXCEEDED", &format!("{address} did not respond in time"));
                }
                Outcome::Failed(_) => {
                    request.fail("ABORTED", &format!("the transfer with {address} failed"))
                }
            }
            let mut connection =
                endpoint.connections.remove(&0).expect("a client removes no transfer");
            if connection.is_address_validated {
                self.server.choose(address);
            }
            let Outcome::Failed(reason) = outcome else { return Ok(connection) };
            let exchange = &endpoint.shared.exchange;
            if let Some(explanation) = self.explain(reason, exchange, &connection) {
                bail!("{address}: {subject}: {explanation}");
            }
            content = connection.replace_content(Content::None);
        }
        ensure!(
            !self.is_textbook,
            "{subject}: the server did not acknowledge the start message after 5 retries; check \
             the address, and see the server's log"
        );
        let is_upload = matches!(content, Content::Source(_));
        let hint = if is_upload && self.key.is_none() { TEXTBOOK_HINT } else { "" };
        bail!("{}{hint}", self.explain_handshake_timeout(is_upload))
    }

    fn transfer(
        &self,
        action: Action,
        content: &Content,
        handshake_timeout: Duration,
    ) -> anyhow::Result<Transfer> {
        let is_file = matches!(content, Content::Source(_));
        let may_fall_back = is_file && self.key.is_none();
        if self.is_textbook {
            ensure!(may_fall_back, NOT_IN_TEXTBOOK);
            let Action::Put { name, size, resume: false, .. } = action else {
                bail!(NOT_IN_TEXTBOOK)
            };
            return Ok(Transfer::compat_client(PEER, name, size, self.rate_limit));
        }
        let overhead = (DATA_HEADER + if self.key.is_some() { SEAL_OVERHEAD } else { 0 }) as u64;
        let client_hello = ClientHello { action, overhead, rate_limit: self.rate_limit };
        let id = chassis::seed();
        let mut transfer =
            Transfer::client(PEER, id, client_hello, may_fall_back, handshake_timeout);
        if let Some(timeout) = self.idle_timeout {
            transfer.set_idle_timeout(timeout);
        }
        Ok(transfer)
    }

    /// Explains a failure, unless the address never responded, so that the next one may be tried.
    fn explain(
        &self,
        reason: String,
        exchange: &Exchange,
        connection: &Connection,
    ) -> Option<String> {
        if !reason.starts_with("no response") {
            return Some(reason);
        }
        let reason = exchange.unanswered() + &reason;
        let response = exchange.explain(connection.peer.address);
        let after_handshake = || {
            if self.is_textbook { reason } else { reason + &self.explain_idle_timeout(connection) }
        };
        response.or_else(|| connection.is_address_validated.then(after_handshake))
    }

    /// Explains why the handshake has timed out at every address.
    fn explain_handshake_timeout(&self, is_upload: bool) -> String {
        let explain = |(address, result): (SocketAddr, Reachability)| {
            let reason = match result {
                Reachability::Responds if self.key.is_some() => {
                    "the server ignores this key; check that its TRANSFER_KEY matches"
                }
                Reachability::Responds => {
                    "the server is running, but did not respond in time; try a longer --timeout"
                }
                Reachability::Silent if is_upload && self.key.is_none() => {
                    "no response; check that the machine is on and its firewall allows UDP"
                }
                Reachability::Silent => {
                    "no response; check that the firewall allows UDP, and note that a legacy \
                     server only accepts single-file uploads without a key"
                }
                Reachability::Unreachable(error) if is_closed(&error) => {
                    "nothing is listening on this UDP port; start a server or correct the address"
                }
                Reachability::Unreachable(error) => return format!("{address}: {error}"),
            };
            format!("{address}: {reason}")
        };
        self.server.diagnose().into_iter().map(explain).collect::<Vec<_>>().join("\n")
    }

    /// Explains why a running transfer has timed out, as the end of a sentence.
    fn explain_idle_timeout(&self, connection: &Connection) -> String {
        let reason = match self.server.diagnose().pop() {
            Some((_, Reachability::Responds)) => {
                "the server responds to small datagrams, so the network is dropping the larger ones"
                    .to_owned()
            }
            Some((_, Reachability::Unreachable(error))) if is_closed(&error) => {
                "the server has stopped".to_owned()
            }
            Some((_, Reachability::Unreachable(error))) => error.to_string(),
            Some((_, Reachability::Silent)) | None => {
                "the connection was lost or the server is hung".to_owned()
            }
        };
        let View { done, size, .. } = connection.transfer.view();
        let is_file = matches!(connection.content, Content::Source(_) | Content::Partial(_));
        let can_resume = is_file && !connection.transfer.is_stop_and_wait();
        let remedy = if can_resume { "; use --resume to continue" } else { "" };
        format!(", after {done} of {size} bytes: {reason}{remedy}")
    }
}

/// How the protocol has ended a transfer.
enum Outcome {
    Done,
    Failed(String),
}

/// Runs the transfer of an endpoint.
fn drive(
    endpoint: &mut Endpoint,
    address: SocketAddr,
    on_progress: OnProgress<'_>,
    open_destination: OpenDestination<'_>,
) -> anyhow::Result<Outcome> {
    let mut reported_at = Duration::ZERO;
    loop {
        endpoint.poll(PROGRESS_INTERVAL).context("using the UDP socket")?;
        endpoint.incoming.clear();
        endpoint.dropped.clear();
        for (_, notification) in std::mem::take(&mut endpoint.shared.notifications) {
            let connection =
                endpoint.connections.get_mut(&0).expect("a client removes no transfer");
            match notification {
                Notification::Found(server_hello) => {
                    // After a restart of the server, this releases the file that is resumed.
                    connection.replace_content(Content::None);
                    let (content, progress) = match open_destination(&server_hello) {
                        Ok(opened) => opened,
                        Err(error) => {
                            let reason = "the client rejected the file".to_owned();
                            endpoint.request(0, Request::Fail(reason));
                            return Err(error);
                        }
                    };
                    connection.replace_content(content);
                    endpoint.request(0, Request::Resume(progress));
                }
                Notification::Store => endpoint.store(0),
                Notification::Discard => connection.discard(),
                Notification::ChangePort => {
                    endpoint.shared.socket = Socket::new(bind_for(address)?)?
                }
                Notification::Done => return Ok(Outcome::Done),
                Notification::Failed(reason) => return Ok(Outcome::Failed(reason)),
                Notification::Closed | Notification::Ignored(_) => (),
            }
        }
        if reported_at + PROGRESS_INTERVAL <= endpoint.now() {
            reported_at = endpoint.now();
            let should_continue = on_progress(&endpoint.connections[&0].transfer.view());
            if !should_continue {
                endpoint.request(0, Request::Interrupt);
                bail!("interrupted");
            }
        }
    }
}

fn check(name: &str) -> anyhow::Result<()> {
    check_name(name)
        .map_err(|reason| anyhow!("invalid name `{}`: {reason}", escape(name.as_bytes())))
}

/// Windows reports a closed port as a reset.
fn is_closed(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset)
}

fn receive_list(server_hello: &ServerHello) -> anyhow::Result<(Content, u64)> {
    ensure!(
        server_hello.size <= MAX_LISTING_BYTES,
        "the directory listing is larger than {MAX_LISTING_BYTES} bytes"
    );
    Ok((Content::Memory(vec![0; server_hello.size as usize]), 0))
}

/// The destination of an upload, which receives nothing.
fn refuse(_: &ServerHello) -> anyhow::Result<(Content, u64)> {
    bail!("the server tried to send a file")
}

/// Returns the listing or the page that a connection has received.
fn into_bytes(connection: Connection) -> Vec<u8> {
    if let Content::Memory(bytes) = connection.content { bytes } else { Vec::new() }
}
