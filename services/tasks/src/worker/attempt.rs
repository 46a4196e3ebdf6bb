//! Runs one attempt of a task, and reports its output and its result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chassis::platform::shim::{Cause, CommandExit, Launch, Output, clock_ms};
use tokio::sync::{mpsc, watch};

use super::command::{ShimPool, StopMode};
use super::printer;
use crate::task::{AttemptId, AttemptResult, Chunk, Report, ReportKind, Spec};

/// The backoff after a shim has failed, so that a brief shortage of processes or file descriptors
/// does not use up all attempts of a task.
const SHIM_BACKOFF: Duration = Duration::from_secs(1);

/// The environment and the limits of a worker's commands.
#[derive(Clone, Debug, Default)]
pub(crate) struct Limits {
    /// The environment variables of every command.
    pub(crate) environment: BTreeMap<String, String>,
    pub(crate) shell: String,
    /// If there are any, only these programs run, and no shell.
    pub(crate) programs: Vec<String>,
    /// For tasks without a time limit of their own.
    pub(crate) time_limit_ms: Option<u64>,
    /// Time between SIGTERM and SIGKILL.
    pub(crate) grace_ms: u64,
    /// The maximum number of bytes of output that are kept.
    pub(crate) output: usize,
    /// The maximum memory of a process, in bytes.
    pub(crate) memory: Option<u64>,
    /// The maximum number of processes of the worker's user.
    pub(crate) processes: Option<u64>,
}

/// Runs attempts.
#[derive(Debug)]
pub(super) struct Runner {
    pub(super) worker: String,
    pub(super) limits: Limits,
    pub(super) shims: ShimPool,
    pub(super) lease_end: watch::Receiver<u64>,
    pub(super) reporter: mpsc::Sender<Report>,
}

impl Runner {
    /// Runs an attempt, and reports its output and its result.
    pub(super) async fn run(
        self: Arc<Self>,
        attempt_id: AttemptId,
        spec: Spec,
        stop_mode: watch::Receiver<StopMode>,
    ) {
        let variables = [
            ("TASK_ID", attempt_id.task.to_string()),
            ("TASK_ATTEMPT", attempt_id.attempt.to_string()),
            ("TASK_WORKER", self.worker.clone()),
        ];
        let launch = self.launch(spec, variables.into());
        let (chunks, mut output) = mpsc::channel(1);
        let executing = async {
            match launch {
                Ok(launch) => self.execute(launch, stop_mode, chunks).await,
                Err(reason) => AttemptResult { reason, ..AttemptResult::default() },
            }
        };
        let reporting = async {
            let (mut kept, mut dropped, mut number) = (0, 0, 0);
            while let Some(Output { mut data, is_error }) = output.recv().await {
                let length = data.len();
                printer::print_head(attempt_id.task, kept + dropped, &data);
                data.truncate(self.limits.output - kept);
                kept += data.len();
                dropped += length - data.len();
                if !data.is_empty() {
                    number += 1;
                    let chunk = Chunk { data, is_error };
                    self.report(attempt_id, ReportKind::Output(number, chunk)).await;
                }
            }
            dropped
        };
        let (result, dropped) = tokio::join!(executing, reporting);
        let result = AttemptResult { dropped_bytes: dropped as i64, ..result };
        self.report(attempt_id, ReportKind::Finished(result)).await;
    }

    async fn report(&self, attempt_id: AttemptId, kind: ReportKind) {
        // Fails only when the worker has stopped.
        let _ = self.reporter.send(Report { attempt_id, kind }).await;
    }

    /// Applies the limits to a command, and adds `variables` to its environment.
    pub(super) fn launch(
        &self,
        spec: Spec,
        variables: Vec<(&str, String)>,
    ) -> Result<Launch, String> {
        let limits = &self.limits;
        let arguments = match spec.argv.is_empty() {
            true => vec![limits.shell.clone(), "-c".into(), spec.cmd],
            false => spec.argv,
        };
        if !limits.programs.is_empty() && !limits.programs.contains(&arguments[0]) {
            let (program, allowed) = (&arguments[0], limits.programs.join(", "));
            return Err(format!("this worker does not run {program}, only {allowed}"));
        }
        // An allowlist, because too many variables can load other code: PATH, LD_PRELOAD, BASH_ENV.
        if !limits.programs.is_empty()
            && let Some(name) = spec.env.keys().find(|name| !name.starts_with("TASK_"))
        {
            return Err(format!("this worker does not run tasks that set {name}, only TASK_…"));
        }
        let mut environment = limits.environment.clone();
        environment.extend(variables.into_iter().map(|(name, value)| (name.to_owned(), value)));
        environment.extend(spec.env);
        Ok(Launch {
            arguments,
            environment,
            directory: Some(spec.directory).filter(|directory| !directory.is_empty()),
            input: spec.input,
            lease_end: 0,
            time_limit_ms: Some(spec.time_limit_ms).filter(|&it| it > 0).or(limits.time_limit_ms),
            grace_ms: limits.grace_ms,
            memory: limits.memory,
            processes: limits.processes,
        })
    }

    async fn execute(
        &self,
        launch: Launch,
        stop_mode: watch::Receiver<StopMode>,
        chunks: mpsc::Sender<Output>,
    ) -> AttemptResult {
        let time_limit_ms = launch.time_limit_ms.unwrap_or_default();
        let interrupted =
            |reason: String| AttemptResult { reason, requeue: true, ..AttemptResult::default() };
        // After a reconnection, a task may arrive before the response that renews the lease.
        let (mut lease_end, mut stop_requests) = (self.lease_end.clone(), stop_mode.clone());
        tokio::select! {
            _ = lease_end.wait_for(|end| clock_ms() < *end) => (),
            _ = stop_requests.wait_for(|mode| *mode != StopMode::KeepRunning) => {
                return interrupted("its worker was stopped".into());
            }
        }
        match self.shims.run(launch, lease_end, stop_mode.clone(), chunks).await {
            Ok(exit) => attempt_result(exit, time_limit_ms, *stop_mode.borrow()),
            Err(error) => {
                let stopped = stop_requests.wait_for(|mode| *mode != StopMode::KeepRunning);
                let _ = tokio::time::timeout(SHIM_BACKOFF, stopped).await;
                interrupted(format!("the shim of the command failed: {error}"))
            }
        }
    }
}

fn attempt_result(exit: CommandExit, time_limit_ms: u64, stop_mode: StopMode) -> AttemptResult {
    let CommandExit { code, stopped, failure } = exit;
    let result = AttemptResult { exit_code: Some(code), ..AttemptResult::default() };
    match stopped {
        Some(Cause::TimeLimit) => {
            // A command that handles SIGTERM may exit with 0.
            let code = if code == 0 { 124 } else { code };
            let reason = format!("stopped after its time limit of {time_limit_ms} ms");
            AttemptResult { exit_code: Some(code), reason, ..result }
        }
        Some(Cause::StopRequest) if stop_mode == StopMode::Cancel => {
            AttemptResult { cancelled: true, ..result }
        }
        Some(Cause::StopRequest) => {
            AttemptResult { requeue: true, reason: "its worker was stopped".into(), ..result }
        }
        Some(Cause::Lease) => {
            AttemptResult { requeue: true, reason: "its worker lost the master".into(), ..result }
        }
        None => AttemptResult { reason: failure.unwrap_or_default(), ..result },
    }
}
