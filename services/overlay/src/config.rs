//! The configuration file, with the keys from the original spec (`docs/origin.md`):
//! `processes.<id>.{id, role, team, host, port, neighbors}`.

use std::collections::BTreeMap;
use std::fmt::{self, Formatter};
use std::path::Path;

use anyhow::{Context as _, anyhow, bail};
use chassis::peers::Peer;
use overlay_protocol::{ProcessInfo, Role, Team, Topology};
use protocol::NodeId;
use serde::de::{Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::TWO_HOSTS;

/// The maximum number of processes. Each request carries a list of the ones it has visited.
const PROCESS_LIMIT: usize = 256;
/// The keys of a [`Process`].
const PROCESS_KEYS: [&str; 6] = ["id", "role", "team", "host", "port", "neighbors"];

/// The content of a configuration file.
#[derive(Clone, Debug, Deserialize)]
pub struct Config {
    /// The processes, by their ids.
    #[serde(deserialize_with = "processes")]
    pub processes: BTreeMap<String, Process>,
    /// A sentence about each unknown key. Such a key may be meant for another program.
    #[serde(skip)]
    pub warnings: Vec<String>,
}

/// One process, and its place in the overlay.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Process {
    /// The id, which equals the key.
    pub id: String,
    /// `leader`, `team_leader` or `worker`.
    pub role: Role,
    /// `green` or `pink`.
    #[serde(deserialize_with = "team")]
    pub team: Team,
    /// An IP address or a host name.
    pub host: String,
    /// The position of that host among the hosts in the file, from 1. It stays the same when
    /// `OVERLAY_ADDRESSES` moves the process, as `ensemble up` does to run both hosts on loopback.
    #[serde(skip)]
    pub host_number: u32,
    /// The port of its gRPC server.
    pub port: u16,
    /// The ids of its neighbors, in the order of their results.
    pub neighbors: Vec<String>,
}

impl Process {
    /// Returns the variable that overrides its port, such as `OVERLAY_A_PORT`.
    pub fn port_variable(&self) -> String {
        format!("OVERLAY_{}_PORT", self.id.to_ascii_uppercase().replace('-', "_"))
    }

    pub(crate) fn address(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }
}

/// Reads the processes. A plain map would silently drop the first of two with the same key.
fn processes<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, Process>, D::Error> {
    deserializer.deserialize_map(UniqueProcesses)
}

struct UniqueProcesses;

impl<'de> Visitor<'de> for UniqueProcesses {
    type Value = BTreeMap<String, Process>;

    fn expecting(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("a map from ids to processes")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        let mut processes = BTreeMap::new();
        while let Some(key) = entries.next_key::<String>()? {
            if processes.contains_key(&key) {
                return Err(A::Error::custom(format!("duplicate process `{key}`")));
            }
            processes.insert(key, entries.next_value()?);
        }
        Ok(processes)
    }
}

/// Reads the name of a team.
fn team<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Team, D::Error> {
    let name = String::deserialize(deserializer)?;
    let team = Team::ALL.into_iter().find(|team| team.name() == name);
    team.ok_or_else(|| {
        D::Error::custom(format!("unknown team `{name}`: expected `green` or `pink`"))
    })
}

/// Returns a warning for each unknown key, however many processes have it.
fn unknown_keys(file: &Value) -> Vec<String> {
    let entries = |value: &Value| value.as_object().cloned().unwrap_or_default();
    let mut warnings = Vec::new();
    for key in entries(file).keys().filter(|key| *key != "processes") {
        warnings.push(format!("ignoring the unknown key {key:?}{}", suggest(key, &["processes"])));
    }
    let mut owners = BTreeMap::<_, Vec<_>>::new();
    for (id, process) in entries(&file["processes"]) {
        for key in entries(&process).keys().filter(|key| !PROCESS_KEYS.contains(&key.as_str())) {
            owners.entry(key.clone()).or_default().push(id.clone());
        }
    }
    for (key, ids) in owners {
        let hint = suggest(&key, &PROCESS_KEYS);
        warnings.push(format!("ignoring the unknown key {key:?} in {}{hint}", ids.join(", ")));
    }
    warnings
}

/// Suggests the most similar known key, if at most a third of the letters are wrong.
fn suggest(key: &str, known: &[&str]) -> String {
    let edits = |known: &str| strsim::osa_distance(&key.to_lowercase(), known);
    let nearest = known.iter().min_by_key(|known| edits(known));
    let similar = nearest.filter(|nearest| 3 * edits(nearest) <= nearest.len() + 1);
    similar.map(|meant| format!(": did you mean {meant:?}?")).unwrap_or_default()
}

impl Config {
    /// Reads a configuration file, or the built-in configuration if there is no path.
    ///
    /// # Errors
    ///
    /// The file cannot be read, or is invalid.
    pub fn read(path: Option<&Path>) -> anyhow::Result<Self> {
        let Some(path) = path else { return Self::parse(TWO_HOSTS) };
        Self::parse(&input::read_file(path)?).with_context(|| path.display().to_string())
    }

    /// Reads the value of `OVERLAY_CONFIG`, which is either a path or the file's content.
    ///
    /// # Errors
    ///
    /// The file cannot be read, or is invalid.
    pub fn of_setting(value: Option<&str>) -> anyhow::Result<Self> {
        match value {
            // A mount or a ConfigMap has copied a file into the variable.
            Some(text) if text.contains('{') && text.contains('"') => {
                Self::parse(&input::read(text.as_bytes(), input::LIMIT)?)
            }
            path => Self::read(path.map(Path::new)),
        }
    }

    /// Reads the text of a configuration file.
    ///
    /// # Errors
    ///
    /// The text is invalid.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let warnings = unknown_keys(&serde_json::from_str(text)?);
        // A key that is missing has probably been misspelled.
        let explain =
            |error| anyhow!([vec![format!("{error}")], warnings.clone()].concat().join("\n"));
        let mut config: Self = serde_json::from_str(text).map_err(explain)?;
        config.warnings = warnings;
        if config.processes.is_empty() || config.processes.len() > PROCESS_LIMIT {
            bail!("expected 1 to {PROCESS_LIMIT} processes, but found {}", config.processes.len());
        }
        let mut numbers = BTreeMap::new();
        for process in config.processes.values_mut() {
            let next = numbers.len() as u32 + 1;
            process.host_number = *numbers.entry(process.host.clone()).or_insert(next);
        }
        Ok(config)
    }

    /// Moves the processes with these names to these addresses.
    pub(crate) fn relocate(&mut self, nodes: &[Peer]) -> anyhow::Result<()> {
        for Peer { name, address, .. } in nodes {
            let (host, port) = address.rsplit_once(':').context("the address has no port")?;
            let host = host.trim_matches(['[', ']']).to_owned();
            let process = Process { host, port: port.parse()?, ..self.process(name)?.clone() };
            self.processes.insert(name.clone(), process);
        }
        Ok(())
    }

    pub(crate) fn process(&self, id: &str) -> anyhow::Result<&Process> {
        self.processes.get(id).with_context(|| {
            let known: Vec<_> = self.processes.keys().map(String::as_str).collect();
            format!("unknown process '{id}': expected one of {}", known.join(", "))
        })
    }

    /// Converts the file to a topology. Processes are numbered from 1 in the order of their ids.
    pub(crate) fn topology(&self) -> anyhow::Result<Topology> {
        let numbers: BTreeMap<&str, NodeId> =
            self.processes.keys().map(String::as_str).zip((1..).map(NodeId)).collect();
        let mut topology = Topology::default();
        for (key, process) in &self.processes {
            if *key != process.id {
                bail!("processes.{key}.id must be {key}, but is {}", process.id);
            }
            let mut neighbors = Vec::new();
            for name in &process.neighbors {
                let number = numbers.get(name.as_str()).filter(|_| name != key);
                let neighbor = *number.with_context(|| {
                    format!("processes.{key}.neighbors lists {name}, which is not another process")
                })?;
                if neighbors.contains(&neighbor) {
                    bail!("processes.{key}.neighbors lists {name} twice");
                }
                neighbors.push(neighbor);
            }
            let Process { role, team, host_number: host, .. } = *process;
            let info = ProcessInfo { name: key.clone(), role, team, host, neighbors };
            topology.processes.insert(numbers[key.as_str()], info);
        }
        Ok(topology)
    }
}

#[cfg(test)]
mod tests {
    use chassis::peers::parse_nodes;

    use super::*;

    fn problem(text: &str) -> String {
        let parsed = Config::parse(text).and_then(|config| config.topology());
        format!("{:#}", parsed.unwrap_err())
    }

    #[test]
    fn default_file_contains_the_two_host_topology() {
        let config = Config::parse(TWO_HOSTS).unwrap();
        assert_eq!(config.topology().unwrap(), Topology::two_hosts());
        assert_eq!(config.process("E").unwrap().address(), "192.168.1.2:50055");
    }

    #[test]
    fn byte_order_mark_is_ignored() {
        Config::of_setting(Some(&format!("\u{feff}{TWO_HOSTS}"))).unwrap();
    }

    #[test]
    fn unknown_keys_are_only_warnings() {
        let text = TWO_HOSTS.replacen('{', r#"{"strategies": {},"#, 1);
        let text = text.replace(r#""role": "worker","#, r#""role": "worker", "Prot": 1,"#);
        let expected = [
            r#"ignoring the unknown key "strategies""#,
            r#"ignoring the unknown key "Prot" in C, D, F: did you mean "port"?"#,
        ];
        assert_eq!(Config::parse(&text).unwrap().warnings, expected);
        assert!(Config::parse(TWO_HOSTS).unwrap().warnings.is_empty());
    }

    #[test]
    fn errors_name_the_invalid_field() {
        assert!(problem(r#"{"processes": {}}"#).contains("1 to 256"));
        for (from, to, expected) in [
            ("\"port\": 50051", "\"port\": 500510", "line 8"),
            ("\"port\": 50051,", "", "missing field `port`"),
            ("\"neighbors\"", "\"neighbours\"", "\"neighbours\" in A: did you mean \"neighbors\"?"),
            ("\"team\": \"pink\"", "\"team\": \"blue\"", "unknown team `blue`"),
            ("\"role\": \"worker\"", "\"role\": \"boss\"", "unknown variant `boss`"),
            ("\"F\": {", "\"C\": {", "duplicate process `C`"),
            ("\"id\": \"A\"", "\"id\": \"Z\"", "processes.A.id must be A, but is Z"),
            ("[\"B\", \"E\"]", "[\"B\", \"Z\"]", "processes.A.neighbors lists Z"),
            ("[\"B\", \"E\"]", "[\"B\", \"B\"]", "processes.A.neighbors lists B twice"),
        ] {
            let problem = problem(&TWO_HOSTS.replacen(from, to, 1));
            assert!(problem.contains(expected), "{problem}");
        }
    }

    #[test]
    fn addresses_are_replaced_by_id() {
        let mut config = Config::parse(TWO_HOSTS).unwrap();
        let mut relocate = |text| config.relocate(&parse_nodes(text)?);
        relocate("A=127.0.0.1:1, E=[::1]:2").unwrap();
        assert!(relocate("Z=127.0.0.1:1").unwrap_err().to_string().contains("unknown process 'Z'"));
        for invalid in ["A=nowhere", "A=127.0.0.1:1 B=127.0.0.1:2"] {
            assert!(relocate(invalid).unwrap_err().to_string().contains("NAME=HOST:PORT"));
        }
        assert_eq!(config.process("A").unwrap().address(), "127.0.0.1:1");
        assert_eq!(config.process("E").unwrap().address(), "[::1]:2");
    }
}
