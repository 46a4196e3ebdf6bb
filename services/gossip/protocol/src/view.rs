//! The parts of a node's state that the console, the checks and the simulator observe. The
//! algorithm doesn't depend on any of this.

use std::collections::BTreeMap;
use std::iter;
use std::sync::Arc;

use protocol::NodeId;
use serde::{Deserialize, Serialize};

use crate::{Additions, Config, Gossip, MemberId, Rumor, Spread, State, Version};

/// The maximum number of texts in a view.
const LATEST_LIMIT: usize = 5;
/// The maximum number of senders of duplicates in a view.
const SENDERS_LIMIT: usize = 4;

/// The state that observers see.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct View {
    /// Whether the node runs without additions.
    pub is_textbook: bool,
    /// All members, including this node.
    pub members: BTreeMap<NodeId, MemberView>,
    /// The number of rumors without a key.
    pub rumors: usize,
    /// The number of keys with a value.
    pub keys: usize,
    /// The number of deleted keys whose tombstones have not expired.
    pub tombstones: usize,
    /// The checksum of all versions, in hexadecimal. Members with equal checksums have equal
    /// stores.
    pub checksum: String,
    /// The logical clock: the greatest timestamp that this node has seen.
    pub clock: u64,
    /// The newest texts.
    pub latest: Vec<Rumor>,
    /// How the latest rumor of this node spread.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spread: Option<Spread>,
    /// How the newest rumor reached this node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newest: Option<Arrival>,
}

/// How a rumor reached a node, as that node has seen it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrival {
    /// The rumor.
    pub rumor: Rumor,
    /// The node that sent it first, or the author itself.
    pub from: NodeId,
    /// The round of that message; `None` if anti-entropy brought the rumor.
    pub round: Option<u32>,
    /// Whether the node still forwards it.
    pub is_hot: bool,
    /// The number of redundant copies that have arrived since.
    pub duplicates: u32,
    /// The first senders of these copies.
    pub duplicates_from: Vec<NodeId>,
}

/// A member, as a node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberView {
    /// Where it can be reached.
    pub address: Arc<str>,
    /// Whether it is alive.
    pub state: State,
}

impl Gossip {
    /// The settings of this node.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// All rumors that this node stores, including tombstones.
    pub fn rumors(&self) -> impl Iterator<Item = &Rumor> {
        self.site.store.texts().chain(self.site.store.entries())
    }

    /// The identity of this process.
    pub fn id(&self) -> &MemberId {
        self.group.me()
    }

    /// The other members that this node sees in this state, in the order of their ids.
    pub fn members_in(&self, state: State) -> Vec<NodeId> {
        let members = self.group.all().filter(|(_, its)| *its == state);
        let mut members = members.map(|(id, _)| id.node).collect::<Vec<_>>();
        members.sort_unstable();
        members
    }

    /// The versions of the rumors that this node still forwards.
    pub fn hot_rumors(&self) -> impl ExactSizeIterator<Item = Version> {
        self.site.hot.keys().copied()
    }

    /// How the rumor with the greatest version reached this node.
    pub fn newest(&self) -> Option<Arrival> {
        let newest = self.newest.clone()?;
        let is_hot = self.site.hot.contains_key(&newest.rumor.version);
        Some(Arrival { is_hot, ..newest })
    }

    /// Records that a copy of a rumor has arrived. It has no `round` if anti-entropy brings it.
    pub(crate) fn record_arrival(&mut self, from: NodeId, rumor: &Rumor, round: Option<u32>) {
        match &mut self.newest {
            Some(newest) if rumor.version < newest.rumor.version => (),
            Some(newest) if rumor.version == newest.rumor.version => {
                newest.duplicates = newest.duplicates.saturating_add(1);
                if newest.duplicates_from.len() < SENDERS_LIMIT {
                    newest.duplicates_from.push(from);
                }
            }
            newest => {
                let rumor = rumor.clone();
                let is_hot = false;
                let duplicates_from = Vec::new();
                *newest =
                    Some(Arrival { rumor, from, round, is_hot, duplicates: 0, duplicates_from });
            }
        }
    }

    pub(crate) fn current_view(&self) -> View {
        let members = iter::once((self.group.me(), State::Alive)).chain(self.group.all());
        let members =
            members.map(|(id, state)| (id.node, MemberView { address: id.address.clone(), state }));
        View {
            is_textbook: self.config.additions == Additions::NONE,
            members: members.collect(),
            rumors: self.site.store.texts().len(),
            keys: self.site.store.live_keys(),
            tombstones: self.site.store.tombstones,
            checksum: format!("{:016x}", self.checksum()),
            clock: self.clock(),
            latest: self.site.store.texts().rev().take(LATEST_LIMIT).cloned().collect(),
            spread: self.reports.latest().cloned(),
            newest: self.newest(),
        }
    }
}
