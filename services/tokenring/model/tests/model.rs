//! The tests that every model has, plus scripts that show when the invariants hold and when they
//! fail.

use simulator::Lesson;
use simulator::testing::seeds;
use tokenring_model::SIMULATION;

simulator::model_tests!(SIMULATION);

fn run(script: &str) -> String {
    SIMULATION.transcript(&Lesson::parse("", script), false).expect("the script is valid").0
}

#[test]
fn each_guarantee_fails_with_a_bug_and_holds_without() {
    for (bug, commands, invariant) in [
        (
            "regenerate-alone",
            "request n1 lock Ann 10ms;run 300ms;partition n1;run 6s;request n1 lock Eve;\
             request n2 lock Bob;run 1s",
            "Mutual Exclusion",
        ),
        (
            "regenerate-alone",
            "request n1 lock Ann;run 1s;partition n1;run 7s;request n2 lock Bob 10ms;run 1s;\
             request n1 lock Eve;run 1s",
            "Fencing Order",
        ),
        (
            "forget-round",
            "run 3s;request n1 lock Ann;run 1s;restart n1 n2 n3;run 1s;request n1 lock Bob;run 6s",
            "One Token per Round",
        ),
    ] {
        let broken = run(&format!("setup nodes=3 bug={bug};{commands}"));
        assert!(broken.contains(&format!("Violated: {invariant}.")), "{bug}: {broken}");
        let correct = run(&format!("setup nodes=3;{commands}"));
        assert!(correct.contains("grants Bob") && !correct.contains("Violated"), "{correct}");
    }
}

#[test]
fn invariants_hold_with_the_faults_of_the_page() {
    for seed in 0..20 {
        let round = |at: u64| {
            let one = (seed + at) % 5 + 1;
            let other = (seed + 3 * at) % 5 + 1;
            format!(
                "request n{one} lock A{at};run 300ms;partition n{one} n{other};pause n{one};\
                 request n{other} lock B{at};run {}s;restart n{other};run 1ms;\
                 fire n{other} TokenLost;resume n{one};run 2s;heal;run 3s",
                at % 6
            )
        };
        let rounds: Vec<_> = (0..8).map(round).collect();
        let lines = run(&format!("setup seed={seed} loss=5;{};recover", rounds.join(";")));
        assert!(lines.contains("grants") && !lines.contains("Violated"), "{seed}: {lines}");
    }
}

/// The token is lost on its way, so each node takes the other for its last holder. Both then start
/// their next election at the same moment.
#[test]
fn candidates_that_disagree_about_the_last_holder_do_not_split_the_vote_forever() {
    let lines = run("setup nodes=2 heartbeat=100 timeout=900 latency=2 jitter=0;run 526ms;\
         partition n1;run 5s;heal;fire n1 TokenLost;fire n2 TokenLost;run 100ms;recover");
    assert!(lines.contains("does not vote for") && !lines.contains("Violated"), "{lines}");
}

#[test]
fn first_election_succeeds_on_long_links() {
    let lines = run("setup nodes=4 latency=100 jitter=0;request n1 lock Ann;until grants Ann;\
         kill n1;until creates");
    assert_eq!(lines.matches("requests votes").count(), 1, "{lines}");
}

#[test]
fn idle_token_avoids_an_unreliable_node_until_it_has_recovered() {
    let no_majority = "partition n2 to n1;partition n1 to n3;run 20s";
    // Ann keeps the token at n1's predecessor, which therefore notices both lapses.
    let lapse = "partition n1;run 1200ms;heal;run 600ms";
    let two_lapses = format!("request n4 lock Ann;until grants Ann;{lapse};{lapse}");
    for fault in [no_majority, &two_lapses] {
        let lines = run(&format!("setup nodes=4;run 1s;{fault};skip 1ms MARK;run 5s;heal;run 20s"));
        let (_, later) = lines.rsplit_once("MARK").unwrap();
        let (avoided, recovered) = later.split_once("All partitions heal").unwrap();
        assert!(avoided.contains("idle token") && !avoided.contains("token to n1"), "{lines}");
        assert!(recovered.contains("idle token to n1"), "{lines}");
    }
}

#[test]
fn lock_that_is_expired_early_goes_to_the_next_client() {
    let lines =
        run("setup;request n1 lock Ann;until grants Ann;request n2 lock Bob;fire n1 Lock;run 1s");
    assert!(lines.contains("grants Bob") && !lines.contains("Violated"), "{lines}");
}

#[test]
fn violation_after_the_loss_of_all_disks_is_explained() {
    let lines = run("setup nodes=3;request n1 lock Ann;until grants Ann;wipe n1 n2 n3;run 1s;\
         request n2 lock Bob;run 1s;recover");
    assert!(lines.contains("Violated: One Token per Round."), "{lines}");
    assert!(lines.contains("this run wiped too many disks"), "{lines}");
}

/// A run beyond the limits would pass whatever the algorithm does.
#[test]
fn random_tests_stay_within_the_limits() {
    for test in SIMULATION.tests() {
        let counts = SIMULATION.test(test.name, seeds(20)).unwrap().unwrap();
        assert_eq!(counts.of("runs beyond the limits"), 0, "{}", test.name);
    }
}

#[test]
fn network_that_is_too_slow_for_the_heartbeat_is_rejected() {
    let error = SIMULATION.record("setup latency=126", 0..1, || false).unwrap_err();
    assert!(error.to_string().contains("at least four times latency"), "{error}");
}

#[test]
fn parts_of_the_lock_are_rejected_without_regeneration() {
    for part in ["skipping=1", "majority=1", "leases=1", "requests=1", "bug=forget-round"] {
        let error = SIMULATION.record(&format!("setup textbook {part}"), 0..1, || false);
        assert!(error.unwrap_err().to_string().contains("add regeneration=1"), "{part}");
    }
}

/// Golden files accept any run that lacks an addition, so they would not notice a pair whose first
/// run stops failing, or whose second one starts to.
#[test]
fn lesson_of_an_addition_fails_without_it_and_holds_with_it() {
    for (name, invariant) in [
        ("regeneration", "Liveness"),
        ("majority", "Mutual Exclusion"),
        ("leases", "Mutual Exclusion"),
        ("fencing", "No Stale Write"),
    ] {
        let lesson = SIMULATION.all_lessons().find(|lesson| lesson.name == name).unwrap();
        let runs = lesson.runs();
        let without = run(&runs[0].script());
        assert!(without.contains(&format!("Violated: {invariant}.")), "{name}: {without}");
        let with = run(&runs[1].script());
        assert!(!with.contains("Violated"), "{name}: {with}");
    }
}
