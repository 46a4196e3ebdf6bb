//! A running command's access to nodes, files and output, independent of the frontend.

use std::any::{Any, TypeId};
use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::fmt::{self, Display};
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use chassis::client::CallError;
use chassis::client::channel::{Connector, describe, is_address};
use chassis::platform::{StopSignal, StopSignals};
use chassis::terminal::decode;
use serde::de::DeserializeOwned;
use serde::{Serialize, Serializer};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::output::{Failure, Interrupt, Output, OutputStream, Response};
use crate::program::Program;
use crate::table::Table;
use crate::watch::{parse, view};

/// The exit code that shells use for a program that cannot be started.
const NOT_STARTED: u8 = 127;
/// How long later commands reuse a reported address. It is short, because a port can move.
const ADDRESS_LIFETIME: Duration = Duration::from_millis(100);

/// The highest limit that a command may set for a file argument, in bytes.
pub const FILE_LIMIT: usize = 64 << 20;

/// A process of a system.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Node {
    /// Its name within its system, such as `1` or `A`.
    pub id: String,
    /// The service that runs it, such as `raft-1`.
    pub service: String,
    /// `host:port`.
    pub address: String,
}

impl Node {
    /// Returns a node that is known only by its address, which also serves as its name.
    pub fn at(address: &str) -> Self {
        Self { id: address.to_owned(), service: address.to_owned(), address: address.to_owned() }
    }
}

/// Whether a process with the role `name`, such as `raft-node`, matches `role`, which names a role
/// or a whole system. Roles are named by text, because a reference to a `Role` would link its whole
/// service into every program with its commands.
pub fn has_role(name: &str, role: &str) -> bool {
    let rest = name.strip_prefix(role);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('-')) || is_of_system(name, role)
}

/// Whether a process with the role `name` belongs to a system: `raft-node` to `raft`, and
/// `task-worker` to `tasks`.
pub fn is_of_system(name: &str, system: &str) -> bool {
    let first = name.split('-').next().unwrap_or_default();
    first == system || system.strip_suffix('s') == Some(first)
}

/// The command line, the shell or the web console.
pub trait Frontend: Send + Sync + 'static {
    /// The processes of a role: those that the user named, or those of the user's cluster. Empty if
    /// their system is not running. See [`has_role`].
    fn nodes(&self, role: &str) -> Vec<Node>;

    /// The addresses that the user named with `--endpoints` or `connect`. Clients use them as they
    /// are, so they may belong to legacy servers.
    fn endpoints(&self) -> &[String] {
        &[]
    }

    /// Makes connections, with the certificates that the nodes expect.
    fn connector(&self) -> &Connector;

    /// Whether the nodes are processes that this user has started outside containers.
    fn has_own_processes(&self) -> bool {
        false
    }

    /// How long one request may take, retries included.
    fn deadline(&self) -> Duration;

    /// The user's `--timeout`, if any.
    fn timeout(&self) -> Option<Duration> {
        None
    }

    /// The form in which responses are printed. Without one, all forms are rendered.
    fn form(&self) -> Option<Form> {
        None
    }

    /// Whether more commands follow that use the same clients.
    fn is_shell(&self) -> bool {
        false
    }

    /// Listens for signals, if this process runs only one command.
    fn stop_signals(&self) -> Option<StopSignals> {
        None
    }

    /// Starts a program on the user's machine, in the user's terminal.
    ///
    /// # Errors
    ///
    /// There is no terminal, or the program cannot be started.
    fn start_program(
        &self,
        _words: &[OsString],
        _variables: &[(&str, String)],
        _lease_end: Instant,
    ) -> io::Result<Program> {
        Err(io::Error::other("programs can only be started from a terminal"))
    }

    /// Prepares another `ensemble` process that uses the same topology.
    ///
    /// # Errors
    ///
    /// This is not the command line, or its binary cannot be found.
    fn ensemble(&self) -> io::Result<std::process::Command> {
        Err(io::Error::other("only the command line can start `ensemble`"))
    }

    /// Whether keys and values are typed with escapes such as `\x00`, as they are printed.
    fn escaped(&self) -> bool {
        false
    }

    /// The clients that earlier commands have made.
    fn cache(&self) -> &Cache;

    /// A setting of the nodes, such as a token that they require, from the user's environment.
    fn setting(&self, _name: &str) -> Option<String> {
        None
    }

    /// The content of a file that the user named, which may be cut off beyond [`FILE_LIMIT`] bytes.
    /// May block.
    fn read(&self, name: &OsStr) -> io::Result<Vec<u8>>;

    /// Whether the command runs on the user's machine, so that it may use any path.
    fn is_local(&self) -> bool {
        false
    }

    /// The next part of what the user types. Empty at the end. May block.
    fn input(&self) -> io::Result<Vec<u8>> {
        Err(io::Error::other("this command reads keyboard input; run it in a terminal"))
    }
}

/// A form of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// Text or a bare value. The output of a process is printed as the bytes that it wrote.
    Text,
    /// JSON.
    Json,
}

/// What outlives a command, so that the next one finds an open connection.
#[derive(Debug, Default)]
pub struct Cache {
    clients: Mutex<HashMap<TypeId, CachedClient>>,
    /// The last result of [`Session::other_address`].
    address: Mutex<Option<CachedAddress>>,
}

/// The nodes and the field that were asked, when that was, and the address.
type CachedAddress = ((Vec<Node>, String), Instant, String);

/// The addresses for which a client was made, and the client.
type CachedClient = (Vec<String>, Box<dyn Any + Send>);

/// An argument that names a file. The web console shows an upload field for it.
#[derive(Clone, Debug)]
pub struct File<const SECRET: bool = false>(OsString);

/// An argument that names a file with a secret, so that the secret itself appears in no shell
/// history and no process list. The web console shows a password field for it.
pub type Secret = File<true>;

impl<const SECRET: bool> From<OsString> for File<SECRET> {
    fn from(name: OsString) -> Self {
        Self(name)
    }
}

impl File {
    /// Whether it stands for standard input.
    pub fn is_stdin(&self) -> bool {
        self.0 == "-"
    }
}

/// Items that are converted one by one while they are serialized.
struct Mapped<'a, T, F>(&'a [T], F);

impl<T, J: Serialize, F: Fn(&T) -> J> Serialize for Mapped<'_, T, F> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(&self.1))
    }
}

/// The context of a command: access to nodes and files, and the channel for its output.
pub struct Session {
    frontend: Arc<dyn Frontend>,
    output: mpsc::Sender<Output>,
    interrupt: Arc<Interrupt>,
    /// For each [`OutputStream`], the beginning of a character that its last chunk has cut off.
    tails: Mutex<[Vec<u8>; 2]>,
}

impl Session {
    pub(crate) fn new(
        frontend: Arc<dyn Frontend>,
        output: mpsc::Sender<Output>,
        interrupt: Arc<Interrupt>,
    ) -> Self {
        Self { frontend, output, interrupt, tails: Mutex::default() }
    }

    /// Waits for the first Ctrl-C, or for SIGTERM or SIGHUP. Unless this is awaited, each of them
    /// aborts the command at once.
    pub async fn interrupted(&self) {
        let terminated = async {
            let mut signals = self.frontend.stop_signals()?;
            while signals.next().await != StopSignal::Terminate {}
            Some(())
        };
        tokio::select! {
            () = self.interrupt.requested() => (),
            Some(()) = terminated => (),
        }
    }

    /// Sends a response, as text for people and as JSON for programs. Call it repeatedly to stream.
    pub async fn respond(&self, text: impl Display + Send, json: impl Serialize + Send) {
        self.send(self.render(text, None, json)).await;
    }

    /// Sends a list, and converts its items only to the form that is printed.
    pub async fn list<T: Sync, J: Serialize>(
        &self,
        items: &[T],
        table: impl Fn(&[T]) -> Table + Send,
        json: impl Fn(&T) -> J + Send,
    ) {
        let text = fmt::from_fn(move |f| table(items).fmt(f));
        let response = self.render(text, None, Mapped(items, json));
        self.send(response).await;
    }

    /// Sends a response that is a value, such as that of a key. A script receives the bare value.
    pub async fn value(
        &self,
        value: impl Into<Vec<u8>> + Send,
        text: impl Display + Send,
        json: impl Serialize + Send,
    ) {
        self.send(self.render(text, Some(value.into()), json)).await;
    }

    /// Sends a response for programs only, before a [`Failure`] that reports the same to people.
    pub async fn data(&self, json: impl Serialize + Send) {
        self.send(self.render("", Some(Vec::new()), json)).await;
    }

    fn render(&self, text: impl Display, value: Option<Vec<u8>>, json: impl Serialize) -> Output {
        let form = self.frontend.form();
        let text = if form == Some(Form::Json) { String::new() } else { text.to_string() };
        let json = serde_json::value::to_raw_value(&(form != Some(Form::Text)).then_some(json));
        let json = json.expect("responses serialize to JSON");
        Output::Response(Response { text, value, json, stream: None })
    }

    /// Sends the output of a process. In JSON, a chunk whose text differs from its bytes also has
    /// these in `NAME_hex`.
    pub async fn write(&self, bytes: Vec<u8>, stream: OutputStream) {
        let shown = if self.frontend.form() == Some(Form::Text) { &[][..] } else { &bytes };
        let text = decode(&mut self.tails.lock().expect("not poisoned")[stream as usize], shown);
        let name = if stream == OutputStream::Stderr { "error" } else { "output" };
        let mut json = json!({ name: text });
        if text.as_bytes() != shown {
            json[format!("{name}_hex")] = hex::encode(shown).into();
        }
        let json = serde_json::value::to_raw_value(&json).expect("texts serialize to JSON");
        let response = Response { text, value: Some(bytes), json, stream: Some(stream) };
        self.send(Output::Response(response)).await;
    }

    /// Reports progress, or a warning, while the user waits. It is not part of the response.
    pub async fn progress(&self, text: impl Into<String> + Send) {
        self.send(Output::Progress(text.into())).await;
    }

    /// Shows progress in place of the last status, if there is a terminal.
    pub async fn status(&self, text: impl Into<String> + Send) {
        self.send(Output::Status(text.into())).await;
    }

    async fn send(&self, output: Output) {
        // Cannot fail: the execution that polls this command holds the receiver.
        let _ = self.output.send(output).await;
    }

    /// The processes of a role such as `chord-node`, or of all roles of a system such as `raft`.
    pub fn nodes(&self, role: &str) -> Vec<Node> {
        self.frontend.nodes(role)
    }

    /// Like [`Self::nodes`], but there is at least one.
    ///
    /// # Errors
    ///
    /// The system is not running.
    pub fn required_nodes(&self, role: &str) -> Result<Vec<Node>, Failure> {
        let nodes = self.nodes(role);
        if nodes.is_empty() { Err(Failure::not_running(role)) } else { Ok(nodes) }
    }

    /// The process that has this id, runs as this service or listens at this `HOST:PORT`.
    ///
    /// # Errors
    ///
    /// No process of the role has that name. The error lists the valid names.
    pub fn node(&self, role: &str, name: &str) -> Result<Node, Failure> {
        let nodes = self.nodes(role);
        if let Some(node) = nodes.iter().find(|node| node.id == name || node.service == name) {
            return Ok(node.clone());
        }
        if is_address(name) {
            return Ok(Node::at(name));
        }
        if nodes.is_empty() {
            return Err(Failure::not_running(role));
        }
        let ids = nodes.into_iter().map(|node| node.id).collect::<Vec<_>>().join(", ");
        Err(Failure::new(format!("there is no node {name}"))
            .remedy(format!("use HOST:PORT or one of {ids}")))
    }

    /// The address that the user named, if any, for a command that uses one server.
    ///
    /// # Errors
    ///
    /// The user named several.
    pub fn endpoint(&self) -> Result<Option<String>, Failure> {
        match self.frontend.endpoints() {
            [] => Ok(None),
            [address] => Ok(Some(address.clone())),
            several => Err(Failure::new(format!("--endpoints lists {} addresses", several.len()))
                .remedy("this command uses a single server, so pass only one")
                .code(2)),
        }
    }

    /// The address of a port that does not speak gRPC: the one that the user named, or else that of
    /// the first process of a role that responds. The process reports the port in this field of its
    /// view.
    pub async fn other_address(&self, role: &str, field: &str) -> Result<String, Failure> {
        if let Some(address) = self.endpoint()? {
            return Ok(address);
        }
        let cache = || self.frontend.cache().address.lock().expect("the lock is not poisoned");
        let question = (self.nodes(role), field.to_owned());
        if let Some((asked, at, address)) = &*cache()
            && *asked == question
            && at.elapsed() < ADDRESS_LIFETIME
        {
            return Ok(address.clone());
        }
        let address = self.reported_address(role, field).await?;
        *cache() = Some((question, Instant::now(), address.clone()));
        Ok(address)
    }

    /// Like [`Self::other_address`], for a command whose `--endpoints` are side ports.
    pub async fn reported_address(&self, role: &str, field: &str) -> Result<String, Failure> {
        let mut problem = String::new();
        for node in self.required_nodes(role)? {
            let host = node.address.rsplit_once(':').map_or("", |(host, _)| host);
            match view(self.connector().clone(), node.address.clone(), self.deadline()).await {
                Ok(view) if view[field].is_u64() => return Ok(format!("{host}:{}", view[field])),
                // The process that has the port is probably the one that didn't respond.
                Ok(_) if !problem.is_empty() => (),
                Ok(_) => problem = format!("{} does not report its {field}", node.address),
                Err(error) => problem = describe(&error),
            }
        }
        Err(CallError::Unreachable(problem).into())
    }

    /// The state of each process of a role, or of all roles of a system. `None` for processes that
    /// do not respond.
    ///
    /// # Errors
    ///
    /// The system is not running, or a view can't be parsed.
    pub async fn views<V: DeserializeOwned>(
        &self,
        role: &str,
    ) -> Result<Vec<(Node, Option<V>)>, Failure> {
        // All at once, so that a paused process does not delay the others.
        let mut requests = JoinSet::new();
        for (position, node) in self.required_nodes(role)?.into_iter().enumerate() {
            let view = view(self.connector().clone(), node.address.clone(), self.deadline());
            requests.spawn(async move { (position, node, view.await.ok()) });
        }
        let mut views = requests.join_all().await;
        views.sort_by_key(|(position, ..)| *position);
        let parsed = views.into_iter().map(|(_, node, view)| {
            let view = view.map(|view| parse(&node, view)).transpose()?;
            Ok((node, view))
        });
        parsed.collect()
    }

    /// The terminal or console in which the command runs.
    pub fn frontend(&self) -> &dyn Frontend {
        &*self.frontend
    }

    /// Makes connections, with the certificates that the nodes expect.
    pub fn connector(&self) -> &Connector {
        self.frontend.connector()
    }

    /// Whether the nodes are processes that this user has started outside containers.
    pub fn has_own_processes(&self) -> bool {
        self.frontend.has_own_processes()
    }

    /// How long one request may take, retries included.
    pub fn deadline(&self) -> Duration {
        self.frontend.deadline()
    }

    /// The user's `--timeout`, if any, for a command that otherwise waits without a limit.
    pub fn timeout(&self) -> Option<Duration> {
        self.frontend.timeout()
    }

    /// Whether more commands follow that use the same [clients](Self::client).
    pub fn is_shell(&self) -> bool {
        self.frontend.is_shell()
    }

    /// Starts a program on the user's machine, in the user's terminal. The first word is its name.
    /// It is killed at `lease_end`, unless the lease is renewed.
    pub fn start_program(
        &self,
        words: &[OsString],
        variables: &[(&str, String)],
        lease_end: Instant,
    ) -> Result<Program, Failure> {
        let name = words.first().map(|name| name.display().to_string()).unwrap_or_default();
        let failure = |error| Failure::new(format!("cannot run {name}: {error}")).code(NOT_STARTED);
        self.frontend.start_program(words, variables, lease_end).map_err(failure)
    }

    /// The bytes of a key, a prefix or a value that was given as an argument.
    ///
    /// # Errors
    ///
    /// The user types escapes, and one is malformed.
    pub fn bytes(&self, argument: &str) -> Result<Vec<u8>, Failure> {
        if self.frontend.escaped() {
            Ok(crate::bytes::unescape(argument)?)
        } else {
            Ok(argument.as_bytes().to_vec())
        }
    }

    /// A client of the processes of a role. It is cached for later commands while the addresses
    /// stay the same.
    pub fn client<C: Clone + Send + 'static, E: Into<Failure>>(
        &self,
        role: &str,
        make: impl FnOnce(&[String]) -> Result<C, E>,
    ) -> Result<C, Failure> {
        let nodes = self.required_nodes(role)?;
        let addresses = nodes.into_iter().map(|node| node.address).collect::<Vec<_>>();
        let mut clients = self.frontend.cache().clients.lock().expect("the lock is not poisoned");
        if let Some((cached_addresses, client)) = clients.get(&TypeId::of::<C>())
            && *cached_addresses == addresses
            && let Some(client) = client.downcast_ref::<C>()
        {
            return Ok(client.clone());
        }
        let client = make(&addresses).map_err(Into::into)?;
        clients.insert(TypeId::of::<C>(), (addresses, Box::new(client.clone())));
        Ok(client)
    }

    /// A setting of the nodes, such as a token that they require.
    pub fn setting(&self, name: &str) -> Option<String> {
        self.frontend.setting(name)
    }

    /// Returns the path of a file or directory that is too large to be read at once, or that the
    /// command writes.
    ///
    /// # Errors
    ///
    /// The command runs in the console, whose users must not reach its files.
    pub fn local_path<'a>(&self, path: &'a Path) -> Result<&'a Path, Failure> {
        if path == Path::new("-") {
            return Err(Failure::new("this command cannot use a stream").remedy("name a file"));
        }
        let failure =
            || Failure::new("this command uses local files").remedy("run it in a terminal");
        self.frontend.is_local().then_some(path).ok_or_else(failure)
    }

    /// The content of a file argument, which may have `limit` bytes.
    pub async fn read<const S: bool>(
        &self,
        file: &File<S>,
        limit: usize,
    ) -> Result<Vec<u8>, Failure> {
        let frontend = self.frontend.clone();
        let name = file.0.clone();
        let label = name.display().to_string();
        // On a blocking thread, so that Ctrl-C still works.
        let read = tokio::task::spawn_blocking(move || frontend.read(&name)).await?;
        let content =
            read.map_err(|error| Failure::new(format!("cannot read {label}: {error}")))?;
        let limit = limit.min(FILE_LIMIT);
        if limit < content.len() {
            let size = input::size(limit as u64);
            let name = if label == "-" { "the input" } else { &label };
            return Err(Failure::new(format!("{name} is larger than the limit of {size}")));
        }
        Ok(content)
    }

    /// The content of a file argument that is text.
    pub async fn read_text<const S: bool>(&self, file: &File<S>) -> Result<String, Failure> {
        let text = input::read(self.read(file, FILE_LIMIT).await?.as_slice(), u64::MAX);
        text.map_err(|error| Failure::new(format!("cannot read {}: {error}", file.0.display())))
    }

    /// The next part of what the user types. Empty at the end. Part of the input is lost if the
    /// future is dropped.
    pub async fn input(&self) -> Result<Vec<u8>, Failure> {
        let frontend = self.frontend.clone();
        Ok(tokio::task::spawn_blocking(move || frontend.input()).await??)
    }
}
