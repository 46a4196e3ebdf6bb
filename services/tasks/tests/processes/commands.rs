//! Tests `ensemble tasks`, including with commands that misbehave.

use std::fs;

use command::Output;
use tasks::task::{Event, Spec, State};
use tokio_stream::StreamExt as _;

use crate::cluster::{DEADLINE, JobRunner, shell_command};

#[tokio::test]
async fn run_behaves_like_a_local_command() {
    let cluster = JobRunner::start(1, &[]);
    let shell = cluster.shell();
    assert_eq!(shell.succeed("run -- echo hello world").await.text, "hello world\n");
    assert_eq!(shell.succeed("run --env A=b -- printenv A").await.text, "b\n");
    assert_eq!(shell.fail("run -- false", 1).await, "");
    let missing = shell.fail("run -- /no/such program", 127).await;
    assert!(missing.contains("cannot run /no/such: No such file"), "{missing}");
    let missing = shell.fail("run --directory /no/such -- true", 127).await;
    assert!(missing.contains("cannot enter the directory /no/such"), "{missing}");
    let timed_out = shell.fail("run --time-limit 50ms -- sleep 1000", 143).await;
    assert!(timed_out.contains("stopped after its time limit of 50 ms"), "{timed_out}");
    let list = shell.succeed("list --state failed").await;
    assert_eq!(list.json[0].as_array().unwrap().len(), 4, "{list:?}");
    assert!(shell.succeed("show 1").await.text.starts_with("task 1 succeeded\n"));
    assert!(shell.succeed("workers").await.text.contains("worker-1"));
    // The chunks of this output end in the middle of characters.
    let text = "日本語".repeat(50_000);
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, &text).unwrap();
    assert!(shell.succeed(&format!("run -- cat {}", file.path().display())).await.text == text);
    for line in ["cancel 9999", "retry 9999"] {
        assert_eq!(shell.fail(line, 1).await, "there is no task 9999");
    }
}

#[tokio::test]
async fn binary_and_large_output_arrives_as_it_was_written() {
    let cluster = JobRunner::start(1, &[("TASKS_OUTPUT_KIB", "256")]);
    let client = cluster.client();
    let read = async |command: &str, input: &str| {
        let spec = Spec { input: input.into(), ..shell_command(command) };
        let id = client.submit(spec).await.unwrap();
        let mut output = Vec::new();
        let mut error = Vec::new();
        let mut events = client.follow(id, 0, false);
        while let Some(event) = events.next().await.unwrap() {
            if let Event::Output(chunk) = event {
                if chunk.is_error { &mut error } else { &mut output }.extend(chunk.data);
            }
        }
        let task = cluster.until(id, |task| task.state.is_final()).await;
        assert_eq!(task.state, State::Succeeded, "{task:?}");
        (output, error, task.dropped_bytes)
    };
    let text = "ü".repeat(100_000);
    assert_eq!(read("cat; printf '\\377\\0' >&2", &text).await, (text.into(), vec![255, 0], 0));
    // Without input, a command reads the end of file instead of waiting forever.
    assert_eq!(read("cat", "").await, (vec![], vec![], 0));
    // A task ends with its process group. A process that has left the group is killed then.
    let background = "(sleep 0.3; echo child) & setsid sleep 1000 &";
    assert_eq!(read(background, "").await, (b"child\n".into(), vec![], 0));
    let (output, _, dropped) =
        read("printf head; head -c 1999992 /dev/zero; printf tail", "").await;
    assert_eq!(dropped, 2_000_000 - (256 << 10));
    assert!(output.starts_with(b"head") && output.ends_with(b"tail"));
    let incomplete = cluster.shell().fail("run -- seq 100000", 1).await;
    assert_eq!(incomplete, "task 5 succeeded, but its output is incomplete");
    assert_eq!(cluster.shell().fail("output 5", 1).await, "the output of task 5 is incomplete");
    cluster.shell().succeed("output 3").await;
}

#[tokio::test]
async fn worker_limits_programs_and_their_memory() {
    let settings = [("TASKS_PROGRAMS", "echo,dd"), ("TASKS_MEMORY_MIB", "64")];
    let cluster = JobRunner::start(1, &settings);
    let shell = cluster.shell();
    assert_eq!(shell.succeed("run -e TASK_A=b -- echo a b").await.text, "a b\n");
    for rejected in ["run -- id", "run -- rm -r x", "run -e PATH=/tmp -- echo a"] {
        let reason = shell.fail(rejected, 1).await;
        assert!(reason.contains("this worker does not allow"), "{reason}");
    }
    shell.succeed("run -- dd if=/dev/zero of=/dev/null count=1 bs=10M").await;
    shell.fail("run -- dd if=/dev/zero of=/dev/null count=1 bs=100M", 1).await;
}

#[tokio::test]
async fn task_runs_on_its_target_or_on_the_worker_with_most_free_slots() {
    let cluster = JobRunner::start(2, &[("TASKS_SLOTS", "2")]);
    let shell = cluster.shell();
    let client = cluster.client();
    // Both are connected.
    for worker in ["worker-1", "worker-2"] {
        let line = format!("run --on worker={worker} -- printenv TASK_WORKER");
        assert_eq!(shell.succeed(&line).await.text, format!("{worker}\n"));
    }
    for line in ["run --all -- printenv TASK_WORKER", "output 3"] {
        assert_eq!(shell.succeed(line).await.text, "worker-1\nworker-2\n");
    }
    let mut workers = Vec::new();
    for _ in 0..4 {
        let id = client.submit(shell_command("sleep 1000")).await.unwrap();
        workers.push(cluster.until(id, |task| task.state == State::Running).await.worker);
    }
    assert_ne!(workers[0], workers[1]);
    assert_ne!(workers[2], workers[3]);
    assert_eq!(shell.succeed("cancel --command sleep").await.text, "4 cancelled\n");
}

#[tokio::test]
async fn schedules_create_tasks() {
    let cluster = JobRunner::start(1, &[]);
    let shell = cluster.shell();
    let reason = shell.fail("schedule add often always -- true", 1).await;
    assert!(reason.contains("cron: "), "{reason}");
    let client = cluster.client();
    let schedule = r#"{"name":"often","cron":"* * * * * *","spec":{"cmd":"true"}}"#;
    client.put_schedule(serde_json::from_str(schedule).unwrap()).await.unwrap();
    cluster.until(1, |task| task.schedule == "often" && task.state == State::Succeeded).await;
    assert!(shell.succeed("schedule pause often").await.text.contains("is paused"));
    assert!(shell.succeed("schedule list").await.text.contains("paused"));
    shell.succeed("schedule remove often").await;
    assert_eq!(client.schedules().await.unwrap(), []);
    assert!(client.remove_schedule("often").await.is_err());
}

#[tokio::test]
async fn drained_worker_gets_no_tasks_until_it_is_resumed() {
    let cluster = JobRunner::start(1, &[]);
    let shell = cluster.shell();
    shell.succeed("run -- true").await;
    shell.succeed("drain worker-1").await;
    let mut run = cluster.execute("run -- true", DEADLINE);
    let first = tokio::time::timeout(DEADLINE, run.next()).await.unwrap();
    assert!(matches!(first, Some(Output::Progress(text)) if text.contains("drain")));
    shell.succeed("drain worker-1 --resume").await;
    cluster.until(2, |task| task.state == State::Succeeded).await;
}

#[tokio::test]
async fn crontab_is_imported_and_a_file_is_applied_without_resuming_a_schedule() {
    let cluster = JobRunner::start(1, &[]);
    let shell = cluster.shell();
    let path = cluster.directory().join("file").display().to_string();
    fs::write(&path, "WORD=hello\n0 3 29 2 * echo $WORD; cat%input\n@reboot x\n").unwrap();
    assert!(shell.fail(&format!("schedule import {path}"), 1).await.contains("line 3: "));
    let name = cluster.client().schedules().await.unwrap().remove(0).name;
    shell.succeed(&format!("schedule pause {name}")).await;
    assert_eq!(shell.succeed(&format!("schedule run {name}")).await.json[0]["task"], 1);
    assert_eq!(shell.succeed("output 1 --follow").await.text, "hello\ninput\n");
    let file = shell.succeed("schedule export").await.text;
    fs::write(&path, file.replace("0 3 29", "0 4 29")).unwrap();
    shell.succeed("schedule add other @yearly -- true").await;
    let text = shell.succeed(&format!("schedule apply {path} --dry-run")).await.text;
    assert!(text.ends_with("0 to add, 1 to change, 0 to remove\n"), "{text}");
    for (options, names) in [("--prune --dry-run", 2), ("--prune", 1)] {
        let text = shell.succeed(&format!("schedule apply {path} {options}")).await.text;
        assert!(text.ends_with("- other\n0 to add, 1 to change, 1 to remove\n"), "{text}");
        assert_eq!(cluster.client().schedules().await.unwrap().len(), names);
    }
    let shown = shell.succeed(&format!("schedule show {name}")).await.json.remove(0);
    assert_eq!((&shown["cron"], &shown["paused"]), (&"0 4 29 2 *".into(), &true.into()));
    assert_eq!(shown["runs"][0]["state"], "succeeded");
}

#[tokio::test]
async fn only_prune_with_a_nonempty_input_removes_schedules_and_no_job_runs_twice() {
    let cluster = JobRunner::start(0, &[]);
    let shell = cluster.shell();
    let path = cluster.directory().join("file").display().to_string();
    let import = "import --time-zone UTC";
    let prune = "import --time-zone UTC --prune";
    for (command, text, succeeds, hours) in [
        (import, "0 3 * * * /a", true, "3"),
        (import, "0 3 * * * /a\n0 5 * * * /b", true, "35"),
        (import, "0 3 * * * /a", true, "35"),
        (import, "0 4 * * * /a\n0 5 * * * /b", false, "35"),
        (prune, "0 4 * * * /a\n@reboot /b", false, "35"),
        (prune, "# nothing", false, "35"),
        (prune, "0 4 * * * /a\n0 5 * * * /b", true, "45"),
        ("apply --prune", "schedules: []", false, "45"),
        ("apply --prune", "schedules:", false, "45"),
        ("apply", "schedules: [{ name: z, cron: 0 6 * * *, spec: { cmd: c } }]", true, "456"),
    ] {
        fs::write(&path, text).unwrap();
        let output = shell.run(&format!("schedule {command} {path}")).await;
        assert_eq!(output.failure.is_none(), succeeds, "{command}: {text}");
        let schedules = cluster.client().schedules().await.unwrap();
        let found: String = schedules.iter().map(|schedule| &schedule.cron[2..3]).collect();
        assert_eq!(found, hours, "{command}: {text}");
    }
}
