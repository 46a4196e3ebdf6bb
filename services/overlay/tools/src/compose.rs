//! Turns a configuration file into Compose services, for `--config`.
//!
//! Each process and each host is a copy of a service in the root `compose.yaml`. The processes get
//! the file's content rather than its path. A container then needs no mount, and a process that
//! restarts after the file was edited still agrees with the others.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use overlay::config::{Config, Process};
use overlay::lint::lint;
use overlay_protocol::Role;
use serde_json::{Map, Value, json};
use system::ConfigFile;

pub(crate) const CONFIG_FILE: ConfigFile = ConfigFile {
    setting: "OVERLAY_CONFIG",
    apply,
    warnings: |text| Config::parse(text).map(|config| config.warnings).unwrap_or_default(),
};

/// Under Docker, host N has the address 192.168.1.N, and Docker hands out those from 128 on.
const HOST_LIMIT: usize = 127;

type Services = Map<String, Value>;

fn apply(text: &str, document: &mut Value) -> Result<Vec<String>> {
    let config = Config::parse(text)?;
    let problems = lint(&config);
    ensure!(problems.is_empty(), "{}", problems.join("\n"));
    let processes = config.processes.values();
    let hosts: BTreeMap<_, _> =
        processes.map(|process| (process.host_number, process.host.clone())).collect();
    ensure!(hosts.len() <= HOST_LIMIT, "expected at most {HOST_LIMIT} hosts");

    let services = document["services"].as_object_mut().context("there are no services")?;
    let originals = services.clone();
    services.retain(|name, _| !name.starts_with("overlay-") && !name.starts_with("host-"));
    for &number in hosts.keys() {
        services.insert(host_name(number), host(number, &config, &originals));
    }
    add_processes(&config, &originals, services);
    list_in_console(&config, &mut services["console"]["environment"]["CONSOLE_NODES"]);
    Ok(hosts.into_values().collect())
}

/// Returns the container that holds a host's address and publishes its processes' ports.
fn host(number: u32, config: &Config, originals: &Services) -> Value {
    // Only the first host builds the image.
    let mut service = originals[&host_name(number.min(2))].clone();
    service["networks"]["overlay"]["ipv4_address"] = host_address(number).into();
    let processes = config.processes.values().filter(|process| process.host_number == number);
    service["ports"] = processes.map(port).map(|port| format!("127.0.0.1:{port}:{port}")).collect();
    service
}

fn add_processes(config: &Config, originals: &Services, services: &mut Services) {
    let address = |process: &Process| {
        format!("{}={}:{}", process.id, host_address(process.host_number), port(process))
    };
    let addresses = config.processes.values().map(address).collect::<Vec<_>>().join(", ");
    let content = content(config);
    let mut built = BTreeSet::new();
    for process in config.processes.values() {
        let original = match process.role {
            Role::Leader => "overlay-a",
            Role::TeamLeader => "overlay-b",
            Role::Worker => "overlay-c",
        };
        let mut service = originals[original].clone();
        // Only the first service with each image builds it: see docker/base.yaml.
        if !built.insert(process.role) {
            service.as_object_mut().and_then(|service| service.shift_remove("build"));
        }
        let name = service_name(process);
        let host = host_name(process.host_number);
        service["network_mode"] = format!("service:{host}").into();
        service["depends_on"] = json!({ host: originals["overlay-a"]["depends_on"]["host-1"] });
        let environment = &mut service["environment"];
        environment[CONFIG_FILE.setting] = content.as_str().into();
        environment["OVERLAY_ADDRESSES"] = addresses.as_str().into();
        environment["OVERLAY_ID"] = process.id.as_str().into();
        environment["OTEL_SERVICE_NAME"] = format!("${{OTEL_SERVICE_NAME:-{name}}}").into();
        environment["ENSEMBLE_INSTANCE"] = name.as_str().into();
        services.insert(name, service);
    }
}

/// Returns the configuration on one line. It names the hosts instead of giving their addresses,
/// because `ensemble up` would replace all of those with 127.0.0.1, leaving only one host.
fn content(config: &Config) -> String {
    let entry = |process: &Process| {
        let entry = json!({
            "id": process.id,
            "role": process.role,
            "team": process.team.name(),
            "host": host_name(process.host_number),
            "port": process.port,
            "neighbors": process.neighbors,
        });
        (process.id.clone(), entry)
    };
    json!({ "processes": config.processes.values().map(entry).collect::<Map<_, _>>() }).to_string()
}

/// Replaces the overlay's entries in the console's list of nodes.
fn list_in_console(config: &Config, nodes: &mut Value) {
    let entry = |process: &Process| {
        format!("{}={}:{}", service_name(process), host_name(process.host_number), port(process))
    };
    let listed = nodes.as_str().unwrap_or_default().split(',').map(str::trim);
    let others = listed.filter(|entry| !entry.starts_with("overlay-")).map(str::to_owned);
    let entries: Vec<_> = config.processes.values().map(entry).chain(others).collect();
    *nodes = entries.join(", ").into();
}

fn service_name(process: &Process) -> String {
    format!("overlay-{}", process.id.to_ascii_lowercase())
}

fn port(process: &Process) -> String {
    format!("${{{}:-{}}}", process.port_variable(), process.port)
}

fn host_name(number: u32) -> String {
    format!("host-{number}")
}

fn host_address(number: u32) -> String {
    format!("${{HOST_{number}:-192.168.1.{number}}}")
}
