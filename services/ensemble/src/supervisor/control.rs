//! The control port, by which other commands add, start and stop services.
//!
//! It is a TCP port on loopback, which works on every operating system. A connection carries one
//! request and one response in JSON. The request begins with a secret, which only the user who
//! started the supervisor can read.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener as Listener};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use chassis::platform::OpenOptionsExt as _;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

use crate::compose::plan::Unit;
use crate::supervisor::state::StateDirectory;

/// The file with the port and the secret.
const FILE: &str = "control";
/// In bytes. Enough for the environments of hundreds of services.
const REQUEST_LIMIT: u64 = 4 << 20;
const QUEUE_LIMIT: usize = 16;
/// Timeout of a request and its response.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(5);
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// Adds services, with the profiles they belong to.
    Add { profiles: Vec<String>, units: Vec<Unit> },
    /// Fails unless services run with these settings. The state file does not list them, because
    /// some are secrets.
    CheckSettings(Vec<Setting>),
    /// Starts stopped services.
    Start(Vec<String>),
    /// Stops services and does not restart them.
    Stop(Vec<String>),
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

type Response = Result<(), String>;

/// A request and the channel for its response.
pub(crate) type PendingRequest = (Request, oneshot::Sender<Response>);

/// Opens the port and returns the incoming requests.
pub(crate) fn listen(directory: &StateDirectory) -> Result<mpsc::Receiver<PendingRequest>> {
    let secret = chassis::secret();
    let listener = open(directory, &secret).context("cannot open the control port")?;
    let (requests, receiver) = mpsc::channel(QUEUE_LIMIT);
    tokio::spawn(async move {
        loop {
            match listener.accept().await {
                // Requests are served sequentially, so a hanging client delays the others until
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
    let response = match serde_json::from_slice(&text) {
        Ok(request) => {
            let (responder, response) = oneshot::channel();
            requests.send((request, responder)).await?;
            response.await?
        }
        // The binary may have been rebuilt while the topology was running.
        Err(error) => Err(format!("malformed request ({error})")),
    };
    stream.write_all(&serde_json::to_vec(&response)?).await?;
    // Closing is not enough: on Windows, a service that has just started may inherit the socket.
    Ok(stream.shutdown().await?)
}

/// Sends a request to the running supervisor and waits until it is accepted.
pub(crate) async fn send(directory: &StateDirectory, request: &Request) -> Result<()> {
    let exchange = async {
        let file = fs::read_to_string(directory.path().join(FILE))?;
        let (address, secret) = file.split_once(' ').context("the control file is not complete")?;
        let mut stream = TcpStream::connect(address.parse::<SocketAddr>()?).await?;
        stream.write_all(secret.as_bytes()).await?;
        stream.write_all(&serde_json::to_vec(request)?).await?;
        stream.shutdown().await?;
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await?;
        anyhow::Ok(serde_json::from_slice::<Response>(&response)?)
    };
    let response = timeout(2 * EXCHANGE_TIMEOUT, exchange).await.context("the request timed out");
    let response = response.flatten();
    let response =
        response.context("the supervisor does not respond; stop it with `ensemble down`")?;
    response.map_err(|reason| anyhow!("the supervisor rejected the request: {reason}"))
}
