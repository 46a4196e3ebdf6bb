//! One of three servers, with inputs that the simulator does not produce, or too rarely.

use std::sync::Arc;
use std::time::Duration;

use protocol::{Effect, Input, NodeId, Outbox, Protocol as _, RequestId};
use raft_protocol::{
    AppendEntriesResponse, Config, EntryId, Index, Request, RequestVote, RequestVoteResponse,
    RoleView, Route, Term, Time, Timer,
};
use raft_store::Operation;
use raft_store::replicated::{AppendEntries, Entry, Message, Payload, Raft};
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use crate::{initial_members, ms};

fn start() -> Raft {
    start_with(Config::new(NodeId(1)))
}

fn start_with(config: Config) -> Raft {
    let random = StdRng::seed_from_u64(1);
    let mut raft = Raft::new(config, initial_members(3), Vec::new(), random);
    step(&mut raft, 0, Input::Start);
    raft
}

fn step(raft: &mut Raft, now_ms: u64, input: Input<Raft>) -> Vec<Effect<Raft>> {
    let mut out = Outbox::default();
    raft.step(ms(now_ms), input, &mut out);
    out.drain().collect()
}

fn win_election(raft: &mut Raft, now_ms: u64) {
    let term = Term(raft.stats().term.0 + 1);
    step(raft, now_ms, Input::Timeout(Timer::Election));
    for pre_vote in [true, false] {
        let vote = RequestVoteResponse { term, vote_granted: true, pre_vote };
        step(raft, now_ms, Input::Message(NodeId(2), Message::RequestVoteResponse(vote)));
    }
    step(raft, now_ms, Input::Timeout(Timer::Flush));
    assert!(raft.stats().is_leader);
}

/// A heartbeat of a leader whose clock shows `time`, or the first entry of the log.
fn append(from: u64, term: u64, time: u64, has_entry: bool) -> Input<Raft> {
    let index = Index(1);
    let term = Term(term);
    let time = Time(time);
    let entry = Entry { index, term, time, forwarded_by: None, payload: Payload::Noop };
    let entries = has_entry.then(|| Arc::new(entry)).into_iter().collect();
    let prev_log = EntryId::default();
    let leader_commit = Index(0);
    let request = AppendEntries { term, prev_log, entries, leader_commit, round: 1, time };
    Input::Message(NodeId(from), Message::AppendEntries(request))
}

#[test]
fn leader_that_was_stalled_waits_one_more_heartbeat_for_responses() {
    let mut raft = start();
    win_election(&mut raft, 0);
    for (now_ms, is_leader) in [(2_000, true), (2_050, false)] {
        step(&mut raft, now_ms, Input::Timeout(Timer::Heartbeat));
        assert_eq!(raft.stats().is_leader, is_leader);
    }
}

#[test]
fn busy_link_postpones_a_forwarded_command_unless_the_link_has_broken() {
    for has_broken in [false, true] {
        let mut raft = start();
        step(&mut raft, 0, append(2, 2, 0, false));
        let command = Operation::put("key", "value").into();
        step(&mut raft, 0, Input::Request(Request::Propose(RequestId(1), command, Route::Forward)));
        if has_broken {
            step(&mut raft, 10, Input::Unreachable(NodeId(2)));
        }
        step(&mut raft, 5_000, Input::Transferring(NodeId(2)));
        let effects = step(&mut raft, 5_010, append(2, 2, 0, false));
        let is_proposal = |effect: &_| matches!(effect, Effect::Send(_, Message::Propose(..)));
        assert_eq!(effects.iter().any(is_proposal), has_broken);
    }
}

/// The leader of term 3 replaces an entry, and that of term 4 brings it back.
#[test]
fn follower_acknowledges_an_entry_only_after_its_last_write() {
    let mut raft = start();
    let mut restored = append(2, 2, 0, true);
    if let Input::Message(_, Message::AppendEntries(request)) = &mut restored {
        request.term = Term(4);
    }
    let acknowledges = |effects: Vec<Effect<Raft>>| {
        effects.iter().any(|effect| {
            matches!(effect, Effect::Send(_, Message::AppendEntriesResponse(response))
                if response.outcome == Ok(Index(1)))
        })
    };
    let synced = || Input::Synced(1);
    for input in [append(2, 2, 0, true), append(3, 3, 0, true), restored, synced(), synced()] {
        assert!(!acknowledges(step(&mut raft, 0, input)));
    }
    assert!(acknowledges(step(&mut raft, 0, synced())));
}

/// The clock of another leader may be ahead of the one that has granted the leases in the log. They
/// would end early by the difference.
#[test]
fn new_leader_continues_only_the_clock_of_the_leader_of_its_last_entry() {
    for (heartbeats, expected) in [
        (vec![append(2, 2, 700, false)], 700),
        (vec![append(3, 3, 5_000, false)], 500),
        (vec![append(2, 2, 700, false), append(3, 3, 5_000, false)], 700),
    ] {
        let mut raft = start();
        step(&mut raft, 0, append(3, 1, 4_000, true));
        step(&mut raft, 100, append(2, 2, 500, true));
        for heartbeat in heartbeats {
            step(&mut raft, 300, heartbeat);
        }
        win_election(&mut raft, 600);
        assert_eq!(raft.entry(Index(2)).map(|entry| entry.time), Some(Time(expected)));
    }
}

#[test]
fn restarted_server_respects_a_possible_lease() {
    for (lease_reads, now_ms, votes) in [(false, 1, true), (true, 149, false), (true, 150, true)] {
        let mut raft = start_with(Config { lease_reads, ..Config::new(NodeId(1)) });
        let last_log = EntryId::default();
        let request = RequestVote { term: Term(1), last_log, pre_vote: true, transfer: false };
        let input = Input::Message(NodeId(2), Message::RequestVote(request));
        let has_voted = step(&mut raft, now_ms, input).iter().any(|effect| {
            let Effect::Send(NodeId(2), message) = effect else { return false };
            matches!(message, Message::RequestVoteResponse(response) if response.vote_granted)
        });
        assert_eq!(has_voted, votes, "after {now_ms} ms");
    }
}

#[test]
fn view_changes_only_while_heartbeats_are_missing() {
    let mut raft = start();
    step(&mut raft, 10, append(2, 1, 0, false));
    let steady = raft.view_at(ms(11));
    for beat in 1..=100 {
        // Heartbeats arrive with jitter.
        let now = ms(10 + beat * 50 + beat * 7 % 20);
        assert_eq!(raft.view_at(now), steady, "before the heartbeat at {now:?}");
        raft.step(now, append(2, 1, 0, false), &mut Outbox::default());
        assert_eq!(raft.view_at(now), steady, "after it");
    }
    let last = ms(5_010);
    let elapsed = |raft: &Raft, now| raft.view_at(now).election.expect("it follows").elapsed_ms;
    let silences = [99, 100, 149, 150, 999, 1_000, 1_999, 2_000];
    let shown = silences.map(|silence| elapsed(&raft, last + ms(silence)));
    assert_eq!(shown, [0, 100, 100, 150, 950, 1_000, 1_000, 2_000]);
    let now = last + ms(2_000);
    raft.step(now, Input::Timeout(Timer::Election), &mut Outbox::default());
    assert_eq!((raft.view_at(now).role, elapsed(&raft, now)), (RoleView::PreCandidate, 0));
}

/// The period for which a step arms the election timer, if it does.
fn armed(raft: &mut Raft, input: Input<Raft>) -> Option<Duration> {
    step(raft, 0, input).into_iter().rev().find_map(|effect| {
        let Effect::Arm(Timer::Election, period) = effect else { return None };
        Some(period)
    })
}

#[test]
fn textbook_server_keeps_its_timeout_until_an_election_fails() {
    for (lab_timers, kept) in [(true, [true, true, false]), (false, [false; 3])] {
        let mut raft = start_with(Config { lab_timers, ..Config::textbook(NodeId(1)) });
        let timeout = || Input::Timeout(Timer::Election);
        let inputs = [append(2, 1, 0, false), append(3, 2, 0, false), timeout(), timeout()];
        let periods = inputs.map(|input| armed(&mut raft, input).expect("it resets the timer"));
        assert!(periods.iter().all(|period| (ms(150)..=ms(300)).contains(period)), "{periods:?}");
        assert_eq!([1, 2, 3].map(|at| periods[at] == periods[at - 1]), kept, "{periods:?}");
    }
}

#[test]
fn broken_connection_to_the_leader_shortens_the_timeout_only_with_fast_failover() {
    for (config, is_early) in [(Config::new(NodeId(1)), true), (Config::textbook(NodeId(1)), false)]
    {
        let mut raft = start_with(config);
        step(&mut raft, 0, append(2, 1, 0, false));
        let period = armed(&mut raft, Input::Unreachable(NodeId(2)));
        assert_eq!(period.map(|period| period <= ms(50)), is_early.then_some(true));
    }
}

#[test]
fn server_does_not_vote_for_a_candidate_from_an_earlier_term() {
    for (term, votes) in [(1, false), (2, true)] {
        let mut raft = start();
        step(&mut raft, 0, append(2, 2, 0, false));
        step(&mut raft, 1_000, Input::Timeout(Timer::Election));
        let last_log = EntryId::default();
        let request = RequestVote { term: Term(term), last_log, pre_vote: false, transfer: false };
        let input = Input::Message(NodeId(3), Message::RequestVote(request));
        let response = step(&mut raft, 1_000, input).into_iter().find_map(|effect| {
            let Effect::Send(_, Message::RequestVoteResponse(vote)) = effect else { return None };
            Some((vote.term, vote.vote_granted))
        });
        assert_eq!(response, Some((Term(2), votes)), "term {term}");
    }
}

#[test]
fn follower_that_missed_the_reelection_of_its_leader_adopts_the_new_term() {
    let mut raft = start();
    for term in [1, 2] {
        step(&mut raft, 0, append(2, term, 0, false));
        assert_eq!(raft.stats().term, Term(term));
    }
}

/// A follower's response that its log matches the leader's up to `index`.
fn acknowledge(from: u64, term: u64, index: u64) -> Input<Raft> {
    let response = AppendEntriesResponse { term: Term(term), round: 1, outcome: Ok(Index(index)) };
    Input::Message(NodeId(from), Message::AppendEntriesResponse(response))
}

/// The leader of term 2. It has stored and sent its no-op, which is entry 1.
fn leader() -> Raft {
    let mut raft = start_with(Config { background_writes: false, ..Config::new(NodeId(1)) });
    step(&mut raft, 0, append(2, 1, 0, false));
    win_election(&mut raft, 0);
    raft
}

#[test]
fn acknowledgment_from_an_earlier_term_commits_nothing() {
    let mut raft = leader();
    for (term, applied) in [(1, 0), (2, 1)] {
        step(&mut raft, 0, acknowledge(2, term, 1));
        assert_eq!(raft.stats().applied, Index(applied), "term {term}");
    }
}

#[test]
fn acknowledgment_of_an_unsent_entry_is_counted_and_ignored() {
    let mut raft = leader();
    step(&mut raft, 0, acknowledge(2, 2, 2));
    assert_eq!(raft.stats().applied, Index(0));
    assert_eq!(raft.view().ignored, 1);
}

/// The leader would ignore the acknowledgment of an entry that it hasn't flushed.
#[test]
fn follower_that_catches_up_gets_only_flushed_entries() {
    let put = |id| {
        let command = Operation::put("key", "value").into();
        Input::Request(Request::Propose(RequestId(id), command, Route::Redirect))
    };
    let mut raft = leader();
    for input in [put(1), Input::Timeout(Timer::Flush), put(2)] {
        step(&mut raft, 0, input);
    }
    let last_sent = step(&mut raft, 0, acknowledge(2, 2, 1)).into_iter().find_map(|effect| {
        let Effect::Send(NodeId(2), Message::AppendEntries(request)) = effect else { return None };
        request.entries.last().map(|entry| entry.index)
    });
    assert_eq!(last_sent, Some(Index(2)));
}
