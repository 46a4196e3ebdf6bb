//! `ensemble test history`: checks a recorded history for linearizability.

use std::fs::File;
use std::io::{self, BufReader, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::{Args, ValueEnum as _};
use fault_test::{HistoryFile, Operation, SequentialModel, TestRun, read_history};
use serde_json::Value;

use super::output::Output;
use super::show;
use crate::commands::Context;

const FORMAT: &str = r#"The file has one JSON object per line, in the order of time, as in Jepsen:
  {"process":2,"type":"invoke","f":"cas","value":[2,4]}
  {"process":2,"type":"ok","f":"cas","value":[2,4]}

An operation ends with ok, fail (it had no effect) or info (it may take effect at any
later time, or never). The value of a read is in its ok line.

Examples:
  ensemble test history --model register history.jsonl
  ensemble test history --model store ~/.local/state/ensemble/test/raft/history.jsonl

Exit codes: 0 linearizable; 1 a malformed file; 2 wrong usage; 3 not linearizable; 4 inconclusive"#;

/// Not a system: checks whether the history in a file is linearizable
#[derive(Clone, Debug, Args)]
#[command(after_help = FORMAT)]
pub(crate) struct Arguments {
    /// The sequential model that the history must agree with
    #[arg(long)]
    model: SequentialModel,
    /// The history, or - for standard input
    file: PathBuf,
    /// The directory for the report [default: test/history in the cluster's directory]
    #[arg(long, value_name = "DIRECTORY")]
    output: Option<PathBuf>,
}

pub(super) fn run(arguments: &Arguments, context: &Context) -> Result<ExitCode> {
    let Arguments { model, file, output } = arguments;
    let name = file.display().to_string();
    let model_name = model.to_possible_value().expect("no model is hidden").get_name().to_owned();
    let read = if name == "-" {
        read_history(io::stdin().lock(), model.operations())
    } else {
        let source = File::open(file).with_context(|| format!("cannot read {name}"))?;
        read_history(BufReader::new(source), model.operations())
    };
    let HistoryFile { history, lines, other_names } = read.with_context(|| name.to_string())?;
    let other_names = Vec::from_iter(other_names).join(", ");
    // The other operations of a store's history are about other keys.
    ensure!(
        other_names.is_empty() || (*model == SequentialModel::Store && !lines.is_empty()),
        "{name} has operations that the model {model_name} lacks: {other_names}; it has only {}. \
         `ensemble test history --help` lists the models",
        model.operations().join(", ")
    );
    if !other_names.is_empty() {
        eprintln!("ensemble: these operations are not checked: {other_names}");
    }
    for (operation, line) in history.operations.iter().zip(&lines) {
        check_values(operation).with_context(|| format!("{name}: line {line}"))?;
    }
    let result = model.check(&history, "history/linearizable", "The history is linearizable");
    let mut result =
        result.map_err(|(index, reason)| anyhow!("{name}: line {}: {reason:#}", lines[index]))?;
    if let Some(violation) = &mut result.violation {
        let lines: Vec<_> = violation.operations.iter().map(|it| lines[*it].to_string()).collect();
        violation.reason += &format!("\nThe lines of these invocations: {}", lines.join(", "));
    }
    let ended_us = history.operations.iter().map(|operation| operation.ended_us).max().unwrap_or(0);
    let test_run = TestRun { history, results: vec![result], ended_us, ..TestRun::default() };
    let command = format!("ensemble test history --model {model_name} {name}");
    let tested = file.file_name().filter(|_| name != "-");
    let tested = tested.map_or("the history".into(), |name| name.to_string_lossy());
    let about = format!("A recorded history, checked against the model {model_name}.");
    let output = Output::new("history", output.as_deref(), context)?;
    let report = output.write_report(&tested, &about, command, &test_run)?;
    let summary = show::summary(&tested, None, &test_run, &report);
    writeln!(io::stdout(), "{}", context.palette.apply(summary))?;
    Ok(show::exit_code(test_run.verdict()))
}

/// Rejects values that would make the result meaningless.
fn check_values(operation: &Operation) -> Result<()> {
    let Operation { name, input, .. } = operation;
    let response = operation.response().unwrap_or(&Value::Null);
    ensure!(
        !has_rounded_number(input) && !has_rounded_number(response),
        "a number is too large to compare exactly; write it as a string"
    );
    ensure!(
        !matches!(*name, "write" | "cas") || response.is_null() || response == input,
        "this {name} of {input} ends with the value {response}; both lines must have the same"
    );
    Ok(())
}

/// Whether JSON has a whole number beyond 64 bits, which the parser rounds.
fn has_rounded_number(value: &Value) -> bool {
    match value {
        Value::Number(_) => value.is_f64() && value.as_f64().is_some_and(|it| it.abs() > 9e18),
        Value::Array(values) => values.iter().any(has_rounded_number),
        Value::Object(fields) => fields.values().any(has_rounded_number),
        Value::Null | Value::Bool(_) | Value::String(_) => false,
    }
}
