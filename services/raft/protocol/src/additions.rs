//! What Ensemble adds to Figure 2. Each file begins with the failure that it prevents.
//!
//! None of the additions with a switch is needed for safety. [`Config::new`](crate::Config::new)
//! turns them on, and [`Config::textbook`](crate::Config::textbook) turns them off.
//!
//! | file | without it |
//! |---|---|
//! | `pre_vote.rs` | a server that returns from a partition deposes a healthy leader |
//! | `check_quorum.rs` | a leader without a majority keeps its clients waiting |
//! | `successor.rs` | a failover takes longer, and may split the vote |
//! | `fast_failover.rs` | followers wait a whole timeout for a leader whose process has ended |
//! | `backoff.rs` | a cluster that is slower than its timeouts never elects a leader |
//! | `no_op.rs` | the entries of the last leader stay uncommitted until a client comes |
//! | `fast_backtracking.rs` | the repair of a log takes a round trip for each entry |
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
//! | `keep_alive.rs` | a long message looks like a dead server |
//! | `clock.rs` | servers disagree about when a lease expires |
//! | `suspension.rs` | a leader that was suspended expires the leases of live clients |
//! | `validation.rs` | a corrupt message stops a server, or uses up its terms |

pub(crate) mod background_writes;
mod backoff;
mod bootstrap;
mod check_quorum;
pub(crate) mod clock;
mod commit_broadcast;
mod fast_backtracking;
mod fast_failover;
pub(crate) mod forwarding;
mod keep_alive;
mod no_op;
pub(crate) mod pipelining;
mod pre_vote;
mod strict_reconfiguration;
mod successor;
mod suspension;
pub(crate) mod validation;
