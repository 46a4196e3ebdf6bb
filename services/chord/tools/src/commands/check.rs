//! `ensemble chord check` fetches every node's state and checks the ring's guarantees.

use std::collections::BTreeSet;
use std::time::Duration;

use chord::client::NodeState;
use chord_protocol::{Id, IdSpace, Interval, Invariants, Member};
use chord_store::View;
use command::checks::{Guarantee, Verdict};
use command::{Failure, watch};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::Context;
use super::snapshot::RingSnapshot;

/// The time between two snapshots.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Check that the ring is intact and can serve a read; exit with 3 if not, or 4 if inconclusive
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble chord check
  ensemble chord check --within 30
  ensemble chord check --strict")]
pub(super) struct Arguments {
    /// Retry until all checks pass, for at most this long
    #[arg(long, value_name = "SECONDS", default_value_t = 0.0, hide_default_value = true)]
    within: f64,
    /// Also check the guarantees that hold only in a stable ring
    #[arg(long)]
    strict: bool,
}

impl Arguments {
    pub(super) async fn run(&self, context: &Context<'_>) -> Result<(), Failure> {
        let within = self.within;
        if !(0.0..=86_400.0).contains(&within) {
            return Err(Failure::new(format!(
                "--within must be between 0 and 86,400, but is {within}"
            ))
            .code(2));
        }
        let deadline = Instant::now() + Duration::from_secs_f64(within);
        loop {
            let checked = self.check(context).await;
            let is_done = checked
                .as_ref()
                .is_ok_and(|(_, guarantees, doubts)| has_passed(guarantees, doubts));
            if is_done || deadline <= Instant::now() + POLL_INTERVAL {
                let (snapshot, mut guarantees, doubts) = checked?;
                guarantees.extend(report_losses(&snapshot, context).await);
                report_absences(&snapshot, context).await;
                return command::report(context.session, &guarantees, &doubts).await;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the ring's state, its guarantees, and any signs that it isn't serving keys.
    async fn check(
        &self,
        context: &Context<'_>,
    ) -> Result<(RingSnapshot, Vec<Guarantee>, Vec<String>), Failure> {
        let snapshot = RingSnapshot::collect(context).await?;
        snapshot.check_reach(context).await?;
        let mut doubts = Vec::new();
        for (address, state) in snapshot.states() {
            if state.phase == "member" && !state.ready {
                let waiting = command::waiting(context.session, address).await;
                let waiting = waiting.unwrap_or_else(|| "has not been elected yet".to_owned());
                doubts.push(format!("{} {waiting}", context.name(&state.node)));
            }
        }
        if snapshot.states().all(|(_, state)| state.phase != "member") {
            doubts.push("no node is a member".to_owned());
        }
        // A node without an id is not on the ring, and can only say what it waits for.
        let mut others = context.session.nodes("chord-node");
        others.retain(|node| snapshot.states().all(|(address, _)| address != node.address));
        for (node, waiting) in command::waits(context.session, &others).await {
            doubts.extend(waiting.map(|waiting| format!("{} {waiting}", node.service)));
        }
        let mut guarantees = self.guarantees(&snapshot);
        let addresses = snapshot.states().map(|(address, _)| address.to_owned());
        let addresses = addresses.chain(others.iter().map(|node| node.address.clone()));
        guarantees.extend(command::twins(context.session, addresses.collect()).await);
        // A request to a ring that is known to be broken would only delay the next attempt.
        if has_passed(&guarantees, &doubts) {
            let find = async { Ok(context.client.find(b"check", None).await.map(drop)?) };
            command::probe(context.session, Box::pin(find), &mut guarantees, &mut doubts).await;
        }
        Ok((snapshot, guarantees, doubts))
    }

    fn guarantees(&self, snapshot: &RingSnapshot) -> Vec<Guarantee> {
        let states: Vec<&NodeState> = snapshot.states().map(|(_, state)| state).collect();
        let id_space = IdSpace::new(states[0].bits);
        let members = states.iter().filter(|state| state.phase == "member");
        let invariants = Invariants::new(id_space, members.clone().map(|state| member(state)));
        let check = |id, title, evidence: Vec<String>| {
            let mut verdict = Verdict::new(id, title);
            verdict.check(watch::now(), evidence);
            verdict.guarantee()
        };
        let mut one_ring = invariants.one_ring();
        let rings: BTreeSet<_> = states.iter().map(|state| (&state.ring, state.bits)).collect();
        if rings.len() > 1 {
            one_ring.push(format!("the nodes belong to different rings (name, m): {rings:?}"));
        }
        let title = "There is one ordered ring, and every member is on it or points to it";
        let mut all = vec![check("chord/one-ring", title, one_ring)];
        if self.strict {
            let others = states.iter().filter(|state| !["member", "left"].contains(&&*state.phase));
            let others =
                others.map(|state| format!("{} is {}", state.node.id, state.phase)).collect();
            let member_count = members.map(|state| (state.node.id, state.member_count));
            let finger = |id, index| finger(&states, id, index);
            all.extend([
                check("chord/members", "No node is joining, leaving or aside", others),
                check(
                    "chord/successors",
                    "Every member has the right successors",
                    invariants.successors(),
                ),
                check(
                    "chord/one-owner",
                    "Exactly one node is responsible for each id",
                    invariants.owners(),
                ),
                check("chord/fingers", "All fingers are correct", invariants.fingers(finger)),
            ]);
            if !snapshot.is_textbook() {
                let title = "Every node knows the right number of members";
                all.push(check(
                    "chord/member-count",
                    title,
                    invariants.member_counts(member_count),
                ));
            }
        }
        all
    }
}

fn has_passed(guarantees: &[Guarantee], doubts: &[String]) -> bool {
    doubts.is_empty() && guarantees.iter().all(|guarantee| guarantee.passed == Some(true))
}

/// Reports the intervals that may have lost writes because an operator forgot their nodes, and
/// returns the violated guarantee if there are any. Waiting can't repair it, so it comes last.
async fn report_losses(snapshot: &RingSnapshot, context: &Context<'_>) -> Option<Guarantee> {
    let session = context.session;
    let mut evidence = Vec::new();
    for (address, state) in snapshot.states() {
        let view = watch::view(session.connector().clone(), address.to_owned(), session.deadline());
        let Ok(Ok(view)) = view.await.map(serde_json::from_value::<View>) else { continue };
        let name = context.name(&state.node);
        for Interval { after, to } in view.damaged {
            let loss = format!("writes to ids ({after}, {to}] may have been lost");
            let text = format!("{name} was told to forget a majority, so {loss}");
            session.respond(text, json!({ "lost_writes": { "after": after, "to": to } })).await;
            evidence.push(format!("{name} has taken over the ids ({after}, {to}]"));
        }
    }
    let has_losses = !evidence.is_empty();
    let mut verdict = Verdict::new("chord/no-losses", "No node has taken over without a majority");
    verdict.check(watch::now(), evidence);
    has_losses.then(|| verdict.guarantee())
}

/// Reports the nodes that have stepped aside. The ring is intact without them.
async fn report_absences(snapshot: &RingSnapshot, context: &Context<'_>) {
    for (_, state) in snapshot.states().filter(|(_, state)| state.phase == "aside") {
        let name = context.name(&state.node);
        let absence = format!("{name} serves no keys, because it is slow or keeps restarting");
        context.session.progress(absence).await;
    }
}

fn member(state: &NodeState) -> Member<'_> {
    let NodeState { node, successors, ready, .. } = state;
    let predecessor = state.predecessor.as_ref();
    let replicas = state.replicas as usize;
    Member { node, predecessor, successors, replicas, ready: *ready }
}

/// The finger of the node `id`, as far as the node knows it.
fn finger(states: &[&NodeState], id: Id, index: u32) -> Option<Id> {
    let state = states.iter().find(|state| state.node.id == id)?;
    let mut fingers = state.fingers.iter();
    let run = fingers
        .find(|run| index.checked_sub(run.index).is_some_and(|offset| offset < run.count))?;
    Some(run.peer.id)
}
