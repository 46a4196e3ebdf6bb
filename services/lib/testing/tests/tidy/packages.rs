//! Checks that the packages which Ensemble's design names are in use.

use std::fs;
use std::path::Path;

use crate::{PACKAGES, all_sources, assert_none, dependencies, relative, root, text};

const REQUIRED: [&str; 11] = [
    "envy",
    "opentelemetry",
    "prost",
    "serde",
    "tokio",
    "tonic",
    "tonic-build",
    "tonic-health",
    "tonic-reflection",
    "tracing-opentelemetry",
    "zeromq",
];

/// Whether a package depends on this crate, and uses it outside of comments and tests.
fn is_used(name: &str, sources: &[(String, String)]) -> bool {
    let path_start = format!("{}::", name.replace('-', "_"));
    let uses = |code: &str| {
        let product = code.lines().take_while(|line| *line != "mod tests {");
        product
            .map(str::trim_start)
            .any(|line| !line.starts_with("//") && line.contains(&path_start))
    };
    PACKAGES.iter().any(|package| {
        let directory = relative(&Path::new(text(&package["manifest_path"])).with_file_name(""));
        let is_product = |path: &str| {
            let file = path.strip_prefix(&directory).unwrap_or_default();
            file.starts_with("/src/") || file == "/build.rs"
        };
        dependencies(package).any(|entry| entry["name"] == name && entry["kind"] != "dev")
            && package["name"] != "testing"
            && sources.iter().any(|(path, code)| is_product(path) && uses(code))
    })
}

#[test]
fn required_packages_are_used_and_documented() {
    let sources = all_sources();
    let architecture = fs::read_to_string(root().join("docs/architecture.md")).expect("readable");
    let mut violations = Vec::new();
    for name in REQUIRED {
        // Since tonic 0.14, a build script reaches tonic-build through this crate.
        let direct = if name == "tonic-build" { "tonic-prost-build" } else { name };
        if !is_used(direct, &sources) {
            violations.push(format!("the design requires {name}, but no code uses it"));
        }
        if !architecture.contains(&format!("\n| `{name}` |")) {
            violations.push(format!("docs/architecture.md: say what {name} does"));
        }
    }
    assert_none(&violations);
}
