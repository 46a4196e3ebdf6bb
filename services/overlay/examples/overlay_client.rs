//! Counts the words of a text on all workers, and shows which part each of them processed.
//!
//! ```text
//! ensemble up overlay --detach
//! cargo run -p overlay --example overlay_client
//! ```

use std::time::Duration;

use chassis::client::channel::Connector;
use overlay::client::{Client, Operation, Part, Team};

const TIMEOUT: Duration = Duration::from_secs(5);

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let leader = Client::connect(&Connector::new(None), "127.0.0.1:50051", TIMEOUT).await?;

    // `Team::Unspecified` selects both teams.
    let payload = b"the quick brown fox jumps over the lazy dog\n".to_vec();
    let response =
        leader.forward(payload, Operation::WordCount, Team::Unspecified, TIMEOUT).await?;
    println!("lines, words, bytes: {}", response.result);

    for visit in &response.visits {
        if let Some(Part { offset, length }) = visit.part {
            println!("{} counted {length} bytes from offset {offset}", visit.process);
        }
    }
    // A failed process does not fail the request, but the result may be incomplete.
    for missing in &response.missing {
        println!("{} is missing: {}", missing.process, missing.reason);
    }
    Ok(())
}
