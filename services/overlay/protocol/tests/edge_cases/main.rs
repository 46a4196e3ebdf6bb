//! Tests with invalid messages, unknown processes and unusual topologies.

mod fairness;

use std::time::Duration;

use overlay_protocol::{
    Additions, Config, Event, Forwarded, Message, Notification, Operation, Overlay, PAYLOAD_LIMIT,
    Part, ProcessInfo, Report, Request, Role, Task, Team, Teams, Timer, Topology, WordCount,
};
use protocol::{Effect, Input, NodeId, Outbox, Protocol, RequestId};
use rand::SeedableRng;
use rand::rngs::StdRng;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);
const E: NodeId = NodeId(5);

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

fn process(me: NodeId, topology: Topology) -> Overlay {
    let config = Config {
        me,
        active_limit: 100,
        queue_limit: 200,
        heartbeat: ms(500),
        failure_timeout: ms(2_000),
        additions: Additions::all(true),
    };
    Overlay::new(config, topology, &mut StdRng::seed_from_u64(7))
}

fn task(operation: Operation) -> Task {
    let part = Part::whole(b"three short words"[..].into());
    let teams = Teams::BOTH;
    let timeout = ms(1_000);
    Task { operation, teams, detour: true, part, timeout }
}

fn step(process: &mut Overlay, input: Input<Overlay>) -> Vec<Effect<Overlay>> {
    let mut out = Outbox::default();
    process.step(ms(1_000), input, &mut out);
    out.drain().collect()
}

#[test]
fn silence_counts_only_while_the_process_runs() {
    let mut leader = process(A, Topology::two_hosts());
    step(&mut leader, Input::Message(B, Message::Heartbeat { two_way: true }));
    leader.on_resume(ms(60_000));
    for (now, is_down) in [(ms(62_500), false), (ms(63_500), true)] {
        let mut out = Outbox::default();
        leader.step(now, Input::Timeout(Timer::Heartbeat), &mut out);
        let reports_down = out
            .drain()
            .any(|effect| matches!(effect, Effect::Notify(Notification::Event(Event::Down(B)))));
        assert_eq!(reports_down, is_down, "at {now:?}");
    }
}

#[test]
fn neighbor_behind_a_long_message_is_not_silent() {
    let mut leader = process(A, Topology::two_hosts());
    step(&mut leader, Input::Transferring(E));
    leader.step(ms(2_500), Input::Timeout(Timer::Heartbeat), &mut Outbox::default());
    assert_eq!(leader.view().neighbors, [("B".into(), false), ("E".into(), true)]);
}

#[test]
fn responses_and_cancellations_from_other_processes_are_ignored() {
    let mut leader = process(A, Topology::two_hosts());
    let request = Request::Forward(RequestId(1), task(Operation::Process), Vec::new());
    let sent = step(&mut leader, Input::Request(request)).into_iter().filter_map(|effect| {
        let Effect::Send(to, Message::Request(request)) = effect else { return None };
        Some((to, request.id))
    });
    let subrequests: Vec<_> = sent.collect();
    let [(B, b_request), (E, e_request)] = subrequests[..] else { panic!("{subrequests:?}") };
    let ignored = leader.view().totals.ignored;
    let response = |request_id| Message::Response { request_id, outcome: Ok(Report::default()) };
    for (from, request_id) in
        [(B, e_request), (E, b_request), (C, b_request), (B, RequestId(b_request.0 ^ 1))]
    {
        let effects = step(&mut leader, Input::Message(from, response(request_id)));
        assert!(effects.is_empty(), "{from} {request_id:?}");
        assert!(step(&mut leader, Input::Message(from, Message::Cancel(RequestId(1)))).is_empty());
    }
    assert_eq!(leader.view().totals.ignored, ignored + 8);
    assert_eq!(leader.view().active, 1);
    for (from, request_id) in subrequests {
        step(&mut leader, Input::Message(from, response(request_id)));
    }
    assert_eq!(leader.view().totals.completed, 1);
}

#[test]
fn messages_from_unknown_processes_are_ignored() {
    let mut leader = process(A, Topology::two_hosts());
    let request =
        Message::Request(Forwarded::new(RequestId(1), task(Operation::Process), vec![NodeId(9)]));
    for message in [request, Message::Heartbeat { two_way: false }] {
        assert!(step(&mut leader, Input::Message(NodeId(9), message)).is_empty());
    }
    assert!(step(&mut leader, Input::Unreachable(NodeId(9))).is_empty());
    assert_eq!((leader.view().active, leader.view().totals.ignored), (0, 3));
}

#[test]
fn request_for_the_end_of_an_oversized_payload_is_ignored() {
    let mut leader = process(A, Topology::two_hosts());
    let part = Part { offset: u64::MAX - 1023, total: u64::MAX, bytes: vec![0; 1023].into() };
    let task = Task { part, ..task(Operation::Digest) };
    let request = Message::Request(Forwarded::new(RequestId(1), task, Vec::new()));
    assert!(step(&mut leader, Input::Message(B, request)).is_empty());
    assert_eq!(leader.view().totals.ignored, 1);
}

#[test]
fn large_requests_wait_for_memory_and_small_ones_pass_them() {
    let mut leader = process(A, Topology::two_hosts());
    let large = Part::whole(vec![0; PAYLOAD_LIMIT].into());
    let small = task(Operation::Process).part;
    for (id, part) in (0..).zip(vec![large; 30].into_iter().chain([small])) {
        let task = Task { part, ..task(Operation::Process) };
        step(&mut leader, Input::Request(Request::Forward(RequestId(id), task, Vec::new())));
    }
    let view = leader.view();
    assert_eq!((view.active, view.queued, view.totals.rejected), (4 + 1, 16, 10));
}

#[test]
fn forged_word_counts_do_not_overflow() {
    let count = WordCount { lines: u64::MAX, words: u64::MAX, bytes: u64::MAX };
    let mut report = Report { count, ..Report::default() };
    report.merge(report.clone());
    assert_eq!(report.count, count);
}

#[test]
fn team_leader_without_workers_reports_the_part_as_missing() {
    let info = |name: &str, role, neighbors: &[NodeId]| ProcessInfo {
        name: name.into(),
        role,
        team: Team::Green,
        host: 1,
        neighbors: neighbors.to_vec(),
    };
    let leader = info("A", Role::Leader, &[B]);
    let team_leader = info("B", Role::TeamLeader, &[A]);
    let mut team_leader =
        process(B, Topology { processes: [(A, leader), (B, team_leader)].into() });
    let task = task(Operation::WordCount);
    let range = task.part.range();
    let effects =
        step(&mut team_leader, Input::Request(Request::Forward(RequestId(1), task, vec![])));
    let names_part = |effect: &Effect<Overlay>| {
        matches!(effect, Effect::Notify(Notification::Completed(_, report))
            if report.missing.len() == 1 && report.missing[0].part == Some(range))
    };
    assert!(effects.iter().any(names_part), "{effects:?}");
}
