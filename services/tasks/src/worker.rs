//! A worker: runs the tasks that masters give it, and reports what happens until a master has
//! written it down.
//!
//! Heartbeats renew its lease. When none was answered for the length of the lease, its commands end
//! before a master gives their tasks to others.

mod attempt;
mod command;
mod old_master;
mod printer;
mod session_file;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, bail};
use chassis::platform::shim::clock_ms;
use chassis::{Chassis, Events, Shutdown};
use serde::Serialize;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_stream::StreamExt as _;
use tracing::{info, warn};

pub(crate) use self::attempt::Limits;
use self::attempt::Runner;
use self::command::{Guardians, Wish};
use self::session_file::SessionFile;
use crate::access::TokenSource;
use crate::client::link::{Incoming, Link, Outgoing, connect};
use crate::queue::Heartbeat;
use crate::service::heartbeat_interval;
use crate::task::{End, Labels, News, Report, Run, Spec, now_ms};

/// When masters have not acknowledged this many reports, commands must wait until they can write
/// more.
const REPORT_LIMIT: usize = 256;
/// The most bytes of reports in one message, about.
const MESSAGE_BYTES: usize = 512 << 10;
const FIRST_BACKOFF: Duration = Duration::from_millis(50);
const LONGEST_BACKOFF: Duration = Duration::from_secs(2);
const CONNECT_DEADLINE: Duration = Duration::from_secs(2);
/// A worker that was told to stop tries for this long to deliver its last reports.
const FAREWELL: Duration = Duration::from_secs(3);
/// The time between heartbeats before a master has told the length of the lease.
const FIRST_INTERVAL: Duration = Duration::from_secs(2);
/// A master sends quick tasks ahead. One that finds no free slot within this time is returned.
pub(crate) const PATIENCE: Duration = Duration::from_millis(1_100);
/// While enough tasks wait for a slot, nothing depends on the reports, which gather for this long.
const GATHERING: Duration = Duration::from_millis(20);
/// Ended attempts that observers see.
const HISTORY_LIMIT: usize = 32;

/// How a worker is set up.
#[derive(Clone, Debug)]
pub(crate) struct Config {
    pub(crate) name: String,
    pub(crate) labels: Labels,
    pub(crate) slots: u32,
    pub(crate) masters: Vec<String>,
    pub(crate) token: TokenSource,
    pub(crate) limits: Limits,
    /// How long running tasks may go on after the worker was told to stop.
    pub(crate) drain: Duration,
    /// See `worker/session_file.rs`.
    pub(crate) session_file: Option<PathBuf>,
}

/// An attempt, as observers see it.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Seen {
    task: i64,
    attempt: u32,
    /// Milliseconds since 1970.
    started: i64,
    /// Milliseconds since 1970, if it has ended.
    ended: Option<i64>,
    exit_code: Option<i32>,
}

/// What observers see of a worker.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct View {
    slots: u32,
    /// The master that it is connected to.
    master: Option<String>,
    is_draining: bool,
    /// Heartbeats that were answered.
    heartbeats: u64,
    /// Running attempts.
    running: Vec<Seen>,
    /// The last attempts that have ended.
    history: VecDeque<Seen>,
}

/// An attempt that is not over for this worker.
struct Known {
    wish: watch::Sender<Wish>,
    /// It was lost, so nothing about it is reported.
    is_lost: bool,
    /// Only its report is left.
    has_ended: bool,
}

/// The state of a worker.
pub(crate) struct Worker {
    config: Config,
    runner: Arc<Runner>,
    view: Arc<Mutex<View>>,
    /// Whether it is connected to a master.
    pub(crate) is_ready: watch::Sender<bool>,
    events: Events,
    /// Identifies this worker while its lease lasts.
    session: String,
    session_file: Option<SessionFile>,
    ended_sessions: Vec<String>,
    heartbeats: u64,
    /// When the last heartbeats were sent, by number.
    sent_heartbeats: BTreeMap<u64, u64>,
    heartbeat_interval: Duration,
    lease_end: watch::Sender<u64>,
    known: BTreeMap<Run, Known>,
    /// Tasks that wait for a slot, and since when.
    waiting: VecDeque<(Run, Spec, Instant)>,
    reports: mpsc::Receiver<Report>,
    /// Reports that no master has acknowledged, with their numbers.
    unacknowledged: VecDeque<(u64, Report)>,
    /// How many of them were sent on this connection.
    sent: usize,
    last_report: u64,
    /// When the worker returns the tasks that still run, once it was told to stop.
    drain_end: Option<Instant>,
}

impl Worker {
    /// Creates a worker and the view of it.
    pub(crate) fn new(config: Config, chassis: &Chassis) -> (Self, Arc<Mutex<View>>) {
        let view = Arc::new(Mutex::new(View { slots: config.slots, ..View::default() }));
        let (reporter, reports) = mpsc::channel(config.slots as usize);
        // No task begins before a master has told the length of the lease.
        let lease_end = watch::Sender::new(0);
        let runner = Arc::new(Runner {
            worker: config.name.clone(),
            limits: config.limits.clone(),
            shims: Guardians::default(),
            lease_end: lease_end.subscribe(),
            reporter,
        });
        let worker = Self {
            config,
            runner,
            view: view.clone(),
            events: chassis.events.clone(),
            session: chassis::secret(),
            session_file: None,
            ended_sessions: Vec::new(),
            is_ready: watch::Sender::default(),
            heartbeats: 0,
            sent_heartbeats: BTreeMap::new(),
            heartbeat_interval: FIRST_INTERVAL,
            lease_end,
            known: BTreeMap::new(),
            waiting: VecDeque::new(),
            reports,
            unacknowledged: VecDeque::new(),
            sent: 0,
            last_report: 0,
            drain_end: None,
        };
        (worker, view)
    }

    /// Works until shutdown is requested and no task is left.
    pub(crate) async fn run(
        mut self,
        connector: chassis::client::channel::Connector,
        mut shutdown: Shutdown,
    ) -> anyhow::Result<()> {
        if let Some(path) = self.config.session_file.clone() {
            match SessionFile::open(&path).await {
                Ok((file, last)) => {
                    self.session_file = Some(file);
                    self.ended_sessions.extend(last);
                    self.write_session();
                }
                Err(error) => {
                    let file = path.display();
                    warn!(%file, %error, "after a crash, tasks wait for the end of the lease");
                }
            }
        }
        let (mut backoff, mut next, mut last_chance) = (FIRST_BACKOFF, 0, None);
        loop {
            let is_idle = self.known.values().all(|known| known.has_ended);
            if is_idle && shutdown.is_requested() {
                let end = *last_chance.get_or_insert_with(|| Instant::now() + FAREWELL);
                if self.known.is_empty() || end <= Instant::now() {
                    break;
                }
            }
            let master = self.config.masters[next % self.config.masters.len()].clone();
            match connect(&connector, &master, &self.config.token, CONNECT_DEADLINE).await {
                Ok(Link::Ours(sender, messages)) => {
                    self.show(|view| view.master = Some(master.clone()));
                    self.is_ready.send_replace(true);
                    let started = Instant::now();
                    match self.serve(&sender, messages, &mut shutdown).await {
                        Ok(()) => break,
                        Err(error) => warn!(master, error = format!("{error:#}"), "disconnected"),
                    }
                    self.show(|view| view.master = None);
                    self.is_ready.send_replace(false);
                    if started.elapsed() > backoff {
                        backoff = FIRST_BACKOFF;
                    }
                }
                Ok(Link::Old(commands)) => {
                    self.is_ready.send_replace(true);
                    self.obey_old_master(commands, &mut shutdown).await;
                    self.is_ready.send_replace(false);
                }
                Err(error) => warn!(error = format!("{error:#}"), "no connection to a master"),
            }
            next += 1;
            self.pause(backoff, &mut shutdown).await;
            backoff = (2 * backoff).min(LONGEST_BACKOFF);
        }
        Ok(())
    }

    /// Waits before the next connection, and keeps the reports that come meanwhile.
    async fn pause(&mut self, backoff: Duration, shutdown: &mut Shutdown) {
        let end = Instant::now() + backoff;
        loop {
            tokio::select! {
                () = tokio::time::sleep_until(end) => return,
                () = shutdown.requested(), if self.known.is_empty() => return,
                Some(report) = self.reports.recv(), if self.unacknowledged.len() < REPORT_LIMIT => {
                    self.add_report(report);
                }
            }
        }
    }

    /// Works for one master. Ends without an error when the worker has drained.
    async fn serve(
        &mut self,
        sender: &mpsc::Sender<Outgoing>,
        mut messages: impl tokio_stream::Stream<Item = anyhow::Result<Incoming>> + Unpin,
        shutdown: &mut Shutdown,
    ) -> anyhow::Result<()> {
        self.sent = 0;
        let mut heartbeat = tokio::time::interval(self.heartbeat_interval);
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The first message must have one.
        let mut is_heartbeat_due = true;
        let mut next_reports = Instant::now();
        loop {
            let drain_end = self.drain_end.unwrap_or_else(Instant::now);
            // Further reports gather while the master writes the last ones down.
            let has_reports = self.sent == 0 && !self.unacknowledged.is_empty();
            let has_enough = self.waiting.len() >= self.config.slots as usize;
            let is_report_due = !has_enough || next_reports <= Instant::now();
            let has_news = is_heartbeat_due || (has_reports && is_report_due);
            let first = self.waiting.front();
            let patience_end = first.map_or_else(Instant::now, |(.., since)| *since + PATIENCE);
            tokio::select! {
                message = messages.next() => {
                    if self.handle(message.context("the master has closed it")??).await? {
                        heartbeat = tokio::time::interval(self.heartbeat_interval);
                    }
                }
                Some(report) = self.reports.recv(), if self.unacknowledged.len() < REPORT_LIMIT => {
                    self.add_report(report);
                }
                _ = heartbeat.tick() => is_heartbeat_due = true,
                permit = sender.reserve(), if has_news => {
                    permit?.send(self.next_message(std::mem::take(&mut is_heartbeat_due)));
                    next_reports = Instant::now() + GATHERING;
                }
                () = tokio::time::sleep_until(next_reports), if has_reports && !is_report_due => (),
                () = tokio::time::sleep_until(patience_end), if !self.waiting.is_empty() => {
                    self.return_first();
                }
                () = shutdown.requested(), if self.drain_end.is_none() => {
                    info!(tasks = self.known.len(), "draining");
                    is_heartbeat_due = true;
                    self.show(|view| view.is_draining = true);
                    self.drain_end = Some(Instant::now() + self.config.drain);
                    while !self.waiting.is_empty() {
                        self.return_first();
                    }
                }
                () = tokio::time::sleep_until(drain_end), if self.drain_end.is_some() => {
                    let tasks = self.known.len();
                    warn!(tasks, "still running: another worker runs them again");
                    self.known.values().for_each(|known| _ = known.wish.send(Wish::Return));
                    self.drain_end = Some(Instant::now() + self.config.drain);
                }
            }
            if self.drain_end.is_some() && self.known.is_empty() {
                return self.leave(sender, messages).await;
            }
        }
    }

    /// Tells the master that this worker is gone, so that it need not wait for the end of the
    /// lease.
    async fn leave(
        &mut self,
        sender: &mpsc::Sender<Outgoing>,
        mut messages: impl tokio_stream::Stream<Item = anyhow::Result<Incoming>> + Unpin,
    ) -> anyhow::Result<()> {
        self.ended_sessions.push(self.session.clone());
        sender.send(self.next_message(true)).await?;
        let number = self.heartbeats;
        let is_answer = |message: &Incoming| message.renewed.is_some_and(|(it, _)| it == number);
        while let Some(message) = messages.next().await
            && !is_answer(&message?)
        {}
        Ok(())
    }

    /// Forgets everything about the last session, whose lease has ended.
    async fn start_session(&mut self) {
        for run in self.known.keys().copied().collect::<Vec<_>>() {
            self.lose(run);
        }
        while !self.known.is_empty()
            && let Some(report) = self.reports.recv().await
        {
            self.add_report(report);
        }
        self.events.tell("lost the lease: its tasks run elsewhere, and a new session begins");
        self.unacknowledged.clear();
        self.ended_sessions.push(std::mem::replace(&mut self.session, chassis::secret()));
        self.write_session();
        self.heartbeats = 0;
        self.sent_heartbeats.clear();
        self.lease_end.send_replace(0);
    }

    fn write_session(&self) {
        if let Some(file) = &self.session_file
            && let Err(error) = file.write(&self.session)
        {
            warn!(%error, "the session is not written");
        }
    }

    fn next_message(&mut self, has_heartbeat: bool) -> Outgoing {
        let heartbeat = has_heartbeat.then(|| {
            self.heartbeats += 1;
            self.sent_heartbeats.insert(self.heartbeats, clock_ms());
            Heartbeat {
                session: self.session.clone(),
                worker: self.config.name.clone(),
                labels: self.config.labels.clone(),
                slots: if self.drain_end.is_some() { 0 } else { self.config.slots },
                is_old: false,
                runs: self.known.keys().copied().collect::<BTreeSet<_>>(),
                number: self.heartbeats,
                ended_sessions: self.ended_sessions.clone(),
            }
        });
        let mut message = Outgoing { heartbeat, ..Outgoing::default() };
        let mut bytes = 0;
        for (number, report) in self.unacknowledged.iter().skip(self.sent) {
            self.sent += 1;
            message.last_report = *number;
            message.reports.push(report.clone());
            if let News::Output(_, chunk) = &report.news {
                bytes += chunk.data.len();
            }
            if bytes >= MESSAGE_BYTES {
                break;
            }
        }
        message
    }

    /// Handles a message of the master. Returns whether the interval of heartbeats has changed.
    async fn handle(&mut self, message: Incoming) -> anyhow::Result<bool> {
        while let Some((number, _)) = self.unacknowledged.front()
            && *number <= message.acknowledged
        {
            self.sent -= 1;
            if let Some((_, Report { run, news: News::End(_) })) = self.unacknowledged.pop_front() {
                self.known.remove(&run);
            }
        }
        for run in message.cancelled {
            if let Some(known) = self.known.get(&run) {
                known.wish.send_replace(Wish::Cancel);
            }
            if self.stop_waiting(run) {
                let end = End { cancelled: true, ..End::default() };
                self.add_report(Report { run, news: News::End(end) });
            }
        }
        for run in message.lost {
            self.lose(run);
        }
        let mut is_changed = false;
        if let Some((number, lease_ms)) = message.renewed {
            if lease_ms == 0 {
                self.start_session().await;
                // On this connection there may be more answers to the last session.
                bail!("the lease has ended");
            }
            self.ended_sessions.clear();
            let sent = self.sent_heartbeats.remove(&number);
            self.sent_heartbeats.retain(|&other, _| other > number);
            self.show(|view| view.heartbeats += 1);
            if let Some(sent) = sent {
                self.lease_end.send_replace(sent + lease_ms);
            }
            let interval = heartbeat_interval(Duration::from_millis(lease_ms));
            is_changed = std::mem::replace(&mut self.heartbeat_interval, interval) != interval;
        }
        for (run, spec) in message.assignments {
            self.start(run, spec);
        }
        Ok(is_changed)
    }

    /// Returns whether the attempt has waited until now.
    fn stop_waiting(&mut self, run: Run) -> bool {
        let before = self.waiting.len();
        self.waiting.retain(|(other, ..)| *other != run);
        self.waiting.len() < before
    }

    /// Returns the task that has waited longest.
    fn return_first(&mut self) {
        if let Some((run, ..)) = self.waiting.pop_front() {
            let reason = "its worker was busy".into();
            let end = End { returned: true, reason, ..End::default() };
            self.add_report(Report { run, news: News::End(end) });
        }
    }

    fn lose(&mut self, run: Run) {
        if self.stop_waiting(run) {
            self.known.remove(&run);
        }
        if let Some(known) = self.known.get_mut(&run) {
            known.is_lost = true;
            known.wish.send_replace(Wish::Kill);
        }
        // If it has ended already, nothing else removes it.
        if self.known.get(&run).is_some_and(|known| known.has_ended) {
            self.known.remove(&run);
        }
    }

    fn start(&mut self, run: Run, spec: Spec) {
        // A master repeats an order that may have been lost.
        if self.known.contains_key(&run) {
            return;
        }
        let wish = watch::Sender::new(Wish::Run);
        self.known.insert(run, Known { wish, is_lost: false, has_ended: false });
        self.waiting.push_back((run, spec, Instant::now()));
        self.fill_slots();
    }

    /// Runs waiting tasks while there are free slots.
    fn fill_slots(&mut self) {
        let unfinished = self.known.values().filter(|known| !known.has_ended).count();
        let running = unfinished - self.waiting.len();
        let free = (self.config.slots as usize).saturating_sub(running);
        for (run, spec, _) in self.waiting.drain(..free.min(self.waiting.len())) {
            let wish = self.known[&run].wish.subscribe();
            tokio::spawn(self.runner.clone().run(run, spec, wish));
            let (Run { task, attempt }, started) = (run, now_ms());
            let seen = Seen { task, attempt, started, ended: None, exit_code: None };
            self.view.lock().expect("no holder panics").running.push(seen);
        }
    }

    fn add_report(&mut self, report: Report) {
        let run = report.run;
        if let News::End(end) = &report.news {
            self.show_end(run, end);
            if let Some(known) = self.known.get_mut(&run) {
                known.has_ended = true;
            }
        }
        match self.known.get(&run) {
            Some(Known { is_lost: false, .. }) => {
                self.last_report += 1;
                self.unacknowledged.push_back((self.last_report, report));
            }
            Some(_) if matches!(report.news, News::End(_)) => _ = self.known.remove(&run),
            Some(_) | None => (),
        }
        self.fill_slots();
    }

    fn show(&self, change: impl FnOnce(&mut View)) {
        change(&mut self.view.lock().expect("no holder panics"));
    }

    fn show_end(&self, run: Run, end: &End) {
        self.show(|view| {
            let is_it = |seen: &Seen| (seen.task, seen.attempt) == (run.task, run.attempt);
            let Some(index) = view.running.iter().position(is_it) else { return };
            let seen = view.running.remove(index);
            let (ended, exit_code) = (Some(now_ms()), end.exit_code);
            view.history.push_back(Seen { ended, exit_code, ..seen });
            if view.history.len() > HISTORY_LIMIT {
                view.history.pop_front();
            }
        });
    }
}
