//! The errors of forwarded requests.

use chassis::server::status::{Parsed, field_error};
use pb::error::Reason;
use proto::ensemble::raft::v1 as pb;
use protocol::NodeId;
use raft_protocol::Error;

pub(crate) fn encode_error(error: &Error) -> pb::Error {
    let with_reason = |reason: Reason| pb::Error { reason: reason.into(), ..<_>::default() };
    let with_member =
        |reason, member: NodeId| pb::Error { member: Some(member.0), ..with_reason(reason) };
    match error {
        Error::NotLeader(leader) => {
            pb::Error { member: leader.map(|leader| leader.0), ..with_reason(Reason::NotLeader) }
        }
        Error::Busy => with_reason(Reason::Busy),
        Error::Full => with_reason(Reason::Full),
        Error::TransferInProgress => with_reason(Reason::TransferInProgress),
        Error::Overwritten => with_reason(Reason::Overwritten),
        Error::Unknown => with_reason(Reason::Unknown),
        Error::ChangePending => with_reason(Reason::ChangePending),
        Error::NoMember(member) => with_member(Reason::NoMember, *member),
        Error::AlreadyVoter(member) => with_member(Reason::AlreadyVoter, *member),
        Error::Behind(member, count) => {
            pb::Error { count: *count, ..with_member(Reason::Behind, *member) }
        }
        Error::LastVoter => with_reason(Reason::LastVoter),
        Error::NoTransferTarget => with_reason(Reason::NoTransferTarget),
        Error::TooManyMembers => with_reason(Reason::TooManyMembers),
        Error::Invalid(..) => with_reason(Reason::Invalid),
    }
}

pub(crate) fn decode_error(error: &pb::Error) -> Parsed<Error> {
    let member = || error.member.map(NodeId).ok_or_else(|| field_error("member", "missing"));
    Ok(match Reason::try_from(error.reason) {
        Ok(Reason::NotLeader) => Error::NotLeader(error.member.map(NodeId)),
        Ok(Reason::Busy) => Error::Busy,
        Ok(Reason::Full) => Error::Full,
        Ok(Reason::TransferInProgress) => Error::TransferInProgress,
        Ok(Reason::Overwritten) => Error::Overwritten,
        Ok(Reason::Unknown) => Error::Unknown,
        Ok(Reason::ChangePending) => Error::ChangePending,
        Ok(Reason::NoMember) => Error::NoMember(member()?),
        Ok(Reason::AlreadyVoter) => Error::AlreadyVoter(member()?),
        Ok(Reason::Behind) => Error::Behind(member()?, error.count),
        Ok(Reason::LastVoter) => Error::LastVoter,
        Ok(Reason::NoTransferTarget) => Error::NoTransferTarget,
        Ok(Reason::TooManyMembers) => Error::TooManyMembers,
        // Each node checks the requests of its own clients, so the leader must run another program
        // version.
        Ok(Reason::Invalid) => Error::Invalid("command", "contradicts the limits of the leader"),
        Ok(Reason::Unspecified) | Err(_) => {
            return Err(field_error("reason", format!("{} is not a known value", error.reason)));
        }
    })
}
