//! `core.NodeService` from the original spec (`docs/origin.md`), which serves legacy workers. These
//! workers always get broadcast tasks, and also get untargeted tasks while no native worker is
//! connected. Legacy workers never report back, so a task ends as `lost` as soon as it is sent.

use std::pin::Pin;
use std::sync::atomic::Ordering;

use proto::compat::core as compat;
use proto::compat::core::node_service_server::NodeService;
use tasks_protocol::heartbeat_interval;
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::workers::CONNECTIONS;
use super::{RpcResult, Service};
use crate::master::{Outbox, WorkerMessage};
use crate::queue::{Error, Heartbeat, Result};
use crate::task::{
    Assignment, AttemptId, AttemptResult, NOT_FOR_LEGACY, SCHEDULE_VARIABLES, SENT, Spec,
};
use crate::traces;

/// Commands that wait for a slow worker.
const COMMAND_LIMIT: usize = 64;

type Commands = mpsc::Sender<Result<compat::Response, Status>>;

impl Service {
    /// Sends heartbeats and results on behalf of a legacy worker.
    async fn act_as_worker(&self, session: &str, commands: &Commands) -> Result<()> {
        let (outbox, mut messages) = Outbox::new(COMMAND_LIMIT);
        let mut heartbeat = Heartbeat {
            session: session.to_owned(),
            worker: format!("legacy-{}", &session[..8]),
            slots: COMMAND_LIMIT as u32,
            is_legacy: true,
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
                    if self.master.renew(heartbeat.clone()).await?.is_none() {
                        return Err(Error::Conflict("the lease has expired; reconnect".into()));
                    }
                }
                Some(message) = messages.recv() => {
                    if let WorkerMessage::Assign(tasks) = message {
                        for Assignment { attempt_id, mut spec, parent_span } in tasks {
                            // The trace ends here, because the message has no field for it.
                            let _span = traces::send(&parent_span, attempt_id, None);
                            spec.env.retain(|name, _| !SCHEDULE_VARIABLES.contains(&&**name));
                            self.send(session, commands, attempt_id, &spec).await?;
                        }
                    }
                }
                () = commands.closed() => return Ok(()),
            }
        }
    }

    async fn send(
        &self,
        session: &str,
        commands: &Commands,
        attempt_id: AttemptId,
        spec: &Spec,
    ) -> Result<()> {
        let fields = serde_json::json!(spec);
        let result = match NOT_FOR_LEGACY.iter().find(|field| fields.get(field).is_some()) {
            Some(field) => {
                let reason = format!("a legacy worker cannot run a task with `{field}`");
                AttemptResult { reason, ..AttemptResult::default() }
            }
            None => {
                let command = compat::Response { data: spec.command_line() };
                if commands.send(Ok(command)).await.is_err() {
                    return Ok(());
                }
                AttemptResult { reason: SENT.into(), ..AttemptResult::default() }
            }
        };
        let input = (session.to_owned(), attempt_id, result);
        self.master
            .change(input, |txn, (session, attempt_id, result)| {
                Box::pin(txn.finish_attempt(session, *attempt_id, result))
            })
            .await
    }
}

#[tonic::async_trait]
impl NodeService for Service {
    type AssignTaskStream = Pin<Box<dyn Stream<Item = Result<compat::Response, Status>> + Send>>;

    async fn report_status(&self, _: Request<compat::Request>) -> RpcResult<compat::Response> {
        Ok(Response::new(compat::Response { data: "ok".into() }))
    }

    async fn assign_task(&self, _: Request<compat::Request>) -> RpcResult<Self::AssignTaskStream> {
        let (commands, responses) = mpsc::channel(COMMAND_LIMIT);
        let service = self.clone();
        let mut shutdown = self.shutdown.clone();
        tokio::spawn(async move {
            let session = chassis::secret();
            let result = tokio::select! {
                result = service.act_as_worker(&session, &commands) => result,
                () = shutdown.requested() => Ok(()),
            };
            if let Err(error) = result {
                // The worker may be gone.
                let _ = commands.send(Err(error.into())).await;
            }
            // If this fails, the lease expires later.
            let ending = service.master.change(session, |txn, session: &String| {
                Box::pin(txn.end_session(session, "the worker has disconnected"))
            });
            let _ = ending.await;
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(responses))))
    }
}
