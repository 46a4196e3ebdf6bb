//! Runs all services of a plan, each with its own runner, and records their state. Other commands
//! can add, stop and start services through the control socket.

mod build;
pub(crate) mod child;
mod console_requests;
pub(crate) mod control;
pub(crate) mod directory;
mod lifecycle;
pub(crate) mod output;
pub(crate) mod ports;
pub(crate) mod preflight;
mod reports;
mod requests;
pub(crate) mod runner;
mod shutdown;
pub(crate) mod state;
mod stop_order;
pub(crate) mod summary;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::File;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use chassis::platform::{self, StopSignal, StopSignals, local_socket};
use command::Color;
use command::watch::now;
use console::CONSOLE;
use serde_json::json;
use tokio::net::TcpSocket;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::build::Build;
use self::child::Launcher;
use self::control::PendingRequest;
use self::directory::StateDirectory;
use self::output::{LogFile, Screen, ScreenHandle, Sink, Stream};
use self::ports::Claims;
use self::runner::{Report, ServiceRunner, StopMode};
use self::state::{Files, Phase, State};
use crate::compose::plan::{Plan, Unit};
use crate::compose::sizes::Scaling;
use crate::terminal::palette::Palette;
use crate::terminal::time::rfc3339;

/// The supervisor's own name in the logs.
pub(crate) const SUPERVISOR_NAME: &str = "ensemble";
/// Time after which unhealthy services are listed.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(10);
/// Time between two checks that commands can still find this supervisor.
const DIRECTORY_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const REPORT_LIMIT: usize = 64;

pub(crate) struct Supervisor {
    pub(crate) plan: Plan,
    pub(crate) host: Option<u32>,
    pub(crate) files: Files,
    pub(crate) directory: StateDirectory,
    /// The ports of the plan.
    pub(crate) claims: Claims,
    /// Held until all children have exited.
    pub(crate) lock: File,
    pub(crate) launcher: Launcher,
    pub(crate) client_certs: Option<PathBuf>,
    pub(crate) palette: Palette,
    /// Whether to write only to the log files.
    pub(crate) background: bool,
    /// Whether this process is a user's command, so that SIGINT means Ctrl-C in its terminal.
    pub(crate) is_foreground: bool,
    pub(crate) started: Instant,
}

impl Supervisor {
    /// Runs until all services have ended. The first signal stops them, and the second kills them,
    /// unless Ctrl-C needs a confirmation first. `next_signal` must be cancel safe.
    pub(crate) async fn run(
        mut self,
        next_signal: impl AsyncFnMut() -> Option<StopSignal>,
    ) -> Result<ExitCode> {
        platform::end_children_with_this_process();
        let requests = control::listen(&self.directory);
        let screen = (!self.background).then(|| Screen::start(self.palette));
        let handle = || screen.as_ref().map(Screen::handle);
        let (reporter, mut reports) = mpsc::channel(REPORT_LIMIT);
        let mut services = Services::new(&mut self, handle(), reporter)?;
        services.add(self.plan.profiles, self.plan.units, handle())?;
        for service in &self.plan.skipped {
            services.log("WARN", format!("skipping {service}, which only Docker can run"));
        }
        let mut requests = requests.unwrap_or_else(|error| {
            services.log("WARN", format!("{error:#}; services cannot be started or stopped"));
            mpsc::channel(1).1
        });
        services.watch(&mut reports, next_signal, &mut requests).await?;
        let result = services.finish();
        drop(services);
        drop(self.lock);
        if let Some(screen) = screen {
            screen.finish();
        }
        result
    }
}

/// Listens for Ctrl-C, a terminal hang-up, and other requests to stop.
pub(crate) fn stop_signals() -> Result<StopSignals> {
    let signals = StopSignals::listen().and_then(StopSignals::with_hang_up);
    signals.context("cannot listen for signals")
}

/// What the supervisor keeps for a service, in addition to its saved state.
struct Service {
    unit: Unit,
    /// Nothing reads these sockets. They only have to stay open.
    reserved_ports: Vec<TcpSocket>,
    /// The services that depend on this one watch its phase.
    phase: watch::Sender<Phase>,
    stop_mode: watch::Sender<StopMode>,
    /// The minimum delay before its next restart.
    downtime: watch::Sender<Duration>,
    /// Whether it must stop when its turn comes, or stay stopped.
    must_stop: bool,
    /// Whether it was told to start while it was still stopping.
    has_pending_start: bool,
    /// Its runner, if the service has ended.
    ended: Option<ServiceRunner>,
}

impl Service {
    fn phase(&self) -> Phase {
        *self.phase.borrow()
    }
}

struct Services {
    directory: StateDirectory,
    state: State,
    /// Whether the last attempt to write the state file failed.
    is_state_unsaved: bool,
    by_name: BTreeMap<String, Service>,
    scalings: BTreeMap<String, Scaling>,
    /// The ports in the settings of all services.
    claims: Claims,
    /// The services that are paused by SIGSTOP.
    paused: BTreeSet<String>,
    /// The services that other commands have added, apart from the extra nodes of `scale`.
    guests: BTreeSet<String>,
    /// When Ctrl-C last named the current guests. Another one soon afterwards stops them.
    warned_about_guests: Option<Instant>,
    /// The latest events, for the console.
    events: VecDeque<console::supervisor::Event>,
    /// The runners of active services.
    runners: JoinSet<ServiceRunner>,
    reporter: mpsc::Sender<Report>,
    launcher: Launcher,
    sink: Arc<Sink>,
    screen: Option<ScreenHandle>,
    started: Instant,
    /// Set once all services are healthy.
    is_summary_shown: bool,
    stopping: StopMode,
}

impl Services {
    fn new(
        supervisor: &mut Supervisor,
        screen: Option<ScreenHandle>,
        reporter: mpsc::Sender<Report>,
    ) -> Result<Self> {
        let Supervisor { plan, directory, claims, .. } = supervisor;
        let width = width(&plan.units);
        let log = LogFile::open(directory.log(SUPERVISOR_NAME))?;
        let sink = Sink::new(log, screen.clone(), SUPERVISOR_NAME, width, Color::BrightBlack);
        Ok(Self {
            directory: directory.clone(),
            state: State {
                pid: std::process::id(),
                started_unix_ms: now(),
                profiles: Vec::new(),
                host: supervisor.host,
                remote: plan.remote.clone(),
                files: supervisor.files.clone(),
                client_certs: supervisor.client_certs.clone(),
                keeps_console: plan.units.iter().all(|unit| unit.role.name == CONSOLE.name),
                is_foreground: supervisor.is_foreground,
                build: Build::current(),
                services: Vec::new(),
            },
            is_state_unsaved: false,
            by_name: BTreeMap::new(),
            scalings: plan.scalings.clone(),
            claims: std::mem::replace(claims, Claims::new(directory.path())),
            paused: BTreeSet::new(),
            guests: BTreeSet::new(),
            warned_about_guests: None,
            events: VecDeque::new(),
            runners: JoinSet::new(),
            reporter,
            launcher: supervisor.launcher.clone(),
            sink: Arc::new(sink),
            screen,
            started: supervisor.started,
            is_summary_shown: false,
            stopping: StopMode::No,
        })
    }

    /// Handles reports and requests until all services have ended.
    async fn watch(
        &mut self,
        reports: &mut mpsc::Receiver<Report>,
        mut next_signal: impl AsyncFnMut() -> Option<StopSignal>,
        requests: &mut mpsc::Receiver<PendingRequest>,
    ) -> Result<()> {
        let health_timeout = chassis::clock::sleep(HEALTH_TIMEOUT);
        tokio::pin!(health_timeout);
        let mut waiting_for_health = true;
        let mut directory_checks = tokio::time::interval(DIRECTORY_CHECK_INTERVAL);
        while !self.is_over() {
            tokio::select! {
                // A runner's last report must be processed before the runner is joined.
                biased;
                Some(report) = reports.recv() => {
                    self.handle_report(report);
                    self.continue_stopping();
                }
                Some(runner) = self.runners.join_next() => {
                    self.on_ended(runner.context("a service runner failed")?)?;
                }
                Some(signal) = next_signal() => self.on_signal(signal),
                Some(pending) = requests.recv() => {
                    if let Some((request, responder)) = pending.accept().await {
                        self.serve(request, responder);
                    }
                }
                _ = directory_checks.tick(), if self.stopping == StopMode::No => {
                    if self.directory.has_lost_this_process() {
                        self.stop_without_directory();
                    } else if self.is_state_unsaved {
                        self.save_state();
                    }
                }
                () = &mut health_timeout, if waiting_for_health => {
                    waiting_for_health = false;
                    self.log_unhealthy();
                }
            }
        }
        Ok(())
    }

    /// Whether all services have ended. After a user has stopped a service, the supervisor
    /// continues to run so that the service can be started again.
    fn is_over(&self) -> bool {
        let stopped = self.state.services.iter().any(|service| service.state == Phase::Stopped);
        self.runners.is_empty() && (self.stopping != StopMode::No || !stopped)
    }

    /// Writes the state, unless the directory has been deleted. Another supervisor may have it now.
    fn write_state(&mut self) -> Result<()> {
        if self.directory.has_lost_this_process() {
            return Ok(());
        }
        let written = self.directory.write(&self.state);
        self.is_state_unsaved = written.is_err();
        written
    }

    /// Writes the state if possible. A full disk must not keep services from starting or stopping.
    fn save_state(&mut self) {
        let has_failed_before = self.is_state_unsaved;
        if let Err(error) = self.write_state()
            && !has_failed_before
        {
            self.log("ERROR", format!("{error:#}"));
        }
    }

    fn log(&self, level: &str, message: String) {
        let event = json!({
            "timestamp": rfc3339(now()),
            "level": level,
            "service": SUPERVISOR_NAME,
            "message": message,
        });
        self.sink.line(Stream::Stdout, &event.to_string());
    }

    /// Reports the final result after all runners have ended.
    fn finish(&self) -> Result<ExitCode> {
        if !self.directory.has_lost_this_process() {
            local_socket::remove(&self.directory.control_socket());
            self.directory.remove_state();
        }
        if self.stopping != StopMode::No {
            self.log("INFO", "all services have stopped".to_owned());
            return Ok(ExitCode::SUCCESS);
        }
        let failed = self.state.services.iter().filter(|service| service.state == Phase::Failed);
        let failed: Vec<_> = failed.map(|service| service.service.as_str()).collect();
        if failed.is_empty() {
            self.log("INFO", "all services have finished".to_owned());
            return Ok(ExitCode::SUCCESS);
        }
        bail!("all services have exited, and these failed: {}", failed.join(", "))
    }
}

/// Returns the length of the longest name.
fn width(units: &[Unit]) -> usize {
    units.iter().map(|unit| unit.service.len()).chain([SUPERVISOR_NAME.len()]).max().unwrap_or(0)
}
