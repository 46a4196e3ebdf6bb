//! The typed client. Submissions carry an idempotency key, so when a master fails, the client can
//! safely retry any request on the next master.

pub mod compat;
pub(crate) mod master_connection;
pub(crate) mod wire;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use chassis::client::channel::{Channel, Connector};
use chassis::client::{AnyNode, CallError, request};
use chassis::status::Parsed;
use proto::ensemble::tasks::v1 as pb;
use proto::ensemble::tasks::v1::task_service_client::TaskServiceClient;
use tokio_stream::StreamExt as _;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::schedule::{Run, Schedule};
use crate::task::{Action, Chunk, Details, Event, Filter, SPEC_LIMIT, Spec, Task, Worker};

/// The maximum size of a message: a page of large tasks.
const MESSAGE_LIMIT: usize = 64 * SPEC_LIMIT;
/// How long one of several masters may take, so that a paused one leaves time for the others.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);

/// A client of the masters. Clones share the connection.
///
/// A call fails if a master rejects it, or if none responds before the deadline.
#[derive(Clone, Debug)]
pub struct Client {
    masters: AnyNode,
    token: Option<Arc<str>>,
    /// The time limit for a request to one master.
    attempt_timeout: Duration,
}

/// Adds the token to a request.
///
/// # Errors
///
/// The token is not a valid header value.
pub fn authorized<T>(mut request: Request<T>, token: Option<&str>) -> anyhow::Result<Request<T>> {
    if let Some(token) = token {
        let header = MetadataValue::try_from(format!("Bearer {token}"));
        let header = header.context("the token contains characters that a header cannot hold")?;
        request.metadata_mut().insert("authorization", header);
    }
    Ok(request)
}

fn read<T>(parsed: Parsed<T>) -> Result<T, CallError> {
    parsed.map_err(|error| {
        CallError::Rejected(Status::internal(format!("the response is malformed: {error}")))
    })
}

/// Calls a method of the service: `call!(self.cancel(message))`.
macro_rules! call {
    ($client:ident.$method:ident($message:expr)) => {
        $client.call($message, async |mut service, request| service.$method(request).await).await
    };
}

impl Client {
    /// Creates a client for the masters at these `host:port` addresses. Calls end by `deadline`.
    ///
    /// # Errors
    ///
    /// There is no address, or one is malformed.
    pub fn new(
        connector: Connector,
        addresses: &[String],
        deadline: Duration,
        token: Option<&str>,
    ) -> anyhow::Result<Self> {
        authorized(Request::new(()), token)?;
        let masters = AnyNode::new(connector, addresses, deadline)?;
        let attempt_timeout =
            if addresses.len() > 1 { ATTEMPT_TIMEOUT.min(deadline / 2) } else { Duration::MAX };
        Ok(Self { masters, token: token.map(Into::into), attempt_timeout })
    }

    /// The same client with another deadline.
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        Self { masters: self.masters.with_deadline(deadline), ..self.clone() }
    }

    /// Returns a client for calls whose duration grows with the number of tasks they change.
    fn for_long_call(&self) -> Self {
        Self { attempt_timeout: Duration::MAX, ..self.clone() }
    }

    async fn call<M: Clone + Sync, A, F>(
        &self,
        message: M,
        send: impl Fn(TaskServiceClient<Channel>, Request<M>) -> F + Sync,
    ) -> Result<A, CallError>
    where
        A: Send,
        F: Future<Output = Result<Response<A>, Status>> + Send,
    {
        let call = self.masters.call_within(self.attempt_timeout, |channel, timeout| {
            let request = authorized(request(message.clone(), timeout), self.token.as_deref());
            let client = TaskServiceClient::new(channel).max_decoding_message_size(MESSAGE_LIMIT);
            send(client, request.expect("the token was checked"))
        });
        call.await.map_err(compat::explain)
    }

    /// Submits a task, and returns its id.
    pub async fn submit(&self, mut spec: Spec) -> Result<i64, CallError> {
        if spec.key.is_empty() {
            spec.key = chassis::secret();
        }
        let spec = Some(wire::write_spec(spec));
        Ok(call!(self.submit(pb::SubmitRequest { spec }))?.id)
    }

    /// Submits all of these tasks or none, and returns their ids in the same order.
    pub async fn submit_batch(&self, mut specs: Vec<Spec>) -> Result<Vec<i64>, CallError> {
        let prefix = chassis::secret();
        for (number, spec) in specs.iter_mut().enumerate().filter(|(_, it)| it.key.is_empty()) {
            spec.key = format!("{prefix}-{number}");
        }
        let specs = specs.into_iter().map(wire::write_spec).collect();
        Ok(call!(self.submit_batch(pb::SubmitBatchRequest { specs }))?.ids)
    }

    /// Returns a task with its earlier attempts and its subtasks.
    pub async fn show(&self, id: i64) -> Result<Details, CallError> {
        read(wire::read_details(call!(self.get(pb::GetRequest { id }))?))
    }

    /// Returns up to `limit` tasks, newest first. `before` is 0, or the smallest id on the previous
    /// page.
    pub async fn list(
        &self,
        filter: Filter,
        before: i64,
        limit: u32,
    ) -> Result<Vec<Task>, CallError> {
        let filter = Some(wire::write_filter(filter));
        let tasks = call!(self.list(pb::ListRequest { filter, before, limit }))?.tasks;
        read(tasks.into_iter().map(wire::read_task).collect())
    }

    /// Follows the output of a task until it finishes, or with `no_wait` reads the existing output.
    /// `attempt` is 0 for the latest attempt and those that follow.
    pub fn follow(&self, id: i64, attempt: u32, no_wait: bool) -> OutputStream {
        let request = pb::FollowRequest { id, attempt, no_wait };
        OutputStream {
            client: self.clone(),
            request,
            events: None,
            attempt,
            returned_chunks: 0,
            received_chunks: 0,
        }
    }

    /// Cancels tasks, and returns how many were canceled.
    pub async fn cancel(&self, filter: Filter) -> Result<u64, CallError> {
        Ok(self.change(Action::Cancel, filter, None).await?.0)
    }

    /// Requeues finished tasks, and returns how many were requeued.
    pub async fn retry(&self, filter: Filter) -> Result<u64, CallError> {
        Ok(self.change(Action::Retry, filter, None).await?.0)
    }

    /// Cancels or retries all tasks that match, or only a page of them if `after` is set. The first
    /// page comes after 0. Returns how many were changed, and the `after` of the next page.
    pub async fn change(
        &self,
        action: Action,
        filter: Filter,
        after: Option<i64>,
    ) -> Result<(u64, Option<i64>), CallError> {
        let client = self.for_long_call();
        let filter = Some(wire::write_filter(filter));
        if action == Action::Cancel {
            let page = call!(client.cancel(pb::CancelRequest { filter, after }))?;
            Ok((page.count, page.next))
        } else {
            let page = call!(client.retry(pb::RetryRequest { filter, after }))?;
            Ok((page.count, page.next))
        }
    }

    /// Returns the workers, sorted by name.
    pub async fn workers(&self) -> Result<Vec<Worker>, CallError> {
        let workers = call!(self.list_workers(pb::ListWorkersRequest {}))?.workers;
        Ok(workers.into_iter().map(wire::read_worker).collect())
    }

    /// Stops or resumes assigning tasks to a worker.
    pub async fn drain(&self, name: &str, resume: bool) -> Result<(), CallError> {
        let message = pb::DrainWorkerRequest { name: name.to_owned(), resume, temporary: false };
        call!(self.drain_worker(message)).map(|_| ())
    }

    /// Like [`Self::drain`], but the drain ends when the worker restarts. Resuming leaves an
    /// ordinary drain in force.
    pub async fn drain_temporarily(&self, name: &str, resume: bool) -> Result<(), CallError> {
        let message = pb::DrainWorkerRequest { name: name.to_owned(), resume, temporary: true };
        call!(self.drain_worker(message)).map(|_| ())
    }

    /// Returns the schedules, sorted by name.
    pub async fn schedules(&self) -> Result<Vec<Schedule>, CallError> {
        let schedules = call!(self.list_schedules(pb::ListSchedulesRequest {}))?.schedules;
        read(schedules.into_iter().map(wire::read_schedule).collect())
    }

    /// Adds a schedule or replaces the one with the same name, and returns it with `next_at` set. A
    /// paused schedule stays paused.
    pub async fn put_schedule(&self, schedule: Schedule) -> Result<Schedule, CallError> {
        let schedule = Some(wire::write_schedule(schedule));
        let put = call!(self.put_schedule(pb::PutScheduleRequest { schedule, keep_paused: true }))?
            .schedule;
        read(wire::required("schedule", put).and_then(wire::read_schedule))
    }

    /// Pauses or resumes a schedule.
    pub async fn pause_schedule(&self, name: &str, resume: bool) -> Result<Schedule, CallError> {
        let message = pb::PauseScheduleRequest { name: name.to_owned(), resume };
        let schedule = call!(self.pause_schedule(message))?.schedule;
        read(wire::required("schedule", schedule).and_then(wire::read_schedule))
    }

    /// Starts a run of a schedule now. Returns the id of its first task.
    pub async fn run_schedule(&self, name: &str) -> Result<i64, CallError> {
        let message = pb::RunScheduleRequest { name: name.to_owned(), key: chassis::secret() };
        Ok(call!(self.run_schedule(message))?.task)
    }

    /// Returns up to `limit` runs of a schedule, the newest first.
    pub async fn runs(&self, name: &str, limit: u32) -> Result<Vec<Run>, CallError> {
        let runs =
            call!(self.list_runs(pb::ListRunsRequest { name: name.to_owned(), limit }))?.runs;
        read(runs.into_iter().map(wire::read_run).collect())
    }

    /// Removes a schedule. Its tasks stay.
    pub async fn remove_schedule(&self, name: &str) -> Result<(), CallError> {
        let message = pb::RemoveScheduleRequest { name: name.to_owned() };
        call!(self.remove_schedule(message)).map(|_| ())
    }
}

/// The output of a task. When the master fails, the stream resumes on another one and skips the
/// chunks that it has already returned.
#[derive(Debug)]
pub struct OutputStream {
    client: Client,
    request: pb::FollowRequest,
    events: Option<Streaming<pb::FollowResponse>>,
    /// The attempt whose output is being streamed.
    attempt: u32,
    /// How many of that attempt's chunks have been returned.
    returned_chunks: usize,
    /// How many of that attempt's chunks have arrived on this connection.
    received_chunks: usize,
}

impl OutputStream {
    /// Returns the next event, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Event>, CallError> {
        loop {
            let events = match &mut self.events {
                Some(events) => events,
                None => {
                    let Client { masters, token, attempt_timeout } = &self.client;
                    let call = masters.call_within(*attempt_timeout, |channel, _| {
                        let request = authorized(Request::new(self.request), token.as_deref());
                        let mut client = TaskServiceClient::new(channel);
                        client = client.max_decoding_message_size(MESSAGE_LIMIT);
                        let request = request.expect("the token was checked");
                        async move { client.follow(request).await }
                    });
                    self.received_chunks = 0;
                    self.events.insert(call.await?)
                }
            };
            match events.next().await {
                None => return Ok(None),
                Some(Ok(pb::FollowResponse { task: Some(task), .. })) => {
                    let task = read(wire::read_task(task))?;
                    if self.request.attempt == 0 && task.attempt != self.attempt {
                        self.attempt = task.attempt;
                        self.returned_chunks = 0;
                        self.received_chunks = 0;
                    }
                    return Ok(Some(Event::Task(Box::new(task))));
                }
                Some(Ok(pb::FollowResponse { data, error, task: None })) => {
                    self.received_chunks += 1;
                    if self.received_chunks > self.returned_chunks {
                        self.returned_chunks = self.received_chunks;
                        let chunk = Chunk { data: data.into(), is_error: error };
                        return Ok(Some(Event::Output(chunk)));
                    }
                }
                Some(Err(status)) if status.code() == Code::NotFound => {
                    return Err(CallError::Rejected(status));
                }
                // The next call finds another master, or fails.
                Some(Err(_)) => self.events = None,
            }
        }
    }
}
