//! Passes a query on to the children, and merges their lines into one stream.
//!
//! A process calls its children as a client would call it, each on a connection of its own. It
//! reads from them only when its own reader wants more. HTTP/2 therefore slows the workers down to
//! the client's pace, and cancels their calls when the client leaves.

use std::future::pending;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use chassis::client::channel::{reason, transport_error};
use chassis::status::invalid;
use chassis::telemetry::{Span, names};
use chassis::{Inbox, time_left};
use futures_util::stream::{once, unfold};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use overlay_protocol::{MAX_TIMEOUT, Overlay, Query, Request, Role, Route, Teams, Topology};
use prost::Message as _;
use proto::ensemble::overlay::v1 as pb;
use proto::ensemble::overlay::v1::overlay_service_client::OverlayServiceClient;
use proto::ensemble::overlay::v1::query_response::Content;
use proto::ensemble::overlay::v1::worker_report::Outcome;
use protocol::{Input, NodeId, RequestId};
use tokio::time::{Instant, Interval, interval, sleep_until, timeout, timeout_at};
use tokio_stream::StreamMap;
use tonic::{Code, Status};

use super::{CLIENT_ROUND_TRIP, Service, overloaded, stopping, wire};

/// The maximum size of a request, in bytes.
const REQUEST_LIMIT: usize = 64 << 10;
/// The longest name of a file, in bytes.
const NAME_LIMIT: usize = 255;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a child may be down before its part of a query is given up. A query can't be routed
/// again, and its own load may delay the heartbeats.
const DOWN_LIMIT: Duration = Duration::from_secs(10);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(crate) type Responses = Pin<Box<dyn Stream<Item = Result<pb::QueryResponse, Status>> + Send>>;
/// The messages of one child, or of this worker's own operation, and then how they ended.
type Branch = Pin<Box<dyn Stream<Item = Result<pb::QueryResponse, Ending>> + Send>>;
/// The outcome for the workers that a branch has not reported on, and the reason for it.
type Ending = (Outcome, String);

/// A query's slot in the protocol, which is freed when this is dropped.
pub(super) struct Slot {
    pub(super) id: RequestId,
    pub(super) inbox: Inbox<Overlay>,
}

impl Drop for Slot {
    fn drop(&mut self) {
        let inbox = self.inbox.clone();
        let end = Input::Request(Request::EndQuery(self.id));
        tokio::spawn(async move { inbox.put(end).await });
    }
}

impl Service {
    pub(super) async fn start_query(
        &self,
        call: tonic::Request<pb::QueryRequest>,
    ) -> Result<Responses, Status> {
        // Each process keeps a margin, so that its summary arrives before its caller gives up.
        let with_margin =
            |left: Duration| Instant::now() + (left - CLIENT_ROUND_TRIP.min(left / 3));
        let deadline = time_left(call.metadata()).map(with_margin);
        let (_, _, mut request) = call.into_parts();
        let query = self.parse_query(&request)?;
        let teams = query.teams;
        let admission = self.calls.queries.call(|id| Request::Query(id, query));
        let longest_wait = Instant::now() + MAX_TIMEOUT;
        let admitted = timeout_at(deadline.unwrap_or(longest_wait).min(longest_wait), admission);
        let admitted = admitted.await.map_err(|_| overloaded(RETRY_DELAY))?;
        let (slot, Route { children, detours }) = admitted.ok_or_else(stopping)??;

        let mut gather = Gather {
            slot,
            topology: self.topology.clone(),
            branches: StreamMap::new(),
            workers: self.expected_workers(teams, &children),
            detours: detours.into_iter().map(|it| wire::detour(it, &self.topology)).collect(),
            progress: interval(PROGRESS_INTERVAL),
            span: Span::current(),
        };
        let is_for_client = request.hops.is_empty();
        request.hops.push(self.name(self.me).to_owned());
        for (child, teams) in children {
            let teams = teams.iter().map(|team| wire::team_number(team).into()).collect();
            let responses =
                self.call(child, pb::QueryRequest { teams, ..request.clone() }, deadline);
            gather.branches.insert(child, self.branch(child, responses, deadline));
        }
        if let Some(operations) = &self.operations {
            let end = deadline.map(|deadline| with_margin(deadline.duration_since(Instant::now())));
            let responses = operations.start(request.operation, request.arguments, end);
            gather.branches.insert(self.me, self.branch(self.me, responses, deadline));
        }
        Ok(Box::pin(unfold(Some(gather), move |gather| async move {
            let mut gather = gather?;
            Some(match gather.next_lines().await {
                Some(lines) if is_for_client => (Ok(prefer_text(lines)), Some(gather)),
                Some(lines) => (Ok(lines), Some(gather)),
                None => (Ok(gather.into_summary()), None),
            })
        })))
    }

    fn parse_query(&self, request: &pb::QueryRequest) -> Result<Query, Status> {
        if self.shutdown.is_requested() {
            return Err(stopping());
        }
        if !(1..=NAME_LIMIT).contains(&request.operation.len()) {
            return Err(invalid("operation", "expected a name, such as `search`"));
        }
        // The hops and the teams change on the way, so they don't count.
        let arguments = pb::QueryRequest { arguments: request.arguments.clone(), ..<_>::default() };
        if REQUEST_LIMIT < arguments.encoded_len() {
            return Err(invalid("arguments", "must be at most 64 KiB long in all"));
        }
        let hops = wire::hops(&request.hops, &self.topology)?;
        if hops.contains(&self.me) {
            return Err(invalid("hops", "the query has already visited this process"));
        }
        let chosen = request.teams.iter().map(|team| self.teams(wire::team(*team)?));
        let chosen: Teams = chosen.collect::<Result<_, Status>>()?;
        let teams = if chosen == Teams::NONE { self.teams(None)? } else { chosen };
        Ok(Query { operation: request.operation.clone(), teams, hops })
    }

    /// Lists every worker of these teams, whether or not the route reaches it.
    fn expected_workers(&self, teams: Teams, children: &[(NodeId, Teams)]) -> Vec<Worker> {
        let below = |id, teams| match self.topology.process(id).role {
            Role::Worker => vec![id],
            Role::Leader | Role::TeamLeader => self.topology.children(id, teams).collect(),
        };
        let own = self.operations.as_ref().map(|_| self.me);
        let mut workers = Vec::new();
        for usual in self.topology.children(self.me, teams).chain(own) {
            for id in below(usual, self.topology.process(usual).team.into()) {
                let reaches = |(child, teams): &&(_, _)| below(*child, *teams).contains(&id);
                let branch = children.iter().find(reaches).map(|(child, _)| *child).or(own);
                let mut report =
                    pb::WorkerReport { worker: self.name(id).into(), ..<_>::default() };
                if branch.is_none() {
                    report.set_outcome(Outcome::Missing);
                    report.reason = format!("{} is unreachable", self.name(usual));
                }
                workers.push(Worker { id, branch, report });
            }
        }
        workers.sort_by_key(|worker| worker.id);
        workers.dedup_by_key(|worker| worker.id);
        workers
    }

    fn call(&self, child: NodeId, query: pb::QueryRequest, deadline: Option<Instant>) -> Responses {
        let address = self.peers.address(child).unwrap_or_default();
        let connector = self.connector.clone();
        let calling = async move {
            let connected = connector.connect(&address, CONNECT_TIMEOUT).await;
            let channel = connected.map_err(|error| Status::from_error(error.into()))?;
            let mut request = tonic::Request::new(query);
            if let Some(deadline) = deadline {
                request.set_timeout(deadline.duration_since(Instant::now()));
            }
            Ok::<_, Status>(OverlayServiceClient::new(channel).query(request).await?.into_inner())
        };
        Box::pin(once(Span::current().scope(calling)).try_flatten())
    }

    /// Ends the responses early at the deadline, or when the heartbeats show that their sender
    /// stays down. A frozen process would otherwise keep the query waiting.
    fn branch(&self, from: NodeId, responses: Responses, deadline: Option<Instant>) -> Branch {
        let mut down = self.down.subscribe();
        let cut = Box::pin(async move {
            let late = async {
                match deadline {
                    Some(deadline) => sleep_until(deadline).await,
                    None => pending().await,
                }
            };
            let lost = async {
                while down.wait_for(|down| down.contains(&from)).await.is_ok() {
                    let returns = down.wait_for(|down| !down.contains(&from));
                    if !timeout(DOWN_LIMIT, returns).await.is_ok_and(|it| it.is_ok()) {
                        break;
                    }
                }
            };
            tokio::select! {
                () = late => "ran out of time",
                () = lost => "is unreachable",
            }
        });
        let name = self.name(from).to_owned();
        let is_worker = self.topology.process(from).role == Role::Worker;
        Box::pin(unfold((responses, cut, name), move |(mut responses, mut cut, name)| async move {
            let next = tokio::select! {
                biased;
                problem = &mut cut => Err((Outcome::Missing, format!("{name} {problem}"))),
                next = responses.next() => match next {
                    Some(next) => next.map_err(|status| explain(&status, &name, is_worker)),
                    // Only a worker of the user's own ends without a summary.
                    None if is_worker => Err((Outcome::Succeeded, String::new())),
                    None => Err((Outcome::Missing, format!("{name} sent no summary"))),
                },
            };
            Some((next, (responses, cut, name)))
        }))
    }
}

fn explain(status: &Status, name: &str, is_worker: bool) -> Ending {
    let reason = reason(status);
    if status.code() == Code::Unimplemented {
        (Outcome::Missing, format!("{name} does not serve Query"))
    } else if transport_error(status).is_some() {
        (Outcome::Missing, format!("{name} is unreachable: {reason}"))
    } else if is_worker && ![Code::Unavailable, Code::ResourceExhausted].contains(&status.code()) {
        (Outcome::Failed, reason)
    } else {
        (Outcome::Missing, format!("{name} refused the query: {reason}"))
    }
}

struct Worker {
    id: NodeId,
    /// The branch that its lines come from, until its outcome is known.
    branch: Option<NodeId>,
    report: pb::WorkerReport,
}

/// A running query.
struct Gather {
    slot: Slot,
    topology: Arc<Topology>,
    branches: StreamMap<NodeId, Branch>,
    workers: Vec<Worker>,
    detours: Vec<pb::Detour>,
    progress: Interval,
    span: Span,
}

impl Gather {
    /// Returns the next lines of any worker, or `None` when all branches have ended.
    async fn next_lines(&mut self) -> Option<pb::QueryResponse> {
        loop {
            let (from, next) = tokio::select! {
                next = self.branches.next() => next?,
                _ = self.progress.tick() => {
                    self.report_progress().await;
                    continue;
                }
            };
            match next {
                Ok(pb::QueryResponse { content: Some(Content::Summary(summary)), .. }) => {
                    let name = &self.topology.process(from).name;
                    let ending = (Outcome::Missing, format!("{name} did not report on it"));
                    self.close(from, &summary.workers, &ending);
                }
                Ok(lines) => match self.count(from, lines) {
                    Some(lines) => return Some(lines),
                    None => continue,
                },
                Err(ending) => self.close(from, &[], &ending),
            }
            self.report_progress().await;
        }
    }

    /// Adds lines to their worker's report. A worker only has to fill in the content.
    fn count(&mut self, from: NodeId, mut message: pb::QueryResponse) -> Option<pb::QueryResponse> {
        let sent = |worker: &&mut Worker| {
            worker.branch == Some(from)
                && (worker.id == from || worker.report.worker == message.worker)
        };
        let report = &mut self.workers.iter_mut().find(sent)?.report;
        let content = message.content.as_mut().filter(|content| !bytes(content).is_empty())?;
        if message.lines == 0 {
            match content {
                Content::Text(text) if !text.ends_with('\n') => text.push('\n'),
                Content::Binary(it) if !it.ends_with(b"\n") => {
                    *it = [it, &b"\n"[..]].concat().into()
                }
                Content::Text(_) | Content::Binary(_) | Content::Summary(_) => (),
            }
            message.lines = memchr::memchr_iter(b'\n', bytes(content)).count() as u64;
        }
        report.lines = report.lines.saturating_add(message.lines);
        report.bytes += bytes(content).len() as u64;
        message.worker.clone_from(&report.worker);
        Some(message)
    }

    /// Ends a branch, which gives each of its workers an outcome.
    fn close(&mut self, from: NodeId, reports: &[pb::WorkerReport], (outcome, reason): &Ending) {
        self.branches.remove(&from);
        for Worker { branch, report, .. } in &mut self.workers {
            if branch.take_if(|branch| *branch == from).is_none() {
                continue;
            }
            if let Some(given) = reports.iter().find(|given| given.worker == report.worker) {
                *report =
                    pb::WorkerReport { lines: report.lines, bytes: report.bytes, ..given.clone() };
            } else {
                report.set_outcome(*outcome);
                report.reason.clone_from(reason);
            }
        }
    }

    async fn report_progress(&mut self) {
        let lines = self.workers.iter().map(|it| it.report.lines).fold(0, u64::saturating_add);
        let awaited = self.workers.iter().filter(|worker| worker.branch.is_some());
        let teams = awaited.map(|worker| self.topology.process(worker.id).team.into()).collect();
        let progress = Request::QueryProgress(self.slot.id, (lines, teams));
        self.slot.inbox.put(Input::Request(progress)).await;
    }

    fn into_summary(self) -> pb::QueryResponse {
        let workers: Vec<_> = self.workers.into_iter().map(|worker| worker.report).collect();
        let lacking = workers.iter().filter(|report| report.outcome() != Outcome::Succeeded);
        let lacking: Vec<_> =
            lacking.map(|report| format!("{} {:?}", report.worker, report.outcome())).collect();
        if !lacking.is_empty() {
            self.span.set_attribute(names::MISSING, lacking.join(", "));
        }
        let summary =
            pb::QuerySummary { complete: lacking.is_empty(), workers, detours: self.detours };
        pb::QueryResponse { content: Some(Content::Summary(summary)), ..<_>::default() }
    }
}

/// Lines reach the client as text if they can, because tools such as grpcurl show bytes in Base64.
/// Until then they travel as bytes, which a process passes on without copying them.
fn prefer_text(message: pb::QueryResponse) -> pb::QueryResponse {
    let Some(Content::Binary(lines)) = message.content else { return message };
    let content = String::from_utf8(lines.into())
        .map_or_else(|it| Content::Binary(it.into_bytes().into()), Content::Text);
    pb::QueryResponse { content: Some(content), ..message }
}

fn bytes(content: &Content) -> &[u8] {
    match content {
        Content::Text(text) => text.as_bytes(),
        Content::Binary(bytes) => bytes,
        Content::Summary(_) => &[],
    }
}
