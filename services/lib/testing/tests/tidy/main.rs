//! Checks what keeps the workspace readable and its systems apart: the length of functions, files
//! and lines, module names, what each part of a system may do, and who may use which package.
//! It also checks the chassis's layers, what keeps the build short, the links in documents, the
//! lists of systems, and the samples of stored data. Cargo rules out cycles between packages;
//! rustfmt and clippy check the rest.

mod build;
mod links;
mod lists;
mod packages;
mod samples;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use serde_json::Value;

const FUNCTION_LINES: usize = 70;
const FILE_LINES: usize = 800;
const COLUMNS: usize = 100;
/// Names that do not tell what a module or a package contains.
const VAGUE_NAMES: [&str; 7] = ["common", "helper", "helpers", "misc", "shared", "util", "utils"];
/// The only dependencies of a protocol, so that it cannot use a clock, a socket or a task.
const PROTOCOL_DEPENDENCIES: [&str; 9] =
    ["bytes", "foca", "history", "protocol", "rand", "rangemap", "rmp-serde", "serde", "simulator"];
/// What a model and the simulator may use in addition, beside the protocol of their system.
const MODEL_DEPENDENCIES: [&str; 5] = ["anyhow", "litemap", "serde_json", "smallvec", "stateright"];
/// The top-level modules of the chassis, from the bottom up.
const CHASSIS_LAYERS: [&str; 8] =
    ["base", "client", "telemetry", "driver", "context", "server", "peers", "process"];
/// Signs of code for one operating system.
const PLATFORM_CODE: [&str; 5] = ["(unix)", "(windows)", "target_os", "std::os::", "\"/proc/"];

/// The packages of this workspace, as `cargo metadata` describes them.
static PACKAGES: LazyLock<Vec<Value>> = LazyLock::new(|| {
    let output = cargo(&["metadata", "--no-deps", "--format-version", "1"]);
    let mut metadata: Value = serde_json::from_str(&output).expect("metadata is JSON");
    serde_json::from_value(metadata["packages"].take()).expect("a list of packages")
});

/// The systems: the packages that the catalog lists.
static SYSTEMS: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let catalog = PACKAGES.iter().find(|package| package["name"] == "catalog").expect("a catalog");
    let systems = dependencies(catalog).filter(|dependency| dependency["optional"] == true);
    systems.map(|dependency| text(&dependency["name"]).trim_end_matches("-tools")).collect()
});

/// Runs Cargo in the workspace, and returns its output.
fn cargo(arguments: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO"));
    command.args(arguments).arg("--offline").current_dir(root());
    let output = command.output().expect("cargo starts");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

/// The system whose directory contains this path.
fn system_of(path: &str) -> Option<&str> {
    let directory = path.strip_prefix("services/")?.split('/').next()?;
    SYSTEMS.contains(&directory).then_some(directory)
}

/// Tests may use tonic too, because they act as foreign clients.
fn may_use_tonic(path: &str) -> bool {
    let Some(system) = system_of(path) else { return true };
    if path.starts_with(&format!("services/{system}/tools/")) {
        return false;
    }
    let module = path.strip_prefix(&format!("services/{system}/src/"));
    module.is_none_or(|module| module.starts_with("service") || module.starts_with("client"))
}

/// The number of lines of the function that begins in the first line, or 0 if none does. It ends
/// where rustfmt indents a line like the first one.
fn function_lines(lines: &[&str]) -> usize {
    let Some((before, _)) = lines[0].split_once("fn ") else { return 0 };
    let qualifiers = ["async", "const", "pub", "pub(crate)", "pub(super)"];
    if !before.split_whitespace().all(|word| qualifiers.contains(&word)) {
        return 0;
    }
    let indent = lines[0].len() - lines[0].trim_start().len();
    let is_end = |line: &&str| {
        let is_outer = line.get(indent..).is_some_and(|rest| !rest.starts_with(' '));
        is_outer && line.ends_with(['}', ';'])
    };
    lines.iter().position(is_end).map_or(0, |end| end + 1)
}

/// Splits text after the bracket that closes one which is already open.
fn split_at_closing(text: &str, open: char, close: char) -> Option<(&str, &str)> {
    let mut depth = 1;
    let end = text.find(|character| {
        depth += i32::from(character == open) - i32::from(character == close);
        depth == 0
    })?;
    Some((&text[..end], &text[end + 1..]))
}

/// Whether the line names a `Result` whose error is a `String`.
fn has_string_error(line: &str) -> bool {
    line.match_indices("Result<").any(|(at, start)| {
        let types = split_at_closing(&line[at + start.len()..], '<', '>');
        types.is_some_and(|(types, _)| types.ends_with(", String"))
    })
}

/// Whether the line builds a tuple only to take it apart, as in `let (a, b) = (x, y);`.
fn is_tuple_assignment(line: &str) -> bool {
    let statement = line.trim_start().strip_prefix("let (");
    let Some((_, value)) = statement.and_then(|text| text.split_once(") = (")) else {
        return false;
    };
    split_at_closing(value, '(', ')').is_some_and(|(_, rest)| rest == ";")
}

/// What is wrong with a Rust file.
fn violations(path: &str, text: &str) -> Vec<String> {
    let is_main_of_role = system_of(path).is_some() && path.contains("/src/bin/");
    let lines = text.lines().collect::<Vec<_>>();
    let is_product = path.contains("/src/") && !path.starts_with("services/lib/testing/");
    let is_platform = path.contains("/chassis/src/base/platform") || path.contains("/lib/shim/");
    let mut must_be_portable = is_product && !is_platform;
    let mut violations = Vec::new();
    let mut report = |at: usize, what: &str| violations.push(format!("{path}:{}: {what}", at + 1));
    if lines.len() > FILE_LINES {
        report(FILE_LINES, &format!("more than {FILE_LINES} lines in a file"));
    }
    for (at, line) in lines.iter().enumerate() {
        // A URL cannot be split.
        if line.chars().count() > COLUMNS && !line.contains("://") {
            report(at, &format!("more than {COLUMNS} columns"));
        }
        if line.trim_start().starts_with("//") {
            continue;
        }
        if function_lines(&lines[at..]) > FUNCTION_LINES {
            report(at, &format!("more than {FUNCTION_LINES} lines in a function"));
        }
        let declared = line.trim_end_matches([';', '{', ' ']);
        if VAGUE_NAMES.iter().any(|name| declared.ends_with(&format!("mod {name}"))) {
            report(at, "this module name does not tell what it contains");
        }
        if is_main_of_role && (line.contains("if ") || line.contains("match ")) {
            report(at, "the main of a role has no condition: move it to the library");
        }
        if has_string_error(line) {
            report(at, "an error is not a String: use anyhow, or thiserror if a caller decides");
        }
        if is_tuple_assignment(line) {
            report(at, "give each of these bindings its own statement");
        }
        must_be_portable &= *line != "mod tests {";
        if must_be_portable && PLATFORM_CODE.iter().any(|sign| line.contains(sign)) {
            report(at, "code for one operating system belongs in chassis::platform");
        }
        if line.contains("tonic::") && !may_use_tonic(path) {
            report(at, "only service.rs and client.rs of a system use tonic");
        }
    }
    violations
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn dependencies(package: &Value) -> impl Iterator<Item = &Value> {
    package["dependencies"].as_array().into_iter().flatten()
}

fn root() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.ancestors().nth(3).expect("this package lies three directories below the root").to_owned()
}

/// The path from the workspace's root, with forward slashes.
fn relative(path: &Path) -> String {
    let path = path.strip_prefix(root()).expect("a path in this workspace");
    path.to_string_lossy().replace('\\', "/")
}

/// Adds the text files below a directory, with their paths from the root.
fn text_files(directory: &Path, found: &mut Vec<(String, String)>) {
    let entries = fs::read_dir(directory);
    for entry in entries.unwrap_or_else(|error| panic!("{}: {error}", directory.display())) {
        let path = entry.expect("readable").path();
        if path.is_dir() {
            text_files(&path, found);
        } else if let Ok(text) = fs::read_to_string(&path) {
            found.push((relative(&path), text));
        }
    }
}

/// The code, its tests and the documents.
fn all_files() -> Vec<(String, String)> {
    let mut found = Vec::new();
    for directory in ["docker", "docs", "k8s", "proto", "scripts", "services", "tests"] {
        text_files(&root().join(directory), &mut found);
    }
    for name in ["CHANGELOG.md", "CONTRIBUTING.md", "README.md", "SECURITY.md", "compose.yaml"] {
        found.push((name.to_owned(), fs::read_to_string(root().join(name)).expect(name)));
    }
    found.sort();
    found
}

/// The files in Rust, JavaScript, Python and shell.
fn all_sources() -> Vec<(String, String)> {
    let is_source = |(path, text): &(String, String)| {
        [".rs", ".js", ".py", ".sh"].iter().any(|suffix| path.ends_with(suffix))
            || text.starts_with("#!")
    };
    all_files().into_iter().filter(is_source).collect()
}

#[track_caller]
fn assert_none(violations: &[String]) {
    assert!(violations.is_empty(), "\n{}\n", violations.join("\n"));
}

#[test]
fn rust_files_follow_the_rules() {
    let sources = all_sources();
    let rust = sources.iter().filter(|(path, _)| path.ends_with(".rs"));
    let violations = rust.flat_map(|(path, text)| violations(path, text));
    assert_none(&violations.collect::<Vec<_>>());
}

#[test]
fn only_the_catalog_and_its_own_directory_use_a_system() {
    // The start scripts belong to the overlay, but its spec says where they are.
    let free = ["proto/", "services/catalog/", "scripts/start_"];
    let is_free = |path: &str| free.iter().any(|prefix| path.starts_with(prefix));
    let mut violations = Vec::new();
    // Rust cannot use a crate without a dependency on it.
    for package in PACKAGES.iter() {
        let manifest = relative(Path::new(text(&package["manifest_path"])));
        for dependency in dependencies(package) {
            let Some(path) = dependency["path"].as_str() else { continue };
            let path = relative(Path::new(path));
            let system = system_of(&path);
            if system.is_some() && system != system_of(&manifest) && !is_free(&manifest) {
                violations.push(format!("{manifest}: depends on {path}"));
            }
        }
    }
    for (path, text) in all_sources().iter().filter(|(path, _)| !is_free(path)) {
        for system in SYSTEMS.iter().filter(|system| system_of(path) != Some(system)) {
            for name in [format!("services/{system}"), format!("ensemble::{system}::")] {
                let lines = text.lines().enumerate().filter(|(_, line)| line.contains(&name));
                violations.extend(lines.map(|(at, _)| format!("{path}:{}: uses {name}", at + 1)));
            }
        }
    }
    assert_none(&violations);
}

#[test]
fn chassis_layers_import_only_from_lower_layers() {
    let mut violations = Vec::new();
    for (path, text) in all_sources() {
        let Some(module) = path.strip_prefix("services/lib/chassis/src/") else { continue };
        let Some(layer) = CHASSIS_LAYERS.iter().position(|name| module.starts_with(name)) else {
            continue;
        };
        for (at, line) in text.lines().enumerate() {
            // A re-export such as `crate::Chassis` would hide its layer, so it is rejected too.
            let Some((_, import)) = line.split_once("use crate::") else { continue };
            if !CHASSIS_LAYERS[..=layer].iter().any(|name| import.starts_with(name)) {
                violations.push(format!("{path}:{}: import from this layer or below", at + 1));
            }
        }
    }
    assert_none(&violations);
}

#[test]
fn links_in_documents_lead_somewhere() {
    let documents = all_files().into_iter().filter(|(path, _)| path.ends_with(".md"));
    let broken = documents.flat_map(|(path, text)| links::broken(&root(), &path, &text));
    assert_none(&broken.collect::<Vec<_>>());
}

#[test]
fn protocols_and_models_do_no_input_and_output() {
    let mut violations = Vec::new();
    for package in PACKAGES.iter() {
        let name = text(&package["name"]);
        if VAGUE_NAMES.contains(&name) {
            violations.push(format!("the package name {name} does not tell what it contains"));
        }
        let is_model = name == "history" || name == "simulator" || name.ends_with("-model");
        // A store is the state machine that a protocol replicates.
        let is_algorithm = |name: &str| name.ends_with("-protocol") || name.ends_with("-store");
        if is_model || name == "protocol" || is_algorithm(name) {
            // The one exception is the feature of `history` for command lines, which no model uses.
            let is_exempt = |entry: &&Value| name == "history" && entry["optional"] == true;
            let required = dependencies(package).filter(|entry| !is_exempt(entry));
            let names = required.map(|dependency| text(&dependency["name"]));
            let forbidden = names.filter(|other| {
                let is_for_models = is_model && MODEL_DEPENDENCIES.contains(other);
                !(PROTOCOL_DEPENDENCIES.contains(other) || is_for_models || is_algorithm(other))
            });
            violations.extend(forbidden.map(|other| format!("{name}: must not depend on {other}")));
            // The standard library has clocks and sockets too, which these lints forbid.
            if !Path::new(text(&package["manifest_path"])).with_file_name(".clippy.toml").exists() {
                violations.push(format!("{name}: link the .clippy.toml of lib/protocol"));
            }
        }
    }
    assert_none(&violations);
}

#[test]
fn each_rule_finds_its_violation() {
    let function =
        |lines: usize| format!("    fn long() {{\n{}    }}\n", "        ();\n".repeat(lines));
    let system = format!("services/{}", SYSTEMS[0]);
    let main = format!("{system}/src/bin/node.rs");
    let library = format!("{system}/src/lib.rs");
    let service = format!("{system}/src/service.rs");
    for (path, text, expected) in [
        ("lib.rs", format!("fn f() -> Result<Vec<u8>, {}>;", "String"), ":1: an error is not a"),
        ("lib.rs", "fn f() -> Result<BTreeMap<u8, String>>;".into(), ""),
        ("lib.rs", "let (a, b) = (f(x), y);".into(), ":1: give each of these bindings"),
        ("lib.rs", "let (a, b) = (x * y).sin_cos();".into(), ""),
        ("lib.rs", function(68), ""),
        ("lib.rs", function(69), ":1: more than 70 lines in a function"),
        ("lib.rs", "// short\n".repeat(800), ""),
        ("lib.rs", "// long\n".repeat(801), ":801: more than 800 lines in a file"),
        ("lib.rs", format!("//{}\n", "é".repeat(98)), ""),
        ("lib.rs", format!("//{}\n", "é".repeat(99)), ":1: more than 100 columns"),
        ("lib.rs", format!("// https://{}\n", "a".repeat(99)), ""),
        ("lib.rs", "pub mod utils;\n".to_owned(), ":1: this module name"),
        (&main, "fn main() {\n    if true {}\n}\n".to_owned(), ":2: the main of a role"),
        (&library, "fn main() {\n    if true {}\n}\n".to_owned(), ""),
        (&library, "use tonic::Status;\n".to_owned(), ":1: only service.rs and client.rs"),
        (&library, "#[cfg(windows)]\n".to_owned(), ":1: code for one operating system"),
        (&service, "use tonic::Status;\n".to_owned(), ""),
    ] {
        let found = violations(path, &text).join("\n");
        let expected =
            if expected.is_empty() { String::new() } else { format!("{path}{expected}") };
        assert!(found.starts_with(&expected) && found.is_empty() == expected.is_empty(), "{found}");
    }
}
