//! Parses the command line, and runs the command that it names.

mod help;

use std::io::{self, Write as _};
use std::process::ExitCode;

use anyhow::{Context as _, Result, anyhow};
use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, Args as _, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use crate::commands::{
    certs, completions, config, demo, down, env, fault, fault_test, health, list, logs, maelstrom,
    ps, role, scale, services, simulate, system, up, welcome,
};
use crate::compose::roles;
use crate::context::{ClusterOptions, Context};

/// Run classic distributed systems as real services on this machine.
///
/// With no command, Ensemble starts the overlay and the web console, sends a few requests, and
/// keeps running until you press Ctrl-C.
///
/// Your cluster keeps its data and logs in your state directory, or in ENSEMBLE_HOME if that is
/// set, so you can run commands from any directory.
#[derive(Debug, Parser)]
#[command(name = "ensemble", version, propagate_version = true, after_help = EXAMPLES)]
pub(crate) struct Cli {
    #[command(flatten)]
    cluster: ClusterOptions,
    /// `up --detach` runs itself again with this flag.
    #[arg(long, hide = true)]
    background: bool,
    #[command(subcommand)]
    command: Option<Command>,
}

/// The commands that neither use a cluster nor read its files.
const WITHOUT_CLUSTER: [&str; 4] = ["role", "simulate", "completions", "version"];

const EXAMPLES: &str = "Examples:
  ensemble                     run the overlay until Ctrl-C
  ensemble demo                watch each system work and survive a crash
  ensemble up --detach         start the overlay in the background
  ensemble list                list the systems
  ensemble ps                  list the services with their addresses and health
  ensemble logs --follow       follow the logs of all services
  ensemble up raft             start the replicated store as well
  ensemble scale raft 7        add two nodes to it
  ensemble kill raft:leader    kill the leader and watch the others carry on
  ensemble test raft           check its guarantees under faults
  ensemble simulate raft       step through its algorithm in a web page
  ensemble maelstrom --help    test a distributed system that you have written
  ensemble down raft           stop one system
  ensemble down                stop everything";

const TEST_EXAMPLES: &str = "Examples:
  ensemble test raft                          run until every fault and guarantee is covered
  ensemble test raft --quick                  use shorter timeouts and faults
  ensemble test raft --nodes 3                use three nodes instead of five
  ensemble test raft --for 5m --faults kill   kill nodes for five minutes
  ensemble test raft --bug forget-vote        show what a bug in the algorithm breaks
  ensemble test raft --help                   list all options and the bugs you can inject
  ensemble test history --model register FILE check a history that another tool recorded

Exit codes: 0 passed; 1 the test could not run; 2 usage error; 3 failed; 4 inconclusive";

#[derive(Debug, Subcommand)]
enum Command {
    Up(up::Arguments),
    Demo(demo::Arguments),
    List(list::Arguments),
    #[command(visible_alias = "status")]
    Ps(ps::Arguments),
    Logs(logs::Arguments),
    Down(down::Arguments),
    Scale(scale::Arguments),
    Env(env::Arguments),
    Config(config::Arguments),
    /// Stop services until you start them again
    #[command(after_help = "Examples:
  ensemble stop overlay-e
  ensemble stop raft-1 raft-2
  ensemble stop raft:leader")]
    Stop(services::Arguments),
    /// Start stopped services and wait until they are healthy
    #[command(after_help = "Examples:
  ensemble start overlay-e
  ensemble start raft")]
    Start(services::Arguments),
    /// Restart services; nodes that keep their data in memory go one at a time
    #[command(after_help = "Examples:
  ensemble restart overlay-e
  ensemble restart raft")]
    Restart(services::Arguments),
    /// Kill services with SIGKILL; they restart according to their restart policies
    #[command(after_help = "Examples:
  ensemble kill overlay-e
  ensemble kill raft-1 raft-2
  ensemble kill raft:leader --for 30")]
    Kill(services::KillArguments),
    Fault(fault::Arguments),
    Health(health::Arguments),
    /// Inject faults into a system and check its guarantees
    ///
    /// Starts the system on free ports and injects faults while several clients send requests. The
    /// system must recover from each fault. The test then checks the history of requests and
    /// responses against the system's guarantees, and writes a report with a timeline. It passes
    /// only if every guarantee was checked and held, and every selected kind of fault took effect.
    #[command(after_help = TEST_EXAMPLES)]
    Test(fault_test::Arguments),
    #[command(mut_arg("system", simulate::offer_systems), after_help = simulate::help())]
    Simulate(simulate::Arguments),
    Maelstrom(maelstrom::Arguments),
    Certs(certs::Arguments),
    Role(role::Arguments),
    Completions(completions::Arguments),
    /// Print the version
    Version,
    #[command(flatten)]
    System(system::System),
}

/// Whether a command or any of its subcommands has an option with this long name.
fn has_option(command: &clap::Command, long: Option<&str>) -> bool {
    command.get_arguments().any(|option| option.get_long() == long)
        || command.get_subcommands().any(|inner| has_option(inner, long))
}

impl Cli {
    /// Returns the full command-line definition. The cluster options are also accepted after a
    /// command, unless it has its own option with the same name, such as the chat's `--name`.
    fn definition() -> clap::Command {
        let options = ClusterOptions::augment_args(clap::Command::default());
        help::with_groups(Self::command()).mut_subcommands(|command| {
            let name = command.get_name();
            let is_free = |option: &&Arg| {
                !WITHOUT_CLUSTER.contains(&name) && !has_option(&command, option.get_long())
            };
            let copy = |option: &Arg| option.clone().short(None).global(true).hide(name != "up");
            let copies: Vec<_> = options.get_arguments().filter(is_free).map(copy).collect();
            command.args(copies)
        })
    }

    /// Parses this process's arguments. Exits after printing the help or a usage error.
    pub(crate) fn from_arguments() -> Result<Self> {
        let arguments: Vec<_> = std::env::args_os().collect();
        // This precedes parsing, because `primes` would take `up` for a number.
        if let Some(correction) = help::correct_order(&arguments) {
            clap::Error::raw(ErrorKind::InvalidSubcommand, correction + "\n").exit();
        }
        let matches = Self::definition().try_get_matches_from(arguments);
        matches.and_then(|matches| Self::from_arg_matches(&matches)).or_else(|error| {
            // Otherwise clap would report a system that is left out of this build as unknown.
            for kind in [ContextKind::InvalidSubcommand, ContextKind::InvalidValue] {
                if let Some(word) = error.get(kind) {
                    roles::ensure_is_built(&word.to_string())?;
                }
            }
            // Unlike `exit`, this notices if the help can't be written.
            if !error.use_stderr() {
                error.print()?;
                std::process::exit(0);
            }
            error.exit()
        })
    }

    /// Exits if a command without a cluster is given options that select one.
    fn reject_unused_options(&self) {
        let ClusterOptions { cluster_name, compose_file, env_file } = &self.cluster;
        if (cluster_name.is_some() || compose_file.is_some() || env_file.is_some())
            && let Some(
                Command::Role(_)
                | Command::Simulate(_)
                | Command::Completions(_)
                | Command::Version,
            ) = self.command
        {
            let reason =
                "this command does not use a cluster; remove --name, --file and --env-file";
            Self::command().error(ErrorKind::ArgumentConflict, reason).exit();
        }
    }

    pub(crate) fn run(self) -> Result<ExitCode> {
        self.reject_unused_options();
        // A role creates its own runtime.
        if let Some(Command::Role(arguments)) = self.command {
            return role::run(arguments);
        }
        // The supervisor keeps several files open for each service, and macOS allows 256.
        chassis::platform::raise_file_limit();
        let is_for_cluster = match &self.command {
            Some(Command::Test(arguments)) => arguments.is_for_running_cluster(),
            Some(Command::Demo(arguments)) => arguments.running,
            Some(Command::Config(_) | Command::Maelstrom(_)) => false,
            _ => true,
        };
        let context = Context::new(self.cluster, is_for_cluster)?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .context("cannot start the runtime")?;
        let code = runtime.block_on(async {
            match self.command {
                None => welcome::run(&context).await,
                Some(Command::Demo(arguments)) => demo::run(&arguments, &context).await,
                Some(Command::Up(arguments)) => {
                    let background = self.background;
                    up::run(up::Arguments { background, ..arguments }, &context).await
                }
                Some(Command::List(arguments)) => list::run(&arguments, &context).await,
                Some(Command::Ps(arguments)) => ps::run(&arguments, &context).await,
                Some(Command::Logs(arguments)) => logs::run(&arguments, &context).await,
                Some(Command::Down(arguments)) => down::run(&arguments, &context).await,
                Some(Command::Scale(arguments)) => scale::run(&arguments, &context).await,
                Some(Command::Env(arguments)) => env::run(&arguments, &context),
                Some(Command::Config(arguments)) => config::run(&arguments, &context),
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
                Some(Command::Completions(arguments)) => {
                    completions::run(&arguments, Self::definition())
                }
                Some(Command::Version) => {
                    write!(io::stdout(), "{}", Self::command().render_version())?;
                    Ok(ExitCode::SUCCESS)
                }
                Some(Command::System(system)) => system.run(&context).await,
            }
        });
        // Does not wait for a blocked DNS lookup.
        runtime.shutdown_background();
        // A suggested fix such as `ensemble down` must name this cluster, not the default one.
        match (code, context.directory()) {
            (Err(error), Ok(directory)) if !directory.is_default() && !error.is::<io::Error>() => {
                Err(anyhow!(directory.address_commands(&format!("{error:#}"))))
            }
            (code, _) => code,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_definition_is_valid() {
        Cli::definition().debug_assert();
    }
}
