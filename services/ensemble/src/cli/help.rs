//! Helps users find the right command: it groups the commands in `ensemble --help`, and corrects
//! `ensemble raft up` to `ensemble up raft`.

use std::ffi::OsString;
use std::fmt::Write as _;

use clap::{Args as _, Command};

use crate::commands::system;
use crate::compose::roles::systems;
use crate::context::ClusterOptions;
use crate::terminal::wrap::fit;

const COMMON: &[&str] = &["demo", "up", "ps", "logs", "down", "list"];
const CLUSTER: &[&str] =
    &["scale", "stop", "start", "restart", "kill", "fault", "health", "env", "config", "certs"];
const TESTING: &[&str] = &["test", "simulate", "maelstrom"];
/// The commands whose first argument can be a system.
const TAKE_A_SYSTEM: &[&str] = &[
    "demo", "up", "ps", "logs", "down", "scale", "stop", "start", "restart", "kill", "health",
    "config", "test", "simulate",
];

/// Lists the commands in groups, which clap cannot do itself. A command that no group names is
/// listed under "Other commands", so none can be missing.
pub(super) fn with_groups(root: Command) -> Command {
    let systems: Vec<_> = systems().collect();
    let named = [COMMON, &systems, CLUSTER, TESTING].concat();
    let names = || root.get_subcommands().map(Command::get_name);
    let others: Vec<_> = names().filter(|name| !named.contains(name)).collect();
    let width = names().map(str::len).max().unwrap_or(0);
    let header = root.get_styles().get_header();
    let literal = root.get_styles().get_literal();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (title, group) in [
        ("Common commands", COMMON),
        ("Systems (see `ensemble SYSTEM --help`)", &systems),
        ("Cluster commands", CLUSTER),
        ("Testing and learning", TESTING),
        ("Other commands", &others),
    ] {
        let _ = writeln!(template, "\n{header}{title}:{header:#}");
        for command in group.iter().filter_map(|name| root.find_subcommand(name)) {
            let name = command.get_name();
            let about = command.get_about().unwrap_or_default().ansi();
            let _ = writeln!(
                template,
                "{}",
                fit(format!("  {literal}{name:width$}{literal:#}  {about}"))
            );
        }
    }
    let _ = write!(template, "\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    root.help_template(template)
}

/// If a command line names a system before a command such as `up`, returns the correction.
pub(super) fn correct_order(arguments: &[OsString]) -> Option<String> {
    let parser = ClusterOptions::augment_args(Command::new("ensemble"));
    let matches = parser.allow_external_subcommands(true).try_get_matches_from(arguments).ok()?;
    let (system, rest) = matches.subcommand()?;
    let mut rest = rest.get_many::<OsString>("")?.map(|word| word.to_str());
    let verb = rest.next()?.filter(|verb| TAKE_A_SYSTEM.contains(verb))?;
    if system::find(system)?.definition().find_subcommand(verb).is_some() {
        return None;
    }
    let rest: Vec<_> = rest.collect::<Option<_>>()?;
    let problem = format!("there is no command `{system} {verb}`");
    // `raft kill 2` means one node, but `kill raft 2` would name all of them.
    if verb != "scale" && rest.first().is_some_and(|word| !word.starts_with('-')) {
        return Some(format!("{problem}; see `ensemble {verb} --help`"));
    }
    let options = arguments[1..arguments.len() - rest.len() - 2].iter();
    let options: Vec<_> = options.map(|word| word.to_str()).collect::<Option<_>>()?;
    let line = [&options[..], &[verb, system], &rest].concat().join(" ");
    Some(format!("{problem}; use `ensemble {line}`"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;

    #[test]
    fn help_lists_every_command_once_and_the_demo_first() {
        let mut root = Cli::definition();
        let names: Vec<_> =
            root.get_subcommands().map(|inner| inner.get_name().to_owned()).collect();
        let help = root.render_help().to_string();
        assert!(help.contains("Common commands:\n  demo "), "{help}");
        for name in &names {
            assert_eq!(help.matches(&format!("\n  {name} ")).count(), 1, "{name}: {help}");
        }
        for name in [COMMON, CLUSTER, TESTING, TAKE_A_SYSTEM].concat() {
            assert!(names.iter().any(|known| known == name), "there is no command {name}");
        }
    }

    #[test]
    fn system_before_a_command_is_corrected() {
        let correct = |line: &str| {
            let words = ["ensemble"].into_iter().chain(line.split(' '));
            correct_order(&words.map(OsString::from).collect::<Vec<_>>())
        };
        for (line, expected) in [
            ("raft up", "use `ensemble up raft`"),
            ("primes logs --follow", "use `ensemble logs primes --follow`"),
            ("--name two chord scale 7", "use `ensemble --name two scale chord 7`"),
            ("raft kill 2", "see `ensemble kill --help`"),
        ] {
            assert!(correct(line).is_some_and(|text| text.ends_with(expected)), "{line}");
        }
        for line in ["overlay test", "tokenring start", "text reverse up", "up raft", "raft"] {
            assert_eq!(correct(line), None, "{line}");
        }
    }
}
