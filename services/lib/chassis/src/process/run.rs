//! The `main` of every role: parses the arguments, starts the runtime and the telemetry, and runs
//! the role until shutdown.

use std::env;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail};
use tokio::runtime::Builder;
use tracing::{error, info, warn};

use crate::base::platform;
use crate::base::settings::{CommonSettings, Environment, FaultAccess, Settings};
use crate::base::shutdown::Shutdown;
use crate::base::tls::Tls;
use crate::base::{advice, disk};
use crate::client::channel::Connector;
use crate::client::health;
use crate::context::Chassis;
use crate::process::role::{Role, listen_address};
use crate::server::clear_text::permitted_address;
use crate::telemetry::log_stream::Logs;
use crate::telemetry::{self, log_limit, log_output};

/// The width of `--help`, which is that of a default terminal.
const HELP_COLUMNS: usize = 80;
const OTEL_VARIABLES: &str = "OTEL_EXPORTER_OTLP_ENDPOINT, and the other standard OTEL_ variables";
const OTEL_HELP: &str = "The collector that receives traces, metrics and logs, such as \
    http://HOST:4317 or https://HOST. Nothing is exported by default. The protocol is gRPC unless \
    you set OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf. Under load, only some requests are traced \
    unless you set OTEL_TRACES_SAMPLER=parentbased_always_on.";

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
        ["health"] => return exit_code(role, probe(role, &environment, "")),
        ["health", service] => return exit_code(role, probe(role, &environment, service)),
        ref given if let Some(option) = given.iter().find(|word| word.starts_with('-')) => {
            return usage(&format!("unknown option '{option}'"));
        }
        ref given if given.len() > role.arguments.len() => {
            return usage(&format!("unexpected argument '{}'", given[role.arguments.len()]));
        }
        ref given => {
            for (name, value) in role.arguments.iter().zip(given) {
                environment.set(name, (*value).to_owned());
            }
        }
    }
    run_process(role, program, environment).unwrap_or_else(|error| exit_code(role, Err(error)))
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
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let tls_dir = common.tls_dir.as_deref().map(Path::new);
    let report = health::report(address, tls_dir, service, Duration::from_secs(2));
    let health::Report { status, waiting } = runtime.block_on(report)?;
    match (status, waiting) {
        (health::Status::Serving, _) => Ok(()),
        (health::Status::NotServing, Some(waiting)) => bail!("{address} {waiting}"),
        (health::Status::NotServing, None) => bail!("{address} reports that it is not serving"),
    }
}

/// Runs the process until shutdown. Errors that occur before logging starts are returned, and later
/// ones are also logged.
fn run_process(
    role: &'static Role,
    program: &str,
    environment: Environment,
) -> anyhow::Result<ExitCode> {
    let common: CommonSettings = environment.read()?;
    platform::raise_file_limit();
    advice::init(advice::Runtime::detect(program, &common, &environment));
    let address = role.check(&environment)?;
    let runtime = match common.threads {
        1 => Builder::new_current_thread().enable_all().build(),
        threads => Builder::new_multi_thread().worker_threads(threads).enable_all().build(),
    };
    let runtime = runtime.context("starting the runtime")?;
    let code = runtime.block_on(async {
        let chassis = connector(address, &common)
            .and_then(|connector| Chassis::new(role.name, address, environment.clone(), connector));
        let started = chassis.as_ref().ok().map(|chassis| chassis.telemetry.clone());
        let logs = log_output::init(role.name, &common, started.as_deref())?;
        for warning in telemetry::warnings(&environment) {
            warn!("{warning}");
        }
        // Repeated for its warning about loopback, which could not be logged the first time.
        listen_address(role, &common, &environment)?;
        tokio::spawn(log_limit::run_periods());
        let result = start_role(role, chassis, logs).await;
        log_limit::end_period();
        match &result {
            Ok(()) => info!("stopped"),
            Err(reason) => error!(reason = advice::adapt(&format!("{reason:#}")), "fatal error"),
        }
        if let Some(telemetry) = started {
            telemetry.flush().await;
        }
        Ok(if result.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    });
    // Does not wait for blocking tasks.
    runtime.shutdown_background();
    code
}

fn connector(address: SocketAddr, common: &CommonSettings) -> anyhow::Result<Connector> {
    let mut tls = common.tls_dir.as_deref().map(Path::new).map(Tls::read).transpose()?;
    if let Some(tls) = &mut tls {
        tls.optional = common.tls_optional;
        for name in &common.tls_names {
            tls.require_name(name);
        }
        tls.check_names()?;
    }
    let connector = Connector::new(tls);
    // Fails early, before the role has touched its data.
    permitted_address(common.bound(address), connector.is_secure())?;
    Ok(connector)
}

async fn start_role(
    role: &Role,
    chassis: anyhow::Result<Chassis>,
    logs: Logs,
) -> anyhow::Result<()> {
    let mut chassis = chassis?;
    if !chassis.common.other_users {
        // Telemetry keeps the first connector, because collectors have an account of their own.
        chassis.connector = chassis.connector.to_own_user();
    }
    let shutdown = Shutdown::listen(chassis.common.exit_with_parent)?;
    if chassis.common.faults != FaultAccess::Off {
        disk::record_unsynced_writes();
    }
    (role.start)(Chassis { logs, shutdown, ..chassis }).await
}

fn help(role: &Role, program: &str) -> String {
    let mut text = paragraph(role.about, "");
    let arguments: Vec<_> = role.arguments.iter().map(|name| format!(" [{name}]")).collect();
    let _ = writeln!(text, "\nUsage: {program}{}", arguments.concat());
    let _ = writeln!(text, "       {program} health [SERVICE]   checks the process\n");
    for (prefix, variables) in [role.variables, (CommonSettings::PREFIX, CommonSettings::VARIABLES)]
    {
        for variable in variables {
            let _ = write!(text, "{}", variable.name(prefix));
            if !variable.default.is_empty() {
                let _ = write!(text, "={}", variable.default);
            }
            let _ = write!(text, "\n{}", paragraph(variable.description, "    "));
        }
    }
    format!("{text}{OTEL_VARIABLES}\n{}", paragraph(OTEL_HELP, "    "))
}

/// Breaks a text between words, and indents each line.
fn paragraph(text: &str, indent: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < HELP_COLUMNS => line.extend([" ", word]),
            _ => lines.push(format!("{indent}{word}")),
        }
    }
    lines.join("\n") + "\n"
}
