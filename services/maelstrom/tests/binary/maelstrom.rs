//! Tests `ensemble maelstrom` against shell script nodes that make beginner mistakes or are
//! deliberately hostile.
//!
//! The verdicts don't depend on machine load. The scripts need almost no CPU time, so the tests
//! turn off overload detection, and a test that needs a fault waits for it.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::sandbox::{Sandbox, eventually, is_alive, send};

/// The beginning of every node. `receive` reads a request, and `reply` responds to it.
const LIBRARY: &str = r#"#!/bin/sh
field() { value=${line#*\"$1\":}; value=${value%%[,\}]*}; }
receive() {
  read -r line || return
  field src; src=$value; field dest; me=$value; field msg_id; id=$value
  field type; type=${value#\"}; type=${type%\"}
}
message() { printf '{"src":%s,"dest":%s,"body":{%s}}' "$me" "$1" "$2"; }
response() { message "$src" "\"type\":\"${type}_ok\",\"in_reply_to\":$id$1"; }
reply() { response "$1"; echo; }
echo_all() { while receive; do field echo; reply ",\"echo\":$value"; done; }
step() { echo "{\"step\":{$1}}"; }
"#;
/// Starts two children, one of which leaves the process group where `setsid` exists.
const CHILDREN: &str = r#"sleep 600 & echo $! >>"$pids"
if command -v setsid >/dev/null; then setsid sleep 600 & else sleep 600 & fi
echo $! >>"$pids"; echo $$ >>"$pids"
"#;
const FAILED: i32 = 3;
const INCONCLUSIVE: i32 = 4;

fn sandbox(script: &str) -> Sandbox {
    let sandbox = Sandbox::new();
    let pids = sandbox.path().join("pids");
    sandbox.write("node.sh", &format!("{LIBRARY}pids='{}'\n{script}\n", pids.display()));
    sandbox
}

/// The shell is the program, because a file that was just written may still be open in a child
/// that another test starts, and cannot be executed then.
fn arguments(options: &str) -> Vec<&str> {
    let common = "maelstrom test --bin /bin/sh node.sh -w echo --node-count 1 --time-limit 1 \
                  --output out --ignore-overload";
    common.split(' ').chain(options.split_whitespace()).collect()
}

fn run(sandbox: &Sandbox, options: &str, code: i32) -> String {
    let output = sandbox.run(&arguments(options));
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

#[track_caller]
fn assert_explains(script: &str, options: &str, sentences: &[&str]) {
    let text = run(&sandbox(script), options, FAILED);
    let is_explained = sentences.iter().all(|sentence| text.contains(sentence));
    assert!(is_explained, "{sentences:?} are not in:\n{text}");
}

/// Starts a test that runs until it gets a signal.
fn start(sandbox: &mut Sandbox, options: &str) -> u32 {
    sandbox.spawn(sandbox.command(&arguments(&format!("--time-limit 3600 {options}"))))
}

fn results(sandbox: &Sandbox) -> Value {
    let text = fs::read_to_string(sandbox.path().join("out/results.json")).expect("a file");
    serde_json::from_str(&text).expect("JSON")
}

fn pids(sandbox: &Sandbox) -> Vec<u32> {
    let pids = fs::read_to_string(sandbox.path().join("pids")).unwrap_or_default();
    pids.lines().filter_map(|pid| pid.parse().ok()).collect()
}

#[test]
fn log_directory_that_no_test_has_created_is_left_alone() {
    let sandbox = sandbox("receive; reply; echo_all");
    let directory = sandbox.path().join("out/maelstrom-logs");
    fs::create_dir_all(&directory).unwrap();
    fs::write(directory.join("monday.log"), "mine").unwrap();
    assert!(run(&sandbox, "", 1).contains("choose another --output"));
    assert!(directory.join("monday.log").exists());
}

#[test]
fn file_that_nodes_write_beside_a_program_elsewhere_gets_a_warning() {
    let elsewhere = tempfile::tempdir().unwrap();
    let shell = elsewhere.path().join("sh");
    assert!(
        std::process::Command::new("cp").arg("/bin/sh").arg(&shell).status().unwrap().success()
    );
    let sandbox =
        sandbox(&format!("echo run >>{}.state; receive; reply; echo_all", shell.display()));
    let text = run(&sandbox, &format!("--rate 50 --bin {}", shell.display()), 0);
    assert!(text.contains("sh.state has changed during the test"), "{text}");
}

#[test]
fn correct_node_passes_and_leaves_a_report_its_log_and_its_files() {
    let sandbox = sandbox("echo started >&2; echo run >>state; receive; reply; echo_all");
    let text = run(&sandbox, "--rate 50 --nodes n7 --log-stderr --test-count 2", 0);
    assert!(text.contains("echo passed") && text.contains("n0: started"), "{text}");
    let read = |path| fs::read_to_string(sandbox.path().join("out").join(path)).unwrap();
    assert!(read("maelstrom-logs/run.html").contains(r#""log","n0","started""#));
    assert!(read("maelstrom-logs/n0.log").ends_with(" started\n"));
    assert!(read("maelstrom-logs/messages.jsonl").contains("echo_ok"));
    assert_eq!(read("maelstrom-logs/files/n0/state"), "run\n");
}

#[test]
fn test_that_stood_still_is_inconclusive() {
    let script = r#"receive; reply; receive; kill -STOP $PPID; sleep 2; kill -CONT $PPID
      field echo; reply ",\"echo\":$value"; echo_all"#;
    let sandbox = sandbox(script);
    let mut arguments = arguments("");
    arguments.retain(|argument| *argument != "--ignore-overload");
    assert_eq!(sandbox.run(&arguments).status.code(), Some(INCONCLUSIVE));
    let reasons = results(&sandbox)["inconclusive_reasons"].to_string();
    assert!(reasons.contains("the test froze"), "{reasons}");
}

#[test]
fn run_that_dies_leaves_no_results_of_the_previous_one() {
    // The node kills the host when it starts for the second time.
    let script = r#"echo $$ >>"$pids"; [ $(wc -l <"$pids") = 2 ] && kill -KILL $PPID
      receive; reply; echo_all"#;
    let sandbox = sandbox(script);
    let remaining = || {
        ["results.json", "report.html", "history.jsonl"]
            .map(|name| sandbox.path().join("out").join(name).exists())
    };
    assert_eq!(sandbox.run(&arguments("--test-count 2")).status.code(), None);
    assert_eq!(remaining(), [false; 3]);
    run(&sandbox, "", 0);
    let check = ["test", "history", "--model", "mutex", "--output", "out", "out/history.jsonl"];
    sandbox.fail(&check, 1);
    assert_eq!(remaining(), [false, false, true]);
    run(&sandbox, "--bin ./missing", 1);
    assert_eq!(remaining(), [false; 3]);
}

#[test]
fn allowed_anomaly_is_in_the_output_the_results_and_the_report() {
    let script = r#"receive; reply; [ "$me" = '"n0"' ] && echo_all
      while receive; do
        message "$src" "\"type\":\"error\",\"code\":11,\"in_reply_to\":$id"; echo
      done"#;
    let sandbox = sandbox(script);
    let output = run(&sandbox, "--node-count 2 --concurrency 1", 0);
    let report = fs::read_to_string(sandbox.path().join("out/report.html")).unwrap();
    for text in [output, results(&sandbox).to_string(), report] {
        assert!(text.contains("No final request succeeded at n1"), "{text}");
    }
}

#[test]
fn program_that_cannot_start_is_explained() {
    for (text, mode, remedy) in [
        ("#!/bin/sh\n", 0o644, "Run `chmod +x ./node.py`"),
        ("import sys\n", 0o755, "import sys\nMake `#!/usr/bin/env python3` its first line"),
        ("#!/bin/sh\r\n", 0o755, "Unix line endings"),
    ] {
        let sandbox = Sandbox::new();
        sandbox.write("node.py", text);
        fs::set_permissions(sandbox.path().join("node.py"), Permissions::from_mode(mode)).unwrap();
        let text = run(&sandbox, "--bin ./node.py", 1);
        assert!(text.contains(remedy), "{text}");
    }
    assert!(run(&Sandbox::new(), "--bin ./missing", 1).contains("no program ./missing"));
}

#[test]
fn wrong_line_is_shown_with_its_node_and_a_remedy() {
    for (script, sentences) in [
        ("echo got here", ["n0 printed text", "    got here\n", "standard error instead"]),
        ("echo '{'", ["n0 printed a line that ends", "    {\n", "without pretty-printing"]),
        ("response; reply", ["n0 printed a line that continues", "}}{", "a newline"]),
        ("id=7; reply", ["n0 responded to init", "\"in_reply_to\":7", "the integer 1"]),
        ("type=hi; reply", ["n0 responded to init", "hi_ok", "to \"init_ok\""]),
        ("src='\"n9\"'; reply", ["n0 sent a message to \"n9\"", "init_ok", "a node (n0)"]),
        ("src=$me; reply", ["n0 did not send init_ok", "\"dest\":\"n0\"", "Set \"dest\""]),
        ("me=null; reply", ["n0 sent a message without", "\"src\":null", "Set \"src\""]),
        ("reply; receive; reply", ["n0 sent echo_ok without", "echo_ok\"", "Set \"echo\""]),
        ("echo boom >&2; exit 9", ["n0 exited", "exit status: 9", "    boom\n"]),
    ] {
        assert_explains(&format!("receive; {script}; cat >/dev/null"), "", &sentences);
    }
}

#[test]
fn silent_node_is_told_to_respond() {
    assert_explains("sleep 600", "", &["n0 did not respond to init within 10 s", "\"node_ids\""]);
}

#[test]
fn node_that_does_not_flush_is_told_to_flush() {
    let script = "receive; cat >/dev/null; reply";
    assert_explains(script, "", &["n0 responded to init only when", "Flush standard output"]);
}

#[test]
fn node_without_a_line_feed_is_told_to_write_one() {
    assert_explains("receive; response; sleep 600", "", &["n0 did not end", "init_ok"]);
}

#[test]
fn constant_in_reply_to_is_noticed_at_the_second_request() {
    let script =
        r#"receive; reply; while receive; do id=1; field echo; reply ",\"echo\":$value"; done"#;
    assert_explains(script, "--time-limit 60", &["n0 responded to echo with a wrong", "integer 2"]);
}

#[test]
fn lost_value_is_followed_to_the_message_that_the_partition_dropped() {
    let script = r#"while receive; do
      case $type in
        broadcast) field message; seen=$seen,$value; reply
          [ "$me" = '"n0"' ] && peer='"n1"' || peer='"n0"'
          message $peer "\"type\":\"gossip\",\"message\":$value"; echo ;;
        gossip) field message; seen=$seen,$value ;;
        read) reply ",\"messages\":[${seen#,}]" ;;
        *) reply ;;
      esac
    done"#;
    let mut sandbox = sandbox(script);
    let options = "-w broadcast --node-count 2 --rate 100 --nemesis partition \
                   --nemesis-interval 2 --convergence-timeout 2";
    let host = start(&mut sandbox, options);
    let journal = sandbox.path().join("out/maelstrom-logs/messages.jsonl");
    eventually("a message is dropped", || fs::read_to_string(&journal).ok()?.find("dropped_by"));
    send(host, Signal::INT);
    assert_eq!(sandbox.wait_for_exit(), Some(FAILED));
    let text = sandbox.wait_for_output("Report:");
    let sentence = ["the only message that carried it to n", "was dropped by the partition at"];
    assert!(sentence.iter().all(|part| text.contains(part)), "{text}");
}

#[test]
fn node_gets_no_message_of_a_peer_before_it_has_handled_init() {
    // n1 breaks the protocol if it gets more input before it has responded.
    let script = r#"receive
      if [ "$me" = '"n0"' ]; then message '"n1"' '"type":"hello"'; echo; reply; echo_all; fi
      exec 3<&0; { read -r early && echo "too early: $early"; } <&3 & reader=$!
      sleep 2; kill $reader; wait $reader; reply
      while receive; do [ $type = hello ] || { field echo; reply ",\"echo\":$value"; }; done"#;
    run(&sandbox(script), "--node-count 2 --rate 50", 0);
}

#[test]
fn endless_line_ends_the_test() {
    let script = "receive; reply; tr '\\0' x </dev/zero";
    assert_explains(script, "--time-limit 600", &["n0 printed a line of more than 16 MiB"]);
}

#[test]
fn flood_to_a_node_that_never_reads_ends_the_test() {
    let flood = r#"receive; reply; yes "$(message "$me" "\"type\":\"$(printf %04000d 0)\"")""#;
    assert_explains(flood, "--time-limit 600", &["n0 is not keeping up with its standard input"]);
    let text = run(&sandbox(flood), "--time-limit 600 --latency 60000", INCONCLUSIVE);
    assert!(text.contains("the delayed messages exceeded 64 MiB"), "{text}");
}

#[test]
fn flood_on_standard_error_is_cut_off() {
    let mut sandbox = sandbox("receive; reply; yes $(printf %01000d 0) >&2");
    let host = start(&mut sandbox, "");
    let path = sandbox.path().join("out/maelstrom-logs/n0.log");
    let log = eventually("the log ends", || {
        fs::read(&path).ok().filter(|log| log.ends_with(b"(the log ends here, at 32 MiB)\n"))
    });
    assert!(log.len() < 33 << 20);
    send(host, Signal::TERM);
    sandbox.wait_for_exit();
}

#[test]
fn killed_and_paused_nodes_continue_and_no_process_outlives_the_test() {
    let mut sandbox = sandbox(&format!("{CHILDREN}receive; reply; echo_all"));
    let host = start(&mut sandbox, "--rate 50 --nemesis kill,pause --nemesis-interval 0.5");
    sandbox.wait_for_output("s  kill");
    sandbox.wait_for_output("s  pause");
    send(host, Signal::INT);
    assert_eq!(sandbox.wait_for_exit(), Some(INCONCLUSIVE));
    assert_eq!(results(&sandbox)["inconclusive_reasons"], json!(["the test was interrupted"]));
    let pids = pids(&sandbox);
    assert!(6 <= pids.len(), "{pids:?}");
    eventually("all processes end", || pids.iter().all(|pid| !is_alive(*pid)).then_some(()));
}

#[test]
fn signal_leaves_no_process_and_no_pass() {
    for signal in [Signal::INT, Signal::TERM, Signal::KILL] {
        let mut sandbox = sandbox(&format!("{CHILDREN}receive; reply; echo_all"));
        let host = start(&mut sandbox, "--test-count 2");
        sandbox.wait_for_output("all nodes are ready");
        send(host, signal);
        let code = sandbox.wait_for_exit();
        if signal != Signal::KILL {
            assert_eq!(code, Some(INCONCLUSIVE));
            assert_eq!(results(&sandbox)["verdict"], "inconclusive");
        }
        let pids = pids(&sandbox);
        if signal == Signal::KILL && !fs::exists("/proc/self").unwrap() {
            // Without /proc, the watchdog cannot find a process outside the group.
            let _ = kill_process(Pid::from_raw(pids[1].cast_signed()).unwrap(), Signal::KILL);
        }
        eventually("all processes end", || pids.iter().all(|pid| !is_alive(*pid)).then_some(()));
    }
}

/// Responds wrongly once it has restarted with its file. With an argument, it also logs.
const FAILS_AFTER_A_KILL: &str = r#"[ -e state ] && wrong=$ENSEMBLE_NODE_SEED
  receive; reply; step
  while receive; do
    : >state; [ "$1" ] && echo "got $id" >&2
    field echo; reply ",\"echo\":${wrong:-$value}"; step
  done"#;

#[test]
fn simulation_finds_the_same_failure_with_log_lines_and_its_shrunk_run_replays() {
    let sandbox = sandbox(FAILS_AFTER_A_KILL);
    let read = |path| fs::read_to_string(sandbox.path().join("out").join(path)).unwrap();
    let options = "--simulate --time-limit 30 --nemesis kill,pause --seed 5";
    run(&sandbox, &format!("{options} --shrink-limit 0 logs"), FAILED);
    let history = read("history.jsonl");
    assert!(read("maelstrom-logs/n0.log").contains(" got 1\n"));

    let text = run(&sandbox, &format!("{options} --test-count 9 --shrink-limit 600"), FAILED);
    assert_eq!(read("history.jsonl"), history);
    let shrunk = read("maelstrom-logs/shrunk/history.jsonl");
    assert!(10 * shrunk.lines().count() < history.lines().count(), "{text}");

    let command = text.lines().rev().find_map(|line| line.strip_prefix("Replay: ensemble "));
    let words = shlex::split(command.unwrap()).unwrap();
    let replay = sandbox.run(&Vec::from_iter(words.iter().map(String::as_str)));
    assert_eq!(replay.status.code(), Some(FAILED));
    assert_eq!(read("history.jsonl"), shrunk);
}

#[test]
fn simulation_that_does_not_repeat_shows_the_first_difference() {
    let script = r#"while receive; do reply ",\"echo\":$$"; step; done"#;
    let sentences = ["Not repeatable", "second run: 0.", "init_ok", "the real clock"];
    assert_explains(script, "--simulate", &sentences);
}

#[test]
fn program_without_step_lines_cannot_be_simulated() {
    let text = run(&sandbox("receive; reply; echo_all"), "--simulate", 1);
    assert!(text.contains("doesn't support --simulate"), "{text}");
}

#[test]
fn step_that_does_not_finish_is_explained() {
    for (script, sentence, code) in [
        ("sleep 600", "n0 did not finish a step within 5 s", INCONCLUSIVE),
        (r#"yes "$(message "$me")""#, "n0 kept sending messages", INCONCLUSIVE),
        (r#"step '"escape":"flew"'"#, "n0 escaped the simulation: it flew.", INCONCLUSIVE),
        ("echo boom >&2; exit 9", "    boom\n", FAILED),
    ] {
        let sandbox = sandbox(&format!("receive; reply; step; receive; {script}"));
        let text = run(&sandbox, "--simulate --test-count 3", code);
        assert!(text.contains(sentence), "{text}");
        assert_eq!(text.contains("after 1 of 3 seeds"), code == INCONCLUSIVE, "{text}");
        let reason = if script.contains("escape") { "escaped" } else { "endless-step" };
        let expected = (code == INCONCLUSIVE).then_some(reason);
        assert_eq!(results(&sandbox)["stop_reason"].as_str(), expected);
    }
}

#[test]
fn inconclusive_seed_does_not_end_a_search() {
    // A single node cannot be partitioned.
    let script = r#"receive; reply; step; while receive; do field echo; reply ",\"echo\":$value"
      step; done"#;
    let options = "--simulate --nemesis partition --seed 1 --test-count 3";
    let text = run(&sandbox(script), options, INCONCLUSIVE);
    assert!(text.contains("seed 3\n") && text.ends_with("to check that it repeats\n"), "{text}");
}

#[test]
fn shrinking_that_runs_out_of_time_names_its_option() {
    let script = r#"receive; reply; step; sleep 0.6; while receive; do reply ',"echo":0'; step
      done"#;
    assert_explains(script, "--simulate --shrink-limit 1 --rate 20", &["raise --shrink-limit"]);
}

#[test]
fn late_node_with_its_own_step_lines_is_reminded_of_the_real_clock() {
    let script = "receive; reply; step; receive; while step; do receive || exit; done";
    assert_explains(script, "--simulate --shrink-limit 0", &["uses the real clock or threads"]);
}

#[test]
fn go_program_for_the_wrong_mode_gets_the_command_that_builds_it() {
    let sandbox = Sandbox::new();
    sandbox.write("native", "\x7fELF\x04\0\0\0Go\0\0");
    let text = run(&sandbox, "--simulate --bin ./native", 1);
    assert!(text.contains("GOOS=wasip1 GOARCH=wasm go build"), "{text}");
    sandbox.write("node.wasm", "\0asm");
    assert!(run(&sandbox, "--bin ./node.wasm", 1).contains("runs only with --simulate"));
}

#[test]
fn interrupted_simulation_leaves_no_process_and_no_pass() {
    let script = r#"while receive; do field echo; [ $type = init ] && value=0
      reply ",\"echo\":$value"; step; done"#;
    let mut sandbox = sandbox(&format!("{CHILDREN}{script}"));
    let host = start(&mut sandbox, "--simulate --time-limit 2 --test-count 1000000");
    sandbox.wait_for_output("echo passed");
    send(host, Signal::INT);
    assert_eq!(sandbox.wait_for_exit(), Some(INCONCLUSIVE));
    let pids = pids(&sandbox);
    eventually("all processes end", || pids.iter().all(|pid| !is_alive(*pid)).then_some(()));
}
