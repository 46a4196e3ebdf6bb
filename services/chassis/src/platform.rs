//! What differs between operating systems. The functions have the same names everywhere, so that
//! no other module needs to know where it runs.

pub mod guardian;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
pub use self::unix::*;
#[cfg(windows)]
pub use self::windows::*;

/// A signal to another process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// Asks it to end.
    Terminate,
    /// Ends it at once.
    Kill,
    /// Stops it until [`Signal::Continue`].
    Stop,
    /// Lets it continue.
    Continue,
}

/// A request to end this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopSignal {
    /// Ctrl-C. The terminal sends it to all of its processes.
    Interrupt,
    /// Any other.
    Terminate,
}
