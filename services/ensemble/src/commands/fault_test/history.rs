//! `ensemble test history`: checks a recorded history, which may come from any tool.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::Args;
use fault_test::{CheckOptions, HistoryFile, TestRun, check_file};

use super::output::Output;
use super::show;
use crate::context::Context;
use crate::terminal::notify;

/// The maximum size of a file, in bytes.
const SIZE_LIMIT: u64 = 512 << 20;
const FORMAT: &str = r#"The file contains Jepsen events in chronological order, as EDN or JSON,
optionally wrapped in a list, in at most 512 MiB (split a larger history by key):
  {:process 2, :type :invoke, :f :cas, :value [2 4]}
  {"process":2,"type":"ok","f":"cas","value":[2,4]}

An operation ends with ok, fail (it had no effect) or info (it may take effect at any
later time, or never). A read's result is in its ok event. To tell several objects
apart, add a "key" field or use values of the form [KEY, VALUE].

For a history from `ensemble maelstrom`, use the workload's name as the model.

Examples:
  ensemble test history --model cas-register history.edn
  ensemble test history --model list-append --consistency-models serializable history.json
  ensemble test history --model store ~/.local/state/ensemble/test/raft/history.jsonl

Exit codes: 0 passed; 1 the file is invalid; 2 usage error; 3 failed; 4 inconclusive"#;

/// Check a recorded history, such as one from Jepsen, instead of running a system
#[derive(Clone, Debug, Args)]
#[command(after_help = FORMAT)]
pub(crate) struct Arguments {
    #[command(flatten)]
    options: CheckOptions,
    /// The history file, or - for standard input
    file: PathBuf,
    /// The directory for the report [default: test/history in the cluster's directory]
    #[arg(long, value_name = "DIRECTORY")]
    output: Option<PathBuf>,
}

pub(super) fn run(arguments: &Arguments, context: &Context) -> Result<ExitCode> {
    let Arguments { options, file, output } = arguments;
    let output = Output::new("history", output.as_deref(), context)?;
    // A history in that directory stays, because it may be the one to check.
    output.remove_report()?;
    let name = file.display().to_string();
    let text = if name == "-" {
        input::read(io::stdin(), SIZE_LIMIT)
    } else {
        File::open(file).and_then(|file| input::read(file, SIZE_LIMIT))
    };
    let text = text.with_context(|| format!("cannot read {name}"))?;
    let (HistoryFile { history, other_names, .. }, results) =
        check_file(&text, options).with_context(|| name.clone())?;
    if !other_names.is_empty() {
        let other_names = Vec::from_iter(other_names).join(", ");
        notify!("these operations are not checked: {other_names}");
    }
    let ended_us = history.operations.iter().map(|operation| operation.ended_us).max().unwrap_or(0);
    let test_run =
        TestRun { history, results, ended_us, is_repeatable: true, ..TestRun::default() };
    let command = format!("ensemble test history {options} {name}");
    let tested = file.file_name().filter(|_| name != "-");
    let tested = tested.map_or("the history".into(), |name| name.to_string_lossy());
    let about = format!("A recorded history, checked against the {} model.", options.model);
    let report = output.write_report(&tested, &about, command, &test_run)?;
    let summary = show::summary(&tested, None, &test_run, &report);
    writeln!(io::stdout(), "{}", context.palette.apply(summary))?;
    Ok(show::exit_code(test_run.verdict()))
}
