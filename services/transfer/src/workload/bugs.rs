//! The bugs that `ensemble test transfer --bug NAME` injects in a model of the server.

use std::collections::BTreeMap;

use fault_test::{InjectedBug, Run, simulate_service};
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use super::MISSING;

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: "persist-after-send",
        about: "The server confirms a file before it is on disk",
        run: |seed| run(seed, Some(Rule::PersistFirst)),
    },
    InjectedBug {
        name: "ignore-hash",
        about: "A file is stored as soon as all bytes have arrived, without a check of its hash",
        run: |seed| run(seed, Some(Rule::CompareHashes)),
    },
    InjectedBug {
        name: "name-first",
        about: "A file has its final name while its bytes are still arriving",
        run: |seed| run(seed, Some(Rule::NameLast)),
    },
];

/// A rule that keeps files safe, described by the fault against which it protects.
#[derive(Clone, Copy, PartialEq)]
enum Rule {
    /// The server crashes after it has confirmed a file.
    PersistFirst,
    /// Some bytes arrive damaged.
    CompareHashes,
    /// The server crashes while a file arrives.
    NameLast,
}

fn hash(random: &mut StdRng) -> Value {
    format!("{:016x}", random.random::<u64>()).into()
}

/// Returns a random request. There are few files, so that clients use the same one.
fn request(random: &mut StdRng) -> (&'static str, Value) {
    let file = format!("f{}", random.random_range(1..=2));
    match random.random() {
        true => ("put", json!({ "file": file, "hash": hash(random) })),
        false => ("get", json!({ "file": file })),
    }
}

/// Runs a server with random faults that follows all rules except `broken`.
fn run(seed: u64, broken: Option<Rule>) -> Run {
    // The hash of each file on the disk.
    let mut files = BTreeMap::<String, Value>::new();
    simulate_service(seed, request, move |random, inputs| {
        let serve = |input: &Value| {
            let (file, sent) = (input["file"].to_string(), input["hash"].clone());
            if sent.is_null() {
                return Some(files.get(&file).cloned().unwrap_or_else(|| MISSING.into()));
            }
            let fault = match random.random_range(0..20) {
                0 => Some(Rule::PersistFirst),
                1 => Some(Rule::CompareHashes),
                2 => Some(Rule::NameLast),
                _ => None,
            };
            let (stored, response) = match fault {
                None => (Some(sent.clone()), Some(sent)),
                // The client learns that nothing is stored.
                Some(_) if fault != broken => (None, None),
                Some(Rule::PersistFirst) => (None, Some(sent)),
                Some(Rule::CompareHashes) => (Some(hash(random)), Some(sent)),
                Some(Rule::NameLast) => (Some(hash(random)), None),
            };
            files.extend(stored.map(|hash| (file, hash)));
            response
        };
        inputs.iter().map(serve).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checker_finds_every_injected_bug_and_nothing_else() {
        fault_test::assert_finds_only_bugs(&crate::WORKLOAD, |seed| run(seed, None));
    }
}
