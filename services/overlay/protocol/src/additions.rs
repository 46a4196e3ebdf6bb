//! What Ensemble adds to the spec's algorithm. Each file starts by describing the failure that it
//! prevents, and `hooks.rs` shows where the additions attach.
//!
//! Textbook mode turns off the additions in the first table: see [`Additions`].
//!
//! | file | without it |
//! |---|---|
//! | `deadlines.rs` | a stalled process or a lost message makes a request wait forever |
//! | `heartbeats.rs` | every request waits until its deadline for a process that has gone silent |
//! | `detours.rs` | a team is lost together with its leader |
//! | `cancellation.rs` | requests that nobody is waiting for keep their slots |
//! | `round_trip.rs` | on a long link, a stalled worker costs its whole team |
//! | `pieces.rs`, `window.rs` | on a slow link, a large request holds up all others |
//! | `fairness.rs` | requests for a slow team keep out those for an idle one |
//!
//! The others leave the spec's result unchanged, so they are always on:
//!
//! | file | without it |
//! |---|---|
//! | `splitting.rs` | the workers have no work to share |
//! | `reports.rs` | a client cannot tell a partial result from a complete one |
//! | `overload.rs` | a burst exhausts the leader's memory, or gets partial results |
//! | `queries.rs` | the workers' own files are out of reach |

mod cancellation;
mod deadlines;
mod detours;
mod fairness;
pub(crate) mod heartbeats;
mod hooks;
pub(crate) mod overload;
pub(crate) mod pieces;
pub(crate) mod queries;
mod reports;
mod round_trip;
mod splitting;
mod window;

/// The optional additions. Each field turns on the file of that name.
#[derive(Clone, Copy, Debug)]
pub struct Additions {
    /// A process responds with a partial result at the request's deadline.
    pub deadlines: bool,
    /// A neighbor that has gone silent gets no requests.
    pub heartbeats: bool,
    /// A team is reached without its leader, if heartbeats show that the leader is down.
    pub detours: bool,
    /// A process drops a request that nobody is waiting for.
    pub cancellation: bool,
    /// A parent deducts the link's round trip from a child's timeout.
    pub round_trip: bool,
    /// A large payload travels in pieces.
    pub pieces: bool,
    /// The limits on requests apply to each team.
    pub fairness: bool,
}

impl Additions {
    /// Turns all additions on, or all off for the spec's algorithm.
    pub fn all(on: bool) -> Self {
        Self {
            deadlines: on,
            heartbeats: on,
            detours: on,
            cancellation: on,
            round_trip: on,
            pieces: on,
            fairness: on,
        }
    }
}
