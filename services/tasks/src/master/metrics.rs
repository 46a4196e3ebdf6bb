//! Metrics for the queue and for each schedule. `alerts.yaml` has alerting rules for them.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chassis::telemetry::observe;
use opentelemetry::KeyValue;
use opentelemetry::metrics::Meter;
use tokio::time::{Instant, sleep};

use super::{DEADLINE, Master};
use crate::queue::{Counts, ScheduleStatistics};
use crate::task::now_ms;

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// The name, the description and the value of a metric. A name that ends in `_total` is a counter.
type Metric<T> = (&'static str, &'static str, fn(&T) -> f64);

const QUEUE: [Metric<Counts>; 5] = [
    ("queue_length", "Tasks waiting for a worker, up to 100,000.", |counts| counts.ready as f64),
    ("queue_age_seconds", "How long the oldest ready task has been due.", |counts| {
        match counts.oldest_ms {
            0 => 0.0,
            since => seconds((now_ms() - since).max(0)),
        }
    }),
    ("waiting", "Tasks waiting for their start time, other tasks or a limit.", |counts| {
        counts.waiting as f64
    }),
    ("running", "Running tasks.", |counts| counts.running as f64),
    ("notifications_pending", "Notifications to deliver.", |counts| counts.notifications as f64),
];

const SCHEDULE: [Metric<ScheduleStatistics>; 6] = [
    (
        "schedule_last_success_timestamp_seconds",
        "When a run last succeeded; 0 if none has.",
        |stats| seconds(stats.succeeded_at),
    ),
    ("schedule_last_duration_seconds", "How long the last run took.", |stats| {
        seconds(stats.duration_ms)
    }),
    ("schedule_failures_total", "Runs that failed or were lost.", |stats| stats.failures as f64),
    ("schedule_skips_total", "Runs that were skipped.", |stats| stats.skips as f64),
    ("schedule_failing", "1 if the last run failed or was lost.", |stats| stats.is_failing as f64),
    ("schedule_late", "1 if the schedule missed its deadline.", |stats| stats.is_late as f64),
];

fn seconds(ms: i64) -> f64 {
    ms as f64 / 1e3
}

/// What a master has last read from the database. Clones share it.
#[derive(Clone)]
pub(crate) struct Metrics {
    master: Master,
    last_read: Arc<Mutex<(Counts, Vec<ScheduleStatistics>)>>,
}

impl Metrics {
    pub(crate) fn new(master: Master) -> Self {
        Self { master, last_read: Arc::default() }
    }

    pub(crate) fn export(&self, meter: &Meter) {
        for (name, description, value) in QUEUE {
            let last_read = self.last_read.clone();
            observe(meter, &format!("ensemble.tasks.{name}"), description, move |metric| {
                let (counts, _) = &*last_read.lock().expect("no holder panics");
                metric.observe(value(counts), &[]);
            });
        }
        for (name, description, value) in SCHEDULE {
            let last_read = self.last_read.clone();
            observe(meter, &format!("ensemble.tasks.{name}"), description, move |metric| {
                let (_, schedules) = &*last_read.lock().expect("no holder panics");
                for stats in schedules {
                    metric.observe(value(stats), &[KeyValue::new("schedule", stats.name.clone())]);
                }
            });
        }
        // The other metrics freeze when the database stops responding, but this one keeps updating.
        let master = self.master.clone();
        let description = "How long ago this master last ran its scheduler.";
        observe(meter, "ensemble.tasks.scheduler_age_seconds", description, move |metric| {
            metric.observe(master.0.health.scheduler_age().as_secs_f64(), &[]);
        });
    }

    /// Keeps the metrics, the counts in the view and the readiness current, until the future is
    /// dropped.
    pub(crate) async fn monitor(self) -> Infallible {
        let readiness = async {
            loop {
                sleep(REFRESH_INTERVAL).await;
                self.master.0.health.update_readiness();
            }
        };
        tokio::select! {
            never = readiness => never,
            never = self.refresh() => never,
        }
    }

    async fn refresh(&self) -> Infallible {
        loop {
            let started = Instant::now();
            let reader = self.master.reader();
            if let Ok((counts, schedules)) = tokio::try_join!(reader.counts(), reader.statistics())
            {
                self.master.0.view.lock().expect("no holder panics").queue = counts;
                *self.last_read.lock().expect("no holder panics") = (counts, schedules);
            }
            // With many schedules, this takes at most a tenth of the time.
            sleep((10 * started.elapsed()).clamp(REFRESH_INTERVAL, DEADLINE)).await;
        }
    }
}
