//! Tests the overview, which shows every process with its host and health.

use serde_json::json;

use crate::cluster::Topology;
use crate::faults;
use crate::page::Page;

pub(crate) fn test(cluster: &mut Topology, page: &mut Page) {
    nodes_come_and_go(cluster, page);
    cluster.open_console(page, &[]);
    page.expect_text("#overview-summary", "18 nodes in 3 systems, all serving");
    for system in ["overlay", "raft", "chord"] {
        page.expect(&format!("[data-tab={system}]"));
    }
    for (nodes, name) in [
        (["overlay/A", "overlay/B", "overlay/D"], "overlay host 1"),
        (["overlay/C", "overlay/E", "overlay/F"], "overlay host 2"),
    ] {
        page.wait_until(
            "the nodes are in their box",
            "const box = (css) => document.querySelector(css).getBoundingClientRect();
             const outer = box(`[data-box='${arguments[1]}'] > rect`);
             return arguments[0].map((key) => box(`#overview [data-node='${key}'] .glyph-body`))
               .every((body) => body.left >= outer.left && body.right <= outer.right
                 && body.top >= outer.top && body.bottom <= outer.bottom);",
            &[json!(nodes), json!(name)],
        );
    }
    page.wait_until(
        "every node is in the box of its system",
        "const glyphs = [...document.querySelectorAll('#overview .glyph')];
         return glyphs.length === 18 && glyphs.every((glyph) => {
           const system = glyph.dataset.node.split('/')[0];
           const outer = document.querySelector(`[data-box=${system}]`)
             .getBoundingClientRect();
           const body = glyph.querySelector('.glyph-body').getBoundingClientRect();
           return body.left >= outer.left && body.right <= outer.right
             && body.top >= outer.top && body.bottom <= outer.bottom;
         });",
        &[],
    );
    check_roles(page);
    stop(cluster, page);
    // With the overlay alone, the order of the keyboard focus is known.
    cluster.open_console(page, &[("CONSOLE_NODES", &cluster.nodes("overlay-"))]);
    page.expect_text("#overview-summary", "6 nodes on 2 hosts");
    faults::test_fault_menu(cluster, page);
    faults::test_lost_console(cluster, page);
}

/// A started node appears, a stopped one is marked, and another node at its address replaces it.
fn nodes_come_and_go(cluster: &mut Topology, page: &mut Page) {
    cluster.open_console(page, &[("CONSOLE_NODES", &cluster.extra_node())]);
    // Without a supervisor the page cannot start a system.
    page.click("[data-start=raft]");
    page.expect_text("#starter-status", "raft/compose.yaml up --build");
    page.wait_until(
        "the clock advances without events",
        "const shown = document.getElementById('moment').textContent;
         window.began ??= shown.includes(':') ? shown : undefined;
         return window.began && shown !== window.began;",
        &[],
    );
    assert_eq!(page.count("[data-tab=raft]"), 0, "a stopped system has no tab");
    let first = cluster.start_extra_node("8");
    page.expect("#overview [data-node='raft/8'][data-health=serving]");
    page.expect("[data-tab=raft]");
    drop(first);
    page.expect("#overview [data-node='raft/8'][data-health=unreachable]");
    page.expect_text("#overview-summary", "1 node, 0 serving");
    let _second = cluster.start_extra_node("9");
    page.expect("#overview [data-node='raft/9'][data-health=serving]");
    page.expect_gone("#overview [data-node='raft/8']");
}

fn check_roles(page: &Page) {
    for (key, role) in [
        ("overlay/A", "leader"),
        ("overlay/B", "team leader"),
        ("overlay/C", "worker"),
        ("chord/registry", "registry"),
    ] {
        page.expect_text(&format!("#overview [data-node='{key}'] .glyph-role"), role);
    }
    page.expect("#overview [data-node='overlay/A'][data-leads] .glyph-crown");
    let crowned = page.run(
        "return [...document.querySelectorAll(`#overview [data-node^='overlay/'] .glyph-crown`)]
           .filter((each) => getComputedStyle(each).visibility === 'visible').length;",
        &[],
    );
    assert_eq!(crowned, 1, "only A is a leader");
}

/// A stopped process is marked as unreachable until it is started again.
fn stop(cluster: &Topology, page: &Page) {
    let glyph = "#overview [data-node='overlay/E']";
    cluster.sandbox.succeed(&["stop", "overlay-e"]);
    page.expect(&format!("{glyph}[data-health=unreachable]"));
    page.wait_until(
        "it has a mark and a dashed outline",
        "const of = (css) => getComputedStyle(document.querySelector(`${arguments[0]} ${css}`));
         return of('.glyph-unreachable').visibility === 'visible'
           && of('.glyph-body').strokeDasharray !== 'none';",
        &[json!(glyph)],
    );
    cluster.sandbox.succeed(&["start", "overlay-e"]);
    page.expect(&format!("{glyph}[data-health=serving]"));
    page.expect_text("#overview-summary", "all serving");
}
