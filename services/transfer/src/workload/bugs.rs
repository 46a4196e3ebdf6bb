//! The rules of the file transfer that `ensemble test transfer --bug NAME` breaks.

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
        about: "A file gets its name as soon as it has all of its bytes, right or wrong",
        run: |seed| run(seed, Some(Rule::CompareHashes)),
    },
    InjectedBug {
        name: "name-first",
        about: "A file has its name while its bytes are still arriving",
        run: |seed| run(seed, Some(Rule::NameLast)),
    },
];

/// What keeps files safe in an accident.
#[derive(Clone, Copy, PartialEq)]
enum Rule {
    /// The server dies after it has confirmed a file.
    PersistFirst,
    /// Some bytes arrive damaged.
    CompareHashes,
    /// The server dies while a file arrives.
    NameLast,
}

fn hash(random: &mut StdRng) -> Value {
    format!("{:016x}", random.random::<u64>()).into()
}

/// Draws a request. Few files, so that clients use the same one.
fn request(random: &mut StdRng) -> (&'static str, Value) {
    let file = format!("f{}", random.random_range(1..=2));
    match random.random() {
        true => ("put", json!({ "file": file, "hash": hash(random) })),
        false => ("get", json!({ "file": file })),
    }
}

/// Runs a server that has accidents, and follows all rules but one.
fn run(seed: u64, broken: Option<Rule>) -> Run {
    // The hash of each file on the disk.
    let mut files = BTreeMap::<String, Value>::new();
    simulate_service(seed, request, move |random, inputs| {
        let serve = |input: &Value| {
            let (file, sent) = (input["file"].to_string(), input["hash"].clone());
            if sent.is_null() {
                return Some(files.get(&file).cloned().unwrap_or_else(|| MISSING.into()));
            }
            let accident = match random.random_range(0..20) {
                0 => Some(Rule::PersistFirst),
                1 => Some(Rule::CompareHashes),
                2 => Some(Rule::NameLast),
                _ => None,
            };
            let (stored, answer) = match accident {
                None => (Some(sent.clone()), Some(sent)),
                // The client learns that nothing is stored.
                Some(_) if accident != broken => (None, None),
                Some(Rule::PersistFirst) => (None, Some(sent)),
                Some(Rule::CompareHashes) => (Some(hash(random)), Some(sent)),
                Some(Rule::NameLast) => (Some(hash(random)), None),
            };
            files.extend(stored.map(|hash| (file, hash)));
            answer
        };
        inputs.iter().map(serve).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn judge_finds_every_flaw_and_nothing_else() {
        fault_test::assert_finds_only_bugs(&crate::WORKLOAD, |seed| run(seed, None));
    }
}
