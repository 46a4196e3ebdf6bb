//! Steps through an algorithm in the simulator, for `ensemble simulate` and the console.
//!
//! A run is a script: a setup, and a list of commands. The simulator is deterministic, so nothing
//! else is stored. [`Simulation::record`] executes a script from its start and returns its
//! [`Event`]s, each with a sentence and the changes to draw. The page plays these in both
//! directions. When its user acts, it cuts the script at that event and appends a command.
//!
//! A system implements [`Algorithm`], and exports one static, its [`Simulation`].
//!
//! | file | what it contains |
//! |---|---|
//! | `algorithm` | what a system says about its protocol: parameters, sentences and invariants |
//! | `script` | the commands of a script, and its setup |
//! | `session` | executes a script |
//! | `narrator` | describes each step while it happens |
//! | `recorder` | turns the journal of the simulator into events |
//! | `event` | the JSON that the page receives |
//! | `lesson` | scripts with narration, which are also golden tests |
//!
//! A script may come from anyone. Its length, its nodes, its simulated time, its events and its
//! CPU time are limited, and a failed assertion ends only that run.

mod algorithm;
mod event;
mod lesson;
mod narrator;
mod recorder;
mod script;
mod session;
mod words;

use std::ops::Range;

use fault_test::{Workload, catch_panic};
use serde::Serialize;

pub use self::algorithm::{
    Algorithm, Label, Observation, Sentence, States, Step, Trigger, Violation, WarmUp,
};
pub use self::event::{Event, Recording};
pub use self::lesson::{Chapter, Lesson, assert_lessons_match, assert_tests_can_be_opened};
use self::script::Script;
pub use self::script::{Parameter, Setup};
pub use self::words::list;

/// One algorithm in the simulator. The drawing is the script `stage.js` of the system's panel.
#[derive(Debug, Serialize)]
pub struct Simulation {
    /// The name of the system.
    pub system: &'static str,
    /// The name of the algorithm.
    pub title: &'static str,
    /// What a setup can choose, beside the seed and the network. One parameter is `nodes`.
    pub parameters: &'static [Parameter],
    /// The default time that a message takes, in milliseconds.
    pub latency_ms: u64,
    /// Examples of the requests that [`Algorithm::request`] reads, such as `put x 1`.
    pub requests: &'static [&'static str],
    /// The name and the statement of each invariant that [`Algorithm::check`] checks.
    pub invariants: &'static [(&'static str, &'static str)],
    /// The lessons in the order in which to take them: see [`lessons`].
    #[serde(skip)]
    pub lessons: &'static [(&'static str, &'static str)],
    /// The fault test, which has the injected bugs.
    #[serde(skip)]
    pub workload: &'static Workload,
    /// Always `Engine::of::<TheAlgorithm>()`.
    #[serde(skip)]
    pub engine: Engine,
}

/// Executes scripts for one [`Algorithm`].
#[derive(Debug)]
pub struct Engine(fn(&Simulation, &Script, Range<usize>) -> Result<Recording, String>);

impl Engine {
    /// The engine of an algorithm.
    pub const fn of<A: Algorithm>() -> Self {
        Self(session::record::<A>)
    }
}

impl Simulation {
    /// Executes a script, lets the nodes continue after it, and returns the events with these
    /// indexes. It returns fewer if the run ends, or if they are too large for one response.
    ///
    /// # Errors
    ///
    /// A command is invalid or exceeds a limit. The error names it.
    pub fn record(&self, script: &str, events: Range<usize>) -> Result<Recording, String> {
        let script = Script::parse(self, script)?;
        catch_panic(|| self.engine.0(self, &script, events))
            .map_err(|reason| format!("the simulation has failed: {reason}"))?
    }

    /// All parameters of a setup. One of the algorithm replaces that of the network with its name.
    pub fn all_parameters(&self) -> Vec<Parameter> {
        let is_free =
            |network: &Parameter| self.parameters.iter().all(|it| it.name != network.name);
        let network = script::network_parameters(self).into_iter().filter(is_free);
        self.parameters.iter().copied().chain(network).collect()
    }

    /// The parsed lessons.
    pub fn all_lessons(&self) -> impl Iterator<Item = Lesson> {
        self.lessons.iter().map(|(name, text)| Lesson::parse(name, text))
    }
}

/// The value of [`Simulation::lessons`]: these files in the directory `lessons` of the package.
#[macro_export]
macro_rules! lessons {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/lessons/", $name)))),*]
    };
}
