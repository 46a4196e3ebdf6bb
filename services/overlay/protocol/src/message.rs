//! The messages that neighbors exchange.

use std::fmt::{self, Debug};

use bytes::Bytes;
use protocol::{NodeId, RequestId};
use serde::{Deserialize, Serialize};

use crate::work::{PAYLOAD_LIMIT, Range, Reason, Report, Task};

/// A message between neighbors.
#[derive(Clone, Serialize, Deserialize)]
pub enum Message {
    /// Requests work.
    Request(Forwarded),
    /// Responds to a request.
    Response {
        /// The id of the request.
        request_id: RequestId,
        /// The result, or why there is none.
        outcome: Result<Report, Reason>,
    },
    /// Cancels a request.
    Cancel(RequestId),
    /// A heartbeat.
    Heartbeat {
        /// Whether the sender has recently received messages from the receiver. This detects links
        /// that work in only one direction.
        two_way: bool,
    },
    /// The final heartbeat of a process that is shutting down. It still completes earlier requests.
    Leaving,
    /// A piece of a large payload, ahead of its request.
    Piece {
        /// The id of the request.
        request_id: RequestId,
        /// The piece's position in the request's part, in bytes.
        offset: usize,
        /// Its bytes.
        bytes: Bytes,
    },
    /// Acknowledges a piece.
    PieceReceived {
        /// The id of the request.
        request_id: RequestId,
        /// The piece's position.
        offset: usize,
    },
}

/// A request from a neighbor.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Forwarded {
    /// Identifies the request.
    pub id: RequestId,
    /// The work.
    pub task: Task,
    /// The processes that the request has visited, ending with the sender.
    pub hops: Vec<NodeId>,
    /// If this is not zero, the task's part is empty, and its bytes arrive as [`Message::Piece`].
    #[serde(default, skip_serializing_if = "crate::compact::is_default")]
    pub bytes_in_pieces: usize,
}

impl Forwarded {
    /// Returns a request that carries its whole payload.
    pub fn new(id: RequestId, task: Task, hops: Vec<NodeId>) -> Self {
        Self { id, task, hops, bytes_in_pieces: 0 }
    }

    /// Returns the request's range of the client's payload, however its bytes travel.
    pub fn range(&self) -> Range {
        match self.bytes_in_pieces {
            0 => self.task.part.range(),
            length => Range { offset: self.task.part.offset, length: length as u64 },
        }
    }

    /// Whether the range lies within a payload of at most [`PAYLOAD_LIMIT`] bytes. Splitting or
    /// hashing any other part could overflow its offsets.
    pub fn is_in_bounds(&self) -> bool {
        let Range { offset, length } = self.range();
        let total = self.task.part.total;
        offset.saturating_add(length) <= total && total <= PAYLOAD_LIMIT as u64
    }
}

/// Omits field names to keep traces short.
impl Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Request(Forwarded { id, task, hops, .. }) => {
                write!(f, "Request({id:?}, {task:?}, {hops:?})")
            }
            Self::Response { request_id, outcome } => {
                write!(f, "Response({request_id:?}, {outcome:?})")
            }
            Self::Cancel(request_id) => write!(f, "Cancel({request_id:?})"),
            Self::Heartbeat { two_way } => write!(f, "Heartbeat {{ two_way: {two_way} }}"),
            Self::Leaving => f.write_str("Leaving"),
            Self::Piece { request_id, offset, bytes } => {
                write!(f, "Piece({request_id:?}, {offset}+{})", bytes.len())
            }
            Self::PieceReceived { request_id, offset } => {
                write!(f, "PieceReceived({request_id:?}, {offset})")
            }
        }
    }
}
