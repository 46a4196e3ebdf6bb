//! Tests the binary as a user runs it, with real processes on loopback.

mod commands;
mod console;
// Tests start in the order of their names, and these take longest.
mod guarantees;
mod overlay;
mod processes;
mod raft;
mod services;
mod site;
mod tasks;
mod traces;
