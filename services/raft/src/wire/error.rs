//! Refusals: why a request was not executed.

use chassis::server::status::{Parsed, wrong};
use pb::refusal::Reason;
use proto::ensemble::raft::v1 as pb;
use protocol::NodeId;
use raft_protocol::Refusal;

pub(crate) fn encode_refusal(refusal: &Refusal) -> pb::Refusal {
    let of = |reason: Reason| pb::Refusal { reason: reason.into(), ..<_>::default() };
    let about = |reason, member: NodeId| pb::Refusal { member: Some(member.0), ..of(reason) };
    match refusal {
        Refusal::NotLeader(leader) => {
            pb::Refusal { member: leader.map(|leader| leader.0), ..of(Reason::NotLeader) }
        }
        Refusal::Busy => of(Reason::Busy),
        Refusal::Full => of(Reason::Full),
        Refusal::HandingOver => of(Reason::HandingOver),
        Refusal::Overwritten => of(Reason::Overwritten),
        Refusal::Unknown => of(Reason::Unknown),
        Refusal::ChangePending => of(Reason::ChangePending),
        Refusal::NoMember(member) => about(Reason::NoMember, *member),
        Refusal::AlreadyVoter(member) => about(Reason::AlreadyVoter, *member),
        Refusal::Behind(member, count) => {
            pb::Refusal { count: *count, ..about(Reason::Behind, *member) }
        }
        Refusal::LastVoter => of(Reason::LastVoter),
        Refusal::NoHeir => of(Reason::NoHeir),
        Refusal::TooManyMembers => of(Reason::TooManyMembers),
        Refusal::Invalid(..) => of(Reason::Invalid),
    }
}

pub(crate) fn decode_refusal(refusal: &pb::Refusal) -> Parsed<Refusal> {
    let member = || refusal.member.map(NodeId).ok_or_else(|| wrong("member", "missing"));
    Ok(match Reason::try_from(refusal.reason) {
        Ok(Reason::NotLeader) => Refusal::NotLeader(refusal.member.map(NodeId)),
        Ok(Reason::Busy) => Refusal::Busy,
        Ok(Reason::Full) => Refusal::Full,
        Ok(Reason::HandingOver) => Refusal::HandingOver,
        Ok(Reason::Overwritten) => Refusal::Overwritten,
        Ok(Reason::Unknown) => Refusal::Unknown,
        Ok(Reason::ChangePending) => Refusal::ChangePending,
        Ok(Reason::NoMember) => Refusal::NoMember(member()?),
        Ok(Reason::AlreadyVoter) => Refusal::AlreadyVoter(member()?),
        Ok(Reason::Behind) => Refusal::Behind(member()?, refusal.count),
        Ok(Reason::LastVoter) => Refusal::LastVoter,
        Ok(Reason::NoHeir) => Refusal::NoHeir,
        Ok(Reason::TooManyMembers) => Refusal::TooManyMembers,
        // Each node checks the requests of its own clients, so this is a difference in versions.
        Ok(Reason::Invalid) => Refusal::Invalid("command", "contradicts the limits of the leader"),
        Ok(Reason::Unspecified) | Err(_) => {
            return Err(wrong("reason", format!("{} is none", refusal.reason)));
        }
    })
}
