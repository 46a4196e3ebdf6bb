//! Tests queries on the workers' files, with operations that are shell scripts.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use overlay::client::{Content, Error};
use rustix::process::{Pid, Signal, test_kill_process};
use tempfile::TempDir;
use testing::collector::{Collector, caller};
use testing::commands::Shell;
use testing::process::free_address;

use crate::cluster::{
    Found, LONG_FAILURE_TIMEOUT, Overlay, TIMEOUT, process, query_request, start,
};

const OPERATIONS: [(&str, &str); 6] = [
    ("say", r#"printf '%s %s' "$OVERLAY_ID" "$1""#),
    ("fail", "echo whole; [ $OVERLAY_ID != D ] || { printf hal; echo disk full >&2; exit 7; }"),
    ("wait", "sleep 600 & echo $! >pid; echo locked >&2; echo $OVERLAY_ID; wait"),
    ("flood", "yes 0123456789012345678901234567890123456789 & echo $! >pid; wait"),
    ("leave", "mkfifo ready; setsid sh -c 'echo >ready; sleep 600' & read _ <ready"),
    ("long", "head -c $1 /dev/zero"),
];

fn write(root: &TempDir, path: &str, content: impl AsRef<[u8]>) {
    let path = root.path().join(path);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(&path, content).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

async fn set_up(settings: &[(&'static str, &str)]) -> (Overlay, TempDir) {
    let root = TempDir::new().unwrap();
    for worker in ["C", "D", "F"] {
        write(&root, &format!("data/{worker}/2027/log"), format!("INFO\nERROR {worker}\n"));
    }
    for (name, script) in OPERATIONS {
        write(&root, &format!("operations/{name}"), format!("#!/bin/sh\n{script}\n"));
    }
    let [data, operations] =
        ["data", "operations"].map(|name| root.path().join(name).display().to_string());
    let directories = [("OVERLAY_DATA", &*data), ("OVERLAY_OPERATIONS", &operations)];
    (Overlay::start(&[&directories, settings].concat()).await, root)
}

/// Whether the process that a worker's operation has started is running.
fn is_running(root: &TempDir, worker: &str) -> anyhow::Result<bool> {
    let pid = fs::read_to_string(root.path().join("data").join(worker).join("pid"))?;
    Ok(test_kill_process(Pid::from_raw(pid.trim().parse()?).unwrap()).is_ok())
}

async fn until_running(cluster: &Overlay, root: &TempDir, workers: &[&str], expected: bool) {
    for worker in workers {
        let check = async || {
            ensure!(is_running(root, worker)? == expected, "{worker}");
            Ok(())
        };
        cluster.nodes.until(check).await;
    }
}

#[tokio::test]
async fn search_reads_any_bytes_and_stays_inside_its_directory() {
    let (cluster, root) = set_up(&[LONG_FAILURE_TIMEOUT]).await;
    write(&root, "secret", "ERROR secret\n");
    symlink(root.path().join("secret"), root.path().join("data/C/file-link")).unwrap();
    symlink(root.path(), root.path().join("data/C/directory-link")).unwrap();
    write(&root, "data/C/binary", b"\0\nERROR \xff\0 x");
    write(&root, "data/C/two\nlines", "ERROR \ry\n");
    write(&root, "data/D/windows", "\u{feff}ERROR z\r\n");
    let wide = "\u{feff}ERROR w\r\n".encode_utf16().flat_map(u16::to_le_bytes);
    write(&root, "data/F/powershell", wide.collect::<Vec<_>>());
    let found = cluster.query(&["search", r"^ERROR (?-u:.)*\w\r?$"]).await;
    let expected = [
        "C/2027/log:ERROR C",
        r"C/binary:ERROR \xff\x00 x",
        r"C/two?lines:ERROR \ry",
        "D/2027/log:ERROR D",
        r"D/windows:ERROR z\r",
        "F/2027/log:ERROR F",
        r"F/powershell:ERROR w\r",
    ];
    assert_eq!(found.lines, expected);
    assert_eq!(found.problems(), [""; 0]);
    assert_eq!(found.summary.workers.iter().map(|it| it.lines).collect::<Vec<_>>(), [3, 2, 2]);

    write(&root, "data/D/long-line", vec![b'x'; 2 << 20]);
    write(&root, "data/F/one-line", vec![b'x'; 17 << 20]);
    let found = cluster.query(&["search", "ERROR F"]).await;
    assert_eq!(found.lines, ["F/2027/log:ERROR F"]);
    assert_eq!(found.problems(), ["F Failed: it could not search every file"]);
    assert!(found.summary.workers[2].error_output.starts_with("F/one-line: a line is longer"));
    let found = cluster.query(&["search", "^x"]).await;
    assert!(found.summary.workers[1].error_output.starts_with("D/long-line: a match is longer"));
    assert!(cluster.query(&["search", "("]).await.problems()[0].contains("unclosed group"));
}

#[tokio::test]
async fn only_the_operators_programs_run_and_their_failures_are_named() {
    let (cluster, _root) = set_up(&[LONG_FAILURE_TIMEOUT]).await;
    assert_eq!(cluster.query(&["say", "$(id); *"]).await.lines[0], "C $(id); *");
    for name in ["/bin/true", "../operations/say", "./say", "true", "."] {
        let problems = cluster.query(&[name]).await.problems();
        assert!(problems.len() == 3 && problems[0].contains("has no operation"), "{problems:?}");
    }
    let found = cluster.query(&["fail"]).await;
    assert_eq!(found.lines, ["whole"; 3]);
    assert_eq!(found.problems(), ["D Failed: its program exited with 7"]);
    assert!(cluster.query(&["leave"]).await.problems()[0].contains("must wait for its children"));
    assert_eq!(cluster.query(&["long", "1048576"]).await.problems(), [""; 0]);
    assert!(cluster.query(&["long", "1048577"]).await.problems()[0].ends_with("more than 1 MiB"));

    let shell = Shell::at_endpoint(overlay_tools::SYSTEM.commands, cluster.nodes.address('A'));
    let failure = shell.run("query fail").await.failure.unwrap();
    assert_eq!(failure.code, 3);
    assert_eq!(failure.incomplete.unwrap(), "failed: D after line 1 (its program exited with 7)");
    assert_eq!(shell.succeed("query --team green say -1").await.json[0]["output"], "C -1\n");
    let large = query_request(&["say", &"x".repeat(65 << 10)]);
    let rejected = cluster.client('A').await.query(large, None).await;
    assert!(matches!(rejected, Err(Error::Invalid(_))));
}

#[tokio::test]
async fn stalled_reader_holds_back_the_programs_and_ends_them_by_leaving() {
    let (cluster, root) = set_up(&[LONG_FAILURE_TIMEOUT]).await;
    let stalled = cluster.start_query(&["flood"]).await;
    until_running(&cluster, &root, &["C", "D", "F"], true).await;
    let worker = cluster.client('C').await;
    let mut before = None;
    let has_stopped = async || {
        let lines = worker.metrics(TIMEOUT).await?.requests[0].lines;
        // A query reports its progress four times in the meantime.
        ensure!(cluster.query(&["sample", "", "1"]).await.summary.complete);
        ensure!(before.replace(lines) == Some(lines), "it has reached line {lines:?}");
        Ok(lines)
    };
    let lines = cluster.nodes.until(has_stopped).await.unwrap();
    assert!(41 * lines < 16 << 20, "{lines}");
    assert!(process(&cluster.client('A').await, b"hello", TIMEOUT).await.unwrap().complete);
    let shell = Shell::at_endpoint(overlay_tools::SYSTEM.commands, cluster.nodes.address('A'));
    assert!(shell.succeed("status").await.text.contains("flood"));
    drop(stalled);
    until_running(&cluster, &root, &["C", "D", "F"], false).await;
    let is_free = async || {
        ensure!(worker.metrics(TIMEOUT).await?.requests.is_empty());
        Ok(())
    };
    cluster.nodes.until(is_free).await;
}

#[tokio::test]
async fn workers_that_are_late_are_named_and_their_programs_end() {
    let (cluster, root) = set_up(&[LONG_FAILURE_TIMEOUT]).await;
    let client = cluster.client('A').await;
    let timeout = Some(Duration::from_secs(3));
    let late = Found::read(client.query(query_request(&["wait"]), timeout).await.unwrap()).await;
    assert!(late.problems().iter().all(|it| it.ends_with("ran out of time")), "{late:?}");
    assert_eq!(late.problems().len(), 3);
    // On a busy machine, the time may not suffice for a program to start, or for its report.
    for report in late.summary.workers.iter().filter(|report| 0 < report.lines) {
        assert!(report.error_output == "locked\n" || !report.reason.starts_with("its program"));
        until_running(&cluster, &root, &[&report.worker], false).await;
    }
}

#[tokio::test]
async fn worker_that_is_down_briefly_finishes_its_part() {
    let (mut cluster, root) = set_up(&[("OVERLAY_FAILURE_TIMEOUT_MS", "5000")]).await;
    write(&root, "operations/later", "#!/bin/sh\necho 1; until [ -e ../go ]; do sleep 0.1; done");
    let mut responses = cluster.start_query(&["later"]).await;
    for _ in 0..3 {
        responses.message().await.unwrap();
    }
    let paused = cluster.nodes.take('C');
    paused.signal(Signal::STOP);
    cluster.until(|response| response.missing.iter().any(|it| it.reason == "unreachable")).await;
    paused.signal(Signal::CONT);
    write(&root, "data/go", "");
    assert_eq!(Found::read(responses).await.problems(), [""; 0]);
}

#[tokio::test]
async fn workers_that_are_lost_are_named_and_a_detour_repeats_nothing() {
    let (mut cluster, root) = set_up(&[("OVERLAY_FAILURE_TIMEOUT_MS", "5000")]).await;
    let mut responses = cluster.start_query(&["wait"]).await;
    for _ in 0..3 {
        let early = responses.message().await.unwrap().unwrap();
        assert_eq!(early.content, Some(Content::Text(format!("{}\n", early.worker))));
    }
    let frozen = cluster.nodes.take('E');
    frozen.signal(Signal::STOP);
    cluster.nodes.kill('C');
    let found = Found::read(responses).await;
    assert_eq!(found.lines, [""; 0]);
    let problems = found.problems();
    assert!(problems[0].starts_with("C Missing: C is unreachable"), "{problems:?}");
    assert_eq!(problems[1..], ["D Missing: E is unreachable", "F Missing: E is unreachable"]);
    until_running(&cluster, &root, &["C"], false).await;

    let found = cluster.query(&["search", "ERROR"]).await;
    assert_eq!(found.lines, ["D/2027/log:ERROR D"]);
    assert_eq!(found.problems(), ["C Missing: C is unreachable", "F Missing: E is unreachable"]);
    assert_eq!(found.summary.detours[0].through, "B");
}

#[tokio::test]
async fn query_is_one_trace() {
    let collector = Collector::start();
    let traces = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", &*collector.url());
    let (cluster, _root) = set_up(&[traces, LONG_FAILURE_TIMEOUT]).await;
    let (span, trace, _) = caller(1);
    assert!(span.scope(cluster.query(&["search", "ERROR"])).await.summary.complete);
    // Each of the five hops has two spans, and the leader and each worker have one more.
    let (_, spans) = collector.until(&trace, |spans| (14 <= spans.len()).then_some(())).await;
    assert_eq!(spans.iter().filter(|span| span.name == "work").count(), 3, "{spans:#?}");
    assert!(spans.iter().all(|span| span.error.is_none()), "{spans:#?}");
}

#[tokio::test]
async fn worker_needs_its_directory_and_beyond_loopback_certificates_or_the_waiver() {
    let root = TempDir::new().unwrap();
    let data = root.path().display().to_string();
    let error = async |leader: &str, waiver: &str| {
        let own = ('B'..='F').map(|id| format!("{id}={}", free_address())).collect::<Vec<_>>();
        // A worker connects only to its neighbors, so nothing is sent to the leader's address.
        let addresses = format!("A={leader}:50051,{}", own.join(","));
        let settings = [
            ("OVERLAY_ADDRESSES", &*addresses),
            ("OVERLAY_DATA", &data),
            ("OVERLAY_WITHOUT_TLS", waiver),
        ];
        start('C', &settings).expect_failure(TIMEOUT).await
    };
    assert!(error("10.0.0.1", "off").await.contains("OVERLAY_WITHOUT_TLS=on"));
    let missing = format!("cannot read {}", Path::new(&data).join("C").display());
    assert!(error("10.0.0.1", "on").await.contains(&missing));
    assert!(error("127.0.0.1", "off").await.contains(&missing));
}
