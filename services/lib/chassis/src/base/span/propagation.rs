//! Carries a span's context between processes: the `traceparent` and `tracestate` of W3C Trace
//! Context, and W3C Baggage.
//!
//! HTTP has a header for each of the three. Our other protocols have a single text, in which they
//! are separated by tabs. Without trace state and baggage, that text is just a `traceparent`.

use std::collections::HashMap;
use std::sync::Arc;

use http::{HeaderMap, HeaderValue};
use opentelemetry::Context;
use opentelemetry::propagation::TextMapPropagator as _;
use opentelemetry_sdk::propagation::TraceContextPropagator;

use super::Span;

/// The headers, in the order in which their values appear in a text.
const HEADERS: [&str; 3] = ["traceparent", "tracestate", "baggage"];
/// The sizes that the two specifications ask us to pass on, in bytes.
const STATE_LIMIT: usize = 512;
const BAGGAGE_LIMIT: usize = 8192;

/// The caller's baggage, which we pass on without reading it. The SDK's propagator would cut a
/// value off at an equals sign.
#[derive(Clone)]
struct Baggage(Arc<str>);

impl Span {
    /// The longest result of [`Self::to_text`] for a span without baggage, in bytes.
    pub const SHORT_TEXT_LIMIT: usize = 64 + STATE_LIMIT;
    /// The longest result of [`Self::to_text`], in bytes.
    pub const TEXT_LIMIT: usize = Self::SHORT_TEXT_LIMIT + BAGGAGE_LIMIT;

    /// Reads the context of a call.
    pub(crate) fn from_headers(headers: &HeaderMap) -> Self {
        if !headers.contains_key("traceparent") && !headers.contains_key("baggage") {
            return Self::default();
        }
        let [parent, state, baggage] = HEADERS.map(|name| {
            let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
            values.collect::<Vec<_>>().join(",")
        });
        Self::parse(&parent, &state, &baggage)
    }

    /// Reads a `traceparent`, or any result of [`Self::to_text`]. Malformed parts are ignored.
    pub fn from_text(text: &str) -> Self {
        let mut parts = text.split('\t');
        let [parent, state, baggage] = HEADERS.map(|_| parts.next().unwrap_or_default());
        Self::parse(parent, state, baggage)
    }

    fn parse(parent: &str, state: &str, baggage: &str) -> Self {
        let mut context = Context::new();
        if !parent.is_empty() {
            let values = [parent.to_owned(), clean_list(state, STATE_LIMIT)];
            let fields: HashMap<_, _> = HEADERS.map(String::from).into_iter().zip(values).collect();
            context = TraceContextPropagator::new().extract_with_context(&context, &fields);
        }
        let baggage = clean_list(baggage, BAGGAGE_LIMIT);
        if !baggage.is_empty() {
            context = context.with_value(Baggage(baggage.into()));
        }
        Self(context)
    }

    /// Returns the values of [`HEADERS`]. A value is empty if there is nothing to send.
    fn values(&self, includes_trace: bool) -> [String; 3] {
        let mut fields = HashMap::new();
        if includes_trace {
            TraceContextPropagator::new().inject_context(&self.0, &mut fields);
        }
        let [parent, state, _] = HEADERS.map(|name| fields.remove(name).unwrap_or_default());
        let baggage = self.0.get::<Baggage>().map(|baggage| baggage.0.to_string());
        [parent, state, baggage.unwrap_or_default()]
    }

    /// Returns the text that makes this span the parent of another process's work. It is `None` if
    /// the trace is not sampled and has no baggage.
    pub fn to_text(&self) -> Option<String> {
        let has_context = self.is_sampled() || self.0.get::<Baggage>().is_some();
        has_context.then(|| self.values(self.is_sampled()).join("\t").trim_end().to_owned())
    }

    /// Returns the environment variables that pass the context to a child process. A child outside
    /// a sampled trace gets no `TRACEPARENT`, so that it can start a trace of its own.
    pub fn to_variables(&self) -> impl Iterator<Item = (&'static str, String)> + use<> {
        let names = ["TRACEPARENT", "TRACESTATE", "BAGGAGE"].into_iter();
        names.zip(self.values(self.is_sampled())).filter(|(_, value)| !value.is_empty())
    }

    /// Returns this span with the baggage of another one, if that has any.
    #[must_use]
    pub fn with_baggage_of(self, other: &Self) -> Self {
        match other.0.get::<Baggage>() {
            Some(baggage) => Self(self.0.with_value(baggage.clone())),
            None => self,
        }
    }
}

/// Returns those members of a comma-separated list that are printable and fit into `limit` bytes.
fn clean_list(list: &str, limit: usize) -> String {
    let mut kept = String::new();
    for member in list.split(',').map(str::trim).filter(|member| !member.is_empty()) {
        let separator = if kept.is_empty() { "" } else { "," };
        let is_printable = member.bytes().all(|byte| matches!(byte, b' '..=b'~'));
        if is_printable && kept.len() + separator.len() + member.len() <= limit {
            kept.extend([separator, member]);
        }
    }
    kept
}

/// Adds the context of a span to the headers of a call.
pub(crate) fn inject_context(span: &Span, headers: &mut HeaderMap) {
    for (name, value) in HEADERS.into_iter().zip(span.values(true)) {
        if !value.is_empty()
            && let Ok(value) = HeaderValue::try_from(value)
        {
            headers.insert(name, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    fn headers() -> HeaderMap {
        let mut headers = HeaderMap::new();
        inject_context(&Span::current(), &mut headers);
        headers
    }

    #[tokio::test]
    async fn calls_propagate_the_current_span() {
        assert_eq!(headers(), HeaderMap::new());
        let inside = Span::from_text(PARENT).scope(async { headers() }).await;
        assert_eq!(inside["traceparent"], PARENT);
        assert_eq!(inside.len(), 1);
        assert_eq!(Span::from_headers(&inside).to_text().as_deref(), Some(PARENT));
        assert_eq!(headers(), HeaderMap::new(), "the scope has ended");
    }

    #[test]
    fn repeated_headers_are_joined_and_oversized_members_are_dropped() {
        let huge = format!("huge={}", "x".repeat(BAGGAGE_LIMIT));
        let mut received = HeaderMap::new();
        for (name, value) in [
            ("traceparent", PARENT),
            ("tracestate", "a=1 ,\tb=2"),
            ("tracestate", &huge),
            ("tracestate", "c=3"),
            ("baggage", &huge),
            ("baggage", "token=YQ==;secret"),
        ] {
            received.append(name, value.parse().unwrap());
        }
        let text = Span::from_headers(&received).detached().to_text().unwrap();
        let _entered = Span::from_text(&text).enter();
        let sent = headers();
        assert_eq!(HEADERS.map(|name| &sent[name]), [PARENT, "a=1,b=2,c=3", "token=YQ==;secret"]);
    }

    #[test]
    fn invalid_contexts_are_ignored() {
        assert_eq!(Span::unsampled().to_text(), None, "its trace is not exported");
        let zero = "00-00000000000000000000000000000000-07-01";
        for invalid in ["", "00", "00-zz-07-01", zero, "\t\ta=\0"] {
            assert_eq!(Span::from_text(invalid).to_text(), None, "{invalid}");
        }
    }
}
