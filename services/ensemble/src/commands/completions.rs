//! `ensemble completions`: prints shell completions.

use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::Result;
use clap_complete::Shell;

/// Print a shell completion script
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble completions bash > ~/.local/share/bash-completion/completions/ensemble
  ensemble completions zsh > ~/.zfunc/_ensemble
  ensemble completions fish > ~/.config/fish/completions/ensemble.fish")]
pub(crate) struct Arguments {
    shell: Shell,
}

pub(crate) fn run(arguments: &Arguments, mut definition: clap::Command) -> Result<ExitCode> {
    let mut script = Vec::new();
    clap_complete::generate(arguments.shell, &mut definition, "ensemble", &mut script);
    io::stdout().write_all(&script)?;
    Ok(ExitCode::SUCCESS)
}
