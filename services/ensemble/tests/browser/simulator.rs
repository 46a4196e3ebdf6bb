//! Tests the simulator: one lesson per algorithm, a custom run, a link and an exported file.

use std::fmt::Write as _;

use serde_json::json;
use tokio::runtime::Runtime;

use crate::appearance::{assert_nodes_are_whole, inspect};
use crate::page::{Page, keys};
use crate::sandbox::Sandbox;
use crate::student;

/// Returns the picture, the question and the choices that a reader would have to scroll to.
const OUT_OF_SIGHT: &str = "
    const frames = { nodes: '#scene', state: '#details', diagram: '#diagram-frame' };
    const picture = document.querySelector(frames[document.body.dataset.focus]);
    const box = (part) => part.getBoundingClientRect();
    const text = box(document.getElementById('chapter-text'));
    const isWithin = (part, top, bottom) =>
      box(part).height > 0 && top - 1 <= box(part).top && box(part).bottom <= bottom + 1;
    const hidden = [...document.querySelectorAll('[data-question], .choice')]
      .filter((part) => !isWithin(part, text.top, Math.min(text.bottom, innerHeight)));
    if (!isWithin(picture, 0, text.top) || box(picture).height < 180) hidden.push(picture);
    return hidden.map((part) => part.id || part.textContent);";

/// Returns whether the top of an element is on the screen, with nothing in front of it.
const IS_IN_SIGHT: &str = "
    const part = document.querySelector(arguments[0]);
    const { left, top } = part.getBoundingClientRect();
    return part.contains(document.elementFromPoint(left + 10, top + 5));";

/// Opens the page of each algorithm. Unlike [`test`], this is short enough to run for every change.
pub(crate) fn smoke_test(page: &mut Page) {
    let sandbox = Sandbox::running(&["console"]);
    let address = format!("127.0.0.1:{}", sandbox.console[0]);
    page.open(&address);
    find_the_lessons(page);
    for simulation in catalog::simulations() {
        open(page, &address, simulation.system, "run=setup");
        page.expect("#scene [data-node]");
        page.expect_gone("#error");
        page.assert_no_errors();
    }
}

/// A tab has a card for each topic, and a lesson leads back to the page that it was opened from.
fn find_the_lessons(page: &Page) {
    page.click("#course");
    page.expect_text("#chapter-title", "1 of ");
    page.click("#home");
    page.expect("#course");
    page.visit("lessons");
    student::follow_the_path(page);
    page.expect("#tabs [aria-current][href$=lessons]");
    page.click("[data-topic=paxos] summary");
    page.click(".contents a[href$=exercise-after-a-majority]");
    page.expect_text("#chapter-title", "After a majority");
    page.click("#chapter-play");
    page.expect_text("#chapter-text details:not([open])", "Show the solution");
}

pub(crate) fn test(page: &mut Page) {
    // One live node is enough for the link to the simulator. The shared cluster would take more
    // processor time than the browser throughout this long scenario.
    let sandbox = Sandbox::running(&["raft", "--nodes", "1"]);
    let address = format!("127.0.0.1:{}", sandbox.console[0]);
    page.open(&address);
    page.visit("raft");
    page.click("#simulate");
    page.expect_text("#chapter-title", "1 of ");
    open(page, &address, "raft", "run=setup");
    page.expect_text("#sentence", "n1, n2, n3, n4 and n5 start");
    follow_link_while_the_address_is_due(page);
    let mut problems = String::new();
    for simulation in catalog::simulations() {
        step_through_lesson(page, &address, simulation, &mut problems);
    }
    assert!(problems.is_empty(), "{problems}");
    use_a_phone(page, &address);
    ask_questions_on_phones(page, &address);
    take_over(page, &address);
    draw_the_cut(page, &address);
    page.allowed_errors.push("status of 422");
    student::test(page, &|system| format!("http://{address}/simulate/{system}"));
    open_failed_test(&sandbox, page, &address);
    reject_hostile_links(page, &address);
    export(page, &address);
    draw_by_default(page);
    page.assert_no_errors();
}

fn open(page: &Page, address: &str, system: &str, fragment: &str) {
    student::open(page, &format!("http://{address}/simulate/{system}"), fragment);
}

/// After a redraw, a timer saves the position in the address. This fires that timer just after a
/// link has changed the address, before the page has heard of the change.
fn follow_link_while_the_address_is_due(page: &Page) {
    let follow = "const [original, timers] = [setTimeout, []];
                  window.setTimeout = (timer) => void timers.push(timer);
                  dispatchEvent(new Event('resize'));
                  queueMicrotask(() => {
                    window.setTimeout = original;
                    location.hash = 'lesson=election';
                    timers.forEach((timer) => timer());
                    arguments[0]([timers.length > 0, location.hash]);
                  });";
    page.expect("body:not([data-loading])");
    assert_eq!(page.run_async(follow, &[]), json!([true, "#lesson=election"]));
}

fn sentence(page: &Page) -> String {
    page.expect_text("#sentence", "")
}

/// The page shows the sentences of the lesson's file, forwards and backwards.
fn step_through_lesson(
    page: &Page,
    address: &str,
    simulation: &simulator::Simulation,
    problems: &mut String,
) {
    let system = simulation.system;
    let (name, text) = simulation.lessons[0];
    let first_run = text.split("\nsetup").nth(1).expect("it has a setup");
    let sentences = first_run.lines().filter_map(|line| Some(line.split_once(" ms  ")?.1));
    let sentences: Vec<_> =
        sentences.map(|text| text.split(" Bug: ").next().unwrap_or(text)).collect();
    open(page, address, system, &format!("lesson={name}&at=0"));
    page.expect_text("#chapter-title", "1 of ");
    for (at, expected) in sentences.iter().enumerate() {
        page.press(if at == 0 { "" } else { keys::RIGHT });
        assert_eq!(sentence(page), *expected, "{system} {name}");
    }
    assert_nodes_are_whole(page, system);
    page.resize(1400, 900);
    for scheme in ["dark", "light"] {
        let features = json!([{ "name": "prefers-color-scheme", "value": scheme }]);
        page.chromium("Emulation.setEmulatedMedia", &json!({ "features": features }));
        page.run_frames(2);
        inspect(page, &format!("simulator-{system}-{scheme}"), problems);
    }
    for expected in sentences.iter().rev().skip(1) {
        page.press(keys::LEFT);
        if sentence(page) != *expected {
            writeln!(problems, "{system} {name}: going back misses {expected}").expect("a string");
        }
    }
    // Playing stops at the end of a chapter.
    open(page, address, system, &format!("lesson={name}"));
    page.press(&"+".repeat(10));
    page.click("#chapter-play");
    page.expect_text("#chapter-title", "2 of ");
    page.expect("body:not([data-playing])");
}

fn use_a_phone(page: &Page, address: &str) {
    let expect_in_sight = |css: &str| page.wait_until(css, IS_IN_SIGHT, &[json!(css)]);
    page.resize(390, 844);
    open(page, address, "snapshots", "lesson=challenge");
    page.run_frames(3);
    page.tap(".packet-body");
    assert_eq!(page.count("#inspector:not([hidden]) [data-action=drop]"), 1, "a tap selects");

    open(page, address, "multicast", "lesson=clock-rule&at=5");
    page.run("scrollTo(0, document.body.scrollHeight);", &[]);
    page.click("#show-code");
    page.expect_text("#code mark", ".max(");
    expect_in_sight("#code mark");

    open(page, address, "raft", "lesson=challenge");
    student::act(page, "n2", "wipe", "n2 ");
    student::act(page, "n3", "fire", "timer fires early");
    page.press(keys::END);
    expect_in_sight("#verdict");
    // Our solution restarts n2, so its explanation would be false for this run.
    page.expect_text("#verdict + p", "this run wiped n2");
    page.expect_gone("#chapter-text details p");
}

/// Every lesson's questions and choices are on the screen together with their picture.
fn ask_questions_on_phones(page: &Page, address: &str) {
    for simulation in catalog::simulations() {
        open(page, address, simulation.system, "run=setup");
        for lesson in simulation.all_lessons() {
            for (part, run) in (1..).zip(lesson.runs()) {
                let chapters = run.chapters.iter().filter(|chapter| !chapter.narration.is_empty());
                let questions = (1..).zip(chapters).filter(|(_, chapter)| chapter.is_question());
                for (number, _) in questions {
                    let fragment = format!("lesson={}&part={part}&chapter={number}", lesson.name);
                    assert_question_fits(page, simulation.system, &fragment);
                }
            }
        }
    }
    page.resize(1400, 900);
}

fn assert_question_fits(page: &Page, system: &str, fragment: &str) {
    // The site's frame on a phone of 360 × 640 is the smallest place for a lesson.
    page.resize(330, 563);
    let visit = "addEventListener('hashchange', () => arguments[1](), { once: true });
                 location.hash = arguments[0];";
    page.run_async(visit, &[json!(fragment)]);
    page.expect("body:not([data-loading]) #question");
    page.run_frames(2);
    page.wait_until_empty(&format!("{system}#{fragment} fits a phone"), OUT_OF_SIGHT);
}

fn draw_the_cut(page: &Page, address: &str) {
    open(page, address, "snapshots", "lesson=the-cut");
    page.expect_gone(".cut path");
    page.press(keys::END);
    page.expect_text(".cut", "cut");
    let is_whole = "const box = (css) => document.querySelector(css).getBoundingClientRect();
                    return box('.lifeline').left <= box('.cut path').left + 3;";
    page.wait_until("the cut's start is still in view", is_whole, &[]);
}

fn take_over(page: &Page, address: &str) {
    open(page, address, "raft", "lesson=election");
    page.press(keys::PAGE_DOWN);
    page.click(".packet .packet-body");
    page.expect_text("#inspector", "lastLogTerm");
    page.click("[data-action=drop]");
    page.expect_text("#sentence", "The network drops RequestVote");
    assert_eq!(page.count(".packet"), 3);
    page.click("[data-node=n1] .glyph-body");
    page.click("[data-action=partition]");
    page.expect_text("#sentence", "A partition separates n1");
    assert_eq!(page.count(".wall"), 4);
    page.click("#heal");
    page.expect_gone(".wall");
    page.click("[data-action=kill]");
    page.expect("[data-node=n1][data-health=unreachable]");
    page.wait_until("the address has the run", "return location.hash.includes('kill+n1');", &[]);
    page.reload();
    page.expect_text("#sentence", "n1 is killed");
    page.post("/back", &json!({}));
    page.expect_text("#sentence", "All partitions heal");
    page.click("[data-node=n1] .glyph-body");
    page.click("[data-action=kill]");
    page.click("[data-action=start]");
    page.expect_text("#recent", "n1 is started");
    page.expect("#send");
    page.click("[data-action=wipe]");
    page.expect_text("#recent", "n1 is wiped");
    page.click("#show-everything");
    page.click("#open-setup");
    page.fill("#setup [name=nodes]", "2");
    page.click("#setup-start");
    page.expect_text("#sentence", "n1 and n2 start");
    page.run("localStorage.clear();", &[]);
}

fn open_failed_test(sandbox: &Sandbox, page: &Page, address: &str) {
    let output = sandbox.run(&["test", "raft", "--bug", "read-locally"]);
    let text = String::from_utf8_lossy(&output.stdout);
    let fragment = text.split_once("/simulate/raft#").and_then(|(_, rest)| rest.lines().next());
    open(page, address, "raft", fragment.expect("the test prints a link"));
    page.expect_text("#end", "Violated: No Stale Reads");
    page.expect_text("#recent", "serves the read alone");
}

fn reject_hostile_links(page: &Page, address: &str) {
    for (fragment, error) in [
        ("run=setup+nodes=1000000", "nodes must be between 1 and 9"),
        ("run=setup;<img+src=x+onerror=alert(1)>", "`<img src=x onerror=alert(1)>`: unknown"),
        ("lesson=none", "There is no lesson named “none”"),
    ] {
        open(page, address, "raft", fragment);
        page.expect_text("#error", error);
    }
}

fn export(page: &Page, address: &str) {
    open(page, address, "raft", "lesson=forgotten-vote");
    page.click("#export");
    replay_offline(page, "raft-forgotten-vote", || {
        page.expect_text("#chapter-title", "1 of 3");
        page.press(keys::END);
        page.expect_text("#end", "Violated: Election Safety");
    });
}

/// Opens the downloaded file with this name without a network, and runs `check` on it.
fn replay_offline(page: &Page, name: &str, check: impl FnOnce()) {
    let (path, _) = page.downloaded(name, ".html");
    let offline = |is_offline: bool| {
        let limits = json!({ "offline": is_offline, "latency": 0,
            "downloadThroughput": -1, "uploadThroughput": -1 });
        page.chromium("Network.emulateNetworkConditions", &limits);
    };
    offline(true);
    page.go_to(&format!("file://{}", path.display()));
    check();
    offline(false);
}

/// A simulation without a drawing, served as a project of one's own serves it.
fn draw_by_default(page: &Page) {
    let raft = simulator_ui::Entry::find(&console::simulations(), "raft").expect("a simulation");
    let routes = simulator_ui::routes(&[simulator_ui::Entry { drawing: &[], ..raft }]);
    let runtime = Runtime::new().expect("a runtime");
    let listener = runtime.block_on(page::listen(Some(0))).expect("a free port");
    let address = listener.local_addr().expect("an address").to_string();
    runtime.spawn(page::serve(listener, routes));
    open(page, &address, "raft", "run=setup+nodes=3;until+becomes+leader&at=30");
    page.expect("#picture .glyph[data-leads]");
    page.expect_text("#details", "follower");
    let mut problems = String::new();
    inspect(page, "simulator-default", &mut problems);
    assert!(problems.is_empty(), "{problems}");
    let roles = page.run_async(
        "import('/simulator/plain.js').then(({ describe }) =>
           arguments[0]([0, 'idle', [1, 2], {}].map((state) => describe({ state }).role)));",
        &[],
    );
    assert_eq!(roles, json!(["0", "idle", "[1,2]", ""]));
    page.click("#export");
    replay_offline(page, "raft-run", || {
        page.press(keys::END);
        page.expect_text("#details", "leader");
    });
}
