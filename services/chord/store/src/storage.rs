//! The interface for a store on top of the ring. The paper leaves storage to the application: Chord
//! only determines which node is responsible for a key. `single_copy` and `replicated` are the two
//! implementations.

use std::fmt::Debug;
use std::time::Duration;

use chord_protocol::{
    Attempt, Caller, Id, Interval, Operation, Peer, PeerRequest, PeerResponse, Proposal, Rejection,
    RingHandle, Voter,
};
use protocol::{Outbox, RequestId};

use crate::store::Store;
use crate::{Chord, Stage, StoredVotes};

/// Most methods handle the `Upcall` with the same name. Those with a default implementation matter
/// only for replication.
pub(crate) trait Storage: Debug + Send {
    fn items(&self) -> &Store;

    fn votes(&self) -> StoredVotes {
        StoredVotes::default()
    }

    /// The ids that the store currently serves.
    fn served_interval(&self, ring: &RingHandle) -> Option<Interval>;

    /// Whether it has received all keys that belong on this node.
    fn has_all_keys(&self, ring: &RingHandle) -> bool;

    fn copies(&self, ring: &RingHandle) -> Copies;

    fn election(&self) -> Option<(Proposal, Interval, &[Peer], usize, Stage)> {
        None
    }

    /// Executes or rejects an operation, and replies now or later.
    fn serve(
        &mut self,
        caller: Caller,
        attempt: Option<Attempt>,
        operation: Operation,
        ring: &mut RingHandle,
    );

    /// Returns `None` if the request is meant for the other kind of store.
    fn respond(
        &mut self,
        from: &Peer,
        request: PeerRequest,
        ring: &mut RingHandle,
    ) -> Option<PeerResponse>;

    fn on_response(
        &mut self,
        from: &Peer,
        request_id: RequestId,
        sent_at: Duration,
        response: PeerResponse,
        ring: &mut RingHandle,
    );

    fn on_no_response(&mut self, peer: &Peer, request_id: RequestId, ring: &mut RingHandle);

    fn on_created(&mut self, ring: &RingHandle);

    fn on_round(&mut self, ring: &mut RingHandle);

    /// Called after every step, since any step may change the neighbors.
    fn follow_neighbors(&mut self, ring: &mut RingHandle);

    fn leave(&mut self, ring: &mut RingHandle);

    /// Without a disk, stopping is the same as leaving.
    fn stop(&mut self, ring: &mut RingHandle) {
        self.leave(ring);
    }

    /// Called after every step that leaves no local caller waiting.
    fn continue_leaving(&mut self, ring: &mut RingHandle);

    /// Sends the result of [`Self::respond`].
    fn send_response(
        &mut self,
        to: Peer,
        request_id: RequestId,
        response: PeerResponse,
        ring: &mut RingHandle,
    ) {
        ring.respond(&to, request_id, response);
    }

    /// Writes the store's changes. It is called before the messages that follow from them are sent.
    fn write(&mut self, _ring: &mut RingHandle, _out: &mut Outbox<Chord>) {}

    fn on_synced(&mut self, _records: usize, _ring: &mut RingHandle) {}

    fn on_start(&mut self, _ring: &RingHandle) {}

    fn on_joined(&mut self, _ring: &RingHandle) {}

    /// The node has run for long enough not to count as crashing.
    fn on_membership_changed(&mut self, _ring: &RingHandle) {}

    fn on_other_ring(&mut self) {}

    fn on_found(&mut self, _lookup: RequestId, _found: Option<Peer>, _ring: &mut RingHandle) {}

    fn note_space(&mut self, _peer: Id, _has_space: bool, _ring: &RingHandle) {}

    /// The operator declares that these nodes have stopped for good.
    fn forget(&mut self, _ids: &[Id], _ring: &mut RingHandle) {}
}

/// The fields of the view that say where the keys of a node are.
#[derive(Default)]
pub(crate) struct Copies {
    pub(crate) term: u64,
    pub(crate) group: Vec<Voter>,
    pub(crate) awaited: Vec<Peer>,
    pub(crate) damaged: Vec<Interval>,
    pub(crate) pending_writes: usize,
}

/// Rejects an id that is not between the predecessor and this node. A lookup that follows stale
/// pointers ends just past the right node, so the rejection names the predecessor.
pub(crate) fn check_responsible(id: Id, ring: &RingHandle) -> Result<(), Rejection> {
    let id_space = ring.config().id_space();
    if !ring.is_member() || !id_space.contains(id) {
        return Err(Rejection::NotReady);
    }
    if ring.own_interval().is_some_and(|own| own.contains(id, id_space)) {
        return Ok(());
    }
    Err(ring.predecessor().cloned().map_or(Rejection::NotReady, Rejection::NotResponsible))
}
