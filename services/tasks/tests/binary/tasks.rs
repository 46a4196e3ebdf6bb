//! The parts of the task system that depend on this binary's allocator, terminal and settings.

use std::io::Read as _;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Stdio;

use chassis::platform::{Signal, send_signal};

use crate::console::{Console, assert_demands_certificate};
use crate::sandbox::{Sandbox, eventually};

const WARNING: &str = "Every local user";

#[test]
fn configured_token_is_required_by_clients_and_the_console() {
    let mut sandbox = Sandbox::new();
    sandbox.set("ENSEMBLE_OTHER_USERS", "on");
    assert_eq!(sandbox.succeed(&["up", "tasks", "--detach"]).matches(WARNING).count(), 1);
    sandbox.set("TASKS_TOKEN", "a secret token");
    let expected = "console is running with a different value for TASKS_TOKEN";
    sandbox.fail_with(&["up", "tasks", "--detach"], 1, expected);
    sandbox.succeed(&["down"]);
    assert!(!sandbox.succeed(&["up", "tasks", "--detach"]).contains(WARNING));
    let variables = sandbox.succeed(&["tasks", "--timeout", "60", "run", "--", "env"]);
    assert!(variables.contains("TASK_ID") && !variables.contains("a secret token"), "{variables}");
    assert_eq!(Console::of(&sandbox).get("/history").0, 401);
    sandbox.variables.pop();
    sandbox.fail_with(&["tasks", "--timeout", "60", "list"], 1, "Bearer $TASKS_TOKEN");
    for private in ["logs", "volumes", "volumes/tasks/tasks.db"] {
        let file = sandbox.path().join(".ensemble").join(private).metadata().expect("it exists");
        assert_eq!(file.permissions().mode() & 0o077, 0, "{private}");
    }
}

#[test]
fn worker_without_a_master_is_not_healthy() {
    let sandbox = Sandbox::running(&["tasks"]);
    let is_healthy = || sandbox.run(&["health", "tasks-worker-1"]).status.success();
    sandbox.succeed(&["stop", "tasks-master"]);
    eventually("it is not ready", || (!is_healthy()).then_some(()));
    let remedy = "run `ensemble start tasks-master`";
    eventually("ps explains it", || sandbox.succeed(&["ps"]).contains(remedy).then_some(()));
    sandbox.fail_with(&["tasks", "check"], 4, remedy);
    sandbox.succeed(&["start", "tasks-master"]);
    eventually("it is ready again", || is_healthy().then_some(()));
}

#[test]
fn master_stops_after_its_workers_have_finished() {
    let sandbox = Sandbox::running(&["tasks"]);
    let started = sandbox.path().join("started");
    let log = sandbox.home().join("logs/tasks-master.log");
    let command = format!("touch {}; sleep 2", started.display());
    sandbox.succeed(&["tasks", "--timeout", "60", "submit", "--", &command]);
    eventually("the task runs", || started.exists().then_some(()));
    sandbox.succeed(&["down", "--timeout", "120"]);
    let log = std::fs::read_to_string(log).expect("the master has a log");
    assert!(log.contains("a task has ended") && log.contains("succeeded"), "{log}");
}

#[test]
fn rest_demands_a_certificate_with_tls() {
    let mut sandbox = Sandbox::new();
    sandbox.succeed(&["certs"]);
    sandbox.up(&["tasks", "--tls"]);
    let rest: SocketAddr = sandbox.address("TASKS_REST").parse().expect("an address");
    assert_demands_certificate(&sandbox, rest.port());
}

#[test]
fn task_runs_within_a_memory_limit_until_its_client_is_gone() {
    let mut sandbox = Sandbox::new();
    sandbox.set("TASKS_MEMORY_MIB", "256");
    sandbox.up(&["tasks"]);
    let endless = "while :; do ulimit -H -d; sleep 0.1; done";
    for (earlier, is_terminated) in [false, true].into_iter().enumerate() {
        let mut run = sandbox.command(&["tasks", "--timeout", "60", "run", "--", endless]);
        let mut run = run.stdout(Stdio::piped()).spawn().expect("started");
        let mut output = run.stdout.take().expect("piped");
        let mut kibibytes = [0; 6];
        output.read_exact(&mut kibibytes).expect("output");
        assert_eq!(&kibibytes, b"262144");
        if is_terminated {
            send_signal(run.id(), Signal::Terminate).expect("it runs");
        } else {
            drop(output);
        }
        eventually("the task is cancelled", || {
            let tasks = sandbox.succeed(&["tasks", "--timeout", "60", "list"]);
            let cancelled = tasks.lines().filter(|line| line.contains("cancelled"));
            (cancelled.count() > earlier).then_some(())
        });
        run.wait().expect("it ends");
    }
}

#[test]
fn task_gets_the_users_locale_and_no_other_variable() {
    let mut sandbox = Sandbox::new();
    sandbox.set("LANG", "C.UTF-8");
    sandbox.set("PASSWORD", "secret");
    sandbox.up(&["tasks", "--nodes", "1"]);
    assert_eq!(sandbox.succeed(&["tasks", "run", "--", "echo $LANG/$PASSWORD"]), "C.UTF-8/\n");
}

#[test]
fn crontab_needs_a_time_zone_unless_the_machines_has_a_name_or_is_utc() {
    let mut sandbox = Sandbox::running(&["tasks", "--nodes", "1"]);
    sandbox.write("crontab", "0 3 * * * /bin/true\n");
    let import = ["tasks", "schedule", "import", "crontab", "--prune"];
    sandbox.set("TZ", "CET-1CEST,M3.5.0,M10.5.0/3");
    sandbox.fail_with(&import, 1, "--time-zone");
    for (zone, stored) in [("UTC0", "UTC"), ("Europe/Berlin", "Europe/Berlin")] {
        sandbox.set("TZ", zone);
        sandbox.succeed(&import);
        assert_eq!(sandbox.json(&["tasks", "schedule", "list", "--json"])["time_zone"], stored);
    }
}

#[test]
fn list_that_is_cut_short_says_how_to_see_the_rest() {
    let sandbox = Sandbox::running(&["tasks", "--nodes", "1"]);
    sandbox.succeed(&[
        "tasks",
        "schedule",
        "add",
        "job",
        "@yearly",
        "--overlap=queue",
        "--",
        "true",
    ]);
    for _ in 0..3 {
        sandbox.succeed(&["tasks", "schedule", "run", "job"]);
    }
    for (list, remedy) in [("list", "--before 2"), ("schedule show job", "--limit")] {
        let notice = |limit| {
            let line = format!("tasks {list} --limit {limit}");
            String::from_utf8(sandbox.run(&crate::sandbox::words(&line)).stderr).expect("text")
        };
        assert!(notice(2).contains(remedy), "{}", notice(2));
        assert_eq!(notice(3), "");
    }
}
