//! Runs a system's commands without a terminal.

use std::ffi::OsStr;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chassis::client::channel::Connector;
use command::{Cache, Commands, Execution, Failure, Frontend, Node, Output, strip};
use serde_json::Value;
use tokio_stream::StreamExt as _;

use crate::wait::DEADLINE;

/// A system's commands, and the nodes that they talk to.
#[derive(Clone)]
pub struct Shell {
    commands: &'static Commands,
    nodes: Arc<Nodes>,
}

/// The output of a command.
#[derive(Debug, Default)]
pub struct CommandOutput {
    /// The text of all responses, without colors, one after another.
    pub text: String,
    /// Each response as JSON.
    pub json: Vec<Value>,
    /// Why the command failed, if it did.
    pub failure: Option<Failure>,
}

struct Nodes {
    nodes: Vec<Node>,
    endpoints: Vec<String>,
    deadline: Duration,
    connector: Connector,
    cache: Cache,
    input: Mutex<Vec<u8>>,
}

/// Returns a frontend for the nodes at these addresses, with this deadline per request.
pub fn frontend(addresses: &[String], deadline: Duration) -> Arc<dyn Frontend> {
    Arc::new(Nodes::new(addresses, deadline))
}

impl Nodes {
    fn new(addresses: &[String], deadline: Duration) -> Self {
        let node = |(id, address): (usize, &String)| {
            let id = id.to_string();
            let address = address.clone();
            Node { service: format!("node-{id}"), id, address }
        };
        let nodes = (1..).zip(addresses).map(node).collect();
        let connector = Connector::new(None);
        let cache = Cache::default();
        Self { nodes, endpoints: Vec::new(), deadline, connector, cache, input: Mutex::default() }
    }
}

impl Frontend for Nodes {
    fn nodes(&self, _role: &str) -> Vec<Node> {
        self.nodes.clone()
    }

    fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    fn connector(&self) -> &Connector {
        &self.connector
    }

    fn deadline(&self) -> Duration {
        self.deadline
    }

    fn cache(&self) -> &Cache {
        &self.cache
    }

    fn is_shell(&self) -> bool {
        true
    }

    fn is_local(&self) -> bool {
        true
    }

    fn read(&self, name: &OsStr) -> io::Result<Vec<u8>> {
        std::fs::read(name)
    }

    fn input(&self) -> io::Result<Vec<u8>> {
        Ok(std::mem::take(&mut *self.input.lock().expect("not poisoned")))
    }
}

impl Shell {
    /// Creates a shell for the nodes at these addresses, whose ids are 1, 2 and so on.
    pub fn new(commands: &'static Commands, addresses: &[String]) -> Self {
        Self { commands, nodes: Arc::new(Nodes::new(addresses, DEADLINE)) }
    }

    /// Creates a shell that behaves as if `--endpoints ADDRESS` had been given.
    pub fn at_endpoint(commands: &'static Commands, address: &str) -> Self {
        let endpoints = vec![address.to_owned()];
        let nodes = Nodes::new(&endpoints, DEADLINE);
        Self { commands, nodes: Arc::new(Nodes { endpoints, ..nodes }) }
    }

    /// Sets the standard input of the next command that reads it.
    pub fn set_input(&self, input: impl Into<Vec<u8>>) {
        *self.nodes.input.lock().expect("not poisoned") = input.into();
    }

    /// Runs a command line such as `get greeting` to completion.
    pub async fn run(&self, line: &str) -> CommandOutput {
        self.run_until(line, usize::MAX).await
    }

    /// Runs a command until it has printed this many responses.
    pub async fn run_until(&self, line: &str, count: usize) -> CommandOutput {
        self.run_words(&line.split_whitespace().collect::<Vec<_>>(), count).await
    }

    fn start(&self, words: &[&str]) -> Execution {
        let definition = self.commands.definition().no_binary_name(true);
        let arguments = definition.try_get_matches_from(words);
        let arguments = arguments.unwrap_or_else(|error| panic!("{words:?}: {error}"));
        self.commands.start(&arguments, self.nodes.clone()).expect("arguments")
    }

    /// Presses Ctrl-C as soon as a command shows a status, and returns its next remark.
    pub async fn interrupt(&self, line: &str) -> String {
        let mut running = self.start(&line.split_whitespace().collect::<Vec<_>>());
        while !matches!(running.next().await.expect("it shows a status"), Output::Status(_)) {}
        assert!(running.interrupt(), "{line} doesn't handle Ctrl-C");
        loop {
            if let Output::Progress(text) = running.next().await.expect("it makes a remark") {
                return text;
            }
        }
    }

    /// Like [`Self::run_until`], for words that contain spaces.
    pub async fn run_words(&self, words: &[&str], count: usize) -> CommandOutput {
        let mut running = self.start(words);
        let mut printed = CommandOutput::default();
        while printed.json.len() < count
            && let Some(output) = running.next().await
        {
            match output {
                Output::Response(response) => {
                    printed.text += &strip(&response.text);
                    if response.stream.is_none() {
                        printed.text.push('\n');
                    }
                    printed.json.push(serde_json::from_str(response.json.get()).expect("JSON"));
                }
                Output::Progress(_) | Output::Status(_) => (),
                Output::Failure(failure) => printed.failure = Some(failure),
            }
        }
        printed
    }

    /// Runs a command that must succeed.
    pub async fn succeed(&self, line: &str) -> CommandOutput {
        let printed = self.run(line).await;
        assert!(printed.failure.is_none(), "{line}: {printed:?}");
        printed
    }

    /// Runs a command that must fail with this exit code. Returns the reason and the remedy.
    pub async fn fail(&self, line: &str, code: u8) -> String {
        let printed = self.run(line).await;
        let failure = printed.failure.unwrap_or_else(|| panic!("{line}: {}", printed.text));
        assert_eq!(failure.code, code, "{line}: {failure}");
        failure.to_string()
    }
}
