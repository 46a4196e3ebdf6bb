//! Conversion between the protobuf messages of `ensemble.raft.v1` and the protocol's types, for the
//! network and the disk.
//!
//! Decoding rejects malformed values with the name of the field. The protocol checks whether the
//! content is plausible.

pub(crate) mod entry;
pub(crate) mod refusal;
pub(crate) mod state;
#[cfg(test)]
mod tests;

use chassis::server::status::{Parsed, wrong};
use pb::outcome::Outcome;
use proto::ensemble::raft::v1 as pb;
use protocol::{NodeId, RequestId};
use raft_protocol::{Change, Index, Message, Mismatch, Refusal, Standing, Term};

pub(crate) use self::entry::{ENTRIES_LIMIT, decode_entries, encode_entries, encode_for_disk};
use self::entry::{address, decode_command, encode_command, index, term};
pub(crate) use self::refusal::{decode_refusal, encode_refusal};
pub(crate) use self::state::{decode_answer, decode_piece, encode_answer, encode_piece};

pub(crate) fn encode(message: &Message, me: NodeId) -> pb::LinkRequest {
    use pb::link_request::Message as Wire;
    let message = match message {
        Message::RequestVote { term, last, pre, transfer } => {
            Wire::RequestVote(pb::RequestVoteRequest {
                term: term.0,
                candidate_id: me.0,
                last_log_index: last.0.0,
                last_log_term: last.1.0,
                pre_vote: *pre,
                transfer: *transfer,
            })
        }
        Message::Vote { term, granted, pre } => {
            Wire::Vote(pb::RequestVoteResponse { term: term.0, result: *granted, pre_vote: *pre })
        }
        Message::AppendEntries { term, previous, entries, commit, round } => {
            Wire::AppendEntries(pb::AppendEntriesRequest {
                term: term.0,
                leader_id: me.0,
                previous_log_index: previous.0.0,
                previous_log_term: previous.1.0,
                entries: encode_entries(entries),
                leader_commit: commit.0,
                round: *round,
            })
        }
        Message::Appended { term, round, outcome } => {
            Wire::Appended(encode_appended(*term, *round, outcome))
        }
        Message::InstallSnapshot { term, last, number, piece, done } => {
            Wire::InstallSnapshot(pb::InstallSnapshot {
                term: term.0,
                last_index: last.0.0,
                last_term: last.1.0,
                number: *number,
                piece: Some(encode_piece(piece)),
                done: *done,
            })
        }
        Message::Installing { term, last, wanted } => {
            Wire::Installing(pb::Installing { term: term.0, last_index: last.0, wanted: *wanted })
        }
        Message::TimeoutNow { term } => Wire::TimeoutNow(pb::TimeoutNow { term: term.0 }),
        Message::Propose(term, request_id, command) => Wire::Propose(pb::Propose {
            term: term.0,
            request_id: request_id.0,
            command: Some(encode_command(command)),
        }),
        Message::ReadIndex(request_id) => {
            Wire::ReadIndex(pb::ReadIndex { request_id: request_id.0 })
        }
        Message::Administer(request_id, change) => Wire::Administer(pb::Administer {
            request_id: request_id.0,
            change: Some(encode_change(change)),
        }),
        Message::Proposed(request_id, outcome) => {
            let outcome = outcome.as_ref().map(encode_answer);
            Wire::Proposed(encode_outcome(*request_id, outcome.map(Outcome::Answer)))
        }
        Message::Readable(request_id, outcome) => {
            let outcome = outcome.as_ref().map(|index| Outcome::Index(index.0));
            Wire::Readable(encode_outcome(*request_id, outcome))
        }
        Message::Administered(request_id, outcome) => {
            let outcome = outcome.as_ref().map(|()| Outcome::Done(pb::Nothing {}));
            Wire::Administered(encode_outcome(*request_id, outcome))
        }
    };
    pb::LinkRequest { message: Some(message) }
}

pub(crate) fn decode(message: pb::LinkRequest, from: NodeId) -> Parsed<Message> {
    use pb::link_request::Message as Wire;
    match message.message.ok_or_else(|| wrong("message", "missing"))? {
        Wire::RequestVote(request) => {
            check_sender("candidate_id", from, request.candidate_id)?;
            decode_request_vote(&request)
        }
        Wire::Vote(vote) => {
            let term = term("term", vote.term)?;
            Ok(Message::Vote { term, granted: vote.result, pre: vote.pre_vote })
        }
        Wire::AppendEntries(append) => {
            check_sender("leader_id", from, append.leader_id)?;
            decode_append(append)
        }
        Wire::Appended(appended) => decode_appended(&appended),
        Wire::InstallSnapshot(install) => decode_install(install),
        Wire::Installing(installing) => Ok(Message::Installing {
            term: term("term", installing.term)?,
            last: index("last_index", installing.last_index)?,
            wanted: installing.wanted,
        }),
        Wire::TimeoutNow(now) => Ok(Message::TimeoutNow { term: term("term", now.term)? }),
        Wire::Propose(propose) => {
            let command = propose.command.ok_or_else(|| wrong("command", "missing"))?;
            let term = term("term", propose.term)?;
            Ok(Message::Propose(term, RequestId(propose.request_id), decode_command(command)?))
        }
        Wire::Proposed(outcome) => decode_outcome(Message::Proposed, outcome, |outcome| {
            let Outcome::Answer(answer) = outcome else { return None };
            Some(decode_answer(answer))
        }),
        Wire::ReadIndex(read) => Ok(Message::ReadIndex(RequestId(read.request_id))),
        Wire::Readable(outcome) => decode_outcome(Message::Readable, outcome, |outcome| {
            let Outcome::Index(number) = outcome else { return None };
            Some(index("index", number))
        }),
        Wire::Administer(administer) => {
            let change = administer.change.ok_or_else(|| wrong("change", "missing"))?;
            Ok(Message::Administer(RequestId(administer.request_id), decode_change(change)?))
        }
        Wire::Administered(outcome) => decode_outcome(Message::Administered, outcome, |outcome| {
            matches!(outcome, Outcome::Done(pb::Nothing {})).then_some(Ok(()))
        }),
    }
}

/// Returns an error if a message names another sender.
fn check_sender(field: &str, from: NodeId, says: u64) -> Parsed<()> {
    if NodeId(says) == from {
        return Ok(());
    }
    Err(wrong(field, format!("{says}, but the caller is {}", from.0)))
}

fn decode_request_vote(request: &pb::RequestVoteRequest) -> Parsed<Message> {
    let of = term("term", request.term)?;
    let last = term("last_log_term", request.last_log_term)?;
    if of < last {
        return Err(wrong("last_log_term", format!("{last:?} is after {of:?}")));
    }
    Ok(Message::RequestVote {
        term: of,
        last: (index("last_log_index", request.last_log_index)?, last),
        pre: request.pre_vote,
        transfer: request.transfer,
    })
}

fn decode_append(append: pb::AppendEntriesRequest) -> Parsed<Message> {
    let of = term("term", append.term)?;
    let previous = (
        index("previous_log_index", append.previous_log_index)?,
        term("previous_log_term", append.previous_log_term)?,
    );
    let entries = decode_entries(append.entries)?;
    if let Some(first) = entries.first() {
        if first.index != previous.0.next() {
            let reason = format!("{} after {}", first.index, previous.0);
            return Err(wrong("entries[0].index", reason));
        }
        if first.term < previous.1 {
            let reason = format!("{:?} after {:?}", first.term, previous.1);
            return Err(wrong("entries[0].term", reason));
        }
    }
    let newest = entries.last().map_or(previous.1, |last| last.term);
    if of < newest {
        return Err(wrong("term", format!("{of:?} has entries of {newest:?}")));
    }
    Ok(Message::AppendEntries {
        term: of,
        previous,
        entries,
        commit: index("leader_commit", append.leader_commit)?,
        round: append.round,
    })
}

fn encode_appended(
    term: Term,
    round: u64,
    outcome: &Result<Index, Mismatch>,
) -> pb::AppendEntriesResponse {
    let answer = pb::AppendEntriesResponse { term: term.0, round, ..<_>::default() };
    match outcome {
        Ok(matched) => {
            pb::AppendEntriesResponse { success: true, match_index: matched.0, ..answer }
        }
        Err(mismatch) => pb::AppendEntriesResponse {
            previous_log_index: mismatch.previous.0,
            conflict_term: mismatch.term.map(|term| term.0),
            conflict_index: mismatch.first.0,
            ..answer
        },
    }
}

fn decode_appended(appended: &pb::AppendEntriesResponse) -> Parsed<Message> {
    let outcome = if appended.success {
        Ok(index("match_index", appended.match_index)?)
    } else {
        let conflict = appended.conflict_term.map(|number| term("conflict_term", number));
        Err(Mismatch {
            previous: index("previous_log_index", appended.previous_log_index)?,
            term: conflict.transpose()?,
            first: index("conflict_index", appended.conflict_index)?,
        })
    };
    let term = term("term", appended.term)?;
    Ok(Message::Appended { term, round: appended.round, outcome })
}

fn decode_install(install: pb::InstallSnapshot) -> Parsed<Message> {
    let of = term("term", install.term)?;
    let last = (index("last_index", install.last_index)?, term("last_term", install.last_term)?);
    if last.0 == Index(0) {
        return Err(wrong("last_index", "a snapshot contains one entry at least"));
    }
    if of < last.1 {
        return Err(wrong("last_term", format!("{:?} is after {of:?}", last.1)));
    }
    let piece = decode_piece(install.piece.ok_or_else(|| wrong("piece", "missing"))?)?;
    Ok(Message::InstallSnapshot {
        term: of,
        last,
        number: install.number,
        piece,
        done: install.done,
    })
}

fn encode_change(change: &Change) -> pb::Change {
    use pb::change::Change as Wire;
    let change = match change {
        Change::Add(id, address, standing) => Wire::Add(pb::AddMemberRequest {
            id: id.0,
            address: address.to_string(),
            learner: *standing == Standing::Learner,
            ..<_>::default()
        }),
        Change::Promote(id) => {
            Wire::Promote(pb::PromoteMemberRequest { id: id.0, ..<_>::default() })
        }
        Change::Remove(id) => Wire::Remove(pb::RemoveMemberRequest { id: id.0, ..<_>::default() }),
        Change::Transfer(to) => Wire::Transfer(pb::TransferLeadershipRequest {
            to: to.map(|to| to.0),
            ..<_>::default()
        }),
    };
    pb::Change { change: Some(change) }
}

/// Decodes a change of the members or the leader. A new voter starts as [`Standing::Joining`].
fn decode_change(change: pb::Change) -> Parsed<Change> {
    use pb::change::Change as Wire;
    Ok(match change.change.ok_or_else(|| wrong("change", "missing"))? {
        Wire::Add(add) => {
            let standing = if add.learner { Standing::Learner } else { Standing::Joining };
            Change::Add(NodeId(add.id), address(&add.address)?, standing)
        }
        Wire::Promote(promote) => Change::Promote(NodeId(promote.id)),
        Wire::Remove(remove) => Change::Remove(NodeId(remove.id)),
        Wire::Transfer(transfer) => Change::Transfer(transfer.to.map(NodeId)),
    })
}

fn encode_outcome(request_id: RequestId, outcome: Result<Outcome, &Refusal>) -> pb::Outcome {
    let outcome = outcome.unwrap_or_else(|refusal| Outcome::Refusal(encode_refusal(refusal)));
    pb::Outcome { request_id: request_id.0, outcome: Some(outcome) }
}

/// Decodes a message with an outcome. `read` decodes the value of a successful one.
fn decode_outcome<T>(
    message: fn(RequestId, Result<T, Refusal>) -> Message,
    outcome: pb::Outcome,
    read: impl FnOnce(Outcome) -> Option<Parsed<T>>,
) -> Parsed<Message> {
    let request_id = RequestId(outcome.request_id);
    let outcome = outcome.outcome.ok_or_else(|| wrong("outcome", "missing"))?;
    if let Outcome::Refusal(refusal) = &outcome {
        return Ok(message(request_id, Err(decode_refusal(refusal)?)));
    }
    let read = read(outcome).ok_or_else(|| wrong("outcome", "answers something else"))?;
    Ok(message(request_id, Ok(read?)))
}
