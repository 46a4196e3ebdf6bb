//! Conversion between the protobuf messages of `ensemble.raft.v1` and the protocol's types, for the
//! network and the disk.
//!
//! Decoding rejects malformed values with the name of the field. The protocol checks whether the
//! content is plausible.

pub(crate) mod entry;
pub(crate) mod error;
pub(crate) mod state;
#[cfg(test)]
mod tests;

use chassis::server::status::{Parsed, field_error};
use pb::outcome::Outcome;
use proto::ensemble::raft::v1 as pb;
use protocol::{NodeId, RequestId};
use raft_protocol::{
    AppendEntries, AppendEntriesResponse, ConfChange, EntryId, Error, Index, InstallSnapshot,
    InstallSnapshotResponse, MemberRole, Message, Mismatch, RequestVote, RequestVoteResponse, Term,
};

pub(crate) use self::entry::{ENTRIES_LIMIT, decode_entries, encode_entries, encode_for_disk};
use self::entry::{address, decode_command, encode_command, index, term};
pub(crate) use self::error::{decode_error, encode_error};
pub(crate) use self::state::{decode_chunk, decode_response, encode_chunk, encode_response};

pub(crate) fn encode(message: &Message, me: NodeId) -> pb::LinkRequest {
    use pb::link_request::Message as Wire;
    let message = match message {
        Message::RequestVote(RequestVote { term, last_log, pre_vote, transfer }) => {
            Wire::RequestVote(pb::RequestVoteRequest {
                term: term.0,
                candidate_id: me.0,
                last_log_index: last_log.index.0,
                last_log_term: last_log.term.0,
                pre_vote: *pre_vote,
                transfer: *transfer,
            })
        }
        Message::RequestVoteResponse(RequestVoteResponse { term, vote_granted, pre_vote }) => {
            Wire::RequestVoteResponse(pb::RequestVoteResponse {
                term: term.0,
                vote_granted: *vote_granted,
                pre_vote: *pre_vote,
            })
        }
        Message::AppendEntries(request) => Wire::AppendEntries(encode_append_entries(request, me)),
        Message::AppendEntriesResponse(AppendEntriesResponse { term, round, outcome }) => {
            Wire::AppendEntriesResponse(encode_append_entries_response(*term, *round, outcome))
        }
        Message::InstallSnapshot(request) => {
            Wire::InstallSnapshot(encode_install_snapshot(request))
        }
        Message::InstallSnapshotResponse(InstallSnapshotResponse {
            term,
            last_included_index,
            next_chunk,
        }) => Wire::InstallSnapshotResponse(pb::InstallSnapshotResponse {
            term: term.0,
            last_index: last_included_index.0,
            next_chunk: *next_chunk,
        }),
        Message::TimeoutNow { term } => Wire::TimeoutNow(pb::TimeoutNow { term: term.0 }),
        Message::Propose(term, request_id, command) => Wire::Propose(pb::Propose {
            term: term.0,
            request_id: request_id.0,
            command: Some(encode_command(command)),
        }),
        Message::ReadIndex(request_id) => {
            Wire::ReadIndex(pb::ReadIndex { request_id: request_id.0 })
        }
        Message::ConfChange(request_id, change) => Wire::ConfChange(pb::ConfChangeRequest {
            request_id: request_id.0,
            change: Some(encode_change(change)),
        }),
        Message::ProposeResponse(request_id, outcome) => {
            let outcome = outcome.as_ref().map(encode_response);
            Wire::ProposeResponse(encode_outcome(*request_id, outcome.map(Outcome::Response)))
        }
        Message::ReadIndexResponse(request_id, outcome) => {
            let outcome = outcome.as_ref().map(|index| Outcome::Index(index.0));
            Wire::ReadIndexResponse(encode_outcome(*request_id, outcome))
        }
        Message::ConfChangeResponse(request_id, outcome) => {
            let outcome = outcome.as_ref().map(|()| Outcome::Done(pb::Empty {}));
            Wire::ConfChangeResponse(encode_outcome(*request_id, outcome))
        }
    };
    pb::LinkRequest { message: Some(message) }
}

pub(crate) fn decode(message: pb::LinkRequest, from: NodeId) -> Parsed<Message> {
    use pb::link_request::Message as Wire;
    match message.message.ok_or_else(|| field_error("message", "missing"))? {
        Wire::RequestVote(request) => {
            check_sender("candidate_id", from, request.candidate_id)?;
            decode_request_vote(&request)
        }
        Wire::RequestVoteResponse(vote) => {
            let term = term("term", vote.term)?;
            Ok(Message::RequestVoteResponse(RequestVoteResponse {
                term,
                vote_granted: vote.vote_granted,
                pre_vote: vote.pre_vote,
            }))
        }
        Wire::AppendEntries(append) => {
            check_sender("leader_id", from, append.leader_id)?;
            decode_append_entries(append)
        }
        Wire::AppendEntriesResponse(response) => decode_append_entries_response(&response),
        Wire::InstallSnapshot(install) => decode_install_snapshot(install),
        Wire::InstallSnapshotResponse(response) => {
            Ok(Message::InstallSnapshotResponse(InstallSnapshotResponse {
                term: term("term", response.term)?,
                last_included_index: index("last_index", response.last_index)?,
                next_chunk: response.next_chunk,
            }))
        }
        Wire::TimeoutNow(now) => Ok(Message::TimeoutNow { term: term("term", now.term)? }),
        Wire::Propose(propose) => {
            let command = propose.command.ok_or_else(|| field_error("command", "missing"))?;
            let term = term("term", propose.term)?;
            Ok(Message::Propose(term, RequestId(propose.request_id), decode_command(command)?))
        }
        Wire::ProposeResponse(outcome) => {
            decode_outcome(Message::ProposeResponse, outcome, |outcome| {
                let Outcome::Response(response) = outcome else { return None };
                Some(decode_response(response))
            })
        }
        Wire::ReadIndex(read) => Ok(Message::ReadIndex(RequestId(read.request_id))),
        Wire::ReadIndexResponse(outcome) => {
            decode_outcome(Message::ReadIndexResponse, outcome, |outcome| {
                let Outcome::Index(number) = outcome else { return None };
                Some(index("index", number))
            })
        }
        Wire::ConfChange(request) => {
            let change = request.change.ok_or_else(|| field_error("change", "missing"))?;
            Ok(Message::ConfChange(RequestId(request.request_id), decode_change(change)?))
        }
        Wire::ConfChangeResponse(outcome) => {
            decode_outcome(Message::ConfChangeResponse, outcome, |outcome| {
                matches!(outcome, Outcome::Done(pb::Empty {})).then_some(Ok(()))
            })
        }
    }
}

/// Returns an error if a message names another sender.
fn check_sender(field: &str, from: NodeId, claimed: u64) -> Parsed<()> {
    if NodeId(claimed) == from {
        return Ok(());
    }
    Err(field_error(field, format!("{claimed}, but the caller is {}", from.0)))
}

fn decode_request_vote(request: &pb::RequestVoteRequest) -> Parsed<Message> {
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

fn encode_append_entries(request: &AppendEntries, me: NodeId) -> pb::AppendEntriesRequest {
    pb::AppendEntriesRequest {
        term: request.term.0,
        leader_id: me.0,
        prev_log_index: request.prev_log.index.0,
        prev_log_term: request.prev_log.term.0,
        entries: encode_entries(&request.entries),
        leader_commit: request.leader_commit.0,
        round: request.round,
    }
}

fn decode_append_entries(append: pb::AppendEntriesRequest) -> Parsed<Message> {
    let sender_term = term("term", append.term)?;
    let prev_log = EntryId {
        index: index("prev_log_index", append.prev_log_index)?,
        term: term("prev_log_term", append.prev_log_term)?,
    };
    let entries = decode_entries(append.entries)?;
    if let Some(first) = entries.first() {
        if first.index != prev_log.index.next() {
            let reason = format!("{} after {}", first.index, prev_log.index);
            return Err(field_error("entries[0].index", reason));
        }
        if first.term < prev_log.term {
            let reason = format!("{:?} after {:?}", first.term, prev_log.term);
            return Err(field_error("entries[0].term", reason));
        }
    }
    let newest = entries.last().map_or(prev_log.term, |last| last.term);
    if sender_term < newest {
        return Err(field_error("term", format!("{sender_term:?} has entries of {newest:?}")));
    }
    Ok(Message::AppendEntries(AppendEntries {
        term: sender_term,
        prev_log,
        entries,
        leader_commit: index("leader_commit", append.leader_commit)?,
        round: append.round,
    }))
}

fn encode_append_entries_response(
    term: Term,
    round: u64,
    outcome: &Result<Index, Mismatch>,
) -> pb::AppendEntriesResponse {
    let response = pb::AppendEntriesResponse { term: term.0, round, ..<_>::default() };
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

fn decode_append_entries_response(response: &pb::AppendEntriesResponse) -> Parsed<Message> {
    let outcome = if response.success {
        Ok(index("match_index", response.match_index)?)
    } else {
        let conflict = response.conflict_term.map(|number| term("conflict_term", number));
        Err(Mismatch {
            prev_log_index: index("prev_log_index", response.prev_log_index)?,
            conflict_term: conflict.transpose()?,
            conflict_index: index("conflict_index", response.conflict_index)?,
        })
    };
    let term = term("term", response.term)?;
    Ok(Message::AppendEntriesResponse(AppendEntriesResponse {
        term,
        round: response.round,
        outcome,
    }))
}

fn encode_install_snapshot(request: &InstallSnapshot) -> pb::InstallSnapshot {
    pb::InstallSnapshot {
        term: request.term.0,
        last_index: request.last_included.index.0,
        last_term: request.last_included.term.0,
        chunk_index: request.chunk_index,
        chunk: Some(encode_chunk(&request.chunk)),
        done: request.done,
    }
}

fn decode_install_snapshot(install: pb::InstallSnapshot) -> Parsed<Message> {
    let sender_term = term("term", install.term)?;
    let last = EntryId {
        index: index("last_index", install.last_index)?,
        term: term("last_term", install.last_term)?,
    };
    if last.index == Index(0) {
        return Err(field_error("last_index", "a snapshot contains one entry at least"));
    }
    if sender_term < last.term {
        return Err(field_error("last_term", format!("{:?} is after {sender_term:?}", last.term)));
    }
    let chunk = decode_chunk(install.chunk.ok_or_else(|| field_error("chunk", "missing"))?)?;
    Ok(Message::InstallSnapshot(InstallSnapshot {
        term: sender_term,
        last_included: last,
        chunk_index: install.chunk_index,
        chunk,
        done: install.done,
    }))
}

fn encode_change(change: &ConfChange) -> pb::ConfChange {
    use pb::conf_change::Change as Wire;
    let change = match change {
        ConfChange::Add(id, address, role) => Wire::Add(pb::AddMemberRequest {
            id: id.0,
            address: address.to_string(),
            learner: *role == MemberRole::Learner,
            ..<_>::default()
        }),
        ConfChange::Promote(id) => {
            Wire::Promote(pb::PromoteMemberRequest { id: id.0, ..<_>::default() })
        }
        ConfChange::Remove(id) => {
            Wire::Remove(pb::RemoveMemberRequest { id: id.0, ..<_>::default() })
        }
        ConfChange::Transfer(to) => Wire::Transfer(pb::TransferLeadershipRequest {
            to: to.map(|to| to.0),
            ..<_>::default()
        }),
    };
    pb::ConfChange { change: Some(change) }
}

/// Decodes a change of the members or the leader. A new voter starts as [`MemberRole::Joining`].
fn decode_change(change: pb::ConfChange) -> Parsed<ConfChange> {
    use pb::conf_change::Change as Wire;
    Ok(match change.change.ok_or_else(|| field_error("change", "missing"))? {
        Wire::Add(add) => {
            let role = if add.learner { MemberRole::Learner } else { MemberRole::Joining };
            ConfChange::Add(NodeId(add.id), address(&add.address)?, role)
        }
        Wire::Promote(promote) => ConfChange::Promote(NodeId(promote.id)),
        Wire::Remove(remove) => ConfChange::Remove(NodeId(remove.id)),
        Wire::Transfer(transfer) => ConfChange::Transfer(transfer.to.map(NodeId)),
    })
}

fn encode_outcome(request_id: RequestId, outcome: Result<Outcome, &Error>) -> pb::Outcome {
    let outcome = outcome.unwrap_or_else(|error| Outcome::Error(encode_error(error)));
    pb::Outcome { request_id: request_id.0, outcome: Some(outcome) }
}

/// Decodes a message with an outcome. `decode_value` decodes the value of a successful one.
fn decode_outcome<T>(
    message: fn(RequestId, Result<T, Error>) -> Message,
    outcome: pb::Outcome,
    decode_value: impl FnOnce(Outcome) -> Option<Parsed<T>>,
) -> Parsed<Message> {
    let request_id = RequestId(outcome.request_id);
    let outcome = outcome.outcome.ok_or_else(|| field_error("outcome", "missing"))?;
    if let Outcome::Error(error) = &outcome {
        return Ok(message(request_id, Err(decode_error(error)?)));
    }
    let value =
        decode_value(outcome).ok_or_else(|| field_error("outcome", "does not fit the request"))?;
    Ok(message(request_id, Ok(value?)))
}
