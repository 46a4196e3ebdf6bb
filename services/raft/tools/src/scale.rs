//! `ensemble scale raft`, which adds or removes one voter at a time, based on the committed
//! configuration.

use std::collections::BTreeMap;
use std::time::Duration;

use command::{Failure, Frontend, Node};
use proto::ensemble::raft::v1::GetStatusRequest;
use proto::ensemble::raft::v1::member::MemberRole;
use proto::etcdserverpb::MemberListRequest;
use raft::client::{Client, Options, members};
use system::membership::{Membership, Progress};

use crate::commands::status::{Row, request_statuses, require_one_cluster};

/// Short, because a leaving node may be paused.
const STATUS_DEADLINE: Duration = Duration::from_secs(1);

pub(crate) static MEMBERSHIP: Membership = Membership {
    admit: |frontend, nodes| Box::pin(admit(frontend, nodes)),
    remove: Some(|frontend, number| Box::pin(remove(frontend, number.into()))),
    refusal: Some("unhealthy cluster"),
    ..Membership::AUTOMATIC
};

async fn admit(frontend: &dyn Frontend, nodes: &[Node]) -> Result<Progress, Failure> {
    let client = connect(frontend)?;
    let roles = committed_roles(&client).await?;
    require_one_cluster(&statuses(frontend, &client).await)?;
    for Node { id, service, address } in nodes {
        let id = id.parse()?;
        match roles.get(&id) {
            Some(MemberRole::Voter) => continue,
            Some(MemberRole::Learner) => _ = client.send(members::promote(id)).await?,
            // The leader promotes a joining member once it has caught up.
            Some(MemberRole::Joining | MemberRole::Unspecified) => (),
            None => _ = client.send(members::add(id, address, false)).await?,
        }
        return Ok(Progress::Blocked(format!("{service} has not caught up with the leader")));
    }
    Ok(Progress::Done)
}

async fn remove(frontend: &dyn Frontend, id: u64) -> Result<Progress, Failure> {
    let client = connect(frontend)?;
    let roles = committed_roles(&client).await?;
    let rows = statuses(frontend, &client).await;
    require_one_cluster(&rows)?;
    if roles.contains_key(&id) {
        let removal = client.send(members::remove(id)).await;
        removal.map_err(|error| Failure::new(format!("cannot remove node {id}: {error}")))?;
    } else if rows.iter().any(|row| row.node == Some(id) && row.status.is_none()) {
        return Ok(Progress::Blocked(format!(
            "node {id} is not responding and may have data that the members lack; if you do not \
             need that data, run `ensemble down raft-{id} --volumes`"
        )));
    }
    Ok(Progress::Done)
}

async fn statuses(frontend: &dyn Frontend, client: &Client) -> Vec<Row> {
    let nodes = frontend.nodes("raft").into_iter();
    let nodes: Vec<_> = nodes.map(|node| (node.id.parse().ok(), node.address)).collect();
    request_statuses(&client.with_deadline(STATUS_DEADLINE), nodes).await
}

fn connect(frontend: &dyn Frontend) -> Result<Client, Failure> {
    let addresses = frontend.nodes("raft").into_iter().map(|node| node.address);
    let options = Options { deadline: frontend.deadline(), ..Options::default() };
    Ok(Client::new(frontend.connector().clone(), addresses, options)?)
}

/// Returns each member's role. It fails while a change is pending, because a removal that is only
/// in the leader's log can still be overwritten, and the cluster would then need that node again.
async fn committed_roles(client: &Client) -> Result<BTreeMap<u64, MemberRole>, Failure> {
    let leader = client.leader().await?.address;
    // After a linearizable read, this node's log has every change that was committed before.
    client.send_to(&leader, MemberListRequest { linearizable: true }).await?;
    let status = client.send_to(&leader, GetStatusRequest {}).await?;
    if status.change_pending {
        return Err(Failure::new("an earlier membership change is not committed yet"));
    }
    let members = status.members.into_iter().filter_map(|status| status.member);
    Ok(members.map(|member| (member.id, member.role())).collect())
}
