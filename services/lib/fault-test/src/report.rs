//! The report of a proof: one HTML file without external resources, and the raw history.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use serde::Serialize;
use serde_json::Value;

use crate::Workload;
use crate::faults::Fault;
use crate::history::{Call, History, Outcome};
use crate::observation::{Mark, NodeLine};
use crate::run::{Outage, TestRun};

const PAGE: &str = include_str!("../page/report.html");
const STYLE: &str = include_str!("../page/report.css");
const SCRIPT: &str = include_str!("../page/report.js");
/// The most calls that the page draws. Of more, every so many answered ones are left out.
const CALLS_LIMIT: usize = 100_000;

#[derive(Serialize)]
struct Data<'a> {
    system: &'a str,
    about: &'a str,
    holds: bool,
    /// The command that repeats the proof.
    command: String,
    /// Milliseconds since 1970.
    began_ms: u64,
    ended_us: u64,
    results: Vec<Verdict<'a>>,
    outages: Vec<Outage>,
    faults: &'a [Fault],
    nodes: &'a [NodeLine],
    marks: &'a [Mark],
    /// The number of answered, failed and unknown calls.
    counts: [usize; 3],
    /// Of this many answered calls, one is shown.
    step: usize,
    calls: Vec<Row<'a>>,
}

#[derive(Serialize)]
struct Verdict<'a> {
    title: &'a str,
    checked: u64,
    holds: Option<bool>,
    reason: Option<&'a str>,
    /// Places in the calls of the page.
    calls: Vec<usize>,
}

/// Client, operation, begin, end, kind of the outcome, input, and answer or reason.
type Row<'a> = (u64, &'a str, u64, u64, usize, &'a Value, &'a Value);

/// Writes the report as one HTML file.
pub fn html(workload: &Workload, command: String, proof: &TestRun) -> String {
    let history = &proof.history;
    let step = history.calls.len().div_ceil(CALLS_LIMIT).max(1);
    let shown_calls = proof.results.iter().flat_map(|result| &result.violation);
    let important: BTreeSet<_> =
        shown_calls.flat_map(|violation| &violation.calls).copied().collect();
    let is_shown = |place: &usize| {
        let is_answered = history.calls[*place].answer().is_some();
        place.is_multiple_of(step) || important.contains(place) || !is_answered
    };
    let shown: Vec<_> = (0..history.calls.len()).filter(is_shown).collect();
    let reasons: Vec<_> = shown.iter().map(|place| reason(&history.calls[*place])).collect();
    let rows = shown.iter().zip(&reasons).map(|(place, reason)| {
        let Call { client, operation, input, began_us, ended_us, outcome } = &history.calls[*place];
        let answer = if let Outcome::Answered(answer) = outcome { answer } else { reason };
        (*client, *operation, *began_us, *ended_us, kind(outcome), input, answer)
    });
    let mut counts = [0; 3];
    history.calls.iter().for_each(|call| counts[kind(&call.outcome)] += 1);
    let results = proof.results.iter().map(|result| {
        let violation = result.violation.as_ref();
        let calls = violation.map_or(&[][..], |violation| &violation.calls);
        Verdict {
            title: &result.title,
            checked: result.checked,
            holds: result.holds(),
            reason: violation.map(|violation| violation.reason.as_str()),
            calls: calls.iter().filter_map(|place| shown.binary_search(place).ok()).collect(),
        }
    });
    let data = Data {
        system: workload.system,
        about: workload.about,
        holds: proof.holds(),
        command,
        began_ms: command::watch::now().saturating_sub(proof.ended_us / 1_000),
        ended_us: proof.ended_us,
        results: results.collect(),
        outages: proof.outages(),
        faults: &proof.faults,
        nodes: &proof.nodes,
        marks: &proof.marks,
        counts,
        step,
        calls: rows.collect(),
    };
    // The data must not end the script element that contains it.
    let data = serde_json::to_string(&data).expect("the data is JSON").replace('<', "\\u003c");
    let page = PAGE.replace("{style}", STYLE).replace("{script}", SCRIPT);
    page.replace("{system}", workload.system).replace("{data}", &data)
}

fn kind(outcome: &Outcome) -> usize {
    match outcome {
        Outcome::Answered(_) => 0,
        Outcome::Failed(_) => 1,
        Outcome::Unknown(_) => 2,
    }
}

fn reason(call: &Call) -> Value {
    match &call.outcome {
        Outcome::Answered(_) => Value::Null,
        Outcome::Failed(reason) | Outcome::Unknown(reason) => Value::String(reason.clone()),
    }
}

/// Writes the history with one JSON object per line and call.
pub fn json_lines(history: &History) -> String {
    let mut lines = String::new();
    for call in &history.calls {
        let call = serde_json::to_string(call).expect("a call is JSON");
        writeln!(lines, "{call}").expect("a string accepts every line");
    }
    lines
}

/// Whether a file that begins with this text was written by [`html`].
pub fn is_report(beginning: &str) -> bool {
    let (head, _) = PAGE.split_once("<title>").expect("the page has a title");
    beginning.starts_with(head)
}

/// Whether a file that begins with this text was written by [`json_lines`].
pub fn is_history(beginning: &str) -> bool {
    let is_call =
        |call: Value| ["client", "operation", "began_us"].map(|key| call.get(key).is_some());
    let first = beginning.lines().next();
    first.is_none_or(|line| serde_json::from_str(line).is_ok_and(|call| is_call(call) == [true; 3]))
}
