//! Installs the `tracing` subscriber, which writes the log to standard output as JSON or as text,
//! and adds spans to their traces.

use std::fmt;
use std::io::{self, IsTerminal as _};

use anyhow::{Context as _, ensure};
use serde_json::{Map, Value};
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::filter::{LevelFilter, Targets, filter_fn};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::{Filter, SubscriberExt as _};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer, Registry};

use crate::base::settings::{CommonSettings, LogFormat};
use crate::base::span::RequestTracer;
use crate::base::terminal;
use crate::telemetry::Telemetry;
use crate::telemetry::log_export::LogExport;
use crate::telemetry::log_fields::{Fields, SpanFields};
use crate::telemetry::log_stream::{Logs, may_leave_the_process};

/// Prefixes of the targets of libraries that log every frame, connection or query.
const LIBRARIES: [&str; 8] =
    ["h2", "hyper", "opentelemetry", "quinn", "sqlx", "tonic", "tower", "tracing"];

/// Parses `ENSEMBLE_LOG`. `debug` and `trace` apply to a library only if the filter names it.
pub(super) fn filter(common: &CommonSettings) -> anyhow::Result<Targets> {
    let usage = || {
        format!(
            "ENSEMBLE_LOG must be a log level or filter, such as warn or info,raft=debug, but is \
             '{}'",
            common.log
        )
    };
    let filter: Targets = common.log.parse().with_context(usage)?;
    // A misspelled level would count as the name of a module, and silence all the others.
    let mut words = common.log.split(',').filter(|directive| !directive.contains('='));
    ensure!(words.all(|word| word.parse::<LevelFilter>().is_ok()), usage());
    let default = filter.default_level().unwrap_or(LevelFilter::ERROR);
    let libraries = LIBRARIES.map(|library| (library, default.min(Level::INFO.into())));
    Ok(Targets::new().with_default(default).with_targets(libraries).with_targets(filter))
}

/// Whether a span or an event may be part of a trace. A library's spans never are, because some
/// of them last as long as a connection.
fn is_ours(metadata: &Metadata<'_>) -> bool {
    let is_library = LIBRARIES.iter().any(|library| metadata.target().starts_with(library));
    !is_library && may_leave_the_process(metadata)
}

/// Admits the events that `ENSEMBLE_LOG` asks for, and our spans. Spans at `info` and above are
/// always admitted, so that a quieter log leaves no holes in the traces.
fn admitted(targets: Targets) -> impl Filter<Registry> {
    let most_verbose = Filter::<Registry>::max_level_hint(&targets).unwrap_or(LevelFilter::TRACE);
    let filter = filter_fn(move |metadata| {
        let is_logged = targets.would_enable(metadata.target(), metadata.level());
        if metadata.is_span() {
            is_ours(metadata) && (is_logged || *metadata.level() <= Level::INFO)
        } else {
            is_logged && metadata.is_event()
        }
    });
    filter.with_max_level_hint(most_verbose.max(LevelFilter::INFO))
}

/// Returns the layer that adds spans to their traces. Of the events, it gets only errors, which
/// mark their span as failed. The others are in the log, which links to the trace.
pub(super) fn traces() -> impl Layer<Registry> {
    let layer = tracing_opentelemetry::layer()
        .with_tracer(RequestTracer)
        .with_location(false)
        .with_target(false)
        .with_threads(false)
        .with_tracked_inactivity(false);
    layer.with_filter(filter_fn(|metadata| {
        is_ours(metadata) && (metadata.is_span() || *metadata.level() == Level::ERROR)
    }))
}

/// Starts the log, and its export if `telemetry` has a collector for it. Returns the part of the
/// log that observers can watch.
pub(crate) fn init(
    role: &'static str,
    common: &CommonSettings,
    telemetry: Option<&Telemetry>,
) -> anyhow::Result<Logs> {
    let logs = Logs::default();
    let pretty = match common.log_format {
        LogFormat::Auto => io::stdout().is_terminal(),
        LogFormat::Json => false,
        LogFormat::Pretty => true,
    };
    let lines = tracing_subscriber::fmt::layer::<Registry>().with_writer(|| terminal::Output);
    let lines = if pretty {
        lines.with_target(false).boxed()
    } else {
        lines.event_format(Json { role }).boxed()
    };
    let provider = telemetry.and_then(|telemetry| telemetry.providers.logs.as_ref());
    let mut layers = traces().and_then(SpanFields).and_then(logs.clone()).and_then(lines).boxed();
    if let Some(provider) = provider {
        layers = layers.and_then(LogExport::new(provider)).boxed();
    }
    let layers = layers.with_filter(admitted(filter(common)?));
    tracing_subscriber::registry().with(layers).try_init().context("setting up logging")?;
    Ok(logs)
}

/// One JSON object per line: timestamp, level, service, target, message, and the other
/// [`Fields`].
struct Json {
    role: &'static str,
}

impl<S, N> FormatEvent<S, N> for Json
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut timestamp = String::new();
        SystemTime.format_time(&mut Writer::new(&mut timestamp))?;
        let mut line = Map::new();
        line.insert("timestamp".into(), timestamp.into());
        line.insert("level".into(), event.metadata().level().as_str().into());
        line.insert("service".into(), self.role.into());
        line.insert("target".into(), event.metadata().target().into());
        let mut fields = Fields::of(event, context.event_scope());
        if let Some(message) = fields.0.remove("message") {
            line.insert("message".into(), message);
        }
        for (name, value) in fields.0 {
            // `#[instrument]` records arguments, which may have names such as `level`.
            line.entry(name).or_insert(value);
        }
        writeln!(writer, "{}", Value::Object(line))
    }
}
