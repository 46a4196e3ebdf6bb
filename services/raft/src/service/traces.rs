//! Decides which Raft messages appear in a trace: those that replicate a command, and the
//! heartbeats that confirm a read. Elections and snapshots are not traced.

use std::sync::Arc;

use chassis::{Hop, TraceRules};
use protocol::Effect;
use raft_store::replicated::{Entry, Message, Raft, Record};

use super::Service;

/// An item is a log entry, by its index.
impl TraceRules<Raft> for Service {
    fn hop(_: &Raft, message: &Message) -> Option<Hop> {
        Some(match message {
            Message::AppendEntries(request) => {
                let hop = Hop::message("AppendEntries").broadcast();
                let entries = &request.entries;
                if entries.is_empty() { hop.idle() } else { hop.carrying(indexes(entries)) }
            }
            Message::AppendEntriesResponse(_) => Hop::ack("AppendEntriesResponse"),
            Message::Propose(..) => Hop::message("Propose").first(),
            Message::ProposeRejected(..) => Hop::ack("ProposeRejected"),
            Message::ReadIndex(_) => Hop::message("ReadIndex").first(),
            Message::ReadIndexResponse(..) => Hop::ack("ReadIndexResponse"),
            Message::ConfChange(..) => Hop::message("ConfChange").first(),
            Message::ConfChangeResponse(..) => Hop::ack("ConfChangeResponse"),
            Message::RequestVote(_)
            | Message::RequestVoteResponse(_)
            | Message::InstallSnapshot(_)
            | Message::InstallSnapshotResponse(_)
            | Message::TimeoutNow { .. } => return None,
        })
    }

    fn newest_item(raft: &Raft, _: &[Effect<Raft>]) -> Option<u64> {
        Some(raft.last_entry().index.0)
    }

    fn record_items(record: &Record) -> Vec<u64> {
        match record {
            Record::Append(entries) => indexes(entries).collect(),
            Record::HardState(..) | Record::Compact(_) | Record::Install(_) => Vec::new(),
        }
    }
}

fn indexes(entries: &[Arc<Entry>]) -> impl Iterator<Item = u64> {
    entries.iter().map(|entry| entry.index.0)
}
