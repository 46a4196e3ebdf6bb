//! A toy protocol that executes its requests and records its other inputs.

use std::time::Duration;

use protocol::{Input, NodeId, Outbox, Protocol};

#[derive(Debug, Default)]
pub(crate) struct Puppet {
    seen: Vec<String>,
    records: Vec<u32>,
}

impl Puppet {
    pub(crate) fn new(_: NodeId, records: Vec<u32>, _: u64) -> Self {
        Self { seen: Vec::new(), records }
    }

    /// Returns all inputs since the last start except requests, with the time in milliseconds.
    pub(crate) fn seen(&self) -> &[String] {
        &self.seen
    }

    /// Returns the records that it was started with.
    pub(crate) fn records(&self) -> &[u32] {
        &self.records
    }
}

impl Protocol for Puppet {
    type Message = u32;
    type Timer = char;
    type Request = fn(&mut Outbox<Self>);
    type Notification = u32;
    type Record = u32;
    type View = ();

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        match input {
            Input::Request(pull) => pull(out),
            Input::Start | Input::Message(..) | Input::Unreachable(_) | Input::Timeout(_) => {
                self.seen.push(format!("{} {input:?}", now.as_millis()));
            }
        }
    }

    fn view(&self) {}
}
