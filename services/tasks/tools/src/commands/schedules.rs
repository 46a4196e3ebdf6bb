//! The `ensemble tasks schedule` commands.

use clap::Subcommand;
use command::{Failure, File, Session};
use serde_json::json;
use tasks::client::Client;
use tasks::schedule::{Missed, Overlap, Schedule};

use super::options::{SpecOptions, parse_duration};
use super::{crontab, schedule_file, tables};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Add a schedule, or replace the one with the same name
    Add {
        /// The name of the schedule
        name: String,
        /// Minute, hour, day, month and weekday, such as `0 3 * * MON-FRI`, or `@every 90s`
        cron: String,
        /// The time zone, such as Europe/Berlin [default: UTC]
        #[arg(long, value_name = "ZONE", default_value = "", hide_default_value = true)]
        time_zone: String,
        /// What to do if the previous run has not finished
        #[arg(long, value_enum, default_value_t = Overlap::Skip)]
        overlap: Overlap,
        /// What to do about runs that were missed because no master was running
        #[arg(long, value_enum, default_value_t = Missed::Once)]
        missed: Missed,
        /// Notify if no run has succeeded this long after a planned time [default: the schedule's
        /// period, clamped to between 1h and 24h]
        #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
        deadline: Option<u64>,
        #[command(flatten)]
        spec: Box<SpecOptions>,
    },
    /// Add or replace a schedule from JSON or YAML, which supports every field, including steps
    Put {
        /// The schedule, in the same format as an entry in the output of `export`
        schedule: String,
    },
    /// List the schedules with their next times and last results
    List,
    /// Show a schedule with its last runs
    Show {
        /// The name of the schedule
        name: String,
        /// The maximum number of runs
        #[arg(long, value_name = "NUMBER", default_value_t = 20)]
        limit: u32,
    },
    /// Start a run now, and print the id of its first task
    Run {
        /// The name of the schedule
        name: String,
    },
    /// Remove a schedule, but keep its tasks
    Remove {
        /// The name of the schedule
        name: String,
    },
    /// Stop creating tasks
    Pause {
        /// The name of the schedule
        name: String,
    },
    /// Resume creating tasks
    Resume {
        /// The name of the schedule
        name: String,
    },
    /// Add a schedule for each job in a crontab
    Import(crontab::Import),
    /// Print all schedules as a file for `apply`
    Export,
    /// Add and change schedules to match a YAML file; paused schedules stay paused
    Apply {
        /// A file in the format that `export` prints
        file: File,
        /// Also remove every schedule that isn't in the file
        #[arg(long)]
        prune: bool,
        /// Show the changes without making them
        #[arg(long)]
        dry_run: bool,
    },
}

impl Command {
    /// Whether the output is for a program or a file.
    pub(super) fn has_value(&self) -> bool {
        matches!(self, Self::Run { .. } | Self::Export)
    }
}

pub(super) async fn run(
    command: Command,
    client: &Client,
    session: &Session,
) -> Result<(), Failure> {
    match command {
        Command::Add { name, cron, time_zone, overlap, missed, deadline, spec } => {
            let spec = Some(spec.read(session).await?);
            let deadline_ms = deadline.unwrap_or(0);
            let schedule = Schedule { name, cron, time_zone, spec, ..Schedule::default() };
            let schedule = Schedule { overlap, missed, deadline_ms, ..schedule };
            report(client.put_schedule(schedule).await?, session).await;
        }
        Command::Put { schedule } => {
            let schedule = schedule_file::parse("the schedule", &schedule)?;
            report(client.put_schedule(schedule).await?, session).await;
        }
        Command::List => {
            let schedules = client.schedules().await?;
            session.respond(tables::schedules(&schedules), &schedules).await;
        }
        Command::Show { name, limit } => {
            let runs = client.runs(&name, limit).await?;
            let mut found = client.schedules().await?;
            found.retain(|schedule| schedule.name == name);
            let missing = || Failure::new(format!("there is no schedule {name}"));
            let mut json = json!(found.first().ok_or_else(missing)?);
            json["runs"] = json!(runs);
            let text = format!("{}\n\n{}", tables::schedules(&found), tables::runs(&runs));
            session.respond(text, json).await;
            if let Some(oldest) = runs.iter().map(|run| run.number).min().filter(|first| 1 < *first)
            {
                let remedy = "--limit shows up to the latest 1,000";
                session.progress(format!("the runs before {oldest} are not shown; {remedy}")).await;
            }
        }
        Command::Run { name } => {
            let id = client.run_schedule(&name).await?;
            let text = format!("task {id} is queued");
            session.value(format!("{id}\n"), text, json!({ "task": id })).await;
        }
        Command::Remove { name } => {
            client.remove_schedule(&name).await?;
            session
                .respond(format!("removed {name}, but kept its tasks"), json!({ "removed": name }))
                .await;
        }
        Command::Pause { name } => {
            report(client.pause_schedule(&name, false).await?, session).await
        }
        Command::Resume { name } => {
            report(client.pause_schedule(&name, true).await?, session).await
        }
        Command::Import(import) => import.run(client, session).await?,
        Command::Export => schedule_file::export(client, session).await?,
        Command::Apply { file, prune, dry_run } => {
            schedule_file::apply(&file, prune, dry_run, client, session).await?;
        }
    }
    Ok(())
}

async fn report(mut schedule: Schedule, session: &Session) {
    // The console shows a response to all its viewers.
    schedule.hide_values();
    let text = match schedule.next_at {
        _ if schedule.paused => format!("{} is paused", schedule.name),
        Some(next) => format!("{} runs next at {next:.0}", schedule.name),
        None => format!("{} will not run again", schedule.name),
    };
    session.respond(text, schedule).await;
}
