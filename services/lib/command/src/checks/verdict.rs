//! The result of checking one guarantee: passed, failed or inconclusive.

use serde::Serialize;

/// The maximum number of pieces of evidence; the first ones are kept.
const EVIDENCE_LIMIT: usize = 5;
/// The maximum number of characters of a piece of evidence.
const TEXT_LIMIT: usize = 400;
/// Milliseconds between two reports in which only the number of observations has changed.
const COUNT_INTERVAL_MS: u64 = 1_000;

/// A guarantee, and whether the observations agree with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Guarantee {
    /// Unique, such as `raft/election-safety`.
    pub id: &'static str,
    /// The system that gives it.
    pub system: &'static str,
    /// The guarantee as a sentence.
    pub title: String,
    /// `None` while the result is inconclusive, because nothing was checked or because the check
    /// [is incomplete](Self::is_incomplete). Once false, it stays false.
    pub passed: Option<bool>,
    /// When the result last changed, in milliseconds since 1970; 0 while it is inconclusive.
    pub since: u64,
    /// How many observations were checked.
    pub checked: u64,
    /// The evidence of the violation, 5 pieces at most.
    pub evidence: Vec<String>,
    /// Whether an observation was malformed or too old for the check's [`Window`](super::Window),
    /// so that a violation may have gone unnoticed.
    pub is_incomplete: bool,
    /// Whether a correct node can violate the guarantee just by being slow.
    #[serde(skip)]
    pub depends_on_timing: bool,
}

impl Guarantee {
    /// Why the guarantee cannot pass, however long the nodes are observed.
    pub fn doubt(&self) -> Option<&'static str> {
        self.is_incomplete.then_some(
            "a node reported a state that this version can't parse, or that is older than the \
             check remembers",
        )
    }
}

/// The current result for a guarantee, and how much of it has been reported.
#[derive(Debug)]
pub struct Verdict {
    guarantee: Guarantee,
    /// Whether more than the count has changed since the last report.
    changed: bool,
    /// The count of the last report, and its time.
    reported: (u64, u64),
    /// Until this time, a violation may be the result of late observations, and is ignored.
    excused_until: u64,
}

impl Verdict {
    /// Returns an inconclusive verdict. The `id` begins with the name of the system and a slash.
    pub fn new(id: &'static str, title: impl Into<String>) -> Self {
        let system = id.split('/').next().unwrap_or_default();
        let guarantee = Guarantee {
            id,
            system,
            title: title.into(),
            passed: None,
            since: 0,
            checked: 0,
            evidence: Vec::new(),
            is_incomplete: false,
            depends_on_timing: false,
        };
        Self { guarantee, changed: false, reported: (0, 0), excused_until: 0 }
    }

    /// Marks the guarantee as one that [depends on timing](Guarantee::depends_on_timing).
    #[must_use]
    pub fn timing_dependent(mut self) -> Self {
        self.guarantee.depends_on_timing = true;
        self
    }

    /// Records an observation that could not be checked. The guarantee can still fail, but it can
    /// no longer pass.
    pub fn mark_incomplete(&mut self) {
        let guarantee = &mut self.guarantee;
        self.changed |= !guarantee.is_incomplete;
        guarantee.is_incomplete = true;
        if guarantee.passed == Some(true) {
            guarantee.passed = None;
            guarantee.since = 0;
        }
    }

    /// Ignores violations until this time, if the guarantee depends on timing.
    pub(super) fn excuse_until(&mut self, at: u64) {
        if self.guarantee.depends_on_timing {
            self.excused_until = at;
        }
    }

    /// Records a checked observation. The guarantee fails if there are any `violations`.
    pub fn check(&mut self, at: u64, violations: impl IntoIterator<Item = String>) {
        let mut violations = violations.into_iter().peekable();
        if at < self.excused_until && violations.peek().is_some() {
            return;
        }
        let guarantee = &mut self.guarantee;
        guarantee.checked = guarantee.checked.saturating_add(1);
        let passed = violations.peek().is_none() && guarantee.passed != Some(false);
        if guarantee.passed != Some(passed) && !(passed && guarantee.is_incomplete) {
            guarantee.passed = Some(passed);
            guarantee.since = at;
            self.changed = true;
        }
        for mut text in violations.take(EVIDENCE_LIMIT) {
            if let Some((end, _)) = text.char_indices().nth(TEXT_LIMIT) {
                text.truncate(end);
                text.push('…');
            }
            let evidence = &mut guarantee.evidence;
            if evidence.len() < EVIDENCE_LIMIT && !evidence.contains(&text) {
                evidence.push(text);
                self.changed = true;
            }
        }
    }

    /// Makes the verdict inconclusive again.
    pub fn reset(&mut self) {
        let title = std::mem::take(&mut self.guarantee.title);
        let depends_on_timing = self.guarantee.depends_on_timing;
        *self = Self { changed: true, ..Self::new(self.guarantee.id, title) };
        self.guarantee.depends_on_timing = depends_on_timing;
    }

    /// The guarantee with its current result.
    pub fn guarantee(&self) -> Guarantee {
        self.guarantee.clone()
    }

    /// Returns the guarantee if it has changed since the last report.
    pub(super) fn take_update(&mut self, at: u64) -> Option<Guarantee> {
        let (checked, last) = self.reported;
        let is_count_due =
            checked != self.guarantee.checked && COUNT_INTERVAL_MS <= at.abs_diff(last);
        if !self.changed && !is_count_due {
            return None;
        }
        self.changed = false;
        self.reported = (self.guarantee.checked, at);
        Some(self.guarantee())
    }
}
