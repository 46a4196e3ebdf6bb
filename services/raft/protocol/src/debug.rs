//! Compact `Debug` output for traces: keys and values as text, entries by index and term.

use std::fmt::{Debug, Formatter, Result};

use crate::store::{Action, Condition, Event, Item, Query};
use crate::{
    AppendEntries, AppendEntriesResponse, Configuration, Entry, InstallSnapshot,
    InstallSnapshotResponse, Message, Payload, RequestVote, RequestVoteResponse, Snapshot,
};

/// The number of bytes shown of a key or a value.
const PRINTED_BYTES: usize = 32;

struct Text<'a>(&'a [u8]);

impl Debug for Text<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "{}", self.0[..self.0.len().min(PRINTED_BYTES)].escape_ascii())?;
        if PRINTED_BYTES < self.0.len() {
            write!(f, "…({} bytes)", self.0.len())?;
        }
        Ok(())
    }
}

impl Debug for Entry {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "{:?}@{:?}", self.index, self.term)?;
        match &self.payload {
            Payload::Noop => Ok(()),
            Payload::Command(command) => {
                if let Some(session_sequence) = command.session_sequence {
                    write!(f, " s{}/{}", session_sequence.session.0, session_sequence.sequence)?;
                }
                write!(f, " {:?}", command.action)
            }
            Payload::Configuration(configuration) => write!(f, " {configuration:?}"),
        }
    }
}

impl Debug for Configuration {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_map().entries(self.members.iter().map(|(id, member)| (id, member.role))).finish()
    }
}

impl Debug for Snapshot {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "to {:?}: {:?}, {:?}", self.last, self.configuration, self.store)
    }
}

impl Debug for Message {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::RequestVote(RequestVote { term, last_log, pre_vote, transfer }) => {
                let kind = if *pre_vote { "RequestPreVote" } else { "RequestVote" };
                let cause = if *transfer { " by transfer" } else { "" };
                write!(f, "{kind} {term:?} last {last_log:?}{cause}")
            }
            Self::RequestVoteResponse(RequestVoteResponse { term, vote_granted, pre_vote }) => {
                let kind = if *pre_vote { "PreVoteResponse" } else { "RequestVoteResponse" };
                write!(f, "{kind} {term:?} {}", if *vote_granted { "granted" } else { "rejected" })
            }
            Self::AppendEntries(request) => {
                let AppendEntries { term, prev_log, entries, leader_commit, round } = request;
                write!(f, "AppendEntries {term:?} r{round} after {prev_log:?} {entries:?}")?;
                write!(f, " commit {leader_commit:?}")
            }
            Self::AppendEntriesResponse(AppendEntriesResponse { term, round, outcome }) => {
                write!(f, "AppendEntriesResponse {term:?} r{round} ")?;
                match outcome {
                    Ok(match_index) => write!(f, "to {match_index:?}"),
                    Err(mismatch) => write!(f, "rejected: {mismatch:?}"),
                }
            }
            Self::InstallSnapshot(request) => {
                let InstallSnapshot { term, last_included, chunk_index, chunk: _, done } = request;
                let end = if *done { ", the last" } else { "" };
                write!(f, "InstallSnapshot {term:?} {last_included:?} chunk {chunk_index}{end}")
            }
            Self::InstallSnapshotResponse(response) => {
                let InstallSnapshotResponse { term, last_included_index, next_chunk } = response;
                write!(f, "InstallSnapshotResponse {term:?} {last_included_index:?}")?;
                write!(f, " next chunk {next_chunk}")
            }
            Self::TimeoutNow { term } => write!(f, "TimeoutNow {term:?}"),
            Self::Propose(term, request_id, command) => {
                write!(f, "Propose {term:?} {request_id:?} {:?}", command.action)
            }
            Self::ProposeResponse(request_id, outcome) => {
                write!(f, "ProposeResponse {request_id:?} {outcome:?}")
            }
            Self::ReadIndex(request_id) => write!(f, "ReadIndex {request_id:?}"),
            Self::ReadIndexResponse(request_id, outcome) => {
                write!(f, "ReadIndexResponse {request_id:?} {outcome:?}")
            }
            Self::ConfChange(request_id, change) => {
                write!(f, "ConfChange {request_id:?} {change:?}")
            }
            Self::ConfChangeResponse(request_id, outcome) => {
                write!(f, "ConfChangeResponse {request_id:?} {outcome:?}")
            }
        }
    }
}

impl Debug for Action {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Put { key, value, lease, condition } => {
                write!(f, "put {:?}={:?}{condition:?}", Text(key), Text(value))?;
                lease.map_or(Ok(()), |lease| write!(f, " with l{}", lease.0))
            }
            Self::Delete { key, condition } => write!(f, "delete {:?}{condition:?}", Text(key)),
            Self::Grant(ttl) => write!(f, "grant {ttl:?}"),
            Self::KeepAlive(lease) => write!(f, "keep l{} alive", lease.0),
            Self::Revoke(lease) => write!(f, "revoke l{}", lease.0),
            Self::OpenSession => write!(f, "open a session"),
            Self::CloseSession(session) => write!(f, "close s{}", session.0),
        }
    }
}

/// Starts with a space unless empty.
impl Debug for Condition {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Always => Ok(()),
            Self::Absent => write!(f, " if absent"),
            Self::Version(version) => write!(f, " if at {version:?}"),
            Self::Value(value) => write!(f, " if {:?}", Text(value)),
        }
    }
}

impl Debug for Item {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "{:?} at {:?}", Text(&self.value), self.version)
    }
}

impl Debug for Query {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Get(key) => write!(f, "get {:?}", Text(key)),
            Self::Range { prefix, after, limit } => {
                write!(f, "range {:?} of {limit}", Text(prefix))?;
                after.as_ref().map_or(Ok(()), |after| write!(f, " after {:?}", Text(after)))
            }
            Self::Lease(lease) => write!(f, "lease l{}", lease.0),
        }
    }
}

impl Debug for Event {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        let cause = if self.expired { " expired" } else { "" };
        match &self.item {
            Some(item) => write!(f, "{:?}={:?}", Text(&self.key), item),
            None => write!(f, "{:?} deleted{cause} at {:?}", Text(&self.key), self.version),
        }
    }
}

impl Debug for crate::log::Log {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "log {:?}..={:?}", self.first(), self.last().index)
    }
}
