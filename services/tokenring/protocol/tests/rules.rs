//! Tests of individual rules, in a ring of five initial members with the default settings.

use std::time::Duration;

use protocol::{NodeId, Protocol as _, RequestId};
use simulator::{FaultProfile, Simulator};
use tokenring_protocol::{
    Config, Error, Grant, Lock, Member, Notification, Record, Request, TokenRing, View,
};

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// The configuration of a node in a ring with this many initial members.
fn config(me: NodeId, initial: u64) -> Config {
    let member = |id| Member { name: format!("l{id}"), address: format!("10.0.0.{id}:50091") };
    let ring = (1..=initial).map(|id| (NodeId(id), member(id))).collect();
    let joins_as = (initial < me.0).then(|| member(me.0));
    Config { joins_as, ..Config::new(me, ring, ms(500), ms(4_500)) }
}

struct Ring(Simulator<TokenRing>);

impl Ring {
    /// Starts the nodes 1 to `running` of a ring with `initial` members. `disk` returns the round
    /// that a node finds at its first start.
    fn boot(running: u64, initial: u64, disk: impl Fn(u64) -> Option<u64> + 'static) -> Self {
        let make = move |me: NodeId, records: Vec<Record>, seed| {
            let first = disk(me.0).map(|round| Record { round, ..Record::default() });
            let records: Vec<_> = first.into_iter().chain(records).collect();
            TokenRing::new(config(me, initial), &records, seed)
        };
        Self(Simulator::new(1, (1..=running).map(NodeId), make))
    }

    /// Runs the first nodes, with these rounds on their disks, until they have settled.
    fn start(disks: &'static [Option<u64>]) -> Self {
        let mut ring = Self::boot(disks.len() as u64, 5, move |node| disks[node as usize - 1]);
        ring.run(ms(6_000));
        ring
    }

    fn new() -> Self {
        Self::start(&[None; 5])
    }

    /// Returns a ring of three initial members and four added ones, which have started at once.
    fn grown() -> Self {
        let mut ring = Self::boot(7, 3, |_| None);
        ring.run(ms(8_000));
        assert_eq!(ring.view(1).ring.len(), 7);
        ring
    }

    fn run(&mut self, time: Duration) {
        self.0.run_until(self.0.now() + time, |_, _| ());
    }

    fn call(&mut self, node: u64, request: Request) -> Result<Grant, Error> {
        self.0.request(NodeId(node), request);
        let end = self.0.now() + ms(20_000);
        loop {
            for notification in self.0.step_until(end).expect("a response").notifications {
                if let Notification::Response(_, outcome) = notification {
                    return outcome;
                }
            }
        }
    }

    fn lock(&mut self, node: u64) -> Result<Grant, Error> {
        let lock = Lock { label: String::new(), lease: Duration::from_secs(3_600), is_try: false };
        self.call(node, Request::Lock(RequestId(1), lock))
    }

    /// Renews a lock for ten seconds, and asserts that it is never about to end.
    fn keep(&mut self, node: u64, grant: Grant) {
        for _ in 0..20 {
            self.run(ms(500));
            let renewed = self.call(node, Request::Renew(RequestId(2), grant.fencing_token));
            assert!(renewed.is_ok_and(|grant| ms(3_000) < grant.left), "{renewed:?}");
        }
    }

    fn view(&self, node: u64) -> View {
        self.0.node(NodeId(node)).expect("it runs").view()
    }
}

#[test]
fn next_client_gets_the_lock_within_five_seconds_of_a_crash_or_a_pause() {
    for fault in [Simulator::crash, Simulator::pause] {
        let mut ring = Ring::new();
        let first = ring.lock(1).unwrap();
        ring.keep(1, first);
        let began = ring.0.now();
        [1, 2].into_iter().for_each(|node| fault(&mut ring.0, NodeId(node)));
        assert!(first.fencing_token < ring.lock(5).unwrap().fencing_token);
        assert!(ring.0.now() - began < ms(5_000), "{:?}", ring.0.now() - began);
    }
}

#[test]
fn lock_takes_one_round_trip_and_no_sync() {
    let mut ring = Ring::new();
    let grant = ring.lock(1).unwrap();
    // Meanwhile the other nodes let their leases run down.
    ring.keep(1, grant);
    ring.call(1, Request::Unlock(RequestId(3), grant.fencing_token)).unwrap();
    let began = ring.0.now();
    let records = ring.0.records(NodeId(4)).len();
    ring.lock(4).unwrap();
    assert_eq!((ring.0.now() - began, ring.0.records(NodeId(4)).len()), (ms(2), records));
}

#[test]
fn minority_that_comes_and_goes_is_not_ready_and_does_not_disturb_the_holder() {
    let faults: [fn(&mut Simulator<TokenRing>); 3] = [
        |simulator| simulator.partition([NodeId(1), NodeId(2)]),
        |simulator| (2..=5).for_each(|to| simulator.partition_one_way(NodeId(1), NodeId(to))),
        |simulator| (2..=5).for_each(|from| simulator.partition_one_way(NodeId(from), NodeId(1))),
    ];
    let mut ring = Ring::new();
    let grant = ring.lock(4).unwrap();
    for fault in faults {
        fault(&mut ring.0);
        ring.keep(4, grant);
        assert!(!ring.view(1).is_ready && ring.view(3).is_ready);
        assert_eq!(ring.lock(1), Err(Error::NoMajority));
        ring.0.crash(NodeId(2));
        ring.0.heal_all_links();
        ring.0.start(NodeId(2));
        ring.keep(4, grant);
        assert!(ring.view(1).is_ready && ring.view(2).is_ready);
        assert_eq!(ring.view(1).fencing_token, grant.fencing_token, "no new round");
    }
}

#[test]
fn lease_counts_from_the_request_and_not_from_the_response() {
    let mut ring = Ring::new();
    let grant = ring.lock(1).unwrap();
    let latency = ms(400)..=ms(400);
    ring.0.set_fault_profile(FaultProfile { latency, ..FaultProfile::reliable() });
    ring.run(ms(2_000));
    let renewed = ring.call(1, Request::Renew(RequestId(2), grant.fencing_token)).unwrap();
    assert!(renewed.left < ms(4_500 - 2 * 400), "{renewed:?}");
}

#[test]
fn holder_that_only_sends_gives_the_token_up() {
    let mut ring = Ring::new();
    ring.lock(1).unwrap();
    (2..=5).for_each(|from| ring.0.partition_one_way(NodeId(from), NodeId(1)));
    ring.lock(3).unwrap();
}

#[test]
fn node_of_a_higher_round_joins_while_the_holder_keeps_its_lock() {
    let mut ring = Ring::boot(4, 5, |node| (node == 5).then_some(9));
    let grant = ring.lock(1).unwrap();
    ring.0.start(NodeId(5));
    ring.keep(1, grant);
    assert!(grant.fencing_token.round() < 9 && 9 < ring.view(1).fencing_token.round());
}

#[test]
fn new_ring_starts_with_a_majority_only() {
    assert_eq!(Ring::start(&[None; 2]).lock(1), Err(Error::NoMajority));
    Ring::start(&[None; 3]).lock(1).unwrap();
}

/// Two empty disks of four are too few for a new ring, and two voters are not a majority.
#[test]
fn half_of_a_ring_admits_the_other_half_only_before_the_first_round() {
    for round in [0, 1] {
        let mut ring = Ring::boot(4, 4, move |node| (node <= 2).then_some(round));
        ring.run(ms(6_000));
        assert_eq!(ring.lock(1).is_ok(), round == 0);
    }
}

/// Nodes 1, 4 and 5 were the majority of round 7, and node 1 has lost its disk since.
#[test]
fn node_with_an_empty_disk_does_not_complete_a_majority() {
    let mut ring = Ring::start(&[None, Some(2), Some(2)]);
    assert_eq!(ring.lock(1), Err(Error::NoMajority));
    assert!(!ring.view(1).is_voter);
    ring = Ring::start(&[None, Some(2), Some(2), Some(7)]);
    assert!(7 < ring.lock(1).unwrap().fencing_token.round());
}

/// The clients of n1 and n3 keep the token busy. In the order of the ring, n2 gets it from n1.
#[test]
fn broken_link_starves_no_client_and_loses_no_token() {
    for hold_ms in [5, 300, 1_200] {
        let mut ring = Ring::new();
        let simulator = &mut ring.0;
        simulator.partition_one_way(NodeId(1), NodeId(2));
        simulator.partition_one_way(NodeId(2), NodeId(1));
        let lock = || {
            let lock = Lock { label: String::new(), lease: ms(hold_ms), is_try: false };
            Request::Lock(RequestId(1), lock)
        };
        (1..=3).for_each(|node| simulator.request(NodeId(node), lock()));
        let mut grants = [0; 3];
        let mut rounds = std::collections::BTreeSet::new();
        simulator.run_until(simulator.now() + ms(60_000), |simulator, step| {
            for notification in step.notifications {
                let Notification::Response(_, outcome) = notification else { continue };
                rounds.insert(outcome.expect("the node is ready").fencing_token.round());
                grants[step.node.0 as usize - 1] += 1;
                simulator.request(step.node, lock());
            }
        });
        assert!(grants.iter().all(|count| 10 <= *count), "{hold_ms} ms: {grants:?}");
        assert_eq!(rounds.len(), 1, "{hold_ms} ms");
    }
}

/// An idle node asks for the promises only now and then, so its lease ends before theirs.
#[test]
fn majority_stays_ready_while_it_replaces_the_token() {
    for offset_ms in (0..4_000).step_by(130) {
        let mut ring = Ring::new();
        ring.run(ms(offset_ms));
        ring.lock(1).expect("the lock is free");
        ring.run(ms(50));
        ring.0.crash(NodeId(1));
        ring.0.run_until(ring.0.now() + ms(10_000), |_, step| {
            let is_unready = |event: &Notification| matches!(event, Notification::Ready(false));
            assert!(!step.notifications.iter().any(is_unready), "{offset_ms} ms: {}", step.node);
        });
    }
}

/// A request for the lease of a new round can overtake its first announcement, and gets no promise
/// then. If the holder crashes at once, no second announcement makes the node ask again. A few of
/// these elections also end in a split vote.
#[test]
fn majority_stays_ready_when_each_new_holder_crashes_at_once() {
    let mut ring = Ring::new();
    ring.0.set_fault_profile(FaultProfile { latency: ms(0)..=ms(10), ..FaultProfile::reliable() });
    ring.lock(1).expect("the lock is free");
    for failover in 0..1_000 {
        let [holder, next] = [failover % 5 + 1, (failover + 1) % 5 + 1];
        ring.run(ms(50));
        ring.0.crash(NodeId(holder));
        ring.lock(next).unwrap_or_else(|error| panic!("failover {failover}: {error:?}"));
        ring.0.start(NodeId(holder));
    }
}

#[test]
fn client_keeps_its_lock_while_a_majority_leaves_and_the_rest_tolerates_a_crash() {
    let mut ring = Ring::grown();
    let grant = ring.lock(1).unwrap();
    (4..=7).for_each(|node| ring.0.request(NodeId(node), Request::Leave(RequestId(3))));
    ring.0.run_until(ring.0.now() + ms(100), |simulator, step| {
        if step.notifications.iter().any(|event| matches!(event, Notification::Response(..))) {
            simulator.crash(step.node);
        }
    });
    assert_eq!(ring.0.nodes().count(), 3);
    ring.keep(1, grant);
    ring.0.crash(NodeId(1));
    assert!(grant.fencing_token < ring.lock(2).unwrap().fencing_token);
}

#[test]
fn silent_added_members_are_removed_and_join_again() {
    let mut ring = Ring::grown();
    ring.0.crash(NodeId(7));
    ring.0.partition([NodeId(3), NodeId(6)]);
    ring.run(ms(12_000));
    assert_eq!(ring.view(1).ring.len(), 5, "an initial member stays");
    ring.0.heal_all_links();
    ring.0.start(NodeId(7));
    ring.run(ms(4_000));
    assert!((1..=7).map(|node| ring.view(node)).all(|view| view.is_ready && view.ring.len() == 7));
}

/// n2 and n3 are a majority of the initial members, but n2 knows that the ring has grown.
#[test]
fn node_with_an_old_membership_gets_no_votes() {
    let mut ring = Ring::boot(5, 3, |_| None);
    let grant = ring.lock(1).unwrap();
    ring.0.crash(NodeId(3));
    ring.keep(1, grant);
    ring.0.partition([NodeId(2), NodeId(3)]);
    ring.0.start(NodeId(3));
    ring.keep(1, grant);
    assert_eq!((ring.view(3).round, ring.view(3).ring.len()), (1, 5));
}
