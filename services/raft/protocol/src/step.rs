//! A server's table of contents: which rule handles each input.
//!
//! The `handle_*` methods wrap a rule from Figure 2 with the additions that run before it, after
//! it, or in its place.

use std::time::Duration;

use protocol::{Input, LinkReport, NodeId, Outbox, Protocol};

use crate::{
    AppendEntries, AppendEntriesResponse, Message, Notification, Raft, Record, Request,
    RequestVote, Role, StateMachine, Timer, View,
};

impl<S: StateMachine> Protocol for Raft<S> {
    type Message = Message<S>;
    type Timer = Timer;
    type Request = Request<S>;
    type Notification = Notification<S>;
    type Record = Record<S>;
    type View = View<S::Summary>;

    const USES_HINTS: bool = true;

    #[inline(never)]
    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        self.now = now;
        match input {
            Input::Start => self.start(out),
            Input::Message(from, message) => self.on_message(from, message, out),
            Input::Unreachable(peer) => self.on_unreachable(peer, out),
            Input::Transferring(peer) => self.on_transferring(peer, out),
            Input::Synced(count) => self.on_synced(count, out),
            Input::Timeout(timer) => self.on_timeout(timer, out),
            Input::Request(request) => self.on_request(request, out),
        }
    }

    fn on_resume(&mut self, duration: Duration) {
        self.discount_suspension(duration);
    }

    fn set_links(&mut self, report: &LinkReport) {
        self.links.clone_from(report);
    }

    fn members(&self) -> Vec<NodeId> {
        self.voters().collect()
    }

    fn view(&self) -> Self::View {
        self.view_at(self.now)
    }

    fn view_at(&self, now: Duration) -> Self::View {
        self.build_view(now)
    }
}

impl<S: StateMachine> Raft<S> {
    fn on_message(&mut self, from: NodeId, message: Message<S>, out: &mut Outbox<Self>) {
        if self.is_message_invalid(&message) {
            return self.count_ignored();
        }
        match message {
            Message::RequestVote(request) if request.pre_vote => {
                self.on_pre_vote(from, request, out)
            }
            Message::RequestVoteResponse(response) if response.pre_vote => {
                self.on_pre_vote_response(from, response, out)
            }
            Message::RequestVote(request) => self.handle_request_vote(from, request, out),
            Message::RequestVoteResponse(response) => {
                self.on_request_vote_response(from, response, out)
            }
            Message::AppendEntries(request) => self.handle_append_entries(from, request, out),
            Message::AppendEntriesResponse(response) => {
                self.handle_append_entries_response(from, response, out)
            }
            Message::InstallSnapshot(request) => self.on_install_snapshot(from, request, out),
            Message::InstallSnapshotResponse(response) => {
                self.on_install_snapshot_response(from, response, out)
            }
            Message::TimeoutNow { term } => self.on_timeout_now(from, term, out),
            Message::Propose(term, request_id, command) => {
                self.on_forwarded_proposal(from, request_id, term, command, out)
            }
            Message::ProposeRejected(request_id, error) => {
                self.on_proposal_rejected(request_id, error, out)
            }
            Message::ReadIndex(request_id) => self.on_read_index(from, request_id, out),
            Message::ReadIndexResponse(request_id, outcome) => {
                self.on_read_index_response(from, request_id, outcome, out)
            }
            Message::ConfChange(request_id, change) => {
                self.on_forwarded_conf_change(from, request_id, change, out)
            }
            Message::ConfChangeResponse(request_id, outcome) => {
                self.on_forwarded_response(from, request_id, outcome, out)
            }
        }
    }

    fn on_request(&mut self, request: Request<S>, out: &mut Outbox<Self>) {
        match request {
            Request::Propose(request_id, command, route) => {
                self.on_proposal(request_id, command, route, out)
            }
            Request::Read(request_id, query, route) => self.on_read(request_id, query, route, out),
            Request::StaleRead(request_id, query) => self.execute_query(request_id, &query, out),
            Request::ConfChange(request_id, change, route) => {
                self.on_conf_change(request_id, change, route, out)
            }
            Request::Compact(request_id) => {
                if self.can_compact() {
                    self.take_snapshot(out);
                    self.trim_log(0, self.last_applied);
                }
                out.notify(Notification::Done(request_id));
            }
            Request::Bootstrap => self.on_bootstrap(out),
            Request::Cancel(request_id) => self.cancel(request_id),
        }
    }

    /// A leader resends what may be lost; a follower may start an election soon.
    fn on_unreachable(&mut self, peer: NodeId, out: &mut Outbox<Self>) {
        if let Some(progress) = self.progress(peer) {
            progress.is_connected = false;
            progress.restart_probe();
        } else if self.leader == Some(peer) {
            self.fail_forwarded(out);
            self.expect_lost_proposals();
            self.on_leader_unreachable(out);
        } else if self.leader.is_none() && self.voted_for == Some(peer) {
            self.on_leader_unreachable(out);
        }
    }

    fn on_timeout(&mut self, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Election => self.handle_election_timeout(out),
            Timer::Heartbeat => self.handle_heartbeat_timeout(out),
            Timer::Flush => self.handle_flush(out),
            Timer::Commit => self.broadcast_commit_index(out),
            Timer::Expiry => self.on_expiry(out),
            Timer::Transfer => self.on_transfer_timeout(out),
        }
    }

    /// Schedules a flush after the inputs that are already queued, so that their effects share
    /// messages.
    pub(crate) fn arm_flush(&mut self, out: &mut Outbox<Self>) {
        if !self.flush_armed {
            self.flush_armed = true;
            out.arm(Timer::Flush, Duration::ZERO);
        }
    }

    fn handle_request_vote(&mut self, from: NodeId, request: RequestVote, out: &mut Outbox<Self>) {
        if self.sticks_to_leader(request) || self.is_blank() {
            self.respond_to_candidate(from, false, out);
        } else {
            self.on_request_vote(from, request, out);
        }
    }

    fn handle_append_entries(
        &mut self,
        from: NodeId,
        request: AppendEntries<S>,
        out: &mut Outbox<Self>,
    ) {
        let term = request.term;
        self.on_append_entries(from, request, out);
        if term == self.current_term {
            self.on_leader_heard();
        }
        self.retry_forwarded(from, out);
    }

    fn handle_append_entries_response(
        &mut self,
        from: NodeId,
        response: AppendEntriesResponse,
        out: &mut Outbox<Self>,
    ) {
        self.on_append_entries_response(from, response, out);
        if response.term == self.current_term {
            self.promote_when_caught_up(from, out);
            self.request_election_when_ready(from, out);
        }
    }

    fn handle_election_timeout(&mut self, out: &mut Outbox<Self>) {
        if self.waits_for_busy_leader(out) {
            return;
        }
        self.set_leader(None, out);
        self.on_leader_silent();
        if !self.can_be_candidate() || self.is_blank() || self.gives_up_election() {
            self.role = Role::Follower;
            self.draw_election_timeout();
            self.reset_election_timer(out);
        } else if self.config.pre_vote {
            self.start_pre_vote(out);
        } else {
            self.start_election(false, out);
        }
    }

    fn handle_heartbeat_timeout(&mut self, out: &mut Outbox<Self>) {
        let has_lost_quorum = self.check_quorum();
        if has_lost_quorum {
            return self.become_follower(self.current_term, None, out);
        }
        if let Some(target) = self.closer_voter() {
            return self.hand_over(target, out);
        }
        self.start_round();
        if self.config.pipelining {
            // With pipelining, only a rejection makes the leader resend entries.
            self.send_heartbeats(out);
        } else {
            self.on_heartbeat_timeout(out);
        }
        self.serve_confirmed_reads(out);
    }

    fn handle_flush(&mut self, out: &mut Outbox<Self>) {
        self.flush_armed = false;
        let Role::Leader(_) = self.role else { return self.request_read_index(out) };
        if self.needs_read_round() {
            self.start_read_round(out);
        } else {
            self.flush_as_leader(out);
        }
        self.serve_confirmed_reads(out);
    }
}
