//! Uploads a file, lists the files of the server, and downloads the file again.
//!
//! ```sh
//! ensemble up transfer --detach
//! cargo run -p transfer --example transfer_client
//! ```

use std::fs;
use std::time::Duration;

use transfer::client::{Addresses, Client, GetOptions};

fn main() -> anyhow::Result<()> {
    let client = Client::new(Addresses::resolve("127.0.0.1:12300")?, Duration::from_secs(10));
    let directory = tempfile::tempdir()?;
    let original = directory.path().join("original.txt");
    fs::write(&original, "hello over UDP")?;

    // The callback receives the progress, and returns whether to continue.
    let summary = client.put_path(&original, "example.txt", false, &mut |_| true)?;
    println!("sent {} bytes", summary.bytes);

    for entry in client.list("")? {
        println!("the server has {} ({} bytes)", entry.name, entry.size);
    }

    client.get("example.txt", directory.path(), GetOptions::default(), &mut |_| true)?;
    println!("received: {}", fs::read_to_string(directory.path().join("example.txt"))?);
    Ok(())
}
