//! `ensemble config`: prints a Docker Compose file for the chosen systems and size.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use serde_json::{Map, Value};

use crate::compose::roles;
use crate::compose::sizes::Sizes;
use crate::context::Context;

const HEADER: &str = "\
# Written by `ensemble config`. Start it with `docker compose --file THIS_FILE up`.
# To build the images, add `--project-directory` with the path to the Ensemble repository, unless
# this file is already there.
";

/// Print a Docker Compose file that runs a system at any size
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble config raft --nodes 7 > raft-7.yaml
  docker compose --file raft-7.yaml up --build
  ensemble config overlay --config my_hosts.json > my-overlay.yaml")]
pub(crate) struct Arguments {
    /// Systems from `ensemble list`, or other Compose profiles
    #[arg(value_name = "SYSTEM", required = true)]
    systems: Vec<String>,
    /// The number of nodes or workers in each system [default: its standard size]
    #[arg(long, value_name = "NUMBER")]
    nodes: Option<u32>,
    /// Take the overlay's processes from this file, in the format of two_hosts_config.json
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

pub(crate) fn run(arguments: &Arguments, context: &Context) -> Result<ExitCode> {
    let Arguments { systems, nodes, config } = arguments;
    let topology = context.with_config(config.as_deref(), systems)?.topology()?;
    let mut sizes = Sizes::new();
    for system in systems.iter().filter(|_| nodes.is_some()) {
        sizes.insert(system.clone(), topology.size(system, *nodes)?);
    }
    let resized = topology.with_sizes(&sizes)?;
    let (_, selected) = resized.select(systems)?;
    let mut document = topology.document(&sizes)?;
    keep_only(&selected, &mut document);
    limit_console(&selected, &mut document);
    // Use a separate project, because volumes from a different size would conflict with this one.
    let size = nodes.map(|nodes| format!("-{nodes}")).unwrap_or_default();
    document["name"] = format!("ensemble-{}{size}", systems.join("-").replace('*', "all")).into();
    write!(io::stdout(), "{HEADER}{}", serde_saphyr::to_string(&document)?)?;
    Ok(ExitCode::SUCCESS)
}

/// Removes all other services from a Compose file, along with anything that only they use. The
/// selected services lose their profiles, so that `up` starts them all.
fn keep_only(selected: &BTreeSet<&str>, document: &mut Value) {
    retain(document, "services", |name| selected.contains(name));
    let mut volumes = BTreeSet::new();
    let mut networks = BTreeSet::new();
    for service in document["services"].as_object_mut().into_iter().flat_map(Map::values_mut) {
        service.as_object_mut().and_then(|service| service.shift_remove("profiles"));
        retain(service, "depends_on", |name| selected.contains(name));
        let mounts = service["volumes"].as_array().into_iter().flatten();
        let source = |mount: &Value| Some(mount.as_str()?.split(':').next()?.to_owned());
        volumes.extend(mounts.filter_map(source));
        networks.extend(service["networks"].as_object().into_iter().flat_map(Map::keys).cloned());
    }
    // The volumes of added nodes aren't defined yet. All other sources are paths.
    volumes.retain(|source| source.starts_with(char::is_alphanumeric));
    let define = |name: String| {
        let definition = document["volumes"][&name].clone();
        (name, definition)
    };
    document["volumes"] = volumes.into_iter().map(define).collect::<Map<_, _>>().into();
    retain(document, "networks", |name| networks.contains(name));
    // The file no longer has the nodes from which other sizes are derived.
    document.as_object_mut().and_then(|document| document.shift_remove("x-sizes"));
}

/// Builds the console with only the systems of the selected services, as their own files do.
fn limit_console(selected: &BTreeSet<&str>, document: &mut Value) {
    let systems: BTreeSet<_> = selected.iter().copied().filter_map(roles::system_of).collect();
    let systems = Vec::from_iter(systems).join("-");
    let console = document.pointer_mut("/services/console");
    if let Some(console) =
        console.filter(|console| console.get("build").is_some() && !systems.is_empty())
    {
        let systems = format!("${{CONSOLE_SYSTEMS:-{systems}}}");
        console["image"] = format!("localhost/ensemble/console:{systems}").into();
        console["build"]["args"]["SYSTEMS"] = systems.into();
    }
}

/// Filters the entries of a mapping in `parent`, if there is one.
fn retain(parent: &mut Value, key: &str, keeps: impl Fn(&str) -> bool) {
    if let Some(Value::Object(entries)) = parent.get_mut(key) {
        entries.retain(|name, _| keeps(name));
    }
}
