//! Gives each test a temporary directory and a cluster with its own ports.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::process::{
    Pid, Resource, Rlimit, Signal, getrlimit, kill_process, setrlimit, test_kill_process,
};
use serde_json::Value;
use tempfile::TempDir;
use testing::process::{Process, free_port, is_free, isolated};
pub(crate) use testing::wait::eventually;

/// The services of the overlay.
pub(crate) const SERVICES: [&str; 6] =
    ["overlay-a", "overlay-b", "overlay-c", "overlay-d", "overlay-e", "overlay-f"];

/// Where the commands look for programs. The first directory has a stand-in for `docker`.
pub(crate) const PATH: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/binary/path:/usr/bin:/bin");

/// The directory and its processes. They are stopped on drop.
pub(crate) struct Sandbox {
    // Declared before the directory so that they are killed before it is deleted.
    children: Vec<Process>,
    directory: TempDir,
    /// Additional variables for every command.
    pub(crate) variables: Vec<(String, String)>,
    /// Options before every command.
    options: Vec<&'static str>,
    /// The ports of A to F.
    pub(crate) ports: Vec<u16>,
    /// The ports of the console, for the page and for spans.
    pub(crate) console: [u16; 2],
}

/// Waits until no other test is running many clusters or a heavy load. Together, such tests starve
/// each other's nodes until leases expire and elections time out.
pub(crate) fn take_turn() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Splits a command line into its arguments.
pub(crate) fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// Whether a process runs. A zombie does not.
pub(crate) fn is_alive(pid: u32) -> bool {
    match fs::read_to_string(format!("/proc/{pid}/stat")) {
        Ok(stat) => !stat.rsplit(')').next().is_some_and(|rest| rest.starts_with(" Z")),
        Err(_) => {
            let pid = Pid::from_raw(pid.cast_signed()).expect("a process");
            !Path::new("/proc/self").exists() && test_kill_process(pid).is_ok()
        }
    }
}

pub(crate) fn send(pid: u32, signal: Signal) {
    let pid = Pid::from_raw(pid.cast_signed()).expect("a process");
    kill_process(pid, signal).expect("a child process");
}

/// The same command with SIGHUP ignored, as `nohup` starts it.
pub(crate) fn nohup(command: &Command) -> Command {
    let mut shell = isolated("/bin/sh");
    shell.args(["-c", r#"trap '' HUP; exec "$0" "$@""#]).arg(command.get_program());
    shell.args(command.get_args()).stdin(Stdio::null());
    shell.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    shell.current_dir(command.get_current_dir().expect("the sandbox"));
    shell
}

/// Asserts that the command with these arguments succeeded, and returns its standard output.
pub(crate) fn assert_success(arguments: &[&str], output: Output) -> String {
    let printed = [&output.stderr, &output.stdout].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{arguments:?}: {}: {}", output.status, printed.concat());
    String::from_utf8(output.stdout).expect("text")
}

/// Limits the main thread of every child process to the 1 MiB of stack that it has on Windows.
/// Linux's default of 8 MiB would hide an overflow.
fn limit_stack_as_on_windows() {
    let limit = Rlimit { current: Some(1 << 20), ..getrlimit(Resource::Stack) };
    setrlimit(Resource::Stack, limit).expect("a lower limit");
}

impl Sandbox {
    pub(crate) fn new() -> Self {
        limit_stack_as_on_windows();
        let directory = tempfile::tempdir().expect("a directory");
        Self {
            directory,
            variables: Vec::new(),
            options: Vec::new(),
            ports: SERVICES.map(|_| free_port()).into(),
            console: [free_port(), free_port()],
            children: Vec::new(),
        }
    }

    /// Creates a sandbox in which [`Self::up`] has run with these arguments.
    pub(crate) fn running(arguments: &[&str]) -> Self {
        let mut sandbox = Self::new();
        sandbox.up(arguments);
        sandbox
    }

    /// Sets a variable for all later commands.
    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.variables.push((name.to_owned(), value.to_owned()));
    }

    /// Makes all commands use this topology instead of the built-in one.
    pub(crate) fn use_topology(&mut self, text: &str) {
        self.write("compose.yaml", text);
        self.options = vec!["--file", "compose.yaml"];
    }

    /// The directory of the cluster.
    pub(crate) fn home(&self) -> PathBuf {
        self.path().join(".ensemble")
    }

    /// The address of a port, by its name in `ensemble env`, such as `RAFT_1`.
    pub(crate) fn address(&self, port: &str) -> String {
        let variables = self.json(&["env", "--json"]);
        variables[format!("ENSEMBLE_{port}_ADDRESS")].as_str().expect("it is there").to_owned()
    }

    pub(crate) fn path(&self) -> &Path {
        self.directory.path()
    }

    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = isolated(env!("CARGO_BIN_EXE_ensemble"));
        command.args(&self.options).args(arguments);
        command.current_dir(self.path()).stdin(Stdio::null());
        for (name, port) in ["A", "B", "C", "D", "E", "F"].iter().zip(&self.ports) {
            command.env(format!("OVERLAY_{name}_PORT"), port.to_string());
        }
        let [page, traces] = self.console.map(|port| port.to_string());
        command.env("CONSOLE_PORT", page).env("CONSOLE_TRACES_PORT", traces);
        command.env("ENSEMBLE_HOME", self.home());
        command.env("PATH", PATH);
        command.envs(self.variables.iter().map(|(name, value)| (name, value)));
        command
    }

    pub(crate) fn run(&self, arguments: &[&str]) -> Output {
        self.command(arguments).output().expect("started")
    }

    /// Runs a command that must succeed, and returns its output.
    pub(crate) fn succeed(&self, arguments: &[&str]) -> String {
        assert_success(arguments, self.run(arguments))
    }

    /// Runs a command that must succeed, and parses its output.
    pub(crate) fn json(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.succeed(arguments)).expect("JSON")
    }

    /// Runs a command that must fail with this exit code, and returns its error.
    pub(crate) fn fail(&self, arguments: &[&str], code: i32) -> String {
        let output = self.run(arguments);
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {error}");
        error
    }

    /// Runs a command that must fail with this exit code, and with an error that contains `text`.
    #[track_caller]
    pub(crate) fn fail_with(&self, arguments: &[&str], code: i32, text: &str) {
        let error = self.fail(arguments, code);
        assert!(error.contains(text), "{arguments:?}: expected {text:?} in: {error}");
    }

    /// Repeats a command until it succeeds.
    pub(crate) fn retry(&self, arguments: &[&str]) {
        let what = format!("{arguments:?} succeeds");
        eventually(&what, || self.run(arguments).status.success().then_some(()));
    }

    /// Waits until the output of `up` contains these words, and returns it.
    pub(crate) fn wait_for_output(&self, words: &str) -> String {
        let output = || fs::read_to_string(self.path().join("output")).expect("a file");
        eventually(words, || Some(output()).filter(|output| output.contains(words)))
    }

    pub(crate) fn write(&self, path: &str, text: &str) {
        fs::write(self.path().join(path), text).expect("written");
    }

    /// Starts `ensemble up` with these arguments, and waits until all services are healthy.
    pub(crate) fn up(&mut self, arguments: &[&str]) -> u32 {
        let pid = self.start(arguments);
        self.wait_until_healthy();
        pid
    }

    pub(crate) fn start(&mut self, arguments: &[&str]) -> u32 {
        self.spawn(self.command(&[&["up"], arguments].concat()))
    }

    /// Starts a command that runs `ensemble up`.
    pub(crate) fn spawn(&mut self, mut command: Command) -> u32 {
        let output = fs::File::create(self.path().join("output")).expect("a file");
        let errors = output.try_clone().expect("a file");
        let child = Process::spawn(command.stdout(output).stderr(errors));
        let pid = child.pid();
        self.children.push(child);
        pid
    }

    /// Waits until the last `up` has exited, and returns its exit code.
    pub(crate) fn wait_for_exit(&mut self) -> Option<i32> {
        self.children.pop().expect("started").exit_code()
    }

    /// The output of `ensemble ps --json`.
    pub(crate) fn ps(&self) -> Value {
        self.json(&["ps", "--json"])
    }

    /// The services in `ensemble ps --json`.
    pub(crate) fn services(&self) -> Vec<Value> {
        self.ps()["services"].as_array().expect("a list").clone()
    }

    /// Waits until there are services, and all of them are healthy.
    pub(crate) fn wait_until_healthy(&mut self) {
        eventually("all services are healthy", || {
            if let Some(process) = self.children.last_mut() {
                let status = process.child.try_wait().expect("a child process");
                let output = fs::read_to_string(self.directory.path().join("output"));
                assert!(status.is_none(), "{status:?}: {output:?}");
            }
            if self.has_starting_service() {
                return None;
            }
            let services = self.services();
            let serves =
                |service: &Value| service["health"] == "SERVING" && service["state"] == "healthy";
            (!services.is_empty() && services.iter().all(serves)).then_some(())
        });
    }

    /// Whether the supervisor's state file lists a service that is not healthy yet. Reading it
    /// costs far less than running `ps`.
    fn has_starting_service(&self) -> bool {
        let text = fs::read_to_string(self.home().join("state.json")).unwrap_or_default();
        let state: Value = serde_json::from_str(&text).unwrap_or_default();
        state["services"]
            .as_array()
            .into_iter()
            .flatten()
            .any(|service| service["state"] != "healthy")
    }

    pub(crate) fn pids(&self) -> BTreeMap<String, u32> {
        let services = self.services();
        let name = |service: &Value| service["service"].as_str().expect("a name").to_owned();
        let pid = |service: &Value| service["pid"].as_u64().expect("a process");
        let pid = |service| u32::try_from(pid(service)).expect("a process");
        services.iter().map(|service| (name(service), pid(service))).collect()
    }

    /// The entry of a service in `ensemble ps --json`.
    pub(crate) fn service(&self, name: &str) -> Value {
        self.services().into_iter().find(|service| service["service"] == name).expect("it is there")
    }

    /// Waits until these processes have stopped, and checks that all ports are free.
    pub(crate) fn assert_all_stopped(&self, pids: &BTreeMap<String, u32>) {
        eventually("all processes have stopped", || {
            (!pids.values().any(|pid| is_alive(*pid))).then_some(())
        });
        for port in self.ports.iter().chain(&self.console) {
            // Until it runs its program, a new process of another test has copies of open sockets.
            eventually("its port is free", || is_free(*port).then_some(()));
        }
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for arguments in [&["ps"][..], &["logs", "--tail", "10"]] {
                let output = self.run(arguments);
                eprintln!("{arguments:?}:\n{}", String::from_utf8_lossy(&output.stdout));
            }
        }
        // Also stops services in the background.
        let _ = self.command(&["down"]).output();
    }
}
