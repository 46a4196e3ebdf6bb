//! `ensemble scale tokenring`: nodes join and leave on their own, so this only confirms the result.
//! A node is not stopped while one of its clients holds the lock.

use command::{Failure, Frontend, Node};
use system::membership::{Membership, Progress, view};
use tokenring_protocol::View;

pub(crate) static MEMBERSHIP: Membership = Membership {
    admit: |frontend, nodes| Box::pin(confirm(frontend, nodes)),
    drain: |frontend, departure| Box::pin(wait_for_release(frontend, &departure.next)),
    ..Membership::AUTOMATIC
};

/// Checks that each node votes, and that its ring includes no node that has stopped responding.
async fn confirm(frontend: &dyn Frontend, nodes: &[Node]) -> Result<Progress, Failure> {
    for node in nodes {
        let status: View = view(frontend, node).await?;
        if !status.is_voter || status.ring.iter().any(|member| member.suspected) {
            let service = &node.service;
            return Ok(Progress::Blocked(format!("{service} cannot reach the whole ring yet")));
        }
    }
    Ok(Progress::Done)
}

async fn wait_for_release(frontend: &dyn Frontend, node: &Node) -> Result<Progress, Failure> {
    if view::<View>(frontend, node).await?.lock.is_none() {
        return Ok(Progress::Done);
    }
    Ok(Progress::Working(format!("a client of {} holds the lock", node.service)))
}
