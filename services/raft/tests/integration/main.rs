//! The integration tests of the package. They are one program, so that they are linked once.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

// Only the storage is tested on Windows too.
#[cfg(unix)]
mod client;
#[cfg(unix)]
mod processes;
mod storage;
