//! Tests injecting faults with the keyboard, and losing the connection to the console.

use crate::cluster::Topology;
use crate::page::{Page, keys};
use crate::sandbox::eventually;

/// Injects and heals faults in the overview.
pub(crate) fn test_fault_menu(cluster: &Topology, page: &mut Page) {
    open_menu(page);
    partition(cluster, page);
    delay_and_drop(page);
    crash(cluster, page);
}

/// Waits until an element has the focus, which may move when the page is drawn.
fn expect_focus(page: &Page, on: &str) {
    eventually(&format!("{on} has the focus"), || (focus(page) == on).then_some(()));
}

/// Returns the node, the id or the label of the focused element.
fn focus(page: &Page) -> String {
    let focus = page.run(
        "const it = document.activeElement;
         return it.dataset.node ?? it.dataset.peer ?? (it.id || it.ariaLabel || it.textContent);",
        &[],
    );
    focus.as_str().expect("text").to_owned()
}

/// Presses a key until this element has the focus.
fn move_focus(page: &Page, key: &str, to: &str) {
    let mut visited = Vec::new();
    while focus(page) != to {
        visited.push(focus(page));
        assert!(visited.len() < 60, "{to} is not reached: {visited:?}");
        page.press(key);
    }
}

/// Moves the focus from the top of the page to the menu of B.
fn open_menu(page: &Page) {
    page.press(keys::TAB);
    expect_focus(page, "skip");
    page.press(keys::ENTER);
    expect_focus(page, "main");
    // Tab reaches one process, and the arrow keys reach the others.
    page.expect("#overview [data-node='overlay/F']");
    while !focus(page).starts_with("overlay/") {
        page.press(keys::TAB);
    }
    move_focus(page, keys::UP, "overlay/A");
    page.press(keys::DOWN);
    expect_focus(page, "overlay/D");
    move_focus(page, keys::LEFT, "overlay/B");
    page.press(keys::RIGHT);
    expect_focus(page, "overlay/C");
    page.press(keys::LEFT);
    page.press(keys::ENTER);
    page.expect_text("#node-status", "overlay-b: team leader");
    move_focus(page, keys::TAB, "node-details");
    page.press(keys::ENTER);
    expect_focus(page, "panel-title");
    page.press(keys::ESCAPE);
    page.expect_gone("#panel");
    expect_focus(page, "node-details");
    page.press(keys::ENTER);
    page.expect_text("#panel-title", "overlay-b");
}

fn partition(cluster: &Topology, page: &Page) {
    move_focus(page, keys::TAB, "fault-partition-open");
    page.press(keys::ENTER);
    move_focus(page, keys::TAB, "C");
    page.press(" ");
    move_focus(page, keys::TAB, "fault-partition");
    page.press(keys::ENTER);
    page.expect_text("#fault-result", "Injected a partition fault into overlay-b.");
    page.expect_text("#fault-list", "partitioned from C");
    page.expect("#overview [data-node='overlay/B'][data-faulty] .glyph-mark");
    page.expect("#overview .wall[data-link='overlay/B>overlay/C']");
    page.expect_text("#overview-summary", "1 with injected faults");
    let response = cluster.sandbox.run(&["overlay", "forward", "hello"]);
    let error = String::from_utf8_lossy(&response.stderr).into_owned();
    assert!(error.contains("missing"), "{error}");
}

fn delay_and_drop(page: &Page) {
    page.click("#fault-delay-open");
    page.fill("#fault-min", "1");
    page.fill("#fault-max", "9");
    page.click("#fault-delay");
    page.expect_text("#fault-list", "delayed 1–9 ms");
    page.click("#fault-loss-open");
    page.fill("#fault-percent", "30");
    page.click("#fault-loss");
    page.expect_text("#fault-list", "30% loss");
    page.expect_text("#overview [data-node='overlay/B'] .glyph-fault", "3 faults");
    // A new page shows the faults too.
    page.reload();
    page.expect_text("#overview [data-node='overlay/B'] .glyph-fault", "3 faults");
    page.click("#overview [data-node='overlay/B'] .glyph-body");
    page.click("#node-details");
    page.click("#fault-heal");
    page.expect_text("#fault-result", "Healed all faults on overlay-b.");
    page.expect_gone("#fault-list li");
    page.expect_gone("#overview [data-faulty]");
    page.expect_gone("#overview .wall");
    page.expect_text("#feed", "overlay-b is healed");
    page.click("#fault-partition-open");
    page.click("#fault-partition");
    page.expect_text("#fault-result", "Choose at least one peer");
}

fn crash(cluster: &Topology, page: &mut Page) {
    page.allowed_errors.push("status of 501");
    let process = || cluster.sandbox.service("overlay-f")["pid"].as_u64();
    let before = process();
    page.click("#overview [data-node='overlay/F'] .glyph-body");
    page.expect_text("#panel-title", "overlay-f");
    page.click("#panel-close");
    // Without a supervisor, the node itself is asked to crash.
    page.click("#node-stop");
    page.expect_text("#node-status", "can run 'stop'; use a terminal");
    page.click("#node-kill");
    eventually("another process runs", || process().filter(|now| Some(*now) != before));
    page.expect_text("#feed", "overlay-f is killed by a user");
    page.expect_text("#feed", "overlay-f responds again");
}

/// The page reports the loss of the console, and reconnects to a new one.
pub(crate) fn test_lost_console(cluster: &mut Topology, page: &mut Page) {
    // The browser logs every failed connection.
    page.allowed_errors.push("net::ERR_");
    page.visit("overlay");
    page.expect("#command-line");
    cluster.console.kill();
    page.expect_text("#connection", "Stale for");
    page.expect("html[data-connection=stale]");
    page.command("overlay forward hello", "The console is not responding");
    cluster.start_console(&[]);
    page.expect_text("#connection", "Live");
    page.expect_count("#drawing .glyph[data-health=serving]", 6);
    page.command("overlay forward hello", "processed");
}
