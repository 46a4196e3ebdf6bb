//! Passes the user's environment variables to the roles that use them as settings.
//!
//! A role receives every setting that its `--help` lists, even a setting that the Compose file
//! doesn't mention. A setting that cannot take effect is an error.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, bail};
use chassis::{CommonSettings, Environment, Role, Settings as _};

use crate::compose::plan::Unit;
use crate::compose::roles;
use crate::terminal::suggest::nearest;

/// Variables that a user cannot set, and what to do instead.
const RESERVED: [(&str, &str); 2] = [
    ("ENSEMBLE_TLS_DIR", "each service has its own certificate; use --certs DIRECTORY"),
    ("ENSEMBLE_EXIT_WITH_PARENT", "services always exit with their supervisor, so unset it"),
];

/// The suffix of a setting that lists more variables to pass to its role, as `NAME,…`.
const VARIABLE_LIST: &str = "_VARIABLES";

/// The variables of the user's environment and of `--env-file`.
#[derive(Clone, Debug)]
pub(crate) struct UserSettings {
    values: BTreeMap<String, String>,
    /// The variables that the compose file refers to. The file decides which services get them.
    interpolated: BTreeSet<String>,
}

/// What happens to a value that the compose file sets, if the user sets it too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Conflict {
    /// The user's value replaces it.
    Replace,
    /// It is an error, so that a fault test never touches the user's own data and addresses.
    Reject,
}

impl UserSettings {
    /// `compose` is the text of the compose file.
    pub(crate) fn new(environment: &Environment, compose: &str) -> Self {
        let name = |rest: &str| {
            let name = rest.trim_start_matches('{').chars();
            name.take_while(|c| c.is_ascii_alphanumeric() || *c == '_').collect()
        };
        let values = environment.iter();
        let values = values.filter(|(name, _)| !CommonSettings::is_for_another_program(name));
        Self {
            values: values.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            interpolated: compose.split('$').skip(1).map(name).collect(),
        }
    }

    /// Whether a variable is a setting of a role, or sets the port of one.
    pub(crate) fn is_ours(&self, name: &str) -> bool {
        roles::all().any(|role| {
            let is_for_role = !role.variables.1.is_empty() && name.starts_with(role.variables.0);
            settings(role).any(|setting| setting == name)
                || (is_for_role && self.interpolated.contains(name))
        })
    }

    /// Adds the settings to the environments of the services, and validates them. Returns a warning
    /// for each variable that only looks like a setting.
    pub(crate) fn apply(&self, units: &mut [Unit], conflict: Conflict) -> Result<Vec<String>> {
        let mut warnings = Vec::new();
        for (name, value) in &self.values {
            if let Some((_, remedy)) = RESERVED.iter().find(|(reserved, _)| reserved == name) {
                bail!("{name} cannot be set for a topology: {remedy}");
            }
            let is_interpolated = self.interpolated.contains(name);
            let receives = |unit: &&mut Unit| {
                let is_setting = settings(unit.role).any(|setting| setting == *name);
                (is_setting && !unit.blank.contains(name))
                    || (is_interpolated && unit.environment.get(name) == Some(value))
            };
            let receivers: Vec<_> = units.iter_mut().filter(receives).collect();
            if receivers.is_empty() && !is_interpolated {
                warnings.extend(check_unknown(name, units)?);
                continue;
            }
            if !is_interpolated {
                check_replaceable(name, &receivers, conflict)?;
            }
            for unit in receivers {
                if !(is_interpolated && unit.environment.contains_key(name)) {
                    unit.environment.insert(name.clone(), value.clone());
                }
                unit.user_settings.push(name.clone());
            }
        }
        for unit in units {
            self.add_listed_variables(unit)?;
            let variables = unit.environment.clone().into_iter().collect();
            let service = || format!("service {}", unit.service);
            unit.address = unit.role.check(&variables).with_context(service)?;
            unit.other_addresses = (unit.role.other_addresses)(&variables).with_context(service)?;
            if unit.address.ip().is_loopback() {
                unit.environment.entry("ENSEMBLE_FAULTS".to_owned()).or_insert("on".to_owned());
            }
        }
        Ok(warnings)
    }

    /// Gives a service the variables that a setting such as `TASKS_VARIABLES` lists. A value that
    /// the service has already stays.
    fn add_listed_variables(&self, unit: &mut Unit) -> Result<()> {
        for setting in settings(unit.role).filter(|name| name.ends_with(VARIABLE_LIST)) {
            let list = unit.environment.get(&setting).cloned().unwrap_or_default();
            for name in list.split(',').map(str::trim).filter(|name| !name.is_empty()) {
                if let Entry::Vacant(entry) = unit.environment.entry(name.to_owned()) {
                    let missing = || format!("{setting} lists {name}, which is not set");
                    entry.insert(self.values.get(name).with_context(missing)?.clone());
                    unit.user_settings.push(name.to_owned());
                }
            }
        }
        Ok(())
    }
}

/// Returns the names of all settings of a role.
fn settings(role: &Role) -> impl Iterator<Item = String> {
    let groups = [role.variables, (CommonSettings::PREFIX, CommonSettings::VARIABLES)];
    groups.into_iter().flat_map(|(prefix, all)| all.iter().map(|variable| variable.name(prefix)))
}

/// Fails if the compose file gives these services different values, or if `conflict` forbids
/// replacing their common value.
fn check_replaceable(name: &str, units: &[&mut Unit], conflict: Conflict) -> Result<()> {
    let mut set = units.iter().filter_map(|unit| Some((unit, unit.environment.get(name)?)));
    let Some((first, value)) = set.next() else { return Ok(()) };
    if let Some((second, _)) = set.find(|(_, other)| *other != value) {
        bail!(
            "{name} is set, but {} and {} each need their own value; unset it, or start one \
             process with `ensemble role {}`",
            first.service,
            second.service,
            first.role.name
        );
    }
    if conflict == Conflict::Reject {
        bail!("{name} is set, but the test must choose its own value; unset it");
    }
    Ok(())
}

/// Checks a variable that no service has. A misspelled setting is an error. Another variable with
/// the prefix of a role is only a warning, because it may be meant for another program.
fn check_unknown(name: &str, units: &[Unit]) -> Result<Option<String>> {
    let mut warning = None;
    for role in units.iter().map(|unit| unit.role) {
        let prefixes = [role.variables.0, CommonSettings::PREFIX];
        let Some(prefix) = prefixes.into_iter().find(|prefix| name.starts_with(prefix)) else {
            continue;
        };
        let known: Vec<_> = settings(role).collect();
        let known: Vec<_> = known.iter().filter_map(|known| known.strip_prefix(prefix)).collect();
        if let Some(meant) = nearest(&name[prefix.len()..], &known) {
            bail!("{name} is not a setting: did you mean {prefix}{meant}?");
        }
        let help = format!("ensemble role {} --help", role.name);
        warning = Some(format!("{name} is not a setting and has no effect; see `{help}`"));
    }
    Ok(warning)
}
