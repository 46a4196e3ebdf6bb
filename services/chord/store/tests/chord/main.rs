//! Tests single nodes, and small rings in fixed scenarios. Random faults are in `chord-model`.

mod checkpoints;
mod leaving;
mod restarts;
mod ring_rules;
mod single_node;
mod slow_links;

use std::time::Duration;

use chord_protocol::{Action, Id, Key, NodeInfo, Operation, Peer};

const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

fn peer(id: u64) -> Peer {
    Peer { id: Id(id), address: format!("host-{id}:50081").into() }
}

fn operation(id: Id, key: impl Into<Key>, action: Action) -> Operation {
    Operation { id, key: key.into(), action }
}

fn member_info(predecessor: Option<Peer>, successors: Vec<Peer>) -> NodeInfo {
    NodeInfo {
        member: true,
        leaving: false,
        predecessor,
        successors,
        has_space: true,
        is_aside: false,
        has_many_keys: false,
        is_preloading: false,
        has_slow_disk: false,
    }
}
