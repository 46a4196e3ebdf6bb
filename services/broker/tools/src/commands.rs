//! The commands `ensemble broker …`. The terminal, the shell and the console share them.

use std::time::SystemTime;

use broker::worker::{GCD, Handler, IS_PRIME};
use broker::{Client, CompatRequest};
use bytes::Bytes;
use chassis::client::channel::record_failed_connect;
use chassis::clock::timeout;
use clap::Parser;
use command::{Certs, Check, Commands, Failure, Load, Run, Session, Usage};
use serde_json::Map;

use crate::PANEL;
use crate::examples::EXAMPLES;
use crate::load::Generator;

/// The commands of the broker.
pub(crate) static COMMANDS: Commands = Commands::of::<Broker>(&EXAMPLES);

/// Send requests to workers through the broker
#[derive(Debug, Parser)]
#[command(
    name = "broker",
    after_help = "In a terminal:
  ensemble broker --endpoints 127.0.0.1:5555,127.0.0.1:5556 gcd 12 18

--endpoints takes the service port, or a legacy server's client_inputs and client_outputs.
If you omit client_outputs, it defaults to the port after client_inputs."
)]
enum Broker {
    /// Test numbers for primality
    Isprime {
        /// Integers of at most 1,000 digits
        #[arg(required = true, allow_negative_numbers = true)]
        numbers: Vec<String>,
    },
    /// Compute the greatest common divisor of two numbers
    #[command(allow_negative_numbers = true)]
    Gcd {
        /// An integer of at most 1,000 digits
        a: String,
        /// The second integer
        b: String,
    },
    /// Send an arbitrary request, for example to a worker that you wrote
    Request {
        /// The request; its first word names the service
        #[arg(required = true)]
        request: Vec<String>,
    },
    /// Keep the workers busy with slow requests, so that you can watch queuing and failover
    Load(Load),
    Check(Check),
}

impl Run for Broker {
    fn usage(&self) -> Usage {
        let certs = if matches!(self, Self::Check(_)) { Certs::Always } else { Certs::ToFindNodes };
        Usage { certs, ..Usage::REQUEST }
    }

    async fn run(self, session: &Session) -> Result<(), Failure> {
        let lines = match self {
            Self::Isprime { numbers } => numbers
                .iter()
                .map(|number| request_line(&IS_PRIME, number))
                .collect::<Result<_, _>>()?,
            Self::Gcd { a, b } => vec![request_line(&GCD, &format!("{a} {b}"))?],
            Self::Request { request } => vec![request.join(" ").into()],
            Self::Load(load) => return run_load(load, session).await,
            Self::Check(check) => return check.run(session, &PANEL, probe(session)).await,
        };
        let mut client = connect(session, &addresses(session).await?).await?;
        for line in lines {
            let request = String::from_utf8_lossy(&line).into_owned();
            let deadline = session.deadline();
            let frames = timeout(deadline, client.request(line)).await.map_err(|_| {
                Failure::new(format!("'{request:.80}' got no reply within {deadline:?}"))
                    .remedy("start a worker for it, or raise --timeout")
            })??;
            let reply = frames.join(&b'\n');
            let mut json = Map::from_iter([("request".to_owned(), request.into())]);
            command::bytes::put(&mut json, "reply", &reply);
            // A binary reply is escaped, so that no byte is lost.
            let text = String::from_utf8(reply)
                .unwrap_or_else(|error| command::bytes::escape(error.as_bytes()));
            session.respond(text, json).await;
        }
        Ok(())
    }
}

/// Builds a compat request. It is validated here, because legacy workers ignore a malformed line,
/// and a simple server then waits forever.
fn request_line(handler: &Handler, numbers: &str) -> Result<Bytes, Failure> {
    let request = CompatRequest::from_request(&[format!("{} {numbers}", handler.service).into()]);
    Ok(request.ok_or_else(|| Failure::new(handler.usage_error()))?.frames().remove(0))
}

/// Sends the probe requests for `check`, one to each kind of worker.
async fn probe(session: &Session) -> Result<(), Failure> {
    let address = session.reported_address("broker", "service_port").await?;
    let mut client = connect(session, &[address]).await?;
    for line in ["isprime 7", "gcd 12 18"] {
        let reply = timeout(session.deadline(), client.request(line.into())).await;
        reply.map_err(|_| Failure::new(format!("no worker replied to `{line}` in time")))??;
    }
    Ok(())
}

async fn run_load(load: Load, session: &Session) -> Result<(), Failure> {
    let addresses = addresses(session).await?;
    if connect(session, &addresses).await?.is_compat() {
        let reason = "`load` needs to match replies to clients, which client_inputs cannot do";
        return Err(Failure::new(reason).remedy("use the broker's service port (5559)"));
    }
    load.run(session, |index| Generator::new(addresses.clone(), index)).await
}

async fn addresses(session: &Session) -> Result<Vec<String>, Failure> {
    // A node that the user named with `--endpoints` has its address as its id.
    let named = session.nodes("broker").into_iter().filter(|node| node.id == node.address);
    let mut addresses: Vec<_> = named.map(|node| node.address).collect();
    if addresses.is_empty() {
        addresses.push(session.other_address("broker", "service_port").await?);
    }
    Ok(addresses)
}

async fn connect(session: &Session, addresses: &[String]) -> Result<Client, Failure> {
    let started = SystemTime::now();
    let reason = match timeout(session.deadline(), Client::connect(addresses)).await {
        Ok(Ok(client)) => return Ok(client),
        Ok(Err(error)) => format!("{error:#}"),
        Err(_) => format!("the ZeroMQ handshake with {} timed out", addresses.join(", ")),
    };
    record_failed_connect(&addresses[0], started, reason.clone());
    if reason.contains("ENSEMBLE_OTHER_USERS") {
        return Err(Failure::new(reason));
    }
    let remedy = "use the broker's service port (5559) or client_inputs (5555)";
    Err(Failure::new(reason).remedy(remedy).unreachable())
}
