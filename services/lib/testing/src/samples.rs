//! The data that released versions wrote, which every later version must open.
//!
//! A package keeps its samples in `tests/samples`. `tests/samples.sha256` in the workspace holds
//! their hashes, so they can't change. `CONTRIBUTING.md` explains how to add a format.

use std::fs;
use std::path::PathBuf;

use serde::de::DeserializeOwned;
use serde_reflection::{Tracer, TracerConfig};
use tempfile::TempDir;

/// The path of a sample in the package that is being tested.
pub fn path(name: &str) -> PathBuf {
    std::path::absolute("tests/samples").unwrap().join(name)
}

/// Copies a sample directory, so that a test can open it.
pub fn copy(name: &str) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    crate::cluster::copy_directory(&path(name), copy.path());
    copy
}

/// The fields and variants of stored types, and of every type inside them.
///
/// A sample shows that old data still opens. It can't show that new data has the format that it
/// claims, because a new field or variant may not appear in any sample.
#[derive(Debug)]
pub struct Schema {
    tracer: Tracer,
    text: String,
}

impl Schema {
    /// Begins with this type.
    pub fn of<T: DeserializeOwned>() -> Self {
        // The tracer gives every string this value, and timestamps must be able to parse it.
        let config = TracerConfig::default().default_borrowed_str_value("1970-01-01T00:00:00Z");
        Self { tracer: Tracer::new(config), text: String::new() }.and::<T>()
    }

    /// Adds a type. Each enum needs its own call, and the test names those that are missing.
    pub fn and<T: DeserializeOwned>(mut self) -> Self {
        self.tracer.trace_simple_type::<T>().unwrap();
        self
    }

    /// Adds a part of the format that is not a Rust type, such as the definition of a table.
    pub fn and_text(mut self, text: &str) -> Self {
        self.text += text;
        self
    }

    /// Asserts that this is the schema in the sample `format-N.schema`. If `UPDATE_GOLDENFILES` is
    /// set, it creates that file for a new format, but never replaces one.
    #[track_caller]
    pub fn assert_is_format(self, format: u32) {
        let Self { tracer, mut text } = self;
        for (name, shape) in tracer.registry().unwrap_or_else(|error| panic!("{error}")) {
            text += &format!("{name}: {}\n", serde_json::to_string(&shape).unwrap());
        }
        let path = path(&format!("format-{format}.schema"));
        #[expect(clippy::disallowed_methods, reason = "only tests call this function")]
        if std::env::var("UPDATE_GOLDENFILES").is_ok() && !path.exists() {
            fs::write(&path, &text).unwrap();
        }
        let pinned = fs::read_to_string(&path).expect("set UPDATE_GOLDENFILES=1 for a new format");
        let missing_from = |text: &str, other: &str| {
            let lines = text.lines().filter(|line| !other.lines().any(|other| other == *line));
            lines.collect::<Vec<_>>().join("\n")
        };
        assert!(
            text == pinned,
            "a stored type has changed, but its format is still {format}\nwas: {}\nnow: {}\n\
             Increment the format and add a migration, as CONTRIBUTING.md describes. If only a \
             name in Rust has changed, keep the old one with #[serde(rename)].",
            missing_from(&pinned, &text),
            missing_from(&text, &pinned)
        );
    }
}
