//! A worker: runs the tasks that masters assign to it, and resends its reports until a master
//! acknowledges them.
//!
//! Heartbeats renew the worker's lease. If the lease expires, the worker's commands are killed
//! before a master assigns their tasks to other workers. At-most-once tasks are the exception: they
//! are never reassigned, so their commands keep running.

mod attempt;
mod batch_limit;
mod legacy_master;
mod masters;
mod output;
mod printer;
mod session_file;
mod spool;

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, bail};
use chassis::client::Backoff;
use chassis::client::channel::Progress;
use chassis::clock::Stopwatch;
use chassis::telemetry::Requests;
use chassis::{Chassis, Events, NetworkFaults, Shutdown, Traffic, log_limited};
use proto::ensemble::tasks::v1 as pb;
use serde::{Deserialize, Serialize};
use shim::clock_ms;
use tasks_protocol::{Lease, Semantics};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, sleep, sleep_until};
use tokio_stream::StreamExt as _;
use tracing::{Instrument as _, info, warn};

pub(crate) use self::attempt::Limits;
use self::attempt::Runner;
use self::batch_limit::BatchLimit;
use self::masters::Masters;
use self::session_file::SessionFile;
pub(crate) use self::session_file::default_session_path;
use self::spool::Spool;
use crate::access::TokenSource;
use crate::client::master_connection::{Incoming, MasterConnection, Renewal, connect};
use crate::client::wire;
use crate::queue::PREFETCH_TIMEOUT;
use crate::shims::{ShimPool, StopMode};
use crate::task::{Assignment, AttemptId, AttemptResult, Labels, Report, ReportKind, now_ms};
use crate::traces;

/// Backpressure: with this many unacknowledged reports, commands block when they write.
const REPORT_LIMIT: usize = 256;
const RECONNECT_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
/// For this long after startup, a missing master isn't logged, because it may be starting too.
const QUIET_PERIOD: Duration = Duration::from_secs(3);
/// At shutdown, a worker tries for this long to deliver its last reports.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
/// While enough tasks wait for a slot, reports are not urgent, and are batched for this long.
const BATCH_DELAY: Duration = Duration::from_millis(20);
/// The number of finished attempts in the view.
const HISTORY_LIMIT: usize = 32;

/// The configuration of a worker.
#[derive(Clone, Debug)]
pub(crate) struct Config {
    pub(crate) name: String,
    /// The `service.instance.id` of this process.
    pub(crate) instance: String,
    pub(crate) labels: Labels,
    pub(crate) slots: u32,
    pub(crate) masters: Vec<String>,
    pub(crate) token: TokenSource,
    pub(crate) limits: Limits,
    /// How long running tasks may continue after shutdown is requested.
    pub(crate) drain: Duration,
    /// See `worker/session_file.rs`.
    pub(crate) session_file: PathBuf,
    /// Whether other workers have the same `session_file`, so that each must add a number to it.
    pub(crate) numbers_session_file: bool,
}

/// An attempt, as it appears in a worker's view.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct AttemptView {
    /// The id of the task.
    pub task: i64,
    /// The number of the attempt.
    pub attempt: u32,
    /// Milliseconds since 1970.
    started: i64,
    /// Milliseconds since 1970, if it has ended.
    ended: Option<i64>,
    exit_code: Option<i32>,
}

/// The state that a worker reports to the console, the metrics and the checks.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct View {
    /// How many tasks it can run at once.
    pub slots: u32,
    /// The master that it is connected to.
    pub master: Option<String>,
    is_draining: bool,
    /// Heartbeats that got a response.
    pub heartbeats: u64,
    /// Running attempts.
    pub running: Vec<AttemptView>,
    /// The latest finished attempts.
    history: VecDeque<AttemptView>,
}

/// An attempt that is prefetched or running, or whose result is not yet acknowledged.
struct AttemptState {
    stop_mode: watch::Sender<StopMode>,
    /// Its semantics, once it has started.
    started_as: Option<Semantics>,
    /// The attempt no longer belongs to this worker, so nothing about it is reported.
    is_lost: bool,
    /// The attempt has finished, and only the acknowledgement of its result is missing.
    has_ended: bool,
}

/// The state of a worker.
pub(crate) struct Worker {
    config: Config,
    masters: Masters,
    runner: Arc<Runner>,
    view: Arc<Mutex<View>>,
    /// Whether it is connected to a master.
    pub(crate) is_ready: watch::Sender<bool>,
    events: Events,
    network: NetworkFaults,
    traffic: Traffic,
    /// Identifies this worker while its lease lasts.
    session: String,
    session_file: Option<SessionFile>,
    spool: Option<Spool>,
    /// When the results are next compared with the spool.
    next_spool: Instant,
    /// Reports left by the previous process, held until a master has renewed the lease.
    restored: Vec<Report>,
    ended_sessions: Vec<String>,
    lease: Lease,
    /// The end of the lease for the shims, in milliseconds of [`clock_ms`].
    lease_end: watch::Sender<u64>,
    attempts: BTreeMap<AttemptId, AttemptState>,
    /// Tasks that wait for a slot, and since when.
    waiting: VecDeque<(Assignment, Instant)>,
    reports: mpsc::Receiver<Report>,
    /// Reports that no master has acknowledged, with their numbers.
    unacknowledged: VecDeque<(u64, Report)>,
    /// How many of them were sent on this connection.
    sent: usize,
    batch_limit: BatchLimit,
    last_report: u64,
    /// During shutdown: the deadline at which running tasks are stopped and returned to the master.
    drain_end: Option<Instant>,
}

impl Worker {
    /// Creates a worker and the view of it.
    pub(crate) fn new(config: Config, chassis: &Chassis) -> (Self, Arc<Mutex<View>>) {
        let view = Arc::new(Mutex::new(View { slots: config.slots, ..View::default() }));
        let (reporter, reports) = mpsc::channel(config.slots as usize);
        // No task starts before a master has granted a lease.
        let lease_end = watch::Sender::new(0);
        let runner = Arc::new(Runner {
            worker: config.name.clone(),
            limits: config.limits.clone(),
            shims: ShimPool::default(),
            lease_end: lease_end.subscribe(),
            reporter,
            requests: Requests::new(&chassis.telemetry, "tasks"),
        });
        let worker = Self {
            masters: Masters::new(config.masters.clone(), chassis.telemetry.reachability()),
            config,
            runner,
            view: view.clone(),
            events: chassis.events.clone(),
            network: chassis.faults.network(),
            traffic: chassis.traffic.clone(),
            session: chassis::secret(),
            session_file: None,
            spool: None,
            next_spool: Instant::now(),
            restored: Vec::new(),
            ended_sessions: Vec::new(),
            is_ready: watch::Sender::default(),
            lease: Lease::default(),
            lease_end,
            attempts: BTreeMap::new(),
            waiting: VecDeque::new(),
            reports,
            unacknowledged: VecDeque::new(),
            sent: 0,
            batch_limit: BatchLimit::default(),
            last_report: 0,
            drain_end: None,
        };
        (worker, view)
    }

    async fn open_session_file(&mut self) -> anyhow::Result<()> {
        let mut path = self.config.session_file.clone();
        let opened = if self.config.numbers_session_file {
            SessionFile::open_numbered(&mut path).await
        } else {
            SessionFile::open(&path).await
        };
        match opened {
            Ok((file, last)) => {
                let checked = last.as_deref().map_or(Ok(()), session_file::check);
                checked.with_context(|| format!("cannot read {}", path.display()))?;
                self.session_file = Some(file);
                self.ended_sessions.extend(last);
                self.open_spool(&path)?;
                self.write_session();
            }
            Err(error) => {
                let file = path.display();
                warn!(%file, %error, "cannot use the session file for crash recovery");
            }
        }
        Ok(())
    }

    /// Works until shutdown is requested and no task is left.
    pub(crate) async fn run(
        mut self,
        connector: chassis::client::channel::Connector,
        mut shutdown: Shutdown,
    ) -> anyhow::Result<()> {
        self.open_session_file().await?;
        let mut backoff = RECONNECT_BACKOFF;
        let mut delay = Duration::ZERO;
        let running = Stopwatch::start();
        let mut flush_deadline = None;
        loop {
            let is_idle = self.attempts.values().all(|state| state.has_ended);
            if is_idle && shutdown.is_requested() {
                let end = *flush_deadline.get_or_insert_with(|| Instant::now() + FLUSH_TIMEOUT);
                if self.attempts.is_empty() || end <= Instant::now() {
                    break;
                }
            }
            let master = self.masters.address().to_owned();
            let Self { config: Config { token, instance, .. }, network, traffic, .. } = &self;
            match connect(&connector, &master, token, instance, network, traffic).await {
                Ok(MasterConnection::Native { sender, messages, progress, instance }) => {
                    self.masters.on_connected(instance);
                    info!("connected to the master at {master}");
                    self.update_view(|view| view.master = Some(master.clone()));
                    self.is_ready.send_replace(true);
                    let started = Instant::now();
                    match self.serve(&sender, messages, &progress, &mut shutdown).await {
                        Ok(()) => break,
                        Err(error) => {
                            warn!(master, error = format!("{error:#}"), "lost the master")
                        }
                    }
                    self.events.publish("lost its master and is reconnecting");
                    self.update_view(|view| view.master = None);
                    self.is_ready.send_replace(false);
                    if started.elapsed() > delay {
                        backoff.reset();
                    }
                }
                Ok(MasterConnection::Legacy(commands)) => {
                    self.masters.on_connected(None);
                    self.is_ready.send_replace(true);
                    self.serve_legacy_master(commands, &mut shutdown).await;
                    self.is_ready.send_replace(false);
                }
                Err(_) if running.elapsed() < QUIET_PERIOD => (),
                Err(error) => warn!(error = format!("{error:#}"), "cannot connect to a master"),
            }
            self.masters.fail_over();
            delay = backoff.next_delay();
            self.wait_to_reconnect(delay, &mut shutdown).await;
        }
        self.close_spool().await;
        Ok(())
    }

    /// Waits before the next connection, and buffers the reports that arrive meanwhile.
    async fn wait_to_reconnect(&mut self, delay: Duration, shutdown: &mut Shutdown) {
        let end = Instant::now() + delay;
        loop {
            let drain_end = self.drain_end.unwrap_or(end);
            tokio::select! {
                () = sleep_until(end) => return,
                () = shutdown.requested(), if self.drain_end.is_none() => {
                    return self.begin_drain();
                }
                () = sleep_until(drain_end), if self.drain_end.is_some() => self.end_drain(),
                Some(report) = self.reports.recv(), if self.has_room_for_reports() => {
                    self.add_report(report);
                }
                () = sleep_until(self.next_spool), if !self.is_spool_current() => {
                    self.spool_overdue_results();
                }
            }
        }
    }

    /// Works for one master. Returns `Ok` when the worker has drained.
    async fn serve(
        &mut self,
        sender: &mpsc::Sender<pb::WorkRequest>,
        mut messages: impl tokio_stream::Stream<Item = anyhow::Result<Incoming>> + Unpin,
        progress: &Progress,
        shutdown: &mut Shutdown,
    ) -> anyhow::Result<()> {
        self.on_new_connection();
        let mut heartbeat = self.heartbeat_timer();
        // The first message must contain a heartbeat.
        let mut is_heartbeat_due = true;
        let mut next_reports = Instant::now();
        let mut silence = Stopwatch::start();
        loop {
            let drain_end = self.drain_end.unwrap_or_else(Instant::now);
            // Further reports are batched while the master commits the previous ones.
            let has_reports = self.sent == 0 && !self.unacknowledged.is_empty();
            let has_backlog = self.waiting.len() >= self.config.slots as usize;
            let is_report_due = !has_backlog || next_reports <= Instant::now();
            self.note_transfer(silence, progress);
            let has_heartbeat = is_heartbeat_due && self.lease.has_room();
            let failover_delay = self.lease.failover_time().map(|time| time.saturating_sub(now()));
            let has_message = has_heartbeat || (has_reports && is_report_due);
            let first = self.waiting.front();
            let prefetch_deadline =
                first.map_or_else(Instant::now, |(_, since)| *since + PREFETCH_TIMEOUT);
            tokio::select! {
                message = messages.next() => {
                    let message = message.context("the master has closed the connection")??;
                    silence = Stopwatch::start();
                    let has_new_interval = self.handle(message).await?;
                    if has_new_interval {
                        heartbeat = self.heartbeat_timer();
                    }
                }
                Some(report) = self.reports.recv(), if self.has_room_for_reports() => {
                    self.add_report(report);
                }
                () = sleep_until(self.next_spool), if !self.is_spool_current() => {
                    self.spool_overdue_results();
                }
                _ = heartbeat.tick() => is_heartbeat_due = true,
                () = sleep(failover_delay.unwrap_or_default()), if failover_delay.is_some() => {
                    self.note_transfer(silence, progress);
                    self.on_silent_master(silence)?;
                    silence = Stopwatch::start();
                }
                permit = sender.reserve(), if has_message => {
                    permit?.send(self.next_message(has_heartbeat));
                    is_heartbeat_due &= !has_heartbeat;
                    next_reports = Instant::now() + BATCH_DELAY;
                }
                () = sleep_until(next_reports), if has_reports && !is_report_due => (),
                () = sleep_until(prefetch_deadline), if !self.waiting.is_empty() => {
                    self.return_prefetched();
                }
                () = shutdown.requested(), if self.drain_end.is_none() => {
                    is_heartbeat_due = true;
                    self.begin_drain();
                }
                () = sleep_until(drain_end), if self.drain_end.is_some() => {
                    self.end_drain();
                }
            }
            if self.drain_end.is_some() && self.attempts.is_empty() {
                return self.leave(sender, messages).await;
            }
        }
    }

    fn on_new_connection(&mut self) {
        self.sent = 0;
        self.batch_limit = BatchLimit::default();
        self.lease.on_new_connection();
    }

    fn heartbeat_timer(&self) -> tokio::time::Interval {
        let mut timer = tokio::time::interval(self.lease.interval());
        timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        timer
    }

    /// Tells the lease if a part of a message has moved since the last whole one arrived.
    fn note_transfer(&mut self, silence: Stopwatch, progress: &Progress) {
        let since_message = silence.elapsed();
        let since_bytes = progress.silence();
        if since_bytes < since_message {
            self.lease.on_transfer(now().saturating_sub(since_bytes));
        }
    }

    /// Gives up on the master, unless its response may be waiting: either to be read, because this
    /// worker was suspended during the silence, or behind a large message on a slow link.
    fn on_silent_master(&mut self, silence: Stopwatch) -> anyhow::Result<()> {
        if !silence.read().suspended.is_zero() {
            self.lease.on_message(now());
        }
        if self.lease.failover_time().is_some_and(|time| time <= now()) {
            self.lease.fail_over();
            bail!("the master is not responding to heartbeats");
        }
        Ok(())
    }

    /// At shutdown there is no backpressure, so that commands can finish without a master.
    fn has_room_for_reports(&self) -> bool {
        self.unacknowledged.len() < REPORT_LIMIT || self.drain_end.is_some()
    }

    fn begin_drain(&mut self) {
        if !self.attempts.is_empty() {
            info!(tasks = self.attempts.len(), "finishing tasks before stopping");
        }
        self.update_view(|view| view.is_draining = true);
        self.drain_end = Some(Instant::now() + self.config.drain);
        while !self.waiting.is_empty() {
            self.return_prefetched();
        }
    }

    fn end_drain(&mut self) {
        warn!(tasks = self.attempts.len(), "stopping the tasks that are still running");
        for state in self.attempts.values() {
            let _ = state.stop_mode.send(StopMode::Requeue);
        }
        self.drain_end = Some(Instant::now() + self.config.drain);
    }

    /// Ends the session, so that the master need not wait for the lease to expire.
    async fn leave(
        &mut self,
        sender: &mpsc::Sender<pb::WorkRequest>,
        mut messages: impl tokio_stream::Stream<Item = anyhow::Result<Incoming>> + Unpin,
    ) -> anyhow::Result<()> {
        self.ended_sessions.push(self.session.clone());
        let message = self.next_message(true);
        let number = message.heartbeat.as_ref().map_or(0, |heartbeat| heartbeat.number);
        sender.send(message).await?;
        let is_response =
            |message: &Incoming| message.renewal.is_some_and(|renewal| renewal.heartbeat == number);
        while let Some(message) = messages.next().await
            && !is_response(&message?)
        {}
        Ok(())
    }

    /// Drops the state of the session whose lease has expired, and starts a new one.
    async fn start_session(&mut self) {
        // The master decides whether it still needs the results of the last process.
        let stays = |id: &AttemptId, state: &AttemptState| {
            self.restored.iter().any(|report| report.attempt_id == *id)
                || state.started_as.is_some_and(Semantics::outlives_session)
        };
        let others = self.attempts.iter().filter(|(id, state)| !stays(id, state));
        for attempt_id in others.map(|(attempt_id, _)| *attempt_id).collect::<Vec<_>>() {
            self.abandon(attempt_id);
        }
        while self.attempts.values().any(|state| state.is_lost)
            && let Some(report) = self.reports.recv().await
        {
            self.add_report(report);
        }
        self.events
            .publish("starts a new session: the lease has expired, and its tasks run elsewhere");
        self.unacknowledged.retain(|(_, report)| self.attempts.contains_key(&report.attempt_id));
        self.ended_sessions.push(std::mem::replace(&mut self.session, chassis::secret()));
        self.write_session();
        self.lease.start_session();
        self.lease_end.send_replace(0);
    }

    fn write_session(&self) {
        if let Some(file) = &self.session_file
            && let Err(error) = file.write(&self.session)
        {
            warn!(%error, "cannot write the session file");
        }
    }

    fn next_message(&mut self, has_heartbeat: bool) -> pb::WorkRequest {
        let heartbeat = has_heartbeat.then(|| pb::Heartbeat {
            session: self.session.clone(),
            name: self.config.name.clone(),
            labels: self.config.labels.clone().into_iter().collect(),
            slots: if self.drain_end.is_some() { 0 } else { self.config.slots },
            attempt_ids: self.attempts.keys().copied().map(wire::write_attempt_id).collect(),
            number: self.lease.send_heartbeat(now()),
            ended_sessions: self.ended_sessions.clone(),
        });
        let mut message = pb::WorkRequest { heartbeat, ..pb::WorkRequest::default() };
        // One batch at a time, so that a heartbeat never waits behind more than that.
        if 0 < self.sent {
            return message;
        }
        let mut bytes = 0;
        for (number, report) in &self.unacknowledged {
            self.sent += 1;
            message.last_report = *number;
            message.reports.push(wire::write_report(report.clone()));
            if let ReportKind::Output(_, chunk) = &report.kind {
                bytes += chunk.data.len();
            }
            if bytes >= self.batch_limit.bytes() {
                break;
            }
        }
        self.batch_limit.on_sent(now(), bytes);
        message
    }

    /// Handles a message from the master. Returns whether the heartbeat interval has changed.
    async fn handle(&mut self, message: Incoming) -> anyhow::Result<bool> {
        self.lease.on_message(now());
        if 0 < message.acknowledged {
            self.batch_limit.on_acknowledged(now());
        }
        while let Some((number, _)) = self.unacknowledged.front()
            && *number <= message.acknowledged
        {
            self.sent -= 1;
            if let Some((_, Report { attempt_id, kind: ReportKind::Finished(_) })) =
                self.unacknowledged.pop_front()
            {
                self.attempts.remove(&attempt_id);
            }
        }
        for attempt_id in message.cancelled {
            if let Some(state) = self.attempts.get(&attempt_id) {
                state.stop_mode.send_replace(StopMode::Cancel);
            }
            if self.remove_waiting(attempt_id) {
                let result = AttemptResult { cancelled: true, ..AttemptResult::default() };
                self.add_report(Report { attempt_id, kind: ReportKind::Finished(result) });
            }
        }
        for attempt_id in message.lost {
            self.abandon(attempt_id);
        }
        let mut is_changed = false;
        if let Some(Renewal { heartbeat: number, lease_ms }) = message.renewal {
            if lease_ms == 0 {
                self.start_session().await;
                // More responses for the old session may follow on this connection.
                bail!("the lease has expired");
            }
            self.ended_sessions.clear();
            self.report_restored_results();
            self.update_view(|view| view.heartbeats += 1);
            if let Some(sent) = self.lease.sent_at(number) {
                self.masters.status().record_round_trip(now().saturating_sub(sent));
            }
            let interval = self.lease.interval();
            if self.lease.renew(now(), number, Duration::from_millis(lease_ms)) {
                self.lease_end.send_replace(self.lease.end().as_millis() as u64);
                self.fill_slots();
            }
            is_changed = self.lease.interval() != interval;
        }
        for assignment in message.assignments {
            self.start(assignment);
        }
        Ok(is_changed)
    }

    /// Removes an attempt from those that wait for a slot. Returns whether it was among them.
    fn remove_waiting(&mut self, attempt_id: AttemptId) -> bool {
        let before = self.waiting.len();
        self.waiting.retain(|(assignment, _)| assignment.attempt_id != attempt_id);
        self.waiting.len() < before
    }

    /// Returns the oldest prefetched task to the master.
    fn return_prefetched(&mut self) {
        if let Some((Assignment { attempt_id, .. }, _)) = self.waiting.pop_front() {
            let reason = "its worker was busy".into();
            let requeue = true;
            let not_started = true;
            let result = AttemptResult { requeue, not_started, reason, ..AttemptResult::default() };
            self.add_report(Report { attempt_id, kind: ReportKind::Finished(result) });
        }
    }

    fn abandon(&mut self, attempt_id: AttemptId) {
        if self.remove_waiting(attempt_id) {
            self.attempts.remove(&attempt_id);
        }
        if let Some(state) = self.attempts.get_mut(&attempt_id) {
            state.is_lost = true;
            state.stop_mode.send_replace(StopMode::Kill);
        }
        // A finished attempt sends no further report that would remove it.
        if self.attempts.get(&attempt_id).is_some_and(|state| state.has_ended) {
            self.attempts.remove(&attempt_id);
        }
    }

    fn start(&mut self, assignment: Assignment) {
        let attempt_id = assignment.attempt_id;
        // A master repeats an assignment that may have been lost.
        if self.attempts.contains_key(&attempt_id) || !self.lease.accept(attempt_id) {
            return;
        }
        let stop_mode = watch::Sender::new(StopMode::KeepRunning);
        let state = AttemptState { stop_mode, started_as: None, is_lost: false, has_ended: false };
        self.attempts.insert(attempt_id, state);
        self.waiting.push_back((assignment, Instant::now()));
        self.fill_slots();
    }

    /// Runs waiting tasks while there are free slots. After a reconnection, a task may arrive
    /// before the response that renews the lease.
    fn fill_slots(&mut self) {
        if self.lease.end() <= now() {
            return;
        }
        let unfinished = self.attempts.values().filter(|state| !state.has_ended).count();
        let running = unfinished - self.waiting.len();
        let free = (self.config.slots as usize).saturating_sub(running);
        for (assignment, _) in self.waiting.drain(..free.min(self.waiting.len())) {
            let Assignment { attempt_id, spec, parent_span } = assignment;
            let state = self.attempts.get_mut(&attempt_id).expect("a waiting attempt has a state");
            state.started_as = Some(spec.semantics());
            let stop_mode = state.stop_mode.subscribe();
            let master = self.masters.address();
            let span = traces::process(&parent_span, attempt_id, &self.config.name, master);
            let running = self.runner.clone().run(attempt_id, spec, stop_mode);
            // An untraced attempt has no span, but may have its parent's baggage.
            tokio::spawn(parent_span.scope(running.instrument(span.clone())));
            let _entered = span.enter();
            let AttemptId { task, attempt } = attempt_id;
            let started = now_ms();
            if attempt > 1 {
                self.events.publish(&format!("runs attempt {attempt} of task {task}"));
            } else {
                log_limited!(INFO, "started tasks", "started task {task}");
            }
            let attempt_view = AttemptView { task, attempt, started, ended: None, exit_code: None };
            self.view.lock().expect("no holder panics").running.push(attempt_view);
        }
    }

    fn add_report(&mut self, report: Report) {
        let attempt_id = report.attempt_id;
        if let ReportKind::Finished(result) = &report.kind {
            self.move_to_history(attempt_id, result);
            if let Some(state) = self.attempts.get_mut(&attempt_id) {
                state.has_ended = true;
            }
        }
        match self.attempts.get(&attempt_id) {
            Some(AttemptState { is_lost: false, .. }) => {
                self.last_report += 1;
                self.unacknowledged.push_back((self.last_report, report));
            }
            Some(_) if matches!(report.kind, ReportKind::Finished(_)) => {
                self.attempts.remove(&attempt_id);
            }
            Some(_) | None => (),
        }
        self.fill_slots();
    }

    fn update_view(&self, change: impl FnOnce(&mut View)) {
        change(&mut self.view.lock().expect("no holder panics"));
    }

    fn move_to_history(&self, attempt_id: AttemptId, result: &AttemptResult) {
        self.update_view(|view| {
            let is_same = |running: &AttemptView| {
                AttemptId { task: running.task, attempt: running.attempt } == attempt_id
            };
            let Some(index) = view.running.iter().position(is_same) else { return };
            let attempt_view = view.running.remove(index);
            let ended = Some(now_ms());
            let exit_code = result.exit_code;
            view.history.push_back(AttemptView { ended, exit_code, ..attempt_view });
            if view.history.len() > HISTORY_LIMIT {
                view.history.pop_front();
            }
        });
    }
}

/// The current time on the clock that the worker shares with its shims.
fn now() -> Duration {
    Duration::from_millis(clock_ms())
}
