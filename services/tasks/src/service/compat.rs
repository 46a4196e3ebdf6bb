//! The document's `core.NodeService`, for its old workers. They take tasks that run on every
//! worker, and tasks for any worker while none of ours is connected. They report nothing, so a task
//! ends without an exit code when it was sent.

use std::pin::Pin;
use std::sync::atomic::Ordering;

use proto::compat::core as document;
use proto::compat::core::node_service_server::NodeService;
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::workers::CONNECTIONS;
use super::{Answer, Service, heartbeat_interval};
use crate::master::Order;
use crate::queue::{Error, Heartbeat, Result};
use crate::task::{End, NOT_FOR_LEGACY, Run, SENT, Spec};

/// Commands that wait for a slow worker.
const COMMAND_LIMIT: usize = 64;

type Commands = mpsc::Sender<Result<document::Response, Status>>;

impl Service {
    /// Does for an old worker what a new one does itself.
    async fn act_as_worker(&self, session: &str, commands: &Commands) -> Result<()> {
        let (outbox, mut orders) = mpsc::channel(COMMAND_LIMIT);
        let mut heartbeat = Heartbeat {
            session: session.to_owned(),
            worker: format!("old-{}", &session[..8]),
            slots: COMMAND_LIMIT as u32,
            is_old: true,
            ..Heartbeat::default()
        };
        let connection = CONNECTIONS.fetch_add(1, Ordering::Relaxed);
        self.master.attach(&heartbeat, outbox, connection).await;
        let mut interval = tokio::time::interval(heartbeat_interval(self.master.lease()));
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = interval.tick() => {
                    heartbeat.number += 1;
                    let renew = heartbeat.clone();
                    let renewing = self.master.change(renew, |txn, it| Box::pin(txn.renew(it)));
                    if renewing.await?.is_none() {
                        return Err(Error::Conflict("the lease has ended: connect again".into()));
                    }
                }
                Some(order) = orders.recv() => {
                    if let Order::Run(runs) = order {
                        for (run, spec) in runs {
                            self.send(session, commands, run, &spec).await?;
                        }
                    }
                }
                () = commands.closed() => return Ok(()),
            }
        }
    }

    async fn send(&self, session: &str, commands: &Commands, run: Run, spec: &Spec) -> Result<()> {
        let fields = serde_json::json!(spec);
        let end = match NOT_FOR_LEGACY.iter().find(|field| fields.get(field).is_some()) {
            Some(field) => {
                let reason = format!("a legacy worker cannot run a task with `{field}`");
                End { reason, ..End::default() }
            }
            None => {
                let command = document::Response { data: spec.command_line() };
                if commands.send(Ok(command)).await.is_err() {
                    return Ok(());
                }
                End { exit_code: Some(0), reason: SENT.into(), ..End::default() }
            }
        };
        let ended = (session.to_owned(), run, end);
        self.master
            .change(ended, |txn, (session, run, end)| Box::pin(txn.end(session, *run, end)))
            .await
    }
}

#[tonic::async_trait]
impl NodeService for Service {
    type AssignTaskStream = Pin<Box<dyn Stream<Item = Result<document::Response, Status>> + Send>>;

    async fn report_status(&self, _: Request<document::Request>) -> Answer<document::Response> {
        Ok(Response::new(document::Response { data: "ok".into() }))
    }

    async fn assign_task(&self, _: Request<document::Request>) -> Answer<Self::AssignTaskStream> {
        let (commands, responses) = mpsc::channel(COMMAND_LIMIT);
        let (service, mut shutdown) = (self.clone(), self.shutdown.clone());
        tokio::spawn(async move {
            let session = chassis::secret();
            let worked = tokio::select! {
                worked = service.act_as_worker(&session, &commands) => worked,
                () = shutdown.requested() => Ok(()),
            };
            if let Err(error) = worked {
                // The worker may be gone.
                let _ = commands.send(Err(error.into())).await;
            }
            // If this fails, the lease ends by itself.
            let lose = service.master.change(session, |txn, session: &String| {
                Box::pin(txn.lose(session, "the worker has disconnected"))
            });
            let _ = lose.await;
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(responses))))
    }
}
