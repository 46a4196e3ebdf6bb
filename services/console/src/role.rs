//! The `console` role: its settings, startup and shutdown.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use axum::body::Bytes;
use chassis::peers::Peer;
use chassis::telemetry::names::PRIVATE_TARGET;
use chassis::{Chassis, Environment, Role, Services, Settings as _};
use command::watch::now;
use tokio::sync::{broadcast, mpsc};
use tokio::time::MissedTickBehavior;

use crate::fleet::{Fleet, Report};
use crate::state::{Target, Update};
use crate::supervisor::{self, Request, Status};
use crate::web::{self, Console, Login, Session};

/// Time between two frames. Nodes check their view every 50 ms, so that viewers see a change in
/// less than 100 ms.
const FRAME_INTERVAL: Duration = Duration::from_millis(33);
/// Time between two requests for the status of the supervisor.
const STATUS_INTERVAL: Duration = Duration::from_millis(200);
const MIN_TOKEN_LENGTH: usize = 16;

chassis::settings! {
    /// The settings of a console.
    pub(crate) struct ConsoleSettings from "CONSOLE_" {
        /// The address on which the page is served, as `host:port`.
        address: String = "127.0.0.1:8080",
        /// The processes to observe, as `service=host:port,service=host:port,…`. A host name that
        /// resolves to several addresses stands for several processes. Stopped processes are
        /// retried in the background. The console also observes their peers and the services that
        /// `ensemble up` runs.
        nodes: Option<Vec<Peer>> = "",
        /// The address on which the console receives spans over OTLP/gRPC, as `host:port`.
        traces: String = "127.0.0.1:4317",
        /// The login token. If unset, the console generates one at each start and logs it. No login
        /// is needed if the console listens on loopback and has neither TLS nor a system's token or
        /// key. On Linux, it then serves only the user who started it.
        token: Option<String> = "",
        /// How much memory the history may use, in MiB. The history covers ten minutes at most.
        history_mib: usize = "8" in 1..=1024,
        /// Start with the Traffic switch on, which sends each running system a few example
        /// requests per second.
        traffic: bool = "off",
        /// The supervisor's control socket, which lets the page start, stop and kill processes.
        /// `ensemble up` sets this for you.
        supervisor: Option<String> = "",
    }
}

/// The role of the console.
pub static CONSOLE: Role = Role {
    name: "console",
    about: "Shows a running cluster on a web page, runs commands and injects faults.",
    variables: (ConsoleSettings::PREFIX, ConsoleSettings::VARIABLES),
    arguments: &["CONSOLE_ADDRESS", "CONSOLE_NODES"],
    address: |environment| environment.read::<ConsoleSettings>()?.check(),
    other_addresses: |environment| Ok(vec![environment.read::<ConsoleSettings>()?.otlp_address()?]),
    start: |chassis| Box::pin(start(chassis)),
};

/// Every role of this package.
pub static ROLES: &[&Role] = &[&CONSOLE];

impl ConsoleSettings {
    /// Validates the settings, and returns the page's address.
    fn check(&self) -> anyhow::Result<SocketAddr> {
        let address = chassis::resolve(&self.address, "the console").context("CONSOLE_ADDRESS")?;
        self.otlp_address()?;
        if let Some(length) = self.token.as_ref().map(String::len) {
            ensure!(
                length >= MIN_TOKEN_LENGTH,
                "CONSOLE_TOKEN must have at least {MIN_TOKEN_LENGTH} characters, but has {length}"
            );
        }
        Ok(address)
    }

    fn otlp_address(&self) -> anyhow::Result<SocketAddr> {
        chassis::resolve(&self.traces, "the trace service").context("CONSOLE_TRACES")
    }

    fn targets(&self) -> Vec<Target> {
        let target = |Peer { name, address, .. }: &Peer| Target {
            service: name.as_str().into(),
            address: address.as_str().into(),
        };
        self.nodes.iter().flatten().map(target).collect()
    }
}

/// Returns whether the settings hold a secret that the systems' commands would use: a certificate,
/// or a system's token or key, such as `TASKS_TOKEN`.
pub fn has_secret(settings: &Environment) -> bool {
    let systems = catalog::PANELS.iter().map(|panel| panel.system.to_uppercase());
    let mut names = systems
        .flat_map(|system| ["TOKEN", "TOKEN_FILE", "KEY"].map(|kind| format!("{system}_{kind}")));
    settings.get("ENSEMBLE_TLS_DIR").is_some() || names.any(|name| settings.get(&name).is_some())
}

/// Returns who must log in.
fn login(settings: &ConsoleSettings, address: SocketAddr, has_secret: bool) -> Login {
    if settings.token.is_some() || has_secret || !address.ip().is_loopback() {
        Login::Everybody
    } else {
        Login::Nobody
    }
}

/// The hints that `ensemble up` prints when it has started a role with these settings.
pub fn warnings(role: &str, settings: &Environment) -> Vec<&'static str> {
    let is_generated =
        role == CONSOLE.name && has_secret(settings) && settings.get("CONSOLE_TOKEN").is_none();
    let warning =
        "The console requires a login: `ensemble logs console` shows a link with its token";
    is_generated.then_some(warning).into_iter().collect()
}

async fn start(chassis: Chassis) -> anyhow::Result<()> {
    let settings: ConsoleSettings = chassis.environment.read()?;
    settings.check()?;
    let secure = chassis.connector.is_secure();
    // Not `settings.address`, because ENSEMBLE_LISTEN replaces it.
    let login = login(&settings, chassis.address, has_secret(&chassis.environment));
    let token = settings.token.clone().unwrap_or_else(chassis::secret);
    let page = page_url(chassis.address, secure);
    match (login, &settings.token) {
        (Login::Nobody, _) => tracing::info!("the page is at {page}"),
        (Login::Everybody, None) => {
            tracing::info!(target: PRIVATE_TARGET, "the page is at {page}#token={token}");
        }
        (Login::Everybody, Some(_)) => {
            tracing::info!("the page is at {page}; log in with CONSOLE_TOKEN");
        }
    }
    if login == Login::Everybody {
        chassis::platform::hide_from_children();
    }
    let session = Session::new(login, token);
    let supervisor = settings.supervisor.as_ref().map(PathBuf::from);
    let console = Console::new(&chassis, session, settings.history_mib << 20, supervisor.clone());
    console.state().is_traffic_on = settings.traffic;
    web::spawn_senders(&console);
    let (statuses, received) = mpsc::channel(1);
    if let Some(socket) = supervisor {
        tokio::spawn(watch_supervisor(socket, statuses));
    }
    let mut services = Services::default().with_pages(web::pages(&console));
    if login == Login::Everybody {
        services = services.with_token_check(|path| !path.starts_with("/opentelemetry."));
    }
    services =
        services.with_second_listener("OTLP", settings.otlp_address()?, None, console.receiver());
    let (fleet, reports) = Fleet::new(&chassis, &settings.targets());
    let own_spans = chassis.telemetry.subscribe_to_spans();
    chassis.serve(services, publish_frames(console, fleet, reports, received, own_spans)).await
}

/// The URL of the page for a browser on this machine.
fn page_url(address: SocketAddr, secure: bool) -> String {
    let scheme = if secure { "https" } else { "http" };
    if address.ip().is_unspecified() {
        format!("{scheme}://127.0.0.1:{}/", address.port())
    } else {
        format!("{scheme}://{address}/")
    }
}

async fn watch_supervisor(socket: PathBuf, statuses: mpsc::Sender<Status>) {
    let mut after = 0;
    loop {
        match supervisor::send::<Status>(&socket, Request::Status { after }).await {
            Ok(status) => {
                after = status.events.last().map_or(after, |event| event.number);
                // An error means that the console is shutting down.
                let _ = statuses.send(status).await;
            }
            Err(reason) => tracing::debug!(
                reason = format!("{reason:#}"),
                "cannot get the processes' status from the supervisor"
            ),
        }
        tokio::time::sleep(STATUS_INTERVAL).await;
    }
}

/// Applies reports to the cluster state, and publishes its changes.
async fn publish_frames(
    console: Console,
    mut fleet: Fleet,
    mut reports: mpsc::Receiver<Report>,
    mut statuses: mpsc::Receiver<Status>,
    mut own_spans: broadcast::Receiver<Bytes>,
) -> anyhow::Result<Infallible> {
    let mut frames = tokio::time::interval(FRAME_INTERVAL);
    frames.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            Some(report) = reports.recv() => {
                if let Update::Linked(mut linked) = report.update {
                    linked.retain(|_, address| fleet.lacks(address));
                    let peers = console.state().unwatched_peers(&report.address, &linked);
                    peers.into_iter().for_each(|peer| fleet.discover(peer));
                } else if let Update::Spans(batch) = report.update {
                    console.add_spans(batch);
                } else {
                    console.state().apply(now(), &report.address, report.update);
                }
            }
            Some(status) = statuses.recv() => {
                fleet.follow(&status.services);
                console.state().apply_status(now(), status);
            }
            Ok(batch) = own_spans.recv() => console.add_spans(batch),
            _ = frames.tick() => console.publish_frame(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listening_on(address: &str) -> ConsoleSettings {
        ConsoleSettings { address: address.into(), ..Environment::default().read().unwrap() }
    }

    #[test]
    fn token_is_required_outside_loopback_and_with_a_secret() {
        let who = |address: &str, variable: &str| {
            let variables = [(variable.to_owned(), "x".to_owned())].into_iter().collect();
            let settings = listening_on(address);
            login(&settings, settings.check().unwrap(), has_secret(&variables))
        };
        assert_eq!(who("127.0.0.1:8080", "GITHUB_TOKEN"), Login::Nobody);
        for variable in ["TASKS_TOKEN", "TASKS_TOKEN_FILE", "TRANSFER_KEY", "ENSEMBLE_TLS_DIR"] {
            assert_eq!(who("127.0.0.1:8080", variable), Login::Everybody);
        }
        for address in ["0.0.0.0:8080", "10.0.0.1:8080"] {
            assert_eq!(who(address, "HOME"), Login::Everybody, "{address}");
        }
        let short = ConsoleSettings { token: Some("short".into()), ..listening_on("0.0.0.0:8080") };
        let error = short.check().expect_err("a short token");
        assert!(error.to_string().contains("at least 16"), "{error}");
    }

    #[test]
    fn unspecified_address_is_shown_as_loopback() {
        let at = |address: &str, secure| page_url(address.parse().expect("an address"), secure);
        assert_eq!(at("0.0.0.0:8080", false), "http://127.0.0.1:8080/");
        assert_eq!(at("127.0.0.1:81", true), "https://127.0.0.1:81/");
        assert_eq!(at("[fd00::1]:8080", false), "http://[fd00::1]:8080/");
    }

    #[test]
    fn nodes_are_parsed_as_a_list_of_services() {
        let targets = |nodes: &str| {
            let environment = Environment::from_iter([("CONSOLE_NODES".into(), nodes.into())]);
            environment.read::<ConsoleSettings>().map(|settings| settings.targets())
        };
        let parse_target = |(service, address): (&str, &str)| Target {
            service: service.into(),
            address: address.into(),
        };
        let expected = [("a", "x:1"), ("b", "y:2")].map(parse_target);
        assert_eq!(targets(" a=x:1, b=y:2,,").expect("well formed"), expected);
        for invalid in ["a=x:1,b=y", "x:1", "=x:1", "a="] {
            let error = format!("{:#}", targets(invalid).expect_err(invalid));
            assert!(error.starts_with("CONSOLE_NODES: "), "{error}");
        }
    }
}
