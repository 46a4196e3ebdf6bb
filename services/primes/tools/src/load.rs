//! `ensemble primes load`: clients with large numbers keep the pool busy, while those with small
//! numbers get their responses at once.

use std::time::Duration;

use anyhow::ensure;
use command::{Failure, Load, LoadClient, Session};
use primes::client::Client;

pub(crate) async fn run(load: Load, session: &Session) -> Result<(), Failure> {
    let address = session.other_address("primes", "port").await?;
    // Shows that a silent client occupies no worker.
    let _silent = Client::connect(&address, session.deadline()).await?;
    let client =
        |index| Generator { address: address.clone(), is_small: index % 4 == 3, connection: None };
    load.run(session, client).await
}

struct Generator {
    address: String,
    is_small: bool,
    /// `None` after an error, because a late response would be mistaken for the next one.
    connection: Option<Client>,
}

impl LoadClient for Generator {
    fn kind(&self) -> &'static str {
        if self.is_small { "small" } else { "large" }
    }

    async fn request(&mut self, work_ms: u64) -> anyhow::Result<()> {
        let mut client = match self.connection.take() {
            Some(client) => client,
            // The load applies the deadline.
            None => Client::connect(&self.address, Duration::MAX).await?,
        };
        let (line, expected) = if self.is_small {
            ("15492781".to_owned(), "is prime")
        } else {
            (format!("18446744073709551629 sleep={work_ms}"), "is probably prime")
        };
        let response = client.request(&line).await?;
        ensure!(response == expected, "'{line}' got the response {response:?}");
        self.connection = Some(client);
        Ok(())
    }
}
