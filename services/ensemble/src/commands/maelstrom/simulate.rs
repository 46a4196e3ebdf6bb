//! `ensemble maelstrom test --simulate`: finds a failing seed, repeats it and shrinks it.

use std::io::{self, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use chassis::platform::StopSignals;
use command::{Color, paint};
use fault_test::{CheckResult, Verdict};
use maelstrom::{Search, Shrinker, Trial};

use super::{LOGS, SHRUNK, Test, command_line};
use crate::commands::fault_test::output::Output;
use crate::commands::fault_test::show;
use crate::context::Context;
use crate::terminal::notify;
use crate::terminal::wrap::print_progress;

const OWN_CLOCK: &str = "\nThis program writes its own step lines, so the tester can't see whether \
    it uses the real clock or threads. If it does, its retries came too late only because of the \
    simulation.";

impl Test {
    pub(super) async fn simulate(
        &self,
        first: u64,
        output: &Output,
        mut signals: StopSignals,
        context: &Context,
    ) -> Result<Verdict> {
        output.remove_previous_run()?;
        let directory = output.report().with_file_name(LOGS);
        let is_interrupted = Arc::<AtomicBool>::default();
        let mut search = Search::new(&directory, is_interrupted.clone())?;
        tokio::spawn(async move {
            signals.next().await;
            is_interrupted.store(true, Ordering::Relaxed);
        });
        let print = |text: String| writeln!(io::stdout(), "{}", context.palette.apply(text));

        match self.test_count {
            1 => notify!("simulating seed {first}"),
            count => notify!("simulating {count} seeds, starting with {first}"),
        }
        let mut runs = 0;
        let on_run = |trial: &Trial| {
            runs += 1;
            // Printing the summary reports a closed output.
            let _ = print(show::headline(&self.workload().0, trial.options.seed, &trial.test_run));
        };
        let trial = search.try_seeds(&self.options, first, self.test_count, on_run).await?;
        let seed = trial.options.seed.unwrap_or(first);
        let verdict = trial.test_run.verdict();
        if self.test_count == 1 {
            print_progress(&events(&trial));
        }

        let mut difference = None;
        if verdict != Verdict::Passed && !trial.is_cut_short {
            notify!("seed {seed} did not pass; running it again to check that it repeats");
            difference = search.repeat(&trial).await?;
        }
        let shrinker = Shrinker::new(&trial).filter(|_| 0 < self.shrink_limit);
        let is_cut_short = trial.is_cut_short;
        let may_have_escaped = trial.is_self_simulated;
        let mut test_run = trial.keep(&directory)?;
        test_run.is_repeatable &= difference.is_none();
        self.report(seed, &test_run, output, context)?;
        if is_cut_short {
            self.report_early_end(runs + 1)?;
        }
        let is_late = |result: &CheckResult| result.violation.is_some() && result.depends_on_timing;
        if may_have_escaped && test_run.results.iter().any(is_late) {
            print(OWN_CLOCK.to_owned())?;
        }
        if let Some(difference) = difference {
            print(not_repeatable(&difference))?;
        } else if verdict != Verdict::Passed && !search.is_interrupted() {
            print(format!("Replay: {}", command_line(seed, "")))?;
            if let Some(shrinker) = shrinker {
                let output = output.below(LOGS).below(SHRUNK);
                print(self.shrink(shrinker, &mut search, seed, &output).await?)?;
            }
        }
        Ok(verdict)
    }

    /// Shrinks a run, writes the report of the result, and describes it.
    async fn shrink(
        &self,
        shrinker: Shrinker,
        search: &mut Search,
        seed: u64,
        output: &Output,
    ) -> Result<String> {
        let limit = self.shrink_limit;
        notify!("shrinking the run for up to {limit} s; Ctrl-C keeps the smallest so far");
        let (trial, is_out_of_time) =
            shrinker.run(search, Duration::from_secs(limit.into())).await?;
        let mut early_end = String::new();
        if is_out_of_time {
            early_end = format!(
                "\nShrinking ran out of time after {limit} s; raise --shrink-limit to go on."
            );
        }
        let Some(trial) = trial else {
            return Ok(format!(
                "{early_end}\nNone of the smaller runs that were tried has failed."
            ));
        };
        let command = command_line(seed, &trial.options.replay.to_string());
        let events = events(&trial);
        let test_run = trial.keep(&output.report().with_file_name(LOGS))?;
        let report = self.write_report(command.clone(), &test_run, output)?;
        Ok(format!(
            "{early_end}\n{}\n{}{}\n\nReport: {}\nReplay: {command}",
            show::headline("The shrunk run", Some(seed), &test_run),
            events.trim_end(),
            show::violations(&test_run),
            report.display()
        ))
    }
}

/// A line for each fault and each phase of a run, with its virtual time.
fn events(trial: &Trial) -> String {
    let line = |(at_us, text): &(u64, String)| format!("{:8.3} s  {text}\n", *at_us as f64 / 1e6);
    trial.events.iter().map(line).collect()
}

fn not_repeatable(difference: &str) -> String {
    format!(
        "\n{} The same seed gave a different run, so this run cannot be replayed or shrunk.\n\
         {difference}",
        paint(Color::Yellow, "Not repeatable:")
    )
}
