//! The bugs that `setup bug=NAME` and `ensemble test chord --bug NAME` inject.

use std::collections::BTreeSet;

use chord_protocol::{Body, Event, Interval, Message, PeerResponse};
use chord_store::{Change, Chord, Notification, Request, StoredVotes, Timer};
use protocol::{Effect, Input, NodeId, Protocol as _};
use simulator::{Bug, Mutation, list};

pub(crate) const ALL: &[Bug<Chord>] = &[
    Bug {
        name: "forget-silent-nodes",
        about: "A partitioned node assumes that the others are dead and forms a smaller ring",
        test: "small-ring",
        mutation: || Box::<ForgetSilentNodes>::default(),
    },
    Bug {
        name: "skip-anti-entropy",
        about: "A node takes over an interval without comparing its keys with the other replicas",
        test: "small-ring",
        mutation: || Box::<SkipAntiEntropy>::default(),
    },
    Bug {
        name: "forget-votes",
        about: "A restarted node votes under its old identity, but without its promises and keys",
        test: "restarts",
        mutation: || Box::<ForgetVotes>::default(),
    },
    Bug {
        name: "skip-sync",
        about: "A node acknowledges a write that is not on its disk yet",
        test: "restarts",
        mutation: || Box::<SkipSync>::default(),
    },
];

/// Stores only the node's identity and neighbors. The field says whether it has reported that.
#[derive(Default)]
struct ForgetVotes(bool);

impl Mutation<Chord> for ForgetVotes {
    fn effects(&mut self, node: NodeId, _: &Chord, out: &mut Vec<Effect<Chord>>) -> Option<String> {
        let had_reported = self.0;
        for effect in out {
            let (Effect::Persist(record) | Effect::Write(record)) = effect else { continue };
            record.retain_mut(|change| {
                let Change::State(_, votes) = change else { return false };
                *votes = StoredVotes::default();
                true
            });
            self.0 = true;
        }
        (self.0 && !had_reported).then(|| format!("{node} keeps its votes and keys only in memory"))
    }
}

/// Holds each background write back until the next record. The field has its changes.
#[derive(Default)]
struct SkipSync(Vec<Change>);

impl Mutation<Chord> for SkipSync {
    fn effects(&mut self, node: NodeId, _: &Chord, out: &mut Vec<Effect<Chord>>) -> Option<String> {
        let mut has_item = false;
        for effect in out {
            if let Effect::Write(record) = effect {
                has_item |= record.iter().any(|change| matches!(change, Change::Item(_)));
                std::mem::swap(record, &mut self.0);
            } else if let Effect::Persist(record) = effect {
                record.splice(..0, self.0.drain(..));
            }
        }
        has_item.then(|| format!("{node} leaves the write in a buffer"))
    }
}

/// Turns a request timeout into an operator's decision to give up on the unresponsive nodes. The
/// field holds those nodes until the next election.
#[derive(Default)]
struct ForgetSilentNodes(BTreeSet<NodeId>);

impl Mutation<Chord> for ForgetSilentNodes {
    fn input(&mut self, chord: &Chord, input: Input<Chord>) -> Option<Input<Chord>> {
        if matches!(input, Input::Timeout(Timer::Rpc(_))) && chord.ring().successors().len() < 2 {
            let mut ids: Vec<_> = chord.view().awaited.iter().map(|peer| peer.id).collect();
            if !ids.is_empty() {
                self.0.extend(ids.iter().copied().map(NodeId::from));
                // Its own id gives up on the groups that it doesn't know, too.
                ids.push(chord.ring().me().id);
                return Some(Input::Request(Request::Forget(ids)));
            }
        }
        Some(input)
    }

    fn effects(&mut self, node: NodeId, _: &Chord, out: &mut Vec<Effect<Chord>>) -> Option<String> {
        let interval = won_election(out)?;
        let silent = std::mem::take(&mut self.0);
        let text = || format!("{node} serves {interval:?}, and has given up on {}", list(&silent));
        (!silent.is_empty()).then(text)
    }
}

/// Makes every replica comparison report no difference. The field holds the nodes whose keys have
/// differed since the last election.
#[derive(Default)]
struct SkipAntiEntropy(BTreeSet<NodeId>);

impl Mutation<Chord> for SkipAntiEntropy {
    fn input(&mut self, _: &Chord, mut input: Input<Chord>) -> Option<Input<Chord>> {
        if let Input::Message(from, Message { body: Body::Response { response, .. }, .. }) =
            &mut input
            && let PeerResponse::Compared(difference) = response
            && difference.is_some()
        {
            *difference = None;
            self.0.insert(*from);
        }
        Some(input)
    }

    fn effects(&mut self, node: NodeId, _: &Chord, out: &mut Vec<Effect<Chord>>) -> Option<String> {
        let interval = won_election(out)?;
        let others = std::mem::take(&mut self.0);
        let names = list(&others);
        let text = format!("{node} serves {interval:?}, but its keys differ from those of {names}");
        (!others.is_empty()).then_some(text)
    }
}

fn won_election(effects: &[Effect<Chord>]) -> Option<Interval> {
    effects.iter().find_map(|effect| {
        let Effect::Notify(Notification::Event(Event::Elected { interval, .. })) = effect else {
            return None;
        };
        Some(*interval)
    })
}
