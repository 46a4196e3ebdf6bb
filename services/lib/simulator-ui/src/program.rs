//! A ready-made `main` for a project with a single simulation.

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::process::ExitCode;

use anyhow::Result;
use clap::{Args as _, Command, FromArgMatches as _};
use page::Files;
use simulator::Simulation;
use tokio::runtime;

use crate::command::{Arguments, SCRIPT_HELP, run};
use crate::entry::Entry;

/// Runs the same command line as `ensemble simulate`. Without arguments, it serves the page.
pub fn main(simulation: &'static Simulation) -> ExitCode {
    main_with_drawing(simulation, &[])
}

/// The same as [`main`], with a [drawing](Entry::drawing) instead of the default one.
pub fn main_with_drawing(simulation: &'static Simulation, drawing: Files) -> ExitCode {
    let arguments = parse(simulation.system, std::env::args_os().collect());
    let arguments = arguments.unwrap_or_else(|error| error.exit());
    let entry = Entry { simulation, drawing, chapter: None };
    run_to_end(entry, &arguments).unwrap_or_else(|error| {
        eprintln!("{}: {error:#}", simulation.system);
        ExitCode::FAILURE
    })
}

fn run_to_end(entry: Entry, arguments: &Arguments) -> Result<ExitCode> {
    let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(run(&[entry], arguments, |text| writeln!(io::stdout(), "{text}")))
}

fn parse(system: &'static str, mut words: Vec<OsString>) -> Result<Arguments, clap::Error> {
    if words.len() == 1 {
        words.extend(["simulate".into(), system.into()]);
    }
    let simulate = Arguments::augment_args(Command::new("simulate"))
        .mut_arg("system", |argument| argument.value_parser([system]))
        .after_help(SCRIPT_HELP);
    let program = Command::new(system)
        .about("Run without a command to serve the simulator's web page")
        .subcommand_required(true)
        .subcommand(simulate);
    let matches = program.try_get_matches_from(words)?;
    let (_, matches) = matches.subcommand().expect("the command is required");
    Arguments::from_arg_matches(matches)
}

#[cfg(test)]
mod tests {
    use clap::error::ErrorKind;

    use super::*;

    fn parsed(line: &str) -> Result<String, ErrorKind> {
        let arguments = parse("commit", line.split(' ').map(OsString::from).collect());
        arguments.map(|arguments| format!("{arguments:?}")).map_err(|error| error.kind())
    }

    #[test]
    fn program_without_arguments_serves_its_only_simulation() {
        assert_eq!(parsed("program").unwrap(), parsed("program simulate commit").unwrap());
        assert!(parsed("program simulate commit --print --run setup").is_ok());
        assert_eq!(parsed("program simulate other"), Err(ErrorKind::InvalidValue));
    }
}
