//! A machine that loses power breaks no link; it just goes silent. Without heartbeats, every
//! request would wait for it until the deadline, and its part of each payload would be lost.
//!
//! Neighbors exchange heartbeats. One that has been silent for too long is down, and gets no
//! requests until heartbeats work in both directions again. The lesson `detour` shows a run.

use std::time::Duration;

use protocol::{NodeId, Outbox};

use crate::leader_queue::Target;
use crate::{Event, Message, Missing, Notification, Overlay, Reason, Report, Timer};

/// What the heartbeats say about a neighbor.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Liveness {
    pub(crate) last_heard: Duration,
    availability: Availability,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Availability {
    /// It accepts requests. A process that has just started assumes that its links work.
    #[default]
    Alive,
    /// It accepts no more requests but still completes earlier ones.
    Leaving,
    /// It has failed or is unreachable.
    Down,
}

impl Overlay {
    pub(crate) fn is_alive(&self, peer: NodeId) -> bool {
        self.neighbors[&peer].liveness.availability == Availability::Alive
    }

    fn is_silent(&self, peer: NodeId) -> bool {
        let last_heard = self.neighbors[&peer].liveness.last_heard;
        last_heard < self.now.saturating_sub(self.config.failure_timeout)
    }

    /// Gives up on the neighbors that have been silent for too long, and sends heartbeats to all.
    pub(crate) fn check_heartbeats(&mut self, out: &mut Outbox<Self>) {
        if !self.config.additions.heartbeats {
            return;
        }
        out.arm(Timer::Heartbeat, self.config.heartbeat);
        let silent = self.neighbors.keys().copied().filter(|&peer| self.is_silent(peer));
        for peer in silent.collect::<Vec<_>>() {
            self.on_unreachable(peer, out);
        }
        self.send_heartbeats(out);
    }

    /// Tells the neighbors to send no more requests, so that none is lost in the shutdown.
    pub(crate) fn leave(&mut self, out: &mut Outbox<Self>) {
        if self.config.additions.heartbeats {
            self.is_leaving = true;
            self.send_heartbeats(out);
        }
    }

    fn send_heartbeats(&self, out: &mut Outbox<Self>) {
        self.neighbors.keys().for_each(|&peer| self.send_heartbeat(peer, out));
    }

    fn send_heartbeat(&self, peer: NodeId, out: &mut Outbox<Self>) {
        let message = if self.is_leaving {
            Message::Leaving
        } else {
            Message::Heartbeat { two_way: !self.is_silent(peer) }
        };
        out.send(peer, message);
    }

    /// Records any sign of life. This keeps a neighbor from going down, but doesn't bring it back.
    pub(crate) fn hear(&mut self, peer: NodeId) {
        self.neighbor(peer).liveness.last_heard = self.now;
    }

    pub(crate) fn on_heartbeat(&mut self, from: NodeId, two_way: bool, out: &mut Outbox<Self>) {
        if !two_way {
            // The neighbor doesn't hear this process, so it wouldn't get its requests either.
            self.on_unreachable(from, out);
        } else if !self.is_alive(from) {
            self.neighbor(from).liveness.availability = Availability::Alive;
            out.notify(Notification::Event(Event::Up(from)));
            // The neighbor may still count this process as down.
            self.send_heartbeat(from, out);
        }
    }

    pub(crate) fn on_leaving(&mut self, from: NodeId, out: &mut Outbox<Self>) {
        if self.is_alive(from) {
            self.neighbor(from).liveness.availability = Availability::Leaving;
            out.notify(Notification::Event(Event::Left(from)));
        }
    }

    pub(super) fn mark_down(&mut self, peer: NodeId, out: &mut Outbox<Self>) {
        if !self.config.additions.heartbeats {
            // Nothing would ever mark the neighbor as alive again.
            return;
        }
        let liveness = &mut self.neighbor(peer).liveness;
        if liveness.availability != Availability::Down {
            liveness.availability = Availability::Down;
            out.notify(Notification::Event(Event::Down(peer)));
        }
    }

    /// Names the children that are down or leaving as missing, instead of waiting for them.
    pub(super) fn skip_unavailable(&self, targets: &mut Vec<Target>, report: &mut Report) {
        for Target { peer, .. } in targets.extract_if(.., |target| !self.is_alive(target.peer)) {
            report.missing.push(Missing { process: peer, reason: Reason::Unreachable, part: None });
        }
    }
}
