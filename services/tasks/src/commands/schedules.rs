//! `ensemble tasks schedule`.

use command::{Failure, Session};
use serde_json::json;

use super::{Schedule as Command, tables};
use crate::client::Client;
use crate::schedule::Schedule;

pub(super) async fn run(
    command: Command,
    client: &Client,
    session: &Session,
) -> Result<(), Failure> {
    match command {
        Command::Add { name, cron, time_zone, overlap, spec } => {
            let spec = spec.read(session).await?;
            let (paused, next_at, last) = (false, None, None);
            let schedule = Schedule { name, cron, time_zone, overlap, paused, spec, next_at, last };
            show(&client.put_schedule(schedule).await?, session).await;
        }
        Command::List => {
            let schedules = client.schedules().await?;
            session.respond(tables::schedules(&schedules), &schedules).await;
        }
        Command::Remove { name } => {
            client.remove_schedule(&name).await?;
            session.respond(format!("{name} is removed"), json!({ "removed": name })).await;
        }
        Command::Pause { name } => pause(client, name, true, session).await?,
        Command::Resume { name } => pause(client, name, false, session).await?,
    }
    Ok(())
}

async fn pause(
    client: &Client,
    name: String,
    paused: bool,
    session: &Session,
) -> Result<(), Failure> {
    let schedule = client.schedules().await?.into_iter().find(|schedule| schedule.name == name);
    let schedule = schedule.ok_or_else(|| Failure::new(format!("there is no schedule {name}")))?;
    show(&client.put_schedule(Schedule { paused, ..schedule }).await?, session).await;
    Ok(())
}

async fn show(schedule: &Schedule, session: &Session) {
    let text = match schedule.next_at {
        _ if schedule.paused => format!("{} is paused", schedule.name),
        Some(next) => format!("{} runs next at {next:.0}", schedule.name),
        None => format!("{} does not run again", schedule.name),
    };
    session.respond(text, schedule).await;
}
