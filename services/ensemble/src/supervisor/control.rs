//! The control socket, through which other commands and the console add, start and stop services.
//!
//! Only the user who started the supervisor can use the socket. A connection carries one request
//! and one response, each a line of JSON.
//!
//! A request can wait in the socket for a long time, for example while the supervisor is suspended.
//! By then, the client may have timed out or been interrupted. So right before the supervisor
//! carries out a request, it *accepts* the request by writing one byte. On a local socket, that
//! write fails at once if the client is gone, and the supervisor then drops the request.

use std::time::Duration;

use anyhow::{Context as _, Result};
use chassis::clock::timeout;
use chassis::platform::local_socket::{self, Accept as _, Stream};
use console::supervisor::{REQUEST_TIMEOUT, Rejection, exchange};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::compose::plan::{Ports, Unit};
use crate::supervisor::directory::StateDirectory;
use crate::supervisor::state::{State, SystemConfig};

/// In bytes. Enough for hundreds of services, each with a `--config` file that lists them all.
const REQUEST_LIMIT: u64 = 32 << 20;
const QUEUE_LIMIT: usize = 16;
/// How long [`state`] waits for the supervisor before it settles for the state file.
const STATE_TIMEOUT: Duration = Duration::from_secs(2);
const OTHER_VERSION: &str = "a different version started this cluster; run `ensemble down` first";
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// Chooses and claims the ports of services that will be added. The response is an
    /// [`Assignment`](super::ports::Assignment).
    AssignPorts(Ports),
    /// Adds services, with the profiles they belong to and the `--config` file in use.
    Add { profiles: Vec<String>, units: Vec<Unit>, config: Option<SystemConfig> },
    /// Fails unless services run with these settings. The state file does not list them, because
    /// some are secrets.
    CheckSettings(Vec<Setting>),
    /// Starts stopped services.
    Start(Vec<String>),
    /// Stops services and does not restart them.
    Stop(Vec<String>),
    /// Forgets stopped services, and releases their ports.
    Remove(Vec<String>),
    /// Kills services with SIGKILL. Their restart policies apply, but not before `downtime`.
    Kill { names: Vec<String>, downtime: Duration },
    /// Pauses a service with SIGSTOP.
    Pause(String),
    /// Resumes a service with SIGCONT.
    Resume(String),
    /// Returns the [`State`] if the state file is out of date, and `None` otherwise.
    UnsavedState,
    /// A request from the console.
    Console(console::supervisor::Request),
    /// Stops all services and the supervisor.
    Down,
}

/// The value of one variable of a service.
#[derive(Serialize, Deserialize)]
pub(crate) struct Setting {
    pub(crate) service: String,
    pub(crate) name: String,
    pub(crate) value: String,
}

/// A request whose client may have stopped waiting.
pub(crate) struct PendingRequest {
    line: String,
    stream: Stream,
}

impl PendingRequest {
    /// Returns the request if it is valid and its client is still waiting. This does not wait for
    /// the client, because a new connection always has room for one byte.
    pub(crate) async fn accept(mut self) -> Option<(Request, Responder)> {
        let request = serde_json::from_str(&self.line);
        self.stream.write_all(b"\n").await.ok()?;
        let responder = Responder(self.stream);
        match request {
            Ok(request) => Some((request, responder)),
            // The binary may have been rebuilt while the cluster was running.
            Err(error) => {
                respond(responder, Err::<(), _>(error).context(OTHER_VERSION));
                None
            }
        }
    }
}

/// The connection of an accepted request.
pub(crate) struct Responder(Stream);

pub(crate) fn respond(Responder(mut stream): Responder, result: Result<impl Serialize>) {
    let response = result.map_err(|error| Rejection(format!("{error:#}")));
    let line = format!("{}\n", json!(response));
    tokio::spawn(async move { timeout(REQUEST_TIMEOUT, stream.write_all(line.as_bytes())).await });
}

/// Opens the socket and returns the incoming requests. The caller must hold the directory's lock.
pub(crate) fn listen(directory: &StateDirectory) -> Result<mpsc::Receiver<PendingRequest>> {
    let socket = directory.control_socket();
    let listener = local_socket::listen(&socket)
        .with_context(|| format!("cannot create the control socket in {}", socket.display()))?;
    let (requests, receiver) = mpsc::channel(QUEUE_LIMIT);
    tokio::spawn(async move {
        loop {
            match listener.accept().await {
                Ok(stream) => drop(tokio::spawn(receive(stream, requests.clone()))),
                Err(_) => sleep(ACCEPT_RETRY_INTERVAL).await,
            }
        }
    });
    Ok(receiver)
}

async fn receive(mut stream: Stream, requests: mpsc::Sender<PendingRequest>) -> Result<()> {
    let mut line = String::new();
    let mut reader = BufReader::new(&mut stream).take(REQUEST_LIMIT);
    timeout(REQUEST_TIMEOUT, reader.read_line(&mut line)).await??;
    Ok(requests.send(PendingRequest { line, stream }).await?)
}

/// Returns the running supervisor's current state, even if a full or read-only disk keeps it from
/// updating the state file.
pub(crate) async fn state(directory: &StateDirectory) -> Result<Option<State>> {
    if directory.holder()?.is_none() {
        return Ok(None);
    }
    match timeout(STATE_TIMEOUT, call(directory, &Request::UnsavedState)).await {
        Ok(Ok(Some(state))) => Ok(Some(state)),
        Ok(Ok(None) | Err(_)) | Err(_) => directory.running(),
    }
}

/// Sends a request to the running supervisor and waits until it is accepted.
pub(crate) async fn send(directory: &StateDirectory, request: &Request) -> Result<()> {
    call(directory, request).await
}

/// Sends a request to the running supervisor and returns its response.
pub(crate) async fn call<T: DeserializeOwned>(
    directory: &StateDirectory,
    request: &Request,
) -> Result<T> {
    exchange(&directory.control_socket(), request, REQUEST_TIMEOUT).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn request_is_dropped_once_its_client_has_given_up() {
        let home = tempfile::tempdir().unwrap();
        let directory = StateDirectory::at(home.path());
        let mut requests = listen(&directory).unwrap();
        let pending = tokio::select! {
            result = send(&directory, &Request::Down) => panic!("{result:?}"),
            pending = requests.recv() => pending.unwrap(),
        };
        assert!(pending.accept().await.is_none());
    }

    #[tokio::test]
    async fn request_is_served_despite_long_path_stale_socket_and_idle_clients() {
        let home = tempfile::tempdir().unwrap();
        let directory = StateDirectory::at(&home.path().join("long".repeat(30)));
        directory.create().unwrap();
        let socket = directory.control_socket();
        drop(local_socket::listen(&socket).unwrap());
        let mut requests = listen(&directory).unwrap();
        #[cfg(unix)]
        assert_eq!(chassis::platform::file_mode(&socket.metadata().unwrap()), 0o700);
        let mut idle = Vec::new();
        for _ in 0..2 * QUEUE_LIMIT {
            idle.push(local_socket::connect(&socket).await.unwrap());
        }
        tokio::spawn(async move {
            let (_, responder) = requests.recv().await.unwrap().accept().await.unwrap();
            respond(responder, Ok(()));
        });
        send(&directory, &Request::Down).await.unwrap();
    }
}
