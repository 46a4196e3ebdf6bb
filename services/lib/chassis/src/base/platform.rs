//! The code that differs between operating systems. The functions have the same names everywhere,
//! so that no other module needs to know where it runs.
//!
//! - `unix.rs`, `windows.rs`: signals, files and ports, with the same interface.
//! - `local_socket.rs`: a socket that only its owner can use.
//! - `port_owner.rs`: finds the process that uses a port.

pub mod local_socket;
mod port_owner;
#[cfg(unix)]
mod unix;
mod usage;
#[cfg(windows)]
mod windows;

pub(crate) use self::port_owner::PeerUser;
pub use self::port_owner::{PortOwner, has_listener, lists_connections};
#[cfg(unix)]
pub use self::unix::*;
pub use self::usage::Usage;
#[cfg(windows)]
pub use self::windows::*;

/// A signal to another process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// Asks it to exit (SIGTERM).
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

/// Who controls a file, a link or a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(windows, allow(dead_code, reason = "owners are not checked on Windows"))]
pub(crate) enum Control {
    /// This user or root.
    Own,
    /// Other users can add entries to this directory, but cannot replace ours, as in `/tmp`.
    Shared,
    /// Other users can replace any entry of this directory.
    OtherWriters,
    /// It belongs to another user.
    OtherOwner,
}

/// Whether `SO_REUSEADDR` is safe to set. On Windows it lets a socket take over a port in use.
pub(crate) const CAN_REUSE_ADDRESS: bool = cfg!(unix);

/// Whether `bind` fails if any other listener has the port on an overlapping address. macOS and
/// Windows let `127.0.0.1:8080` be bound beside `*:8080`.
pub(crate) const BIND_DETECTS_OVERLAP: bool = cfg!(target_os = "linux");

/// Returns the source of the `process_*` metrics. Only Linux has one, because it reads `/proc`.
pub(crate) fn process_collector() -> Option<std::sync::Arc<dyn prometheus::core::Collector>> {
    #[cfg(target_os = "linux")]
    return Some(std::sync::Arc::new(prometheus::process_collector::ProcessCollector::for_self()));
    #[cfg(not(target_os = "linux"))]
    None
}

/// The space on a disk, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct DiskSpace {
    /// How much this user can still write.
    pub free: u64,
    /// The size of the file system.
    pub size: u64,
}
