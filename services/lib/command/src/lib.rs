//! A system's user interface: its commands, its console panel and its checks.
//!
//! A command is defined once, with clap, in its system's own crate. The command line, the shell and
//! the web console parse arguments with that definition, run the same code and render the output in
//! their own way. A command therefore never prints, never opens a file and never looks for nodes
//! itself. It asks its [`Session`] to do these things.

pub mod bytes;
mod check;
pub mod checks;
mod examples;
mod execution;
mod leader;
mod load;
mod output;
mod panel;
mod program;
mod session;
mod status;
mod table;
mod usage;
pub mod watch;

use std::sync::Arc;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, Parser};

pub use self::check::{Check, INCONCLUSIVE, VIOLATED, probe, report, twins, waiting, waits};
pub use self::examples::{Crash, Example, Examples};
pub use self::execution::Execution;
pub use self::leader::Leader;
pub use self::load::{Load, LoadClient};
pub use self::output::{Failure, INTERRUPTED, Output, OutputStream, Response};
pub use self::panel::Panel;
pub use self::program::{Program, exit_result};
pub use self::session::{
    Cache, FILE_LIMIT, File, Form, Frontend, Node, Secret, Session, has_role, is_of_system,
};
pub use self::status::require_responses;
pub use self::table::{Cell, Color, Table, paint, strip};
pub use self::usage::{Certs, Usage};

/// A parsed command that can be run.
pub trait Run: Parser + Send + 'static {
    /// The shared options that at least one command uses. The shell accepts these.
    const USAGE: Usage = Usage::REQUEST;

    /// The command whose table follows the nodes in `status`, such as `members`. Every system gets
    /// that `status`, unless it defines its own.
    const OVERVIEW: Option<&str> = None;

    /// The shared options that this command uses.
    fn usage(&self) -> Usage {
        Self::USAGE
    }

    /// Runs the command. The future is dropped when the caller cancels or disconnects.
    fn run(self, session: &Session) -> impl Future<Output = Result<(), Failure>> + Send;
}

/// The commands of one system. A binary that does not reference them does not contain them.
#[derive(Debug)]
pub struct Commands {
    /// Its example commands.
    pub examples: &'static Examples,
    definition: fn() -> Command,
    overview: Option<&'static str>,
    shell_usage: Usage,
    usage: fn(&ArgMatches) -> Result<Usage, clap::Error>,
    start: fn(&ArgMatches, Arc<dyn Frontend>) -> Result<Execution, clap::Error>,
}

impl Commands {
    /// The commands that the clap type `T` defines.
    pub const fn of<T: Run>(examples: &'static Examples) -> Self {
        let start = |arguments: &ArgMatches, frontend| {
            let command = T::from_arg_matches(arguments)?;
            let work = |session| async move { command.run(&session).await };
            Ok(Execution::new(frontend, work))
        };
        let usage = |arguments: &ArgMatches| Ok(T::from_arg_matches(arguments)?.usage());
        let overview = T::OVERVIEW;
        Self { examples, definition: T::command, overview, shell_usage: T::USAGE, usage, start }
    }

    /// The clap definition: it parses arguments, prints help, and describes the web form.
    pub fn definition(&self) -> Command {
        let mut definition = allow_negative_numbers((self.definition)());
        if definition.find_subcommand(status::NAME).is_none() {
            definition = definition.subcommand(status::definition());
        }
        let examples: String = self.examples.lines().map(|line| format!("\n  {line}")).collect();
        let rest = definition.get_after_help().map(|rest| format!("\n\n{rest}"));
        definition.after_help(format!("Examples:{examples}{}", rest.unwrap_or_default()))
    }

    /// The shared options that at least one command uses.
    pub fn shell_usage(&self) -> Usage {
        self.shell_usage
    }

    /// The shared options of the command that `arguments` select.
    ///
    /// # Errors
    ///
    /// The arguments contradict each other.
    pub fn usage(&self, arguments: &ArgMatches) -> Result<Usage, clap::Error> {
        if self.is_shared_status(arguments) { Ok(Usage::REQUEST) } else { (self.usage)(arguments) }
    }

    /// Starts one of the command lines in [`Self::examples`].
    ///
    /// # Errors
    ///
    /// The line is not a command of this system.
    pub fn start_example(
        &self,
        line: &str,
        frontend: Arc<dyn Frontend>,
    ) -> Result<Execution, clap::Error> {
        // Without `ensemble`, the name of the system takes the place of the program's name.
        let words = shlex::Shlex::new(line).skip(1);
        self.start(&self.definition().try_get_matches_from(words)?, frontend)
    }

    /// Starts the command that `arguments` select.
    ///
    /// # Errors
    ///
    /// The arguments contradict each other.
    pub fn start(
        &self,
        arguments: &ArgMatches,
        frontend: Arc<dyn Frontend>,
    ) -> Result<Execution, clap::Error> {
        if self.is_shared_status(arguments) {
            self.start_status(arguments, frontend)
        } else {
            (self.start)(arguments, frontend)
        }
    }

    fn is_shared_status(&self, arguments: &ArgMatches) -> bool {
        arguments.subcommand_name() == Some(status::NAME)
            && (self.definition)().find_subcommand(status::NAME).is_none()
    }

    fn start_status(
        &self,
        arguments: &ArgMatches,
        frontend: Arc<dyn Frontend>,
    ) -> Result<Execution, clap::Error> {
        let mut definition = self.definition();
        let is_given = |option: &&Arg| {
            arguments.value_source(option.get_id().as_str()) == Some(ValueSource::CommandLine)
        };
        let ignored = definition.get_arguments().filter(is_given).find_map(Arg::get_long);
        if let Some(option) = ignored {
            let reason = format!("--{option} has no effect, because `status` shows all nodes");
            return Err(definition.error(ErrorKind::ArgumentConflict, reason));
        }
        let system = definition.get_name().to_owned();
        let start =
            |line| self.start_example(&format!("ensemble {system} {line}"), frontend.clone());
        let overview = self.overview.map(start).transpose()?;
        let work = |session| async move { status::run(&session, &system, overview).await };
        Ok(Execution::new(frontend, work))
    }
}

/// Makes `-5` an argument of every command instead of an unknown option: `reverse -5 degrees`.
fn allow_negative_numbers(command: Command) -> Command {
    let allow = |argument: Arg| {
        if argument.is_positional() { argument.allow_negative_numbers(true) } else { argument }
    };
    command.mut_args(allow).mut_subcommands(allow_negative_numbers)
}
