//! Tests the binary as a user runs it, with real processes on loopback.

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
mod maelstrom;
mod overlay;
mod pods;
mod processes;
mod raft;
mod raft_cluster;
mod raft_lock;
mod raft_recovery;
mod sandbox;
mod services;
mod shim;
mod simulate;
mod sizes;
mod tasks;
mod tokenring;
mod traces;
mod transfer;
mod upgrade;
