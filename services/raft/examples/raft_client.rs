//! Writes, reads and watches a key with the typed client.
//!
//! ```sh
//! ensemble up raft --detach
//! cargo run -p raft --example raft_client
//! ```

use chassis::client::channel::Connector;
use proto::ensemble::raft::v1::{GetRequest, PutRequest};
use raft::client::{Client, Options};

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    // Any nodes will do: the client finds the leader, and follows it when it changes.
    let nodes = ["127.0.0.1:50071", "127.0.0.1:50072", "127.0.0.1:50073"];
    let client = Client::new(Connector::new(None), nodes, Options::default())?;
    let mut watch = client.watch("example/", None).await?;

    // A session executes the put only once, even if the client has to retry it.
    let mut session = client.session();
    let put = PutRequest { key: "example/colour".into(), value: "blue".into(), ..<_>::default() };
    println!("put at version {}", session.send(put).await?.version);
    session.close().await?;

    // The read is linearizable, so it sees the put on whichever node serves it.
    let get = GetRequest { key: "example/colour".into(), ..<_>::default() };
    if let Some(item) = client.send_to_any(get).await?.item {
        println!("read {}", String::from_utf8_lossy(&item.value));
    }

    println!("watched a change at version {}", watch.next().await?.version);
    Ok(())
}
