//! Implements `ensemble maelstrom`, which tests a program that speaks Maelstrom's protocol.
//!
//! | module | what it does |
//! |---|---|
//! | [`host`] | runs one test without I/O, using the next five modules |
//! | `clients` | sends requests, matches responses and records the history |
//! | [`workload`] | generates the clients' requests and checks the results |
//! | `network` | simulates latency, partitions, loss and duplication |
//! | `nemesis` | schedules faults, using the traffic to choose their targets |
//! | `services` | provides `lin-kv`, `seq-kv`, `lww-kv` and `lin-tso` |
//! | `progress` | checks that requests succeed, including after the faults |
//! | [`message`], `mistake` | parses JSON lines and explains common protocol mistakes |
//! | `cluster`, `program`, `process`, `log` | starts the processes and records what they do |
//! | `run` | runs a host and its processes in real time |
//! | [`lock_step`], `trial` | runs them in virtual time |
//! | `runtimes` | simulates unmodified Python, JavaScript and WebAssembly |
//! | `search`, `transcript`, `shrink` | finds a failing seed, repeats it and shrinks it |
//! | `directory` | gives each node its own files |
//! | `journal`, `counterexample` | records all messages, and explains a violation with them |
//! | `recording`, [`serve`] | writes the page that steps through a run, and serves it |
//! | [`scaffold`] | generates a starter node |

mod clients;
mod cluster;
mod counterexample;
mod directory;
pub mod host;
mod journal;
pub mod lock_step;
mod log;
pub mod message;
mod mistake;
mod nemesis;
mod network;
mod options;
mod process;
mod program;
mod progress;
mod recording;
mod run;
mod runtimes;
pub mod scaffold;
mod search;
pub mod serve;
mod services;
mod shrink;
mod transcript;
mod trial;
pub mod workload;

pub use self::directory::remove_old;
pub use self::options::{ConsistencyModel, Options, Topology, WorkloadName};
pub use self::run::{Progress, run};
pub use self::search::Search;
pub use self::shrink::Shrinker;
pub use self::trial::Trial;
