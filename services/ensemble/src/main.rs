//! The `ensemble` command line.
//!
//! `ensemble` runs the services of the repository's Compose files as child processes, without
//! Docker. It also scales the services, creates their certificates, and shows their status, logs
//! and health. The child processes exit when `ensemble` does, even if `ensemble` is killed.
//!
//! The algorithms live in each system's own crates, and the code that the systems share is in the
//! chassis.

mod cli;
mod cluster;
mod commands;
mod compose;
mod context;
mod supervisor;
mod terminal;

use std::io;
use std::process::ExitCode;

use command::INTERRUPTED;

use crate::cli::Cli;
use crate::terminal::notify;

/// The exit code of Unix tools whose output pipe was closed early, as by `| head`.
const BROKEN_PIPE: u8 = 141;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    if let Some(code) = shim::run_if_requested() {
        return code;
    }
    match Cli::from_arguments().and_then(Cli::run) {
        Ok(code) => {
            if code == ExitCode::from(INTERRUPTED) {
                chassis::platform::raise_stop_signal();
            }
            code
        }
        Err(error) if is_broken_pipe(&error) => ExitCode::from(BROKEN_PIPE),
        Err(error) => {
            notify!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

fn is_broken_pipe(error: &anyhow::Error) -> bool {
    let cause = error.downcast_ref::<io::Error>();
    cause.is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
}
