//! A client that runs queries during the faults, and the checker of what it receives.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use fault_test::{CheckResult, Client, History, Violation};
use overlay::client::{Content, Error, Outcome, QueryRequest};
use overlay::config::Process;
use overlay_protocol::{Role, Teams};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{connect, leader};
use crate::checks::expected;

/// The query runs for a second, so that faults begin in the middle of one.
const ARGUMENTS: [&str; 2] = ["", "1"];
/// Each worker numbers its lines from 0, and has this many.
const LINES: u64 = 132;
const DEADLINE: Duration = Duration::from_secs(8);

#[derive(Default, Serialize, Deserialize)]
struct Received {
    /// The numbers of each worker's lines, as ranges from the first to the last.
    lines: BTreeMap<String, Vec<[u64; 2]>>,
    /// For each worker in the summary: whether it succeeded, and its number of lines.
    reports: BTreeMap<String, (bool, u64)>,
    complete: bool,
}

pub(super) async fn run_client(mut client: Client) {
    while client.next().await {
        let call = client.begin("query", leader(&client).id);
        match timeout(DEADLINE + super::MARGIN, query(&client)).await {
            Ok(Ok(received)) => call.succeeded(received),
            Ok(Err(error)) => call.unknown(error),
            Err(_) => call.unknown(Error::Expired),
        }
    }
}

async fn query(client: &Client) -> anyhow::Result<Received> {
    let arguments = ARGUMENTS.map(String::from).into();
    let request = QueryRequest { operation: "sample".into(), arguments, ..<_>::default() };
    let mut responses = connect(client).await?.query(request, Some(DEADLINE)).await?;
    let mut received = Received::default();
    loop {
        let response = responses.message().await?.context("the query has no summary")?;
        match response.content {
            Some(Content::Text(text)) => text.lines().for_each(|line| received.add(line)),
            Some(Content::Summary(summary)) => {
                let reports = summary.workers.iter().map(|report| {
                    (report.worker.clone(), (report.outcome() == Outcome::Succeeded, report.lines))
                });
                let reports = reports.collect();
                return Ok(Received { reports, complete: summary.complete, ..received });
            }
            Some(Content::Binary(_)) | None => received.add("a message without text"),
        }
    }
}

impl Received {
    /// Adds a line such as `C/sample.csv:7,PM10,38`. A broken one counts as an unknown worker's.
    fn add(&mut self, line: &str) {
        let parsed = line.split_once("/sample.csv:").and_then(|(worker, reading)| {
            let [number, _, _] = reading.split(',').collect::<Vec<_>>()[..] else { return None };
            Some((worker, number.parse().ok()?))
        });
        let (worker, number) = parsed.unwrap_or((line, 0));
        let ranges = self.lines.entry(worker.to_owned()).or_default();
        match ranges.last_mut() {
            Some([_, last]) if *last + 1 == number => *last = number,
            Some(_) | None => ranges.push([number; 2]),
        }
    }

    fn check(&self, workers: &[&str]) -> anyhow::Result<()> {
        for name in self.lines.keys().chain(self.reports.keys()) {
            ensure!(workers.contains(&name.as_str()), "{name:?} is not one of the workers");
        }
        for worker in workers {
            let report = self.reports.get(*worker);
            let (has_succeeded, count) = *report.context(format!("{worker} is not reported"))?;
            let lines = self.lines.get(*worker).map_or(&[][..], |ranges| ranges);
            let expected = if has_succeeded { LINES } else { count };
            let all = expected.checked_sub(1).map(|last| [0, last]);
            ensure!(
                lines == all.as_slice() && count == expected,
                "{worker} must have {expected} lines, and reports {count}, but {lines:?} arrived"
            );
        }
        let is_complete = self.reports.values().all(|(has_succeeded, _)| *has_succeeded);
        ensure!(self.complete == is_complete, "the summary is wrong about being complete");
        Ok(())
    }
}

pub(super) fn check(history: &History, processes: &BTreeMap<String, Process>) -> CheckResult {
    let violation = history.responses::<Received>("query").find_map(|(index, query, received)| {
        let leader: String = query.parse_input();
        let expected = expected(processes, &leader, Teams::BOTH);
        let workers = expected.iter().map(|(name, _)| &**name);
        let workers: Vec<_> =
            workers.filter(|name| processes[*name].role == Role::Worker).collect();
        let reason = received.check(&workers).err()?.to_string();
        Some(Violation { reason, operations: vec![index] })
    });
    // A system that names every worker in every query would keep this guarantee too easily.
    let complete = history.responses::<Received>("query").filter(|(_, _, it)| it.complete).count();
    let title = "Every line of a query arrives exactly once, or its worker is named";
    CheckResult::new("overlay/lines-once", title, complete, violation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_repeated_and_broken_lines_are_found_unless_the_worker_is_named() {
        let check = |numbers: Vec<u64>, report: (bool, u64), end: &str| {
            let reports = [("C".into(), report)].into();
            let mut received = Received { reports, complete: report.0, ..<_>::default() };
            numbers.iter().for_each(|number| received.add(&format!("C/sample.csv:{number}{end}")));
            received.check(&["C"]).is_ok()
        };
        assert!(check((0..LINES).collect(), (true, LINES), ",CO,1"));
        assert!(check(vec![0, 1], (false, 2), ",CO,1"));
        assert!(check(Vec::new(), (false, 0), ""));
        assert!(!check(vec![0, 1], (true, 2), ",CO,1"));
        assert!(!check(vec![0, 1, 0, 1], (false, 4), ",CO,1"));
        assert!(!check((0..LINES).chain([5]).collect(), (true, LINES), ",CO,1"));
        assert!(!check((0..LINES).collect(), (true, LINES), ",C"));
        assert!(Received::default().check(&["C"]).is_err());
    }
}
