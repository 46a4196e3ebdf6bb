//! The checkers of the fault test. They compare what the clients have sent with the sequence of
//! texts that each watch has received.

use std::collections::{BTreeMap, BTreeSet};

use fault_test::{CheckResult, Fault, FaultKind, History, Operation, Violation, check_progress};

use super::{FAILOVER, Input};

/// A node that rejoins receives at least this many of the short texts of the test.
const TRANSFERRED_TEXTS: usize = 4_000;
const SECOND_US: u64 = 1_000_000;
/// The time for a view change, and for a client to find a member, with a margin for a busy machine.
const OUTAGE_LIMIT_US: u64 = 10 * SECOND_US;

/// The texts of one watch between two gaps, each with the index of its operation.
struct Sequence<'a> {
    node: &'a str,
    texts: Vec<(&'a str, usize)>,
}

pub(super) fn check(history: &History) -> Vec<CheckResult> {
    let sequences = sequences(history);
    let sends = history.of("send").map(|(index, send)| (input(send).text, index)).collect();
    vec![
        check_agreement(history, &sequences, &sends),
        check_total_order(&sequences),
        check_fifo_order(&sequences),
        check_integrity(&sequences, &sends),
        check_availability(history),
        check_final_sends(history),
    ]
}

fn input(operation: &Operation) -> Input<'_> {
    operation.parse_input()
}

fn sequences(history: &History) -> Vec<Sequence<'_>> {
    let mut open = BTreeMap::new();
    let mut closed = Vec::new();
    for (index, operation) in history.operations.iter().enumerate() {
        let Input { node, watch, .. } = input(operation);
        match operation.name {
            "gap" => closed.extend(open.remove(&(node, watch))),
            "read" => {
                let texts: Vec<&str> = operation.parse_response().unwrap_or_default();
                let sequence =
                    open.entry((node, watch)).or_insert(Sequence { node, texts: Vec::new() });
                sequence.texts.extend(texts.into_iter().map(|text| (text, index)));
            }
            _ => (),
        }
    }
    closed.extend(open.into_values());
    closed
}

fn count_texts(sequences: &[Sequence]) -> usize {
    sequences.iter().map(|sequence| sequence.texts.len()).sum()
}

/// Checks that every node has delivered each text that was acknowledged or delivered anywhere.
fn check_agreement(
    history: &History,
    sequences: &[Sequence],
    sends: &BTreeMap<&str, usize>,
) -> CheckResult {
    let mut delivered = BTreeMap::<_, BTreeSet<_>>::new();
    // For each text: the first node that has delivered it, and the operation that shows it.
    let mut first = BTreeMap::new();
    for Sequence { node, texts } in sequences {
        for (text, index) in texts {
            delivered.entry(*node).or_default().insert(*text);
            first.entry(*text).or_insert((*node, *index));
        }
    }
    let sent: Vec<_> = history.of("send").collect();
    let mut checked = 0;
    let mut violation = None;
    for (close, operation) in history.of("close") {
        let node = input(operation).node;
        // A gap excuses the texts that were too old for the state transfer.
        let gaps = history.of("gap").filter(|(_, gap)| input(gap).node == node);
        let before_gap =
            gaps.last().map_or(0, |(gap, _)| sent.partition_point(|send| send.0 < gap));
        for (_, send) in &sent[before_gap.saturating_sub(TRANSFERRED_TEXTS)..] {
            let text = input(send).text;
            let witness = first.get(text);
            if witness.is_none() && send.response().is_none() {
                continue;
            }
            checked += 1;
            if violation.is_none() && delivered.get(node).is_none_or(|texts| !texts.contains(text))
            {
                let reason = match witness {
                    Some((other, _)) => {
                        format!("{other} delivers text {text}, but {node} never does")
                    }
                    None => format!("text {text} was acknowledged, but {node} never delivers it"),
                };
                let operations =
                    [sends[text], close].into_iter().chain(witness.map(|first| first.1));
                violation = Some(Violation { reason, operations: operations.collect() });
            }
        }
    }
    let title =
        "Every node delivers each message that was acknowledged, or that any node has delivered";
    CheckResult::new("multicast/uniform-agreement", title, checked, violation)
}

/// Checks that a text has the same predecessor and the same successor in all sequences.
fn check_total_order(sequences: &[Sequence]) -> CheckResult {
    let mut neighbors = BTreeMap::new();
    let mut violation = None;
    for Sequence { node, texts } in sequences {
        for pair in texts.windows(2) {
            for (side, (text, _), (other, index)) in
                [("after", pair[0], pair[1]), ("before", pair[1], pair[0])]
            {
                let known = neighbors.entry((side, text)).or_insert((other, *node, index));
                let (expected, witness, witness_index) = *known;
                if expected != other && violation.is_none() {
                    let reason = format!(
                        "{side} text {text}, {node} delivers text {other} and {witness} delivers \
                         text {expected}"
                    );
                    violation = Some(Violation { reason, operations: vec![witness_index, index] });
                }
            }
        }
    }
    let title = "All nodes deliver the messages in the same order, without gaps";
    CheckResult::new("multicast/same-sequence", title, count_texts(sequences), violation)
}

/// Checks that the texts `3.1`, `3.2`, … of client 3 keep their order, and that none is duplicated.
fn check_fifo_order(sequences: &[Sequence]) -> CheckResult {
    let violation = sequences.iter().find_map(|Sequence { node, texts }| {
        let mut latest = BTreeMap::new();
        texts.iter().find_map(|(text, index)| {
            let (author, serial) = text.split_once('.').unwrap_or((text, ""));
            let serial: Option<u64> = serial.parse().ok();
            let (before, other) = latest.insert(author, (serial, *index))?;
            let defect =
                if serial == before { "twice" } else { "after a later one from the same author" };
            let reason = || format!("{node} delivers text {text} {defect}");
            (serial <= before)
                .then(|| Violation { reason: reason(), operations: vec![other, *index] })
        })
    });
    let title = "Each author's messages stay in order, and none is delivered twice";
    CheckResult::new("multicast/fifo-order", title, count_texts(sequences), violation)
}

fn check_integrity(sequences: &[Sequence], sends: &BTreeMap<&str, usize>) -> CheckResult {
    let violation = sequences.iter().find_map(|Sequence { node, texts }| {
        let is_invented =
            |(text, read): &&(&str, usize)| sends.get(text).is_none_or(|send| read < send);
        let (text, index) = texts.iter().find(is_invented)?;
        let reason = format!("{node} delivers text {text}, which no client has sent");
        Some(Violation { reason, operations: vec![*index] })
    });
    let title = "A node delivers only messages that a client has sent";
    CheckResult::new("multicast/integrity", title, count_texts(sequences), violation)
}

/// Checks that no long outage occurs while a majority of the nodes is healthy.
fn check_availability(history: &History) -> CheckResult {
    let nodes = history.of("close").filter(|(_, close)| input(close).node != FAILOVER).count();
    let is_severe = |fault: &&Fault| {
        matches!(
            fault.kind,
            FaultKind::Bridge
                | FaultKind::Delay
                | FaultKind::Loss
                | FaultKind::Bandwidth
                | FaultKind::Slow
        ) || nodes <= 2 * fault.nodes.len() && fault.kind != FaultKind::Overload
            || fault.overlaps_another(&history.faults)
    };
    let faults = history.faults.iter().filter(is_severe).cloned().collect();
    let severe = History { operations: Vec::new(), faults };
    let mut first_failure = None;
    let mut checked = 0;
    let mut violation = None;
    for (index, operation) in history.operations.iter().enumerate() {
        // On a busy machine, the group may deliver texts whose senders have stopped waiting.
        if operation.name == "read" {
            first_failure = None;
        }
        if operation.name != "send" {
            continue;
        }
        let is_due = severe.is_fault_free(operation);
        checked += usize::from(is_due);
        if !is_due || operation.response().is_some() {
            first_failure = None;
            continue;
        }
        let (first, since_us) = *first_failure.get_or_insert((index, operation.began_us));
        if OUTAGE_LIMIT_US <= operation.began_us - since_us {
            let reason = format!(
                "no text was acknowledged or delivered for {} s",
                OUTAGE_LIMIT_US / SECOND_US
            );
            violation.get_or_insert(Violation { reason, operations: vec![first, index] });
        }
    }
    let title =
        "The majority accepts messages while a minority is down or partitioned, even one way";
    CheckResult::new("multicast/availability", title, checked, violation).timing_dependent()
}

/// Checks the final texts, each of which was sent to one node.
fn check_final_sends(history: &History) -> CheckResult {
    let sends = history.of("send").filter(|(_, send)| !input(send).node.is_empty());
    let title = "Every node accepts messages again after a fault";
    check_progress("multicast/progress", title, sends, |send, _| {
        Some(format!("{} did not acknowledge any text after the faults", input(send).node))
    })
}

#[cfg(test)]
mod tests {
    use fault_test::{Outcome, Verdict};
    use serde_json::{Value, json};

    use super::*;

    fn operation(name: &'static str, input: Value, response: Value) -> Operation {
        let outcome = Outcome::Succeeded(response);
        Operation { client: 0, name, input, began_us: 0, ended_us: 0, outcome }
    }

    /// Three texts are acknowledged, and one times out. The nodes deliver these; `|` is a gap.
    fn history(delivered: [&str; 2]) -> History {
        let send =
            |text| operation("send", json!({ "text": text, "node": "a" }), json!("delivered"));
        let unknown = operation("send", json!({ "text": "3.1" }), Value::Null);
        let unknown = Operation { outcome: Outcome::Unknown(String::new()), ..unknown };
        let mut operations = vec![send("1.1"), send("1.2"), send("2.1"), unknown];
        for (node, texts) in ["a", "b"].into_iter().zip(delivered) {
            let input = json!({ "node": node });
            operations.extend(texts.split_whitespace().map(|text| match text {
                "|" => operation("gap", input.clone(), Value::Null),
                _ => operation("read", input.clone(), json!([text])),
            }));
            operations.push(operation("close", input, Value::Null));
        }
        History { operations, faults: Vec::new() }
    }

    fn reasons(history: &History) -> String {
        let violations = check(history).into_iter().filter_map(|result| result.violation);
        violations.map(|violation| violation.reason).collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn equal_sequences_pass_with_or_without_a_text_that_timed_out() {
        for texts in ["1.1 2.1 1.2", "1.1 3.1 1.2 2.1"] {
            let results = check(&history([texts, texts]));
            assert!(
                results.iter().all(|result| result.verdict() == Verdict::Passed),
                "{results:?}"
            );
        }
    }

    #[test]
    fn each_defect_is_named() {
        let all = "1.1 2.1 1.2";
        for (delivered, expected) in [
            ([all, ""], "a delivers text 1.1, but b never does"),
            ([all, "1.1 2.1"], "a delivers text 1.2, but b never does"),
            ([all, "1.1 | 1.2"], "a delivers text 2.1, but b never does"),
            ([all, "1.1 2.1 1.2 3.1"], "b delivers text 3.1, but a never does"),
            (["1.1 1.2"; 2], "text 2.1 was acknowledged, but a never delivers it"),
            ([all, "1.1 1.2 2.1"], "after text 1.1, b delivers text 1.2 and a delivers text 2.1"),
            (["1.2 1.1 2.1"; 2], "a delivers text 1.1 after a later one"),
            (["1.1 1.2 2.1 1.2"; 2], "a delivers text 1.2 twice"),
            (["1.1 1.2 2.1 9.9"; 2], "text 9.9, which no client has sent"),
        ] {
            let reasons = reasons(&history(delivered));
            assert!(reasons.contains(expected), "{delivered:?}: {reasons}");
        }
        let mut stuck = history([all, all]);
        stuck.operations[0].outcome = Outcome::Unknown(String::new());
        assert_eq!(reasons(&stuck), "a did not acknowledge any text after the faults");
    }

    #[test]
    fn long_outage_needs_a_fault_of_half_of_the_nodes() {
        for (faulty, outage_s, verdict) in
            [(1, 3, Verdict::Passed), (1, 12, Verdict::Failed), (2, 12, Verdict::Passed)]
        {
            let send = |second: u64| {
                let mut send = operation("send", json!({}), json!("delivered"));
                send.began_us = second * SECOND_US;
                send.ended_us = second * SECOND_US;
                if (2..2 + outage_s).contains(&second) {
                    send.outcome = Outcome::Unknown(String::new());
                }
                send
            };
            let closes = vec![operation("close", json!({}), Value::Null); 3];
            let nodes = vec![""; faulty];
            let fault = Fault::new(FaultKind::OneWayPartition, &nodes, SECOND_US..15 * SECOND_US);
            let operations = (0..20).map(send).chain(closes).collect();
            let result = check_availability(&History { operations, faults: vec![fault] });
            assert_eq!(result.verdict(), verdict, "{faulty} {outage_s}");
        }
    }

    #[test]
    fn gap_excuses_texts_that_are_too_old_for_the_state_transfer() {
        let mut history = history(["1.1 2.1 1.2", "1.1 | 1.2"]);
        let later = history.operations[3].clone();
        history.operations.splice(3..3, vec![later; TRANSFERRED_TEXTS]);
        assert_eq!(reasons(&history), "");
    }
}
