//! The `recover` command, which checks that the cluster makes progress once the faults end, and
//! then checks the whole history. This file also has the client for the `progress` command.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::{NodeId, Protocol as _};
use raft_protocol::{Config, Error, MemberRole};
use raft_store::replicated::{Notification, Raft, View};
use simulator::{FaultProfile, Run, Simulator, Stop, Violation, list, require};

use crate::RaftModel;
use crate::clients::Clients;
use crate::invariants::RECOVERY;

/// The longest election timeout for which the times below hold. They grow with a longer one.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(300);
/// The time after which a healthy cluster has a leader and no member lags, if the election timeout
/// doubles at most twice.
const RECOVERY_TIME: Duration = Duration::from_secs(3);
/// The further time that the repair of long logs may take without the additions.
const REPAIR_TIME: Duration = Duration::from_secs(60);
const RESPONSE_TIME: Duration = Duration::from_millis(800);
/// The largest drift of the clocks that lease reads tolerate.
pub(crate) const DRIFT_LIMIT_PPM: u32 = 45_000;

pub(crate) fn recover(run: &mut Run<RaftModel>) -> Result<(), Stop> {
    let config = run.model().config.clone();
    let network = run.cluster().fault_profile().clone();
    let healthy = FaultProfile {
        spike_probability: 0.0,
        stall_probability: 0.0,
        hint: 0.0,
        ..network.clone()
    };
    run.cluster_mut().set_fault_profile(healthy);
    run.start_all();
    let scale = config.election_timeout.end().as_millis().div_ceil(ELECTION_TIMEOUT.as_millis());
    let scale = scale as u32;
    let backoff = 1 << config.election_doublings.saturating_sub(2);
    // The delayed messages arrive first.
    run.run_for(network.max_latency + RECOVERY_TIME * scale * backoff)?;
    // Only a follower that sticks to its leader is safe from a removed node (§6).
    let may_be_disrupted = !config.check_quorum && has_removed_node(run.cluster());
    if is_timely(&config, &network) && !may_be_disrupted {
        if run.setup().lacks_addition() {
            wait_for_repair(run)?;
        }
        cancel_pending_requests(run)?;
        check_members_respond(run, scale)?;
        check_convergence(run.cluster())?;
    }
    let Clients { history, counts, .. } = &mut run.model_mut().clients;
    Ok(history.check(counts)?)
}

/// Sends a put or a get, and returns whether it has succeeded by the deadline. Every third second
/// has only gets, so that one get can be held up by another.
pub(crate) fn serve(
    run: &mut Run<RaftModel>,
    node: NodeId,
    deadline: Duration,
) -> Result<bool, Stop> {
    let time = run.now().as_millis();
    let is_read = run.now().as_secs().is_multiple_of(3);
    let words = if is_read { "get k0" } else { &format!("put k0 probe-{time}") };
    let sent = run.request(node, words)?;
    let outcome = run.wait_for(deadline, |_, notification| {
        if matches!(notification, Notification::Failed(id, _) if *id == sent) {
            return Some(false);
        }
        matches!(notification, Notification::Response(id, ..) if *id == sent).then_some(true)
    })?;
    if outcome.is_none() {
        run.request(node, &format!("cancel {}", sent.0))?;
    }
    Ok(outcome == Some(true))
}

/// The timing that progress needs (§5.6 of the paper): a round trip and a heartbeat are shorter
/// than the election timeout, whose range is wide enough to end split votes.
fn is_timely(config: &Config, network: &FaultProfile) -> bool {
    let (min, max) = config.election_timeout.clone().into_inner();
    *network.latency.end() * 2 + *network.sync.end() <= min
        && config.heartbeat_interval * 3 <= min
        && min + min / 5 <= max
        && network.drift_ppm <= DRIFT_LIMIT_PPM
}

/// Whether some running node is missing from another node's member list.
fn has_removed_node(cluster: &Simulator<Raft>) -> bool {
    cluster.nodes().any(|(_, raft)| {
        let members = raft.view().members;
        cluster.nodes().any(|(node, _)| members.iter().all(|member| member.id != node))
    })
}

/// Lets the nodes run until each has the leader's log, or until that has taken too long.
fn wait_for_repair(run: &mut Run<RaftModel>) -> Result<(), Stop> {
    let is_repaired = |cluster: &Simulator<Raft>| {
        leader(cluster).is_ok_and(|View { members, last, .. }| {
            members.iter().all(|member| !cluster.is_up(member.id) || member.matched == Some(last))
        })
    };
    let deadline = run.now() + REPAIR_TIME;
    while run.now() < deadline && !is_repaired(run.cluster()) {
        run.run_for(ELECTION_TIMEOUT)?;
    }
    Ok(())
}

/// Their responses may have been lost.
fn cancel_pending_requests(run: &mut Run<RaftModel>) -> Result<(), Stop> {
    let calls: Vec<_> = run.model().clients.pending.values().map(|(call, _)| *call).collect();
    for call in calls {
        run.request(call.node, &format!("cancel {}", call.id.0))?;
    }
    run.run_for(Duration::ZERO)
}

/// Sends a put and a get to each member, or only to the leader if followers do not forward.
fn check_members_respond(run: &mut Run<RaftModel>, scale: u32) -> Result<(), Stop> {
    let mut pending = BTreeMap::new();
    let View { id: leader, members, .. } = leader(run.cluster())?;
    let forwards = run.model().clients.forwards;
    for member in members.iter().filter(|member| forwards || member.id == leader) {
        // An operator can add a node that has never been started.
        if run.cluster().is_up(member.id) {
            for words in [&format!("put k0 probe-{}", member.id), "get k0"] {
                pending.insert(run.request(member.id, words)?, member.id);
            }
        }
    }
    let may_be_busy = run.model().config.pending_limit < 16;
    // A snapshot hides the entries of the commands that a node has forwarded, so a node that does
    // not know an outcome must install one.
    let mut unexplained = BTreeSet::new();
    // In the second period, a heartbeat distributes the final commit index.
    for period in [RESPONSE_TIME, ELECTION_TIMEOUT] {
        run.run_for(period * scale)?;
        for (node, notification) in run.notifications() {
            if let Notification::Response(id, ..) = notification {
                pending.remove(id);
            } else if let Notification::StateReplaced(_) = notification {
                unexplained.remove(node);
            } else if let Notification::Failed(id, error) = notification
                && pending.remove(id).is_some()
            {
                let is_allowed = *error == Error::Unknown || may_be_busy && *error == Error::Busy;
                require!(is_allowed, RECOVERY, "{node} rejects a request with {error:?}");
                unexplained.extend((*error == Error::Unknown).then_some(*node));
            }
        }
        let silent: BTreeSet<_> = pending.values().collect();
        require!(silent.is_empty(), RECOVERY, "there is no response from {}", list(silent));
    }
    require!(unexplained.is_empty(), RECOVERY, "an outcome is unknown to {}", list(unexplained));
    Ok(())
}

fn check_convergence(cluster: &Simulator<Raft>) -> Result<(), Violation> {
    let View { id: leader, term, applied, members, change_pending, .. } = leader(cluster)?;
    require!(!change_pending, RECOVERY, "{leader} does not complete a membership change");
    let store = cluster.node(leader).map(Raft::state);
    for member in members {
        let node = member.id;
        let Some(raft) = cluster.node(node) else { continue };
        let view = raft.view();
        require!(member.role != MemberRole::Joining, RECOVERY, "{node} is still joining");
        let follows = view.leader == Some(leader) && view.term == term;
        require!(follows, RECOVERY, "{node} does not follow {leader}");
        let is_equal = view.applied == applied && Some(raft.state()) == store;
        require!(is_equal, RECOVERY, "{node}'s store differs from {leader}'s");
        require!(raft.stats().pending == [0; 3], RECOVERY, "{node} still has pending requests");
    }
    Ok(())
}

/// The view of the only leader.
fn leader(cluster: &Simulator<Raft>) -> Result<View, Violation> {
    let leaders: Vec<(NodeId, _)> =
        cluster.nodes().filter(|(_, raft)| raft.stats().is_leader).collect();
    require!(leaders.len() == 1, RECOVERY, "there are {} leaders instead of one", leaders.len());
    Ok(leaders[0].1.view())
}
