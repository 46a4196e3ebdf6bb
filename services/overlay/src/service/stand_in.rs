//! Lets any server of the spec's `OverlayNode` stand in for a worker.
//!
//! Such a server accepts no links. So its parent turns the protocol's messages into calls, and the
//! results back into messages, and the protocol never knows the difference.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use chassis::client::channel::{Channel, Connector, reason, transport_error};
use chassis::client::request;
use chassis::log_limited;
use chassis::telemetry::Span;
use overlay_protocol::{Forwarded, Message, Operation, Reason, Report, Task, Visit};
use proto::compat;
use proto::compat::overlay_node_client::OverlayNodeClient;
use protocol::{Input, NodeId, RequestId};
use tokio::time::Instant;
use tonic::Code;

use super::Service;
use crate::work::work;

/// How long a stand-in may take to accept a connection, or to respond to a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// The neighbors that are stand-ins.
#[derive(Default)]
pub(crate) struct StandIns(Mutex<BTreeMap<NodeId, StandIn>>);

struct StandIn {
    client: OverlayNodeClient<Channel>,
    /// The large payloads whose requests have yet to follow.
    pieces: BTreeMap<RequestId, Vec<u8>>,
}

impl StandIns {
    fn all(&self) -> MutexGuard<'_, BTreeMap<NodeId, StandIn>> {
        self.0.lock().expect("no holder panics")
    }

    /// Returns whether the address can be used.
    pub(super) fn add(&self, id: NodeId, address: &str, connector: &Connector) -> bool {
        let scheme = if connector.is_secure() { "https" } else { "http" };
        let url = format!("{scheme}://{address}");
        let Ok(channel) = connector.connect_lazily(&url, overlay_protocol::MAX_TIMEOUT) else {
            return false;
        };
        let stand_in = StandIn { client: OverlayNodeClient::new(channel), pieces: <_>::default() };
        if self.all().insert(id, stand_in).is_none() {
            tracing::info!(address, "found a worker that serves only OverlayNode");
        }
        true
    }
}

impl Service {
    /// Handles a message for a stand-in. Returns the message if its receiver is not one.
    pub(super) fn send_to_stand_in(&self, to: NodeId, message: Message) -> Option<Message> {
        let mut all = self.stand_ins.all();
        let Some(StandIn { client, pieces }) = all.get_mut(&to) else { return Some(message) };
        if self.peers.is_linked(to) {
            // Our own worker is back.
            all.remove(&to);
            return Some(message);
        }
        match message {
            Message::Heartbeat { .. } => {
                tokio::spawn(self.clone().probe(to, client.clone()));
            }
            Message::Request(mut request) => {
                if let Some(payload) = pieces.remove(&request.id) {
                    request.task.part.bytes = payload.into();
                }
                tokio::spawn(Span::current().scope(self.clone().ask(to, client.clone(), request)));
            }
            Message::Piece { request_id, offset, bytes } => {
                pieces.entry(request_id).or_default().extend_from_slice(&bytes);
                let received = Input::Message(to, Message::PieceReceived { request_id, offset });
                let inbox = self.inbox.clone();
                tokio::spawn(async move { inbox.put(received).await });
            }
            Message::Cancel(id) => drop(pieces.remove(&id)),
            Message::Leaving | Message::Response { .. } | Message::PieceReceived { .. } => (),
        }
        None
    }

    /// Any response counts as a heartbeat, even if it says that the method isn't implemented.
    async fn probe(self, id: NodeId, mut client: OverlayNodeClient<Channel>) {
        let probe = client.get_metrics(request(compat::MetricsRequest {}, PROBE_TIMEOUT));
        let input = match Span::unsampled().scope(probe).await {
            Err(status) if transport_error(&status).is_some() => {
                self.stand_ins.all().remove(&id);
                Input::Unreachable(id)
            }
            Ok(_) | Err(_) => Input::Message(id, Message::Heartbeat { two_way: true }),
        };
        self.inbox.put(input).await;
    }

    async fn ask(self, id: NodeId, client: OverlayNodeClient<Channel>, request: Forwarded) {
        let request_id = request.id;
        let outcome = if request.range() != request.task.part.range() {
            // The first pieces went to the worker that it has replaced.
            Err(Reason::Unreachable)
        } else if request.task.operation == Operation::Process {
            self.forward_to(id, client, request).await
        } else {
            // `OverlayNode` can't count or hash, so this process does the stand-in's part.
            let Task { operation, part, .. } = request.task;
            let Ok(result) = tokio::task::spawn_blocking(move || work(operation, &part)).await
            else {
                return;
            };
            let mut report = Report::default();
            report.add_result(result);
            Ok(report)
        };
        self.inbox.put(Input::Message(id, Message::Response { request_id, outcome })).await;
    }

    async fn forward_to(
        &self,
        id: NodeId,
        mut client: OverlayNodeClient<Channel>,
        Forwarded { task, hops, .. }: Forwarded,
    ) -> Result<Report, Reason> {
        let started = Instant::now();
        let message = compat::Request {
            payload: String::from_utf8_lossy(&task.part.bytes).into_owned(),
            hops: hops.iter().map(|hop| self.name(*hop).to_owned()).collect(),
        };
        let response = client.forward(request(message, task.timeout)).await.map_err(|status| {
            let name = self.name(id);
            log_limited!(WARN, "stand-ins", "the call to {name} failed: {}", reason(&status));
            if status.code() == Code::ResourceExhausted {
                Reason::Busy
            } else if task.timeout <= started.elapsed() {
                Reason::TimedOut
            } else {
                Reason::Unreachable
            }
        })?;
        let text = response.into_inner().result;
        if text.is_empty() {
            // This is how the spec's processes say that they are overloaded.
            return Err(Reason::Busy);
        }
        let visit = Visit {
            process: id,
            parent: Some(self.me),
            queued: Duration::ZERO,
            total: started.elapsed(),
            part: Some(task.part.range()),
        };
        Ok(Report { text, visits: vec![visit], ..Report::default() })
    }
}
