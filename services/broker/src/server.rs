//! The broker's connections: each one has a task that reads its messages and writes its outbox.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use chassis::clock::Stopwatch;
use chassis::server::body_limits::{BUFFER_LIMIT, BufferPool};
use chassis::{Chassis, NetworkFaults, Shutdown, log_limited};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::outbox::Outbox;
use crate::queue::{Limits, PeerId};
use crate::router::{Port, Router, View};
use crate::zmtp::{self, Input, Peer, Received};

const TICK: Duration = Duration::from_millis(100);
/// A legacy client waits only 100 ms for a reply after its line is acknowledged, and prints a later
/// one after its next line. So the acknowledgement waits for the reply, at most this long.
const MAX_ACK_DELAY: Duration = Duration::from_millis(1800);
/// The time for a peer to receive its last messages at shutdown.
const LINGER: Duration = Duration::from_millis(500);
/// While a large message arrives, its sender's heartbeats wait behind it. The broker answers them
/// in advance at this interval, because the sender would otherwise give up on the connection.
const PONG_INTERVAL: Duration = Duration::from_millis(500);
/// A connection yields to the others after this many messages.
const MESSAGES_PER_TURN: u32 = 256;

/// The broker. Clones share everything.
#[derive(Clone, Debug)]
pub(crate) struct Broker {
    router: Arc<Mutex<Router>>,
    limits: Limits,
    /// The memory for incomplete messages.
    buffers: BufferPool,
    started: Stopwatch,
    shutdown: Shutdown,
    network: NetworkFaults,
    instance: Arc<str>,
}

impl Broker {
    pub(crate) fn new(chassis: &Chassis, port: u16, limits: Limits) -> Self {
        let instance = chassis.telemetry.instance().into();
        let router = Router::new(port, limits, chassis.events.clone(), &chassis.telemetry);
        let router = Arc::new(Mutex::new(router));
        let shutdown = chassis.shutdown.clone();
        let network = chassis.faults.network();
        let buffers = BufferPool::new(BUFFER_LIMIT.max(2 * limits.max_message_bytes));
        Self { router, limits, buffers, started: Stopwatch::start(), shutdown, network, instance }
    }

    fn router(&self) -> MutexGuard<'_, Router> {
        self.router.lock().expect("no holder panics")
    }

    pub(crate) fn waiting(&self) -> Option<String> {
        self.router().waiting()
    }

    pub(crate) fn view(&self) -> View {
        self.router().view()
    }

    /// Applies the timeouts of requests and workers, until shutdown.
    pub(crate) async fn run_timers(&self) -> anyhow::Result<()> {
        let mut shutdown = self.shutdown.clone();
        while timeout(TICK, shutdown.requested()).await.is_err() {
            self.router().tick(self.started.elapsed());
        }
        Ok(())
    }

    /// Serves a peer until it disconnects or violates the protocol.
    pub(crate) async fn serve(self, port: Port, stream: TcpStream, from: SocketAddr) {
        match self.serve_connection(port, stream, from).await {
            Err(reason) if reason.kind() == io::ErrorKind::InvalidData => {
                // A ZeroMQ client reconnects ten times per second.
                log_limited!(WARN, "violations", ?port, %from, %reason, "closed a connection");
            }
            Err(reason) => tracing::debug!(?port, %reason, "connection ended"),
            Ok(()) => (),
        }
    }

    async fn serve_connection(
        &self,
        port: Port,
        stream: TcpStream,
        from: SocketAddr,
    ) -> io::Result<()> {
        let mut shutdown = self.shutdown.clone();
        let limit = self.limits.max_message_bytes;
        let accepting = zmtp::accept(
            stream,
            limit,
            self.buffers.reservation(),
            |socket| port.socket(socket),
            &self.instance,
            self.network.clone(),
        );
        let (peer, input, output) = tokio::select! {
            accepted = accepting => accepted?,
            () = shutdown.requested() => return Ok(()),
        };
        let outbox = Outbox::default();
        let name = peer.instance.clone().unwrap_or_else(|| from.to_string());
        let id =
            self.router().join(self.started.elapsed(), port, peer.is("REP"), name, outbox.clone());
        let on_transfer = |bytes| self.router().on_transfer(id, bytes);
        let mut writing = pin!(outbox.write_to(output, &self.network, on_transfer));
        let result = tokio::select! {
            result = self.receive_from(port, id, &peer, input, &outbox) => result,
            result = &mut writing => result,
            () = shutdown.requested() => {
                self.router().stop();
                outbox.close();
                timeout(LINGER, writing).await.unwrap_or(Ok(()))
            }
        };
        // Only our own workers say goodbye, so any other peer may have left on purpose.
        let has_vanished = result.is_err() && peer.instance.is_some();
        self.router().leave(self.started.elapsed(), port, id, has_vanished);
        result
    }

    async fn receive_from(
        &self,
        port: Port,
        id: PeerId,
        peer: &Peer,
        mut input: Input,
        outbox: &Outbox,
    ) -> io::Result<()> {
        let mut published = self.router().watch_published();
        let mut count = 0_u32;
        let mut workers_are_replying = true;
        // Other sockets may send a message and close. A PONG would then reset the connection, and
        // destroy the rest of that message.
        let mut expects_pongs = peer.has_heartbeats && peer.is("REQ");
        loop {
            // Backpressure: TCP slows down a client that sends too much or reads too little.
            while !self.router().has_room_for(port, id) {
                let _ = timeout(TICK, outbox.progress()).await;
            }
            count = count.wrapping_add(1);
            if count.is_multiple_of(MESSAGES_PER_TURN) {
                tokio::task::yield_now().await;
            }
            let mut silence = None;
            let on_transfer = |bytes| {
                self.router().on_transfer(id, bytes);
                let is_due = PONG_INTERVAL <= silence.get_or_insert_with(Instant::now).elapsed();
                if is_due && expects_pongs && outbox.bytes() == 0 {
                    outbox.push(zmtp::pong(&[]));
                    silence = None;
                }
            };
            let (frames, exceeded) = match input.receive(on_transfer).await? {
                Received::Message(frames) => (frames, None),
                Received::Truncated(frames, limit) => (frames, Some(limit)),
                Received::Ping(context) if outbox.bytes() < self.limits.max_queue_bytes => {
                    outbox.push(zmtp::pong(&context));
                    self.router().on_heartbeat(self.started.elapsed(), port, id);
                    expects_pongs = true;
                    continue;
                }
                Received::Disconnect => return Ok(()),
                Received::Ping(_) | Received::Ready(..) | Received::Other => continue,
            };
            workers_are_replying |= published.has_changed().unwrap_or_default();
            published.mark_unchanged();
            let ack = self.router().receive(self.started.elapsed(), port, id, frames, exceeded)?;
            let Some(ack) = ack else { continue };
            // After a timeout, lines are acknowledged at once until a worker replies again.
            if ack.awaits_reply && workers_are_replying {
                workers_are_replying = timeout(MAX_ACK_DELAY, published.changed()).await.is_ok();
            }
            outbox.push(zmtp::encode(&ack.envelope, &[Bytes::from(ack.text)]));
        }
    }
}
