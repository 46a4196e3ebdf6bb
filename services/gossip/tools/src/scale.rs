//! `ensemble scale gossip`: a node stops only after its writes have reached a node that stays.
//!
//! A node accepts writes even while it is partitioned, so it may hold the only copy of a write.

use command::{Failure, Frontend};
use gossip_protocol::View;
use system::membership::{Departure, Membership, Progress, view};

pub(crate) static MEMBERSHIP: Membership = Membership {
    drain: |frontend, departure| Box::pin(drain(frontend, departure)),
    ..Membership::AUTOMATIC
};

async fn drain(frontend: &dyn Frontend, departure: &Departure) -> Result<Progress, Failure> {
    let Departure { staying, next, .. } = departure;
    for other in staying {
        let (leaving, other) = tokio::join!(view(frontend, next), view::<View>(frontend, other));
        let leaving: View = leaving?;
        let Ok(other) = other else { continue };
        // The textbook version has no anti-entropy, so its nodes may never become equal.
        if leaving.is_textbook || leaving.checksum == other.checksum {
            return Ok(Progress::Done);
        }
    }
    Ok(Progress::Blocked(format!("{} may have writes that the others lack", next.service)))
}
