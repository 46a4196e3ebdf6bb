//! Workloads, which generate the clients' requests, validate the responses and check the history.
//!
//! A workload does no I/O. In the history, an operation's input holds the fields of its request,
//! plus a `"node"` field that names the node to which the request was sent. A final read also has
//! `"final": true`.

mod counter;
mod echo;
#[cfg(test)]
mod examples;
mod kafka;
mod lin_kv;
mod set;
mod transactions;
mod unique_ids;

use std::time::Duration;

use fault_test::{CheckResult, Figure, History};
pub use history::checkers::set::LostValue;
use rand::rngs::StdRng;
use serde_json::Value;

use crate::options::{Options, WorkloadName};

/// A request of a client.
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    /// Its `type`, such as `read`.
    pub name: &'static str,
    /// The rest of its body without `msg_id`, as an object.
    pub fields: Value,
}

/// The part of a response that is missing or has the wrong shape.
#[derive(Clone, Debug, PartialEq)]
pub struct Malformed {
    /// The name of the field, such as `messages`.
    pub field: &'static str,
    /// What it must be, such as `a list of the values that the node has received`.
    pub expected: &'static str,
}

/// What the checkers of a workload have found.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// One result for each guarantee.
    pub results: Vec<CheckResult>,
    /// The measurements of this workload.
    pub figures: Vec<Figure>,
    /// The value that a violation is about, so that its messages can be followed.
    pub lost: Option<LostValue>,
}

/// The clients and checkers of one test.
///
/// Clients are numbered from 0, and each has one request at a time. After the time limit all faults
/// are healed, and one more client for each node sends [`Self::final_request`] again and again,
/// until [`Self::has_converged`] or a timeout. The numbers of these clients follow the others.
pub trait Workload {
    /// The request that each node gets after `init`. It is not part of the history.
    fn setup(&self) -> Option<Request> {
        None
    }

    /// How long a client waits for a response.
    fn timeout(&self) -> Duration {
        Duration::from_secs(5)
    }

    /// Draws the next request of a client.
    fn request(&mut self, client: usize, random: &mut StdRng) -> Request;

    /// Returns what the history records of a successful response with this body.
    ///
    /// # Errors
    ///
    /// The body lacks a field, or one has the wrong shape.
    fn response(
        &mut self,
        client: usize,
        request: &Request,
        body: Value,
    ) -> Result<Value, Malformed>;

    /// Returns what the history records if an error with this code is a successful response, as
    /// when a read finds no key.
    fn response_from_error(&mut self, _request: &Request, _code: i64) -> Option<Value> {
        None
    }

    /// Notes that a request was turned away without any effect, as by a node that doesn't lead.
    fn on_rejection(&mut self, _request: &Request) {}

    /// The next final read of a client, or `None` if it has nothing more to read.
    fn final_request(&mut self, _client: usize) -> Option<Request> {
        None
    }

    /// Whether a repeated final read must not bring its node up to date with seq-kv, because asking
    /// often enough would then hide stale reads.
    fn checks_stale_reads(&self) -> bool {
        false
    }

    /// A number that rises while the final reads work through the keys. The timeout starts again
    /// whenever it does, so that a long history or a slow node leaves no key unread.
    fn final_progress(&self) -> u64 {
        0
    }

    /// The longest time between two rounds of final reads.
    fn final_interval(&self) -> Duration {
        Duration::from_millis(100)
    }

    /// Whether the final reads can stop. This is called after each round of them.
    fn has_converged(&self, _history: &History) -> bool {
        true
    }

    /// Checks the history.
    fn check(&self, history: &History) -> Findings;
}

/// Creates the workload that the options name.
pub fn new(options: &Options) -> Box<dyn Workload> {
    match options.workload {
        WorkloadName::Echo => Box::new(echo::Echo),
        WorkloadName::UniqueIds => Box::new(unique_ids::UniqueIds),
        WorkloadName::Broadcast | WorkloadName::GSet => set::new(options),
        WorkloadName::GCounter | WorkloadName::PnCounter => counter::new(options),
        WorkloadName::Kafka => kafka::new(options),
        WorkloadName::TxnRwRegister | WorkloadName::TxnListAppend => transactions::new(options),
        WorkloadName::LinKv => lin_kv::new(options),
    }
}
