//! A node's settings, and the configuration that follows from them, from machines.txt or from the
//! answers to its prompts.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use chassis::peers::{Peer, id_from_name, parse_nodes};
use chassis::{Chassis, Environment};
use gossip_protocol::{Config, Variant, Variation};
use prompt::{Prompt, find_machine};
use protocol::NodeId;

use super::NODE;
use crate::compat;
use crate::service::peer;

const DEFAULT_ADDRESS: &str = "127.0.0.1:50101";

chassis::settings! {
    /// The settings of a node.
    pub(super) struct Settings from "GOSSIP_" {
        /// This node's id: a number, or a name that ends with one, such as `gossip-3`. The default
        /// is 1. With machines.txt, it is one of the names in that file, and the node prompts for
        /// it if it is unset.
        id: Option<String> = "",
        /// The address at which other nodes reach this one, as `host:port`. If unset, it is read
        /// from the file machines.txt (`{"l1": "host:port", …}`), or is 127.0.0.1:50101 if there is
        /// no such file.
        address: Option<String> = "",
        /// The seed nodes from which this node learns about the rest, as
        /// `2=host:port,3=host:port,…`. With ENSEMBLE_TEXTBOOK=on, it knows only its seeds and the
        /// nodes that list it as a seed. With machines.txt, give names instead, such as `l2,l3`;
        /// the default is then all machines.
        peers: Option<String> = "",
        /// The group's name. Nodes from other groups are rejected.
        cluster: String = "ensemble",
        /// The rule for losing interest in a rumor. In Demers et al., the sender loses interest:
        /// choose `feedback-coin`, `feedback-counter`, `blind-coin` or `blind-counter`, optionally
        /// followed by `-pull`. With `course`, the node that receives a duplicate loses interest,
        /// as in the original spec. The default is `course`, or `feedback-coin` with
        /// ENSEMBLE_TEXTBOOK=on. All nodes must use the same value.
        variant: Option<String> = "",
        /// How quickly nodes lose interest: with probability 1/k in the coin variants, and after k
        /// contacts in the counter variants.
        k: u32 = "5" in 1..,
        /// The interval at which a node forwards a rumor, in milliseconds. The default is 2, or 50
        /// with ENSEMBLE_TEXTBOOK=on.
        round: Option<Duration> = "" in 1..=10_000,
        /// The mean interval between the random words that this node sends, in milliseconds, or 0
        /// to send none. The default is 30000 with machines.txt and 0 without it. The words come
        /// from words.txt if that file exists.
        word: Option<Duration> = "",
    }
}

/// The addresses of nodes.
type Addresses = BTreeMap<NodeId, Arc<str>>;

/// The configuration from the settings and machines.txt.
pub(super) struct Setup {
    pub(super) settings: Settings,
    pub(super) me: Peer,
    pub(super) seeds: Addresses,
    /// The content of machines.txt, if it is used.
    pub(super) machines: Option<Vec<Peer>>,
}

impl Setup {
    pub(super) fn read(environment: &Environment) -> anyhow::Result<Self> {
        let settings: Settings = environment.read()?;
        let machines = if settings.address.is_none() { compat::read()? } else { None };
        let (me, seeds) = if let (Some(all), Some(name)) = (&machines, &settings.id) {
            let in_file = |variable| format!("{variable} in {}", compat::FILE);
            let me = find_machine(all, name).with_context(|| in_file("GOSSIP_ID"))?;
            let seeds = compat::select(all, settings.peers.as_deref());
            let seeds = seeds.with_context(|| in_file("GOSSIP_PEERS"))?.into_iter();
            (
                peer(me.id, &me.address),
                seeds.map(|seed| (seed.id, seed.address.as_str().into())).collect(),
            )
        } else if machines.is_some() {
            // A placeholder until the node has prompted for its name.
            (peer(NodeId(1), DEFAULT_ADDRESS), Addresses::new())
        } else {
            let id = id_from_name(settings.id.as_deref().unwrap_or("1")).context("GOSSIP_ID")?;
            let seeds = parse_seeds(settings.peers.as_deref().unwrap_or_default());
            let seeds = seeds.context("GOSSIP_PEERS")?;
            (peer(id, settings.address.as_deref().unwrap_or(DEFAULT_ADDRESS)), seeds)
        };
        Ok(Self { settings, me, seeds, machines })
    }

    /// Like [`Self::read`], but prompts for the name and the peers if the name is missing. With
    /// machines.txt, it also returns the rest of the input.
    pub(super) async fn read_or_prompt(
        chassis: &mut Chassis,
    ) -> anyhow::Result<(Self, Option<Prompt>)> {
        let setup = Self::read(&chassis.environment)?;
        let Some(all) = &setup.machines else { return Ok((setup, None)) };
        let prompt = Prompt::open(chassis);
        if setup.settings.id.is_some() {
            return Ok((setup, prompt));
        }
        let mut prompt = prompt.context("GOSSIP_ID must be set to a name in machines.txt")?;
        let name = prompt.ask_machine("this machine", all).await?;
        if setup.settings.peers.is_none() {
            let peers = compat::prompt_for_peers(&mut prompt, all, &name).await?;
            chassis.environment.set("GOSSIP_PEERS", peers);
        }
        chassis.environment.set("GOSSIP_ID", name);
        chassis.update_address(&NODE)?;
        Ok((Self::read(&chassis.environment)?, Some(prompt)))
    }
}

/// Returns the protocol's configuration and the group's name. Nodes with different variants must
/// not mix, because one would wait for feedback that the other never sends.
pub(super) fn read_config(
    settings: &Settings,
    is_textbook: bool,
) -> anyhow::Result<(Config, String)> {
    let mut config = if is_textbook { Config::TEXTBOOK } else { Config::default() };
    let mut cluster = settings.cluster.clone();
    config.k = NonZeroU32::new(settings.k).expect("GOSSIP_K is at least 1");
    config.round = settings.round.unwrap_or(config.round);
    if let Some(name) = &settings.variant {
        let variant = parse_variant(name)?;
        if variant != config.variant {
            cluster = format!("{cluster} with GOSSIP_VARIANT={name}");
        }
        config.variant = variant;
    }
    Ok((config, cluster))
}

fn parse_variant(name: &str) -> anyhow::Result<Variant> {
    match name.split('-').collect::<Vec<_>>()[..] {
        ["course"] => Ok(Variant::Course),
        [response @ ("feedback" | "blind"), end @ ("coin" | "counter"), ref rest @ ..]
            if matches!(rest, [] | ["pull"]) =>
        {
            let is_blind = response == "blind";
            let has_counter = end == "counter";
            Ok(Variant::Demers(Variation { is_blind, has_counter, is_pull: !rest.is_empty() }))
        }
        _ => bail!(
            "GOSSIP_VARIANT must be course, or one of feedback-coin, feedback-counter, blind-coin \
             and blind-counter with an optional -pull, but is '{name}'"
        ),
    }
}

fn parse_seeds(text: &str) -> anyhow::Result<Addresses> {
    let mut addresses = Addresses::new();
    for Peer { name, address, .. } in parse_nodes(text)? {
        let earlier = addresses.insert(id_from_name(&name)?, address.into());
        ensure!(earlier.is_none(), "node {name} is listed twice");
    }
    Ok(addresses)
}
