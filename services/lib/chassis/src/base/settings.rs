//! Settings from environment variables. Each role declares its own settings with
//! [`settings!`](crate::settings). `envy` deserializes them, and `--help` prints the documentation
//! of each one.

mod value;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::env;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use serde::Deserialize;
use serde::de::DeserializeOwned;

pub use self::value::{PlainSetting, Setting, check_range};

/// A setting and its documentation.
#[derive(Clone, Copy, Debug)]
pub struct Variable {
    /// The name of the field that holds the setting.
    pub field: &'static str,
    /// The [`Setting::SUFFIX`] of the field's type.
    pub suffix: &'static str,
    /// The default as a user would write it. Empty if there is none.
    pub default: &'static str,
    /// The description, with the unit.
    pub description: &'static str,
}

impl Variable {
    /// Returns the name of the environment variable.
    pub fn name(&self, prefix: &str) -> String {
        format!("{prefix}{}{}", self.field.to_uppercase(), self.suffix)
    }
}

/// A group of settings with a common prefix.
pub trait Settings: Sized {
    /// The prefix of the variables, such as `OVERLAY_`.
    const PREFIX: &'static str;
    /// The variables in the order of `--help`.
    const VARIABLES: &'static [Variable];

    /// The settings as a user writes them, with one field for each variable.
    type Written: DeserializeOwned;

    /// Checks the ranges, and converts each field to its type. [`Environment::read`] calls this.
    fn convert(written: Self::Written) -> anyhow::Result<Self>;

    /// Returns the name of the environment variable for a field.
    fn variable(field: &str) -> String {
        let variable = Self::VARIABLES.iter().find(|variable| variable.field == field);
        variable.expect("every field has a variable").name(Self::PREFIX)
    }
}

/// Declares a struct of settings. Each field has a type that implements [`Setting`] and a default,
/// written as a user would write it. A number or a duration can also have a range.
///
/// With the prefix `RAFT_`, the field `heartbeat: Duration = "50" in 1..=10_000` is read from
/// `RAFT_HEARTBEAT_MS`.
#[macro_export]
macro_rules! settings {
    (
        $(#[$outer:meta])*
        $visibility:vis struct $name:ident from $prefix:literal {
            $(
                $(#[doc = $description:literal])+
                $field:ident: $type:ty = $default:literal $(in $range:expr)?,
            )*
        }
    ) => {
        $(#[$outer])*
        #[derive(Clone, Debug)]
        $visibility struct $name {
            $( $(#[doc = $description])+ pub $field: $type, )*
        }

        const _: () = {
            #[derive(serde::Deserialize)]
            $visibility struct Written {
                $( $field: <$type as $crate::Setting>::Written, )*
            }

            impl $crate::Settings for $name {
                const PREFIX: &'static str = $prefix;
                const VARIABLES: &'static [$crate::Variable] = &[
                    $( $crate::Variable {
                        field: stringify!($field),
                        suffix: <$type as $crate::Setting>::SUFFIX,
                        default: $default,
                        description: concat!($($description),+),
                    }, )*
                ];
                type Written = Written;

                fn convert(written: Written) -> anyhow::Result<Self> {
                    Ok(Self { $( $field: {
                        let name = Self::variable(stringify!($field));
                        $( $crate::check_range(&name, written.$field.into(), $range)?; )?
                        $crate::Setting::convert(&name, written.$field)?
                    }, )* })
                }
            }
        };
    };
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Pretty on a terminal, otherwise JSON.
    Auto,
    /// One JSON object per line.
    Json,
    /// Colored text for people.
    Pretty,
}

impl PlainSetting for LogFormat {}

/// Who may inject faults into a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FaultAccess {
    /// Anyone who can reach its port.
    On,
    /// Only clients on its own machine.
    Local,
    /// Nobody.
    Off,
}

impl PlainSetting for FaultAccess {}

settings! {
    /// The settings that all roles share.
    pub struct CommonSettings from "ENSEMBLE_" {
        /// The address and port to listen on instead of the role's own. `[::]:PORT` listens on both
        /// IPv4 and IPv6, or only on IPv4 if IPv6 is disabled.
        listen: Option<String> = "",
        /// The address and port of an extra listener that serves only `/metrics` and `/health`. Its
        /// clients need no certificate unless the address is public.
        metrics_listen: Option<String> = "",
        /// Listen on all interfaces, for a container that is attached to several networks. The
        /// process still exits if its own address disappears.
        all_interfaces: bool = "off",
        /// The log level, or a filter such as `info,overlay=debug`. Libraries log below `info` only
        /// if you name them, as in `debug,h2=debug`.
        log: String = "info",
        /// The log format: `json`, `pretty`, or `auto` (pretty on a terminal and JSON elsewhere).
        log_format: LogFormat = "auto",
        /// The URL at which the console receives traces over OTLP/gRPC: `http://HOST:PORT`, or
        /// `https://HOST:PORT` for mutual TLS. Your own collector still receives them too.
        console_url: Option<String> = "",
        /// Send traces to every console that observes this process, instead of to
        /// ENSEMBLE_CONSOLE_URL. Anyone who can read the process's log can then read its spans too.
        share_spans: bool = "off",
        /// The `service.instance.id` in this process's telemetry, such as `raft-1`. Set it to
        /// `hostname` to use the name of the host or container. The default is a random id.
        instance: Option<String> = "",
        /// The number of worker threads. One is fastest when several processes share the cores.
        threads: usize = "1" in 1..=1024,
        /// A directory containing `tls.crt`, `tls.key` and `ca.crt`. If set, every connection uses
        /// mutual TLS with certificates from this authority. The files are reloaded when they
        /// change.
        tls_dir: Option<String> = "",
        /// A comma-separated list of the host names that clients use to reach this process. With
        /// TLS, the process starts only if its certificate covers these names and the one that its
        /// peers use.
        tls_names: Vec<String> = "",
        /// Accept unencrypted connections as well as TLS, so that you can turn TLS on or off in a
        /// running system one process at a time.
        tls_optional: bool = "off",
        /// Let this machine's other users connect to ports on loopback without a token or a
        /// certificate, and connect to their processes. Only Linux can tell users apart.
        other_users: bool = "off",
        /// Who may inject faults through `ensemble.faults.v1.FaultService`: anyone who can reach
        /// the port (`on`), only clients on this machine (`local`), or nobody (`off`). `ensemble
        /// up` uses `on` for processes that listen on loopback, and `local` with `--host`.
        faults: FaultAccess = "off",
        /// Run the paper's algorithm without the additions that make it robust, if the system has
        /// such a version. All nodes of a system must use the same value.
        textbook: bool = "off",
        /// The time that nodes add to their timeouts for each other, in milliseconds. Set it on all
        /// nodes if their links carry less than 10 Mbit/s, or to keep a distant node in service.
        link_margin: Duration = "0",
        /// Refuse to write through directories and links that other users control.
        check_paths: bool = "on",
        /// Suggest Docker Compose or Kubernetes commands in messages. The images turn this on.
        in_container: bool = "off",
        /// How long open requests have to finish at shutdown, in milliseconds.
        grace: Duration = "5000",
        /// The maximum number of concurrent connections. Clients beyond that get an error.
        connections: usize = "4096" in 1..=1 << 20,
        /// Stop when standard input closes, which means that the parent process has exited.
        exit_with_parent: bool = "off",
    }
}

impl CommonSettings {
    /// Whether a variable has the prefix of these settings, but is meant for another program. A
    /// role inherits such variables from its shell, and ignores them.
    pub fn is_for_another_program(variable: &str) -> bool {
        let Some(name) = variable.strip_prefix(Self::PREFIX) else { return false };
        let is_for_locks = matches!(name, "FENCE" | "WATCHDOG");
        let is_for_cli = matches!(name, "HOME" | "NAME") || name.ends_with("_ADDRESS");
        let is_for_images = matches!(name, "VERSION" | "REVISION" | "CREATED" | "SOURCE");
        is_for_locks || is_for_cli || is_for_images
    }

    /// Returns the name that the user or the topology has given this process, if any.
    pub(crate) fn instance_name(&self, environment: &Environment) -> Option<String> {
        let name = self.instance.clone()?;
        Some(if name == "hostname" { super::platform::host_name(environment) } else { name })
    }

    /// Returns the address to bind for a process with this address.
    pub(crate) fn bound(&self, address: SocketAddr) -> SocketAddr {
        let all: IpAddr = match address {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        if self.all_interfaces { SocketAddr::new(all, address.port()) } else { address }
    }
}

/// Environment variables of this process or of one that will be started.
#[derive(Clone, Debug, Default)]
pub struct Environment(BTreeMap<String, String>);

impl FromIterator<(String, String)> for Environment {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(variables: I) -> Self {
        // Compose sets missing variables to an empty value.
        Self(variables.into_iter().filter(|(_, value)| !value.is_empty()).collect())
    }
}

impl Environment {
    /// Reads the variables of this process, except those that are empty. Bytes that aren't UTF-8
    /// become replacement characters, which [`Self::read`] rejects. Dropping such a variable could
    /// silently turn off TLS or a token.
    #[expect(clippy::disallowed_methods, reason = "the one place that reads the environment")]
    pub fn of_process() -> Self {
        let text = |value: std::ffi::OsString| value.to_string_lossy().into_owned();
        env::vars_os().map(|(name, value)| (text(name), text(value))).collect()
    }

    /// Returns the value of a variable.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Sets a variable.
    pub fn set(&mut self, name: &str, value: String) {
        self.0.insert(name.into(), value);
    }

    /// Unsets a variable.
    pub fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }

    /// Returns all variables, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Parses the settings of one prefix.
    ///
    /// # Errors
    ///
    /// A variable is unknown, missing, malformed or out of range.
    pub fn read<S: Settings>(&self) -> anyhow::Result<S> {
        let known: Vec<_> = S::VARIABLES.iter().map(|variable| variable.name(S::PREFIX)).collect();
        // Kubernetes sets variables such as RAFT_PORT for a Service that is named `raft`.
        let hint = self.get("KUBERNETES_SERVICE_HOST").map_or(
            "",
            |_| "; if Kubernetes has set this variable, give the pod `enableServiceLinks: false`",
        );
        for name in self.0.keys().filter(|name| name.starts_with(S::PREFIX)) {
            ensure!(
                known.contains(name) || CommonSettings::is_for_another_program(name),
                "{name} is not a setting; the valid settings are {}{hint}",
                known.join(", ")
            );
        }
        for name in &known {
            let is_text = !self.get(name).unwrap_or_default().contains(char::REPLACEMENT_CHARACTER);
            ensure!(is_text, "{name} must be valid UTF-8");
        }
        // Most of envy's errors name no variable. It reads one at a time, so the last is at fault.
        let last = Cell::new(("", ""));
        let values = S::VARIABLES.iter().zip(&known).filter_map(|(variable, name)| {
            let text = self.get(name).unwrap_or(variable.default);
            last.set((name, text));
            (!text.is_empty()).then(|| (variable.field.to_owned(), text.to_owned()))
        });
        S::convert(envy::from_iter(values).map_err(|error| match error {
            envy::Error::MissingValue(field) => {
                anyhow!("{} must be set; see `--help`", S::variable(field))
            }
            envy::Error::Custom(reason) => {
                let (name, text) = last.get();
                anyhow!("{name} must be {}, but is '{text}'", expected(&reason))
            }
        })?)
    }
}

/// Returns what a variable should have been. Only numbers and enums can be malformed, and serde
/// lists the choices of an enum.
fn expected(reason: &str) -> String {
    match reason.strip_prefix("unknown variant").and_then(|rest| rest.rsplit_once(", expected ")) {
        Some((_, choices)) => choices.replace('`', "'"),
        None => "a whole number".to_owned(),
    }
}

/// Resolves a `host:port` to listen on. `what` describes the address in errors.
///
/// # Errors
///
/// The address is malformed, or the name is unknown.
pub fn resolve(address: &str, what: &str) -> anyhow::Result<SocketAddr> {
    let mut found = address.to_socket_addrs().with_context(|| {
        format!("'{address}' is not a valid address for {what}; expected HOST:PORT")
    })?;
    let found = found.next().with_context(|| format!("'{address}' has no IP address"))?;
    // Debian maps a machine's own name to 127.0.1.1, although others know it by that name too.
    let is_name = address.parse::<SocketAddr>().is_err() && !address.starts_with("localhost:");
    if is_name && found.ip().is_loopback() {
        tracing::warn!(
            "{address} resolves to the loopback address {found}, which other machines cannot \
             reach; use this machine's network address, or correct the name in /etc/hosts"
        );
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(variables: &[(&str, &str)]) -> anyhow::Result<CommonSettings> {
        let owned = variables.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        Environment::from_iter(owned).read()
    }

    #[test]
    fn unset_and_empty_variables_have_defaults() {
        let common = read(&[("ENSEMBLE_LOG", ""), ("RAFT_ID", "1")]).unwrap();
        assert_eq!((common.log.as_str(), common.listen), ("info", None));
        assert_eq!(common.grace, Duration::from_secs(5));
    }

    #[test]
    fn error_names_the_variable() {
        for (name, value, reason) in [
            ("ENSEMBLE_GRACE", "1", "is not a setting; the valid settings are ENSEMBLE_LISTEN"),
            ("ENSEMBLE_GRACE_MS", "soon", "must be a whole number, but is 'soon'"),
            ("ENSEMBLE_TEXTBOOK", "yes", "must be 'on' or 'off', but is 'yes'"),
            ("ENSEMBLE_LOG_FORMAT", "x", "must be one of 'auto', 'json', 'pretty', but is 'x'"),
            ("ENSEMBLE_THREADS", "0", "must be at least 1, but is 0"),
            ("ENSEMBLE_CONNECTIONS", "1048577", "must be at most 1048576, but is 1048577"),
        ] {
            let error = format!("{:#}", read(&[(name, value)]).unwrap_err());
            assert!(error.starts_with(&format!("{name} {reason}")), "{error}");
        }
    }

    #[test]
    fn malformed_address_error_names_its_purpose() {
        assert_eq!(resolve("127.0.0.1:7", "node 1").unwrap().port(), 7);
        for address in ["", "127.0.0.1", "127.0.0.1:65536"] {
            let error = format!("{:#}", resolve(address, "node 1").unwrap_err());
            let expected = format!("'{address}' is not a valid address for node 1");
            assert!(error.starts_with(&expected), "{error}");
        }
    }
}
