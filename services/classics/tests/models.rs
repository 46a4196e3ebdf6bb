//! The tests that every model has, for each topic, and those that no golden script can express.

use simulator::Simulation;

mod vector_clocks {
    simulator::model_tests!(classics::vector_clocks::SIMULATION, "vector_clocks");
}

mod snapshots {
    simulator::model_tests!(classics::snapshots::SIMULATION, "snapshots");
}

mod quorums {
    simulator::model_tests!(classics::quorums::SIMULATION, "quorums");
}

mod two_phase_commit {
    simulator::model_tests!(classics::two_phase_commit::SIMULATION, "two_phase_commit");
}

mod paxos {
    simulator::model_tests!(classics::paxos::SIMULATION, "paxos");
}

fn assert_fails(simulation: &Simulation, script: &str, expected: &str) {
    let error = simulation.record(script, 0..1_000, || false).map(drop).expect_err(script);
    assert!(error.to_string().contains(expected), "{error}");
}

#[test]
fn impossible_diagram_is_explained() {
    let deadlock = "setup; request n1 send x to n2, receive b, send a to n2; \
                    request n2 receive a, send b to n1";
    let stuck = "n1 still has to `receive b` and n2 still has to `receive a`; the run is stuck";
    let sent = "setup; request n1 local a, send m to n2; run 1s";
    for (script, expected) in [
        (format!("{deadlock}; run 5ms; timestamps"), "; use `run 5s`"),
        (format!("{deadlock}; run 5s; timestamps"), stuck),
        (format!("{deadlock}; recover"), stuck),
        (format!("{sent}; request n2 local c, receive m"), "n2 has already received m"),
        (format!("{sent}; cut a send(m)"), "name only the last of n1's events"),
        ("setup causal=1; request n1 broadcast a, receive a".to_owned(), "its own broadcast"),
    ] {
        assert_fails(&classics::vector_clocks::SIMULATION, &script, expected);
    }
}

#[test]
fn misordered_write_is_explained() {
    let script = "setup; request c1 write 1 to n1 at 1";
    assert_fails(&classics::quorums::SIMULATION, script, "as in `write 5 at 1 to n1`");
}

#[test]
fn violation_lists_the_events_that_cause_it() {
    for (simulation, lesson, cause) in [
        (&classics::snapshots::SIMULATION, "challenge", "n2 receives $30"),
        (&classics::snapshots::SIMULATION, "fifo", "n1 sends $30"),
        (&classics::quorums::SIMULATION, "write-back", "c1 is asked to write 5"),
        (&classics::quorums::SIMULATION, "write-back", "n1 stores 5"),
        (&classics::paxos::SIMULATION, "challenge", "n1 accepts (1.1, X)"),
    ] {
        let lesson = simulation.all_lessons().find(|each| each.name == lesson).unwrap();
        let recording = simulation.record(&lesson.runs()[0].script(), 0..1_000, || false).unwrap();
        let causes = recording.violation.unwrap().causes;
        let events: Vec<_> = causes.iter().map(|index| &recording.events[*index]).collect();
        assert!(format!("{events:?}").contains(cause), "{cause} is not among {events:?}");
    }
}
