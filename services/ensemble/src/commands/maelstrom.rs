//! `ensemble maelstrom`: tests a program that the user has written.

mod simulate;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::SystemTime;

use anyhow::{Context as _, Result, ensure};
use chassis::platform::StopSignal;
use clap::{Args, Subcommand, ValueEnum as _, value_parser};
use fault_test::{TestRun, Verdict};
use fs_err as fs;
use maelstrom::scaffold::{self, Language};
use maelstrom::{Options, Progress};

use super::fault_test::output::Output;
use super::fault_test::short_seed;
use super::fault_test::show::{self, ProgressDisplay};
use crate::context::Context;
use crate::supervisor::stop_signals;
use crate::terminal::notify;
use crate::terminal::wrap::print_line;

const NAME: &str = "maelstrom";
/// The directory with the logs and the messages, beside the report.
const LOGS: &str = "maelstrom-logs";
/// The directory within [`LOGS`] that has the output of the shrunk run.
const SHRUNK: &str = "shrunk";

const EXAMPLES: &str = "Examples:
  ensemble maelstrom new echo --language python
  ensemble maelstrom test -w echo --bin echo/node.py --node-count 1 --time-limit 10
  ensemble maelstrom test -w broadcast --bin ./node.py --time-limit 20 --nemesis partition
  ensemble maelstrom test -w lin-kv --bin ./node.py --simulate --nemesis all --test-count 30

Exit codes: 0 passed; 1 the test could not run; 2 usage error; 3 failed; 4 inconclusive";

/// Test your own program, written in any language, using the Maelstrom protocol
///
/// Each node is a process that reads and writes lines of JSON. If you set `alias
/// maelstrom='ensemble maelstrom'`, the commands in the Gossip Glomers challenges work unchanged.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a workload against your nodes, inject faults and check the history
    #[command(after_help = EXAMPLES)]
    Test(Box<Test>),
    /// Generate a small node program that passes the echo workload
    New {
        /// The directory to create the files in
        directory: PathBuf,
        /// The programming language to use
        #[arg(long, short, default_value = "python")]
        language: Language,
    },
    /// Serve the last test's report, or that of its shrunk run if it has one
    Serve {
        /// The --output directory that the test used
        #[arg(long, value_name = "DIRECTORY")]
        output: Option<PathBuf>,
        /// The port on 127.0.0.1 [default: 8080, or a free one if that is in use]
        #[arg(long, short)]
        port: Option<u16>,
    },
}

#[derive(Debug, Args)]
struct Test {
    #[command(flatten)]
    options: Options,
    /// Run the test with this many seeds, stopping at the first run that does not pass. With
    /// --simulate, the runs use all cores, and only a failure or a limit stops them
    #[arg(long, value_name = "NUMBER", default_value_t = 1,
        value_parser = value_parser!(u64).range(1..))]
    test_count: u64,
    /// The real time to spend on shrinking a failed simulation. 0 turns shrinking off
    #[arg(long, value_name = "SECONDS", default_value_t = 30, requires = "simulate")]
    shrink_limit: u16,
    /// The directory for the report, the history and the logs [default: test/maelstrom in the
    /// cluster's directory]
    #[arg(long, value_name = "DIRECTORY")]
    output: Option<PathBuf>,
}

pub(crate) async fn run(arguments: Arguments, context: &Context) -> Result<ExitCode> {
    match arguments.command {
        Command::Test(test) => {
            let before = files_beside(&test.options.bin);
            let code = test.run(context).await;
            if let Some((path, _)) = files_beside(&test.options.bin).difference(&before).next() {
                notify!(
                    "warning: {} has changed during the test. If the nodes wrote it, they shared \
                     it with each other and with earlier runs, so the verdict may be wrong. Delete \
                     it, and run the test in the program's directory, where each node gets a copy",
                    path.display()
                );
            }
            code
        }
        Command::New { directory, language } => {
            print_line(scaffold::create(&directory, language)?.trim_end().to_owned())?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Serve { output, port } => {
            let output = Output::new(NAME, output.as_deref(), context)?;
            let shrunk = output.below(LOGS).below(SHRUNK).report();
            let path = if shrunk.exists() { shrunk } else { output.report() };
            ensure!(path.exists(), "cannot read {}; run a test first", path.display());
            let listener = page::listen(port).await?;
            writeln!(io::stdout(), "http://{}/", listener.local_addr()?)?;
            notify!("open this address in a browser; Ctrl-C stops the server");
            match page::serve(listener, maelstrom::serve::routes(path, LOGS)).await {}
        }
    }
}

/// The files next to a program, with their modification times, unless the program is within the
/// current directory. Programs often keep their state there.
fn files_beside(program: &Path) -> BTreeSet<(PathBuf, SystemTime)> {
    let list = || {
        let program = program.canonicalize().ok()?;
        let is_outside = !program.starts_with(Path::new(".").canonicalize().ok()?);
        let entries = program.parent().filter(|_| is_outside)?.read_dir().ok()?.flatten();
        let files = entries.map(|entry| entry.path()).filter(|path| path.is_file());
        let with_time =
            |path: PathBuf| Some((path.clone(), path.metadata().ok()?.modified().ok()?));
        Some(files.filter_map(with_time).collect())
    };
    list().unwrap_or_default()
}

impl Test {
    async fn run(&self, context: &Context) -> Result<ExitCode> {
        let output = Output::new(NAME, self.output.as_deref(), context)?;
        let _lock = claim(&output)?;
        let mut signals = stop_signals()?;
        let first = self.options.seed.unwrap_or_else(short_seed);
        if self.options.simulate {
            return self.simulate(first, &output, signals, context).await.map(show::exit_code);
        }
        let mut verdict = Verdict::Passed;
        for number in 0..self.test_count {
            let seed = first.wrapping_add(number);
            output.remove_previous_run()?;
            let test_run = self.run_once(seed, &output, async || signals.next().await).await?;
            self.report(seed, &test_run, &output, context)?;
            verdict = test_run.verdict();
            if verdict == Verdict::Inconclusive {
                self.report_early_end(number + 1)?;
            }
            if verdict != Verdict::Passed {
                break;
            }
        }
        Ok(show::exit_code(verdict))
    }

    async fn run_once(
        &self,
        seed: u64,
        output: &Output,
        next_signal: impl AsyncFnMut() -> StopSignal,
    ) -> Result<TestRun> {
        let options = &self.options;
        let directory = output.report().with_file_name(LOGS);
        let clients = options.client_count() as u64;
        let display = ProgressDisplay::new(seed, Some(options.time_limit), clients);
        let on_progress = |progress| match progress {
            Progress::Operations(count) => display.show(fault_test::Progress::Operations(count)),
            Progress::Event(text) => display.print(&text),
        };
        let test_run = maelstrom::run(options, seed, &directory, on_progress, next_signal).await;
        display.clear();
        test_run
    }

    fn report(
        &self,
        seed: u64,
        test_run: &TestRun,
        output: &Output,
        context: &Context,
    ) -> Result<()> {
        let report = self.write_report(command_line(seed, ""), test_run, output)?;
        let summary = show::summary(&self.workload().0, Some(seed), test_run, &report);
        Ok(writeln!(io::stdout(), "{}", context.palette.apply(summary))?)
    }

    /// Says so if an inconclusive run has ended the test before all of its seeds were tried.
    fn report_early_end(&self, runs: u64) -> io::Result<()> {
        let count = self.test_count;
        if count <= runs {
            return Ok(());
        }
        print_line(format!("This run ended the test after {runs} of {count} seeds (--test-count)."))
    }

    /// Writes the history, the results and the report, and returns the path of the report.
    fn write_report(
        &self,
        command: String,
        test_run: &TestRun,
        output: &Output,
    ) -> Result<PathBuf> {
        let (workload, about) = self.workload();
        let about = format!("{about}. The nodes run {}.", self.options.bin.display());
        output.write_history(&test_run.history)?;
        output.write_report(&workload, &about, command, test_run)
    }

    /// The name of the workload, and its description.
    fn workload(&self) -> (String, String) {
        let value = self.options.workload.to_possible_value().expect("no workload is hidden");
        (value.get_name().to_owned(), value.get_help().map(ToString::to_string).unwrap_or_default())
    }
}

/// Keeps a second test from writing to the same directory, and removes the logs of an earlier one.
fn claim(output: &Output) -> Result<File> {
    let directory = output.report().with_file_name(LOGS);
    let cannot_write = || format!("cannot write to {}", directory.display());
    chassis::trust::create_directory(&directory, 0o755).with_context(cannot_write)?;
    // Every test leaves its lock file behind.
    let lock = directory.join("lock");
    ensure!(
        fs::read_dir(&directory)?.next().is_none() || lock.exists(),
        "{} has files that no test has written; move them, or choose another --output",
        directory.display()
    );
    let lock = File::create(lock).with_context(cannot_write)?;
    ensure!(
        !matches!(lock.try_lock(), Err(std::fs::TryLockError::WouldBlock)),
        "another test is writing to {}; wait for it, or choose another --output",
        directory.display()
    );
    for entry in fs::read_dir(&directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "log")
            || path.ends_with("messages.jsonl")
            || path.ends_with("run.html")
        {
            fs::remove_file(path).with_context(cannot_write)?;
        }
    }
    maelstrom::remove_old(Path::new("."), &directory, &[SHRUNK]).with_context(cannot_write)?;
    Ok(lock)
}

/// The user's command for just this seed, with more options that need no quoting.
fn command_line(seed: u64, options: &str) -> String {
    let quote = |word: &str| shlex::try_quote(word).expect("it has no null byte").into_owned();
    let mut given = std::env::args_os().skip(1).map(|word| word.display().to_string()).peekable();
    let mut words = vec!["ensemble".to_owned()];
    while let Some(word) = given.next_if(|word| word != "--") {
        if !matches!(word.split('=').next(), Some("--seed" | "--test-count")) {
            words.push(quote(&word));
        } else if !word.contains('=') {
            given.next();
        }
    }
    words.push(format!("--seed {seed} {options}").trim_end().to_owned());
    words.extend(given.map(|word| quote(&word)));
    words.join(" ")
}
