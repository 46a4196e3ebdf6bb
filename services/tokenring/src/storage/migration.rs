//! Reads the state of earlier versions. The node's next write stores it in today's form.
//!
//! - A file used to hold a line with the round, and perhaps one with the machines.
//! - The nodes of `ensemble up` and Compose were named `l1`, `l2` and so on, as were their files.
//!   Without their rounds, the same fencing tokens would be granted again.

use std::path::{Path, PathBuf};

use tokenring_protocol::Record;

use super::Contents;

pub(super) fn decode_lines(bytes: &[u8], machines: &str) -> Option<Contents> {
    let mut lines = str::from_utf8(bytes).ok()?.lines();
    let record = Record { round: lines.next()?.parse().ok()?, ..Record::default() };
    Some(Contents { machines: lines.next().unwrap_or(machines).to_owned(), record })
}

/// The file that this node had under its earlier name. Only its round still applies.
pub(super) fn renamed_file(directory: &Path, name: &str) -> Option<PathBuf> {
    Some(directory.join(format!("l{}.round", name.strip_prefix("tokenring-")?)))
}
