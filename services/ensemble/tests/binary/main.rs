//! Tests the binary as a user runs it, with real processes on loopback.

mod commands;
mod console;
mod guarantees;
mod overlay;
mod processes;
mod raft;
mod services;
mod site;
mod tasks;
mod traces;
