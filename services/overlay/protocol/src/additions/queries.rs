//! A query's result has no limit on its size or duration, so it can't travel in a `Response`. The
//! host streams it, and the protocol only decides when a query starts and which way it takes.
//!
//! Queries have slots and a queue of their own, so that long ones never hold up a `Forward`. As in
//! `fairness.rs`, the limits apply to each team. A route never changes, which is why a detour can't
//! repeat a line.

use std::time::Duration;

use protocol::{NodeId, Outbox, RequestId};

use super::fairness::Load;
use crate::leader_queue::NewRequest;
use crate::{
    Caller, Detour, Notification, OpenRequest, Operation, Overlay, Part, Report, Task, Teams,
};

/// The maximum number of running queries for each team. Each may run a program on every worker.
pub const QUERY_LIMIT: usize = 16;

/// A request to run an operation on the workers' own files.
#[derive(Debug)]
pub struct Query {
    /// The name of the operation.
    pub operation: String,
    /// The teams that take part.
    pub teams: Teams,
    /// The processes that it has visited.
    pub hops: Vec<NodeId>,
}

/// The way that a query takes from this process.
#[derive(Debug)]
pub struct Route {
    /// The neighbors to call, each with the teams that it is to serve.
    pub children: Vec<(NodeId, Teams)>,
    /// The teams that are reached without their leaders.
    pub detours: Vec<Detour>,
}

#[derive(Debug)]
pub(crate) struct OpenQuery {
    id: RequestId,
    query: Query,
    arrived: Duration,
    /// How many lines have passed, or `None` while it is queued.
    lines: Option<u64>,
}

impl Overlay {
    pub(crate) fn admit_query(&mut self, id: RequestId, query: Query, out: &mut Outbox<Self>) {
        self.queries.push(OpenQuery { id, query, arrived: self.now, lines: None });
        self.start_queries(out);
        // Every role queues, because a child may learn late that an earlier query has ended.
        if self.config.queue_limit < self.query_load(false).highest() {
            self.queries.pop();
            self.totals.rejected += 1;
            out.notify(Notification::Routed(id, None));
        }
    }

    /// Records a query's progress, and frees its slots in the teams that have finished.
    pub(crate) fn on_query_progress(
        &mut self,
        id: RequestId,
        (lines, awaited): (u64, Teams),
        out: &mut Outbox<Self>,
    ) {
        if let Some(open) = self.queries.iter_mut().find(|open| open.id == id) {
            open.lines = Some(lines);
            open.query.teams = awaited;
            self.start_queries(out);
        }
    }

    pub(crate) fn end_query(&mut self, id: RequestId, out: &mut Outbox<Self>) {
        self.queries.retain(|open| open.id != id);
        self.start_queries(out);
    }

    fn query_load(&self, is_running: bool) -> Load {
        let chosen = self.queries.iter().filter(|open| open.lines.is_some() == is_running);
        Load::of(chosen.map(|open| open.query.teams))
    }

    fn start_queries(&mut self, out: &mut Outbox<Self>) {
        let limit = QUERY_LIMIT.min(self.config.active_limit);
        let mut load = self.query_load(true);
        let mut ahead = Teams::NONE;
        for index in 0..self.queries.len() {
            let OpenQuery { id, query, lines: None, .. } = &self.queries[index] else { continue };
            if load.has_room(query.teams, ahead, limit) {
                load = load.and(query.teams);
                out.notify(Notification::Routed(*id, Some(self.route(*id, query))));
                self.queries[index].lines = Some(0);
            } else {
                ahead = ahead.union(query.teams);
            }
        }
    }

    /// A query takes the way that the spec's request would take now.
    fn route(&self, id: RequestId, Query { teams, hops, .. }: &Query) -> Route {
        let task = Task {
            operation: Operation::Process,
            teams: *teams,
            detour: true,
            part: Part::whole(<_>::default()),
            timeout: Duration::ZERO,
        };
        let caller = Caller::Local(id);
        let request = NewRequest { id, caller, task, hops: hops.clone(), arrived: self.now };
        let mut report = Report::default();
        let mut targets = self.targets(&request);
        self.skip_unavailable(&mut targets, &mut report);
        self.add_detours(&request, &mut targets, &mut report);
        let children = targets.iter().map(|target| (target.peer, target.task.teams)).collect();
        Route { children, detours: report.detours }
    }

    pub(crate) fn open_queries(&self) -> impl Iterator<Item = OpenRequest> {
        self.queries.iter().map(|OpenQuery { query, arrived, lines, .. }| OpenRequest {
            operation: query.operation.clone(),
            teams: query.teams,
            is_queued: lines.is_none(),
            age: self.now - *arrived,
            lines: *lines,
        })
    }
}
