//! A client that changes the members and the leader, and the checks on the nodes' member lists.
//!
//! The client removes one voter, compacts the other members' logs, adds the node back as a learner,
//! and promotes it. The node can then catch up only through a snapshot, regardless of the settings.
//!
//! The client never starts a removal while a member is missing, and it bases each step on the
//! members that a node lists. The client can therefore repair the cluster after any lost request or
//! response.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fault_test::{CheckResult, Client, Failure, History, Outcome};
use pb::member::MemberRole;
use proto::ensemble::raft::v1 as pb;
use proto::etcdserverpb as etcd;
use raft::client::{self, Error, members};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::calls::{Retries, catch_up, connect, connect_with_long_deadline, record, violation};

/// A smaller cluster tolerates no faults after a removal, so it is changed only at the end.
const MIN_VOTERS: usize = 4;
/// The time for which the cluster stays complete.
const PAUSE: Duration = Duration::from_secs(1);
const STEP_INTERVAL: Duration = Duration::from_millis(100);
/// The time between two changes of the leader by this client. The check `raft/match-index`
/// needs a term that lasts for five seconds.
const LEADER_INTERVAL: Duration = Duration::from_secs(10);

/// The input of `list_members`.
#[derive(Serialize, Deserialize)]
struct ListRequest<'a> {
    node: &'a str,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_final: bool,
}

/// The response to `list_members`.
#[derive(Serialize, Deserialize)]
struct Members {
    /// The node that has listed them.
    id: u64,
    voters: Vec<u64>,
    learners: Vec<u64>,
}

/// The input of an operation that changes a member. Only a removal records the address.
#[derive(Serialize, Deserialize)]
struct Change {
    id: u64,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    address: String,
}

/// The state of a node, and the address at which this client reaches it.
struct Listing {
    status: pb::GetStatusResponse,
    address: String,
}

impl Listing {
    fn members(&self) -> impl Iterator<Item = &pb::Member> {
        self.status.members.iter().filter_map(|status| status.member.as_ref())
    }

    fn member(&self, id: u64) -> Option<&pb::Member> {
        self.members().find(|member| member.id == id)
    }

    fn voters(&self) -> Vec<u64> {
        self.members()
            .filter(|member| member.role() == MemberRole::Voter)
            .map(|member| member.id)
            .collect()
    }

    fn is_leader(&self) -> bool {
        self.status.leader == Some(self.status.id)
    }

    fn summary(&self) -> Members {
        let voters = self.voters();
        let learners = self.members().map(|member| member.id).filter(|id| !voters.contains(id));
        Members { id: self.status.id, learners: learners.collect(), voters }
    }
}

struct Operator {
    store: client::Client,
    nodes: Vec<String>,
    /// The members that this run has tried to remove, and their addresses in the cluster.
    removed: BTreeMap<u64, String>,
    listings: usize,
}

/// Changes the cluster until the client has to stop. It is not cancelled during a request, which
/// could otherwise take effect after [`restore`].
pub(super) async fn run(mut client: Client) -> Result<(), Failure> {
    let mut operator = Operator::new(&client, connect(&client)?);
    let mut leader_due = Instant::now() + PAUSE;
    // The members in the end are compared with this first listing.
    while operator.list(&client).await.is_none() && client.next().await {}
    // `ensemble scale` would take this client for an operator who undoes its changes.
    let may_change = operator.nodes.len() >= MIN_VOTERS && !client.is_size_changing();
    while may_change && client.wait_for(sleep(STEP_INTERVAL)).await.is_some() {
        let Some(listing) = operator.list(&client).await else { continue };
        if !operator.repair(&client, &listing).await || client.is_measuring_latency() {
            continue;
        }
        let is_leader_due = leader_due <= Instant::now();
        if is_leader_due {
            leader_due = Instant::now() + LEADER_INTERVAL;
        }
        if is_leader_due && !listing.is_leader() {
            operator.transfer(&client, listing.status.id).await;
        } else if listing.voters().len() >= MIN_VOTERS
            && (is_leader_due || !listing.is_leader())
            && client.wait_for(sleep(PAUSE)).await.is_some()
            && !client.is_measuring_latency()
        {
            operator.remove(&client, &listing).await;
        }
    }
    Ok(())
}

/// Makes every removed member a voter again. With `needs_snapshot`, first removes members until one
/// needs a snapshot.
pub(super) async fn restore(client: &Client, mut needs_snapshot: bool) -> Result<(), Failure> {
    let mut operator = Operator::new(client, connect_with_long_deadline(client)?);
    let removals = Retries::new();
    let mut retries = Retries::new();
    loop {
        if let Some(listing) = operator.list(client).await
            && operator.repair(client, &listing).await
        {
            if !needs_snapshot || !removals.wait().await {
                return Ok(());
            }
            needs_snapshot = listing.is_leader() || !operator.remove(client, &listing).await;
            retries = Retries::new();
        } else if !retries.wait().await {
            let add = |(id, address)| format!("`ensemble raft member add {id} {address}`");
            let commands: Vec<_> = operator.removed.iter().map(add).collect();
            let advice =
                format!("check `ensemble raft member list`, and run {}", commands.join(", "));
            return Err(Failure::new(format!("members may be missing or not voting; {advice}")));
        }
    }
}

/// Records what each member lists in the end, and returns the addresses of the members.
pub(super) async fn list_at_each_node(client: &Client) -> Result<Vec<String>, Failure> {
    let operator = Operator::new(client, connect_with_long_deadline(client)?);
    let retries = Retries::new();
    let mut addresses = Vec::new();
    let history = client.history();
    let first = history.responses("list_members").next().map(|(.., listing)| roles(&listing));
    for address in &operator.nodes {
        // The user may have removed a node before the test.
        if let Ok(status) = operator.store.send_to(address, pb::GetStatusRequest {}).await
            && first.as_ref().is_some_and(|members| !members.contains_key(&status.id))
        {
            continue;
        }
        let list = async {
            loop {
                let result = operator.list_at(address).await;
                if result.is_ok() || !retries.wait().await {
                    return result;
                }
            }
        };
        let input = ListRequest { node: address, is_final: true };
        record(client, "list_members", input, list, Listing::summary).await;
        addresses.push(address.clone());
    }
    Ok(addresses)
}

impl Operator {
    fn new(client: &Client, store: client::Client) -> Self {
        let history = client.history();
        let removals = history.of("remove_member").map(|(_, call)| call.parse_input());
        let removed = removals.map(|Change { id, address }| (id, address)).collect();
        Self { store, nodes: client.addresses("raft"), removed, listings: 0 }
    }

    /// Lists the members at the next node.
    async fn list(&mut self, client: &Client) -> Option<Listing> {
        self.listings += 1;
        let address = &self.nodes[self.listings % self.nodes.len()];
        let input = ListRequest { node: address, is_final: false };
        record(client, "list_members", input, self.list_at(address), Listing::summary).await
    }

    /// Returns committed members that reflect every acknowledged change.
    async fn list_at(&self, address: &str) -> Result<Listing, Error> {
        let revision = catch_up(&self.store, address).await?;
        let status = self.store.send_to(address, pb::GetStatusRequest {}).await?;
        if status.change_pending || status.revision < revision {
            Err(Error::Unavailable("the membership is not committed yet".to_owned()))
        } else {
            Ok(Listing { status, address: address.to_owned() })
        }
    }

    /// Returns true if the cluster is complete. Otherwise takes one step towards that.
    async fn repair(&self, client: &Client, listing: &Listing) -> bool {
        let voters = listing.voters();
        let Some((&id, address)) = self.removed.iter().find(|(id, _)| !voters.contains(id)) else {
            return true;
        };
        let input = Change { id, address: String::new() };
        if listing.member(id).is_some() {
            let promote = self.store.send(members::promote(id));
            record(client, "promote_member", input, promote, |_| json!({})).await;
        } else {
            let add = members::add(id, address, true);
            record(client, "add_member", input, self.store.send(add), |_| json!({})).await;
        }
        false
    }

    async fn transfer(&self, client: &Client, to: u64) {
        let transfer = self.store.send(members::transfer(Some(to)));
        record(client, "transfer", json!({ "to": to }), transfer, |_| json!({})).await;
    }

    /// Removes the node of the listing if it is a voter. Returns whether it now needs a snapshot.
    async fn remove(&mut self, client: &Client, listing: &Listing) -> bool {
        let id = listing.status.id;
        let Some(member) = listing.member(id).filter(|member| member.role() == MemberRole::Voter)
        else {
            return false;
        };
        self.removed.insert(id, member.address.clone());
        let input = Change { id, address: member.address.clone() };
        let remove = self.store.send(members::remove(id));
        if record(client, "remove_member", input, remove, |_| json!({})).await.is_none() {
            return false;
        }
        let compact = self.compact_without(client, listing);
        record(client, "compact", json!({ "without": id }), compact, Clone::clone).await.is_some()
    }

    /// Compacts the logs of the other members. Succeeds if none of them has the entry that the
    /// removed node needs next.
    async fn compact_without(&self, client: &Client, removed: &Listing) -> Result<Value, Error> {
        // This appends an entry that the removed node does not receive.
        let key = format!("{}/absent", client.run()).into();
        self.store.send(etcd::DeleteRangeRequest { key, ..<_>::default() }).await?;
        let mut first_indexes = BTreeMap::new();
        for address in self.nodes.iter().filter(|address| **address != removed.address) {
            catch_up(&self.store, address).await?;
            // The log is compacted at once, even if writing the snapshot takes too long.
            let _ = self.store.send_to(address, pb::TakeSnapshotRequest {}).await;
            let status = self.store.send_to(address, pb::GetStatusRequest {}).await?;
            first_indexes.insert(status.id, status.first_index);
        }
        let last = self.store.send_to(&removed.address, pb::GetStatusRequest {}).await?.last_index;
        let others = removed.members().filter(|member| member.id != removed.status.id);
        let first = others.map(|member| first_indexes.get(&member.id).copied().unwrap_or(0)).min();
        match first.filter(|first| last + 1 < *first) {
            Some(first) => Ok(json!({ "its_last_index": last, "their_first_index": first })),
            None => Err(Error::Rejected("a member may still have the entries".to_owned())),
        }
    }
}

const ABSENT: &str = "a non-member";
const LEARNER: &str = "a learner";
const VOTER: &str = "a voter";

/// The role of each member in a listing.
fn roles(listing: &Members) -> BTreeMap<u64, &'static str> {
    let voters = listing.voters.iter().map(|id| (*id, VOTER));
    voters.chain(listing.learners.iter().map(|id| (*id, LEARNER))).collect()
}

/// Checks each listing against the changes before it. One client does both, one at a time.
pub(super) fn check_listings(history: &History) -> CheckResult {
    // The role of each node and the operation that shows it, from the first listing on.
    let mut expected = BTreeMap::new();
    // A change with an unknown outcome may take effect once, at any later time.
    let mut unknown = Vec::new();
    let mut changes = 0;
    let mut previous_listing = 0;
    let found = history.operations.iter().enumerate().find_map(|(index, call)| {
        let role = match call.name {
            "remove_member" => ABSENT,
            "add_member" => LEARNER,
            "promote_member" => VOTER,
            "list_members" => {
                let listing: Members = call.parse_response()?;
                let node = listing.id;
                let listed = roles(&listing);
                let is_first = expected.is_empty();
                let absent = (ABSENT, previous_listing);
                previous_listing = index;
                let ids: BTreeSet<_> = listed.keys().chain(expected.keys()).copied().collect();
                return ids.into_iter().find_map(|id| {
                    let role = listed.get(&id).copied().unwrap_or(ABSENT);
                    let (wanted, cause) = expected.insert(id, (role, index)).unwrap_or(absent);
                    if is_first || role == wanted || was_scaled_between(history, cause, index) {
                        return None;
                    }
                    if let Some(position) = unknown.iter().position(|change| *change == (id, role))
                    {
                        unknown.swap_remove(position);
                        return None;
                    }
                    let reason =
                        format!("node {node} lists node {id} as {role}, but it is {wanted}");
                    Some(violation(reason, [cause, index]))
                });
            }
            _ => return None,
        };
        let Change { id, .. } = call.parse_input();
        match call.outcome {
            Outcome::Succeeded(_) => {
                expected.insert(id, (role, index));
                changes += 1;
            }
            Outcome::Unknown(_) => unknown.push((id, role)),
            Outcome::Failed(_) => (),
        }
        None
    });
    let title = "Every node's member list reflects the acknowledged membership changes";
    CheckResult::new("raft/membership", title, changes, found)
}

/// Whether `ensemble scale`, whose changes are not in the history, ran between two operations.
fn was_scaled_between(history: &History, first: usize, last: usize) -> bool {
    let began_us = history.operations[first].began_us;
    let ended_us = history.operations[last].ended_us;
    let mut scalings = history.faults.iter().filter(|fault| fault.kind.changes_size());
    scalings.any(|fault| fault.began_us <= ended_us && began_us <= fault.ended_us)
}

/// Checks that each node lists the same members in the end as the first one did at the start.
pub(super) fn check_complete(history: &History) -> CheckResult {
    let first = history.responses::<Members>("list_members").next();
    let is_late =
        first.as_ref().is_some_and(|&(index, ..)| was_scaled_between(history, index, index));
    let first = first.filter(|_| !is_late);
    let last = || {
        history.of("list_members").filter(|(_, call)| call.parse_input::<ListRequest>().is_final)
    };
    let found = last().find_map(|(index, call)| {
        let (first_index, _, first) = first.as_ref()?;
        let ListRequest { node, .. } = call.parse_input();
        if let Outcome::Failed(_) = call.outcome {
            return Some(violation(format!("the node at {node} is not a working member"), [index]));
        }
        let listing = call.parse_response()?;
        let reason = "the members at the end differ from those at the start".to_owned();
        (roles(&listing) != roles(first)).then(|| violation(reason, [*first_index, index]))
    });
    let title = "A removed node can be added again, and then catches up and votes";
    let result = CheckResult::new("raft/rejoin", title, last().count(), found).timing_dependent();
    if is_late {
        return result.inconclusive("no node listed its members before the size changed");
    }
    if last().any(|(_, call)| call.response().is_none()) {
        return result.inconclusive("a node did not list its members at the end");
    }
    match history.succeeded("remove_member").next() {
        Some(_) => result,
        None => result.inconclusive("no member was removed"),
    }
}

#[cfg(test)]
mod tests {
    use fault_test::Operation;

    use super::super::histories::{assert_result, call, history, ok, unknown};
    use super::*;

    fn list(at_ms: u64, voters: &[u64], learners: &[u64]) -> Operation {
        let listing = json!({ "id": 1, "voters": voters, "learners": learners });
        ok(at_ms, "list_members", json!({ "node": "a", "is_final": at_ms >= 100 }), listing)
    }

    fn change(at_ms: u64, name: &'static str) -> Operation {
        ok(at_ms, name, json!({ "id": 3 }), json!({}))
    }

    fn after_removal(rest: impl IntoIterator<Item = Operation>) -> History {
        history([list(0, &[1, 2, 3], &[]), change(10, "remove_member")].into_iter().chain(rest))
    }

    #[test]
    fn node_that_returns_passes_even_if_a_response_is_lost() {
        let history = after_removal([
            unknown(20, "add_member", json!({ "id": 3 })),
            list(30, &[1, 2], &[]),
            list(40, &[1, 2], &[3]),
            change(50, "promote_member"),
            list(100, &[1, 2, 3], &[]),
        ]);
        assert_result(&check_listings(&history), "passed");
        assert_result(&check_complete(&history), "passed");
    }

    #[test]
    fn lost_or_invented_change_fails() {
        for (listing, expected) in [
            (list(20, &[1, 2, 3], &[]), "node 3 as a voter, but it is a non-member"),
            (list(20, &[1], &[]), "node 2 as a non-member, but it is a voter"),
            (list(20, &[1, 2], &[4]), "node 4 as a learner"),
        ] {
            assert_result(&check_listings(&after_removal([listing])), expected);
        }
    }

    #[test]
    fn incomplete_cluster_fails() {
        let learner = after_removal([change(20, "add_member"), list(100, &[1, 2], &[3])]);
        assert_result(&check_complete(&learner), "differ from those at the start");
        let input = json!({ "node": "a", "is_final": true });
        let outcome = Outcome::Failed(String::new());
        let silent = after_removal([call(100, "list_members", input, outcome)]);
        assert_result(&check_complete(&silent), "not a working member");
    }
}
