//! Ends a command whose shim is killed together with its parent, as by `pkill -9 ensemble`.
//!
//! The watchdog is a shell, so it has another name than they have. It reads the process group of
//! each command from a pipe. The kernel closes the pipe when the shim dies, and the watchdog then
//! kills the last group.
//!
//! The group is known only after its first process has started, and the shim may die in between.
//! If the shim has a session of its own, the watchdog therefore also kills all groups of that
//! session, which it can find on Linux. A shim that shares a terminal uses a gate instead.

use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};

use rustix::process::Pid;

use super::SHELL;

/// The argument is the session, if any. An empty line means that no command runs. In `stat`, the
/// name of a program may contain anything; the state, parent, group and session follow it. The
/// second pass finds the groups that were created during the first.
const SCRIPT: &str = r#"
    while read -r line; do group=$line; done
    [ "${group:?}" = unknown ] || kill -s KILL -- "-$group"
    session=${1:?}
    for pass in 1 2; do
        for file in /proc/[0-9]*/stat; do
            stat=
            while read -r line; do stat=$line; done < "$file"
            set -- ${stat##*\)}
            [ "$4" = "$session" ] && [ "$3" != $$ ] && kill -s KILL -- "-$3"
        done
    done"#;

/// The watchdog of a shim. Dropping it leaves the command alone.
pub(super) struct Watchdog(Child);

impl Watchdog {
    /// Starts a watchdog. A session must contain only this process and its descendants.
    pub(super) fn start(session: Option<Pid>) -> io::Result<Self> {
        let mut command = Command::new(SHELL);
        command.args(["-c", SCRIPT, "watchdog"]).env_clear().process_group(0);
        command.args(session.map(|session| session.as_raw_pid().to_string()));
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        command.spawn().map(Self)
    }

    pub(super) fn pid(&self) -> Pid {
        Pid::from_child(&self.0)
    }

    /// Announces a command that is about to start. An error means that the watchdog has died.
    pub(super) fn arm(&mut self) -> io::Result<()> {
        self.write("unknown\n")
    }

    /// Sets the group to kill. An error means that the watchdog has died.
    pub(super) fn watch(&mut self, group: Option<Pid>) -> io::Result<()> {
        let line = group.map_or("\n".to_owned(), |group| format!("{}\n", group.as_raw_pid()));
        self.write(&line)
    }

    fn write(&mut self, line: &str) -> io::Result<()> {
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
