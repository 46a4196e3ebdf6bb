//! The script language, and the events that the page receives.

use std::ops::Range;

use serde_json::{Value, json};
use simulator::{Lesson, Recording, Run, Setup};

use crate::ms;
use crate::relay::{Relays, SIMULATION};

fn transcript(script: &str) -> String {
    let (text, _) = SIMULATION.transcript(&Lesson::parse("", script), false).expect("it is valid");
    text.split_once("---\n").expect("it has commands").1.to_owned()
}

fn record(script: &str, events: Range<usize>) -> anyhow::Result<Recording> {
    SIMULATION.record(script, events, || false)
}

fn events(script: &str, range: Range<usize>) -> Vec<Value> {
    record(script, range).expect("it is valid").events.iter().map(|event| json!(event)).collect()
}

/// The times at which n2 receives a number that n1 sends at time zero.
fn arrivals(actions: &str) -> Vec<u64> {
    let text = transcript(&format!("setup jitter=0;request n1 7;step 1;{actions};run 100ms"));
    let lines = text.lines().filter(|line| line.contains("n2 receives Number(7) from n1"));
    lines.map(|line| line[..6].trim().parse().expect("a time")).collect()
}

#[test]
fn message_can_be_dropped_delayed_duplicated_and_delivered() {
    assert_eq!(arrivals("run 0ms"), [20]);
    assert_eq!(arrivals("drop m1"), [0; 0]);
    assert_eq!(arrivals("delay n1 to n2 10ms"), [30]);
    assert_eq!(arrivals("duplicate m1"), [20, 20]);
    assert_eq!(arrivals("deliver m1"), [0]);
    assert_eq!(arrivals("pause n2;run 30ms;resume n2"), [30]);
    assert_eq!(arrivals("pause n2;run 30ms;drop m1;resume n2"), [0; 0]);
}

#[test]
fn link_can_have_its_own_latency() {
    let sent_again = |latency| arrivals(&format!("drop m1;{latency};request n1 7"));
    assert_eq!(sent_again("latency n1 to n2 7ms"), [7]);
    assert_eq!(sent_again("latency n2 to n1 7ms"), [20]);
    assert_eq!(sent_again("latency n2 n1 7ms"), [7]);
    assert!(record("setup;latency n1 n2 0ms", 0..9).is_err());
}

#[test]
fn message_overtakes_another_unless_reordering_is_off() {
    assert_eq!(arrivals("network latency=5;request n1 7"), [5, 20]);
    assert_eq!(arrivals("network latency=5 reorder=0;request n1 7"), [20, 20]);
}

#[test]
fn heal_ends_only_the_partitions_that_it_names() {
    assert_eq!(arrivals("partition n2;heal"), [20]);
    assert_eq!(arrivals("partition n2;heal n2"), [20]);
    assert_eq!(arrivals("partition n2;heal n3"), [0; 0]);
    assert_eq!(arrivals("partition n2;heal n1 to n2"), [20]);
    assert_eq!(arrivals("partition n2;heal n2 to n1"), [0; 0]);
    assert_eq!(arrivals("kill n2;heal"), [0; 0]);
}

#[test]
fn recover_ends_all_faults() {
    assert_eq!(arrivals("network loss=100;request n1 7"), [20]);
    for faults in ["kill n2", "pause n2", "partition n2", "kill n2 after 0", "network loss=100"] {
        assert_eq!(arrivals(&format!("{faults};recover;request n1 7")), [20, 20], "{faults}");
    }
}

#[test]
fn restart_keeps_the_disk_and_wipe_does_not() {
    let view = |action| transcript(&format!("setup;request n1 7;step 1;{action};step 1;view n1"));
    assert!(view("restart n1").ends_with("n1: [7].\n"));
    assert!(view("kill n1;start n1").ends_with("n1: [7].\n"));
    assert!(view("wipe n1").ends_with("n1: [].\n"));
}

#[test]
fn kill_in_a_step_names_the_effects_that_it_prevents() {
    let kill = |count| transcript(&format!("setup;kill n1 after {count};request n1 7;step 1"));
    let both = "before it can finish writing to its disk or send Number to n2 and n3.\n";
    assert!(kill(0).ends_with(both));
    assert!(kill(2).ends_with("n1 is killed before it can send Number to n3.\n"));
    assert!(kill(3).ends_with("n1 is killed.\n"));
}

#[test]
fn messages_counts_lost_messages_but_no_duplicates_or_unsent_ones() {
    let faults = "setup duplication=100;partition n3;request n1 7;step 1;kill n1 after 2";
    let text = transcript(&format!("{faults};request n1 8;run 1s;messages"));
    assert!(text.ends_with("Messages sent so far: 3 (3 Number).\n"), "{text}");
}

#[test]
fn given_sets_a_state_that_may_be_unreachable() {
    let text = transcript("setup;given n2 5;request n1 13;run 1s");
    assert!(text.contains("set by hand, and may be unreachable: n2 [5].\n"), "{text}");
    assert!(text.contains("Broken assumption: The starting state was set by hand"), "{text}");
}

#[test]
fn wiping_an_empty_disk_breaks_no_assumption() {
    let text = transcript("setup;wipe n2;request n1 13;run 1s");
    assert!(text.ends_with("Violated: Luck. n2 receives 13.\n"), "{text}");
}

#[test]
fn failed_recovery_has_its_own_sentence() {
    let text = transcript("setup;request n1 404;step 1;recover");
    assert!(text.contains("have time to recover.\nViolated: Luck."), "{text}");
}

#[test]
fn run_is_idle_when_the_last_message_has_arrived() {
    let mut run = Run::<Relays>::start("nodes=2 jitter=0").expect("it is valid");
    run.execute("request n1 7;step 1;delay m1 400s;kill n1 n2").expect("it is valid");
    assert_eq!(run.cluster().longest_delay(), ms(400_020));
    run.run_until_idle().expect("no timer is armed");
    assert_eq!(run.now(), ms(400_020));
}

#[test]
fn show_chooses_the_detail_of_a_transcript() {
    let text = |detail| transcript(&format!("setup;show {detail};request n1 7;run 5ms"));
    let step = "n1 receives the request 7, and sends Number(7) to n2 and n3.\n";
    assert!(text("sentences").ends_with(step));
    assert!(text("actions").ends_with("A client sends n1 a request: 7.\n"));
    assert!(text("effects").contains(&format!("{step}{:13}persist 7\n", "")));
    assert!(text("routine").ends_with("n3 handles its Tick timer.\n"));
}

#[test]
fn textbook_turns_off_the_additions_that_the_setup_does_not_name() {
    let is_on = |words: &[&str]| Setup::parse::<Relays>(words).expect("valid").is_on("disk");
    assert!(is_on(&[]));
    assert!(!is_on(&["textbook"]));
    assert!(is_on(&["disk=1", "textbook"]));
}

#[test]
fn second_setup_of_a_lesson_begins_another_run() {
    let run = |setup| format!("{setup};request n1 7;step 1;restart n1;step 1;view n1");
    let text = format!("# Disks\n\n{}\n\n# With one.\n{}", run("setup textbook"), run("setup"));
    let (text, _) = SIMULATION.transcript(&Lesson::parse("", &text), false).expect("it is valid");
    let (first, second) = text.split_once("# With one.").expect("it keeps the narration");
    assert!(first.ends_with("n1: [].\n\n") && second.ends_with("n1: [7].\n"), "{text}");
}

#[test]
fn failed_assertion_ends_the_run_as_a_violation() {
    let text = transcript("setup;request n1 666;run 1s");
    assert!(text.contains("Violated: The assertions of the algorithm."), "{text}");
    assert!(text.ends_with("an assertion failed: the number is fatal.\n"), "{text}");
}

#[test]
fn script_that_is_cut_at_an_event_repeats_the_run_up_to_it() {
    let commands =
        ["setup loss=10", "request n1 7", "until receives Num", "partition n2", "run 99ms"];
    let whole = events(&commands.join(";"), 0..100);
    assert_eq!(whole[70..], events(&commands.join(";"), 70..100)[..]);
    let sentences =
        |events: &[Value]| events.iter().map(|event| event["text"].to_string()).collect::<Vec<_>>();
    for (index, event) in whole.iter().enumerate().filter(|(_, event)| event["node"].is_string()) {
        let done = commands[..event["done"].as_u64().expect("a number") as usize].join(";");
        let cut = events(&format!("{done};step {};kill n1", event["steps"]), 0..index + 2);
        assert_eq!(sentences(&cut[..=index]), sentences(&whole[..=index]));
        assert_eq!(cut[index + 1]["text"], "n1 is killed");
    }
}

#[test]
fn parts_of_a_run_fit_together_wherever_they_end() {
    let script = "setup;step 3;skip 500ms;kill n1;skip 10ms";
    let whole = events(script, 0..12);
    for end in 0..10 {
        let part = events(script, 0..end);
        assert_eq!(part[..], whole[..part.len()], "{end}");
    }
}

#[test]
fn invalid_script_names_the_command_and_the_remedy() {
    let long = format!("setup;request n1 {}", "1".repeat(300));
    let many = "setup;".repeat(30_000);
    let flood = format!("setup;request n1 7;step 1;{}", "duplicate n1 to n2;".repeat(40));
    for (script, error) in [
        (flood.as_str(), "more than 2000 messages are already in flight"),
        ("run 1s", "`run 1s`: a script must begin with `setup`"),
        ("setup nodes=10", "`setup nodes=10`: nodes must be between 1 and 9"),
        ("setup nodes=4", "`setup nodes=4`: four is unlucky"),
        ("setup color=1", "unknown parameter 'color': expected one of bug, nodes"),
        ("setup bug=any", "unknown bug 'any' (available: none)"),
        ("setup;network nodes=2", "expected NAME=NUMBER, where NAME is one of latency"),
        ("setup;run 1h", "`run 1h`: invalid duration '1h'"),
        ("setup;run 99999s", "a run can last at most 1800 s"),
        ("setup;jump", "`jump`: unknown command"),
        ("setup;kill n7", "`kill n7`: unknown node 'n7'; the nodes are n1, n2"),
        ("setup;kill n1;pause n1", "`pause n1`: n1 is down; start it"),
        ("setup;restart n1;request n1 7", "n1 is still starting; add `step 1` first"),
        ("setup;start n1", "n1 is already running"),
        ("setup;fire n1 Heartbeat", "n1 has no armed timer 'Heartbeat' (armed timers: Tick"),
        ("setup;drop m1", "no such message is in flight"),
        ("setup;request n1 fly", "expected a number"),
        ("setup;given n1 100", "expected a number from 0 to 99, but found '100'"),
        ("setup;given n1 5;given n1 6", "n1 has already been given a state"),
        ("setup;request n1 7;given n1 5", "must come before the first request"),
        ("setup nodes=8;add;add", "this run cannot have more nodes"),
        ("setup nodes=1;until never", "no step mentions this text within 120 s; the text must"),
        (&long, "a request is limited to 200 bytes"),
        (&many, "a script is limited to 20000 commands"),
    ] {
        let actual = record(script, 0..100_000).expect_err(error).to_string();
        assert!(actual.contains(error), "{actual}");
    }
}

#[test]
fn transcript_keeps_the_events_before_a_failed_command() {
    let lesson = Lesson::parse("", "setup;kill n1;kill n7\n\n# Never reached.\nrun 1s");
    let mut text = String::new();
    let error = SIMULATION.write_transcript(&lesson, false, &mut text).expect_err("n7 is unknown");
    assert!(error.to_string().starts_with("`kill n7`: unknown node"), "{error}");
    assert!(text.ends_with("n1 is killed.\n"), "{text}");
}

#[test]
fn endless_run_stops_at_a_limit() {
    let last = || usize::MAX - 1..usize::MAX;
    let end = |recording: anyhow::Result<Recording>| recording.unwrap().end.unwrap();
    assert!(end(record("setup nodes=1", last())).contains("its limit of 200000 events"));
    assert!(end(record("setup nodes=1;kill n1", last())).contains("Nothing more happens"));
    assert!(end(SIMULATION.record("setup", last(), || true)).contains("computing time"));
}
