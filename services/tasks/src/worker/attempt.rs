//! One attempt of a task, from its order to its end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chassis::platform::shim::{Cause, Ended, Launch, Output, clock_ms};
use tokio::sync::{mpsc, watch};

use super::command::{Guardians, Wish};
use super::printer;
use crate::task::{Chunk, End, News, Report, Run, Spec};

/// The pause after a shim has failed, so that a short lack of processes or files does not use
/// up all attempts of a task.
const SHIM_BACKOFF: Duration = Duration::from_secs(1);

/// What commands of a worker may do.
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
    /// The most bytes of output that are kept.
    pub(crate) output: usize,
    /// The most memory of a process, in bytes.
    pub(crate) memory: Option<u64>,
    /// The most processes of the worker's user.
    pub(crate) processes: Option<u64>,
}

/// Runs attempts.
#[derive(Debug)]
pub(super) struct Runner {
    pub(super) worker: String,
    pub(super) limits: Limits,
    pub(super) shims: Guardians,
    pub(super) lease_end: watch::Receiver<u64>,
    pub(super) reporter: mpsc::Sender<Report>,
}

impl Runner {
    /// Runs an attempt, and reports its output and its end.
    pub(super) async fn run(self: Arc<Self>, run: Run, spec: Spec, wish: watch::Receiver<Wish>) {
        let own = [
            ("TASK_ID", run.task.to_string()),
            ("TASK_ATTEMPT", run.attempt.to_string()),
            ("TASK_WORKER", self.worker.clone()),
        ];
        let launch = self.launch(spec, own.into());
        let (pieces, mut output) = mpsc::channel(1);
        let executing = async {
            match launch {
                Ok(launch) => self.execute(launch, wish, pieces).await,
                Err(reason) => End { reason, ..End::default() },
            }
        };
        let reporting = async {
            let (mut kept, mut dropped, mut number) = (0, 0, 0);
            while let Some(Output { mut data, is_error }) = output.recv().await {
                let length = data.len();
                printer::print_head(run.task, kept + dropped, &data);
                data.truncate(self.limits.output - kept);
                kept += data.len();
                dropped += length - data.len();
                if !data.is_empty() {
                    number += 1;
                    self.report(run, News::Output(number, Chunk { data, is_error })).await;
                }
            }
            dropped
        };
        let (end, dropped) = tokio::join!(executing, reporting);
        self.report(run, News::End(End { dropped_bytes: dropped as i64, ..end })).await;
    }

    async fn report(&self, run: Run, news: News) {
        // Fails only when the worker has ended.
        let _ = self.reporter.send(Report { run, news }).await;
    }

    /// Applies the limits to a command, and adds the variables `own`.
    pub(super) fn launch(&self, spec: Spec, own: Vec<(&str, String)>) -> Result<Launch, String> {
        let limits = &self.limits;
        let arguments = match spec.argv.is_empty() {
            true => vec![limits.shell.clone(), "-c".into(), spec.cmd],
            false => spec.argv,
        };
        if !limits.programs.is_empty() && !limits.programs.contains(&arguments[0]) {
            let (program, allowed) = (&arguments[0], limits.programs.join(", "));
            return Err(format!("this worker does not run {program}, but {allowed}"));
        }
        // Too many variables load other code to list them: PATH, LD_PRELOAD, BASH_ENV and so on.
        if !limits.programs.is_empty()
            && let Some(name) = spec.env.keys().find(|name| !name.starts_with("TASK_"))
        {
            return Err(format!("this worker does not run tasks that set {name}, only TASK_…"));
        }
        let mut environment = limits.environment.clone();
        environment.extend(own.into_iter().map(|(name, value)| (name.to_owned(), value)));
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
        wish: watch::Receiver<Wish>,
        pieces: mpsc::Sender<Output>,
    ) -> End {
        let time_limit_ms = launch.time_limit_ms.unwrap_or_default();
        let died = |reason: String| End { reason, returned: true, ..End::default() };
        // After a pause, a task may arrive before the answer that renews the lease.
        let (mut lease_end, mut early) = (self.lease_end.clone(), wish.clone());
        tokio::select! {
            _ = lease_end.wait_for(|end| clock_ms() < *end) => (),
            _ = early.wait_for(|wish| *wish != Wish::Run) => {
                return died("its worker was stopped".into());
            }
        }
        match self.shims.run(launch, lease_end, wish.clone(), pieces).await {
            Ok(ended) => end(ended, time_limit_ms, *wish.borrow()),
            Err(error) => {
                let stopped = early.wait_for(|wish| *wish != Wish::Run);
                let _ = tokio::time::timeout(SHIM_BACKOFF, stopped).await;
                died(format!("the shim of the command failed: {error}"))
            }
        }
    }
}

fn end(ended: Ended, time_limit_ms: u64, wish: Wish) -> End {
    let Ended { code, stopped, failure } = ended;
    let end = End { exit_code: Some(code), ..End::default() };
    match stopped {
        Some(Cause::TimeLimit) => {
            // A command that handles SIGTERM may exit with 0.
            let code = if code == 0 { 124 } else { code };
            let reason = format!("stopped after its time limit of {time_limit_ms} ms");
            End { exit_code: Some(code), reason, ..end }
        }
        Some(Cause::Order) if wish == Wish::Cancel => End { cancelled: true, ..end },
        Some(Cause::Order) => {
            End { returned: true, reason: "its worker was stopped".into(), ..end }
        }
        Some(Cause::Lease) => {
            End { returned: true, reason: "its worker lost the master".into(), ..end }
        }
        None => End { reason: failure.unwrap_or_default(), ..end },
    }
}
