//! Single faults in a simulated cluster, with exact expectations that random faults do not allow.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use protocol::{NodeId, Protocol as _, RequestId};
use raft_protocol::{Config, Error, Route, ServerEvent, Term};
use raft_store::replicated::{Notification, Raft, Request};
use raft_store::{
    Action, CHECKPOINT_INTERVAL, Command, LeaseId, Operation, Output, Put, Query, StoreResponse,
};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use simulator::{FaultProfile, Simulator};

use crate::{initial_members, ms};

mod costly_entries;
mod slow_links;

const LEASE: LeaseId = LeaseId(1);

struct Cluster {
    simulator: Simulator<Raft>,
    /// The positions of the records that each server has lost.
    lost: Rc<RefCell<BTreeMap<NodeId, Range<usize>>>>,
    outcomes: BTreeMap<RequestId, Result<StoreResponse, Error>>,
    candidates: Vec<NodeId>,
    /// How often a follower has lost its leader, or a leader has stepped down.
    suspicions: u64,
    requests: u64,
}

impl Cluster {
    fn new(seed: u64, voters: u64, bootstraps: bool) -> Self {
        Self::with_config(seed, voters, move |me| Config { bootstraps, ..Config::new(me) })
    }

    fn with_config(seed: u64, voters: u64, config: impl Fn(NodeId) -> Config + 'static) -> Self {
        let lost = Rc::new(RefCell::new(BTreeMap::<_, Range<usize>>::new()));
        let make = {
            let lost = lost.clone();
            move |me, mut records: Vec<_>, seed| {
                records.drain(lost.borrow().get(&me).cloned().unwrap_or_default());
                Raft::new(config(me), initial_members(voters), records, StdRng::seed_from_u64(seed))
            }
        };
        let mut simulator = Simulator::new(seed, (1..=voters).map(NodeId), make);
        simulator.set_fault_profile(FaultProfile::reliable());
        Self {
            simulator,
            lost,
            outcomes: BTreeMap::new(),
            candidates: Vec::new(),
            suspicions: 0,
            requests: 0,
        }
    }

    fn run(&mut self, duration: Duration) {
        let until = self.simulator.now() + duration;
        while let Some(step) = self.simulator.step_until(until) {
            for notification in step.notifications {
                if let Notification::Response(id, response, _) = notification {
                    assert!(self.outcomes.insert(id, Ok(response)).is_none());
                } else if let Notification::Failed(id, error) = notification {
                    assert!(self.outcomes.insert(id, Err(error)).is_none());
                } else if let Notification::Event(ServerEvent::BecameCandidate(_)) = notification {
                    self.candidates.push(step.node);
                } else if let Notification::Event(
                    ServerEvent::LostLeader(_) | ServerEvent::SteppedDown(_),
                ) = notification
                {
                    self.suspicions += 1;
                }
            }
        }
    }

    /// Runs until a condition holds, and returns how long that took.
    #[track_caller]
    fn run_until(&mut self, condition: impl Fn(&Self) -> bool) -> Duration {
        let started = self.simulator.now();
        while !condition(self) {
            assert!(self.simulator.now() < started + ms(60_000), "the condition never holds");
            self.run(ms(1));
        }
        self.simulator.now() - started
    }

    fn leader(&self) -> Option<(NodeId, Term)> {
        let mut stats = self.simulator.nodes().map(|(id, raft)| (id, raft.stats()));
        stats.find(|(_, stats)| stats.is_leader).map(|(id, stats)| (id, stats.term))
    }

    /// Waits until all running servers follow one leader. Returns it, and one of its followers.
    fn elect(&mut self) -> (NodeId, NodeId) {
        self.run_until(|cluster| {
            let leader = cluster.leader().map(|(leader, _)| leader);
            leader.is_some()
                && cluster.simulator.nodes().all(|(_, raft)| raft.view().leader == leader)
        });
        let (leader, _) = self.leader().expect("it was elected");
        let follower = self.simulator.nodes().map(|(id, _)| id).find(|id| *id != leader);
        (leader, follower.expect("several servers run"))
    }

    fn send(&mut self, node: NodeId, request: impl FnOnce(RequestId) -> Request) -> RequestId {
        self.requests += 1;
        self.simulator.request(node, request(RequestId(self.requests)));
        RequestId(self.requests)
    }

    fn propose(&mut self, node: NodeId, command: impl Into<Command>) -> RequestId {
        self.send(node, |id| Request::Propose(id, command.into(), Route::Forward))
    }

    fn outcome(&mut self, id: RequestId) -> Result<StoreResponse, Error> {
        self.run_until(|cluster| cluster.outcomes.contains_key(&id));
        self.outcomes[&id].clone()
    }

    fn write(&mut self, node: NodeId, command: impl Into<Command>) {
        let id = self.propose(node, command);
        self.outcome(id).expect("the cluster is healthy").outcome.expect("the command is valid");
    }

    /// The running servers whose copy has this key.
    fn holders(&self, key: &str) -> BTreeSet<NodeId> {
        let nodes = self.simulator.nodes();
        let holders = nodes.filter(|(_, raft)| raft.state().get(&key.into()).is_some());
        holders.map(|(id, _)| id).collect()
    }

    /// Restarts a server with only its first records.
    fn restart_with(&mut self, node: NodeId, kept: usize) {
        self.simulator.crash(node);
        self.lost.borrow_mut().insert(node, kept..self.simulator.records(node).len());
        self.simulator.start(node);
    }

    /// Grants a lease with the key `leased`, and returns when the grant was sent.
    fn grant(&mut self, ttl: Duration) -> Duration {
        let (leader, _) = self.elect();
        let sent_at = self.simulator.now();
        self.write(leader, Action::Grant(LEASE, ttl));
        let put = Put { key: "leased".into(), lease: Some(LEASE), ..Put::default() };
        self.write(leader, Operation::Put(put));
        sent_at
    }
}

fn small_log(me: NodeId) -> Config {
    Config { log_bytes: 16 << 10, ..Config::new(me) }
}

#[test]
fn forwarded_write_gets_its_true_outcome_although_the_leader_dies() {
    let mut executed = 0;
    for seed in 0..200 {
        let mut cluster = Cluster::new(seed, 3, true);
        let (leader, follower) = cluster.elect();
        let id = cluster.propose(follower, Operation::put("a", "1"));
        let delay = cluster.simulator.random().random_range(Duration::ZERO..ms(4));
        cluster.run(delay);
        cluster.simulator.crash(leader);
        let outcome = cluster.outcome(id);
        // The old leader may have the entry, which must not return.
        cluster.simulator.start(leader);
        cluster.run(ms(1_000));
        assert_ne!(outcome, Err(Error::Unknown), "seed {seed}");
        assert_eq!(cluster.holders("a").len(), if outcome.is_ok() { 3 } else { 0 }, "seed {seed}");
        executed += u32::from(outcome.is_ok());
    }
    assert!((20..180).contains(&executed), "{executed} writes were executed");
}

#[test]
fn forwarded_write_is_executed_once_although_its_message_is_lost() {
    let mut cluster = Cluster::new(0, 3, true);
    let (leader, follower) = cluster.elect();
    let id = cluster.propose(follower, Operation::put("a", "1"));
    cluster.run(Duration::ZERO);
    let sent = cluster.simulator.messages().filter(|message| message.from == follower);
    for message in sent.map(|message| message.id).collect::<Vec<_>>() {
        cluster.simulator.drop_message(message);
    }
    cluster.run(ms(100));
    assert!(cluster.holders("a").is_empty());
    assert_eq!(cluster.outcome(id).map(|response| response.revision), Ok(2));
    cluster.run(ms(1_000));
    assert_eq!(cluster.simulator.node(leader).map(|raft| raft.state().revision()), Some(2));
}

#[test]
fn forwarded_write_gets_its_outcome_although_the_follower_stalls_during_a_burst() {
    let mut cluster = Cluster::with_config(0, 3, small_log);
    let (leader, follower) = cluster.elect();
    cluster.simulator.pause(follower);
    cluster.run(ms(1_000));
    // More messages than the leader sends to a member that doesn't respond.
    (0..300).for_each(|_| cluster.write(leader, Operation::put("a", vec![7; 1_000])));
    let id = cluster.propose(follower, Operation::put("b", "1"));
    cluster.simulator.resume(follower);
    assert_eq!(cluster.outcome(id).map(|response| response.revision), Ok(302));
}

#[test]
fn hung_follower_does_not_keep_the_leader_from_compacting_its_log_forever() {
    let mut cluster = Cluster::with_config(0, 3, small_log);
    let (leader, follower) = cluster.elect();
    cluster.simulator.pause(follower);
    (0..10).for_each(|_| cluster.write(leader, Operation::put("a", vec![7; 10_000])));
    cluster.run(ms(60_000));
    cluster.write(leader, Operation::put("a", "1"));
    let bytes = cluster.simulator.node(leader).expect("it runs").stats().log_bytes;
    assert!(bytes <= small_log(leader).log_bytes, "the log has {bytes} bytes");
}

#[test]
fn follower_with_an_older_copy_catches_up_under_the_same_leader() {
    for seed in 0..20 {
        let mut cluster = Cluster::new(seed, 3, true);
        let (leader, follower) = cluster.elect();
        cluster.write(follower, Operation::put("old", ""));
        let kept = cluster.simulator.records(follower).len();
        let before = cluster.leader();
        for key in ["a", "b", "new"] {
            cluster.write(follower, Operation::put(key, ""));
        }
        if seed % 2 == 0 {
            // It then needs a snapshot.
            cluster.send(leader, Request::Compact);
        }
        cluster.run(ms(100));
        cluster.restart_with(follower, kept);
        // No write helps: a heartbeat must reveal the loss.
        cluster.run(ms(300));
        assert_eq!((cluster.holders("new").len(), cluster.leader()), (3, before), "seed {seed}");
    }
}

#[test]
fn blank_servers_form_a_cluster_only_on_request() {
    let mut cluster = Cluster::new(0, 3, false);
    cluster.run(ms(5_000));
    // The others do not vote for it.
    cluster.simulator.request(NodeId(1), Request::Bootstrap);
    cluster.run(ms(5_000));
    assert_eq!(cluster.candidates, []);
    cluster.simulator.request(NodeId(2), Request::Bootstrap);
    let (leader, _) = cluster.elect();
    // The third one follows, and takes part in elections once it has entries.
    cluster.write(NodeId(3), Operation::put("a", ""));
    cluster.simulator.crash(leader);
    cluster.elect();
}

#[test]
fn new_cluster_elects_its_leader_without_an_election_timeout() {
    for voters in [1, 3] {
        let mut cluster = Cluster::new(0, voters, false);
        cluster.run(ms(1));
        (1..=voters).for_each(|id| cluster.simulator.request(NodeId(id), Request::Bootstrap));
        assert!(cluster.run_until(|cluster| cluster.leader().is_some()) < ms(100));
        assert_eq!(cluster.candidates, [NodeId(1)]);
    }
}

#[test]
fn majority_that_has_lost_its_disks_elects_no_leader() {
    for seed in 0..10 {
        let mut cluster = Cluster::new(seed, 5, false);
        (1..=5).for_each(|id| cluster.simulator.request_at(ms(1), NodeId(id), Request::Bootstrap));
        let (leader, follower) = cluster.elect();
        cluster.write(follower, Operation::put("a", ""));
        let others = (1..=5).map(NodeId).filter(|id| ![leader, follower].contains(id));
        for node in others.take(2).chain([leader]) {
            cluster.restart_with(node, 0);
        }
        cluster.candidates.clear();
        cluster.run(ms(10_000));
        assert_eq!(cluster.candidates, [], "seed {seed}");
    }
}

#[test]
fn new_cluster_forms_although_it_restarts_during_its_first_election() {
    for seed in 0..10 {
        let mut cluster = Cluster::new(seed, 3, false);
        (1..=3).for_each(|id| cluster.simulator.request_at(ms(1), NodeId(id), Request::Bootstrap));
        cluster.run_until(|cluster| cluster.leader().is_some());
        // Only the leader has an entry, so the hosts no longer see a new cluster.
        cluster.simulator.partition(cluster.leader().map(|(leader, _)| leader));
        cluster.run(ms(10));
        (1..=3).for_each(|id| cluster.simulator.crash(NodeId(id)));
        cluster.simulator.heal_all_links();
        (1..=3).for_each(|id| cluster.simulator.start(NodeId(id)));
        cluster.elect();
    }
}

#[test]
fn lease_on_an_idle_store_counts_down_at_every_server() {
    let mut cluster = Cluster::new(0, 3, true);
    cluster.grant(ms(10_000));
    cluster.run(ms(3_000));
    for node in (1..=3).map(NodeId) {
        let query = Query::Lease { id: LEASE, with_keys: false };
        let id = cluster.send(node, |id| Request::Read(id, query, Route::Forward));
        let outcome = cluster.outcome(id).map(|response| response.outcome);
        let Ok(Ok(Output::Lease(lease))) = outcome else { panic!("{outcome:?}") };
        assert!((ms(6_900)..=ms(7_000)).contains(&lease.left), "{node}: {lease:?}");
    }
}

#[test]
fn changes_of_the_leader_extend_a_lease_only_by_the_time_without_one() {
    let ttl = ms(10_000);
    let heartbeat = Config::new(NodeId(1)).heartbeat_interval;
    for seed in 0..10 {
        let mut cluster = Cluster::new(seed, 3, true);
        let granted_at = cluster.grant(ttl);
        let mut extension = Duration::ZERO;
        for _ in 0..6 {
            cluster.run(ms(1_400));
            let (leader, _) = cluster.elect();
            cluster.simulator.crash(leader);
            // The followers know the time of the last heartbeat.
            extension += heartbeat + cluster.run_until(|cluster| cluster.leader().is_some());
            cluster.simulator.start(leader);
        }
        cluster.run(ms(100));
        cluster.run_until(|cluster| cluster.holders("leased").len() < 3);
        let lasted = cluster.simulator.now() - granted_at;
        assert!((ttl..ttl + extension + ms(20)).contains(&lasted), "seed {seed}: {lasted:?}");
    }
}

#[test]
fn restart_of_all_servers_extends_a_lease_only_since_its_last_checkpoint() {
    let mut cluster = Cluster::new(0, 3, true);
    let ttl = 4 * CHECKPOINT_INTERVAL;
    let granted_at = cluster.grant(ttl);
    cluster.run(ttl - ms(1_000));
    (1..=3).for_each(|id| cluster.simulator.crash(NodeId(id)));
    (1..=3).for_each(|id| cluster.simulator.start(NodeId(id)));
    let without_leader = cluster.run_until(|cluster| cluster.holders("leased").len() == 3);
    cluster.run_until(|cluster| cluster.holders("leased").is_empty());
    let lasted = cluster.simulator.now() - granted_at;
    assert!((ttl..ttl + without_leader + CHECKPOINT_INTERVAL).contains(&lasted), "{lasted:?}");
}
