//! The checkers for `ensemble test overlay`. They count the words themselves, compare each digest
//! with a known value, and work out from the configuration file which processes must take part.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use anyhow::{anyhow, bail, ensure};
use fault_test::{
    CheckResult, Fault, FaultKind, History, Operation, Outcome, Violation, check_progress,
};
use overlay::config::Process;
use overlay_protocol::{Role, Teams};

use super::setup::{SETUP, Setup};
use super::{Request, Summary};
use crate::checks::{expected, unreported};
use crate::choices;

/// How long a fault may still have an effect after the views have shown the recovery.
const RECOVERY_MARGIN_US: u64 = 2_000_000;
/// A process that is absent from all responses for this long was paused, as on a busy machine.
const MIN_PAUSE_US: u64 = 500_000;
/// How long after a pause a process may be missing, and how long the pause may last.
const MAX_PAUSE_US: u64 = 3_000_000;

type Processes = BTreeMap<String, Process>;

/// A payload: the numbers from 0, nine in each line.
pub(super) struct Text {
    pub(super) words: u64,
    pub(super) text: String,
    /// The output of `b3sum`.
    digest: &'static str,
}

/// The payloads. The longest is split among the workers.
pub(super) static TEXTS: LazyLock<[Text; 3]> = LazyLock::new(|| {
    let word = |number| format!("{number}{}", if number % 9 == 8 { '\n' } else { ' ' });
    [
        (1, "60d6557da2a30eefab89b12d9a30b64589d2e3ea36d40f7c4d028075d6aa0053"),
        (100, "abb45901874a462000f8da8cc0dd6c535e5a7263353eac80a61c3fab491ac048"),
        (10_000, "5574ba0e3d0d3a5317899b2afdb898d0146f8c213734442a3c5724413598be72"),
    ]
    .map(|(words, digest)| Text { words, text: (0..words).map(word).collect(), digest })
});

pub(super) fn check(history: &History) -> Vec<CheckResult> {
    // Without a readable setup, the clients have failed or never started.
    let Some((_, _, setup)) = history.responses::<Setup>(SETUP).next() else { return Vec::new() };
    let Ok(processes) = setup.processes() else { return Vec::new() };
    let payload = |words| TEXTS.iter().find(|text| words == Some(text.words));
    let title = "A response is complete, or names the missing processes and parts";
    let missing = check_each(history, "overlay/missing-reported", title, |request, response| {
        let is_split = request.operation != choices::Operation::Process;
        match payload(request.words).filter(|_| is_split) {
            Some(Text { text, .. }) => check_parts(text, response),
            None => check_visits(&processes, request, response),
        }
    });
    let title = "Every count and digest is correct";
    let results = check_each(history, "overlay/correct-result", title, |request, response| {
        let expected = match (request.operation, payload(request.words)) {
            (choices::Operation::WordCount, Some(Text { text, .. })) => count(text, response),
            (choices::Operation::Digest, Some(Text { digest, .. })) if response.complete => {
                (*digest).into()
            }
            (choices::Operation::Digest, _) => String::new(),
            (_, _) => return Ok(()),
        };
        ensure!(response.result == expected, "expected {expected:?}, got {:?}", response.result);
        Ok(())
    });
    let only_faulty = check_only_faulty_missing(history, &setup, &processes);
    let lines = super::queries::check(history, &processes);
    vec![check_responded(history, &setup), missing, only_faulty, results, lines]
}

/// Like [`History::check_responses`], but leaves out the setup, which must not count as checked.
fn check_each(
    history: &History,
    id: &'static str,
    title: &'static str,
    check: impl Fn(&Request, &Summary) -> anyhow::Result<()>,
) -> CheckResult {
    let violation = history.responses("forward").find_map(|(index, request, response)| {
        let reason = check(&request.parse_input(), &response).err()?.to_string();
        Some(Violation { reason, operations: vec![index] })
    });
    CheckResult::new(id, title, history.succeeded("forward").count(), violation)
}

/// Returns the lines, words and bytes of a text, or of the processed parts if some are missing.
fn count(text: &str, response: &Summary) -> String {
    let part =
        |&[offset, length]: &[usize; 2]| text.get(offset..offset + length).unwrap_or_default();
    let parts: Vec<_> =
        if response.complete { vec![text] } else { response.parts.iter().map(part).collect() };
    let sum = |count: fn(&str) -> usize| parts.iter().map(|part| count(part)).sum::<usize>();
    let lines = sum(|part| part.matches('\n').count());
    format!("{lines} {} {}", sum(|part| part.split_ascii_whitespace().count()), sum(str::len))
}

fn check_complete(response: &Summary, is_complete: bool) -> anyhow::Result<()> {
    match (response.complete, is_complete) {
        (true, false) => Err(anyhow!("the response lacks a part, but claims to be complete")),
        (false, true) => Err(anyhow!("the response is incomplete, but nothing is missing")),
        (_, _) => Ok(()),
    }
}

/// Checks that each byte of a payload that was split is in one part, processed or missing.
fn check_parts(text: &str, response: &Summary) -> anyhow::Result<()> {
    check_complete(response, response.missing_parts.is_empty())?;
    let mut all = [&response.parts[..], &response.missing_parts].concat();
    all.sort_unstable();
    all.push([text.len(), 0]);
    let mut covered = 0;
    for [start, length] in all {
        if start < covered {
            bail!("byte {start} is in two parts");
        } else if covered < start {
            bail!("bytes {covered} to {start} were neither processed nor reported as missing");
        }
        covered = start + length;
    }
    Ok(())
}

/// Checks that every process of the requested teams took part, is named as missing, or is behind a
/// missing one.
fn check_visits(
    processes: &Processes,
    request: &Request,
    response: &Summary,
) -> anyhow::Result<()> {
    let [visits, missing, detours] = [&response.visits, &response.missing, &response.detours]
        .map(|names| names.iter().map(String::as_str).collect::<BTreeSet<_>>());
    check_complete(response, missing.is_empty())?;
    let root = &request.leader;
    ensure!(response.visits.first() == Some(root), "the response does not begin with {root}");
    let expected = expected(processes, root, request.team.into());
    if let Some(process) = unreported(&expected, &visits, &missing) {
        bail!("{process} did not take part, but is not listed as missing");
    }
    let is_behind_detour = |process: &Process| {
        process.role == Role::Worker
            && detours.iter().any(|through| process.neighbors.iter().any(|id| id == through))
            && Teams::from(request.team).contains(process.team)
    };
    let is_expected = |name: &&str| {
        *name == root
            || processes.get(*name).is_some_and(is_behind_detour)
            || detours.contains(*name)
            || expected.iter().any(|(process, _)| process == name)
    };
    if let Some(unexpected) = visits.iter().find(|name| !is_expected(name)) {
        bail!("{unexpected} took part, but should not have");
    }
    if let Some(process) = visits.intersection(&missing).next() {
        bail!("{process} took part, but is listed as missing");
    }
    let processed = response.result.split(['|', ';']);
    let processed: BTreeSet<_> =
        processed.filter_map(|part| part.strip_suffix("-processed")).collect();
    // The leader only forwards.
    match visits.iter().find(|name| !processed.contains(*name) && **name != root) {
        Some(process) => Err(anyhow!("{process} took part, but its result is missing")),
        None => Ok(()),
    }
}

/// Whether a fault has hit a process during an operation.
fn has_hit(fault: &Fault, setup: &Setup, process: &str, operation: &Operation) -> bool {
    fault.kind != FaultKind::Overload
        && fault.began_us <= operation.ended_us
        && operation.began_us <= fault.recovered_us.saturating_add(RECOVERY_MARGIN_US)
        && setup.services.get(process).is_some_and(|service| fault.nodes.contains(service))
}

fn check_responded(history: &History, setup: &Setup) -> CheckResult {
    let title = "Every request gets a response by its deadline";
    check_progress("overlay/responses", title, history.of("forward"), |request, error| {
        // A request fails only if the leader has responded with an error.
        let is_unanswered = matches!(request.outcome, Outcome::Unknown(_));
        // Network faults don't affect the clients.
        let mut faults = history.faults.iter().filter(|fault| !fault.kind.is_network_fault());
        let Request { leader, .. } = request.parse_input();
        (is_unanswered && !faults.any(|fault| has_hit(fault, setup, &leader, request)))
            .then(|| format!("a request to a running process got no response: {error}"))
    })
}

fn check_only_faulty_missing(
    history: &History,
    setup: &Setup,
    processes: &Processes,
) -> CheckResult {
    let mut visit_times = BTreeMap::<_, BTreeSet<_>>::new();
    for (_, request, response) in history.responses::<Summary>("forward") {
        for process in response.visits {
            visit_times.entry(process).or_default().insert(request.ended_us);
        }
    }
    let violation =
        history.responses::<Summary>("forward").find_map(|(index, request, response)| {
            let Request { leader, .. } = request.parse_input();
            let mut missing = response.missing.iter().zip(&response.reasons);
            let (process, reason) = missing.find(|&(process, reason)| {
                let has_fault = |other| {
                    history.faults.iter().any(|fault| has_hit(fault, setup, other, request))
                };
                let is_slow = || {
                    visit_times
                        .get(process)
                        .is_some_and(|times| has_paused(times, request.ended_us))
                        && !(reason == "timed_out" && is_overtaken(history, index, process))
                };
                !route(processes, &leader, process, reason).into_iter().any(has_fault) && !is_slow()
            })?;
            let reason = format!(
                "{process} is missing ({reason}), but neither it nor its route had a fault"
            );
            Some(Violation { reason, operations: vec![index] })
        });
    let title = "A process is missing only if it or its route has a fault";
    let checked = history.succeeded("forward").count();
    CheckResult::new("overlay/only-faulty-missing", title, checked, violation).timing_dependent()
}

/// Returns a process and those that forward to it. After a timeout, also those it waits for.
fn route<'a>(
    processes: &'a Processes,
    leader: &'a str,
    process: &'a str,
    reason: &str,
) -> Vec<&'a str> {
    let mut route = vec![leader, process];
    if let Some(process) = processes.get(process) {
        let neighbors = process.neighbors.iter().filter_map(|id| processes.get(id));
        let neighbors =
            neighbors.filter(|neighbor| neighbor.role < process.role || reason == "timed_out");
        route.extend(neighbors.map(|neighbor| &*neighbor.id));
    }
    route
}

/// Whether a process has completed several later requests of the same client before this one ended.
/// The operation `process` is served in order, so this request was lost and not slow.
fn is_overtaken(history: &History, index: usize, process: &str) -> bool {
    let request = &history.operations[index];
    let is_ordered = |other: &Operation| {
        other.client == request.client
            && other.name == request.name
            && other.parse_input::<Request>().operation == choices::Operation::Process
    };
    let is_served =
        |response: Summary| response.complete && response.visits.iter().any(|name| name == process);
    let later = history.operations[index..].iter();
    let concurrent = later.take_while(|other| other.began_us < request.ended_us);
    let mut overtaking = concurrent.filter(|other| {
        is_ordered(other)
            && other.ended_us < request.ended_us
            && other.parse_response().is_some_and(is_served)
    });
    is_ordered(request) && overtaking.nth(2).is_some()
}

/// Returns whether a process was briefly absent from all responses shortly before `now_us`.
fn has_paused(visit_times: &BTreeSet<u64>, now_us: u64) -> bool {
    let from_us = now_us.saturating_sub(MAX_PAUSE_US);
    let before = visit_times.range(..from_us).next_back();
    let before = before.filter(|time| from_us - **time <= MAX_PAUSE_US);
    let recent = before.into_iter().chain(visit_times.range(from_us..=now_us));
    // The clients begin when all processes take part.
    let start = (from_us == 0).then_some(0);
    let times: Vec<_> = start.into_iter().chain(recent.copied()).chain([now_us]).collect();
    times.windows(2).any(|pair| MIN_PAUSE_US <= pair[1] - pair[0])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn request(operation: &str, at_ms: u64, outcome: Outcome) -> Operation {
        let input = json!({ "leader": "A", "operation": operation, "team": "green", "words": 100 });
        let at_us = at_ms * 1_000;
        Operation { client: 0, name: "forward", input, began_us: at_us, ended_us: at_us, outcome }
    }

    fn process(at_ms: u64, has_c: bool) -> Operation {
        let response = if has_c {
            json!({ "result": "A|B|C-processed;B-processed", "complete": true,
                "visits": ["A", "B", "C"] })
        } else {
            json!({ "result": "A|B|B-processed", "complete": false, "visits": ["A", "B"],
                "missing": ["C"], "reasons": ["unreachable"] })
        };
        request("process", at_ms, Outcome::Succeeded(response))
    }

    /// Returns the ids of the checks that fail. The fault lasts from second 9 to second 11.
    fn failures(operations: Vec<Operation>, fault: Option<(FaultKind, &str)>) -> String {
        failures_with(None, operations, fault)
    }

    fn failures_with(
        config: Option<String>,
        mut operations: Vec<Operation>,
        fault: Option<(FaultKind, &str)>,
    ) -> String {
        let service = |id: char| (id.into(), format!("overlay-{}", id.to_ascii_lowercase()));
        let setup = json!(Setup { config, services: ('A'..='G').map(service).collect() });
        operations.push(Operation { name: SETUP, ..request("", 0, Outcome::Succeeded(setup)) });
        let fault = fault.map(|(kind, node)| Fault::new(kind, &[node], 9_000_000..11_000_000));
        let results = check(&History { operations, faults: fault.into_iter().collect() });
        results.iter().filter(|result| result.violation.is_some()).map(|result| result.id).collect()
    }

    #[test]
    fn only_a_fault_of_the_leader_process_may_lose_a_request() {
        let lost = || vec![request("process", 10_000, Outcome::Unknown("no response".into()))];
        assert_eq!(failures(lost(), Some((FaultKind::Kill, "overlay-a"))), "");
        for fault in [(FaultKind::Kill, "overlay-b"), (FaultKind::Partition, "overlay-a")] {
            assert_eq!(failures(lost(), Some(fault)), "overlay/responses");
        }
    }

    #[test]
    fn missing_process_needs_a_fault_on_its_route_or_a_short_pause() {
        const FAILED: &str = "overlay/only-faulty-missing";
        let complete_until = |end_ms: u64| {
            let complete = (0..end_ms).step_by(100).map(|at_ms| process(at_ms, true));
            complete.chain([process(10_000, false)]).collect()
        };
        for (node, expected) in [("overlay-c", ""), ("overlay-b", ""), ("overlay-e", FAILED)] {
            assert_eq!(failures(complete_until(10_000), Some((FaultKind::Kill, node))), expected);
        }
        for (end_ms, expected) in [(10_000, FAILED), (8_000, ""), (2_000, FAILED), (0, FAILED)] {
            assert_eq!(failures(complete_until(end_ms), None), expected, "{end_ms}");
        }
    }

    #[test]
    fn pause_does_not_explain_a_timeout_while_later_requests_complete() {
        let mut lost = Operation { ended_us: 2_000_000, ..process(0, false) };
        let Outcome::Succeeded(response) = &mut lost.outcome else { panic!("it has a response") };
        response["reasons"][0] = "timed_out".into();
        assert_eq!(failures(vec![process(0, true), lost.clone()], None), "");
        let overtaken = vec![lost, process(100, true), process(200, true), process(300, true)];
        assert_eq!(failures(overtaken, None), "overlay/only-faulty-missing");
    }

    #[test]
    fn process_that_took_no_part_must_be_named_as_missing() {
        let response = json!({ "result": "A|B|B-processed", "complete": true,
            "visits": ["A", "B"] });
        let silent_gap = request("process", 0, Outcome::Succeeded(response));
        assert_eq!(failures(vec![silent_gap], None), "overlay/missing-reported");
    }

    #[test]
    fn expected_processes_are_those_of_the_file() {
        let seven = || Some(include_str!("../../../seven_processes.json").to_owned());
        let response = json!({ "result": "A|B|C-processed;G-processed;B-processed",
            "complete": true, "visits": ["A", "B", "C", "G"] });
        let with_g = || vec![request("process", 0, Outcome::Succeeded(response.clone()))];
        assert_eq!(failures_with(seven(), with_g(), None), "");
        assert_eq!(failures(with_g(), None), "overlay/missing-reported");
        let without_g = vec![process(0, true)];
        assert_eq!(failures_with(seven(), without_g, None), "overlay/missing-reported");
    }

    #[test]
    fn digest_must_be_that_of_the_payload() {
        for (text, expected) in [(&TEXTS[1], ""), (&TEXTS[0], "overlay/correct-result")] {
            let response = json!({ "result": text.digest, "complete": true, "parts": [[0, 290]] });
            let digest = request("digest", 0, Outcome::Succeeded(response));
            assert_eq!(failures(vec![digest], None), expected);
        }
    }

    #[test]
    fn parts_cover_the_payload_and_agree_with_the_result() {
        let reported = "overlay/missing-reported";
        let correct = "overlay/correct-result";
        for (result, complete, parts, missing_parts, expected) in [
            ("11 100 290", true, json!([[0, 20], [20, 270]]), json!([]), ""),
            ("1 10 20", false, json!([[0, 20]]), json!([[20, 270]]), ""),
            ("11 101 290", true, json!([[0, 290]]), json!([]), correct),
            ("11 100 290", false, json!([[0, 290]]), json!([]), reported),
            ("11 100 290", true, json!([[0, 20]]), json!([]), reported),
            ("11 100 290", true, json!([[0, 20]]), json!([[20, 270]]), reported),
            ("11 100 290", true, json!([[0, 30], [20, 270]]), json!([]), reported),
        ] {
            let response = json!({ "result": result, "complete": complete, "parts": parts,
                "missing_parts": missing_parts });
            let request = request("word-count", 0, Outcome::Succeeded(response.clone()));
            assert_eq!(failures(vec![request], None), expected, "{response}");
        }
    }
}
