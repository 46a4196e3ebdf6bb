//! `ensemble tasks schedule apply` and `export`, which let a team keep its schedules in a file.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use chassis::telemetry::Span;
use command::{Failure, File, Session};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tasks::client::Client;
use tasks::schedule::Schedule;
use tasks::task::{HIDDEN, now_ms};
use tokio::task::JoinSet;

use super::bulk::Tally;

/// How many schedules are changed at once.
const CHANGES_IN_FLIGHT: usize = 128;

/// The content of a file.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ScheduleFile {
    schedules: Vec<Schedule>,
}

/// One step from the current schedules to the wanted ones.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Change {
    Add(Schedule),
    /// With one line for each field that differs.
    Replace(Schedule, Vec<String>),
    Remove(String),
}

/// Reads JSON or YAML.
pub(super) fn parse<T: DeserializeOwned>(what: &str, text: &str) -> Result<T, Failure> {
    if let Ok(value) = serde_json::from_str(text) {
        return Ok(value);
    }
    // Keep the alias limits, but lift the default budget of a few thousand schedules.
    let options = serde_saphyr::options! { budget: None };
    serde_saphyr::from_str_with_options(text, options)
        .map_err(|error| Failure::new(format!("{what} is invalid: {error}")).code(2))
}

pub(super) async fn export(client: &Client, session: &Session) -> Result<(), Failure> {
    // A pause is not part of the file: applying it later would pause the schedule again.
    let definition = |schedule: Schedule| Schedule { paused: false, ..schedule.without_state() };
    let schedules: Vec<_> = client.schedules().await?.into_iter().map(definition).collect();
    let is_hidden = |schedule: &Schedule| {
        schedule.tasks().flat_map(|(_, spec)| spec.env.values()).any(|value| value == HIDDEN)
    };
    if schedules.iter().any(is_hidden) {
        let reason = "this token does not allow reading the values of variables";
        return Err(Failure::new(reason).remedy("use the master's TASKS_TOKEN"));
    }
    let file = ScheduleFile { schedules };
    let text = serde_saphyr::to_string(&file).context("cannot write the schedules as YAML")?;
    session.value(text.clone(), text, &file).await;
    Ok(())
}

pub(super) async fn apply(
    file: &File,
    prune: bool,
    dry_run: bool,
    client: &Client,
    session: &Session,
) -> Result<(), Failure> {
    let text = session.read_text(file).await?;
    let ScheduleFile { schedules } = parse("the file", &text)?;
    let mut names = BTreeSet::new();
    let mut errors = Vec::new();
    for (number, schedule) in (1..).zip(&schedules) {
        let name = &schedule.name;
        if let Err(error) = schedule.check(now_ms()) {
            errors.push(format!("schedule {number} ({name}): {error}"));
        } else if !names.insert(name) {
            errors.push(format!("schedule {number} ({name}): this name is already in use"));
        }
    }
    if !errors.is_empty() {
        return Err(Failure::new(format!("nothing was changed:\n{}", errors.join("\n"))).code(2));
    }
    let is_empty = schedules.is_empty();
    let mut changes = difference(client.schedules().await?, schedules);
    limit_removals(&mut changes, prune, is_empty, session).await?;
    make_all(changes, dry_run, client, session).await
}

/// Drops the removals unless `prune` is set. An empty input never removes anything, because it may
/// come from a truncated file or a failed command, and nothing brings a schedule back.
pub(super) async fn limit_removals(
    changes: &mut Vec<Change>,
    prune: bool,
    is_input_empty: bool,
    session: &Session,
) -> Result<(), Failure> {
    let is_removal = |change: &Change| matches!(change, Change::Remove(_));
    let count = changes.iter().filter(|change| is_removal(change)).count();
    if count > 0 && prune && is_input_empty {
        let failure = Failure::new("nothing was changed, because the input has no schedules");
        return Err(failure.remedy("use `ensemble tasks schedule remove` to remove them").code(2));
    }
    if count > 0 && !prune {
        changes.retain(|change| !is_removal(change));
        let kept = format!("kept {count} schedules that are not in the input");
        session.progress(format!("{kept}; --prune removes them if all of it is valid")).await;
    }
    Ok(())
}

/// The changes that turn `current` into `wanted`.
pub(super) fn difference(current: Vec<Schedule>, wanted: Vec<Schedule>) -> Vec<Change> {
    let by_name = |schedule: Schedule| (schedule.name.clone(), schedule.without_state());
    let mut current: BTreeMap<_, _> = current.into_iter().map(by_name).collect();
    let mut changes = Vec::new();
    for new in wanted.into_iter().map(Schedule::without_state) {
        let Some(old) = current.remove(&new.name) else {
            changes.push(Change::Add(new));
            continue;
        };
        let mut lines = Vec::new();
        let old = Schedule { paused: old.paused && new.paused, ..old };
        compare("", &json!(old), &json!(new), &mut lines);
        if !lines.is_empty() {
            changes.push(Change::Replace(new, lines));
        }
    }
    changes.extend(current.into_keys().map(Change::Remove));
    changes
}

/// Adds a line for each field that differs. Variable values are left out, because many people can
/// read a deployment's log.
fn compare(path: &str, old: &Value, new: &Value, lines: &mut Vec<String>) {
    if old == new {
        return;
    }
    let child =
        |name: &str| if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") };
    if old.is_object() || new.is_object() {
        let names = [old, new].into_iter().filter_map(Value::as_object).flat_map(|map| map.keys());
        for name in names.collect::<BTreeSet<_>>() {
            compare(&child(name), &old[name], &new[name], lines);
        }
    } else if path == "steps" {
        for index in (0..).take_while(|index| !old[index].is_null() || !new[index].is_null()) {
            compare(&child(&(index + 1).to_string()), &old[index], &new[index], lines);
        }
    } else if path.contains(".env.") {
        let what = if new.is_null() { "removed" } else { "set to a new value" };
        lines.push(format!("{path}: {what}"));
    } else {
        let text = |value: &Value| if value.is_null() { "none".into() } else { value.to_string() };
        lines.push(format!("{path}: {} → {}", text(old), text(new)));
    }
}

/// Shows the changes and then makes them. After a failure, rerunning the command makes the rest.
pub(super) async fn make_all(
    changes: Vec<Change>,
    dry_run: bool,
    client: &Client,
    session: &Session,
) -> Result<(), Failure> {
    let [mut added, mut changed, mut removed, mut lines] = [const { Vec::new() }; 4];
    for change in &changes {
        match change {
            Change::Add(new) => {
                let commands: Vec<_> =
                    new.tasks().map(|(_, spec)| spec.short_command(60)).collect();
                lines.push(format!("+ {}: {}  {}", new.name, new.cron, commands.join(" → ")));
                added.push(new.name.clone());
            }
            Change::Replace(new, fields) => {
                lines.push(format!("~ {}\n    {}", new.name, fields.join("\n    ")));
                changed.push(new.name.clone());
            }
            Change::Remove(name) => {
                lines.push(format!("- {name}"));
                removed.push(name.clone());
            }
        }
    }
    let [add, change, remove] = [&added, &changed, &removed].map(Vec::len);
    lines.push(format!("{add} to add, {change} to change, {remove} to remove"));
    let json = json!({ "added": added, "changed": changed, "removed": removed });
    session.respond(lines.join("\n"), json).await;
    if dry_run || changes.is_empty() {
        return Ok(());
    }
    let tally = Tally::new(session, format!("of {} changes", changes.len()));
    // Removals come last, so that a failure cannot lose a schedule that was only renamed.
    let (removals, updates) =
        changes.into_iter().partition(|change| matches!(change, Change::Remove(_)));
    let work = async {
        make_concurrently(updates, client, &tally).await?;
        make_concurrently(removals, client, &tally).await
    };
    tally.watch(work).await?;
    session.progress("all changes were made").await;
    Ok(())
}

async fn make_concurrently(
    changes: Vec<Change>,
    client: &Client,
    tally: &Tally<'_>,
) -> Result<(), Failure> {
    let mut changes = changes.into_iter();
    let mut in_flight = JoinSet::new();
    loop {
        for change in changes.by_ref().take(CHANGES_IN_FLIGHT - in_flight.len()) {
            in_flight.spawn(Span::current().scope(make(change, client.clone())));
        }
        let Some(made) = in_flight.join_next().await else { break };
        let made = made.context("a change was interrupted")?;
        made.context("not all changes were made")?;
        tally.add(1).await;
    }
    Ok(())
}

async fn make(change: Change, client: Client) -> anyhow::Result<()> {
    match change {
        Change::Add(new) | Change::Replace(new, _) => {
            let name = new.name.clone();
            client.put_schedule(new).await.map(|_| ()).context(name)
        }
        Change::Remove(name) => client.remove_schedule(&name).await.context(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schedules(text: &str) -> Vec<Schedule> {
        parse::<ScheduleFile>("it", text).unwrap().schedules
    }

    #[test]
    fn difference_names_fields_and_ignores_a_pause_and_hides_variables() {
        let current = schedules(
            "schedules:
- { name: a, cron: '@daily', paused: true, spec: { cmd: x } }
- { name: b, cron: '@daily', spec: { cmd: x, env: { KEY: old } } }
- { name: c, cron: '@daily', spec: { cmd: x } }",
        );
        let wanted = schedules(
            "schedules:
- { name: a, cron: '@daily', spec: { cmd: x } }
- { name: b, cron: '@hourly', spec: { cmd: x, env: { KEY: 123 }, target: { labels: { a: b } } } }
- { name: d, cron: '@daily', steps: [{ name: one, spec: { cmd: x } }] }",
        );
        let lines = [
            r#"cron: "@daily" → "@hourly""#,
            "spec.env.KEY: set to a new value",
            r#"spec.target.labels.a: none → "b""#,
        ];
        let expected = [
            Change::Replace(wanted[1].clone(), lines.map(String::from).to_vec()),
            Change::Add(wanted[2].clone()),
            Change::Remove("c".into()),
        ];
        assert_eq!(difference(current, wanted.clone()), expected);
        let exported = serde_saphyr::to_string(&ScheduleFile { schedules: wanted.clone() });
        assert_eq!(schedules(&exported.unwrap()), wanted);
    }

    #[test]
    fn empty_file_does_not_mean_no_schedules() {
        for text in ["", "# nothing\n", "schedule: []", "[]"] {
            assert!(parse::<ScheduleFile>("it", text).is_err(), "{text}");
        }
        assert_eq!(schedules("schedules: []"), []);
    }
}
