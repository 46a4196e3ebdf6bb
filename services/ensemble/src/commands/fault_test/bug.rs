//! `ensemble test SYSTEM --bug NAME`: injects a bug into an algorithm in the simulator, and prints
//! a counterexample.

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::process::ExitCode;

use anyhow::{Context as _, Result, bail};
use command::{Colour, VIOLATED, paint};
use fault_test::{Counterexample, InjectedBug, Workload};

use super::output::Output;
use crate::commands::simulate;
use crate::terminal::palette::Palette;

pub(super) fn run(
    workload: &Workload,
    name: &str,
    seed: Option<u64>,
    output: &Output,
    palette: Palette,
) -> Result<ExitCode> {
    let bug = workload.bugs.iter().find(|bug| bug.name == name);
    let bug = bug.context("there is no such bug")?;
    // A seed repeats one simulation. Without one, many seeds are tried for a short counterexample.
    let (first, limit) = seed.map_or((0, u64::MAX), |seed| (seed, 1));
    let Some(counterexample) = fault_test::find(workload, bug.run, first, limit) else {
        match seed {
            Some(seed) => bail!("{name} violates nothing with seed {seed}; try without --seed"),
            None => bail!("{name} violated no guarantee in any simulation"),
        }
    };
    let system = workload.system;
    let seed = counterexample.seed;
    let command = format!("ensemble test {system} --bug {name} --seed {seed}");
    let about = format!("A simulation with an injected bug: {}.", bug.about);
    output.write_history(&counterexample.test_run.history)?;
    let report = output.write_report(system, &about, command, &counterexample.test_run)?;
    let text = palette.apply(describe(workload, bug, &counterexample));
    writeln!(io::stdout(), "{text}\nReport: {}", report.display())?;
    if let Some(hint) = simulate::describe_test_run(system, name, seed) {
        writeln!(io::stdout(), "{hint}")?;
    }
    Ok(ExitCode::from(VIOLATED))
}

fn describe(workload: &Workload, bug: &InjectedBug, counterexample: &Counterexample) -> String {
    let system = workload.system;
    let about = bug.about;
    let mut text = format!("{system} with an injected bug: {about}.\n\nCounterexample:\n");
    for (at, line) in &counterexample.events {
        let at = paint(Colour::BrightBlack, format!("{:8.3} s", at.as_secs_f64()));
        let _ = writeln!(text, "{at}  {line}");
    }
    let reason = counterexample.reason.trim_end();
    let reason = match &counterexample.guarantee {
        Some(guarantee) => format!("Violated: {guarantee}.\n{reason}"),
        None => format!("Violated: {reason}."),
    };
    let _ = write!(text, "\n{}\n\n", paint(Colour::Red, reason));
    let name = bug.name;
    let seed = counterexample.seed;
    let attempts = match counterexample.attempts {
        1 => String::new(),
        attempts => format!("It took {attempts} simulations to find a violation. "),
    };
    let _ = write!(
        text,
        "{attempts}Repeat this one: ensemble test {system} --bug {name} --seed {seed}"
    );
    text
}
