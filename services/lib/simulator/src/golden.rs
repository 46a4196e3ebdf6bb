//! Golden tests: a script contains commands for a system of nodes and the expected traces.
//!
//! The expected output of a command follows a line of `---`. `UPDATE_GOLDENFILES=1 cargo test`
//! replaces it with the actual output.
//!
//! | command | effect |
//! |---|---|
//! | `start n1 n2 n3 seed=7` | starts nodes; the first command can set the seed |
//! | `run 500ms` | advances the time |
//! | `request n1 …` | sends a request; the arguments depend on the scenario |
//! | `crash n1`, `crash n1 after=2` | crashes a node now, or after two effects of its next step |
//! | `pause n1`, `resume n1` | |
//! | `partition_one_way n1 n2`, `heal_one_way n1 n2` | blocks or restores messages from n1 to n2 |
//! | `partition n1 n2` | partitions these nodes from the others |
//! | `heal` | ends all faults and starts all nodes |
//! | `profile reliable loss=0.1 latency=20ms` | changes to the fault profile |
//! | `view n1`, `records n1` | prints the view or the durable records |
//!
//! Each command also processes all events that are due immediately.

use std::error::Error;
use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use crate::{FaultProfile, Simulator, Step};
use goldenscript::{ArgumentConsumer, Command, Context, Runner};
use protocol::{NodeId, Protocol};

/// Connects a protocol to its scripts.
pub trait Scenario: Default + 'static {
    /// The protocol under test.
    type Protocol: Protocol;

    /// Creates the next incarnation of a node from its id, its records and a seed.
    fn create(
        node: NodeId,
        records: Vec<<Self::Protocol as Protocol>::Record>,
        seed: u64,
    ) -> Self::Protocol;

    /// Parses the arguments after `request n1`.
    fn request(
        &mut self,
        arguments: &mut ArgumentConsumer<'_>,
    ) -> Result<<Self::Protocol as Protocol>::Request, Box<dyn Error>>;

    /// Returns the node with this name, for scenarios whose names are not of the form `n1`.
    fn find_node(_name: &str) -> Option<NodeId> {
        None
    }

    /// Runs a command that only this scenario has. Returns false if the command is unknown.
    fn command(
        &mut self,
        _simulator: &mut Simulator<Self::Protocol>,
        _name: &str,
        _arguments: &mut ArgumentConsumer<'_>,
    ) -> Result<bool, Box<dyn Error>> {
        Ok(false)
    }

    /// Rewrites the trace for readers of a script.
    fn format_trace(&mut self, trace: String) -> String {
        trace
    }

    /// Handles the notifications of a step like a local caller.
    fn on_step(&mut self, _simulator: &mut Simulator<Self::Protocol>, _step: Step<Self::Protocol>) {
    }
}

/// Runs all scripts in a directory, each with a new system.
pub fn run_scripts<S: Scenario>(directory: &str) {
    let mut scripts: Vec<PathBuf> = fs::read_dir(directory)
        .and_then(Iterator::collect::<Result<Vec<_>, _>>)
        .unwrap_or_else(|error| panic!("{directory}: {error}"))
        .into_iter()
        .map(|entry| entry.path())
        .collect();
    scripts.sort();
    assert!(!scripts.is_empty(), "{directory} has no scripts");
    for script in scripts {
        let mut runner = ScriptRunner { scenario: S::default(), simulator: None };
        goldenscript::run(&mut runner, &script)
            .unwrap_or_else(|error| panic!("{}: {error}", script.display()));
    }
}

struct ScriptRunner<S: Scenario> {
    scenario: S,
    /// `None` until the first command.
    simulator: Option<Simulator<S::Protocol>>,
}

impl<S: Scenario> Runner for ScriptRunner<S> {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut arguments = command.consume_args();
        if self.simulator.is_none() {
            let seed = arguments.take_key("seed").map_or(Ok(0), str::parse)?;
            let mut simulator = Simulator::new(seed, [], S::create);
            simulator.start_trace();
            self.simulator = Some(simulator);
        }
        let simulator = self.simulator.as_mut().ok_or("nothing was started")?;
        let mut output = String::new();
        let mut until = simulator.now();
        match command.name.as_str() {
            "start" => for_each_node::<S>(&mut arguments, |node| simulator.start(node))?,
            "run" => {
                until += duration(arguments.next_pos().ok_or("missing duration: write run 500ms")?)?
            }
            "request" => {
                let node = node::<S>(&mut arguments)?;
                simulator.request(node, self.scenario.request(&mut arguments)?);
            }
            "crash" => match arguments.take_key("after").map(str::parse).transpose()? {
                Some(kept) => {
                    for_each_node::<S>(&mut arguments, |node| simulator.crash_after(node, kept))?
                }
                None => for_each_node::<S>(&mut arguments, |node| simulator.crash(node))?,
            },
            "pause" => for_each_node::<S>(&mut arguments, |node| simulator.pause(node))?,
            "resume" => for_each_node::<S>(&mut arguments, |node| simulator.resume(node))?,
            "partition_one_way" => {
                simulator.partition_one_way(node::<S>(&mut arguments)?, node::<S>(&mut arguments)?)
            }
            "heal_one_way" => {
                simulator.heal_one_way(node::<S>(&mut arguments)?, node::<S>(&mut arguments)?)
            }
            "partition" => {
                let mut group = Vec::new();
                for_each_node::<S>(&mut arguments, |node| group.push(node))?;
                simulator.partition(group);
            }
            "heal" => simulator.heal(),
            "profile" => simulator.set_fault_profile(profile(&mut arguments)?),
            "view" => for_each_node::<S>(&mut arguments, |node| match simulator.node(node) {
                Some(protocol) => {
                    write_line(&mut output, format_args!("{node} {:?}", protocol.view()))
                }
                None => write_line(&mut output, format_args!("{node} is down")),
            })?,
            "records" => for_each_node::<S>(&mut arguments, |node| {
                write_line(&mut output, format_args!("{node} {:?}", simulator.records(node)));
            })?,
            name if self.scenario.command(simulator, name, &mut arguments)? => (),
            name => return Err(format!("unknown command {name}").into()),
        }
        arguments.reject_next()?;
        simulator.run_until(until, |simulator, step| self.scenario.on_step(simulator, step));
        output.push_str(&self.scenario.format_trace(simulator.take_trace()));
        Ok(output)
    }
}

fn write_line(output: &mut String, line: std::fmt::Arguments<'_>) {
    writeln!(output, "{line}").expect("writing to a string cannot fail");
}

fn for_each_node<S: Scenario>(
    arguments: &mut ArgumentConsumer<'_>,
    mut action: impl FnMut(NodeId),
) -> Result<(), Box<dyn Error>> {
    action(node::<S>(arguments)?);
    while let Some(word) = arguments.next_pos() {
        action(read_node::<S>(word)?);
    }
    Ok(())
}

fn node<S: Scenario>(arguments: &mut ArgumentConsumer<'_>) -> Result<NodeId, Box<dyn Error>> {
    read_node::<S>(arguments.next_pos().ok_or("missing node: write n1")?)
}

fn read_node<S: Scenario>(word: &str) -> Result<NodeId, Box<dyn Error>> {
    let number = || word.strip_prefix('n')?.parse().ok().map(NodeId);
    let node = S::find_node(word).or_else(number);
    Ok(node.ok_or_else(|| format!("{word} is not a node: write n1"))?)
}

fn profile(arguments: &mut ArgumentConsumer<'_>) -> Result<FaultProfile, Box<dyn Error>> {
    if arguments.next_pos() != Some("reliable") {
        return Err("write `profile reliable`, followed by the changes to it".into());
    }
    let mut profile = FaultProfile::reliable();
    while let Some((key, value)) = arguments.next_key() {
        match key {
            "latency" => profile.latency = duration(value)?..=duration(value)?,
            "loss" => profile.loss = value.parse()?,
            "duplication" => profile.duplication = value.parse()?,
            "hint" => profile.hint = value.parse()?,
            _ => return Err(format!("unknown profile setting {key}").into()),
        }
    }
    Ok(profile)
}

fn duration(word: &str) -> Result<Duration, Box<dyn Error>> {
    if let Some(number) = word.strip_suffix("ms") {
        return Ok(Duration::from_millis(number.parse()?));
    }
    if let Some(number) = word.strip_suffix('s') {
        return Ok(Duration::from_secs(number.parse()?));
    }
    Err(format!("{word} is not a duration: write 500ms or 2s").into())
}
