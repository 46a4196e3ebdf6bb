//! Tasks as clients see them, in JSON and in the database.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chassis::status::{Parsed, field_error};
use chassis::telemetry::Span;
use clap::ValueEnum;
use jiff::Timestamp;
use jiff::tz::Offset;
pub(crate) use proto::ensemble::tasks::v1::AttemptResult;
use serde::{Deserialize, Serialize};
pub(crate) use tasks_protocol::AttemptId;
use tasks_protocol::Semantics;

/// The maximum size of a specification, in bytes.
pub const SPEC_LIMIT: usize = 1 << 20;
/// The maximum number of tasks in one submission.
pub const BATCH_TASKS_LIMIT: usize = 1_000;
/// The maximum number of tasks that one task can wait for.
pub(crate) const AFTER_LIMIT: u64 = 1_000;
const ATTEMPTS_LIMIT: u64 = 1_000;
const CONCURRENCY_LIMIT: u64 = 256;
pub(crate) const SECRETS_LIMIT: u64 = 64;
/// The maximum size of a target as text, in bytes. An index entry of PostgreSQL has at most 2,704.
const TARGET_LIMIT: u64 = 2_000;
/// Stands for the value of a variable or a secret.
pub const HIDDEN: &str = "***";
/// The variables that the master gives the tasks of a schedule.
pub(crate) const SCHEDULE_VARIABLES: [&str; 3] = ["TASK_SCHEDULE", "TASK_STEP", "TASK_PLANNED_AT"];
/// The maximum size of a label's name or value, and of a key, in characters.
pub(crate) const NAME_LIMIT: usize = 200;
/// The longest duration: a year.
pub(crate) const DURATION_LIMIT_MS: u64 = 366 * 24 * 60 * 60 * 1_000;
/// The label that every worker has: its own name.
pub(crate) const WORKER_LABEL: &str = "worker";
/// The reason of a task that went to a legacy worker, which reports no outcome.
pub const SENT: &str = "sent";
/// The fields of [`Spec`] that a legacy worker does not support: it receives only a command line.
pub(crate) const NOT_FOR_LEGACY: [&str; 9] = [
    "env",
    "directory",
    "input",
    "input_base64",
    "time_limit_ms",
    "attempts",
    "at_most_once",
    "concurrency_key",
    "secrets",
];

/// Names and values.
pub type Labels = BTreeMap<String, String>;

/// The specification of a task: what to run, and how. Either `cmd` or `argv` is required.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Spec {
    /// A command line for the shell.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[cfg_attr(test, schema(example = "echo hello world"))]
    pub cmd: String,
    /// A program and its arguments, run without a shell.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub argv: Vec<String>,
    /// Additional environment variables. Their values are hidden in responses but stored in the
    /// database, so use `secrets` for passwords.
    #[serde(skip_serializing_if = "Labels::is_empty")]
    pub env: Labels,
    /// The working directory, which defaults to `~`: the home directory of the worker's user.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub directory: String,
    /// The standard input of the command.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub input: String,
    /// Standard input that is not text, in Base64. Set either this or `input`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub input_base64: String,
    /// How long the command may run before it is stopped. The default is the worker's own limit.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(test, schema(maximum = 31_622_400_000_u64))]
    pub time_limit_ms: u64,
    /// Tasks with a higher priority run first.
    #[serde(skip_serializing_if = "is_default")]
    pub priority: i32,
    /// Labels that filters can use to find the task.
    #[serde(skip_serializing_if = "Labels::is_empty")]
    pub labels: Labels,
    /// The maximum number of failed attempts. The default is 1.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(test, schema(maximum = 1_000))]
    pub attempts: u32,
    /// The delay before the second attempt. It doubles with each further attempt.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(test, schema(maximum = 31_622_400_000_u64))]
    pub backoff_ms: u64,
    /// The earliest time at which the task may start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_at: Option<Timestamp>,
    /// Ids of tasks that must succeed first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<i64>,
    /// An idempotency key: a second submission with this key returns the first task.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub key: String,
    /// The workers that may run the task.
    #[serde(skip_serializing_if = "is_default")]
    pub target: Target,
    /// Never start the command more than once. It keeps running without a master, and if its worker
    /// is lost, so is the task.
    #[serde(skip_serializing_if = "is_default")]
    pub at_most_once: bool,
    /// Tasks with the same concurrency key share the limit `concurrency`, across all workers.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub concurrency_key: String,
    /// How many tasks with that key may run at once. The default is 1.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(test, schema(maximum = 256))]
    pub concurrency: u32,
    /// Names of secrets on the worker. Each becomes an environment variable with the same name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<String>,
}

/// The workers that may run a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum Target {
    /// Any one worker. A master with `ENSEMBLE_TEXTBOOK=on` treats this as `all`.
    #[default]
    Any,
    /// Every worker, once.
    All,
    /// One worker that has all of these labels. Every worker has a `worker` label with its name.
    Labels(Labels),
}

impl Target {
    /// The target as text, such as `gpu=yes,zone=a`. Equal targets have equal texts.
    pub fn to_text(&self) -> String {
        match self {
            Self::Any => String::new(),
            Self::All => "*".into(),
            Self::Labels(labels) => label_text(labels),
        }
    }
}

/// The labels as text, such as `gpu=yes,zone=a`.
pub fn label_text(labels: &Labels) -> String {
    let pairs: Vec<_> = labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
    pairs.join(",")
}

/// Whether a worker with these labels may run tasks with this target, given as text.
pub(crate) fn matches(target: &str, labels: &Labels) -> bool {
    let has = |pair: &str| {
        pair.split_once('=')
            .is_some_and(|(name, value)| labels.get(name).is_some_and(|own| own == value))
    };
    target.is_empty() || target.split(',').all(has)
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Spec {
    /// Estimates the memory that it needs, in bytes, without the cost of serializing it.
    pub fn size(&self) -> usize {
        let pairs = self.env.iter().chain(&self.labels).flat_map(|(name, value)| [name, value]);
        let texts = [&self.cmd, &self.input, &self.input_base64, &self.directory];
        let texts = texts.into_iter().chain(&self.argv);
        texts.chain(pairs).map(|text| size_of::<String>() + text.len()).sum()
    }

    /// Checks everything that does not depend on other tasks.
    ///
    /// # Errors
    ///
    /// A field is missing, too long or contradicts another one.
    pub fn check(&self) -> Parsed<()> {
        match (self.cmd.trim().is_empty(), self.argv.first().is_none_or(String::is_empty)) {
            (true, true) => {
                return Err(field_error("cmd", "either a command line or `argv` is required"));
            }
            (false, _) if !self.argv.is_empty() => {
                return Err(field_error("argv", "set either `argv` or `cmd`, but not both"));
            }
            (true, false) | (false, _) => (),
        }
        let texts = [&self.cmd, &self.directory].into_iter().chain(&self.argv);
        for text in texts.chain(self.env.iter().flat_map(|(name, value)| [name, value])) {
            if text.contains('\0') {
                let reason = "the command, directory and environment must not contain a zero byte";
                return Err(field_error("cmd", reason));
            }
        }
        if self.key.contains('\0') {
            return Err(field_error("key", "the key must not contain a zero byte"));
        }
        if let Some(name) = self.env.keys().find(|name| name.is_empty() || name.contains('=')) {
            return Err(field_error("env", format!("`{name}` is not a valid variable name")));
        }
        self.check_options()?;
        self.input_bytes()?;
        check_labels("labels", &self.labels)?;
        if let Target::Labels(labels) = &self.target {
            if labels.is_empty() {
                return Err(field_error("target", "specify a label, or use `any` for any worker"));
            }
            check_labels("target", labels)?;
        }
        check_limits(&[
            ("time_limit_ms", self.time_limit_ms, "", DURATION_LIMIT_MS),
            ("backoff_ms", self.backoff_ms, "", DURATION_LIMIT_MS),
            ("attempts", self.attempts.into(), "", ATTEMPTS_LIMIT),
            ("concurrency", self.concurrency.into(), "", CONCURRENCY_LIMIT),
            ("secrets", self.secrets.len() as u64, " names", SECRETS_LIMIT),
            ("target", self.target.to_text().len() as u64, " bytes", TARGET_LIMIT),
            ("after", self.after.len() as u64, " tasks", AFTER_LIMIT),
            ("key", self.key.chars().count() as u64, " characters", NAME_LIMIT as u64),
        ])
    }

    fn check_options(&self) -> Parsed<()> {
        if self.start_at.is_some_and(|time| Offset::UTC.to_datetime(time).year() < 0) {
            return Err(field_error("start_at", "the time must not be before the year 0"));
        }
        if self.at_most_once && self.attempts > 1 {
            return Err(field_error("attempts", "an at-most-once task can only have one attempt"));
        }
        if self.concurrency > 0 && self.concurrency_key.is_empty() {
            return Err(field_error("concurrency", "has no effect without a concurrency key"));
        }
        if !self.concurrency_key.is_empty() {
            check_name("concurrency_key", &self.concurrency_key)?;
        }
        match self.secrets.iter().find(|name| !is_variable(name) || self.env.contains_key(*name)) {
            Some(name) => {
                let rule = "use letters, digits and `_`, and avoid names that are in `env`";
                Err(field_error("secrets", format!("`{name}` is not a valid secret name: {rule}")))
            }
            None => Ok(()),
        }
    }

    /// Sets the standard input, as text if it is that.
    pub fn set_input(&mut self, bytes: Vec<u8>) {
        match String::from_utf8(bytes) {
            Ok(text) => self.input = text,
            Err(error) => self.input_base64 = STANDARD.encode(error.as_bytes()),
        }
    }

    /// The standard input, from whichever field has it.
    pub(crate) fn input_bytes(&self) -> Parsed<Vec<u8>> {
        match (&*self.input, &*self.input_base64) {
            (text, "") => Ok(text.into()),
            ("", encoded) => STANDARD
                .decode(encoded)
                .map_err(|error| field_error("input_base64", error.to_string())),
            (_, _) => Err(field_error("input_base64", "set either this or `input`, but not both")),
        }
    }

    /// Applies the original spec's rule that a command goes to all workers unless it selects one.
    pub(crate) fn broadcast_by_default(&mut self) {
        if self.target == Target::Any {
            self.target = Target::All;
        }
    }

    pub(crate) fn semantics(&self) -> Semantics {
        if self.at_most_once { Semantics::AtMostOnce } else { Semantics::AtLeastOnce }
    }

    /// Replaces the values of the variables, which may be confidential.
    pub(crate) fn hide_values(&mut self) {
        self.env.values_mut().for_each(|value| HIDDEN.clone_into(value));
    }

    /// The first line of the command, with at most this many characters.
    pub fn short_command(&self, width: usize) -> String {
        let line = self.command_line();
        let first = line.lines().next().unwrap_or_default();
        let mut short: String = first.chars().take(width).collect();
        if short.len() < line.len() {
            short.push('…');
        }
        short
    }

    /// The command as a line for the shell.
    pub fn command_line(&self) -> String {
        if self.argv.is_empty() {
            return self.cmd.clone();
        }
        let quoter = shlex::Quoter::new().allow_nul(true);
        quoter.join(self.argv.iter().map(String::as_str)).expect("only NUL is an error")
    }
}

/// Whether a shell accepts this as the name of a variable.
pub fn is_variable(name: &str) -> bool {
    name.starts_with(|character: char| !character.is_ascii_digit())
        && name.len() <= NAME_LIMIT
        && name.chars().all(|character| character.is_ascii_alphanumeric() || character == '_')
}

/// Checks rows of a field, its value, the value's unit and its limit.
pub(crate) fn check_limits(limits: &[(&str, u64, &str, u64)]) -> Parsed<()> {
    for &(field, value, unit, limit) in limits {
        if value > limit {
            return Err(field_error(field, format!("{value}{unit} exceeds the limit of {limit}")));
        }
    }
    Ok(())
}

/// Checks the names and values of labels.
pub(crate) fn check_labels(field: &str, labels: &Labels) -> Parsed<()> {
    let mut texts = labels.iter().flat_map(|(name, value)| [name, value]);
    texts.try_for_each(|text| check_name(field, text))
}

/// Checks a text that can be part of a label. It must not contain the separators of [`label_text`].
pub(crate) fn check_name(field: &str, name: &str) -> Parsed<()> {
    let is_allowed = |character: char| !character.is_control() && !"=,*".contains(character);
    if (1..=NAME_LIMIT).contains(&name.chars().count()) && name.chars().all(is_allowed) {
        return Ok(());
    }
    let rule = format!("use 1 to {NAME_LIMIT} characters other than `=`, `,` and `*`");
    Err(field_error(field, format!("`{name}` is not a valid name: {rule}")))
}

/// The state of a task.
// The database and `ensemble.tasks.v1.State` have the same numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// The task is waiting for its start time, for other tasks or for a worker.
    Queued = 1,
    /// A worker is running the task.
    Running,
    /// The command exited with code 0.
    Succeeded,
    /// The command failed in all of its attempts.
    Failed,
    /// The task was cancelled, or a task that it depends on did not succeed.
    Cancelled,
    /// The outcome is unknown. Either the task can run at most once and was interrupted or lost
    /// its worker, or it went to a legacy worker.
    Lost,
}

impl State {
    /// The state with this number.
    pub(crate) fn of(number: i64) -> Option<Self> {
        Self::value_variants().iter().copied().find(|state| *state as i64 == number)
    }

    /// Whether the task has finished.
    pub fn is_final(self) -> bool {
        !matches!(self, Self::Queued | Self::Running)
    }
}

impl Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value().expect("no state is hidden");
        f.write_str(value.get_name())
    }
}

/// A task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Task {
    /// The id of the task.
    pub id: i64,
    /// The current state.
    pub state: State,
    /// The command and its options.
    pub spec: Spec,
    /// The number of the latest attempt, or 0 before the first.
    pub attempt: u32,
    /// The worker that ran the latest attempt.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub worker: String,
    /// The latest attempt's exit code, or 128 + N if signal N killed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// The reason for the state, if it is not obvious, such as what a queued task waits for.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// When it was submitted.
    pub created_at: Timestamp,
    /// When this attempt started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Timestamp>,
    /// When the task finished.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Timestamp>,
    /// For a subtask, the task that runs on every worker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent: Option<i64>,
    /// The schedule that created the task.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub schedule: String,
    /// The step in the schedule's chain that the task belongs to.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub step: String,
    /// The time for which the schedule planned the task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub planned_at: Option<Timestamp>,
    /// Bytes in the middle of the output that were dropped because of the worker's limit.
    #[serde(skip_serializing_if = "is_default")]
    pub dropped_bytes: i64,
}

/// An earlier attempt of a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Attempt {
    /// The number of the attempt, from 1.
    pub number: u32,
    /// The worker that ran it.
    pub worker: String,
    /// The exit code, if the command exited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// The reason why the attempt ended.
    pub reason: String,
    /// When it started.
    pub started_at: Timestamp,
    /// When it finished.
    pub finished_at: Timestamp,
}

/// A task with its earlier attempts and its subtasks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Details {
    /// The task.
    #[serde(flatten)]
    pub task: Task,
    /// Its earlier attempts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub attempts: Vec<Attempt>,
    /// One subtask per worker, if the task runs on every worker.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub subtasks: Vec<Task>,
}

/// An action to apply to all tasks that match a filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Cancels unfinished tasks.
    Cancel,
    /// Requeues finished tasks. Without ids in the filter, only those that did not succeed.
    Retry,
}

/// Selects tasks that have all of these properties.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Filter {
    /// The task has one of these ids. An empty list matches any id.
    pub ids: Vec<i64>,
    /// The task is in this state.
    pub state: Option<State>,
    /// The task has all of these labels.
    pub labels: Labels,
    /// This worker ran the latest attempt.
    pub worker: String,
    /// This schedule created the task.
    pub schedule: String,
    /// The command contains this text.
    pub command: String,
}

impl Filter {
    /// The approximate size in bytes.
    pub(crate) fn size(&self) -> usize {
        let labels = self.labels.iter().flat_map(|(name, value)| [name, value]);
        let texts = labels.chain([&self.worker, &self.schedule, &self.command]);
        size_of_val(&*self.ids) + texts.map(String::len).sum::<usize>()
    }

    /// Selects the task with this id.
    pub fn of_task(id: i64) -> Self {
        Self { ids: vec![id], ..Self::default() }
    }
}

/// A worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Worker {
    /// The name of the worker.
    pub name: String,
    /// The labels by which a task can select the worker.
    pub labels: Labels,
    /// The maximum number of tasks that it runs at once.
    pub slots: u32,
    /// The number of tasks that it runs now.
    pub running: u32,
    /// Whether it gets no new tasks.
    pub draining: bool,
    /// Whether it has missed its last heartbeats. It keeps its tasks until its lease has expired.
    pub silent: bool,
}

/// Bytes that a command wrote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The bytes.
    pub data: Vec<u8>,
    /// Whether it wrote them to its standard error.
    pub is_error: bool,
}

/// A chunk of output, or the task when an attempt starts and when the task finishes.
#[derive(Clone, Debug)]
pub enum Event {
    /// Bytes that the command wrote.
    Output(Chunk),
    /// The task.
    Task(Box<Task>),
}

/// An attempt that a master gives to a worker.
#[derive(Debug)]
pub(crate) struct Assignment {
    pub(crate) attempt_id: AttemptId,
    pub(crate) spec: Spec,
    /// The parent of the next span in the task's trace. It is empty if the task is not traced.
    pub(crate) parent_span: Span,
}

/// A worker's report about an attempt.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    pub(crate) attempt_id: AttemptId,
    pub(crate) kind: ReportKind,
}

/// The content of a [`Report`].
#[derive(Clone, Debug)]
pub(crate) enum ReportKind {
    /// A chunk of output and its sequence number.
    Output(u64, Chunk),
    Finished(AttemptResult),
}

/// Now, in milliseconds since 1970.
pub fn now_ms() -> i64 {
    Timestamp::now().as_millisecond()
}

/// A time from the database or a message. 0 means that there is none.
pub(crate) fn timestamp(ms: i64) -> Option<Timestamp> {
    Timestamp::from_millisecond(ms).ok().filter(|_| ms != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(json: &str) -> anyhow::Result<Spec> {
        let spec: Spec = serde_json::from_str(json)?;
        spec.check()?;
        Ok(spec)
    }

    #[test]
    fn invalid_specifications_name_the_field() {
        assert_eq!(spec(r#"{"cmd":"echo hello world"}"#).unwrap().target, Target::Any);
        for (json, expected) in [
            ("{}", "cmd: either a command line"),
            (r#"{"comand":"true"}"#, "unknown field `comand`"),
            (r#"{"cmd":"true","argv":["true"]}"#, "argv: set either `argv` or `cmd`"),
            (r#"{"cmd":"true","argv":[""]}"#, "argv: set either `argv` or `cmd`"),
            (r#"{"cmd":"a\u0000b"}"#, "zero byte"),
            (r#"{"cmd":"true","key":"\u0000"}"#, "key: "),
            (r#"{"cmd":"true","env":{"A=B":"c"}}"#, "env: `A=B`"),
            (r#"{"cmd":"true","labels":{"a":"b,c"}}"#, "labels: `b,c`"),
            (r#"{"cmd":"true","target":{"labels":{}}}"#, "target: specify a label"),
            (r#"{"cmd":"true","target":"some"}"#, "unknown variant `some`"),
            (r#"{"cmd":"true","start_at":"0000-01-01T00:00:00+01:00"}"#, "start_at: "),
            (r#"{"cmd":"true","attempts":1001}"#, "attempts: 1001"),
            (r#"{"cmd":"true","attempts":2,"at_most_once":true}"#, "only have one attempt"),
            (r#"{"cmd":"true","concurrency":2}"#, "without a concurrency key"),
            (r#"{"cmd":"true","secrets":["../token"]}"#, "secrets: `../token`"),
        ] {
            let error = format!("{:#}", spec(json).unwrap_err());
            assert!(error.contains(expected), "{json}: {error}");
        }
    }

    #[test]
    fn a_target_matches_workers_with_all_of_its_labels() {
        let labels = |text: &str| {
            let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
            pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect::<Labels>()
        };
        let target = Target::Labels(labels("zone=a,gpu=yes")).to_text();
        assert_eq!(target, "gpu=yes,zone=a");
        assert!(matches(&target, &labels("gpu=yes,worker=1,zone=a")));
        assert!(!matches(&target, &labels("gpu=yes,zone=b")));
        assert!(matches(&Target::Any.to_text(), &labels("")));
        assert!(!matches(&Target::All.to_text(), &labels("worker=1")));
    }

    #[test]
    fn arguments_are_quoted_for_the_shell() {
        let argv = ["echo", "it's", "", "a b", "$HOME", "--x=1"].map(String::from).to_vec();
        let spec = Spec { argv, ..Spec::default() };
        assert_eq!(spec.command_line(), r#"echo "it's" '' 'a b' '$HOME' '--x=1'"#);
    }
}
