//! A client for the broker's service port, or for any server that has the original spec's sockets
//! (`docs/origin.md`).

use anyhow::{Context as _, bail};
use bytes::Bytes;
use chassis::telemetry::{SentRequest, Span};
use zeromq::{ReqSocket, SubSocket};

use crate::compat::CompatRequest;
use crate::compat_sockets::CompatSocket;
use crate::traces::{PROTOCOL, method};
use crate::zmtp::{self, Connection, error_of};

/// A connection with one request in flight at a time, like a REQ socket.
#[derive(Debug)]
pub struct Client {
    address: String,
    sockets: Sockets,
}

#[derive(Debug)]
enum Sockets {
    Service(Connection),
    Compat { inputs: CompatSocket<ReqSocket>, outputs: CompatSocket<SubSocket> },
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
                // The `zeromq` crate does not reveal the server's socket type.
                Ok(connection) if connection.peer.is("REP") => {
                    let next = addresses.get(position + 1).cloned().or_else(|| next_port(address));
                    let next = next.context(
                        "cannot work out the client_outputs address; add it to --endpoints",
                    )?;
                    // The handshake of `inputs` gives the server time to read the subscription.
                    let outputs = CompatSocket::subscribe(&next, "").await.with_context(|| {
                        format!(
                            "cannot subscribe to client_outputs at {next} (to use another address, \
                             pass --endpoints {address},…)"
                        )
                    })?;
                    let inputs = CompatSocket::connect(address).await.context(address.clone())?;
                    let sockets = Sockets::Compat { inputs, outputs };
                    return Ok(Self { address: address.clone(), sockets });
                }
                Ok(connection) => {
                    let sockets = Sockets::Service(connection);
                    return Ok(Self { address: address.clone(), sockets });
                }
                Err(error) => errors.push(format!("{address}: {error}")),
            }
        }
        bail!("{}", errors.join(", "))
    }

    /// Whether it uses the compat sockets.
    pub fn is_compat(&self) -> bool {
        matches!(self.sockets, Sockets::Compat { .. })
    }

    /// Sends a request, and returns the frames of its reply. The caller must apply a timeout.
    ///
    /// # Errors
    ///
    /// The connection is lost, or the reply is an error.
    pub async fn request(&mut self, line: Bytes) -> anyhow::Result<Vec<Bytes>> {
        let request = SentRequest::to(&self.address, PROTOCOL, method(std::slice::from_ref(&line)));
        let reply = self.exchange(line, request.span()).await;
        request.end(reply)
    }

    async fn exchange(&mut self, line: Bytes, span: &Span) -> anyhow::Result<Vec<Bytes>> {
        let reply = match &mut self.sockets {
            Sockets::Service(connection) => {
                let mut envelope =
                    Vec::from_iter(span.to_text().filter(|_| span.is_sampled()).map(Bytes::from));
                // An empty delimiter frame separates the envelope from the body.
                envelope.push(Bytes::new());
                connection.send(&envelope, &[line]).await?;
                let (_, body) = zmtp::split_envelope(connection.receive().await?, false);
                body
            }
            Sockets::Compat { inputs, outputs } => request_compat(inputs, outputs, line).await?,
        };
        match error_of(&reply) {
            Some(reason) => bail!("{reason}"),
            None => Ok(reply),
        }
    }
}

async fn request_compat(
    inputs: &mut CompatSocket<ReqSocket>,
    outputs: &mut CompatSocket<SubSocket>,
    line: Bytes,
) -> anyhow::Result<Vec<Bytes>> {
    inputs.send(line.clone()).await?;
    let acknowledgement = inputs.receive().await?;
    if error_of(&acknowledgement).is_some() {
        return Ok(acknowledgement);
    }
    // All legacy clients receive all replies, and some servers echo requests.
    let request = [line];
    let compat_request = CompatRequest::from_request(&request);
    loop {
        let message = outputs.receive().await?;
        if message != request && CompatRequest::from_reply(&message) == compat_request {
            return Ok(message);
        }
    }
}

fn next_port(address: &str) -> Option<String> {
    let (host, port) = address.rsplit_once(':')?;
    Some(format!("{host}:{}", port.parse::<u16>().ok()?.checked_add(1)?))
}
