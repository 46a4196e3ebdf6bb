//! Parses scripts, whose commands are separated by newlines or `;`. `docs/simulator.md` lists the
//! commands.

use std::time::Duration;

use anyhow::{Context as _, Error, Result, anyhow, bail, ensure};

use crate::cluster::CrashPoint;

const BYTES_LIMIT: usize = 512 << 10;
const COMMANDS_LIMIT: usize = 20_000;
/// The longest request, so that a script cannot fill the memory of the nodes.
const REQUEST_BYTES_LIMIT: usize = 200;
/// The shortest phase of a crash loop or a stutter.
const MIN_LOOP_TIME: Duration = Duration::from_millis(10);
/// The longest run.
pub(crate) const TIME_LIMIT: Duration = Duration::from_secs(1_800);

/// One command. Nodes and timers are names, which only a run can resolve.
#[derive(Debug, PartialEq)]
pub(crate) enum Command<'a> {
    Run(Duration),
    /// Runs for this long, and shows it as a single event. The sentence may be empty.
    Skip(Duration, String),
    Step(u64),
    Until(String),
    Recover,
    /// Ends the faults of these nodes only, and checks that they serve requests.
    Progress(Vec<&'a str>),
    Show(Detail),
    /// Sets a node's state by hand.
    Given(&'a str, Vec<&'a str>),
    /// One of the model's own commands, with all its words.
    Custom(Vec<&'a str>),
    Act(Action<'a>),
}

/// What a transcript shows of the steps.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Detail {
    /// Only the commands.
    Actions,
    /// Also the steps that are not routine.
    #[default]
    Sentences,
    /// Also the effects of those steps.
    Effects,
    /// The sentences of all steps.
    Routine,
}

/// A command that takes no time.
#[derive(Debug, PartialEq)]
pub(crate) enum Action<'a> {
    Request(&'a str, Vec<&'a str>),
    Node(NodeAction, Vec<&'a str>),
    /// Kills a node in one of its next steps.
    KillLater(&'a str, CrashPoint),
    Partition(Vec<&'a str>),
    PartitionOneWay(&'a str, &'a str),
    /// Heals the links between these nodes and the others. Without nodes, it heals all links.
    Heal(Vec<&'a str>),
    HealOneWay(&'a str, &'a str),
    Network(Vec<&'a str>),
    /// Sets the latency between two nodes, in both directions.
    Latency(&'a str, &'a str, Duration),
    LatencyOneWay(&'a str, &'a str, Duration),
    /// Delays all links of a node. The delay grows during the second time.
    Slow(&'a str, Duration, Duration),
    /// Makes each sync of a node take this much longer.
    SlowDisk(&'a str, Duration),
    /// Slows a node's links for the first time, heals them for the second, and repeats that.
    Relapse(&'a str, Duration, Duration),
    /// Makes all links of a node lose this percentage of their messages.
    Lossy(&'a str, u8),
    /// Kills and starts a node in turn, with this time in between.
    CrashLoop(&'a str, Duration),
    /// Pauses a node for the first time, resumes it for the second, and repeats that.
    Stutter(&'a str, Duration, Duration),
    Add(Option<&'a str>),
    Remove(&'a str),
    Fire(&'a str, &'a str),
    Message(Messages<'a>, MessageAction),
    View(&'a str),
    Records(&'a str),
    CountMessages,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum NodeAction {
    Kill,
    Start,
    Restart,
    Wipe,
    Pause,
    Resume,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Messages<'a> {
    One(u64),
    /// All messages in flight from the first node to the second.
    Link(&'a str, &'a str),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum MessageAction {
    Drop,
    Delay(Duration),
    Duplicate,
    Deliver,
}

/// The words of a setup, and the commands after it with their text.
#[derive(Debug)]
pub(crate) struct Script<'a> {
    pub(crate) setup: Vec<&'a str>,
    pub(crate) commands: Vec<(&'a str, Command<'a>)>,
}

impl<'a> Script<'a> {
    /// `actions` are the examples of the model's own commands.
    pub(crate) fn parse(text: &'a str, actions: &[&str]) -> Result<Self> {
        ensure!(
            text.len() <= BYTES_LIMIT && lines(text).count() <= COMMANDS_LIMIT,
            "a script is limited to {COMMANDS_LIMIT} commands and {} KiB; start a new run",
            BYTES_LIMIT >> 10
        );
        let mut lines = lines(text);
        let first = lines.next().unwrap_or("setup");
        let mut words = first.split_whitespace();
        if words.next() != Some("setup") {
            return Err(failure(first, &anyhow!("a script must begin with `setup`")));
        }
        let command = |line| Ok((line, Command::parse(line, actions)?));
        Ok(Self { setup: words.collect(), commands: lines.map(command).collect::<Result<_>>()? })
    }
}

/// The commands of a text.
pub(crate) fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.split(['\n', ';']).map(str::trim).filter(|line| !line.is_empty())
}

/// An error that names its command.
pub(crate) fn failure(line: &str, reason: &Error) -> Error {
    let shorten = |text: &str, limit| text.chars().take(limit).collect::<String>();
    anyhow!("`{}`: {}", shorten(line, 80), shorten(&format!("{reason:#}"), 600))
}

impl<'a> Command<'a> {
    /// `actions` are the examples of the model's own commands.
    pub(crate) fn parse(line: &'a str, actions: &[&str]) -> Result<Self> {
        let words: Vec<_> = line.split_whitespace().collect();
        Self::from_words(&words, actions).map_err(|reason| failure(line, &reason))
    }

    fn from_words(words: &[&'a str], actions: &[&str]) -> Result<Self> {
        let is_custom =
            |verb| actions.iter().any(|example| example.split(' ').next() == Some(verb));
        Ok(match *words {
            ["run", time] => Self::Run(duration(time)?),
            ["skip", time, ref text @ ..] => Self::Skip(duration(time)?, text.join(" ")),
            ["step", count] => {
                Self::Step(count.parse().ok().context("expected a number, as in `step 5`")?)
            }
            ["until", _, ..] => Self::Until(words[1..].join(" ")),
            ["setup", ..] => bail!("`setup` is only allowed as the first command"),
            ["recover"] => Self::Recover,
            ["progress", _, ..] => Self::Progress(words[1..].to_vec()),
            ["show", "actions"] => Self::Show(Detail::Actions),
            ["show", "sentences"] => Self::Show(Detail::Sentences),
            ["show", "effects"] => Self::Show(Detail::Effects),
            ["show", "routine"] => Self::Show(Detail::Routine),
            ["show", ..] => {
                bail!("expected `actions`, `sentences`, `effects` or `routine` after `show`")
            }
            ["given", node, ref state @ ..] => Self::Given(node, state.to_vec()),
            [verb, ..] if is_custom(verb) => Self::Custom(words.to_vec()),
            _ => Self::Act(Action::parse(words)?),
        })
    }
}

impl<'a> Action<'a> {
    fn parse(words: &[&'a str]) -> Result<Self> {
        let rest = || words[1..].to_vec();
        let message =
            |words, action| Messages::parse(words).map(|messages| Self::Message(messages, action));
        Ok(match *words {
            ["request", node, ref request @ ..] => {
                let is_short = request.join(" ").len() <= REQUEST_BYTES_LIMIT;
                ensure!(is_short, "a request is limited to {REQUEST_BYTES_LIMIT} bytes");
                Self::Request(node, request.to_vec())
            }
            ["kill", node, "after", count] => {
                let count = count.parse().ok().context("expected a number after `after`")?;
                Self::KillLater(node, CrashPoint::After(count))
            }
            ["kill", node, "in", "step"] => Self::KillLater(node, CrashPoint::Any),
            ["kill", node, "in", "write"] => Self::KillLater(node, CrashPoint::Persisting),
            ["kill", _, ..] => Self::Node(NodeAction::Kill, rest()),
            ["start", _, ..] => Self::Node(NodeAction::Start, rest()),
            ["restart", _, ..] => Self::Node(NodeAction::Restart, rest()),
            ["wipe", _, ..] => Self::Node(NodeAction::Wipe, rest()),
            ["pause", _, ..] => Self::Node(NodeAction::Pause, rest()),
            ["resume", _, ..] => Self::Node(NodeAction::Resume, rest()),
            ["partition", from, "to", to] => Self::PartitionOneWay(from, to),
            ["partition", _, ..] => Self::Partition(rest()),
            ["heal", from, "to", to] => Self::HealOneWay(from, to),
            ["heal", ..] => Self::Heal(rest()),
            ["network", _, ..] => Self::Network(rest()),
            ["latency", from, "to", to, time] => Self::LatencyOneWay(from, to, latency(time)?),
            ["latency", one, other, time] => Self::Latency(one, other, latency(time)?),
            ["slow", node, delay] => Self::Slow(node, duration(delay)?, Duration::ZERO),
            ["slow", node, delay, "over", growth] => {
                Self::Slow(node, duration(delay)?, duration(growth)?)
            }
            ["slow-disk", node, delay] => Self::SlowDisk(node, duration(delay)?),
            ["relapse", node, slow, fast] => {
                Self::Relapse(node, loop_time(slow)?, loop_time(fast)?)
            }
            ["lossy", node, percent] => {
                let percent = percent.parse().ok().filter(|percent| *percent <= 100);
                Self::Lossy(node, percent.context("expected a percentage from 0 to 100")?)
            }
            ["crash-loop", node, time] => Self::CrashLoop(node, loop_time(time)?),
            ["stutter", node, paused, running] => {
                Self::Stutter(node, loop_time(paused)?, loop_time(running)?)
            }
            ["add"] | ["add", _] => Self::Add(words.get(1).copied()),
            ["remove", node] => Self::Remove(node),
            ["fire", node, timer] => Self::Fire(node, timer),
            ["drop", ref target @ ..] => message(target, MessageAction::Drop)?,
            ["delay", ref target @ .., time] => {
                message(target, MessageAction::Delay(duration(time)?))?
            }
            ["duplicate", ref target @ ..] => message(target, MessageAction::Duplicate)?,
            ["deliver", ref target @ ..] => message(target, MessageAction::Deliver)?,
            ["view", node] => Self::View(node),
            ["records", node] => Self::Records(node),
            ["messages"] => Self::CountMessages,
            _ => bail!("unknown command or wrong arguments; see `ensemble simulate --help`"),
        })
    }
}

impl<'a> Messages<'a> {
    fn parse(words: &[&'a str]) -> Result<Self> {
        let messages = match *words {
            [id] => id.strip_prefix('m').and_then(|id| id.parse().ok()).map(Self::One),
            [from, "to", to] => Some(Self::Link(from, to)),
            _ => None,
        };
        messages.context("expected a message such as `m12` or a link such as `n1 to n2`")
    }
}

fn loop_time(word: &str) -> Result<Duration> {
    let time = duration(word)?;
    ensure!(MIN_LOOP_TIME <= time, "the time must be at least {MIN_LOOP_TIME:?}");
    Ok(time)
}

/// A message must take some time, or two nodes could answer each other forever in one instant.
fn latency(word: &str) -> Result<Duration> {
    let latency = duration(word)?;
    ensure!(!latency.is_zero(), "a latency must be greater than zero");
    Ok(latency)
}

fn duration(word: &str) -> Result<Duration> {
    let (number, unit) = word.split_at(word.find(|c: char| !c.is_ascii_digit()).unwrap_or(0));
    let duration = match (number.parse(), unit) {
        (Ok(number), "us") => Duration::from_micros(number),
        (Ok(number), "ms") => Duration::from_millis(number),
        (Ok(number), "s") => Duration::from_secs(number),
        _ => bail!("invalid duration '{word}': use a whole number and a unit, as in 500ms or 2s"),
    };
    ensure!(duration <= TIME_LIMIT, "a run can last at most {} s", TIME_LIMIT.as_secs());
    Ok(duration)
}
