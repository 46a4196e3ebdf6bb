//! Tests the Chord view with 64-bit ids, which JavaScript numbers cannot represent exactly.

use std::collections::BTreeSet;

use crate::cluster::Topology;
use crate::page::{Page, keys};

const NODES: &str = "[...document.querySelectorAll('#drawing .glyph:not([data-node$=registry])')]";

pub(crate) fn test(cluster: &mut Topology, page: &mut Page) {
    cluster.open_console(page, &[]);
    page.visit("chord");
    page.wait_until(
        "six nodes on one ring",
        &format!(
            "return {NODES}.filter((each) => each.dataset.health === 'serving').length === 6
               && document.querySelectorAll('#chord-table tr').length === 6
               && document.querySelectorAll('#drawing .arcs path').length === 6;"
        ),
        &[],
    );
    page.expect_text("#drawing", "2⁶⁴ ids");
    check_ids(cluster, page);
    run_commands(cluster, page);
    check_fingers(page);
}

/// Checks that the page shows the same ids as the command line.
fn check_ids(cluster: &Topology, page: &Page) {
    let shown =
        page.run(&format!("return {NODES}.map((each) => each.dataset.node.split('/')[1]);"), &[]);
    let shown = shown.as_array().expect("a list").iter();
    let shown = shown.map(|id| id.as_str().expect("text").to_owned()).collect::<BTreeSet<_>>();
    let endpoints = cluster.endpoints("chord-1");
    let listed = cluster.sandbox.succeed(&["chord", "--endpoints", &endpoints, "ring"]);
    for id in &shown {
        assert!(listed.contains(id.as_str()), "{id} is not in {listed}");
    }
    let large = shown.iter().filter(|id| id.parse::<u64>().is_ok_and(|id| 1 << 53 < id));
    assert!(large.count() >= 4, "too few ids above 2^53: {shown:?}");
}

fn run_commands(cluster: &Topology, page: &Page) {
    // The page also draws the lookups of other clients.
    let endpoints = cluster.endpoints("chord-");
    let nodes = endpoints.split_once(',').expect("the registry and nodes").1;
    cluster.sandbox.succeed(&["chord", "--endpoints", nodes, "put", "Quito", "Ecuador"]);
    page.expect_text(".routing h3", "Lookup of \"Quito\"");
    // An earlier scenario may have saved the key.
    page.command("chord remove Minsk", "Minsk");
    page.command("chord save Minsk Belarus", "True, Minsk is saved");
    page.command("chord save Minsk Belarus", "False, Minsk is already exist");
    page.expect_text("#chord-path li:first-child", "entry node");
    let found = cluster.sandbox.succeed(&["chord", "--endpoints", nodes, "find", "Minsk"]);
    assert_eq!(found, "Belarus");
    page.command("chord find Minsk", "Belarus");
    page.expect("#drawing .key-marker");
    page.wait_until(
        "a node shows its replicas",
        "return /[+][0-9]+ keys| cop/.test(document.getElementById('chord-picture').textContent);",
        &[],
    );
    page.expect_text("#chord-feed", "find Minsk");
    // At least one of several keys is more than one hop away.
    let needed_hop =
        ["Riga", "Oslo", "Lima", "Bern", "Kyiv", "Doha", "Cairo", "Accra"].iter().any(|key| {
            page.command(&format!("chord locate --path --key {key}"), &format!("key {key}"));
            page.wait_until(
                "every hop is drawn",
                "const hops = document.querySelectorAll('#chord-path [data-hop]').length;
             const due = document.querySelectorAll('#drawing .hop');
             return hops > 0 && due.length <= hops;",
                &[],
            );
            page.count("#drawing .hop") > 0
        });
    assert!(needed_hop, "no lookup needed a hop");
    page.command("chord remove Minsk", "True, Minsk is removed");
    page.command("chord find Minsk", "False, Minsk does not exist");
}

/// The fingers of the selected node point to nodes of the ring.
fn check_fingers(page: &Page) {
    page.run("scrollTo(0, 0);", &[]);
    page.click("#chord-table tr:first-child button");
    page.expect("#drawing [data-chosen]");
    let titles = page.wait_until(
        "fingers, a successor and a predecessor",
        "const of = (css) => [...document.querySelectorAll(`#drawing .fingers ${css} title`)];
         const others = of('.finger:not(.successor, .predecessor)');
         return others.length > 0 && of('.successor').length === 1
           && of('.predecessor').length === 1 ? of('path').map((each) => each.textContent) : null;",
        &[],
    );
    for title in titles.as_array().expect("a list") {
        assert!(title.as_str().is_some_and(|title| title.contains(" chord-")), "{title}");
    }
    page.wait_until(
        "the key is just inside the nodes",
        "const [rim, at, node] = ['.rim', '.key-marker', '.glyph-body'].map((css) => document
           .querySelector(`#drawing ${css}`).getBoundingClientRect());
         const [x, y] = [at.left + at.width / 2 - rim.left - rim.width / 2,
           at.top + at.height / 2 - rim.top - rim.height / 2];
         return Math.abs(Math.hypot(x, y) - (rim.width - node.height - at.width) / 2) < 3;",
        &[],
    );
    page.press(keys::ESCAPE);
    page.expect_count("#drawing .fingers path", 0);
}
