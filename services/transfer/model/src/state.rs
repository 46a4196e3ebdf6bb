//! The node state that the simulator page draws.

use protocol::NodeId;
use serde::Serialize;

use crate::node::{Connection, Node};

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct State {
    /// The size of the stored file, in bytes.
    file: Option<u64>,
    pub(crate) transfers: Vec<TransferState>,
    /// The port of this client's last successful transfer.
    succeeded: Option<String>,
}

/// One side of one transfer.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct TransferState {
    #[serde(skip)]
    pub(crate) id: u64,
    pub(crate) peer: NodeId,
    /// A string, because JavaScript rounds large numbers.
    pub(crate) port: String,
    pub(crate) is_client: bool,
    is_sender: bool,
    pub(crate) is_stop_and_wait: bool,
    pub(crate) is_stored: bool,
    size: u64,
    /// The bytes that a receiver has in order, or that a sender no longer has in flight.
    pub(crate) done: u64,
    pub(crate) in_flight: u64,
    /// The packets that a sender has declared lost.
    pub(crate) lost: u64,
    #[serde(skip)]
    pub(crate) writes: u64,
}

impl State {
    pub(crate) fn new(node: &Node) -> Self {
        let transfers = node.connections.iter().map(|(id, side)| TransferState::new(*id, side));
        Self {
            file: node.disk.file.as_ref().map(|file| file.size),
            transfers: transfers.collect(),
            succeeded: node.succeeded.map(|port| port.to_string()),
        }
    }
}

impl TransferState {
    fn new(id: u64, connection: &Connection) -> Self {
        let Connection { peer, is_client, is_stored, size, writes, .. } = *connection;
        let view = connection.transfer.view();
        Self {
            id,
            peer,
            port: connection.port.to_string(),
            is_client,
            is_sender: connection.source.is_some(),
            is_stop_and_wait: connection.transfer.is_stop_and_wait(),
            is_stored,
            size,
            done: view.done,
            in_flight: view.in_flight,
            lost: view.lost,
            writes,
        }
    }
}
