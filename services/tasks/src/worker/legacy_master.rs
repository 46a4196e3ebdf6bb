//! Runs commands for a legacy master, which follows the original spec (`docs/origin.md`): it sends
//! command lines and accepts no reports.

use chassis::Shutdown;
use chassis::telemetry::Span;
use chassis::telemetry::names::PRIVATE_TARGET;
use tokio_stream::{Stream, StreamExt as _};
use tracing::{info, warn};

use super::{Worker, printer};
use crate::task::{AttemptResult, Spec};
use crate::traces;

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
                Some(Ok(command)) => {
                    let request = self.runner.requests.start(traces::ATTEMPT_METHOD);
                    let exit_code = self.run_legacy_command(command).await;
                    let result = AttemptResult { exit_code, ..AttemptResult::default() };
                    traces::record_result(&Span::default(), request, &result, false);
                }
                Some(Err(error)) => return warn!(error = format!("{error:#}"), "lost the master"),
                None => return,
            }
        }
    }

    /// Returns the command's exit code, if it has run.
    async fn run_legacy_command(&self, command: String) -> Option<i32> {
        info!(target: PRIVATE_TARGET, "received command: {command}");
        let spec = Spec { cmd: command, ..Spec::default() };
        let launch = self.runner.launch(spec, Vec::new());
        let (launch, _) = launch.inspect_err(|reason| warn!(%reason, "rejected a command")).ok()?;
        let run = self.runner.shims.run_without_lease(launch, |data| printer::print(None, &data));
        let exit = run.await.inspect_err(|error| warn!(%error, "a command's shim failed")).ok()?;
        info!(exit_code = exit.code, "a command has ended");
        Some(exit.code)
    }
}
