//! Scripts: one command per line, or commands separated by `;`. `docs/simulator.md` lists them.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use simulator::FaultProfile;

use crate::Simulation;
use crate::words::list;

const BYTES_LIMIT: usize = 64 << 10;
const COMMANDS_LIMIT: usize = 2_000;
/// The longest request, so that a script cannot fill the memory of the nodes.
const REQUEST_BYTES_LIMIT: usize = 200;
/// The longest run.
pub(crate) const TIME_LIMIT: Duration = Duration::from_secs(1_800);

/// A number that a setup can choose.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Parameter {
    /// The name in a script.
    pub name: &'static str,
    /// What it means, with its unit.
    pub about: &'static str,
    /// The smallest value.
    pub min: u64,
    /// The largest value.
    pub max: u64,
    /// The value if the setup has none.
    pub default: u64,
}

impl Parameter {
    /// A parameter with its smallest, default and largest value.
    pub const fn new(name: &'static str, about: &'static str, values: [u64; 3]) -> Self {
        let [min, default, max] = values;
        Self { name, about, min, max, default }
    }
}

pub(crate) fn network_parameters(simulation: &Simulation) -> [Parameter; 4] {
    [
        Parameter::new("latency", "Time of a message, ms", [1, simulation.latency_ms, 5_000]),
        Parameter::new("jitter", "Random extra time, % of the latency", [0, 40, 1_000]),
        Parameter::new("loss", "Lost messages, %", [0, 0, 100]),
        Parameter::new("seed", "Seed of all random choices", [0, 1, u64::MAX]),
    ]
}

/// The first command of a script, such as `setup nodes=5 bug=forget-vote`.
#[derive(Clone, Debug)]
pub struct Setup {
    values: BTreeMap<&'static str, u64>,
    /// The name of the injected bug.
    pub bug: Option<&'static str>,
    /// Whether this is the run of `ensemble test` with the bug and the seed.
    pub(crate) is_test: bool,
}

impl Setup {
    /// The value of a parameter.
    ///
    /// # Panics
    ///
    /// The simulation has no such parameter.
    pub fn number(&self, name: &str) -> u64 {
        self.values[name]
    }

    /// The value of a parameter in milliseconds. Panics like [`Self::number`].
    pub fn duration(&self, name: &str) -> Duration {
        Duration::from_millis(self.number(name))
    }

    pub(crate) fn fault_profile(&self) -> FaultProfile {
        let fastest = self.duration("latency");
        let slowest = fastest + fastest * self.number("jitter") as u32 / 100;
        let loss = self.number("loss") as f64 / 100.0;
        FaultProfile {
            latency: fastest..=slowest,
            max_latency: slowest,
            loss,
            ..FaultProfile::reliable()
        }
    }

    /// Reads words such as `nodes=3`. The other parameters have their defaults.
    ///
    /// # Errors
    ///
    /// A parameter is unknown or out of range.
    pub fn parse(simulation: &Simulation, words: &[&str]) -> Result<Self, String> {
        let parameters = simulation.all_parameters();
        let values = parameters.iter().map(|it| (it.name, it.default)).collect();
        let mut setup = Self { values, bug: None, is_test: false };
        for word in words {
            let (name, value) = word.split_once('=').unwrap_or((word, ""));
            if let Some(Parameter { name, min, max, .. }) =
                parameters.iter().find(|it| it.name == name)
            {
                let number = value.parse().ok().filter(|number| (min..=max).contains(&number));
                setup.values.insert(name, number.ok_or(format!("{name} must be {min} to {max}"))?);
            } else if name == "bug" {
                let bugs = || simulation.workload.bugs.iter().map(|bug| bug.name);
                let unknown = || format!("there is no bug {value}; the bugs are {}", list(bugs()));
                setup.bug = Some(bugs().find(|bug| *bug == value).ok_or_else(unknown)?);
            } else if *word == "test" {
                setup.is_test = true;
            } else {
                let names: Vec<_> = parameters.iter().map(|it| it.name).collect();
                return Err(format!("there is no parameter {name}; use bug, {}", names.join(", ")));
            }
        }
        if setup.is_test && setup.bug.is_none() {
            Err("the run of a test needs a bug: add bug=NAME".to_owned())
        } else {
            Ok(setup)
        }
    }
}

/// One command. Nodes and timers are names, which only the session can resolve.
#[derive(Debug, PartialEq)]
pub(crate) enum Command<'a> {
    Run(Duration),
    /// The sentence of the one event may be empty.
    Skip(Duration, String),
    Step(u64),
    Until(String),
    Act(Action<'a>),
}

/// A command that changes the run, and takes no time.
#[derive(Debug, PartialEq)]
pub(crate) enum Action<'a> {
    Request(&'a str, Vec<&'a str>),
    Crash(Vec<&'a str>),
    /// Crashes a node in its next step, after this many effects.
    CrashAfter(&'a str, usize),
    Restart(Vec<&'a str>),
    Pause(Vec<&'a str>),
    Resume(Vec<&'a str>),
    Partition(Vec<&'a str>),
    PartitionOneWay(&'a str, &'a str),
    Heal,
    Add(Option<&'a str>),
    Remove(&'a str),
    Fire(&'a str, &'a str),
    Message(Messages<'a>, MessageAction),
}

#[derive(Debug, PartialEq)]
pub(crate) enum Messages<'a> {
    One(u64),
    /// All that are on their way from the first node to the second.
    Link(&'a str, &'a str),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum MessageAction {
    Drop,
    Delay(Duration),
    Duplicate,
    Deliver,
}

/// A setup, and the commands after it with their text.
#[derive(Debug)]
pub(crate) struct Script<'a> {
    pub(crate) setup: Setup,
    pub(crate) commands: Vec<(&'a str, Command<'a>)>,
}

impl<'a> Script<'a> {
    pub(crate) fn parse(simulation: &Simulation, text: &'a str) -> Result<Self, String> {
        let lines: Vec<_> =
            text.split(['\n', ';']).map(str::trim).filter(|it| !it.is_empty()).collect();
        if BYTES_LIMIT < text.len() || COMMANDS_LIMIT < lines.len() {
            let kib = BYTES_LIMIT >> 10;
            return Err(format!(
                "a script has at most {COMMANDS_LIMIT} commands and {kib} KiB; begin a new run"
            ));
        }
        let words = |line: &'a str| line.split_whitespace().collect::<Vec<_>>();
        let (first, rest) = lines.split_first().unwrap_or((&"setup", &[]));
        let setup = match &words(first)[..] {
            ["setup", parameters @ ..] => Setup::parse(simulation, parameters),
            _ => Err("a script begins with `setup`".to_owned()),
        };
        let command = |line: &&'a str| {
            Ok((*line, Command::parse(&words(line)).map_err(|reason| failure(line, &reason))?))
        };
        Ok(Self {
            setup: setup.map_err(|reason| failure(first, &reason))?,
            commands: rest.iter().map(command).collect::<Result<_, String>>()?,
        })
    }
}

/// An error that names its command.
pub(crate) fn failure(line: &str, reason: &str) -> String {
    let shorten = |text: &str, limit| text.chars().take(limit).collect::<String>();
    format!("`{}`: {}", shorten(line, 80), shorten(reason, 400))
}

impl<'a> Command<'a> {
    fn parse(words: &[&'a str]) -> Result<Self, String> {
        Ok(match words {
            ["run", time] => Self::Run(duration(time)?),
            ["skip", time, text @ ..] => Self::Skip(duration(time)?, text.join(" ")),
            ["step", count] => Self::Step(count.parse().map_err(|_| "write step 5")?),
            ["until", text @ ..] if !text.is_empty() => Self::Until(text.join(" ")),
            _ => Self::Act(Action::parse(words)?),
        })
    }
}

impl<'a> Action<'a> {
    fn parse(words: &[&'a str]) -> Result<Self, String> {
        let message = |words, action| Ok(Self::Message(Messages::parse(words)?, action));
        match *words {
            ["request", _, ref rest @ ..] if REQUEST_BYTES_LIMIT < rest.join(" ").len() => {
                Err(format!("a request has at most {REQUEST_BYTES_LIMIT} bytes"))
            }
            ["request", node, ref rest @ ..] => Ok(Self::Request(node, rest.to_vec())),
            ["crash", node, "after", count] => {
                Ok(Self::CrashAfter(node, count.parse().map_err(|_| "write crash n1 after 2")?))
            }
            ["crash", _, ..] => Ok(Self::Crash(words[1..].to_vec())),
            ["restart", _, ..] => Ok(Self::Restart(words[1..].to_vec())),
            ["pause", _, ..] => Ok(Self::Pause(words[1..].to_vec())),
            ["resume", _, ..] => Ok(Self::Resume(words[1..].to_vec())),
            ["partition", from, "to", to] => Ok(Self::PartitionOneWay(from, to)),
            ["partition", _, ..] => Ok(Self::Partition(words[1..].to_vec())),
            ["heal"] => Ok(Self::Heal),
            ["add"] | ["add", _] => Ok(Self::Add(words.get(1).copied())),
            ["remove", node] => Ok(Self::Remove(node)),
            ["fire", node, timer] => Ok(Self::Fire(node, timer)),
            ["drop", ref rest @ ..] => message(rest, MessageAction::Drop),
            ["delay", ref rest @ .., time] => message(rest, MessageAction::Delay(duration(time)?)),
            ["duplicate", ref rest @ ..] => message(rest, MessageAction::Duplicate),
            ["deliver", ref rest @ ..] => message(rest, MessageAction::Deliver),
            _ => Err("this is no command; `ensemble simulate --help` lists them".to_owned()),
        }
    }
}

impl<'a> Messages<'a> {
    fn parse(words: &[&'a str]) -> Result<Self, String> {
        let messages = match *words {
            [id] => id.strip_prefix('m').and_then(|id| id.parse().ok()).map(Self::One),
            [from, "to", to] => Some(Self::Link(from, to)),
            _ => None,
        };
        messages.ok_or("name a message, such as m12, or a link, such as n1 to n2".to_owned())
    }
}

fn duration(word: &str) -> Result<Duration, String> {
    let (number, unit) = word.split_at(word.find(|it: char| !it.is_ascii_digit()).unwrap_or(0));
    let duration = match (number.parse(), unit) {
        (Ok(number), "us") => Duration::from_micros(number),
        (Ok(number), "ms") => Duration::from_millis(number),
        (Ok(number), "s") => Duration::from_secs(number),
        _ => return Err(format!("{word} is no duration; write 250us, 500ms or 2s")),
    };
    if duration <= TIME_LIMIT {
        Ok(duration)
    } else {
        Err(format!("a run lasts at most {} s", TIME_LIMIT.as_secs()))
    }
}
