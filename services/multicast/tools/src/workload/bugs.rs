//! The bugs that `ensemble test multicast --bug NAME` injects in the simulator.

use std::cell::Cell;
use std::time::Duration;

use fault_test::{InjectedBug, Model, Mutation, Outcome, Run, SharedObserver, Steppable, simulate};
use multicast_protocol::{
    Batch, Clock, Config, Message, Multicast, Notification, Packet, Phase, Post, PostId, Request,
    Timestamp,
};
use protocol::{Effect, Input, NodeId, RequestId};
use rand::rngs::StdRng;
use serde_json::{Value, json};

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: "deliver-early",
        about: "A node delivers a text before it knows that all members have it",
        run: |seed| run(seed, mutation("deliver-early")),
    },
    InjectedBug {
        name: "forget-pending",
        about: "A node begins a view without the texts that others have and that it has to deliver",
        run: |seed| run(seed, mutation("forget-pending")),
    },
    InjectedBug {
        name: "ignore-latest-state",
        about: "A node that was partitioned leads the next view, although others have newer texts",
        run: |seed| run(seed, mutation("ignore-latest-state")),
    },
];

/// The change that one of the [`BUGS`] makes to the algorithm.
pub(crate) fn mutation(bug: &str) -> Mutation<Multicast> {
    CAUSE.set(None);
    let none = Mutation::default();
    match bug {
        "deliver-early" => Mutation { input: deliver_early, cause: early_delivery, ..none },
        "forget-pending" => Mutation { input: forget_pending, cause: take_cause, ..none },
        "ignore-latest-state" => Mutation { input: hide_later_views, cause: take_cause, ..none },
        _ => unreachable!("{bug} is not among the bugs"),
    }
}

/// The simulation that one of the [`BUGS`] runs, for a caller that steps through it.
pub(crate) fn prepare(
    bug: &str,
    seed: u64,
    observer: SharedObserver<Multicast>,
) -> Box<dyn Steppable<Multicast>> {
    fault_test::prepare::<Group>(seed, mutation(bug), observer)
}

thread_local! {
    /// What the bug has done to the input of the current step, as a sentence without its subject.
    static CAUSE: Cell<Option<String>> = const { Cell::new(None) };
}

fn take_cause(node: NodeId, _: &Multicast, _: &[Effect<Multicast>]) -> Option<String> {
    CAUSE.take().map(|cause| format!("{node} {cause}"))
}

/// Simulates a bug, which strikes often. Keeps only the cause that concerns the violation: the
/// first that names its text, or else the first after that text was sent.
fn run(seed: u64, mutation: Mutation<Multicast>) -> Run {
    let mut run = simulate::<Group>(seed, mutation);
    let mut violations =
        super::checkers::check(&run.history).into_iter().filter_map(|it| it.violation);
    let Some(violation) = violations.next().filter(|_| run.violation.is_none()) else { return run };
    let first = &run.history.operations[violation.operations[0]];
    let text = format!("text {}", first.input["text"].as_str().unwrap_or_default());
    let by_text = run.causes.iter().find(|(_, cause)| cause.contains(&text));
    let by_time = run.causes.iter().find(|(at, _)| u128::from(first.began_us) <= at.as_micros());
    run.causes = by_text.or(by_time).cloned().into_iter().collect();
    run
}

/// Such as `text 3.1, text 4.1`. Returns `None` if the batches have no texts.
fn describe_texts<'a>(batches: impl IntoIterator<Item = &'a Batch>) -> Option<String> {
    let posts = batches.into_iter().flat_map(|batch| batch.posts.iter());
    let texts: Vec<_> = posts.flat_map(|post| &post.texts).map(|it| format!("text {it}")).collect();
    (!texts.is_empty()).then(|| texts.join(", "))
}

/// The packet in a message, if there is one.
fn packet(input: &mut Input<Multicast>) -> Option<(NodeId, &mut Packet)> {
    let Input::Message(from, message) = input else { return None };
    if let Message::Packet(packet) = message {
        return Some((*from, packet));
    }
    let Message::Heartbeat(heartbeat) = message else { return None };
    Some((*from, heartbeat.packet.as_mut()?))
}

/// Makes each node acknowledge all batches of the others, received or not.
fn deliver_early(_: &Multicast, mut input: Input<Multicast>) -> Option<Input<Multicast>> {
    if let Some((from, packet)) = packet(&mut input) {
        let others = packet.acks.iter_mut().filter(|(node, _)| **node != from);
        others.for_each(|(_, clock)| *clock = Clock(u64::MAX));
    }
    Some(input)
}

fn early_delivery(node: NodeId, _: &Multicast, effects: &[Effect<Multicast>]) -> Option<String> {
    let texts = describe_texts(effects.iter().filter_map(|effect| {
        let Effect::Notify(Notification::Delivered(batch)) = effect else { return None };
        Some(batch)
    }))?;
    Some(format!("{node} does not wait until all members have {texts}"))
}

fn forget_pending(_: &Multicast, mut input: Input<Multicast>) -> Option<Input<Multicast>> {
    if let Input::Message(_, Message::StartView(start)) = &mut input {
        CAUSE.set(describe_texts(&start.pending).map(|it| format!("begins a view without {it}")));
        start.pending.clear();
    }
    Some(input)
}

/// Makes the other nodes appear to have no later view than this one.
fn hide_later_views(node: &Multicast, mut input: Input<Multicast>) -> Option<Input<Multicast>> {
    if let Input::Message(from, message) = &mut input {
        if let Message::Heartbeat(heartbeat) = message {
            heartbeat.view = heartbeat.view.min(node.view_id());
        } else if let Message::DoViewChange(state) = message {
            let is_later = node.view_id() < state.last_normal;
            CAUSE.set(
                is_later
                    .then(|| format!("leads with its own state, although {from} has a later one")),
            );
            state.last_normal = state.last_normal.min(node.view_id());
        }
    }
    Some(input)
}

/// A group and its clients in the simulator.
#[derive(Default)]
struct Group;

impl Model for Group {
    type Protocol = Multicast;

    /// Partitions are enough to expose the bugs. Crashes of a majority would lose texts.
    const CRASH_INTERVAL: Duration = Duration::from_secs(3_600);
    const SETTLE_TIME: Duration = Duration::from_secs(2);

    fn node(me: NodeId, _: Vec<()>, seed: u64) -> Multicast {
        Multicast::new(Config {
            me,
            initial_members: (1..=Self::NODES).map(NodeId).collect(),
            contact: String::new(),
            // Less than the milliseconds since 1970.
            incarnation: seed >> 24,
            heartbeat: Duration::from_millis(20),
            suspect_after: Duration::from_millis(100),
            forget_after: multicast::FORGET_AFTER,
            history_limit: 1 << 20,
        })
    }

    fn request(&mut self, request_id: RequestId, _: &mut StdRng) -> (&'static str, Value, Request) {
        let RequestId(author) = request_id;
        let text = format!("{author}.1");
        let input = json!({ "text": text });
        let post = Post { author, sequence: 1, name: String::new(), texts: vec![text] };
        ("send", input, Request::Send(post))
    }

    fn outcome(notification: &Notification) -> Option<(RequestId, Outcome)> {
        if let Notification::Confirmed(PostId { author, .. }) = notification {
            return Some((RequestId(*author), Outcome::Succeeded(json!("delivered"))));
        }
        let Notification::Rejected(PostId { author, .. }) = notification else { return None };
        Some((RequestId(*author), Outcome::Unknown("the group has changed".to_owned())))
    }

    fn read(&self, node: NodeId, multicast: &Multicast) -> Vec<(&'static str, Value, Value)> {
        let posts = multicast.history().after(Timestamp::ZERO).flat_map(|batch| batch.posts.iter());
        let texts = posts.flat_map(|post| &post.texts);
        let input = json!({ "node": node.to_string() });
        let reads = texts.map(|text| ("read", input.clone(), json!([text])));
        reads.chain([("close", input.clone(), Value::Null)]).collect()
    }

    fn describe_notification(node: NodeId, notification: &Notification) -> Option<String> {
        if let Notification::PhaseChanged(Phase::NoQuorum) = notification {
            return Some(format!("{node} cannot reach a majority, and stops"));
        }
        let Notification::Delivered(batch) = notification else { return None };
        if batch.members.is_empty() {
            return describe_texts([batch]).map(|texts| format!("{node} delivers {texts}"));
        }
        let members: Vec<_> = batch.members.iter().map(ToString::to_string).collect();
        Some(format!("{node} begins a view with {}", members.join(", ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn correct_algorithm_has_no_counterexample() {
        fault_test::assert_no_false_alarm(&crate::WORKLOAD, |seed| {
            simulate::<Group>(seed, Mutation::default())
        });
    }
}
