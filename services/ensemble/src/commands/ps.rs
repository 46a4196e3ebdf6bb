//! `ensemble ps`: shows the state of all services.

use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use command::{Cell, Color, Table, paint, watch};
use serde_json::json;

use super::health::{Health, check_all};
use super::services;
use crate::cluster::containers;
use crate::context::Context;
use crate::supervisor::control;
use crate::supervisor::state::{Phase, ServiceState, State};
use crate::terminal::notify;
use crate::terminal::time::{rfc3339, short};
use crate::terminal::wrap::fit;

/// List the running services with their addresses and health
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble ps
  ensemble ps raft
  ensemble ps --json | jq '.services[].address'")]
pub(crate) struct Arguments {
    /// A service, a system, or SYSTEM:leader [default: all services]
    #[arg(value_name = "TARGET")]
    targets: Vec<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(arguments: &Arguments, context: &Context) -> Result<ExitCode> {
    let mut out = io::stdout();
    let directory = context.directory()?;
    directory.warn_if_unwritable();
    let state = match &arguments.targets[..] {
        [] => control::state(&directory).await?,
        targets => Some(services::select(context, &directory, "ps", targets).await?),
    };
    let Some(mut state) = state else {
        let advice = containers::advice(context, "ps", &[]).await;
        if arguments.json {
            if let Some(advice) = advice {
                notify!("{advice}");
            }
            writeln!(out, "{}", json!({ "running": false, "services": [] }))?;
        } else {
            writeln!(out, "{}", fit(advice.unwrap_or_else(|| context.nothing_runs_message())))?;
        }
        return Ok(ExitCode::SUCCESS);
    };
    directory.warn_about_build(&state);
    let addresses = state.services.iter().map(|service| service.address);
    let results = check_all(addresses, state.client_certs.as_deref()).await;
    for (service, health) in state.services.iter_mut().zip(&results) {
        if service.state == Phase::Healthy && !health.is_serving() {
            // The supervisor checks the health only every few seconds.
            service.state = Phase::Unhealthy;
        }
    }
    if arguments.json {
        writeln!(out, "{}", serde_json::to_string_pretty(&as_json(&state, &results))?)?;
    } else {
        writeln!(out, "{}", context.palette.apply(as_table(&state, &results)))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn as_json(state: &State, results: &[Health]) -> serde_json::Value {
    let services = state.services.iter().zip(results).map(|(service, health)| {
        json!({
            "service": service.service,
            "role": service.role,
            "address": service.address,
            "pid": service.pid,
            "state": service.state,
            "health": health.name(),
            "waiting": health.waiting(),
            "restarts": service.restarts,
            "started": service.started_unix_ms.map(rfc3339),
        })
    });
    json!({
        "running": true,
        "pid": state.pid,
        "started": rfc3339(state.started_unix_ms),
        "profiles": state.profiles,
        "host": state.host,
        "services": services.collect::<Vec<_>>(),
    })
}

fn as_table(state: &State, results: &[Health]) -> String {
    let heading = ["SERVICE", "ROLE", "ADDRESS", "PID", "STATE", "HEALTH", "RESTARTS", "AGE"];
    let mut table = Table::new(heading).optional(["ROLE", "PID"]);
    let now = watch::now();
    for (service, health) in state.services.iter().zip(results) {
        let ServiceState { service: name, role, address, pid, restarts, state, .. } = service;
        let age = service.started_unix_ms.map(|since| now.saturating_sub(since));
        table.row([
            name.into(),
            role.into(),
            address.into(),
            or_dash(*pid).into(),
            Cell::painted(state.name(), color(*state)),
            if state.runs() { health.cell() } else { "-".into() },
            restarts.into(),
            or_dash(age.map(|ms| short(Duration::from_millis(ms)))).into(),
        ]);
    }
    let waits = state.services.iter().zip(results).filter_map(|(service, health)| {
        Some(format!("\n{} {}", paint(Color::Yellow, &service.service), health.waiting()?))
    });
    table.to_string() + &waits.collect::<String>()
}

fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

fn color(state: Phase) -> Color {
    match state {
        Phase::Healthy | Phase::Finished => Color::Green,
        Phase::Waiting | Phase::Starting | Phase::Restarting => Color::Yellow,
        Phase::Unhealthy | Phase::Failed => Color::Red,
        Phase::Stopped => Color::BrightBlack,
    }
}
