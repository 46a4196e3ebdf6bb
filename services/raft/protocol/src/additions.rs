//! What Ensemble adds to Figure 2. Each file starts by describing the failure that it prevents.
//! `hooks.rs` and `../step.rs` show where the additions attach to the figure's rules.
//!
//! The additions in the first table are optional, and none of them is needed for safety.
//! [`Config::new`](crate::Config::new) turns them on, and
//! [`Config::textbook`](crate::Config::textbook) turns them off.
//!
//! | file | without it |
//! |---|---|
//! | `pre_vote.rs` | a server that returns from a partition deposes a healthy leader |
//! | `check_quorum.rs` | a leader without a majority keeps its clients waiting |
//! | `handover.rs` | a leader behind a slow link slows every request down |
//! | `successor.rs` | a failover takes longer, and may split the vote |
//! | `fast_failover.rs` | followers wait a whole timeout for a leader whose process has exited |
//! | `backoff.rs` | a cluster that is slower than its timeouts never elects a leader |
//! | `no_op.rs` | the previous leader's entries stay uncommitted until the next command |
//! | `fast_backtracking.rs` | repairing a log takes a round trip for each entry |
//! | `pipelining.rs` | an entry waits for the response to the one before it |
//! | `background_writes.rs` | heartbeats, reads and later entries wait while a disk syncs |
//! | `commit_broadcast.rs` | followers apply an entry up to a heartbeat interval late |
//!
//! The others act only if a request, the host or the state machine asks for them:
//!
//! | file | without it |
//! |---|---|
//! | `forwarding.rs` | a client must find the leader itself |
//! | `bootstrap.rs` | servers that have lost their disks form a second cluster |
//! | `strict_reconfiguration.rs` | removing a live voter while another is dead stops the cluster |
//! | `keep_alive.rs` | a server whose messages wait behind bulk data looks dead |
//! | `costly_entries.rs` | a server that applies a large deletion looks dead |
//! | `link_margin.rs` | followers behind long links depose a healthy leader |
//! | `clock.rs` | servers disagree about when a lease expires |
//! | `suspension.rs` | a leader that was suspended expires the leases of live clients |
//! | `validation.rs` | a corrupt message stops a server, or uses up its terms |

pub(crate) mod background_writes;
mod backoff;
mod bootstrap;
mod check_quorum;
pub(crate) mod clock;
mod commit_broadcast;
mod costly_entries;
mod fast_backtracking;
mod fast_failover;
pub(crate) mod forwarding;
mod handover;
mod hooks;
mod keep_alive;
mod link_margin;
mod no_op;
pub(crate) mod pipelining;
mod pre_vote;
mod strict_reconfiguration;
mod successor;
mod suspension;
pub(crate) mod validation;
