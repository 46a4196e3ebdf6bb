//! Tests the shim that runs a command under a lock, without the wrapper that normally cleans up.

use std::io::{self, IoSlice, Write as _};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::Stdio;

use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use shim::{Launch, ShimRequest, clock_ms};

use crate::sandbox::Sandbox;

/// Runs a script under a shim, and returns the output of all its processes.
fn output(sandbox: &Sandbox, script: &str) -> String {
    let stdin = io::stdin();
    let (mut socket, shim_end) = UnixStream::pair().expect("sockets");
    let files = [stdin.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&files));
    sendmsg(&socket, &[IoSlice::new(&[0])], &mut control, SendFlags::empty()).expect("sent");
    let launch = Launch { lease_end: clock_ms() + 600_000, ..Launch::default() };
    writeln!(socket, "{}", serde_json::json!(ShimRequest::Run(launch))).expect("sent");
    let mut shim = sandbox.command(&["terminal-shim", "/bin/sh", "-c", script]);
    let output =
        shim.stdin(OwnedFd::from(shim_end)).stdout(Stdio::piped()).output().expect("the shim runs");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// The command runs before its shim continues in only a few percent of the rounds. Without its
/// environment, only its process group identifies it.
#[test]
fn command_ends_when_its_shim_is_killed_at_its_start() {
    let sandbox = Sandbox::new();
    let script = "echo started; kill -s KILL $PPID
        exec /usr/bin/env -i /bin/sh -c '/bin/sleep 60; echo survived'";
    for _ in 0..100 {
        assert_eq!(output(&sandbox, script), "started\n");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn child_outside_the_process_group_ends_when_its_shim_is_killed() {
    let child = "echo started; kill -s KILL $PPID; sleep 60; echo survived";
    for launcher in ["timeout 600", "setsid"] {
        let script = format!(r#"export PATH=/usr/bin:/bin; {launcher} sh -c "{child}" & wait"#);
        assert_eq!(output(&Sandbox::new(), &script), "started\n", "{launcher}");
    }
}
