//! `ensemble raft lease`: keys that are deleted when their owner is gone.

use std::time::Duration;

use clap::Subcommand;
use command::{Failure, Session};
use proto::ensemble::raft::v1 as pb;
use serde_json::json;
use tokio::time::{Instant, sleep_until};

use super::{failure, seconds, send_in_session};
use crate::client::{Client, Error};

const RETRY_DELAY: Duration = Duration::from_millis(50);

#[derive(Debug, Subcommand)]
#[command(after_help = "Keys that are put with a lease are deleted when it ends.

Examples:
  ensemble raft lease grant 30
  ensemble raft put lock me --if-absent --lease 17
  ensemble raft lease keep 17")]
pub(super) enum Leases {
    /// Start a lease
    Grant {
        /// Its time to live, 0.1 to 86,400
        #[arg(value_parser = seconds)]
        seconds: f64,
    },
    /// Renew a lease until Ctrl-C; exit with 1 if it expires or is revoked
    Keep {
        /// The lease
        id: u64,
        /// Renew it once and return
        #[arg(long)]
        once: bool,
    },
    /// Revoke a lease and delete its keys
    Revoke {
        /// The lease
        id: u64,
    },
    /// Show the remaining time of a lease
    Show {
        /// The lease
        id: u64,
    },
}

impl Leases {
    pub(super) async fn run(self, session: &Session, client: &Client) -> Result<(), Failure> {
        match self {
            Self::Grant { seconds } => {
                let ttl_ms = Duration::from_secs_f64(seconds).as_micros().div_ceil(1000) as u64;
                let request = pb::GrantLeaseRequest { ttl_ms, ..<_>::default() };
                let granted = send_in_session(client, request).await.map_err(failure("grant"))?;
                print_lease(session, granted.lease, granted.ttl_ms).await;
            }
            Self::Keep { id, once } => {
                let ttl_ms = renew(client, id).await.map_err(failure("keep"))?;
                if once {
                    print_lease(session, id, ttl_ms).await;
                    return Ok(());
                }
                let response = json!({ "id": id, "ttl_ms": ttl_ms });
                session.respond(format!("lease {id} is kept alive"), response).await;
                keep_alive(client, id, Duration::from_millis(ttl_ms)).await;
                return Err(Failure::new(format!("lease {id} has ended")));
            }
            Self::Revoke { id } => {
                let request = pb::RevokeLeaseRequest { lease: id, ..<_>::default() };
                let keys = send_in_session(client, request).await.map_err(failure("revoke"))?.keys;
                let text = format!("lease {id} has ended; keys deleted: {keys}");
                session.respond(text, json!({ "done": true, "keys": keys })).await;
            }
            Self::Show { id } => {
                let request = pb::GetLeaseRequest { lease: id, ..<_>::default() };
                let lease = client.send(request).await.map_err(failure("show"))?;
                let pb::GetLeaseResponse { ttl_ms, left_ms, keys } = lease;
                let [left, ttl] = [left_ms, ttl_ms].map(|ms| ms as f64 / 1e3);
                let text = format!("lease {id}: {left} of {ttl} s left; keys: {keys}");
                let response = json!({ "ttl_ms": ttl_ms, "left_ms": left_ms, "keys": keys });
                session.respond(text, response).await;
            }
        }
        Ok(())
    }
}

async fn print_lease(session: &Session, id: u64, ttl_ms: u64) {
    let text = format!("lease {id} ends in {} s", ttl_ms as f64 / 1e3);
    session.respond(text, json!({ "id": id, "ttl_ms": ttl_ms })).await;
}

/// Renews a lease, and returns its time to live in milliseconds.
async fn renew(client: &Client, lease: u64) -> Result<u64, Error> {
    let request = pb::KeepLeaseAliveRequest { lease, ..<_>::default() };
    Ok(client.send(request).await?.ttl_ms)
}

/// Renews a lease until it has expired or was revoked.
async fn keep_alive(client: &Client, lease: u64, ttl: Duration) {
    let client = client.with_deadline(ttl * 2 / 3);
    let mut next = Instant::now() + ttl / 3;
    loop {
        sleep_until(next).await;
        next = Instant::now() + ttl / 3;
        match renew(&client, lease).await {
            Ok(_) => (),
            Err(Error::NoLease(_)) => return,
            // The lease may still exist, because the store's clock stops while there is no leader.
            Err(_) => next = Instant::now() + RETRY_DELAY,
        }
    }
}
