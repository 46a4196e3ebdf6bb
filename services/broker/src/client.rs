//! A client of the service port, or of any server with the sockets of the course document
//! (`docs/origin.md`).

use anyhow::{Context as _, bail};
use bytes::Bytes;

use crate::compat::CompatRequest;
use crate::zmtp::{self, Connection, error_of};

/// A connection with one request in flight at a time, like a REQ socket.
#[derive(Debug)]
pub struct Client {
    inputs: Connection,
    /// The compat socket `client_outputs`. The service port needs none.
    outputs: Option<Connection>,
}

impl Client {
    /// Connects to the first address that accepts. If that is the compat socket `client_inputs`,
    /// the client also subscribes to `client_outputs`: at the next address in the list, or else at
    /// the next port number.
    ///
    /// # Errors
    ///
    /// No address accepts a client.
    pub async fn connect(addresses: &[String]) -> anyhow::Result<Self> {
        let mut errors = Vec::new();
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
                Err(error) => errors.push(format!("{address}: {error}")),
            }
        }
        bail!("{}", errors.join(", "))
    }

    /// Whether it uses the compat sockets.
    pub fn is_compat(&self) -> bool {
        self.outputs.is_some()
    }

    /// Sends a request, and returns the frames of its reply. The caller must apply a timeout.
    ///
    /// # Errors
    ///
    /// The connection is lost, or the reply is an error.
    pub async fn request(&mut self, line: Bytes) -> anyhow::Result<Vec<Bytes>> {
        let request = [line];
        // An empty delimiter frame separates the envelope from the body.
        self.inputs.send(&[Bytes::new()], &request).await?;
        let (_, mut reply) = zmtp::split_envelope(self.inputs.receive().await?, false);
        if let Some(outputs) = &mut self.outputs
            && error_of(&reply).is_none()
        {
            // All legacy clients receive all replies, and some servers echo requests.
            let compat_request = CompatRequest::from_request(&request);
            reply = loop {
                let message = outputs.receive().await?;
                if message != request && CompatRequest::from_reply(&message) == compat_request {
                    break message;
                }
            };
        }
        match error_of(&reply) {
            Some(reason) => bail!("{reason}"),
            None => Ok(reply),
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
