//! The hooks that `figure_2/` calls. Each hook lists, in order, what the additions and the paper's
//! later sections do at that point. Work that can happen before or after a whole rule doesn't need
//! a hook, and is in `step.rs`.

use std::sync::Arc;

use protocol::{NodeId, Outbox};

use crate::proposal::Origin;
use crate::{
    AppendEntries, Entry, Mismatch, Notification, Raft, Role, ServerEvent, StateMachine, Time,
    Timer,
};

// All servers.
impl<S: StateMachine> Raft<S> {
    pub(crate) fn before_entry_applied(&mut self, entry: &Entry<S>, out: &mut Outbox<Self>) {
        self.allow_for_applying(entry);
        self.release_uncommitted(entry);
        self.schedule_commit_broadcast(out);
        self.report_committed_members(entry, out);
        self.end_backoff(entry.term);
    }

    pub(crate) fn after_apply(&mut self, out: &mut Outbox<Self>) {
        self.drop_old_configurations();
        self.serve_applied_reads(out);
        self.compact_when_due(out);
        if let Role::Leader(_) = self.role {
            self.arm_expiry_timer(out);
            self.complete_change(out);
            self.resume_after_commit(out);
        }
    }

    pub(crate) fn after_leader_set(&mut self, old_leader: Option<NodeId>, out: &mut Outbox<Self>) {
        self.leader_disconnected = false;
        if self.leader == old_leader {
            return;
        }
        self.fail_forwarded(out);
        let term = self.current_term;
        if let Some(leader) = self.leader {
            self.complete_transfer(leader, out);
            if leader != self.config.me {
                out.notify(Notification::Event(ServerEvent::BecameFollower(leader, term)));
            }
        } else if old_leader != Some(self.config.me) {
            out.notify(Notification::Event(ServerEvent::LostLeader(term)));
        }
    }
}

// Followers. `time` is the leader's time in the AppendEntries request.
impl<S: StateMachine> Raft<S> {
    pub(crate) fn before_rejection(&mut self, mismatch: &mut Mismatch, time: Time) {
        self.follow_clock(time);
        self.describe_conflict(mismatch);
    }

    pub(crate) fn after_entries_stored(
        &mut self,
        entries: &[Arc<Entry<S>>],
        has_deleted: bool,
        time: Time,
        out: &mut Outbox<Self>,
    ) {
        self.notify_if_members_changed(has_deleted, entries, out);
        self.follow_clock(time);
    }
}

// Leaders.
impl<S: StateMachine> Raft<S> {
    pub(crate) fn after_election(&mut self, out: &mut Outbox<Self>) {
        self.begin_term(out);
        self.start_round();
        // A single voter confirms the round by itself, which starts its lease.
        self.serve_confirmed_reads(out);
    }

    pub(crate) fn before_append(&mut self, entry: &mut Entry<S>, origin: Option<Origin>) {
        entry.time = self.time();
        entry.forwarded_by = origin.and_then(Origin::forwarded_by);
        self.track_uncommitted(entry, origin);
    }

    pub(crate) fn before_send(&mut self, peer: NodeId, request: &mut AppendEntries<S>) {
        request.time = self.time();
        let Role::Leader(leader) = &mut self.role else { return };
        request.round = leader.reads.round;
        let Some(progress) = leader.progress.get_mut(&peer) else { return };
        progress.sent_commit = request.leader_commit;
        progress.advance_pipeline(&request.entries, &self.config);
    }

    pub(crate) fn after_rejection(&mut self, from: NodeId, mismatch: Mismatch) {
        if let Some(progress) = self.progress(from) {
            progress.stop_pipeline();
        }
        self.skip_conflicting_term(from, mismatch);
    }

    /// Runs for every response in the current term, once `nextIndex` and `matchIndex` are updated.
    pub(crate) fn after_progress(&mut self, from: NodeId, round: u64, out: &mut Outbox<Self>) {
        self.on_member_heard(from);
        self.continue_snapshot(from, round, out);
        self.on_round_acknowledged(from, round, out);
    }

    pub(crate) fn before_step_down(&mut self, out: &mut Outbox<Self>) {
        self.follow_clock(self.time());
        out.disarm(Timer::Commit);
        out.disarm(Timer::Expiry);
        out.notify(Notification::Event(ServerEvent::SteppedDown(self.current_term)));
        self.reject_waiting_requests(out);
    }
}
