//! Round trips of all messages, and rejected fields.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use proto::ensemble::raft::v1 as pb;
use protocol::{NodeId, RequestId, Trace};
use raft_protocol::store::{
    self, Action, Command, Condition, Event, Item, LeaseId, Session, SessionId, SessionSequence,
    StoreChunk, StoreResponse,
};
use raft_protocol::{
    AppendEntries, AppendEntriesResponse, ConfChange, Configuration, Entry, EntryId, Error, Index,
    InstallSnapshot, InstallSnapshotResponse, Member, MemberRole, Message, Mismatch, Payload,
    RequestVote, RequestVoteResponse, SnapshotChunk, Term, Time,
};

use super::entry::{decode_configuration, decode_session_sequence};
use super::*;

const PEER: NodeId = NodeId(2);

fn assert_round_trip(message: &Message) {
    let bytes = encode(message, PEER).encode_to_vec();
    let decoded = decode(pb::LinkRequest::decode(&bytes[..]).unwrap(), PEER).unwrap();
    assert!(decoded == *message, "{message:?} came back as {decoded:?}");
}

fn command(action: Action) -> Command {
    Command { session_sequence: None, action, trace: Trace::default() }
}

fn put(key: &[u8], value: &[u8], condition: Condition) -> Action {
    Action::Put { key: key.into(), value: value.into(), lease: None, condition }
}

fn entry(index: u64, payload: Payload) -> Arc<Entry> {
    Arc::new(Entry { index: Index(index), term: Term(3), time: Time(7), payload })
}

fn members() -> Arc<Configuration> {
    let member = |role| Member { address: "raft-1:50071".into(), role };
    let roles = [MemberRole::Voter, MemberRole::Joining, MemberRole::Learner];
    let members = (1..).map(NodeId).zip(roles.map(member)).collect();
    Arc::new(Configuration { members })
}

fn every_action() -> Vec<Action> {
    let lease = Some(LeaseId(4));
    let condition = Condition::Version(Index(9));
    vec![
        put(b"k", b"", Condition::Always),
        put(b"k", b"v", Condition::Absent),
        put(b"k", &vec![7; store::VALUE_LIMIT], Condition::Value(b"old"[..].into())),
        Action::Put { key: b"\xff\0"[..].into(), value: b"v"[..].into(), lease, condition },
        Action::Delete { key: vec![1; store::KEY_LIMIT].into(), condition: Condition::Always },
        Action::Delete { key: b"k"[..].into(), condition: Condition::Value(b""[..].into()) },
        Action::Grant(Duration::from_millis(100)),
        Action::KeepAlive(LeaseId(1)),
        Action::Revoke(LeaseId(2)),
        Action::OpenSession,
        Action::CloseSession(SessionId(3)),
    ]
}

fn item(lease: Option<LeaseId>) -> Item {
    Item { value: b"value"[..].into(), version: Index(8), created: Index(5), lease }
}

fn every_response() -> Vec<StoreResponse> {
    let (version, ttl) = (Index(7), Duration::from_secs(60));
    vec![
        StoreResponse::Put { version, previous: None },
        StoreResponse::Put { version, previous: Some(Index(6)) },
        StoreResponse::Deleted { version, previous: None },
        StoreResponse::Deleted { version, previous: Some(Index(6)) },
        StoreResponse::ConditionFailed(None),
        StoreResponse::ConditionFailed(Some(item(Some(LeaseId(1))))),
        StoreResponse::Granted(LeaseId(1), ttl),
        StoreResponse::KeptAlive(LeaseId(1), ttl),
        StoreResponse::Revoked(3),
        StoreResponse::Opened(SessionId(1)),
        StoreResponse::Closed,
        StoreResponse::NoLease(LeaseId(5)),
        StoreResponse::NoSession(SessionId(5)),
        StoreResponse::ResponseDiscarded,
    ]
}

fn every_error() -> Vec<Error> {
    vec![
        Error::NotLeader(None),
        Error::NotLeader(Some(NodeId(3))),
        Error::Busy,
        Error::Full,
        Error::TransferInProgress,
        Error::Overwritten,
        Error::Unknown,
        Error::ChangePending,
        Error::NoMember(NodeId(9)),
        Error::AlreadyVoter(NodeId(9)),
        Error::Behind(NodeId(9), 1_000),
        Error::LastVoter,
        Error::NoTransferTarget,
        Error::TooManyMembers,
        Error::Invalid("command", "contradicts the limits of the leader"),
    ]
}

fn every_chunk() -> Vec<SnapshotChunk> {
    let responses: BTreeMap<_, _> = (1..).zip(every_response()).collect();
    let session = Session { id: SessionId(1), used: Time(2), discarded: 3, responses };
    let event = |item: Option<Item>, expired| {
        Arc::new(Event { version: Index(8), key: b"k"[..].into(), item, expired })
    };
    let events = vec![event(Some(item(None)), false), event(None, false), event(None, true)];
    let leases = vec![(LeaseId(1), Duration::from_secs(1), Time(1_007))];
    let items = vec![(b"a"[..].into(), item(None)), (b"b"[..].into(), item(Some(LeaseId(1))))];
    vec![
        SnapshotChunk::Configuration(members()),
        SnapshotChunk::Store(StoreChunk::Head { time: Time(9), earliest: Index(4) }),
        SnapshotChunk::Store(StoreChunk::Items(items)),
        SnapshotChunk::Store(StoreChunk::Leases(leases)),
        SnapshotChunk::Store(StoreChunk::Sessions(vec![session])),
        SnapshotChunk::Store(StoreChunk::History(events)),
    ]
}

#[test]
fn rpcs_survive_a_round_trip() {
    let (term, index) = (Term(5), Index(4));
    for (pre_vote, transfer) in [(false, false), (true, false), (false, true)] {
        assert_round_trip(&Message::RequestVote(RequestVote {
            term,
            last_log: EntryId { index, term: Term(3) },
            pre_vote,
            transfer,
        }));
        assert_round_trip(&Message::RequestVoteResponse(RequestVoteResponse {
            term,
            vote_granted: transfer,
            pre_vote,
        }));
    }
    let (round, commit) = (u64::MAX, Index(2));
    let session_sequence =
        Some(SessionSequence { session: SessionId(1), sequence: 2, acknowledged: 1 });
    let commands =
        every_action().into_iter().map(|action| Command { session_sequence, ..command(action) });
    let payloads = [Payload::Noop, Payload::Configuration(members())];
    let payloads = payloads.into_iter().chain(commands.map(Payload::Command));
    let entries: Vec<_> = (5..).zip(payloads).map(|(at, payload)| entry(at, payload)).collect();
    for entries in [vec![], entries] {
        let previous = EntryId { index, term: Term(3) };
        assert_round_trip(&Message::AppendEntries(AppendEntries {
            term,
            prev_log: previous,
            entries,
            leader_commit: commit,
            round,
        }));
    }
    assert_round_trip(&Message::AppendEntriesResponse(AppendEntriesResponse {
        term,
        round,
        outcome: Ok(index),
    }));
    for conflict_term in [None, Some(Term(2))] {
        let mismatch = Mismatch { prev_log_index: index, conflict_term, conflict_index: Index(1) };
        assert_round_trip(&Message::AppendEntriesResponse(AppendEntriesResponse {
            term,
            round,
            outcome: Err(mismatch),
        }));
    }
    for (number, chunk) in (0..).zip(every_chunk()) {
        let last = EntryId { index, term: Term(3) };
        let done = number == 5;
        assert_round_trip(&Message::InstallSnapshot(InstallSnapshot {
            term,
            last_included: last,
            chunk_index: number,
            chunk,
            done,
        }));
    }
    assert_round_trip(&Message::InstallSnapshotResponse(InstallSnapshotResponse {
        term,
        last_included_index: index,
        next_chunk: 6,
    }));
    assert_round_trip(&Message::TimeoutNow { term });
}

#[test]
fn forwarded_requests_survive_a_round_trip() {
    let (term, index, request_id) = (Term(5), Index(4), RequestId(u64::MAX));
    for action in every_action() {
        assert_round_trip(&Message::Propose(term, request_id, command(action)));
    }
    for response in every_response() {
        assert_round_trip(&Message::ProposeResponse(request_id, Ok(response)));
    }
    for error in every_error() {
        assert_round_trip(&Message::ProposeResponse(request_id, Err(error.clone())));
        assert_round_trip(&Message::ReadIndexResponse(request_id, Err(error.clone())));
        assert_round_trip(&Message::ConfChangeResponse(request_id, Err(error)));
    }
    assert_round_trip(&Message::ReadIndex(request_id));
    assert_round_trip(&Message::ReadIndexResponse(request_id, Ok(index)));
    assert_round_trip(&Message::ConfChangeResponse(request_id, Ok(())));
    for change in [
        ConfChange::Add(NodeId(4), "raft-4:50074".into(), MemberRole::Joining),
        ConfChange::Add(NodeId(4), "raft-4:50074".into(), MemberRole::Learner),
        ConfChange::Promote(NodeId(4)),
        ConfChange::Remove(NodeId(4)),
        ConfChange::Transfer(None),
        ConfChange::Transfer(Some(NodeId(4))),
    ] {
        assert_round_trip(&Message::ConfChange(request_id, change));
    }
}

/// Returns the field that a decoder has rejected.
fn field<T: std::fmt::Debug>(outcome: Parsed<T>) -> String {
    outcome.unwrap_err().field
}

#[test]
fn malformed_messages_are_rejected_by_field() {
    use pb::link_request::Message as Wire;
    use pb::{AppendEntriesRequest, AppendEntriesResponse, InstallSnapshot, RequestVoteRequest};
    let (term, too_large) = (7, 1_u64 << 63);
    let vote = RequestVoteRequest { term, candidate_id: PEER.0, ..<_>::default() };
    let response = AppendEntriesResponse { success: true, ..<_>::default() };
    let entry = pb::Entry { index: 5, term: 3, ..<_>::default() };
    let append = AppendEntriesRequest {
        term,
        leader_id: PEER.0,
        prev_log_index: 4,
        entries: vec![entry],
        ..<_>::default()
    };
    let chunk = Some(encode_chunk(&SnapshotChunk::Configuration(members())));
    let install = InstallSnapshot { term, last_index: 1, chunk, ..<_>::default() };
    for (message, expected) in [
        (Wire::RequestVote(RequestVoteRequest { term: too_large, ..vote }), "term"),
        (Wire::RequestVote(RequestVoteRequest { last_log_term: 8, ..vote }), "last_log_term"),
        (Wire::RequestVote(RequestVoteRequest { candidate_id: 3, ..vote }), "candidate_id"),
        (
            Wire::AppendEntriesResponse(AppendEntriesResponse {
                match_index: too_large,
                ..response
            }),
            "match_index",
        ),
        (Wire::AppendEntries(AppendEntriesRequest { leader_id: 3, ..append.clone() }), "leader_id"),
        (
            Wire::AppendEntries(AppendEntriesRequest { prev_log_index: 5, ..append.clone() }),
            "entries[0].index",
        ),
        (
            Wire::AppendEntries(AppendEntriesRequest { prev_log_term: 4, ..append.clone() }),
            "entries[0].term",
        ),
        (Wire::AppendEntries(AppendEntriesRequest { term: 2, ..append }), "term"),
        (Wire::InstallSnapshot(InstallSnapshot { last_index: 0, ..install.clone() }), "last_index"),
        (Wire::InstallSnapshot(InstallSnapshot { last_term: 8, ..install.clone() }), "last_term"),
        (Wire::InstallSnapshot(InstallSnapshot { chunk: None, ..install }), "chunk"),
        (Wire::Propose(<_>::default()), "command"),
        (Wire::ConfChange(<_>::default()), "change"),
    ] {
        assert_eq!(field(decode(pb::LinkRequest { message: Some(message) }, PEER)), expected);
    }
    assert_eq!(field(decode(pb::LinkRequest::default(), PEER)), "message");
}

#[test]
fn malformed_outcomes_are_rejected_by_field() {
    use pb::link_request::Message as Wire;
    let error = |reason| Outcome::Error(pb::Error { reason, ..<_>::default() });
    let behind = pb::error::Reason::Behind.into();
    for (wire, outcome, expected) in [
        (Wire::ProposeResponse as fn(_) -> _, None, "outcome"),
        (Wire::ProposeResponse, Some(error(0)), "reason"),
        (Wire::ProposeResponse, Some(error(behind)), "member"),
        (Wire::ProposeResponse, Some(Outcome::Index(1)), "outcome"),
        (Wire::ProposeResponse, Some(Outcome::Response(<_>::default())), "response"),
        (Wire::ReadIndexResponse, Some(Outcome::Done(pb::Empty {})), "outcome"),
        (Wire::ConfChangeResponse, Some(Outcome::Index(1)), "outcome"),
    ] {
        let message = Some(wire(pb::Outcome { request_id: 1, outcome }));
        assert_eq!(field(decode(pb::LinkRequest { message }, PEER)), expected);
    }
}

#[test]
fn malformed_entries_are_rejected_by_field() {
    let good = |index| pb::Entry { index, term: 3, time_ms: 7, payload: None };
    for (entries, expected) in [
        (vec![good(1), good(1)], "entries[1].index"),
        (vec![good(1), good(3)], "entries[1].index"),
        (vec![good(1), pb::Entry { term: 2, ..good(2) }], "entries[1].term"),
        (vec![good(1), pb::Entry { time_ms: 6, ..good(2) }], "entries[1].time_ms"),
        (vec![good(0)], "entries[0].index"),
        (vec![pb::Entry { term: 0, ..good(1) }], "entries[0].term"),
        ((1..=ENTRIES_LIMIT as u64 + 1).map(good).collect(), "entries"),
    ] {
        assert_eq!(field(decode_entries(entries)), expected);
    }
    let session_sequence = pb::SessionSequence { session: 1, sequence: 0, acknowledged: 0 };
    assert_eq!(field(decode_session_sequence(session_sequence)), "sequence");
}

#[test]
fn malformed_members_are_rejected_by_field() {
    let member = |id, address: &str, role| pb::Member { id, address: address.into(), role };
    for (members, expected) in [
        (vec![], "members"),
        (vec![member(1, "a:1", 1); 2_000], "members"),
        (vec![member(1, "", 1)], "members[0].address"),
        (vec![member(1, &"a".repeat(10_000), 1)], "members[0].address"),
        (vec![member(1, "a:1", 0)], "members[0].role"),
        (vec![member(2, "a:1", 1), member(2, "b:1", 1)], "members[1].id"),
    ] {
        assert_eq!(field(decode_configuration(pb::Configuration { members })), expected);
    }
}

#[test]
fn malformed_snapshot_chunks_are_rejected_by_field() {
    use pb::snapshot_chunk::Chunk as Wire;
    let item = pb::Item { key: "k".into(), version: 2, created: 3, ..<_>::default() };
    let event = pb::Event { version: 2, expired: true, item: Some(item.clone()), deleted: false };
    let session = |responses: u64| {
        let responses =
            (0..responses).map(|number| (number, pb::StoreResponse::default())).collect();
        let session = pb::sessions::Session { id: 1, responses, ..<_>::default() };
        Some(Wire::Sessions(pb::Sessions { sessions: vec![session] }))
    };
    let history = |event| Some(Wire::History(pb::History { events: vec![event] }));
    for (chunk, expected) in [
        (None, "chunk"),
        (Some(Wire::Items(pb::Items { items: vec![item] })), "created"),
        (session(1), "response"),
        (session(1_000), "responses"),
        (history(pb::Event { item: None, ..event.clone() }), "item"),
        (history(event), "expired"),
    ] {
        assert_eq!(field(decode_chunk(pb::SnapshotChunk { chunk })), expected);
    }
}

/// A leader would never commit again after accepting a command that its peers or its disk reject.
#[test]
fn decoder_accepts_exactly_the_valid_commands() {
    let (min, max) = store::TTL_LIMITS;
    let numbers = [0, 1, (1 << 63) - 1, 1 << 63, u64::MAX];
    let lengths = |limit| [0, 1, limit, limit + 1].map(|length: usize| vec![b'x'; length]);
    let mut actions = every_action();
    for number in numbers {
        let (lease, session) = (LeaseId(number), SessionId(number));
        let (key, value) = (b"k"[..].into(), b"v"[..].into());
        let condition = Condition::Version(Index(number));
        actions.extend([
            Action::Put { key, value, lease: Some(lease), condition: Condition::Always },
            Action::Delete { key: b"k"[..].into(), condition },
            Action::KeepAlive(lease),
            Action::Revoke(lease),
            Action::CloseSession(session),
        ]);
    }
    for key in lengths(store::KEY_LIMIT) {
        actions.push(put(&key, b"v", Condition::Always));
        actions.push(Action::Delete { key: key[..].into(), condition: Condition::Always });
    }
    for value in lengths(store::VALUE_LIMIT) {
        actions.push(put(b"k", &value, Condition::Always));
        actions.push(put(b"k", b"v", Condition::Value(value[..].into())));
    }
    let millisecond = Duration::from_millis(1);
    let times = [Duration::ZERO, min - millisecond, min, max, max + millisecond];
    actions.extend(times.map(Action::Grant));
    let mut rejected = 0;
    for action in actions {
        let allowed = store::check(&action);
        let decoded = decode_command(encode_command(&command(action.clone())));
        assert_eq!(allowed.is_ok(), decoded.is_ok(), "{action:?}: {allowed:?}, {decoded:?}");
        rejected += usize::from(allowed.is_err());
    }
    assert!(rejected > 10, "{rejected}");
}
