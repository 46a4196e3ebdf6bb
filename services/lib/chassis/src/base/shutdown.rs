//! Shuts the process down on a signal. With `ENSEMBLE_EXIT_WITH_PARENT=on`, the end of standard
//! input also triggers a shutdown. A second signal exits the process immediately.

use std::io::Read as _;
use std::{io, process, thread};

use anyhow::Context as _;
use tokio::sync::watch;
use tracing::{debug, info, warn};

use crate::base::platform::StopSignals;

/// A shutdown signal that all clones share. The default does not listen for signals.
#[derive(Clone, Debug, Default)]
pub struct Shutdown(watch::Sender<bool>);

impl Shutdown {
    /// Waits until shutdown is requested.
    pub async fn requested(&mut self) {
        // This cannot fail because the sender is still alive.
        let _ = self.subscribe().wait_for(|&requested| requested).await;
    }

    /// Returns a receiver whose value is whether shutdown was requested.
    pub(crate) fn subscribe(&self) -> watch::Receiver<bool> {
        self.0.subscribe()
    }

    /// Requests shutdown. Returns false if it was already requested.
    pub fn request(&self) -> bool {
        !self.0.send_replace(true)
    }

    /// Whether shutdown was requested.
    pub fn is_requested(&self) -> bool {
        *self.0.borrow()
    }

    /// Listens for signals and, when `exit_with_parent`, for the end of standard input.
    pub(crate) fn listen(exit_with_parent: bool) -> anyhow::Result<Self> {
        let stop = Self::default();
        let mut signals = StopSignals::listen().context("listening for signals")?;
        let signaled = stop.clone();
        let input = stop.clone();
        tokio::spawn(async move {
            for count in 1.. {
                let signal = signals.next().await;
                signaled.request();
                if count > 1 {
                    warn!(?signal, "second stop signal received; exiting immediately");
                    process::exit(130);
                }
                info!(?signal, "stop signal received");
            }
        });
        if exit_with_parent {
            // This is a thread because a task that reads standard input would block the runtime's
            // shutdown.
            thread::Builder::new().name("parent-watch".into()).spawn(move || {
                let mut stdin = io::stdin().lock();
                let mut buffer = [0; 64];
                while !matches!(stdin.read(&mut buffer), Ok(0) | Err(_)) {}
                if input.request() {
                    debug!("standard input was closed by the parent process; stopping");
                }
            })?;
        }
        Ok(stop)
    }
}
