//! The master's gRPC services: `ensemble.tasks.v1`, and `core.NodeService` from the original spec
//! (`docs/origin.md`).

mod compat;
mod faulty;
mod workers;

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::middleware::from_fn_with_state;
use chassis::status::status_with_reason;
use chassis::telemetry::Span;
use chassis::{Flow, NetworkFaults, RpcResult, Services, Shutdown, Traffic, rejectable};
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
use crate::access::{Access, Denial, Right};
use crate::client::wire;
use crate::master::Master;
use crate::network;
use crate::queue::Error;
use crate::schedule::Schedule;
use crate::task::{Action, Event, Filter, SPEC_LIMIT};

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
    pub(crate) traffic: Traffic,
    /// The `service.instance.id` of this process.
    pub(crate) instance: Arc<str>,
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        let message = error.to_string();
        match error {
            Error::Invalid(field, reason) => chassis::status::invalid(&field, reason),
            Error::NotFound(_) => Self::not_found(message),
            Error::Conflict(_) => Self::already_exists(message),
            Error::Busy => chassis::status::exhausted(message, Duration::from_secs(1)),
            Error::Database(_) => {
                let domain = "ensemble.tasks";
                let reason = "DATABASE";
                status_with_reason(domain, Code::Unavailable, reason, message, [])
            }
        }
    }
}

impl From<Denial> for Status {
    fn from(denial: Denial) -> Self {
        match denial {
            Denial::Unauthenticated(reason) => Self::unauthenticated(reason),
            Denial::Forbidden(reason) => Self::permission_denied(reason),
        }
    }
}

/// Whether the token of a request has [`Right::Submit`]. It is an extension of the request.
#[derive(Clone, Copy)]
struct MaySubmit(Result<(), Denial>);

/// Returns the message of a request that changes something, if its token allows that.
fn change<T>(request: Request<T>) -> Result<T, Status> {
    request.extensions().get::<MaySubmit>().expect("every request is checked").0?;
    Ok(request.into_inner())
}

impl Service {
    /// The services of both ports. Every call must send a token, if there is one.
    pub(crate) fn services(
        &self,
        access: Arc<Access>,
        rest_address: SocketAddr,
        rest: axum::Router,
    ) -> Services {
        let check = |right| {
            let access = access.clone();
            move |mut request: Request<()>| {
                let header = request.metadata().get("authorization");
                let header = header.and_then(|header| header.to_str().ok());
                access.check(header, right)?;
                let may_submit = MaySubmit(access.check(header, Right::Submit));
                request.extensions_mut().insert(may_submit);
                Ok(request)
            }
        };
        let tasks = TaskServiceServer::new(self.clone()).max_decoding_message_size(MESSAGE_LIMIT);
        let workers = WorkerServiceServer::new(self.clone());
        let workers = workers.max_decoding_message_size(MESSAGE_LIMIT);
        let legacy = NodeServiceServer::new(self.clone());
        let tasks = InterceptedService::new(tasks, check(Right::Read));
        let workers = InterceptedService::new(workers, check(Right::Work));
        let tasks = FaultyService::new(tasks, &self.network);
        let workers = FaultyService::new(workers, &self.network);
        let rest = rest.layer(from_fn_with_state(self.network.clone(), network::transmit_rest));
        // A legacy worker exits without a message when it is rejected.
        let check = check(Right::Work);
        let check_legacy = move |request: Request<()>| {
            check(request).inspect_err(|_: &Status| {
                tracing::warn!("rejected a legacy worker that did not send the token");
            })
        };
        let services = Services::default();
        let services =
            if access.has_token() { services.with_token_check(|_| true) } else { services };
        services
            .with_ready(tasks.clone(), self.master.readiness())
            .with(workers)
            .with(InterceptedService::new(legacy, check_legacy))
            // The REST port serves gRPC too, so that a client needs to know only one address.
            .with_second_listener("the REST API", rest_address, Some(rest), tasks)
    }
}

impl Master {
    /// Cancels or retries every task that matches a filter, over as many transactions as it takes.
    /// Returns how many tasks were changed. Given a `start`, it stops after the first transaction
    /// that changes any, and also returns where to continue.
    pub(crate) async fn change_all(
        &self,
        filter: Filter,
        action: Action,
        start: Option<i64>,
    ) -> Result<(u64, Option<i64>), Error> {
        if filter == Filter::default() {
            // An empty filter selects everything, which is rarely intended.
            let reason = "specify ids, a state, labels, a worker, a schedule or a command";
            return Err(Error::Invalid("filter".into(), reason.into()));
        }
        // All pages share one permit, because a request that has changed tasks can't be rejected.
        let permit = Arc::new(self.admit(filter.size())?);
        let mut total = 0;
        let mut cursor = start.or(Some(0));
        while let Some(after) = cursor.filter(|_| start.is_none() || total == 0) {
            let input = (action, filter.clone(), after, permit.clone());
            let page = self.change(input, |txn, (action, filter, after, _)| {
                Box::pin(txn.change_page(*action, filter, *after))
            });
            let (count, next) = page.await?;
            total += count;
            cursor = next;
        }
        if total == 0 && start.unwrap_or(0) == 0 {
            // Fails for an unknown id.
            for id in filter.ids {
                let task = self.reader().task(id).await?;
                if action == Action::Retry && task.state.is_final() {
                    return Err(Error::Conflict(if task.spec.at_most_once && task.attempt > 0 {
                        format!("task {id} can run at most once; submit a new task instead")
                    } else {
                        format!("task {id} must wait for another task; retry that one first")
                    }));
                }
            }
        }
        Ok((total, cursor))
    }

    /// Returns the schedules. Callers who can't change them don't see their variables' values.
    pub(crate) async fn schedules(&self, may_submit: bool) -> Result<Vec<Schedule>, Error> {
        let mut schedules = self.reader().schedules().await?;
        schedules.iter_mut().filter(|_| !may_submit).for_each(Schedule::hide_values);
        Ok(schedules)
    }

    pub(crate) async fn put_schedule(
        &self,
        new: Schedule,
        keep_paused: bool,
    ) -> Result<Schedule, Error> {
        self.change((new, keep_paused), |txn, (new, keep)| Box::pin(txn.put_schedule(new, *keep)))
            .await
    }

    pub(crate) async fn pause_schedule(
        &self,
        name: String,
        paused: bool,
    ) -> Result<Schedule, Error> {
        self.change((name, paused), |txn, (name, paused)| {
            Box::pin(txn.pause_schedule(name, *paused))
        })
        .await
    }

    pub(crate) async fn run_schedule(&self, name: String, key: String) -> Result<i64, Error> {
        let input = (name, key, Span::current());
        self.change(input, |txn, (name, key, span)| Box::pin(txn.run_schedule(name, key, span)))
            .await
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
                    Err(Error::Database("this master is shutting down; reconnect".into()))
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
        let spec = wire::required("spec", change(request)?.spec)?;
        let id = self.master.submit(wire::read_spec(spec)?).await?;
        Ok(Response::new(pb::SubmitResponse { id }))
    }

    async fn submit_batch(
        &self,
        request: Request<pb::SubmitBatchRequest>,
    ) -> RpcResult<pb::SubmitBatchResponse> {
        let specs = change(request)?.specs.into_iter().map(wire::read_spec);
        let ids = self.master.submit_batch(specs.collect::<Result<_, _>>()?).await?;
        Ok(Response::new(pb::SubmitBatchResponse { ids }))
    }

    async fn get(&self, request: Request<pb::GetRequest>) -> RpcResult<pb::GetResponse> {
        let details = self.master.reader().details(request.get_ref().id).await?;
        Ok(rejectable(Response::new(wire::write_details(details))))
    }

    async fn list(&self, request: Request<pb::ListRequest>) -> RpcResult<pb::ListResponse> {
        let pb::ListRequest { filter, before, limit } = request.into_inner();
        let filter = wire::read_filter(filter)?;
        let tasks = self.master.reader().list(&filter, before, limit).await?;
        let tasks = tasks.into_iter().map(wire::write_task).collect();
        Ok(rejectable(Response::new(pb::ListResponse { tasks })))
    }

    async fn follow(&self, request: Request<pb::FollowRequest>) -> RpcResult<Self::FollowStream> {
        let pb::FollowRequest { id, attempt, no_wait } = request.into_inner();
        let events = self.master.events(id, attempt, no_wait, self.shutdown.clone()).await?;
        let events = events.map(|event| {
            Ok(match event? {
                Event::Output(chunk) => {
                    let data = chunk.data.into();
                    let error = chunk.is_error;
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
        let pb::CancelRequest { filter, after } = change(request)?;
        let filter = wire::read_filter(filter)?;
        let (count, next) = self.master.change_all(filter, Action::Cancel, after).await?;
        Ok(Response::new(pb::CancelResponse { count, next }))
    }

    async fn retry(&self, request: Request<pb::RetryRequest>) -> RpcResult<pb::RetryResponse> {
        let pb::RetryRequest { filter, after } = change(request)?;
        let filter = wire::read_filter(filter)?;
        let (count, next) = self.master.change_all(filter, Action::Retry, after).await?;
        Ok(Response::new(pb::RetryResponse { count, next }))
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
        let draining = self.master.change(change(request)?, |txn, request| {
            if request.temporary {
                Box::pin(txn.drain_temporarily(&request.name, !request.resume))
            } else {
                Box::pin(txn.drain(&request.name, !request.resume))
            }
        });
        draining.await?;
        Ok(Response::new(pb::DrainWorkerResponse {}))
    }

    async fn list_schedules(
        &self,
        request: Request<pb::ListSchedulesRequest>,
    ) -> RpcResult<pb::ListSchedulesResponse> {
        let schedules = self.master.schedules(change(request).is_ok()).await?;
        let schedules = schedules.into_iter().map(wire::write_schedule).collect();
        Ok(rejectable(Response::new(pb::ListSchedulesResponse { schedules })))
    }

    async fn put_schedule(
        &self,
        request: Request<pb::PutScheduleRequest>,
    ) -> RpcResult<pb::PutScheduleResponse> {
        let pb::PutScheduleRequest { schedule, keep_paused } = change(request)?;
        let schedule = wire::read_schedule(wire::required("schedule", schedule)?)?;
        let put = self.master.put_schedule(schedule, keep_paused).await?;
        let schedule = Some(wire::write_schedule(put));
        Ok(Response::new(pb::PutScheduleResponse { schedule }))
    }

    async fn remove_schedule(
        &self,
        request: Request<pb::RemoveScheduleRequest>,
    ) -> RpcResult<pb::RemoveScheduleResponse> {
        let name = change(request)?.name;
        self.master.change(name, |txn, name| Box::pin(txn.remove_schedule(name))).await?;
        Ok(Response::new(pb::RemoveScheduleResponse {}))
    }

    async fn pause_schedule(
        &self,
        request: Request<pb::PauseScheduleRequest>,
    ) -> RpcResult<pb::PauseScheduleResponse> {
        let pb::PauseScheduleRequest { name, resume } = change(request)?;
        let schedule = Some(wire::write_schedule(self.master.pause_schedule(name, !resume).await?));
        Ok(Response::new(pb::PauseScheduleResponse { schedule }))
    }

    async fn run_schedule(
        &self,
        request: Request<pb::RunScheduleRequest>,
    ) -> RpcResult<pb::RunScheduleResponse> {
        let pb::RunScheduleRequest { name, key } = change(request)?;
        let task = self.master.run_schedule(name, key).await?;
        Ok(Response::new(pb::RunScheduleResponse { task }))
    }

    async fn list_runs(
        &self,
        request: Request<pb::ListRunsRequest>,
    ) -> RpcResult<pb::ListRunsResponse> {
        let pb::ListRunsRequest { name, limit } = request.into_inner();
        let runs = self.master.reader().runs(&name, limit).await?;
        Ok(Response::new(pb::ListRunsResponse {
            runs: runs.into_iter().map(wire::write_run).collect(),
        }))
    }
}
