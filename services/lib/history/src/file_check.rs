//! Checks a history file. Input that isn't understood is reported as an error, never as a verdict.
//!
//! `events.rs` parses the text, `read.rs` pairs events into operations, `translate.rs` converts
//! them to the form that the checkers expect, and `shapes.rs` rejects anything that the checkers
//! would misread.

mod events;
mod options;
mod read;
mod shapes;
#[cfg(test)]
mod tests;
mod translate;

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use serde_json::Value;

pub use self::options::{CheckOptions, ModelName};
pub use self::read::HistoryFile;
use self::read::read;
use self::translate::{has_pairs, translate};
use crate::check_result::CheckResult;
use crate::checkers::operations::{by_key, is_final, node};
use crate::checkers::transactions::{self, ConsistencyModel, Datatype};
use crate::checkers::visibility::Writes;
use crate::checkers::{counter, echo, kafka, kv, register, set, store, unique_ids};
use crate::operations::{History, Operation};

const LINEARIZABLE: &str = "history/linearizable";

/// Reads a history in one of Jepsen's formats, and checks it.
///
/// # Errors
///
/// The options do not fit the model, or an event is malformed, ambiguous, or does not fit the model
/// or the events before it. The error then begins with the line of the event.
pub fn check_file(text: &str, options: &CheckOptions) -> Result<(HistoryFile, Vec<CheckResult>)> {
    check_options(options)?;
    let file = read(text, options)?;
    if let Some(name) = file.other_names.first().filter(|_| file.sources.is_empty()) {
        bail!("the model {} has no operation \"{name}\"; --help lists the models", options.model);
    }
    let is_maelstrom =
        file.history.operations.first().is_some_and(|first| first.input["node"].is_string());
    let mut history = prepare(&file, options, is_maelstrom)?;
    let check = |history: &History| {
        check(history, options, is_maelstrom)
            .map_err(|(index, reason)| anyhow!("line {}: {reason:#}", file.sources[index].line))
    };
    let mut results = check(&history)?;
    // Jepsen reads the clock before it appends an event, so its times are slightly out of order.
    // In a file that joins the logs of several clients, only the times are right.
    if let Some(line) = file.disorder {
        let has_failed =
            |results: &[CheckResult]| results.iter().any(|result| result.violation.is_some());
        ensure!(
            use_stated_times(&mut history, &file).is_some()
                && has_failed(&check(&history)?) == has_failed(&results),
            "line {line}: the time goes backward, which affects the result; sort the events by \
             time, or add --ignore-fields time if they are already in the right order"
        );
    }
    for violation in results.iter_mut().filter_map(|result| result.violation.as_mut()) {
        let lines = violation.operations.iter().map(|at| file.sources[*at].line.to_string());
        let lines = lines.collect::<Vec<_>>().join(", ");
        violation.reason += &format!("\nThese operations were invoked on lines: {lines}");
    }
    Ok((file, results))
}

fn check_options(options: &CheckOptions) -> Result<()> {
    let model = options.model;
    if let Some(anomalies) = model.unchecked_anomalies() {
        bail!("Ensemble cannot check for {anomalies}; use elle-cli for this model");
    }
    ensure!(
        options.consistency_models.is_empty() || model.operations() == ["txn"],
        "the model {model} has no transactions; remove --consistency-models"
    );
    ensure!(
        options.initial_value.is_none() || model == ModelName::CasRegister,
        "--initial-value applies only to the cas-register model, not to {model}"
    );
    Ok(())
}

/// Converts the history to the form that the checkers expect, and that `ensemble maelstrom` writes.
fn prepare(file: &HistoryFile, options: &CheckOptions, is_maelstrom: bool) -> Result<History> {
    let model = options.model;
    let is_ours = is_maelstrom || model == ModelName::Store;
    let has_pairs = has_pairs(&file.history, options);
    let mut history = file.history.clone();
    let mut written = shapes::Written::new();
    let mut has_keys = None;
    for (operation, source) in history.operations.iter_mut().zip(&file.sources) {
        let mut prepare = || {
            shapes::check_numbers(operation)?;
            if is_ours {
                ensure!(source.key.is_null(), "this history must have its keys inside \"value\"");
            } else if matches!(model, ModelName::Kafka | ModelName::Echo) {
                bail!("the model {model} only supports histories from `ensemble maelstrom`");
            } else {
                translate(operation, source, has_pairs, options)?;
            }
            let has_key = model.has_keys() && operation.input.get("key").is_some();
            ensure!(*has_keys.get_or_insert(has_key) == has_key, "only some operations have a key");
            if model == ModelName::Store {
                return Ok(());
            }
            shapes::check(operation, model, &mut written)
        };
        prepare().with_context(|| format!("line {}", source.line))?;
        if operation.name == "broadcast" {
            operation.name = set::G_SET.add;
            operation.input[set::G_SET.add_field] = operation.input["message"].take();
        }
    }
    Ok(history)
}

/// Orders the operations by the `time` of their events. Returns `None` if an event has none.
fn use_stated_times(history: &mut History, file: &HistoryFile) -> Option<()> {
    for (operation, source) in history.operations.iter_mut().zip(&file.sources) {
        // The bits of positive floats have the order of their values.
        operation.began_us = source.times[0]?.max(0.0).to_bits();
        operation.ended_us = source.times[1]?.max(0.0).to_bits();
    }
    Some(())
}

fn check(
    history: &History,
    options: &CheckOptions,
    is_maelstrom: bool,
) -> Result<Vec<CheckResult>, (usize, anyhow::Error)> {
    let strongest = options.consistency_models.iter().copied().max();
    let consistency = strongest.unwrap_or(ConsistencyModel::StrictSerializable);
    let initial = options.initial_value.as_ref().unwrap_or(&Value::Null);
    // Another tool's history names processes, and only some of them send final reads.
    let nodes = nodes(history, |operation| is_maelstrom || is_final(operation));
    let has_final_reads = history.operations.iter().any(is_final);
    let check_transactions = |datatype| {
        let mut results = transactions::check(history, datatype, consistency);
        if is_maelstrom {
            results.extend(Writes::new(history).check(consistency));
        }
        results
    };
    Ok(match options.model {
        ModelName::CasRegister => vec![register::check(history, LINEARIZABLE, initial)],
        ModelName::Mutex => vec![register::check_mutex(history, LINEARIZABLE)],
        ModelName::Kv => vec![kv::check(history, LINEARIZABLE)],
        ModelName::RwRegister => check_transactions(Datatype::Register),
        ModelName::ListAppend => check_transactions(Datatype::List),
        ModelName::Set | ModelName::SetFull
            if is_maelstrom || (options.model == ModelName::Set && has_final_reads) =>
        {
            by_key(history, |history| set::check(history, &set::G_SET, &nodes).0)
        }
        ModelName::Set => by_key(history, |history| set::check_last_read(history, false)),
        ModelName::SetFull => by_key(history, |history| set::check_last_read(history, true)),
        ModelName::Counter if !is_maelstrom => {
            by_key(history, |part| vec![counter::check_reads(part)])
        }
        ModelName::Counter | ModelName::PnCounter => {
            by_key(history, |history| counter::check(history, &nodes, false))
        }
        ModelName::UniqueIds => vec![unique_ids::check(history)],
        ModelName::Kafka => kafka::check(history),
        ModelName::Echo => vec![echo::check(history)],
        ModelName::Store => vec![store::check(history, LINEARIZABLE, "The store is linearizable")?],
        ModelName::Bank | ModelName::LongFork | ModelName::Comments => {
            unreachable!("check_options rejects them")
        }
    })
}

/// The nodes of these operations. The list is never empty, so that a final read is required.
fn nodes(history: &History, is_wanted: impl Fn(&Operation) -> bool) -> Vec<String> {
    let nodes: BTreeSet<_> =
        history.operations.iter().filter(|operation| is_wanted(operation)).map(node).collect();
    let fallback = nodes.is_empty().then_some("any node");
    nodes.into_iter().chain(fallback).map(str::to_owned).collect()
}
