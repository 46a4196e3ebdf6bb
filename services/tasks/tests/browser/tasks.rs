//! Tests the job runner's view. It uses a separate topology because it kills a worker.

use serde_json::json;

use crate::appearance::{inspect, set_scheme};
use crate::cluster::Topology;
use crate::page::{Page, keys};
use crate::sandbox::Sandbox;

const MARKUP: &str = "<img src=x id=injected>";
const ROWS: &str = "#tasks-table tbody tr";

pub(crate) fn test(_: &mut Topology, page: &mut Page) {
    let sandbox = Sandbox::running(&["tasks"]);
    page.open(&format!("127.0.0.1:{}", sandbox.console[0]));
    page.visit("tasks");
    filter_and_turn_pages(&sandbox, page);
    follow_cancel_and_retry(&sandbox, page);
    run_pause_and_edit(&sandbox, page);
    kill_worker(&sandbox, page);
    // Running tasks would delay the end of the topology.
    sandbox.succeed(&["tasks", "cancel", "--command", "sleep"]);
    page.expect_text("#tasks-numbers", " 0 running");

    // The traces and events contain the actions of the buttons, but no queries.
    let actions = page.run_async(
        "import('/page/http.js').then((http) => http.fetchJson('/traces')).then(arguments[0]);",
        &[],
    );
    let actions = format!("{actions} {}", page.expect_text("#tasks-feed", ""));
    assert!(actions.contains("tasks schedule") && !actions.contains("tasks list"), "{actions}");
    // The page would log errors when its console stops.
    page.assert_no_errors();
    page.go_to("about:blank");
    page.take_errors();
}

/// Submits a task and returns its id.
fn submit(sandbox: &Sandbox, options: &[&str], command: &str) -> String {
    let arguments = [&["tasks", "submit"], options, &["--", command]].concat();
    sandbox.succeed(&arguments).trim().to_owned()
}

fn assert_readable(page: &Page, name: &str) {
    let mut problems = String::new();
    for (width, scheme) in [(360, "dark"), (1400, "light")] {
        page.resize(width, 900);
        set_scheme(page, scheme);
        page.run_frames(5);
        inspect(page, &format!("{name}-{width}-{scheme}"), &mut problems);
    }
    assert!(problems.is_empty(), "{problems}");
    assert_eq!(page.count("#injected"), 0);
}

fn filter_and_turn_pages(sandbox: &Sandbox, page: &Page) {
    submit(sandbox, &["--label", "team=web"], &format!("echo '{MARKUP}'; exit 3"));
    for _ in 0..21 {
        submit(sandbox, &[], "true");
    }
    page.expect("#tasks-table [data-key='22']");
    page.expect_count(ROWS, 20);
    page.click("#tasks-pager [data-action=older]");
    page.expect_count(ROWS, 2);
    page.fill("#tasks-filters [name=label]", "team=web");
    page.expect_count(ROWS, 1);
    page.choose("#tasks-filters [name=state]", "succeeded");
    page.expect_text("#tasks-table", "No task matches.");
    page.choose("#tasks-filters [name=state]", "failed");
    page.expect_text("#tasks-table", MARKUP);
    assert_readable(page, "tasks");

    page.click("#tasks-table [data-key='1'] a");
    page.expect_text("#tasks-output", MARKUP);
    assert_readable(page, "task");
    page.post("/back", &json!({}));
    page.expect_count(ROWS, 1);
}

fn follow_cancel_and_retry(sandbox: &Sandbox, page: &Page) {
    let running = submit(sandbox, &[], "echo attempt $TASK_ATTEMPT; sleep 600");
    let waiting = submit(sandbox, &["--on", "gpu=yes"], "true");
    page.click("#tasks-tab-tasks");
    page.click(&format!("#tasks-table [data-key='{waiting}'] a"));
    page.expect_text("#tasks-details .reason", "gpu=yes");
    page.click("#tasks-tab-tasks");
    page.click(&format!("#tasks-table [data-key='{running}'] a"));
    page.expect_text("#tasks-output", "attempt 1");
    page.click("[data-action=cancel]");
    page.expect_text("#tasks-title", "cancelled");
    page.click("[data-action=retry]");
    page.expect_text("#tasks-output", "attempt 2");
    page.choose("#tasks-attempt", "1");
    page.expect_text("#tasks-output", "attempt 1");
}

fn run_pause_and_edit(sandbox: &Sandbox, page: &Page) {
    let mut schedule = json!({
        "name": "nightly", "cron": "0 3 1 1 *", "time_zone": "Europe/Berlin", "overlap": "queue",
        "missed": "all", "deadline_ms": 1_500, "paused": false,
        "steps": [
            { "name": "dump", "spec": { "cmd": "true", "env": { "A": "b=c" }, "priority": -2 } },
            { "name": "copy", "spec": { "argv": ["true", "a b"], "env": { "KEY": "two\nlines" } } },
        ],
    });
    sandbox.succeed(&["tasks", "schedule", "put", &schedule.to_string()]);
    page.click("#tasks-tab-schedules");
    page.click("[data-action=run]");
    page.expect("#tasks-schedules .results [data-outcome=succeeded]");
    page.click("[data-action=pause]");
    // The button keeps the focus when its row changes.
    page.expect("[data-action=resume]:focus");
    assert_readable(page, "schedules");
    page.press(&format!("{}{}", keys::TAB, keys::ENTER));
    page.fill("#tasks-editor [name=cron]", "0 4 1 1 *");
    assert_readable(page, "editor");
    page.click("#tasks-save");
    page.expect_text("#tasks-runs", "succeeded");

    let listed = sandbox.json(&["tasks", "--json", "schedule", "list"]);
    schedule["cron"] = json!("0 4 1 1 *");
    schedule["paused"] = json!(true);
    for (name, value) in schedule.as_object().expect("an object") {
        assert_eq!(&listed[name], value, "{name}");
    }
    page.click("[data-action=resume]");
    page.expect("[data-action=pause]");
}

fn kill_worker(sandbox: &Sandbox, page: &Page) {
    let row = "#tasks-lanes [data-worker=worker-3]";
    let id = submit(sandbox, &["--on", "worker=worker-3"], "sleep 600");
    page.click("#tasks-tab-tasks");
    page.expect(&format!("{row} [data-key='{id}/1'] [data-outcome=running]"));
    sandbox.succeed(&["kill", "tasks-worker-3"]);
    page.expect(&format!("{row} [data-key='{id}/1'] [data-outcome=unknown]"));
}
