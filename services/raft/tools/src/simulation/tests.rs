//! Tests Raft in the simulator, and with it the commands that every algorithm has.

use serde_json::Value;
use stepper::Lesson;

use super::SIMULATION;

/// The sentences of a script, with the routine ones.
fn run(script: &str) -> String {
    let (transcript, _) = Lesson::parse("", script).transcript(&SIMULATION, true).unwrap();
    transcript.split_once("---\n").unwrap().1.to_owned()
}

fn events(script: &str, from: usize, to: usize) -> Vec<Value> {
    let events = SIMULATION.record(script, from..to).unwrap().events;
    events
        .iter()
        .map(|it| serde_json::from_str(&serde_json::to_string(it).unwrap()).unwrap())
        .collect()
}

#[test]
fn lessons_match_their_runs() {
    stepper::assert_lessons_match(&SIMULATION, env!("CARGO_MANIFEST_DIR"));
}

#[test]
fn each_bug_has_a_counterexample_that_can_be_opened() {
    stepper::assert_tests_can_be_opened(&SIMULATION);
}

#[test]
fn script_that_is_cut_at_an_event_repeats_the_run_up_to_it() {
    let commands =
        ["setup loss=10", "until becomes leader", "partition n1 n2", "run 400ms", "heal"];
    let whole = events(&commands.join(";"), 0, 200);
    assert_eq!(whole[150..], events(&commands.join(";"), 150, 200)[..]);
    let sentences =
        |events: &[Value]| events.iter().map(|it| it["text"].to_string()).collect::<Vec<_>>();
    for (index, event) in whole.iter().enumerate().filter(|(_, it)| it["node"].is_string()) {
        let done = &commands[..event["done"].as_u64().unwrap() as usize];
        let cut =
            events(&format!("{};step {};crash n1", done.join(";"), event["steps"]), 0, index + 2);
        assert_eq!(sentences(&cut[..=index]), sentences(&whole[..=index]));
        assert_eq!(cut[index + 1]["text"], "n1 crashes");
    }
}

#[test]
fn parts_of_a_run_fit_together_wherever_they_end() {
    let script = "setup;step 3;skip 500ms;crash n1;skip 10ms";
    let whole = events(script, 0, 12);
    for end in 0..10 {
        let part = events(script, 0, end);
        assert_eq!(part[..], whole[..part.len()], "{end}");
    }
}

#[test]
fn message_can_be_dropped_delayed_duplicated_and_delivered() {
    let arrivals = |action: &str| {
        let script = format!(
            "setup nodes=3 jitter=0 election_min=900 election_max=900;fire n1 Election;step \
             1;{action};run 100ms"
        );
        let lines = run(&script);
        let arrivals = lines.lines().filter(|line| line.contains("n2 would"));
        arrivals.map(|line| line.split_whitespace().next().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(arrivals("run 0ms"), ["15"]);
    assert_eq!(arrivals("drop m1"), [""; 0]);
    assert_eq!(arrivals("delay n1 to n2 10ms"), ["25"]);
    assert_eq!(arrivals("duplicate m1"), ["15", "15"]);
    assert_eq!(arrivals("deliver m1"), ["0"]);
    assert_eq!(arrivals("pause n2;run 20ms;resume n2"), ["20"]);
    assert_eq!(arrivals("pause n2;run 20ms;drop m1;resume n2"), [""; 0]);
}

#[test]
fn each_bug_violates_an_invariant_that_the_correct_algorithm_keeps() {
    let start = "nodes=3 jitter=0 election_min=900 election_max=2000;fire n1 Election;run 200ms";
    let stale = "partition n3;request n1 put x 1;run 100ms";
    for (bug, commands, invariant) in [
        ("read-locally", format!("{stale};request n3 get x;run 50ms"), "No Stale Reads"),
        (
            "vote-for-anyone",
            format!("{stale};crash n1;restart n2;heal;fire n3 Election;run 100ms"),
            "Leader Completeness",
        ),
        (
            "persist-after-send",
            "partition n3;request n1 put x 1;run 14ms;crash n2 after 2;run 16ms;crash n1;restart \
             n2;heal;fire n3 Election;run 100ms"
                .to_owned(),
            "Leader Completeness",
        ),
    ] {
        let broken = run(&format!("setup bug={bug} {start};{commands}"));
        assert!(broken.contains(&format!("Violated: {invariant}.")), "{bug}: {broken}");
        let correct = run(&format!("setup {start};{commands}"));
        assert!(!correct.contains("Violated"), "{bug}: {correct}");
    }
}

#[test]
fn invariants_hold_in_runs_with_many_faults() {
    for seed in 0..20 {
        let round = |at: u64| {
            let one = (seed + at) % 5 + 1;
            let other = (seed + 3 * at) % 5 + 1;
            format!(
                "request n{one} put x {at};partition n{one} n{other};run 40ms;restart \
                 n{other};run 350ms;request n{other} get x;request n{one} snapshot;heal;run 90ms"
            )
        };
        let rounds: Vec<_> = (0..8).map(round).collect();
        let lines = run(&format!("setup seed={seed} loss=5;{}", rounds.join(";")));
        assert!(lines.contains("commits") && !lines.contains("Violated"), "{seed}: {lines}");
    }
}

#[test]
fn invalid_script_names_the_command_and_the_remedy() {
    let long = format!("setup;request n1 put x {}", "y".repeat(300));
    let many = "setup;".repeat(3_000);
    let flood = format!("setup;until times out;{}", "duplicate n2 to n1;".repeat(40));
    for (script, error) in [
        (flood.as_str(), "more than 2000 messages are on their way"),
        ("run 1s", "`run 1s`: a script begins with `setup`"),
        ("setup nodes=10", "`setup nodes=10`: nodes must be 1 to 9"),
        ("setup colour=1", "there is no parameter colour; use bug, nodes"),
        ("setup bug=none", "the bugs are persist-after-send"),
        ("setup test", "add bug=NAME"),
        ("setup election_min=500", "election_max must be at least election_min"),
        ("setup;run 1h", "`run 1h`: 1h is no duration"),
        ("setup;run 99999s", "a run lasts at most 1800 s"),
        ("setup;jump", "`jump`: this is no command"),
        ("setup;crash n7", "`crash n7`: there is no node n7; the nodes are n1, n2"),
        ("setup;crash n1;pause n1", "`pause n1`: n1 is down; restart it"),
        ("setup;fire n1 Heartbeat", "the armed timers of n1 are Election"),
        ("setup;drop m1", "no such message is on its way"),
        ("setup;request n1 fly", "write put KEY VALUE"),
        ("setup nodes=8;add;add", "this run cannot have more nodes"),
        ("setup nodes=1;until never", "no step says this within 120 s"),
        (&long, "a request has at most 200 bytes"),
        (&many, "a script has at most 2000 commands"),
    ] {
        let actual = SIMULATION.record(script, 0..10_000).unwrap_err();
        assert!(actual.contains(error), "{actual}");
    }
}

#[test]
fn endless_run_stops_at_a_limit() {
    let end = |script| SIMULATION.record(script, usize::MAX - 1..usize::MAX).unwrap().end.unwrap();
    assert!(end("setup nodes=1 heartbeat=5").contains("its limit of"));
    assert!(end("setup nodes=1;crash n1").contains("Nothing more happens"));
}
