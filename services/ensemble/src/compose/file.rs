//! Parses the parts of a compose file that child processes need.
//!
//! Other keys, such as capabilities and subnets, are ignored because they only concern containers.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use jiff::SignedDuration;
use serde::de::{Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::compose::interpolate::{Interpolation, VariableUse};
use crate::compose::sizes::Scaling;

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Compose {
    /// By system.
    #[serde(default, rename = "x-sizes")]
    pub(crate) sizes: BTreeMap<String, Scaling>,
    #[serde(default)]
    pub(crate) services: BTreeMap<String, Service>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Service {
    image: Option<String>,
    build: Build,
    /// For an image in any registry, as in a release.
    #[serde(rename = "x-ensemble-role")]
    role: Option<String>,
    /// A node that has been scaled away. It never runs, but other nodes still have its address.
    #[serde(rename = "x-removed")]
    pub(crate) is_removed: bool,
    pub(crate) profiles: Vec<String>,
    pub(crate) environment: Environment,
    pub(crate) network_mode: Option<String>,
    networks: Networks,
    pub(crate) depends_on: Dependencies,
    restart: Option<String>,
    ports: Vec<PortForm>,
    volumes: Vec<Volume>,
    stop_grace_period: Option<String>,
    healthcheck: HealthCheck,
    /// The variables used in the values.
    #[serde(skip)]
    pub(crate) uses: Vec<VariableUse>,
    /// The variables that set its published ports.
    #[serde(skip)]
    pub(crate) published: Vec<PublishedPort>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
enum PortForm {
    /// Such as `127.0.0.1:${TEXT_PORT:-5560}:${TEXT_PORT:-5560}`.
    Short(String),
    Other(IgnoredAny),
}

/// A port that a variable sets.
#[derive(Clone, Debug)]
pub(crate) struct PublishedPort {
    pub(crate) variable: String,
    pub(crate) number: u16,
    pub(crate) is_udp: bool,
}

/// The build argument `ROLE` selects the role.
#[derive(Clone, Debug, Default)]
struct Build {
    role: Option<String>,
}

/// Environment variables. Those without a value are inherited.
#[derive(Clone, Debug, Default)]
pub(crate) struct Environment(pub(crate) BTreeMap<String, Option<String>>);

/// The fixed IP addresses of a service.
#[derive(Clone, Debug, Default)]
struct Networks(Vec<String>);

#[derive(Clone, Debug, Default)]
pub(crate) struct Dependencies(pub(crate) BTreeMap<String, Dependency>);

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Dependency {
    #[serde(default)]
    pub(crate) condition: Condition,
    #[serde(default = "yes")]
    pub(crate) required: bool,
}

fn yes() -> bool {
    true
}

/// The state that a dependency must reach first.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
pub(crate) enum Condition {
    #[default]
    #[serde(rename = "service_started")]
    Started,
    #[serde(rename = "service_healthy")]
    Healthy,
    #[serde(rename = "service_completed_successfully")]
    Completed,
}

/// A directory or file that is mounted at `target` in the container.
#[derive(Clone, Debug, Deserialize)]
#[serde(from = "VolumeForm")]
struct Volume {
    source: Option<String>,
    target: String,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "a volume as SOURCE:TARGET[:MODE], or a mapping")]
enum VolumeForm {
    Short(String),
    Long { source: Option<String>, target: String },
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct HealthCheck {
    test: Option<Test>,
    interval: Option<String>,
    retries: Option<u32>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
enum Test {
    Arguments(Vec<String>),
    Shell(IgnoredAny),
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub(crate) enum Restart {
    No,
    Always,
    /// With a maximum number of restarts.
    OnFailure(Option<u32>),
}

const IMAGE_NAMESPACE: &str = "ensemble";

impl Compose {
    /// Parses YAML, including merge keys (`<<`). Variables are not interpolated yet.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        serde_saphyr::from_str(text).map_err(|error| anyhow!("{}", error.without_snippet()))
    }

    /// Converts a file that is parsed already, because parsing takes most of the time of a start.
    pub(crate) fn of_document(document: &Value) -> Result<Self> {
        let mut converted = document.clone();
        for service in converted["services"].as_object_mut().into_iter().flat_map(Map::values_mut) {
            let variables = service.get_mut("environment").and_then(Value::as_object_mut);
            for value in variables.into_iter().flat_map(Map::values_mut) {
                if value.is_number() || value.is_boolean() {
                    *value = value.to_string().into();
                }
            }
        }
        // JSON is YAML, whose parser also takes other numbers as text.
        serde_json::from_value(converted).or_else(|_| Self::parse(&document.to_string()))
    }

    pub(crate) fn interpolate(&mut self, lookup: &dyn Fn(&str) -> Option<String>) -> Result<()> {
        for (name, service) in &mut self.services {
            service.interpolate(lookup).with_context(|| format!("service {name}"))?;
        }
        Ok(())
    }
}

impl Service {
    fn interpolate(&mut self, lookup: &dyn Fn(&str) -> Option<String>) -> Result<()> {
        let mut interpolation = Interpolation::new(lookup);
        let mut replace = |place: &str, value: &mut String| -> Result<()> {
            *value = interpolation.text(value).with_context(|| place.to_owned())?;
            Ok(())
        };
        for (name, value) in &mut self.environment.0 {
            match value {
                Some(value) => replace(&format!("environment {name}"), value)?,
                None => *value = lookup(name),
            }
        }
        for (place, value) in [
            ("image", &mut self.image),
            ("build.args.ROLE", &mut self.build.role),
            ("network_mode", &mut self.network_mode),
            ("restart", &mut self.restart),
            ("stop_grace_period", &mut self.stop_grace_period),
            ("healthcheck.interval", &mut self.healthcheck.interval),
        ] {
            value.as_mut().map_or(Ok(()), |value| replace(place, value))?;
        }
        if let Some(Test::Arguments(words)) = &mut self.healthcheck.test {
            words.iter_mut().try_for_each(|word| replace("healthcheck.test", word))?;
        }
        for address in &mut self.networks.0 {
            replace("networks.ipv4_address", address)?;
        }
        for volume in &mut self.volumes {
            replace("volumes", &mut volume.target)?;
            volume.source.as_mut().map_or(Ok(()), |source| replace("volumes", source))?;
        }
        self.uses = interpolation.uses;
        self.published = self.published_ports(lookup).context("ports")?;
        Ok(())
    }

    fn published_ports(
        &self,
        lookup: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Vec<PublishedPort>> {
        let mut published = Vec::new();
        for port in &self.ports {
            let PortForm::Short(text) = port else { continue };
            let mut interpolation = Interpolation::new(lookup);
            let is_udp = interpolation.text(text)?.ends_with("/udp");
            for VariableUse { variable, value } in interpolation.uses {
                let Ok(number) = value.parse() else { continue };
                published.push(PublishedPort { variable, number, is_udp });
            }
        }
        Ok(published)
    }

    /// Returns the role from `x-ensemble-role`, the build argument `ROLE` or the image name.
    /// Returns `None` for an image that does not contain a role.
    pub(crate) fn role(&self) -> Option<&str> {
        let image = self.image.as_deref().and_then(role_of_image);
        self.role.as_deref().or(self.build.role.as_deref()).or(image)
    }

    pub(crate) fn addresses(&self) -> &[String] {
        &self.networks.0
    }

    /// Returns the service whose network namespace this one shares.
    pub(crate) fn network_of(&self) -> Option<&str> {
        self.network_mode.as_deref()?.strip_prefix("service:")
    }

    pub(crate) fn restart(&self) -> Result<Restart> {
        match self.restart.as_deref() {
            None | Some("no" | "false") => Ok(Restart::No),
            Some("always" | "unless-stopped") => Ok(Restart::Always),
            Some("on-failure") => Ok(Restart::OnFailure(None)),
            Some(other) => other
                .strip_prefix("on-failure:")
                .and_then(|times| times.parse().ok())
                .map(|times| Restart::OnFailure(Some(times)))
                .ok_or_else(|| {
                    anyhow!("restart `{other}`: use no, always, unless-stopped or on-failure[:N]")
                }),
        }
    }

    pub(crate) fn stop_grace_period(&self) -> Result<Duration> {
        let text = self.stop_grace_period.as_deref().unwrap_or("10s");
        duration(text).context("stop_grace_period")
    }

    /// Returns the gRPC service in the health check `[CMD, /role, health, SERVICE]`. Empty for the
    /// whole process.
    pub(crate) fn health_service(&self) -> &str {
        let Some(Test::Arguments(words)) = &self.healthcheck.test else { return "" };
        match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            ["CMD", _, "health", service] => service,
            _ => "",
        }
    }

    pub(crate) fn health_interval(&self) -> Result<Duration> {
        let text = self.healthcheck.interval.as_deref().unwrap_or("2s");
        duration(text).context("healthcheck.interval")
    }

    pub(crate) fn health_retries(&self) -> u32 {
        self.healthcheck.retries.unwrap_or(3).max(1)
    }

    pub(crate) fn mounts(&self) -> impl Iterator<Item = (&str, &str)> {
        self.volumes.iter().filter_map(|volume| Some((volume.source.as_deref()?, &*volume.target)))
    }
}

/// Returns the role in `[REGISTRY/]ensemble/ROLE[:TAG]`.
pub(crate) fn role_of_image(image: &str) -> Option<&str> {
    let (image, name) = image.rsplit_once('/')?;
    let is_native = image == IMAGE_NAMESPACE || image.ends_with(&format!("/{IMAGE_NAMESPACE}"));
    is_native.then(|| name.split([':', '@']).next()).flatten()
}

/// Parses a duration such as `500ms`, `10s`, `1m30s` or `2h`.
fn duration(text: &str) -> Result<Duration> {
    let duration = text.trim().parse::<SignedDuration>().ok().filter(SignedDuration::is_positive);
    let duration = duration.map(SignedDuration::unsigned_abs);
    duration.with_context(|| format!("`{text}` is not a duration such as 500ms, 10s or 1m30s"))
}

/// Deserializes a list or a mapping. Scalars keep their text.
struct ListOrMap<T, L, M, V> {
    expecting: &'static str,
    /// Adds an item of a list.
    item: L,
    /// Adds an entry of a mapping.
    entry: M,
    value: T,
    entries: PhantomData<V>,
}

impl<'de, T, L, M, V> Visitor<'de> for ListOrMap<T, L, M, V>
where
    L: FnMut(&mut T, String),
    M: FnMut(&mut T, String, V),
    V: Deserialize<'de>,
{
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.expecting)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<T, A::Error> {
        while let Some(item) = items.next_element()? {
            (self.item)(&mut self.value, item);
        }
        Ok(self.value)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<T, A::Error> {
        while let Some((key, value)) = entries.next_entry()? {
            (self.entry)(&mut self.value, key, value);
        }
        Ok(self.value)
    }

    fn visit_unit<E>(self) -> Result<T, E> {
        Ok(self.value)
    }
}

fn list_or_map<'de, D: Deserializer<'de>, T: Default, V: Deserialize<'de>>(
    deserializer: D,
    expecting: &'static str,
    item: impl FnMut(&mut T, String),
    entry: impl FnMut(&mut T, String, V),
) -> Result<T, D::Error> {
    let value = T::default();
    let entries = PhantomData;
    deserializer.deserialize_any(ListOrMap { expecting, item, entry, value, entries })
}

impl<'de> Deserialize<'de> for Environment {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        list_or_map(
            deserializer,
            "variables as a mapping or a list of NAME=value",
            |all: &mut BTreeMap<_, _>, item: String| {
                let (name, value) = match item.split_once('=') {
                    Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
                    None => (item, None),
                };
                all.insert(name, value);
            },
            |all, name, value: Option<String>| {
                all.insert(name, value);
            },
        )
        .map(Self)
    }
}

impl<'de> Deserialize<'de> for Dependencies {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        list_or_map(
            deserializer,
            "services as a mapping or a list of names",
            |all: &mut BTreeMap<_, _>, name| {
                let dependency = Dependency { condition: Condition::default(), required: true };
                all.insert(name, dependency);
            },
            |all, name, dependency: Dependency| {
                all.insert(name, dependency);
            },
        )
        .map(Self)
    }
}

impl<'de> Deserialize<'de> for Networks {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Attachment {
            ipv4_address: Option<String>,
        }
        list_or_map(
            deserializer,
            "networks as a mapping or a list of names",
            |_: &mut Vec<_>, _| (),
            |all, _, attachment: Option<Attachment>| {
                all.extend(attachment.unwrap_or_default().ipv4_address);
            },
        )
        .map(Self)
    }
}

impl<'de> Deserialize<'de> for Build {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Mapping {
            args: Environment,
        }
        struct Form;
        impl<'de> Visitor<'de> for Form {
            type Value = Build;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a directory, or a mapping with context and args")
            }

            fn visit_str<E>(self, _: &str) -> Result<Build, E> {
                Ok(Build::default())
            }

            fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<Build, A::Error> {
                let entries = serde::de::value::MapAccessDeserializer::new(entries);
                let mut mapping = Mapping::deserialize(entries)?;
                Ok(Build { role: mapping.args.0.remove("ROLE").flatten() })
            }
        }
        deserializer.deserialize_any(Form)
    }
}

impl From<VolumeForm> for Volume {
    fn from(form: VolumeForm) -> Self {
        match form {
            VolumeForm::Short(text) => short_volume(&text),
            VolumeForm::Long { source, target } => Self { source, target },
        }
    }
}

/// Parses `SOURCE:TARGET[:MODE]` or `TARGET`. Colons in `${…}` are not separators.
fn short_volume(text: &str) -> Volume {
    let mut parts = vec![String::new()];
    let mut braces = 0;
    for c in text.chars() {
        match c {
            '{' => braces += 1,
            '}' => braces -= 1,
            _ => (),
        }
        match parts.last_mut() {
            Some(part) if c != ':' || braces > 0 => part.push(c),
            _ => parts.push(String::new()),
        }
    }
    let mut parts = parts.into_iter();
    match (parts.next().unwrap_or_default(), parts.next()) {
        (source, Some(target)) => Volume { source: Some(source), target },
        (target, None) => Volume { source: None, target },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Compose {
        Compose::parse(text).expect(text)
    }

    fn environment(service: &Service) -> Vec<(&str, Option<&str>)> {
        service.environment.0.iter().map(|(k, v)| (k.as_str(), v.as_deref())).collect()
    }

    #[test]
    fn built_in_file_is_the_same_as_text_and_as_document() {
        let text = crate::compose::embedded::COMPOSE;
        let converted = Compose::of_document(&crate::compose::sizes::document(text).unwrap());
        assert!(
            format!("{:?}", converted.unwrap()) == format!("{:?}", Compose::parse(text).unwrap())
        );
    }

    #[test]
    fn explicit_keys_override_nested_merge_keys() {
        let compose = parse(
            "x-a: &a { A: 1, B: 1, C: 1 }\n\
             x-b: &b\n  <<: *a\n  B: 2\n  C: 2\n\
             x-role: &role\n  restart: always\n  profiles: [p]\n  stop_grace_period: 3s\n\
             x-kind: &kind\n  <<: *role\n  profiles: [q]\n  build: { args: { ROLE: r } }\n\
             services:\n  s:\n    <<: *kind\n    restart: 'no'\n    environment: { <<: *b, C: 3 }\n\
             \x20 t:\n    <<: [*kind, { network_mode: none }]\n",
        );
        let service = &compose.services["s"];
        let expected = [("A", Some("1")), ("B", Some("2")), ("C", Some("3"))];
        assert_eq!(environment(service), expected);
        assert_eq!(service.profiles, ["q"]);
        assert_eq!(service.role(), Some("r"));
        assert_eq!(service.restart().expect("known"), Restart::No);
        assert_eq!(service.stop_grace_period().expect("well formed"), Duration::from_secs(3));
        assert_eq!(compose.services["t"].network_mode.as_deref(), Some("none"));
        assert_eq!(compose.services["t"].restart().expect("known"), Restart::Always);
    }

    #[test]
    fn environment_scalars_keep_their_text() {
        let compose = parse(
            "services:\n  s:\n    environment: \
             { A: 1.10, B: on, C: 007, D: 0x10, E: , F: ~, G: '', H: true, I: 1e3 }\n",
        );
        let expected = [
            ("A", Some("1.10")),
            ("B", Some("on")),
            ("C", Some("007")),
            ("D", Some("0x10")),
            ("E", None),
            ("F", None),
            ("G", Some("")),
            ("H", Some("true")),
            ("I", Some("1e3")),
        ];
        assert_eq!(environment(&compose.services["s"]), expected);
    }

    #[test]
    fn lists_and_mappings_are_accepted() {
        let compose = parse(
            "services:\n\
             \x20 s:\n    build: .\n    environment: [A=1, B, 'C=x=y']\n    depends_on: [t]\n\
             \x20   networks: [n]\n\
             \x20   volumes: ['./a:/b:ro', 'data:/d', '/anonymous', '${X:-./y}:/z']\n\
             \x20   ports: ['1:2']\n    unknown: { x: [1] }\n\
             \x20 t:\n    depends_on: { s: { condition: service_healthy, required: false } }\n\
             \x20   networks: { n: { ipv4_address: 10.0.0.1 }, m: }\n\
             \x20   volumes: [{ type: bind, source: ./a, target: /b, read_only: true }]\n",
        );
        let s = &compose.services["s"];
        let t = &compose.services["t"];
        assert_eq!(environment(s), [("A", Some("1")), ("B", None), ("C", Some("x=y"))]);
        assert_eq!(s.depends_on.0["t"].condition, Condition::Started);
        let mounts = s.mounts().collect::<Vec<_>>();
        assert_eq!(mounts, [("./a", "/b"), ("data", "/d"), ("${X:-./y}", "/z")]);
        assert_eq!(t.depends_on.0["s"].condition, Condition::Healthy);
        assert!(!t.depends_on.0["s"].required);
        assert_eq!(t.addresses(), ["10.0.0.1"]);
        assert!(t.mounts().eq([("./a", "/b")]));
    }

    #[test]
    fn invalid_yaml_is_reported_with_line_and_column() {
        for (text, expected) in [
            ("services:\n  s:\n    environment: {A: 1\n  t: 1\n", "line 4, column 4"),
            ("services:\n  s:\n    <<: *nothing\n", "line 3, column 9"),
            ("services:\n  s: {}\n  s: {}\n", "line 3, column 3"),
            ("services:\n  s:\n    environment: 3\n", "line 3, column 5"),
            ("services:\n  s:\n    depends_on: { t: { condition: never } }\n", "line 3"),
        ] {
            let error = Compose::parse(text).expect_err(text).to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn role_is_taken_from_the_image_name() {
        for (image, role) in [
            ("ensemble/overlay-worker", Some("overlay-worker")),
            ("registry.example.org:5000/ensemble/raft-node:1.2", Some("raft-node")),
            ("ensemble/host@sha256:0123", Some("host")),
            ("prom/prometheus:v3.7.3", None),
            ("notensemble/host", None),
            ("host", None),
        ] {
            assert_eq!(role_of_image(image), role, "{image}");
        }
        let both = parse("services:\n  s: { image: ensemble/a, build: { args: { ROLE: b } } }\n");
        assert_eq!(both.services["s"].role(), Some("b"));
    }

    #[test]
    fn health_check_selects_the_grpc_service() {
        for (test, service) in [
            ("[CMD, /role, health, '${S:-p.v1.T}']", "p.v1.T"),
            ("[CMD, /role, health]", ""),
            ("[CMD-SHELL, /role health x]", ""),
            ("/role health x", ""),
        ] {
            let text = format!("services:\n  s:\n    healthcheck: {{ test: {test} }}\n");
            let mut compose = parse(&text);
            compose.interpolate(&|_| None).expect(&text);
            assert_eq!(compose.services["s"].health_service(), service, "{test}");
        }
        assert_eq!(Service::default().health_service(), "");
    }

    #[test]
    fn durations_are_parsed() {
        for (text, ms) in [("500ms", 500), ("10s", 10_000), ("1m30s", 90_000), ("1.5s", 1_500)] {
            assert_eq!(duration(text).expect(text), Duration::from_millis(ms));
        }
        for text in ["", "10", "s", "10x", "1m-3s", "0s"] {
            duration(text).expect_err(text);
        }
    }

    #[test]
    fn restart_policies_are_parsed() {
        let policy = |text: &str| Service { restart: Some(text.to_owned()), ..Service::default() };
        assert_eq!(policy("on-failure:3").restart().expect("known"), Restart::OnFailure(Some(3)));
        assert_eq!(policy("on-failure").restart().expect("known"), Restart::OnFailure(None));
        assert_eq!(policy("unless-stopped").restart().expect("known"), Restart::Always);
        assert_eq!(Service::default().restart().expect("known"), Restart::No);
        let error = policy("sometimes").restart().expect_err("unknown").to_string();
        assert!(error.contains("`sometimes`"), "{error}");
    }

    #[test]
    fn invalid_expression_is_reported_with_service_and_value() {
        let mut compose = parse("services:\n  s:\n    environment: { A: '${B' }\n");
        let error = compose.interpolate(&|_| None).expect_err("bad");
        assert_eq!(format!("{error:#}"), "service s: environment A: `${B`: has no closing brace");
    }
}
