//! Stops all services, after a signal or because the cluster's directory is gone.

use std::collections::BTreeSet;
use std::time::Duration;

use chassis::platform::StopSignal;
use tokio::time::Instant;

use super::Services;
use super::runner::StopMode;
use super::state::ServiceState;
use crate::compose::roles;
use crate::terminal::time::short;
use crate::terminal::wrap::print_progress;

/// How long a second Ctrl-C counts as a confirmation. Log lines may have hidden the question.
const CONFIRMATION_TIME: Duration = Duration::from_secs(10);

impl Services {
    /// Stops all services, unless Ctrl-C would surprise the user by also stopping those that other
    /// commands have started. They are children of this process, so they cannot outlive it.
    pub(super) fn on_signal(&mut self, signal: StopSignal) {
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
    pub(super) fn request_stop(&mut self) {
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
    pub(super) fn stop_without_directory(&mut self) {
        self.log("WARN", format!("{} has been deleted", self.directory.path().display()));
        self.request_stop();
    }
}
