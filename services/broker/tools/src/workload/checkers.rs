//! The checkers of `ensemble test broker`. They compute the expected replies themselves, by trial
//! division and Euclid's algorithm.

use anyhow::anyhow;
use broker::SHUTTING_DOWN;
use fault_test::{CheckResult, FaultKind, History, Operation, Violation};
use serde::Deserialize as _;

use super::Arguments;

/// The prefix of the failure reason for a request whose connection ended.
pub(super) const DISCONNECTED: &str = "the connection ended";
/// A client's requests for one service are served in order, unless one is retried. So a request is
/// lost if it gets no reply while this many later ones do, in a time without faults.
const OVERTAKING_LIMIT: usize = 3;

pub(super) fn check_replies(history: &History) -> CheckResult {
    let title = "Every reply is correct, and no request is answered twice";
    history.check_responses("broker/correct-replies", title, |input, reply| {
        match expected_reply(&Arguments::deserialize(input)?.numbers) {
            None => Err(anyhow!("the reply {reply} does not match any request")),
            Some(expected) if *reply == expected => Ok(()),
            Some(expected) => Err(anyhow!("the reply is {reply} instead of {expected:?}")),
        }
    })
}

fn expected_reply(numbers: &[u64]) -> Option<String> {
    let first = *numbers.first()?;
    Some(match numbers.get(1).copied() {
        Some(second) => format!("gcd for {first} {second} is {}", gcd(first, second)),
        None if is_prime(first) => format!("{first} is prime"),
        None => format!("{first} is not prime"),
    })
}

fn is_prime(number: u64) -> bool {
    number >= 2 && (2..=number.isqrt()).all(|divisor| !number.is_multiple_of(divisor))
}

fn gcd(a: u64, b: u64) -> u64 {
    if b == 0 { a } else { gcd(b, a % b) }
}

pub(super) fn check_no_loss(history: &History) -> CheckResult {
    let requests: Vec<_> = history.of("isprime").chain(history.of("gcd")).collect();
    let violation = requests.iter().find_map(|&(index, request)| {
        let reason = request.error()?;
        let mut operations = overtaking(history, index);
        let problem = if operations.len() == OVERTAKING_LIMIT {
            "although the workers replied to later ones"
        } else if is_within_limit(history, request, reason) {
            return None;
        } else {
            "and no fault explains that"
        };
        operations.push(index);
        let Operation { client, name, .. } = request;
        let Arguments { numbers } = request.parse_input();
        let reason =
            format!("client {client} got no result for {name} {numbers:?}, {problem}: {reason}");
        Some(Violation { reason, operations })
    });
    let title = "Every request is answered by a worker, even if workers die";
    CheckResult::new("broker/no-lost-requests", title, requests.len(), violation).timing_dependent()
}

/// Returns the first later requests of the same client and service that succeeded without a fault
/// while this one was waiting.
fn overtaking(history: &History, index: usize) -> Vec<usize> {
    let request = &history.operations[index];
    let later = history.operations.iter().enumerate().skip(index + 1);
    later
        .take_while(|(_, other)| other.began_us < request.ended_us)
        .filter(|(_, other)| (other.client, other.name) == (request.client, request.name))
        .filter(|(_, other)| other.response().is_some() && other.ended_us < request.ended_us)
        .filter(|(_, other)| history.is_fault_free(other))
        .map(|(index, _)| index)
        .take(OVERTAKING_LIMIT)
        .collect()
}

/// Whether a request has ended with a failed or stopped broker, or has waited for its whole timeout
/// because of a fault or a slow worker.
fn is_within_limit(history: &History, request: &Operation, reason: &str) -> bool {
    let mut faults = history.faults.iter().filter(|fault| {
        fault.kind != FaultKind::Overload
            && fault.began_us <= request.ended_us
            && request.began_us <= fault.recovered_us
    });
    if reason.starts_with(DISCONNECTED) || reason.ends_with(SHUTTING_DOWN) {
        return faults.any(|fault| fault.nodes.iter().any(|node| node == "broker"));
    }
    let timeout = reason.split_once("BROKER_REQUEST_TIMEOUT_MS=").map(|(_, rest)| rest);
    let timeout_ms = timeout.and_then(|rest| rest.split(';').next()?.parse::<u64>().ok());
    let waited_ms = (request.ended_us - request.began_us).div_ceil(1_000);
    let Some(timeout_ms) = timeout_ms.filter(|timeout_ms| *timeout_ms <= waited_ms) else {
        return false;
    };
    let recently = request.began_us.saturating_sub(timeout_ms * 1_000)..request.ended_us;
    faults.next().is_some()
        || history.succeeded(request.name).any(|(_, other, _)| recently.contains(&other.ended_us))
}

#[cfg(test)]
mod tests {
    use fault_test::{Fault, Outcome, Verdict};
    use serde_json::json;

    use super::*;

    const SECOND: u64 = 1_000_000;
    const TIMED_OUT: &str = "error: no worker replied within BROKER_REQUEST_TIMEOUT_MS=5000; ";

    fn request(numbers: &[u64], seconds: [u64; 2], outcome: Outcome) -> Operation {
        let name = if numbers.len() == 2 { "gcd" } else { "isprime" };
        let [began_us, ended_us] = seconds.map(|second| second * SECOND);
        let input = json!({ "numbers": numbers });
        Operation { client: 0, name, input, began_us, ended_us, outcome }
    }

    fn kill(node: &str, [from, to]: [u64; 2]) -> Fault {
        Fault::new(FaultKind::Kill, &[node], from * SECOND..to * SECOND)
    }

    #[test]
    fn wrong_and_repeated_replies_fail() {
        for (numbers, reply, verdict) in [
            (&[15_492_781][..], "15492781 is prime", Verdict::Passed),
            (&[2], "2 is prime", Verdict::Passed),
            (&[12, 18], "gcd for 12 18 is 6", Verdict::Passed),
            (&[1], "1 is prime", Verdict::Failed),
            (&[49], "49 is prime", Verdict::Failed),
            (&[12, 18], "gcd for 12 18 is 3", Verdict::Failed),
            (&[], "2 is prime", Verdict::Failed),
        ] {
            let operations = vec![request(numbers, [0, 1], Outcome::Succeeded(reply.into()))];
            let history = History { operations, faults: Vec::new() };
            assert_eq!(check_replies(&history).verdict(), verdict, "{reply}");
        }
    }

    #[test]
    fn request_without_a_result_needs_a_failed_broker_or_a_whole_timeout() {
        let unknown = |reason: &str| Outcome::Unknown(reason.into());
        for (outcome, ended, fault, verdict) in [
            (unknown(DISCONNECTED), 2, kill("broker", [2, 3]), Verdict::Passed),
            (unknown(DISCONNECTED), 2, kill("broker-prime", [2, 3]), Verdict::Failed),
            (Outcome::Failed(SHUTTING_DOWN.into()), 2, kill("broker", [2, 3]), Verdict::Passed),
            (Outcome::Failed(SHUTTING_DOWN.into()), 2, kill("broker-gcd", [2, 3]), Verdict::Failed),
            (unknown("the client stopped waiting"), 9, kill("broker", [2, 3]), Verdict::Failed),
            (Outcome::Failed(TIMED_OUT.into()), 6, kill("broker-prime", [1, 9]), Verdict::Passed),
            (Outcome::Failed(TIMED_OUT.into()), 3, kill("broker-prime", [1, 9]), Verdict::Failed),
            (Outcome::Failed(TIMED_OUT.into()), 6, kill("broker-prime", [8, 9]), Verdict::Failed),
        ] {
            let operations = vec![request(&[7], [1, ended], outcome)];
            let history = History { operations, faults: vec![fault] };
            assert_eq!(check_no_loss(&history).verdict(), verdict, "{history:?}");
        }
    }

    #[test]
    fn request_may_time_out_behind_others_at_a_slow_worker() {
        let operations = vec![
            request(&[7], [1, 5], Outcome::Succeeded("7 is prime".into())),
            request(&[7], [1, 6], Outcome::Failed(TIMED_OUT.into())),
        ];
        let history = History { operations, faults: Vec::new() };
        assert_eq!(check_no_loss(&history).verdict(), Verdict::Passed);
    }

    #[test]
    fn later_crash_of_the_broker_does_not_hide_a_lost_request() {
        let mut operations = vec![request(&[7], [1, 9], Outcome::Unknown(DISCONNECTED.into()))];
        let reply = || Outcome::Succeeded("7 is prime".into());
        operations.extend((2..5).map(|second| request(&[7], [second, second], reply())));
        let history = History { operations, faults: vec![kill("broker", [9, 10])] };
        let violation = check_no_loss(&history).violation.expect("the first request is lost");
        assert_eq!(violation.operations, [0, 1, 2, 3]);
    }
}
