//! `ensemble overlay status` shows each process's load.

use std::time::Duration;

use chassis::telemetry::Span;
use clap::Args;
use command::{Cell, Color, Failure, Node, Session, Table, Usage};
use overlay::client::{Client, CompatMetrics, Load};
use proto::ensemble::overlay::v1::{Neighbor, OpenRequest};
use serde_json::{Value, json};
use tokio::task::JoinSet;

/// The table lists this many requests of each process.
const LISTED_LIMIT: usize = 10;

/// Show the load and the open requests of the processes; exit with 1 if one does not respond
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ensemble overlay status
  ensemble overlay status A 192.168.1.2:50055
  ensemble overlay status --watch")]
pub(super) struct Status {
    /// The processes to query, each as an id or HOST:PORT [default: all]
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
    /// Repeat at this interval until Ctrl-C
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "1")]
    watch: Option<f64>,
}

type State = (Node, anyhow::Result<Load>);

impl Status {
    pub(super) fn usage(&self) -> Usage {
        let endpoints = self.nodes.is_empty();
        let until_ctrl_c = self.watch.is_some();
        Usage { endpoints, until_ctrl_c, ..Usage::REQUEST }
    }

    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        if let Some(seconds) = self.watch.filter(|seconds| !(0.1..=3600.0).contains(seconds)) {
            return Err(Failure::new(format!(
                "--watch must be between 0.1 and 3600, but is {seconds}"
            )));
        }
        let named = self.nodes.iter().map(|name| session.node("overlay", name));
        let mut nodes = named.collect::<Result<Vec<_>, _>>()?;
        if nodes.is_empty() {
            nodes = session.required_nodes("overlay")?;
        }
        loop {
            let states = states(session, &nodes).await;
            let text = table(&states) + &requests(&states);
            session.respond(text, states.iter().map(json).collect::<Value>()).await;
            match self.watch {
                Some(seconds) => tokio::time::sleep(Duration::from_secs_f64(seconds)).await,
                None if states.iter().all(|(_, metrics)| metrics.is_ok()) => return Ok(()),
                None => return Err(Failure::silent(1)),
            }
        }
    }
}

/// The state of each process, in the order of `nodes`.
async fn states(session: &Session, nodes: &[Node]) -> Vec<State> {
    let mut requests = JoinSet::new();
    for node in nodes.iter().cloned() {
        let connector = session.connector().clone();
        let deadline = session.deadline();
        requests.spawn(Span::current().scope(async move {
            let pending = async {
                Client::connect(&connector, &node.address, deadline).await?.load(deadline).await
            };
            let metrics = pending.await;
            (node, metrics)
        }));
    }
    let mut states = requests.join_all().await;
    states.sort_by_key(|(node, _)| nodes.iter().position(|other| other == node));
    states
}

fn json((node, metrics): &State) -> Value {
    let Node { id, address, .. } = node;
    let metrics = match metrics {
        Ok(Load::Native(metrics)) => metrics,
        Ok(Load::Compat(metrics)) => {
            let metrics = json!({
                "process": metrics.process_id,
                "role": metrics.role,
                "team": metrics.team,
                "active": metrics.active_requests,
                "active_limit": metrics.max_capacity,
                "queued": metrics.queue_size,
                "mean_total_us": (metrics.avg_processing_time_ms * 1e3) as u64,
                "healthy": metrics.is_healthy,
            });
            return json!({ "node": id, "address": address, "metrics": metrics });
        }
        Err(error) => {
            return json!({ "node": id, "address": address, "error": format!("{error:#}") });
        }
    };
    let neighbors = metrics.neighbors.iter().map(|peer| (&peer.process_id, peer.alive));
    let request = |OpenRequest { operation, teams, queued, age_us, lines }: &OpenRequest| {
        json!({ "operation": operation, "teams": teams, "queued": queued, "age_us": age_us,
            "lines": lines })
    };
    let metrics = json!({
        "process": metrics.process_id,
        "role": metrics.role,
        "team": metrics.team,
        "active": metrics.active,
        "active_limit": metrics.active_limit,
        "queued": metrics.queued,
        "queue_limit": metrics.queue_limit,
        "oldest_wait_us": metrics.oldest_wait_us,
        "completed": metrics.completed,
        "rejected": metrics.rejected,
        "expired": metrics.expired,
        "cancelled": metrics.cancelled,
        "mean_total_us": metrics.mean_total_us,
        "mean_queued_us": metrics.mean_queued_us,
        "neighbors": neighbors.collect::<Vec<_>>(),
        "requests": metrics.requests.iter().map(request).collect::<Vec<_>>(),
    });
    json!({ "node": id, "address": address, "metrics": metrics })
}

fn table(states: &[State]) -> String {
    let mut table = Table::new([
        "NODE",
        "ROLE",
        "TEAM",
        "ADDRESS",
        "ACTIVE",
        "QUEUE",
        "COMPLETED",
        "REJECTED",
        "MEAN",
        "NEIGHBORS",
    ])
    .optional(["ADDRESS", "MEAN"]);
    for (Node { id, address, .. }, metrics) in states {
        let metrics = match metrics {
            Ok(Load::Native(metrics)) => metrics,
            Ok(Load::Compat(metrics)) => {
                table.row(compat_row(address, metrics));
                continue;
            }
            Err(error) => {
                let error = format!("{error:#}");
                let error =
                    error.trim_start_matches(address.as_str()).trim_start_matches([':', ' ']);
                let state = Cell::painted("unreachable", Color::Red);
                let mut row = [""; 10].map(Cell::from);
                row[0] = id.into();
                row[1] = state;
                row[3] = address.into();
                row[9] = error.into();
                table.row(row);
                continue;
            }
        };
        let neighbor = |neighbor: &Neighbor| {
            if neighbor.alive {
                neighbor.process_id.clone()
            } else {
                format!("{}(down)", neighbor.process_id)
            }
        };
        let neighbors = metrics.neighbors.iter().map(neighbor).collect::<Vec<_>>().join(" ");
        let color = if neighbors.contains("(down)") { Color::Yellow } else { Color::Green };
        table.row([
            (&metrics.process_id).into(),
            metrics.role.replace('_', " ").into(),
            (&metrics.team).into(),
            address.into(),
            format!("{}/{}", metrics.active, metrics.active_limit).into(),
            format!("{}/{}", metrics.queued, metrics.queue_limit).into(),
            metrics.completed.into(),
            metrics.rejected.into(),
            super::milliseconds(metrics.mean_total_us).unwrap_or_else(|| "-".to_owned()).into(),
            Cell::painted(neighbors, color),
        ]);
    }
    table.to_string()
}

/// A second table with the oldest running and queued requests, if there are any.
fn requests(states: &[State]) -> String {
    let mut table = Table::new(["NODE", "REQUEST", "STATE", "WAITS FOR", "AGE", "LINES"]);
    let mut unlisted = None;
    for (_, load) in states {
        let Ok(Load::Native(metrics)) = load else { continue };
        for request in metrics.requests.iter().take(LISTED_LIMIT) {
            table.row([
                Cell::from(&metrics.process_id),
                (&request.operation).into(),
                if request.queued { "queued" } else { "running" }.into(),
                request.teams.join(" ").into(),
                format!("{:.1} s", request.age_us as f64 / 1e6).into(),
                request.lines.map_or("-".into(), Cell::from),
            ]);
        }
        if !metrics.requests.is_empty() {
            *unlisted.get_or_insert(0) += metrics.requests.len().saturating_sub(LISTED_LIMIT);
        }
    }
    match unlisted {
        None => String::new(),
        Some(0) => format!("\n\n{table}"),
        Some(more) => format!("\n\n{table}\n{more} newer ones are not shown; --json lists all"),
    }
}

/// The row of a legacy server, with a dash for each metric that it lacks.
fn compat_row(address: &str, metrics: &CompatMetrics) -> [Cell; 10] {
    [
        (&metrics.process_id).into(),
        metrics.role.replace('_', " ").into(),
        (&metrics.team).into(),
        address.into(),
        format!("{}/{}", metrics.active_requests, metrics.max_capacity).into(),
        metrics.queue_size.into(),
        "-".into(),
        "-".into(),
        format!("{:.3} ms", metrics.avg_processing_time_ms).into(),
        if metrics.is_healthy { "-".into() } else { Cell::painted("not healthy", Color::Red) },
    ]
}
