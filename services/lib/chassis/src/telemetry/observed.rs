//! Metrics that are read when they are exported, and that have their names from Prometheus. They go
//! through the meter like all others, so that a collector receives them too.

use std::sync::{Arc, Mutex};

use opentelemetry::metrics::{AsyncInstrument, Meter};
use prometheus::proto::MetricType;

use crate::base::platform::process_collector;

/// Exports a metric whose values `read` reports. It is a counter if its name ends in `_total`, and
/// a gauge otherwise.
pub fn observe(
    meter: &Meter,
    name: &str,
    description: &str,
    read: impl Fn(&dyn AsyncInstrument<f64>) + Send + Sync + 'static,
) {
    let description = description.to_owned();
    // The exporters for Prometheus add the suffix again.
    if let Some(name) = name.strip_suffix("_total") {
        let counter = meter.f64_observable_counter(name.to_owned());
        counter.with_description(description).with_callback(read).build();
    } else {
        let gauge = meter.f64_observable_gauge(name.to_owned());
        gauge.with_description(description).with_callback(read).build();
    }
}

/// Exports the CPU time, memory, threads and open files of this process.
pub(super) fn observe_process(meter: &Meter) {
    let Some(process) = process_collector() else { return };
    let latest = Arc::new(Mutex::new(Vec::new()));
    for (index, description) in process.desc().into_iter().enumerate() {
        let process = process.clone();
        let latest = latest.clone();
        let name = description.fq_name.clone();
        observe(meter, &description.fq_name, &description.help, move |instrument| {
            let mut families = latest.lock().expect("not poisoned");
            // The callbacks run in order, so the first one reads `/proc` for all of them.
            if index == 0 {
                *families = process.collect();
            }
            let Some(family) = families.iter().find(|family| family.name() == name) else { return };
            for metric in family.get_metric() {
                if family.get_field_type() == MetricType::COUNTER {
                    instrument.observe(metric.get_counter().get_value(), &[]);
                } else {
                    instrument.observe(metric.get_gauge().get_value(), &[]);
                }
            }
        });
    }
}
