//! `ensemble test SYSTEM --bug NAME`: injects a bug into an algorithm in the simulator, and prints
//! a counterexample.

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use command::{Color, VIOLATED, paint};
use fault_test::{CheckResult, TestRun, Violation, Workload};
use simulator::{BugSummary, Counterexample, Simulation};

use super::output::Output;
use crate::terminal::palette::Palette;

/// Returns the bugs that can be injected. A system without a simulation has none.
pub(super) fn all(workload: &Workload) -> Vec<BugSummary> {
    simulation(workload).map(Simulation::bugs).unwrap_or_default()
}

pub(super) fn run(
    workload: &Workload,
    name: &str,
    seed: Option<u64>,
    output: &Output,
    palette: Palette,
) -> Result<ExitCode> {
    let bug = all(workload).into_iter().find(|bug| bug.name == name);
    let (simulation, bug) = simulation(workload).zip(bug).context("there is no such bug")?;
    let found = simulation.catch_bug(name, seed)?;
    let system = workload.system;
    let command = format!("ensemble test {system} --bug {name} --seed {}", found.seed);
    let about = format!("A simulation with an injected bug: {}.", bug.about);
    let test_run = TestRun { is_repeatable: true, ..test_run(&found) };
    // The history of an earlier run would not belong to this report.
    output.write_history(&test_run.history)?;
    let report = output.write_report(system, &about, command.clone(), &test_run)?;
    let server = SocketAddr::from((Ipv4Addr::LOCALHOST, page::DEFAULT_PORT));
    let link = simulator_ui::link_to_violation(server, system, &found.script);

    let mut text = format!("{system} with an injected bug: {}.\n\nCounterexample:\n", bug.about);
    for (at, sentence) in &found.events {
        let at = paint(Color::BrightBlack, format!("{:8.3} s", at.as_secs_f64()));
        writeln!(text, "{at}  {sentence}")?;
    }
    let violation = format!("Violated: {}. {}.", found.invariant, found.reason);
    writeln!(text, "\n{}\n", paint(Color::Red, violation))?;
    if 1 < found.attempts {
        writeln!(text, "It took {} simulations to find a violation.", found.attempts)?;
    }
    writeln!(text, "Repeat this run: {command}")?;
    writeln!(text, "Report: {}", report.display())?;
    writeln!(text, "Step through it: ensemble {}", found.open_arguments())?;
    writeln!(text, "  or, if the console is running: {link}")?;
    write!(io::stdout(), "{}", palette.apply(text))?;
    Ok(ExitCode::from(VIOLATED))
}

fn simulation(workload: &Workload) -> Option<&'static Simulation> {
    catalog::simulations().find(|simulation| simulation.system == workload.system)
}

/// Converts a counterexample for the report.
fn test_run(found: &Counterexample) -> TestRun {
    let violation = Violation { reason: found.reason.clone(), operations: Vec::new() };
    let events = found.events.iter().map(|(at, text)| (at.as_micros() as u64, text.clone()));
    let counterexample: Vec<_> = events.collect();
    TestRun {
        results: vec![CheckResult::new("test/invariants", found.invariant, 1, Some(violation))],
        ended_us: counterexample.last().map_or(0, |(at, _)| *at),
        counterexample,
        ..TestRun::default()
    }
}
