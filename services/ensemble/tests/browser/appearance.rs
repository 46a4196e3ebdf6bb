//! Checks every view's layout, contrast and accessibility at several screen sizes, in light and
//! dark mode. Screenshots are slow, so they are saved only when this scenario runs alone.

use std::fmt::Write as _;
use std::fs;

use serde_json::{Value, json};

use crate::cluster::Topology;
use crate::page::Page;
use crate::sandbox::eventually;

/// Returns the texts and lines whose contrast is too low. The background of a text in an SVG is the
/// first shape under its center.
const LOW_CONTRAST: &str = include_str!("contrast.js");
/// The script of axe-core, which `scripts/tools` installs.
const AXE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/tools/axe.min.js");
/// Width and height of a phone, a laptop and a 4K screen.
const SCREENS: [(u32, u32); 3] = [(360, 740), (1400, 900), (3840, 2160)];

/// The space for a page in a browser on a small laptop, a common laptop and a desktop monitor.
const WINDOWS: [(u32, u32); 3] = [(1280, 650), (1536, 730), (1920, 950)];
/// Returns the nodes of which a part is cut off, and the output of commands if it is out of sight.
const CUT_OFF: &str = include_str!("cut_off.js");
/// Returns the labels that are too small, the colors that mislead, and the wires that dangle.
pub(crate) const MISDRAWN: &str = include_str!("drawing.js");

/// A command of each system, and a part of its output.
const COMMANDS: [(&str, &str, &str); 3] = [
    ("overlay", "overlay forward hello", "processed"),
    ("raft", "raft put greeting hello", "revision"),
    ("chord", "chord save --overwrite Minsk Belarus", "is saved"),
];

pub(crate) fn test(cluster: &mut Topology, page: &mut Page) {
    cluster.open_console(page, &[]);
    page.expect_text("#overview-summary", "18 nodes in 3 systems, all serving");
    fill_views(page);
    check_guarantees(cluster, page);
    for view in ["overview", "trace"] {
        visit(page, view);
        assert_nodes_are_whole(page, view);
    }
    let has_screenshots = std::env::args().len() == 2;
    let mut problems = String::new();
    for (width, height) in SCREENS {
        page.resize(width, height);
        // All screens have the same colors.
        let schemes: &[&str] = if width != 1400 { &["light"] } else { &["light", "dark"] };
        for scheme in schemes {
            set_scheme(page, scheme);
            for view in [
                "overview",
                "overlay",
                "raft",
                "chord",
                "traces",
                "guarantees",
                "lessons",
                "trace",
                "panel",
            ] {
                // systems.rs checks the page of every system on the smaller screens.
                if width != 3840 && COMMANDS.iter().any(|(system, ..)| *system == view) {
                    continue;
                }
                visit(page, view);
                inspect(page, &format!("{view}-{width}-{scheme}"), &mut problems);
                if has_screenshots {
                    take_screenshot(page, &format!("{view}-{width}-{scheme}"), (width, height));
                }
            }
        }
    }
    check_forced_colors(page);
    page.chromium("Emulation.setEmulatedMedia", &json!({ "features": [] }));
    assert!(problems.is_empty(), "{problems}");
}

/// Asserts that the current view shows all of its nodes whole, in each of the [`WINDOWS`].
#[track_caller]
pub(crate) fn assert_nodes_are_whole(page: &Page, name: &str) {
    page.expect("svg [data-node]");
    for (width, height) in WINDOWS {
        page.resize(width, height);
        // The nodes glide to their new positions.
        let what = format!("{name} at {width}×{height} cuts nothing off");
        page.run_frames(3);
        page.wait_until_empty(&what, CUT_OFF);
    }
}

/// Chooses `light` or `dark`, and ends the animations, which change colors.
pub(crate) fn set_scheme(page: &Page, scheme: &str) {
    let features = json!([{ "name": "prefers-color-scheme", "value": scheme },
        { "name": "prefers-reduced-motion", "value": "reduce" }]);
    page.chromium("Emulation.setEmulatedMedia", &json!({ "features": features }));
}

/// Waits until the first guarantees are checked, and none is violated.
fn check_guarantees(cluster: &Topology, page: &Page) {
    const FAILED: &str = "
        const rows = document.querySelectorAll('#guarantees > [data-state=failed]');
        return [...rows].map((row) => row.innerText);";
    const ENOUGH_PASS: &str = "
        const [system, count] = arguments;
        const tags = document.querySelectorAll('#guarantees > [data-state=passed] .tag');
        return [...tags].filter((tag) => tag.textContent === system).length >= count;";
    page.visit("guarantees");
    for (system, count) in [("Overlay", 1), ("Raft", 5), ("Chord", 1)] {
        eventually(&format!("{count} of {system}'s checks pass"), || {
            // Guarantees are checked on changes, so something must change.
            cluster.sandbox.succeed(&["raft", "put", "key", "value"]);
            // A failed check stays failed, so there is no point in waiting.
            assert_eq!(page.run(FAILED, &[]), json!([]));
            (page.run(ENOUGH_PASS, &[json!(system), json!(count)]) == true).then_some(())
        });
    }
    page.expect_text("#guarantee-summary", "checks passed");
}

/// Runs a command in every view.
fn fill_views(page: &Page) {
    for (system, command, words) in COMMANDS {
        page.visit(system);
        page.command(command, words);
    }
    page.visit("traces");
    page.expect_text("#trace-list", "overlay forward");
}

fn visit(page: &Page, view: &str) {
    page.run("document.getElementById('panel-close').click();", &[]);
    match view {
        "trace" => {
            page.visit("traces");
            page.click("#trace-list a");
            page.expect("#waterfall .span-row");
            page.click("#waterfall .span-row");
        }
        "panel" => {
            page.visit("overview");
            page.click("#overview [data-node='raft/1'] .glyph-body");
            page.click("#node-details");
            page.run("document.querySelector('[data-fault=partition]').open = true;", &[]);
            page.expect("#fault-direction");
        }
        "lessons" => {
            page.visit(view);
            page.expect(".topic-picture [data-node]");
        }
        "chord" => {
            page.visit("chord");
            page.command("chord find Minsk --path", "Belarus");
            page.click("#chord-table tr:last-child button");
            page.expect("#drawing .finger");
        }
        "overlay" | "raft" => {
            page.visit(view);
            let command = COMMANDS.iter().find(|(system, ..)| *system == view).expect("a command");
            page.command(command.1, command.2);
        }
        other => page.visit(other),
    }
    page.run_frames(3);
}

/// In forced-colors mode, elements that differ only by color must still differ.
fn check_forced_colors(page: &Page) {
    let feature = json!([{ "name": "forced-colors", "value": "active" }]);
    page.chromium("Emulation.setEmulatedMedia", &json!({ "features": feature }));
    page.visit("raft");
    page.wait_until(
        "the open tab and the kinds of messages have their own colors",
        "if (!document.querySelector('[data-color=ink].swatch')) return false;
         const of = (css, name) => getComputedStyle(document.querySelector(css))[name];
         const [tab, flies] = ['borderBottomColor', 'backgroundColor'];
         return of('#tabs [aria-current]', tab) !== of('#tabs a:not([aria-current])', tab)
           && of('[data-color=ink].swatch', flies) !== of('[data-response].swatch', flies);",
        &[],
    );
}

/// Collects the lasting problems of the current view. A drawing needs some frames to follow a new
/// size of the window.
pub(crate) fn inspect(page: &Page, name: &str, problems: &mut String) {
    let mut found = find_problems(page, name);
    for _ in 0..4 {
        if !found.is_empty() {
            page.run_frames(30);
            found = find_problems(page, name);
        }
    }
    problems.push_str(&found);
}

fn find_problems(page: &Page, name: &str) -> String {
    let mut problems = String::new();
    let mut report = |what: String| writeln!(problems, "{name}: {what}").expect("a string");
    let sizes = page.run(
        "window.scrollTo(0, 0);
         return [document.scrollingElement.scrollWidth, innerWidth];",
        &[],
    );
    if sizes[0].as_u64() > sizes[1].as_u64() {
        report(format!("wider than the screen: {sizes}"));
    }
    list(&page.run(CLIPPED, &[])).iter().for_each(|text| report(format!("clipped: {text}")));
    list(&page.run(MISDRAWN, &[])).iter().for_each(|text| report(text.to_string()));
    if !name.contains("3840") {
        list(&page.run(LOW_CONTRAST, &[]))
            .iter()
            .for_each(|text| report(format!("low contrast: {text}")));
        axe_violations(page).iter().for_each(|violation| report(format!("axe-core: {violation}")));
    }
    problems
}

/// Takes a screenshot of the whole page, not only of the visible part.
fn take_screenshot(page: &Page, name: &str, (width, height): (u32, u32)) {
    let whole = page.run("return Math.min(document.scrollingElement.scrollHeight, 6000);", &[]);
    let whole = whole.as_u64().and_then(|whole| u32::try_from(whole).ok()).expect("a height");
    page.resize(width, height.max(whole));
    page.run_frames(2);
    let path = page.screenshot(name);
    page.resize(width, height);
    if name == "overview-360-light" {
        println!("screenshots are in {}", path.parent().expect("a directory").display());
    }
}

fn axe_violations(page: &Page) -> Vec<Value> {
    if page.run("return window.axe === undefined;", &[]) == true {
        let source = fs::read_to_string(AXE).expect("scripts/tools has installed axe-core");
        page.chromium("Runtime.evaluate", &json!({ "expression": source }));
    }
    list(&page.run_async(
        "// The later rows of a long list look like the first ones, and would take most of the time.
         const exclude = [':is(.events, .log-lines, .traces, .guarantees) > :nth-child(n + 13)'];
         axe.run({ exclude }, { resultTypes: ['violations'] }).then((it) => it.violations.map(
           ({ id, nodes: [first] }) => `${id}: ${first.html} ${first.failureSummary}`,
         ), (error) => [String(error)]).then(arguments[0]);",
        &[],
    ))
}

/// Returns the texts that extend beyond their picture.
const CLIPPED: &str = "
    const clipped = [];
    for (const picture of document.querySelectorAll('main svg.picture')) {
      const frame = picture.closest('.frame, #scene, #details, #drawing, .below')
        .getBoundingClientRect();
      for (const text of picture.querySelectorAll('text')) {
        const box = text.getBoundingClientRect();
        if (box.width === 0 || getComputedStyle(text).visibility === 'hidden') continue;
        if (box.left < frame.left - 2 || box.right > frame.right + 2 || box.top < frame.top - 2
          || box.bottom > frame.bottom + 2) clipped.push(`${picture.id}: ${text.textContent}`);
      }
    }
    return clipped;";

fn list(value: &Value) -> Vec<Value> {
    value.as_array().expect("a list").clone()
}
