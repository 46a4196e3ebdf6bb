//! Part 6, fault tolerance: a process sends heartbeats while it works.

use std::convert::Infallible;
use std::time::Duration;

use chassis::client::CallError;
use chassis::client::channel::connect_tcp;
use chassis::telemetry::Span;
use chassis::{Flow, NetworkFaults, Services, advice, log_limited};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, sleep_until, timeout};
use tracing::warn;

use crate::Member;
use crate::client::{Client, Registration};

/// The heartbeat in the original spec (`docs/origin.md`).
pub(crate) const HEARTBEAT: &[u8] = b"Heartbeat";
/// The heartbeat interval in the original spec.
const MAX_INTERVAL: Duration = Duration::from_secs(3);
/// How long a stopping process waits for the registry.
const DEREGISTER_TIMEOUT: Duration = Duration::from_millis(500);

/// Registers a process, if there is a registry, and sends heartbeats until `work` completes.
/// `epoch` becomes the current epoch while the process is the active master, and is 0 otherwise.
/// The returned services are ready while the registry accepts the heartbeats.
pub fn send_during<A>(
    work: impl Future<Output = A>,
    registry: Option<Client>,
    member: Member,
    epoch: watch::Sender<u64>,
) -> (Services, impl Future<Output = A>) {
    let is_ready = watch::Sender::new(registry.is_none());
    let waiting = format!(
        "waits until the registry is up and no live process has its id; if the registry is \
         down, {}",
        advice::start("pipeline-registry", "pipeline-registry")
    );
    let services = Services::default().ready_while(is_ready.subscribe(), waiting);
    // Every future that wraps `work` reserves room for it again. In an unoptimized build, those
    // copies would overflow the main thread's stack on Windows.
    let work = Box::pin(work);
    let work = async move {
        let Some(registry) = registry else { return work.await };
        let mut registration = None;
        let heartbeats = send(&registry, &member, &mut registration, epoch, is_ready);
        let work = async {
            tokio::select! {
                result = work => result,
                never = heartbeats => match never {},
            }
        };
        // Heartbeats would fill the list of traces.
        let result = Span::unsampled().scope(work).await;
        if let Some(Registration { number, .. }) = registration {
            // If this fails, for example because the registry stops too, the registration expires.
            let leaving = Span::unsampled().scope(registry.deregister(&member.id, number));
            let _ = timeout(DEREGISTER_TIMEOUT, leaving).await;
        }
        result
    };
    (services, work)
}

/// Sends the original spec's heartbeats, each on a new connection. The registry never responds.
pub(crate) async fn send_to_legacy(registry: &str, network: NetworkFaults) -> Infallible {
    let mut interval = tokio::time::interval(MAX_INTERVAL);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        network.transmit(Flow::Outgoing).await;
        let sending = async { connect_tcp(registry).await?.write_all(HEARTBEAT).await };
        match timeout(MAX_INTERVAL, sending).await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(()) => log_limited!(INFO, "heartbeats", "sent a heartbeat to {registry}"),
            Err(error) => warn!(registry, %error, "heartbeat failed"),
        }
    }
}

async fn send(
    registry: &Client,
    member: &Member,
    registration: &mut Option<Registration>,
    epoch: watch::Sender<u64>,
    is_ready: watch::Sender<bool>,
) -> Infallible {
    let ttl = member.ttl();
    let mut interval = tokio::time::interval((ttl / 3).min(MAX_INTERVAL));
    loop {
        interval.tick().await;
        let sent = Instant::now();
        let response = match registration {
            None => registry.register(member).await,
            Some(Registration { number, .. }) => registry.renew(&member.id, *number).await,
        };
        is_ready.send_replace(response.is_ok());
        match response {
            Ok(renewed) => {
                *registration = Some(renewed);
                epoch.send_replace(renewed.epoch);
            }
            Err(error) => {
                warn!(%error, "heartbeat failed");
                if let CallError::Rejected(_) = error {
                    *registration = None;
                    epoch.send_replace(0);
                } else if member.role == "master" {
                    // Perhaps only the response was lost. A master that cannot receive lets its
                    // registration expire, because it would otherwise stay active and do nothing.
                    sleep_until(sent + ttl * 3 / 2).await;
                }
            }
        }
    }
}
