//! Tests the overlay in the simulator.

use overlay_model::{OverlayModel, SIMULATION};
use simulator::{Model as _, Run, Stop};

simulator::model_tests!(SIMULATION);

fn run(setup: &str, commands: &str) -> Result<(), Stop> {
    Run::<OverlayModel>::start(setup)?.execute(commands)
}

#[test]
fn each_bug_violates_an_invariant_that_the_correct_algorithm_keeps() {
    for (bug, commands, invariant) in [
        ("no-deadline", "request A process; run 1ms; drop A to B", "Response by the Deadline"),
        ("stay-down", "partition C; run 1s; heal; request A process", "Neighbors Return"),
        ("old-configuration", "request A process", "No Silent Gaps"),
    ] {
        let commands = format!("{commands}; run 1s; recover");
        let stop = run(&format!("bug={bug}"), &commands).unwrap_err().to_string();
        assert!(stop.starts_with(&format!("Violated: {invariant}.")), "{bug}: {stop}");
        run("", &commands).unwrap();
    }
}

#[test]
fn extreme_setups_and_actions_raise_no_false_alarm() {
    let commands = "request A count a bb ccc é d; request B count x; request D process; run 15ms; \
                    fire A Heartbeat; pause A B C D E F; run 2s; resume A B C D E F; \
                    request E leave; request A process; run 100ms; kill A B C D; recover";
    for setup in ["", "latency=5000", "loss=100", "drift=900000", "work=60000 deadline=60000"] {
        run(setup, commands).unwrap_or_else(|stop| panic!("{setup}: {stop}"));
    }
}

#[test]
fn stalled_worker_is_named_to_every_client_of_ordinary_traffic() {
    let requests = "request A count bytes=16000 timeout=2000ms faulty=F; run 100ms; ".repeat(40);
    let mut run = Run::<OverlayModel>::start("active_limit=100").unwrap();
    run.execute(&format!("request F work 60000ms; {requests} run 2s")).unwrap();
    assert_eq!(run.model().counts().of("incomplete"), 40);
}

#[test]
fn invalid_requests_are_rejected() {
    for words in ["", "process blue", "count bytes=4000001", "work 61000ms", "count hops=G", "x=1"]
    {
        assert!(matches!(run("", &format!("request A {words}")), Err(Stop::Invalid(_))), "{words}");
    }
    assert!(matches!(run("", "request E count one team=green"), Err(Stop::Invalid(_))));
}
