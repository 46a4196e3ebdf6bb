//! The shim of a command under a lock, without the wrapper that would clean up after it.

use std::io::{self, IoSlice, Write as _};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::Stdio;

use chassis::platform::shim::{Launch, ShimRequest, clock_ms};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};

use crate::sandbox::Sandbox;

/// The command runs before its shim continues in only a few percent of the rounds.
#[test]
fn command_ends_when_its_shim_is_killed_at_its_start() {
    let (sandbox, stdin) = (Sandbox::empty(), io::stdin());
    let script = "echo started; kill -s KILL $PPID; /bin/sleep 60; echo survived";
    for _ in 0..200 {
        let (mut socket, shim_end) = UnixStream::pair().unwrap();
        let files = [stdin.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&files));
        sendmsg(&socket, &[IoSlice::new(&[0])], &mut control, SendFlags::empty()).unwrap();
        let launch = Launch { lease_end: clock_ms() + 600_000, ..Launch::default() };
        writeln!(socket, "{}", serde_json::json!(ShimRequest::Run(launch))).unwrap();
        let mut shim = sandbox.command(&["terminal-shim", "/bin/sh", "-c", script]);
        let output = shim.stdin(OwnedFd::from(shim_end)).stdout(Stdio::piped()).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), "started\n");
    }
}
