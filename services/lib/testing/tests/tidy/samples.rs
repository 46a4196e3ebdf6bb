//! A sample stands for data that users have. Regenerating it would hide that their data no longer
//! opens, so no sample may change or disappear.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use ring::digest::{SHA256, digest};

use crate::{assert_none, relative, root};

const LIST: &str = "tests/samples.sha256";

/// Adds a line for each sample below a directory, as `sha256sum` prints it.
fn hash_samples(directory: &Path, lines: &mut BTreeSet<String>) {
    for entry in fs::read_dir(directory).expect("a directory") {
        let path = entry.expect("readable").path();
        let name = relative(&path);
        if path.is_dir() {
            hash_samples(&path, lines);
        } else if name.contains("/tests/samples/") {
            let hash = digest(&SHA256, &fs::read(&path).expect("readable"));
            lines.insert(format!("{}  {name}", hex::encode(hash)));
        }
    }
}

#[test]
fn samples_never_change() {
    let mut found = BTreeSet::new();
    hash_samples(&root().join("services"), &mut found);
    let listed = fs::read_to_string(root().join(LIST)).expect(LIST);
    let listed: BTreeSet<_> = listed.lines().map(str::to_owned).collect();
    let lost =
        listed.difference(&found).map(|line| format!("restore this sample from Git: {line}"));
    assert_none(&lost.collect::<Vec<_>>());
    let new = found.difference(&listed).map(|line| format!("add this line to {LIST}: {line}"));
    assert_none(&new.collect::<Vec<_>>());
}
