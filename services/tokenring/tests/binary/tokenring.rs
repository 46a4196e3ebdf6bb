//! Tests `ensemble tokenring lock -- COMMAND` against real nodes. All of the command's processes
//! must be gone before the next client gets the lock.

use std::fs;
use std::process::Command;

use rustix::process::Signal;
use testing::cluster::Cluster;
use testing::process::{Process, command, free_address, isolated};

use crate::sandbox::{PATH, Sandbox, eventually, is_alive, nohup, send};

/// Longer than the default, so that a busy machine costs no command its lock.
const TOKEN_TIMEOUT_MS: &str = "9000";
/// Ignores SIGTERM and SIGHUP, and so does its child. It writes both process ids into a file.
const STUBBORN: &str =
    "trap '' TERM HUP; echo $PPID > shim; sleep 600 & echo $$ $! > new; mv new pids; wait";
/// Fails if one of those processes exists.
const NONE_LEFT: &str = "for pid in $(cat pids); do ! kill -0 $pid 2>/dev/null || exit 9; done";

/// Three nodes with ids from 0, and a sandbox for the commands that take the lock.
struct Ring {
    sandbox: Sandbox,
    nodes: Cluster<usize>,
}

impl Ring {
    fn start() -> Self {
        let sandbox = Sandbox::new();
        let mut nodes = Cluster::new(|nodes, id: usize| {
            let mut node = command(env!("CARGO_BIN_EXE_ensemble"));
            node.args(["role", "tokenring-node", &format!("l{id}")]).current_dir(nodes.directory());
            node.env("TOKENRING_MACHINES", nodes.member_list("l", 0..3));
            node.env("TOKENRING_TOKEN_TIMEOUT_MS", TOKEN_TIMEOUT_MS);
            node
        });
        nodes.run_all(0..3);
        Self { sandbox, nodes }
    }

    fn lock(&self, node: usize, words: &[&str]) -> Command {
        let options = ["tokenring", "--endpoints", self.nodes.address(node), "--timeout", "120"];
        self.sandbox.command(&[&options[..], &["lock"], words].concat())
    }

    /// Runs a script under the lock of the first node, and waits until it has written its pids.
    fn hold(&self, script: &str) -> Process {
        let wrapper = Process::spawn(&mut self.lock(0, &["--", "sh", "-c", script]));
        eventually("the command runs", || self.has_file("pids").then_some(()));
        wrapper
    }

    /// Runs `lock -- sh inner` followed by `rest`. `script` of util-linux provides the terminal.
    #[cfg(target_os = "linux")]
    fn lock_in_terminal(&self, rest: &str) -> Process {
        let ensemble = env!("CARGO_BIN_EXE_ensemble");
        let address = self.nodes.address(0);
        let line = format!("{ensemble} tokenring --endpoints {address} lock -- sh inner {rest}");
        let mut command = isolated("script");
        command.args(["--quiet", "--command", &line, "/dev/null"]).env("PATH", PATH);
        command.current_dir(self.sandbox.path()).stdout(std::process::Stdio::null());
        Process::spawn(command.stdin(std::process::Stdio::piped()))
    }

    fn has_file(&self, name: &str) -> bool {
        self.sandbox.path().join(name).exists()
    }

    fn pids(&self, file: &str) -> Vec<u32> {
        let text = fs::read_to_string(self.sandbox.path().join(file)).expect("written");
        text.split_whitespace().map(|pid| pid.parse().expect("a number")).collect()
    }

    fn assert_next_holder_is_alone(&self) {
        let status = self.lock(1, &["--", "sh", "-c", NONE_LEFT]).status().expect("started");
        assert!(status.success(), "{status}");
    }
}

#[test]
fn lock_is_held_at_the_chosen_node_for_the_chosen_time() {
    let ring = Ring::start();
    let node = ring.nodes.address(2);
    assert_eq!(Process::spawn(&mut ring.lock(0, &["--hold", "0"])).exit_code(), Some(0));
    let words = ["--node", node, "--label", "backup", "--hold", "600"];
    let _holder = Process::spawn(&mut ring.lock(0, &words));
    eventually("the chosen node shows the lock", || {
        let status = ring.sandbox.run(&["tokenring", "--endpoints", node, "status"]);
        String::from_utf8_lossy(&status.stdout).contains("backup").then_some(())
    });
}

#[test]
fn command_ends_before_the_next_lock_when_its_node_fails() {
    let rings = [Signal::KILL, Signal::STOP, Signal::TERM].map(|signal| {
        let ring = Ring::start();
        (ring.hold(STUBBORN), ring, signal)
    });
    std::thread::scope(|scope| {
        for (mut wrapper, ring, signal) in rings {
            scope.spawn(move || {
                ring.nodes[0].signal(signal);
                ring.assert_next_holder_is_alone();
                assert_eq!(wrapper.exit_code(), Some(3), "{signal:?}");
            });
        }
    });
}

#[test]
fn command_ends_before_the_next_lock_when_the_wrapper_gets_a_signal() {
    let ring = Ring::start();
    for signal in [Signal::KILL, Signal::STOP, Signal::TERM] {
        let wrapper = ring.hold(STUBBORN);
        wrapper.signal(signal);
        ring.assert_next_holder_is_alone();
        fs::remove_file(ring.sandbox.path().join("pids")).expect("it exists");
    }
}

#[test]
fn command_ends_before_the_next_lock_when_the_wrapper_and_its_shim_are_killed() {
    let ring = Ring::start();
    let wrapper = ring.hold(STUBBORN);
    // Otherwise one of the two could react to the death of the other.
    wrapper.signal(Signal::STOP);
    send(ring.pids("shim")[0], Signal::KILL);
    drop(wrapper);
    assert!(ring.lock(1, &["--", "true"]).status().expect("started").success());
    // They may be zombies, because their new parent is not ours.
    assert!(!ring.pids("pids").into_iter().any(is_alive));
}

#[cfg(target_os = "linux")]
#[test]
fn command_ends_before_the_next_lock_when_the_wrapper_and_its_shim_are_paused() {
    let ring = Ring::start();
    let mut wrapper = ring.hold(STUBBORN);
    wrapper.signal(Signal::STOP);
    send(ring.pids("shim")[0], Signal::STOP);
    ring.assert_next_holder_is_alone();
    wrapper.signal(Signal::CONT);
    assert_eq!(wrapper.exit_code(), Some(3));
}

#[test]
fn hang_up_ends_the_command_except_under_nohup() {
    let ring = Ring::start();
    let script = "trap 'exit 5' TERM; trap 'exit 6' INT; touch pids; while :; do sleep 1; done";
    let mut wrapper = ring.hold(script);
    wrapper.signal(Signal::HUP);
    assert_eq!(wrapper.exit_code(), Some(5));
    fs::remove_file(ring.sandbox.path().join("pids")).expect("it exists");

    // The command survives its own SIGHUP only if the wrapper has no handler for it.
    let script = "touch pids; while [ ! -e go ]; do sleep 1; done; kill -s HUP $$; exit 7";
    let mut wrapper = Process::spawn(&mut nohup(&ring.lock(0, &["--", "sh", "-c", script])));
    eventually("the command runs", || ring.has_file("pids").then_some(()));
    wrapper.signal(Signal::HUP);
    ring.sandbox.write("go", "");
    assert_eq!(wrapper.exit_code(), Some(7));
}

#[test]
fn command_gets_the_signals_of_the_wrapper_and_decides_the_exit_code() {
    let ring = Ring::start();
    for (signal, code) in [(Signal::TERM, 5), (Signal::INT, 6)] {
        let script = "trap 'exit 5' TERM; trap 'exit 6' INT; touch pids; while :; do sleep 1; done";
        let mut wrapper = ring.hold(script);
        wrapper.signal(signal);
        assert_eq!(wrapper.exit_code(), Some(code));
        fs::remove_file(ring.sandbox.path().join("pids")).expect("it exists");
    }
}

#[test]
fn children_end_with_the_command_and_a_command_that_cannot_start_frees_the_lock() {
    let ring = Ring::start();
    let script = "sleep 600 & echo $! $ENSEMBLE_FENCE > new; mv new pids; exit 7";
    assert_eq!(ring.hold(script).exit_code(), Some(7));
    let text = fs::read_to_string(ring.sandbox.path().join("pids")).expect("written");
    let (pid, fencing_token) = text.trim().split_once(' ').expect("two numbers");
    assert!(!is_alive(pid.parse().expect("a number")));
    assert!(0 < fencing_token.parse::<u64>().expect("a number"));

    let output = ring.lock(0, &["--", "no-such-program"]).output().expect("started");
    assert_eq!(output.status.code(), Some(127));
    assert!(String::from_utf8_lossy(&output.stderr).contains("no-such-program"), "{output:?}");
    assert!(ring.lock(0, &["--try", "--", "true"]).status().expect("started").success());
}

#[test]
fn role_starts_with_the_variables_of_a_lock() {
    let ring = Ring::start();
    let address = free_address();
    let words = ["--", env!("CARGO_BIN_EXE_ensemble"), "role", "tokenring-node", "inner"];
    let machines = format!("inner={address}");
    let mut wrapper = Process::spawn(ring.lock(0, &words).env("TOKENRING_MACHINES", machines));
    eventually("the role listens", || {
        assert_eq!(wrapper.child.try_wait().expect("a child process"), None);
        std::net::TcpStream::connect(&address).ok()
    });
}

/// Only GNU's `env` has this option.
#[cfg(target_os = "linux")]
#[test]
fn exit_code_is_kept_when_the_caller_ignores_sigchld() {
    let ring = Ring::start();
    let lock = ring.lock(0, &["--", "sh", "-c", "exit 7"]);
    let mut command = isolated("/usr/bin/env");
    command.arg("--ignore-signal=CHLD").arg(lock.get_program()).args(lock.get_args());
    command.env("PATH", PATH).current_dir(ring.sandbox.path());
    assert_eq!(command.output().expect("started").status.code(), Some(7));
}

#[cfg(target_os = "linux")]
#[test]
fn command_reads_the_terminal_gets_ctrl_c_and_gives_the_terminal_back() {
    use std::io::Write as _;

    let ring = Ring::start();
    // Only built-in commands: a shell whose child is stopped between `vfork` and `exec` hangs
    // without being reported as stopped, so nobody would resume it.
    let inner = "trap 'exit 6' INT; read line; : > $line; while :; do :; done";
    ring.sandbox.write("inner", inner);
    // With its output in a file, the command gets the terminal only when it reads from it.
    for (name, redirection) in [("direct", ""), ("redirected", "> output")] {
        let rest = format!("{redirection}; touch {name}-$?; read line; touch $line");
        let mut terminal = ring.lock_in_terminal(&rest);
        let mut keyboard = terminal.child.stdin.take().expect("a pipe");
        // Ctrl-Z and Ctrl-C.
        let keys = [format!("{name}\n"), "\x1a\x03".to_owned(), format!("{name}-end\n")];
        for (keys, suffix) in keys.iter().zip(["", "-6", "-end"]) {
            keyboard.write_all(keys.as_bytes()).expect("it reads");
            let file = format!("{name}{suffix}");
            eventually(&file, || ring.has_file(&file).then_some(()));
        }
    }
}

#[cfg(target_os = "linux")]
#[test]
fn ctrl_c_that_ends_the_command_also_ends_the_script_around_the_lock() {
    use std::io::Write as _;

    let ring = Ring::start();
    ring.sandbox.write("inner", ": > started; while :; do :; done");
    let mut terminal = ring.lock_in_terminal("; touch next");
    eventually("the command runs", || ring.has_file("started").then_some(()));
    terminal.child.stdin.as_ref().expect("a pipe").write_all(b"\x03").expect("it reads");
    terminal.exit_code();
    assert!(!ring.has_file("next"));
}
