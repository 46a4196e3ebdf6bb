//! Runs part of a test in a child process, which can be killed or limited on its own.
//!
//! The child runs the same test again. Its argument tells it that it is the child.

use std::process::Command;
use std::time::Duration;
use std::{env, thread};

const ARGUMENT: &str = "ENSEMBLE_STORAGE_CHILD";
const TEST_TIMEOUT: Duration = Duration::from_secs(300);

/// A command that runs the current test in a child process.
pub(super) fn command(argument: &str) -> Command {
    let mut command = Command::new(env::current_exe().unwrap());
    // The harness names each thread after its test.
    command.args([thread::current().name().unwrap(), "--exact", "--nocapture"]);
    command.env(ARGUMENT, argument);
    command
}

/// The argument of [`command`], if this process is a child.
#[expect(clippy::disallowed_methods, reason = "a test configures its child process")]
pub(super) fn argument() -> Option<String> {
    env::var(ARGUMENT).ok()
}

/// Runs work on a single-threaded runtime, like a node.
pub(super) fn run(work: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(TEST_TIMEOUT, work).await.unwrap() });
}
