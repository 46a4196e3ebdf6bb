//! Carries a number's trace context across the plain TCP protocols, which have no headers.
//!
//! A client sends its trace context only to a server that is known to accept one. Tracing therefore
//! doesn't change what a legacy server receives, and it never changes a response.

use chassis::telemetry::SentRequest;

use crate::Member;

/// The name of the TCP protocols in spans and metrics.
pub(crate) const PROTOCOL: &str = "tcp";
/// The name of a request to a source.
pub(crate) const RECEIVE: &str = "Receive";
/// The name of a request to a worker.
pub(crate) const ASSIGN: &str = "Assign";
/// A source or a worker registers with this label to announce that it accepts a trace context.
pub(crate) const CONTEXT_LABEL: &str = "traceparent";
/// The label with a member's instance id.
pub(crate) const INSTANCE: &str = "ensemble-instance";

/// A source or a worker, as its clients see it.
#[derive(Clone, Debug)]
pub struct Server {
    /// Its TCP address, as `host:port`.
    pub address: String,
    /// Whether requests may carry a trace context. This must be false for a legacy server.
    pub accepts_context: bool,
    /// Its name in spans and metrics, if it was found in the registry.
    instance: Option<String>,
}

impl Server {
    /// Describes a server that is known only by its address.
    pub fn new(address: String, accepts_context: bool) -> Self {
        Self { address, accepts_context, instance: None }
    }

    /// Starts the span of a request to this server.
    pub(crate) fn start_request(&self, method: &'static str) -> SentRequest {
        let request = SentRequest::to(&self.address, PROTOCOL, method);
        match &self.instance {
            Some(instance) => request.naming(instance),
            None => request,
        }
    }
}

impl From<&Member> for Server {
    fn from(member: &Member) -> Self {
        let accepts_context = member.labels.contains_key(CONTEXT_LABEL);
        let instance = Some(member.instance().to_owned());
        Self { address: member.address.clone(), accepts_context, instance }
    }
}
