//! Tests what another user of the machine can do with a cluster's ports.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream, UdpSocket};
use std::thread;

use rustix::process::Uid;
use rustix::thread::set_thread_res_uid;
use testing::wait::DEADLINE;

use crate::sandbox::{Sandbox, eventually};

const SETTING: &str = "ENSEMBLE_OTHER_USERS";
const OWNER: u32 = 0;
const NEIGHBOR: u32 = 61999;

/// Runs `client` in a thread of this user. A socket belongs to the user who has created it.
fn as_user<T: Send>(user: u32, client: impl FnOnce() -> T + Send) -> T {
    let user = Uid::from_raw(user);
    let run = || {
        set_thread_res_uid(user, user, user).expect("this test runs as root");
        client()
    };
    thread::scope(|scope| scope.spawn(run).join().expect("the client runs"))
}

/// Sends a request and returns the whole response.
fn exchange(user: u32, address: &str, request: &str) -> String {
    let mut stream = as_user(user, || TcpStream::connect(address).expect("the exchange works"));
    stream.set_read_timeout(Some(DEADLINE)).expect("the exchange works");
    stream.write_all(request.as_bytes()).expect("the exchange works");
    if !request.contains("HTTP/") {
        stream.shutdown(Shutdown::Write).expect("the exchange works");
    }
    let mut response = Vec::new();
    stream.read_to_end(&mut response).expect("the exchange works");
    String::from_utf8_lossy(&response).into_owned()
}

fn get(user: u32, address: &str, path: &str) -> String {
    let headers = "host: localhost\r\nauthorization: Bearer secret\r\nconnection: close";
    exchange(user, address, &format!("GET {path} HTTP/1.1\r\n{headers}\r\n\r\n"))
}

#[test]
#[ignore = "needs root; run it with --ignored"]
fn ports_serve_other_users_only_with_the_setting() {
    for is_admitted in [false, true] {
        let mut sandbox = Sandbox::new();
        sandbox.set(SETTING, if is_admitted { "on" } else { "" });
        sandbox.up(&["tasks", "primes", "transfer"]);
        let [rest, worker, console, primes, transfer] =
            ["TASKS_REST", "TASKS_WORKER_1", "CONSOLE", "PRIMES", "TRANSFER"]
                .map(|port| sandbox.address(port));
        for (user, is_served) in [(OWNER, true), (NEIGHBOR, is_admitted)] {
            for response in [
                get(user, &rest, "/tasks"),
                get(user, &worker, "/ensemble.faults.v1.FaultService/Crash"),
                get(user, &console, "/session"),
                exchange(user, &primes, "7\n"),
            ] {
                assert_eq!(response.contains(SETTING), !is_served, "{user}: {response}");
                assert!(!response.is_empty());
            }
            for path in ["/health", "/metrics"] {
                assert!(get(user, &worker, path).starts_with("HTTP/1.1 200"), "{path}");
            }
        }
        let socket = as_user(NEIGHBOR, || UdpSocket::bind("0.0.0.0:0").unwrap());
        socket.send_to(b"s | 0 | name | 5", &transfer).unwrap();
        if is_admitted {
            socket.set_read_timeout(Some(DEADLINE)).unwrap();
            socket.recv(&mut [0; 64]).unwrap();
        } else {
            let log = || sandbox.succeed(&["logs", "transfer"]);
            eventually("the upload is refused", || log().contains(SETTING).then_some(()));
        }
    }
}

#[test]
#[ignore = "needs root; run it with --ignored"]
fn token_admits_other_users_only_where_it_is_checked() {
    let mut sandbox = Sandbox::new();
    sandbox.set("TASKS_TOKEN", "secret");
    sandbox.up(&["tasks"]);
    let [rest, master, console] =
        ["TASKS_REST", "TASKS_MASTER", "CONSOLE"].map(|port| sandbox.address(port));
    assert!(get(NEIGHBOR, &rest, "/tasks").starts_with("HTTP/1.1 200"));
    assert!(get(NEIGHBOR, &console, "/history").starts_with("HTTP/1.1 401"));
    assert!(get(NEIGHBOR, &master, "/ensemble.faults.v1.FaultService/Crash").contains(SETTING));
}
