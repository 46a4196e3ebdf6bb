//! The `serve*` methods of [`Chassis`]. Each serves a role's services on one port until shutdown,
//! alongside health checks, metrics, reflection and observation.

use std::convert::Infallible;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use axum::Router;
use proto::ensemble::faults::v1::fault_service_server::FaultServiceServer;
use proto::ensemble::observe::v1::observe_service_server::ObserveServiceServer;
use protocol::{NodeId, Protocol};
use serde::Serialize;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic_health::pb::health_server::HealthServer;
use tracing::{info, warn};

use crate::base::settings::FaultAccess;
use crate::base::tls::Tls;
use crate::context::Chassis;
use crate::context::waiting::Explain;
use crate::driver::inbox::Inbox;
use crate::server::clear_text::permitted_address;
use crate::server::connection::Port;
use crate::server::fault_service::{FaultInjector, PeerNames};
use crate::server::health::{self, HealthService};
use crate::server::listener::{listen, watch_address};
use crate::server::middleware::Calls;
use crate::server::observe::{Observer, ViewRequest};
use crate::server::other_users::UserCheck;
use crate::server::reflection::with_reflection;
use crate::server::routes::{Routes, metrics_router};
use crate::server::services::Services;

/// How often metrics are refreshed if they are pushed to a collector.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

type Boxed<'a, T> = Pin<Box<dyn Future<Output = anyhow::Result<T>> + 'a>>;

impl Chassis {
    /// Serves these services and runs a protocol until shutdown. `node` is the name of this process
    /// in its system, `peers` translates the names of its peers, `on_view` receives each view, also
    /// before metrics are read, and `driver` runs the protocol.
    pub async fn serve_protocol<P: Protocol>(
        self,
        node: &str,
        services: Services,
        inbox: Inbox<P>,
        peers: impl Fn(&str) -> Option<NodeId> + Send + Sync + 'static,
        on_view: impl Fn(P::View) + Send + Sync + 'static,
        driver: impl Future<Output = anyhow::Result<Infallible>>,
    ) -> anyhow::Result<()> {
        let on_view = Arc::new(on_view);
        let request_view: ViewRequest = Arc::new(move || {
            let inbox = inbox.clone();
            let on_view = on_view.clone();
            Box::pin(async move {
                let view = inbox.view().await?;
                let json = serde_json::to_value(&view).ok();
                on_view(view);
                json
            })
        });
        let services = self.with_observer(node, services, request_view.clone());
        let services = self.with_faults(services, Some((node.to_owned(), Arc::new(peers))));
        self.serve_boxed(services, Some(request_view), Box::pin(driver)).await
    }

    /// Serves these services until shutdown, for a role without a protocol. `node` is the name of
    /// this process in its system, and `view` returns what observers see.
    pub async fn serve_view<V: Serialize>(
        self,
        node: &str,
        services: Services,
        view: impl Fn() -> V + Send + Sync + 'static,
    ) -> anyhow::Result<()> {
        let view = Arc::new(move || serde_json::to_value(view()).ok());
        self.telemetry.export_view(view.clone());
        let request_view: ViewRequest = Arc::new(move || Box::pin(std::future::ready(view())));
        let mut services = self.with_observer(node, services, request_view);
        if self.faults.is_applied() {
            services = self.with_faults(services, None);
        }
        self.serve_boxed(services, None, Box::pin(std::future::pending())).await
    }

    /// Serves like [`Self::serve_view`], for a role whose own port does not speak gRPC. `work`
    /// serves that port. It ends after shutdown is requested, and is cancelled after the grace
    /// period.
    pub async fn serve_view_beside<V: Serialize>(
        self,
        node: &str,
        services: Services,
        view: impl Fn() -> V + Send + Sync + 'static,
        work: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        let mut shutdown = self.shutdown.clone();
        let grace = self.common.grace;
        let work = async {
            tokio::select! {
                result = work => result,
                () = async { shutdown.requested().await; tokio::time::sleep(grace).await } => {
                    warn!(?grace, "the shutdown deadline passed with requests still in progress");
                    Ok(())
                }
            }
        };
        tokio::try_join!(self.serve_view(node, services, view), work).map(|_| ())
    }

    fn with_faults(&self, services: Services, names: Option<(String, PeerNames)>) -> Services {
        if self.common.faults == FaultAccess::Off {
            return services;
        }
        let is_loopback = self.common.bound(self.address).ip().is_loopback();
        if self.common.faults == FaultAccess::On && !is_loopback {
            warn!("anyone who can reach this port can inject faults");
        }
        services.with(FaultServiceServer::new(FaultInjector { faults: self.faults.clone(), names }))
    }

    fn with_observer(&self, node: &str, services: Services, request_view: ViewRequest) -> Services {
        self.telemetry.set_node_name(node);
        let observer = Observer {
            chassis: self.clone(),
            node: node.into(),
            started: Instant::now(),
            request_view,
            ready: services.ready.iter().map(|(_, ready)| ready.clone()).collect(),
        };
        services.with(ObserveServiceServer::new(observer))
    }

    /// Serves these services until shutdown while `driver` runs.
    ///
    /// # Errors
    ///
    /// The address cannot be used or was removed, or the driver failed.
    pub async fn serve(
        self,
        services: Services,
        driver: impl Future<Output = anyhow::Result<Infallible>>,
    ) -> anyhow::Result<()> {
        self.serve_boxed(services, None, Box::pin(driver)).await
    }

    /// Binds the main port and those beside it. Every address is checked before the first is bound.
    async fn bind_ports(
        &mut self,
        purpose: &'static str,
        main_port: Port,
        second: Option<(SocketAddr, &'static str, Routes)>,
        metrics: Router,
    ) -> anyhow::Result<Vec<(TcpListener, Port)>> {
        let is_secure = self.connector.is_secure();
        let mut others = Vec::new();
        if let Some((address, purpose, routes)) = second {
            let port = Port { routes: Arc::new(routes), pages: None, ..main_port.clone() };
            others.push((purpose, permitted_address(address, is_secure)?, port));
        }
        if let Some(address) = &self.common.metrics_listen {
            let metrics = self.metrics_port(address, &main_port, metrics);
            let (address, port) = metrics.context("ENSEMBLE_METRICS_LISTEN")?;
            others.push(("metrics", address, port));
        }
        let address = permitted_address(self.common.bound(self.address), is_secure)?;
        let open = self.listener.lock().expect("not poisoned").take();
        let listener = match open {
            Some(listener) => listener,
            None => listen(address, &self.shutdown).await?,
        };
        let is_wildcard = self.address.ip().is_unspecified();
        let address = if is_wildcard { listener.local_addr()? } else { self.address };
        let mut bound = vec![(listener, main_port)];
        for (purpose, address, port) in others {
            let listener = listen(address, &self.shutdown).await;
            let listener = listener.with_context(|| format!("cannot serve {purpose}"))?;
            self.ports.push((purpose, listener.local_addr()?));
            bound.push((listener, port));
        }
        self.ports.push((purpose, address));
        Ok(bound)
    }

    /// Logs the only line that a healthy start prints, which lists every port.
    fn log_ports(&self) {
        let ports = self.ports.iter().map(|(purpose, address)| format!("{purpose} on {address}"));
        let ports = ports.collect::<Vec<_>>().join(", ");
        info!(version = env!("CARGO_PKG_VERSION"), "serving {ports}");
    }

    /// Reloads certificates, refreshes pushed metrics and reports waits, until the set is dropped.
    fn start_background_tasks(
        &self,
        refresh: Option<ViewRequest>,
        explain: Option<Explain>,
    ) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        self.waiting.export(&self.telemetry.meter());
        tasks.spawn(self.waiting.clone().track(explain, self.events.clone(), self.faults.clone()));
        if let Some(tls) = self.connector.tls().cloned() {
            tasks.spawn(tls.reload_on_change());
        }
        if let Some(refresh) = refresh.filter(|_| self.telemetry.pushes) {
            tasks.spawn(refresh_metrics(refresh));
        }
        tasks
    }

    /// This future is boxed because every crate that awaits an `async fn` compiles its body again,
    /// and this one contains the HTTP and TLS servers.
    fn serve_boxed(
        self,
        services: Services,
        refresh: Option<ViewRequest>,
        driver: Boxed<'_, Infallible>,
    ) -> Boxed<'_, ()> {
        Box::pin(self.serve_refreshed(services, refresh, driver))
    }

    async fn serve_refreshed(
        mut self,
        services: Services,
        refresh: Option<ViewRequest>,
        driver: Boxed<'_, Infallible>,
    ) -> anyhow::Result<()> {
        self.connector.tls().map_or(Ok(()), Tls::check_names)?;
        let purpose = services.purpose();
        let page = health::Page {
            ready: services.ready.clone().into(),
            waiting: self.waiting.clone(),
            shutdown: self.shutdown.clone(),
            is_json: services.has_json_health,
        };
        let health = HealthService { names: services.names.clone().into(), page: page.clone() };
        let mut services = with_reflection(services.with(HealthServer::new(health)));
        let second = services.second_listener.take();
        let pages = services.pages.clone();
        let metrics = metrics_router(&self.telemetry, refresh.clone());
        let http = services.pages.into_iter().chain(services.http);
        let http = http.fold(metrics.clone(), Router::merge);
        let routes = Arc::new(Routes { http, ..services.routes });
        let port = Port {
            tls: self.connector.tls().cloned(),
            routes,
            pages,
            health: page,
            rights: services.rights,
            checks_token: services.checks_token,
            has_local_faults: self.common.faults == FaultAccess::Local,
            calls: Arc::new(Calls::new(&self.telemetry, self.traffic.clients())?),
            limit: Arc::new(Semaphore::new(self.common.connections)),
            shutdown: self.shutdown.clone(),
        };
        let ports = self.bind_ports(purpose, port, second, metrics).await?;
        let _background = self.start_background_tasks(refresh, services.explain);
        self.log_ports();
        let mut accepting = JoinSet::new();
        for (listener, port) in ports {
            let users = UserCheck::new(listener.local_addr()?, self.common.other_users);
            accepting.spawn(port.accept(listener, users, self.common.grace));
        }
        tokio::select! {
            _ = accepting.join_all() => Ok(()),
            result = driver => match result? {},
            error = watch_address(self.address) => Err(error),
        }
    }
}

async fn refresh_metrics(refresh: ViewRequest) {
    let mut interval = tokio::time::interval(REFRESH_INTERVAL);
    loop {
        interval.tick().await;
        refresh().await;
    }
}
