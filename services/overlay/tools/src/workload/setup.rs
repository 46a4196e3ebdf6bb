//! The configuration file of the overlay under test. The checkers derive their expectations from
//! it, so it is part of the history.

use std::collections::BTreeMap;

use anyhow::Result;
use clap::ValueEnum as _;
use command::watch::view;
use fault_test::{Client, Failure};
use overlay::config::{Config, Process};
use serde::{Deserialize, Serialize};

use crate::checks::{configuration, expected};
use crate::choices::Team;
use crate::compose::CONFIG_FILE;

/// The name of the operation whose response is the [`Setup`].
pub(super) const SETUP: &str = "setup";

#[derive(Serialize, Deserialize)]
pub(super) struct Setup {
    /// The file's content or path, or `None` for the built-in file.
    pub(super) config: Option<String>,
    /// The service or pod of each process. A fault names these rather than the processes' ids.
    pub(super) services: BTreeMap<String, String>,
}

impl Setup {
    pub(super) fn of(client: &Client) -> Self {
        let nodes = client.nodes("overlay").into_iter();
        let services = nodes.map(|node| (node.id, node.service)).collect();
        Self { config: client.setting(CONFIG_FILE.setting), services }
    }

    pub(super) fn processes(&self) -> Result<BTreeMap<String, Process>> {
        Ok(Config::of_setting(self.config.as_deref())?.processes)
    }

    /// Returns the teams that a leader has workers for.
    pub(super) fn teams(&self, leader: &str) -> Result<Vec<Team>> {
        let processes = self.processes()?;
        let has_workers = |team: Team| !expected(&processes, leader, team.into()).is_empty();
        let teams = Team::value_variants().iter().copied();
        Ok(teams.filter(|team| *team == Team::Both || has_workers(*team)).collect())
    }

    /// Adds the setup to the history. Fails if a process runs with another file, because the
    /// checkers would then blame a healthy overlay.
    pub(super) async fn record(&self, client: &Client) -> Result<(), Failure> {
        client.begin(SETUP, ()).succeeded(self);
        let processes = self.processes()?;
        let place = |process: &Process| (process.role, process.team, process.neighbors.clone());
        for node in client.nodes("overlay") {
            // The first fault may already have begun.
            let view = view(client.connector(), node.address, client.deadline()).await;
            let Ok(view) = view else { continue };
            let running = configuration(serde_json::from_value(view)?)?;
            if processes.get(&running.id).map(place) != Some(place(&running)) {
                let reason = format!("{} runs with another configuration file", running.id);
                return Err(Failure::new(reason).remedy("pass that file with --config"));
            }
        }
        Ok(())
    }
}
