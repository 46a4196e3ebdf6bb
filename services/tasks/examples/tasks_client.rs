//! Submits a task, prints its output while it runs, and then prints its result.
//!
//! ```sh
//! ensemble up tasks --detach
//! cargo run -p tasks --example tasks_client
//! ```

use std::time::Duration;

use chassis::client::channel::Connector;
use tasks::client::Client;
use tasks::task::{Event, Spec};

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let masters = ["127.0.0.1:50061".to_owned()];
    // A master that was started with TASKS_TOKEN needs that token here.
    let token = None;
    let client = Client::new(Connector::new(None), &masters, Duration::from_secs(5), token)?;

    let spec = Spec { cmd: "echo hello world".into(), attempts: 3, ..Spec::default() };
    let id = client.submit(spec).await?;

    // Follows the latest attempt (0) until the task has finished.
    let mut events = client.follow(id, 0, false);
    while let Some(event) = events.next().await? {
        if let Event::Output(chunk) = event {
            print!("{}", String::from_utf8_lossy(&chunk.data));
        }
    }

    let task = client.show(id).await?.task;
    println!("task {id} {} on worker {}", task.state, task.worker);
    Ok(())
}
