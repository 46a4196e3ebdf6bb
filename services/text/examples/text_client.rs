//! Reverses and splits a text, and tests numbers for primality, with the typed client.
//!
//! ```sh
//! ensemble up text --detach
//! cargo run -p text --example text_client
//! ```

use std::time::Duration;

use chassis::client::channel::Connector;
use text::client::Client;

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    // With several addresses, the client retries on the next server when one fails.
    let addresses = ["127.0.0.1:5560".to_owned()];
    let client = Client::new(Connector::new(None), &addresses, Duration::from_secs(5))?;

    println!("{}", client.reverse("noël").await?);
    println!("{:?}", client.split("a,b,c", ",").await?);

    let numbers = [2, 10, 5555, 14_563];
    for (number, is_prime) in numbers.iter().zip(client.are_prime(&numbers).await?) {
        println!("{number} is prime: {is_prime}");
    }
    Ok(())
}
