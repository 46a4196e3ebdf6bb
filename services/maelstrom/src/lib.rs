//! Tests a program that speaks Maelstrom's protocol: `ensemble maelstrom`.
//!
//! | module | content |
//! |---|---|
//! | [`host`] | one test as a value without I/O, made of the next five |
//! | `clients` | sends requests, matches responses and records the history |
//! | [`workload`] | what the clients request, and the checkers |
//! | `network` | latency, partitions, loss and duplication |
//! | `nemesis` | which fault comes when, aimed by the traffic |
//! | `services` | `lin-kv`, `seq-kv`, `lww-kv` and `lin-tso` |
//! | `progress` | checks that requests succeed, also after the faults |
//! | [`message`], `mistake` | the lines of JSON, and what a beginner does wrong |
//! | `run`, `program`, `process`, `log` | runs a host with real processes |
//! | `directory` | gives each run its own files |
//! | `journal`, `counterexample` | records all messages, and explains a violation with them |
//! | [`live`], [`watch`] | the page of `--watch` |
//! | [`scaffold`] | the first node of a learner |

mod clients;
mod counterexample;
mod directory;
pub mod host;
mod journal;
pub mod live;
mod log;
pub mod message;
mod mistake;
mod nemesis;
mod network;
mod options;
mod process;
mod program;
mod progress;
mod run;
pub mod scaffold;
mod services;
pub mod watch;
pub mod workload;

pub use self::options::{ConsistencyModel, Options, Topology, WorkloadName};
pub use self::run::{Progress, run};
