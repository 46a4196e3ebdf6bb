//! The algorithm of the *2-Host Distributed Leader-Queue System* spec (`docs/origin.md`):
//!
//! ```text
//! leader:       queue the request, or reject it if the queue is full
//!               forward it to both team leaders, and join their answers
//! team leader:  forward it to the workers of its team, and join their answers
//! worker:       answer with its name
//! everyone:     add itself to the request's hops, and never forward to a process in them
//! ```
//!
//! Calls that begin with `before_` or `after_` are hooks for the additions. You can skip them.

use std::time::Duration;

use protocol::{NodeId, Outbox, RequestId};

use crate::additions::overload::Competition;
use crate::{Caller, Forwarded, Operation, Overlay, Range, Reason, Report, Role, Task, Teams};

/// A request that has not started yet.
#[derive(Debug)]
pub(crate) struct NewRequest {
    pub(crate) id: RequestId,
    pub(crate) caller: Caller,
    pub(crate) task: Task,
    /// The processes that it has visited.
    pub(crate) hops: Vec<NodeId>,
    pub(crate) arrived: Duration,
}

/// A request that is waiting for answers.
#[derive(Debug)]
pub(crate) struct ActiveRequest {
    pub(crate) caller: Caller,
    pub(crate) operation: Operation,
    pub(crate) teams: Teams,
    pub(crate) arrived: Duration,
    pub(crate) started: Duration,
    /// The size of its payload, unless that is small.
    pub(crate) large_bytes: usize,
    pub(crate) competition: Competition,
    pub(crate) subrequests: Vec<Subrequest>,
    /// Whether this process is still working on its own part.
    pub(crate) is_working: bool,
    /// What this process adds to the answers.
    pub(crate) report: Report,
}

impl ActiveRequest {
    pub(crate) fn unanswered(&self) -> impl Iterator<Item = &Subrequest> {
        self.subrequests.iter().filter(|sent| sent.answer.is_none())
    }
}

/// A neighbor that is about to get a request, and what it is asked to do.
pub(crate) struct Target {
    pub(crate) peer: NodeId,
    pub(crate) task: Task,
}

/// A request that this process has forwarded to one neighbor.
#[derive(Debug)]
pub(crate) struct Subrequest {
    pub(crate) peer: NodeId,
    pub(crate) id: RequestId,
    pub(crate) teams: Teams,
    pub(crate) range: Range,
    pub(crate) answer: Option<Report>,
}

impl Overlay {
    /// Starts a request, or queues it, or rejects it.
    pub(crate) fn admit(&mut self, request: NewRequest, out: &mut Outbox<Self>) {
        if request.hops.contains(&self.config.me) {
            // The request has gone around a loop. Serving it would send it around again.
            let report = self.report_loop(&request.task);
            self.respond(request.caller, Ok(report), out);
        } else if self.has_free_slot(&request) && self.has_memory_for(&request, &self.queue) {
            self.after_admission(&request, out);
            self.start(request, out);
        } else if self.queue_has_room(&request) {
            // Only the leader has a queue. A request that waited further down would hold a slot in
            // every process above it.
            self.after_admission(&request, out);
            self.queue.push_back(request);
        } else {
            // In an unbounded queue, requests would wait until their clients had given up.
            self.respond(request.caller, Err(Reason::Busy), out);
        }
    }

    /// Starts queued requests, oldest first, while there are free slots.
    pub(crate) fn start_queued(&mut self, out: &mut Outbox<Self>) {
        loop {
            self.before_dequeuing(out);
            let Some(next) = self.next_in_queue() else { break };
            let request = self.queue.remove(next).expect("the request is in the queue");
            self.start(request, out);
        }
    }

    /// A worker has nobody to wait for. Any other process forwards the request.
    fn start(&mut self, request: NewRequest, out: &mut Outbox<Self>) {
        let mut active = ActiveRequest {
            caller: request.caller,
            operation: request.task.operation,
            teams: request.task.teams,
            arrived: request.arrived,
            started: self.now,
            large_bytes: 0,
            competition: Competition::default(),
            subrequests: Vec::new(),
            is_working: false,
            report: Report::default(),
        };
        self.after_start(&request, &mut active, out);
        if self.role() != Role::Worker {
            self.forward(&request, &mut active, out);
        }
        self.active.insert(request.id, active);
        self.respond_if_complete(request.id, out);
    }

    /// The children that a request hasn't visited yet.
    pub(crate) fn targets(&self, request: &NewRequest) -> Vec<Target> {
        let mut targets = Vec::new();
        for peer in self.topology.children(self.config.me, request.task.teams) {
            if !request.hops.contains(&peer) {
                // A team leader serves only its own team, or D would get the request from B and E.
                let teams = self.topology.process(peer).team.into();
                targets.push(Target { peer, task: Task { teams, ..request.task.clone() } });
            }
        }
        targets
    }

    /// Sends a request to all children at once, so that it takes only as long as the slowest one.
    fn forward(
        &mut self,
        request: &NewRequest,
        active: &mut ActiveRequest,
        out: &mut Outbox<Self>,
    ) {
        let mut targets = self.targets(request);
        self.before_forwarding(request, &mut targets, &mut active.report);
        for Target { peer, task } in targets {
            let id = self.next_request_id();
            self.subrequest_owners.insert(id, request.id);
            let range = task.part.range();
            active.subrequests.push(Subrequest {
                peer,
                id,
                teams: task.teams,
                range,
                answer: None,
            });
            let hops = [&request.hops[..], &[self.config.me]].concat();
            self.send_request(peer, Forwarded::new(id, task, hops), out);
        }
    }

    /// Records a child's answer, or the fact that there will be none.
    pub(crate) fn on_response(
        &mut self,
        from: NodeId,
        id: RequestId,
        outcome: Result<Report, Reason>,
        out: &mut Outbox<Self>,
    ) {
        let Some((owner, operation, subrequest)) = self.unanswered(from, id) else {
            // The response is late, repeated, or from the wrong neighbor.
            self.totals.ignored += 1;
            return;
        };
        let answer = outcome.unwrap_or_else(|reason| subrequest.report_failure(operation, reason));
        subrequest.answer = Some(answer);
        self.subrequest_owners.remove(&id);
        self.respond_if_complete(owner, out);
    }

    /// Continues without a child whose link has broken, because its answers will never arrive.
    pub(crate) fn on_unreachable(&mut self, peer: NodeId, out: &mut Outbox<Self>) {
        self.after_link_failure(peer, out);
        for id in self.unanswered_by(peer) {
            self.before_giving_up(peer, id, out);
            self.on_response(peer, id, Err(Reason::Unreachable), out);
        }
    }

    /// Responds once every child has answered, which frees the request's slot.
    pub(crate) fn respond_if_complete(&mut self, id: RequestId, out: &mut Outbox<Self>) {
        let active = &self.active[&id];
        if active.is_working || active.unanswered().next().is_some() {
            return;
        }
        let mut active = self.active.remove(&id).expect("the request is active");
        self.before_joining(id, &mut active, out);
        let caller = active.caller;
        let report = self.join(active);
        self.respond(caller, Ok(report), out);
    }

    /// Joins the answers in the order of the neighbors, so that the result doesn't depend on which
    /// child was fastest, and adds this process's name.
    fn join(&self, active: ActiveRequest) -> Report {
        let mut report = active.report;
        for answer in active.subrequests.into_iter().filter_map(|sent| sent.answer) {
            report.merge(answer);
        }
        if active.operation == Operation::Process {
            let name = &self.topology.process(self.config.me).name;
            let answers = &report.text;
            report.text = match self.role() {
                Role::Leader => format!("{name}|{answers}"),
                Role::TeamLeader if answers.is_empty() => format!("{name}|{name}-processed"),
                Role::TeamLeader => format!("{name}|{answers};{name}-processed"),
                Role::Worker => format!("{name}-processed"),
            };
        }
        report
    }
}
