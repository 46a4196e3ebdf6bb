//! Entries, commands and members.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chassis::server::status::{FieldError, Parsed, field_error};
use chassis::telemetry::{decode_trace, encode_trace};
use proto::ensemble::raft::v1 as pb;
use protocol::NodeId;
use raft_protocol::store::{
    self, Action, Command, Condition, Key, LeaseId, SessionId, SessionSequence, Value,
};
use raft_protocol::{Configuration, Entry, Index, Member, MemberRole, Payload, Term, Time};

pub(crate) const ENTRIES_LIMIT: usize = 100_000;
const MEMBERS_LIMIT: usize = 1_000;
/// The size limit of an address in bytes: the longest DNS name and a port.
const ADDRESS_LIMIT: usize = 253 + 6;
/// The limit of indexes, terms and times. No cluster reaches it, and the sum of two does not
/// overflow.
const NUMBER_LIMIT: u64 = 1 << 63;

/// Checks an index, a term, an id or a time against [`NUMBER_LIMIT`].
fn bounded(field: &str, number: u64) -> Parsed<u64> {
    if number < NUMBER_LIMIT {
        return Ok(number);
    }
    Err(field_error(field, format!("{number} is too large")))
}

pub(super) fn index(field: &str, number: u64) -> Parsed<Index> {
    bounded(field, number).map(Index)
}

pub(super) fn term(field: &str, number: u64) -> Parsed<Term> {
    bounded(field, number).map(Term)
}

pub(super) fn time(field: &str, number: u64) -> Parsed<Time> {
    bounded(field, number).map(Time)
}

pub(super) fn milliseconds(field: &str, number: u64) -> Parsed<Duration> {
    bounded(field, number).map(Duration::from_millis)
}

pub(crate) fn lease_id(number: u64) -> Parsed<LeaseId> {
    bounded("lease", number).map(LeaseId)
}

pub(crate) fn session_id(number: u64) -> Parsed<SessionId> {
    bounded("session", number).map(SessionId)
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Returns bytes that share the value's memory.
pub(super) fn share_bytes(bytes: &Arc<[u8]>) -> Bytes {
    Bytes::from_owner(bytes.clone())
}

pub(crate) fn key(bytes: &[u8]) -> Parsed<Key> {
    match bytes.len() {
        0 => Err(field_error("key", "empty")),
        1..=store::KEY_LIMIT => Ok(bytes.into()),
        length => Err(field_error("key", format!("{length} bytes; at most {}", store::KEY_LIMIT))),
    }
}

pub(crate) fn value(bytes: &[u8]) -> Parsed<Value> {
    match bytes.len() {
        0..=store::VALUE_LIMIT => Ok(bytes.into()),
        length => {
            Err(field_error("value", format!("{length} bytes; at most {}", store::VALUE_LIMIT)))
        }
    }
}

pub(crate) fn encode_entry(entry: &Entry) -> pb::Entry {
    use pb::entry::Payload as Wire;
    let payload = match &entry.payload {
        Payload::Noop => None,
        Payload::Command(command) => Some(Wire::Command(encode_command(command))),
        Payload::Configuration(members) => Some(Wire::Configuration(encode_configuration(members))),
    };
    pb::Entry { index: entry.index.0, term: entry.term.0, time_ms: entry.time.0, payload }
}

pub(crate) fn encode_entries(entries: &[Arc<Entry>]) -> Vec<pb::Entry> {
    entries.iter().map(|entry| encode_entry(entry)).collect()
}

/// Encodes entries for the disk, without trace contexts, because a trace is finished before its
/// entry is read again.
pub(crate) fn encode_for_disk(entries: &[Arc<Entry>]) -> Vec<pb::Entry> {
    let mut entries = encode_entries(entries);
    for entry in &mut entries {
        if let Some(pb::entry::Payload::Command(command)) = &mut entry.payload {
            command.trace.clear();
        }
    }
    entries
}

pub(crate) fn decode_entry(entry: pb::Entry) -> Parsed<Entry> {
    use pb::entry::Payload as Wire;
    let payload = match entry.payload {
        None => Payload::Noop,
        Some(Wire::Command(command)) => Payload::Command(decode_command(command)?),
        Some(Wire::Configuration(members)) => {
            Payload::Configuration(Arc::new(decode_configuration(members)?))
        }
    };
    let index = index("index", entry.index)?;
    if index == Index(0) {
        return Err(field_error("index", "0 is before the first entry"));
    }
    let (term, time) = (term("term", entry.term)?, time("time_ms", entry.time_ms)?);
    if term == Term(0) {
        return Err(field_error("term", "term 0 has no leader"));
    }
    Ok(Entry { index, term, time, payload })
}

/// Decodes consecutive entries, whose terms and times never decrease.
pub(crate) fn decode_entries(entries: Vec<pb::Entry>) -> Parsed<Vec<Arc<Entry>>> {
    if entries.len() > ENTRIES_LIMIT {
        let reason = format!("{} items; at most {ENTRIES_LIMIT}", entries.len());
        return Err(field_error("entries", reason));
    }
    let mut decoded: Vec<Arc<Entry>> = Vec::with_capacity(entries.len());
    for (number, entry) in entries.into_iter().enumerate() {
        let within = |error: FieldError| error.within(&format!("entries[{number}]"));
        let entry = decode_entry(entry).map_err(within)?;
        if let Some(before) = decoded.last() {
            let in_order = if entry.index != before.index.next() {
                Err(field_error("index", format!("{} after {}", entry.index, before.index)))
            } else if entry.term < before.term {
                Err(field_error("term", format!("{:?} after {:?}", entry.term, before.term)))
            } else if entry.time < before.time {
                Err(field_error("time_ms", format!("{:?} after {:?}", entry.time, before.time)))
            } else {
                Ok(())
            };
            in_order.map_err(within)?;
        }
        decoded.push(Arc::new(entry));
    }
    Ok(decoded)
}

pub(crate) fn encode_command(command: &Command) -> pb::Command {
    use pb::command::Action as Wire;
    let action = match &command.action {
        Action::Put { key, value, lease, condition } => Wire::Put(pb::Put {
            key: share_bytes(key),
            value: share_bytes(value),
            lease: lease.map(|lease| lease.0),
            condition: encode_condition(condition),
        }),
        Action::Delete { key, condition } => Wire::Delete(pb::Delete {
            key: share_bytes(key),
            condition: encode_condition(condition),
        }),
        Action::Grant(ttl) => Wire::GrantMs(millis(*ttl)),
        Action::KeepAlive(lease) => Wire::KeepAlive(lease.0),
        Action::Revoke(lease) => Wire::Revoke(lease.0),
        Action::OpenSession => Wire::OpenSession(pb::Empty {}),
        Action::CloseSession(session) => Wire::CloseSession(session.0),
    };
    let (session_sequence, trace) =
        (command.session_sequence.map(encode_session_sequence), encode_trace(command.trace));
    pb::Command { session_sequence, action: Some(action), trace }
}

pub(crate) fn decode_command(command: pb::Command) -> Parsed<Command> {
    use pb::command::Action as Wire;
    let session_sequence = command.session_sequence.map(decode_session_sequence).transpose()?;
    let action = match command.action.ok_or_else(|| field_error("action", "missing"))? {
        Wire::Put(put) => Action::Put {
            key: key(&put.key)?,
            value: value(&put.value)?,
            lease: put.lease.map(lease_id).transpose()?,
            condition: decode_condition(put.condition)?,
        },
        Wire::Delete(delete) => Action::Delete {
            key: key(&delete.key)?,
            condition: decode_condition(delete.condition)?,
        },
        Wire::GrantMs(ttl) => Action::Grant(milliseconds("grant_ms", ttl)?),
        Wire::KeepAlive(lease) => Action::KeepAlive(lease_id(lease)?),
        Wire::Revoke(lease) => Action::Revoke(lease_id(lease)?),
        Wire::OpenSession(pb::Empty {}) => Action::OpenSession,
        Wire::CloseSession(session) => Action::CloseSession(session_id(session)?),
    };
    store::check(&action).map_err(|(field, reason)| field_error(field, reason))?;
    Ok(Command { session_sequence, action, trace: decode_trace(&command.trace)? })
}

pub(crate) fn encode_session_sequence(session_sequence: SessionSequence) -> pb::SessionSequence {
    pb::SessionSequence {
        session: session_sequence.session.0,
        sequence: session_sequence.sequence,
        acknowledged: session_sequence.acknowledged,
    }
}

pub(crate) fn decode_session_sequence(
    session_sequence: pb::SessionSequence,
) -> Parsed<SessionSequence> {
    if session_sequence.sequence == 0 {
        return Err(field_error("sequence", "0; the first command of a session is 1"));
    }
    Ok(SessionSequence {
        session: session_id(session_sequence.session)?,
        sequence: bounded("sequence", session_sequence.sequence)?,
        acknowledged: bounded("acknowledged", session_sequence.acknowledged)?,
    })
}

pub(crate) fn encode_condition(condition: &Condition) -> Option<pb::Condition> {
    use pb::condition::Condition as Wire;
    let condition = match condition {
        Condition::Always => return None,
        Condition::Absent => Wire::Absent(pb::Empty {}),
        Condition::Version(version) => Wire::Version(version.0),
        Condition::Value(value) => Wire::Value(share_bytes(value)),
    };
    Some(pb::Condition { condition: Some(condition) })
}

/// Decodes a condition. An empty one always holds.
pub(crate) fn decode_condition(condition: Option<pb::Condition>) -> Parsed<Condition> {
    use pb::condition::Condition as Wire;
    let within = |error: FieldError| error.within("condition");
    match condition.and_then(|condition| condition.condition) {
        None => Ok(Condition::Always),
        Some(Wire::Absent(pb::Empty {})) => Ok(Condition::Absent),
        Some(Wire::Version(version)) => {
            index("version", version).map(Condition::Version).map_err(within)
        }
        Some(Wire::Value(bytes)) => value(&bytes).map(Condition::Value).map_err(within),
    }
}

pub(crate) fn encode_configuration(configuration: &Configuration) -> pb::Configuration {
    let members = configuration.members.iter();
    pb::Configuration { members: members.map(|(&id, member)| encode_member(id, member)).collect() }
}

pub(crate) fn decode_configuration(configuration: pb::Configuration) -> Parsed<Configuration> {
    let count = configuration.members.len();
    if count > MEMBERS_LIMIT {
        return Err(field_error("members", format!("{count} items; at most {MEMBERS_LIMIT}")));
    }
    let mut members = BTreeMap::new();
    for (number, member) in configuration.members.into_iter().enumerate() {
        let within = |error: FieldError| error.within(&format!("members[{number}]"));
        let (id, member) = decode_member(member).map_err(within)?;
        if members.last_key_value().is_some_and(|(&before, _)| id <= before) {
            return Err(within(field_error("id", "not in order")));
        }
        members.insert(id, member);
    }
    if members.is_empty() {
        return Err(field_error("members", "there are none"));
    }
    Ok(Configuration { members })
}

pub(crate) fn encode_member(id: NodeId, member: &Member) -> pb::Member {
    let role = match member.role {
        MemberRole::Voter => pb::member::MemberRole::Voter,
        MemberRole::Joining => pb::member::MemberRole::Joining,
        MemberRole::Learner => pb::member::MemberRole::Learner,
    };
    pb::Member { id: id.0, address: member.address.to_string(), role: role.into() }
}

pub(crate) fn decode_member(member: pb::Member) -> Parsed<(NodeId, Member)> {
    let role = match pb::member::MemberRole::try_from(member.role) {
        Ok(pb::member::MemberRole::Voter) => MemberRole::Voter,
        Ok(pb::member::MemberRole::Joining) => MemberRole::Joining,
        Ok(pb::member::MemberRole::Learner) => MemberRole::Learner,
        Ok(pb::member::MemberRole::Unspecified) | Err(_) => {
            return Err(field_error("role", format!("{} is not a known value", member.role)));
        }
    };
    Ok((NodeId(member.id), Member { address: address(&member.address)?, role }))
}

pub(crate) fn address(text: &str) -> Parsed<Arc<str>> {
    if text.is_empty() {
        return Err(field_error("address", "empty"));
    }
    if text.len() > ADDRESS_LIMIT {
        let reason = format!("{} bytes; at most {ADDRESS_LIMIT}", text.len());
        return Err(field_error("address", reason));
    }
    Ok(text.into())
}
