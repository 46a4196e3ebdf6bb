//! The messages between two ends of ours. All but [`Message::Data`] and a greeting with a long name
//! fit the shortest datagram of `path.rs`, so that only the direction of the file needs probes.

use serde::{Deserialize, Serialize};

use crate::{Part, View, document};

/// A message, and the transfer that it belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Packet {
    /// The number of the greeting until the server has named the session.
    pub id: u64,
    /// The content.
    pub message: Message,
}

/// What a file keeps beside its bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attributes {
    /// A directory is sent without bytes, and received as the list of its entries.
    pub is_directory: bool,
    /// The permission bits.
    pub mode: u32,
    /// The modification time, in nanoseconds since 1970.
    pub modified_ns: i64,
}

/// A request of a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// To send a file.
    Put {
        /// Its name at the server.
        name: String,
        /// Its bytes.
        size: u64,
        /// Its kind, mode and time.
        attributes: Attributes,
        /// Whether to continue an earlier transfer.
        resume: bool,
    },
    /// To receive a file.
    Get {
        /// Its name at the server. The empty name is the server's directory.
        name: String,
    },
}

/// The first message of a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Greeting {
    /// The request.
    pub action: Action,
    /// The bytes that the driver adds to each part of the file.
    pub overhead: u64,
    /// The most bytes per second.
    pub limit: Option<u64>,
}

/// The answer to a greeting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// Names the transfer from now on. A client with a forged address does not learn it, and
    /// therefore cannot make the server send a file there.
    pub session: u64,
    /// The bytes of the file.
    pub size: u64,
    /// The kind, mode and time of the file.
    pub attributes: Attributes,
    /// The first byte that the server wants.
    pub from: u64,
    /// The most bytes per second.
    pub limit: Option<u64>,
}

/// A message between two ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Message {
    /// A client asks.
    Greet(Greeting),
    /// The server agrees.
    Welcome(Welcome),
    /// The client wants the file from this byte on. Repeated when the server is silent.
    Begin(u64),
    /// A part of the file.
    #[serde(skip)]
    Data {
        /// Unique to each packet, also when the same bytes are sent again.
        number: u64,
        /// The sender has forgotten the packets before this one.
        least: u64,
        /// The position of the bytes in the file.
        to: u64,
        /// The bytes.
        part: Part,
    },
    /// Packets that have arrived.
    Ack {
        /// Their numbers as start and end (exclusive), the highest first.
        ranges: Vec<(u64, u64)>,
    },
    /// The view of the sender, for the observers of the receiver.
    Progress(View),
    /// Everything has arrived. Repeated until the file is stored.
    Whole {
        /// Of the whole file. `None` while the sender computes it.
        hash: Option<String>,
    },
    /// The file has its name.
    Stored,
    /// The transfer fails.
    Refused(String),
    /// The client stops, and may resume later.
    Interrupted,
    /// The server knows no such transfer. It may have restarted.
    Unknown,
    /// A message of the document, which has no id.
    #[serde(skip)]
    Document(document::Message),
}
