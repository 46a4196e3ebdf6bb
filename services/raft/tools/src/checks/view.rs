//! The view of a Raft server.

use serde_json::Value;

use command::checks::{field, list, number, optional};

const MEMBERS_LIMIT: usize = 32;

#[derive(Clone, Debug)]
pub(super) struct View {
    pub(super) id: u64,
    pub(super) is_leader: bool,
    pub(super) term: u64,
    pub(super) leader: Option<u64>,
    pub(super) vote: Option<u64>,
    pub(super) first: u64,
    pub(super) last: u64,
    pub(super) commit: u64,
    pub(super) applied: u64,
    pub(super) snapshot: u64,
    /// On a leader: the id of each other member, and the index up to which its log matches.
    pub(super) matched: Vec<(u64, u64)>,
}

impl View {
    /// Returns `None` if the view is malformed or belongs to another server.
    pub(super) fn read(view: &Value, name: &str) -> Option<Self> {
        let id = field(view, "id").filter(|id| id.to_string() == name)?;
        let is_leader = match view.get("role")?.as_str()? {
            "leader" => true,
            "follower" | "pre_candidate" | "candidate" => false,
            _ => return None,
        };
        let member = |member: &Value| Some((field(member, "id")?, optional_matched(member)?));
        let members = list(view.get("members")?, MEMBERS_LIMIT, member)?;
        let others = members.into_iter().filter(|(other, _)| is_leader && *other != id);
        Some(Self {
            id,
            is_leader,
            term: field(view, "term")?,
            leader: optional(view, "leader", number)?,
            vote: optional(view, "vote", number)?,
            first: field(view, "first")?,
            last: field(view, "last")?,
            commit: field(view, "commit")?,
            applied: field(view, "applied")?,
            snapshot: field(view, "snapshot")?,
            matched: others.filter_map(|(id, matched)| Some((id, matched?))).collect(),
        })
    }

    pub(super) fn known_leader(&self) -> Option<u64> {
        if self.is_leader { Some(self.id) } else { self.leader }
    }

    /// Describes indexes that contradict each other.
    pub(super) fn inconsistency(&self) -> Option<String> {
        let Self { first, last, commit, applied, snapshot, .. } = *self;
        let rules = [
            (snapshot <= applied, "its snapshot is ahead of its applied index"),
            (applied <= commit, "its applied index is ahead of its commit index"),
            (commit <= last, "its commit index is ahead of its log"),
            (
                first <= snapshot.saturating_add(1),
                "there is a gap between its snapshot and its log",
            ),
        ];
        let (_, problem) = rules.into_iter().find(|(holds, _)| !holds)?;
        Some(format!(
            "{problem}: first {first}, snapshot {snapshot}, applied {applied}, committed {commit}, \
             last {last}"
        ))
    }
}

fn optional_matched(member: &Value) -> Option<Option<u64>> {
    if member.get("matched").is_none() {
        return Some(None);
    }
    optional(member, "matched", number)
}
