//! The heart of a master: one task that makes all changes of the database, and gives out work.
//!
//! The master keeps no state that matters: after a crash the next one reads everything from the
//! database, and workers connect again. Requests that arrive while a transaction is being written
//! share the next one, so that a busy master writes large transactions and an idle one answers at
//! once.

mod dispatch;
mod following;
mod leases;

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Serialize;
use sqlx::{AnyConnection, Connection as _};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior};
use tracing::{info, warn};

use self::dispatch::{Assignments, Session, Sessions};
use self::following::Followers;
use self::leases::Leases;
use crate::database::Database;
use crate::queue::{
    Counts, Effect, Error, Heartbeat, NewTask, Reader, Result, Standing, Transaction,
};
use crate::task::{Run, Spec, now_ms};

/// Requests that wait for a transaction; more wait to be accepted.
const QUEUE_LIMIT: usize = 4_096;
/// The most requests of one transaction.
const BATCH_LIMIT: usize = 512;
/// With more requests than this, half of them wait for the next transaction. Some clients then send
/// requests while those of others are written. Otherwise all would take turns with the disk.
const SPLIT_LIMIT: usize = 16;
/// How often the master looks for tasks that have become due. Also how soon it finds what another
/// master has changed.
const TICK: Duration = Duration::from_millis(200);
/// How often leases and counts are looked at, in ticks.
const SLOW_TICK: u64 = 5;
/// A request fails if the database has not answered after this time.
const DEADLINE: Duration = Duration::from_secs(10);

/// A message for a worker. All of them take the same way, so that they arrive in order.
#[derive(Debug)]
pub(crate) enum Order {
    Run(Vec<(Run, Spec)>),
    Stop(Run),
    /// Answers the heartbeat of this number. `None`: the lease has ended.
    Renewed(u64, Option<Standing>),
    /// All reports up to this number are in the database.
    Acknowledged(u64),
    /// Ends the connection with a gRPC status code and the reason.
    Refuse(i32, String),
}

/// The way to a worker.
pub(crate) type Outbox = mpsc::Sender<Order>;

type BoxFuture<'t, T> = Pin<Box<dyn Future<Output = T> + Send + 't>>;
/// A change, which may have to be made twice.
pub(crate) type Change<I, T> =
    for<'t, 'c> fn(&'t mut Transaction<'c>, &'t I) -> BoxFuture<'t, Result<T>>;

/// A request that changes the database.
trait Work: Send {
    fn apply<'t>(&'t mut self, txn: &'t mut Transaction<'_>) -> BoxFuture<'t, Result<()>>;
    /// Answers the caller after the transaction was written, or could not be.
    fn answer(self: Box<Self>, written: Result<()>);
}

struct Pending<I, T> {
    input: I,
    change: Change<I, T>,
    outcome: Option<Result<T>>,
    caller: oneshot::Sender<Result<T>>,
}

impl<I: Send + Sync, T: Send> Work for Pending<I, T> {
    fn apply<'t>(&'t mut self, txn: &'t mut Transaction<'_>) -> BoxFuture<'t, Result<()>> {
        Box::pin(async move {
            match (self.change)(txn, &self.input).await {
                Err(Error::Database(reason)) => Err(Error::Database(reason)),
                // A rejected request does not concern the others of the transaction.
                outcome => {
                    self.outcome = Some(outcome);
                    Ok(())
                }
            }
        })
    }

    fn answer(self: Box<Self>, written: Result<()>) {
        let Self { outcome, caller, .. } = *self;
        // The caller may have given up.
        let _ = caller.send(written.and_then(|()| outcome.expect("the change was made")));
    }
}

enum Job {
    /// A task without anything beside its row. Many of them are added by one statement.
    Submit(Box<NewTask>, oneshot::Sender<Result<i64>>),
    Change(Box<dyn Work>),
    /// A worker has connected.
    Attach(String, Session),
    /// The connection of this number has ended.
    Detach(String, u64),
}

/// What observers see of a master.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(crate) struct View {
    /// Attempts that workers connected here have ended since the start.
    ended: u64,
    /// Tasks in the database that have not ended.
    queue: Counts,
    /// The workers that are connected here: name, slots and tasks.
    workers: Vec<(String, usize, usize)>,
    /// Why the database does not work, if it does not.
    problem: Option<String>,
}

/// A master. Clones are the same.
#[derive(Clone)]
pub(crate) struct Master(Arc<Shared>);

struct Shared {
    jobs: mpsc::Sender<Job>,
    reader: Reader,
    followers: Followers,
    view: Mutex<View>,
    /// Whether the last transaction has succeeded.
    ready: watch::Sender<bool>,
    is_shared: bool,
    lease: Duration,
}

/// The task behind a [`Master`].
pub(crate) struct Writer {
    database: Database,
    connection: Option<AnyConnection>,
    shared: Arc<Shared>,
    jobs: mpsc::Receiver<Job>,
    sessions: Sessions,
    leases: Leases,
    /// How long ended tasks are kept.
    retention: Duration,
}

impl Master {
    /// A master, and the task that does its work. Workers go on for the time `lease` without a
    /// master.
    pub(crate) fn new(database: Database, lease: Duration, retention: Duration) -> (Self, Writer) {
        let (sender, jobs) = mpsc::channel(QUEUE_LIMIT);
        let shared = Arc::new(Shared {
            jobs: sender,
            reader: Reader(database.reader.clone()),
            followers: Followers::default(),
            view: Mutex::default(),
            ready: watch::Sender::new(true),
            is_shared: database.is_shared,
            lease,
        });
        let (sessions, leases) = (Sessions::default(), Leases::new(lease, Instant::now()));
        let (connection, own) = (None, shared.clone());
        let writer =
            Writer { database, connection, shared: own, jobs, sessions, leases, retention };
        (Self(shared), writer)
    }

    pub(crate) fn reader(&self) -> &Reader {
        &self.0.reader
    }

    pub(crate) fn lease(&self) -> Duration {
        self.0.lease
    }

    /// Whether the database works.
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
        let work = Box::new(Pending { input, change, outcome: None, caller });
        self.call(Job::Change(work), outcome).await
    }

    async fn call<T>(&self, job: Job, outcome: oneshot::Receiver<Result<T>>) -> Result<T> {
        let call = async {
            // Both fail only when the master is ending.
            self.0.jobs.send(job).await.ok()?;
            outcome.await.ok()
        };
        match tokio::time::timeout(DEADLINE, call).await {
            Ok(Some(outcome)) => outcome,
            Ok(None) => Err(Error::Database("this master is ending".into())),
            Err(_) => Err(Error::Database(format!("no answer within {DEADLINE:?}"))),
        }
    }

    /// Gives work to a connected worker from now on. `connection` identifies the connection.
    pub(crate) async fn attach(&self, heartbeat: &Heartbeat, outbox: Outbox, connection: u64) {
        let session = Session::new(heartbeat, outbox, connection);
        // Fails only when the master is ending.
        let _ = self.0.jobs.send(Job::Attach(heartbeat.session.clone(), session)).await;
    }

    /// Gives no more work to a worker whose connection has ended.
    pub(crate) async fn detach(&self, session: String, connection: u64) {
        let _ = self.0.jobs.send(Job::Detach(session, connection)).await;
    }
}

impl Writer {
    /// Works until it is dropped.
    pub(crate) async fn run(mut self) -> Infallible {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut count = 0_u64;
        let mut batch = Vec::new();
        loop {
            tokio::select! {
                // Jobs may come without a pause.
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

    /// Writes the changes of all jobs, or else those of as many as possible.
    async fn commit(&mut self, batch: &mut Vec<Job>) {
        if batch.is_empty() {
            return;
        }
        let mut problem = self.try_commit(batch).await.err();
        // One job may be to blame for the failure of all.
        let mut is_alone = batch.len() == 1;
        for job in std::mem::take(batch) {
            let mut alone = vec![job];
            if !is_alone && let Err(error) = self.try_commit(&mut alone).await {
                // Without a connection the others would only wait as well.
                is_alone = self.connection.is_none() && self.connect().await.is_err();
                problem = Some(error);
            }
            let error = problem.as_ref().expect("the first attempt failed");
            for job in alone {
                match job {
                    // The callers may have given up.
                    Job::Submit(_, caller) => _ = caller.send(Err(error.clone())),
                    Job::Change(work) => work.answer(Err(error.clone())),
                    Job::Attach(..) | Job::Detach(..) => (),
                }
            }
        }
        self.note_problem(problem);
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
        let late = || Err(Error::Database(format!("no answer within {DEADLINE:?}")));
        let written = writing.unwrap_or_else(|_| late());
        let (sessions, assignments, effects, ids) = match written {
            Ok(written) => written,
            Err(error) => {
                // It may be broken, or in the middle of a transaction. It closes after the next one
                // has opened: on a full disk, SQLite cannot open a database that is closed.
                self.connection = self.database.connect().await.ok();
                return Err(error);
            }
        };
        self.sessions = sessions;
        let mut ids = ids.into_iter();
        for job in batch.drain(..) {
            match job {
                // The callers may have given up.
                Job::Submit(_, caller) => {
                    _ = caller.send(Ok(ids.next().expect("one for each task")));
                }
                Job::Change(work) => work.answer(Ok(())),
                Job::Attach(..) | Job::Detach(..) => (),
            }
        }
        self.sessions.send(assignments);
        self.perform(effects);
        Ok(())
    }

    async fn write(
        &mut self,
        batch: &mut [Job],
    ) -> Result<(Sessions, Assignments, Vec<Effect>, Vec<i64>)> {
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
        Ok((sessions, assignments, effects, ids))
    }

    fn perform(&mut self, effects: Vec<Effect>) {
        let mut ended = 0;
        for effect in effects {
            match effect {
                Effect::Changed(task) => self.shared.followers.notify(task),
                Effect::Standing(session, ..) => self.leases.renew(&session, Instant::now()),
                Effect::Free(..) => ended += 1,
                Effect::Stop(session, run) => self.sessions.stop(&session, run),
                Effect::Drain(..) | Effect::Lost(_) | Effect::Ready => (),
            }
        }
        self.shared.view.lock().expect("no holder panics").ended += ended;
    }

    /// Does what is due.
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
            for expired in self.leases.expired(heartbeats.ok(), Instant::now()) {
                info!(session = expired.0, "a worker is lost");
                work.push(job(expired, |txn, (session, heartbeats)| {
                    Box::pin(txn.expire(session, *heartbeats))
                }));
            }
            let counts = self.shared.reader.counts().await.unwrap_or_default();
            let mut view = self.shared.view.lock().expect("no holder panics");
            (view.queue, view.workers) = (counts, self.sessions.list());
        }
        self.commit(&mut work).await;
    }

    fn note_problem(&self, problem: Option<Error>) {
        let problem = problem.map(|problem| problem.to_string());
        let mut view = self.shared.view.lock().expect("no holder panics");
        if view.problem != problem {
            match &problem {
                Some(problem) => warn!(%problem, "a transaction failed"),
                None => info!("the database works again"),
            }
            self.shared.ready.send_replace(problem.is_none());
            view.problem = problem;
        }
    }
}

/// A change whose outcome nobody waits for.
fn job<I: Send + Sync + 'static>(input: I, change: Change<I, ()>) -> Job {
    let (caller, _) = oneshot::channel();
    Job::Change(Box::new(Pending { input, change, outcome: None, caller }))
}
