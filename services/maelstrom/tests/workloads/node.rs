//! A node without I/O: it takes lines and ticks, and returns lines.

use std::any::Any;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};

/// The time between two calls of [`Node::tick`].
pub(crate) const TICK: Duration = Duration::from_millis(100);

#[derive(Clone, Deserialize)]
pub(crate) struct Message {
    pub(crate) src: String,
    pub(crate) body: Value,
}

impl Message {
    pub(crate) fn kind(&self) -> &str {
        self.body["type"].as_str().expect("a message has a type")
    }
}

/// What a node does after `init`.
pub(crate) trait Program {
    /// Is called on `init`, when the names and the disk are known.
    fn start(&mut self, _out: &mut Outbox) {}

    fn receive(&mut self, message: Message, out: &mut Outbox);

    fn tick(&mut self, _out: &mut Outbox) {}

    /// Is called after a kill, and returns what the node has written to its disk.
    fn into_disk(self: Box<Self>) -> Option<Box<dyn Any>> {
        None
    }
}

/// The names of the nodes, and the lines that this one has written.
#[derive(Default)]
pub(crate) struct Outbox {
    pub(crate) id: String,
    pub(crate) nodes: Vec<String>,
    pub(crate) lines: Vec<String>,
    /// What the previous process of this node has left.
    pub(crate) disk: Option<Box<dyn Any>>,
    /// Differs between the processes of a simulation.
    pub(crate) seed: u64,
    last_msg_id: u64,
}

impl Outbox {
    pub(crate) fn peers(&self) -> Vec<String> {
        self.nodes.iter().filter(|node| **node != self.id).cloned().collect()
    }

    pub(crate) fn send(&mut self, dest: &str, body: &Value) {
        self.lines.push(line(&self.id, dest, body));
    }

    /// Returns the `msg_id` of the request.
    pub(crate) fn request(&mut self, dest: &str, mut body: Value) -> u64 {
        self.last_msg_id += 1;
        body["msg_id"] = self.last_msg_id.into();
        self.send(dest, &body);
        self.last_msg_id
    }

    /// Adds the type unless the body has one.
    pub(crate) fn respond(&mut self, request: &Message, mut body: Value) {
        if body["type"].is_null() {
            body["type"] = format!("{}_ok", request.kind()).into();
        }
        body["in_reply_to"] = request.body["msg_id"].clone();
        self.send(&request.src, &body);
    }

    /// Keeps the `src`, so that the response goes to the client directly.
    pub(crate) fn forward(&mut self, dest: &str, request: &Message) {
        self.lines.push(line(&request.src, dest, &request.body));
    }
}

fn line(src: &str, dest: &str, body: &Value) -> String {
    format!(r#"{{"src":"{src}","dest":"{dest}","body":{body}}}"#)
}

pub(crate) struct Node {
    pub(crate) out: Outbox,
    pub(crate) program: Box<dyn Program>,
}

impl Node {
    pub(crate) fn new(program: impl Program + 'static) -> Self {
        Self { out: Outbox::default(), program: Box::new(program) }
    }

    pub(crate) fn receive(&mut self, line: &str) {
        let message: Message = serde_json::from_str(line).expect("the host writes messages");
        match message.kind() {
            "init" => {
                self.out.id = String::deserialize(&message.body["node_id"]).expect("an id");
                self.out.nodes = Vec::deserialize(&message.body["node_ids"]).expect("ids");
                self.program.start(&mut self.out);
                self.out.respond(&message, json!({}));
            }
            "topology" => self.out.respond(&message, json!({})),
            _ => self.program.receive(message, &mut self.out),
        }
    }

    pub(crate) fn tick(&mut self) {
        if !self.out.id.is_empty() {
            self.program.tick(&mut self.out);
        }
    }
}
