//! The console's side of the `ensemble up` control socket. The page uses this socket to start, stop
//! and kill processes, and to learn why a process exited.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use chassis::clock::timeout;
use chassis::platform::local_socket;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};

/// The console setting that names the control socket's directory.
pub const VARIABLE: &str = "CONSOLE_SUPERVISOR";
/// How long [`Request::Run`] waits for healthy services.
pub const UP_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the supervisor may take to accept a request, and to respond to most of them.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A request from the console to its supervisor.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// The response is a [`Status`].
    Status {
        /// The number of the last event that the console has, or 0.
        after: u64,
    },
    /// The response is empty.
    Control(Control),
    /// Runs `ensemble`. The response is what it printed.
    Run {
        /// Its subcommand, such as `scale`.
        command: String,
        /// The arguments, which the console has checked.
        arguments: Vec<String>,
    },
}

/// A click on the page: the body of `POST /control`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Control {
    /// What to do.
    pub verb: Verb,
    /// A service name.
    pub name: String,
}

/// What the page's buttons do to a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verb {
    /// Starts a service that was stopped or killed.
    Start,
    /// Stops a service gracefully, until it is started.
    Stop,
    /// Kills a service, and delays its restart so that a person can see the failure.
    Kill,
    /// Resumes a service after `ensemble fault pause`.
    Resume,
}

/// The services of a supervisor, and what has happened to them.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Status {
    /// All services except the console, including those that aren't running.
    pub services: Vec<Service>,
    /// From the oldest to the newest.
    pub events: Vec<Event>,
}

/// A service of a supervisor.
#[derive(Debug, Serialize, Deserialize)]
pub struct Service {
    /// Its name in its Compose file.
    pub name: String,
    /// The address of its gRPC port.
    pub address: SocketAddr,
    /// The state of its process.
    pub process: Process,
    /// Whether a user has asked for it to stop. It may still be running.
    pub must_stop: bool,
}

/// The state of a service's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Process {
    /// It is running, though not necessarily healthy.
    Running,
    /// It is paused by SIGSTOP.
    Paused,
    /// It is down, and will restart automatically.
    Restarting,
    /// It is down until a user starts it.
    Stopped,
    /// It has exited on purpose, for example after leaving its ring.
    Finished,
}

/// A process starting or exiting.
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

/// Sends one request to the control socket and returns the response. Dropping the future cancels
/// the request, unless the supervisor has already accepted it.
///
/// # Errors
///
/// The supervisor does not accept the request, rejects it, or does not respond within `limit`.
pub async fn exchange<T: DeserializeOwned>(
    socket: &Path,
    request: &(impl Serialize + Sync),
    limit: Duration,
) -> anyhow::Result<T> {
    let line = serde_json::to_string(request)? + "\n";
    let submit = async {
        let mut stream = BufReader::new(local_socket::connect(socket).await?);
        stream.write_all(line.as_bytes()).await?;
        // The supervisor accepts a request by sending one byte.
        stream.read_u8().await?;
        Ok(stream)
    };
    let accepted = timeout(REQUEST_TIMEOUT, submit).await.context("timed out").flatten();
    // Only the cause's text is kept, or a broken pipe would pass for a closed standard output.
    let mut stream = accepted.map_err(|cause| {
        anyhow!(
            "the supervisor is not responding ({cause}), so the request was canceled; resume the \
             supervisor if it is suspended, or stop it with `ensemble down`"
        )
    })?;
    let receive = async {
        let mut response = String::new();
        stream.read_line(&mut response).await?;
        Ok(serde_json::from_str::<Result<T, Rejection>>(&response)?)
    };
    let response = timeout(limit, receive).await.context("timed out").flatten();
    let unknown = "the supervisor accepted the request but reported no result; see `ensemble ps`";
    Ok(response.context(unknown)??)
}

/// The error in the supervisor's response.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{0}")]
pub struct Rejection(pub String);

/// Sends one of the console's requests.
pub(crate) async fn send<T: DeserializeOwned>(
    socket: &Path,
    request: Request,
) -> anyhow::Result<T> {
    let request = serde_json::json!({ "Console": request });
    exchange(socket, &request, UP_TIMEOUT + Duration::from_secs(20)).await
}
