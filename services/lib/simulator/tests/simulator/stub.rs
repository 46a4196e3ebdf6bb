//! A toy protocol that executes its requests and records its other inputs.

use std::time::Duration;

use protocol::{Input, NodeId, Outbox, Protocol};

#[derive(Debug, Default)]
pub(crate) struct Stub {
    inputs: Vec<String>,
    records: Vec<u32>,
}

impl Stub {
    pub(crate) fn new(_: NodeId, records: Vec<u32>, _: u64) -> Self {
        Self { inputs: Vec::new(), records }
    }

    /// Returns all inputs since the last start except requests, with the time in milliseconds.
    pub(crate) fn inputs(&self) -> &[String] {
        &self.inputs
    }

    /// Returns the records that it was started with.
    pub(crate) fn records(&self) -> &[u32] {
        &self.records
    }
}

impl Protocol for Stub {
    type Message = u32;
    type Timer = char;
    type Request = fn(&mut Outbox<Self>);
    type Notification = u32;
    type Record = u32;
    type View = ();

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        match input {
            Input::Request(action) => action(out),
            Input::Start
            | Input::Message(..)
            | Input::Unreachable(_)
            | Input::Transferring(_)
            | Input::Synced(_)
            | Input::Timeout(_) => {
                self.inputs.push(format!("{} {input:?}", now.as_millis()));
            }
        }
    }

    fn view(&self) {}
}
