//! Starts the six processes on loopback, each on its own port. They are stopped with the test.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use chassis::Tls;
use chassis::client::channel::{Channel, Connector};
use overlay::client::{Client, Error, Operation, Response, Team};
use tokio::task::JoinHandle;

use testing::process::{Process, free_address};

/// The timeout of every wait, for a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Keeps neighbours connected when heartbeats are late, as on a busy machine.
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

/// Processes A to F.
pub(crate) struct Cluster {
    addresses: BTreeMap<char, String>,
    variables: Vec<(&'static str, String)>,
    processes: BTreeMap<char, Process>,
    tls: Option<PathBuf>,
}

impl Cluster {
    /// Starts all processes with these variables, and waits for a complete response.
    pub(crate) async fn start(variables: &[(&'static str, &str)]) -> Self {
        Self::start_secured(variables, None).await
    }

    /// Starts all processes with certificates from `directory/ID`.
    pub(crate) async fn start_secured(
        variables: &[(&'static str, &str)],
        directory: Option<&Path>,
    ) -> Self {
        let addresses: BTreeMap<_, _> = ('A'..='F').map(|id| (id, free_address())).collect();
        let address_list: String = addresses.iter().map(|(id, at)| format!("{id}={at},")).collect();
        let mut all = vec![("OVERLAY_ADDRESSES", address_list)];
        all.extend(variables.iter().map(|(name, value)| (*name, (*value).to_owned())));
        let tls = directory.map(Path::to_owned);
        let mut cluster = Self { addresses, variables: all, processes: BTreeMap::new(), tls };
        for id in 'A'..='F' {
            cluster.run(id);
        }
        cluster.wait_until_complete().await;
        cluster
    }

    /// Starts a process, and stops the old one if it is still running.
    pub(crate) fn run(&mut self, id: char) {
        self.processes.remove(&id);
        let mut variables = self.variables.clone();
        if let Some(directory) = &self.tls {
            variables
                .push(("ENSEMBLE_TLS_DIR", directory.join(id.to_string()).display().to_string()));
        }
        self.processes.insert(id, start(id, &variables));
    }

    /// Enables TLS with certificates from `directory/ID` for all processes that start from now on.
    /// With `optional` they also accept clear text.
    pub(crate) fn secure(&mut self, directory: &Path, optional: bool) {
        self.tls = Some(directory.to_owned());
        self.variables.retain(|(name, _)| *name != "ENSEMBLE_TLS_OPTIONAL");
        let switch = if optional { "on" } else { "off" };
        self.variables.push(("ENSEMBLE_TLS_OPTIONAL", switch.to_owned()));
    }

    /// Kills a process.
    pub(crate) fn kill(&mut self, id: char) {
        self.processes.remove(&id);
    }

    pub(crate) fn process(&mut self, id: char) -> &mut Process {
        self.processes.get_mut(&id).expect("it runs")
    }

    pub(crate) fn address(&self, id: char) -> &str {
        &self.addresses[&id]
    }

    pub(crate) fn connector(&self) -> Connector {
        let tls = self.tls.as_ref().map(|directory| Tls::read(&directory.join("client")).unwrap());
        Connector::new(tls)
    }

    pub(crate) async fn channel(&self, id: char) -> Channel {
        self.connector().connect(self.address(id), TIMEOUT).await.unwrap()
    }

    pub(crate) async fn client(&self, id: char) -> Client {
        Client::connect(&self.connector(), self.address(id), TIMEOUT).await.unwrap()
    }

    /// Sends requests to A until a response is complete.
    pub(crate) async fn wait_until_complete(&self) {
        self.until(|response| response.complete).await;
    }

    /// Sends requests to A until a response meets the condition.
    pub(crate) async fn until(&self, condition: impl Fn(&Response) -> bool) -> Response {
        let started = Instant::now();
        let mut last = String::from("no connection");
        while started.elapsed() < TIMEOUT {
            let connector = self.connector();
            let second = Duration::from_secs(1);
            if let Ok(client) = Client::connect(&connector, self.address('A'), second).await {
                match process(&client, b"hello", Duration::from_secs(2)).await {
                    Ok(response) if condition(&response) => return response,
                    other => last = format!("{other:?}"),
                }
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let logs: Vec<_> =
            self.processes.iter().map(|(id, process)| format!("{id}: {}", process.log())).collect();
        panic!("timeout; last response: {last}\n{}", logs.join("\n"));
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
