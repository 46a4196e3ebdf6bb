//! Starts the six processes on loopback, each on its own port, and stops them when the test ends.

use std::path::{Path, PathBuf};
use std::time::Duration;

use chassis::Tls;
use chassis::client::channel::{Channel, Connector};
use overlay::client::{
    Client, Content, Error, Operation, Outcome, QueryRequest, QueryResponse, Response, Team,
};
use proto::ensemble::overlay::v1::QuerySummary;
use testing::cluster::Cluster;
use testing::process::{Process, command};
use tokio::task::JoinHandle;
use tonic::Streaming;

/// The timeout of every wait, for a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Keeps neighbors connected when heartbeats are late, as on a busy machine.
pub(crate) const LONG_FAILURE_TIMEOUT: (&str, &str) = ("OVERLAY_FAILURE_TIMEOUT_MS", "60000");

fn binary(id: char) -> &'static str {
    match id {
        'A' => env!("CARGO_BIN_EXE_overlay-leader"),
        'B' | 'E' => env!("CARGO_BIN_EXE_overlay-team-leader"),
        _ => env!("CARGO_BIN_EXE_overlay-worker"),
    }
}

/// Starts one process.
pub(crate) fn start(id: char, variables: &[(&str, impl AsRef<str>)]) -> Process {
    let variables = variables.iter().map(|(name, value)| (*name, value.as_ref().to_owned()));
    let id_unless_set = std::iter::once(("OVERLAY_ID", id.to_string()));
    Process::start(binary(id), id_unless_set.chain(variables))
}

/// Processes A to F, and their clients.
pub(crate) struct Overlay {
    pub(crate) nodes: Cluster<char>,
    /// The directory with the certificates, and the value of `ENSEMBLE_TLS_OPTIONAL`.
    tls: Option<(PathBuf, &'static str)>,
}

impl Overlay {
    /// Starts all processes with these variables, and waits for a complete response.
    pub(crate) async fn start(variables: &[(&'static str, &str)]) -> Self {
        Self::start_secured(variables, None).await
    }

    /// Starts all processes with certificates from `directory/ID`.
    pub(crate) async fn start_secured(
        variables: &[(&'static str, &str)],
        directory: Option<&Path>,
    ) -> Self {
        let mut nodes = Cluster::new(|nodes, id: char| {
            let mut node = command(binary(id));
            node.env("OVERLAY_ID", id.to_string());
            node.env("OVERLAY_ADDRESSES", nodes.member_list("", 'A'..='F'));
            node
        });
        nodes.configure(variables);
        let mut cluster = Self { nodes, tls: directory.map(|path| (path.to_owned(), "off")) };
        ('A'..='F').for_each(|id| cluster.run(id));
        cluster.wait_until_complete().await;
        cluster
    }

    /// Starts a process with its certificate, and stops the old one if it is still running.
    pub(crate) fn run(&mut self, id: char) {
        let Some((directory, optional)) = &self.tls else { return self.nodes.run(id) };
        let directory = directory.join(id.to_string()).display().to_string();
        let variables = [("ENSEMBLE_TLS_DIR", &*directory), ("ENSEMBLE_TLS_OPTIONAL", optional)];
        self.nodes.run_with(id, &variables);
    }

    /// Enables TLS with certificates from `directory/ID` for all processes that start from now on.
    /// With `optional` they also accept clear text.
    pub(crate) fn secure(&mut self, directory: &Path, optional: bool) {
        self.tls = Some((directory.to_owned(), if optional { "on" } else { "off" }));
    }

    pub(crate) fn connector(&self) -> Connector {
        let tls =
            self.tls.as_ref().map(|(directory, _)| Tls::read(&directory.join("client")).unwrap());
        Connector::new(tls)
    }

    pub(crate) async fn channel(&self, id: char) -> Channel {
        self.connector().connect(self.nodes.address(id), TIMEOUT).await.unwrap()
    }

    pub(crate) async fn client(&self, id: char) -> Client {
        Client::connect(&self.connector(), self.nodes.address(id), TIMEOUT).await.unwrap()
    }

    /// Sends a query to A.
    pub(crate) async fn start_query(&self, words: &[&str]) -> Streaming<QueryResponse> {
        self.client('A').await.query(query_request(words), Some(TIMEOUT)).await.unwrap()
    }

    pub(crate) async fn query(&self, words: &[&str]) -> Found {
        Found::read(self.start_query(words).await).await
    }

    /// Sends requests to A until a response is complete.
    pub(crate) async fn wait_until_complete(&self) {
        self.until(|response| response.complete).await;
    }

    /// Sends requests to A until a response meets the condition.
    pub(crate) async fn until(&self, condition: impl Fn(&Response) -> bool) -> Response {
        let attempt = async || {
            let second = Duration::from_secs(1);
            let client =
                Client::connect(&self.connector(), self.nodes.address('A'), second).await?;
            let response = process(&client, b"hello", 2 * second).await?;
            anyhow::ensure!(condition(&response), "the last response: {response:?}");
            Ok(response)
        };
        self.nodes.until(attempt).await
    }
}

pub(crate) fn query_request(words: &[&str]) -> QueryRequest {
    let arguments = words[1..].iter().map(|word| (*word).to_owned()).collect();
    QueryRequest { operation: words[0].into(), arguments, ..<_>::default() }
}

/// The result of a query.
#[derive(Debug)]
pub(crate) struct Found {
    /// Sorted, without their newlines, and with escapes.
    pub(crate) lines: Vec<String>,
    pub(crate) summary: QuerySummary,
}

impl Found {
    pub(crate) async fn read(mut responses: Streaming<QueryResponse>) -> Self {
        let mut lines = Vec::new();
        loop {
            let bytes = match responses.message().await.unwrap().unwrap().content.unwrap() {
                Content::Text(text) => text.into_bytes(),
                Content::Binary(bytes) => bytes.to_vec(),
                Content::Summary(summary) => {
                    assert_eq!(responses.message().await.unwrap(), None);
                    lines.sort();
                    return Self { lines, summary };
                }
            };
            let whole = bytes.strip_suffix(b"\n").unwrap().split(|byte| *byte == b'\n');
            lines.extend(whole.map(|line| line.escape_ascii().to_string()));
        }
    }

    /// The workers that did not succeed, each as `D Failed: REASON`.
    pub(crate) fn problems(&self) -> Vec<String> {
        let lacking = self.summary.workers.iter().filter(|it| it.outcome() != Outcome::Succeeded);
        let problems: Vec<_> =
            lacking.map(|it| format!("{} {:?}: {}", it.worker, it.outcome(), it.reason)).collect();
        assert_eq!(problems.is_empty(), self.summary.complete);
        problems
    }
}

/// Sends several concurrent requests.
pub(crate) fn process_many(
    client: &Client,
    count: usize,
) -> Vec<JoinHandle<Result<Response, Error>>> {
    let send = |client: Client| async move { process(&client, b"hello", TIMEOUT).await };
    (0..count).map(|_| tokio::spawn(send(client.clone()))).collect()
}

/// Sends a request.
pub(crate) async fn process(
    client: &Client,
    payload: &[u8],
    deadline: Duration,
) -> Result<Response, Error> {
    client.forward(payload.to_vec(), Operation::Process, Team::Unspecified, deadline).await
}
