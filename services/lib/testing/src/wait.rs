//! Polls for a condition with a deadline.

use std::time::{Duration, Instant};

use crate::process::Process;

/// Longer than anything takes, even on a busy machine.
pub(crate) const DEADLINE: Duration = Duration::from_secs(60);

/// Retries `attempt` until it succeeds. Panics with the log of the process after a minute.
pub async fn until<T>(process: &Process, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(found) = attempt().await {
            return found;
        }
        assert!(started.elapsed() < DEADLINE, "not in time:\n{}", process.log());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Waits until the log of a process contains this text.
pub async fn until_logged(process: &Process, text: &str) {
    until(process, async || process.log().contains(text).then_some(())).await;
}
