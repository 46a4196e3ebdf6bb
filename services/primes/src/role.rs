//! The role `primes-server`.

use std::net::SocketAddr;

use chassis::{Chassis, Environment, Role, Services, Settings as _};

use crate::server::Server;

chassis::settings! {
    /// The settings of a primes server.
    struct Settings from "PRIMES_" {
        /// The TCP port that clients connect to.
        port: u16 = "5555",
        /// The port for health checks, metrics and observers. If you leave this unset and the
        /// default port is in use, the server picks a free one, so that several servers can run on
        /// one machine.
        side_port: u16 = "50132",
        /// The IP address or host name on which both ports listen.
        host: String = "127.0.0.1",
        /// The name under which this node appears in the console.
        id: String = "1",
        /// The number of threads that test numbers larger than 64 bits.
        workers: usize = "2" in 1..=4096,
    }
}

/// The primes server.
pub static SERVER: Role = Role {
    name: "primes-server",
    about: "Tests numbers for primality over TCP.",
    variables: (Settings::PREFIX, Settings::VARIABLES),
    arguments: &["PRIMES_PORT"],
    address: |environment| address(environment, |settings| settings.side_port),
    other_addresses: |environment| Ok(vec![address(environment, |settings| settings.port)?]),
    start: |chassis| Box::pin(serve(chassis)),
};

/// Every role of this system.
pub static ROLES: &[&Role] = &[&SERVER];

fn address(environment: &Environment, port: fn(&Settings) -> u16) -> anyhow::Result<SocketAddr> {
    let settings: Settings = environment.read()?;
    chassis::resolve(&format!("{}:{}", settings.host, port(&settings)), "the primes server")
}

async fn serve(mut chassis: Chassis) -> anyhow::Result<()> {
    let settings: Settings = chassis.environment.read()?;
    let uses_default_side_port =
        chassis.environment.get("PRIMES_SIDE_PORT").is_none() && chassis.common.listen.is_none();
    if uses_default_side_port {
        chassis.listen_on_any_port().await?;
    }
    let address = address(&chassis.environment, |settings| settings.port)?;
    let server = Server::new(&chassis, settings.port, settings.workers);
    let clients = server.clone();
    let serve = move |stream, client| clients.clone().serve(stream, client);
    let work = chassis.listen_tcp("clients", address, serve).await?;
    let view = move || server.view();
    chassis.serve_view_beside(&settings.id, Services::default(), view, work).await
}
