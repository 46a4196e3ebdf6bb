//! Compact `Debug` output for traces: entries by index and term.

use std::fmt::{Debug, Formatter, Result};

use crate::{
    AppendEntries, AppendEntriesResponse, Configuration, Entry, InstallSnapshot,
    InstallSnapshotResponse, Message, Payload, RequestVote, RequestVoteResponse, Snapshot,
    StateMachine,
};

impl<S: StateMachine> Debug for Entry<S> {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "{:?}@{:?}", self.index, self.term)?;
        match &self.payload {
            Payload::Noop => Ok(()),
            Payload::Command(command) => write!(f, " {command:?}"),
            Payload::Configuration(configuration) => write!(f, " {configuration:?}"),
        }
    }
}

impl Debug for Configuration {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_map().entries(self.members.iter().map(|(id, member)| (id, member.role))).finish()
    }
}

impl<S: StateMachine> Debug for Snapshot<S> {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "to {:?}: {:?}, {:?}", self.last, self.configuration, self.state)
    }
}

impl<S: StateMachine> Debug for Message<S> {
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
                let AppendEntries { term, prev_log, entries, leader_commit, round, .. } = request;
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
                let InstallSnapshot { term, last_included, chunk_index, done, .. } = request;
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
                write!(f, "Propose {term:?} {request_id:?} {command:?}")
            }
            Self::ProposeRejected(request_id, error) => {
                write!(f, "ProposeRejected {request_id:?} {error:?}")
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

impl<S: StateMachine> Debug for crate::log::Log<S> {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "log {:?}..={:?}", self.first(), self.last().index)
    }
}
