//! The guarantees of the group, checked on the views of its nodes.
//!
//! Views come from different moments, and news take time. So members that agree are judged at once,
//! and members that differ only after nothing has changed for a while.

use std::collections::{BTreeMap, BTreeSet};

use command::checks::{Changes, Checks, Observation, Processes, Time, Verdict};
use serde_json::Value;

/// Milliseconds without a change after which members must agree.
const QUIET_MS: u64 = 10_000;

/// The checks, and what the nodes have shown.
#[derive(Debug)]
pub(crate) struct GossipChecks {
    same_members: Verdict,
    same_rumours: Verdict,
    nodes: BTreeMap<String, Node>,
    /// When something last changed, in observed time.
    changed: u64,
    /// Whether this state has been judged.
    is_judged: bool,
}

#[derive(Debug, PartialEq)]
struct Node {
    name: String,
    /// The members that it takes for alive, with itself.
    alive: BTreeSet<String>,
    /// The hash of what it knows.
    hash: String,
    is_faulty: bool,
}

impl Default for GossipChecks {
    fn default() -> Self {
        Self {
            same_members: Verdict::new(
                "gossip/same-members",
                "Members that see each other agree on who is alive",
            ),
            same_rumours: Verdict::new(
                "gossip/same-rumours",
                "Members that see each other know the same rumours and keys in the end",
            ),
            nodes: BTreeMap::new(),
            changed: 0,
            is_judged: true,
        }
    }
}

fn read(node: &Observation) -> Option<Node> {
    let view = node.view.filter(|_| node.reachable)?;
    let members = view.get("members")?.as_object()?.iter();
    let alive = members.filter(|(_, member)| member.get("state").is_some_and(|it| it != "Down"));
    Some(Node {
        name: node.name.to_owned(),
        alive: alive.map(|(name, _)| name.clone()).collect(),
        hash: view.get("hash").and_then(Value::as_str)?.to_owned(),
        is_faulty: node.faulty,
    })
}

impl Checks for GossipChecks {
    fn observe(&mut self, time: Time, node: &Observation, _: Changes, _: &Processes) {
        let shown = read(node);
        if self.nodes.get(node.key) != shown.as_ref() {
            (self.changed, self.is_judged) = (time.steady, false);
            self.nodes.remove(node.key);
            self.nodes.extend(shown.map(|shown| (node.key.to_owned(), shown)));
        }
    }

    fn forget(&mut self, time: Time, key: &str) {
        self.nodes.remove(key);
        (self.changed, self.is_judged) = (time.steady, false);
    }

    fn tick(&mut self, time: Time, _: &Processes) {
        // A node that is suspended or cut off may differ for as long as the fault lasts.
        if self.is_judged || self.nodes.values().any(|node| node.is_faulty) {
            return;
        }
        let pairs =
            self.nodes.values().flat_map(|one| self.nodes.values().map(move |two| (one, two)));
        let pairs = pairs.filter(|(one, two)| {
            one.name < two.name && one.alive.contains(&two.name) && two.alive.contains(&one.name)
        });
        let pairs = pairs.collect::<Vec<_>>();
        let differ = |is_same: fn(&Node, &Node) -> bool| {
            let differing = pairs.iter().filter(|(one, two)| !is_same(one, two));
            let evidence =
                differing.map(|(one, two)| format!("{} and {} differ", one.name, two.name));
            evidence.collect::<Vec<_>>()
        };
        let members = differ(|one, two| one.alive == two.alive);
        let rumours = differ(|one, two| one.hash == two.hash);
        let agree = members.is_empty() && rumours.is_empty();
        if !pairs.is_empty() && (agree || time.steady - self.changed >= QUIET_MS) {
            self.is_judged = true;
            self.same_members.judge(time.at, members);
            self.same_rumours.judge(time.at, rumours);
        }
    }

    fn reset(&mut self) {
        self.is_judged = false;
    }

    fn verdicts(&mut self) -> Vec<&mut Verdict> {
        vec![&mut self.same_members, &mut self.same_rumours]
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use testing::checks::{Actor, Stage};

    use super::*;

    #[test]
    fn members_that_still_differ_after_ten_seconds_are_named() {
        let mut stage = Stage::new(GossipChecks::default());
        let members = json!({ "1": { "state": "Alive" }, "2": { "state": "Suspect" } });
        for (key, hash) in [("gossip/1", "a"), ("gossip/2", "b")] {
            stage.see(&Actor::new(key, json!({ "members": members, "hash": hash })));
        }
        stage.pass(9_000);
        stage.assert_inconclusive("gossip/same-rumours");
        stage.pass(2_000);
        stage.assert_failed("gossip/same-rumours", &["1 and 2 differ"]);
        stage.assert_passed("gossip/same-members");
    }
}
