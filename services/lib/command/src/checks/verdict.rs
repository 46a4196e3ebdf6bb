//! The result of checking one guarantee.

use serde::Serialize;

/// The most pieces of evidence; the first ones are kept.
const EVIDENCE_LIMIT: usize = 5;
/// The most characters of a piece of evidence.
const TEXT_LIMIT: usize = 400;
/// Milliseconds between two reports in which only the number of observations has changed.
const COUNT_MS: u64 = 1_000;

/// A guarantee, and whether the observations agree with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Guarantee {
    /// Unique, such as `raft/election-safety`.
    pub id: &'static str,
    /// The system that gives it.
    pub system: &'static str,
    /// The guarantee as a sentence.
    pub title: String,
    /// `None` while there was nothing to judge. Once false, it stays false.
    pub holds: Option<bool>,
    /// When that was found, in milliseconds since 1970; 0 while there was nothing to judge.
    pub since: u64,
    /// How many observations were judged.
    pub checked: u64,
    /// What proves the violation, 5 pieces at most.
    pub evidence: Vec<String>,
}

/// A guarantee, and what of it has been reported.
#[derive(Debug)]
pub struct Verdict {
    guarantee: Guarantee,
    /// Whether more than the count has changed since the last report.
    changed: bool,
    /// The count of the last report, and its time.
    reported: (u64, u64),
}

impl Verdict {
    /// Nothing has been judged yet. The `id` begins with the name of the system and a slash.
    pub fn new(id: &'static str, title: impl Into<String>) -> Self {
        let system = id.split('/').next().unwrap_or_default();
        let (holds, since, checked) = (None, 0, 0);
        let evidence = Vec::new();
        let guarantee =
            Guarantee { id, system, title: title.into(), holds, since, checked, evidence };
        Self { guarantee, changed: false, reported: (0, 0) }
    }

    /// Judges an observation. The guarantee is violated if there is any evidence `against` it.
    pub fn judge(&mut self, at: u64, against: impl IntoIterator<Item = String>) {
        let guarantee = &mut self.guarantee;
        guarantee.checked = guarantee.checked.saturating_add(1);
        let mut against = against.into_iter().peekable();
        let holds = against.peek().is_none() && guarantee.holds != Some(false);
        if guarantee.holds != Some(holds) {
            (guarantee.holds, guarantee.since, self.changed) = (Some(holds), at, true);
        }
        for mut text in against.take(EVIDENCE_LIMIT) {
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

    /// Forgets what was judged.
    pub fn reset(&mut self) {
        let title = std::mem::take(&mut self.guarantee.title);
        *self = Self { changed: true, ..Self::new(self.guarantee.id, title) };
    }

    /// The guarantee as it stands.
    pub fn guarantee(&self) -> Guarantee {
        self.guarantee.clone()
    }

    /// The guarantee, if there is something to report.
    pub(super) fn news(&mut self, at: u64) -> Option<Guarantee> {
        let (checked, last) = self.reported;
        let counted = checked != self.guarantee.checked && COUNT_MS <= at.abs_diff(last);
        if !self.changed && !counted {
            return None;
        }
        (self.changed, self.reported) = (false, (self.guarantee.checked, at));
        Some(self.guarantee())
    }
}
