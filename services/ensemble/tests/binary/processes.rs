//! The lifecycle of a topology: it starts, restarts failed services, and stops without leftovers.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use rustix::process::Signal;
use testing::process::Process;
#[cfg(target_os = "linux")]
use tokio::net::TcpSocket;

use crate::sandbox::{SERVICES, Sandbox, assert_success, eventually, is_alive, nohup, send, words};

#[test]
fn ctrl_c_stops_all_services() {
    let mut sandbox = Sandbox::new();
    let supervisor = sandbox.up(&[]);
    let pids = sandbox.pids();
    let names: Vec<_> = pids.keys().map(String::as_str).collect();
    assert_eq!(names, [&["console"], &SERVICES[..]].concat());

    let health = sandbox.succeed(&["health"]);
    assert_eq!(health.matches("SERVING").count(), pids.len(), "{health}");
    let table = sandbox.succeed(&["ps"]);
    for (service, port) in SERVICES.iter().zip(&sandbox.ports) {
        let row = table.lines().find(|row| row.starts_with(service)).expect("a row");
        assert!(row.contains(&format!("127.0.0.1:{port}")), "{row}");
        assert!(row.contains("healthy"), "{row}");
    }
    let page = format!("Console: http://127.0.0.1:{}/\n", sandbox.console[0]);
    let next = ["Try next:", "overlay forward hello", "kill overlay-e"];
    for expected in [&["6 processes and the console are healthy after", &page], &next[..]].concat()
    {
        sandbox.wait_for_output(expected);
    }

    send(supervisor, Signal::INT);
    assert_eq!(sandbox.wait_for_exit(), Some(0));
    sandbox.assert_all_stopped(&pids);
    assert!(!is_alive(supervisor));
    let logs = sandbox.succeed(&["logs", "ensemble"]);
    assert!(logs.contains("all services have stopped"), "{logs}");
    assert!(!logs.contains("was killed"), "{logs}");
}

#[test]
fn detached_cluster_holds_none_of_its_callers_files() {
    let sandbox = Sandbox::new();
    let path = sandbox.path().join("lock");
    let lock = fs::File::create(&path).unwrap();
    lock.lock().unwrap();
    let up = sandbox.command(&["up", "text", "--detach"]);
    let mut shell = testing::process::isolated("/bin/sh");
    shell.current_dir(sandbox.path());
    shell.args(["-c", r#"exec "$@" 3<&0"#, "sh"]).arg(up.get_program()).args(up.get_args());
    shell.envs(up.get_envs().filter_map(|(name, value)| Some((name, value?))));
    assert_success(&["up"], shell.stdin(lock).output().unwrap());
    drop(shell);
    eventually("the lock is free", || fs::File::open(&path).unwrap().try_lock().ok());
}

#[test]
fn idle_clients_are_not_waited_for_at_shutdown() {
    let sandbox = Sandbox::running(&["text"]);
    let address = sandbox.services().last().unwrap()["address"].clone();
    let mut stalled = TcpStream::connect(address.as_str().unwrap()).unwrap();
    let head = "POST /ensemble.text.v1.TextService/Reverse HTTP/1.1\r\nhost: localhost\r\n\
        content-type: application/grpc\r\ncontent-length: 9\r\nexpect: 100-continue\r\n\r\n";
    stalled.write_all(head.as_bytes()).unwrap();
    // The server now waits for the body.
    stalled.read_exact(&mut [0]).unwrap();
    let mut client = TcpStream::connect(address.as_str().unwrap()).unwrap();
    let empty_settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    client
        .write_all(&[&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &empty_settings].concat())
        .unwrap();
    client.read_exact(&mut [0]).unwrap();
    sandbox.succeed(&["down"]);
    let logs = sandbox.succeed(&["logs"]);
    assert!(logs.contains("stopped") && !logs.contains("at the shutdown deadline"), "{logs}");
}

#[test]
fn hang_up_stops_no_service_under_nohup() {
    let mut sandbox = Sandbox::new();
    let supervisor = sandbox.spawn(nohup(&sandbox.command(&["up"])));
    sandbox.wait_until_healthy();
    let before = sandbox.pids();
    for pid in before.values().chain([&supervisor]) {
        send(*pid, Signal::HUP);
    }
    // The supervisor would have handled the signal before this request.
    sandbox.succeed(&["restart", "console"]);
    assert_eq!(sandbox.pids()["overlay-a"], before["overlay-a"]);
}

#[test]
fn services_exit_with_a_killed_supervisor_and_up_waits_for_them() {
    let mut sandbox = Sandbox::new();
    let supervisor = sandbox.up(&[]);
    let before = sandbox.pids();
    send(supervisor, Signal::KILL);
    assert_eq!(sandbox.wait_for_exit(), None);
    assert_eq!(sandbox.ps()["running"], false);
    // The old services may still be stopping, so `up` waits for their ports.
    sandbox.up(&[]);
    assert!(!before.values().any(|pid| is_alive(*pid)), "the old services have stopped");
}

/// Two services. The first cannot start, because its certificates are missing.
fn broken_first(policy: &str) -> String {
    let environment = "{ OVERLAY_ADDRESSES: \
                       'A=127.0.0.1:${OVERLAY_A_PORT}, B=127.0.0.1:${OVERLAY_B_PORT}, \
                       C=127.0.0.1:${OVERLAY_C_PORT}, D=127.0.0.1:${OVERLAY_D_PORT}, \
                       E=127.0.0.1:${OVERLAY_E_PORT}, F=127.0.0.1:${OVERLAY_F_PORT}'";
    format!(
        "services:\n\
         \x20 first:\n    image: ensemble/overlay-worker\n    restart: {policy}\n\
         \x20   environment: {environment}, OVERLAY_ID: C, ENSEMBLE_TLS_DIR: /nowhere }}\n\
         \x20 second:\n    image: ensemble/overlay-worker\n\
         \x20   environment: {environment}, OVERLAY_ID: D }}\n\
         \x20   depends_on: {{ first: {{ condition: service_healthy }} }}\n"
    )
}

#[test]
fn service_starts_only_after_its_dependency_is_healthy() {
    let mut sandbox = Sandbox::new();
    sandbox.use_topology(&broken_first("always"));
    let supervisor = sandbox.start(&[]);
    eventually("the first service has restarted three times", || {
        let ps = sandbox.ps();
        assert!(ps["services"][1]["pid"].is_null(), "{ps}");
        (ps["services"][0]["restarts"].as_u64()? >= 3).then_some(())
    });
    assert_eq!(sandbox.ps()["services"][1]["state"], "waiting");
    send(supervisor, Signal::INT);
    assert_eq!(sandbox.wait_for_exit(), Some(0));
}

#[test]
fn up_fails_when_its_last_service_has_failed_for_good() {
    let mut sandbox = Sandbox::new();
    let text = broken_first("'no'");
    let only_first = text.split("  second:").next().expect("a service");
    sandbox.use_topology(only_first);
    sandbox.start(&[]);
    assert_eq!(sandbox.wait_for_exit(), Some(1));
    let output = sandbox.wait_for_output("all services have exited");
    assert!(
        output.ends_with("ensemble: all services have exited, and these failed: first\n"),
        "{output}"
    );
    for (what, times) in [
        ("first exited with 1: fatal error reason=cannot read /nowhere/tls.crt: No such file", 1),
        ("restarting in ", 0),
        ("it stays down because of its restart policy", 1),
    ] {
        assert_eq!(output.matches(what).count(), times, "{what} in {output}");
    }
}

#[test]
fn port_in_use_names_the_process_and_the_variable() {
    // Each case has its own ports, because children of other tests inherit open sockets until exec.
    let [one, other, third] = [Sandbox::new(), Sandbox::new(), Sandbox::new()];
    for (sandbox, arguments, port, service, variable) in [
        (&one, &["up"][..], one.ports[2], "overlay-c", "OVERLAY_C_PORT"),
        (&other, &["up", "--detach"], other.ports[2], "overlay-c", "OVERLAY_C_PORT"),
        (&third, &["up"], third.console[1], "console", "CONSOLE_TRACES_PORT"),
    ] {
        let _holder = TcpListener::bind(("127.0.0.1", port)).expect("free");
        let error = sandbox.fail(arguments, 1);
        let start = format!("ensemble: service {service}: port {port} is in use");
        assert!(error.starts_with(&start), "{error}");
        assert!(
            error.trim_end().ends_with(&format!("; set {variable} to another port")),
            "{error}"
        );
        if cfg!(target_os = "linux") {
            let owner = format!("by process {} (", std::process::id());
            assert!(error.contains(&owner), "{error}");
        }
    }
}

/// The ports of the services are in the ephemeral range, so an outgoing connection can use one.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn up_waits_for_a_port_of_an_outgoing_connection() {
    let mut sandbox = Sandbox::new();
    let to = TcpListener::bind("127.0.0.1:0").expect("a port");
    let from = TcpSocket::new_v4().expect("a socket");
    from.bind(([127, 0, 0, 1], sandbox.ports[3]).into()).expect("free");
    // Without lingering, the port is free as soon as the connection is closed.
    from.set_zero_linger().expect("set");
    let connection = from.connect(to.local_addr().expect("bound")).await.expect("connected");
    sandbox.start(&[]);
    sandbox.wait_for_output(&format!("port {}: it is in use by a connection", sandbox.ports[3]));
    drop(connection);
    sandbox.wait_until_healthy();
}

#[test]
fn detached_topology_runs_until_down() {
    let mut sandbox = Sandbox::new();
    let output = sandbox.succeed(&["up", "--detach"]);
    assert!(output.contains("6 processes and the console are healthy after"), "{output}");
    sandbox.wait_until_healthy();
    let ps = sandbox.ps();
    assert_eq!(ps["profiles"][0], "overlay");
    let pids = sandbox.pids();
    let logs = sandbox.succeed(&["logs", "--tail", "1"]);
    assert_eq!(logs.lines().count(), pids.len(), "{logs}");
    let raw = sandbox.succeed(&["logs", "overlay-b", "--raw", "--tail", "all"]);
    for line in raw.lines() {
        let event: serde_json::Value = serde_json::from_str(line).expect("JSON");
        assert!(event["level"].is_string(), "{line}");
    }
    let output = sandbox.succeed(&["down"]);
    assert!(output.starts_with("stopped after"), "{output}");
    sandbox.assert_all_stopped(&pids);
    assert!(sandbox.succeed(&["down"]).contains("the cluster is not running"));
    assert!(sandbox.succeed(&["ps"]).contains("the cluster is not running"));
    sandbox.fail_with(&["health"], 1, "the cluster is not running");
}

#[test]
fn followed_logs_show_new_lines() {
    use std::io::{BufRead, BufReader};
    let sandbox = Sandbox::running(&[]);
    let mut command = sandbox.command(&["logs", "ensemble", "--follow"]);
    let mut follower = Process::spawn(command.stdout(std::process::Stdio::piped()));
    let lines = BufReader::new(follower.child.stdout.take().expect("piped")).lines();
    let mut lines = lines.map(|line| line.expect("text"));
    lines.find(|line| line.contains("all services are healthy")).expect("an existing line");
    send(sandbox.pids()["overlay-a"], Signal::KILL);
    lines.find(|line| line.contains("overlay-a was killed")).expect("a new line");
}

#[test]
fn services_use_the_created_certificates() {
    let mut sandbox = Sandbox::new();
    let error = sandbox.fail(&["up", "--tls"], 1);
    assert!(error.contains("service console: "), "{error}");
    assert!(error.contains("`ensemble certs` creates it"), "{error}");
    let output = sandbox.succeed(&["certs", "gateway.example.org"]);
    assert!(
        output.contains(" certificates for 825 days, signed by a new authority, in "),
        "{output}"
    );
    let authority = || fs::read(sandbox.home().join("certs/ca.crt")).expect("created");
    let before = authority();
    assert!(sandbox.succeed(&["certs"]).contains("signed by the existing authority"));
    sandbox.succeed(&["certs", "--force"]);
    assert_ne!(authority(), before);
    sandbox.up(&["--tls"]);
    sandbox.succeed(&["health", "overlay-a"]);
    let address = format!("127.0.0.1:{}", sandbox.ports[0]);
    sandbox.succeed(&["health", &address, "--tls-dir", ".ensemble/certs/client"]);
}

#[test]
fn commands_use_the_certificate_of_administrators_if_there_is_one() {
    let mut sandbox = Sandbox::new();
    sandbox.succeed(&["certs"]);
    sandbox.up(&["raft", "--tls", "--nodes", "1"]);
    sandbox.retry(&["raft", "put", "key", "value"]);
    sandbox.retry(&["raft", "snapshot", "1"]);
    sandbox.succeed(&["down"]);
    fs::remove_dir_all(sandbox.home().join("certs/admin")).expect("removed");
    sandbox.up(&["raft", "--tls"]);
    sandbox.retry(&["raft", "get", "key"]);
    sandbox.fail_with(&["raft", "--timeout", "60", "snapshot", "1"], 1, "RAFT_ADMINS");
}

#[cfg(target_os = "linux")]
#[test]
fn each_host_runs_its_processes_at_its_address() {
    let mut one = Sandbox::new();
    let mut two = Sandbox::new();
    two.ports.clone_from(&one.ports);
    // Every address in 127.0.0.0/8 belongs to this machine.
    two.set("HOST_1", "127.0.0.2");
    two.set("HOST_2", "127.0.0.3");
    two.up(&["overlay", "--host", "2"]);
    one.fail_with(&words("up --host 1 --addresses 127.0.0.2"), 1, "each of the 2 hosts");
    one.fail_with(&words("up --host 1 --addresses 0.0.0.0 127.0.0.3"), 1, "host 1's own address");
    // Like a name in /etc/hosts, this is 127.0.0.2 only to the system's resolver.
    one.fail_with(&words("up --host 1 --addresses 0x7f000002 192.0.2.1"), 1, "/etc/hosts");
    one.up(&words("--host 1 --addresses 0x7f000002 127.0.0.3"));
    let warns = |sandbox: &Sandbox, name| sandbox.succeed(&["logs", name]).contains("/etc/hosts");
    assert!(warns(&one, "A") && !warns(&two, "C"));
    let addresses = |sandbox: &Sandbox| -> Vec<String> {
        let services = sandbox.services().into_iter();
        services.map(|service| service["address"].as_str().expect("text").to_owned()).collect()
    };
    let at = |host: u8, port: usize| format!("127.0.0.{host}:{}", one.ports[port]);
    let page = |sandbox: &Sandbox| format!("127.0.0.1:{}", sandbox.console[0]);
    assert_eq!(addresses(&one), [page(&one), at(2, 0), at(2, 1), at(2, 3)]);
    assert_eq!(addresses(&two), [page(&two), at(3, 2), at(3, 4), at(3, 5)]);
    one.succeed(&["health", &at(3, 2)]);
    for sandbox in [&one, &two] {
        sandbox.retry(&["overlay", "forward", "hello"]);
        assert_eq!(sandbox.succeed(&["overlay", "status", "--json"]).lines().count(), 6);
    }
    two.succeed(&words("fault delay E"));
    one.fail_with(&words("fault heal"), 1, "overlay-e: still has faults");
    two.succeed(&words("fault heal"));
    one.succeed(&words("fault heal"));
    two.fail_with(&["kill", "A"], 1, "A runs on another machine; run this command on 127.0.0.2");
    one.fail_with(&words("up --host 1 --addresses 127.0.0.2 127.0.0.4"), 1, "same --addresses");
    one.fail_with(&words("up --host 1 --addresses 127.0.0.4 127.0.0.3"), 1, "same --addresses");
}
