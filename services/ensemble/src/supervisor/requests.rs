//! Serves the requests that other commands send through the control socket.

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};
use command::is_of_system;
use tokio::time::Instant;

use super::Services;
use super::control::{Request, Responder, Setting, respond};
use super::ports::Assignment;
use super::runner::StopMode;
use crate::compose::plan::{Port, PortChoice, Ports};
use crate::supervisor::preflight;

impl Services {
    pub(super) fn serve(&mut self, request: Request, responder: Responder) {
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

    pub(super) fn execute(&mut self, request: Request) -> Result<()> {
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
    pub(super) fn for_each(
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

    /// Returns the ports in the settings of all services.
    pub(super) fn ports(&self) -> Ports {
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
}
