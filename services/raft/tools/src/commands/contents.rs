//! The part of `ensemble raft check` that compares the nodes' keys. The other checks see only terms
//! and indexes, which can agree even though the contents don't.

use std::collections::BTreeMap;

use command::{Failure, Session, VIOLATED};
use proto::etcdserverpb::HashKvRequest;
use raft::client::Client;

use super::status::Row;

/// Fails if two ready nodes have different keys at a revision that both have reached.
pub(super) async fn compare(
    session: &Session,
    client: &Client,
    rows: &[Row],
) -> Result<(), Failure> {
    let responding = rows.iter().filter_map(|row| Some((&row.address, row.status.as_ref()?)));
    let ready: Vec<_> = responding.filter(|(_, status)| status.problem.is_empty()).collect();
    let Some(revision) = ready.iter().map(|(_, status)| status.revision).min() else {
        return Ok(());
    };
    let mut by_hash = BTreeMap::<u32, Vec<&str>>::new();
    for (address, status) in ready {
        match client.send_to(address, HashKvRequest { revision }).await {
            Ok(response) => by_hash.entry(response.hash).or_default().push(address),
            // The revision may have been compacted, or the certificate may lack the right to hash.
            Err(error) => {
                session
                    .progress(format!("cannot compare node {}'s keys: {error}", status.id))
                    .await;
            }
        }
    }
    if by_hash.len() <= 1 {
        return Ok(());
    }
    let groups: Vec<_> = by_hash.values().map(|addresses| addresses.join(", ")).collect();
    let reason =
        format!("the nodes have different keys at revision {revision}: {}", groups.join(" | "));
    let remedy = "decide which data to keep, and remove and wipe the other nodes";
    Err(Failure::new(reason).remedy(remedy).code(VIOLATED))
}
