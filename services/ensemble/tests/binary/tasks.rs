//! What the job runner needs of this binary: its allocator, its terminal, and its settings.

use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Stdio;

use chassis::platform::{Signal, send_signal};

use crate::console::{Console, assert_demands_certificate};
use crate::site::{Site, eventually, free_ports};

const WARNING: &str = "Every local user";

/// Returns a site with free ports for tasks, and its REST port.
fn site() -> (Site, u16) {
    let mut site = Site::new();
    let services = ["MASTER", "REST", "WORKER_1", "WORKER_2", "WORKER_3"];
    let ports = free_ports(services.len());
    for (service, port) in services.iter().zip(&ports) {
        site.variables.push((format!("TASKS_{service}_PORT"), port.to_string()));
    }
    (site, ports[1])
}

#[test]
fn token_that_is_set_counts_for_clients_and_the_console() {
    let (mut site, _) = site();
    assert_eq!(site.succeed(&["up", "tasks", "--detach"]).matches(WARNING).count(), 1);
    site.variables.push(("TASKS_TOKEN".into(), "a secret token".into()));
    let error = site.fail(&["up", "tasks", "--detach"], 1);
    assert!(error.contains("console is running with another value of TASKS_TOKEN"), "{error}");
    site.succeed(&["down"]);
    assert!(!site.succeed(&["up", "tasks", "--detach"]).contains(WARNING));
    let variables = site.succeed(&["tasks", "--timeout", "60", "run", "--", "env"]);
    assert!(variables.contains("TASK_ID") && !variables.contains("a secret token"), "{variables}");
    assert_eq!(Console::of(&site).get("/history").0, 401);
    site.variables.pop();
    assert!(site.fail(&["tasks", "--timeout", "60", "list"], 1).contains("Bearer TOKEN"));
    for private in ["logs", "volumes", "volumes/tasks/tasks.db"] {
        let file = site.path().join(".ensemble").join(private).metadata().expect("it exists");
        assert_eq!(file.permissions().mode() & 0o077, 0, "{private}");
    }
}

#[test]
fn worker_without_a_master_is_not_healthy() {
    let (mut site, _) = site();
    site.up(&["tasks"]);
    let is_healthy = || site.run(&["health", "tasks-worker-1"]).status.success();
    site.succeed(&["stop", "tasks-master"]);
    eventually("it is not ready", || (!is_healthy()).then_some(()));
    site.succeed(&["start", "tasks-master"]);
    eventually("it is ready again", || is_healthy().then_some(()));
}

#[test]
fn rest_demands_a_certificate_with_tls() {
    let (mut site, rest) = site();
    site.succeed(&["certs"]);
    site.up(&["tasks", "--tls"]);
    assert_demands_certificate(&site, rest);
}

#[test]
fn task_runs_within_a_memory_limit_until_its_client_is_gone() {
    let (mut site, _) = site();
    site.variables.push(("TASKS_MEMORY_MIB".into(), "256".into()));
    site.up(&["tasks"]);
    let endless = "while :; do ulimit -H -d; sleep 0.1; done";
    for (earlier, is_terminated) in [false, true].into_iter().enumerate() {
        let mut run = site.command(&["tasks", "--timeout", "60", "run", "--", endless]);
        let mut run = run.stdout(Stdio::piped()).spawn().expect("started");
        let (mut output, mut kibibytes) = (run.stdout.take().expect("piped"), [0; 6]);
        output.read_exact(&mut kibibytes).expect("output");
        assert_eq!(&kibibytes, b"262144");
        if is_terminated {
            send_signal(run.id(), Signal::Terminate).expect("it runs");
        } else {
            drop(output);
        }
        eventually("the task is cancelled", || {
            let tasks = site.succeed(&["tasks", "--timeout", "60", "list"]);
            (tasks.lines().filter(|it| it.contains("cancelled")).count() > earlier).then_some(())
        });
        run.wait().expect("it ends");
    }
}
