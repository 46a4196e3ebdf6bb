//! All nodes of a ring leave, one after another.

use chord_protocol::{Action, Config, Id, Mode};
use chord_store::{Chord, Notification, Request};
use protocol::{NodeId, RequestId};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{Rng as _, SeedableRng as _};
use simulator::{FaultProfile, Simulator};

use crate::{ms, operation, peer};

/// The ring shrinks below r nodes, because those that leave agree to it.
#[test]
fn last_node_does_not_wait_for_nodes_that_left() {
    for seed in 0..100 {
        let mut nodes = [8, 16, 24].map(NodeId);
        let mut simulator = Simulator::new(seed, nodes, |me: NodeId, _, seed| {
            Chord::new(Config::new(peer(me.0), 5), vec![peer(8)], StdRng::seed_from_u64(seed))
        });
        // One latency for all messages, because a link keeps their order.
        let latency = simulator.random().random_range(ms(1)..ms(100));
        let profile =
            FaultProfile { latency: latency..=latency, hint: 1.0, ..FaultProfile::reliable() };
        simulator.set_fault_profile(profile);
        let save = Action::Save(b"value".as_slice().into());
        let save = operation(Id(3), b"key".as_slice(), save);
        let save = Request::Execute(RequestId(1), save, Mode::Iterative, ms(5_000));
        simulator.request(nodes[0], save);
        simulator.run_until(ms(10_000), |_, _| ());
        nodes.shuffle(simulator.random());
        for node in nodes {
            let key = b"key".as_slice().into();
            assert!(simulator.node(node).unwrap().value(Id(3), &key).is_some(), "seed {seed}");
            let at = simulator.now() + simulator.random().random_range(ms(0)..ms(8_000));
            simulator.request_at(at, node, Request::Leave);
            while simulator.is_up(node) {
                let step = simulator.step_until(at + ms(7_000));
                let step = step.unwrap_or_else(|| panic!("seed {seed}: {node:?} does not leave"));
                if step.notifications.contains(&Notification::Left) {
                    simulator.crash(step.node);
                }
            }
        }
    }
}
