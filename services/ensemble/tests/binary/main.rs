//! Tests the binary as a user runs it, with real processes on loopback.
//! The tests of a single system are in that system's directory, and are compiled here.

mod advice;
mod clusters;
mod commands;
mod console;
mod demo;
mod export;
mod faults;
// Tests start in the order of their names, and these take longest.
mod guarantees;
mod histories;
mod keys;
mod logs;
#[path = "../../../maelstrom/tests/binary/maelstrom.rs"]
mod maelstrom;
#[path = "../../../overlay/tests/binary/overlay.rs"]
mod overlay;
mod pods;
mod processes;
#[path = "../../../raft/tests/binary/raft.rs"]
mod raft;
#[path = "../../../raft/tests/binary/raft_cluster.rs"]
mod raft_cluster;
#[path = "../../../raft/tests/binary/raft_lock.rs"]
mod raft_lock;
#[path = "../../../raft/tests/binary/raft_recovery.rs"]
mod raft_recovery;
mod sandbox;
mod services;
mod shim;
mod simulate;
mod sizes;
#[path = "../../../tasks/tests/binary/tasks.rs"]
mod tasks;
#[path = "../../../tokenring/tests/binary/tokenring.rs"]
mod tokenring;
mod traces;
#[path = "../../../transfer/tests/binary/transfer.rs"]
mod transfer;
mod upgrade;
