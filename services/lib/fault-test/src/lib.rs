//! Proves that a running system keeps its word: `ensemble test SYSTEM`.
//!
//! Clients call the system at a steady rate while faults are injected into its nodes. A [`History`]
//! records every call and its outcome. Then all faults end, the system has to serve again, and its
//! [`Workload`] judges the history. The guarantees that `ensemble SYSTEM check` observes are judged
//! too.
//!
//! A proof must be able to fail. A [`InjectedBug`] breaks one rule of an algorithm in the simulator, and
//! the same judge has to find the damage.
//!
//! A system exports one static, its [`Workload`]. The smallest system shows what belongs to it.

mod check_result;
mod client;
mod counterexample;
mod faults;
mod history;
mod load;
mod observation;
mod report;
mod request_response;
mod run;
mod simulated;

use std::fmt::{self, Debug};
use std::pin::Pin;

pub use command::Failure;

pub use self::check_result::{CheckResult, Violation};
pub use self::client::{CallInProgress, Client};
pub use self::counterexample::{
    Counterexample, InjectedBug, assert_bugs_are_caught, assert_finds_only_bugs, find,
};
pub use self::faults::{Fault, FaultKind, NemesisConfig};
pub use self::history::{Call, History, Outcome};
pub use self::load::Load;
pub use self::observation::{Condition, Mark, NodeLine};
pub use self::report::{html, is_history, is_report, json_lines};
pub use self::request_response::{cut, respond_to_each, simulate_service, swap_responses};
pub use self::run::{Cluster, Options, Progress, TestRun, run};
pub use self::simulated::{ChangeEffects, Model, Mutation, Run, persist_last, simulate};

/// The work of one client, which ends when [`Client::next`] returns false.
pub type Work = Pin<Box<dyn Future<Output = Result<(), Failure>> + Send>>;

/// What to call in a system, what must hold, and how it may be broken meanwhile.
pub struct Workload {
    /// The name of the system, and of its profile in `compose.yaml`.
    pub system: &'static str,
    /// What the clients do and what is judged, in one or two sentences.
    pub about: &'static str,
    /// The work of each client. All clients run it at the same time.
    pub client: fn(Client) -> Work,
    /// What one client does after the faults have ended and the system serves again, such as to
    /// read what all nodes have. Its calls belong to the history.
    pub finish: Option<fn(Client) -> Work>,
    /// Judges the complete history. It must not depend on time or chance.
    pub judge: fn(&History) -> Vec<CheckResult>,
    /// Which faults the system promises to survive.
    pub faults: NemesisConfig,
    /// Rules of the algorithm that can be broken in the simulator, at least three.
    pub bugs: &'static [InjectedBug],
}

impl Debug for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Workload").field("system", &self.system).finish_non_exhaustive()
    }
}
