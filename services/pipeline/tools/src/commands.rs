//! The `ensemble pipeline` commands, which the terminal, the shell and the console share.

use std::sync::Arc;

use anyhow::Context as _;
use chassis::client::AnyNode;
use clap::Parser;
use command::{Cell, Certs, Check, Color, Commands, Failure, File, Run, Session, Table, Usage};
use num_bigint::BigInt;
use pipeline::client::Client;
use pipeline::source::receive;
use pipeline::{Member, Server, State, master, tls};
use serde_json::json;
use tokio_stream::StreamExt as _;

use crate::PANEL;
use crate::examples::EXAMPLES;

/// The commands of the pipeline.
pub(crate) static COMMANDS: Commands = Commands::of::<Pipeline>(&EXAMPLES);

/// Receive numbers, square them, and list the members
#[derive(Debug, Parser)]
#[command(
    name = "pipeline",
    after_help = "In a terminal:
  ensemble pipeline results --follow"
)]
enum Pipeline {
    /// Receive a number from the source
    Receive {
        /// Encrypt the connection and verify the source's certificate
        #[arg(long)]
        tls: bool,
        /// Trust only this certificate, such as a legacy server's server.crt
        #[arg(long, value_name = "FILE", requires = "tls")]
        trust: Option<File>,
        /// Receive from this address, for example from a legacy server (same as --endpoints)
        #[arg(long, value_name = "HOST:PORT")]
        at: Option<String>,
    },
    /// Send a number to a worker, and show its square
    Assign {
        /// A whole number of any size
        #[arg(allow_negative_numbers = true)]
        number: BigInt,
        /// Send the number to this address, for example to a legacy server (same as --endpoints)
        #[arg(long, value_name = "HOST:PORT")]
        at: Option<String>,
    },
    /// List the processes and show whether they are alive
    Members,
    /// List the latest results
    Results {
        /// Keep showing new results
        #[arg(long, short)]
        follow: bool,
    },
    Check(Check),
}

impl Run for Pipeline {
    const OVERVIEW: Option<&str> = Some("members");

    fn usage(&self) -> Usage {
        let certs = match self {
            Self::Receive { tls: true, .. }
            | Self::Members
            | Self::Results { .. }
            | Self::Check(_) => Certs::Always,
            Self::Receive { at: Some(_), .. } | Self::Assign { at: Some(_), .. } => Certs::Never,
            Self::Receive { .. } | Self::Assign { .. } => Certs::ToFindNodes,
        };
        let endpoints =
            !matches!(self, Self::Receive { at: Some(_), .. } | Self::Assign { at: Some(_), .. });
        let until_ctrl_c = matches!(self, Self::Results { follow: true });
        Usage { endpoints, certs, until_ctrl_c, ..Usage::REQUEST }
    }

    async fn run(self, session: &Session) -> Result<(), Failure> {
        // A command with `--at` needs no registry.
        let registry = || {
            session.client("pipeline-registry", |addresses| {
                AnyNode::new(session.connector().clone(), addresses, session.deadline())
                    .map(Client::new)
            })
        };
        match self {
            Self::Receive { tls, trust, at } => {
                let field = if tls { "tls_port" } else { "port" };
                let is_named = at.is_some() || has_endpoints(session);
                let source = server(session, at, "pipeline-source", field).await?;
                let config = if tls {
                    let registry = (!is_named).then(registry).transpose()?;
                    Some(tls_config(session, &source.address, trust, registry.as_ref()).await?)
                } else {
                    None
                };
                let number = receive(&source, config, session.deadline()).await;
                let number = number.context(source.address)?.to_string();
                session.respond(&number, json!({ "number": number })).await;
            }
            Self::Assign { number, at } => {
                let worker = server(session, at, "pipeline-worker", "port").await?;
                let square = master::assign(&worker, &number, session.deadline()).await;
                let square = square.context(worker.address)?.to_string();
                let json = json!({ "number": number.to_string(), "square": square });
                session.respond(square, json).await;
            }
            Self::Members => {
                let members = registry()?.members().await?;
                session.respond(table(&members), &members).await;
            }
            Self::Results { follow: false } => {
                for result in registry()?.results().await? {
                    session.respond(&result, &result).await;
                }
            }
            Self::Results { follow: true } => follow(&registry()?, session).await?,
            Self::Check(check) => check.run(session, &PANEL, probe(session, &registry()?)).await?,
        }
        Ok(())
    }
}

/// Sends the probe requests for `check`: it asks the registry whether every stage is alive, and
/// asks a worker for a square. Only masters report results, so the square is not stored.
async fn probe(session: &Session, registry: &Client) -> Result<(), Failure> {
    let members = registry.members().await?;
    for role in ["source", "master", "worker"] {
        if !members.iter().any(|member| member.role == role && member.state == State::Alive) {
            let failure = Failure::new(format!("no {role} is alive"));
            return Err(failure.remedy("see `ensemble pipeline members`"));
        }
    }
    // `--endpoints` does not say which addresses belong to workers.
    if !has_endpoints(session) {
        let address = session.reported_address("pipeline-worker", "port").await?;
        let worker = Server::new(address, true);
        let square = master::assign(&worker, &BigInt::from(2), session.deadline()).await;
        square.context(worker.address)?;
    }
    Ok(())
}

/// Whether the user passed `--endpoints`. Each node then has its address as its id.
fn has_endpoints(session: &Session) -> bool {
    session.nodes("pipeline").iter().any(|node| node.id == node.address)
}

/// Finds a process of this role that serves the compat protocol (`docs/origin.md`). A server that
/// the user named may be a legacy one, so it gets no trace context.
async fn server(
    session: &Session,
    at: Option<String>,
    role: &str,
    field: &str,
) -> Result<Server, Failure> {
    match at {
        Some(_) if has_endpoints(session) => {
            Err(Failure::new("--at and --endpoints cannot be used together")
                .remedy("remove one of them")
                .code(2))
        }
        Some(address) => Ok(Server::new(address, false)),
        None => {
            let address = session.other_address(role, field).await?;
            Ok(Server::new(address, session.endpoint()?.is_none()))
        }
    }
}

/// Returns the TLS configuration that trusts the source at this address.
async fn tls_config(
    session: &Session,
    address: &str,
    trust: Option<File>,
    registry: Option<&Client>,
) -> Result<Arc<tls::ClientConfig>, Failure> {
    let config = match (trust, session.connector().tls(), registry) {
        (Some(file), ..) => {
            tls::trusting(session.read_text(&file).await?.as_bytes()).context("--trust")?
        }
        (None, Some(tls), _) => tls.client(),
        // The source has signed its own certificate, which the registry knows.
        (None, None, Some(registry)) => {
            let members = registry.members().await?;
            let sources = members.iter().filter(|member| member.role == "source");
            let source = sources.min_by_key(|member| member.state);
            let certificate = source.and_then(|member| member.labels.get("certificate"));
            tls::trusting(certificate.context("no source is registered")?.as_bytes())?
        }
        (None, None, None) => {
            let reason = format!("there is no certificate to verify {address} with");
            return Err(Failure::new(reason).remedy("pass one with --trust server.crt"));
        }
    };
    Ok(config)
}

/// Shows results as they are reported. Reconnects if the registry restarts.
async fn follow(registry: &Client, session: &Session) -> Result<(), Failure> {
    let mut last = 0;
    loop {
        let mut results = registry.follow(last).await?;
        while let Some(squares) = results.next().await {
            for square in squares {
                if last > 0 && square.index > last + 1 {
                    let first = last + 1;
                    let end = square.index - 1;
                    session.progress(format!("results {first} to {end} are no longer kept")).await;
                }
                last = square.index;
                session.respond(&square, &square).await;
            }
        }
    }
}

fn table(members: &[Member]) -> Table {
    let mut table = Table::new(["ID", "ROLE", "STATE", "ADDRESS", "EPOCH"]);
    for Member { id, role, address, state, epoch, .. } in members {
        let state = match state {
            State::Alive => Cell::painted("alive", Color::Green),
            State::Suspect => Cell::painted("suspect", Color::Yellow),
            State::Failed => Cell::painted("failed", Color::Red),
        };
        let epoch = if *epoch > 0 { epoch.to_string() } else { String::new() };
        table.row([id.into(), role.into(), state, address.into(), epoch.into()]);
    }
    table
}
