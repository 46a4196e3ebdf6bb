//! Converts the protocol's errors into gRPC statuses, whose codes say whether to retry.
//!
//! A retryable error's message only names the problem. Whether the request had any effect also
//! depends on the client's earlier attempts, so the client adds that information.

use std::time::Duration;

use chassis::status::{self, exhausted};
use protocol::NodeId;
use raft_protocol::{Error, Route};
use tonic::{Code, Status};

use super::Service;

/// The domain in every `ErrorInfo`.
pub(super) const DOMAIN: &str = "ensemble.raft";
/// The retry delay when the node is overloaded.
const BUSY_DELAY: Duration = Duration::from_millis(50);

/// Creates a status with a machine-readable reason in its `ErrorInfo`.
pub(super) fn status_with_reason(
    code: Code,
    reason: &str,
    message: String,
    metadata: impl IntoIterator<Item = (&'static str, String)>,
) -> Status {
    status::status_with_reason(DOMAIN, code, reason, message, metadata)
}

impl Service {
    /// Rejects requests and closes the connection after this node was removed from the cluster.
    pub(super) fn check_membership(&self) -> Result<(), Status> {
        self.removal_status().map_or(Ok(()), |status| Err(status::close_connection(status)))
    }

    /// Returns UNAVAILABLE with the reason REMOVED and the addresses of the members, if this node
    /// was removed from the cluster. It still serves requests while it hears from a leader.
    pub(super) fn removal_status(&self) -> Option<Status> {
        if self.has_leader() {
            return None;
        }
        let members = self.0.membership.members_without_me()?.join(",");
        let message =
            format!("node {} was removed from the cluster; use one of {members}", self.0.node.id.0);
        Some(status_with_reason(Code::Unavailable, "REMOVED", message, [("members", members)]))
    }

    pub(super) fn error_status(&self, error: Error, route: Route) -> Status {
        let status = |code, reason, text: &str| status_with_reason(code, reason, text.into(), []);
        let unavailable = |reason, text| status(Code::Unavailable, reason, text);
        let precondition = |reason, text: &str| status(Code::FailedPrecondition, reason, text);
        match error {
            Error::NotLeader(hint) => self.not_leader(hint, route),
            Error::Busy => exhausted("etcdserver: too many requests", BUSY_DELAY),
            Error::TransferInProgress => {
                unavailable("TRANSFER_IN_PROGRESS", "the leader is handing over to another node")
            }
            Error::Overwritten => unavailable("OVERWRITTEN", "a new leader has replaced the entry"),
            Error::Unknown => unavailable("UNKNOWN", "etcdserver: request timed out"),
            Error::ChangePending => precondition(
                "CHANGE_PENDING",
                "another membership change is in progress, so nothing was done; retry when it has \
                 finished",
            ),
            Error::NoMember(_) => {
                status(Code::NotFound, "NO_MEMBER", "etcdserver: member not found")
            }
            Error::AlreadyVoter(_) => {
                precondition("ALREADY_VOTER", "etcdserver: can only promote a learner member")
            }
            Error::Behind(..) => precondition(
                "BEHIND",
                "etcdserver: can only promote a learner member which is in sync with leader",
            ),
            Error::LastVoter => precondition(
                "LAST_VOTER",
                "etcdserver: re-configuration failed due to not enough started members",
            ),
            Error::WouldLoseQuorum => {
                unavailable("WOULD_LOSE_QUORUM", "etcdserver: unhealthy cluster")
            }
            Error::NoTransferTarget => precondition(
                "NO_TRANSFER_TARGET",
                "no voter was ready to take over, so the leader is unchanged",
            ),
            Error::TooManyMembers => precondition(
                "TOO_MANY_MEMBERS",
                &format!("a cluster can have at most {} members", raft_protocol::MEMBERS_LIMIT),
            ),
        }
    }

    fn not_leader(&self, hint: Option<NodeId>, route: Route) -> Status {
        let address = hint.and_then(|leader| self.address(leader));
        let id = hint.map(|leader| ("leader_id", leader.0.to_string()));
        let metadata = id.into_iter().chain(address.clone().map(|value| ("leader_address", value)));
        let (code, message) = match (route, address) {
            (Route::Forward, _) => return no_leader(metadata),
            (Route::Redirect, Some(address)) => (
                Code::FailedPrecondition,
                format!("this node is not the leader; the leader is at {address}"),
            ),
            (Route::Redirect, None) => {
                (Code::Unavailable, "there is no leader at the moment".to_owned())
            }
        };
        status_with_reason(code, "NOT_LEADER", message, metadata)
    }

    pub(super) fn address(&self, node: NodeId) -> Option<String> {
        let own = (node == self.0.node.id).then(|| self.0.node.address.clone());
        own.or_else(|| self.0.peers.address(node))
    }
}

/// etcd's error for a request that was not executed, because the node has no leader.
pub(super) fn no_leader(metadata: impl IntoIterator<Item = (&'static str, String)>) -> Status {
    status_with_reason(Code::Unavailable, "NOT_LEADER", "etcdserver: no leader".into(), metadata)
}
