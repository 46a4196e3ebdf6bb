//! Adds, starts, signals, stops and removes single services.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chassis::platform::{self, Signal};
use console::CONSOLE;
use tokio::net::TcpSocket;
use tokio::sync::watch;

use super::output::{LogFile, ScreenHandle, Sink};
use super::runner::{ServiceRunner, StopMode};
use super::state::{Phase, ServiceState};
use super::{Service, Services, width};
use crate::compose::plan::Unit;
use crate::compose::{roles, security};
use crate::supervisor::directory;
use crate::terminal::palette::service_color;

impl Services {
    /// Adds services. Those that are already running do not change.
    pub(super) fn add(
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
        unit.environment.insert(directory::NAME.to_owned(), self.directory.name().to_owned());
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

    /// Starts a service that has ended, or that is waiting for its restart.
    pub(super) fn start(&mut self, name: &str) -> Result<()> {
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
    pub(super) fn on_ended(&mut self, runner: ServiceRunner) -> Result<()> {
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
    pub(super) fn stop(&mut self, name: &str) -> Result<()> {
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
    pub(super) fn remove(&mut self, names: &[String]) -> Result<()> {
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

    pub(super) fn kill(&mut self, names: &[String], downtime: Duration) -> Result<()> {
        for name in names {
            self.signal(name, Signal::Kill)?;
            self.by_name[name].downtime.send_replace(downtime);
            self.add_event(name, "is killed by a user");
        }
        Ok(())
    }

    pub(super) fn pause(&mut self, name: &str) -> Result<()> {
        self.signal(name, Signal::Stop)?;
        if self.paused.insert(name.to_owned()) {
            self.add_event(name, "is paused by a user");
        }
        Ok(())
    }

    pub(super) fn resume(&mut self, name: &str) -> Result<()> {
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
}

/// Reserves the ports of a service for as long as the topology has it. Otherwise the OS may give
/// one to an outgoing connection while the service waits or restarts. The service can still listen,
/// because these sockets do not.
fn reserve(unit: &Unit) -> Vec<TcpSocket> {
    // If a port is in use, the service reports it when it starts.
    unit.tcp_addresses().filter_map(|address| platform::reserve_port(address).ok()).collect()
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
