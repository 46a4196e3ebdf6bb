//! A write-ahead log: a sequence of frames, each of which is made durable with a single sync.
//!
//! Replaying the log either returns every frame that was made durable, complete and in order, or
//! fails. The log's owner decides what the frames mean, and when old segments can be removed.
//!
//! All writes go through [`chassis::disk`], so that the `power-loss` fault reveals a missing sync.
//!
//! | file | what it contains |
//! |---|---|
//! | `log.rs` | creates a log, and appends to it |
//! | `replay.rs` | reads a log after a restart, and tells an interrupted write from damage |
//! | `watermark.rs` | reveals that the log has lost its end |
//! | `segment.rs`, `frame.rs` | the log's files, and the checksummed frames inside them |
//! | `directory.rs` | the locked data directory, and the errors that involve it |
//! | `incremental.rs` | syncs a large new file in pieces, so that it doesn't stall the log |
//! | `background.rs` | waits for the log's threads when it closes |

mod background;
mod directory;
pub mod frame;
mod incremental;
mod log;
mod replay;
pub mod segment;
mod watermark;

pub use self::directory::{Advice, Directory};
pub use self::frame::Origin;
pub use self::log::Log;
pub use self::replay::{Position, Replay};
