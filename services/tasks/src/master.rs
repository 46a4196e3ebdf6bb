//! The core of a master: a single writer that makes all changes of the database, and assigns tasks
//! to workers.
//!
//! All durable state is in the database: after a crash the next master reads it, and workers
//! reconnect. Requests that arrive while a transaction is being written share the next one (group
//! commit), so that a busy master writes large transactions and an idle one responds at once.

mod dispatch;
mod leases;
mod output;

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Serialize;
use sqlx::{AnyConnection, Connection as _};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior};
use tracing::{info, warn};

use self::dispatch::{Assignments, Session, Sessions, WorkerView};
use self::leases::Leases;
use self::output::Subscribers;
use crate::database::Database;
use crate::queue::{
    Counts, Effect, Error, Heartbeat, NewTask, Reader, Reconciliation, Result, Transaction,
};
use crate::task::{AttemptId, Spec, now_ms};

/// The capacity of the queue of requests. Senders wait when it is full.
const QUEUE_LIMIT: usize = 4_096;
/// The maximum number of requests in one transaction.
const BATCH_LIMIT: usize = 512;
/// Above this many requests, half of them wait for the next transaction. Some clients then send
/// requests while those of others are written, instead of all waiting for the disk together.
const SPLIT_LIMIT: usize = 16;
/// The interval for polling due tasks, and the changes of other masters.
const TICK: Duration = Duration::from_millis(200);
/// The interval for checking leases and counting tasks, in ticks.
const SLOW_TICK: u64 = 5;
/// A request fails if the database has not responded after this time.
const DEADLINE: Duration = Duration::from_secs(10);

/// A message for a worker. All messages share one channel, so that they arrive in order.
#[derive(Debug)]
pub(crate) enum WorkerMessage {
    Assign(Vec<(AttemptId, Spec)>),
    Stop(AttemptId),
    /// Responds to the heartbeat with this number. `None` if the lease has expired.
    Renewed(u64, Option<Reconciliation>),
    /// All reports up to this number are in the database.
    Acknowledged(u64),
    /// Closes the connection with an error.
    Close(Box<dyn std::error::Error + Send + Sync>),
}

/// The channel to a worker.
pub(crate) type Outbox = mpsc::Sender<WorkerMessage>;

type BoxFuture<'t, T> = Pin<Box<dyn Future<Output = T> + Send + 't>>;
/// A change of the database. It is applied again if its transaction fails.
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
    /// A task without a key, labels or dependencies. One statement inserts many of these.
    Submit(Box<NewTask>, oneshot::Sender<Result<i64>>),
    Change(Box<dyn AnyChange>),
    /// A worker has connected.
    Attach(String, Session),
    /// A worker's connection with this number has closed.
    Detach(String, u64),
}

/// The state that a master reports to the console, the metrics and the checks.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(crate) struct View {
    /// Attempts that ended on the workers of this master since the start.
    ended: u64,
    /// Unfinished tasks in the database.
    queue: Counts,
    /// The workers that are connected to this master.
    workers: Vec<WorkerView>,
    /// The error of the last transaction, if it failed.
    database_error: Option<String>,
}

/// A handle to a master. Clones share it.
#[derive(Clone)]
pub(crate) struct Master(Arc<Shared>);

struct Shared {
    jobs: mpsc::Sender<Job>,
    reader: Reader,
    subscribers: Subscribers,
    view: Mutex<View>,
    /// Whether the last transaction has succeeded.
    ready: watch::Sender<bool>,
    is_shared: bool,
    lease: Duration,
}

/// The results of a committed transaction.
struct Committed {
    sessions: Sessions,
    assignments: Assignments,
    effects: Vec<Effect>,
    /// The id of each [`Job::Submit`], in order.
    ids: Vec<i64>,
}

/// The async task that writes for a [`Master`].
pub(crate) struct Writer {
    database: Database,
    connection: Option<AnyConnection>,
    shared: Arc<Shared>,
    jobs: mpsc::Receiver<Job>,
    sessions: Sessions,
    leases: Leases,
    /// How long finished tasks are kept.
    retention: Duration,
}

impl Master {
    /// Creates a master and its writer. `lease` is how long workers keep running tasks without a
    /// master.
    pub(crate) fn new(database: Database, lease: Duration, retention: Duration) -> (Self, Writer) {
        let (sender, jobs) = mpsc::channel(QUEUE_LIMIT);
        let shared = Arc::new(Shared {
            jobs: sender,
            reader: Reader(database.reader.clone()),
            subscribers: Subscribers::default(),
            view: Mutex::default(),
            ready: watch::Sender::new(true),
            is_shared: database.is_shared,
            lease,
        });
        let (sessions, leases) = (Sessions::default(), Leases::new(lease, Instant::now()));
        let connection = None;
        let writer = Writer {
            database,
            connection,
            shared: shared.clone(),
            jobs,
            sessions,
            leases,
            retention,
        };
        (Self(shared), writer)
    }

    pub(crate) fn reader(&self) -> &Reader {
        &self.0.reader
    }

    pub(crate) fn lease(&self) -> Duration {
        self.0.lease
    }

    /// Whether the database is available.
    pub(crate) fn readiness(&self) -> watch::Receiver<bool> {
        self.0.ready.subscribe()
    }

    pub(crate) fn view(&self) -> View {
        self.0.view.lock().expect("no holder panics").clone()
    }

    /// Adds a task. It is on disk when this returns.
    pub(crate) async fn submit(&self, spec: Spec) -> Result<i64> {
        let task = NewTask::new(spec)?;
        if !task.is_plain() {
            return self.change(task, |txn, task| Box::pin(txn.submit(task))).await;
        }
        let (caller, outcome) = oneshot::channel();
        self.call(Job::Submit(task.into(), caller), outcome).await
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
        match tokio::time::timeout(DEADLINE, call).await {
            Ok(Some(outcome)) => outcome,
            Ok(None) => Err(Error::Database("this master is shutting down".into())),
            Err(_) => Err(Error::Database(format!("no response within {DEADLINE:?}"))),
        }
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
        let mut count = 0_u64;
        let mut batch = Vec::new();
        loop {
            tokio::select! {
                // The tick goes first, because jobs may arrive continuously.
                biased;
                _ = ticks.tick() => {
                    count += 1;
                    self.tick(count.is_multiple_of(SLOW_TICK)).await;
                }
                Some(job) = self.jobs.recv() => batch.push(job),
            }
            let limit = (self.jobs.len() / 2).clamp(SPLIT_LIMIT, BATCH_LIMIT);
            while batch.len() < limit
                && let Ok(job) = self.jobs.try_recv()
            {
                batch.push(job);
            }
            self.commit(&mut batch).await;
        }
    }

    /// Commits all jobs together. If that fails, commits them one by one.
    async fn commit(&mut self, batch: &mut Vec<Job>) {
        if batch.is_empty() {
            return;
        }
        let mut failure = self.try_commit(batch).await.err();
        // A single job may have caused the failure of the batch.
        let mut skip_retry = batch.len() == 1;
        for job in std::mem::take(batch) {
            let mut single = vec![job];
            if !skip_retry && let Err(error) = self.try_commit(&mut single).await {
                // Without a connection, the remaining jobs would only time out too.
                skip_retry = self.connection.is_none() && self.connect().await.is_err();
                failure = Some(error);
            }
            let error = failure.as_ref().expect("the first attempt failed");
            for job in single {
                match job {
                    // The callers may have timed out.
                    Job::Submit(_, caller) => _ = caller.send(Err(error.clone())),
                    Job::Change(work) => work.respond(Err(error.clone())),
                    Job::Attach(..) | Job::Detach(..) => (),
                }
            }
        }
        self.set_database_error(failure);
    }

    async fn connect(&mut self) -> Result<&mut AnyConnection> {
        if self.connection.is_none() {
            self.connection = Some(self.database.connect().await?);
        }
        Ok(self.connection.as_mut().expect("it has just been made"))
    }

    /// Writes one transaction and empties the batch. If that fails, the batch remains.
    async fn try_commit(&mut self, batch: &mut Vec<Job>) -> Result<()> {
        let writing = tokio::time::timeout(DEADLINE, self.write(batch)).await;
        let timed_out = || Err(Error::Database(format!("no response within {DEADLINE:?}")));
        let written = writing.unwrap_or_else(|_| timed_out());
        let Committed { sessions, assignments, effects, ids } = match written {
            Ok(written) => written,
            Err(error) => {
                // The connection may be broken, or in the middle of a transaction. It closes after
                // the next one has opened: on a full disk, SQLite cannot open a database that is
                // closed.
                self.connection = self.database.connect().await.ok();
                return Err(error);
            }
        };
        self.sessions = sessions;
        let mut ids = ids.into_iter();
        for job in batch.drain(..) {
            match job {
                // The callers may have timed out.
                Job::Submit(_, caller) => {
                    _ = caller.send(Ok(ids.next().expect("one for each task")));
                }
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
        let begin = if is_shared { "BEGIN" } else { "BEGIN IMMEDIATE" };
        let mut connection = self.connect().await?.begin_with(begin).await?;
        let mut txn = Transaction::new(&mut connection, is_shared);
        let plain = batch.iter().filter_map(|job| match job {
            Job::Submit(task, _) => Some(&**task),
            Job::Change(_) | Job::Attach(..) | Job::Detach(..) => None,
        });
        let plain = plain.collect::<Vec<_>>();
        let ids = if plain.is_empty() { Vec::new() } else { txn.insert(&plain).await? };
        for job in batch {
            match job {
                Job::Submit(..) => (),
                Job::Change(work) => work.apply(&mut txn).await?,
                Job::Attach(session, worker) => sessions.attach(session, worker),
                Job::Detach(session, connection) => sessions.detach(session, *connection),
            }
        }
        sessions.update(&txn.effects);
        let assignments = sessions.dispatch(&mut txn).await?;
        let effects = std::mem::take(&mut txn.effects);
        connection.commit().await?;
        Ok(Committed { sessions, assignments, effects, ids })
    }

    fn apply_effects(&mut self, effects: Vec<Effect>) {
        let mut ended = 0;
        for effect in effects {
            match effect {
                Effect::TaskChanged(task) => self.shared.subscribers.notify(task),
                Effect::LeaseRenewed { session, .. } => self.leases.renew(&session, Instant::now()),
                Effect::SlotFreed { .. } => ended += 1,
                Effect::Stop(session, attempt_id) => self.sessions.stop(&session, attempt_id),
                Effect::Drain(..) | Effect::SessionEnded(_) | Effect::Ready => (),
            }
        }
        self.shared.view.lock().expect("no holder panics").ended += ended;
    }

    /// Starts due tasks, runs schedules, deletes old tasks, and expires leases.
    async fn tick(&mut self, is_slow: bool) {
        let mut work = vec![job((), |txn, ()| {
            Box::pin(async move {
                txn.start_due().await?;
                txn.run_schedules().await
            })
        })];
        let ended_before = now_ms() - self.retention.as_millis() as i64;
        work.push(job(ended_before, |txn, time| {
            Box::pin(async move { txn.delete_old(*time).await.map(drop) })
        }));
        if self.database.is_shared {
            // Another master may have added tasks.
            self.sessions.update(&[Effect::Ready]);
        }
        if is_slow {
            let heartbeats = self.shared.reader.heartbeats().await;
            for (session, heartbeats) in self.leases.expired(heartbeats.ok(), Instant::now()) {
                info!(session, "the lease of a worker has expired");
                work.push(job((session, heartbeats), |txn, (session, heartbeats)| {
                    Box::pin(txn.expire(session, *heartbeats))
                }));
            }
            let counts = self.shared.reader.counts().await.unwrap_or_default();
            let mut view = self.shared.view.lock().expect("no holder panics");
            (view.queue, view.workers) = (counts, self.sessions.list());
        }
        self.commit(&mut work).await;
    }

    fn set_database_error(&self, failure: Option<Error>) {
        let failure = failure.map(|failure| failure.to_string());
        let mut view = self.shared.view.lock().expect("no holder panics");
        if view.database_error != failure {
            match &failure {
                Some(failure) => warn!(%failure, "a transaction failed"),
                None => info!("the database is available again"),
            }
            self.shared.ready.send_replace(failure.is_none());
            view.database_error = failure;
        }
    }
}

/// Returns a job whose outcome is ignored.
fn job<I: Send + Sync + 'static>(input: I, change: Change<I, ()>) -> Job {
    let (caller, _) = oneshot::channel();
    Job::Change(Box::new(PendingChange { input, change, outcome: None, caller }))
}
