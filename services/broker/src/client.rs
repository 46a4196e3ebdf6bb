//! A client of the service port, or of the sockets of any server of the lab.

use anyhow::{Context as _, bail};
use bytes::Bytes;

use crate::lab::Question;
use crate::zmtp::{self, Connection, error_of};

/// A connection that has one request at a time.
#[derive(Debug)]
pub struct Client {
    inputs: Connection,
    /// The lab's `client_outputs`. The service port needs none.
    outputs: Option<Connection>,
}

impl Client {
    /// Connects to the first address that accepts. The lab's `client_outputs` is the address after
    /// it, or else the next port.
    ///
    /// # Errors
    ///
    /// No address accepts a client.
    pub async fn connect(addresses: &[String]) -> anyhow::Result<Self> {
        let mut problems = Vec::new();
        for (position, address) in addresses.iter().enumerate() {
            match Connection::open(address, "REQ").await {
                Ok(inputs) if inputs.peer.is("REP") => {
                    let next = addresses.get(position + 1).cloned().or_else(|| next_port(address));
                    let next = next.context("no address of client_outputs is known")?;
                    let outputs = subscribe(&next).await.with_context(|| {
                        format!("client_outputs at {next} (to change it: --endpoints {address},…)")
                    })?;
                    return Ok(Self { inputs, outputs: Some(outputs) });
                }
                Ok(inputs) => return Ok(Self { inputs, outputs: None }),
                Err(error) => problems.push(format!("{address}: {error}")),
            }
        }
        bail!("{}", problems.join(", "))
    }

    /// Sends a request, and returns the frames of its answer. The caller sets the deadline.
    ///
    /// # Errors
    ///
    /// The connection is lost, or the answer is an error.
    pub async fn ask(&mut self, line: Bytes) -> anyhow::Result<Vec<Bytes>> {
        let request = [line];
        // An empty frame separates a request from the addresses before it.
        self.inputs.send(&[Bytes::new()], &request).await?;
        let (_, mut answer) = zmtp::split_envelope(self.inputs.receive().await?, false);
        if let Some(outputs) = &mut self.outputs
            && error_of(&answer).is_none()
        {
            // All clients of the lab receive all answers, and some servers echo requests.
            let question = Question::of_request(&request);
            answer = loop {
                let message = outputs.receive().await?;
                if message != request && Question::of_answer(&message) == question {
                    break message;
                }
            };
        }
        match error_of(&answer) {
            Some(reason) => bail!("{reason}"),
            None => Ok(answer),
        }
    }
}

fn next_port(address: &str) -> Option<String> {
    let (host, port) = address.rsplit_once(':')?;
    Some(format!("{host}:{}", port.parse::<u16>().ok()?.checked_add(1)?))
}

async fn subscribe(address: &str) -> std::io::Result<Connection> {
    let mut outputs = Connection::open(address, "SUB").await?;
    outputs.subscribe("").await?;
    Ok(outputs)
}
