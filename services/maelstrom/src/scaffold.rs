//! Implements `ensemble maelstrom new`, which writes a starter node that passes the echo workload.

use std::env::consts::EXE_SUFFIX;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use anyhow::{Context, ensure};
use chassis::platform::set_file_mode;
use clap::ValueEnum;

use crate::runtimes::BUILD_GO;

/// The language of a new node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Language {
    /// A Python 3 script
    Python,
    /// A Go module
    Go,
    /// A Node.js script
    Javascript,
    /// A Cargo package
    Rust,
}

impl Language {
    /// The name and the content of each file.
    fn files(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Python => &[("node.py", include_str!("../templates/node.py"))],
            Self::Go => &[
                ("go.mod", include_str!("../templates/go.mod.template")),
                ("main.go", include_str!("../templates/main.go.template")),
            ],
            Self::Javascript => &[("node.mjs", include_str!("../templates/node.mjs"))],
            Self::Rust => &[
                ("Cargo.toml", include_str!("../templates/Cargo.toml.template")),
                ("src/main.rs", include_str!("../templates/main.rs.template")),
            ],
        }
    }

    /// The commands that build the node and test it, in its directory.
    fn commands(self) -> Vec<String> {
        let test = |program: &str| {
            let options = "--node-count 1 --time-limit 10";
            format!("ensemble maelstrom test --simulate -w echo --bin {program} {options}")
        };
        match self {
            Self::Python => vec![test("./node.py")],
            Self::Go => vec![BUILD_GO.to_owned(), test("./node.wasm")],
            Self::Javascript => vec![test("./node.mjs")],
            Self::Rust => vec![
                "cargo build --target-dir target".to_owned(),
                test(&format!("./target/debug/node{EXE_SUFFIX}")),
            ],
        }
    }
}

/// Writes a node into `directory`, and returns a text with its files and the commands to test it.
///
/// # Errors
///
/// A file cannot be written, or already exists. In the second case, nothing is written.
pub fn create(directory: &Path, language: Language) -> anyhow::Result<String> {
    for (name, _) in language.files() {
        let path = directory.join(name);
        // Unlike `exists`, this also finds a link whose target is missing.
        let is_free = path.symlink_metadata().is_err();
        ensure!(is_free, "{} already exists; choose another directory", path.display());
    }
    let mut lines = Vec::new();
    for (name, content) in language.files() {
        let path = directory.join(name);
        write_new(&path, content).with_context(|| format!("cannot write {}", path.display()))?;
        lines.push(format!("Wrote {}", path.display()));
    }
    lines.push(format!("\nTest it:\n\n  cd {}", shell_word(directory)));
    lines.extend(language.commands().iter().map(|command| format!("  {command}")));
    lines.push("\nLeave out --simulate to run the same test in real time.".to_owned());
    if language == Language::Go {
        lines.push(format!("For that, run `go build` and pass ./node{EXE_SUFFIX} to --bin."));
    }
    Ok(lines.join("\n") + "\n")
}

fn write_new(path: &Path, content: &str) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        chassis::trust::create_possibly_shared_directory(parent, 0o755)?;
    }
    let mut file = File::create_new(path)?;
    if content.starts_with("#!") {
        set_file_mode(&file, 0o755)?;
    }
    file.write_all(content.as_bytes())
}

/// Returns a path as one argument of a shell command.
fn shell_word(path: &Path) -> String {
    let text = path.to_string_lossy();
    let text = if text.starts_with('-') { format!("./{text}") } else { text.into_owned() };
    if text.chars().all(|letter| letter.is_alphanumeric() || "/._-".contains(letter)) {
        return text;
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn each_language_writes_its_files_into_a_new_directory_and_names_them() {
        for &language in Language::value_variants() {
            let parent = tempfile::tempdir().unwrap();
            let directory = parent.path().join("my nodes").join("first");
            let text = create(&directory, language).unwrap();
            for (name, content) in language.files() {
                let path = directory.join(name);
                assert_eq!(fs::read_to_string(&path).unwrap(), *content);
                assert!(text.contains(&format!("Wrote {}\n", path.display())), "{text}");
            }
            assert!(text.contains(&format!("  cd '{}'\n", directory.display())), "{text}");
        }
    }

    #[test]
    fn an_existing_file_is_kept_and_no_other_is_written() {
        let directory = tempfile::tempdir().unwrap();
        let existing = directory.path().join("main.go");
        fs::write(&existing, "mine").unwrap();
        let error = create(directory.path(), Language::Go).unwrap_err().to_string();
        assert!(error.contains("main.go already exists"), "{error}");
        assert_eq!(fs::read_to_string(existing).unwrap(), "mine");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    #[cfg(unix)]
    fn only_scripts_are_executable() {
        let directory = tempfile::tempdir().unwrap();
        for &language in Language::value_variants() {
            create(directory.path(), language).unwrap();
        }
        let is_executable = |name: &str| {
            chassis::platform::file_mode(&directory.path().join(name).metadata().unwrap()) & 0o100
                != 0
        };
        assert_eq!(["node.py", "node.mjs", "main.go"].map(is_executable), [true, true, false]);
    }

    #[test]
    fn paths_are_quoted_where_a_shell_would_misread_them() {
        for (path, expected) in [
            ("nodes/echo-1", "nodes/echo-1"),
            ("my node", "'my node'"),
            ("$HOME", "'$HOME'"),
            ("Ada's", r"'Ada'\''s'"),
            ("-x", "./-x"),
        ] {
            assert_eq!(shell_word(Path::new(path)), expected);
        }
    }
}
