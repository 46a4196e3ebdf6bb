//! `ensemble simulate`: the command of the crate `simulate`, for the systems of the catalog.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::ExitCode;

use anyhow::Result;
use clap::Arg;
pub(super) use simulate::Arguments;

const EXAMPLES: &str = "Examples:
  ensemble simulate raft                             print the address of the page, and serve it
  ensemble simulate raft --lessons                   list the lessons and the parameters
  ensemble simulate raft --lesson election           open a lesson
  ensemble simulate raft --lesson election --print   read it in the terminal
  ensemble simulate raft --print --run 'setup nodes=3; run 1s; crash n1; run 1s'";

pub(super) fn help() -> String {
    format!("{EXAMPLES}\n\n{}", simulate::SCRIPT_HELP)
}

pub(super) fn offer_systems(system: Arg) -> Arg {
    let systems = console::simulations().into_iter().map(|entry| entry.simulation.system);
    system.value_parser(systems.collect::<Vec<_>>())
}

pub(super) async fn run(arguments: &Arguments) -> Result<ExitCode> {
    simulate::run(&console::simulations(), arguments).await
}

/// How to step through a run of `ensemble test --bug`, if its system has a simulation.
pub(super) fn describe_test_run(system: &str, bug: &str, seed: u64) -> Option<String> {
    let system = simulate::Entry::find(&console::simulations(), system)?.simulation.system;
    let script = format!("setup test bug={bug} seed={seed}");
    let server = SocketAddr::from((Ipv4Addr::LOCALHOST, page::DEFAULT_PORT));
    let link = simulate::link(server, system, Some(("run", &script)));
    Some(format!(
        "Step through it: {link}\n  while the console or `ensemble simulate {system}` runs"
    ))
}
