//! Servers for testing clients. They can be killed and restarted, and can inject a fault into an
//! individual call.

use std::net::{Shutdown, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::server::Router;
use tonic::{Response, Status};

use crate::process::free_address;
use crate::wait::until_ok;

/// A fault in one call.
#[derive(Clone, Debug)]
pub enum Fault {
    /// The call fails without taking effect.
    Before(Status),
    /// The call takes effect, but returns this error.
    After(Status),
    /// The call takes effect, but the connection breaks before the response.
    Break,
    /// The call has no effect and no response.
    Hang,
    /// The call takes this much longer.
    Slow(Duration),
}

/// The connections to one server, shared by all clones.
#[derive(Clone, Default)]
pub struct Connections(Arc<Mutex<Vec<std::net::TcpStream>>>);

impl Connections {
    /// Executes a call with this fault.
    pub async fn execute<A>(
        &self,
        fault: Option<Fault>,
        work: impl FnOnce() -> Result<A, Status>,
    ) -> Result<Response<A>, Status> {
        match fault {
            None => work().map(Response::new),
            Some(Fault::Before(status)) => Err(status),
            Some(Fault::After(status)) => work().and(Err(status)),
            Some(Fault::Break) => {
                work()?;
                self.break_all();
                std::future::pending().await
            }
            Some(Fault::Hang) => std::future::pending().await,
            Some(Fault::Slow(delay)) => {
                tokio::time::sleep(delay).await;
                work().map(Response::new)
            }
        }
    }

    fn record(&self, stream: TcpStream) -> TcpStream {
        let stream = stream.into_std().expect("a stream");
        let handle = stream.try_clone().expect("a stream");
        self.0.lock().expect("not poisoned").push(handle);
        TcpStream::from_std(stream).expect("a stream")
    }

    /// Closes all connections, even during a call.
    fn break_all(&self) {
        for connection in self.0.lock().expect("not poisoned").drain(..) {
            // This fails if the client has already closed the connection.
            let _ = connection.shutdown(Shutdown::Both);
        }
    }
}

/// A server that keeps its address when it restarts.
pub struct Server {
    address: SocketAddr,
    listener: Option<TcpListener>,
    /// The open connections.
    pub connections: Connections,
    tasks: Vec<JoinHandle<()>>,
}

impl Server {
    /// Reserves an address. The server starts with [`Self::serve`].
    pub async fn bind() -> Self {
        // The port isn't ephemeral, so no outgoing connection can take it while the server is down.
        let listener = TcpListener::bind(free_address()).await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let connections = Connections::default();
        let tasks = Vec::new();
        Self { address, listener: Some(listener), connections, tasks }
    }

    /// The address, as `host:port`.
    pub fn address(&self) -> String {
        self.address.to_string()
    }

    /// Starts or restarts the server with these services.
    pub async fn serve(&mut self, services: Router) {
        let listener = match self.listener.take() {
            Some(listener) => listener,
            // A process that another test is starting holds a copy of the old listener until it
            // has executed its program.
            None => until_ok(async || TcpListener::bind(self.address).await).await,
        };
        let connections = self.connections.clone();
        let (accepted, incoming) = mpsc::channel(16);
        let accept = async move {
            while let Ok((stream, _)) = listener.accept().await {
                let stream = connections.record(stream);
                if accepted.send(Ok::<_, std::io::Error>(stream)).await.is_err() {
                    return;
                }
            }
        };
        let serve = async move {
            let serving = services.serve_with_incoming(ReceiverStream::new(incoming));
            serving.await.expect("it serves");
        };
        self.tasks = vec![tokio::spawn(accept), tokio::spawn(serve)];
    }

    /// Stops the server and breaks its connections.
    pub async fn kill(&mut self) {
        for task in self.tasks.drain(..) {
            task.abort();
            // The port is free when the task has ended. Its result is always an abort error.
            let _ = task.await;
        }
        self.connections.break_all();
    }
}
