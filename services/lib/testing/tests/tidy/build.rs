//! Checks what keeps `cargo run` and `cargo test --workspace` short, and the roles small.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;

use crate::{PACKAGES, SYSTEMS, all_sources, assert_none, cargo, dependencies, relative, text};

/// Each crate that a build compiles, with its features.
fn crates(selection: &[&str]) -> BTreeSet<String> {
    let options = ["tree", "--prefix=none", "--color=never", "--format={p} [{f}]"];
    let tree = cargo(&[&options, selection].concat());
    tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

fn is_role(target: &Value) -> bool {
    Path::new(text(&target["src_path"])).parent().is_some_and(|dir| dir.ends_with("src/bin"))
}

#[test]
fn tests_reuse_the_build_of_cargo_run() {
    let run = crates(&["--edges=normal,build"]);
    let test = crates(&["--edges=normal,build,dev", "--workspace"]);
    let describe = |line: &String| {
        let (name, _) = line.split_once(" [").expect("the format above");
        let in_tests = test.iter().filter(|other| other.starts_with(name));
        format!(
            "`cargo run` builds {line}, but the tests need {:?}: add the missing features to \
             services/ensemble/Cargo.toml",
            in_tests.collect::<Vec<_>>()
        )
    };
    assert_none(&run.difference(&test).map(describe).collect::<Vec<_>>());
}

/// Cargo compiles a crate twice if a build script needs other features of it than the program does,
/// and then it does the same with every crate that depends on that one.
#[test]
fn build_scripts_and_the_program_share_their_crates() {
    /// Small crates whose features may differ, because no large crate that both use needs them.
    const EXEMPT: [&str; 2] = ["either ", "log "];
    let crates = Vec::from_iter(crates(&["--edges=normal,build"]));
    let name = |line: &str| line.split_once(" [").expect("the format above").0.to_owned();
    let twice = crates.windows(2).filter(|pair| name(&pair[0]) == name(&pair[1]));
    let twice = twice.filter(|pair| !EXEMPT.iter().any(|exempt| pair[0].starts_with(exempt)));
    let describe =
        |pair| format!("{pair:?}: make the features equal in services/ensemble/Cargo.toml");
    assert_none(&twice.map(describe).collect::<Vec<_>>());
}

#[test]
fn build_has_all_systems_or_only_the_chosen_one() {
    let systems = |selection: &[&str]| {
        let crates = crates(&[&["--edges=normal"], selection].concat());
        let is_built =
            |name: &&str| crates.iter().any(|line| line.starts_with(&format!("{name} v")));
        SYSTEMS.iter().copied().filter(is_built).collect::<Vec<_>>()
    };
    assert_eq!(systems(&[]), *SYSTEMS, "add the system to `default` in the catalog's Cargo.toml");
    let feature = format!("--features=catalog/{}", SYSTEMS[0]);
    assert_eq!(systems(&["--no-default-features", &feature]), [SYSTEMS[0]]);
}

/// rustdoc needs almost half a second to find out that a library has no examples.
#[test]
fn doctests_are_on_only_for_libraries_with_examples() {
    let has_example = |source: &str| {
        let comments = source.lines().filter(|line| line.trim_start().starts_with("//"));
        let fences = comments.filter_map(|line| line.split_once("```"));
        fences.step_by(2).any(|(_, language)| matches!(language, "" | "rust" | "no_run"))
    };
    let mut sources = all_sources();
    sources.retain(|(_, source)| has_example(source));
    let targets = PACKAGES.iter().flat_map(|package| package["targets"].as_array()).flatten();
    let problems = targets.filter(|target| target["kind"][0] == "lib").filter_map(|library| {
        let directory = relative(Path::new(text(&library["src_path"])).parent()?);
        let is_needed = sources.iter().any(|(path, _)| path.starts_with(&directory));
        let remedy = format!("{directory}: set `doctest = {is_needed}` under [lib] in Cargo.toml");
        (library["doctest"] != is_needed).then_some(remedy)
    });
    assert_none(&problems.collect::<Vec<_>>());
}

/// Whether a package needs another one of this workspace, directly or not, outside its tests.
fn depends_on(package: &Value, other: &str) -> bool {
    let needed = dependencies(package).filter(|entry| entry["kind"] != "dev");
    let mut ours =
        needed.filter_map(|entry| PACKAGES.iter().find(|it| it["name"] == entry["name"]));
    ours.any(|package| package["name"] == other || depends_on(package, other))
}

/// The console is the exception, because it runs the commands and the simulations of all systems.
#[test]
fn roles_contain_no_tools() {
    const TOOLS: [&str; 4] = ["command", "fault-test", "fuzzing", "simulator"];
    let mut violations = Vec::new();
    for package in PACKAGES.iter().filter(|package| package["name"] != "console") {
        let name = text(&package["name"]);
        if !package["targets"].as_array().expect("a list").iter().any(is_role) {
            continue;
        }
        for tool in TOOLS.into_iter().filter(|tool| depends_on(package, tool)) {
            violations
                .push(format!("{name} depends on {tool}: move the code that uses it to tools/"));
        }
    }
    assert_none(&violations);
}

#[test]
fn package_has_one_program_for_integration_tests_and_none_for_a_role() {
    let mut violations = Vec::new();
    for package in PACKAGES.iter() {
        let name = text(&package["name"]);
        let targets = package["targets"].as_array().expect("a list");
        let tested = || targets.iter().filter(|target| target["test"] == true);
        // A program that needs a feature costs `cargo test` nothing.
        let is_built = |target: &&Value| target["required-features"].is_null();
        if tested().filter(|target| target["kind"][0] == "test").filter(is_built).count() > 1 {
            violations.push(format!("{name}: make its integration tests modules of one program"));
        }
        for role in tested().filter(|target| is_role(target)) {
            violations.push(format!("{name}: set `test = false` for the [[bin]] {}", role["name"]));
        }
    }
    assert_none(&violations);
}
