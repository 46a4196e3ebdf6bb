//! The injected bugs. Each breaks one rule of the algorithm from outside, to show why that rule
//! exists. Inject one with `ensemble test tokenring --bug NAME`, or with `setup bug=NAME` in a
//! script.
//!
//! To add a bug:
//!
//! 1. Implement [`Mutation`] for a new type, as [`ForgetRound`] does. It can change the `records`
//!    that a node finds when it starts, an `input`, or the `effects` of a step. Each incarnation of
//!    a node has its own value of this type.
//! 2. Return a sentence from `effects` when the bug has struck. The counterexample shows it.
//! 3. List the bug in [`ALL`], and add a test to `random_tests.rs` with the faults that trigger the
//!    bug.
//!
//! `cargo test -p tokenring-model bug -- --nocapture` then prints a short run in which the bug
//! violates an invariant. The test fails if it finds no such run.

use protocol::{Effect, NodeId, Protocol as _};
use simulator::{Bug, Mutation};
use tokenring_protocol::{Event, Notification, Record, Ring, TokenRing, majority};

const REGENERATE_ALONE: &str = "regenerate-alone";
const FIXED_QUORUM: &str = "fixed-quorum";

pub(crate) const ALL: &[Bug<TokenRing>] = &[
    Bug {
        name: "forget-round",
        about: "A restarted node votes as if it had never taken part in a round",
        test: "harsh",
        mutation: || Box::new(ForgetRound::default()),
    },
    Bug {
        name: REGENERATE_ALONE,
        about: "A node that suspects a lost token creates a new one without asking a majority",
        test: "partitions",
        mutation: || Box::new(RegenerateAlone),
    },
    Bug {
        name: FIXED_QUORUM,
        about: "The number of nodes that count as a majority does not grow when nodes join",
        test: "scaling",
        mutation: || Box::new(FixedQuorum),
    },
];

type Effects = Vec<Effect<TokenRing>>;

#[derive(Default)]
struct ForgetRound {
    /// The round that was on the disk, until the first step has reported it.
    forgotten: Option<u64>,
}

impl Mutation<TokenRing> for ForgetRound {
    fn records(&mut self, records: &mut Vec<Record>) {
        self.forgotten = records.last().map(|record| record.round).filter(|round| 0 < *round);
        records.iter_mut().for_each(|record| record.round = 0);
    }

    fn effects(&mut self, node: NodeId, _: &TokenRing, _: &mut Effects) -> Option<String> {
        let round = self.forgotten.take()?;
        Some(format!("{node} forgets that it took part in round {round}"))
    }
}

/// The number of nodes that count as a majority, for the two bugs that change the configuration.
/// Their mutations only report them.
pub(crate) fn quorum(bug: Option<&str>, initial: &Ring) -> Option<usize> {
    match bug? {
        REGENERATE_ALONE => Some(1),
        FIXED_QUORUM => Some(majority(initial.len())),
        _ => None,
    }
}

struct RegenerateAlone;

impl Mutation<TokenRing> for RegenerateAlone {
    fn effects(&mut self, node: NodeId, _: &TokenRing, effects: &mut Effects) -> Option<String> {
        effects.iter().find_map(|effect| {
            let Effect::Notify(Notification::Event(Event::Created(token))) = effect else {
                return None;
            };
            // The first token of a ring doesn't replace another one.
            (1 < token.round()).then(|| {
                format!("{node} assumes the token is lost, and creates {token:?} on its own")
            })
        })
    }
}

struct FixedQuorum;

impl Mutation<TokenRing> for FixedQuorum {
    fn effects(&mut self, node: NodeId, ring: &TokenRing, effects: &mut Effects) -> Option<String> {
        let added = effects.iter().rev().find_map(|effect| {
            let Effect::Notify(Notification::Membership(membership)) = effect else { return None };
            Some(membership.added.len())
        })?;
        let members = ring.view().ring.len();
        let quorum = majority(members - added);
        (quorum < majority(members))
            .then(|| format!("{node} counts {quorum} of {members} members as a majority"))
    }
}
