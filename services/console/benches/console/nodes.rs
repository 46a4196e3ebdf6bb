//! Simulated nodes: real servers on loopback with health and observation. Each view contains the
//! time of its change, so that a viewer can tell how old it is.

use std::net::SocketAddr;
use std::pin::Pin;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use proto::ensemble::observe::v1::observe_service_server::{ObserveService, ObserveServiceServer};
use proto::ensemble::observe::v1::watch_response::Payload;
use proto::ensemble::observe::v1::{PingRequest, PingResponse, WatchRequest, WatchResponse};
use serde_json::json;
use tokio::time::{Instant, sleep};
use tokio_stream::{Stream, StreamExt as _};
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};

use super::NODES;

/// Microseconds since 1970.
pub(super) fn now_us() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64
}

#[derive(Clone, Copy, Debug)]
struct Node {
    number: u32,
    /// The time between two changes.
    interval: Duration,
    started: Instant,
}

/// Starts nodes at these addresses.
pub(super) fn start(addresses: &[SocketAddr], are_busy: bool) -> anyhow::Result<()> {
    for (number, address) in (0..).zip(addresses) {
        // Even an idle leader changes constantly: it reports when it last heard from each follower.
        let is_busy = are_busy || number == 0;
        let interval = Duration::from_millis(if is_busy { 50 } else { 2_000 });
        let node = Node { number, interval, started: Instant::now() };
        let incoming = TcpIncoming::bind(*address).with_context(|| address.to_string())?;
        let (_, health) = tonic_health::server::health_reporter();
        let server = Server::builder().add_service(health);
        let server = server.add_service(ObserveServiceServer::new(node));
        tokio::spawn(server.serve_with_incoming(incoming.with_nodelay(Some(true))));
    }
    Ok(())
}

impl Node {
    fn view(self, changes: u64) -> String {
        let last = 1_000 + changes * 3;
        let member = |id: u32| {
            json!({ "id": id, "address": format!("127.0.0.1:{}", 50_071 + id), "role": "voter",
                    "matched": last - 2, "silent_ms": changes % 60, "snapshot": false })
        };
        let members = (0..20).map(member).collect::<Vec<_>>();
        let role = if self.number == 0 { "leader" } else { "follower" };
        json!({
            "changed_us": now_us(), "id": self.number, "role": role, "term": 3, "leader": 0,
            "vote": 0, "first": 1, "last": last, "commit": last - 2, "applied": last - 2,
            "snapshot": 0, "log_bytes": last * 64, "members": members,
        })
        .to_string()
    }
}

#[tonic::async_trait]
impl ObserveService for Node {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<WatchResponse, Status>> + Send>>;

    async fn ping(&self, _: Request<PingRequest>) -> Result<Response<PingResponse>, Status> {
        Ok(Response::new(PingResponse::default()))
    }

    async fn watch(&self, _: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let node = *self;
        let changes = tokio_stream::iter(0..).then(move |change| async move {
            sleep(match change {
                0 => Duration::ZERO,
                // Nodes change at different times.
                1 => node.interval * node.number / NODES as u32,
                _ => node.interval,
            })
            .await;
            Ok(WatchResponse {
                role: "raft-node".to_owned(),
                node: node.number.to_string(),
                since_start_us: node.started.elapsed().as_micros() as u64,
                is_textbook: false,
                payload: Some(Payload::View(node.view(change))),
            })
        });
        Ok(Response::new(Box::pin(changes)))
    }
}
