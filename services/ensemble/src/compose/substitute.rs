//! Translates the values of a container's environment for a child process: addresses and service
//! names become loopback, and mounted paths become paths on this machine.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;

pub(crate) const LOOPBACK: &str = "127.0.0.1";

const ALL_INTERFACES: &str = "0.0.0.0";

/// Replaces the keys of `hosts` by their values: IP addresses everywhere, and service names before
/// a port (`raft-1:50071`). 0.0.0.0 becomes loopback. Only whole words are replaced.
pub(crate) fn to_addresses(value: &str, hosts: &BTreeMap<String, String>) -> String {
    let mut result = String::with_capacity(value.len());
    let mut rest = value;
    while !rest.is_empty() {
        let (word, after) = rest.split_at(rest.find(|c| !in_word(c)).unwrap_or(rest.len()));
        let port = after.strip_prefix(':');
        let port_follows = port.is_some_and(|port| port.starts_with(|c: char| c.is_ascii_digit()));
        result.push_str(match hosts.get(word) {
            Some(address) if port_follows || word.parse::<IpAddr>().is_ok() => address,
            None if word == ALL_INTERFACES => LOOPBACK,
            Some(_) | None => word,
        });
        let (between, next) = after.split_at(after.find(in_word).unwrap_or(after.len()));
        result.push_str(between);
        rest = next;
    }
    result
}

fn in_word(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '.' | '-' | '_')
}

/// Changes `http://` to `https://` for URLs of services, which use TLS if there are certificates.
pub(crate) fn to_tls(value: &str, services: &BTreeSet<String>) -> String {
    let names_a_service = |rest: &&str| {
        let host = rest.split([':', '/']).next().unwrap_or_default();
        services.contains(host)
    };
    match value.strip_prefix("http://").filter(names_a_service) {
        Some(rest) => format!("https://{rest}"),
        None => value.to_owned(),
    }
}

/// Replaces a path in the container by the path on this machine. `mounts` contains pairs of target
/// and source.
pub(crate) fn to_source(value: &str, mounts: &[(String, PathBuf)]) -> String {
    let below = |target: &str| {
        let rest = value.strip_prefix(target.trim_end_matches('/'))?;
        (rest.is_empty() || rest.starts_with('/')).then_some(rest)
    };
    let longest = mounts
        .iter()
        .filter_map(|(target, source)| Some((target.len(), source, below(target)?)))
        .max_by_key(|(length, ..)| *length);
    match longest {
        Some((_, source, rest)) => format!("{}{rest}", source.display()),
        None => value.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn only_whole_words_are_replaced() {
        let hosts = set(&["192.168.1.1", "192.168.1.2", "raft-1", "raft-10", "console", "text"]);
        let hosts = hosts.into_iter().map(|host| (host, LOOPBACK.to_owned())).collect();
        let table = [
            ("A=192.168.1.1:1, B=192.168.1.2:2", "A=127.0.0.1:1, B=127.0.0.1:2"),
            ("192.168.1.10:1 1192.168.1.1:2", "192.168.1.10:1 1192.168.1.1:2"),
            ("192.168.1.1.5", "192.168.1.1.5"),
            ("raft-1:50071,raft-10:50072", "127.0.0.1:50071,127.0.0.1:50072"),
            ("raft-1=raft-1:50071", "raft-1=127.0.0.1:50071"),
            ("http://console:4317/v1", "http://127.0.0.1:4317/v1"),
            ("my-raft-1:1 raft-1-x:1 raft-1.y:1", "my-raft-1:1 raft-1-x:1 raft-1.y:1"),
            ("a text: about raft-1", "a text: about raft-1"),
            ("", ""),
            ("0.0.0.0:8080 10.0.0.0.0", "127.0.0.1:8080 10.0.0.0.0"),
            ("ünï 192.168.1.1 cödé", "ünï 127.0.0.1 cödé"),
        ];
        for (value, expected) in table {
            assert_eq!(to_addresses(value, &hosts), expected, "{value}");
        }
    }

    #[test]
    fn only_urls_of_services_become_https() {
        let services = set(&["console", "raft-1"]);
        let table = [
            ("http://console:4317", "https://console:4317"),
            ("http://console/v1", "https://console/v1"),
            ("http://consoles:4317", "http://consoles:4317"),
            ("https://console:4317", "https://console:4317"),
            ("console:4317", "console:4317"),
        ];
        for (value, expected) in table {
            assert_eq!(to_tls(value, &services), expected, "{value}");
        }
    }

    #[test]
    fn mounted_paths_are_replaced_by_their_sources() {
        let mounts = [
            ("/config.json".to_owned(), PathBuf::from("/home/me/c.json")),
            ("/data".to_owned(), PathBuf::from("/home/me/volumes/d")),
            ("/data/log/".to_owned(), PathBuf::from("/var/l")),
        ];
        let table = [
            ("/config.json", "/home/me/c.json"),
            ("/config.json.old", "/config.json.old"),
            ("/data", "/home/me/volumes/d"),
            ("/data/n1/wal", "/home/me/volumes/d/n1/wal"),
            ("/data/log/x", "/var/l/x"),
            ("/database", "/database"),
            ("x/data", "x/data"),
        ];
        for (value, expected) in table {
            assert_eq!(to_source(value, &mounts), expected, "{value}");
        }
    }
}
