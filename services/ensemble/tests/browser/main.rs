//! Tests the console's page in a real browser against real processes.
//!
//! All scenarios share one Chromium instance and run one after another. Those of a single system,
//! the simulator, Maelstrom and the site come first. The others share one cluster, which is healed
//! before each of them starts its own console. `scripts/e2e` runs them but `cargo test` does not,
//! because they take minutes and need Chromium and axe-core from `scripts/tools`. To run or
//! skip the scenarios whose names contain WORD:
//!
//!     cargo test --workspace --test browser [-- [--skip] WORD…]

mod appearance;
#[path = "../../../chord/tests/browser/chord.rs"]
mod chord;
mod cluster;
mod faults;
mod lessons;
#[path = "../../../maelstrom/tests/browser/maelstrom.rs"]
mod maelstrom;
mod outage;
#[path = "../../../overlay/tests/browser/overlay.rs"]
mod overlay;
mod overview;
mod page;
#[path = "../../../raft/tests/browser/raft.rs"]
mod raft;
#[path = "../binary/sandbox.rs"]
#[allow(dead_code, reason = "the tests of the binary use the rest")]
mod sandbox;
mod session;
mod simulator;
mod site;
mod stale_views;
#[path = "../../../maelstrom/tests/browser/student.rs"]
mod student;
mod systems;
#[path = "../../../tasks/tests/browser/tasks.rs"]
mod tasks;
mod untrusted;

use std::panic::{self, AssertUnwindSafe};
use std::process::ExitCode;
use std::time::Instant;

use testing::browser::BrowserKind;

use crate::cluster::Topology;
use crate::page::Page;

type Scenario = fn(&mut Topology, &mut Page);

const SCENARIOS: [(&str, Scenario); 10] = [
    ("every_view_is_readable_and_accessible_on_every_screen", appearance::test),
    ("overview_shows_all_processes_and_injects_faults_by_keyboard", overview::test),
    ("page_recovers_from_cut_responses_and_a_restart", outage::test),
    ("overlay_view_animates_requests_and_links_their_traces", overlay::test),
    ("raft_view_runs_commands_and_replays_elections", raft::test),
    ("chord_view_draws_lookups_with_exact_64_bit_ids", chord::test),
    ("tasks_view_filters_tasks_follows_output_and_edits_schedules", tasks::test),
    ("stale_views_are_not_drawn_as_violations", stale_views::test),
    ("untrusted_text_never_becomes_markup", untrusted::test),
    ("login_requires_the_token", session::test),
];

const EACH_PAGE: &str = "each_page_opens_without_errors";
const SIMULATOR: &str = "simulator_steps_through_lessons_and_takes_actions";
const LESSONS: &str = "every_step_of_every_lesson_is_in_its_picture";
const MAELSTROM: &str = "maelstrom_report_steps_through_the_run";
/// These need what `scripts/site` writes.
const SITE_IN_CHROMIUM: &str = "site_runs_the_lessons_in_chromium";
const SITE_IN_FIREFOX: &str = "site_runs_the_lessons_in_firefox";

fn main() -> ExitCode {
    let mut words: Vec<_> = std::env::args().skip(1).collect();
    let skips = words.extract_if(.., |word| word == "--skip").count() > 0;
    let of_system = |system| format!("one_screen_starts_uses_and_breaks_{system}");
    let mut names: Vec<_> = catalog::PANELS.iter().map(|panel| of_system(panel.system)).collect();
    names.extend(
        [EACH_PAGE, SIMULATOR, LESSONS, MAELSTROM, SITE_IN_CHROMIUM, SITE_IN_FIREFOX]
            .map(str::to_owned),
    );
    names.extend(SCENARIOS.map(|(name, _)| name.to_owned()));
    for word in &words {
        assert!(names.iter().any(|name| name.contains(word)), "{word} matches none of {names:?}");
    }
    let matches = |name: &str| words.iter().any(|word| name.contains(word));
    let is_wanted = |name: &str| words.is_empty() || matches(name) != skips;
    let mut page = Page::start(BrowserKind::Chromium);
    let mut results = Vec::new();
    let mut run_if_wanted = |name: &str, scenario: &dyn Fn(&mut Page)| {
        if is_wanted(name) {
            results.push(run(name, || scenario(&mut page)));
        }
    };
    run_if_wanted(EACH_PAGE, &|page| {
        systems::smoke_test(page);
        simulator::smoke_test(page);
        lessons::test(page, |name| lessons::SAMPLE.contains(&name));
    });
    for system in catalog::PANELS.iter().map(|panel| panel.system) {
        run_if_wanted(&of_system(system), &|page| systems::test(page, system));
    }
    run_if_wanted(SIMULATOR, &simulator::test);
    run_if_wanted(LESSONS, &|page| lessons::test(page, |_| true));
    run_if_wanted(MAELSTROM, &maelstrom::test);
    run_if_wanted(SITE_IN_CHROMIUM, &site::test);
    run_if_wanted(SITE_IN_FIREFOX, &|_| site::test(&mut Page::start(BrowserKind::Firefox)));
    let mut cluster = None;
    for (name, scenario) in SCENARIOS.iter().filter(|(name, _)| is_wanted(name)) {
        let cluster = cluster.get_or_insert_with(Topology::start);
        results.push(run(name, || {
            scenario(cluster, &mut page);
            page.assert_no_errors();
        }));
        cluster.heal_faults();
    }
    let passed = results.iter().filter(|has_passed| **has_passed).count();
    println!("{passed} passed, {} failed", results.len() - passed);
    if passed == results.len() && passed > 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs a scenario, prints its result, and returns whether it has passed.
fn run(name: &str, scenario: impl FnOnce()) -> bool {
    let started = Instant::now();
    // A panic prints the line of the step that failed.
    let has_passed = panic::catch_unwind(AssertUnwindSafe(scenario)).is_ok();
    let word = if has_passed { "ok" } else { "FAILED" };
    println!("{word:6} {:6.1} s  {name}", started.elapsed().as_secs_f64());
    has_passed
}
