//! `ensemble scale tokenring`: nodes join and leave on their own, and this confirms that they have.
//! A node does not stop while one of its clients holds the lock.

use command::{Failure, Frontend, Node};
use system::membership::{Membership, Progress, view};

pub(crate) static MEMBERSHIP: Membership = Membership {
    admit: |frontend, nodes| Box::pin(confirm(frontend, nodes)),
    drain: |frontend, departure| Box::pin(wait_for_release(frontend, &departure.next)),
    remove: None,
};

/// Checks that each node votes, and that its ring includes no node that has stopped responding.
async fn confirm(frontend: &dyn Frontend, nodes: &[Node]) -> Result<Progress, Failure> {
    for node in nodes {
        let status = view(frontend, node).await?;
        let mut ring = status["ring"].as_array().into_iter().flatten();
        if status["is_voter"] != true || ring.any(|member| member["suspected"] == true) {
            let service = &node.service;
            return Ok(Progress::Blocked(format!("{service} does not reach the whole ring")));
        }
    }
    Ok(Progress::Done)
}

async fn wait_for_release(frontend: &dyn Frontend, node: &Node) -> Result<Progress, Failure> {
    if view(frontend, node).await?["lock"].is_null() {
        return Ok(Progress::Done);
    }
    Ok(Progress::Working(format!("a client of {} holds the lock", node.service)))
}
