//! Schedules, which create tasks at the times of a cron expression.

use chassis::server::status::{Parsed, field_error};
use croner::Cron;
use croner::parser::CronParser;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::task::{Spec, check_name};

/// The policy for a schedule that is due while its previous task has not finished.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, clap::ValueEnum,
)]
#[serde(rename_all = "lowercase")]
pub enum Overlap {
    /// No task is created.
    #[default]
    Skip,
    /// The new task waits for the previous one.
    Queue,
    /// The previous task is cancelled, and the new one waits until it has finished.
    Replace,
}

/// Creates a task at the times of a cron expression.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    /// The name of the schedule.
    #[serde(default)]
    pub name: String,
    /// A cron expression of five fields, or of six that begin with the seconds.
    #[schema(example = "0 3 * * MON-FRI")]
    pub cron: String,
    /// The time zone of the expression, such as `Europe/Berlin`. Without it, UTC.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub time_zone: String,
    /// The policy if the previous task has not finished.
    #[serde(default)]
    pub overlap: Overlap,
    /// A paused schedule creates no tasks.
    #[serde(default)]
    pub paused: bool,
    /// The task that it creates.
    pub spec: Spec,
    /// When it is due next. Set by the master.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(read_only)]
    pub next_at: Option<Timestamp>,
    /// The id of its latest task. Set by the master.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(read_only)]
    pub last: Option<i64>,
}

impl Schedule {
    /// Validates the schedule, and returns when it is first due after `time`.
    pub(crate) fn next_after(&self, time: Timestamp) -> Parsed<Timestamp> {
        check_name("name", &self.name)?;
        self.spec.check().map_err(|error| error.within("spec"))?;
        if !self.spec.key.is_empty() || !self.spec.after.is_empty() || self.spec.start_at.is_some()
        {
            return Err(field_error(
                "spec",
                "a scheduled task has no `key`, `after` or `start_at`",
            ));
        }
        let zone = match &*self.time_zone {
            "" => TimeZone::UTC,
            name => TimeZone::get(name).map_err(|_| {
                field_error(
                    "time_zone",
                    format!("there is no {name}; give one such as Europe/Berlin"),
                )
            })?,
        };
        let cron: Cron = CronParser::new()
            .parse(&self.cron)
            .map_err(|error| field_error("cron", format!("{}: {error}", self.cron)))?;
        match cron.find_next_occurrence(&time.to_zoned_datetime(zone), false) {
            Ok(next) => Ok(next.timestamp()),
            Err(error) => Err(field_error("cron", format!("{} never matches: {error}", self.cron))),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn next(cron: &str, time_zone: &str, after: &str) -> Result<String, String> {
        let spec = json!({ "cmd": "true" });
        let json = json!({ "name": "test", "cron": cron, "time_zone": time_zone, "spec": spec });
        let schedule: Schedule = serde_json::from_value(json).unwrap();
        let next = schedule.next_after(after.parse().unwrap());
        next.map(|next| next.to_string()).map_err(|error| error.to_string())
    }

    #[test]
    fn next_time_respects_the_time_zone_and_its_summer_time() {
        let daily = |after| next("30 2 * * *", "Europe/Berlin", after).unwrap();
        assert_eq!(daily("2026-01-10T00:00:00Z"), "2026-01-10T01:30:00Z");
        assert_eq!(daily("2026-07-10T00:00:00Z"), "2026-07-10T00:30:00Z");
        // 02:30 does not exist on the day when summer time begins: the task runs right after.
        assert_eq!(daily("2026-03-29T00:00:00Z"), "2026-03-29T01:00:00Z");
        let seconds = next("*/10 * * * * *", "", "2026-01-10T00:00:05Z").unwrap();
        assert_eq!(seconds, "2026-01-10T00:00:10Z");
    }

    #[test]
    fn invalid_schedules_name_the_field() {
        for (cron, zone, expected) in [
            ("0 0 30 2 *", "", "cron: 0 0 30 2 * never matches"),
            ("61 * * * *", "", "cron: 61 * * * *: "),
            ("often", "", "cron: often: "),
            ("* * * * *", "Mars/Base", "time_zone: there is no Mars/Base"),
        ] {
            let error = next(cron, zone, "2026-01-10T00:00:00Z").unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
