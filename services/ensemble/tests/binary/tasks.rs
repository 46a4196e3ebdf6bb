//! What the job runner needs of this binary: its allocator, and its terminal.

use std::io::Read as _;
use std::process::Stdio;

use chassis::platform::{Signal, send_signal};

use crate::site::{Site, eventually, free_ports};

#[test]
fn task_runs_within_a_memory_limit_until_its_client_is_gone() {
    let mut site = Site::new();
    let services = ["MASTER", "REST", "WORKER_1", "WORKER_2", "WORKER_3"];
    for (service, port) in services.iter().zip(free_ports(services.len())) {
        site.variables.push((format!("TASKS_{service}_PORT"), port.to_string()));
    }
    let masters = "${TASKS_MASTERS:-tasks-master:${TASKS_MASTER_PORT:-50061}}";
    site.set_beside(masters, "TASKS_MEMORY_MIB: \"256\"");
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
