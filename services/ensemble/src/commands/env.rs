//! `ensemble env`: prints the running cluster's addresses as shell variables.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use chassis::Environment;

use crate::context::Context;
use crate::supervisor::state::State;

/// Print the cluster's addresses as shell variables
///
/// Prints one variable per port, such as ENSEMBLE_RAFT_1_ADDRESS, plus the variables that etcdctl
/// reads. Run it again after `up` or `scale`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  eval \"$(ensemble env)\" && etcdctl endpoint status
  ensemble env --powershell | Invoke-Expression
  ensemble env --json | jq -r .ENSEMBLE_CONSOLE_ADDRESS")]
pub(crate) struct Arguments {
    /// Print commands for PowerShell instead of sh, bash, zsh and fish
    #[arg(long, conflicts_with = "json")]
    powershell: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(arguments: &Arguments, context: &Context) -> Result<ExitCode> {
    let directory = context.directory()?;
    let state = directory.running()?.with_context(|| context.nothing_runs_message())?;
    let mut variables = variables(&state);
    // Later commands in the shell then use the same cluster as the other clients.
    let mut selection = Environment::default();
    directory.select_in(&mut selection);
    variables.extend(selection.iter().map(|(name, value)| (name.to_owned(), value.to_owned())));
    let mut out = io::stdout();
    if arguments.json {
        writeln!(out, "{}", serde_json::to_string_pretty(&variables)?)?;
        return Ok(ExitCode::SUCCESS);
    }
    for (name, value) in variables {
        if arguments.powershell {
            writeln!(out, "$env:{name} = '{}'", value.replace('\'', "''"))?;
        } else {
            writeln!(out, "export {name}={}", quote(&value)?)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn variables(state: &State) -> BTreeMap<String, String> {
    let mut variables = BTreeMap::new();
    for service in &state.services {
        let name = service.service.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        // A host's ports, and fixed ports in a custom Compose file, have no variable of their own.
        let unnamed = service.listeners.is_empty().then_some((&name, &service.address));
        for (port, address) in service.listeners.iter().chain(unnamed) {
            let name = port.trim_end_matches("_PORT").to_uppercase();
            variables.insert(format!("ENSEMBLE_{name}_ADDRESS"), address.to_string());
        }
    }
    for clients in catalog::client_variables() {
        let addresses: Vec<_> =
            state.nodes(clients.role).into_iter().map(|node| node.address).collect();
        if !addresses.is_empty() {
            let of_clients = (clients.for_nodes)(&addresses, state.client_certs.as_deref());
            variables.extend(of_clients.into_iter().map(|(name, value)| (name.to_owned(), value)));
        }
    }
    variables
}

/// Quotes a value only if it must be, so that `export $(ensemble env)` works too.
fn quote(value: &str) -> Result<String> {
    let is_plain = value.chars().all(|c| c.is_ascii_alphanumeric() || ".:,/_-".contains(c));
    Ok(if is_plain { value.to_owned() } else { shlex::try_quote(value)?.into_owned() })
}
