//! The console's side of the control port of `ensemble up`. Through it the page starts, stops and
//! kills processes, and learns why a process has ended.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use chassis::client::channel::connect_one;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// The setting of a console that names the file with the port and its secret.
pub const VARIABLE: &str = "CONSOLE_SUPERVISOR";
/// How long [`Verb::Up`] waits for healthy services.
pub const UP_TIMEOUT: Duration = Duration::from_secs(120);

/// A request of the console to its supervisor.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// The response is a [`Status`].
    Status {
        /// The number of the last event that the console has, or 0.
        after: u64,
    },
    /// The response is empty.
    Control(Control),
}

/// A click on the page: the body of `POST /control`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Control {
    /// What to do.
    pub verb: Verb,
    /// A service. For [`Verb::Up`] it may be a system, and for the sizes it is one.
    pub name: String,
}

/// The commands of `ensemble` that the page offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verb {
    /// Adds services, and waits until they are healthy.
    Up,
    /// Starts a service that was stopped or killed.
    Start,
    /// Stops a service gracefully, until it is started.
    Stop,
    /// Kills a service, and delays its restart so that a person can see the failure.
    Kill,
    /// Resumes a service after `ensemble fault pause`.
    Resume,
    /// Adds a node to a system, and waits until it is healthy.
    Grow,
    /// Removes the last node of a system.
    Shrink,
}

/// The services of a supervisor, and what has happened to them.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Status {
    /// All services but the console, also those that do not run now.
    pub services: Vec<Service>,
    /// From the oldest to the newest.
    pub events: Vec<Event>,
}

/// A service of a supervisor.
#[derive(Debug, Serialize, Deserialize)]
pub struct Service {
    /// Its name in compose.yaml.
    pub name: String,
    /// The address of its gRPC port.
    pub address: SocketAddr,
    /// The state of its process.
    pub process: Process,
}

/// The state of the process of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Process {
    /// It runs, whether or not it is healthy.
    Running,
    /// It is paused by SIGSTOP.
    Paused,
    /// It does not run, and will start by itself.
    Restarting,
    /// It does not run until a user starts it.
    Stopped,
    /// It has exited on purpose, for example after leaving its ring.
    Finished,
}

/// A start or an end of a process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Event {
    /// Counts from 1.
    pub number: u64,
    /// Milliseconds since 1970.
    pub at: u64,
    /// The name of the service.
    pub service: String,
    /// A sentence without its subject, such as `is stopped by a user`.
    pub text: String,
}

/// Sends one request to the control port that `file` names. Returns the response, or the reason for
/// which the supervisor has rejected the request.
///
/// # Errors
///
/// The file cannot be read, or the supervisor does not respond within `timeout`.
pub async fn exchange<T: DeserializeOwned>(
    file: &Path,
    request: &(impl Serialize + Sync),
    timeout: Duration,
) -> anyhow::Result<T> {
    let exchange = async {
        let file = fs::read_to_string(file)?;
        let (address, secret) = file.split_once(' ').context("the control file is not complete")?;
        let mut stream = connect_one(address.parse::<SocketAddr>()?).await?;
        stream.write_all(&[secret.as_bytes(), &serde_json::to_vec(request)?].concat()).await?;
        stream.shutdown().await?;
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await?;
        Ok(serde_json::from_slice::<Result<T, Rejection>>(&response)?)
    };
    let response = tokio::time::timeout(timeout, exchange).await.context("the request timed out");
    let remedy = "the supervisor does not respond; stop it with `ensemble down`";
    Ok(response.flatten().context(remedy)??)
}

/// The error in a response of the supervisor.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{0}")]
pub struct Rejection(pub String);

/// Sends a request of the console.
pub(crate) async fn send<T: DeserializeOwned>(file: &Path, request: Request) -> anyhow::Result<T> {
    let request = serde_json::json!({ "Console": request });
    exchange(file, &request, UP_TIMEOUT + Duration::from_secs(20)).await
}
