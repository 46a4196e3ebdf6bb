//! Correct ways to share a [`Machine`] among the nodes, and the mistakes that each one invites.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::machines::Machine;
use crate::node::{Message, Node, Outbox, Program};

/// Each node has its own state. It adds its name to each request as `node`.
pub(crate) fn local(machine: Machine) -> Node {
    Node::new(InMemory { machine, state: Value::Null, others: Others::Serve })
}

/// The first node has the state, and the others forward requests to it.
pub(crate) fn primary(machine: Machine) -> Node {
    Node::new(InMemory { machine, state: Value::Null, others: Others::Forward })
}

/// The first node has the state, and the others reject requests with error 11.
pub(crate) fn leader_only(machine: Machine) -> Node {
    Node::new(InMemory { machine, state: Value::Null, others: Others::Reject })
}

/// The first node has the state, and the others ignore requests.
pub(crate) fn silent_followers(machine: Machine) -> Node {
    Node::new(InMemory { machine, state: Value::Null, others: Others::Ignore })
}

/// Each node has its own state, and keeps it up to date through [`Gossip`].
pub(crate) fn gossip(machine: Machine) -> Node {
    Node::new(Gossip::new(machine))
}

/// Each node has its own state, and sends each write of a transaction in a message of its own.
pub(crate) fn write_by_write(machine: Machine) -> Node {
    Node::new(WriteByWrite { machine, state: Value::Null })
}

struct WriteByWrite {
    machine: Machine,
    state: Value,
}

impl Program for WriteByWrite {
    fn receive(&mut self, message: Message, out: &mut Outbox) {
        let response = (self.machine)(&mut self.state, &message.body);
        if message.kind() == "txn" {
            let steps = message.body["txn"].as_array().expect("steps");
            for write in steps.iter().filter(|step| step[0] == "w") {
                for peer in out.peers() {
                    out.send(&peer, &json!({ "type": "write", "txn": [write] }));
                }
            }
            out.respond(&message, response);
        }
    }
}

struct InMemory {
    machine: Machine,
    state: Value,
    others: Others,
}

/// What the nodes other than the first do with a request.
#[derive(Clone, Copy)]
enum Others {
    Serve,
    Forward,
    Reject,
    Ignore,
}

impl Program for InMemory {
    fn receive(&mut self, mut request: Message, out: &mut Outbox) {
        match if out.id == out.nodes[0] { Others::Serve } else { self.others } {
            Others::Serve => {
                request.body["node"] = out.id.as_str().into();
                out.respond(&request, (self.machine)(&mut self.state, &request.body));
            }
            Others::Forward => out.forward(&out.nodes[0].clone(), &request),
            Others::Reject => out.respond(&request, json!({ "type": "error", "code": 11 })),
            Others::Ignore => (),
        }
    }
}

/// Each node responds at once, and sends its updates to all others until they acknowledge them.
/// It adds a unique Lamport `timestamp` to each request.
pub(crate) struct Gossip {
    pub(crate) retries: bool,
    pub(crate) deduplicates: bool,
    machine: Machine,
    state: Value,
    clock: u64,
    seen: BTreeSet<u64>,
    /// The updates by peer and timestamp.
    unacknowledged: BTreeMap<String, BTreeMap<u64, Value>>,
}

impl Gossip {
    pub(crate) fn new(machine: Machine) -> Self {
        Self {
            retries: true,
            deduplicates: true,
            machine,
            state: Default::default(),
            clock: 0,
            seen: Default::default(),
            unacknowledged: BTreeMap::new(),
        }
    }

    fn on_request(&mut self, mut request: Message, out: &mut Outbox) {
        let count = out.nodes.len() as u64;
        let index = out.nodes.iter().position(|node| *node == out.id).expect("it is a node");
        self.clock = (self.clock / count + 1) * count + index as u64;
        request.body["timestamp"] = self.clock.into();
        out.respond(&request, (self.machine)(&mut self.state, &request.body));
        if request.kind() != "read" {
            for peer in out.peers() {
                let updates = self.unacknowledged.entry(peer).or_default();
                updates.insert(self.clock, request.body.clone());
            }
        }
    }

    fn on_gossip(&mut self, message: &Message, out: &mut Outbox) {
        for update in message.body["updates"].as_array().expect("updates") {
            let timestamp = update["timestamp"].as_u64().expect("a timestamp");
            self.clock = self.clock.max(timestamp);
            if self.seen.insert(timestamp) || !self.deduplicates {
                (self.machine)(&mut self.state, update);
            }
        }
        out.respond(message, json!({ "last": message.body["last"] }));
    }
}

impl Program for Gossip {
    fn receive(&mut self, message: Message, out: &mut Outbox) {
        match message.kind() {
            "gossip" => self.on_gossip(&message, out),
            "gossip_ok" => {
                let last = message.body["last"].as_u64().expect("a timestamp");
                let updates = self.unacknowledged.entry(message.src).or_default();
                updates.retain(|timestamp, _| last < *timestamp);
            }
            _ => self.on_request(message, out),
        }
    }

    fn tick(&mut self, out: &mut Outbox) {
        for (peer, updates) in &self.unacknowledged {
            if let Some((last, _)) = updates.last_key_value() {
                let updates: Vec<_> = updates.values().collect();
                out.request(peer, json!({ "type": "gossip", "updates": updates, "last": last }));
            }
        }
        if !self.retries {
            self.unacknowledged.clear();
        }
    }
}
