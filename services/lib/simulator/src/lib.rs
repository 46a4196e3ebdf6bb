//! Runs an algorithm in virtual time with simulated faults, and checks its invariants.
//!
//! Each algorithm has one [`Model`], which defines the algorithm's nodes, requests, invariants and
//! injected bugs. The model also supplies the sentences that describe each step. A run is defined
//! by a script: a setup followed by a list of commands. The simulator is deterministic, so only the
//! script needs to be stored. One engine, [`Run`], executes all scripts:
//!
//! - A **lesson** or a **golden script** is a file with a script and its expected output.
//! - A **random test** writes its script while it runs. If the run violates an invariant, as it
//!   should with an injected [`Bug`], the script is shrunk to a [`Counterexample`].
//! - The **page** plays the [`Event`]s of a script. When the user intervenes, the page cuts the
//!   script at the current event and appends a command.
//!
//! `docs/simulator.md` lists the commands, and `docs/models.md` shows how to write a model.
//!
//! | file | what it contains |
//! |---|---|
//! | `lib.rs` | the [`Model`] trait |
//! | `invariant`, `bug`, `sentence`, `rule` | the parts of a model |
//! | `setup`, `script`, `lesson` | the script language |
//! | `run` | the engine: executes commands, and checks the invariants after each step |
//! | `random_test`, `nemesis` | write scripts with random requests and faults |
//! | `liveness` | checks progress under faults that never heal |
//! | `shrink` | shortens a failing script |
//! | `recorder`, `event` | turn a run into the JSON that the page receives |
//! | `simulation` | a type-erased model, so that models can be kept in a list |
//! | `query`, `webassembly` | the page's queries, and how they are answered without a server |
//! | `testing` | the tests that every model has; the only file that does I/O |
//! | `cluster` | the [`Simulator`] below the engine: virtual time, the network and the disks |

mod bug;
mod cluster;
mod event;
mod invariant;
mod lesson;
mod liveness;
mod nemesis;
mod query;
mod random_test;
mod recorder;
mod rule;
mod run;
mod script;
mod sentence;
mod setup;
mod shrink;
mod simulation;
pub mod testing;
pub mod webassembly;
mod words;

use std::fmt::Debug;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use protocol::{NodeId, Protocol, RequestId};
use rand::rngs::StdRng;
use serde::Serialize;

pub use self::bug::{Bug, Mutation, change_input, persist_last};
pub use self::cluster::{
    Change, Counts, CrashPoint, DropReason, Envelope, FaultProfile, MessageId, NodeStatus,
    Simulator, Step,
};
pub use self::event::{Event, Recording, ViolationReport};
pub use self::invariant::{Invariant, Observation, Transition, Violation};
pub use self::lesson::{Chapter, Choice, Lesson};
pub use self::nemesis::{FaultRate, Nemesis};
pub use self::query::Query;
pub use self::random_test::{EventCounts, Generator, RandomTest};
pub use self::rule::{Excerpt, Rule};
pub use self::run::{Run, Stop};
pub use self::sentence::{Label, NarratedStep, Sentence, Trigger};
pub use self::setup::{HARSH_NETWORK, MILD_NETWORK, Parameter, Setup};
pub use self::simulation::{BugSummary, Counterexample, Simulation, TestSummary};
pub use self::words::{expected, join, list, list_all, parse_name, parse_number};

type Message<M> = <<M as Model>::Protocol as Protocol>::Message;
type Notification<M> = <<M as Model>::Protocol as Protocol>::Notification;
type Record<M> = <<M as Model>::Protocol as Protocol>::Record;
type Request<M> = <<M as Model>::Protocol as Protocol>::Request;
type Timer<M> = <<M as Model>::Protocol as Protocol>::Timer;

/// Everything that the simulator knows about an algorithm. One value exists for each run. It
/// remembers what the clients and the invariants need, and it must be deterministic.
///
/// The required items come first. Everything after [`Self::state`] has a default.
pub trait Model: Sized + 'static {
    /// The protocol that also runs in production.
    type Protocol: Protocol;

    /// What the page draws of a node, usually the protocol's view.
    type State: Clone + Debug + PartialEq + Serialize;

    /// The name on the command line, such as `raft`.
    const NAME: &'static str;

    /// The name on the page, such as `Raft`.
    const TITLE: &'static str;

    /// The setup parameters besides the seed and the network's. One of them must be `nodes`.
    const PARAMETERS: &'static [Parameter];

    /// Examples of the requests that [`Self::request`] reads, such as `put x 1`.
    const REQUESTS: &'static [&'static str];

    /// The invariants that the model checks.
    const INVARIANTS: &'static [Invariant];

    /// The random tests, which `cargo test` and the soak run.
    const TESTS: &'static [RandomTest<Self>];

    /// Begins a run. Each parameter of the setup is within its range.
    ///
    /// # Errors
    ///
    /// The parameters contradict each other.
    fn new(setup: &Setup) -> Result<Self>;

    /// The nodes that the setup starts, in the order in which they start.
    fn nodes(&self) -> Vec<NodeId>;

    /// Creates the next incarnation of a node from its durable records and a seed.
    fn create(&mut self, node: NodeId, records: Vec<Record<Self>>, seed: u64) -> Self::Protocol;

    /// Reads the words after `request n1`. The node is running and receives the request at once.
    ///
    /// # Errors
    ///
    /// The words are not a valid request. The error says how to write one, and the model is
    /// unchanged.
    fn request(&mut self, call: Call, words: &[&str]) -> Result<Request<Self>>;

    /// The state of a node.
    fn state(protocol: &Self::Protocol) -> Self::State;

    /// Checks the invariants after each step, when its effects have been performed.
    ///
    /// # Errors
    ///
    /// The violation, which ends the run.
    fn check(&mut self, _: &Observation<'_, Self::Protocol>) -> Result<(), Violation> {
        Ok(())
    }

    /// The bugs that a setup can inject, to show that the invariants can fail.
    const BUGS: &'static [Bug<Self::Protocol>] = &[];

    /// The lessons in the order in which to take them: see [`lessons`].
    const LESSONS: &'static [(&'static str, &'static str)] = &[];

    /// The exercises: see [`exercises`].
    const EXERCISES: &'static [(&'static str, &'static str)] = &[];

    /// The directory with the chapter and the code, relative to `services`.
    const DIRECTORY: &'static str = Self::NAME;

    /// The default time that a message takes, in milliseconds.
    const LATENCY_MS: u64 = 20;

    /// The time between two calls of [`Self::serve`]. A model needs a longer one if its nodes
    /// behave differently while they are idle.
    const TIME_BETWEEN_REQUESTS: Duration = Duration::from_millis(200);

    /// Examples of the commands that [`Self::act`] executes, and of what [`Self::given`] reads.
    const ACTIONS: &'static [&'static str] = &[];

    /// Whether requests come from clients outside the simulation. If not, a request's sentence is
    /// "n1 is asked to", followed by [`Self::describe_request`].
    const HAS_OUTSIDE_CLIENTS: bool = true;

    /// Checks the invariants that need the input or the effects of a step. It is called before
    /// [`Self::check`], and a crash may still prevent the effects.
    ///
    /// # Errors
    ///
    /// The violation, which ends the run.
    fn check_transition(&mut self, _: &Transition<'_, Self::Protocol>) -> Result<(), Violation> {
        Ok(())
    }

    /// Checks progress, for the command `recover`: lets the nodes run until they must have
    /// recovered, and checks that they have. Losses, partitions and pauses have just ended.
    ///
    /// # Errors
    ///
    /// A violation.
    fn recover(run: &mut Run<Self>) -> Result<(), Stop> {
        run.start_all();
        run.run_for(Duration::ZERO)
    }

    /// Acts as a client for the command `progress`: sends `node` a request that needs the other
    /// nodes, waits with [`Run::wait_for`], and returns whether the request has succeeded by the
    /// `deadline`. A request that is still pending must not hold up later ones.
    ///
    /// # Errors
    ///
    /// A violation.
    fn serve(_run: &mut Run<Self>, _node: NodeId, _deadline: Duration) -> Result<bool, Stop> {
        Err(anyhow!("{} has no `progress` command", Self::NAME).into())
    }

    /// Executes a command that only this model has, and returns its sentence. The first word is
    /// that of one of [`Self::ACTIONS`].
    ///
    /// # Errors
    ///
    /// The command is invalid and has changed nothing, or it has led to a violation.
    fn act(_run: &mut Run<Self>, _words: &[&str]) -> Result<String, Stop> {
        Err(anyhow!("this model does not implement the command").into())
    }

    /// Sets a node's state by hand from the words after `given n1`, usually with
    /// [`Run::restart_with`]. Returns the new state in words, which follow the node's name.
    ///
    /// # Errors
    ///
    /// The words are not a valid state, and the model is unchanged.
    fn given(_run: &mut Run<Self>, _node: NodeId, _words: &[&str]) -> Result<String, Stop> {
        Err(anyhow!("{} has no `given` command", Self::NAME).into())
    }

    /// Called when a node has stopped and lost its memory and its pending requests.
    fn on_down(&mut self, _node: NodeId, _now: Duration) {}

    /// Called when the `wipe` command has erased a node's disk, before the node starts again.
    fn on_wipe(&mut self, _node: NodeId) {}

    /// Called when the `fire` command fires a timer early, which no real clock would do.
    fn on_fire(&mut self, _node: NodeId, _timer: Timer<Self>) {}

    /// Called when an invariant is violated. If the run has broken an assumption that the invariant
    /// depends on, returns a sentence that says which one, without a final period. The violation is
    /// then reported with that sentence, and doesn't fail a random test.
    fn broken_assumption(_run: &Run<Self>, _invariant: Invariant) -> Option<String> {
        None
    }

    /// How often notable events have happened in this run, for [`RandomTest::covers`].
    fn counts(&self) -> EventCounts {
        EventCounts::default()
    }

    /// The nodes that the commands `add` and `start` can start later.
    fn spare_nodes(&self) -> Vec<NodeId> {
        Vec::new()
    }

    /// How the nodes start before the first command.
    fn warm_up(&self) -> WarmUp {
        WarmUp::default()
    }

    /// For the command `add`: the request that makes a new node a member, and its receiver.
    fn join(
        &mut self,
        _call: Call,
        _cluster: &Simulator<Self::Protocol>,
    ) -> Option<(NodeId, Request<Self>)> {
        None
    }

    /// For the command `remove`: the request that removes a member, and its receiver. Without one,
    /// the node is killed.
    fn leave(
        &mut self,
        _call: Call,
        _cluster: &Simulator<Self::Protocol>,
    ) -> Option<(NodeId, Request<Self>)> {
        None
    }

    /// Whether the process of a node exits after this notification.
    fn exits_after(&self, _notification: &Notification<Self>) -> bool {
        false
    }

    /// How much longer a message that has reached its receiver stays in flight. The second argument
    /// is the time on the receiver's clock. `None` holds the message until the receiver has taken
    /// another step. In both cases, the network then asks again.
    fn hold(_: &Self::Protocol, _clock: Duration, _: &Message<Self>) -> Option<Duration> {
        Some(Duration::ZERO)
    }

    /// The size of a message in bytes, which matters only if the network has a `bandwidth`.
    fn size(_message: &Message<Self>) -> usize {
        cluster::USUAL_SIZE
    }

    /// Returns what remains of a record that was being written during a crash.
    fn tear(_record: &Record<Self>, _random: &mut StdRng) -> Option<Record<Self>> {
        None
    }

    /// The name of a node in scripts and on the page.
    fn name(node: NodeId) -> String {
        node.to_string()
    }

    /// The names of all these nodes, such as `n1, n2 and c1`.
    fn names<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
        list_all(nodes.into_iter().copied().map(Self::name))
    }

    /// Reads node names in a request.
    ///
    /// # Errors
    ///
    /// There are no names, or one of them is not among the `allowed` nodes.
    fn parse_nodes(names: &[&str], allowed: &[NodeId]) -> Result<Vec<NodeId>> {
        let choices = || format!("expected a node out of {}", Self::names(allowed));
        ensure!(!names.is_empty(), choices());
        let find = |name: &&str| {
            let node = allowed.iter().copied().find(|node| Self::name(*node) == *name);
            node.with_context(|| format!("{}, but found '{name}'", choices()))
        };
        names.iter().map(find).collect()
    }

    /// Adds to the state after a step what the node itself does not know, such as the responses
    /// that its clients have received. Random tests do not call it.
    fn extend_state(&mut self, _: &Transition<'_, Self::Protocol>, _state: &mut Self::State) {}

    /// Says what a node has done in one step, and by which rule. Random tests do not call it.
    fn explain(&self, step: &NarratedStep<'_, Self>) -> Sentence {
        step.default_sentence()
    }

    /// A request in words, such as `put x=1`.
    fn describe_request(request: &Request<Self>) -> String {
        format!("{request:?}")
    }

    /// A node in words, which follow its name, for the commands `view` and `given`.
    fn describe_node(protocol: &Self::Protocol) -> String {
        format!("{:?}", Self::state(protocol))
    }

    /// How a message is drawn.
    fn label(message: &Message<Self>) -> Label {
        Label::from_debug(message)
    }

    /// Whether a timer is drawn as an arc around its node. The page lists all timers.
    fn is_drawn(_timer: Timer<Self>) -> bool {
        true
    }
}

/// The context of a request.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    /// A new id. The first of a run is 1.
    pub id: RequestId,
    /// The node that the command names.
    pub node: NodeId,
    /// The time since the start of the run.
    pub now: Duration,
}

/// The time before the first command of a run, in which the nodes find each other.
#[derive(Clone, Copy, Debug, Default)]
pub struct WarmUp {
    /// The time between the starts of two nodes.
    pub between_starts: Duration,
    /// The time after the last start.
    pub after_starts: Duration,
}

/// The value of [`Model::EXERCISES`]: the files `exercise-NAME` in a directory of the package, as
/// in `exercises!["scripts": "log-repair"]`.
#[macro_export]
macro_rules! exercises {
    ($path:literal: $($name:literal),* $(,)?) => {
        &[$((
            concat!("exercise-", $name),
            include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/", $path, "/exercise-", $name)),
        )),*]
    };
}

/// The value of [`Model::LESSONS`]: these files in the directory `lessons` of the package. If the
/// package has several models, begin with this one's directory: `lessons!["paxos": "duel"]`.
#[macro_export]
macro_rules! lessons {
    ($directory:literal: $($name:literal),* $(,)?) => {
        &[$((
            $name,
            include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/", $directory, "/lessons/", $name)),
        )),*]
    };
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/lessons/", $name)))),*]
    };
}
