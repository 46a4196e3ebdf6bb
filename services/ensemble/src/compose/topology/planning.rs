//! Selects services, and orders them by their dependencies.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};
use command::Node;

use super::ports::{check_port_variables, used_ports};
use super::{EMBEDDED_NAME, Selection, Topology, names};
use crate::compose::embedded;
use crate::compose::file::Service;
use crate::compose::plan::{Plan, Ports, RemoteService};
use crate::compose::roles;
use crate::terminal::suggest::{nearest, suggestion};

/// The variable with the default profiles.
const PROFILES: &str = "COMPOSE_PROFILES";

impl Topology {
    /// Selects the services to run and prepares their settings.
    pub(crate) fn plan(&self, selection: &Selection) -> Result<Plan> {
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
            let file = &self.file;
            let profile = profiles.join(",");
            let available = Vec::from_iter(self.profiles()).join(", ");
            if let Some(service) = selection.names.iter().find(|name| skipped.contains(name))
                && profiles.is_empty()
            {
                bail!("{file}: only Docker can run {service}; use `docker compose up {service}`");
            }
            ensure!(
                skipped.is_empty(),
                "{file}: only Docker can run profile {profile}; use `docker compose --profile \
                 {profile} up`"
            );
            bail!("{file}: there is nothing to run; choose one of its profiles: {available}");
        }
        let order = self.order(&chosen, &active)?;
        let mut units = Vec::with_capacity(order.len());
        let published = self.published_ports(selection);
        for name in &order {
            let (role, service) = chosen[name];
            let unit = self.unit(name, role, selection, &order, used_ports(service, &published));
            if unit.is_err() {
                // The role would blame the setting that the port is inserted into.
                check_port_variables(service)?;
            }
            units.push(unit.with_context(|| format!("{}: service {name}", self.file))?);
        }
        let remote = host.map(|host| self.remote_services(&host, selection)).transpose()?;
        let remote = remote.unwrap_or_default();
        Ok(Plan { profiles, units, remote, skipped, scalings: self.scalings().clone() })
    }

    /// Returns the services of all hosts but this one.
    fn remote_services(&self, host: &str, selection: &Selection) -> Result<Vec<RemoteService>> {
        let mut remote = Vec::new();
        for (name, service) in &self.services {
            let is_remote = service.network_of().is_some_and(|other| other != host);
            let Some(role) = service.role().filter(|_| is_remote) else { continue };
            let unit = self.unit(name, role, selection, &[], Ports::new());
            let unit = unit.with_context(|| format!("{}: service {name}", self.file))?;
            let Node { id, service, .. } = unit.node();
            let role = role.to_owned();
            remote.push(RemoteService { service, role, id, address: unit.address });
        }
        Ok(remote)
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
    pub(crate) fn select(&self, names: &[String]) -> Result<(Vec<String>, BTreeSet<&str>)> {
        let known = self.profiles();
        let default_profiles = self.default_profiles();
        let names = if names.is_empty() { &default_profiles } else { names };
        let (profiles, mut pending): (Vec<_>, Vec<_>) =
            names.iter().cloned().partition(|name| name == "*" || known.contains(name.as_str()));
        let is_unknown =
            |name: &&String| self.services.get(*name).is_none_or(|service| service.is_removed);
        if let Some(name) = pending.iter().find(is_unknown) {
            roles::ensure_is_built(name)?;
            for (system, scaling) in self.scalings() {
                if let Some(number) = scaling.number_of(name) {
                    bail!(
                        "{name} does not exist yet; add it with `ensemble scale {system} {number}`"
                    );
                }
            }
            let all: Vec<_> = known.iter().copied().chain(self.role_services()).collect();
            let hint =
                suggestion(name, nearest(name, &all).map_or(known, |closest| [closest].into()));
            ensure!(self.file != EMBEDDED_NAME, "unknown service or system '{name}'{hint}");
            bail!("{} has no profile or service '{name}'{hint}", self.file);
        }
        let has_only_services = profiles.is_empty() && !pending.is_empty();
        let mut active = BTreeSet::new();
        while let Some(name) = pending.pop() {
            if let Some((name, service)) = self.services.get_key_value(&name)
                && active.insert(name.as_str())
            {
                let required =
                    service.depends_on.iter().filter(|(_, dependency)| dependency.required);
                pending.extend(required.map(|(other, _)| other.clone()));
            }
        }
        if !has_only_services {
            let of_profiles =
                self.services.iter().filter(|(_, service)| is_active(service, &profiles));
            active.extend(of_profiles.map(|(name, _)| name.as_str()));
        }
        Ok((profiles, active))
    }

    /// Returns the profiles in `COMPOSE_PROFILES`, or else the built-in default. Those that the
    /// file lacks are left out, because the variable may be meant for another project.
    pub(crate) fn default_profiles(&self) -> Vec<String> {
        let is_known = |name: &String| name == "*" || self.profiles().contains(name.as_str());
        let known = |list: &str| names(list).into_iter().filter(is_known).collect::<Vec<_>>();
        let chosen = known(self.caller.get(PROFILES).unwrap_or_default());
        if chosen.is_empty() { known(embedded::DEFAULT_SYSTEM) } else { chosen }
    }

    /// Returns the services in order of their dependencies.
    pub(super) fn order<'a>(
        &self,
        chosen: &BTreeMap<&'a str, (&str, &'a Service)>,
        active: &BTreeSet<&str>,
    ) -> Result<Vec<&'a str>> {
        let mut order: Vec<&str> = Vec::with_capacity(chosen.len());
        let mut remaining: Vec<&str> = chosen.keys().copied().collect();
        for (name, (_, service)) in chosen {
            for (other, dependency) in &service.depends_on {
                if dependency.required && !active.contains(other.as_str()) {
                    let file = &self.file;
                    bail!("{file}: service {name} depends on {other}, which is not in its profile");
                }
            }
        }
        while !remaining.is_empty() {
            let waits = |name: &&str| {
                let mut others = chosen[name].1.depends_on.keys();
                others.any(|other| remaining.contains(&other.as_str()))
            };
            let (waiting, ready): (Vec<_>, Vec<_>) = remaining.iter().copied().partition(waits);
            if ready.is_empty() {
                let cycle = waiting.join(", ");
                bail!("{}: depends_on has a cycle: {cycle}", self.file);
            }
            order.extend(ready);
            remaining = waiting;
        }
        Ok(order)
    }
}

fn is_active(service: &Service, profiles: &[String]) -> bool {
    let is_selected = |profile: &String| profile == "*" || service.profiles.contains(profile);
    !service.is_removed && (service.profiles.is_empty() || profiles.iter().any(is_selected))
}
