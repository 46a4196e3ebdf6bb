//! The content and the responses of a store: items, events, responses, and the chunks of a
//! snapshot.

use std::sync::Arc;

use chassis::server::status::{Parsed, field_error};
use proto::ensemble::raft::v1 as pb;
use raft_protocol::SnapshotChunk;
use raft_protocol::store::{Event, Item, Key, RESPONSES_LIMIT, Session, StoreChunk, StoreResponse};

use super::entry::{
    decode_configuration, encode_configuration, index, key, lease_id, millis, milliseconds,
    session_id, share_bytes, time, value,
};

pub(crate) fn encode_item(key: &Key, item: &Item) -> pb::Item {
    pb::Item { key: share_bytes(key), ..encode_item_without_key(item) }
}

/// Encodes an item whose key is stored elsewhere.
fn encode_item_without_key(item: &Item) -> pb::Item {
    pb::Item {
        key: bytes::Bytes::new(),
        value: share_bytes(&item.value),
        version: item.version.0,
        created: item.created.0,
        lease: item.lease.map(|lease| lease.0),
    }
}

pub(crate) fn decode_item(item: &pb::Item) -> Parsed<(Key, Item)> {
    Ok((key(&item.key)?, decode_item_without_key(item)?))
}

fn decode_item_without_key(item: &pb::Item) -> Parsed<Item> {
    let (version, created) = (index("version", item.version)?, index("created", item.created)?);
    if version < created {
        return Err(field_error("created", format!("{created} is after {version}")));
    }
    let lease = item.lease.map(lease_id).transpose()?;
    Ok(Item { value: value(&item.value)?, version, created, lease })
}

pub(crate) fn encode_event(event: &Event) -> pb::Event {
    let item = match &event.item {
        Some(item) => encode_item(&event.key, item),
        None => pb::Item { key: share_bytes(&event.key), ..<_>::default() },
    };
    pb::Event {
        version: event.version.0,
        item: Some(item),
        deleted: event.item.is_none(),
        expired: event.expired,
    }
}

pub(crate) fn decode_event(event: pb::Event) -> Parsed<Event> {
    let item = event.item.ok_or_else(|| field_error("item", "missing"))?;
    if event.expired && !event.deleted {
        return Err(field_error("expired", "nothing was deleted"));
    }
    let version = index("version", event.version)?;
    let key = key(&item.key)?;
    let item = if event.deleted { None } else { Some(decode_item_without_key(&item)?) };
    Ok(Event { version, key, item, expired: event.expired })
}

pub(crate) fn encode_response(response: &StoreResponse) -> pb::StoreResponse {
    use pb::store_response::Response as Wire;
    let written = |version: &raft_protocol::Index, previous: &Option<raft_protocol::Index>| {
        pb::WriteResult { version: version.0, previous: previous.map(|previous| previous.0) }
    };
    let response = match response {
        StoreResponse::Put { version, previous } => Wire::Put(written(version, previous)),
        StoreResponse::Deleted { version, previous } => Wire::Deleted(written(version, previous)),
        StoreResponse::ConditionFailed(item) => Wire::ConditionFailed(pb::ConditionFailed {
            item: item.as_ref().map(encode_item_without_key),
        }),
        StoreResponse::Granted(lease, ttl) => {
            Wire::Granted(pb::LeaseTime { lease: lease.0, ttl_ms: millis(*ttl) })
        }
        StoreResponse::KeptAlive(lease, ttl) => {
            Wire::KeptAlive(pb::LeaseTime { lease: lease.0, ttl_ms: millis(*ttl) })
        }
        StoreResponse::Revoked(keys) => Wire::Revoked(*keys),
        StoreResponse::Opened(session) => Wire::Opened(session.0),
        StoreResponse::Closed => Wire::Closed(pb::Empty {}),
        StoreResponse::NoLease(lease) => Wire::NoLease(lease.0),
        StoreResponse::NoSession(session) => Wire::NoSession(session.0),
        StoreResponse::ResponseDiscarded => Wire::Discarded(pb::Empty {}),
        StoreResponse::Item(_) | StoreResponse::Items(..) | StoreResponse::Lease { .. } => {
            unreachable!("only queries have these responses")
        }
    };
    pb::StoreResponse { response: Some(response) }
}

pub(crate) fn decode_response(response: pb::StoreResponse) -> Parsed<StoreResponse> {
    use pb::store_response::Response as Wire;
    let previous = |written: &pb::WriteResult| {
        written.previous.map(|previous| index("previous", previous)).transpose()
    };
    Ok(match response.response.ok_or_else(|| field_error("response", "missing"))? {
        Wire::Put(written) => StoreResponse::Put {
            version: index("version", written.version)?,
            previous: previous(&written)?,
        },
        Wire::Deleted(written) => StoreResponse::Deleted {
            version: index("version", written.version)?,
            previous: previous(&written)?,
        },
        Wire::ConditionFailed(condition_failed) => StoreResponse::ConditionFailed(
            condition_failed.item.as_ref().map(decode_item_without_key).transpose()?,
        ),
        Wire::Granted(granted) => StoreResponse::Granted(
            lease_id(granted.lease)?,
            milliseconds("ttl_ms", granted.ttl_ms)?,
        ),
        Wire::KeptAlive(kept) => {
            StoreResponse::KeptAlive(lease_id(kept.lease)?, milliseconds("ttl_ms", kept.ttl_ms)?)
        }
        Wire::Revoked(keys) => StoreResponse::Revoked(keys),
        Wire::Opened(session) => StoreResponse::Opened(session_id(session)?),
        Wire::Closed(pb::Empty {}) => StoreResponse::Closed,
        Wire::NoLease(lease) => StoreResponse::NoLease(lease_id(lease)?),
        Wire::NoSession(session) => StoreResponse::NoSession(session_id(session)?),
        Wire::Discarded(pb::Empty {}) => StoreResponse::ResponseDiscarded,
    })
}

pub(crate) fn encode_chunk(chunk: &SnapshotChunk) -> pb::SnapshotChunk {
    use pb::snapshot_chunk::Chunk as Wire;
    let chunk = match chunk {
        SnapshotChunk::Configuration(members) => Wire::Configuration(encode_configuration(members)),
        SnapshotChunk::Store(StoreChunk::Head { time, earliest }) => {
            Wire::Head(pb::SnapshotHead { time_ms: time.0, earliest: earliest.0 })
        }
        SnapshotChunk::Store(StoreChunk::Items(items)) => Wire::Items(pb::Items {
            items: items.iter().map(|(key, item)| encode_item(key, item)).collect(),
        }),
        SnapshotChunk::Store(StoreChunk::Leases(leases)) => Wire::Leases(pb::Leases {
            leases: (leases.iter())
                .map(|(id, ttl, deadline)| pb::leases::Lease {
                    id: id.0,
                    ttl_ms: millis(*ttl),
                    deadline_ms: deadline.0,
                })
                .collect(),
        }),
        SnapshotChunk::Store(StoreChunk::Sessions(sessions)) => {
            Wire::Sessions(pb::Sessions { sessions: sessions.iter().map(encode_session).collect() })
        }
        SnapshotChunk::Store(StoreChunk::History(events)) => Wire::History(pb::History {
            events: events.iter().map(|event| encode_event(event)).collect(),
        }),
    };
    pb::SnapshotChunk { chunk: Some(chunk) }
}

pub(crate) fn decode_chunk(chunk: pb::SnapshotChunk) -> Parsed<SnapshotChunk> {
    use pb::snapshot_chunk::Chunk as Wire;
    Ok(SnapshotChunk::Store(match chunk.chunk.ok_or_else(|| field_error("chunk", "missing"))? {
        Wire::Configuration(members) => {
            return Ok(SnapshotChunk::Configuration(Arc::new(decode_configuration(members)?)));
        }
        Wire::Head(head) => StoreChunk::Head {
            time: time("time_ms", head.time_ms)?,
            earliest: index("earliest", head.earliest)?,
        },
        Wire::Items(items) => {
            StoreChunk::Items(items.items.iter().map(decode_item).collect::<Parsed<_>>()?)
        }
        Wire::Leases(leases) => {
            let lease = |lease: pb::leases::Lease| {
                let ttl = milliseconds("ttl_ms", lease.ttl_ms)?;
                Ok((lease_id(lease.id)?, ttl, time("deadline_ms", lease.deadline_ms)?))
            };
            StoreChunk::Leases(leases.leases.into_iter().map(lease).collect::<Parsed<_>>()?)
        }
        Wire::Sessions(sessions) => {
            let sessions = sessions.sessions.into_iter().map(decode_session);
            StoreChunk::Sessions(sessions.collect::<Parsed<_>>()?)
        }
        Wire::History(history) => {
            let events = history.events.into_iter().map(|event| decode_event(event).map(Arc::new));
            StoreChunk::History(events.collect::<Parsed<_>>()?)
        }
    }))
}

fn encode_session(session: &Session) -> pb::sessions::Session {
    let responses = session.responses.iter();
    pb::sessions::Session {
        id: session.id.0,
        used_ms: session.used.0,
        discarded: session.discarded,
        responses: responses
            .map(|(&number, response)| (number, encode_response(response)))
            .collect(),
    }
}

fn decode_session(session: pb::sessions::Session) -> Parsed<Session> {
    let count = session.responses.len();
    if count > RESPONSES_LIMIT {
        return Err(field_error("responses", format!("{count} items; at most {RESPONSES_LIMIT}")));
    }
    let responses = session.responses.into_iter();
    Ok(Session {
        id: session_id(session.id)?,
        used: time("used_ms", session.used_ms)?,
        discarded: session.discarded,
        responses: responses
            .map(|(number, response)| Ok((number, decode_response(response)?)))
            .collect::<Parsed<_>>()?,
    })
}
