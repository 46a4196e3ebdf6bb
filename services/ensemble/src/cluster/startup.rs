//! Waits for services to become healthy, and tells the user what they are waiting for.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail};
use chassis::clock::Stopwatch;
use tokio::time::sleep;

use crate::supervisor::state::State;
use crate::terminal::notify;

/// The default of `--timeout` in seconds.
pub(crate) const DEFAULT_TIMEOUT_S: u64 = 60;
/// A normal startup takes up to this long, so we don't report waiting services before then.
const USUAL_START_TIME: Duration = Duration::from_secs(5);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Waits until all services are healthy, for at most `seconds`. `state` returns `None` until the
/// supervisor has written its state.
pub(crate) async fn wait_until_healthy(
    seconds: u64,
    mut state: impl AsyncFnMut() -> Result<Option<State>>,
) -> Result<State> {
    let started = Stopwatch::start();
    let mut explanations = Explanations::default();
    loop {
        let is_late = started.elapsed() >= Duration::from_secs(seconds);
        let state = state().await?;
        if let Some(state) = &state {
            explanations.print_new(state, started);
        }
        match state {
            Some(state) if state.all_healthy() => return Ok(state),
            Some(state) if is_late => bail!(
                "some services are not healthy after {seconds} s: {}; see `ensemble logs`, or stop \
                 them with `ensemble down`",
                state.unhealthy()
            ),
            None if is_late => bail!("the services did not start in time"),
            Some(_) | None => sleep(POLL_INTERVAL).await,
        }
    }
}

/// Tells the user what the services are waiting for.
#[derive(Default)]
pub(crate) struct Explanations {
    printed: BTreeSet<String>,
}

impl Explanations {
    pub(crate) fn print_new(&mut self, state: &State, started: Stopwatch) {
        if started.elapsed() < USUAL_START_TIME {
            return;
        }
        for service in &state.services {
            let Some(waiting) = &service.waiting else { continue };
            let line = format!("{} {waiting}", service.service);
            if self.printed.insert(line.clone()) {
                notify!("{line}");
            }
        }
    }
}
