//! Checks the overlay's guarantees: processes stay within their limits, and a response names every
//! process that didn't take part.
//!
//! The processes' views tell us which processes should take part. However, when a payload is split,
//! a process whose part is empty gets no request, so its absence proves nothing. In that case we
//! can only look for gaps between the payload's parts.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, anyhow};
use command::checks::{Changes, Checks, Observation, Processes, Time, Verdict, ViewChecks, clock};
use overlay::client::{Part, Response};
use overlay::config::Process;
use overlay_protocol::{Role, Team, Teams, View};
use serde::Deserialize as _;
use serde_json::Value;

use crate::commands::Output;

/// Responses are checked only if the topology has not changed for this long.
const STABLE_MS: u64 = 10_000;

#[derive(Debug)]
pub(crate) struct OverlayChecks {
    limits: ViewChecks<View>,
    no_silent_omission: Verdict,
    /// Only the console reports responses. Until there is one, we don't list their guarantee.
    has_responses: bool,
    /// The processes by name, without their addresses.
    processes: BTreeMap<String, Process>,
    /// When a process's role, team or neighbors last changed.
    changed_at: u64,
}

impl Default for OverlayChecks {
    fn default() -> Self {
        Self {
            limits: ViewChecks::new(&[(
                "overlay/limits",
                "No process exceeds its limits on active and queued requests",
                within_limits,
            )]),
            no_silent_omission: Verdict::new(
                "overlay/no-silent-omission",
                "A response lists all missing processes, and is complete only if there are none",
            ),
            has_responses: false,
            processes: BTreeMap::new(),
            changed_at: 0,
        }
    }
}

impl Checks for OverlayChecks {
    fn verdicts(&mut self) -> Vec<&mut Verdict> {
        let mut verdicts = self.limits.verdicts();
        verdicts.extend(self.has_responses.then_some(&mut self.no_silent_omission));
        verdicts
    }

    fn forget(&mut self, _: Time, key: &str) {
        self.processes.retain(|name, _| key != format!("overlay/{name}"));
    }

    fn observe(
        &mut self,
        time: Time,
        node: &Observation,
        changes: Changes,
        _: &Processes,
    ) -> anyhow::Result<()> {
        let Some(view) = node.changed_view(changes)? else { return Ok(()) };
        self.limits.check(time, node.key, &view);
        if view.id != node.name {
            self.processes.remove(node.name);
            return Ok(());
        }
        let process = configuration(view)?;
        let known = self.processes.get(node.name);
        if known != Some(&process) {
            // A process reads its configuration at its start, so its first view has been valid
            // since then.
            let since = node.started.filter(|_| known.is_none()).unwrap_or(time.at);
            self.changed_at = self.changed_at.max(since.min(time.at));
            self.processes.insert(node.name.to_owned(), process);
        }
        Ok(())
    }

    fn on_response(&mut self, time: Time, output: &Value) {
        self.has_responses = true;
        let Ok(Output { response, team }) = Output::deserialize(output) else { return };
        // A request for one team does not reach the other.
        let is_for_all = Teams::from(team) == Teams::BOTH;
        let root = response.visits.first().and_then(|visit| self.processes.get(&visit.process));
        let is_stable = self.changed_at.saturating_add(STABLE_MS) <= time.at;
        let Some(root) = root.filter(|_| is_for_all && is_stable) else { return };
        let violation = if response.result.contains("-processed") {
            self.unreported(root, &response)
        } else {
            find_gap(&response)
        };
        let violation =
            violation.map(|violation| format!("response at {}: {violation}", clock(time.at)));
        self.no_silent_omission.check(time.at, violation);
    }
}

impl OverlayChecks {
    fn unreported(&self, root: &Process, response: &Response) -> Option<String> {
        let visits = response.visits.iter().map(|visit| &*visit.process).collect();
        let missing = response.missing.iter().map(|missing| &*missing.process).collect();
        let teams = if root.role == Role::Leader { Teams::BOTH } else { root.team.into() };
        let expected = expected(&self.processes, &root.id, teams);
        let unreported = unreported(&expected, &visits, &missing)?;
        Some(format!("{unreported} did not take part, but is not listed as missing"))
    }
}

fn within_limits(view: &View) -> Option<anyhow::Result<()>> {
    let active = ("active", view.active, view.active_limit);
    let queued = ("queued", view.queued, view.queue_limit);
    for (name, count, limit) in [active, queued] {
        if limit < count {
            return Some(Err(anyhow!("{count} requests are {name}, but the limit is {limit}")));
        }
    }
    Some(Ok(()))
}

/// Reads the configuration of a process from its view.
pub(crate) fn configuration(view: View) -> anyhow::Result<Process> {
    let team = Team::ALL.into_iter().find(|team| team.name() == view.team);
    Ok(Process {
        id: view.id,
        role: view.role,
        team: team.context("the view names an unknown team")?,
        host: String::new(),
        host_number: 0,
        port: 0,
        neighbors: view.neighbors.into_iter().map(|(name, _)| name).collect(),
    })
}

/// The processes that take part in a request to `root`, each with its parent.
pub(crate) fn expected<'a>(
    processes: &'a BTreeMap<String, Process>,
    root: &str,
    teams: Teams,
) -> Vec<(&'a str, &'a str)> {
    let Some(root) = processes.get(root) else { return Vec::new() };
    let next = |from: &'a Process| {
        let neighbors = from.neighbors.iter().filter_map(move |id| processes.get(id));
        neighbors.filter(move |next| from.role < next.role)
    };
    let mut expected = Vec::new();
    for first in next(root).filter(|next| teams.contains(next.team)) {
        expected.push((&*first.id, &*root.id));
        let workers = next(first).filter(|worker| worker.team == first.team);
        expected.extend(workers.map(|worker| (&*worker.id, &*first.id)));
    }
    expected
}

/// Returns an expected process that did not take part, and is neither missing nor behind a missing
/// one.
pub(crate) fn unreported<'a>(
    expected: &[(&'a str, &str)],
    visits: &BTreeSet<&str>,
    missing: &BTreeSet<&str>,
) -> Option<&'a str> {
    let mut absent = expected.iter().filter(|(process, _)| !visits.contains(process));
    let unreported =
        absent.find(|(process, parent)| !missing.contains(process) && !missing.contains(parent));
    unreported.map(|(process, _)| *process)
}

/// Describes the first range of the payload that was neither processed nor reported as missing.
fn find_gap(response: &Response) -> Option<String> {
    let parts = response.visits.iter().filter_map(|visit| visit.part);
    let missing = response.missing.iter().filter_map(|missing| missing.part);
    let mut parts: Vec<_> = parts.chain(missing).collect();
    parts.sort_unstable();
    let mut end = 0;
    for Part { offset, length } in parts {
        if end < offset {
            return Some(format!("no process handled bytes {end} to {}", offset - 1));
        }
        end = end.max(offset.saturating_add(length));
    }
    None
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use overlay::config::Config;
    use overlay_protocol::Totals;
    use serde_json::json;
    use testing::checks::{CheckHarness, ObservedNode};

    use super::*;

    const NO_SILENT_OMISSION: &str = "overlay/no-silent-omission";

    fn observed_node(name: &str, active: u64) -> ObservedNode {
        let config = Config::parse(overlay::TWO_HOSTS).unwrap();
        let Process { role, team, neighbors, .. } = &config.processes[name];
        let neighbors = neighbors.iter().map(|name| json!([name, true])).collect::<Value>();
        let view = json!({ "id": name, "role": role, "team": team.name(), "neighbors": neighbors,
            "active": active, "active_limit": 100, "queued": 0, "queue_limit": 200, "host": 1,
            "oldest_wait": Duration::ZERO, "totals": Totals::default() });
        ObservedNode::new(&format!("overlay/{name}"), view)
    }

    fn harness() -> CheckHarness {
        let mut harness = CheckHarness::new(OverlayChecks::default());
        for name in ["A", "B", "C", "D", "E", "F"] {
            harness.observe(&observed_node(name, 0));
        }
        harness
    }

    /// Builds a response. Each letter, as in `ABC`, names a visited or a missing process.
    fn response(visits: &str, missing: &str) -> Value {
        let visit = |name: char| {
            json!({ "process": name, "role": "", "team": "", "parent": "", "queued_us": 0,
                "total_us": 0, "part": null, "host": 1 })
        };
        let absent = |name: char| json!({ "process": name, "reason": "timed_out", "part": null });
        json!({ "result": "A|C-processed", "complete": missing.is_empty(), "detours": [],
            "visits": visits.chars().map(visit).collect::<Value>(),
            "missing": missing.chars().map(absent).collect::<Value>() })
    }

    #[track_caller]
    fn check_response(response: &Value) -> CheckHarness {
        let mut harness = harness();
        harness.checker.on_response(harness.at, response);
        harness
    }

    #[test]
    fn responses_without_an_expected_process_name_it_as_missing() {
        // Processes behind a missing one need not be named, and D is reached through B too.
        for (visits, missing) in
            [("ABCEFD", ""), ("ABCEF", "D"), ("ABC", "E"), ("ABCD", "EF"), ("BC", ""), ("EFD", "")]
        {
            check_response(&response(visits, missing)).assert_passed(NO_SILENT_OMISSION);
        }
        for (visits, missing, unreported) in
            [("ABCEF", "", "D"), ("ABC", "DF", "E"), ("B", "", "C"), ("ABC", "", "E")]
        {
            let message = format!("{unreported} did not take part");
            check_response(&response(visits, missing))
                .assert_failed(NO_SILENT_OMISSION, &[&message]);
        }
        let mut green = response("ABC", "");
        green["team"] = "green".into();
        check_response(&green).assert_inconclusive(NO_SILENT_OMISSION);
        check_response(&json!({ "steps": 6, "failed": 0 })).assert_inconclusive(NO_SILENT_OMISSION);
    }

    #[test]
    fn gap_between_the_parts_of_a_payload_is_detected() {
        let mut split = response("ABCEFD", "");
        split["result"] = "1 2 90".into();
        split["visits"][2]["part"] = json!({ "offset": 0, "length": 30 });
        split["visits"][4]["part"] = json!({ "offset": 30, "length": 60 });
        check_response(&split).assert_passed(NO_SILENT_OMISSION);
        split["visits"][4]["part"] = json!({ "offset": 60, "length": 30 });
        check_response(&split)
            .assert_failed(NO_SILENT_OMISSION, &["no process handled bytes 30 to 59"]);
    }

    #[test]
    fn process_is_expected_once_its_configuration_is_stable() {
        let mut harness = harness();
        harness.checker.forget(harness.at, "overlay/D");
        harness.checker.on_response(harness.at, &response("ABCEF", ""));
        harness.assert_passed(NO_SILENT_OMISSION);
        let mut late = observed_node("D", 0);
        late.started = Some(harness.at);
        harness.observe(&late);
        harness.checker.on_response(harness.at + 9_000, &response("ABCEF", ""));
        harness.assert_passed(NO_SILENT_OMISSION);
        harness.checker.on_response(harness.at + 10_000, &response("ABCEF", ""));
        harness.assert_failed(NO_SILENT_OMISSION, &["D did not take part"]);
    }

    #[test]
    fn exceeded_limit_is_detected() {
        let mut harness = harness();
        harness.observe(&observed_node("A", 100));
        harness.assert_passed("overlay/limits");
        harness.observe(&observed_node("A", 101));
        harness.assert_failed(
            "overlay/limits",
            &["overlay/A: 101 requests are active, but the limit is 100"],
        );
    }
}
