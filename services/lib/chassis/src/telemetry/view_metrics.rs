//! Metrics that show the latest view of a protocol.

use std::sync::{Arc, Mutex};

use opentelemetry::metrics::{AsyncInstrument, Meter};

/// The name, the description and the value of a metric.
pub type Metric<V> = (&'static str, &'static str, fn(&V) -> u64);

/// Exports gauges and counters, and returns the function that gives them a newer view.
pub fn view_metrics<V: Send + 'static>(
    meter: &Meter,
    gauges: &[Metric<V>],
    counters: &[Metric<V>],
) -> impl Fn(V) + use<V> {
    let latest: Arc<Mutex<Option<V>>> = Arc::default();
    let observe = |value: fn(&V) -> u64| {
        let latest = latest.clone();
        move |instrument: &dyn AsyncInstrument<u64>| {
            if let Some(view) = &*latest.lock().expect("not poisoned") {
                instrument.observe(value(view), &[]);
            }
        }
    };
    for &(name, description, value) in gauges {
        let gauge = meter.u64_observable_gauge(name).with_description(description);
        gauge.with_callback(observe(value)).build();
    }
    for &(name, description, value) in counters {
        let counter = meter.u64_observable_counter(name).with_description(description);
        counter.with_callback(observe(value)).build();
    }
    move |view| *latest.lock().expect("not poisoned") = Some(view)
}
