//! The summary that `ensemble up` prints when all services are healthy.

use std::time::Duration;

use command::{Color, Commands, Examples, Table, paint};

use crate::supervisor::directory::StateDirectory;
use crate::supervisor::state::{ServiceState, State};
use crate::terminal::time::short;

/// Warns users against benchmarking the debug build that `cargo run` produces.
const UNOPTIMIZED: &str = "This build is not optimized. For full speed, run:\n  \
                           cargo install --locked --path services/ensemble\n";

/// Formats the message for healthy services: their addresses, and commands to try next.
pub(crate) fn summary(state: &State, elapsed: Duration, directory: &StateDirectory) -> String {
    let mut table = Table::new(["SERVICE", "ROLE", "ADDRESS", "PID"]);
    for ServiceState { service, role, address, pid, .. } in &state.services {
        let pid = pid.map_or_else(|| "-".to_owned(), |pid| pid.to_string());
        table.row([service.into(), role.into(), address.into(), pid.into()]);
    }
    let logs = directory.logs();
    let details = format!("Logs: {}\n", logs.display());
    let examples = examples(state).map(|examples| examples.lines().collect());
    let examples = examples.unwrap_or_else(|| vec!["ensemble list"]);
    let next = next_steps(state, directory, &details, &examples);
    format!("\n{}\n\n{table}\n\n{next}", headline(state, elapsed))
}

/// Formats the line that says that all services are healthy.
pub(crate) fn headline(state: &State, elapsed: Duration) -> String {
    let count = state.services.iter().filter(|service| service.role != "console").count();
    let services = match (count, console_url(state).is_some()) {
        (0, true) => "the console is".to_owned(),
        (1, true) => "1 process and the console are".to_owned(),
        (_, true) => format!("{count} processes and the console are"),
        (1, false) => "1 process is".to_owned(),
        (_, false) => format!("{count} processes are"),
    };
    let profiles = state.profiles.join(", ");
    let prefix = if profiles.is_empty() { profiles } else { format!("{profiles}: ") };
    paint(Color::Green, format!("{prefix}{services} healthy after {}", short(elapsed)))
}

/// Formats the console's address, warnings and `details`, and then suggests the first two of the
/// `commands` and a crash.
pub(crate) fn next_steps(
    state: &State,
    directory: &StateDirectory,
    details: &str,
    commands: &[&str],
) -> String {
    let page = console_url(state).map_or_else(String::new, |url| {
        let console = paint(Color::Green, &url);
        format!("Console: {console}\nCourse:  {url}#/lessons (step through each algorithm)\n")
    });
    let warnings = state.services.iter().flat_map(|service| &service.warnings);
    let warnings: String = warnings.map(|warning| paint(Color::Yellow, warning) + "\n").collect();
    let warnings = directory.address_commands(&warnings);
    let speed = if cfg!(debug_assertions) { UNOPTIMIZED } else { "" };
    let mut program = std::env::args().next().unwrap_or_else(|| "ensemble".to_owned());
    if !directory.is_default() {
        program = format!("{program} --name {}", directory.name());
    }
    let crash = examples(state).and_then(|examples| examples.crash.as_ref());
    let is_possible = |target: &&str| target.contains(':') || state.service(target).is_some();
    let target = crash.map(|crash| crash.target).filter(is_possible);
    let kill = target.map(|target| format!("ensemble kill {target} --for 10"));
    let lines = commands.iter().copied().take(2).chain(kill.as_deref());
    let next: String =
        lines.map(|line| format!("  {}\n", line.replacen("ensemble", &program, 1))).collect();
    format!("{page}{warnings}{speed}{details}Try next:\n{next}")
}

/// Returns the URL of the console.
fn console_url(state: &State) -> Option<String> {
    let console = state.services.iter().find(|service| service.role == "console")?;
    let scheme = if state.client_certs.is_some() { "https" } else { "http" };
    Some(format!("{scheme}://{}/", console.address))
}

/// Returns the examples of the first system that is running.
fn examples(state: &State) -> Option<&'static Examples> {
    let systems = state.systems();
    let runs = |commands: &&&Commands| systems.contains(commands.definition().get_name());
    catalog::COMMANDS.iter().find(runs).map(|commands| commands.examples)
}
