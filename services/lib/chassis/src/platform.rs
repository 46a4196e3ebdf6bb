//! The code that differs between operating systems. The functions have the same names everywhere,
//! so that no other module needs to know where it runs.
//!
//! - `unix.rs`, `windows.rs`: signals, files and ports, with the same interface.
//! - `port_owner.rs`: finds the process that uses a port.
//! - `shim.rs`: the process that supervises a command for a worker.

mod port_owner;
pub mod shim;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

pub use self::port_owner::PortOwner;
#[cfg(unix)]
pub use self::unix::*;
#[cfg(windows)]
pub use self::windows::*;

/// Replaces a file atomically: a crash leaves the old or the new content. Blocks until the new
/// content is on disk.
pub fn write_durably(path: &Path, text: &str) -> io::Result<()> {
    let new = path.with_extension("new");
    let mut file = File::create(&new)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    replace_file(&new, path)?;
    // The new name is durable when its directory is.
    open_directory(path.parent().unwrap_or(path))?.sync_all()
}

/// A signal to another process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// Requests that it exits (SIGTERM).
    Terminate,
    /// Kills it immediately (SIGKILL).
    Kill,
    /// Pauses it until [`Signal::Continue`].
    Stop,
    /// Resumes it.
    Continue,
}

/// A request to stop this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopSignal {
    /// Ctrl-C. The terminal sends it to all of its processes.
    Interrupt,
    /// Any other stop signal.
    Terminate,
}
