//! The command line, with one file per command.

mod certs;
mod completions;
mod containers;
mod down;
mod fault;
mod fault_test;
mod health;
mod list;
mod logs;
mod maelstrom;
mod ps;
mod role;
mod services;
mod simulate;
mod system;
mod targets;
mod up;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use chassis::Environment;
use clap::error::{ContextKind, ErrorKind};
use clap::{CommandFactory as _, Parser, Subcommand};

use crate::compose::roles;
use crate::compose::topology::{Topology, state_directory};
use crate::supervisor::registry::Registry;
use crate::supervisor::state::StateDirectory;
use crate::terminal::palette::Palette;

/// Classic distributed systems as real services, on this machine.
///
/// Without a command, runs `up`: the default system and the web console, until Ctrl-C.
#[derive(Debug, Parser)]
#[command(name = "ensemble", version, propagate_version = true, after_help = EXAMPLES)]
pub(crate) struct Cli {
    /// A topology in Docker Compose's format [default: the project's, or the built-in one]
    #[arg(long, short, value_name = "FILE")]
    file: Option<PathBuf>,
    /// `up --detach` runs itself again with this flag.
    #[arg(long, hide = true)]
    background: bool,
    #[command(subcommand)]
    command: Option<Command>,
}

const EXAMPLES: &str = "Examples:
  ensemble                     run the default system until Ctrl-C
  ensemble up --detach         the same in the background
  ensemble list                list the systems
  ensemble ps                  list the services with address and health
  ensemble logs --follow       follow the logs of all services
  ensemble up raft             start the replicated store as well
  ensemble kill raft:leader    see how the other nodes continue
  ensemble test raft           check its guarantees under faults
  ensemble simulate raft       step through its algorithm in a web page
  ensemble maelstrom --help    test a distributed system that you have written
  ensemble down raft           stop one system
  ensemble down                stop everything";

const TEST_EXAMPLES: &str = "Examples:
  ensemble test raft                          with all faults, until all is checked
  ensemble test raft --quick                  the same with shorter timeouts and faults
  ensemble test raft --for 5m --faults kill   kill nodes for five minutes
  ensemble test raft --bug forget-vote        show what a bug in the algorithm breaks
  ensemble test raft --help                   all options, and all bugs to inject
  ensemble test history --model register FILE check a history that another tool recorded

Exit codes: 0 passed; 1 the test could not run; 2 wrong usage; 3 failed; 4 inconclusive";

#[derive(Debug, Subcommand)]
enum Command {
    Up(up::Arguments),
    List(list::Arguments),
    #[command(visible_alias = "status")]
    Ps(ps::Arguments),
    Logs(logs::Arguments),
    Down(down::Arguments),
    /// Stop services until `start`
    #[command(after_help = "Examples:
  ensemble stop overlay-e
  ensemble stop raft-1 raft-2
  ensemble stop raft:leader")]
    Stop(services::Arguments),
    /// Start stopped services, and wait until they are healthy
    #[command(after_help = "Examples:
  ensemble start overlay-e
  ensemble start raft")]
    Start(services::Arguments),
    /// Restart services
    #[command(after_help = "Examples:
  ensemble restart overlay-e
  ensemble restart raft")]
    Restart(services::Arguments),
    /// Kill services with SIGKILL, so that their restart policies apply
    #[command(after_help = "Examples:
  ensemble kill overlay-e
  ensemble kill raft-1 raft-2
  ensemble kill raft:leader")]
    Kill(services::Arguments),
    Fault(fault::Arguments),
    Health(health::Arguments),
    /// Run a fault test: inject faults into a system, and check its guarantees
    ///
    /// Starts the system on free ports and calls it with several clients while it injects faults.
    /// The system must recover from each one. Checks its guarantees on the history of all requests
    /// and responses, and writes a report with a timeline. The test has passed if every guarantee
    /// was checked, and every chosen kind of fault took effect.
    #[command(after_help = TEST_EXAMPLES)]
    Test(fault_test::Arguments),
    Simulate(simulate::Arguments),
    Maelstrom(maelstrom::Arguments),
    Certs(certs::Arguments),
    Role(role::Arguments),
    Completions(completions::Arguments),
    #[command(flatten)]
    System(system::System),
}

/// The options and settings that all commands share.
pub(crate) struct Context {
    pub(crate) file: Option<PathBuf>,
    pub(crate) environment: Environment,
    pub(crate) palette: Palette,
}

impl Context {
    pub(crate) fn topology(&self) -> Result<Topology> {
        Topology::load(self.file.as_deref(), &self.environment)
    }

    /// Returns the state directory. Works even if the compose file is invalid.
    pub(crate) fn directory(&self) -> Result<StateDirectory> {
        Ok(StateDirectory::at(&state_directory(self.file.as_deref())?))
    }

    /// Returns the state directory of the topology that a command controls: the one here, or else
    /// the only one that this user runs. `--file` never means another one.
    pub(crate) fn running_directory(&self) -> Result<StateDirectory> {
        let here = self.directory()?;
        if self.file.is_none()
            && here.holder()?.is_none()
            && let [(other, _)] = &Registry::of(&self.environment).running()[..]
        {
            eprintln!(
                "ensemble: using the topology in {}",
                other.parent().unwrap_or(other).display()
            );
            return Ok(StateDirectory::at(other));
        }
        Ok(here)
    }

    /// Lists the directories in which this user runs a topology.
    pub(crate) fn running_elsewhere(&self) -> Option<String> {
        let running = Registry::of(&self.environment).running();
        let described = running.iter().map(|(directory, state)| {
            let directory = directory.parent().unwrap_or(directory).display();
            match state.profiles.is_empty() {
                true => directory.to_string(),
                false => format!("{directory} ({})", state.profiles.join(", ")),
            }
        });
        let described = described.collect::<Vec<_>>().join(" or ");
        (!described.is_empty()).then(|| format!("run this command in {described}"))
    }

    pub(crate) fn nothing_runs_message(&self) -> String {
        match self.running_elsewhere() {
            Some(running_elsewhere) => format!("nothing is running here; {running_elsewhere}"),
            None => "nothing is running here; start it with `ensemble up`".to_owned(),
        }
    }
}

impl Cli {
    /// Parses the arguments of this process. Exits after the help, or an error in the usage.
    pub(crate) fn from_arguments() -> Result<Self> {
        Self::try_parse().or_else(|error| {
            // clap would call a system that this build leaves out unknown.
            for kind in [ContextKind::InvalidSubcommand, ContextKind::InvalidValue] {
                if let Some(word) = error.get(kind) {
                    roles::ensure_is_built(&word.to_string())?;
                }
            }
            error.exit()
        })
    }

    pub(crate) fn run(self) -> Result<ExitCode> {
        if self.file.is_some()
            && let Some(Command::Role(_) | Command::Simulate(_) | Command::Completions(_)) =
                self.command
        {
            let reason = "this command reads no compose file: remove --file";
            Self::command().error(ErrorKind::ArgumentConflict, reason).exit();
        }
        // A role creates its own runtime.
        if let Some(Command::Role(arguments)) = self.command {
            return role::run(arguments);
        }
        // The supervisor keeps several files open for each service, and macOS allows 256.
        chassis::platform::raise_file_limit();
        let environment = Environment::of_process();
        let palette = Palette::of_stdout(&environment);
        let context = Context { file: self.file, environment, palette };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .context("cannot start the runtime")?;
        let code = runtime.block_on(async {
            match self.command {
                None => up::run(up::Arguments::default(), context).await,
                Some(Command::Up(arguments)) => {
                    let background = self.background;
                    up::run(up::Arguments { background, ..arguments }, context).await
                }
                Some(Command::List(arguments)) => list::run(&arguments, &context).await,
                Some(Command::Ps(arguments)) => ps::run(&arguments, &context).await,
                Some(Command::Logs(arguments)) => logs::run(&arguments, &context).await,
                Some(Command::Down(arguments)) => down::run(&arguments, &context).await,
                Some(Command::Stop(arguments)) => services::stop(&arguments, &context).await,
                Some(Command::Start(arguments)) => services::start(&arguments, &context).await,
                Some(Command::Restart(arguments)) => services::restart(&arguments, &context).await,
                Some(Command::Kill(arguments)) => services::kill(&arguments, &context).await,
                Some(Command::Fault(arguments)) => fault::run(&arguments, &context).await,
                Some(Command::Health(arguments)) => health::run(&arguments, &context).await,
                Some(Command::Certs(arguments)) => certs::run(&arguments, &context),
                Some(Command::Test(arguments)) => fault_test::run(arguments, &context).await,
                Some(Command::Simulate(arguments)) => simulate::run(&arguments).await,
                Some(Command::Maelstrom(arguments)) => maelstrom::run(arguments, &context).await,
                Some(Command::Role(arguments)) => role::run(arguments),
                Some(Command::Completions(arguments)) => completions::run(&arguments),
                Some(Command::System(system)) => system.run(&context).await,
            }
        });
        // Does not wait for a blocked DNS lookup.
        runtime.shutdown_background();
        code
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_definition_is_valid() {
        Cli::command().debug_assert();
    }
}
