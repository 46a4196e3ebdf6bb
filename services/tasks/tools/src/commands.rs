//! The `ensemble tasks …` commands, which the terminal, the shell and the console share.

mod bulk;
pub(crate) mod crontab;
mod item;
mod map;
mod options;
mod run;
mod schedule_file;
mod schedules;
mod tables;
mod wait;

use std::time::Duration;

use clap::Parser;
use command::{Check, Commands, Failure, Run, Session, Usage};
use serde_json::json;
use tasks::WorkerView;
use tasks::client::Client;
use tasks::task::{Action, State};
use tokio::time::{Instant, sleep};

use self::options::{FilterOptions, SpecOptions};
use crate::PANEL;
use crate::connect::connect;
use crate::examples::EXAMPLES;

/// The commands of the job runner.
pub(crate) static COMMANDS: Commands = Commands::of::<Tasks>(&EXAMPLES);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Run commands on workers without losing any
#[derive(Debug, Parser)]
#[command(
    name = "tasks",
    after_help = "In a terminal:
  ensemble tasks run -- 'make -C /src test'
  ls *.gz | ensemble tasks map -- gzip -t {}
  ensemble tasks retry --state failed --label team=web
  ensemble tasks schedule add disk-report '0 3 * * *' -- df -h"
)]
enum Tasks {
    /// Run a command on a worker, with its output, exit code and Ctrl-C; to pipe input to it, add
    /// `--input -`
    Run(SpecOptions),
    /// Run a command for each line of standard input, and print the outputs in the same order
    ///
    /// The line replaces `{}`, or else becomes the last argument. It stays text, in a shell line
    /// too. The exit code is 1 if any task did not succeed, and Ctrl-C cancels the rest. With
    /// `--key`, running the same batch again only prints the first one's results.
    Map(SpecOptions),
    /// Submit a command and print the task's id without waiting
    Submit(SpecOptions),
    /// List tasks, newest first
    List {
        #[command(flatten)]
        filter: FilterOptions,
        /// Only list tasks with a smaller id, to get the next page
        #[arg(long, value_name = "ID", default_value_t = 0, hide_default_value = true)]
        before: i64,
        /// The maximum number of tasks to list
        #[arg(long, value_name = "NUMBER", default_value_t = 20)]
        limit: u32,
    },
    /// Show a task with its attempts
    Show {
        /// The id of the task
        id: i64,
    },
    /// Print the output of a task
    Output {
        /// The id of the task
        id: i64,
        /// Keep printing until the task has finished
        #[arg(long, short)]
        follow: bool,
        /// Only print this attempt's output
        #[arg(long, value_name = "NUMBER", default_value_t = 0, hide_default_value = true)]
        attempt: u32,
    },
    /// Wait until tasks have finished; exit with 1 unless all of them succeeded
    Wait(FilterOptions),
    /// Cancel queued and running tasks, and lost ones whose worker may return
    Cancel(FilterOptions),
    /// Run failed and cancelled tasks again
    Retry(FilterOptions),
    /// Manage schedules, which create tasks from cron expressions
    #[command(subcommand)]
    Schedule(schedules::Command),
    /// List the workers
    Workers,
    /// Stop assigning tasks to a worker
    Drain {
        /// The name of the worker
        worker: String,
        /// Resume assigning tasks to it
        #[arg(long)]
        resume: bool,
    },
    Check(Check),
}

impl Run for Tasks {
    const USAGE: Usage = Usage { value: true, ..Usage::REQUEST };
    const OVERVIEW: Option<&str> = Some("workers");

    fn usage(&self) -> Usage {
        let value =
            matches!(self, Self::Run(_) | Self::Map(_) | Self::Submit(_) | Self::Output { .. })
                || matches!(self, Self::Schedule(command) if command.has_value());
        Usage { value, ..Usage::REQUEST }
    }

    async fn run(self, session: &Session) -> Result<(), Failure> {
        let client = session.client("task-master", |addresses| {
            connect(session.frontend(), addresses, session.deadline())
        })?;
        match self {
            Self::Run(spec) => {
                let spec = spec.in_current_directory(session).read(session).await?;
                run::run(&client, spec, session).await?;
            }
            Self::Map(spec) => map::run(&client, spec, session).await?,
            Self::Wait(filter) => wait::run(&client, filter.read()?, session).await?,
            Self::Submit(spec) => {
                match run::submit(&client, spec.read(session).await?, session).await? {
                    Some(id) => {
                        let text = format!("task {id} is queued");
                        session.value(format!("{id}\n"), text, json!({ "id": id })).await;
                    }
                    None => session.respond("sent", json!({ "status": "ok" })).await,
                }
            }
            Self::List { filter, before, limit } => {
                list(&client, filter.read()?, before, limit, session).await?;
            }
            Self::Show { id } => {
                let details = client.show(id).await?;
                session.respond(tables::details(&details), &details).await;
            }
            Self::Output { id, follow, attempt } => {
                if follow {
                    // Fails quickly if no master is reachable.
                    client.show(id).await?;
                }
                let mut is_incomplete = false;
                run::print(&client, id, attempt, follow, session, &mut is_incomplete).await?;
                if is_incomplete {
                    return Err(Failure::new(format!("the output of task {id} is incomplete")));
                }
            }
            Self::Cancel(filter) => {
                bulk::run(&client, Action::Cancel, filter.read()?, session).await?
            }
            Self::Retry(filter) => {
                bulk::run(&client, Action::Retry, filter.read()?, session).await?
            }
            Self::Schedule(schedule) => schedules::run(schedule, &client, session).await?,
            Self::Workers => {
                let workers = client.workers().await?;
                session.respond(tables::workers(&workers), &workers).await;
            }
            Self::Drain { worker, resume } => {
                client.drain(&worker, resume).await?;
                let what = if resume { "will get tasks again" } else { "will get no new tasks" };
                let json = json!({ "worker": worker, "draining": !resume });
                session.respond(format!("{worker} {what}"), json).await;
            }
            Self::Check(check) => check.run(session, &PANEL, probe(&client, session)).await?,
        }
        Ok(())
    }
}

/// The request that `check` sends. It lists workers, since a task would clutter the user's list.
async fn probe(client: &Client, session: &Session) -> Result<(), Failure> {
    if client.workers().await?.iter().all(|worker| worker.silent) || are_cut_off(session).await {
        let failure = Failure::new("the master is not hearing from any worker");
        return Err(failure.remedy("see `ensemble tasks workers`"));
    }
    Ok(())
}

/// Whether no worker gets a response to its next heartbeat. The master takes several heartbeats to
/// notice that. Workers that cannot be observed do not count.
async fn are_cut_off(session: &Session) -> bool {
    let before = answered_heartbeats(session).await;
    let deadline = Instant::now() + session.deadline();
    while !before.is_empty() && answered_heartbeats(session).await == before {
        if deadline <= Instant::now() {
            return true;
        }
        sleep(POLL_INTERVAL).await;
    }
    false
}

async fn answered_heartbeats(session: &Session) -> Vec<u64> {
    let views = session.views::<WorkerView>("task-worker").await.unwrap_or_default();
    views.into_iter().filter_map(|(_, view)| Some(view?.heartbeats)).collect()
}

async fn list(
    client: &Client,
    filter: tasks::task::Filter,
    before: i64,
    limit: u32,
    session: &Session,
) -> Result<(), Failure> {
    let tasks = client.list(filter.clone(), before, limit).await?;
    session.respond(tables::tasks(&tasks), &tasks).await;
    if let Some(last) = tasks.last().filter(|_| limit as usize <= tasks.len())
        && !client.list(filter, last.id, 1).await?.is_empty()
    {
        let remedy = format!("raise --limit, or continue with --before {}", last.id);
        session.progress(format!("there are more tasks; {remedy}")).await;
    }
    Ok(())
}
