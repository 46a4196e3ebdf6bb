//! Resizes the systems in a Compose file, following the rules in its `x-sizes` section.
//!
//! An added node is a copy of node 2. Wherever nodes 1 and 2 differ, the copy uses the new node's
//! number. Node lists such as `RAFT_MEMBERS` contain the *initial members*, the nodes that the
//! system first started with. These lists never change, because nodes with different lists would
//! disagree about what a majority is. Later nodes join through the system's own membership
//! protocol.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use chassis::Environment;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::roles::system_of;

/// The distance between an added node's ports.
const PORT_STEP: u32 = 50;
/// The bits of an id for a system that starts with more nodes than the default allows.
const LARGE_ID_BITS: u32 = 8;

/// How a system changes its size: an entry of `x-sizes`, which `docs/containers.md` explains.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Scaling {
    nodes: BTreeMap<String, u32>,
    pub(crate) max: u32,
    pub(crate) join: Option<String>,
    #[serde(default)]
    pub(crate) keeps_size: bool,
    id_bits: Option<String>,
    pub(crate) marker: Option<String>,
}

/// The size of each system.
pub(crate) type Sizes = BTreeMap<String, Size>;

/// The size of a system.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Size {
    /// The number of nodes with which it first started.
    pub(crate) initial: u32,
    /// The current number of nodes.
    pub(crate) nodes: u32,
    /// The number of bits of an id, for a system that has such a setting.
    id_bits: Option<u32>,
    /// The change that `ensemble scale` has begun, but not finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) unfinished: Option<Resize>,
}

/// A change from one number of nodes to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Resize {
    pub(crate) from: u32,
    pub(crate) to: u32,
    /// Whether the user asked for it with `--force`.
    pub(crate) is_forced: bool,
}

impl Resize {
    /// Returns the command that continues this change.
    pub(crate) fn command(self, system: &str) -> String {
        let force = if self.is_forced { " --force" } else { "" };
        format!("ensemble scale {system} {}{force}", self.to)
    }
}

impl Size {
    /// The format of the file that holds a size.
    pub(crate) const FORMAT: u32 = chassis::stored::FIRST_FORMAT;

    /// Returns the size after the system has grown or shrunk to `nodes`.
    pub(crate) fn scaled_to(self, nodes: u32) -> Self {
        Self { nodes, ..self }
    }

    pub(crate) fn with_unfinished(self, unfinished: Option<Resize>) -> Self {
        Self { unfinished, ..self }
    }
}

impl Scaling {
    /// Whether the nodes' data depends on which nodes there are.
    pub(crate) fn stores_members(&self) -> bool {
        self.join.is_some() || self.keeps_size
    }

    /// Returns the number in the name of a node, if the service is one of this system's.
    pub(crate) fn number_of(&self, service: &str) -> Option<u32> {
        self.nodes.keys().find_map(|prefix| number_of(service, prefix))
    }

    /// Returns the number of nodes among these services.
    pub(crate) fn count(&self, services: impl IntoIterator<Item = impl AsRef<str>>) -> u32 {
        services.into_iter().filter_map(|name| self.number_of(name.as_ref())).max().unwrap_or(0)
    }

    /// Returns the size of a system that starts with `nodes` nodes.
    pub(super) fn new_size(
        &self,
        system: &str,
        nodes: u32,
        document: &Value,
        caller: &Environment,
    ) -> Result<Size> {
        let id_bits = self.id_bits.as_ref().and_then(|variable| match caller.get(variable) {
            Some(set) => set.parse().ok(),
            None => {
                let bits = default_of(variable, &document.to_string())?;
                Some(if nodes <= count_ids(bits) { bits } else { LARGE_ID_BITS })
            }
        });
        let size = Size { initial: nodes, nodes, id_bits, unfinished: None };
        self.check(system, size)?;
        Ok(size)
    }

    /// Fails if the system cannot have this size.
    pub(crate) fn check(&self, system: &str, size: Size) -> Result<()> {
        let Size { initial, nodes, id_bits, .. } = size;
        let max = self.max;
        ensure!(
            (1..=max).contains(&nodes),
            "{system} cannot have {nodes} nodes; choose a number from 1 to {max}"
        );
        let restart = format!(
            "delete its data with `ensemble down {system} --volumes`, then run `ensemble up \
             {system} --nodes {nodes}`"
        );
        if let Some((variable, bits)) = self.id_bits.as_ref().zip(id_bits) {
            let ids = count_ids(bits);
            ensure!(
                nodes <= ids,
                "{system} has only {ids} ids with {variable}={bits}; to get more, unset \
                 {variable}, {restart}"
            );
        }
        ensure!(
            initial <= nodes || self.join.is_none() || catalog::membership(system).remove.is_some(),
            "the {initial} initial members of {system} always count toward a majority, so none can \
             leave; to start over with fewer, {restart}"
        );
        Ok(())
    }
}

fn count_ids(bits: u32) -> u32 {
    2_u32.saturating_pow(bits)
}

/// Returns the number in `${VARIABLE:-NUMBER}`.
fn default_of(variable: &str, compose: &str) -> Option<u32> {
    let (_, rest) = compose.split_once(&format!("${{{variable}:-"))?;
    rest.split('}').next()?.parse().ok()
}

/// Returns 3 for `PREFIX-3`, and 1 for `PREFIX` alone.
fn number_of(service: &str, prefix: &str) -> Option<u32> {
    match service.strip_prefix(prefix)? {
        "" => Some(1),
        rest => rest.strip_prefix('-')?.parse().ok(),
    }
}

/// Returns a flattened Compose document with these sizes.
pub(super) fn derive(
    written: &Value,
    scalings: &BTreeMap<String, Scaling>,
    sizes: &Sizes,
) -> Result<Value> {
    let mut document = written.clone();
    for (system, size) in sizes {
        let Some((variable, bits)) = scalings[system].id_bits.as_ref().zip(size.id_bits) else {
            continue;
        };
        let text = document.to_string();
        if let Some(default) = default_of(variable, &text) {
            let expression = |bits| format!("${{{variable}:-{bits}}}");
            document = text.replace(&expression(default), &expression(bits)).parse()?;
        }
    }
    let services = document.get_mut("services").and_then(Value::as_object_mut);
    let services = services.context("there are no services")?;
    for (system, size) in sizes {
        let scaling = &scalings[system];
        for (prefix, base_port) in &scaling.nodes {
            Nodes::find(services, prefix, *base_port)?.resize(services, scaling, *size);
        }
    }
    Ok(document)
}

/// The numbered nodes of one role, as the file has them.
struct Nodes<'a> {
    prefix: &'a str,
    base_port: u32,
    /// The names of the nodes in the file, in the order of their numbers.
    written: Vec<String>,
    first: Value,
    second: Value,
}

impl<'a> Nodes<'a> {
    fn find(services: &Map<String, Value>, prefix: &'a str, base_port: u32) -> Result<Self> {
        let numbered =
            services.keys().filter_map(|name| Some((number_of(name, prefix)?, name.clone())));
        let written: Vec<_> = numbered.collect::<BTreeMap<_, _>>().into_values().collect();
        ensure!(written.len() >= 2, "x-sizes: {prefix} needs two nodes to derive others from");
        let first = services[&written[0]].clone();
        let second = services[&written[1]].clone();
        Ok(Self { prefix, base_port, written, first, second })
    }

    fn name(&self, number: u32) -> String {
        let written = self.written.get(number as usize - 1).cloned();
        written.unwrap_or_else(|| format!("{}-{number}", self.prefix))
    }

    fn resize(&self, services: &mut Map<String, Value>, scaling: &Scaling, size: Size) {
        let written = self.written.len() as u32;
        // Without initial members, a list has only seeds, and a few are enough.
        let listed = if scaling.join.is_some() { size.initial } else { size.initial.min(written) };
        let kept = listed.max(size.nodes);
        services.retain(|name, _| number_of(name, self.prefix).is_none_or(|number| number <= kept));
        for number in written + 1..=kept {
            services.insert(self.name(number), self.copy(&self.second, &self.first, number));
        }
        for (name, service) in services.iter_mut() {
            // The console lists the present nodes, and the system its initial members.
            let is_of_system = system_of(name) == system_of(self.prefix);
            let count = if is_of_system { listed } else { size.nodes };
            let settings = service.get_mut("environment").and_then(Value::as_object_mut);
            for value in settings.into_iter().flat_map(Map::values_mut) {
                self.resize_list(value, count);
            }
            match (number_of(name, self.prefix), &scaling.join) {
                (None, _) => self.resize_dependencies(service, size.nodes),
                (Some(number), _) if number > size.nodes => service["x-removed"] = true.into(),
                (Some(number), Some(setting)) if number > listed => {
                    self.let_join(service, name, setting, listed);
                }
                (Some(_), _) => (),
            }
        }
    }

    /// Copies one of node 2's values for an added node. `first` is node 1's corresponding value.
    fn copy(&self, second: &Value, first: &Value, number: u32) -> Value {
        match second {
            _ if second == first => second.clone(),
            Value::String(text) => self.renumber(text, number).into(),
            Value::Array(items) => {
                let items = items.iter().enumerate();
                items.map(|(index, item)| self.copy(item, &first[index], number)).collect()
            }
            Value::Object(entries) => {
                let entry = |(key, value): (&String, _)| {
                    (key.clone(), self.copy(value, &first[key], number))
                };
                entries.iter().map(entry).collect::<Map<_, _>>().into()
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => second.clone(),
        }
    }

    /// Replaces node 2's number and ports with those of an added node.
    fn renumber(&self, text: &str, number: u32) -> String {
        let ports = self.second["ports"].as_array().into_iter().flatten();
        let defaults =
            ports.filter_map(|port| port.as_str()?.rsplit(":-").next()?.split('}').next());
        let further = (0..).map(|index| self.base_port + number + index * PORT_STEP);
        let replacements: BTreeMap<_, _> = defaults.zip(further).chain([("2", number)]).collect();
        let characters: Vec<_> = text.chars().collect();
        let words = characters.chunk_by(|one, next| one.is_ascii_digit() == next.is_ascii_digit());
        let replace = |word: String| replacements.get(&*word).map_or(word, u32::to_string);
        words.map(String::from_iter).map(replace).collect()
    }

    /// Gives a list such as `1=raft-1:50071, 2=raft-2:50072` the first `count` nodes. Other values
    /// stay as they are.
    fn resize_list(&self, value: &mut Value, count: u32) {
        let number = |entry: &str| {
            let (host, _) = entry.rsplit('=').next()?.split_once(':')?;
            number_of(host, self.prefix)
        };
        let Some(list) = value.as_str() else { return };
        let entries: Vec<_> = list.split(',').map(str::trim).collect();
        let find = |wanted| entries.iter().find(|entry| number(entry) == Some(wanted));
        if find(1).is_none() {
            return;
        }
        let Some(second) = find(2) else { return };
        let kept = entries.iter().filter(|entry| number(entry).is_none_or(|node| node <= count));
        let further =
            (self.written.len() as u32 + 1..=count).map(|node| self.renumber(second, node));
        let resized: Vec<_> = kept.map(|entry| (*entry).to_owned()).chain(further).collect();
        *value = resized.join(", ").into();
    }

    /// Lets a service that depends on node 2 depend on all nodes in the same way.
    fn resize_dependencies(&self, service: &mut Value, count: u32) {
        let dependencies = service.get_mut("depends_on").and_then(Value::as_object_mut);
        let Some(dependencies) = dependencies else { return };
        let Some(condition) = dependencies.get(&self.name(2)).cloned() else { return };
        dependencies.retain(|name, _| number_of(name, self.prefix).is_none());
        dependencies.extend((1..=count).map(|number| (self.name(number), condition.clone())));
    }

    /// Lets a node join the initial members. It depends on them, so that it stops before them and
    /// still finds a majority that lets it leave.
    fn let_join(&self, service: &mut Value, name: &str, setting: &str, initial: u32) {
        let published = service["ports"][0].as_str().unwrap_or_default();
        let port = published.rfind("${").map_or("", |start| &published[start..]);
        service["environment"][setting] = format!("{name}:{port}").into();
        let condition = json!({ "condition": "service_started", "required": false });
        let members = (1..=initial).map(|number| (self.name(number), condition.clone()));
        service["depends_on"] = members.collect::<Map<_, _>>().into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_types_change_only_with_the_format() {
        testing::samples::Schema::of::<Size>().assert_is_format(Size::FORMAT);
    }
}
