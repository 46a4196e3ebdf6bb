//! The windowed protocol's messages. Except for [`Message::Data`] and a [`ClientHello`] with a long
//! name, they all fit in the smallest datagram that `mtu.rs` uses. MTU probes are therefore needed
//! only in the direction in which the file travels.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::{Chunk, View, compat};

/// A message, and the transfer that it belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Packet {
    /// The connection id: chosen by the client for the handshake, and by the server after it.
    pub id: u64,
    /// The content.
    pub message: Message,
}

/// The metadata of a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attributes {
    /// A directory is sent as a bundle of entries, and received as a list or as a [`Page`].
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
    /// Uploads a file.
    Put {
        /// Its name at the server.
        name: String,
        /// Its size in bytes.
        size: u64,
        /// Its kind, mode and time.
        attributes: Attributes,
        /// Whether to continue an earlier transfer.
        resume: bool,
        /// Whether a server that seems to have the file may claim all its bytes. The hash then
        /// decides, as it does after any resumption.
        #[serde(default)]
        compare: bool,
    },
    /// Downloads a file.
    Get {
        /// Its name at the server. The empty name is the server's directory.
        name: String,
        /// Asks for a part of the tree below a directory, instead of the directory's list.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        page: Option<Page>,
    },
}

/// A part of a tree of files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The name to begin at, relative to the top directory.
    pub from: String,
    /// The positions in the page of the entries whose bytes the client wants.
    pub contents: Range<usize>,
}

/// The first message of the handshake, from the client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientHello {
    /// The request.
    pub action: Action,
    /// The header bytes that the driver adds to each chunk of the file.
    pub overhead: u64,
    /// The maximum rate, in bytes per second.
    pub rate_limit: Option<u64>,
}

/// The server's response to a [`ClientHello`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerHello {
    /// The connection id from now on. It also validates the address (RFC 9000, section 8.1): a
    /// client with a spoofed address does not learn it, and so cannot make the server send a file
    /// there.
    pub connection_id: u64,
    /// The size of the file in bytes.
    pub size: u64,
    /// The kind, mode and time of the file.
    pub attributes: Attributes,
    /// The offset from which the server wants the file.
    pub from: u64,
    /// The maximum rate, in bytes per second.
    pub rate_limit: Option<u64>,
}

/// A message between a client and a server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Message {
    /// The client requests a transfer.
    ClientHello(ClientHello),
    /// The server accepts the transfer.
    ServerHello(ServerHello),
    /// The receiver requests the file from this offset. It is repeated while no data arrives.
    SendFrom(u64),
    /// A chunk of the file.
    #[serde(skip)]
    Data {
        /// Unique to each packet, even when its bytes are retransmitted (RFC 9000, section 12.3).
        packet_number: u64,
        /// The sender no longer waits for acknowledgments of packets before this one.
        least_unacked: u64,
        /// The position of the bytes in the file.
        offset: u64,
        /// The bytes.
        chunk: Chunk,
    },
    /// A selective acknowledgment.
    Ack {
        /// The ranges of packet numbers as start and end (exclusive), the highest first.
        ranges: Vec<(u64, u64)>,
    },
    /// The statistics of the sender, which the receiver shows to its observers.
    Progress(View),
    /// All bytes have been acknowledged. The sender repeats this until the file is stored.
    Fin {
        /// The hash of the whole file. `None` while the sender computes it.
        hash: Option<String>,
    },
    /// The file is durable under its final name.
    Stored,
    /// The transfer is rejected or has failed, for this reason.
    ConnectionClose(String),
    /// The client stops, and may resume later.
    Interrupted,
    /// The server has no state for this connection id, for example after a restart.
    StatelessReset,
    /// A message of the stop-and-wait protocol, which has no connection id.
    #[serde(skip)]
    Compat(compat::Message),
}
