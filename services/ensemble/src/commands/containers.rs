//! Recognises systems that run under Docker Compose, so that a command for child processes can
//! name the command for containers. It only lists containers, and never changes one.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Result, bail};
use chassis::client::channel::Connector;
use tokio::process::Command;
use tokio::time::timeout;

use super::Context;
use super::system::frontend::planned_units;
use super::targets::{Candidate, Candidates};
use crate::compose::file::role_of_image;
use crate::compose::roles::system_of;

const DOCKER_TIMEOUT: Duration = Duration::from_secs(5);
/// The default name of the project.
const NAME: &str = "ensemble";
const FORMAT: &str = concat!(
    r#"{{.Label "com.docker.compose.project"}} {{.Label "com.docker.compose.service"}} "#,
    "{{.Image}} {{.State}}"
);

/// A project of Docker Compose.
#[derive(Default)]
pub(super) struct Project {
    /// Includes stopped services.
    services: BTreeSet<String>,
    /// The systems that have a running container.
    pub(super) systems: BTreeSet<&'static str>,
}

/// Returns the projects that run a system, by name. Empty if Docker is missing or does not respond.
pub(super) async fn projects() -> BTreeMap<String, Project> {
    let mut docker = Command::new("docker");
    docker.args([
        "ps",
        "--all",
        "--filter",
        "label=com.docker.compose.service",
        "--format",
        FORMAT,
    ]);
    let output = timeout(DOCKER_TIMEOUT, docker.stdin(Stdio::null()).kill_on_drop(true).output());
    let mut projects = BTreeMap::<_, Project>::new();
    let Ok(Ok(output)) = output.await else { return projects };
    for line in String::from_utf8_lossy(&output.stdout).lines() {
        // After another build, Docker shows the id of a container's image instead of its name.
        if let [project, service, image, state] = line.split(' ').collect::<Vec<_>>()[..]
            && (project == NAME || role_of_image(image).is_some())
        {
            let project = projects.entry(project.to_owned()).or_default();
            project.services.insert(service.to_owned());
            let has_ended = matches!(state, "created" | "exited" | "dead");
            project.systems.extend(system_of(service).filter(|_| !has_ended));
        }
    }
    projects.retain(|_, project| !project.systems.is_empty());
    projects
}

/// Returns a sentence with Compose's command for `verb`, if the targets run under Compose. No
/// targets mean any system.
pub(super) async fn advice(context: &Context, verb: &str, targets: &[String]) -> Option<String> {
    let mut sentences = Vec::new();
    for (name, project) in projects().await {
        let Ok(mut services) = project.candidates(context).resolve(targets).await else { continue };
        let mut others = project.services.iter().filter(|service| !services.contains(service));
        if verb == "down" && others.all(|service| system_of(service).is_none()) {
            // The console and the network go with the last system.
            services.clear();
        }
        let runs = if project.systems.len() == 1 { "runs" } else { "run" };
        let systems = Vec::from_iter(project.systems).join(", ");
        // With the name of its project, the command needs neither the directory nor the profiles.
        let command = format!("docker compose -p {name} {verb} {}", services.join(" "));
        sentences.push(format!("{systems} {runs} under Docker Compose; use `{}`", command.trim()));
    }
    (!sentences.is_empty()).then(|| sentences.join("; "))
}

/// Fails with the [`advice`], if there is one.
pub(super) async fn reject(context: &Context, verb: &str, targets: &[String]) -> Result<()> {
    match advice(context, verb, targets).await {
        Some(advice) => bail!(advice),
        None => Ok(()),
    }
}

impl Project {
    /// Containers publish the ports that child processes would have.
    fn candidates(&self, context: &Context) -> Candidates {
        let topology = context.topology().ok();
        let units =
            self.systems.iter().flat_map(|it| planned_units(topology.as_ref(), it, context));
        let units: Vec<_> = units.collect();
        let services = self.services.iter().map(|service| {
            let unit = units.iter().find(|unit| unit.service == *service);
            unit.map_or_else(|| Candidate::named(service), Candidate::planned)
        });
        Candidates { services: services.collect(), connector: Connector::new(None) }
    }
}
