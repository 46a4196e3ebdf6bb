//! Works for a master of the course document (`docs/origin.md`), which sends command lines and
//! accepts no reports.

use chassis::Shutdown;
use chassis::platform::shim::Output;
use chassis::telemetry::names::PRIVATE_TARGET;
use tokio::sync::{mpsc, watch};
use tokio_stream::{Stream, StreamExt as _};
use tracing::{info, warn};

use super::command::StopMode;
use super::{Worker, printer};
use crate::task::Spec;

impl Worker {
    /// Runs one command after the other, and prints their output.
    pub(super) async fn serve_legacy_master(
        &mut self,
        mut commands: impl Stream<Item = anyhow::Result<String>> + Unpin,
        shutdown: &mut Shutdown,
    ) {
        info!("connected to a legacy master, which accepts no reports");
        loop {
            let command = tokio::select! {
                command = commands.next() => command,
                () = shutdown.requested() => return,
            };
            match command {
                Some(Ok(command)) => self.run_legacy_command(command).await,
                Some(Err(error)) => return warn!(error = format!("{error:#}"), "disconnected"),
                None => return,
            }
        }
    }

    async fn run_legacy_command(&self, command: String) {
        info!(target: PRIVATE_TARGET, "received command: {command}");
        let spec = Spec { cmd: command, ..Spec::default() };
        let launch = match self.runner.launch(spec, Vec::new()) {
            Ok(launch) => launch,
            Err(reason) => return warn!(reason, "a command is rejected"),
        };
        // There is no lease.
        let (lease_end, stop_mode) =
            (watch::Sender::new(u64::MAX), watch::Sender::new(StopMode::KeepRunning));
        let (chunks, mut output) = mpsc::channel(1);
        let running =
            self.runner.shims.run(launch, lease_end.subscribe(), stop_mode.subscribe(), chunks);
        let printing = async {
            while let Some(Output { data, .. }) = output.recv().await {
                printer::print(None, &data);
            }
        };
        match tokio::join!(running, printing).0 {
            Ok(exit) => info!(exit_code = exit.code, "a command has ended"),
            Err(error) => warn!(%error, "the shim of a command failed"),
        }
    }
}
