//! Records what the runners report about their services, and tells the user.

use command::watch::now;

use super::runner::{Change, Report, StopMode};
use super::state::Phase;
use super::summary::summary;
use super::{HEALTH_TIMEOUT, Services};
use crate::terminal::time::short;

impl Services {
    pub(super) fn handle_report(&mut self, Report { service: name, change }: Report) {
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

    pub(super) fn log_unhealthy(&self) {
        if !self.is_summary_shown && self.stopping == StopMode::No {
            let waited = short(HEALTH_TIMEOUT);
            let list = self.state.unhealthy();
            self.log("WARN", format!("some services are not healthy after {waited}: {list}"));
        }
    }
}
