//! Notices that nobody reads standard output any more. Without that, an endless command in a
//! pipeline such as `logs --follow | grep -q ready` would end only at its next write.

use std::io::{self, ErrorKind};
use std::time::Duration;

use chassis::platform::has_lost_reader;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Waits until the reader of standard output has exited, and returns the error that a write would.
pub(crate) async fn output_closed() -> io::Error {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if has_lost_reader(io::stdout()) {
            return ErrorKind::BrokenPipe.into();
        }
    }
}
