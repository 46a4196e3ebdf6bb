//! The set of gRPC services that a process offers.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use tokio::sync::watch;

use crate::context::waiting::Explain;
use crate::server::rights::Rights;
use crate::server::routes::{GrpcService, Routes, empty_router};

/// The services that a role offers.
#[derive(Clone, Default)]
pub struct Services {
    pub(crate) routes: Routes,
    pub(crate) names: Vec<&'static str>,
    /// Services with a readiness of their own, and that readiness.
    pub(crate) ready: Vec<(&'static str, watch::Receiver<bool>)>,
    pub(crate) explain: Option<Explain>,
    /// Web pages on the same port.
    pub(crate) pages: Option<Router>,
    /// HTTP routes on the same port. With TLS, they need a certificate.
    pub(crate) http: Option<Router>,
    pub(crate) has_json_health: bool,
    pub(crate) rights: Option<Rights>,
    pub(crate) checks_token: Option<fn(&str) -> bool>,
    /// A second address, what it serves, and its routes. With TLS, all of them need a certificate.
    pub(crate) second_listener: Option<(SocketAddr, &'static str, Routes)>,
}

impl Services {
    /// Adds a service. It is listed by reflection and has a health status of its own.
    #[must_use]
    pub fn with(mut self, service: impl GrpcService) -> Self {
        self.names.push(service.name());
        self.routes = self.routes.with(Arc::new(service));
        self
    }

    /// Adds a service whose health status is SERVING only while `ready` is true. The health of the
    /// process does not depend on it.
    #[must_use]
    pub fn with_ready(mut self, service: impl GrpcService, ready: watch::Receiver<bool>) -> Self {
        self.ready.push((service.name(), ready));
        self.with(service)
    }

    /// Reports the process as ready only while `ready` is true. Otherwise it reports `waiting`: see
    /// [`Self::explained_by`].
    #[must_use]
    pub fn ready_while(mut self, ready: watch::Receiver<bool>, waiting: String) -> Self {
        self.ready.push(("the process", ready.clone()));
        self.explained_by(move || std::future::ready((!*ready.borrow()).then(|| waiting.clone())))
    }

    /// Adds a function that says what the process waits for, and which command ends the wait,
    /// such as `waits for a master; …` with a command from [`advice`](crate::advice). It returns
    /// `None` while the process does not wait, and is called every second. The first function that
    /// returns a text counts.
    #[must_use]
    pub fn explained_by<F>(mut self, explain: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Option<String>> + Send + 'static,
    {
        let earlier = self.explain.take();
        self.explain = Some(Arc::new(move || {
            let earlier = earlier.as_ref().map(|earlier| earlier());
            let own = explain();
            Box::pin(async move {
                match earlier {
                    Some(earlier) => earlier.await.or(own.await),
                    None => own.await,
                }
            })
        }));
        self
    }

    /// Serves web pages on the same port. With TLS, a client without a certificate, such as a
    /// browser, reaches only these pages.
    #[must_use]
    pub fn with_pages(mut self, pages: Router) -> Self {
        self.pages = Some(pages);
        self
    }

    /// Serves HTTP routes on the same port, to the same clients as the gRPC services.
    #[must_use]
    pub fn with_http(mut self, routes: Router) -> Self {
        self.http = Some(routes);
        self
    }

    /// Sets the error for a gRPC method or service that is not served. `error` receives the path of
    /// the request. The default is UNIMPLEMENTED without a message.
    #[must_use]
    pub fn with_unknown_method_error(mut self, error: fn(&str) -> tonic::Status) -> Self {
        self.routes.unknown_method_error = Some(error);
        self
    }

    /// Lets the machine's other users request the paths for which `checks_token` is true, because
    /// the role demands a token there.
    #[must_use]
    pub fn with_token_check(mut self, checks_token: fn(&str) -> bool) -> Self {
        self.checks_token = Some(checks_token);
        self
    }

    /// Makes `/health` respond with `{"health":"true","reason":""}`, as etcd does.
    #[must_use]
    pub fn with_json_health(mut self) -> Self {
        self.has_json_health = true;
        self
    }

    /// Checks each request over TLS. `check` receives the common name of the client's certificate
    /// and the path of the request, and returns the reason for a rejection.
    #[must_use]
    pub fn with_rights(
        mut self,
        check: impl Fn(&str, &str) -> anyhow::Result<()> + Send + Sync + 'static,
    ) -> Self {
        self.rights = Some(Arc::new(check));
        self
    }

    /// Serves this service on a second address, along with the HTTP routes, if any. `purpose` is as
    /// for [`Chassis::listen_tcp`](crate::Chassis::listen_tcp).
    #[must_use]
    pub fn with_second_listener(
        mut self,
        purpose: &'static str,
        address: SocketAddr,
        http: Option<Router>,
        service: impl GrpcService,
    ) -> Self {
        let routes = Routes::new(http.unwrap_or_else(empty_router)).with(Arc::new(service));
        self.second_listener = Some((address, purpose, routes));
        self
    }

    /// Says what the role's main port is for. Every role has the services for observers and faults.
    pub(super) fn purpose(&self) -> &'static str {
        let is_common = |name: &&str| {
            name.starts_with("ensemble.observe.") || name.starts_with("ensemble.faults.")
        };
        if self.pages.is_some() {
            "web pages"
        } else if self.names.iter().all(is_common) {
            "health checks and metrics"
        } else {
            "gRPC"
        }
    }
}
