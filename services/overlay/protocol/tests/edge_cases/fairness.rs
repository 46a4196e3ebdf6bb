//! Tests that the limits apply to each team, and to queries apart from other requests.

use std::time::Duration;

use overlay_protocol::{
    Additions, Config, Message, Notification, Operation, Overlay, Part, Query, Report, Request,
    Task, Team, Teams, Topology,
};
use protocol::{Effect, Input, NodeId, Outbox, Protocol, RequestId};
use rand::SeedableRng as _;
use rand::rngs::StdRng;

const B: NodeId = NodeId(2);
const E: NodeId = NodeId(5);

/// A leader with two slots and a queue of two.
struct Leader {
    overlay: Overlay,
    /// The subrequests that have no response yet.
    sent: Vec<(NodeId, RequestId)>,
}

impl Leader {
    fn new(fairness: bool) -> Self {
        let config = Config {
            me: NodeId(1),
            active_limit: 2,
            queue_limit: 2,
            heartbeat: Duration::from_secs(1),
            failure_timeout: Duration::from_secs(2),
            additions: Additions { fairness, ..Additions::all(true) },
        };
        let overlay = Overlay::new(config, Topology::two_hosts(), &mut StdRng::seed_from_u64(7));
        Self { overlay, sent: Vec::new() }
    }

    /// Returns what the leader does, such as `B E` for a request to both team leaders.
    fn step(&mut self, input: Input<Overlay>) -> String {
        let mut out = Outbox::default();
        self.overlay.step(Duration::ZERO, input, &mut out);
        let mut actions = Vec::new();
        for effect in out.drain() {
            if let Effect::Send(to, Message::Request(request)) = &effect {
                self.sent.push((*to, request.id));
                actions.push(if *to == B { "B" } else { "E" }.to_owned());
            } else if let Effect::Notify(Notification::Routed(id, Some(_))) = effect {
                actions.push(format!("start {}", id.0));
            } else if let Effect::Notify(Notification::Rejected(..) | Notification::Routed(..)) =
                effect
            {
                actions.push("reject".into());
            }
        }
        actions.join(" ")
    }

    fn forward(&mut self, id: u64, teams: impl Into<Teams>) -> String {
        let part = Part::whole("hello".into());
        let timeout = Duration::from_secs(9);
        let operation = Operation::Process;
        let task = Task { operation, teams: teams.into(), detour: true, part, timeout };
        self.step(Input::Request(Request::Forward(RequestId(id), task, Vec::new())))
    }

    fn respond(&mut self, from: NodeId) -> String {
        let oldest = self.sent.iter().position(|(to, _)| *to == from).expect("it has a request");
        let (_, request_id) = self.sent.remove(oldest);
        let outcome = Ok(Report::default());
        self.step(Input::Message(from, Message::Response { request_id, outcome }))
    }

    fn query(&mut self, id: u64, teams: impl Into<Teams>) -> String {
        let query = Query { operation: "search".into(), teams: teams.into(), hops: Vec::new() };
        self.step(Input::Request(Request::Query(RequestId(id), query)))
    }
}

#[test]
fn slow_team_keeps_out_the_idle_one_only_in_textbook_mode() {
    for (fairness, expected) in [(true, "E"), (false, "reject")] {
        let mut leader = Leader::new(fairness);
        let green: Vec<_> = (1..=5).map(|id| leader.forward(id, Team::Green)).collect();
        assert_eq!(green, ["B", "B", "", "", "reject"]);
        assert_eq!(leader.forward(6, Team::Pink), expected);
    }
}

#[test]
fn request_for_both_teams_frees_the_slot_of_the_team_that_has_answered() {
    let mut leader = Leader::new(true);
    let both: Vec<_> = (1..=4).map(|id| leader.forward(id, Teams::BOTH)).collect();
    assert_eq!(both, ["B E", "B E", "", ""]);
    assert_eq!([leader.respond(E), leader.respond(E)], ["", ""]);
    assert_eq!(leader.forward(5, Team::Pink), "E");
}

#[test]
fn requests_for_single_teams_do_not_starve_one_for_both() {
    let mut leader = Leader::new(true);
    for (id, team) in (1..).zip([Team::Green, Team::Green, Team::Pink, Team::Pink]) {
        leader.forward(id, team);
    }
    assert_eq!([leader.forward(5, Teams::BOTH), leader.forward(6, Team::Pink)], ["", ""]);
    assert_eq!(leader.respond(E), "");
    assert_eq!(leader.respond(B), "B E");
}

#[test]
fn long_queries_hold_up_neither_requests_nor_a_team_that_has_finished() {
    let mut leader = Leader::new(true);
    let both: Vec<_> = (1..=5).map(|id| leader.query(id, Teams::BOTH)).collect();
    assert_eq!(both, ["start 1", "start 2", "", "", "reject"]);
    assert_eq!(leader.forward(1, Teams::BOTH), "B E");
    for id in [1, 2] {
        let progress = Request::QueryProgress(RequestId(id), (0, Team::Green.into()));
        assert_eq!(leader.step(Input::Request(progress)), "");
    }
    assert_eq!(leader.query(6, Team::Pink), "start 6");
    assert_eq!(leader.step(Input::Request(Request::EndQuery(RequestId(1)))), "start 3");
}
