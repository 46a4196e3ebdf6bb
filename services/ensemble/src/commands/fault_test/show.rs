//! The output of a fault test: its progress and its results.

use std::cell::Cell;
use std::io::{self, IsTerminal as _};
use std::path::Path;
use std::time::Duration;

use command::{Cell as TableCell, Colour, Table, paint};
use fault_test::{Options, Progress, TestRun, Workload};
use tokio::time::Instant;

use crate::terminal::time::short;

/// Shows the progress on standard error.
pub(super) struct ProgressDisplay {
    started: Instant,
    duration: Duration,
    is_terminal: bool,
    /// Whether the last line shows the number of operations.
    has_status: Cell<bool>,
}

impl ProgressDisplay {
    pub(super) fn new(options: &Options) -> Self {
        let (seed, duration) = (options.seed, options.length);
        eprintln!("ensemble: {} clients run for {}; seed {seed}", options.clients, short(duration));
        let is_terminal = io::stderr().is_terminal();
        Self { started: Instant::now(), duration, is_terminal, has_status: Cell::new(false) }
    }

    pub(super) fn show(&self, progress: Progress) {
        let now = self.started.elapsed();
        let text = match progress {
            Progress::Operations(operations) => {
                if self.is_terminal {
                    let (now, total) = (now.as_secs(), self.duration.as_secs());
                    eprint!("\r\x1b[K{now} of {total} s, {operations} operations");
                    self.has_status.set(true);
                }
                return;
            }
            Progress::Fault(kind, services) => {
                format!("{:<17} {}", kind.name(), services.join(", "))
            }
            Progress::Healed => {
                "all faults are healed; waiting for the system to recover".to_owned()
            }
            Progress::Problem(problem) => format!("cannot inject a fault: {problem}"),
        };
        self.clear();
        eprintln!("{:7.1} s  {text}", now.as_secs_f64());
    }

    /// Erases the status line with the number of operations.
    pub(super) fn clear(&self) {
        if self.has_status.replace(false) {
            eprint!("\r\x1b[K");
        }
    }
}

/// The overall result, the result of each check, and the longest outage after each kind of fault.
pub(super) fn summary(workload: &Workload, seed: u64, test_run: &TestRun, report: &Path) -> String {
    let (system, operations, faults) =
        (workload.system, test_run.history.operations.len(), test_run.faults.len());
    let time = short(Duration::from_micros(test_run.ended_us));
    let verdict = match test_run.passed() {
        true => paint(Colour::Green, format!("{system} passed")),
        false => paint(Colour::Red, format!("{system} failed")),
    };
    let mut guarantees = Table::new(["RESULT", "CHECKED", "GUARANTEE"]);
    for result in &test_run.results {
        let verdict = match result.passed() {
            Some(true) => TableCell::painted("passed", Colour::Green),
            Some(false) => TableCell::painted("failed", Colour::Red),
            None => TableCell::painted("inconclusive", Colour::BrightBlack),
        };
        guarantees.row([verdict, result.checked.into(), (&result.title).into()]);
    }
    let faults = match faults {
        0 => "without faults".to_owned(),
        1 => "with one fault".to_owned(),
        faults => format!("with {faults} faults"),
    };
    let headline = format!("{verdict}: {operations} operations in {time} {faults}, seed {seed}");
    let mut text = format!("{headline}\n\n{guarantees}");
    for result in &test_run.results {
        let Some(violation) = &result.violation else { continue };
        let reason = violation.reason.trim_end();
        text = format!("{text}\n\n{}\n{reason}", paint(Colour::Red, &result.title));
        for operation in
            violation.operations.iter().filter_map(|index| test_run.history.operations.get(*index))
        {
            let at = Duration::from_micros(operation.began_us).as_secs_f64();
            text = format!("{text}\n{at:8.3} s  {operation}");
        }
    }
    if !test_run.faults.is_empty() {
        let mut outages = Table::new(["FAULT", "COUNT", "LONGEST OUTAGE"]);
        for outage in test_run.outages() {
            let longest = short(Duration::from_micros(outage.longest_us));
            outages.row([outage.kind.name().into(), outage.count.into(), longest.into()]);
        }
        text = format!("{text}\n\n{outages}");
    }
    format!("{text}\n\nReport: {}", report.display())
}
