//! `ensemble scale tasks`: a worker stops only after it has finished its tasks.
//!
//! The command drains each leaving worker, but only temporarily. The drain ends with the worker's
//! process, so a later worker with the same name gets tasks again. Ending a temporary drain does
//! not undo an operator's `ensemble tasks drain`.

use command::{Failure, Frontend, Node};
use system::membership::{Departure, Membership, Progress, view};
use tasks::MasterView;
use tasks::client::Client;

use crate::connect;

pub(crate) static MEMBERSHIP: Membership = Membership {
    admit: |frontend, workers| Box::pin(resume(frontend, workers)),
    drain: |frontend, departure| Box::pin(drain(frontend, departure)),
    ..Membership::AUTOMATIC
};

/// Ends the drains that an interrupted `scale` has left on these workers.
async fn resume(frontend: &dyn Frontend, workers: &[Node]) -> Result<Progress, Failure> {
    for master in frontend.nodes("task-master") {
        // Unlike the API, a view needs no token, so adding workers usually needs none either. A
        // master that is down has no workers.
        let status: MasterView = view(frontend, &master).await.unwrap_or_default();
        for drained in status.workers.iter().filter(|worker| worker.is_draining) {
            if let Some(worker) = workers.iter().find(|worker| drained.name == worker.id) {
                connect(frontend)?.drain_temporarily(&worker.id, true).await?;
            }
        }
    }
    Ok(Progress::Done)
}

/// Drains all leaving workers at once, so that none starts a long task while it awaits its turn.
async fn drain(frontend: &dyn Frontend, departure: &Departure) -> Result<Progress, Failure> {
    let client = connect(frontend)?;
    let mut sessions = client.workers().await?;
    sessions.retain(|session| departure.leaving.iter().any(|node| node.id == session.name));
    for session in sessions.iter().filter(|session| !session.draining) {
        client.drain_temporarily(&session.name, false).await?;
    }
    let Node { id, service, .. } = &departure.next;
    sessions.retain(|session| session.name == *id);
    // A worker that was not draining when it was listed may have received a task since.
    if sessions.is_empty() || sessions.iter().any(|session| !session.draining) {
        return Ok(Progress::Blocked(format!("{service} is not connected to a master")));
    }
    Ok(match sessions.iter().map(|session| session.running).sum() {
        0_u32 => Progress::Done,
        1 => Progress::Working(format!("{service} is still running 1 task")),
        count => Progress::Working(format!("{service} is still running {count} tasks")),
    })
}

fn connect(frontend: &dyn Frontend) -> Result<Client, Failure> {
    let masters = frontend.nodes("task-master").into_iter();
    let addresses: Vec<_> = masters.map(|master| master.address).collect();
    Ok(connect::connect(frontend, &addresses, frontend.deadline())?)
}
