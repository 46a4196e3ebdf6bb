//! Replicates a counter on three simulated servers: `cargo run -p raft-protocol --example counter`.

use std::time::Duration;

use protocol::{NodeId, RequestId};
use raft_protocol::{Applied, Config, Configuration, Index, Member, MemberRole, Raft, Request};
use raft_protocol::{Route, StateMachine, Time};
use rand::{SeedableRng as _, rngs::StdRng};
use simulator::Simulator;

#[derive(Clone, Debug, Default, PartialEq)]
struct Counter(i64);

impl StateMachine for Counter {
    type Command = i64; // The amount to add.
    type Query = ();
    type Response = i64;
    type Change = ();
    type Chunk = i64;
    type Summary = i64;

    fn apply(&mut self, _: Index, _: Time, amount: Option<&i64>) -> Applied<Self> {
        self.0 = self.0.wrapping_add(*amount.unwrap_or(&0));
        Applied { response: amount.map(|_| self.0), change: None }
    }
    fn query(&self, (): &(), _: Time) -> i64 {
        self.0
    }
    fn chunks(&self) -> Box<dyn Iterator<Item = i64> + Send> {
        Box::new([self.0].into_iter())
    }
    fn add_chunk(&mut self, value: i64) -> Result<(), &'static str> {
        self.0 = value;
        Ok(())
    }
    fn summary(&self) -> i64 {
        self.0
    }
}

fn main() {
    let servers = [1, 2, 3].map(NodeId);
    let mut cluster = Simulator::new(1, servers, move |me, records, seed| {
        let voter = |id| (id, Member { address: "simulated".into(), role: MemberRole::Voter });
        let members = Configuration { members: servers.map(voter).into() };
        Raft::<Counter>::new(Config::new(me), members, records, StdRng::seed_from_u64(seed))
    });
    cluster.run_until(Duration::from_secs(1), |_, _| ()); // They elect a leader.
    for id in servers {
        cluster.request(id, Request::Propose(RequestId(1), 14, Route::Forward));
    }
    cluster.run_until(Duration::from_secs(2), |_, _| ());
    cluster.nodes().for_each(|(id, raft)| println!("{id} has {:?}", raft.state()));
}
