//! The gossip invariants. A user can drop any message, so convergence has no deadline. Only the
//! `recover` command checks that the nodes have converged. After each step, we check the conditions
//! that lead to convergence.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gossip_protocol::{
    Gossip, Message, Notification, Request, Rumor, STORE_LIMIT, State, Timer, Version,
};
use protocol::{Effect, NodeId};
use simulator::{
    EventCounts, Invariant, Run, Simulator, Stop, Transition, Trigger, Violation, list, require,
};

use crate::GossipModel;
use crate::labels::{self, learned, rumors_in};

const LAST_WRITER: Invariant = Invariant::new(
    "Last Writer Wins",
    "After a node receives a write to a key, it has that write or a later one, until a tombstone \
     expires. A replaced or deleted value never returns. A new write is later than every write \
     that its node already has.",
);
const COMPARISON: Invariant = Invariant::new(
    "Stores Are Compared",
    "With anti-entropy, as long as stores differ, a node compares its store with a live member's \
     at least every three protocol periods, unless it knows none or is doing a bulk transfer.",
);
const DETECTION: Invariant = Invariant::new(
    "Differences Are Found",
    "Comparing two different stores starts an exchange, unless the receiver is doing a bulk \
     transfer.",
);
const INTEGRITY: Invariant = Invariant::new(
    "Integrity",
    "Every text and every value comes from a client, and no two have the same version.",
);
const CONVERGENCE: Invariant = Invariant::new(
    "Convergence",
    "Once the faults end, all nodes get every surviving text, and the last surviving write to \
     each key. This requires anti-entropy. With SWIM, they also see each other as alive.",
);

pub(crate) const ALL: &[Invariant] =
    &[LAST_WRITER, COMPARISON, DETECTION, INTEGRITY, CONVERGENCE, Invariant::PROGRESS];

const PERIODS_LIMIT: u32 = 3;
/// The duration of each of the two recovery phases.
const RECOVERY_TIME: Duration = Duration::from_secs(10);

type Step<'a> = Transition<'a, Gossip>;
/// An optional key, and a text. A deletion has no text.
type Write = (Option<Arc<str>>, Option<Arc<str>>);

#[derive(Default)]
pub(crate) struct Invariants {
    /// The writes of the clients.
    writes: BTreeSet<Write>,
    rumors: BTreeMap<Version, Rumor>,
    /// The writes to keys that each running node has ever stored.
    stored: BTreeMap<NodeId, BTreeSet<Version>>,
    /// The checksum of each running node.
    checksums: BTreeMap<NodeId, u64>,
    /// Every checksum that each node has ever had. A message in flight may carry any of them.
    past_checksums: BTreeSet<(NodeId, u64)>,
    /// How many consecutive periods each node has gone without a comparison while stores differed.
    idle_periods: BTreeMap<NodeId, u32>,
    /// The nodes to which the command `progress` has sent requests, which are the healthy ones.
    healthy: BTreeSet<NodeId>,
    pub(crate) counts: EventCounts,
}

impl Invariants {
    pub(crate) fn on_request(&mut self, request: &Request) {
        self.writes.insert(match request {
            Request::Publish(_, key, text) => (key.clone(), Some(text.clone())),
            Request::Delete(_, key) => (Some(key.clone()), None),
            Request::Read(..) | Request::Cancel(_) | Request::Stop => return,
        });
    }

    pub(crate) fn on_down(&mut self, node: NodeId) {
        self.stored.remove(&node);
        self.checksums.remove(&node);
        self.idle_periods.remove(&node);
        self.healthy.remove(&node);
    }

    pub(crate) fn check(&mut self, step: &Step) -> Result<(), Violation> {
        let forgotten = self.check_forgetting(step)?;
        if 0 < forgotten + learned(step.effects).len() || !self.checksums.contains_key(&step.node) {
            let checksum = step.protocol.checksum();
            self.checksums.insert(step.node, checksum);
            self.past_checksums.insert((step.node, checksum));
        }
        if let Trigger::Message(_, Message::PushPull { .. }) = step.trigger {
            self.counts.add("repairs", learned(step.effects).len() as u64);
        }
        self.check_integrity(step)?;
        check_last_writer(step)?;
        self.check_comparison(step)?;
        self.check_detection(step)
    }

    fn check_integrity(&mut self, step: &Step) -> Result<(), Violation> {
        for rumor in learned(step.effects) {
            let write = (rumor.key.clone(), (!rumor.deleted).then(|| rumor.text.clone()));
            require!(self.writes.contains(&write), INTEGRITY, "No client has written {rumor:?}");
            let first = self.rumors.entry(rumor.version).or_insert_with(|| rumor.clone());
            require!(first == rumor, INTEGRITY, "{first:?} and {rumor:?} have the same version");
        }
        Ok(())
    }

    /// Checks that only deleted values are forgotten, and that none returns. Returns how many
    /// writes the step has forgotten.
    fn check_forgetting(&mut self, step: &Step) -> Result<usize, Violation> {
        let node = step.node;
        for write in learned(step.effects).into_iter().filter(|rumor| rumor.key.is_some()) {
            let is_new = self.stored.entry(node).or_default().insert(write.version);
            require!(is_new, LAST_WRITER, "{} returns to {node}", labels::rumor(write));
        }
        let mut count = 0;
        for effect in step.effects {
            let Effect::Notify(Notification::Forgot(write)) = effect else { continue };
            let label = labels::rumor(write);
            require!(self.is_deleted(write), LAST_WRITER, "{node} forgets {label}");
            count += 1;
        }
        self.counts.add("forgotten writes", count as u64);
        Ok(count)
    }

    /// Whether a write is a tombstone, or a tombstone has followed it.
    fn is_deleted(&self, write: &Rumor) -> bool {
        self.rumors.range(write.version..).any(|(_, later)| later.deleted && later.key == write.key)
    }

    fn check_comparison(&mut self, step: &Step) -> Result<(), Violation> {
        let node = step.node;
        let is_checksum = |effect: &_| matches!(effect, Effect::Send(_, Message::Checksum { .. }));
        if step.effects.iter().any(is_checksum) {
            self.idle_periods.remove(&node);
        } else if matches!(step.trigger, Trigger::Timeout(Timer::Period))
            && step.protocol.config().additions.anti_entropy
            && !step.protocol.is_pulling(step.clock)
            && !step.protocol.members_in(State::Alive).is_empty()
        {
            let own = self.checksums[&node];
            let Some((other, _)) = self.checksums.iter().find(|(_, other)| **other != own) else {
                self.idle_periods.remove(&node);
                return Ok(());
            };
            let periods = self.idle_periods.entry(node).or_default();
            *periods += 1;
            require!(
                *periods < PERIODS_LIMIT,
                COMPARISON,
                "{node} has not compared its store for {periods} periods, although {other}'s store \
                 is different"
            );
        }
        Ok(())
    }

    fn check_detection(&self, step: &Step) -> Result<(), Violation> {
        let node = step.node;
        let Trigger::Message(from, Message::Checksum { .. }) = step.trigger else { return Ok(()) };
        let may_be_equal = self.past_checksums.contains(&(*from, self.checksums[&node]));
        let responds = step.effects.iter().any(|effect| matches!(effect, Effect::Send(..)));
        require!(
            may_be_equal || responds || step.protocol.is_pulling(step.clock),
            DETECTION,
            "{from} and {node} have different stores, but exchange nothing"
        );
        Ok(())
    }
}

fn check_last_writer(step: &Step) -> Result<(), Violation> {
    let node = step.node;
    if let Trigger::Message(_, message) = step.trigger {
        for write in rumors_in(message).into_iter().filter(|rumor| rumor.key.is_some()) {
            require!(
                step.protocol.has_discarded(write.version)
                    || step
                        .protocol
                        .rumors()
                        .any(|known| write.version <= known.version && known.key == write.key),
                LAST_WRITER,
                "{node} receives {}, but keeps an older value",
                labels::rumor(write)
            );
        }
    } else if let Trigger::Request(_) = step.trigger {
        let writes_nothing = step.effects.iter().any(|effect| {
            matches!(effect, Effect::Notify(Notification::Read(..) | Notification::Rejected(..)))
        });
        let latest = step.protocol.rumors().max_by_key(|rumor| rumor.version);
        require!(
            writes_nothing || learned(step.effects).first().copied() == latest,
            LAST_WRITER,
            "A new write at {node} is not later than {}",
            labels::rumors(latest)
        );
    }
    Ok(())
}

/// Starts all nodes, waits, and checks that they have converged.
pub(crate) fn check_recovery(run: &mut Run<GossipModel>) -> Result<(), Stop> {
    let survivors = merge(run.cluster(), Vec::new());
    run.model_mut().invariants.counts.add("surviving rumors", survivors.len() as u64);
    run.start_all();
    run.run_for(RECOVERY_TIME)?;
    // A network that delays messages can raise a suspicion at any moment.
    let delays = ["latency", "jitter", "spikes"];
    let delays = delays.map(|name| format!("{name}={}", run.setup().number(name)));
    run.execute("network latency=1 jitter=0 spikes=0")?;
    run.run_for(RECOVERY_TIME)?;
    run.execute(&format!("network {}", delays.join(" ")))?;

    let expected = merge(run.cluster(), survivors);
    for (node, gossip) in run.cluster().nodes() {
        let alive = gossip.members_in(State::Alive);
        let mut missing = run.cluster().members();
        missing.retain(|other| *other != node && !alive.contains(other));
        let is_complete = missing.is_empty() || !gossip.config().additions.swim;
        require!(is_complete, CONVERGENCE, "{node} does not see {} as alive", list(missing));
    }
    for node in run.cluster().members() {
        let Some(gossip) = run.cluster().node(node) else { continue };
        let stored: BTreeSet<_> = gossip.rumors().map(|rumor| rumor.version).collect();
        let (kept, mut missing): (Vec<&Rumor>, Vec<&Rumor>) =
            expected.iter().partition(|rumor| stored.contains(&rumor.version));
        let kept = kept.len();
        let is_deleted = |rumor| run.model().invariants.is_deleted(rumor);
        missing.retain(|rumor| !(gossip.has_discarded(rumor.version) && is_deleted(*rumor)));
        if !missing.is_empty() {
            // The violation is shown at the last step, so make sure that this node takes that step.
            run.request(node, "list")?;
            run.run_for(Duration::ZERO)?;
        }
        require!(missing.is_empty(), CONVERGENCE, "{node} lacks {}", labels::rumors(missing));
        require!(stored.len() == kept, CONVERGENCE, "{node} keeps a replaced rumor");
    }
    Ok(())
}

/// Writes a key. Returns whether the node has responded by the deadline, and every healthy node has
/// the write. The response alone proves nothing, because it comes after a second at the latest.
pub(crate) fn serve(
    run: &mut Run<GossipModel>,
    node: NodeId,
    deadline: Duration,
) -> Result<bool, Stop> {
    run.model_mut().invariants.healthy.insert(node);
    let mut lacking = run.model().invariants.healthy.clone();
    let value = run.now().as_micros().to_string();
    let request = run.request(node, &format!("set {node} {value}"))?;
    let mut has_responded = false;
    let outcome = run.wait_for(deadline, |at, notification| {
        if let Notification::Learned(rumor) = notification
            && *rumor.text == value
        {
            lacking.remove(&at);
        }
        has_responded |= matches!(notification, Notification::Published(id, _) if *id == request);
        (has_responded && lacking.is_empty()).then_some(())
    })?;
    run.model_mut().invariants.counts.add("served writes", u64::from(outcome.is_some()));
    Ok(outcome.is_some())
}

/// Returns the newest texts and the last write to each key, from `rumors` and all the stores.
fn merge(cluster: &Simulator<Gossip>, rumors: Vec<Rumor>) -> Vec<Rumor> {
    let all = cluster.nodes().flat_map(|(_, gossip)| gossip.rumors()).chain(&rumors);
    let by_version: BTreeMap<_, _> = all.map(|rumor| (rumor.version, rumor)).collect();
    let newest_first = by_version.into_values().rev();
    let (texts, mut writes): (Vec<_>, Vec<_>) = newest_first.partition(|rumor| rumor.key.is_none());
    let mut keys = BTreeSet::new();
    writes.retain(|write| keys.insert(&write.key));
    texts.into_iter().take(STORE_LIMIT).chain(writes).cloned().collect()
}
