//! `ensemble stop`, `start`, `restart` and `kill`: control single services.

use std::io::{self, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use chassis::platform::{Signal, send_signal};
use tokio::time::{Instant, sleep};

use super::Context;
use super::up::detach;
use crate::supervisor::control::{self, Request};
use crate::supervisor::state::{Phase, State, StateDirectory};
use crate::terminal::suggest::suggestion;
use crate::terminal::time::short;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The services; `ensemble ps` lists them
    #[arg(value_name = "SERVICE", required = true)]
    services: Vec<String>,
    /// How many seconds to wait
    #[arg(long, value_name = "SECONDS", default_value_t = detach::DEFAULT_TIMEOUT_S)]
    timeout: u64,
}

pub(crate) async fn stop(arguments: &Arguments, context: &Context) -> Result<ExitCode> {
    let target = Target::new(arguments, context)?;
    target.stop().await?;
    target.print_outcome("stopped")
}

pub(crate) async fn start(arguments: &Arguments, context: &Context) -> Result<ExitCode> {
    let target = Target::new(arguments, context)?;
    target.start().await?;
    target.print_outcome("healthy")
}

pub(crate) async fn restart(arguments: &Arguments, context: &Context) -> Result<ExitCode> {
    let target = Target::new(arguments, context)?;
    target.stop().await?;
    target.start().await?;
    target.print_outcome("healthy again")
}

/// Kills services and waits until the supervisor has noticed.
pub(crate) async fn kill(arguments: &Arguments, context: &Context) -> Result<ExitCode> {
    let target = Target::new(arguments, context)?;
    let mut killed = Vec::new();
    for service in &target.state.services {
        let (name, phase) = (&service.service, service.state.name());
        let pid = service.pid.with_context(|| format!("{name} is not running: it is {phase}"))?;
        killed.push((name, pid));
    }
    for &(name, pid) in &killed {
        send_signal(pid, Signal::Kill).with_context(|| format!("cannot kill {name}"))?;
    }
    for (name, pid) in killed {
        while target.state()?.service(name).is_some_and(|now| now.pid == Some(pid)) {
            target.sleep_or_fail(|| format!("{name} is still running")).await?;
        }
    }
    target.print_outcome("killed")
}

struct Target<'a> {
    directory: StateDirectory,
    names: &'a [String],
    /// The state when the command started.
    state: State,
    started: Instant,
    timeout: u64,
}

impl<'a> Target<'a> {
    fn new(arguments: &'a Arguments, context: &Context) -> Result<Self> {
        let directory = context.directory()?;
        let state = directory.running()?.with_context(|| context.nothing_runs_message())?;
        for name in &arguments.services {
            if state.service(name).is_none() {
                let all = state.services.iter().map(|service| service.service.as_str());
                bail!("there is no service {name} here{}", suggestion(name, all));
            }
        }
        Ok(Self {
            directory,
            names: &arguments.services,
            state: state.only(&arguments.services),
            started: Instant::now(),
            timeout: arguments.timeout,
        })
    }

    async fn stop(&self) -> Result<()> {
        control::send(&self.directory, &Request::Stop(self.names.to_vec())).await?;
        self.wait(Phase::is_over).await
    }

    async fn start(&self) -> Result<()> {
        control::send(&self.directory, &Request::Start(self.names.to_vec())).await?;
        self.wait(|phase| phase == Phase::Healthy).await
    }

    /// Waits until all services are in an expected phase.
    async fn wait(&self, is_expected: impl Fn(Phase) -> bool) -> Result<()> {
        loop {
            let state = self.state()?;
            let Some(service) = state.services.iter().find(|it| !is_expected(it.state)) else {
                return Ok(());
            };
            let (name, phase) = (&service.service, service.state.name());
            self.sleep_or_fail(|| format!("{name} is {phase}")).await?;
        }
    }

    fn state(&self) -> Result<State> {
        let state = self.directory.running()?.context("the topology has stopped")?;
        Ok(state.only(self.names))
    }

    /// Waits briefly. After the timeout, fails with the message that `problem` returns.
    async fn sleep_or_fail(&self, problem: impl FnOnce() -> String) -> Result<()> {
        let seconds = self.timeout;
        ensure!(
            self.started.elapsed() < Duration::from_secs(seconds),
            "{} after {seconds} s; see `ensemble logs`",
            problem()
        );
        sleep(POLL_INTERVAL).await;
        Ok(())
    }

    fn print_outcome(&self, outcome: &str) -> Result<ExitCode> {
        let elapsed = short(self.started.elapsed());
        writeln!(io::stdout(), "{}: {outcome} after {elapsed}", self.names.join(", "))?;
        Ok(ExitCode::SUCCESS)
    }
}
