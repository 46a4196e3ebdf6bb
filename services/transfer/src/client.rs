//! The client. It blocks the thread that calls it, because a thread that only transfers is faster.

mod directories;

use std::fs::File;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use chassis::platform::FileExt as _;
use command::bytes::shown;
pub use transfer_protocol::View;
use transfer_protocol::{Action, Greeting, Notification, Request, Transfer, Welcome};

pub use self::directories::GetOptions;
pub use crate::addresses::Addresses;
use crate::addresses::{Reachability, bind_for};
use crate::end::{Content, End};
use crate::endpoint::{Endpoint, PEER};
pub use crate::files::{Entry, Kind};
use crate::files::{attributes, check_name};
use crate::socket::{Peer, Socket};
use crate::source::{Source, has_true_size, spool};
use crate::wire::{DATA_HEADER, SEAL, Side};

/// How often the caller sees progress.
const INTERVAL: Duration = Duration::from_millis(100);
/// The most bytes of the list of a directory, which is read into memory.
const LIST_LIMIT: u64 = 256 << 20;

/// A client of one server.
#[derive(Clone, Debug)]
pub struct Client {
    /// The UDP port of the server.
    pub server: Addresses,
    /// The `TRANSFER_KEY` of the server.
    pub key: Option<String>,
    /// The most bytes per second.
    pub limit: Option<u64>,
    /// How long to wait for the first answer.
    pub patience: Duration,
    /// How long the server may be silent during a transfer, instead of 30 s.
    pub silence_timeout: Option<Duration>,
}

/// The result of a finished transfer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Regular files.
    pub files: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Entries of a directory that are of [`Kind::Other`].
    pub skipped: Vec<String>,
    /// Whether the server speaks the protocol of Lab 1, which has no hash, mode or time.
    pub is_unverified: bool,
}

/// Is shown the progress about ten times a second, and returns whether to go on.
pub type Watch<'a> = &'a mut dyn FnMut(&View) -> bool;

/// Opens the file for what the server sends, and returns how many bytes it already has.
type Receive<'a> = &'a mut dyn FnMut(&Welcome) -> anyhow::Result<(Content, u64)>;

impl Client {
    /// A client without a key and without a limit.
    pub fn new(server: impl Into<Addresses>, patience: Duration) -> Self {
        Self { server: server.into(), key: None, limit: None, patience, silence_timeout: None }
    }

    /// Sends a file. With `resume` it continues an earlier transfer of the same file. A pipe or a
    /// device is read to its end first.
    ///
    /// # Errors
    ///
    /// The server does not answer or refuses, or the file cannot be read or changes meanwhile.
    pub fn put(
        &self,
        mut file: File,
        name: &str,
        resume: bool,
        watch: Watch<'_>,
    ) -> anyhow::Result<Summary> {
        check_name(name).map_err(|reason| anyhow!("`{}`: {reason}", shown(name.as_bytes())))?;
        if !has_true_size(&file)? {
            ensure!(!resume, "{name}: a stream cannot be resumed; leave out --resume");
            file = spool(file).with_context(|| name.to_owned())?;
        }
        let source = Source::new(file)?;
        let (size, attributes) = (source.size(), attributes(&source.metadata));
        let action = Action::Put { name: name.to_owned(), size, attributes, resume };
        let receive = &mut |_: &Welcome| bail!("the server sends a file");
        let end = self.run(action, Content::Source(source), watch, receive)?;
        let is_unverified = end.transfer.is_stop_and_wait();
        Ok(Summary { files: 1, bytes: size, skipped: Vec::new(), is_unverified })
    }

    /// The entries of a directory of the server. The empty name is its top directory.
    ///
    /// # Errors
    ///
    /// The server does not answer, or has no such directory.
    pub fn list(&self, name: &str) -> anyhow::Result<Vec<Entry>> {
        let receive = &mut |welcome: &Welcome| {
            ensure!(welcome.attributes.is_directory, "not a directory");
            receive_list(welcome)
        };
        let action = Action::Get { name: name.to_owned() };
        read_list(&self.run(action, Content::None, &mut |_| true, receive)?.content)
    }

    /// Runs one transfer to its end, with the first address of the server that answers.
    fn run(
        &self,
        action: Action,
        mut content: Content,
        watch: Watch<'_>,
        receive: Receive<'_>,
    ) -> anyhow::Result<End> {
        let (Action::Put { name, .. } | Action::Get { name }) = &action;
        let subject = if name.is_empty() { "the list of files" } else { name };
        let candidates = self.server.candidates();
        let patience = self.patience / candidates.len().max(1) as u32;
        for address in candidates {
            // This machine may lack IPv6. The diagnosis below reports it.
            let Ok(socket) = bind_for(address) else { continue };
            let mut endpoint = Endpoint::new(socket, self.key.clone(), Side::Client)?;
            let transfer = self.transfer(action.clone(), patience);
            let peer = Peer { address, local: None };
            endpoint.start(0, End::new(0, peer, name.clone(), transfer, content));
            let outcome = drive(&mut endpoint, address, watch, receive);
            let outcome = outcome.with_context(|| subject.to_owned())?;
            let mut end = endpoint.ends.remove(&0).expect("a client removes no transfer");
            if end.is_confirmed {
                self.server.choose(address);
            }
            match outcome {
                Ok(()) => return Ok(end),
                Err(reason) if !reason.starts_with("no answer") => {
                    bail!("{address}: {subject}: {reason}")
                }
                Err(reason) if end.is_confirmed => {
                    bail!("{address}: {subject}: {reason}{}", self.explain_break(&end))
                }
                Err(_) => content = end.replace_content(Content::None),
            }
        }
        bail!(self.explain_silence(matches!(content, Content::Source(_))))
    }

    fn transfer(&self, action: Action, patience: Duration) -> Transfer {
        let overhead = (DATA_HEADER + if self.key.is_some() { SEAL } else { 0 }) as u64;
        let is_file = matches!(action, Action::Put { attributes, .. } if !attributes.is_directory);
        let greeting = Greeting { action, overhead, limit: self.limit };
        let may_fall_back = is_file && self.key.is_none();
        let id = chassis::seed();
        let mut transfer = Transfer::client(PEER, id, greeting, may_fall_back, patience);
        if let Some(timeout) = self.silence_timeout {
            transfer.set_silence_timeout(timeout);
        }
        transfer
    }

    /// Says why no address has answered the greeting.
    fn explain_silence(&self, is_file_sent: bool) -> String {
        let explain = |(address, result): (SocketAddr, Reachability)| {
            let reason = match result {
                Reachability::Answers if self.key.is_some() => {
                    "a server runs there, but ignores this key; is its TRANSFER_KEY the same?"
                }
                Reachability::Answers => {
                    "a server runs there, but has not answered in time; try a longer --timeout"
                }
                Reachability::Silent if is_file_sent && self.key.is_none() => {
                    "no answer; is the machine on, and does its firewall let UDP pass?"
                }
                Reachability::Silent => {
                    "no answer; does the firewall let UDP pass? A server of Lab 1 only receives \
                     single files, without a key"
                }
                Reachability::Unreachable(error) if is_closed(&error) => {
                    "nothing listens on this UDP port; start a server, or correct the address"
                }
                Reachability::Unreachable(error) => return format!("{address}: {error}"),
            };
            format!("{address}: {reason}")
        };
        self.server.diagnose().into_iter().map(explain).collect::<Vec<_>>().join("\n")
    }

    /// Says why a transfer that had begun has stopped, as the end of a sentence.
    fn explain_break(&self, end: &End) -> String {
        let reason = match self.server.diagnose().pop() {
            Some((_, Reachability::Answers)) => {
                "the server answers short datagrams, so the path drops those of the file".to_owned()
            }
            Some((_, Reachability::Unreachable(error))) if is_closed(&error) => {
                "the server has stopped".to_owned()
            }
            Some((_, Reachability::Unreachable(error))) => error.to_string(),
            Some((_, Reachability::Silent)) | None => {
                "the connection is lost, or the server hangs".to_owned()
            }
        };
        let View { done, size, .. } = end.transfer.view();
        let remedy = if end.transfer.is_stop_and_wait() { "" } else { "; --resume continues" };
        format!(", after {done} of {size} bytes: {reason}{remedy}")
    }
}

/// Runs the transfer of an endpoint. The inner error is the reason that the protocol gives.
fn drive(
    endpoint: &mut Endpoint,
    address: SocketAddr,
    watch: Watch<'_>,
    receive: Receive<'_>,
) -> anyhow::Result<Result<(), String>> {
    let mut shown_at = Duration::ZERO;
    loop {
        endpoint.turn(INTERVAL).context("using the UDP socket")?;
        endpoint.strangers.clear();
        endpoint.dropped.clear();
        for (_, notification) in std::mem::take(&mut endpoint.shared.notifications) {
            let Some(end) = endpoint.ends.get_mut(&0) else { continue };
            match notification {
                Notification::Found(welcome) => {
                    // After a restart of the server, this releases the file that is resumed.
                    end.replace_content(Content::None);
                    let (content, progress) = receive(&welcome).inspect_err(|_| {
                        endpoint.request(0, Request::Fail("the client declines it".to_owned()));
                    })?;
                    endpoint.ends.entry(0).and_modify(|end| _ = end.replace_content(content));
                    endpoint.request(0, Request::Resume(progress));
                }
                Notification::Store => endpoint.store(0),
                Notification::Discard => end.discard(),
                Notification::ChangePort => {
                    endpoint.shared.socket = Socket::new(bind_for(address)?)?
                }
                Notification::Done => return Ok(Ok(())),
                Notification::Failed(reason) => return Ok(Err(reason)),
                Notification::Closed => (),
            }
        }
        if shown_at + INTERVAL <= endpoint.now() {
            shown_at = endpoint.now();
            if endpoint.ends.get(&0).is_some_and(|end| !watch(&end.transfer.view())) {
                endpoint.request(0, Request::Interrupt);
                bail!("interrupted");
            }
        }
    }
}

/// Windows reports a closed port as a reset.
fn is_closed(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset)
}

fn receive_list(welcome: &Welcome) -> anyhow::Result<(Content, u64)> {
    ensure!(welcome.size <= LIST_LIMIT, "its list has more than {LIST_LIMIT} bytes");
    let file = tempfile::tempfile().context("making a temporary file")?;
    Ok((Content::List(file, welcome.size), 0))
}

fn read_list(content: &Content) -> anyhow::Result<Vec<Entry>> {
    let Content::List(file, size) = content else { bail!("the server sent no list") };
    let mut text = vec![0; *size as usize];
    file.read_exact_at(&mut text, 0)?;
    Ok(serde_json::from_slice(&text)?)
}
