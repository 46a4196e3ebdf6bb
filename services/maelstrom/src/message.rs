//! Messages, their addresses, and the lines of JSON that carry them.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::mistake::Mistake;
use crate::services;

/// The sender or the destination of a message, by its index among those of its kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Address {
    /// A process of the program under test.
    Node(usize),
    /// A client of the workload.
    Client(usize),
    /// A service such as `lin-kv`.
    Service(usize),
}

/// A message in flight.
#[derive(Clone, Debug)]
pub struct Envelope {
    /// Unique in a test. A duplicate has the id of its original.
    pub id: u64,
    /// The real sender. Faults apply to it.
    pub from: Address,
    /// The sender that the message names. A node that forwards a request may name the client.
    pub src: Address,
    /// The destination.
    pub to: Address,
    /// A JSON object, as the sender wrote it.
    pub body: Arc<str>,
    /// When it was sent, in microseconds since the start.
    pub sent_us: u64,
    /// When it is due, in microseconds since the start.
    pub due_us: u64,
}

/// The names of all addresses.
#[derive(Debug)]
pub struct Names {
    /// The names of the nodes.
    pub nodes: Vec<String>,
    clients: Vec<String>,
    addresses: BTreeMap<String, Address>,
}

#[derive(Deserialize)]
struct Line<'a> {
    #[serde(borrow)]
    src: Cow<'a, str>,
    #[serde(borrow)]
    dest: Cow<'a, str>,
    body: &'a RawValue,
}

/// The line with which a node ends a step, as in `{"step": {"wake_us": 100000}}`.
#[derive(Deserialize)]
pub(crate) struct StepLine<'a> {
    /// The id of the message that the node has handled.
    pub(crate) id: Option<u64>,
    /// The virtual time of the node's next timer.
    pub(crate) wake_us: Option<u64>,
    #[serde(borrow)]
    pub(crate) state: Option<&'a RawValue>,
    /// What the node has done that cannot be simulated, such as `opened a socket`.
    pub(crate) escape: Option<String>,
}

impl<'a> StepLine<'a> {
    /// Returns `None` for any other line.
    pub(crate) fn parse(line: &'a [u8]) -> Option<Self> {
        let inside = line.trim_ascii().strip_prefix(b"{")?.strip_suffix(b"}")?;
        let rest = inside.trim_ascii_start().strip_prefix(b"\"step\"")?;
        serde_json::from_slice(rest.trim_ascii_start().strip_prefix(b":")?).ok()
    }
}

impl Names {
    pub(crate) fn new(nodes: Vec<String>, clients: usize) -> Self {
        let clients: Vec<_> = (0..clients).map(|index| format!("c{index}")).collect();
        let mut addresses = BTreeMap::new();
        addresses.extend(nodes.iter().cloned().zip((0..).map(Address::Node)));
        addresses.extend(clients.iter().cloned().zip((0..).map(Address::Client)));
        let services = services::NAMES.map(str::to_owned);
        addresses.extend(services.into_iter().zip((0..).map(Address::Service)));
        Self { nodes, clients, addresses }
    }

    /// The name of an address.
    pub fn of(&self, address: Address) -> &str {
        match address {
            Address::Node(index) => &self.nodes[index],
            Address::Client(index) => &self.clients[index],
            Address::Service(index) => services::NAMES[index],
        }
    }

    /// The line that a node receives, with its line feed. No name needs escaping.
    pub fn line(&self, envelope: &Envelope) -> String {
        let Envelope { id, body, .. } = envelope;
        let src = self.of(envelope.src);
        let dest = self.of(envelope.to);
        format!("{{\"id\":{id},\"src\":\"{src}\",\"dest\":\"{dest}\",\"body\":{body}}}\n")
    }

    /// The line that a simulated node receives, which also has the virtual time. The runtimes rely
    /// on that being the last field.
    pub(crate) fn line_at(&self, envelope: &Envelope, now_us: u64) -> String {
        let line = self.line(envelope);
        let fields = line.strip_suffix("}\n").expect("a line is an object");
        format!("{fields},\"now_us\":{now_us}}}\n")
    }

    /// Returns the `src`, the `dest` and the body of a line that a node has written.
    pub(crate) fn parse<'a>(&self, line: &'a [u8]) -> Result<(Address, Address, &'a str), Mistake> {
        let text = || String::from_utf8_lossy(line).into_owned();
        // Serde also reads a struct from an array.
        let parsed = serde_json::from_slice::<Line>(line).ok().filter(|parsed| {
            line.trim_ascii_start().starts_with(b"{") && parsed.body.get().starts_with('{')
        });
        let Line { src, dest, body } = parsed.ok_or_else(|| malformed(line, text()))?;
        let Some(&src) = self.addresses.get(&*src) else {
            return Err(Mistake::UnknownSource { name: src.into_owned(), line: text() });
        };
        let Some(&dest) = self.addresses.get(&*dest) else {
            return Err(Mistake::UnknownDestination { name: dest.into_owned(), line: text() });
        };
        Ok((src, dest, body.get()))
    }
}

/// Finds out why a line is not a message.
fn malformed(bytes: &[u8], line: String) -> Mistake {
    let mut values = serde_json::Deserializer::from_slice(bytes).into_iter::<Value>();
    match values.next() {
        Some(Ok(Value::Object(_))) if values.next().is_some() => Mistake::SeveralInALine { line },
        Some(Ok(Value::Object(message))) if message.contains_key("step") => {
            let expected = "an object whose \"id\" and \"wake_us\", if any, are whole numbers";
            Mistake::MissingField { what: "a step line".to_owned(), field: "step", expected, line }
        }
        Some(Ok(Value::Object(message))) => {
            let lacks = |field| !message.get(field).is_some_and(Value::is_string);
            let (field, expected) = match (lacks("src"), lacks("dest")) {
                (true, _) => ("src", "the node's own id"),
                (_, true) => ("dest", "the id of a node, a client or a service"),
                _ => ("body", "an object"),
            };
            Mistake::MissingField { what: "a message".to_owned(), field, expected, line }
        }
        Some(Err(error)) if error.is_eof() && line.starts_with('{') => Mistake::Incomplete { line },
        _ if line.starts_with('{') => Mistake::InvalidJson { line },
        _ => Mistake::DebugPrint { line },
    }
}
