//! The `ensemble overlay` commands, which run in the terminal, the shell and the console.

mod files;
mod forward;
mod query;
mod status;
mod system_test;

use anyhow::ensure;
use chassis::client::channel::connect_remedy;
use clap::Parser;
use command::{Check, Commands, Failure, Run, Session, Usage};
use overlay::client::{Client, Missing, Operation, Response, Team};

pub(crate) use self::forward::Output;
use crate::PANEL;
use crate::examples::EXAMPLES;

/// The exit code when a part of the result is missing.
const INCOMPLETE: u8 = 3;

/// The commands of the overlay.
pub(crate) static COMMANDS: Commands = Commands::of::<Overlay>(&EXAMPLES);

/// Query the workers' files, send requests through processes A to F, and inspect their load
#[derive(Debug, Parser)]
#[command(
    name = "overlay",
    after_help = "In a terminal:
  ensemble overlay test --stress"
)]
enum Overlay {
    Query(query::Query),
    Forward(forward::Forward),
    Status(status::Status),
    Check(Check),
    Test(system_test::Test),
    Lint(files::Lint),
    Graph(files::Graph),
}

impl Run for Overlay {
    const USAGE: Usage = Usage { escaped: true, value: true, ..Usage::REQUEST };

    fn usage(&self) -> Usage {
        match self {
            Self::Query(query) => query.usage(),
            Self::Forward(forward) => forward.usage(),
            Self::Status(status) => status.usage(),
            Self::Check(_) => Usage::REQUEST,
            Self::Test(test) => test.usage(),
            Self::Lint(_) | Self::Graph(_) => Usage::LOCAL,
        }
    }

    async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Query(query) => query.run(session).await,
            Self::Forward(forward) => forward.run(session).await,
            Self::Status(status) => status.run(session).await,
            Self::Check(check) => check.run(session, &PANEL, probe(session)).await,
            Self::Test(test) => test.run(session).await,
            Self::Lint(lint) => lint.run(session).await,
            Self::Graph(graph) => graph.run(session).await,
        }
    }
}

/// Sends the request for `check`. Every process must take part in it.
async fn probe(session: &Session) -> Result<(), Failure> {
    let client = connect(session, None).await?;
    let payload = b"check".to_vec();
    let response =
        client.forward(payload, Operation::Process, Team::Unspecified, session.deadline()).await?;
    ensure_nothing_is_missing(&response)
        .map_err(|error| Failure::new(error.to_string()).remedy("see `ensemble overlay status`"))
}

fn ensure_nothing_is_missing(response: &Response) -> anyhow::Result<()> {
    let describe = |missing: &Missing| format!("{} ({})", missing.process, missing.reason);
    let missing: Vec<_> = response.missing.iter().map(describe).collect();
    ensure!(missing.is_empty(), "the response is missing {}", missing.join(", "));
    Ok(())
}

/// Formats the time that a process has measured. It measures none if it answers a request in the
/// same step in which it receives it, as a worker does when it only adds its name.
fn milliseconds(microseconds: u64) -> Option<String> {
    (microseconds > 0).then(|| format!("{:.3} ms", microseconds as f64 / 1e3))
}

/// Connects to the process with this name or address, or to the first reachable leader.
async fn connect(session: &Session, name: Option<&str>) -> Result<Client, Failure> {
    let nodes = match name {
        Some(name) => vec![session.node("overlay", name)?],
        None => session.required_nodes("overlay-leader")?,
    };
    let mut failure = Failure::new("no leader is running");
    for node in nodes {
        match Client::connect(session.connector(), &node.address, session.deadline()).await {
            Ok(client) => return Ok(client),
            Err(error) => {
                let remedy = connect_remedy(&error).unwrap_or_default();
                failure = Failure::from(error).remedy(remedy);
            }
        }
        if node.id != node.address {
            failure.reason = format!("{} cannot be reached: {}", node.id, failure.reason);
        }
    }
    Err(failure.unreachable())
}
