//! Finds problems in a configuration file.

use std::collections::BTreeMap;
use std::net::IpAddr;

use chassis::client::channel::is_loopback;
use overlay_protocol::{Role, Teams, Topology};
use protocol::NodeId;

use crate::config::Config;

/// The maximum length of an id, which becomes part of file names and host names.
const ID_LIMIT: usize = 40;

/// Returns the problems, each with the name of its process. If the topology is invalid, returns
/// only that error.
pub fn lint(config: &Config) -> Vec<String> {
    let topology = match config.topology() {
        Ok(topology) => topology,
        Err(error) => return vec![format!("{error:#}")],
    };
    let mut problems = Vec::new();
    let mut address_owners = BTreeMap::new();
    let has_remote_host = config.processes.values().any(|process| !is_loopback(&process.address()));
    for (key, process) in &config.processes {
        let address = process.address();
        if !is_host(&process.host) || process.port == 0 {
            problems.push(format!(
                "{key}: its address '{address}' is invalid; expected a host name or an IP address, \
                 and a port from 1 to 65535"
            ));
        }
        if has_remote_host && is_loopback(&address) {
            problems.push(format!(
                "{key}: other machines cannot reach {address}; use its machine's network address"
            ));
        }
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
    check_ids(config, &mut problems);
    check_routes(&topology, &mut problems);
    problems
}

/// Whether this is a host name, or an IP address that can be connected to.
fn is_host(host: &str) -> bool {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return !ip.is_unspecified();
    }
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    host.chars().all(is_allowed) && host.contains(char::is_alphabetic)
}

/// Checks that each id can be part of a service name and of a variable name.
fn check_ids(config: &Config, problems: &mut Vec<String>) {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let mut variable_owners = BTreeMap::new();
    for (key, process) in &config.processes {
        if !(1..=ID_LIMIT).contains(&key.len()) || !key.chars().all(is_allowed) {
            problems.push(format!(
                "'{key}': an id must consist of 1 to {ID_LIMIT} letters, digits, `-` and `_`"
            ));
        }
        if let Some(other) = variable_owners.insert(process.port_variable(), key) {
            problems.push(format!("{key}: its id is too similar to {other}; rename one of them"));
        }
    }
}

/// Follows a request from each leader, by the same rule that the processes use. Every other process
/// must receive a request, and none may receive the same request twice.
fn check_routes(topology: &Topology, problems: &mut Vec<String>) {
    let leaders = topology.processes.iter().filter(|(_, info)| info.role == Role::Leader);
    let requests: Vec<_> = leaders.map(|(&leader, _)| senders(topology, leader)).collect();
    if requests.is_empty() {
        problems.push("there is no leader, so no process has a queue".into());
        return;
    }
    for (&id, info) in &topology.processes {
        let name = &info.name;
        let team = info.team.name();
        let mut received = requests.iter().filter_map(|senders| senders.get(&id)).peekable();
        if info.role != Role::Leader && received.peek().is_none() {
            let parent = if info.role == Role::Worker {
                format!("a {team} team leader that gets work")
            } else {
                "a leader".to_owned()
            };
            problems.push(format!("{name}: it would get no work; make it a neighbor of {parent}"));
        }
        if let Some(senders) = received.find(|senders| senders.len() > 1) {
            problems.push(format!(
                "{name}: it would get the same request from {}; keep only one of these edges",
                senders.join(" and ")
            ));
        }
        let is_dead_end = topology.children(id, topology.served_by_default(id)).next().is_none();
        if info.role != Role::Worker && is_dead_end {
            let child = if info.role == Role::Leader {
                "a team leader".to_owned()
            } else {
                format!("a {team} worker")
            };
            problems.push(format!(
                "{name}: it has no process to pass its work to; add {child} to its neighbors"
            ));
        }
    }
}

/// Returns the names of the processes from which each process receives a leader's request.
fn senders(topology: &Topology, leader: NodeId) -> BTreeMap<NodeId, Vec<&str>> {
    let mut senders = BTreeMap::<_, Vec<_>>::new();
    let mut pending = vec![(leader, Teams::BOTH)];
    while let Some((sender, teams)) = pending.pop() {
        for child in topology.children(sender, teams) {
            senders.entry(child).or_default().push(topology.process(sender).name.as_str());
            pending.push((child, topology.process(child).team.into()));
        }
    }
    senders.values_mut().for_each(|names| names.sort_unstable());
    senders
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
            ("192.168.1.2", "192.168.1.300", "C: its address '192.168.1.300:50053' is invalid"),
            ("192.168.1.2", "127.0.0.1", "C: other machines cannot reach 127.0.0.1:50053"),
            ("50056", "0", "F: its address '192.168.1.2:0' is invalid"),
            ("50056", "50055", "F: its address 192.168.1.2:50055 is already used by E"),
            ("\"role\": \"leader\"", "\"role\": \"worker\"", "there is no leader"),
            ("[\"B\", \"E\"]", "[\"B\", \"Z\"]", "lists Z, which is not another process"),
        ] {
            let found = problems(&[(from, to)]);
            assert!(found.iter().any(|problem| problem.contains(expected)), "{found:?}");
        }
    }

    #[test]
    fn overlong_id_is_reported() {
        let id = format!("\"{}\"", "F".repeat(ID_LIMIT + 1));
        let found = problems(&[("\"F\"", id.as_str()); 3]);
        assert!(found.concat().contains("an id must consist of 1 to"), "{found:?}");
    }

    /// The problems of a topology that is written as `ID ROLE TEAM NEIGHBOR…` for each process.
    fn problems_of(processes: &[&str]) -> Vec<String> {
        let process = |(port, line): (u16, &&str)| {
            let words: Vec<_> = line.split(' ').collect();
            let process = serde_json::json!({
                "id": words[0], "role": words[1], "team": words[2], "neighbors": words[3..],
                "host": "localhost", "port": port,
            });
            (words[0].to_owned(), process)
        };
        let processes: BTreeMap<_, _> = (1..).zip(processes).map(process).collect();
        lint(&Config::parse(&serde_json::json!({ "processes": processes }).to_string()).unwrap())
    }

    #[test]
    fn every_process_must_get_each_request_exactly_once() {
        assert_eq!(problems(&[]), [""; 0]);
        let leader = "A leader green B";
        let worker = "C worker green B";
        for (processes, expected) in [
            (
                &[leader, "B team_leader green A C", worker, "D worker green"][..],
                "D: it would get no work",
            ),
            // An edge to the other team's leader is only a detour.
            (
                &[leader, "B team_leader green A C D", worker, "D worker pink B"],
                "D: it would get no work; make it a neighbor of a pink team leader",
            ),
            (
                &[leader, "B team_leader green A C", "C worker green B E", "E team_leader green C"],
                "E: it would get no work; make it a neighbor of a leader",
            ),
            (
                &["A leader green B C", "B team_leader green A C", "C worker green A B"],
                "C: it would get the same request from A and B",
            ),
            (
                &[
                    "A leader green B E",
                    "B team_leader green A C",
                    "C worker green B E",
                    "E team_leader green A C",
                ],
                "C: it would get the same request from B and E",
            ),
            (&[leader, "B team_leader green A"], "B: it has no process to pass its work to"),
            (&["A leader green a", "a worker green A"], "a: its id is too similar to A"),
            (&["A leader green $B", "$B worker green A"], "'$B': an id must consist of"),
        ] {
            let found = problems_of(processes);
            assert!(matches!(&found[..], [only] if only.starts_with(expected)), "{found:?}");
        }
    }
}
