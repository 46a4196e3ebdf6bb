//! Snapshots: taking them, sending them in pieces, and installing received ones (section 5).

use std::collections::{BTreeMap, VecDeque};
use std::iter::Peekable;
use std::sync::Arc;

use protocol::{NodeId, Outbox};

use crate::log::Log;
use crate::progress::SendMode;
use crate::store::{Assembly, Parts};
use crate::{
    Configuration, Index, Message, Notification, Occurrence, Piece, Raft, Record, Refusal,
    Snapshot, Term,
};

/// The maximum number of unacknowledged pieces.
const PIECES_LIMIT: usize = 8;
/// The smallest log, in bytes, that triggers a snapshot.
const MIN_LOG_BYTES: usize = 4 << 20;
/// The largest log before a snapshot, in bytes, however large the store is.
const MAX_LOG_BYTES: usize = 64 << 20;
/// A snapshot keeps this fraction of the log, so that lagging members can catch up from it.
const KEPT_DIVISOR: usize = 4;

#[derive(Debug)]
pub(crate) struct OutgoingSnapshot {
    pub(crate) last: (Index, Term),
    configuration: Option<Arc<Configuration>>,
    parts: Peekable<Parts>,
    /// The next piece that the member needs; the first in `window`.
    wanted: u64,
    /// Unacknowledged pieces, and whether each is the last.
    window: VecDeque<(Piece, bool)>,
    /// The number of pieces in the window that were sent.
    sent: usize,
    /// Whether a piece was acknowledged since the last heartbeat.
    progressed: bool,
    /// Whether the member requested an earlier piece since the last heartbeat.
    restarted: bool,
}

impl OutgoingSnapshot {
    fn new(snapshot: &Snapshot) -> Self {
        Self {
            last: snapshot.last,
            configuration: Some(snapshot.configuration.clone()),
            parts: snapshot.store.parts().peekable(),
            wanted: 0,
            window: VecDeque::new(),
            sent: 0,
            progressed: true,
            restarted: false,
        }
    }

    fn on_acknowledged(&mut self, wanted: u64) {
        self.restarted |= wanted < self.wanted;
        while self.wanted < wanted && self.sent > 0 {
            self.window.pop_front();
            self.sent -= 1;
            self.wanted += 1;
            self.progressed = true;
        }
    }

    fn next(&mut self, term: Term) -> Option<Message> {
        if self.sent == self.window.len() && self.window.len() < PIECES_LIMIT {
            let piece = match self.configuration.take() {
                Some(configuration) => Piece::Configuration(configuration),
                None => Piece::Store(self.parts.next()?),
            };
            let done = self.parts.peek().is_none();
            self.window.push_back((piece, done));
        }
        let (piece, done) = self.window.get(self.sent)?.clone();
        let number = self.wanted + self.sent as u64;
        self.sent += 1;
        Some(Message::InstallSnapshot { term, last: self.last, number, piece, done })
    }
}

#[derive(Debug, Default)]
pub(crate) struct IncomingSnapshot {
    last: (Index, Term),
    wanted: u64,
    configuration: Option<Arc<Configuration>>,
    assembly: Assembly,
    /// Pieces that arrived out of order, and whether each is the last.
    early: BTreeMap<u64, (Piece, bool)>,
}

impl IncomingSnapshot {
    /// Adds a piece, and processes pieces in order. Returns whether the snapshot is complete.
    fn receive(&mut self, number: u64, piece: (Piece, bool)) -> Result<bool, &'static str> {
        if !(self.wanted..self.wanted + PIECES_LIMIT as u64).contains(&number) {
            return Ok(false);
        }
        self.early.insert(number, piece);
        while let Some((piece, done)) = self.early.remove(&self.wanted) {
            self.wanted += 1;
            match piece {
                Piece::Configuration(configuration) => self.configuration = Some(configuration),
                Piece::Store(part) => self.assembly.add(part)?,
            }
            if done {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn finish(self) -> Result<Snapshot, &'static str> {
        let configuration = self.configuration.ok_or("it has no members")?;
        Ok(Snapshot { last: self.last, configuration, store: self.assembly.finish()? })
    }
}

impl Raft {
    /// A server that joins has no configuration until it applies the first entry with one.
    pub(crate) fn can_compact(&self) -> bool {
        self.snapshot < self.applied && !self.configuration_at(self.applied).members.is_empty()
    }

    pub(crate) fn compact_when_due(&mut self, out: &mut Outbox<Self>) {
        let limit = usize::try_from(self.store.counts().bytes / 2).unwrap_or(usize::MAX);
        let limit = limit.clamp(MIN_LOG_BYTES, MAX_LOG_BYTES).min(self.config.log_bytes);
        if self.log.bytes() > limit && self.can_compact() {
            self.compact(limit / KEPT_DIVISOR, out);
        }
    }

    /// Takes a snapshot and removes the log before it, except for the last `kept` bytes.
    pub(crate) fn compact(&mut self, kept: usize, out: &mut Outbox<Self>) {
        let snapshot = self.current_snapshot();
        self.snapshot = snapshot.last.0;
        out.persist(Record::Compact(Arc::new(snapshot)));
        out.notify(Notification::Occurred(Occurrence::Compacted(self.snapshot)));
        self.log.compact(kept, self.applied);
        self.drop_old_configurations();
    }

    fn current_snapshot(&self) -> Snapshot {
        let term = self.log.term(self.applied).expect("the last applied entry is in the log");
        Snapshot {
            last: (self.applied, term),
            configuration: self.configuration_at(self.applied),
            store: self.store.clone(),
        }
    }

    pub(crate) fn start_snapshot(&mut self, peer: NodeId, out: &mut Outbox<Self>) {
        let outgoing = OutgoingSnapshot::new(&self.current_snapshot());
        if let Some(progress) = self.progress(peer) {
            progress.mode = SendMode::Snapshot(Box::new(outgoing));
        }
        self.send_pieces(peer, out);
    }

    fn send_pieces(&mut self, peer: NodeId, out: &mut Outbox<Self>) {
        let term = self.term;
        if let Some(progress) = self.progress(peer)
            && let SendMode::Snapshot(outgoing) = &mut progress.mode
        {
            while let Some(message) = outgoing.next(term) {
                out.send(peer, message);
            }
        }
    }

    /// Called at each heartbeat. Starts over with a new snapshot if the member restarted.
    pub(crate) fn resend_pieces(&mut self, peer: NodeId, out: &mut Outbox<Self>) {
        if let Some(progress) = self.progress(peer)
            && let SendMode::Snapshot(outgoing) = &mut progress.mode
        {
            if outgoing.progressed {
                // The earlier request was a late message.
                (outgoing.progressed, outgoing.restarted) = (false, false);
            } else if outgoing.restarted {
                return self.start_snapshot(peer, out);
            } else {
                outgoing.sent = 0;
            }
        }
        self.send_pieces(peer, out);
    }

    pub(crate) fn on_installing(
        &mut self,
        from: NodeId,
        (term, last, wanted): (Term, Index, u64),
        out: &mut Outbox<Self>,
    ) {
        if term > self.term {
            return self.become_follower(term, None, out);
        }
        if term < self.term {
            return;
        }
        let now = self.now;
        if let Some(progress) = self.progress(from) {
            progress.last_heard = now;
            if let SendMode::Snapshot(outgoing) = &mut progress.mode
                && outgoing.last.0 == last
            {
                outgoing.on_acknowledged(wanted);
            }
        }
        self.send_pieces(from, out);
    }

    pub(crate) fn on_install_snapshot(
        &mut self,
        from: NodeId,
        (term, last, number): (Term, (Index, Term), u64),
        (piece, done): (Piece, bool),
        out: &mut Outbox<Self>,
    ) {
        if !self.accept_leader(from, term, out) {
            return;
        }
        if last.0 <= self.applied {
            let outcome = Ok(self.applied);
            return out.send(from, Message::Appended { term: self.term, round: 0, outcome });
        }
        if self.incoming.as_ref().is_none_or(|incoming| incoming.last != last) {
            self.incoming = Some(IncomingSnapshot { last, ..IncomingSnapshot::default() });
        }
        let incoming = self.incoming.as_mut().expect("it was just made");
        match incoming.receive(number, (piece, done)) {
            Ok(true) => return self.install(from, out),
            Ok(false) => (),
            Err(_) => {
                self.ignored += 1;
                self.incoming = None;
            }
        }
        let wanted = self.incoming.as_ref().map_or(0, |incoming| incoming.wanted);
        out.send(from, Message::Installing { term: self.term, last: last.0, wanted });
    }

    fn install(&mut self, from: NodeId, out: &mut Outbox<Self>) {
        let Some(Ok(snapshot)) = self.incoming.take().map(IncomingSnapshot::finish) else {
            self.ignored += 1;
            return;
        };
        let snapshot = Arc::new(snapshot);
        out.persist(Record::Install(snapshot.clone()));
        let (last, term) = snapshot.last;
        let within = self.waiting.extract_if(.., |(_, index), _| *index <= last);
        for (_, origin) in within.collect::<Vec<_>>() {
            self.reject(origin, Refusal::Unknown, out);
        }
        self.reject_before(term, out);
        self.restore(&snapshot);
        out.notify(Notification::Occurred(Occurrence::Installed(snapshot.last.0)));
        out.notify(Notification::Settled(snapshot.configuration.clone()));
        out.notify(Notification::Configured(self.configuration().clone()));
        self.answer_applied_reads(out);
        let outcome = Ok(snapshot.last.0);
        out.send(from, Message::Appended { term: self.term, round: 0, outcome });
    }

    /// Keeps the log after the snapshot if it continues from there.
    pub(crate) fn restore(&mut self, snapshot: &Snapshot) {
        let (index, term) = snapshot.last;
        if self.log.term(index) == Some(term) {
            self.log.compact(0, index);
        } else if self.log.first() <= index.next() {
            self.log = Log::after(snapshot.last, snapshot.store.time());
            self.configurations.clear();
        }
        self.configurations.retain(|(at, _)| index < *at);
        self.configurations.insert(0, (index, snapshot.configuration.clone()));
        self.store = snapshot.store.clone();
        self.snapshot = index;
        self.applied = index;
        self.working_term = self.working_term.max(term);
        self.commit = self.commit.max(index);
    }
}
