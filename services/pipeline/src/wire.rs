//! Translates between the domain types and the gRPC messages.

use proto::ensemble::membership::v1 as membership;
use proto::ensemble::pipeline::v1 as pipeline;

use crate::{Member, Square, State};

impl From<membership::Member> for Member {
    fn from(member: membership::Member) -> Self {
        let state = match member.state() {
            membership::State::Unspecified | membership::State::Alive => State::Alive,
            membership::State::Suspect => State::Suspect,
            membership::State::Failed => State::Failed,
        };
        let membership::Member { id, role, address, labels, ttl_ms, epoch, .. } = member;
        Self { id, role, address, labels: labels.into_iter().collect(), ttl_ms, state, epoch }
    }
}

impl From<Member> for membership::Member {
    fn from(Member { id, role, address, labels, ttl_ms, state, epoch }: Member) -> Self {
        let state = match state {
            State::Alive => membership::State::Alive,
            State::Suspect => membership::State::Suspect,
            State::Failed => membership::State::Failed,
        };
        let labels = labels.into_iter().collect();
        let state = state.into();
        Self { id, role, address, labels, ttl_ms, state, epoch }
    }
}

impl From<pipeline::Square> for Square {
    fn from(square: pipeline::Square) -> Self {
        let pipeline::Square { index, number, square, worker, master, epoch } = square;
        Self { index, number, square, worker, master, epoch }
    }
}

impl From<Square> for pipeline::Square {
    fn from(Square { index, number, square, worker, master, epoch }: Square) -> Self {
        Self { index, number, square, worker, master, epoch }
    }
}
