//! The summary that `ensemble up` prints when all services are healthy.

use std::time::Duration;

use command::{Colour, Commands, Table, is_of_system, paint};

use crate::supervisor::state::{ServiceState, State, StateDirectory};
use crate::terminal::time::short;

/// The line that keeps users from measuring the build of `cargo run`.
const UNOPTIMISED: &str = "This build is not optimised. For full speed: \
                           cargo install --locked --path services/ensemble\n";

/// Formats the message for healthy services: their addresses, and commands to try next.
pub(crate) fn summary(state: &State, elapsed: Duration, directory: &StateDirectory) -> String {
    let mut table = Table::new(["SERVICE", "ROLE", "ADDRESS", "PID"]);
    for ServiceState { service, role, address, pid, .. } in &state.services {
        let pid = pid.map_or_else(|| "-".to_owned(), |pid| pid.to_string());
        table.row([service.into(), role.into(), address.into(), pid.into()]);
    }
    let services = match state.services.len() {
        1 => "1 service is".to_owned(),
        count => format!("{count} services are"),
    };
    let profiles = state.profiles.join(", ");
    let prefix = if profiles.is_empty() { profiles } else { format!("{profiles}: ") };
    let headline = format!("{prefix}{services} healthy after {}", short(elapsed));
    let headline = paint(Colour::Green, headline);
    let page = console_url(state)
        .map_or_else(String::new, |page| format!("Console: {}\n", paint(Colour::Green, page)));
    let warnings = state.services.iter().flat_map(|service| &service.warnings);
    let warnings: String = warnings.map(|warning| paint(Colour::Yellow, warning) + "\n").collect();
    let warnings = directory.address_commands(&warnings);
    let logs = directory.logs();
    let logs = logs.display();
    let next = suggestions(state, directory).join("\n  ");
    let speed = if cfg!(debug_assertions) { UNOPTIMISED } else { "" };
    format!("\n{headline}\n\n{table}\n\n{page}{warnings}{speed}Logs: {logs}\nTry next:\n  {next}\n")
}

/// Returns the URL of the console.
fn console_url(state: &State) -> Option<String> {
    let console = state.services.iter().find(|service| service.role == "console")?;
    let scheme = if state.client_certs.is_some() { "https" } else { "http" };
    Some(format!("{scheme}://{}/", console.address))
}

/// Returns two examples for a running system, and a command that kills a service.
fn suggestions(state: &State, directory: &StateDirectory) -> Vec<String> {
    let mut program = std::env::args().next().unwrap_or_else(|| "ensemble".to_owned());
    if !directory.is_default() {
        program = format!("{program} --name {}", directory.name());
    }
    let runs = |commands: &&&Commands| {
        let system = commands.definition().get_name().to_owned();
        state.services.iter().any(|service| is_of_system(&service.role, &system))
    };
    let examples = catalog::COMMANDS.iter().find(runs).map(|commands| commands.examples());
    let mut suggestions = examples.unwrap_or_else(|| vec!["ensemble list".to_owned()]);
    suggestions.truncate(2);
    let last = state.services.iter().rfind(|service| service.role != "console");
    suggestions.extend(last.map(|service| format!("ensemble kill {}", service.service)));
    suggestions.iter().map(|line| line.replacen("ensemble", &program, 1)).collect()
}
