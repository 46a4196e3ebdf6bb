//! `ensemble role`: runs a role in this process.

use std::process::ExitCode;

use anyhow::Result;
use chassis::advice::ROLE_COMMAND;
use command::{Table, strip};

use crate::compose::roles;
use crate::terminal::wrap::print_line;

/// Run one role in this process, or list the roles
///
/// The role reads its settings from environment variables, just like its standalone binary.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble role                         list the roles
  ensemble role overlay-worker --help   list a role's settings
  OVERLAY_ID=C ensemble role overlay-worker")]
pub(crate) struct Arguments {
    /// The role's name, followed by its arguments
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "NAME [ARGUMENT]")]
    words: Vec<String>,
}

pub(crate) fn run(arguments: Arguments) -> Result<ExitCode> {
    let mut words = arguments.words.into_iter();
    if let Some(name) = words.next() {
        let program = format!("{ROLE_COMMAND}{name}");
        return Ok(chassis::run_role(roles::find(&name)?, &program, words.collect()));
    }
    let mut table = Table::new(["ROLE", "DESCRIPTION"]);
    for role in roles::all() {
        table.row([role.name.into(), role.about.into()]);
    }
    print_line(strip(&table.to_string()))?;
    Ok(ExitCode::SUCCESS)
}
