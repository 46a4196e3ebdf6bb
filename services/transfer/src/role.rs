//! The `transfer-server` role.

use std::path::Path;

use anyhow::{Context as _, ensure};
use chassis::telemetry::{Requests, view_metrics};
use chassis::{Chassis, Environment, Role, Services, Settings as _};

use crate::partial::ResumeLimit;
use crate::server::{COUNTERS, Limits, Server};
use crate::wire::PROTOCOL;

/// The minimum length of a key, so that it cannot be guessed.
const MIN_KEY_LENGTH: usize = 16;

chassis::settings! {
    /// The settings of a transfer server.
    struct Settings from "TRANSFER_" {
        /// The UDP address that clients connect to, as `host:port`. A port alone means that port on
        /// 127.0.0.1.
        address: String = "12300",
        /// The address for health checks, metrics and gRPC reflection, as `host:port`.
        side_address: String = "127.0.0.1:50131",
        /// The name under which this node appears in the console.
        id: String = "1",
        /// The directory that holds the files. It is created if it doesn't exist.
        directory: String = "transfer-files",
        /// A pre-shared key of at least 16 characters that encrypts and authenticates all
        /// transfers. Without a key, legacy clients can connect, but anyone on the network path can
        /// read the files, so the server listens only on private addresses.
        key: Option<String> = "",
        /// The maximum number of concurrent transfers.
        sessions: usize = "64" in 1..,
        /// The size of the largest file that a client may send, in MiB.
        size_mib: u64 = "65536",
        /// The maximum rate of each transfer, in KiB per second. There is no limit by default.
        rate_kib: Option<u64> = "" in 1..,
        /// How much disk space the server leaves free, in MiB.
        reserve_mib: u64 = "256",
        /// The maximum number of interrupted transfers to keep for `--resume`. Each one is kept for
        /// a day.
        resume_files: usize = "64",
        /// The maximum disk space that interrupted transfers may use in total, in MiB.
        resume_mib: u64 = "16384",
    }
}

/// The transfer server.
pub static SERVER: Role = Role {
    name: "transfer-server",
    about: "Receives and sends files over UDP.",
    variables: (Settings::PREFIX, Settings::VARIABLES),
    arguments: &["TRANSFER_ADDRESS"],
    address: |environment| {
        let settings: Settings = environment.read()?;
        chassis::resolve(&settings.side_address, "the transfer server's side port")
    },
    other_addresses: |environment| Ok(vec![address(environment)?]),
    start: |chassis| Box::pin(serve(chassis)),
};

/// Every role of the file transfer.
pub static ROLES: &[&Role] = &[&SERVER];

fn address(environment: &Environment) -> anyhow::Result<std::net::SocketAddr> {
    let address = environment.read::<Settings>()?.address;
    let address = match address.parse::<u16>() {
        Ok(port) => format!("127.0.0.1:{port}"),
        Err(_) => address,
    };
    chassis::resolve(&address, "the transfer server")
}

/// Checks a key from a setting or a file.
///
/// # Errors
///
/// The key is too short.
pub fn check_key(key: &str) -> anyhow::Result<()> {
    let length = key.chars().count();
    ensure!(
        MIN_KEY_LENGTH <= length,
        "TRANSFER_KEY must have at least {MIN_KEY_LENGTH} characters, but has {length}; you can \
         generate one with `openssl rand -hex 16`"
    );
    Ok(())
}

async fn serve(mut chassis: Chassis) -> anyhow::Result<()> {
    let settings: Settings = chassis.environment.read()?;
    // Clients trim the key too: a file with a secret often ends with a newline.
    let key = settings.key.as_deref().map(|key| key.trim().to_owned());
    key.as_deref().map_or(Ok(()), check_key)?;
    let address = address(&chassis.environment)?;
    let protection = "a key; set TRANSFER_KEY";
    let (socket, users) = chassis.bind_udp("files over UDP", address, key.is_some(), protection)?;
    let limits = Limits {
        sessions: settings.sessions,
        size: settings.size_mib.saturating_mul(1 << 20),
        rate: settings.rate_kib.map(|rate| rate.saturating_mul(1 << 10)),
        reserve: settings.reserve_mib.saturating_mul(1 << 20),
        resume: ResumeLimit {
            files: settings.resume_files,
            bytes: settings.resume_mib.saturating_mul(1 << 20),
        },
    };
    let directory = Path::new(&settings.directory);
    let requests = Requests::new(&chassis.telemetry, PROTOCOL);
    let mut server = Server::new(socket, key, directory, limits, chassis.events.clone(), requests)?;
    server.users = users;
    if chassis.common.faults != chassis::FaultAccess::Off {
        server.apply_faults(chassis.faults.network());
    }
    let handle = server.handle();
    let mut shutdown = chassis.shutdown.clone();
    view_metrics(&chassis.telemetry.meter(), &[], &COUNTERS)(handle.clone());
    let view = handle.clone();
    let work = async move {
        let mut serving = tokio::task::spawn_blocking(|| server.run());
        tokio::select! {
            result = &mut serving => return result.context("the transfer thread failed")?,
            () = shutdown.requested() => handle.stop(),
        }
        serving.await.context("the transfer thread failed")?
    };
    chassis.serve_view_beside(&settings.id, Services::default(), move || view.view(), work).await
}
