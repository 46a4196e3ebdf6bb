//! The gRPC services of a process.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::response::IntoResponse;
use http::Request;
use tokio::sync::watch;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::server::NamedService;
use tonic::service::Routes;
use tower::Service;

use crate::server::listener::grpc_methods;

/// The services that a role offers.
#[derive(Clone, Default)]
pub struct Services {
    pub(crate) routes: Routes,
    pub(crate) names: Vec<&'static str>,
    /// Services with a readiness of their own, and that readiness.
    pub(crate) ready: Vec<(&'static str, watch::Receiver<bool>)>,
    /// Web pages on the same port.
    pub(crate) pages: Option<Router>,
    /// A second address and its routes. With TLS, all of them need a certificate.
    pub(crate) second_listener: Option<(SocketAddr, Router)>,
}

impl Services {
    /// Adds a service. It is listed by reflection and has a health status of its own.
    #[must_use]
    pub fn with<S>(mut self, service: S) -> Self
    where
        S: Service<Request<Body>, Error = Infallible> + NamedService,
        S: Clone + Send + Sync + 'static,
        S::Response: IntoResponse,
        S::Future: Send + 'static,
    {
        self.routes = self.routes.add_service(service);
        self.names.push(S::NAME);
        self
    }

    /// Adds a service whose health status is SERVING only while `ready` is true. The health of the
    /// process does not depend on it.
    #[must_use]
    pub fn with_ready<S>(mut self, service: S, ready: watch::Receiver<bool>) -> Self
    where
        S: Service<Request<Body>, Error = Infallible> + NamedService,
        S: Clone + Send + Sync + 'static,
        S::Response: IntoResponse,
        S::Future: Send + 'static,
    {
        self.ready.push((S::NAME, ready));
        self.with(service)
    }

    /// Reports the process as ready only while `ready` is true. `what` names the condition in
    /// `/health`, such as `the connection to the broker`.
    #[must_use]
    pub fn ready_while(mut self, what: &'static str, ready: watch::Receiver<bool>) -> Self {
        self.ready.push((what, ready));
        self
    }

    /// Serves web pages on the same port. With TLS, a client without a certificate, such as a
    /// browser, reaches only these pages.
    #[must_use]
    pub fn with_pages(mut self, pages: Router) -> Self {
        self.pages = Some(pages);
        self
    }

    /// Serves this service, and no other, on a second address.
    #[must_use]
    pub fn with_second_listener<S>(mut self, address: SocketAddr, service: S) -> Self
    where
        S: Service<Request<Body>, Error = Infallible> + NamedService,
        S: Clone + Send + Sync + 'static,
        S::Response: IntoResponse,
        S::Future: Send + 'static,
    {
        self.second_listener = Some((address, grpc_methods(Routes::new(service))));
        self
    }

    /// Serves a REST interface on a second address. The port also serves this service, so that
    /// its address is the only one that a client needs to know.
    #[must_use]
    pub fn with_rest<S>(mut self, address: SocketAddr, rest: Router, service: S) -> Self
    where
        S: Service<Request<Body>, Error = Infallible> + NamedService,
        S: Clone + Send + Sync + 'static,
        S::Response: IntoResponse,
        S::Future: Send + 'static,
    {
        let methods = axum::routing::any_service(grpc_methods(Routes::new(service)));
        let routes = rest.route(&format!("/{}/{{method}}", S::NAME), methods);
        self.second_listener = Some((address, routes));
        self
    }
}

const TIMEOUT: &str = "grpc-timeout";
/// Longer values of `grpc-timeout` are reduced to this.
const DEADLINE_LIMIT: Duration = Duration::from_secs(24 * 60 * 60);

/// Reads the `grpc-timeout` of a call. Returns `None` if it is absent or malformed.
pub fn time_left(metadata: &MetadataMap) -> Option<Duration> {
    parse(metadata.get(TIMEOUT)?.to_str().ok()?)
}

pub(crate) fn time_left_in_headers(headers: &http::HeaderMap) -> Option<Duration> {
    parse(headers.get(TIMEOUT)?.to_str().ok()?)
}

fn parse(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let value: u64 = digits.parse().ok()?;
    let time = match unit {
        "H" => Duration::from_secs(value.saturating_mul(3600)),
        "M" => Duration::from_secs(value.saturating_mul(60)),
        "S" => Duration::from_secs(value),
        "m" => Duration::from_millis(value),
        "u" => Duration::from_micros(value),
        "n" => Duration::from_nanos(value),
        _ => return None,
    };
    Some(time.min(DEADLINE_LIMIT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_is_parsed_in_every_unit() {
        for (text, expected) in [
            ("1H", Some(Duration::from_secs(3600))),
            ("2M", Some(Duration::from_secs(120))),
            ("3S", Some(Duration::from_secs(3))),
            ("4m", Some(Duration::from_millis(4))),
            ("5u", Some(Duration::from_micros(5))),
            ("6n", Some(Duration::from_nanos(6))),
            ("99999999H", Some(DEADLINE_LIMIT)),
            ("1", None),
            ("", None),
            ("-1S", None),
            ("ü", None),
        ] {
            let mut metadata = MetadataMap::new();
            metadata.insert("grpc-timeout", text.parse().unwrap_or("".parse().unwrap()));
            assert_eq!(time_left(&metadata), expected, "{text}");
        }
    }
}
