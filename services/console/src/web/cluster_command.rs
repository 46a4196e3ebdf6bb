//! Decides which cluster commands, such as `ensemble kill overlay-e --for 10`, the page may run,
//! and passes them to the supervisor.
//!
//! The supervisor runs the real `ensemble` as its user. Options such as `--file` would let a viewer
//! read files and start programs, so everything that is not listed here is rejected.

use anyhow::{Context as _, Result, bail, ensure};
use chassis::advice::{Runtime, runtime, status};
use command::is_of_system;

use super::Console;
use crate::messages::{Node, Nodes};
use crate::supervisor::{self, Request};

const COMMANDS: [&str; 12] = [
    "up", "down", "start", "stop", "restart", "kill", "fault", "scale", "ps", "status", "logs",
    "list",
];
const FLAGS: [&str; 8] =
    ["--detach", "-d", "--force", "--help", "-h", "--json", "--textbook", "--volumes"];
const OPTIONS_WITH_VALUE: [&str; 10] = [
    "--for",
    "--from",
    "--max-ms",
    "--mbit",
    "--min-ms",
    "--nodes",
    "--one-way",
    "--probability",
    "--seconds",
    "--tail",
];

/// Runs `ensemble COMMAND ARGUMENTS`, and returns what it printed.
pub(super) async fn run(console: &Console, command: &str, arguments: &[String]) -> Result<String> {
    ensure!(command != "simulate", "open the Lessons tab, or run this command in a terminal");
    ensure!(
        COMMANDS.contains(&command),
        "unknown system '{command}'; besides the systems' commands, the console runs only {}. \
         Use a terminal for the others",
        COMMANDS.join(", ")
    );
    let socket =
        console.0.supervisor.as_ref().with_context(|| without_supervisor(command, "SERVICE"))?;
    check(command, arguments, &console.state().nodes)?;
    let request = Request::Run { command: command.to_owned(), arguments: arguments.to_vec() };
    supervisor::send(socket, request).await
}

/// Says what to do instead of running a command on a service.
pub(super) fn without_supervisor(command: &str, service: &str) -> String {
    let alternative = match runtime() {
        _ if matches!(command, "kill" | "fault") => {
            "select a node and use the buttons under “Break it”".to_owned()
        }
        _ if matches!(command, "up" | "list") => {
            "the overview lists the other systems, and shows how to start them".to_owned()
        }
        _ if matches!(command, "ps" | "status") => format!("see {}", status()),
        Runtime::Compose { .. } if command == "scale" => {
            "the nodes are listed in the system's compose.yaml".to_owned()
        }
        Runtime::Compose { project } => {
            format!("in a terminal, run `docker compose -p {project} {command} {service}`")
        }
        Runtime::Kubernetes => "use `kubectl` in a terminal".to_owned(),
        Runtime::ByHand { .. } | Runtime::Supervisor { .. } => "use a terminal".to_owned(),
    };
    format!("only a console that `ensemble up` started can run '{command}'; {alternative}")
}

/// Fails unless the page may pass these arguments to the command.
fn check(command: &str, arguments: &[String], nodes: &Nodes) -> Result<()> {
    let operands = operands(arguments)?;
    let targets = match (command, &operands[..]) {
        ("down", []) if !matches!(arguments, [only] if only == "--help") => {
            bail!("this would stop the console too; name a system, or use a terminal")
        }
        ("fault", ["heal", ..]) => return Ok(()),
        ("down" | "stop" | "restart" | "kill", targets) | ("fault", [_, targets @ ..]) => targets,
        _ => return Ok(()),
    };
    for target in targets.iter().flat_map(|list| list.split(',')) {
        // Removing what a system or a node has left behind stops no process.
        let is_leftover = catalog::NAMES.iter().any(|system| is_of_system(target, system))
            && nodes.values().all(|node| node.service != target && node.system != target);
        if command != "down" || !is_leftover {
            check_target(target, nodes)?;
        }
    }
    Ok(())
}

/// Returns the arguments that are neither options nor their values. Fails on an unlisted option.
fn operands(arguments: &[String]) -> Result<Vec<&str>> {
    let mut operands = Vec::new();
    let mut is_value = false;
    for word in arguments.iter().map(String::as_str) {
        // `scale` takes a negative number.
        if word.starts_with('-') && word.parse::<i32>().is_err() {
            let option = word.split_once('=').map_or(word, |(option, _)| option);
            ensure!(
                FLAGS.contains(&option) || OPTIONS_WITH_VALUE.contains(&option),
                "the console does not accept {option}; remove it, or use a terminal"
            );
        } else if !is_value {
            operands.push(word);
        }
        is_value = OPTIONS_WITH_VALUE.contains(&word);
    }
    Ok(operands)
}

/// Fails unless a target, such as `overlay-e`, `E` or `raft:leader`, can only be nodes that accept
/// faults. That rules out the console itself.
pub(super) fn check_target(target: &str, nodes: &Nodes) -> Result<()> {
    let name = target.split_once(':').map_or(target, |(system, _)| system);
    let is_named = |node: &&Node| node.service == name || node.name == name || node.system == name;
    let mut named: Vec<_> = nodes.values().filter(is_named).collect();
    ensure!(!named.is_empty(), "{name} is not a node or a running system; see {}", status());
    // The name of a system stands for its processes on this machine.
    if named.iter().any(|node| !node.is_remote) {
        named.retain(|node| !node.is_remote);
    }
    named.into_iter().try_for_each(Node::check_accepts_faults)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a line in a cluster where only E accepts faults, and A runs on another machine.
    fn check_line(line: &str) -> Result<()> {
        let nodes = [("overlay", "overlay-a"), ("overlay", "overlay-e"), ("raft", "raft-1")];
        let nodes = nodes.map(|(system, service)| {
            let node = Node {
                system: system.to_owned(),
                service: service.to_owned(),
                faults_on: service == "overlay-e",
                is_remote: service == "overlay-a",
                ..Node::default()
            };
            (service.to_owned(), node)
        });
        let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
        check(&words[0], &words[1..], &nodes.into())
    }

    #[test]
    fn suggested_commands_are_accepted() {
        for line in [
            "kill overlay:leader --for 10",
            "fault delay overlay-e --max-ms=500",
            "fault heal raft",
            "up raft --textbook --nodes 3",
            "scale raft -1 --force",
            "down overlay",
            "down raft-6 --volumes",
        ] {
            check_line(line).expect(line);
        }
    }

    #[test]
    fn files_the_console_and_nodes_without_faults_are_out_of_reach() {
        for (line, reason) in [
            ("up --config /etc/passwd", "not accept --config"),
            ("ps --env-file=/etc/passwd", "not accept --env-file"),
            ("up --nodes --file=mine.yaml", "not accept --file"),
            ("up -dfmine.yaml", "not accept -df"),
            ("down --volumes", "stop the console"),
            ("down overlay all", "all is not a node"),
            ("kill --for=1 console", "console is not a node"),
            ("down raft --volumes", "injection is off"),
            ("stop overlay-a", "runs on another machine"),
            ("down raft-1", "injection is off"),
            ("down raft:leader", "injection is off"),
            ("fault pause overlay-e,raft", "injection is off"),
        ] {
            let error = check_line(line).expect_err(line).to_string();
            assert!(error.contains(reason), "{line}: {error}");
        }
    }
}
