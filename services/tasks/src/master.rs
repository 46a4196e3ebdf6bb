//! The core of a master: a single writer that makes every change to the database and assigns tasks
//! to workers.
//!
//! All durable state is in the database: after a crash the next master reads it, and workers
//! reconnect. Requests that arrive while a transaction is being written share the next transaction
//! (group commit). As a result, a busy master writes large transactions and an idle one responds at
//! once.

mod clock;
mod contacts;
mod dispatch;
mod health;
mod metrics;
mod outbox;
mod output;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chassis::clock::{Stopwatch, timeout};
use chassis::telemetry::{PeerStatus, Reachability, Span};
use chassis::{Chassis, Events, advice, log_limited};
use serde::{Deserialize, Serialize};
use sqlx::{AnyConnection, Connection as _};
use tasks_protocol::FailureDetector;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior};
use tracing::{info, warn};

use self::clock::Clock;
use self::contacts::Contact;
use self::dispatch::{Assignments, Session, Sessions, WorkerView};
use self::health::Health;
pub(crate) use self::metrics::Metrics;
pub(crate) use self::outbox::Outbox;
use self::output::Subscribers;
use crate::database::{DEADLINE, Database};
use crate::queue::{
    Counts, Effect, Error, FinishedTask, Heartbeat, NewTask, Reader, Reconciliation, Result,
    Transaction,
};
use crate::task::{
    Assignment, AttemptId, BATCH_TASKS_LIMIT, SPEC_LIMIT, Spec, State, check_limits, now_ms,
};
use crate::traces::{self, ScheduleTraces};

/// How long a task may be due with nothing running before the master reports that it's stuck.
const UNASSIGNED_MS: i64 = 3_000;
/// The capacity of the request queue. Senders wait when it is full.
const QUEUE_LIMIT: usize = 4_096;
/// Limits the submissions, cancellations and retries that wait for the database, in bytes.
/// Heartbeats wait behind them, so a burst would otherwise end the leases of healthy workers.
const SUBMITTED_BYTES_LIMIT: usize = 16 * SPEC_LIMIT;
/// Each of them counts as at least this many bytes, which limits their number to 1,024.
const MIN_SUBMISSION_BYTES: usize = 16 << 10;
/// The maximum number of requests in one transaction.
const BATCH_LIMIT: usize = 512;
/// Above this many requests, half of them wait for the next transaction. That way, some clients can
/// send requests while others' are being written, instead of all waiting for the disk.
const SPLIT_LIMIT: usize = 16;
/// The interval for polling due tasks, and the changes of other masters.
const TICK: Duration = Duration::from_millis(200);
/// The interval for checking leases, deadlines and the clock.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A transaction that has taken this long leaves its remaining requests to the next one.
const BUDGET: Duration = Duration::from_millis(500);
/// After an outage, workers get this long to report before schedules run. Otherwise, a task that
/// finished during the outage would still look unfinished and cause a run to be skipped.
const RECONNECT_TIME: Duration = Duration::from_secs(3);

/// A message for a worker. All messages share one channel, so that they arrive in order.
#[derive(Debug)]
pub(crate) enum WorkerMessage {
    Assign(Vec<Assignment>),
    Stop(AttemptId),
    /// Responds to the heartbeat with this number. `None` if the lease has expired.
    Renewed(u64, Option<Reconciliation>),
    /// All reports up to this number are in the database.
    Acknowledged(u64),
    /// Closes the connection with an error.
    Close(Box<dyn std::error::Error + Send + Sync>),
}

type BoxFuture<'t, T> = Pin<Box<dyn Future<Output = T> + Send + 't>>;
/// A change to the database. It is only retried if its transaction definitely failed.
pub(crate) type Change<I, T> =
    for<'t, 'c> fn(&'t mut Transaction<'c>, &'t I) -> BoxFuture<'t, Result<T>>;

/// A [`PendingChange`] with its types erased.
trait AnyChange: Send {
    fn apply<'t>(&'t mut self, txn: &'t mut Transaction<'_>) -> BoxFuture<'t, Result<()>>;
    /// Responds to the caller after the transaction has committed or failed.
    fn respond(self: Box<Self>, written: Result<()>);
}

/// A change, and the caller that waits for its outcome.
struct PendingChange<I, T> {
    input: I,
    change: Change<I, T>,
    outcome: Option<Result<T>>,
    caller: oneshot::Sender<Result<T>>,
}

impl<I: Send + Sync, T: Send> AnyChange for PendingChange<I, T> {
    fn apply<'t>(&'t mut self, txn: &'t mut Transaction<'_>) -> BoxFuture<'t, Result<()>> {
        Box::pin(async move {
            match (self.change)(txn, &self.input).await {
                Err(Error::Database(reason)) => Err(Error::Database(reason)),
                // A rejected request does not abort the transaction.
                outcome => {
                    self.outcome = Some(outcome);
                    Ok(())
                }
            }
        })
    }

    fn respond(self: Box<Self>, written: Result<()>) {
        let Self { outcome, caller, .. } = *self;
        // The caller may have timed out.
        let _ = caller.send(written.and_then(|()| outcome.expect("the change was made")));
    }
}

enum Job {
    /// A task without a key or dependencies. One statement inserts many of these.
    Submit(Box<(NewTask, OwnedSemaphorePermit)>, oneshot::Sender<Result<i64>>),
    Change(Box<dyn AnyChange>),
    /// A worker has connected.
    Attach(String, Session),
    /// A worker's connection with this number has closed.
    Detach(String, u64),
}

/// The state that a master reports to the console, the metrics and the checks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct View {
    /// Attempts that ended on the workers of this master since the start.
    ended: u64,
    /// Unfinished tasks in the database.
    queue: Counts,
    /// The workers that are connected to this master.
    pub workers: Vec<WorkerView>,
    /// The seconds until the lease expires, for each worker that is disconnected or silent.
    expiring: BTreeMap<String, u64>,
    /// The error of the last transaction, if it failed.
    database_error: Option<String>,
}

/// A handle to a master. Clones share it.
#[derive(Clone)]
pub(crate) struct Master(Arc<Shared>);

struct Shared {
    jobs: mpsc::Sender<Job>,
    /// Has a permit for each free byte of [`SUBMITTED_BYTES_LIMIT`].
    room: Arc<Semaphore>,
    reader: Reader,
    subscribers: Subscribers,
    view: Mutex<View>,
    health: Health,
    is_shared: bool,
    config: Config,
}

/// The settings of a master.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Config {
    /// How long workers keep running tasks without a master.
    pub(crate) lease: Duration,
    /// How long finished tasks are kept.
    pub(crate) retention: Duration,
    /// Whether notifications are stored.
    pub(crate) notifies: bool,
    /// Whether a task without a target runs on every worker, as in the original spec.
    pub(crate) broadcasts: bool,
}

/// The results of a committed transaction.
struct Committed {
    sessions: Sessions,
    assignments: Assignments,
    effects: Vec<Effect>,
    /// The id of each [`Job::Submit`], in order.
    ids: Vec<i64>,
    /// Changes from this position in the batch onward are left to the next transaction.
    postponed: usize,
}

/// The async task that writes for a [`Master`].
pub(crate) struct Writer {
    database: Database,
    connection: Option<AnyConnection>,
    shared: Arc<Shared>,
    jobs: mpsc::Receiver<Job>,
    sessions: Sessions,
    detector: FailureDetector<String>,
    contacts: BTreeMap<String, Contact>,
    reachability: Reachability,
    /// A worker appears in the metrics while its status is kept here.
    reported: Vec<PeerStatus>,
    events: Events,
    schedule_traces: ScheduleTraces,
    /// The start of the detector's clock.
    started: Stopwatch,
    clock: Clock,
    next_check: Instant,
    has_workers: bool,
    /// Whether periodic work is left.
    has_backlog: bool,
    /// Whether the last transaction has reached its commit.
    is_committing: bool,
}

impl Master {
    /// Creates a master and its writer.
    pub(crate) fn new(mut database: Database, config: Config, chassis: &Chassis) -> (Self, Writer) {
        database.idle_timeout = (config.lease / 5).clamp(CHECK_INTERVAL, 3 * CHECK_INTERVAL);
        let (sender, jobs) = mpsc::channel(QUEUE_LIMIT);
        let shared = Arc::new(Shared {
            jobs: sender,
            room: Arc::new(Semaphore::new(SUBMITTED_BYTES_LIMIT)),
            reader: Reader::new(&database),
            subscribers: Subscribers::default(),
            view: Mutex::default(),
            health: Health::default(),
            is_shared: database.is_shared,
            config,
        });
        let started = Instant::now();
        let writer = Writer {
            database,
            connection: None,
            shared: shared.clone(),
            jobs,
            sessions: Sessions::default(),
            detector: FailureDetector::default(),
            contacts: BTreeMap::new(),
            reachability: chassis.telemetry.reachability(),
            reported: Vec::new(),
            events: chassis.events.clone(),
            schedule_traces: ScheduleTraces::new(chassis.telemetry.clone()),
            started: Stopwatch::start(),
            clock: Clock::new(started, now_ms()),
            next_check: started,
            has_workers: false,
            has_backlog: false,
            is_committing: false,
        };
        (Self(shared), writer)
    }

    pub(crate) fn reader(&self) -> &Reader {
        &self.0.reader
    }

    pub(crate) fn lease(&self) -> Duration {
        self.0.config.lease
    }

    /// Whether the database is available and the scheduler runs.
    pub(crate) fn readiness(&self) -> watch::Receiver<bool> {
        self.0.health.readiness()
    }

    /// What the master waits for, and how to end the wait.
    pub(crate) fn waiting(&self) -> Option<String> {
        let Counts { ready, running, oldest_ms, .. } = self.view().queue;
        let is_stuck = 0 < ready && running == 0 && oldest_ms + UNASSIGNED_MS < now_ms();
        let workers = || {
            format!(
                "waits for a worker that can run its queued tasks; `ensemble tasks show ID` shows \
                 what a task needs, and if no worker is running, {}",
                advice::start("tasks", "task-worker")
            )
        };
        self.0.health.waiting().or_else(|| is_stuck.then(workers))
    }

    pub(crate) fn view(&self) -> View {
        self.0.view.lock().expect("no holder panics").clone()
    }

    /// Adds a task, which joins the current trace. It is on disk when this returns.
    pub(crate) async fn submit(&self, spec: Spec) -> Result<i64> {
        let permit = self.admit(spec.size().min(SPEC_LIMIT))?;
        let span = Span::current();
        let task = self.new_task(spec)?.with_parent_span(&span);
        let id = if task.is_plain() {
            let (caller, outcome) = oneshot::channel();
            self.call(Job::Submit((task, permit).into(), caller), outcome).await?
        } else {
            self.change(([task], permit), |txn, (task, _)| Box::pin(txn.submit(task))).await?[0]
        };
        traces::set_task(&span, id);
        log_limited!(INFO, "accepted tasks", "accepted task {id}");
        Ok(id)
    }

    /// Adds all of these tasks or none. They join no trace, which would get too large to read.
    pub(crate) async fn submit_batch(&self, specs: Vec<Spec>) -> Result<Vec<i64>> {
        check_limits(&[("specs", specs.len() as u64, " tasks", BATCH_TASKS_LIMIT as u64)])?;
        let permit = self.admit(specs.iter().map(Spec::size).sum())?;
        let validate = |(index, spec)| {
            self.new_task(spec).map_err(|error| match error {
                Error::Invalid(field, reason) => {
                    Error::Invalid(format!("[{index}].{field}"), reason)
                }
                Error::NotFound(_) | Error::Conflict(_) | Error::Busy | Error::Database(_) => error,
            })
        };
        let tasks = specs.into_iter().enumerate().map(validate).collect::<Result<Vec<_>>>()?;
        let ids =
            self.change((tasks, permit), |txn, (tasks, _)| Box::pin(txn.submit(tasks))).await?;
        log_limited!(INFO, "accepted tasks", "accepted {} tasks", ids.len());
        Ok(ids)
    }

    fn new_task(&self, mut spec: Spec) -> Result<NewTask> {
        if self.0.config.broadcasts {
            spec.broadcast_by_default();
        }
        NewTask::new(spec)
    }

    /// Reserves room for a request that waits for the database. Its job must keep the permit,
    /// because the job stays in the queue even if its caller gives up.
    pub(crate) fn admit(&self, bytes: usize) -> Result<OwnedSemaphorePermit> {
        let bytes = bytes.clamp(MIN_SUBMISSION_BYTES, SUBMITTED_BYTES_LIMIT) as u32;
        self.0.room.clone().try_acquire_many_owned(bytes).map_err(|_| Error::Busy)
    }

    /// Makes a change. It is on disk when this returns.
    pub(crate) async fn change<I, T>(&self, input: I, change: Change<I, T>) -> Result<T>
    where
        I: Send + Sync + 'static,
        T: Send + 'static,
    {
        let (caller, outcome) = oneshot::channel();
        let work = Box::new(PendingChange { input, change, outcome: None, caller });
        self.call(Job::Change(work), outcome).await
    }

    async fn call<T>(&self, job: Job, outcome: oneshot::Receiver<Result<T>>) -> Result<T> {
        let call = async {
            // Both fail only when the master is shutting down.
            self.0.jobs.send(job).await.ok()?;
            outcome.await.ok()
        };
        match timeout(DEADLINE, call).await {
            Ok(Some(outcome)) => outcome,
            Ok(None) => Err(Error::Database("this master is shutting down".into())),
            Err(_) => Err(Error::timed_out()),
        }
    }

    /// Renews the lease of a worker: see [`Transaction::renew`].
    pub(crate) async fn renew(&self, heartbeat: Heartbeat) -> Result<Option<Reconciliation>> {
        self.change((heartbeat, self.lease()), |txn, (heartbeat, lease)| {
            Box::pin(txn.renew(heartbeat, *lease))
        })
        .await
    }

    /// Starts assigning tasks to a connected worker. `connection` identifies the connection.
    pub(crate) async fn attach(&self, heartbeat: &Heartbeat, outbox: Outbox, connection: u64) {
        let session = Session::new(heartbeat, outbox, connection);
        // Fails only when the master is shutting down.
        let _ = self.0.jobs.send(Job::Attach(heartbeat.session.clone(), session)).await;
    }

    /// Stops assigning tasks to a worker whose connection has closed.
    pub(crate) async fn detach(&self, session: String, connection: u64) {
        let _ = self.0.jobs.send(Job::Detach(session, connection)).await;
    }
}

impl Writer {
    /// Runs until the future is dropped.
    pub(crate) async fn run(mut self) -> Infallible {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut batch = Vec::new();
        let mut last_size = 0;
        loop {
            tokio::select! {
                // The tick goes first, because jobs may arrive continuously.
                biased;
                () = std::future::ready(()), if self.has_backlog => self.tick().await,
                _ = ticks.tick() => self.tick().await,
                () = std::future::ready(()), if !batch.is_empty() => (),
                Some(job) = self.jobs.recv() => batch.push(job),
            }
            // The callers of the last transaction are about to send their next requests.
            let callers = batch.len() + self.jobs.len() + last_size;
            let limit = callers.div_ceil(2).clamp(SPLIT_LIMIT, BATCH_LIMIT);
            while batch.len() < limit
                && let Ok(job) = self.jobs.try_recv()
            {
                batch.push(job);
            }
            last_size = batch.len();
            self.commit(&mut batch).await;
        }
    }

    /// Commits jobs together, leaving the ones that must wait in the batch. If that fails before
    /// the commit, retries them one by one, because a single job may be the cause.
    async fn commit(&mut self, batch: &mut Vec<Job>) {
        batch.retain(|job| {
            match job {
                Job::Submit(..) | Job::Change(_) => return true,
                Job::Attach(session, worker) => {
                    self.sessions.attach(session, worker);
                    self.contacts.insert(session.clone(), Contact::new(worker));
                }
                Job::Detach(session, connection) => self.sessions.detach(session, *connection),
            }
            false
        });
        if batch.is_empty() {
            return;
        }
        let Err(mut failure) = self.try_commit(batch).await else {
            return self.set_database_error(None);
        };
        // A commit without a response may have succeeded, so its jobs must not be repeated.
        let mut may_repeat = batch.len() > 1 && !self.is_committing;
        for job in std::mem::take(batch) {
            let mut single = vec![job];
            if may_repeat && let Err(error) = self.try_commit(&mut single).await {
                // Without a connection, the remaining jobs would only time out too.
                may_repeat = self.connect().await.is_ok();
                failure = error;
            }
            match single.pop() {
                // The callers may have timed out.
                Some(Job::Submit(_, caller)) => _ = caller.send(Err(failure.clone())),
                Some(Job::Change(work)) => work.respond(Err(failure.clone())),
                Some(Job::Attach(..) | Job::Detach(..)) | None => (),
            }
        }
        self.set_database_error(Some(failure));
    }

    /// Opens a connection, unless there is one.
    async fn connect(&mut self) -> Result<()> {
        if self.connection.is_none() {
            self.connection = Some(self.database.connect().await?);
        }
        Ok(())
    }

    /// Writes one transaction, and removes its jobs from the batch. If that fails, they remain.
    async fn try_commit(&mut self, batch: &mut Vec<Job>) -> Result<()> {
        let writing = timeout(DEADLINE, self.write(batch)).await;
        let written = writing.unwrap_or_else(|_| Err(Error::timed_out()));
        let Committed { sessions, assignments, effects, ids, postponed } = match written {
            Ok(written) => written,
            Err(mut error) => {
                // The connection may be broken or in the middle of a transaction. We open the new
                // one before closing it, because SQLite can't reopen a closed database on a full
                // disk.
                self.connection = self.database.connect().await.ok();
                if let (Error::Database(reason), true) = (&mut error, self.is_committing) {
                    reason.push_str("; the change may have been made");
                }
                return Err(error);
            }
        };
        self.sessions = sessions;
        let mut ids = ids.into_iter();
        for (position, job) in std::mem::take(batch).into_iter().enumerate() {
            match job {
                // The callers may have timed out.
                Job::Submit(_, caller) => {
                    _ = caller.send(Ok(ids.next().expect("one for each task")));
                }
                Job::Change(_) if postponed <= position => batch.push(job),
                Job::Change(work) => work.respond(Ok(())),
                Job::Attach(..) | Job::Detach(..) => (),
            }
        }
        self.sessions.send(assignments);
        self.apply_effects(effects);
        Ok(())
    }

    async fn write(&mut self, batch: &mut [Job]) -> Result<Committed> {
        // Changed only if the transaction succeeds.
        let mut sessions = self.sessions.clone();
        let is_shared = self.database.is_shared;
        let begin = self.database.begin();
        self.is_committing = false;
        self.connect().await?;
        let connection = self.connection.as_mut().expect("it has just been made");
        let mut connection = connection.begin_with(begin).await?;
        let started = Instant::now();
        let mut txn = Transaction::new(&mut connection, is_shared, self.clock.time(started));
        txn.notifies = self.shared.config.notifies;
        txn.broadcasts = self.shared.config.broadcasts;
        txn.budget_end = Some(started.into_std() + BUDGET);
        let plain = batch.iter().filter_map(|job| match job {
            Job::Submit(task, _) => Some(&task.0),
            Job::Change(_) | Job::Attach(..) | Job::Detach(..) => None,
        });
        let plain = plain.collect::<Vec<_>>();
        let ids = if plain.is_empty() { Vec::new() } else { txn.insert(&plain).await? };
        let mut postponed = 0;
        for job in batch {
            postponed += 1;
            if let Job::Change(work) = job {
                work.apply(&mut txn).await?;
                if txn.is_over_budget() {
                    break;
                }
            }
        }
        txn.settle().await?;
        sessions.update(&txn.effects);
        let assignments = sessions.dispatch(&mut txn).await?;
        let effects = std::mem::take(&mut txn.effects);
        self.is_committing = true;
        if !is_shared {
            chassis::disk::wait_for_disk().await;
        }
        connection.commit().await?;
        Ok(Committed { sessions, assignments, effects, ids, postponed })
    }

    fn apply_effects(&mut self, effects: Vec<Effect>) {
        let mut ended = 0;
        for effect in effects {
            match effect {
                Effect::TaskChanged(task) => self.shared.subscribers.notify(task),
                Effect::LeaseRenewed { session, .. } => {
                    self.detector.on_heartbeat(&session, self.started.elapsed());
                }
                Effect::SlotFreed { .. } => ended += 1,
                Effect::Stop(session, attempt_id) => self.sessions.stop(&session, attempt_id),
                Effect::Finished(task) => log_end(&task),
                Effect::Requeued { task, attempt, reason } => {
                    let event = format!("requeued task {task} after attempt {attempt}: {reason}");
                    self.events.publish(&event);
                }
                Effect::PeriodEnded(period) => {
                    period.record(|session| Some(self.contacts.get(session)?.instance.to_string()));
                }
                Effect::Backlog => self.has_backlog = true,
                Effect::SchedulerRan => self.shared.health.on_scheduler_run(),
                Effect::Drain(..) | Effect::SessionEnded(_) | Effect::Ready => (),
            }
        }
        self.shared.view.lock().expect("no holder panics").ended += ended;
    }

    /// Starts due tasks, runs schedules, deletes old tasks, and expires leases.
    async fn tick(&mut self) {
        let is_check_due = self.next_check <= Instant::now();
        let mut work = if is_check_due { self.check_leases().await } else { Vec::new() };
        work.push(job((), |txn, ()| {
            txn.check_due();
            Box::pin(async { Ok(()) })
        }));
        let has_backlog = std::mem::take(&mut self.has_backlog);
        if let Some((awake_since, time)) = self.clock.awake_since(Instant::now())
            && (RECONNECT_TIME <= time || !self.has_workers)
        {
            work.push(job((awake_since, self.schedule_traces.clone()), |txn, (since, traces)| {
                txn.effects.push(Effect::SchedulerRan);
                Box::pin(async { txn.run_schedules(*since, &|name| traces.start(name)).await })
            }));
            if is_check_due || has_backlog {
                let retention_ms = self.shared.config.retention.as_millis() as i64;
                work.push(job(retention_ms, |txn, retention_ms| {
                    Box::pin(async move {
                        txn.rewind_schedules().await?;
                        txn.report_late_schedules().await?;
                        txn.delete_old(txn.now - retention_ms).await.map(drop)
                    })
                }));
            }
        }
        if self.database.is_shared {
            // Another master may have added tasks.
            self.sessions.update(&[Effect::Ready]);
        }
        while !work.is_empty() {
            self.commit(&mut work).await;
        }
    }

    /// Reads the clock and the sessions. Returns the jobs for missing workers and expired leases.
    async fn check_leases(&mut self) -> Vec<Job> {
        self.next_check = Instant::now() + CHECK_INTERVAL - TICK / 2;
        let reader = &self.shared.reader;
        let reading = async {
            let sessions = reader.sessions(self.shared.config.lease).await?;
            let time = if self.database.is_shared { reader.server_time().await? } else { now_ms() };
            Ok::<_, Error>((sessions, time))
        };
        let Ok((sessions, time)) = reading.await else { return Vec::new() };
        self.clock.observe(Instant::now(), time);
        self.has_workers = !sessions.is_empty();
        self.detector.check(self.started.elapsed(), sessions);
        let silent: BTreeSet<_> = self.detector.silent().cloned().collect();
        self.sessions.mark_silent(&silent);
        reader.set_silent(silent.clone());
        let mut jobs = self.report_missing(&silent);
        self.report_reachability();
        self.shared.view.lock().expect("no holder panics").workers = self.sessions.list();
        let expire = self.detector.expired().map(|(session, stored)| {
            let worker = self.contacts.get(session).map_or("a worker", |contact| &contact.worker);
            self.events.publish(&format!("gives up on {worker}: its lease has expired"));
            job((session.clone(), stored.heartbeats), |txn, (session, heartbeats)| {
                Box::pin(txn.expire(session, *heartbeats))
            })
        });
        jobs.extend(expire);
        jobs
    }

    fn set_database_error(&self, failure: Option<Error>) {
        let failure = failure.map(|failure| failure.to_string());
        let mut view = self.shared.view.lock().expect("no holder panics");
        if view.database_error != failure {
            match &failure {
                Some(failure) => warn!(%failure, "a transaction failed"),
                None => info!("the database is available again"),
            }
            self.shared.health.set_database_error(failure.clone());
            view.database_error = failure;
        }
    }
}

fn log_end(finished: &FinishedTask) {
    let FinishedTask { id: task, state, exit_code, duration_ms, .. } = finished;
    let [worker, schedule, reason] = [&finished.worker, &finished.schedule, &finished.reason]
        .map(|text| Some(&**text).filter(|text| !text.is_empty()));
    if matches!(state, State::Failed | State::Lost) {
        log_limited!(
            WARN, "failed tasks",
            task, %state, exit_code, duration_ms, worker, schedule, reason, "a task has ended"
        );
    } else {
        log_limited!(
            INFO, "ended tasks",
            task, %state, exit_code, duration_ms, worker, schedule, reason, "a task has ended"
        );
    }
}

/// Returns a job whose outcome is ignored.
fn job<I: Send + Sync + 'static>(input: I, change: Change<I, ()>) -> Job {
    let (caller, _) = oneshot::channel();
    Job::Change(Box::new(PendingChange { input, change, outcome: None, caller }))
}
