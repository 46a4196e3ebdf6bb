//! Tests that values survive a round trip and that invalid fields are rejected.

mod format;

use prost::Message as _;
use protocol::{NodeId, RequestId};
use raft_protocol::{Configuration, Member, MemberRole, Mismatch, StateMachine as _};
use raft_store::replicated::{InstallSnapshot, Payload, Snapshot, SnapshotChunk};
use raft_store::{
    Command, Comparison, KeyRange, Operand, Operation, Output, Range, Relation, SessionId,
    SessionSequence, Sort, Store, Transaction,
};

use super::entry::{ENTRIES_LIMIT, decode_configuration, encode_configuration, encode_entries};
use super::snapshot::{SnapshotDecoder, encode_chunks};
use super::*;

fn entry(index: u64, payload: Payload) -> Arc<Entry> {
    let index = Index(index);
    let term = Term(3);
    let time = Time(7);
    Arc::new(Entry { index, term, time, forwarded_by: None, payload })
}

/// A request with entries for the start of the log.
fn append_request(entries: Vec<Arc<Entry>>) -> Message {
    Message::AppendEntries(AppendEntries {
        term: Term(3),
        prev_log: EntryId::default(),
        entries,
        leader_commit: Index(0),
        round: 1,
        time: Time(7),
    })
}

fn members() -> Arc<Configuration> {
    let member = |role| Member { address: "raft-1:50071".into(), role };
    let roles = [MemberRole::Voter, MemberRole::Joining, MemberRole::Learner];
    let members = (1..).map(NodeId).zip(roles.map(member)).collect();
    Arc::new(Configuration { members })
}

fn snapshot(state: Store) -> Snapshot {
    let last = EntryId { index: Index(9), term: Term(3) };
    Snapshot { last, time: state.time(), configuration: members(), state }
}

fn decode_chunks(chunks: impl IntoIterator<Item = pb::SnapshotChunk>) -> Parsed<Snapshot> {
    let mut decoder = SnapshotDecoder::default();
    for chunk in chunks {
        decoder.add(pb::SnapshotChunk::decode(&chunk.encode_to_vec()[..]).unwrap())?;
    }
    decoder.finish(EntryId::default())
}

fn in_session(session: u64, sequence: u64, action: impl Into<Action>) -> Command {
    let position = SessionSequence { session: SessionId(session), sequence, acknowledged: 0 };
    Command { session_sequence: Some(position), ..action.into().into() }
}

/// A transaction of this many levels, with the deepest fields in the innermost one.
fn nested(levels: usize) -> Operation {
    let keys = KeyRange::single("k");
    let relation = Relation::Less;
    let operand = Operand::Version(9);
    let comparisons = vec![Comparison { keys: keys.clone(), relation, operand }];
    let sort = Sort { is_descending: Some(true), ..Sort::default() };
    let read = Operation::Range(Box::new(Range { keys, sort, ..Range::default() }));
    let wrap = |success| {
        let comparisons = comparisons.clone();
        Operation::Transaction(Transaction { comparisons, success, failure: Vec::new() })
    };
    (1..levels).fold(wrap(vec![Operation::put("k", "v"), read]), |inner, _| wrap(vec![inner]))
}

#[test]
fn deepest_transaction_fits_into_the_log_and_into_a_message() {
    let deepest = nested(store::DEPTH_LIMIT);
    assert!(store::check(&deepest).is_ok());
    assert!(store::check(&nested(store::DEPTH_LIMIT + 1)).is_err());
    let entries = vec![entry(1, Payload::Command(deepest.into()))];
    assert_eq!(decode_entries(encode_entries(&entries)).unwrap(), entries);
    let message = append_request(entries);
    // The links between the members have the same encoding and the same limit.
    assert_eq!(unpack::<Message>("message", &pack(&message)).unwrap(), message);
}

#[test]
fn response_of_the_deepest_transaction_fits_into_a_snapshot_and_into_a_message() {
    let mut store = Store::default();
    store.apply(Index(1), Time(1), Some(&Action::OpenSession.into()));
    let command = in_session(1, 1, nested(store::DEPTH_LIMIT));
    let response = store.apply(Index(2), Time(2), Some(&command)).response.unwrap();
    assert!(matches!(response.outcome, Ok(Output::Transaction(true, _))), "{response:?}");
    assert_eq!(decode_chunks(encode_chunks(&snapshot(store.clone()))).unwrap().state, store);
    for chunk in store.chunks() {
        let message: Message = Message::InstallSnapshot(InstallSnapshot {
            term: Term(3),
            last_included: EntryId::default(),
            time: Time(2),
            chunk_index: 1,
            chunk: SnapshotChunk::State(chunk),
            done: false,
        });
        assert_eq!(unpack::<Message>("message", &pack(&message)).unwrap(), message);
    }
}

#[test]
fn entry_that_a_restart_could_not_read_is_rejected_on_arrival() {
    let valid = Entry::clone(&entry(1, Payload::Configuration(members())));
    for (entry, is_valid) in [
        (Entry { time: Time(u64::MAX), ..valid.clone() }, false),
        (Entry { term: Term(0), ..valid.clone() }, false),
        (Entry { payload: Payload::Configuration(Arc::default()), ..valid.clone() }, false),
        (valid, true),
    ] {
        let entries = vec![Arc::new(entry)];
        assert_eq!(decode_entries(encode_entries(&entries)).is_ok(), is_valid, "{entries:?}");
        assert_eq!(check_storable(&append_request(entries)).is_ok(), is_valid);
    }
}

#[test]
fn endless_nesting_is_rejected_before_it_exhausts_the_stack() {
    let level = b"\x81\xabTransaction\x81\xa7success\x91";
    let bytes = [&b"\x81\xa6action\x81\xa9Operation"[..], &level.repeat(100_000)].concat();
    let error = unpack::<Command>("command", &bytes).unwrap_err();
    assert!(error.reason.contains("depth"), "{error}");
}

#[test]
fn log_has_the_forwarding_node() {
    let command = Payload::Command(Operation::put("k", "v").into());
    let forwarded_by = Some((NodeId(0), RequestId(u64::MAX)));
    let entries = vec![Arc::new(Entry { forwarded_by, ..(*entry(1, command)).clone() })];
    assert_eq!(decode_entries(encode_entries(&entries)).unwrap(), entries);
}

#[test]
fn unary_requests_become_messages() {
    let last_log = EntryId { index: Index(4), term: Term(3) };
    let term = Term(5);
    for (pre_vote, transfer) in [(true, false), (false, true)] {
        let request = pb::RequestVoteRequest {
            term: 5,
            candidate_id: 2,
            last_log_index: 4,
            last_log_term: 3,
            pre_vote,
            transfer,
        };
        let expected = Message::RequestVote(RequestVote { term, last_log, pre_vote, transfer });
        assert_eq!(decode_request_vote(&request).unwrap(), expected);
    }
    let entries = vec![entry(5, Payload::Command(Operation::put("k", "v").into()))];
    let request = pb::AppendEntriesRequest {
        term: 5,
        leader_id: 2,
        prev_log_index: 4,
        prev_log_term: 3,
        entries: encode_entries(&entries),
        leader_commit: 2,
        round: 8,
    };
    let prev_log = last_log;
    let leader_commit = Index(2);
    let time = Time(0);
    let expected = AppendEntries { term, prev_log, entries, leader_commit, round: 8, time };
    assert_eq!(decode_append_entries(request).unwrap(), Message::AppendEntries(expected));
}

#[test]
fn unary_response_has_the_match_or_the_conflict() {
    let encode = |outcome| {
        encode_append_entries_response(&AppendEntriesResponse { term: Term(5), round: 8, outcome })
    };
    let common = pb::AppendEntriesResponse { term: 5, round: 8, ..<_>::default() };
    let matched = pb::AppendEntriesResponse { success: true, match_index: 4, ..common };
    assert_eq!(encode(Ok(Index(4))), matched);
    let prev_log_index = Index(4);
    let conflict_index = Index(1);
    let mismatch = Mismatch { prev_log_index, conflict_term: Some(Term(2)), conflict_index };
    let prev_log_index = 4;
    let conflict_term = Some(2);
    let conflict_index = 1;
    let conflict =
        pb::AppendEntriesResponse { prev_log_index, conflict_term, conflict_index, ..common };
    assert_eq!(encode(Err(mismatch)), conflict);
}

/// Returns the field that a decoder has rejected.
fn field<T: std::fmt::Debug>(outcome: Parsed<T>) -> String {
    outcome.unwrap_err().field
}

#[test]
fn malformed_requests_are_rejected_by_field() {
    use pb::{AppendEntriesRequest, RequestVoteRequest};
    let vote = RequestVoteRequest { term: 7, ..<_>::default() };
    for (request, expected) in [
        (RequestVoteRequest { term: 1 << 63, ..vote }, "term"),
        (RequestVoteRequest { last_log_term: 8, ..vote }, "last_log_term"),
    ] {
        assert_eq!(field(decode_request_vote(&request)), expected);
    }
    let put = |key| encode_entries(&[entry(5, Payload::Command(Operation::put(key, "v").into()))]);
    let append =
        AppendEntriesRequest { term: 7, prev_log_index: 4, entries: put("k"), ..<_>::default() };
    for (request, expected) in [
        (AppendEntriesRequest { prev_log_index: 5, ..append.clone() }, "entries[0].index"),
        (AppendEntriesRequest { prev_log_term: 4, ..append.clone() }, "entries[0].term"),
        (AppendEntriesRequest { entries: put(""), ..append.clone() }, "entries[0].command"),
        (AppendEntriesRequest { term: 2, ..append }, "term"),
    ] {
        assert_eq!(field(decode_append_entries(request)), expected);
    }
}

#[test]
fn malformed_entries_are_rejected_by_field() {
    let good = |index| pb::Entry { index, term: 3, time_ms: 7, ..<_>::default() };
    let with_command = |bytes: &'static [u8]| pb::Entry {
        payload: Some(pb::entry::Payload::Command(bytes.into())),
        ..good(1)
    };
    for (entries, expected) in [
        (vec![good(1), good(1)], "entries[1].index"),
        (vec![good(1), good(3)], "entries[1].index"),
        (vec![good(1), pb::Entry { term: 2, ..good(2) }], "entries[1].term"),
        (vec![good(1), pb::Entry { time_ms: 6, ..good(2) }], "entries[1].time_ms"),
        (vec![good(0)], "entries[0].index"),
        (vec![pb::Entry { term: 0, ..good(1) }], "entries[0].term"),
        (vec![with_command(b"\x80")], "entries[0].command"),
        ((1..=ENTRIES_LIMIT as u64 + 1).map(good).collect(), "entries"),
    ] {
        assert_eq!(field(decode_entries(entries)), expected);
    }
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
fn malformed_snapshots_are_rejected_by_field() {
    use pb::snapshot_chunk::Chunk as Wire;
    let members = Some(Wire::Configuration(encode_configuration(&members())));
    let mut store = Store::default();
    let grant = Action::Grant(store::LeaseId(1), std::time::Duration::from_secs(1));
    store.apply(Index(1), Time(1), Some(&grant.into()));
    let leases = store.chunks().find(|chunk| matches!(chunk, store::StoreChunk::Leases(_)));
    let leases = Some(Wire::Store(pack(&leases.unwrap())));
    for (chunks, expected) in [
        (vec![], "configuration"),
        (vec![members.clone(), members], "configuration"),
        (vec![None], "chunk"),
        (vec![Some(Wire::Store(pack(&"Colors")))], "store"),
        (vec![leases.clone(), leases], "store"),
    ] {
        let chunks = chunks.into_iter().map(|chunk| pb::SnapshotChunk { chunk });
        assert_eq!(field(decode_chunks(chunks)), expected);
    }
}
