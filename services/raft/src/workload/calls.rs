//! What all clients of the workload share: their connection, the recording of a call, and retries.

use std::time::Duration;

use fault_test::{Client, Operation, Violation};
use proto::ensemble::raft::v1 as pb;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::client::{self, Error, Options};

/// How long each of the final steps retries, with a margin for a busy machine.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The deadline of a call that is not meant to be interrupted by a fault.
const LONG_DEADLINE: Duration = Duration::from_secs(5);
/// One second, in the unit of the history.
pub(super) const SECOND_US: u64 = 1_000_000;

/// Creates a client of all nodes.
pub(super) fn connect(client: &Client) -> Result<client::Client, Error> {
    let options = Options { deadline: client.deadline(), ..Options::default() };
    client::Client::new(client.connector(), client.addresses("raft"), options)
}

/// Creates a client whose calls succeed even on a busy machine.
pub(super) fn connect_with_long_deadline(client: &Client) -> Result<client::Client, Error> {
    Ok(connect(client)?.with_deadline(LONG_DEADLINE))
}

/// Records a call as an operation. Returns its response if it succeeds.
pub(super) async fn record<T>(
    client: &Client,
    name: &'static str,
    input: Value,
    call: impl Future<Output = Result<T, Error>>,
    to_json: impl FnOnce(&T) -> Value,
) -> Option<T> {
    let operation = client.begin(name, input);
    let result = call.await;
    match &result {
        Ok(response) => operation.succeeded(to_json(response)),
        Err(error) if error.may_have_been_executed() => operation.unknown(error),
        Err(error) => operation.failed(error),
    }
    result.ok()
}

/// Waits until a node has applied everything that was acknowledged so far. Returns its applied
/// index.
pub(super) async fn catch_up(store: &client::Client, address: &str) -> Result<u64, Error> {
    // A node serves a linearizable read from its own copy, and any key will do.
    let read = pb::GetRequest { key: "test".into(), ..<_>::default() };
    Ok(store.send_to(address, read).await?.applied)
}

/// The retries of one final step.
pub(super) struct Retries {
    deadline: Instant,
}

impl Retries {
    pub(super) fn new() -> Self {
        Self { deadline: Instant::now() + RETRY_TIMEOUT }
    }

    /// Waits before the next attempt. Returns false if the time is over.
    pub(super) async fn wait(&self) -> bool {
        sleep(RETRY_INTERVAL).await;
        Instant::now() < self.deadline
    }
}

/// Returns a numeric field of an input or a response; 0 if it is missing.
pub(super) fn number(value: &Value, field: &str) -> u64 {
    value[field].as_u64().unwrap_or_default()
}

/// Converts a key or a value for the history.
pub(super) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Returns the version at which a put or a delete has changed its key, if it was acknowledged.
pub(super) fn changed_version(operation: &Operation) -> Option<u64> {
    let response = operation.response()?;
    // The deletion of a key that does not exist changes nothing.
    let is_change =
        operation.name == "put" || (operation.name == "delete" && response["previous"].is_u64());
    response["version"].as_u64().filter(|_| is_change)
}

/// Creates a violation that these operations show.
pub(super) fn violation(reason: String, operations: impl Into<Vec<usize>>) -> Violation {
    Violation { reason, operations: operations.into() }
}
