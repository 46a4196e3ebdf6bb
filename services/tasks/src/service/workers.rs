//! `WorkerService`: the connection between a master and a worker.

use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};

use chassis::server::status::{Parsed, wrong};
use proto::ensemble::tasks::v1 as pb;
use proto::ensemble::tasks::v1::worker_service_server::WorkerService;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Request, Response, Status, Streaming};

use super::{Answer, Service};
use crate::client::wire;
use crate::master::{Order, Outbox};
use crate::queue::{Result, Transaction};
use crate::task::{End, News, Report, check_labels, check_name};

/// Orders that wait for a slow worker; more are repeated after its next heartbeat.
const ORDER_LIMIT: usize = 1_024;

/// Numbers all connections of this process.
pub(super) static CONNECTIONS: AtomicU64 = AtomicU64::new(0);

async fn record(txn: &mut Transaction<'_>, session: &str, reports: &[Report]) -> Result<()> {
    let mut succeeded = Vec::new();
    let success = End { exit_code: Some(0), ..End::default() };
    for Report { run, news } in reports {
        match news {
            News::Output(sequence, chunk) => {
                txn.write_output(session, *run, *sequence, chunk).await?;
            }
            News::End(end) if *end == success => succeeded.push(*run),
            News::End(end) => txn.end(session, *run, end).await?,
        }
    }
    txn.succeed(session, &succeeded).await
}

/// The master's side of one connection.
struct Connection {
    service: Service,
    number: u64,
    outbox: Outbox,
    /// The session, and the slots that it last had.
    session: Option<(String, u32)>,
}

impl Connection {
    /// Handles messages until the worker closes the connection, or the master is ending.
    async fn serve(&mut self, mut messages: Streaming<pb::WorkRequest>) -> Result<(), Status> {
        let mut shutdown = self.service.shutdown.clone();
        loop {
            let message = tokio::select! {
                message = messages.next() => message,
                () = shutdown.requested() => {
                    return Err(Status::unavailable("this master is ending: connect again"));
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
            return Err(wrong("heartbeat", "the first message must have one").into());
        };
        let reports = reports.into_iter().map(wire::read_report).collect::<Parsed<Vec<_>>>()?;
        let master = &self.service.master;
        for Report { run, news } in &reports {
            if let News::Output(number, chunk) = news {
                master.announce(*run, *number, chunk);
            }
        }
        let reports = (session.clone(), reports);
        master
            .change(reports, |txn, (session, reports)| Box::pin(record(txn, session, reports)))
            .await?;
        self.send(Order::Acknowledged(last_report)).await;
        Ok(())
    }

    async fn renew(&mut self, heartbeat: pb::Heartbeat) -> Result<()> {
        let heartbeat = wire::read_heartbeat(heartbeat);
        check_name("name", &heartbeat.worker)?;
        check_labels("labels", &heartbeat.labels)?;
        let master = self.service.master.clone();
        let session = (heartbeat.session.clone(), heartbeat.slots);
        if self.session.as_ref() != Some(&session) {
            master.attach(&heartbeat, self.outbox.clone(), self.number).await;
            self.session = Some(session);
        }
        let number = heartbeat.number;
        let mut standing = master.change(heartbeat, |txn, it| Box::pin(txn.renew(it))).await?;
        let missing = standing.as_mut().map(|it| std::mem::take(&mut it.missing));
        self.send(Order::Renewed(number, standing)).await;
        for order in Order::run(missing.unwrap_or_default()) {
            self.send(order).await;
        }
        Ok(())
    }

    async fn send(&self, order: Order) {
        // Fails only when the worker is gone, which the stream of messages tells too.
        let _ = self.outbox.send(order).await;
    }
}

#[tonic::async_trait]
impl WorkerService for Service {
    type WorkStream = Pin<Box<dyn Stream<Item = Result<pb::WorkResponse, Status>> + Send>>;

    async fn work(&self, request: Request<Streaming<pb::WorkRequest>>) -> Answer<Self::WorkStream> {
        let (outbox, orders) = mpsc::channel(ORDER_LIMIT);
        let number = CONNECTIONS.fetch_add(1, Ordering::Relaxed);
        let (service, messages) = (self.clone(), request.into_inner());
        tokio::spawn(async move {
            let closed = outbox.clone();
            let mut connection = Connection { service, number, outbox, session: None };
            let served = tokio::select! {
                served = connection.serve(messages) => served,
                () = closed.closed() => Ok(()),
            };
            if let Err(status) = served {
                let _ =
                    closed.send(Order::Refuse(status.code() as i32, status.message().into())).await;
            }
            if let Some((session, _)) = connection.session {
                connection.service.master.detach(session, number).await;
            }
        });
        let lease_ms = self.master.lease().as_millis() as u64;
        let orders = ReceiverStream::new(orders).map(move |order| write_order(order, lease_ms));
        Ok(Response::new(Box::pin(orders)))
    }
}

fn write_order(order: Order, lease_ms: u64) -> Result<pb::WorkResponse, Status> {
    let mut response = pb::WorkResponse::default();
    let assignment = |(run, spec)| pb::Assignment {
        run: Some(wire::write_run(run)),
        spec: Some(wire::write_spec(spec)),
    };
    match order {
        Order::Run(runs) => response.assignments = runs.into_iter().map(assignment).collect(),
        Order::Stop(run) => response.cancelled.push(wire::write_run(run)),
        Order::Acknowledged(report) => response.acknowledged = report,
        Order::Renewed(heartbeat, standing) => {
            response.heartbeat = heartbeat;
            if let Some(standing) = standing {
                response.lease_ms = lease_ms;
                response.cancelled = standing.cancelled.into_iter().map(wire::write_run).collect();
                response.lost = standing.lost.into_iter().map(wire::write_run).collect();
            }
        }
        Order::Refuse(code, message) => return Err(Status::new(code.into(), message)),
    }
    Ok(response)
}
