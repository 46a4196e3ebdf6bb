//! Runs one attempt of a task, and reports its output and its result.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use chassis::telemetry::{Requests, Span};
use shim::{Cause, CommandExit, Launch, Output};
use tasks_protocol::Semantics;
use tokio::sync::{mpsc, watch};

use super::output::{HeadAndTail, Mask};
use super::printer;
use crate::shims::{ShimPool, StopMode};
use crate::task::{AttemptId, AttemptResult, Chunk, Report, ReportKind, Spec, is_variable};
use crate::traces;

/// The maximum size of a secret, in bytes.
const SECRET_LIMIT: u64 = 64 << 10;
/// The backoff after a shim has failed, so that a brief shortage of processes or file descriptors
/// does not use up all attempts of a task.
const SHIM_BACKOFF: Duration = Duration::from_secs(1);

/// The environment and the limits of a worker's commands.
#[derive(Clone, Debug, Default)]
pub(crate) struct Limits {
    /// The environment variables of every command.
    pub(crate) environment: BTreeMap<String, String>,
    /// The directory with a file for each secret.
    pub(crate) secrets: Option<PathBuf>,
    pub(crate) shell: String,
    /// A container has a working directory for commands, and no real home directory.
    pub(crate) is_in_container: bool,
    /// If there are any, only these programs run, and no shell.
    pub(crate) programs: Vec<String>,
    /// For tasks without a time limit of their own.
    pub(crate) time_limit_ms: Option<u64>,
    /// Time between SIGTERM and SIGKILL.
    pub(crate) grace_ms: u64,
    /// The maximum number of bytes of output that are kept.
    pub(crate) output: usize,
    /// The maximum number of bytes of output that the worker prints on its console.
    pub(crate) printed: usize,
    /// The maximum memory of a process, in bytes.
    pub(crate) memory: Option<u64>,
    /// The maximum number of processes of the worker's user.
    pub(crate) processes: Option<u64>,
    /// The directory that commands cannot read.
    pub(crate) hidden: Option<PathBuf>,
}

/// Runs attempts.
#[derive(Debug)]
pub(super) struct Runner {
    pub(super) worker: String,
    pub(super) limits: Limits,
    pub(super) shims: ShimPool,
    pub(super) lease_end: watch::Receiver<u64>,
    pub(super) reporter: mpsc::Sender<Report>,
    pub(super) requests: Requests,
}

impl Runner {
    /// Runs an attempt, and reports its output and its result. The current span is the attempt's.
    pub(super) async fn run(
        self: Arc<Self>,
        attempt_id: AttemptId,
        spec: Spec,
        stop_mode: watch::Receiver<StopMode>,
    ) {
        let span = Span::current();
        let request = self.requests.start(traces::ATTEMPT_METHOD);
        let mut variables = vec![
            ("TASK_ID", attempt_id.task.to_string()),
            ("TASK_ATTEMPT", attempt_id.attempt.to_string()),
            ("TASK_WORKER", self.worker.clone()),
        ];
        // The task's `env` takes precedence, as with any other variable.
        variables.extend(span.to_variables());
        let semantics = spec.semantics();
        let (result, has_timed_out) = match self.launch(spec, variables) {
            Ok((launch, secrets)) => {
                let (chunks, output) = mpsc::channel(1);
                let executing = self.execute(launch, semantics, stop_mode, chunks);
                let reporting = self.report_output(attempt_id, &secrets, output);
                let ((result, has_timed_out), dropped) = tokio::join!(executing, reporting);
                (AttemptResult { dropped_bytes: dropped as i64, ..result }, has_timed_out)
            }
            Err(reason) => {
                (AttemptResult { reason: format!("{reason:#}"), ..AttemptResult::default() }, false)
            }
        };
        traces::record_result(&span, request, &result, has_timed_out);
        self.report(attempt_id, ReportKind::Finished(result)).await;
    }

    /// Reports the output until it ends. Returns the number of dropped bytes.
    async fn report_output(
        &self,
        attempt_id: AttemptId,
        secrets: &[String],
        mut output: mpsc::Receiver<Output>,
    ) -> usize {
        let mut masks = [(); 2].map(|()| Mask::new(secrets));
        let mut kept = HeadAndTail::new(self.limits.output);
        let mut offset = 0;
        let mut number = 0;
        let mut ends = [false, true].map(|is_error| Output { data: vec![], is_error }).into_iter();
        while let Some(Output { data, is_error }) = output.recv().await.or_else(|| ends.next()) {
            let data = masks[usize::from(is_error)].apply(data);
            printer::print_head(attempt_id.task, self.limits.printed, offset, &data);
            offset += data.len();
            if let Some(chunk) = kept.add(Chunk { data, is_error }) {
                number += 1;
                self.report(attempt_id, ReportKind::Output(number, chunk)).await;
            }
        }
        let (dropped, tail) = kept.finish();
        for (number, chunk) in (number + 1..).zip(tail) {
            self.report(attempt_id, ReportKind::Output(number, chunk)).await;
        }
        dropped
    }

    async fn report(&self, attempt_id: AttemptId, kind: ReportKind) {
        // Fails only when the worker has stopped.
        let _ = self.reporter.send(Report { attempt_id, kind }).await;
    }

    /// Applies the limits to a command, and adds `variables` to its environment. Also returns
    /// the values of its secrets.
    pub(super) fn launch(
        &self,
        spec: Spec,
        variables: Vec<(&str, String)>,
    ) -> anyhow::Result<(Launch, Vec<String>)> {
        let limits = &self.limits;
        let input = spec.input_bytes().map_err(|error| anyhow!("{error}"))?;
        let arguments = if spec.argv.is_empty() {
            vec![limits.shell.clone(), "-c".into(), spec.cmd]
        } else {
            spec.argv
        };
        if !limits.programs.is_empty() && !limits.programs.contains(&arguments[0]) {
            let program = &arguments[0];
            let allowed = limits.programs.join(", ");
            bail!("this worker does not allow {program}; it only runs {allowed}");
        }
        // An allowlist, because too many variables can load other code: PATH, LD_PRELOAD, BASH_ENV.
        if !limits.programs.is_empty()
            && let Some(name) = spec.env.keys().find(|name| !name.starts_with("TASK_"))
        {
            bail!("this worker does not allow tasks to set {name}, only TASK_ variables");
        }
        let mut environment = limits.environment.clone();
        environment.extend(variables.into_iter().map(|(name, value)| (name.to_owned(), value)));
        environment.extend(spec.env);
        let secrets = spec.secrets.iter().map(|name| self.read_secret(name));
        let secrets = secrets.collect::<Result<Vec<_>, _>>()?;
        environment.extend(spec.secrets.into_iter().zip(secrets.clone()));
        let directory = match &*spec.directory {
            "" if limits.is_in_container => None,
            "" | "~" => environment.get("HOME").filter(|home| Path::new(home).is_dir()).cloned(),
            _ => Some(spec.directory),
        };
        let launch = Launch {
            arguments,
            environment,
            directory,
            input,
            lease_end: 0,
            time_limit_ms: Some(spec.time_limit_ms).filter(|&ms| ms > 0).or(limits.time_limit_ms),
            grace_ms: limits.grace_ms,
            memory: limits.memory,
            processes: limits.processes,
            hidden: limits.hidden.clone(),
        };
        Ok((launch, secrets))
    }

    /// Reads a secret again for each attempt, so that it can be replaced while the worker runs.
    fn read_secret(&self, name: &str) -> anyhow::Result<String> {
        let missing =
            |reason: &str| anyhow!("{} cannot read the secret {name}: {reason}", self.worker);
        let directory = self.limits.secrets.as_ref().filter(|_| is_variable(name));
        let path = directory.ok_or_else(|| missing("set TASKS_SECRETS_DIRECTORY"))?.join(name);
        // Opening a pipe would block the worker.
        let file = if path.is_file() { File::open(&path) } else { Err(ErrorKind::NotFound.into()) };
        match file.and_then(|file| input::read(file, SECRET_LIMIT)) {
            // A secret has no comments, in which any bytes would do.
            Ok(value) if value.contains(['\0', char::REPLACEMENT_CHARACTER]) => {
                Err(missing("the file must be text"))
            }
            Ok(value) => Ok(value.trim_end_matches('\n').to_owned()),
            Err(error) => Err(missing(&format!("{}: {error}", path.display()))),
        }
    }

    /// Runs a command. Also returns whether it was stopped because of its time limit.
    async fn execute(
        &self,
        launch: Launch,
        semantics: Semantics,
        mut stop_mode: watch::Receiver<StopMode>,
        chunks: mpsc::Sender<Output>,
    ) -> (AttemptResult, bool) {
        let time_limit_ms = launch.time_limit_ms.unwrap_or_default();
        let lease = (self.lease_end.clone(), semantics);
        match self.shims.run(launch, lease, stop_mode.clone(), chunks).await {
            Ok(exit) => {
                let has_timed_out = exit.stopped == Some(Cause::TimeLimit);
                (attempt_result(exit, time_limit_ms, *stop_mode.borrow()), has_timed_out)
            }
            Err(error) => {
                let stopped = stop_mode.wait_for(|mode| *mode != StopMode::KeepRunning);
                let _ = tokio::time::timeout(SHIM_BACKOFF, stopped).await;
                let reason = format!("the command's shim failed: {error}");
                (AttemptResult { reason, requeue: true, ..AttemptResult::default() }, false)
            }
        }
    }
}

fn attempt_result(exit: CommandExit, time_limit_ms: u64, stop_mode: StopMode) -> AttemptResult {
    let CommandExit { code, stopped, failure, killed } = exit;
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
        None if killed > 0 => {
            let reason = format!("processes that had left its process group were killed: {killed}");
            AttemptResult { reason, ..result }
        }
        None => AttemptResult { reason: failure.unwrap_or_default(), ..result },
    }
}
