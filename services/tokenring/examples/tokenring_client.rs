//! Acquires the distributed lock, works while it holds the lock, and releases it.
//!
//! ```sh
//! ensemble up tokenring --detach
//! cargo run -p tokenring --example tokenring_client
//! ```

use std::time::Duration;

use chassis::client::channel::Connector;
use tokenring::client::{Client, LockOptions};

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let addresses: Vec<_> = (50091..=50095).map(|port| format!("127.0.0.1:{port}")).collect();
    let client = Client::new(Connector::new(None), &addresses, Duration::from_secs(10))?;

    let options = LockOptions { label: "example".to_owned(), ..LockOptions::default() };
    let guard = client.lock(&options).await?;
    // Send the fencing token with every write, so that the resource can reject a former holder.
    println!("locked with fencing token {}", guard.fencing_token());

    let work = tokio::time::sleep(Duration::from_secs(1));
    tokio::select! {
        () = work => guard.unlock().await?,
        reason = guard.lost() => anyhow::bail!("the lock is lost: {reason}"),
    }
    println!("unlocked");
    Ok(())
}
