//! Roles, and the start and end of their processes.

use std::fmt::Write as _;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::pin::Pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use std::{env, io};

use anyhow::{Context as _, bail, ensure};
use tracing::{error, info};

use crate::client::channel::Connector;
use crate::client::health;
use crate::platform::shim;
use crate::process::settings::{self, CommonSettings, Environment, Settings, Variable};
use crate::telemetry::Telemetry;
use crate::telemetry::logs::Logs;
use crate::{Events, Faults, Shutdown, Tls, Traffic, platform, telemetry};

const CONNECTION_LIMIT: usize = 1 << 20;

/// The future that [`Role::start`] returns. It ends after shutdown, or with an error.
pub type Start = Pin<Box<dyn Future<Output = anyhow::Result<()>>>>;

/// A role: one binary, one image, one DNS name, one `service.name`.
#[derive(Debug)]
pub struct Role {
    /// Its name, such as `overlay-leader`.
    pub name: &'static str,
    /// One sentence for `--help`.
    pub about: &'static str,
    /// Prefix and variables of the role's own settings.
    pub variables: (&'static str, &'static [Variable]),
    /// Variables that can also be set by positional arguments, in this order.
    pub arguments: &'static [&'static str],
    /// Returns the address to listen on.
    pub address: fn(&Environment) -> anyhow::Result<SocketAddr>,
    /// Returns the other addresses to listen on, if there are any.
    pub other_addresses: fn(&Environment) -> anyhow::Result<Vec<SocketAddr>>,
    /// Runs the role.
    pub start: fn(Chassis) -> Start,
}

impl Role {
    /// Reads all settings as the process would, and returns the address to listen on.
    pub fn check(&self, environment: &Environment) -> anyhow::Result<SocketAddr> {
        let common: CommonSettings = environment.read()?;
        telemetry::check(&common, environment)?;
        ensure!(common.threads > 0, "ENSEMBLE_THREADS=0: use at least 1");
        let connections = common.connections;
        ensure!(
            (1..=CONNECTION_LIMIT).contains(&connections),
            "ENSEMBLE_CONNECTIONS={connections}: use 1 to {CONNECTION_LIMIT}"
        );
        let address = listen_address(self, &common, environment)?;
        // Roles trust the clients of a loopback address.
        ensure!(
            common.all_interfaces == settings::Switch::Off || !address.ip().is_loopback(),
            "ENSEMBLE_ALL_INTERFACES=on does not fit the loopback address {address}: unset it, or \
             use ENSEMBLE_LISTEN"
        );
        Ok(address)
    }
}

/// The environment that a role runs in.
#[derive(Debug)]
pub struct Chassis {
    /// The role's name.
    pub role: &'static str,
    /// The address to listen on.
    pub address: SocketAddr,
    /// The port of `address`, if it is open already.
    pub(crate) listener: Option<tokio::net::TcpListener>,
    /// The settings that all roles share.
    pub common: CommonSettings,
    /// The variables with the role's own settings.
    pub environment: Environment,
    /// Signals that the process must stop.
    pub shutdown: Shutdown,
    /// Connects to peers.
    pub connector: Connector,
    /// Events for observers.
    pub events: Events,
    /// Message counts for observers.
    pub traffic: Traffic,
    pub(crate) logs: Logs,
    /// Injected faults.
    pub faults: Faults,
    /// Metrics and traces.
    pub telemetry: Arc<Telemetry>,
}

impl Chassis {
    /// Determines the address to listen on again, after the role has asked for missing settings.
    ///
    /// # Errors
    ///
    /// A setting is invalid, or the address needs TLS.
    pub fn update_address(&mut self, role: &Role) -> anyhow::Result<()> {
        self.address = role.check(&self.environment)?;
        refuse_clear_text(self.address, self.connector.is_secure())
    }
}

/// The `main` of a role's binary.
pub fn run(role: &'static Role) -> ExitCode {
    run_role(role, role.name, env::args().skip(1).collect())
}

/// Runs a role with these arguments in its own runtime until it ends. `program` is what the user
/// types before the arguments.
pub fn run_role(role: &'static Role, program: &str, arguments: Vec<String>) -> ExitCode {
    let usage = |problem: &str| {
        eprintln!("{}: {problem}; see `{program} --help`", role.name);
        ExitCode::from(2)
    };
    let mut environment = Environment::of_process();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["-h" | "--help", ..] => {
            print!("{}", help(role, program));
            return ExitCode::SUCCESS;
        }
        ["-V" | "--version", ..] => {
            println!("{} {}", role.name, env!("CARGO_PKG_VERSION"));
            return ExitCode::SUCCESS;
        }
        [shim::ARGUMENT] => return shim::run(),
        ["health"] => return exit_code(role, probe(role, &environment, "")),
        ["health", service] => return exit_code(role, probe(role, &environment, service)),
        ref given if let Some(option) = given.iter().find(|word| word.starts_with('-')) => {
            return usage(&format!("{option}: no such option"));
        }
        ref given if given.len() > role.arguments.len() => {
            return usage(&format!("{}: too many arguments", given[role.arguments.len()]));
        }
        ref given => {
            for (name, value) in role.arguments.iter().zip(given) {
                environment.set(name, (*value).to_owned());
            }
        }
    }
    process(role, environment).unwrap_or_else(|error| exit_code(role, Err(error)))
}

fn exit_code(role: &Role, result: anyhow::Result<()>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{}: {error:#}", role.name);
            ExitCode::FAILURE
        }
    }
}

/// Implements `ROLE health`.
fn probe(role: &Role, environment: &Environment, service: &str) -> anyhow::Result<()> {
    let common: CommonSettings = environment.read()?;
    let address = listen_address(role, &common, environment)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let tls_dir = common.tls_dir.as_deref().map(Path::new);
    let check = health::check(address, tls_dir, service, Duration::from_secs(2));
    match runtime.block_on(check)? {
        health::Status::Serving => Ok(()),
        health::Status::NotServing => bail!("{address} reports that it is not serving"),
    }
}

fn listen_address(
    role: &Role,
    common: &CommonSettings,
    environment: &Environment,
) -> anyhow::Result<SocketAddr> {
    match &common.listen {
        Some(listen) => settings::resolve(listen, "this process").context("ENSEMBLE_LISTEN"),
        None => (role.address)(environment),
    }
}

/// Runs the process until shutdown. Errors before the log exists are returned; later ones are
/// logged too.
fn process(role: &'static Role, environment: Environment) -> anyhow::Result<ExitCode> {
    let common: CommonSettings = environment.read()?;
    platform::raise_file_limit();
    let address = role.check(&environment)?;
    let mut runtime = match common.threads {
        1 => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    if common.threads > 1 {
        runtime.worker_threads(common.threads);
    }
    let runtime = runtime.enable_all().build().context("starting the runtime")?;
    let code = runtime.block_on(async {
        // The log exports spans. If the telemetry fails to start, the log reports it.
        let telemetry = start_telemetry(role, address, &common, &environment);
        let tracer = telemetry.as_ref().ok().and_then(|(telemetry, _)| telemetry.tracer());
        let logs = telemetry::log(role.name, &common, tracer)?;
        let result = live(role, address, common, environment, logs, telemetry).await;
        match &result {
            Ok(()) => info!("stopped"),
            Err(reason) => error!(reason = format!("{reason:#}"), "fatal error"),
        }
        Ok(if result.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    });
    // Does not wait for blocking tasks.
    runtime.shutdown_background();
    code
}

fn start_telemetry(
    role: &Role,
    address: SocketAddr,
    common: &CommonSettings,
    environment: &Environment,
) -> anyhow::Result<(Arc<Telemetry>, Connector)> {
    let mut tls = common.tls_dir.as_deref().map(Path::new).map(Tls::read).transpose()?;
    if let Some(tls) = &mut tls {
        tls.optional = common.tls_optional == settings::Switch::On;
    }
    let connector = Connector::new(tls);
    refuse_clear_text(common.bound(address), connector.is_secure())?;
    Ok((Arc::new(Telemetry::start(role.name, environment, &connector)?), connector))
}

async fn live(
    role: &'static Role,
    address: SocketAddr,
    common: CommonSettings,
    environment: Environment,
    logs: Logs,
    telemetry: anyhow::Result<(Arc<Telemetry>, Connector)>,
) -> anyhow::Result<()> {
    let (telemetry, connector) = telemetry?;
    let shutdown = Shutdown::listen(common.exit_with_parent == settings::Switch::On)?;
    let chassis = Chassis {
        role: role.name,
        address,
        listener: None,
        connector,
        events: Events::default(),
        traffic: Traffic::default(),
        logs,
        faults: Faults::default(),
        telemetry: telemetry.clone(),
        shutdown,
        common,
        environment,
    };
    let result = (role.start)(chassis).await;
    telemetry.flush().await;
    result
}

/// Rejects addresses that are reachable from a public network in clear text, because such a port
/// serves every client. `secure` means that the port accepts only TLS.
pub(crate) fn refuse_clear_text(address: SocketAddr, secure: bool) -> anyhow::Result<()> {
    let protection = "TLS; set ENSEMBLE_TLS_DIR (`ensemble certs` creates the files) without \
                      ENSEMBLE_TLS_OPTIONAL";
    refuse_public_address(address, secure, protection)
}

/// Like [`refuse_clear_text`], for a port with another `protection` than TLS.
pub(crate) fn refuse_public_address(
    address: SocketAddr,
    secure: bool,
    protection: &str,
) -> anyhow::Result<()> {
    if secure {
        return Ok(());
    }
    let everywhere = address.ip().is_unspecified();
    let reached_by = match everywhere {
        true => own_addresses()?,
        false => vec![address.ip()],
    };
    let Some(public) = public_address(&reached_by, address.is_ipv4()) else { return Ok(()) };
    let leads =
        if everywhere { format!(" is reachable at {public}, which is") } else { ":".to_owned() };
    bail!(
        "{address}{leads} neither a loopback nor a private address, so it needs \
         {protection}, or listen on another address"
    );
}

fn public_address(addresses: &[IpAddr], only_v4: bool) -> Option<IpAddr> {
    let mut reached = addresses.iter().filter(|ip| ip.is_ipv4() || !only_v4);
    reached.find(|ip| !is_private(**ip)).copied()
}

fn is_private(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => {
            // 100.64.0.0/10 is not routed on the internet (RFC 6598). Tailscale uses it.
            let is_shared = matches!(ip.octets(), [100, 64..128, ..]);
            ip.is_loopback() || ip.is_private() || ip.is_link_local() || is_shared
        }
        IpAddr::V6(ip) => ip.is_loopback() || ip.is_unique_local() || ip.is_unicast_link_local(),
    }
}

fn own_addresses() -> anyhow::Result<Vec<IpAddr>> {
    let interfaces =
        if_addrs::get_if_addrs().context("cannot list the addresses of this machine")?;
    Ok(interfaces.iter().map(|interface| interface.ip()).collect())
}

fn help(role: &Role, program: &str) -> String {
    let mut text = String::new();
    let arguments: Vec<_> = role.arguments.iter().map(|name| format!(" [{name}]")).collect();
    let _ = writeln!(text, "{}\n", role.about);
    let _ = writeln!(text, "Usage: {program}{}", arguments.concat());
    let _ = writeln!(text, "       {program} health [SERVICE]   checks the running process\n");
    for (prefix, variables) in [role.variables, (CommonSettings::PREFIX, CommonSettings::VARIABLES)]
    {
        for variable in variables {
            let _ = write!(text, "{prefix}{}", variable.field.to_uppercase());
            if !variable.default.is_empty() {
                let _ = write!(text, "={}", variable.default);
            }
            let _ = writeln!(text, "\n    {}", variable.meaning.trim().replace("\n ", "\n    "));
        }
    }
    let _ = writeln!(
        text,
        "OTEL_EXPORTER_OTLP_ENDPOINT, and the other standard OTEL_ variables\n    The collector that receives traces and metrics over gRPC: http://HOST:PORT, or\n    https://HOST:PORT for mutual TLS. OTEL_EXPORTER_OTLP_TRACES_ENDPOINT and\n    OTEL_EXPORTER_OTLP_METRICS_ENDPOINT set it for one of them. Default: no export."
    );
    text
}

/// Adds the remedy to an error of `bind`.
pub(crate) fn listen_error(address: SocketAddr, error: &io::Error) -> anyhow::Error {
    let reserved = format!("{}; choose another port", platform::RESERVED_PORTS);
    let remedies = [
        (
            io::ErrorKind::AddrInUse,
            "another process uses this port; stop it, or choose another port",
        ),
        (io::ErrorKind::AddrNotAvailable, "no interface of this machine has this address"),
        (io::ErrorKind::PermissionDenied, reserved.as_str()),
    ];
    let remedy = remedies.iter().find(|(kind, _)| *kind == error.kind());
    let remedy = remedy.map_or("choose another address with ENSEMBLE_LISTEN", |(_, remedy)| remedy);
    anyhow::anyhow!("cannot listen on {address}: {error}; {remedy}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clear_text_on_all_interfaces_requires_private_addresses() {
        let addresses = |text: &str| {
            text.split(' ').map(|ip| ip.parse().expect("an address")).collect::<Vec<IpAddr>>()
        };
        let pod = addresses("127.0.0.1 ::1 10.244.1.7 100.64.0.0 100.127.255.255 fd00::7 fe80::7");
        assert_eq!(public_address(&pod, false), None);
        let both = addresses("127.0.0.1 10.0.0.1 2001:db8::7 100.128.0.1");
        assert_eq!(public_address(&both, false), Some(both[2]));
        // 0.0.0.0 does not include IPv6 addresses.
        assert_eq!(public_address(&both, true), Some(both[3]));
    }
}
