//! The commands, with one file for each.

pub(crate) mod certs;
pub(crate) mod completions;
pub(crate) mod config;
pub(crate) mod demo;
pub(crate) mod down;
pub(crate) mod env;
pub(crate) mod fault;
pub(crate) mod fault_test;
pub(crate) mod health;
pub(crate) mod list;
pub(crate) mod logs;
pub(crate) mod maelstrom;
pub(crate) mod ps;
pub(crate) mod role;
pub(crate) mod scale;
pub(crate) mod services;
pub(crate) mod simulate;
pub(crate) mod system;
pub(crate) mod up;
pub(crate) mod welcome;
