//! `WorkerService`: the connection between a master and a worker.

use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicU64, Ordering};

use chassis::Flow;
use chassis::status::{Parsed, field_error};
use chassis::telemetry::{Span, read_instance, write_instance};
use proto::ensemble::tasks::v1 as pb;
use proto::ensemble::tasks::v1::worker_service_server::WorkerService;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Request, Response, Status, Streaming};

use super::{RpcResult, Service};
use crate::client::wire;
use crate::master::{Outbox, WorkerMessage};
use crate::network::transmit_each;
use crate::queue::{Reconciliation, Result};
use crate::task::{Assignment, Report, ReportKind, check_labels, check_name};
use crate::traces;

/// Messages that are buffered for a slow worker; more are repeated after its next heartbeat.
const OUTBOX_LIMIT: usize = 1_024;

/// Numbers all connections of this process.
pub(super) static CONNECTIONS: AtomicU64 = AtomicU64::new(0);

/// The master's side of one connection.
struct Connection {
    service: Service,
    number: u64,
    outbox: Outbox,
    /// The worker's `service.instance.id`, if it has sent one.
    instance: Option<String>,
    /// The worker's session, and the number of slots in its last heartbeat.
    session: Option<(String, u32)>,
}

impl Connection {
    /// Handles messages until the worker closes the connection, or the master shuts down.
    async fn serve(&mut self, messages: Streaming<pb::WorkRequest>) -> Result<(), Status> {
        let mut messages = pin!(transmit_each(messages, &self.service.network, Flow::Incoming));
        let mut shutdown = self.service.shutdown.clone();
        loop {
            let message = tokio::select! {
                message = messages.next() => message,
                () = shutdown.requested() => {
                    // UNAVAILABLE would count a normal stop as an error of this server.
                    return Err(Status::aborted("this master is shutting down; reconnect"));
                }
            };
            let Some(message) = message.transpose()? else { return Ok(()) };
            self.handle(message).await?;
        }
    }

    async fn handle(&mut self, message: pb::WorkRequest) -> Result<()> {
        let pb::WorkRequest { heartbeat, reports, last_report } = message;
        if let Some(heartbeat) = heartbeat {
            self.renew(heartbeat).await?;
        }
        if reports.is_empty() {
            return Ok(());
        }
        let Some((session, _)) = &self.session else {
            return Err(field_error("heartbeat", "required in the first message").into());
        };
        let reports = reports.into_iter().map(wire::read_report).collect::<Parsed<Vec<_>>>()?;
        let master = &self.service.master;
        for Report { attempt_id, kind } in &reports {
            if let ReportKind::Output(number, chunk) = kind {
                master.publish_output(*attempt_id, *number, chunk);
            }
        }
        let reports = (session.clone(), reports);
        master
            .change(reports, |txn, (session, reports)| Box::pin(txn.record(session, reports)))
            .await?;
        self.send(WorkerMessage::Acknowledged(last_report)).await;
        Ok(())
    }

    async fn renew(&mut self, heartbeat: pb::Heartbeat) -> Result<()> {
        let mut heartbeat = wire::read_heartbeat(heartbeat);
        heartbeat.instance.clone_from(&self.instance);
        check_name("name", &heartbeat.worker)?;
        check_labels("labels", &heartbeat.labels)?;
        for session in heartbeat.ended_sessions.iter().chain([&heartbeat.session]) {
            check_name("session", session)?;
        }
        let master = self.service.master.clone();
        let session = (heartbeat.session.clone(), heartbeat.slots);
        if self.session.as_ref() != Some(&session) {
            master.attach(&heartbeat, self.outbox.clone(), self.number).await;
            self.session = Some(session);
        }
        let number = heartbeat.number;
        let mut reconciliation = master.renew(heartbeat).await?;
        let missing =
            reconciliation.as_mut().map(|differences| std::mem::take(&mut differences.missing));
        self.send(WorkerMessage::Renewed(number, reconciliation)).await;
        self.outbox.assign(missing.unwrap_or_default());
        Ok(())
    }

    async fn send(&self, message: WorkerMessage) {
        // Fails only when the worker has disconnected, which also ends the stream of its messages.
        let _ = self.outbox.messages.send(message).await;
    }
}

#[tonic::async_trait]
impl WorkerService for Service {
    type WorkStream = Pin<Box<dyn Stream<Item = Result<pb::WorkResponse, Status>> + Send>>;

    async fn work(
        &self,
        request: Request<Streaming<pb::WorkRequest>>,
    ) -> RpcResult<Self::WorkStream> {
        let (outbox, outgoing) = Outbox::new(OUTBOX_LIMIT);
        let number = CONNECTIONS.fetch_add(1, Ordering::Relaxed);
        let service = self.clone();
        let instance = read_instance(request.metadata());
        let recipient = instance.clone();
        let messages = request.into_inner();
        tokio::spawn(async move {
            let sender = outbox.messages.clone();
            let mut connection = Connection { service, number, outbox, instance, session: None };
            let served = tokio::select! {
                served = connection.serve(messages) => served,
                () = sender.closed() => Ok(()),
            };
            if let Err(status) = served {
                let _ = sender.send(WorkerMessage::Close(status.into())).await;
            }
            if let Some((session, _)) = connection.session {
                connection.service.master.detach(session, number).await;
            }
        });
        let sent = self.traffic.to("workers");
        let outgoing = ReceiverStream::new(outgoing).map(move |message| {
            sent.count();
            write_message(message, recipient.as_deref())
        });
        let outgoing = transmit_each(outgoing, &self.network, Flow::Outgoing);
        let mut response = Response::<Self::WorkStream>::new(Box::pin(outgoing));
        write_instance(response.metadata_mut(), &self.instance);
        Ok(response)
    }
}

fn write_message(
    message: WorkerMessage,
    recipient: Option<&str>,
) -> Result<pb::WorkResponse, Status> {
    let mut response = pb::WorkResponse::default();
    let assignment = |Assignment { attempt_id, spec, parent_span }| pb::Assignment {
        attempt_id: Some(wire::write_attempt_id(attempt_id)),
        spec: Some(wire::write_spec(spec)),
        traceparent: Span::of(&traces::send(&parent_span, attempt_id, recipient))
            .with_baggage_of(&parent_span)
            .to_text()
            .unwrap_or_default(),
    };
    match message {
        WorkerMessage::Assign(tasks) => {
            response.assignments = tasks.into_iter().map(assignment).collect();
        }
        WorkerMessage::Stop(attempt_id) => {
            response.cancelled.push(wire::write_attempt_id(attempt_id));
        }
        WorkerMessage::Acknowledged(report) => response.acknowledged = report,
        WorkerMessage::Renewed(heartbeat, reconciliation) => {
            response.heartbeat = heartbeat;
            if let Some(Reconciliation { lease, cancelled, lost, .. }) = reconciliation {
                response.lease_ms = lease.as_millis() as u64;
                response.cancelled = cancelled.into_iter().map(wire::write_attempt_id).collect();
                response.lost = lost.into_iter().map(wire::write_attempt_id).collect();
            }
        }
        WorkerMessage::Close(error) => return Err(Status::from_error(error)),
    }
    Ok(response)
}
