//! Creates the client that the commands, `ensemble scale` and the fault test all use.

use std::time::Duration;

use chassis::client::channel::Connector;
use command::Frontend;
use tasks::TokenSource;
use tasks::client::Client;

/// Creates a client of these masters, with the API token from the frontend's settings.
pub(crate) fn connect(
    frontend: &dyn Frontend,
    masters: &[String],
    deadline: Duration,
) -> anyhow::Result<Client> {
    let (connector, token) = credentials(frontend)?;
    Client::new(connector, masters, deadline, token.as_deref())
}

/// Returns the connector and the API token.
pub(crate) fn credentials(frontend: &dyn Frontend) -> anyhow::Result<(Connector, Option<String>)> {
    let token = TokenSource::from_settings(|name| frontend.setting(name)).read()?;
    Ok((frontend.connector().clone(), token))
}
