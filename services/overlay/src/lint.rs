//! Finds problems in a configuration file.

use std::collections::{BTreeMap, BTreeSet};

use overlay_protocol::Role;

use crate::config::Config;

/// Returns the problems, each with the name of its process. If the topology is invalid, returns
/// only that error.
pub fn lint(config: &Config) -> Vec<String> {
    if let Err(error) = config.topology() {
        return vec![format!("{error:#}")];
    }
    let mut problems = Vec::new();
    let mut address_owners = BTreeMap::new();
    for (key, process) in &config.processes {
        let address = process.address();
        if let Some(other) = address_owners.insert(address.clone(), key) {
            problems.push(format!("{key}: its address {address} is already used by {other}"));
        }
        for neighbor in &process.neighbors {
            if !config.processes[neighbor].neighbors.contains(key) {
                problems.push(format!(
                    "{key}: the edge to {neighbor} is one-sided; add {key} to the neighbors of \
                     {neighbor}"
                ));
            }
        }
    }
    find_unreachable(config, &mut problems);
    problems
}

/// Finds processes that no leader can reach, and that therefore never get work.
fn find_unreachable(config: &Config, problems: &mut Vec<String>) {
    let leaders = config.processes.iter().filter(|(_, process)| process.role == Role::Leader);
    let mut reached: BTreeSet<_> = leaders.map(|(key, _)| key).collect();
    if reached.is_empty() {
        problems.push("there is no leader, so no process has a queue".into());
        return;
    }
    // A request takes two steps at most: to a team leader, and to a worker.
    for _ in 0..2 {
        for (key, process) in &config.processes {
            if reached.contains(key) {
                let next = process.neighbors.iter();
                reached.extend(next.filter(|id| process.role < config.processes[*id].role));
            }
        }
    }
    for key in config.processes.keys().filter(|key| !reached.contains(key)) {
        problems.push(format!(
            "{key}: no leader can reach it; make it a neighbor of a team leader or a leader"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(changes: &[(&str, &str)]) -> Vec<String> {
        let mut text = crate::TWO_HOSTS.to_owned();
        for (from, to) in changes {
            assert!(text.contains(from), "{from}");
            text = text.replacen(from, to, 1);
        }
        lint(&Config::parse(&text).unwrap())
    }

    #[test]
    fn problems_name_their_process() {
        for (from, to, expected) in [
            ("[\"E\"]", "[]", "E: the edge to F is one-sided"),
            ("50056", "50055", "F: its address 192.168.1.2:50055 is already used by E"),
            ("\"role\": \"leader\"", "\"role\": \"worker\"", "there is no leader"),
            ("[\"B\", \"E\"]", "[\"B\", \"Z\"]", "lists Z, which is not another process"),
        ] {
            let found = problems(&[(from, to)]);
            assert!(found.iter().any(|problem| problem.contains(expected)), "{found:?}");
        }
    }

    #[test]
    fn unreachable_process_is_reported() {
        let found = problems(&[("[\"A\", \"F\", \"D\"]", "[\"A\", \"D\"]"), ("[\"E\"]", "[]")]);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].starts_with("F: no leader can reach it"));
    }
}
