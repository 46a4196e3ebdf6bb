//! `ensemble SYSTEM COMMAND`: runs a system's own commands.

pub(crate) mod frontend;
mod shell;
mod words;

use std::io;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Result;
use clap::parser::ValueSource::CommandLine;
use clap::{Arg, ArgMatches, Args as _, Command, FromArgMatches, Id, Subcommand};
use command::Commands;

use self::frontend::{Options, Terminal};
use crate::context::Context;
use crate::terminal::closed::output_closed;
use crate::terminal::notify;

/// The extra subcommand that every system gets.
const SHELL: &str = "shell";
#[derive(Clone, Debug)]
pub(crate) struct System {
    commands: &'static Commands,
    arguments: ArgMatches,
}

impl System {
    pub(crate) async fn run(&self, context: &Context) -> Result<ExitCode> {
        let options = Options::from_arg_matches(&self.arguments)?;
        let definition = self.commands.definition();
        let is_shell = self.arguments.subcommand_name() == Some(SHELL);
        let usage = if is_shell {
            self.commands.shell_usage()
        } else {
            self.commands.usage(&self.arguments)?
        };
        if let Some((option, reason)) = options.ignored(usage) {
            notify!("{option} has no effect, because this command {reason}; remove it");
            return Ok(ExitCode::from(2));
        }
        // Each shell line is parsed separately, without the system's own options.
        let is_given = |id: &Id| self.arguments.value_source(id.as_str()) == Some(CommandLine);
        let mut given = definition.get_arguments().filter(|option| is_given(option.get_id()));
        if is_shell && let Some(option) = given.find_map(Arg::get_long) {
            notify!("--{option} has no effect on the shell; add it to each command");
            return Ok(ExitCode::from(2));
        }
        let terminal = Terminal::new(&options, definition.get_name(), context).await?;
        let code = if is_shell {
            // Without a cluster, the history lasts until the shell ends.
            let history =
                context.directory().map(|directory| directory.history(definition.get_name()));
            let history = history.unwrap_or_default();
            shell::run(self.commands, terminal, &options, history).await
        } else {
            let terminal = Arc::new(terminal);
            let output = options.output(false);
            tokio::select! {
                code = output.run(self.commands, &self.arguments, &terminal) => code,
                error = output_closed(), if usage.until_ctrl_c => Err(error),
            }
        };
        match code {
            Ok(code) => Ok(ExitCode::from(code)),
            // Closing its output is a normal way to end an endless command.
            Err(error) if usage.until_ctrl_c && error.kind() == io::ErrorKind::BrokenPipe => {
                Ok(ExitCode::SUCCESS)
            }
            Err(error) => Err(error.into()),
        }
    }
}

pub(crate) fn find(name: &str) -> Option<&'static Commands> {
    catalog::COMMANDS.iter().copied().find(|commands| commands.definition().get_name() == name)
}

/// Returns the commands of a system with the additional options and the shell.
fn with_shared_options(commands: &Commands) -> Command {
    let shell = Command::new(SHELL)
        .about("Run commands from standard input, one per line, until `exit`")
        .long_about(
            "Run commands from standard input, one per line, until `exit`\n\nType this system's \
             commands without the leading `ensemble SYSTEM`. Use `connect HOST:PORT` to send later \
             commands to that node. A text argument takes the rest of the line, including quotes \
             and dashes. In a terminal, use the arrow keys and Ctrl-R to recall earlier lines. The \
             shell exits with 1 if any command failed.",
        );
    let usage = commands.shell_usage();
    Options::augment_args(commands.definition())
        .mut_arg("value", |option| option.hide(!usage.value))
        .mut_arg("escaped", |option| option.hide(!usage.escaped))
        .subcommand(shell)
}

impl FromArgMatches for System {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let named = matches.subcommand();
        let found = named.and_then(|(name, arguments)| Some((find(name)?, arguments)));
        let (commands, arguments) =
            found.ok_or_else(|| clap::Error::new(clap::error::ErrorKind::InvalidSubcommand))?;
        Ok(Self { commands, arguments: arguments.clone() })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Subcommand for System {
    fn augment_subcommands(command: Command) -> Command {
        command.subcommands(catalog::COMMANDS.iter().map(|commands| with_shared_options(commands)))
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        find(name).is_some()
    }
}
