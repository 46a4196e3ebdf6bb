//! The tasks that the overlay runs, how their payloads are split, and the reports that come back.

use std::fmt::{self, Debug};
use std::time::Duration;

use bytes::Bytes;
use protocol::NodeId;
use serde::{Deserialize, Serialize};

use crate::compact;

/// The maximum size of a payload, in bytes.
pub const PAYLOAD_LIMIT: usize = 8 << 20;
/// The maximum timeout of a request.
pub const MAX_TIMEOUT: Duration = Duration::from_secs(60);

/// How to process a payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Every process adds its name to a text, as in the original spec (`docs/origin.md`). The
    /// payload is not split.
    Process,
    /// Counts lines, words and bytes. The payload is split between words.
    WordCount,
    /// Computes the BLAKE3 digest. The payload is split along the hash's subtrees.
    Digest,
}

impl Operation {
    /// Returns the name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Process => "process",
            Self::WordCount => "word-count",
            Self::Digest => "digest",
        }
    }
}

/// A team of processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Team {
    /// A, B and C.
    Green,
    /// D, E and F.
    Pink,
}

impl Team {
    /// Every team.
    pub const ALL: [Self; 2] = [Self::Green, Self::Pink];

    /// Returns the name in the configuration file.
    pub fn name(self) -> &'static str {
        match self {
            Self::Green => "green",
            Self::Pink => "pink",
        }
    }
}

/// A set of teams.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Teams(u8);

impl Teams {
    /// Both teams.
    pub const BOTH: Self = Self(0b11);

    /// No team.
    pub const NONE: Self = Self(0);

    /// Returns the teams that are in either set.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Adds a team.
    pub fn insert(&mut self, team: Team) {
        self.0 |= 1 << team as u8;
    }

    /// Whether the set contains a team.
    pub fn contains(self, team: Team) -> bool {
        self.0 & (1 << team as u8) != 0
    }

    /// Returns the teams in order.
    pub fn iter(self) -> impl Iterator<Item = Team> {
        Team::ALL.into_iter().filter(move |&team| self.contains(team))
    }
}

impl From<Team> for Teams {
    fn from(team: Team) -> Self {
        Self(1 << team as u8)
    }
}

impl FromIterator<Self> for Teams {
    fn from_iter<I: IntoIterator<Item = Self>>(sets: I) -> Self {
        sets.into_iter().fold(Self::NONE, Self::union)
    }
}

impl Debug for Teams {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// A range of the client's payload, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Range {
    /// First byte.
    pub offset: u64,
    /// Number of bytes.
    pub length: u64,
}

impl Debug for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{}", self.offset, self.length)
    }
}

/// A range of the client's payload, with its bytes.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// Its position in the client's payload, in bytes.
    pub offset: u64,
    /// Length of the client's payload, in bytes.
    pub total: u64,
    /// Its bytes. Splitting a part shares them instead of copying them.
    pub bytes: Bytes,
}

impl Debug for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of {}", self.range(), self.total)
    }
}

impl Part {
    /// Digests are split at multiples of this many bytes. A subtree of this size is large enough
    /// for the SIMD code of BLAKE3.
    pub const DIGEST_BLOCK_SIZE: u64 = 16 * 1024;

    /// Creates a part with the whole payload.
    pub fn whole(bytes: Bytes) -> Self {
        Self { offset: 0, total: bytes.len() as u64, bytes }
    }

    /// Returns its range in the client's payload.
    pub fn range(&self) -> Range {
        Range { offset: self.offset, length: self.bytes.len() as u64 }
    }

    /// Splits this part into consecutive parts in proportion to the weights. Some may be empty.
    pub fn split(&self, operation: Operation, weights: &[usize]) -> Vec<Self> {
        let sum: usize = weights.iter().sum();
        let mut parts = Vec::with_capacity(weights.len());
        let mut start = 0;
        let mut weight_so_far = 0;
        for (index, weight) in weights.iter().enumerate() {
            weight_so_far += weight;
            let target = self.bytes.len() * weight_so_far / sum;
            let end = match operation {
                _ if index + 1 == weights.len() => self.bytes.len(),
                Operation::Process | Operation::WordCount => self.word_boundary(target),
                Operation::Digest => self.block_boundary(target),
            };
            let end = end.max(start);
            let bytes = self.bytes.slice(start..end);
            parts.push(Self { offset: self.offset + start as u64, total: self.total, bytes });
            start = end;
        }
        parts
    }

    /// Returns the first position at or after `target` that does not split a word.
    fn word_boundary(&self, target: usize) -> usize {
        let is_inside_word = target > 0 && !self.bytes[target - 1].is_ascii_whitespace();
        if !is_inside_word {
            return target;
        }
        let rest = &self.bytes[target..];
        rest.iter().position(u8::is_ascii_whitespace).map_or(self.bytes.len(), |at| target + at)
    }

    /// Returns the position nearest to `target` that is a multiple of [`Self::DIGEST_BLOCK_SIZE`].
    fn block_boundary(&self, target: usize) -> usize {
        let absolute = self.offset + target as u64 + Self::DIGEST_BLOCK_SIZE / 2;
        let boundary = absolute - absolute % Self::DIGEST_BLOCK_SIZE;
        (boundary.saturating_sub(self.offset) as usize).min(self.bytes.len())
    }
}

/// A unit of work for the overlay.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    /// How to process the part.
    pub operation: Operation,
    /// The teams that take part.
    pub teams: Teams,
    /// Whether a team without an available leader may be reached through another team leader. The
    /// compat service forbids detours, because it cannot report them.
    pub detour: bool,
    /// The part of the payload.
    #[serde(serialize_with = "compact::part")]
    pub part: Part,
    /// The time until the deadline.
    #[serde(serialize_with = "compact::duration")]
    pub timeout: Duration,
}

impl Debug for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { operation, teams, detour, part, timeout } = self;
        let restriction = if *detour { "" } else { " without detour" };
        write!(f, "{operation:?} {part:?} for {teams:?}{restriction} within {timeout:?}")
    }
}

/// Lines, words and bytes, counted like `wc`.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WordCount {
    /// Newline characters.
    pub lines: u64,
    /// Runs of bytes that are not ASCII white space.
    pub words: u64,
    /// Bytes.
    pub bytes: u64,
}

impl Debug for WordCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} lines, {} words, {} bytes", self.lines, self.words, self.bytes)
    }
}

/// The hash of a subtree of the payload's BLAKE3 tree.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubtreeHash {
    /// The range of the subtree.
    pub range: Range,
    /// Its chaining value, or the digest if it covers the whole payload.
    pub value: [u8; 32],
}

impl Debug for SubtreeHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.range.fmt(f)
    }
}

/// A worker's result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WorkResult {
    /// The result of [`Operation::WordCount`].
    Count(WordCount),
    /// The result of [`Operation::Digest`], ordered by offset.
    Subtrees(Vec<SubtreeHash>),
}

/// The contribution of a process to a result.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Visit {
    /// The process.
    pub process: NodeId,
    /// The process that forwarded the request. `None` for a client.
    pub parent: Option<NodeId>,
    /// Time in its queue.
    pub queued: Duration,
    /// Time from request to response, including the queue.
    pub total: Duration,
    /// The part that it processed. `None` if it only forwarded the request.
    pub part: Option<Range>,
}

impl Debug for Visit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { process, parent, queued, total, part } = self;
        write!(f, "{process}")?;
        parent.iter().try_for_each(|parent_id| write!(f, " for {parent_id}"))?;
        part.iter().try_for_each(|part| write!(f, " {part:?}"))?;
        write!(f, " in {total:?}")?;
        if queued.is_zero() { Ok(()) } else { write!(f, " after {queued:?} in the queue") }
    }
}

/// Why a process did not contribute.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    /// It is down, or it has no neighbor to forward to.
    Unreachable,
    /// It is alive but did not respond in time.
    TimedOut,
    /// It has reached its limit of active requests.
    Busy,
    /// The request has already passed it.
    Visited,
}

/// A process that did not contribute. Any process that is only reachable through it is missing too.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Missing {
    /// The process.
    pub process: NodeId,
    /// The reason.
    pub reason: Reason,
    /// The part that was not processed as a result.
    pub part: Option<Range>,
}

impl Debug for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?}", self.process, self.reason)?;
        self.part.iter().try_for_each(|part| write!(f, " with {part:?}"))
    }
}

/// A team that was reached without its leader.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Detour {
    /// The team without an available leader.
    pub team: Team,
    /// The team leader that served some of its workers.
    pub through: NodeId,
}

impl Debug for Detour {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} through {}", self.team, self.through)
    }
}

/// The combined results of a process and its neighbors.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The text of [`Operation::Process`].
    pub text: String,
    /// The sum of [`Operation::WordCount`].
    #[serde(default, skip_serializing_if = "compact::is_default")]
    pub count: WordCount,
    /// The subtree hashes of [`Operation::Digest`], in the order of their offsets.
    #[serde(default, skip_serializing_if = "compact::is_default")]
    pub subtrees: Vec<SubtreeHash>,
    /// The processes that took part, in the order of the tree.
    #[serde(serialize_with = "compact::visits")]
    pub visits: Vec<Visit>,
    /// The processes that should have taken part but did not.
    #[serde(default, skip_serializing_if = "compact::is_default")]
    pub missing: Vec<Missing>,
    /// The teams that were reached without their leaders.
    #[serde(default, skip_serializing_if = "compact::is_default")]
    pub detours: Vec<Detour>,
}

/// Empty fields are omitted to keep traces short.
impl Debug for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { text, count, subtrees, visits, missing, detours } = self;
        let mut report = f.debug_struct("Report");
        if !text.is_empty() {
            report.field("text", text);
        }
        if *count != WordCount::default() {
            report.field("count", count);
        }
        if !subtrees.is_empty() {
            report.field("subtrees", subtrees);
        }
        report.field("visits", visits);
        if !missing.is_empty() {
            report.field("missing", missing);
        }
        if !detours.is_empty() {
            report.field("detours", detours);
        }
        report.finish()
    }
}

impl Report {
    /// Adds the report of a neighbor.
    pub fn merge(&mut self, other: Self) {
        if !self.text.is_empty() && !other.text.is_empty() {
            self.text.push(';');
        }
        self.text.push_str(&other.text);
        self.add_result(WorkResult::Count(other.count));
        self.add_result(WorkResult::Subtrees(other.subtrees));
        self.visits.extend(other.visits);
        self.missing.extend(other.missing);
        self.detours.extend(other.detours);
    }

    /// Adds the result of a worker.
    pub fn add_result(&mut self, result: WorkResult) {
        match result {
            WorkResult::Count(count) => {
                // A neighbor can report any numbers.
                self.count.lines = self.count.lines.saturating_add(count.lines);
                self.count.words = self.count.words.saturating_add(count.words);
                self.count.bytes = self.count.bytes.saturating_add(count.bytes);
            }
            WorkResult::Subtrees(subtrees) => self.subtrees.extend(subtrees),
        }
    }
}
