//! Options that several commands share.

use std::path::absolute;

use anyhow::Context as _;
use chassis::client::channel::is_loopback;
use command::{Failure, File, Session};
use jiff::{SignedDuration, Timestamp};
use tasks::task::{Filter, Labels, SPEC_LIMIT, Spec, Target};

use super::State;

pub(super) fn parse_label(text: &str) -> anyhow::Result<(String, String)> {
    let (name, value) = text.split_once('=').context("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Collects the values of an option. A repeated name is an error, because one value would be lost.
pub(super) fn unique(option: &str, pairs: Vec<(String, String)>) -> Result<Labels, Failure> {
    let mut labels = Labels::new();
    for (name, value) in pairs {
        if labels.insert(name.clone(), value).is_some() {
            return Err(Failure::new(format!("{option} sets {name} more than once")).code(2));
        }
    }
    Ok(labels)
}

/// Parses a duration such as `1h 30m` into milliseconds.
pub(super) fn parse_duration(text: &str) -> anyhow::Result<u64> {
    let duration: SignedDuration =
        text.parse().ok().context("expected a duration such as 90s, 5m or `1h 30m`")?;
    let milliseconds = u64::try_from(duration.as_millis()).ok().filter(|&ms| ms > 0);
    milliseconds.context("the duration must be at least 1ms")
}

/// Parses a time, or a duration from now.
fn parse_time(text: &str) -> anyhow::Result<Timestamp> {
    if let Ok(time) = text.parse() {
        return Ok(time);
    }
    let duration = text.parse::<SignedDuration>().ok();
    let time = duration.and_then(|duration| Timestamp::now().checked_add(duration).ok());
    time.context("expected a time such as 2027-01-31T12:00:00Z or a delay such as 30m")
}

/// The options that specify a task.
#[derive(Debug, clap::Args)]
pub(super) struct SpecOptions {
    /// A command line for the shell, or a program and its arguments
    #[arg(required = true, last = true, value_name = "COMMAND")]
    command: Vec<String>,
    /// Set an environment variable
    #[arg(long, short, value_name = "NAME=VALUE", value_parser = parse_label)]
    env: Vec<(String, String)>,
    /// Set a variable to the worker's secret with this name; its value is never stored or shown
    #[arg(long, value_name = "NAME")]
    secret: Vec<String>,
    /// The working directory on the worker [default: for `run` and `map` on your own machine, the
    /// current one; otherwise the home directory of the worker's user]
    #[arg(long, value_name = "DIRECTORY")]
    directory: Option<String>,
    /// A file to use as the command's standard input, or - to forward your own
    #[arg(long, value_name = "FILE")]
    pub(super) input: Option<File>,
    /// Stop the command after this time, such as 90s
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    time_limit: Option<u64>,
    /// Tasks with a higher priority run first
    #[arg(long, value_name = "NUMBER", default_value_t = 0, allow_negative_numbers = true)]
    priority: i32,
    /// Label the task so that filters can find it
    #[arg(long, short, value_name = "NAME=VALUE", value_parser = parse_label)]
    label: Vec<(String, String)>,
    /// The maximum number of failed attempts
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    attempts: u32,
    /// The delay before the second attempt; it doubles with each further attempt
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    backoff: Option<u64>,
    /// Never start the command twice; it outlives a master, but is lost with its worker
    #[arg(long, conflicts_with_all = ["attempts", "backoff"])]
    at_most_once: bool,
    /// Limit how many tasks with this key run at once, across all workers
    #[arg(long, value_name = "KEY", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    concurrency_key: Option<String>,
    /// How many tasks with the same concurrency key may run at once [default: 1]
    #[arg(long, value_name = "NUMBER", requires = "concurrency_key")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    concurrency: Option<u32>,
    /// Don't start before this time, or until this duration has passed
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    start: Option<Timestamp>,
    /// Wait until this task has succeeded
    #[arg(long, value_name = "ID")]
    after: Vec<i64>,
    /// An idempotency key: a second submission with this key returns the first task
    #[arg(long, value_name = "KEY", default_value = "", hide_default_value = true)]
    key: String,
    /// Run the command on every worker
    #[arg(long, conflicts_with = "on")]
    all: bool,
    /// Run the command on a worker with this label; use `worker=NAME` to pick one by name
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_label)]
    on: Vec<(String, String)>,
}

impl SpecOptions {
    pub(super) async fn read(self, session: &Session) -> Result<Spec, Failure> {
        let mut command = self.command;
        let (cmd, argv) = match command.len() {
            1 => (command.remove(0), Vec::new()),
            _ => (String::new(), command),
        };
        let directory = match self.directory {
            Some(named) if named != "~" && has_local_workers(session) => {
                let path = absolute(&named).with_context(|| format!("--directory {named}"))?;
                path.display().to_string()
            }
            named => named.unwrap_or_default(),
        };
        let target = match (self.all, self.on.is_empty()) {
            (true, _) => Target::All,
            (false, true) => Target::Any,
            (false, false) => Target::Labels(unique("--on", self.on)?),
        };
        let mut spec = Spec {
            cmd,
            argv,
            env: unique("--env", self.env)?,
            directory,
            time_limit_ms: self.time_limit.unwrap_or_default(),
            priority: self.priority,
            labels: unique("--label", self.label)?,
            attempts: if self.attempts == 1 { 0 } else { self.attempts },
            backoff_ms: self.backoff.unwrap_or_default(),
            start_at: self.start,
            after: self.after,
            key: self.key,
            target,
            at_most_once: self.at_most_once,
            concurrency_key: self.concurrency_key.unwrap_or_default(),
            concurrency: self.concurrency.unwrap_or_default(),
            secrets: self.secret,
            ..Spec::default()
        };
        if let Some(file) = &self.input {
            spec.set_input(session.read(file, SPEC_LIMIT).await?);
        }
        Ok(spec)
    }

    /// For a command that the user waits for, so that relative paths mean what they do in a shell.
    pub(super) fn in_current_directory(self, session: &Session) -> Self {
        let current = has_local_workers(session).then(|| ".".to_owned());
        Self { directory: self.directory.or(current), ..self }
    }
}

/// Whether the workers share this command's files. Others couldn't reach a master on loopback.
fn has_local_workers(session: &Session) -> bool {
    session.frontend().is_local()
        && session.has_own_processes()
        && session.nodes("task-master").iter().all(|master| is_loopback(&master.address))
}

/// The options that select tasks.
#[derive(Debug, clap::Args)]
pub(super) struct FilterOptions {
    /// The ids of up to 1,000 tasks
    ids: Vec<i64>,
    /// Only tasks in this state
    #[arg(long, value_enum)]
    state: Option<State>,
    /// Only tasks with this label
    #[arg(long, short, value_name = "NAME=VALUE", value_parser = parse_label)]
    label: Vec<(String, String)>,
    /// Only tasks that are running or last ran on this worker
    #[arg(long, value_name = "NAME")]
    worker: Option<String>,
    /// Only tasks created by this schedule
    #[arg(long, value_name = "NAME")]
    schedule: Option<String>,
    /// Only tasks whose command contains this text
    #[arg(long, value_name = "TEXT")]
    command: Option<String>,
}

impl FilterOptions {
    pub(super) fn read(self) -> Result<Filter, Failure> {
        Ok(Filter {
            ids: self.ids,
            state: self.state,
            labels: unique("--label", self.label)?,
            worker: self.worker.unwrap_or_default(),
            schedule: self.schedule.unwrap_or_default(),
            command: self.command.unwrap_or_default(),
        })
    }
}
