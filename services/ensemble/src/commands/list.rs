//! `ensemble list`: shows all systems, and which of them are running.

use std::io::{self, Write as _};
use std::process::ExitCode;

use anyhow::Result;
use command::{Cell, Color, Panel, Table, is_of_system};
use serde_json::json;

use crate::cluster::containers;
use crate::context::Context;
use crate::supervisor::state::Phase;

/// List the systems and show which ones are running
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble list
  ensemble list --json | jq -r .system")]
pub(crate) struct Arguments {
    /// Print JSON, one object per line
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(arguments: &Arguments, context: &Context) -> Result<ExitCode> {
    let state = context.directory()?.running()?;
    let services = state.map(|state| state.services).unwrap_or_default();
    let projects = containers::projects().await;
    let mut out = io::stdout();
    let mut table = Table::new(["SYSTEM", "STATE", "DESCRIPTION"]);
    for Panel { system, about, .. } in catalog::PANELS {
        let members = services.iter().filter(|service| is_of_system(&service.role, system));
        let count = members.clone().count();
        let healthy = members.filter(|service| service.state == Phase::Healthy).count();
        let (state, cell) = if count > 0 {
            let color = if healthy == count { Color::Green } else { Color::Yellow };
            ("running", Cell::painted(format!("{healthy} of {count} healthy"), color))
        } else if projects.values().any(|project| project.systems.contains(system)) {
            ("compose", "under Docker Compose".into())
        } else {
            ("down", Cell::painted("not running", Color::BrightBlack))
        };
        if arguments.json {
            writeln!(out, "{}", json!({ "system": system, "state": state, "about": about }))?;
        }
        let first_sentence = about.split('.').next().unwrap_or_default();
        table.row([system.into(), cell, first_sentence.into()]);
    }
    if !arguments.json {
        let next =
            "Start one with `ensemble up SYSTEM`. `ensemble SYSTEM --help` lists its commands.";
        writeln!(out, "{}", context.palette.apply(format!("{table}\n\n{next}")))?;
    }
    Ok(ExitCode::SUCCESS)
}
