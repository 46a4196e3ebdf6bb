//! What a proof prints: its progress, and the verdict.

use std::cell::Cell;
use std::io::{self, IsTerminal as _};
use std::path::Path;
use std::time::Duration;

use command::{Cell as TableCell, Colour, Table, paint};
use fault_test::{Options, Progress, TestRun, Workload};
use tokio::time::Instant;

use crate::terminal::time::short;

/// Shows the progress on standard error.
pub(super) struct Screen {
    started: Instant,
    length: Duration,
    is_terminal: bool,
    /// Whether the last line shows the number of calls.
    has_status: Cell<bool>,
}

impl Screen {
    pub(super) fn new(options: &Options) -> Self {
        let (seed, length) = (options.seed, options.length);
        eprintln!("ensemble: {} clients call for {}; seed {seed}", options.clients, short(length));
        let is_terminal = io::stderr().is_terminal();
        Self { started: Instant::now(), length, is_terminal, has_status: Cell::new(false) }
    }

    pub(super) fn show(&self, progress: Progress) {
        let now = self.started.elapsed();
        let text = match progress {
            Progress::Calls(calls) => {
                if self.is_terminal {
                    let (now, all) = (now.as_secs(), self.length.as_secs());
                    eprint!("\r\x1b[K{now} of {all} s, {calls} calls");
                    self.has_status.set(true);
                }
                return;
            }
            Progress::Fault(kind, services) => {
                format!("{:<8} {}", kind.name(), services.join(", "))
            }
            Progress::Healed => {
                "all faults have ended; waiting until clients are served".to_owned()
            }
            Progress::Problem(problem) => format!("cannot inject a fault: {problem}"),
        };
        self.clear();
        eprintln!("{:7.1} s  {text}", now.as_secs_f64());
    }

    /// Removes the number of calls.
    pub(super) fn clear(&self) {
        if self.has_status.replace(false) {
            eprint!("\r\x1b[K");
        }
    }
}

/// The verdict, the guarantees, and the longest time without service after each kind of fault.
pub(super) fn summary(workload: &Workload, seed: u64, proof: &TestRun, report: &Path) -> String {
    let (system, calls, faults) = (workload.system, proof.history.calls.len(), proof.faults.len());
    let time = short(Duration::from_micros(proof.ended_us));
    let verdict = match proof.holds() {
        true => paint(Colour::Green, format!("{system} keeps its word")),
        false => paint(Colour::Red, format!("{system} breaks its word")),
    };
    let mut guarantees = Table::new(["VERDICT", "JUDGED", "GUARANTEE"]);
    for result in &proof.results {
        let verdict = match result.holds() {
            Some(true) => TableCell::painted("holds", Colour::Green),
            Some(false) => TableCell::painted("violated", Colour::Red),
            None => TableCell::painted("not judged", Colour::BrightBlack),
        };
        guarantees.row([verdict, result.checked.into(), (&result.title).into()]);
    }
    let faults = match faults {
        0 => "without faults".to_owned(),
        1 => "with one fault".to_owned(),
        faults => format!("with {faults} faults"),
    };
    let mut text =
        format!("{verdict}: {calls} calls in {time} {faults}, seed {seed}\n\n{guarantees}");
    for result in &proof.results {
        let Some(violation) = &result.violation else { continue };
        let reason = violation.reason.trim_end();
        text = format!("{text}\n\n{}\n{reason}", paint(Colour::Red, &result.title));
        for call in violation.calls.iter().filter_map(|place| proof.history.calls.get(*place)) {
            let at = Duration::from_micros(call.began_us).as_secs_f64();
            text = format!("{text}\n{at:8.3} s  {call}");
        }
    }
    if !proof.faults.is_empty() {
        let mut outages = Table::new(["FAULT", "TIMES", "LONGEST TIME WITHOUT AN ANSWER"]);
        for outage in proof.outages() {
            let longest = short(Duration::from_micros(outage.longest_us));
            outages.row([outage.kind.name().into(), outage.count.into(), longest.into()]);
        }
        text = format!("{text}\n\n{outages}");
    }
    format!("{text}\n\nThe report: {}", report.display())
}
