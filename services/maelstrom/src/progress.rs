//! Liveness checks. Without them, a node that rejects every request would pass, because it never
//! gives a wrong answer.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use fault_test::{CheckResult, History, Operation, Violation};
use history::checkers::operations::{is_final, node, seconds};
use history::checkers::register::was_served;

/// A kind of request that never succeeds fails the test once it has been tried this many times.
/// With fewer attempts, all of them might hit a fault.
const MIN_ATTEMPTS: usize = 10;
/// How many of the unsuccessful requests a violation shows.
const SHOWN_LIMIT: usize = 3;
/// If only the leader serves clients, the serving node changes fewer times than this, plus twice
/// per fault.
const MIN_CHANGES: usize = 10;

pub(crate) fn check_each_kind(history: &History) -> CheckResult {
    let mut attempts = BTreeMap::<_, Vec<_>>::new();
    for (index, operation) in history.operations.iter().enumerate() {
        attempts.entry(operation.name).or_default().push(index);
    }
    let checked = attempts.len();
    attempts.retain(|name, _| !history.of(name).any(|(_, request)| was_served(request)));
    let result = |violation| {
        let title = "Each kind of request succeeds at least once";
        CheckResult::new("test/progress", title, checked, violation).timing_dependent()
    };
    let Some((name, indexes)) = attempts.into_iter().max_by_key(|(_, tries)| tries.len()) else {
        return result(None);
    };
    let reason = format!("no {name} request succeeded out of {} sent", indexes.len());
    if indexes.len() < MIN_ATTEMPTS {
        result(None).inconclusive(format!("{reason}; raise --rate or --time-limit"))
    } else {
        result(Some(Violation { reason, operations: indexes[..SHOWN_LIMIT].to_vec() }))
    }
}

/// The end of a test in which some kinds of request no longer succeeded.
pub(crate) struct Outage {
    /// The time without faults in which the clients have tried, in microseconds since the start.
    pub(crate) period_us: Range<u64>,
    pub(crate) names: Vec<&'static str>,
    /// Whether every node had a client. A leader with no client cannot show that it works.
    pub(crate) has_tried_all_nodes: bool,
}

/// Checks that the cluster as a whole, and each of the [`serving_nodes`], works at the end.
pub(crate) fn check_recovery(history: &History, outage: Option<&Outage>) -> CheckResult {
    let title = "When all faults are healed, the cluster serves requests";
    // The start, and each fault.
    let checked = 1 + history.faults.len();
    let result =
        |violation| CheckResult::new("test/recovery", title, checked, violation).timing_dependent();
    let Some(Outage { period_us, names, has_tried_all_nodes }) = outage else {
        let result = result(find_silent_node(history));
        if !history.operations.iter().any(was_served) {
            return result.inconclusive("no request has ever succeeded");
        }
        let seen = describe_idle_nodes(history).filter(|_| result.violation.is_none());
        return CheckResult { seen, ..result };
    };
    let attempts = names.iter().flat_map(|name| history.of(name));
    let attempts =
        attempts.filter(|(_, request)| !is_final(request) && period_us.contains(&request.began_us));
    let attempts: Vec<_> = attempts.map(|(index, _)| index).collect();
    let requests = names.iter().flat_map(|name| history.of(name)).map(|(_, request)| request);
    let successes = requests.filter(|request| !is_final(request) && was_served(request));
    let last_us = successes.map(|request| request.ended_us).max().unwrap_or(0);
    let reason = format!(
        "no {} has succeeded since {}, although the clients sent {} of them between {} and {} with \
         no fault active",
        names.join(" or "),
        seconds(last_us),
        attempts.len(),
        seconds(period_us.start),
        seconds(period_us.end)
    );
    if attempts.len() < MIN_ATTEMPTS || !has_tried_all_nodes {
        return result(None).inconclusive(format!("{reason}; raise --concurrency"));
    }
    let operations = attempts[attempts.len() - SHOWN_LIMIT..].to_vec();
    result(Some(Violation { reason, operations }))
}

/// The nodes that must serve a final request. The set is empty if only the leader serves clients,
/// because any node may end up as a follower.
pub(crate) fn serving_nodes(history: &History, faults: usize) -> BTreeSet<&str> {
    let successes = history.operations.iter().filter(|call| !is_final(call) && was_served(call));
    let nodes: Vec<_> = successes.map(node).collect();
    let changes = nodes.windows(2).filter(|pair| pair[0] != pair[1]).count();
    let has_only_a_leader = changes < MIN_CHANGES + 2 * faults;
    nodes.into_iter().filter(|_| !has_only_a_leader).collect()
}

/// Names the nodes that have served none of their final requests.
fn describe_idle_nodes(history: &History) -> Option<String> {
    let requests = history.operations.iter().filter(|operation| is_final(operation));
    let mut idle: BTreeSet<_> = requests.clone().map(node).collect();
    for request in requests.filter(|request| request.response().is_some()) {
        idle.remove(node(request));
    }
    (!idle.is_empty()).then(|| {
        format!(
            "No final request succeeded at {}. That is expected only if a leader serves all \
             clients; --availability total requires every node to serve them.",
            Vec::from_iter(idle).join(", ")
        )
    })
}

fn find_silent_node(history: &History) -> Option<Violation> {
    let requests = history.operations.iter().enumerate().filter(|(_, request)| is_final(request));
    let requests: Vec<_> = requests.collect();
    let unanswered = |subject: String, requests: Vec<(usize, &Operation)>| {
        let (_, first) = requests.first()?;
        let (_, last) = requests.last()?;
        requests.iter().all(|(_, request)| request.response().is_none()).then(|| Violation {
            reason: format!(
                "{subject} from {} to {}, while no fault was active",
                seconds(first.began_us),
                seconds(last.ended_us)
            ),
            operations: requests.iter().rev().take(SHOWN_LIMIT).map(|(index, _)| *index).collect(),
        })
    };
    let of_node = |name: &str| {
        let requests = requests.iter().copied().filter(|(_, request)| node(request) == name);
        let subject =
            format!("{name} has served clients before, but did not serve a final request");
        unanswered(subject, requests.collect())
    };
    unanswered("no final request succeeded on any node".to_owned(), requests.clone())
        .or_else(|| serving_nodes(history, history.faults.len()).into_iter().find_map(of_node))
}

pub(crate) fn check_availability(history: &History, required: f64) -> CheckResult {
    let operations =
        history.operations.iter().enumerate().filter(|(_, request)| !is_final(request));
    let total = operations.clone().count();
    let unsuccessful = operations.filter(|(_, operation)| !was_served(operation));
    let unsuccessful: Vec<_> = unsuccessful.map(|(index, _)| index).collect();
    let is_violated = ((total - unsuccessful.len()) as f64) < required * total as f64;
    let violation = is_violated.then(|| Violation {
        reason: format!("{} of {total} requests did not succeed", unsuccessful.len()),
        operations: unsuccessful.into_iter().take(SHOWN_LIMIT).collect(),
    });
    let title = if required < 1.0 {
        format!("At least {}% of requests succeed", (required * 1e4).round() / 1e2)
    } else {
        "Every request succeeds".to_owned()
    };
    let result = CheckResult::new("test/availability", title, total, violation).timing_dependent();
    CheckResult { limit: "the final requests are not counted", ..result }
}
