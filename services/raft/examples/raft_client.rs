//! Writes, reads and watches a key with the typed client.
//!
//! ```sh
//! ensemble up raft --detach
//! cargo run -p raft --example raft_client
//! ```

use chassis::client::channel::Connector;
use proto::etcdserverpb::{PutRequest, RangeRequest, WatchCreateRequest};
use raft::client::{Client, Options, prefix_end};

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    // Any nodes will do: the client finds the leader, and follows it when it changes.
    let nodes = ["127.0.0.1:50071", "127.0.0.1:50072", "127.0.0.1:50073"];
    let client = Client::new(Connector::new(None), nodes, Options::default())?;
    let key = "example/".into();
    let range_end = prefix_end(b"example/");
    let mut watch = client.watch(WatchCreateRequest { key, range_end, ..<_>::default() }).await?;

    // A session executes the put only once, even if the client has to retry it.
    let mut session = client.session();
    let put = PutRequest { key: "example/color".into(), value: "blue".into(), ..<_>::default() };
    println!("put at revision {}", session.send(put).await?.header.unwrap_or_default().revision);
    session.close().await?;

    // The read is linearizable, so it sees the put on whichever node serves it.
    let get = RangeRequest { key: "example/color".into(), ..<_>::default() };
    for item in client.send_to_any(get).await?.kvs {
        println!("read {}", String::from_utf8_lossy(&item.value));
    }

    let changed = watch.next().await?.kv.unwrap_or_default();
    println!("watched a change at revision {}", changed.mod_revision);
    Ok(())
}
