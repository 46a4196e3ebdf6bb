//! The invariants that must hold in every run. The lessons, scripts, simulator page and random
//! tests all check them.
//!
//! To add an invariant:
//!
//! 1. Give it a name and a statement, and list it in [`ALL`].
//! 2. Write a function that checks it with `require!`. If the function must remember something from
//!    one step to the next, add a field to [`Checker`].
//! 3. Call that function from [`Checker::check`], which sees all nodes and clients after each step,
//!    or from [`Checker::check_transition`], which sees the input and the effects of the step.
//! 4. In `bugs.rs`, add a bug that violates the invariant, so that you can see the check fail.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::{Effect, NodeId, Protocol as _};
use simulator::{
    FaultProfile, Invariant, Model as _, Observation, Run, Stop, Transition, Violation, require,
};
use tokenring_protocol::{Event, FencingToken, Notification, TokenRing, View};

use crate::TokenRingModel;
use crate::clients::{Clients, Lease};
use crate::limits::Limits;

pub(crate) const ALL: &[Invariant] = &[
    MUTUAL_EXCLUSION,
    LIVENESS,
    Invariant::PROGRESS,
    FENCING_ORDER,
    NO_STALE_WRITE,
    ONE_TOKEN_PER_ROUND,
    ONE_RESPONSE,
    NO_MESSAGE_TO_ITSELF,
];

const MUTUAL_EXCLUSION: Invariant = Invariant::new(
    "Mutual Exclusion",
    "Safety (ME1): at most one client holds the lock. A lock ends when it is unlocked, or when its \
     lease expires. Firing the Lock timer ends that lease.",
);
const LIVENESS: Invariant = Invariant::new(
    "Liveness",
    "Every request is eventually granted (ME2). Once the faults end, every request gets a \
     response, the nodes agree on the members and on one token, and each of them grants the lock.",
);
pub(crate) const NO_STALE_WRITE: Invariant = Invariant::new(
    "No Stale Write",
    "Once the file has accepted a write, it accepts none from an earlier holder of the lock.",
);
const FENCING_ORDER: Invariant =
    Invariant::new("Fencing Order", "Each lock has a higher fencing token than all earlier ones.");
const ONE_TOKEN_PER_ROUND: Invariant =
    Invariant::new("One Token per Round", "At most one token is created in each round.");
const ONE_RESPONSE: Invariant =
    Invariant::new("One Response", "A node responds to a request at most once.");
const NO_MESSAGE_TO_ITSELF: Invariant =
    Invariant::new("No Message to Itself", "A node sends messages only to other nodes.");

/// Explains a violation that follows from more faults than the algorithm tolerates.
pub(crate) fn broken_assumption(invariant: Invariant, limits: &Limits) -> Option<&'static str> {
    let needs_clocks =
        [MUTUAL_EXCLUSION, FENCING_ORDER, LIVENESS, Invariant::PROGRESS].contains(&invariant);
    let needs_disks = needs_clocks || invariant == ONE_TOKEN_PER_ROUND;
    if needs_disks && limits.has_lost_too_many_disks {
        Some(
            "The lock assumes that a majority of the nodes remembers the latest round, but this \
             run wiped too many disks at once",
        )
    } else if needs_clocks && limits.has_too_much_drift {
        Some("The lock assumes that no clock drifts by more than 1%, but this run allows more")
    } else {
        None
    }
}

/// What the invariants remember of a run.
#[derive(Default)]
pub(crate) struct Checker {
    /// The first fencing token of each round, and the event in which it was created.
    rounds: BTreeMap<u64, (FencingToken, usize)>,
}

impl Checker {
    /// Checks a step before its effects are performed. A crash may still prevent them.
    pub(crate) fn check_transition(
        &mut self,
        step: &Transition<'_, TokenRing>,
    ) -> Result<(), Violation> {
        check_no_message_to_itself(step)
    }

    /// Checks a step after its effects. The clients have received its notifications.
    pub(crate) fn check(
        &mut self,
        step: &Observation<'_, TokenRing>,
        clients: &Clients,
    ) -> Result<(), Violation> {
        check_one_response(step, clients)?;
        for lease in step.notifications.iter().filter_map(|event| clients.lease(event)) {
            check_mutual_exclusion(lease, clients)?;
            check_fencing_order(lease, clients)?;
        }
        self.check_one_token_per_round(step)
    }

    fn check_one_token_per_round(
        &mut self,
        step: &Observation<'_, TokenRing>,
    ) -> Result<(), Violation> {
        for notification in step.notifications {
            let Notification::Event(Event::Created(token)) = *notification else { continue };
            if let Some((first, event)) = self.rounds.insert(token.round(), (token, step.event)) {
                let reason =
                    format!("{} creates {token:?} after {first:?} in the same round", step.node);
                return Err(ONE_TOKEN_PER_ROUND.violated(reason).contradicts(event));
            }
        }
        Ok(())
    }
}

/// Such a message would fail when the node restarts, and the node would then suspect itself.
fn check_no_message_to_itself(step: &Transition<'_, TokenRing>) -> Result<(), Violation> {
    for effect in step.effects {
        let Effect::Send(to, message) = effect else { continue };
        require!(*to != step.node, NO_MESSAGE_TO_ITSELF, "{to} sends {message:?} to itself");
    }
    Ok(())
}

fn check_one_response(
    step: &Observation<'_, TokenRing>,
    clients: &Clients,
) -> Result<(), Violation> {
    for notification in step.notifications {
        let Notification::Response(id, _) = *notification else { continue };
        let client = clients.name(id);
        require!(clients.responses(id) == 1, ONE_RESPONSE, "{client} gets an extra response");
    }
    Ok(())
}

fn check_mutual_exclusion(lease: &Lease, clients: &Clients) -> Result<(), Violation> {
    let now = lease.received_at;
    if !clients.is_held(lease, now) {
        return Ok(());
    }
    for other in clients.leases.iter().rev() {
        let is_same = other.fencing_token == lease.fencing_token && other.node == lease.node;
        if !is_same && clients.is_held(other, now) {
            let first = format!("{} at {}", other.client, other.node);
            let second = format!("{} at {}", lease.client, lease.node);
            let reason = format!("{first} and {second} both hold the lock");
            return Err(MUTUAL_EXCLUSION.violated(reason).contradicts(other.event));
        }
    }
    Ok(())
}

fn check_fencing_order(lease: &Lease, clients: &Clients) -> Result<(), Violation> {
    let Lease { client, fencing_token, .. } = lease;
    let is_held = clients.is_held(lease, lease.received_at);
    for other in clients.leases.iter().rev().filter(|other| other.id != lease.id) {
        // A slow disk can delay a response until its lease is over and later locks are granted.
        // Such a lock follows only those that were received before its request.
        let is_earlier = is_held || (!lease.is_renewal && other.received_at < lease.requested_at);
        let is_reused = !lease.is_renewal && other.fencing_token == *fencing_token;
        if is_reused || (is_earlier && *fencing_token < other.fencing_token) {
            let earlier = format!("{} had {:?}", other.client, other.fencing_token);
            let reason =
                format!("{client} gets the fencing token {fencing_token:?} after {earlier}");
            return Err(FENCING_ORDER.violated(reason).contradicts(other.event));
        }
    }
    Ok(())
}

/// The command `recover`: the ring converges, and then serves one client at each node.
pub(crate) fn check_progress(run: &mut Run<TokenRingModel>) -> Result<(), Stop> {
    run.cluster_mut().set_fault_profile(FaultProfile::reliable());
    if run.model().is_plain() && !run.model().clients.have_started() {
        run.start_all();
        run.run_for(Duration::ZERO)?;
        run.request(NodeId(1), "start")?;
    }
    converge(run)?;
    // Messages from the time of the faults may still disturb the ring.
    run.run_for(Duration::from_secs(2) + 2 * run.setup().duration("timeout"))?;
    converge(run)?;
    let nodes: Vec<_> = run.cluster().nodes().map(|(node, _)| node).collect();
    let mut requests = Vec::new();
    for node in nodes {
        requests.push((node, run.request(node, "lock Zoe 10ms")?));
    }
    converge(run)?;
    for (node, id) in requests {
        let is_granted = run.model().clients.leases.iter().any(|lease| lease.id == id);
        require!(is_granted, LIVENESS, "{node} rejects a client after the faults have ended");
    }
    Ok(())
}

/// Lets the nodes run until they have converged. Only the added nodes that have left remain
/// stopped.
fn converge(run: &mut Run<TokenRingModel>) -> Result<(), Stop> {
    // Each waiting client may keep the lock for a token timeout, or wait for a lap of the token.
    let hop = run.setup().duration("heartbeat").max(run.setup().duration("latency"));
    let turn = run.setup().duration("timeout").max(hop * run.setup().number("nodes") as u32);
    let waiting = run.model().clients.pending().len() as u32;
    let limit = turn * waiting.saturating_mul(2).max(45);
    let deadline = run.now() + limit;
    let added = run.model().spare_nodes();
    loop {
        for node in run.cluster().members() {
            if !(added.contains(&node) && run.model().clients.has_left(node)) {
                run.start_node(node);
            }
        }
        if !run.setup().is_on("leases") {
            unlock_all(run)?;
        }
        run.run_for(hop * 7 / 10)?;
        let Some(obstacle) = obstacle(run) else { return Ok(()) };
        let seconds = limit.as_secs();
        require!(run.now() < deadline, LIVENESS, "{obstacle} after {seconds} s without faults");
    }
}

/// Without leases, liveness assumes that every holder unlocks.
fn unlock_all(run: &mut Run<TokenRingModel>) -> Result<(), Stop> {
    let holder = |(node, ring): (NodeId, &TokenRing)| Some((node, ring.view().lock?.label));
    let holders: Vec<_> = run.cluster().nodes().filter_map(holder).collect();
    for (node, client) in holders {
        // The grant may still wait for a disk.
        if run.model().clients.fencing_token(&client).is_ok() {
            run.request(node, &format!("unlock {client}"))?;
        }
    }
    Ok(())
}

/// Says why the ring has not converged yet.
fn obstacle(run: &Run<TokenRingModel>) -> Option<String> {
    let model = run.model();
    if let Some((id, node)) = model.clients.pending().first_key_value() {
        return Some(format!("{} is still waiting at {node}", model.clients.name(*id)));
    }
    if let Some(node) = model.nodes().into_iter().find(|node| !run.cluster().is_up(*node)) {
        return Some(format!("{node} is down"));
    }
    let views: Vec<(NodeId, View)> =
        run.cluster().nodes().map(|(id, node)| (id, node.view())).collect();
    let tokens = views.iter().filter(|(_, view)| view.has_token).count();
    if model.is_plain() {
        let tokens = tokens + run.cluster().messages().count();
        return (tokens != 1).then(|| format!("the ring has {tokens} tokens"));
    }
    if tokens != 1 {
        return Some(format!("the ring has {tokens} tokens"));
    }
    let round = views.iter().map(|(_, view)| view.fencing_token.round()).max()?;
    views.iter().find_map(|(node, view)| {
        let defects = [
            (view.fencing_token.round() < round, "is in an old round"),
            (!view.is_ready, "is not ready"),
            (!view.is_voter, "is not a voter"),
            (view.ring.len() != views.len(), "has the wrong members"),
            (view.ring.iter().any(|member| member.suspected), "suspects a member"),
        ];
        let (_, defect) = defects.into_iter().find(|(applies, _)| *applies)?;
        Some(format!("{node} {defect}"))
    })
}
