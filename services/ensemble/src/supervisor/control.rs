//! The control port, by which other commands and the console add, start and stop services.
//!
//! It is a TCP port on loopback, which works on every operating system. A connection carries one
//! request and one response in JSON. The request begins with a secret, which only the user who
//! started the supervisor can read.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::net::{Ipv4Addr, TcpListener as Listener};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use chassis::platform::OpenOptionsExt as _;
use console::supervisor::Rejection;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

use crate::compose::plan::{Ports, Unit};
use crate::supervisor::state::StateDirectory;

/// The file with the port and the secret.
pub(super) const FILE: &str = "control";
/// In bytes. Enough for the environments of hundreds of services.
const REQUEST_LIMIT: u64 = 4 << 20;
const QUEUE_LIMIT: usize = 16;
/// Timeout of a request and its response.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(5);
const OTHER_VERSION: &str = "another version has started the cluster; stop it with `ensemble down`";
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// Chooses and claims the ports of services that will be added. The response is an
    /// [`Assignment`](super::ports::Assignment).
    AssignPorts(Ports),
    /// Adds services, with the profiles they belong to.
    Add { profiles: Vec<String>, units: Vec<Unit> },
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
    /// A request of the console.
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

/// The channel for the response to a request.
pub(crate) type Responder = oneshot::Sender<Result<Value, Rejection>>;

pub(crate) type PendingRequest = (Request, Responder);

pub(crate) fn respond(responder: Responder, result: Result<impl Serialize>) {
    // The other command may have been interrupted.
    let _ =
        responder.send(result.map(|it| json!(it)).map_err(|error| Rejection(format!("{error:#}"))));
}

/// Opens the port and returns the incoming requests.
pub(crate) fn listen(directory: &StateDirectory) -> Result<mpsc::Receiver<PendingRequest>> {
    let secret = chassis::secret();
    let listener = open(directory, &secret).context("cannot open the control port")?;
    let (requests, receiver) = mpsc::channel(QUEUE_LIMIT);
    tokio::spawn(async move {
        loop {
            match listener.accept().await {
                // Requests are read sequentially, so a hanging client delays the others until
                // this timeout.
                Ok((stream, _)) => {
                    _ = timeout(EXCHANGE_TIMEOUT, serve(stream, &secret, &requests)).await;
                }
                Err(_) => sleep(ACCEPT_RETRY_INTERVAL).await,
            }
        }
    });
    Ok(receiver)
}

fn open(directory: &StateDirectory, secret: &str) -> io::Result<TcpListener> {
    let listener = Listener::bind((Ipv4Addr::LOCALHOST, 0))?;
    listener.set_nonblocking(true)?;
    // A killed supervisor leaves its file behind.
    close(directory);
    let mut options = OpenOptions::new();
    let file = options.create_new(true).write(true).mode(0o600).open(directory.path().join(FILE));
    // One write, so that a reader never sees a part of it.
    file?.write_all(format!("{} {secret}", listener.local_addr()?).as_bytes())?;
    TcpListener::from_std(listener)
}

pub(crate) fn close(directory: &StateDirectory) {
    let _ = fs::remove_file(directory.path().join(FILE));
}

async fn serve(
    mut stream: TcpStream,
    secret: &str,
    requests: &mpsc::Sender<PendingRequest>,
) -> Result<()> {
    let mut received = vec![0; secret.len()];
    stream.read_exact(&mut received).await?;
    ensure!(received == secret.as_bytes(), "another user has connected");
    let mut text = Vec::new();
    (&mut stream).take(REQUEST_LIMIT).read_to_end(&mut text).await?;
    let (responder, response) = oneshot::channel();
    match serde_json::from_slice(&text) {
        Ok(request) => requests.send((request, responder)).await?,
        // The binary may have been rebuilt while the topology was running.
        Err(error) => respond(responder, Err::<(), _>(anyhow!("{OTHER_VERSION} ({error})"))),
    }
    // A response may depend on later requests.
    tokio::spawn(async move {
        stream.write_all(&serde_json::to_vec(&response.await?)?).await?;
        // Closing is not enough: on Windows, a new service may have inherited the socket.
        anyhow::Ok(stream.shutdown().await?)
    });
    Ok(())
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
    let file = directory.path().join(FILE);
    console::supervisor::exchange(&file, request, 2 * EXCHANGE_TIMEOUT).await
}
