//! The gRPC services of a master: `ensemble.tasks.v1`, and `core.NodeService` of the course
//! document (`docs/origin.md`).

mod compat;
mod faulty;
mod workers;

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use axum::middleware::from_fn_with_state;
use chassis::server::status::status_with_reason;
use chassis::{Flow, NetworkFaults, Services, Shutdown};
use proto::compat::core::node_service_server::NodeServiceServer;
use proto::ensemble::tasks::v1 as pb;
use proto::ensemble::tasks::v1::task_service_server::{TaskService, TaskServiceServer};
use proto::ensemble::tasks::v1::worker_service_server::WorkerServiceServer;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::service::interceptor::InterceptedService;
use tonic::{Code, Request, Response, Status};

use self::faulty::FaultyService;
use crate::access::Access;
use crate::client::wire;
use crate::master::Master;
use crate::network;
use crate::queue::{Action, Error};
use crate::task::{Event, Filter, SPEC_LIMIT};

/// The maximum size of a message.
const MESSAGE_LIMIT: usize = 4 * SPEC_LIMIT;
/// The number of output chunks that are buffered for a slow client.
const EVENT_LIMIT: usize = 16;

/// The services of one master. Clones share it.
#[derive(Clone)]
pub(crate) struct Service {
    pub(crate) master: Master,
    pub(crate) shutdown: Shutdown,
    pub(crate) network: NetworkFaults,
}

type RpcResult<T> = Result<Response<T>, Status>;

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        let message = error.to_string();
        match error {
            Error::Invalid(field, reason) => chassis::server::status::invalid(&field, reason),
            Error::NotFound(_) => Self::not_found(message),
            Error::Conflict(_) => Self::already_exists(message),
            Error::Database(_) => {
                let (domain, reason) = ("ensemble.tasks", "DATABASE");
                status_with_reason(domain, Code::Unavailable, reason, message, [])
            }
        }
    }
}

impl Service {
    /// The services of both ports. Every call must send the token, if there is one.
    pub(crate) fn services(
        &self,
        access: Arc<Access>,
        rest_address: SocketAddr,
        rest: axum::Router,
    ) -> Services {
        let check = move |request: Request<()>| {
            let header = request.metadata().get("authorization");
            let header = header.and_then(|header| header.to_str().ok());
            access.check(header).map_err(Status::unauthenticated)?;
            Ok(request)
        };
        let tasks = TaskServiceServer::new(self.clone()).max_decoding_message_size(MESSAGE_LIMIT);
        let workers = WorkerServiceServer::new(self.clone());
        let workers = workers.max_decoding_message_size(MESSAGE_LIMIT);
        let legacy = NodeServiceServer::new(self.clone());
        let tasks = InterceptedService::new(tasks, check.clone());
        let workers = InterceptedService::new(workers, check.clone());
        let tasks = FaultyService::new(tasks, &self.network);
        let workers = FaultyService::new(workers, &self.network);
        let rest = rest.layer(from_fn_with_state(self.network.clone(), network::transmit_rest));
        // A legacy worker exits without a message when it is rejected.
        let check_legacy = move |request: Request<()>| {
            check(request).inspect_err(|_: &Status| {
                tracing::warn!("a legacy worker without the token is rejected");
            })
        };
        Services::default()
            .with_ready(tasks.clone(), self.master.readiness())
            .with(workers)
            .with(InterceptedService::new(legacy, check_legacy))
            .with_rest(rest_address, rest, tasks)
    }
}

impl Master {
    /// Cancels or retries everything that matches a filter, one transaction after the other.
    /// Returns the number of tasks.
    pub(crate) async fn change_all(&self, filter: Filter, action: Action) -> Result<u64, Error> {
        if filter == Filter::default() {
            // An empty filter selects everything, which is rarely intended.
            let reason =
                "it is empty: name ids, a state, labels, a worker, a schedule or a command";
            return Err(Error::Invalid("filter".into(), reason.into()));
        }
        let (mut total, mut cursor) = (0, Some(0));
        while let Some(after) = cursor {
            let page = self
                .change((action, filter.clone(), after), |txn, (action, filter, after)| {
                    Box::pin(txn.change_page(*action, filter, *after))
                });
            let (count, next) = page.await?;
            (total, cursor) = (total + count, next);
        }
        if total == 0 {
            // Fails for an unknown id.
            for id in filter.ids {
                self.reader().task(id).await?;
            }
        }
        Ok(total)
    }

    /// The output of a task as a stream: see [`Master::follow`]. A wrong id is an error of this
    /// call, not of the stream.
    pub(crate) async fn events(
        &self,
        id: i64,
        attempt: u32,
        no_wait: bool,
        mut shutdown: Shutdown,
    ) -> Result<ReceiverStream<Result<Event, Error>>, Error> {
        let subscription = self.subscribe(id);
        let task = self.reader().task(id).await?;
        if no_wait && attempt > task.attempt {
            return Err(Error::NotFound(format!("task {id} has no attempt {attempt}")));
        }
        let (sender, events) = mpsc::channel(EVENT_LIMIT);
        let master = self.clone();
        tokio::spawn(async move {
            let followed = tokio::select! {
                followed = master.follow(task, subscription, attempt, no_wait, &sender) => followed,
                () = shutdown.requested() => {
                    Err(Error::Database("this master is shutting down: reconnect".into()))
                }
            };
            if let Err(error) = followed {
                // The client may be gone.
                let _ = sender.send(Err(error)).await;
            }
        });
        Ok(ReceiverStream::new(events))
    }
}

#[tonic::async_trait]
impl TaskService for Service {
    type FollowStream = Pin<Box<dyn Stream<Item = Result<pb::FollowResponse, Status>> + Send>>;

    async fn submit(&self, request: Request<pb::SubmitRequest>) -> RpcResult<pb::SubmitResponse> {
        let spec = wire::required("spec", request.into_inner().spec)?;
        let id = self.master.submit(wire::read_spec(spec)?).await?;
        Ok(Response::new(pb::SubmitResponse { id }))
    }

    async fn get(&self, request: Request<pb::GetRequest>) -> RpcResult<pb::GetResponse> {
        let details = self.master.reader().details(request.get_ref().id).await?;
        Ok(Response::new(wire::write_details(details)))
    }

    async fn list(&self, request: Request<pb::ListRequest>) -> RpcResult<pb::ListResponse> {
        let pb::ListRequest { filter, before, limit } = request.into_inner();
        let filter = wire::read_filter(filter)?;
        let tasks = self.master.reader().list(&filter, before, limit).await?;
        let tasks = tasks.into_iter().map(wire::write_task).collect();
        Ok(Response::new(pb::ListResponse { tasks }))
    }

    async fn follow(&self, request: Request<pb::FollowRequest>) -> RpcResult<Self::FollowStream> {
        let pb::FollowRequest { id, attempt, no_wait } = request.into_inner();
        let events = self.master.events(id, attempt, no_wait, self.shutdown.clone()).await?;
        let events = events.map(|event| {
            Ok(match event? {
                Event::Output(chunk) => {
                    let (data, error) = (chunk.data.into(), chunk.is_error);
                    pb::FollowResponse { data, error, task: None }
                }
                Event::Task(task) => {
                    let task = Some(wire::write_task(*task));
                    pb::FollowResponse { task, ..pb::FollowResponse::default() }
                }
            })
        });
        Ok(Response::new(Box::pin(network::transmit_each(events, &self.network, Flow::Outgoing))))
    }

    async fn cancel(&self, request: Request<pb::CancelRequest>) -> RpcResult<pb::CancelResponse> {
        let filter = wire::read_filter(request.into_inner().filter)?;
        let count = self.master.change_all(filter, Action::Cancel).await?;
        Ok(Response::new(pb::CancelResponse { count }))
    }

    async fn retry(&self, request: Request<pb::RetryRequest>) -> RpcResult<pb::RetryResponse> {
        let filter = wire::read_filter(request.into_inner().filter)?;
        let count = self.master.change_all(filter, Action::Retry).await?;
        Ok(Response::new(pb::RetryResponse { count }))
    }

    async fn list_workers(
        &self,
        _: Request<pb::ListWorkersRequest>,
    ) -> RpcResult<pb::ListWorkersResponse> {
        let workers = self.master.reader().workers().await?;
        let workers = workers.into_iter().map(wire::write_worker).collect();
        Ok(Response::new(pb::ListWorkersResponse { workers }))
    }

    async fn drain_worker(
        &self,
        request: Request<pb::DrainWorkerRequest>,
    ) -> RpcResult<pb::DrainWorkerResponse> {
        let pb::DrainWorkerRequest { name, resume } = request.into_inner();
        let drain = (name, !resume);
        self.master.change(drain, |txn, (name, drain)| Box::pin(txn.drain(name, *drain))).await?;
        Ok(Response::new(pb::DrainWorkerResponse {}))
    }

    async fn list_schedules(
        &self,
        _: Request<pb::ListSchedulesRequest>,
    ) -> RpcResult<pb::ListSchedulesResponse> {
        let schedules = self.master.reader().schedules().await?;
        let schedules = schedules.into_iter().map(wire::write_schedule).collect();
        Ok(Response::new(pb::ListSchedulesResponse { schedules }))
    }

    async fn put_schedule(
        &self,
        request: Request<pb::PutScheduleRequest>,
    ) -> RpcResult<pb::PutScheduleResponse> {
        let schedule = wire::required("schedule", request.into_inner().schedule)?;
        let schedule = wire::read_schedule(schedule)?;
        let put = self.master.change(schedule, |txn, it| Box::pin(txn.put_schedule(it))).await?;
        let schedule = Some(wire::write_schedule(put));
        Ok(Response::new(pb::PutScheduleResponse { schedule }))
    }

    async fn remove_schedule(
        &self,
        request: Request<pb::RemoveScheduleRequest>,
    ) -> RpcResult<pb::RemoveScheduleResponse> {
        let name = request.into_inner().name;
        self.master.change(name, |txn, name| Box::pin(txn.remove_schedule(name))).await?;
        Ok(Response::new(pb::RemoveScheduleResponse {}))
    }
}
