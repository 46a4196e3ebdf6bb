//! Uses Raft to test the command-line behavior that scripts rely on.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::process::{Output, Stdio};

use rustix::process::Signal;
use serde_json::{Value, json};
use testing::http::request;

use crate::raft_cluster::RaftCluster;
use crate::sandbox::{Sandbox, eventually, send};

/// Starts a single node, so that a busy machine causes no election, which would leave the outcome
/// of a write unknown.
fn start() -> Sandbox {
    Sandbox::running(&["raft", "--nodes", "1"])
}

/// Runs a command with this standard input.
fn run_with_input(sandbox: &Sandbox, arguments: &[&str], input: &[u8]) -> Output {
    let path = sandbox.path().join("input");
    std::fs::write(&path, input).expect("written");
    let mut command = sandbox.command(&[&["raft"], arguments].concat());
    command.stdin(File::open(path).expect("a file")).output().expect("started")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
fn output_for_scripts_has_raw_values_json_lines_and_exit_codes() {
    let sandbox = start();
    let bytes = (0..=255).collect::<Vec<u8>>();
    assert!(run_with_input(&sandbox, &["put", "all", "-"], &bytes).status.success());
    assert_eq!(sandbox.run(&["raft", "get", "all"]).stdout, bytes);
    let long = run_with_input(&sandbox, &["put", "long", "-"], &vec![b'x'; 3 << 19]);
    assert_eq!(long.status.code(), Some(1));
    assert!(text(&long.stderr).contains("more than 1.5 MiB"), "{}", text(&long.stderr));

    sandbox.succeed(&["raft", "put", "--escaped", r"\xff\n", r"a\\b"]);
    let table = sandbox.succeed(&["raft", "list", "--escaped", r"\xff"]);
    assert!(table.contains(r"\xff\n  ") && table.contains(r"a\\b"), "{table}");
    let lines = sandbox.succeed(&["raft", "list", "--json"]);
    let items = lines.lines().map(|line| serde_json::from_str(line).expect("JSON"));
    let items = items.collect::<Vec<Value>>();
    assert_eq!([&items[0]["key"], &items[1]["key_hex"]], ["all", "ff0a"]);

    let error = sandbox.fail(&["raft", "get", "none"], 3);
    assert_eq!(error, "ensemble: none: there is no such key\n");
    assert_eq!(text(&sandbox.run(&["raft", "get", "none", "--json"]).stdout), "null\n");
    sandbox.fail(&["raft", "cas", "none", "a", "b"], 3);
    sandbox.fail(&["raft", "put", "k", "1", "--if-absent", "--if-revision", "1"], 2);
}

#[test]
fn ctrl_c_ends_a_watch_with_success() {
    let sandbox = start();
    sandbox.succeed(&["raft", "put", "k", "x y"]);
    let mut command = sandbox.command(&["raft", "watch", "--after", "0"]);
    let mut watch = command.stdout(Stdio::piped()).spawn().expect("started");
    let mut changes = BufReader::new(watch.stdout.take().expect("piped")).lines();
    let change = changes.next().expect("a line").expect("text");
    assert!(change.ends_with(" set k x y"), "{change}");
    send(watch.id(), Signal::INT);
    assert_eq!(watch.wait().expect("it ends").code(), Some(0));
}

#[test]
fn shell_runs_the_commands_of_the_legacy_client() {
    let sandbox = start();
    let leader = sandbox.json(&["raft", "leader", "--json"]);
    let address = leader["address"].as_str().expect("text");
    let input = b"setval k v\ngetval k\n";
    let output = run_with_input(&sandbox, &["--endpoints", address, "shell", "--json"], input);
    let last = text(&output.stdout).lines().last().map(|line| serde_json::from_str(line).ok());
    assert_eq!(last.flatten(), Some(json!({ "success": true, "value": "v" })));

    let script = format!(
        "getleader\nsetval greeting hello world\nconnect {}\ngetval greeting\n\n\
         getval none\nsetvall a b\nsuspend 1\nquit\ngetval greeting\n",
        address.replace(':', " ")
    );
    let output = run_with_input(&sandbox, &["shell"], script.as_bytes());
    // On a busy machine the leader may have changed.
    let output_text = text(&output.stdout);
    let (leader, others) = output_text.split_once('\n').expect("lines");
    assert!(leader.split_once(' ').is_some_and(|(_, address)| address.starts_with("127.0.0.1:")));
    assert_eq!(others, "done\nhello world\nNone\nsuspended for 1 s\n");
    let errors = text(&output.stderr);
    assert!(errors.contains("'setval'"), "{errors}");
    assert_eq!(output.status.code(), Some(1), "a command failed");
}

#[test]
fn node_without_a_leader_is_not_healthy() {
    let sandbox = Sandbox::running(&["raft", "--nodes", "2"]);
    let address = sandbox.address("RAFT_1");
    let status = |path| request(&address, "GET", path, None).expect("a response").0;
    eventually("200", || (status("/health") == 200).then_some(()));
    for path in ["/", "/healthz", "/health/x", "/no.Such/Method"] {
        assert_eq!(status(path), 404, "{path}");
    }
    sandbox.succeed(&["stop", "raft-2"]);
    eventually("503", || (status("/health") == 503).then_some(()));
    sandbox.fail(&["health", "raft-1"], 1);
}

#[test]
fn setting_that_running_nodes_lack_is_an_error() {
    let mut sandbox = Sandbox::new();
    sandbox.set("RAFT_STORE_MIB", "7");
    sandbox.up(&["raft", "--nodes", "2"]);
    assert!(sandbox.succeed(&["up", "raft"]).contains("already running"));
    sandbox.set("RAFT_STORE_MIB", "8");
    let expected = "raft-1 is running with a different value for RAFT_STORE_MIB";
    sandbox.fail_with(&["up", "raft"], 1, expected);
    sandbox.succeed(&["stop", "raft-1", "raft-2"]);
    sandbox.succeed(&["up", "raft", "--detach"]);
    assert!(sandbox.succeed(&["up", "raft"]).contains("already running"));
}

#[test]
fn failures_name_the_remedy() {
    let sandbox = Sandbox::new();
    for (arguments, code, expected) in [
        (&["get", "k"][..], 1, "start it with `ensemble up raft`"),
        (&["--endpoints", "http://h:1", "leader"], 1, "expected HOST:PORT"),
        (&["--timeout", "0", "leader"], 1, "--timeout must be between 0.01 and 3600 seconds"),
        (&["--endpoints", "127.0.0.1:1", "--timeout", "0.2", "get", "k"], 1, "not available"),
        (&["--certs", "nowhere", "get", "k"], 1, "`ensemble certs` creates it"),
        (&["gett", "k"], 2, "'get'"),
        (&["status", "--watch", "0"], 2, "0.1 to 86,400"),
    ] {
        sandbox.fail_with(&[&["raft"], arguments].concat(), code, expected);
    }
}

#[test]
fn transaction_runs_one_branch_at_one_revision() {
    let cluster = RaftCluster::start(1);
    let txn = |arguments: &[&str]| {
        let output = cluster.command(&[&["txn", "--json"], arguments].concat()).output().unwrap();
        (output.status.code(), serde_json::from_slice::<Value>(&output.stdout).unwrap())
    };
    let (code, first) = txn(&["--then", "put a one two", "--then", "put f(x) 1"]);
    assert_eq!((code, &first["revision"]), (Some(0), &json!(2)));
    let branches = ["--then", "delete a", "--then", "get a", "--else", "get a"];
    let both =
        |other| txn(&[&["--if", "value(a) = one two", "--if", other], &branches[..]].concat());
    for fails in ["mod(f(x)) > 2", "create(none) != 0", "version(a)<1", "value(none) != x"] {
        let (code, response) = both(fails);
        assert_eq!((code, &response["revision"]), (Some(3), &json!(2)), "{fails}");
        assert_eq!(response["responses"][0]["item"]["value"], "one two");
    }
    let (code, response) = both("mod(f(x)) = 2");
    assert_eq!((code, &response["revision"]), (Some(0), &json!(3)));
    let responses = &response["responses"];
    assert_eq!([&responses[0]["deleted"], &responses[1]["item"]], [&json!(1), &Value::Null]);
    for wrong in [["--if", "value(a) <= 1"], ["--if", "mod(a) = x"], ["--then", "put a"]] {
        assert!(cluster.fail(&[&["txn"], &wrong[..]].concat(), 2).contains(wrong[1]));
    }
}

#[test]
fn earlier_revision_is_read_until_it_is_compacted() {
    let cluster = RaftCluster::start(1);
    // More keys than the first page has.
    let puts: Vec<_> = (0..100).map(|number| format!("--then=put k/{number:02} v")).collect();
    let txn: Vec<_> = ["txn"].into_iter().chain(puts.iter().map(String::as_str)).collect();
    cluster.succeed(&txn);
    cluster.succeed(&["put", "k0", "stays"]);
    assert_eq!(cluster.json(&["delete", "k/", "--prefix"])[0]["deleted"], 100);
    assert_eq!(cluster.json(&["list"]).len(), 1);
    let keys = cluster.json(&["list", "--revision", "2", "--after", "k/09", "--limit", "80"]);
    let keys: Vec<_> = keys.iter().map(|item| item["key"].as_str().unwrap()).collect();
    assert_eq!(keys, (10..90).map(|number| format!("k/{number}")).collect::<Vec<_>>());
    assert_eq!(cluster.succeed(&["get", "k/00", "--revision", "3"]), "v");
    cluster.succeed(&["compact", "4"]);
    let error = cluster.fail(&["get", "k/00", "--revision", "3"], 1);
    assert!(error.contains("before revision 4 was compacted"), "{error}");
    assert!(cluster.fail(&["get", "k0", "--revision", "5"], 1).contains("future revision"));
}

#[test]
fn full_store_accepts_puts_after_the_remedy() {
    let mut cluster = RaftCluster::new(1);
    cluster.nodes.configure(&[("RAFT_STORE_MIB", "1")]);
    cluster.start_all();
    let value = "x".repeat(100_000);
    let put = |number| cluster.command(&["put", &format!("k{number}"), &value]).output().unwrap();
    let rejected = (0..100).map(put).find(|output| !output.status.success()).expect("it fills");
    assert!(text(&rejected.stderr).contains("`alarm disarm`"), "{}", text(&rejected.stderr));
    assert_eq!(cluster.json(&["alarm", "list"]), [json!({ "alarm": "NOSPACE" })]);
    assert!(cluster.succeed(&["status"]).contains("alarm NOSPACE"));
    assert!(cluster.fail(&["check", "--during", "0.3"], 4).contains("alarm NOSPACE"));
    let revision = cluster.json(&["delete", "k", "--prefix"])[0]["revision"].to_string();
    cluster.succeed(&["compact", &revision]);
    cluster.fail(&["put", "k", "v"], 1);
    assert_eq!(cluster.json(&["alarm", "disarm"])[0]["cleared"], true);
    cluster.succeed(&["put", "k", "v"]);
}
