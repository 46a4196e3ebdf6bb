//! `ensemble test SYSTEM --bug NAME`: breaks a rule of an algorithm in the simulator, and tells
//! what comes of it.

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::process::ExitCode;

use anyhow::{Context as _, Result, bail};
use command::{Colour, VIOLATED, paint};
use fault_test::{Counterexample, InjectedBug, Workload};

use crate::terminal::palette::Palette;

pub(super) fn run(
    workload: &Workload,
    name: &str,
    seed: Option<u64>,
    palette: Palette,
) -> Result<ExitCode> {
    let bug = workload.bugs.iter().find(|bug| bug.name == name);
    let bug = bug.context("there is no such flaw")?;
    // A seed repeats one simulation. Without it, many are searched for a short story.
    let (first, limit) = seed.map_or((0, u64::MAX), |seed| (seed, 1));
    let Some(finding) = fault_test::find(workload, bug.run, first, limit) else {
        match seed {
            Some(seed) => bail!("{name} does no damage with seed {seed}; try it without --seed"),
            None => bail!("{name} did no damage in any simulation"),
        }
    };
    writeln!(io::stdout(), "{}", palette.apply(story(workload, bug, &finding)))?;
    Ok(ExitCode::from(VIOLATED))
}

fn story(workload: &Workload, bug: &InjectedBug, finding: &Counterexample) -> String {
    let mut text = format!("{} with a flaw: {}.\n\n", workload.system, bug.about);
    for (at, line) in &finding.story {
        let at = paint(Colour::BrightBlack, format!("{:8.3} s", at.as_secs_f64()));
        let _ = writeln!(text, "{at}  {line}");
    }
    let reason = finding.reason.trim_end();
    let reason = match &finding.guarantee {
        Some(guarantee) => format!("Violated: {guarantee}.\n{reason}"),
        None => format!("Violated: {reason}."),
    };
    let _ = write!(text, "\n{}\n\n", paint(Colour::Red, reason));
    let (system, name, seed) = (workload.system, bug.name, finding.seed);
    let tried = match finding.tried {
        1 => String::new(),
        tried => format!("It took {tried} simulations to find a violation. "),
    };
    let _ =
        write!(text, "{tried}Repeat this one: ensemble test {system} --bug {name} --seed {seed}");
    text
}
