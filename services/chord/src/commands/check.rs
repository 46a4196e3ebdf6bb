//! `ensemble chord check`: asks every node for its state and checks the guarantees of the ring.

use std::collections::BTreeSet;
use std::time::Duration;

use chord_protocol::{Audit, Circle, Id, Member};
use command::Failure;
use command::checks::{Guarantee, Verdict};
use tokio::time::{Instant, sleep};

use super::Ring;
use super::survey::Survey;
use crate::client::NodeState;

/// The time between two surveys.
const PAUSE: Duration = Duration::from_millis(200);

/// Check that all nodes form one ring; exit with 3 if they do not
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble chord check
  ensemble chord check --within 30
  ensemble chord check --strict")]
pub(super) struct Arguments {
    /// Repeat the check for this long until everything holds
    #[arg(long, value_name = "SECONDS", default_value_t = 0.0, hide_default_value = true)]
    within: f64,
    /// Also check what holds only for a stable ring
    #[arg(long)]
    strict: bool,
}

impl Arguments {
    pub(super) async fn run(&self, ring: &Ring<'_>) -> Result<(), Failure> {
        let within = self.within;
        if !(0.0..=86_400.0).contains(&within) {
            return Err(Failure::new(format!("--within {within}: use 0 to 86,400")).code(2));
        }
        let end = Instant::now() + Duration::from_secs_f64(within);
        loop {
            let guarantees = Survey::take(ring).await.map(|survey| self.guarantees(&survey));
            let all_hold =
                guarantees.iter().flatten().all(|guarantee| guarantee.holds == Some(true));
            if (guarantees.is_ok() && all_hold) || end <= Instant::now() + PAUSE {
                return command::report(ring.session, &guarantees?).await;
            }
            sleep(PAUSE).await;
        }
    }

    fn guarantees(&self, survey: &Survey) -> Vec<Guarantee> {
        let states: Vec<&NodeState> = survey.states().map(|(_, state)| state).collect();
        let circle = Circle::new(states[0].bits);
        let members = states.iter().filter(|state| state.phase == "member");
        let audit = Audit::new(circle, members.clone().map(|state| member(state)));
        let judge = |id, title, evidence: Vec<String>| {
            let mut verdict = Verdict::new(id, title);
            verdict.judge(command::watch::now(), evidence);
            verdict.guarantee()
        };
        let mut one_ring = audit.one_ring();
        let kinds: BTreeSet<_> = states.iter().map(|it| (&it.ring, it.bits)).collect();
        if kinds.len() > 1 {
            one_ring.push(format!("the nodes belong to different rings (name, m): {kinds:?}"));
        }
        if audit.is_empty() {
            one_ring.push("no node is a member".to_owned());
        }
        let title = "There is one ring in order, and every member is on it or points to it";
        let mut all = vec![judge("chord/one-ring", title, one_ring)];
        if self.strict {
            let others = states.iter().filter(|it| !["member", "left"].contains(&&*it.phase));
            let others = others.map(|it| format!("{} is {}", it.node.id, it.phase)).collect();
            let counted = members.map(|state| (state.node.id, state.counted));
            let finger = |id, index| finger(&states, id, index);
            all.extend([
                judge("chord/members", "No node is joining or leaving", others),
                judge(
                    "chord/successors",
                    "Every member has the right successors",
                    audit.successors(),
                ),
                judge(
                    "chord/one-owner",
                    "Exactly one node is responsible for each id",
                    audit.owners(),
                ),
                judge("chord/fingers", "All fingers are correct", audit.fingers(finger)),
                judge(
                    "chord/counted",
                    "Every node knows the right number of members",
                    audit.member_counts(counted),
                ),
            ]);
        }
        all
    }
}

fn member(state: &NodeState) -> Member<'_> {
    let NodeState { node, successors, ready, .. } = state;
    let (predecessor, replicas) = (state.predecessor.as_ref(), state.replicas as usize);
    Member { node, predecessor, successors, replicas, ready: *ready }
}

/// The finger of the node `id`, as far as the node knows it.
fn finger(states: &[&NodeState], id: Id, index: u32) -> Option<Id> {
    let state = states.iter().find(|state| state.node.id == id)?;
    let mut fingers = state.fingers.iter();
    let run = fingers.find(|run| index.checked_sub(run.index).is_some_and(|it| it < run.count))?;
    Some(run.peer.id)
}
