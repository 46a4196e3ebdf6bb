//! Converts the protocol's types to and from protobuf, for entries and snapshots on disk and for
//! the paper's two RPCs (`peer.proto`). Members send each other the protocol's types directly.
//!
//! The store's commands and chunks are encoded as MessagePack with field names, so that a later
//! version can add fields. Decoding rejects a malformed value and names its field. The protocol
//! then checks whether the content is plausible.

pub(crate) mod entry;
pub(crate) mod snapshot;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use chassis::peers::codec;
use chassis::status::{Parsed, field_error};
use proto::ensemble::raft::v1 as pb;
use raft_protocol::{AppendEntriesResponse, ConfChange, EntryId, Index, RequestVote, Term, Time};
use raft_store::replicated::{AppendEntries, Entry, Message, Payload, SnapshotChunk};
use raft_store::{self as store, Action};
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::entry::{
    address, check_position, decode_configuration, decode_entries, encode_configuration,
};

/// Most encoded commands fit into a buffer of this size.
const COMMAND_BYTES: usize = 256;
/// The upper bound on indexes, terms and times. No cluster reaches it, and adding two such numbers
/// can't overflow.
const NUMBER_LIMIT: u64 = 1 << 63;

/// Checks an index, a term, an id or a time against [`NUMBER_LIMIT`].
fn bounded(field: &str, number: u64) -> Parsed<u64> {
    if number < NUMBER_LIMIT {
        return Ok(number);
    }
    Err(field_error(field, format!("{number} is too large")))
}

pub(crate) fn index(field: &str, number: u64) -> Parsed<Index> {
    bounded(field, number).map(Index)
}

pub(crate) fn term(field: &str, number: u64) -> Parsed<Term> {
    bounded(field, number).map(Term)
}

fn time(field: &str, number: u64) -> Parsed<Time> {
    bounded(field, number).map(Time)
}

pub(crate) fn pack(value: &impl Serialize) -> Bytes {
    let mut bytes = Vec::with_capacity(COMMAND_BYTES);
    rmp_serde::encode::write_named(&mut bytes, value).expect("commands and chunks can be written");
    bytes.into()
}

/// Decodes a value as a link does. Its limit on nesting protects the stack, and is enough for
/// transactions of [`store::DEPTH_LIMIT`] levels.
pub(crate) fn unpack<T: DeserializeOwned>(field: &str, bytes: &[u8]) -> Parsed<T> {
    codec::decode(bytes).map_err(|error| field_error(field, error.to_string()))
}

/// Rejects a member's message with content that this node could write to its disk, but could not
/// read at its next start.
pub(crate) fn check_storable(message: &Message) -> Parsed<()> {
    let check_members = |members| decode_configuration(encode_configuration(members)).map(drop);
    if let Message::AppendEntries(append) = message {
        // The next leader continues from this time.
        time("time", append.time.0)?;
        for entry in &append.entries {
            check_position(entry.id(), entry.time)?;
            if let Payload::Configuration(members) = &entry.payload {
                check_members(members)?;
            }
        }
    } else if let Message::InstallSnapshot(install) = message {
        check_position(install.last_included, install.time)?;
        if let SnapshotChunk::Configuration(members) = &install.chunk {
            check_members(members)?;
        }
    } else if let Message::ConfChange(_, change) = message
        && let ConfChange::Add(_, text, _) | ConfChange::SetAddress(_, text) = change
    {
        address(text)?;
    }
    Ok(())
}

pub(crate) fn decode_request_vote(request: &pb::RequestVoteRequest) -> Parsed<Message> {
    let sender_term = term("term", request.term)?;
    let last = term("last_log_term", request.last_log_term)?;
    if sender_term < last {
        return Err(field_error("last_log_term", format!("{last:?} is after {sender_term:?}")));
    }
    Ok(Message::RequestVote(RequestVote {
        term: sender_term,
        last_log: EntryId { index: index("last_log_index", request.last_log_index)?, term: last },
        pre_vote: request.pre_vote,
        transfer: request.transfer,
    }))
}

pub(crate) fn decode_append_entries(append: pb::AppendEntriesRequest) -> Parsed<Message> {
    let sender_term = term("term", append.term)?;
    let prev_log = EntryId {
        index: index("prev_log_index", append.prev_log_index)?,
        term: term("prev_log_term", append.prev_log_term)?,
    };
    let entries = decode_entries(append.entries)?;
    check_commands(&entries)?;
    if let Some(first) = entries.first() {
        if first.index != prev_log.index.next() {
            let reason = format!("{} cannot follow {}", first.index, prev_log.index);
            return Err(field_error("entries[0].index", reason));
        }
        if first.term < prev_log.term {
            let reason = format!("{:?} cannot follow {:?}", first.term, prev_log.term);
            return Err(field_error("entries[0].term", reason));
        }
    }
    let newest = entries.last().map_or(prev_log.term, |last| last.term);
    if sender_term < newest {
        return Err(field_error(
            "term",
            format!("{sender_term:?} is before entry term {newest:?}"),
        ));
    }
    Ok(Message::AppendEntries(AppendEntries {
        term: sender_term,
        prev_log,
        entries,
        leader_commit: index("leader_commit", append.leader_commit)?,
        round: append.round,
        time: Time(0),
    }))
}

/// Makes the checks that a leader makes before it appends a command.
fn check_commands(entries: &[Arc<Entry>]) -> Parsed<()> {
    for (number, entry) in entries.iter().enumerate() {
        if let Some(Action::Operation(operation)) = entry.command().map(|command| &command.action)
            && let Err(invalid) = store::check(operation)
        {
            let field = format!("entries[{number}].command");
            return Err(field_error(&field, format!("is invalid: {invalid:?}")));
        }
    }
    Ok(())
}

pub(crate) fn encode_append_entries_response(
    AppendEntriesResponse { term, round, outcome }: &AppendEntriesResponse,
) -> pb::AppendEntriesResponse {
    let response = pb::AppendEntriesResponse { term: term.0, round: *round, ..<_>::default() };
    match outcome {
        Ok(matched) => {
            pb::AppendEntriesResponse { success: true, match_index: matched.0, ..response }
        }
        Err(mismatch) => pb::AppendEntriesResponse {
            prev_log_index: mismatch.prev_log_index.0,
            conflict_term: mismatch.conflict_term.map(|term| term.0),
            conflict_index: mismatch.conflict_index.0,
            ..response
        },
    }
}
