//! Tests the commands that need no running services.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Stdio;

use rustix::process::Signal;

use crate::sandbox::{Sandbox, send, words};

#[test]
fn interpolation_error_names_file_service_and_field() {
    let mut sandbox = Sandbox::new();
    let text = "services:\n  s:\n    environment: { A: '${B:?set B to a number}' }\n";
    sandbox.use_topology(text);
    let error = sandbox.fail(&[], 1);
    let expected =
        "compose.yaml: service s: environment A: `${B:?set B to a number}`: set B to a number\n";
    assert!(error.starts_with("ensemble: ") && error.ends_with(expected), "{error}");
}

#[test]
fn missing_file_is_named() {
    let sandbox = Sandbox::new();
    let error = sandbox.fail(&["--file", "nowhere.yaml"], 1);
    assert!(error.contains("cannot read "), "{error}");
    assert!(error.contains("nowhere.yaml"), "{error}");
}

#[test]
fn usage_errors_exit_with_2() {
    let sandbox = Sandbox::new();
    sandbox.fail_with(&["dwon"], 2, "'down'");
    sandbox.fail(&["up", "--host", "one"], 2);
    sandbox.fail(&["certs", "--days", "0"], 2);
    sandbox.fail_with(&["raft", "up"], 2, "use `ensemble up raft`");
    sandbox.fail(&["scale", "raft"], 2);
    sandbox.fail(&["scale", "raft=7", "3"], 2);
}

#[test]
fn spellings_of_docker_are_accepted() {
    let sandbox = Sandbox::new();
    assert_eq!(sandbox.succeed(&["version"]), sandbox.succeed(&["--version"]));
    sandbox.fail_with(&["scale", "raft=7"], 1, "raft is not running");
}

#[test]
fn option_without_effect_is_an_error() {
    let sandbox = Sandbox::new();
    for line in [
        "up nothing --timeout 5",
        "test raft --bug read-locally --for 5s",
        "test raft --bug read-locally --quick",
        "--file compose.yaml role",
        "gossip shell --node 1",
        "role text-server 127.0.0.1:1 --verbose",
    ] {
        sandbox.fail(&words(line), 2);
    }
}

#[test]
fn certs_keeps_keys_of_the_user() {
    for file in ["ca.key", "client/tls.key"] {
        let sandbox = Sandbox::new();
        fs::create_dir(sandbox.path().join("client")).expect("created");
        sandbox.write(file, "mine");
        sandbox.fail_with(&["certs", "--out", "."], 1, &format!("{file} exists"));
        assert_eq!(fs::read_to_string(sandbox.path().join(file)).expect(file), "mine");
        sandbox.succeed(&["certs", "--out", ".", "--force"]);
        sandbox.succeed(&["certs", "--out", "."]);
    }
}

#[test]
fn roles_are_listed_and_get_their_own_arguments() {
    let sandbox = Sandbox::new();
    let list = sandbox.succeed(&["role"]);
    for role in ["host", "overlay-leader", "overlay-team-leader", "overlay-worker"] {
        assert!(list.lines().any(|line| line.starts_with(role)), "{list}");
    }
    let help = sandbox.succeed(&["role", "overlay-worker", "--help"]);
    assert!(help.contains("Usage: ensemble role overlay-worker [OVERLAY_CONFIG]"), "{help}");
}

#[test]
fn completions_exist_for_every_shell() {
    let sandbox = Sandbox::new();
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        assert!(sandbox.succeed(&["completions", shell]).contains("completions"), "{shell}");
    }
}

#[test]
fn help_of_every_command_has_examples() {
    let sandbox = Sandbox::new();
    let commands = [
        "up", "ps", "logs", "down", "stop", "start", "restart", "kill", "health", "certs", "scale",
        "env", "config",
    ];
    for command in commands.into_iter().chain(["list", "raft", "chord", "role", "completions"]) {
        let help = sandbox.succeed(&[command, "--help"]);
        assert!(help.contains("Examples:\n  "), "{command}: {help}");
        assert!(help.contains(&format!("ensemble {command}")), "{command}: {help}");
    }
}

#[test]
fn option_that_a_command_ignores_is_an_error() {
    let sandbox = Sandbox::new();
    for (line, option) in [
        ("raft put k v --value", "--value"),
        ("chord find k --path --value", "--value"),
        ("chord ring --registry a:1 --endpoints b:1", "--endpoints"),
        ("overlay lint --timeout 3", "--timeout"),
        ("overlay forward --at a:1 --endpoints b:1 x", "--endpoints"),
        ("text reverse --escaped x", "--escaped"),
        ("gossip --node 1 status", "--node"),
        ("primes shell --escaped", "--escaped"),
        ("primes --endpoints a:1 --certs here 7", "--certs"),
        ("tokenring --json lock -- true", "--json"),
    ] {
        sandbox.fail_with(&words(line), 2, &format!("{option} has no effect"));
    }
    sandbox.fail_with(&["primes", "--endpoints", "a:1,b:1"], 2, "pass only one");
}

#[test]
fn closed_pipe_and_ctrl_c_end_a_command_as_they_end_a_unix_tool() {
    let sandbox = Sandbox::new();
    for (words, code) in
        [(&["overlay", "graph"][..], 141), (&["list"], 141), (&["raft", "get", "k"], 1)]
    {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let mut command = sandbox.command(words);
        command.stderr(writer.try_clone().expect("a copy")).stdout(writer);
        assert_eq!(command.status().expect("started").code(), Some(code), "{words:?}");
    }

    // The server responds to the first of two numbers, and Ctrl-C ends the wait for the second.
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let mut command =
        sandbox.command(&["primes", "--endpoints", &address, "--timeout=600", "7", "8"]);
    let mut client = command.stdout(Stdio::piped()).spawn().expect("started");
    let (mut server, _) = listener.accept().expect("a client");
    server.write_all(b"is prime\n").expect("sent");
    let mut responses = BufReader::new(client.stdout.take().expect("piped")).lines();
    assert_eq!(responses.next().expect("a line").expect("text"), "7 is prime");
    send(client.id(), Signal::INT);
    assert_eq!(client.wait().expect("it ends").signal(), Some(Signal::INT.as_raw()));
}

#[test]
fn invalid_setting_in_an_env_file_is_named() {
    let sandbox = Sandbox::new();
    for (line, expected) in [
        ("RAFT_HEARTBEAT_MS=soon", "RAFT_HEARTBEAT_MS must be a whole number, but is 'soon'"),
        ("TASKS_TOKEN=$ecret123", "TASKS_TOKEN refers to $ecret123, which is not set"),
        ("ENSEMBLE_ALL_INTERFACES=on", "cannot be used with the loopback address"),
    ] {
        sandbox.write(".env", line);
        sandbox.fail_with(&["up", "raft", "--detach", "--env-file", ".env"], 1, expected);
    }
}

#[test]
fn binary_alone_never_mentions_a_compose_file() {
    let sandbox = Sandbox::new();
    for line in ["--help", "up --help", "certs --help", "up rft", "up --host 3", "up jaeger"] {
        let output = sandbox.run(&words(line));
        let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        assert!(!text.is_empty() && !text.contains("compose.yaml"), "{line}: {text}");
    }
}
