//! The standard `OTEL_*` variables: which signals are exported, where to, and how.
//!
//! The SDK reads the variables for sampling, limits, compression and temporality itself. This
//! module reads the variables for the connection and for batching. Because the SDK silently ignores
//! a bad value, this module also checks both groups. A bad value causes only a warning, as the
//! specification asks, since a shell often has these variables set for other programs.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use percent_encoding::percent_decode_str;

use crate::base::settings::Environment;

const OTLP: &str = "OTEL_EXPORTER_OTLP_";
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// The prefixes of the specification's variables. Others, such as those that Kubernetes derives
/// from a service named `otel-collector`, are not ours to judge.
const STANDARD_PREFIXES: [&str; 12] = [
    "ATTRIBUTE_",
    "BLRP_",
    "BSP_",
    "CONFIG_FILE",
    "EVENT_",
    "EXPORTER_",
    "LINK_",
    "LOG",
    "METRIC",
    "PROPAGATORS",
    "SPAN_",
    "TRACES_",
];
const POSITIVE_NUMBERS: [&str; 10] = [
    "BSP_SCHEDULE_DELAY",
    "BSP_EXPORT_TIMEOUT",
    "BSP_MAX_QUEUE_SIZE",
    "BSP_MAX_EXPORT_BATCH_SIZE",
    "BLRP_SCHEDULE_DELAY",
    "BLRP_EXPORT_TIMEOUT",
    "BLRP_MAX_QUEUE_SIZE",
    "BLRP_MAX_EXPORT_BATCH_SIZE",
    "METRIC_EXPORT_INTERVAL",
    "METRIC_EXPORT_TIMEOUT",
];
const SPAN_LIMITS: [&str; 3] =
    ["SPAN_ATTRIBUTE_COUNT_LIMIT", "SPAN_EVENT_COUNT_LIMIT", "SPAN_LINK_COUNT_LIMIT"];
const SAMPLERS: [&str; 6] = [
    "always_on",
    "always_off",
    "traceidratio",
    "parentbased_always_on",
    "parentbased_always_off",
    "parentbased_traceidratio",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Signal {
    Traces,
    Metrics,
    Logs,
}

impl Signal {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Traces => "traces",
            Self::Metrics => "metrics",
            Self::Logs => "logs",
        }
    }

    /// Whether the user has turned this signal off, for the collector and for the console.
    pub(super) fn is_off(self, environment: &Environment) -> bool {
        is(environment.get("OTEL_SDK_DISABLED"), "true") || is(self.exporters(environment), "none")
    }

    fn exporters(self, environment: &Environment) -> Option<&str> {
        environment.get(&format!("OTEL_{}_EXPORTER", self.name().to_uppercase()))
    }

    /// Returns a variable such as `OTEL_EXPORTER_OTLP_TRACES_TIMEOUT`.
    fn own<'a>(self, environment: &'a Environment, option: &str) -> Option<&'a str> {
        environment.get(&format!("{OTLP}{}_{option}", self.name().to_uppercase()))
    }

    /// Returns this signal's own variable for an option, or else the one for all signals.
    fn option<'a>(self, environment: &'a Environment, option: &str) -> Option<&'a str> {
        self.own(environment, option).or_else(|| environment.get(&format!("{OTLP}{option}")))
    }

    /// Returns the user's collector for this signal, or `None` if it is not exported to one.
    pub(super) fn collector(self, environment: &Environment) -> Option<Collector> {
        let option = |name| self.option(environment, name);
        let exporters = self.exporters(environment);
        let lists_otlp = |list: &str| list.split(',').any(|name| is(Some(name.trim()), "otlp"));
        if self.is_off(environment) || !exporters.is_none_or(lists_otlp) {
            return None;
        }
        let is_http =
            option("PROTOCOL").is_some_and(|name| name.to_lowercase().starts_with("http"));
        let standard = if is_http { "http://localhost:4318" } else { "http://localhost:4317" };
        let mut url = option("ENDPOINT").or(exporters.and(Some(standard)))?.to_owned();
        if is_http && self.own(environment, "ENDPOINT").is_none() {
            url = format!("{}/v1/{}", url.trim_end_matches('/'), self.name());
        }
        let processor_timeout = environment.get(match self {
            Self::Traces => "OTEL_BSP_EXPORT_TIMEOUT",
            Self::Metrics => "OTEL_METRIC_EXPORT_TIMEOUT",
            Self::Logs => "OTEL_BLRP_EXPORT_TIMEOUT",
        });
        let timeouts = [option("TIMEOUT"), processor_timeout].into_iter().flatten();
        let timeout = timeouts.filter_map(positive).min();
        Some(Collector {
            url: parse_url(&url, is(option("INSECURE"), "true"))?,
            is_http,
            headers: option("HEADERS").and_then(parse_headers).unwrap_or_default(),
            timeout: timeout.map_or(DEFAULT_TIMEOUT, Duration::from_millis),
            certificates: Certificates {
                authorities: option("CERTIFICATE").map(str::to_owned),
                client_certificate: option("CLIENT_CERTIFICATE").map(str::to_owned),
                client_key: option("CLIENT_KEY").map(str::to_owned),
            },
        })
    }
}

/// How spans or log lines are gathered for export.
pub(super) struct Batching {
    pub(super) delay: Duration,
    pub(super) queue_size: usize,
    pub(super) batch_size: usize,
}

impl Batching {
    /// Reads the variables of the `processor`, which is `BSP` or `BLRP`. The defaults are the
    /// specification's, except that spans wait only a second too, because a person is watching.
    pub(super) fn read(environment: &Environment, processor: &str) -> Self {
        let read =
            |name, default| number_or(environment, &format!("OTEL_{processor}_{name}"), default);
        Self {
            delay: Duration::from_millis(read("SCHEDULE_DELAY", 1000)),
            queue_size: read("MAX_QUEUE_SIZE", 2048) as usize,
            batch_size: read("MAX_EXPORT_BATCH_SIZE", 512) as usize,
        }
    }
}

/// Where and how one signal is exported.
#[derive(Debug)]
pub(super) struct Collector {
    /// It has a host, and the scheme `http` or `https`.
    pub(super) url: Uri,
    /// Whether the protocol is OTLP/HTTP rather than gRPC.
    pub(super) is_http: bool,
    pub(super) headers: HeaderMap,
    pub(super) timeout: Duration,
    pub(super) certificates: Certificates,
}

impl Collector {
    /// gRPC has no use for a path, and 4318 is the standard port of OTLP/HTTP.
    fn looks_like_http(&self) -> bool {
        self.url.port_u16() == Some(4318) || self.url.path() != "/"
    }
}

/// The TLS settings for a collector. Each is the path of a PEM file, or the PEM text itself, which
/// reaches a container without a mount.
#[derive(Clone)]
pub(super) struct Certificates {
    /// If unset, the authorities of this machine and the public ones are trusted.
    pub(super) authorities: Option<String>,
    pub(super) client_certificate: Option<String>,
    pub(super) client_key: Option<String>,
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificates").finish_non_exhaustive()
    }
}

fn is(value: Option<&str>, expected: &str) -> bool {
    value.is_some_and(|value| value.eq_ignore_ascii_case(expected))
}

fn positive(text: &str) -> Option<u64> {
    text.parse().ok().filter(|number| *number > 0)
}

/// Reads a variable such as `OTEL_BSP_MAX_QUEUE_SIZE`. The SDK would accept 0, and then drop all
/// data or export without a pause.
pub(super) fn number_or(environment: &Environment, name: &str, default: u64) -> u64 {
    environment.get(name).and_then(positive).unwrap_or(default)
}

fn parse_url(text: &str, is_insecure: bool) -> Option<Uri> {
    let scheme = if is_insecure { "http" } else { "https" };
    let text = if text.contains("://") { text.to_owned() } else { format!("{scheme}://{text}") };
    let url: Uri = text.parse().ok()?;
    let host = url.host().filter(|host| !host.is_empty())?;
    // This rules out a password in the URL, and a port that is not a number.
    let is_plain = url.port().is_some() || url.authority()? == host;
    let has_user = url.authority()?.as_str().contains('@');
    (matches!(url.scheme_str()?, "http" | "https") && is_plain && !has_user).then_some(url)
}

/// Parses `key=value,key=value` with percent-encoded values.
pub(in crate::telemetry) fn parse_pairs(text: &str) -> Option<Vec<(String, String)>> {
    let pair = |entry: &str| {
        let (key, value) = entry.split_once('=')?;
        let value = percent_decode_str(value.trim()).decode_utf8().ok()?;
        Some((key.trim().to_owned(), value.into_owned()))
    };
    // Kubernetes leaves `$(NAME)` as it is if that variable is not set. Our pods use such an entry
    // to append the user's resource attributes to their own.
    let is_set = |entry: &&str| !entry.is_empty() && !entry.starts_with("$(");
    text.split(',').map(str::trim).filter(is_set).map(pair).collect()
}

fn parse_headers(text: &str) -> Option<HeaderMap> {
    let header = |(name, value): (String, String)| {
        let mut value = HeaderValue::try_from(value).ok()?;
        value.set_sensitive(true);
        Some((HeaderName::try_from(name).ok()?, value))
    };
    parse_pairs(text)?.into_iter().map(header).collect()
}

/// Returns a warning for each `OTEL_*` variable that does not have the effect that the user
/// expects. It never repeats a URL or a header, which may contain a secret.
pub fn warnings(environment: &Environment) -> Vec<String> {
    let signals = [Signal::Traces, Signal::Metrics, Signal::Logs];
    if signals.iter().all(|signal| signal.is_off(environment)) {
        return Vec::new();
    }
    let warning = |(name, value): (&str, &str)| {
        let problem = problem(name.strip_prefix("OTEL_")?, value)?;
        Some(format!("{name} {problem}"))
    };
    let mut warnings: BTreeSet<_> = environment.iter().filter_map(warning).collect();
    let uses_ratio =
        environment.get("OTEL_TRACES_SAMPLER").is_some_and(|name| name.ends_with("ratio"));
    if uses_ratio && environment.get("OTEL_TRACES_SAMPLER_ARG").is_none() {
        warnings.insert("OTEL_TRACES_SAMPLER_ARG is not set, so every request is traced".into());
    }
    let mut collectors = signals.into_iter().filter_map(|signal| signal.collector(environment));
    if collectors.any(|collector| !collector.is_http && collector.looks_like_http()) {
        warnings.insert(
            "the collector's URL looks like one for OTLP/HTTP, but the protocol is gRPC; set \
             OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf"
                .into(),
        );
    }
    warnings.into_iter().collect()
}

/// Describes what is wrong with a variable, whose name lacks the prefix `OTEL_`.
fn problem(name: &str, value: &str) -> Option<String> {
    let require = |is_valid: bool, problem: &str| (!is_valid).then(|| problem.to_owned());
    let unsupported = |choices: &[&str]| {
        format!("has the unsupported value '{value}'; use one of {}", choices.join(", "))
    };
    let one_of = |choices: &[&str]| {
        require(choices.iter().any(|choice| is(Some(value), choice)), &unsupported(choices))
    };
    let require_positive = || {
        let problem = format!("is ignored: it must be a positive whole number, but is '{value}'");
        require(positive(value).is_some(), &problem)
    };
    let otlp_option = name.strip_prefix("EXPORTER_OTLP_").map(|option| {
        let mut signals = ["TRACES_", "METRICS_", "LOGS_"].into_iter();
        signals.find_map(|signal| option.strip_prefix(signal)).unwrap_or(option)
    });
    match (otlp_option, name) {
        (Some("ENDPOINT"), _) => require(
            parse_url(value, false).is_some(),
            "is ignored, because it is not a URL such as http://HOST:4317 or https://HOST",
        ),
        (Some("HEADERS"), _) => require(
            parse_headers(value).is_some(),
            "is ignored, because it is not a list such as NAME=VALUE,NAME=VALUE",
        ),
        (None, "RESOURCE_ATTRIBUTES") => require(
            parse_pairs(value).is_some(),
            "is ignored, because it is not a list such as KEY=VALUE,KEY=VALUE",
        ),
        (Some("PROTOCOL"), _) => one_of(&["grpc", "http/protobuf"]),
        (Some("COMPRESSION"), _) => one_of(&["gzip", "none"]),
        (Some("TEMPORALITY_PREFERENCE"), _) => one_of(&["cumulative", "delta", "lowmemory"]),
        (Some("INSECURE"), _) | (None, "SDK_DISABLED") => one_of(&["true", "false"]),
        (None, "TRACES_EXPORTER" | "LOGS_EXPORTER") => one_of(&["otlp", "none"]),
        // `/metrics` is always served.
        (None, "METRICS_EXPORTER") => one_of(&["otlp", "prometheus", "none"]),
        (None, "PROPAGATORS") => require(
            value.split(',').any(|name| name.trim() == "tracecontext"),
            "has no effect, because Ensemble always propagates W3C trace context and baggage",
        ),
        (None, "TRACES_SAMPLER") => require(SAMPLERS.contains(&value), &unsupported(&SAMPLERS)),
        (None, "TRACES_SAMPLER_ARG") => require(
            value.parse().is_ok_and(|ratio: f64| (0.0..=1.0).contains(&ratio)),
            &format!("must be a number from 0 to 1, but is '{value}'"),
        ),
        (Some("TIMEOUT"), _) => require_positive(),
        (None, _) if POSITIVE_NUMBERS.contains(&name) => require_positive(),
        (None, _) if SPAN_LIMITS.contains(&name) => require(
            value.parse::<u32>().is_ok(),
            &format!("must be a whole number, but is '{value}'"),
        ),
        (Some("CERTIFICATE" | "CLIENT_CERTIFICATE" | "CLIENT_KEY"), _) => None,
        _ => require(
            !STANDARD_PREFIXES.iter().any(|prefix| name.starts_with(prefix)),
            "is not supported, and has no effect",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `NAME=VALUE NAME=VALUE`. A name that starts with `_` belongs to the OTLP exporter.
    fn environment(variables: &str) -> Environment {
        let variable = |text: &str| {
            let (name, value) = text.split_once('=').unwrap();
            let prefix = if name.starts_with('_') { "OTEL_EXPORTER_OTLP" } else { "OTEL_" };
            (format!("{prefix}{name}"), value.to_owned())
        };
        variables.split_whitespace().map(variable).collect()
    }

    #[test]
    fn variables_choose_the_url_of_each_signal() {
        for (variables, expected) in [
            ("_ENDPOINT= _PROTOCOL=grpc", "- - -"),
            ("_ENDPOINT=http://a:1 _LOGS_ENDPOINT=b:2", "http://a:1/ http://a:1/ https://b:2/"),
            ("_TRACES_ENDPOINT=a:1 _INSECURE=true", "http://a:1/ - -"),
            (
                "_ENDPOINT=https://a/otlp/ _PROTOCOL=http/protobuf _LOGS_ENDPOINT=http://b/in",
                "https://a/otlp/v1/traces https://a/otlp/v1/metrics http://b/in",
            ),
            ("_ENDPOINT=http://a METRICS_EXPORTER=prometheus LOGS_EXPORTER=none", "http://a/ - -"),
            ("LOGS_EXPORTER=otlp", "- - http://localhost:4317/"),
            ("_ENDPOINT=http://a SDK_DISABLED=TRUE", "- - -"),
            ("_ENDPOINT=unix:///a _LOGS_ENDPOINT=http://user:secret@a:1", "- - -"),
        ] {
            let environment = environment(variables);
            let urls = [Signal::Traces, Signal::Metrics, Signal::Logs].map(|signal| {
                signal.collector(&environment).map_or("-".into(), |found| found.url.to_string())
            });
            assert_eq!(urls.join(" "), expected, "{variables}");
        }
    }

    #[test]
    fn empty_headers_of_a_signal_do_not_hide_the_common_ones() {
        let variables = "_ENDPOINT=a _HEADERS=Key=Basic%20x== _TRACES_HEADERS= _LOGS_HEADERS=key=y";
        let key = |signal: Signal| {
            signal.collector(&environment(variables)).unwrap().headers["key"].clone()
        };
        assert_eq!([Signal::Traces, Signal::Logs].map(key), ["Basic x==", "y"]);
    }

    #[test]
    fn zero_does_not_replace_a_default_for_batching() {
        let variables = environment("BSP_SCHEDULE_DELAY=0 BSP_MAX_QUEUE_SIZE=7");
        let Batching { delay, queue_size, .. } = Batching::read(&variables, "BSP");
        assert_eq!((delay, queue_size), (Duration::from_secs(1), 7));
    }

    #[test]
    fn unusable_values_get_a_warning_without_secrets() {
        let usable = "_ENDPOINT=https://a _METRICS_TEMPORALITY_PREFERENCE=Delta _LOGS_TIMEOUT=5 \
                      SERVICE_NAME=a PROPAGATORS=tracecontext,baggage COLLECTOR_SERVICE_HOST=a";
        assert_eq!(warnings(&environment(usable)), [""; 0]);
        for (variable, expected) in [
            ("_ENDPOINT=http://user:secret@a", "OTEL_EXPORTER_OTLP_ENDPOINT is ignored"),
            ("_ENDPOINT=http://a:port", "is not a URL"),
            ("_TRACES_HEADERS=secret", "OTEL_EXPORTER_OTLP_TRACES_HEADERS is ignored"),
            ("_PROTOCOL=http/json", "use one of grpc, http/protobuf"),
            ("_LOGS_COMPRESSION=zstd", "use one of gzip, none"),
            ("_TIMEOUT=5s", "must be a positive whole number, but is '5s'"),
            ("_ENDPOINT=http://a:4318", "set OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf"),
            ("TRACES_EXPORTER=zipkin", "use one of otlp, none"),
            ("TRACES_SAMPLER=xray", "the unsupported value 'xray'"),
            ("TRACES_SAMPLER=traceidratio", "OTEL_TRACES_SAMPLER_ARG is not set"),
            ("ATTRIBUTE_COUNT_LIMIT=1", "OTEL_ATTRIBUTE_COUNT_LIMIT is not supported"),
        ] {
            let warnings = warnings(&environment(variable)).join("\n");
            assert!(warnings.contains(expected), "{variable}: {warnings}");
            assert!(!warnings.contains("secret"), "{warnings}");
        }
    }
}
