//! Writes a key at one member, and reads it at another.
//!
//! ```text
//! ensemble up gossip --detach
//! cargo run -p gossip --example gossip_client
//! ```

use std::time::Duration;

use chassis::client::AnyNode;
use chassis::client::channel::Connector;
use gossip::client::Client;

fn client(address: &str) -> anyhow::Result<Client> {
    AnyNode::new(Connector::new(None), &[address.to_owned()], Duration::from_secs(5)).map(Client)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let first = client("127.0.0.1:50101")?;
    let second = client("127.0.0.1:50102")?;

    // Returns when all members have received the update, or after one second.
    let spread = first.publish(Some("motd"), "Welcome back").await?;
    println!(
        "reached {} of {} members in {} rounds",
        spread.reached, spread.members, spread.rounds
    );

    // The map is eventually consistent, so a read may still miss the update.
    match second.get("motd").await? {
        Some(entry) => println!("node 2 has {:?}, written by node {}", entry.text, entry.author),
        None => println!("the update has not reached node 2 yet"),
    }
    Ok(())
}
