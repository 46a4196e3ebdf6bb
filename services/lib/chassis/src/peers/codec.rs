//! Encodes messages as MessagePack with field names, so that decoding tolerates unknown and missing
//! fields.

use prost::bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tracing::warn;

use super::MESSAGE_LIMIT;

/// Deeper messages are rejected before they exhaust the stack.
const DEPTH_LIMIT: usize = 96;
/// Most messages fit into a buffer of this size.
const INITIAL_CAPACITY: usize = 256;

/// Encodes a message for a peer. Returns `None` if it is too long.
pub fn encode<M: Serialize>(message: &M) -> Option<Bytes> {
    let mut buffer = Vec::with_capacity(INITIAL_CAPACITY);
    let mut serializer = rmp_serde::Serializer::new(&mut buffer).with_struct_map();
    message.serialize(&mut serializer).expect("messages have a length and can be encoded");
    let bytes = Bytes::from(buffer);
    if bytes.len() > MESSAGE_LIMIT {
        warn!(length = bytes.len(), limit = MESSAGE_LIMIT, "dropped a message that is too long");
        return None;
    }
    Some(bytes)
}

/// Decodes a message from a peer.
pub fn decode<M: DeserializeOwned>(message: &[u8]) -> Result<M, rmp_serde::decode::Error> {
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(message);
    deserializer.set_max_depth(DEPTH_LIMIT);
    M::deserialize(&mut deserializer)
}
