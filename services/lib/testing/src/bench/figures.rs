//! The table that a benchmark prints. Each row shows our figure, the baseline's and their ratio.

use std::fmt::{self, Display};

use command::{Table, strip};
use serde_json::{Value, json};

use super::spread::Spread;

/// One line of the table.
#[derive(Clone, Debug)]
pub struct Figure {
    what: String,
    unit: &'static str,
    /// `None` if only the baseline is measured.
    ours: Option<f64>,
    baseline: Option<f64>,
    ratio: Option<Spread>,
    /// For a point on a curve, the cluster size and what it counts.
    size: Option<(usize, &'static str)>,
}

impl Figure {
    /// Creates a figure. `ours` is `None` if only the baseline is measured.
    pub fn new(what: impl Into<String>, unit: &'static str, ours: impl Into<Option<f64>>) -> Self {
        let what = what.into();
        let ours = ours.into();
        Self { what, unit, ours, baseline: None, ratio: None, size: None }
    }

    /// Creates a figure from the medians of our rounds and the baseline's.
    pub fn of_rounds(
        what: impl Into<String>,
        unit: &'static str,
        ours: &[f64],
        baseline: &[f64],
    ) -> Self {
        let median = |rounds: &[f64]| Spread::of(rounds.iter().copied()).median;
        let ratio =
            baseline.iter().all(|round| *round > 0.0).then(|| Spread::of_ratios(ours, baseline));
        Self::new(what, unit, median(ours)).against(median(baseline)).by_rounds(ratio)
    }

    /// Like [`Self::of_rounds`], for one field of our results and the baseline's.
    pub fn of_results<T>(
        what: impl Into<String>,
        unit: &'static str,
        sides: [&[T]; 2],
        field: impl Fn(&T) -> f64,
    ) -> Self {
        let [ours, baseline] = sides.map(|rounds| rounds.iter().map(&field).collect::<Vec<_>>());
        Self::of_rounds(what, unit, &ours, &baseline)
    }

    /// Counts rare events in all runs, without a ratio. A median would hide them.
    pub fn of_totals<T>(what: &str, sides: [&[T]; 2], count: impl Fn(&T) -> f64) -> Self {
        let [ours, baseline] = sides.map(|runs| runs.iter().map(&count).sum::<f64>());
        Self { baseline: Some(baseline), ..Self::new(format!("{what}, in all runs"), "", ours) }
    }

    /// Creates a point on a curve, such as the one for 5 `nodes`.
    pub fn at_size(size: usize, dimension: &'static str, unit: &'static str, ours: f64) -> Self {
        Self {
            size: Some((size, dimension)),
            ..Self::new(format!("{dimension}: {size}"), unit, ours)
        }
    }

    /// Adds the baseline's figure, if there is one.
    pub fn against(mut self, baseline: impl Into<Option<f64>>) -> Self {
        self.baseline = baseline.into();
        let pair = self.ours.zip(self.baseline.filter(|&baseline| baseline > 0.0));
        self.ratio = pair.map(|(ours, baseline)| Spread::of([ours / baseline]));
        self
    }

    /// Replaces the ratio of the two figures with the ratios of the individual rounds.
    pub fn by_rounds(mut self, ratio: impl Into<Option<Spread>>) -> Self {
        self.ratio = ratio.into();
        self
    }

    fn cells(&self) -> [String; 4] {
        let ratio = self.ratio.map(|Spread { median, min, max }| {
            if min == max {
                format!("{median:.2}")
            } else {
                format!("{median:.2} ({min:.2}–{max:.2})")
            }
        });
        [
            format!("{}, {}", self.what, self.unit).trim_end_matches(", ").into(),
            self.ours.map(number).unwrap_or_default(),
            self.baseline.map(number).unwrap_or_default(),
            ratio.unwrap_or_default(),
        ]
    }
}

/// Figures under one title.
#[derive(Clone, Debug)]
pub struct Section {
    title: String,
    /// Describes the baseline, or is empty if there is none.
    baseline: &'static str,
    figures: Vec<Figure>,
    notes: Vec<String>,
}

impl Section {
    /// Creates an empty section. `baseline` describes what we compare with, and may be empty.
    pub fn new(title: impl Into<String>, baseline: &'static str) -> Self {
        Self { title: title.into(), baseline, figures: Vec::new(), notes: Vec::new() }
    }

    /// Adds a figure.
    pub fn add(&mut self, figure: Figure) {
        self.figures.push(figure);
    }

    /// Adds several figures.
    pub fn add_all(&mut self, figures: Vec<Figure>) {
        self.figures.extend(figures);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.figures.is_empty()
    }

    /// Returns the JSON that `scripts/bench-report` reads.
    pub(super) fn to_json(&self) -> Value {
        let figure = |figure: &Figure| {
            let Figure { what, unit, ours, baseline, ratio, size } = figure;
            let ratio = ratio.map(|ratio| [ratio.min, ratio.median, ratio.max]);
            json!({
                "what": what, "unit": unit, "ours": ours, "baseline": baseline,
                "ratio": ratio, "size": size,
            })
        };
        let figures: Vec<_> = self.figures.iter().map(figure).collect();
        let Self { title, baseline, notes, .. } = self;
        json!({ "title": title, "baseline": baseline, "figures": figures, "notes": notes })
    }

    /// Adds a sentence below the figures.
    pub fn note(&mut self, note: impl Into<String>) {
        self.notes.push(note.into());
    }
}

impl Display for Section {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { title, baseline, figures, notes } = self;
        let baseline =
            if baseline.is_empty() { String::new() } else { format!(" (baseline: {baseline})") };
        let mut table = Table::new(["", "ours", "baseline", "ratio"]);
        for figure in figures {
            table.row(figure.cells().map(Into::into));
        }
        writeln!(f, "\n{title}{baseline}\n{}", strip(&table.to_string()))?;
        notes.iter().try_for_each(|note| writeln!(f, "{note}"))
    }
}

/// Formats a number with about three significant digits.
pub fn number(value: f64) -> String {
    match value.abs() {
        100.0.. => {
            let digits = format!("{:.0}", value.abs());
            let mut text = String::from(if value < 0.0 { "-" } else { "" });
            for (index, digit) in digits.chars().enumerate() {
                if index > 0 && (digits.len() - index).is_multiple_of(3) {
                    text.push(',');
                }
                text.push(digit);
            }
            text
        }
        10.0.. => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_three_significant_digits_and_separated_thousands() {
        let written = [0.0, 0.126, 9.5, 99.94, -100.4, 1234.0, 1_234_567.8].map(number);
        assert_eq!(written, ["0.00", "0.13", "9.50", "99.9", "-100", "1,234", "1,234,568"]);
    }
}
