//! The tests that every model has, and single runs that need more than a script can say.

use protocol::NodeId;
use raft_model::{RaftModel, SIMULATION};
use raft_protocol::{Config, Index};
use simulator::{Lesson, Run, Stop};

simulator::model_tests!(SIMULATION);

/// Setup parameters, followed by commands that make n1 the leader.
const ELECTION: &str =
    "nodes=3 jitter=0 election_min=900 election_max=2000; fire n1 Election; run 200ms";

/// The name of the invariant that a script violates.
fn violated(script: &str) -> Option<&'static str> {
    let (setup, commands) = script.split_once(';').expect("a setup and commands");
    let stop = Run::<RaftModel>::start(setup).and_then(|mut run| run.execute(commands)).err()?;
    let Stop::Violated(violation) = stop else { panic!("{stop}") };
    Some(violation.invariant.name)
}

#[test]
fn each_bug_violates_an_invariant_that_the_correct_algorithm_keeps() {
    let write = "partition n3; request n1 put x 1";
    let commit = format!("{write}; run 100ms");
    let elect_n3 = "kill n1; restart n2; heal; fire n3 Election; run 100ms";
    let lose_entry = format!("{write}; run 14ms; kill n2 after 2; run 16ms");
    for (bug, commands, invariant) in [
        ("read-locally", format!("{commit}; request n3 get x; run 50ms"), "No Stale Reads"),
        // No write is acknowledged before the read of n3 begins, but another read has seen it.
        (
            "read-locally",
            "partition n3; request n2 put x 1; run 50ms; request n1 get x; run 1ms; request n3 get \
             x; recover"
                .to_owned(),
            "Linearizability",
        ),
        ("vote-for-anyone", format!("{commit}; {elect_n3}"), "Leader Completeness"),
        ("persist-after-send", format!("{lose_entry}; {elect_n3}"), "Leader Completeness"),
        (
            "persist-after-send strict=1",
            "network sync=5000; request n1 transfer n2; run 100ms".to_owned(),
            "Persistence",
        ),
    ] {
        let script = format!("{ELECTION}; {commands}");
        assert_eq!(violated(&format!("bug={bug} {script}")), Some(invariant), "{bug}");
        assert_eq!(violated(&script), None, "{bug}");
    }
}

#[test]
fn simulated_nodes_have_the_settings_of_the_real_ones() {
    let me = NodeId(1);
    for (setup, config) in [("sync=1", Config::new(me)), ("textbook sync=1", Config::textbook(me))]
    {
        assert_eq!(Run::<RaftModel>::start(setup).unwrap().model().config(), &config);
    }
}

#[test]
fn strict_run_reports_a_second_vote_before_it_elects_a_second_leader() {
    let lesson = SIMULATION.all_lessons().find(|lesson| lesson.name == "forgotten-vote").unwrap();
    let script = Lesson::parse("", &lesson.script().replace("setup", "setup strict=1"));
    let (transcript, _) = SIMULATION.transcript(&script, false).unwrap();
    assert!(transcript.contains("Persistence. n2 changes its vote in term 1."), "{transcript}");
}

#[test]
fn page_gets_the_stored_values_and_the_answers_to_the_client() {
    let script = "setup textbook nodes=3; fire n1 Election; run 100ms; request n2 put x 0; request \
                  n1 put x 1; run 100ms; request n1 put x 2; run 1ms; restart n1";
    let events = format!("{:?}", SIMULATION.record(script, 0..200, || false).unwrap().events);
    for expected in [
        r#""values":["x=1"]"#,
        r#""text":"put x=0","answer":{"text":"try n1","is_error":true"#,
        r#""text":"put x=1","answer":{"text":"done","is_error":false"#,
        r#""text":"put x=2","answer":null"#,
        r#""text":"put x=2","answer":{"text":"no answer","is_error":true"#,
    ] {
        assert!(events.contains(expected), "no state has {expected}");
    }
}

#[test]
fn run_without_the_preconditions_of_a_guarantee_violates_nothing() {
    // The leader restores the only log that was lost.
    let wipe = "request n1 put x 1; run 100ms; wipe n2; run 1s; request n2 get x; recover";
    assert_eq!(violated(&format!("{ELECTION}; {wipe}")), None);
    assert_eq!(violated("nodes=3; latency n1 n2 9s; latency n1 n3 9s; run 9s; recover"), None);
    assert_eq!(violated("latency=2000; request n1 put x 1; recover"), None);
    assert_eq!(violated("jitter=0 election_max=150; recover"), None);
    let twice = "request n1 put x 1; request n2 put x 1; request n1 add n9; recover";
    assert_eq!(violated(&format!("{ELECTION}; {twice}")), None);
}

/// n2 wins term 4 without the entry from term 3, which n4 then commits in term 5 with n3 and n5.
/// n1 hears only from n2, and so gives up its copy of that entry until the partition heals.
#[test]
fn deposed_leader_may_overwrite_a_copy_that_the_commit_did_not_count() -> Result<(), Stop> {
    let setup = "textbook latency=1 jitter=0 election_min=1000 election_max=2000";
    let mut run = Run::<RaftModel>::start(setup)?;
    run.execute("log n1 1 3; log n2 1 2; log n3 1; log n4 1 3; log n5 1; term 3")?;
    run.execute("partition n1; fire n2 Election; run 2ms; partition n2")?;
    run.execute("fire n4 Election; run 10ms; request n4 put x 1; run 10ms")?;
    run.execute("heal; partition n1 n2; run 100ms")?;

    let terms_of_entry_2 = |run: &Run<RaftModel>| -> Vec<_> {
        run.cluster().nodes().map(|(_, raft)| raft.entry(Index(2)).unwrap().term.0).collect()
    };
    assert_eq!(terms_of_entry_2(&run), [2, 2, 3, 3, 3]);
    run.execute("heal; run 500ms")?;
    assert_eq!(terms_of_entry_2(&run), [3; 5]);
    Ok(())
}

/// The leader n1 is isolated, and clients read there after each write of its successor.
#[test]
fn lease_reads_are_stale_only_if_clocks_drift_too_much() {
    let round = |value| format!("request n2 put x {value}; run 10ms; request n1 get x;");
    let rounds: String = (0..60).map(round).collect();
    let first_violation = |drift| {
        (0..30).find_map(|seed| {
            violated(&format!(
                "nodes=3 latency=1 heartbeat=10 lease_reads=1 drift={drift} seed={seed}; run \
                 1s; request n2 transfer n1; run 200ms; partition n1; {rounds}"
            ))
        })
    };
    assert_eq!(first_violation(45_000), None);
    assert_eq!(first_violation(800_000), Some("No Stale Reads"));
}

#[test]
fn cluster_elects_a_leader_although_its_disks_are_slower_than_the_election_timeout() {
    for seed in 0..10 {
        // Every sync stalls, and so takes between 400 and 600 ms.
        let setup = format!("latency=1 jitter=0 sync=400 stalls=100 stall_max=600 seed={seed}");
        let mut run = Run::<RaftModel>::start(&setup).unwrap();
        run.execute("run 60s").unwrap();
        let stats = run.cluster().nodes().map(|(_, raft)| raft.stats());
        let leaders = stats.filter(|stats| stats.is_leader && 0 < stats.applied.0);
        assert_eq!(leaders.count(), 1, "seed {seed}");
    }
}

#[test]
fn invalid_setup_or_request_names_the_remedy() {
    for (script, error) in [
        ("setup election_min=500", "election_max must be at least election_min"),
        ("setup; request n1 fly", "expected put KEY VALUE"),
        ("setup; request n1 put x 1 if sunny", "expected put KEY VALUE"),
        ("setup; request n1 transfer n10", "expected a node from n1 to n9"),
        ("setup; request n1 session 1 retry", "this session is not open"),
        ("setup; request n1 get x; request n2 cancel 1", "no such request is pending at n2"),
        ("setup; request n1 revoke 1; request n1 grant 1 100", "choose another number"),
        ("setup; log n1 1 3 2", "terms never decrease along a log"),
        ("setup; log n1 1 1 3; log n2 1 2 3", "it shares entry 3 with n1"),
        ("setup; log n1 1 3; term 2", "n1 has an entry from a later term"),
        ("setup; run 1ms; log n1 1", "directly after the setup"),
        ("setup nodes=8; add; add", "this run cannot have more nodes"),
    ] {
        let actual = SIMULATION.record(script, 0..100, || false).unwrap_err();
        assert!(format!("{actual:#}").contains(error), "{actual:#}");
    }
}
