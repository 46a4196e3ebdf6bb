//! Describes nodes, requests and messages in words, using the field names from Figure 2.

use protocol::Protocol as _;
use raft_protocol::{
    AppendEntriesResponse, ConfChange, Error, Index, MemberRole, RequestVote, RequestVoteResponse,
};
use raft_store::replicated::{AppendEntries, Entry, InstallSnapshot, Message, Raft, Request, View};
use simulator::{Label, list};

type Fields = Vec<(&'static str, String)>;

// The colors of messages. The drawing uses all the others for terms.
const ELECTION: u8 = 3;
const DATA: u8 = 4;
const HEARTBEAT: u8 = 6;

/// The role, and the terms of the entries in memory. A bar follows the last applied entry.
pub(crate) fn describe_node(raft: &Raft) -> String {
    let View { role, term, first, last, applied, .. } = raft.view();
    let mut text = format!("{role} in term {}, with", term.0);
    if Index(1) < first {
        text += &format!(" a snapshot up to entry {} and", first.previous());
    }
    let log = (first.0..=last.0).filter_map(|index| raft.entry(Index(index)));
    let log = log
        .map(|entry| format!("{:?}{}", entry.term, if entry.index == applied { " |" } else { "" }));
    format!("{text} the log [{}]", log.collect::<Vec<_>>().join(" "))
}

pub(crate) fn describe_request(request: &Request) -> String {
    match request {
        Request::Propose(_, command, _) => format!("{:?}", command.action),
        Request::Read(_, query, _) | Request::StaleRead(_, query) => format!("{query:?}"),
        Request::ConfChange(_, change, _) => describe_change(change),
        Request::Compact(_) => "take a snapshot".to_owned(),
        Request::Bootstrap | Request::Cancel(_) => format!("{request:?}"),
    }
}

pub(crate) fn describe_change(change: &ConfChange) -> String {
    match change {
        ConfChange::Add(node, _, MemberRole::Learner) => format!("add {node} as a learner"),
        ConfChange::Add(node, ..) => format!("add {node}"),
        ConfChange::SetAddress(node, _) => format!("update {node}'s address"),
        ConfChange::Promote(node) => format!("promote {node}"),
        ConfChange::Remove(node) => format!("remove {node}"),
        ConfChange::Transfer(Some(node)) => format!("make {node} the leader"),
        ConfChange::Transfer(None) => "transfer leadership".to_owned(),
    }
}

/// A key or a value, without the dots that pad it.
pub(crate) fn describe_value(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim_end_matches('.').to_owned()
}

pub(crate) fn describe_error(error: &Error) -> String {
    let text = match error {
        Error::NotLeader(Some(leader)) => return format!("the leader is {leader}"),
        Error::NotLeader(None) => "there is no known leader",
        Error::Overwritten => "another leader has overwritten the entry",
        Error::Unknown => "the outcome is unknown",
        Error::ChangePending => "an earlier change is not committed yet",
        Error::TransferInProgress => "leadership is being transferred",
        Error::LastVoter => "the last voter cannot be removed",
        Error::WouldLoseQuorum => "too few of the remaining voters are responding",
        Error::NoMember(node) => return format!("{node} is not a member"),
        Error::Busy
        | Error::AlreadyVoter(_)
        | Error::Behind(..)
        | Error::NoTransferTarget
        | Error::TooManyMembers => return format!("{error:?}"),
    };
    text.to_owned()
}

/// An error in a word or two, for the drawing.
pub(crate) fn short_error(error: &Error) -> String {
    let text = match error {
        Error::NotLeader(Some(leader)) => return format!("try {leader}"),
        Error::NotLeader(None) => "not leader",
        Error::Overwritten => "overwritten",
        Error::Unknown => "unknown",
        Error::Busy
        | Error::TransferInProgress
        | Error::ChangePending
        | Error::NoMember(_)
        | Error::AlreadyVoter(_)
        | Error::Behind(..)
        | Error::LastVoter
        | Error::WouldLoseQuorum
        | Error::NoTransferTarget
        | Error::TooManyMembers => "rejected",
    };
    text.to_owned()
}

/// Returns text such as `entry 4` or `entries 4 to 6`.
pub(crate) fn entries(first: u64, last: u64) -> String {
    match last.saturating_sub(first) {
        0 => format!("entry {last}"),
        1 => format!("entries {first} and {last}"),
        _ => format!("entries {first} to {last}"),
    }
}

pub(crate) fn label(message: &Message) -> Label {
    match message {
        Message::RequestVote(RequestVote { term, last_log, pre_vote, .. }) => {
            let fields = numbers([
                ("term", term.0),
                ("lastLogIndex", last_log.index.0),
                ("lastLogTerm", last_log.term.0),
            ]);
            if *pre_vote {
                request("PreVote", ELECTION, "pre-vote?", fields)
            } else {
                request("RequestVote", ELECTION, "vote?", fields)
            }
        }
        Message::RequestVoteResponse(RequestVoteResponse { term, vote_granted, pre_vote }) => {
            let fields =
                vec![("term", term.0.to_string()), ("voteGranted", vote_granted.to_string())];
            let kind = if *pre_vote { "PreVote response" } else { "RequestVote response" };
            response(kind, ELECTION, if *vote_granted { "yes" } else { "no" }, fields)
        }
        Message::AppendEntries(append) => match (append.entries.first(), append.entries.last()) {
            (Some(first), Some(last)) => request(
                "AppendEntries",
                DATA,
                &entries(first.index.0, last.index.0),
                append_fields(append),
            ),
            _ => Label {
                is_routine: true,
                ..request("Heartbeat", HEARTBEAT, "", append_fields(append))
            },
        },
        Message::AppendEntriesResponse(reply) => append_response(reply),
        Message::InstallSnapshot(chunk) => {
            request("InstallSnapshot", DATA, "snapshot", chunk_fields(chunk))
        }
        Message::InstallSnapshotResponse(reply) => response(
            "InstallSnapshot response",
            DATA,
            "",
            numbers([("term", reply.term.0), ("nextChunk", reply.next_chunk)]),
        ),
        Message::TimeoutNow { term } => {
            request("TimeoutNow", ELECTION, "take over", numbers([("term", term.0)]))
        }
        Message::Propose(..) | Message::ReadIndex(_) | Message::ConfChange(..) => {
            request("Forwarded request", DATA, "request", vec![("content", format!("{message:?}"))])
        }
        Message::ProposeRejected(..)
        | Message::ReadIndexResponse(..)
        | Message::ConfChangeResponse(..) => response(
            "Forwarded response",
            DATA,
            "response",
            vec![("content", format!("{message:?}"))],
        ),
    }
}

fn chunk_fields(chunk: &InstallSnapshot) -> Fields {
    let mut fields = numbers([
        ("term", chunk.term.0),
        ("lastIncludedIndex", chunk.last_included.index.0),
        ("lastIncludedTerm", chunk.last_included.term.0),
        ("chunk", chunk.chunk_index),
    ]);
    fields.push(("done", chunk.done.to_string()));
    fields
}

fn request(kind: &str, color: u8, text: &str, fields: Fields) -> Label {
    Label { kind: kind.to_owned(), color, text: text.to_owned(), fields, ..Label::default() }
}

fn response(kind: &str, color: u8, text: &str, fields: Fields) -> Label {
    Label { is_response: true, ..request(kind, color, text, fields) }
}

fn append_response(AppendEntriesResponse { term, outcome, .. }: &AppendEntriesResponse) -> Label {
    let mut fields = vec![("term", term.0.to_string()), ("success", outcome.is_ok().to_string())];
    let text = match outcome {
        Ok(matched) => {
            fields.push(("matchIndex", matched.0.to_string()));
            format!("✓ {}", matched.0)
        }
        Err(mismatch) => {
            fields.extend(mismatch.conflict_term.map(|term| ("conflictTerm", term.0.to_string())));
            fields.push(("conflictIndex", mismatch.conflict_index.0.to_string()));
            "no".to_owned()
        }
    };
    Label { is_routine: outcome.is_ok(), ..response("AppendEntries response", DATA, &text, fields) }
}

fn append_fields(append: &AppendEntries) -> Fields {
    let AppendEntries { term, prev_log, entries, leader_commit, .. } = append;
    let describe =
        |entry: &Entry| format!("{}: {} (term {})", entry.index.0, entry.summary(), entry.term.0);
    let mut fields = numbers([
        ("term", term.0),
        ("prevLogIndex", prev_log.index.0),
        ("prevLogTerm", prev_log.term.0),
    ]);
    fields.push(("entries", list(entries.iter().map(|entry| describe(entry)))));
    fields.push(("leaderCommit", leader_commit.0.to_string()));
    fields
}

fn numbers<const N: usize>(fields: [(&'static str, u64); N]) -> Fields {
    fields.into_iter().map(|(name, number)| (name, number.to_string())).collect()
}
