//! The `setup` command, which begins every script and sets the model and network parameters.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use protocol::Protocol as _;
use rand::Rng as _;
use rand::rngs::StdRng;
use serde::Serialize;

use crate::Model;
use crate::cluster::FaultProfile;
use crate::words::list;

/// Parameters of a setup: an occasional loss, delay or slow sync.
pub const MILD_NETWORK: &str = "latency=1 jitter=900 spikes=1 spike_max=200 loss=1 duplication=1 \
                                hints=50 drift=200 sync=5 stalls=1 stall_max=100";

/// Parameters of a setup: a tenth of the messages is lost, some take seconds, and some hints are
/// wrong.
pub const HARSH_NETWORK: &str = "latency=1 jitter=4900 spikes=5 spike_max=2000 loss=10 \
                                 duplication=10 hints=50 drift=10000 sync=20 stalls=2 \
                                 stall_max=500 false_hints=30";

/// The word of a setup that turns all additions off.
const TEXTBOOK: &str = "textbook";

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
    /// Its default after `setup textbook`, if the paper has another value.
    pub textbook: Option<u64>,
    /// Whether it switches on something that Ensemble adds to the paper's algorithm.
    pub is_addition: bool,
    /// Whether only scripts set it, and the page's form leaves it out.
    #[serde(skip)]
    pub is_advanced: bool,
}

impl Parameter {
    /// A parameter with its smallest, default and largest value.
    pub const fn new(name: &'static str, about: &'static str, values: [u64; 3]) -> Self {
        let [min, default, max] = values;
        Self {
            name,
            about,
            min,
            max,
            default,
            textbook: None,
            is_addition: false,
            is_advanced: false,
        }
    }

    /// Like [`Self::new`], for a parameter that the page's form leaves out.
    pub const fn advanced(name: &'static str, about: &'static str, values: [u64; 3]) -> Self {
        Self { is_advanced: true, ..Self::new(name, about, values) }
    }

    /// The switch of an addition to the paper's algorithm: 1 by default, and 0 in the textbook.
    /// `about` labels its checkbox.
    pub const fn addition(name: &'static str, about: &'static str) -> Self {
        Self { is_addition: true, ..Self::new(name, about, [0, 1, 1]).in_textbook(0) }
    }

    /// Returns this parameter with another default after `setup textbook`.
    #[must_use]
    pub const fn in_textbook(self, value: u64) -> Self {
        Self { textbook: Some(value), ..self }
    }

    /// Draws words of a setup for a random test: each addition is on or off.
    pub fn draw_additions(parameters: &[Self], random: &mut StdRng) -> String {
        let additions = parameters.iter().filter(|parameter| parameter.is_addition);
        let draw = |parameter: &Self| format!("{}={}", parameter.name, random.random_range(0..=1));
        additions.map(draw).collect::<Vec<_>>().join(" ")
    }

    /// The parameters of a model and of its network. A model parameter overrides a network
    /// parameter with the same name.
    pub(crate) fn all<M: Model>() -> Vec<Self> {
        let is_free = |other: &Self| M::PARAMETERS.iter().all(|own| own.name != other.name);
        let others = network_parameters(M::LATENCY_MS).into_iter().chain(SEED_PARAMETERS);
        let others = others.chain(M::Protocol::USES_HINTS.then_some(LINKS_PARAMETER));
        M::PARAMETERS.iter().copied().chain(others.filter(is_free)).collect()
    }
}

const LINKS_PARAMETER: Parameter =
    Parameter::advanced("links", "Nodes measure their links, 0 or 1", [0, 1, 1]).in_textbook(0);

const SEED_PARAMETERS: [Parameter; 2] = [
    Parameter::new("seed", "Seed for all random choices", [0, 1, u64::MAX]),
    Parameter::advanced("reseed", "Derive each choice from seed and time, 0 or 1", [0, 0, 1]),
];

/// The parameters that the command `network` can change during a run.
fn network_parameters(latency_ms: u64) -> [Parameter; 14] {
    [
        Parameter::new("latency", "Message latency, ms", [1, latency_ms, 5_000]),
        Parameter::new("jitter", "Random extra time, % of the latency", [0, 40, 10_000]),
        Parameter::new("loss", "Lost messages, %", [0, 0, 100]),
        Parameter::advanced("reorder", "Messages can overtake each other, 0 or 1", [0, 1, 1]),
        Parameter::advanced("duplication", "Duplicated messages, %", [0, 0, 100]),
        Parameter::advanced("spikes", "Messages with a latency spike, %", [0, 0, 100]),
        Parameter::advanced("spike_max", "Maximum latency of a spike, ms", [0, 0, 60_000]),
        Parameter::advanced("hints", "Broken links that a node notices, %", [0, 0, 100]),
        Parameter::advanced("false_hints", "Hints that are wrong, %", [0, 0, 100]),
        Parameter::advanced("bandwidth", "Mbit/s on each link, or 0 for no limit", [0, 0, 10_000]),
        Parameter::advanced("drift", "Maximum clock drift, ppm", [0, 0, 900_000]),
        Parameter::advanced("sync", "Maximum duration of a normal disk sync, ms", [0, 0, 5_000]),
        Parameter::advanced("stalls", "Disk syncs that stall, %", [0, 0, 100]),
        Parameter::advanced("stall_max", "Maximum duration of a stall, ms", [0, 0, 60_000]),
    ]
}

/// The choices of a command such as `setup textbook nodes=5 bug=forget-vote`.
#[derive(Clone, Debug)]
pub struct Setup {
    parameters: Vec<Parameter>,
    values: BTreeMap<&'static str, u64>,
    /// The name of the injected bug.
    pub bug: Option<&'static str>,
}

impl Setup {
    /// The value of a parameter.
    ///
    /// # Panics
    ///
    /// The model has no such parameter.
    pub fn number(&self, name: &str) -> u64 {
        self.values[name]
    }

    /// The value of a parameter in milliseconds. Panics like [`Self::number`].
    pub fn duration(&self, name: &str) -> Duration {
        Duration::from_millis(self.number(name))
    }

    /// Whether a parameter is not 0. Panics like [`Self::number`].
    pub fn is_on(&self, name: &str) -> bool {
        self.number(name) != 0
    }

    /// Whether an addition is off, so that the algorithm may lack a guarantee.
    pub fn lacks_addition(&self) -> bool {
        self.parameters.iter().any(|parameter| parameter.is_addition && !self.is_on(parameter.name))
    }

    /// Reads words such as `nodes=3`. A later word replaces an earlier one with the same name. The
    /// other parameters have their defaults, or those of the paper if a word is `textbook`.
    ///
    /// # Errors
    ///
    /// A parameter is unknown or out of range.
    pub fn parse<M: Model>(words: &[&str]) -> Result<Self> {
        let parameters = Parameter::all::<M>();
        let is_textbook = words.contains(&TEXTBOOK);
        if is_textbook && parameters.iter().all(|parameter| parameter.textbook.is_none()) {
            bail!("{} has no textbook version; remove `{TEXTBOOK}`", M::NAME);
        }
        let default = |parameter: &Parameter| {
            parameter.textbook.filter(|_| is_textbook).unwrap_or(parameter.default)
        };
        let values =
            parameters.iter().map(|parameter| (parameter.name, default(parameter))).collect();
        let mut setup = Self { parameters, values, bug: None };
        for word in words.iter().filter(|word| **word != TEXTBOOK) {
            let Some(name) = word.strip_prefix("bug=") else {
                setup.set(word)?;
                continue;
            };
            let bugs = || M::BUGS.iter().map(|bug| bug.name);
            let unknown = || format!("unknown bug '{name}' (available: {})", list(bugs()));
            setup.bug = Some(bugs().find(|bug| *bug == name).with_context(unknown)?);
        }
        Ok(setup)
    }

    /// Returns this setup with the changes of the command `network`.
    pub(crate) fn with_network(&self, words: &[&str]) -> Result<Self> {
        let names = network_parameters(1).map(|parameter| parameter.name);
        let mut setup = self.clone();
        for word in words {
            if !word.split_once('=').is_some_and(|(name, _)| names.contains(&name)) {
                bail!("expected NAME=NUMBER, where NAME is one of {}", names.join(", "));
            }
            setup.set(word)?;
        }
        Ok(setup)
    }

    fn set(&mut self, word: &str) -> Result<()> {
        let (name, value) = word.split_once('=').unwrap_or((word, ""));
        let Some(&Parameter { name, min, max, .. }) =
            self.parameters.iter().find(|parameter| parameter.name == name)
        else {
            let names: Vec<_> = self.parameters.iter().map(|parameter| parameter.name).collect();
            bail!("unknown parameter '{name}': expected one of bug, {}", names.join(", "));
        };
        let number = value.parse().ok().filter(|number| (min..=max).contains(number));
        let number = number.with_context(|| format!("{name} must be between {min} and {max}"))?;
        self.values.insert(name, number);
        Ok(())
    }

    pub(crate) fn fault_profile(&self) -> FaultProfile {
        let probability = |name| self.number(name) as f64 / 100.0;
        let fastest = self.duration("latency");
        let slowest = fastest + fastest * self.number("jitter") as u32 / 100;
        FaultProfile {
            latency: fastest..=slowest,
            is_fifo: !self.is_on("reorder"),
            spike_probability: probability("spikes"),
            max_latency: slowest.max(self.duration("spike_max")),
            loss: probability("loss"),
            duplication: probability("duplication"),
            hint: probability("hints"),
            false_hint: probability("false_hints"),
            bandwidth: self.number("bandwidth") * 1_000_000,
            drift_ppm: self.number("drift") as u32,
            sync: Duration::ZERO..=self.duration("sync"),
            stall_probability: probability("stalls"),
            max_sync: self.duration("sync").max(self.duration("stall_max")),
        }
    }
}
