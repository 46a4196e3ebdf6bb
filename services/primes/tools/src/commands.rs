//! The commands `ensemble primes …`. The terminal, the shell and the console share them.

use anyhow::Context as _;
use chassis::client::channel::is_address;
use clap::{Parser, Subcommand};
use command::{Certs, Check, Commands, Failure, Load, Run, Session, Usage};
use primes::Request;
use primes::client::{Client, unexpected};
use serde_json::json;

use crate::PANEL;
use crate::examples::EXAMPLES;

/// The sample numbers that the client in Lab 2 sends (`docs/origin.md`).
const SAMPLE_NUMBERS: [&str; 12] = [
    "15492781", "15492787", "15492803", "15492811", "15492810", "15492833", "15492859", "15502547",
    "15520301", "15527509", "15522343", "1550784",
];

/// The commands of the primes server.
pub(crate) static COMMANDS: Commands = Commands::of::<Primes>(&EXAMPLES);

/// Test numbers for primality
#[derive(Debug, Parser)]
#[command(name = "primes")]
struct Primes {
    /// Non-negative integers of at most 1,000 digits [default: twelve sample numbers]
    numbers: Vec<String>,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Explain why a number is prime, or print its smallest factor
    Explain {
        /// An integer from 0 to 18,446,744,073,709,551,615
        number: String,
    },
    /// Send slow large numbers and fast small ones, so that you can watch the queue and the pool
    Load(Load),
    Check(Check),
}

impl Run for Primes {
    fn usage(&self) -> Usage {
        // The client port has no TLS, so certificates are needed only to look it up.
        let is_check = matches!(self.command, Some(Command::Check(_)));
        Usage { certs: if is_check { Certs::Always } else { Certs::ToFindNodes }, ..Usage::REQUEST }
    }

    async fn run(self, session: &Session) -> Result<(), Failure> {
        let (prefix, numbers) = match self.command {
            None if self.numbers.is_empty() => ("", SAMPLE_NUMBERS.map(String::from).into()),
            None => ("", self.numbers),
            Some(Command::Explain { number }) => ("explain ", vec![number]),
            Some(Command::Load(load)) => return crate::load::run(load, session).await,
            Some(Command::Check(check)) => return check.run(session, &PANEL, probe(session)).await,
        };
        // Validates all numbers first, because a student's server may crash on a malformed one.
        for number in &numbers {
            let remedy = if is_address(number) { "name a server with --endpoints" } else { "" };
            let parsed = Request::parse(&format!("{prefix}{number}"));
            parsed.map_err(|reason| Failure::from(reason).remedy(remedy))?;
        }
        let address = session.other_address("primes", "port").await?;
        let client = Client::connect(&address, session.deadline()).await?;
        // A server that the user named may be a legacy one.
        let mut client = client.with_trace_context(session.endpoint()?.is_none());
        for number in numbers {
            let number = number.trim();
            let response = client.request(&format!("{prefix}{number}")).await;
            let response = response.with_context(|| address.clone())?;
            // Some servers repeat the number.
            let response = response.strip_prefix(number).unwrap_or(&response).trim_start();
            if let Some(reason) = response.strip_prefix("error: ") {
                return Err(Failure::new(reason));
            }
            let is_prime = match response.split(':').next() {
                Some("is prime" | "is probably prime") => true,
                Some("is not prime") => false,
                _ => {
                    let reason = unexpected(&format!("{prefix}{number}"), response);
                    return Err(Failure::new(format!("{address}: {reason}")));
                }
            };
            let json = json!({ "number": number, "is_prime": is_prime, "response": response });
            session.respond(format!("{number} {response}"), json).await;
        }
        Ok(())
    }
}

/// Sends the probe request for `check`. It asks for an explanation, because that needs a worker.
async fn probe(session: &Session) -> Result<(), Failure> {
    let address = session.reported_address("primes", "port").await?;
    let mut client = Client::connect(&address, session.deadline()).await?.with_trace_context(true);
    let response = client.request("explain 7").await?;
    response.strip_prefix("error: ").map_or(Ok(()), |reason| Err(Failure::new(reason)))
}
