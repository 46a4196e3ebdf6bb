//! The system-specific steps of `ensemble scale`, apart from starting and stopping processes.
//!
//! A step looks at the running system, does what is still missing, and reports whether it is done.
//! `scale` repeats the step until then. A step keeps no state, so it can be interrupted at any
//! point.

use std::pin::Pin;

use command::{Failure, Frontend, Node, watch};
use serde::de::DeserializeOwned;

/// How a system's nodes join and leave.
#[derive(Debug)]
pub struct Membership {
    /// Makes these nodes full members. It is done when they serve requests without depending on a
    /// node that has stopped.
    pub admit: for<'a> fn(&'a dyn Frontend, &'a [Node]) -> Step<'a>,
    /// Moves work and data away from the leaving nodes. It is done when the next one can stop.
    /// `--force` skips it.
    pub drain: for<'a> fn(&'a dyn Frontend, &'a Departure) -> Step<'a>,
    /// Removes the member with this number, whether or not its process is running. It is done when
    /// the removal is committed, and `scale` then deletes the node's data.
    pub remove: Option<for<'a> fn(&'a dyn Frontend, u32) -> Step<'a>>,
    /// The words with which `member remove` refuses a removal that would lose the quorum.
    pub refusal: Option<&'static str>,
}

impl Membership {
    /// Nodes join when they start, and leave when they stop.
    pub const AUTOMATIC: Self = Self {
        admit: |_, _| Box::pin(async { Ok(Progress::Done) }),
        drain: |_, _| Box::pin(async { Ok(Progress::Done) }),
        remove: None,
        refusal: None,
    };
}

/// The nodes of a system that is shrinking.
#[derive(Debug)]
pub struct Departure {
    /// The nodes that remain in the end.
    pub staying: Vec<Node>,
    /// All nodes that have yet to stop, including the next one.
    pub leaving: Vec<Node>,
    /// The node that stops next.
    pub next: Node,
}

/// One attempt at a step. A failed attempt is retried, just like a [`Progress::Blocked`] one.
pub type Step<'a> = Pin<Box<dyn Future<Output = Result<Progress, Failure>> + Send + 'a>>;

/// How far a step has come. The texts are clauses such as "raft-6 is still catching up".
#[derive(Debug)]
pub enum Progress {
    /// Nothing is left to do.
    Done,
    /// The system is not ready yet. This is an error if it lasts.
    Blocked(String),
    /// A node is finishing a user's work, which may take any amount of time.
    Working(String),
}

/// Returns the state that a node reports to observers.
///
/// # Errors
///
/// The node does not respond before the frontend's deadline, or its view can't be parsed.
pub async fn view<V: DeserializeOwned>(frontend: &dyn Frontend, node: &Node) -> Result<V, Failure> {
    let view = watch::view(frontend.connector().clone(), node.address.clone(), frontend.deadline());
    let silent = |error| Failure::new(format!("{} is not responding: {error}", node.service));
    watch::parse(node, view.await.map_err(silent)?)
}
