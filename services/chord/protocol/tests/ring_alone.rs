//! The ring works as a protocol on its own, without a store.

use std::time::Duration;

use chord_protocol::{Additions, Config, Id, Peer, Ring, RingRequest, Upcall};
use protocol::{NodeId, RequestId};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use simulator::Simulator;

fn peer(id: u64) -> Peer {
    Peer { id: Id(id), address: format!("host-{id}:50081").into() }
}

#[test]
fn nodes_that_join_at_once_find_the_successor_of_every_id() {
    const NODES: [u64; 6] = [2, 16, 24, 25, 26, 31];
    for additions in [Additions::NONE, Additions::ALL] {
        let mut simulator = Simulator::new(0, NODES.map(NodeId), move |me: NodeId, _, seed| {
            let config = Config { additions, ..Config::new(peer(me.0), 5) };
            Ring::new(config, vec![peer(24)], StdRng::seed_from_u64(seed))
        });
        simulator.run_until(Duration::from_secs(20), |_, _| ());
        for (node, id) in NODES.into_iter().cycle().zip(0..32) {
            simulator.request(NodeId(node), RingRequest::FindSuccessor(RequestId(id), Id(id)));
        }
        let mut found = [None; 32];
        while let Some(step) = simulator.step_until(Duration::from_secs(21)) {
            for upcall in &step.notifications {
                if let Upcall::Found(RequestId(id), peer) = upcall {
                    found[*id as usize] = peer.as_ref().map(|peer| peer.id.0);
                }
            }
        }
        let expected = std::array::from_fn(|id| NODES.into_iter().find(|node| id as u64 <= *node));
        assert_eq!(found, expected, "{additions:?}");
    }
}
