//! Runs all services of a plan, each with its own runner, and records their state. Other commands
//! can add, stop and start services through the control socket.

mod build;
pub(crate) mod child;
mod console_requests;
pub(crate) mod control;
pub(crate) mod output;
pub(crate) mod ports;
pub(crate) mod preflight;
pub(crate) mod runner;
pub(crate) mod state;
mod stop_order;
pub(crate) mod summary;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::File;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use chassis::platform::{self, Signal, StopSignal, StopSignals, local_socket};
use command::watch::now;
use command::{Color, is_of_system};
use console::CONSOLE;
use serde_json::json;
use tokio::net::TcpSocket;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::build::Build;
use self::child::Launcher;
use self::control::{PendingRequest, Request, Responder, Setting, respond};
use self::output::{LogFile, Screen, ScreenHandle, Sink, Stream};
use self::ports::{Assignment, Claims};
use self::runner::{Change, Report, ServiceRunner, StopMode};
use self::state::{Files, Phase, ServiceState, State, StateDirectory};
use self::summary::summary;
use crate::compose::plan::{Plan, Port, PortChoice, Ports, Unit};
use crate::compose::sizes::Scaling;
use crate::compose::{roles, security};
use crate::terminal::palette::{Palette, service_color};
use crate::terminal::time::{rfc3339, short};
use crate::terminal::wrap::print_progress;

/// The supervisor's own name in the logs.
pub(crate) const SUPERVISOR_NAME: &str = "ensemble";
/// Time after which unhealthy services are listed.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(10);
/// Time between two checks that commands can still find this supervisor.
const DIRECTORY_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a second Ctrl-C counts as a confirmation. Log lines may have hidden the question.
const CONFIRMATION_TIME: Duration = Duration::from_secs(10);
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

/// Reserves the ports of a service for as long as the topology has it. Otherwise the OS may give
/// one to an outgoing connection while the service waits or restarts. The service can still listen,
/// because these sockets do not.
fn reserve(unit: &Unit) -> Vec<TcpSocket> {
    // If a port is in use, the service reports it when it starts.
    unit.tcp_addresses().filter_map(|address| platform::reserve_port(address).ok()).collect()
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

    /// Adds services. Those that are already running do not change.
    fn add(
        &mut self,
        profiles: Vec<String>,
        units: Vec<Unit>,
        screen: Option<ScreenHandle>,
    ) -> Result<()> {
        let width = width(&units);
        self.claims.claim_all(units.iter().flat_map(|unit| &unit.ports))?;
        for mut unit in units {
            self.complete(&mut unit);
            let name = unit.service.clone();
            let Some(known) = self.by_name.get_mut(&name) else {
                let log = LogFile::open(self.directory.log(&name))?;
                let color = service_color(self.by_name.len());
                self.add_new(unit, Sink::new(log, screen.clone(), &name, width, color));
                continue;
            };
            if let Some(runner) = &mut known.ended {
                *self.state.service_mut(&name) = initial_state(&unit);
                runner.unit = unit.clone();
                known.reserved_ports = reserve(&unit);
                known.unit = unit;
                self.start(&name)?;
            }
        }
        if self.by_name.values().any(|service| security::has_secrets(&service.unit.environment)) {
            // A service may run commands, which could read the secrets in this process.
            platform::hide_from_children();
        }
        let new = profiles.into_iter().filter(|name| !self.state.profiles.contains(name));
        let new: Vec<_> = new.collect();
        self.state.profiles.extend(new);
        self.write_state()
    }

    /// Starts the runner of a service that the supervisor doesn't know yet.
    fn add_new(&mut self, unit: Unit, sink: Sink) {
        let after = unit.after.iter().filter_map(|(name, condition)| {
            Some((self.by_name.get(name)?.phase.subscribe(), *condition))
        });
        let service = Service {
            unit: unit.clone(),
            reserved_ports: reserve(&unit),
            phase: watch::Sender::new(Phase::Waiting),
            stop_mode: watch::Sender::new(StopMode::No),
            downtime: watch::Sender::default(),
            must_stop: false,
            has_pending_start: false,
            ended: None,
        };
        let runner = ServiceRunner {
            after: after.collect(),
            unit,
            sink: Arc::new(sink),
            launcher: self.launcher.clone(),
            client_certs: self.state.client_certs.clone(),
            stop: service.stop_mode.subscribe(),
            downtime: service.downtime.clone(),
            reports: self.reporter.clone(),
        };
        self.state.services.push(initial_state(&service.unit));
        self.by_name.insert(service.unit.service.clone(), service);
        self.runners.spawn(runner.run());
    }

    /// Adds what only the supervisor knows to the environment of a service.
    fn complete(&self, unit: &mut Unit) {
        // The commands that a service suggests must name its cluster.
        unit.environment.insert(state::NAME.to_owned(), self.directory.name().to_owned());
        if unit.role.name == CONSOLE.name {
            let socket = self.directory.control_socket().display().to_string();
            unit.environment.insert(console::supervisor::VARIABLE.to_owned(), socket);
        }
        if let Some(original) = unit.copy_of.as_ref().and_then(|name| self.by_name.get(name)) {
            let own = std::mem::replace(&mut unit.environment, original.unit.environment.clone());
            unit.environment.extend(own);
            unit.directory.clone_from(&original.unit.directory);
        }
    }

    /// Returns the ports in the settings of all services.
    fn ports(&self) -> Ports {
        self.by_name.values().flat_map(|service| service.unit.ports.clone()).collect()
    }

    fn assign_ports(&mut self, wanted: Ports) -> Result<Assignment> {
        for service in self.state.services.iter().filter(|service| !service.state.is_over()) {
            for (variable, present) in &self.by_name[&service.service].unit.ports {
                let is_changed =
                    |port: &Port| port.choice == PortChoice::Set && port.number != present.number;
                ensure!(
                    !wanted.get(variable).is_some_and(is_changed),
                    "{} is running with {variable}={}; unset it, or run `ensemble down` first",
                    service.service,
                    present.number
                );
            }
        }
        self.claims.assign(wanted, &self.ports())
    }

    /// Starts a service that has ended, or that is waiting for its restart.
    fn start(&mut self, name: &str) -> Result<()> {
        let service = self.by_name.get_mut(name).with_context(|| unknown(name))?;
        service.downtime.send_replace(Duration::ZERO);
        service.must_stop = false;
        if let Some(runner) = service.ended.take() {
            service.stop_mode.send_replace(StopMode::No);
            self.set_phase(name, Phase::Waiting);
            self.runners.spawn(runner.run());
        } else if *service.stop_mode.borrow() != StopMode::No {
            service.has_pending_start = true;
        }
        Ok(())
    }

    /// Keeps the runner of a service that has ended, and starts it again if a user has asked.
    fn on_ended(&mut self, runner: ServiceRunner) -> Result<()> {
        let name = runner.unit.service.clone();
        let service = self.by_name.get_mut(&name).expect("only ended services are removed");
        service.ended = Some(runner);
        let has_pending_start = std::mem::take(&mut service.has_pending_start);
        if has_pending_start && self.stopping == StopMode::No {
            self.start(&name)?;
            self.save_state();
        }
        Ok(())
    }

    /// Stops a service until a user starts it again.
    fn stop(&mut self, name: &str) -> Result<()> {
        let service = self.by_name.get_mut(name).with_context(|| unknown(name))?;
        service.has_pending_start = false;
        service.must_stop = true;
        let has_ended = service.ended.is_some();
        if !service.phase().is_over() {
            self.add_event(name, "is stopped by a user");
        }
        if has_ended {
            self.set_phase(name, Phase::Stopped);
        }
        Ok(())
    }

    /// Forgets services that have ended, and the profiles and `--config` of systems with none left.
    fn remove(&mut self, names: &[String]) -> Result<()> {
        for name in names {
            let has_ended = self.by_name.get(name).is_some_and(|service| service.ended.is_some());
            ensure!(has_ended, "another command has started or removed {name}; try again");
        }
        self.log("INFO", format!("removing {}", names.join(", ")));
        self.by_name.retain(|name, _| !names.contains(name));
        self.state.services.retain(|service| !names.contains(&service.service));
        self.claims.retain(&self.ports());
        let systems = self.state.systems();
        let remains =
            |name: &String| roles::system_of(name).is_none_or(|system| systems.contains(system));
        self.state.profiles.retain(remains);
        self.state.files.config.take_if(|config| !remains(&config.system));
        self.save_state();
        Ok(())
    }

    fn signal(&self, name: &str, signal: Signal) -> Result<()> {
        let service = self.state.service(name).with_context(|| unknown(name))?;
        let phase = service.state.name();
        let pid = service.pid.with_context(|| format!("{name} is not running: it is {phase}"))?;
        platform::send_signal(pid, signal).with_context(|| format!("cannot signal {name}"))
    }

    fn kill(&mut self, names: &[String], downtime: Duration) -> Result<()> {
        for name in names {
            self.signal(name, Signal::Kill)?;
            self.by_name[name].downtime.send_replace(downtime);
            self.add_event(name, "is killed by a user");
        }
        Ok(())
    }

    fn pause(&mut self, name: &str) -> Result<()> {
        self.signal(name, Signal::Stop)?;
        if self.paused.insert(name.to_owned()) {
            self.add_event(name, "is paused by a user");
        }
        Ok(())
    }

    fn resume(&mut self, name: &str) -> Result<()> {
        self.signal(name, Signal::Continue)?;
        if self.paused.remove(name) {
            self.add_event(name, "is resumed by a user");
        }
        Ok(())
    }

    fn set_phase(&mut self, name: &str, phase: Phase) {
        self.state.service_mut(name).state = phase;
        self.by_name[name].phase.send_replace(phase);
    }

    fn check_settings(&self, settings: &[Setting]) -> Result<()> {
        let differs = |Setting { service, name, value }: &&Setting| {
            let actual = self.by_name.get(service).and_then(|it| it.unit.environment.get(name));
            // An empty variable counts as unset.
            actual.map_or("", String::as_str) != value
        };
        let different: Vec<_> = settings.iter().filter(differs).collect();
        let Some(Setting { service, name, .. }) = different.first() else { return Ok(()) };
        let services: BTreeSet<_> = different.iter().map(|entry| entry.service.as_str()).collect();
        let services = Vec::from_iter(services).join(" ");
        bail!(
            "{service} is running with a different value for {name}; run `ensemble stop \
             {services}` first"
        )
    }

    fn check_members(&self, starting: &[String]) -> Result<()> {
        preflight::check_members(&self.scalings, &self.directory, &self.state.services, starting)
    }

    fn serve(&mut self, request: Request, responder: Responder) {
        if let Request::AssignPorts(wanted) = request {
            respond(responder, self.assign_ports(wanted));
        } else if let Request::UnsavedState = request {
            respond(responder, Ok(self.is_state_unsaved.then_some(&self.state)));
        } else if let Request::Console(request) = request {
            self.serve_console(request, responder);
        } else {
            respond(responder, self.execute(request));
        }
    }

    fn execute(&mut self, request: Request) -> Result<()> {
        ensure!(self.stopping == StopMode::No, "all services are stopping");
        match request {
            Request::Add { profiles, units, config } => {
                // Clients could not find services that are missing from the state file.
                self.write_state()?;
                let names: Vec<_> = units.iter().map(|unit| unit.service.clone()).collect();
                self.check_members(&names)?;
                self.log("INFO", format!("adding {}", names.join(", ")));
                self.started = Instant::now();
                self.is_summary_shown = false;
                let guests = units.iter().filter(|unit| unit.copy_of.is_none());
                self.guests.extend(guests.map(|unit| unit.service.clone()));
                self.warned_about_guests = None;
                if let Some(config) = config
                    && units.iter().any(|unit| is_of_system(unit.role.name, &config.system))
                {
                    self.state.files.config = Some(config);
                }
                // The other command shows their logs.
                self.add(profiles, units, None)
            }
            Request::CheckSettings(settings) => self.check_settings(&settings),
            Request::Start(names) => {
                self.check_members(&names)?;
                self.for_each("starting", &names, Self::start)
            }
            Request::Stop(names) => self.for_each("stopping", &names, Self::stop),
            Request::Remove(names) => self.remove(&names),
            Request::Kill { names, downtime } => self.kill(&names, downtime),
            Request::Pause(name) => self.pause(&name),
            Request::Resume(name) => self.resume(&name),
            Request::AssignPorts(_) | Request::UnsavedState | Request::Console(_) => {
                unreachable!("`serve` responds to these")
            }
            Request::Down => {
                self.request_stop();
                Ok(())
            }
        }
    }

    /// Starts or stops these services, and logs that with `verb`.
    fn for_each(
        &mut self,
        verb: &str,
        names: &[String],
        action: fn(&mut Self, &str) -> Result<()>,
    ) -> Result<()> {
        self.log("INFO", format!("{verb} {}", names.join(", ")));
        names.iter().try_for_each(|name| action(self, name))?;
        self.continue_stopping();
        self.save_state();
        Ok(())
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

    /// Stops all services, unless Ctrl-C would surprise the user by also stopping those that other
    /// commands have started. They are children of this process, so they cannot outlive it.
    fn on_signal(&mut self, signal: StopSignal) {
        let is_running_guest = |service: &&ServiceState| {
            self.guests.contains(&service.service) && !service.state.is_over()
        };
        let guests = self.state.services.iter().filter(is_running_guest);
        let guests: BTreeSet<_> = guests
            .map(|guest| roles::system_of(&guest.service).unwrap_or(&guest.service))
            .collect();
        if guests.is_empty() || !self.state.is_foreground || self.stopping != StopMode::No {
            return self.request_stop();
        }
        let guests = Vec::from_iter(guests).join(", ");
        let is_confirmed =
            self.warned_about_guests.is_some_and(|at| at.elapsed() < CONFIRMATION_TIME);
        let message = if signal == StopSignal::Interrupt && !is_confirmed {
            self.warned_about_guests = Some(Instant::now());
            let lost = self.state.systems_that_lose_data(&self.state.names());
            let loss = match lost.join(", ") {
                systems if systems.is_empty() => systems,
                systems => format!(" {systems} would lose data that exists only in memory."),
            };
            self.directory.address_commands(&format!(
                "nothing has stopped yet, because this would also stop {guests}, which another \
                 command started.{loss} Press Ctrl-C again within {} to stop everything, or leave \
                 this running and stop one system with `ensemble down SYSTEM` in another terminal.",
                short(CONFIRMATION_TIME)
            ))
        } else {
            self.request_stop();
            format!("also stopping {guests}, which another command started")
        };
        print_progress(&format!("\nensemble: {message}\n"));
    }

    /// Stops all services. The second call kills them.
    fn request_stop(&mut self) {
        if self.stopping == StopMode::No {
            self.stopping = StopMode::Graceful;
            self.log("INFO", "stopping all services; press Ctrl-C again to kill them".to_owned());
            self.by_name.values_mut().for_each(|service| service.must_stop = true);
            return self.continue_stopping();
        }
        self.stopping = StopMode::Kill;
        self.log("WARN", "killing all services".to_owned());
        for service in self.by_name.values() {
            service.stop_mode.send_replace(StopMode::Kill);
        }
    }

    /// Stops all services, because `ensemble down` can no longer find this supervisor.
    fn stop_without_directory(&mut self) {
        self.log("WARN", format!("{} has been deleted", self.directory.path().display()));
        self.request_stop();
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

    fn handle_report(&mut self, Report { service: name, change }: Report) {
        self.record_change(&name, &change);
        let service = self.state.service_mut(&name);
        if matches!(change, Change::Started { .. } | Change::Stopped { .. }) {
            service.waiting = None;
        }
        let log_line = match change {
            // The service has logged it.
            Change::Waiting(waiting) => {
                service.waiting = waiting;
                None
            }
            Change::Started { pid } => {
                service.state = Phase::Starting;
                service.pid = Some(pid);
                service.started_unix_ms = Some(now());
                None
            }
            Change::Healthy => {
                let again = self.is_summary_shown || service.restarts > 0;
                service.state = Phase::Healthy;
                again.then(|| ("INFO", format!("{name} is healthy again")))
            }
            Change::Unhealthy { reason } => {
                service.state = Phase::Unhealthy;
                Some(("WARN", format!("{name} is not healthy: {reason}")))
            }
            Change::Ended { reason, success, restart_delay } => {
                service.waiting = (!success).then(|| reason.clone());
                service.pid = None;
                service.started_unix_ms = None;
                match restart_delay {
                    Some(delay) => {
                        service.state = Phase::Restarting;
                        service.restarts += 1;
                        let delay = short(delay);
                        Some(("WARN", format!("{name} {reason}; restarting in {delay}")))
                    }
                    None => {
                        service.state = if success { Phase::Finished } else { Phase::Failed };
                        let level = if success { "INFO" } else { "ERROR" };
                        let outcome = "it stays down because of its restart policy";
                        Some((level, format!("{name} {reason}; {outcome}")))
                    }
                }
            }
            Change::Stopped { killed } => {
                service.pid = None;
                service.started_unix_ms = None;
                service.state = Phase::Stopped;
                killed.then(|| ("WARN", format!("{name} did not stop in time and was killed")))
            }
        };
        self.by_name[&name].phase.send_replace(service.state);
        if let Some((level, message)) = log_line {
            self.log(level, message);
        }
        self.save_state();
        self.show_summary_when_healthy();
    }

    fn show_summary_when_healthy(&mut self) {
        if self.is_summary_shown || self.stopping != StopMode::No || !self.state.all_healthy() {
            return;
        }
        self.is_summary_shown = true;
        let elapsed = self.started.elapsed();
        self.log("INFO", format!("all services are healthy after {}", short(elapsed)));
        if let Some(screen) = &self.screen {
            screen.show(summary(&self.state, elapsed, &self.directory));
        }
    }

    fn log_unhealthy(&self) {
        if !self.is_summary_shown && self.stopping == StopMode::No {
            let waited = short(HEALTH_TIMEOUT);
            let list = self.state.unhealthy();
            self.log("WARN", format!("some services are not healthy after {waited}: {list}"));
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

fn unknown(name: &str) -> String {
    format!("unknown service '{name}'")
}

fn initial_state(unit: &Unit) -> ServiceState {
    let listener = |address: SocketAddr| {
        let mut ports = unit.ports.iter();
        let variable = ports.find(|(_, port)| port.number == address.port());
        variable.map(|(variable, _)| (variable.clone(), address))
    };
    ServiceState {
        listeners: unit.addresses().filter_map(listener).collect(),
        service: unit.service.clone(),
        role: unit.role.name.to_owned(),
        id: unit.id().map(str::to_owned),
        address: unit.address,
        pid: None,
        started_unix_ms: None,
        restarts: 0,
        state: Phase::Waiting,
        waiting: None,
        warnings: [unit.notes.clone(), security::warnings(unit)].concat(),
        is_textbook: unit.is_textbook(),
    }
}

/// Returns the length of the longest name.
fn width(units: &[Unit]) -> usize {
    units.iter().map(|unit| unit.service.len()).chain([SUPERVISOR_NAME.len()]).max().unwrap_or(0)
}
