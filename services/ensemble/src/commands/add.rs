//! Adds services to a running topology, for `ensemble up`.

use std::io::{self, Write as _};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use chassis::platform::StopSignals;
use chassis::{CommonSettings, Settings as _};
use tokio::time::{Instant, sleep};

use super::up::{self, Arguments};
use super::{Context, detach, logs};
use crate::compose::topology::{Selection, Topology, Unit};
use crate::supervisor::control::{self, Request, Setting};
use crate::supervisor::preflight;
use crate::supervisor::state::{Folder, State};
use crate::supervisor::stop_signals;
use crate::supervisor::summary::welcome;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a new supervisor may take to write its state.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Adds the services that are not running yet. In the foreground, follows their logs and stops them
/// on Ctrl-C.
pub(crate) async fn run(
    arguments: &Arguments,
    context: &Context,
    topology: &Topology,
    folder: &Folder,
    mut selection: Selection,
) -> Result<ExitCode> {
    let state = running(folder).await?;
    let own_certs = state.client_certs.as_deref().and_then(Path::parent);
    ensure!(
        arguments.host == state.host
            && (selection.certs.is_none() || selection.certs.as_deref() == own_certs),
        "the running topology uses another --host or other certificates; stop it first with \
         `ensemble down`"
    );
    selection.certs = own_certs.map(Path::to_owned);
    let mut plan = up::plan(topology, &selection, context)?;
    let runs = |name: &str| state.service(name).is_some_and(|known| !known.state.is_over());
    let running: Vec<_> = plan.units.extract_if(.., |unit| runs(&unit.service)).collect();
    check_settings(folder, &running, plan.units.is_empty()).await?;
    if plan.units.is_empty() {
        let profiles = plan.profiles.join(", ");
        writeln!(io::stdout(), "{profiles} is already running; see `ensemble ps`")?;
        return Ok(ExitCode::SUCCESS);
    }
    preflight::check(&plan, own_certs, Duration::ZERO).await?;
    let names = plan.units.iter().map(|unit| unit.service.clone()).collect();
    let signals = stop_signals()?;
    let request = Request::Add { profiles: plan.profiles, units: plan.units };
    control::send(folder, &request).await?;
    let added = Added { folder, names, context, started: Instant::now() };
    if arguments.detach { added.wait(arguments.timeout).await } else { added.follow(signals).await }
}

/// Fails if services that are running lack a setting that the user has set now. A setting that all
/// roles share is meant for the new services, unless there are none.
async fn check_settings(folder: &Folder, running: &[Unit], adds_nothing: bool) -> Result<()> {
    let mut expected = Vec::new();
    for Unit { service, environment, user_settings, .. } in running {
        let names = user_settings.iter();
        for name in names.filter(|name| adds_nothing || !name.starts_with(CommonSettings::PREFIX)) {
            let (service, value) = (service.clone(), environment[name].clone());
            expected.push(Setting { service, name: name.clone(), value });
        }
    }
    if expected.is_empty() {
        Ok(())
    } else {
        control::send(folder, &Request::Expect(expected)).await
    }
}

/// Waits for the state of a supervisor that may have just started.
async fn running(folder: &Folder) -> Result<State> {
    let started = Instant::now();
    loop {
        if let Some(state) = folder.running()? {
            return Ok(state);
        }
        ensure!(
            started.elapsed() < START_TIMEOUT,
            "another `ensemble up` is starting here; try again later"
        );
        sleep(POLL_INTERVAL).await;
    }
}

struct Added<'a> {
    folder: &'a Folder,
    names: Vec<String>,
    context: &'a Context,
    started: Instant,
}

impl Added<'_> {
    /// Returns the state of the services, or `None` if the supervisor has ended.
    fn state(&self) -> Result<Option<State>> {
        Ok(self.folder.running()?.map(|state| state.only(&self.names)))
    }

    fn welcome(&self, state: &State) -> io::Result<()> {
        let text = welcome(state, self.started.elapsed(), self.folder);
        writeln!(io::stdout(), "{}", self.context.palette.apply(text))
    }

    async fn wait(&self, seconds: u64) -> Result<ExitCode> {
        let state = || self.state()?.context("the topology has stopped").map(Some);
        let state = detach::wait_until_healthy(self.started, seconds, state).await?;
        self.welcome(&state)?;
        Ok(ExitCode::SUCCESS)
    }

    /// Shows the logs until the services have ended. Ctrl-C stops them.
    async fn follow(&self, mut signals: StopSignals) -> Result<ExitCode> {
        let palette = self.context.palette;
        let mut logs = logs::open(self.folder, &self.names)?;
        for log in &mut logs {
            // Skips the lines of earlier processes.
            log.unread()?;
        }
        let mut welcomed = false;
        loop {
            tokio::select! {
                _ = signals.next() => {
                    control::send(self.folder, &Request::Stop(self.names.clone())).await?;
                }
                () = sleep(POLL_INTERVAL) => (),
            }
            for log in &mut logs {
                logs::show(log.labelled()?, false, palette)?;
            }
            let Some(state) = self.state()? else {
                eprintln!("ensemble: the topology has stopped, including these services");
                return Ok(ExitCode::SUCCESS);
            };
            if state.services.iter().all(|service| service.state.is_over()) {
                return Ok(ExitCode::SUCCESS);
            }
            if !welcomed && state.all_healthy() {
                self.welcome(&state)?;
                welcomed = true;
            }
        }
    }
}
