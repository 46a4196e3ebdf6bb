//! Follows a new user through a system's page, without scrolling or using a terminal: start the
//! system, use it, break it and watch it recover.

use serde_json::json;

use crate::appearance::{MISDRAWN, assert_nodes_are_whole, inspect, set_scheme};
use crate::page::Page;
use crate::sandbox::{Sandbox, eventually};

/// Returns the parts of the screen that a user would have to scroll to.
const OUT_OF_SIGHT: &str = "
    const parts = document.querySelectorAll('#drawing, #run, #command-output, .action button,'
      + '#size button, #nemesis button, .screen .events li:nth-child(-n + 3)');
    const drawing = document.getElementById('drawing');
    return [...parts].filter((it) => it.getBoundingClientRect().bottom + scrollY > innerHeight)
      .concat(drawing.scrollHeight > drawing.clientHeight + 1 ? [drawing] : [])
      .map((it) => it.id || it.textContent);";
const POSITIONS: &str = "
    return [...document.querySelectorAll('#drawing, #drawing .picture, .screen .box, #run')]
      .map((it) => it.getBoundingClientRect()).map((box) => [box.x, box.y, box.width]);";
/// Whether a trace with this text has no errors.
const HAS_SUCCEEDED: &str = "
    fetch(`/traces?${new URLSearchParams({ text: arguments[0] })}`)
      .then((response) => response.json())
      .then(({ traces }) => arguments[1](traces.some((trace) => trace.errors === 0)));";

/// Starts a system from the console, which then opens the system's page.
fn start(page: &mut Page, system: &str) -> Sandbox {
    let sandbox = Sandbox::running(&["console"]);
    page.open(&format!("127.0.0.1:{}", sandbox.console[0]));
    page.resize(1440, 900);
    page.click(&format!("[data-start={system}]"));
    page.expect(&format!("main[data-view={system}] .action"));
    wait_until_all_serve(&sandbox, page);
    sandbox
}

/// Opens the pages of each system and sends it one request. Unlike [`test`], this is short enough
/// to run for every change.
pub(crate) fn smoke_test(page: &mut Page) {
    for system in catalog::PANELS.iter().map(|panel| panel.system) {
        let _sandbox = start(page, system);
        page.expect("#drawing svg [data-node]");
        if system == "broker" {
            for socket in ["client_inputs", "client_outputs", "worker_inputs", "worker_outputs"] {
                page.expect_text("#broker-picture", socket);
            }
        }
        succeed(&format!("the first action of {system}"), || run_action(page, 1));
        for view in [system, "overview"] {
            page.visit(view);
            page.expect(&format!("#{system}-picture [data-node]"));
            page.wait_until_empty(&format!("{view} draws {system} legibly"), MISDRAWN);
        }
        if system == "raft" {
            open_released_recording(page);
        }
        page.visit("traces");
        page.expect("#trace-list a");
        page.visit("guarantees");
        page.expect("#guarantees .tag");
        page.visit(system);
        page.click("[data-command^=down]");
        page.expect(&format!("[data-start={system}]"));
        page.assert_no_errors();
    }
}

/// The recording has three Raft nodes, a put, and the leader's death.
fn open_released_recording(page: &Page) {
    let sample = "../console/tests/samples/recording-3-fec8e2cb.json";
    page.visit("raft");
    page.upload("#open-file", &std::fs::canonicalize(sample).expect("it exists"));
    page.expect_text("#connection", "File recording-3");
    let seek_end = "const scrubber = document.getElementById('scrubber');
                    scrubber.value = scrubber.max;
                    scrubber.dispatchEvent(new Event('input'));";
    page.run(seek_end, &[]);
    for event in ["raft put greeting hello", "is killed by a user", "became leader in term 2"] {
        page.expect_text(".screen .events", event);
    }
    page.expect_text("#drawing", "greeting=hello");
    page.expect_count("#drawing svg [data-node]", 3);
    let newer = page.downloads().join("newer.json");
    std::fs::write(&newer, r#"{"version":4}"#).expect("written");
    page.upload("#open-file", &newer);
    page.expect_text("#history-error", "A newer version of Ensemble saved it");
    page.click("#go-live");
    page.expect_text("#connection", "Live");
}

pub(crate) fn test(page: &mut Page, system: &str) {
    let sandbox = start(page, system);
    use_overview(page, system);
    run_examples(page);
    let actions = page.count(".action");
    assert!((2..=3).contains(&actions), "{actions} main actions");
    // A load need not last long.
    page.run(
        "for (const it of document.querySelectorAll('[name=seconds], [name=size]'))
           it.value = 1;",
        &[],
    );
    for action in 1..=actions {
        succeed(&format!("action {action}"), || run_action(page, action));
    }
    // An action may have injected faults.
    page.click("#node-heal");
    wait_until_all_serve(&sandbox, page);
    let service = select_last_node(page);
    kill_and_replay(&sandbox, page, &service);
    stop_and_partition(&sandbox, page, &service);
    succeed("the first action, after the faults", || run_action(page, 1));
    check_appearance(page, system);
    assert_nodes_are_whole(page, system);
    page.visit("guarantees");
    let first = page.expect_text("#guarantees .tag", "");
    assert_eq!(first.to_lowercase(), system, "the running system is listed first");
    assert_eq!(page.count("#guarantees [data-state=failed]"), 0, "a guarantee is violated");
    page.assert_no_errors();
}

fn wait_until_all_serve(sandbox: &Sandbox, page: &Page) {
    let services = sandbox.services().len();
    // The console is a service, but not a node.
    page.expect_count(".chip[data-health=serving]:not([data-faulty])", services - 1);
}

/// Repeats a command until it has no error, because a request may time out on a busy machine.
fn succeed(what: &str, attempt: impl Fn() -> Option<String>) {
    eventually(what, || {
        attempt().inspect(|error| print!("{what}: {error}")).is_none().then_some(())
    });
}

fn printed_error(page: &Page) -> Option<String> {
    let script = "
        const error = document.querySelector('#command-output .error');
        return (error ?? document.querySelector('#command-outcome .tag'))?.textContent ?? null;";
    page.run(script, &[]).as_str().map(str::to_owned)
}

/// Runs a main action with its default values, and returns its error.
fn run_action(page: &Page, number: u64) -> Option<String> {
    page.click(&format!(".action:nth-child({number}) button"));
    page.expect_gone(".action[aria-busy]");
    page.expect("#command-output span");
    printed_error(page)
}

/// The first page sends a request, and its Traffic switch sends all of the system's own.
fn use_overview(page: &Page, system: &str) {
    page.visit("overview");
    succeed("the overview's request", || {
        page.click(&format!("[data-send={system}]"));
        page.expect("#command-output span");
        printed_error(page)
    });
    assert_nodes_are_whole(page, "the overview");
    page.resize(1440, 900);
    page.click("#traffic:not(:checked)");
    let mut all = catalog::COMMANDS.iter();
    let commands = all.find(|commands| commands.definition().get_name() == system);
    for line in commands.expect("it has commands").examples.traffic.concat() {
        let text = format!("{} (traffic)", line.trim_start_matches("ensemble "));
        let text = text.trim_end_matches("NODE (traffic)");
        eventually(text, || (page.run_async(HAS_SUCCEEDED, &[json!(text)]) == true).then_some(()));
    }
    page.click("#traffic:checked");
    page.expect("#traffic:not(:checked)");
    page.visit(system);
}

fn run_examples(page: &Page) {
    let state = "return ['run', 'command-output'].map((id) => window[id].textContent);";
    page.click("#all-commands");
    assert!(page.count(".example") >= 2, "there are examples");
    for number in 1..=page.count(".example") {
        let before = page.run(state, &[]);
        page.click(&format!(".example:nth-child({number})"));
        let line = page.run("return document.getElementById('command-line').value;", &[]);
        assert_eq!(page.run(state, &[]), before, "{line} runs without a click on Run");
        // The form writes the command line again, so that both are tested.
        page.run("window['command-form'].dispatchEvent(new Event('input'));", &[]);
        succeed(&line.to_string(), || {
            page.click("#run");
            page.expect_text("#run", "Run");
            printed_error(page)
        });
    }
    page.click("#all-commands");
}

/// Returns the name of its service.
fn select_last_node(page: &Page) -> String {
    let before = page.run(POSITIONS, &[]);
    page.click(".chip:last-child");
    let status = page.expect_text("#node-status", "serving");
    page.expect("#drawing [data-chosen]");
    assert_eq!(page.run(POSITIONS, &[]), before, "a selection moves nothing");
    status.split(':').next().expect("a name").to_owned()
}

fn kill_and_replay(sandbox: &Sandbox, page: &Page, service: &str) {
    let pid = sandbox.service(service)["pid"].clone();
    page.click("#node-kill");
    page.expect_text(".screen .events", &format!("{service} restarts in 10 s"));
    page.expect_text(".screen .events", &format!("{service} does not respond"));
    assert_ne!(sandbox.service(service)["pid"], pid);
    page.click("#node-start");
    wait_until_all_serve(sandbox, page);
    let click = "const row = [...document.querySelectorAll('.screen .events button')]
                   .find((it) => it.textContent.endsWith(arguments[0]));
                 row.click();
                 return /^\\d\\d:\\d\\d:\\d\\d\\.\\d{3}/.test(row.textContent);";
    let current = ".events [aria-current]";
    let kill = format!("{service} is killed by a user");
    page.wait_until("the kill is listed with milliseconds", click, &[json!(kill)]);
    page.expect_text(current, &kill);
    eventually("a later event shows the dead node", || {
        page.click(".screen [data-step=next]");
        page.run_frames(2);
        (page.count("#drawing [data-chosen][data-health=unreachable]") > 0).then_some(())
    });
    eventually("the kill is an earlier event", || {
        page.click(".screen [data-step=previous]");
        page.run_frames(2);
        page.expect_text(current, "").contains(&kill).then_some(())
    });
    page.click("#go-live");
}

fn stop_and_partition(sandbox: &Sandbox, page: &Page, service: &str) {
    page.click("#node-stop:not([aria-disabled])");
    page.expect_text("#node-status", "stopped");
    assert_eq!(sandbox.service(service)["state"], "stopped");
    page.click("#node-details");
    page.expect_text("#panel-started", "not running");
    page.click("#panel-close");
    page.click("#node-start");
    wait_until_all_serve(sandbox, page);
    page.click("#node-partition:not([aria-disabled])");
    page.expect_text(".screen .events", &format!("{service} is partitioned from all others"));
    page.expect("#drawing [data-chosen][data-faulty]");
    page.click("#node-heal");
    wait_until_all_serve(sandbox, page);
}

fn check_appearance(page: &Page, system: &str) {
    assert_eq!(page.run(OUT_OF_SIGHT, &[]), json!([]), "everything is on one screen");
    let mut problems = String::new();
    for (width, scheme) in [(1440, "light"), (1440, "dark"), (390, "light")] {
        page.resize(width, if width == 390 { 2000 } else { 900 });
        set_scheme(page, scheme);
        page.run_frames(3);
        let name = format!("system-{system}-{width}-{scheme}");
        page.screenshot(&name);
        inspect(page, &name, &mut problems);
    }
    assert!(problems.is_empty(), "{problems}");
}
