//! Finds files of a crate that import each other, directly or through others.
//!
//! A module and its submodules are one unit, so a submodule may use the modules above it. A name
//! that a module re-exports counts as a name of the file that defines it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A path from the root of a crate, such as `["client", "Backoff"]`.
type ItemPath = Vec<String>;
/// The paths that each module of a crate mentions.
type Imports = BTreeMap<ItemPath, Vec<ItemPath>>;

/// Describes a shortest cycle through each file that is part of one.
pub(crate) fn cycles(sources: &[(String, String)]) -> Vec<String> {
    let mut crates: BTreeMap<&str, Imports> = BTreeMap::new();
    for (path, text) in sources {
        let Some((name, file)) = path.strip_suffix(".rs").and_then(|it| it.split_once("/src/"))
        else {
            continue;
        };
        let segments = file.split('/').filter(|it| !["lib", "main", "mod"].contains(it));
        let module: ItemPath = segments.map(str::to_owned).collect();
        if !module.iter().any(|segment| segment == "bin" || segment.ends_with("tests")) {
            let paths = mentioned_paths(&module, text);
            crates.entry(name).or_default().insert(module, paths);
        }
    }
    let mut found = Vec::new();
    for (name, imports) in &crates {
        let mut reported = BTreeSet::new();
        for cycle in imports.keys().filter_map(|module| shortest_cycle(imports, module)) {
            if reported.insert(BTreeSet::from_iter(cycle.clone())) {
                let modules: Vec<_> = cycle.iter().map(|module| module.join("::")).collect();
                found.push(format!("{name}: import cycle: {}", modules.join(" -> ")));
            }
        }
    }
    found
}

/// Returns the paths in a file that begin with `crate`, `super` or `self`, without its tests.
fn mentioned_paths(module: &ItemPath, text: &str) -> Vec<ItemPath> {
    let lines = text.lines().take_while(|line| !line.ends_with("mod tests {"));
    let code: Vec<_> = lines.filter(|line| !line.trim_start().starts_with("//")).collect();
    let code = code.join("\n");
    let mut paths = Vec::new();
    for start in ["crate::", "super::", "self::"] {
        for (at, _) in code.match_indices(start).filter(|(at, _)| !code[..*at].ends_with(':')) {
            parse_tree(&mut &code[at..], module.clone(), &mut paths);
        }
    }
    paths
}

/// Consumes a path or a tree such as `a::{b, c::D}`, and adds its leaves to `paths`.
fn parse_tree(rest: &mut &str, mut path: ItemPath, paths: &mut Vec<ItemPath>) {
    loop {
        *rest = rest.trim_start();
        if let Some(inner) = rest.strip_prefix('{') {
            *rest = inner;
            while !rest.is_empty() && !rest.starts_with('}') {
                parse_tree(rest, path.clone(), paths);
                let end = rest.find([',', '}']).unwrap_or(rest.len());
                *rest = rest[end..].trim_start_matches(',').trim_start();
            }
            *rest = rest.strip_prefix('}').unwrap_or(rest);
            return;
        }
        let length = rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len());
        let (segment, after) = rest.split_at(length);
        match segment {
            "crate" => path.clear(),
            "super" => drop(path.pop()),
            "self" | "" => (),
            name => path.push(name.to_owned()),
        }
        *rest = after.strip_prefix("::").unwrap_or(after);
        if !after.starts_with("::") {
            return paths.push(path);
        }
    }
}

/// Returns the module that defines an item, following up to `hops` re-exports.
fn defining_module<'a>(imports: &'a Imports, path: &[String], hops: u32) -> Option<&'a ItemPath> {
    let mut prefixes = (0..=path.len()).rev().map(|length| &path[..length]);
    let (module, paths) = prefixes.find_map(|prefix| imports.get_key_value(prefix))?;
    let item = path.get(module.len());
    let origin = paths.iter().find(|it| item.is_some() && it.last() == item && *it != path);
    match origin {
        Some(origin) if hops > 0 => {
            let path = [origin, &path[module.len() + 1..]].concat();
            defining_module(imports, &path, hops - 1)
        }
        _ => Some(module),
    }
}

/// Searches breadth first for a way from a module back to itself.
fn shortest_cycle<'a>(imports: &'a Imports, start: &'a ItemPath) -> Option<Vec<&'a ItemPath>> {
    let mut ways = VecDeque::from([vec![start]]);
    let mut seen = BTreeSet::new();
    while let Some(way) = ways.pop_front() {
        let last = *way.last()?;
        let used = imports[last].iter().filter_map(|path| defining_module(imports, path, 4));
        for next in used.filter(|next| !last.starts_with(next)) {
            let longer = [&way[..], &[next]].concat();
            if next == start {
                return Some(longer);
            }
            if seen.insert(next) {
                ways.push_back(longer);
            }
        }
    }
    None
}

#[test]
fn cycles_are_found_through_trees_and_re_exports() {
    let found = |b: &str| {
        let files = [
            ("lib", "pub use self::a::A;"),
            ("a", "use self::child::Child;\nuse crate::{b::{B, C}, c};"),
            ("a/child", "use super::A;"),
            ("b", b),
            ("c", ""),
        ];
        cycles(&files.map(|(name, text)| (format!("x/src/{name}.rs"), text.to_owned())))
    };
    for b in ["use crate::A;", "use super::{c, a::A as Other};", "fn f() { crate::a::f() }"] {
        assert_eq!(found(b), ["x: import cycle: a -> b -> a"], "{b}");
    }
    for b in ["use crate::c::C;", "// crate::A", "mod tests {\n    use crate::A;\n}"] {
        assert_eq!(found(b), [""; 0], "{b}");
    }
}
