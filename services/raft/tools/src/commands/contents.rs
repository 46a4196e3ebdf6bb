//! The part of `ensemble raft check` that compares the nodes' keys. The other checks see only terms
//! and indexes, which can agree even though the contents don't.

use std::collections::BTreeMap;
use std::time::Duration;

use command::{Failure, INCONCLUSIVE, Session, VIOLATED};
use proto::etcdserverpb::HashKvRequest;
use raft::client::Client;
use tokio::time::{Instant, sleep};

use super::status::{Row, request_statuses};

/// How long the comparison is retried, without `--timeout`.
const DEADLINE: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Fails if two ready nodes have different keys. If some could not be compared, returns the failure
/// with which the check must end unless it finds a violation.
pub(super) async fn compare(
    session: &Session,
    client: &Client,
    rows: &[Row],
) -> Result<Option<Failure>, Failure> {
    let is_ready = |row: &&Row| row.status.as_ref().is_some_and(|status| status.problem.is_empty());
    let ready = rows.iter().filter(is_ready).map(|row| (row.node, row.address.clone()));
    let ready: Vec<_> = ready.collect();
    if ready.len() < 2 {
        return Ok(None);
    }
    // A busy node may compact the revision before it is asked, or before another has reached it.
    let deadline = Instant::now() + session.timeout().unwrap_or(DEADLINE);
    loop {
        let mut rows = request_statuses(client, ready.clone()).await;
        rows.sort_by_key(|row| row.node);
        compare_revisions(&rows)?;
        let doubts = compare_hashes(client, &rows).await?;
        if doubts.is_empty() {
            return Ok(None);
        }
        if deadline <= Instant::now() {
            let failure = Failure::new(format!("inconclusive:\n{}", doubts.join("\n")));
            let remedy = "run it again when `ensemble raft status` shows that all nodes have \
                          caught up; with TLS, use an admin's certificate";
            return Ok(Some(failure.remedy(remedy).code(INCONCLUSIVE)));
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Fails if two nodes have applied the same entries, but have reached different revisions.
fn compare_revisions(rows: &[Row]) -> Result<(), Failure> {
    let mut by_applied = BTreeMap::new();
    for status in rows.iter().filter_map(|row| row.status.as_ref()) {
        let first = *by_applied.entry(status.applied).or_insert(status);
        if first.revision != status.revision {
            return Err(divergence(format!(
                "the nodes have different keys after entry {}: node {} is at revision {}, but node \
                 {} is at revision {}",
                status.applied, first.id, first.revision, status.id, status.revision
            )));
        }
    }
    Ok(())
}

/// Fails if two nodes have different keys at the latest revision that all have reached. Returns a
/// sentence for each node that could not be compared.
async fn compare_hashes(client: &Client, rows: &[Row]) -> Result<Vec<String>, Failure> {
    let revisions = rows.iter().filter_map(|row| Some(row.status.as_ref()?.revision));
    let revision = revisions.min().unwrap_or_default();
    let mut by_hash = BTreeMap::<u32, Vec<&str>>::new();
    let mut doubts = Vec::new();
    for Row { address, status, .. } in rows {
        if status.is_none() {
            doubts.push(format!("cannot compare the keys of {address}: it stopped responding"));
            continue;
        }
        match client.send_to(address, HashKvRequest { revision }).await {
            Ok(response) => by_hash.entry(response.hash).or_default().push(address),
            Err(error) => doubts.push(format!(
                "cannot compare the keys of {address} at revision {revision}: {error}"
            )),
        }
    }
    if by_hash.len() <= 1 {
        return Ok(doubts);
    }
    let groups: Vec<_> = by_hash.values().map(|addresses| addresses.join(", ")).collect();
    let groups = groups.join(" | ");
    Err(divergence(format!("the nodes have different keys at revision {revision}: {groups}")))
}

fn divergence(reason: String) -> Failure {
    let remedy = "decide which data to keep, and remove and wipe the other nodes";
    Failure::new(reason).remedy(remedy).code(VIOLATED)
}
