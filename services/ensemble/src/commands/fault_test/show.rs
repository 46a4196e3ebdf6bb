//! The output of a fault test: its progress and its results.

use std::cell::Cell;
use std::io::{self, IsTerminal as _};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use command::{Cell as TableCell, Color, INCONCLUSIVE, Table, VIOLATED, paint};
use fault_test::{Fault, Figure, Progress, TestRun, Verdict};
use tokio::time::Instant;

use crate::terminal::notify;
use crate::terminal::time::short;
use crate::terminal::wrap::print_progress;

/// Shows the progress on standard error.
pub(crate) struct ProgressDisplay {
    started: Instant,
    length: Option<Duration>,
    is_terminal: bool,
    /// Whether the last line shows the number of operations.
    has_status: Cell<bool>,
}

impl ProgressDisplay {
    pub(crate) fn new(seed: u64, length: Option<Duration>, clients: u64) -> Self {
        let until = match length {
            Some(length) => format!("for {}", short(length)),
            None => "until every guarantee is checked".to_owned(),
        };
        let subject = if clients == 1 { "client runs" } else { "clients run" };
        notify!("{clients} {subject} {until}; seed {seed}");
        let is_terminal = io::stderr().is_terminal();
        Self { started: Instant::now(), length, is_terminal, has_status: Cell::new(false) }
    }

    pub(crate) fn show(&self, progress: Progress) {
        let now = self.started.elapsed();
        let text = match progress {
            Progress::Operations(operations) => {
                if self.is_terminal {
                    let total = self.length.map(|length| format!(" of {}", length.as_secs()));
                    let now = now.as_secs();
                    let total = total.unwrap_or_default();
                    print_progress(&format!("\r\x1b[K{now}{total} s, {operations} operations"));
                    self.has_status.set(true);
                }
                return;
            }
            Progress::Fault(Fault { kind, problem: Some(problem), .. }) => {
                format!("{:<17} had no effect: {problem}", kind.name())
            }
            Progress::Fault(fault) => format!("{:<17} {}", fault.kind.name(), fault.description),
            Progress::Healed => {
                "all faults are healed; waiting for the system to recover".to_owned()
            }
            Progress::Finishing => "heal your faults now; the final reads need every node".into(),
            Progress::Waiting(title) => format!("waiting until this can be checked: {title}"),
        };
        self.print(&text);
    }

    /// Prints a line with the time.
    pub(crate) fn print(&self, text: &str) {
        self.clear();
        print_progress(&format!("{:7.1} s  {text}\n", self.started.elapsed().as_secs_f64()));
    }

    /// Erases the status line with the number of operations.
    pub(crate) fn clear(&self) {
        if self.has_status.replace(false) {
            print_progress("\r\x1b[K");
        }
    }
}

/// The overall result, the result of each check, and the longest outage after each kind of fault.
pub(crate) fn summary(
    tested: &str,
    seed: Option<u64>,
    test_run: &TestRun,
    report: &Path,
) -> String {
    let mut text = headline(tested, seed, test_run);
    let mut guarantees = Table::new(["RESULT", "CHECKED", "GUARANTEE"]);
    for result in &test_run.results {
        let verdict = TableCell::painted(result.verdict().to_string(), color(result.verdict()));
        guarantees.row([verdict, result.checked.into(), (&result.title).into()]);
        if !result.limit.is_empty() {
            let limit =
                TableCell::painted(format!("  Limit: {}", result.limit), Color::BrightBlack);
            guarantees.row(["".into(), "".into(), limit]);
        }
    }
    text = format!("{text}\n\n{guarantees}");
    if !test_run.caveats().is_empty() {
        text = format!("{text}\n\n{}", test_run.caveats().join("\n"));
    }
    for seen in test_run.results.iter().flat_map(|result| &result.seen) {
        text = format!("{text}\n\n{} {seen}", paint(Color::Yellow, "Seen:"));
    }
    for reason in test_run.inconclusive_reasons() {
        text = format!("{text}\n\n{} {reason}", paint(Color::Yellow, "Inconclusive:"));
    }
    text += &violations(test_run);
    if !test_run.figures.is_empty() {
        let mut figures = Table::new(["FIGURE", "VALUE"]);
        for Figure { name, value, unit } in &test_run.figures {
            let value = format!("{} {unit}", (value * 100.0).round() / 100.0);
            figures.row([(*name).into(), value.trim_end().into()]);
        }
        text = format!("{text}\n\n{figures}");
    }
    if test_run.faults().next().is_some() {
        let mut outages = Table::new(["FAULT", "COUNT", "LONGEST OUTAGE"]);
        for outage in test_run.outages() {
            let longest = short(Duration::from_micros(outage.longest_us));
            outages.row([outage.kind.name().into(), outage.count.into(), longest.into()]);
        }
        text = format!("{text}\n\n{outages}");
    }
    format!("{text}\n\nReport: {}", report.display())
}

/// Each violation with its operations, after an empty line.
pub(crate) fn violations(test_run: &TestRun) -> String {
    let mut text = String::new();
    for result in &test_run.results {
        let Some(violation) = &result.violation else { continue };
        let reason = violation.reason.trim_end();
        text = format!(
            "{text}\n\n{}\n{reason}",
            paint(Color::Red, format!("Violated: {}.", result.title))
        );
        for operation in
            violation.operations.iter().filter_map(|index| test_run.history.operations.get(*index))
        {
            let at = Duration::from_micros(operation.began_us).as_secs_f64();
            text = format!("{text}\n{at:8.3} s  {operation}");
        }
        if let Some(repair) = result.repair {
            text = format!("{text}\n{} {repair}", paint(Color::Yellow, "Repair:"));
        }
    }
    text
}

/// Such as `raft passed: 900 operations in 30 s with 8 faults, seed 7`.
pub(crate) fn headline(tested: &str, seed: Option<u64>, test_run: &TestRun) -> String {
    let verdict = test_run.verdict();
    let verb = if verdict == Verdict::Inconclusive { "is " } else { "" };
    let mut text = paint(color(verdict), format!("{tested} {verb}{verdict}"));
    let count = test_run.history.operations.len();
    text = format!("{text}: {count} operation{}", if count == 1 { "" } else { "s" });
    if let Some(seed) = seed {
        let faults = match test_run.faults().count() {
            0 if test_run.is_external => "without injected faults".to_owned(),
            0 => "without faults".to_owned(),
            1 => "with one fault".to_owned(),
            faults => format!("with {faults} faults"),
        };
        let time = short(Duration::from_micros(test_run.ended_us));
        text = format!("{text} in {time} {faults}, seed {seed}");
    }
    text
}

fn color(verdict: Verdict) -> Color {
    match verdict {
        Verdict::Passed => Color::Green,
        Verdict::Failed => Color::Red,
        Verdict::Inconclusive => Color::Yellow,
    }
}

pub(crate) fn exit_code(verdict: Verdict) -> ExitCode {
    match verdict {
        Verdict::Passed => ExitCode::SUCCESS,
        Verdict::Failed => ExitCode::from(VIOLATED),
        Verdict::Inconclusive => ExitCode::from(INCONCLUSIVE),
    }
}
