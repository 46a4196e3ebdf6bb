//! Ends a command whose shim is killed together with its parent, as by `pkill -9 ensemble`.
//!
//! The watchdog is a shell, so it has another name than they have. It reads the process group of
//! each command from a pipe. The kernel closes the pipe when the shim dies, and the watchdog then
//! kills the last group.

use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};

use rustix::process::Pid;

use super::SHELL;

/// An empty line means that no command runs.
const SCRIPT: &str = r#"while read -r line; do group=$line; done; kill -s KILL -- "-${group:?}""#;

/// The watchdog of a shim. Dropping it leaves the command alone.
pub(super) struct Watchdog(Child);

impl Watchdog {
    pub(super) fn start() -> io::Result<Self> {
        let mut command = Command::new(SHELL);
        command.args(["-c", SCRIPT]).env_clear().process_group(0);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        command.spawn().map(Self)
    }

    pub(super) fn pid(&self) -> Pid {
        Pid::from_child(&self.0)
    }

    /// Sets the group to kill. An error means that the watchdog has died.
    pub(super) fn watch(&mut self, group: Option<Pid>) -> io::Result<()> {
        let line = group.map_or("\n".to_owned(), |group| format!("{}\n", group.as_raw_pid()));
        self.0.stdin.as_mut().expect("it is piped").write_all(line.as_bytes())
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // It may have died already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
