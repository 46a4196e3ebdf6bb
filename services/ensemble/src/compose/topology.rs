//! A compose file with interpolated variables. Selects services, orders them by their dependencies,
//! and returns them as a [`Plan`].

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder};
use std::path::{Path, PathBuf, absolute};

use anyhow::{Context, Result, anyhow, bail, ensure};
use chassis::Environment;
use chassis::platform::DirBuilderExt as _;

use crate::compose::dotenv;
use crate::compose::embedded;
use crate::compose::file::{Compose, Service};
use crate::compose::plan::{MountedPath, Plan, Unit};
use crate::compose::roles;
use crate::compose::settings::UserSettings;
use crate::compose::substitute::{LOOPBACK, to_addresses, to_source, to_tls};
use crate::terminal::suggest::{nearest, suggestion};

/// Searched for in the current directory and its parents.
const FILE: &str = "compose.yaml";
/// The name in errors of the file in the binary, which its user has never seen.
const EMBEDDED_NAME: &str = "the built-in topology";
/// Contains locks, state, logs and volumes.
pub(crate) const STATE_DIRECTORY: &str = ".ensemble";
/// The variable with the default profiles.
const PROFILES: &str = "COMPOSE_PROFILES";
/// Variables that child processes inherit. Case-insensitive, because Windows has `Path`.
const INHERITED_VARIABLES: [&str; 11] = [
    "HOME",
    "PATH",
    "RUST_BACKTRACE",
    "TMPDIR",
    "TZ",
    // Without these, no Windows process can open a socket or a temporary file.
    "SYSTEMROOT",
    "TEMP",
    "TMP",
    "USERPROFILE",
    // The shell of Windows finds programs with these.
    "COMSPEC",
    "PATHEXT",
];

#[derive(Clone)]
pub(crate) struct Topology {
    /// The directory of the compose file, or the current directory if there is none.
    pub(crate) project_directory: PathBuf,
    /// The name of the file in errors.
    file: String,
    /// The base of relative paths in the file.
    pub(crate) directory: PathBuf,
    /// Whether the file comes from the binary. It is then written to `directory` before services
    /// start.
    embedded: bool,
    services: BTreeMap<String, Service>,
    /// From `COMPOSE_PROFILES`.
    default_profiles: Vec<String>,
    pub(crate) settings: UserSettings,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Selection {
    /// Profiles and single services. If empty, the default profiles are used.
    pub(crate) names: Vec<String>,
    /// Selects only the services of this host, with their real addresses.
    pub(crate) host: Option<u32>,
    /// Contains a directory with certificates for each service.
    pub(crate) certs: Option<PathBuf>,
}

impl Topology {
    /// Loads `file`, or the nearest `compose.yaml` in the current directory and its parents, or the
    /// one in the binary. Also loads `.env` from the directory of the file, or from the current
    /// one. The caller's environment takes precedence.
    pub(crate) fn load(file: Option<&Path>, caller: &Environment) -> Result<Self> {
        let (project, file) = locate(file)?;
        let dotenv = match fs::read_to_string(project.join(".env")) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            read => {
                read.with_context(|| format!("cannot read the .env in {}", project.display()))?
            }
        };
        let Some(file) = file else {
            let directory = project.join(STATE_DIRECTORY).join("topology");
            let text = embedded::text(FILE).context("the binary contains no topology")?;
            let mut topology = Self::parse(EMBEDDED_NAME, &project, text, &dotenv, caller)?;
            if topology.default_profiles.is_empty() {
                let defaults = dotenv::parse(embedded::text(".env").unwrap_or_default(), |_| None)?;
                topology.default_profiles = names(&defaults[PROFILES]);
            }
            return Ok(Self { directory, embedded: true, ..topology });
        };
        let name = file.display().to_string();
        let text = fs::read_to_string(&file).with_context(|| format!("cannot read {name}"))?;
        Self::parse(&name, &project, &text, &dotenv, caller)
    }

    /// Parses a compose file with relative paths based on `directory`.
    pub(crate) fn parse(
        file: &str,
        directory: &Path,
        text: &str,
        dotenv: &str,
        caller: &Environment,
    ) -> Result<Self> {
        let outer = |name: &str| caller.get(name).map(str::to_owned);
        let variables = dotenv::parse(dotenv, outer)
            .with_context(|| format!("{}", directory.join(".env").display()))?;
        let lookup = |name: &str| outer(name).or_else(|| variables.get(name).cloned());
        let mut compose = Compose::parse(text).with_context(|| file.to_owned())?;
        compose.interpolate(&lookup).with_context(|| file.to_owned())?;
        let profiles = lookup(PROFILES).unwrap_or_default();
        let from_caller = caller.iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        Ok(Self {
            settings: UserSettings::new(variables.into_iter().chain(from_caller), text),
            project_directory: directory.to_owned(),
            file: file.to_owned(),
            directory: directory.to_owned(),
            embedded: false,
            services: compose.services,
            default_profiles: names(&profiles),
        })
    }

    pub(crate) fn write_if_embedded(&self) -> Result<()> {
        if self.embedded { embedded::write(&self.directory) } else { Ok(()) }
    }

    pub(crate) fn profiles(&self) -> BTreeSet<&str> {
        self.services.values().flat_map(|service| &service.profiles).map(String::as_str).collect()
    }

    /// Returns all services that are roles, regardless of their profiles.
    pub(crate) fn role_services(&self) -> impl Iterator<Item = &str> {
        let is_role = |service: &Service| service.role().is_some_and(|role| role != roles::HOST);
        self.services
            .iter()
            .filter(move |(_, service)| is_role(service))
            .map(|(name, _)| name.as_str())
    }

    /// Returns all names for a certificate: the service, its host, and their addresses.
    pub(crate) fn names_of(&self, service: &str) -> Vec<String> {
        let mut names = vec![service.to_owned()];
        let Some(definition) = self.services.get(service) else {
            return names;
        };
        names.extend_from_slice(definition.addresses());
        if let Some((name, host)) =
            definition.network_of().and_then(|name| self.services.get_key_value(name))
        {
            names.push(name.clone());
            names.extend_from_slice(host.addresses());
        }
        names
    }

    /// Selects the services to run and prepares their settings.
    pub(crate) fn plan(&self, selection: &Selection, caller: &Environment) -> Result<Plan> {
        let (profiles, active) = self.select(&selection.names)?;
        let host = selection.host.map(|number| self.host(number)).transpose()?;
        let mut chosen = BTreeMap::new();
        let mut skipped = Vec::new();
        for (name, service) in &self.services {
            let on_host = host.as_deref().is_none_or(|host| self.runs_on(service, host, &profiles));
            match service.role() {
                _ if !active.contains(name.as_str()) || !on_host => (),
                Some(roles::HOST) => (),
                Some(role) => _ = chosen.insert(name.as_str(), (role, service)),
                None => skipped.push(name.clone()),
            }
        }
        if chosen.is_empty() {
            let (file, profile, available) = (&self.file, profiles.join(","), self.list_profiles());
            if let Some(service) = selection.names.iter().find(|name| skipped.contains(name))
                && profiles.is_empty()
            {
                bail!("{file}: only Docker can run {service}: `docker compose up {service}`");
            }
            ensure!(
                skipped.is_empty(),
                "{file}: only Docker can run profile {profile}: \
                 `docker compose --profile {profile} up`"
            );
            bail!("{file}: nothing to run; choose one of its profiles {available}");
        }
        let order = self.order(&chosen, &active)?;
        let mut units = Vec::with_capacity(order.len());
        for name in &order {
            let (role, service) = chosen[name];
            let unit = self.unit(name, role, service, selection, &order, caller);
            units.push(unit.with_context(|| format!("{}: service {name}", self.file))?);
        }
        Ok(Plan { profiles, units, skipped })
    }

    /// Like [`Self::plan`], but leaves no files behind. This is used to find the addresses of
    /// services that are not running.
    pub(crate) fn preview(&self, selection: &Selection, caller: &Environment) -> Result<Plan> {
        if !self.embedded {
            return self.plan(selection, caller);
        }
        // Roles read their configuration files to find their addresses.
        let directory =
            std::env::temp_dir().join(format!("ensemble-preview-{}", std::process::id()));
        let created = DirBuilder::new().mode(0o700).create(&directory);
        created.with_context(|| format!("cannot create the directory {}", directory.display()))?;
        let topology = Self { directory: directory.clone(), ..self.clone() };
        let plan = topology.write_if_embedded().and_then(|()| topology.plan(selection, caller));
        let _ = fs::remove_dir_all(directory);
        plan
    }

    /// Whether a service runs on this host. Services without a host belong to every host that runs
    /// one of their profiles.
    fn runs_on(&self, service: &Service, host: &str, profiles: &[String]) -> bool {
        let is_on_host = |service: &Service| service.network_of() == Some(host);
        let is_active_on_host = |other: &&Service| is_on_host(other) && is_active(other, profiles);
        let shares_profile = |other: &Service| {
            other.profiles.iter().any(|profile| service.profiles.contains(profile))
        };
        match service.network_of() {
            Some(_) => is_on_host(service),
            None => self.services.values().filter(is_active_on_host).any(shares_profile),
        }
    }

    /// Returns the profiles among these names, and the services that the names select. A named
    /// service brings its dependencies, whatever their profiles. A name of both means the profile.
    fn select(&self, names: &[String]) -> Result<(Vec<String>, BTreeSet<&str>)> {
        let known = self.profiles();
        let names = if names.is_empty() { &self.default_profiles } else { names };
        let (profiles, mut pending): (Vec<_>, Vec<_>) =
            names.iter().cloned().partition(|name| name == "*" || known.contains(name.as_str()));
        if let Some(name) = pending.iter().find(|name| !self.services.contains_key(*name)) {
            let all: Vec<_> = known.iter().copied().chain(self.role_services()).collect();
            let hint = suggestion(name, nearest(name, &all).map_or(known, |it| [it].into()));
            bail!("{} has no profile or service {name}{hint}", self.file);
        }
        let has_only_services = profiles.is_empty() && !pending.is_empty();
        let mut active = BTreeSet::new();
        while let Some(name) = pending.pop() {
            if let Some((name, service)) = self.services.get_key_value(&name)
                && active.insert(name.as_str())
            {
                let required = service.depends_on.0.iter().filter(|(_, it)| it.required);
                pending.extend(required.map(|(other, _)| other.clone()));
            }
        }
        if !has_only_services {
            let of_profiles = self.services.iter().filter(|(_, it)| is_active(it, &profiles));
            active.extend(of_profiles.map(|(name, _)| name.as_str()));
        }
        Ok((profiles, active))
    }

    fn list_profiles(&self) -> String {
        self.profiles().into_iter().collect::<Vec<_>>().join(", ")
    }

    /// Returns the service that represents a host.
    fn host(&self, number: u32) -> Result<String> {
        let name = format!("host-{number}");
        if self.services.contains_key(&name) {
            return Ok(name);
        }
        let hosts: Vec<_> =
            self.services.keys().filter_map(|name| name.strip_prefix("host-")).collect();
        bail!("{} has no service {name}: its hosts are {}", self.file, hosts.join(", "))
    }

    pub(crate) fn host_address(&self, number: u32) -> Result<&str> {
        let name = self.host(number)?;
        let address = self.services.get(&name).and_then(|service| service.addresses().first());
        address
            .map(String::as_str)
            .ok_or_else(|| anyhow!("{}: {name} has no ipv4_address", self.file))
    }

    /// Returns the services in order of their dependencies.
    fn order<'a>(
        &self,
        chosen: &BTreeMap<&'a str, (&str, &'a Service)>,
        active: &BTreeSet<&str>,
    ) -> Result<Vec<&'a str>> {
        let mut order: Vec<&str> = Vec::with_capacity(chosen.len());
        let mut remaining: Vec<&str> = chosen.keys().copied().collect();
        for (name, (_, service)) in chosen {
            for (other, dependency) in &service.depends_on.0 {
                if dependency.required && !active.contains(other.as_str()) {
                    let file = &self.file;
                    bail!("{file}: service {name} depends on {other}, which is not in its profile");
                }
            }
        }
        while !remaining.is_empty() {
            let waits = |name: &&str| {
                let mut others = chosen[name].1.depends_on.0.keys();
                others.any(|other| remaining.contains(&other.as_str()))
            };
            let (waiting, ready): (Vec<_>, Vec<_>) =
                remaining.iter().copied().partition(|n| waits(n));
            if ready.is_empty() {
                let cycle = waiting.join(", ");
                bail!("{}: depends_on has a cycle: {cycle}", self.file);
            }
            order.extend(ready);
            remaining = waiting;
        }
        Ok(order)
    }

    fn unit(
        &self,
        name: &str,
        role: &str,
        service: &Service,
        selection: &Selection,
        order: &[&str],
        caller: &Environment,
    ) -> Result<Unit> {
        let role = roles::find(role)?;
        let mounts = self.mounts(service);
        let mut environment = self.environment(name, service, &mounts, selection, caller);
        crate::compose::security::remove_generated_tokens(&mut environment, &mounts);
        let variables = environment.clone().into_iter().collect();
        let address = role.check(&variables)?;
        let after =
            service.depends_on.0.iter().filter(|(other, _)| order.contains(&other.as_str()));
        let after = after.map(|(other, dependency)| (other.clone(), dependency.condition));
        let blank = service.environment.0.iter().filter(|(_, value)| value.as_deref() == Some(""));
        Ok(Unit {
            service: name.to_owned(),
            role,
            environment,
            address,
            other_addresses: (role.other_addresses)(&variables)?,
            after: after.collect(),
            restart: service.restart()?,
            stop_grace_period: service.stop_grace_period()?,
            health_service: service.health_service().to_owned(),
            health_interval: service.health_interval()?,
            health_retries: service.health_retries(),
            mounts: mounts.into_iter().map(|(_, path)| path).collect(),
            uses: service.uses.clone(),
            blank: blank.map(|(name, _)| name.clone()).collect(),
            user_settings: Vec::new(),
        })
    }

    /// Returns pairs of a path in the container and a path on this machine.
    fn mounts(&self, service: &Service) -> Vec<(String, MountedPath)> {
        let resolve = |source: &str| {
            let is_volume = !source.starts_with(['.', '/', '~']);
            let path = match is_volume {
                true => state_directory_in(&self.project_directory).join("volumes").join(source),
                false => self.directory.join(source.trim_start_matches("./")),
            };
            MountedPath { path: absolute(&path).unwrap_or(path), is_volume }
        };
        service.mounts().map(|(source, target)| (target.to_owned(), resolve(source))).collect()
    }

    /// Returns the complete environment of a child process.
    fn environment(
        &self,
        name: &str,
        service: &Service,
        mounts: &[(String, MountedPath)],
        selection: &Selection,
        caller: &Environment,
    ) -> BTreeMap<String, String> {
        let is_inherited = |variable: &&str| {
            // The service name of the caller must not be inherited.
            INHERITED_VARIABLES.iter().any(|name| name.eq_ignore_ascii_case(variable))
                || (variable.starts_with("OTEL_") && *variable != "OTEL_SERVICE_NAME")
        };
        let mut environment: BTreeMap<String, String> = caller
            .iter()
            .filter(|(variable, value)| is_inherited(variable) && !value.is_empty())
            .map(|(variable, value)| (variable.to_owned(), value.to_owned()))
            .collect();
        let mounts = mounts.iter().map(|(target, mount)| (target.clone(), mount.path.clone()));
        let mounts: Vec<_> = mounts.collect();
        let hosts = self.hosts(selection);
        let services: BTreeSet<String> = self.services.keys().cloned().collect();
        for (variable, value) in &service.environment.0 {
            let Some(value) = value.as_deref().filter(|value| !value.is_empty()) else {
                continue;
            };
            let value = match selection.certs {
                Some(_) => &to_tls(value, &services),
                None => value,
            };
            let value = to_addresses(&to_source(value, &mounts), &hosts);
            environment.insert(variable.clone(), value);
        }
        // Only a container has several networks.
        environment.remove("ENSEMBLE_ALL_INTERFACES");
        if let Some(certs) = &selection.certs {
            let directory = certs.join(name).display().to_string();
            environment.insert("ENSEMBLE_TLS_DIR".to_owned(), directory);
        }
        // The child stops when its standard input closes, so that it does not outlive its parent.
        environment.insert("ENSEMBLE_EXIT_WITH_PARENT".to_owned(), "on".to_owned());
        environment
    }

    /// Returns the address at which a child process reaches each service and each fixed address.
    fn hosts(&self, selection: &Selection) -> BTreeMap<String, String> {
        let mut hosts = BTreeMap::new();
        for (name, service) in &self.services {
            // With `--host`, the hosts are separate machines.
            let machine = service.addresses().first().filter(|_| selection.host.is_some());
            for host in service.addresses().iter().chain([name]) {
                hosts.insert(host.clone(), machine.map_or(LOOPBACK, String::as_str).to_owned());
            }
        }
        hosts
    }
}

/// Returns the project directory and the compose file. If there is no file, returns the current
/// directory and `None`.
fn locate(file: Option<&Path>) -> Result<(PathBuf, Option<PathBuf>)> {
    let current = std::env::current_dir().context("cannot find the current directory")?;
    let found = match file {
        Some(file) => Some(current.join(file)),
        None => {
            current.ancestors().map(|directory| directory.join(FILE)).find(|file| file.is_file())
        }
    };
    let directory = found.as_deref().and_then(Path::parent).unwrap_or(&current).to_owned();
    Ok((directory, found))
}

/// Returns the state directory. Works even if the compose file is invalid.
pub(crate) fn state_directory(file: Option<&Path>) -> Result<PathBuf> {
    Ok(state_directory_in(&locate(file)?.0))
}

fn state_directory_in(project: &Path) -> PathBuf {
    project.join(STATE_DIRECTORY)
}

fn is_active(service: &Service, profiles: &[String]) -> bool {
    service.profiles.is_empty()
        || profiles.iter().any(|profile| profile == "*" || service.profiles.contains(profile))
}

/// Splits a comma-separated list.
fn names(list: &str) -> Vec<String> {
    list.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests;
