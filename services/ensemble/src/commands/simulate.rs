//! `ensemble simulate`: runs the `simulator-ui` command with the systems in the catalog.

use std::process::ExitCode;

use anyhow::Result;
use clap::Arg;
pub(crate) use simulator_ui::Arguments;

use crate::terminal::wrap::print_line;

const EXAMPLES: &str = "Examples:
  ensemble simulate                                  serve all lessons and print their URL
  ensemble simulate raft                             serve a Raft simulation and print its URL
  ensemble simulate raft --lessons                   list the lessons and the parameters
  ensemble simulate raft --lesson election           open a lesson
  ensemble simulate raft --lesson election --print   read it in the terminal
  ensemble simulate raft --print --run 'setup nodes=3; run 1s; kill n1; run 1s'
  ensemble simulate raft --seeds 0..1000             run the random tests with these seeds";

pub(crate) fn help() -> String {
    format!("{EXAMPLES}\n\n{}", simulator_ui::SCRIPT_HELP)
}

pub(crate) fn offer_systems(system: Arg) -> Arg {
    let systems = console::simulations().into_iter().map(|entry| entry.simulation.system);
    system.value_parser(systems.collect::<Vec<_>>())
}

pub(crate) async fn run(arguments: &Arguments) -> Result<ExitCode> {
    simulator_ui::run(&console::simulations(), arguments, print_line).await
}
