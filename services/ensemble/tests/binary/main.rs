//! Tests the binary as a user runs it, with real processes on loopback.

mod commands;
mod console;
mod overlay;
mod processes;
mod prove;
mod raft;
mod services;
mod site;
mod tasks;
mod traces;
