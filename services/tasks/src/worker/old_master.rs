//! Works for a master of the document, which sends command lines and wants no reports.

use chassis::Shutdown;
use chassis::platform::guardian::{Launch, Output};
use tokio::sync::{mpsc, watch};
use tokio_stream::{Stream, StreamExt as _};
use tracing::{info, warn};

use super::Worker;
use super::command::Wish;

impl Worker {
    /// Runs one command after the other, and prints what they write.
    pub(super) async fn obey_old_master(
        &mut self,
        mut commands: impl Stream<Item = anyhow::Result<String>> + Unpin,
        shutdown: &mut Shutdown,
    ) {
        info!("this master sends commands and wants no reports");
        loop {
            let command = tokio::select! {
                command = commands.next() => command,
                () = shutdown.requested() => return,
            };
            match command {
                Some(Ok(command)) => self.obey(command).await,
                Some(Err(error)) => return warn!(error = format!("{error:#}"), "disconnected"),
                None => return,
            }
        }
    }

    async fn obey(&self, command: String) {
        let (limits, guardians) = (&self.runner.limits, &self.runner.guardians);
        let launch = Launch {
            arguments: vec![limits.shell.clone(), "-c".into(), command.clone()],
            environment: limits.environment.clone(),
            time_limit_ms: limits.time_limit_ms,
            grace_ms: limits.grace_ms,
            memory: limits.memory,
            processes: limits.processes,
            ..Launch::default()
        };
        // There is no lease.
        let (lease_end, wish) = (watch::Sender::new(u64::MAX), watch::Sender::new(Wish::Run));
        let (pieces, mut output) = mpsc::channel(1);
        let running = guardians.run(launch, lease_end.subscribe(), wish.subscribe(), pieces);
        let printing = async {
            while let Some(Output { data, .. }) = output.recv().await {
                info!(target: "output", "{}", String::from_utf8_lossy(&data).trim_end());
            }
        };
        match tokio::join!(running, printing).0 {
            Ok(ended) => info!(command, exit_code = ended.code, "a command has ended"),
            Err(error) => warn!(command, %error, "the guardian of a command failed"),
        }
    }
}
