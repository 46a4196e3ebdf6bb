//! The role `tokenring-node`.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use ::prompt::{Prompt, find_machine, print};
use anyhow::{Context as _, bail, ensure};
use chassis::peers::{Identity, Peer, Peers, Uniqueness};
use chassis::{Chassis, Environment, Inbox, Role, Services, Settings as _, drive};
use tokenring_protocol::{Config, Member, TokenRing};

use crate::client::Client;
use crate::service::{Mode, Service};
use crate::storage::Storage;
use crate::{machines, prompt};

/// The version of the peer protocol. Increase it when a message changes incompatibly.
const VERSION: u32 = 3;
/// A machine that accepts no connection within this time is considered down.
const PROBE_DEADLINE: Duration = Duration::from_secs(1);
/// The time limit of a command that is typed in the terminal.
const COMMAND_DEADLINE: Duration = Duration::from_secs(10);
/// A stopping node waits this many token timeouts for its removal, which may need a new token.
const LEAVE_TIMEOUTS: u32 = 4;

chassis::settings! {
    /// The settings of a node.
    struct Settings from "TOKENRING_" {
        /// This node's name, such as `l1`. If unset, the node prompts for it.
        id: Option<String> = "",
        /// This node's address, as `host:port`, if it is not in TOKENRING_MACHINES. Such a node
        /// joins the ring when it starts and leaves when it stops. Its name must end with a number
        /// that no other joining node uses.
        address: Option<String> = "",
        /// The next machine in the ring. The token follows the order of TOKENRING_MACHINES, so it
        /// is an error if another running machine lies in between. With ENSEMBLE_TEXTBOOK=on, the
        /// token always goes to this machine, which defaults to the next one in the list.
        next: Option<String> = "",
        /// The initial members: either the name of a file containing `{"l1": "host:port", …}`, or a
        /// list such as `l1=host:port,…`. The names and their order must be the same on all nodes
        /// and never change. With a file, the node prints the token and reads `start`, `lock` and
        /// `unlock` from standard input.
        machines: String = "machines.txt",
        /// The directory that records the members and the last round, so that no fencing token is
        /// used twice.
        directory: String = "tokenring-data",
        /// The ring's name. Nodes from other rings are rejected.
        ring: String = "tokenring",
        /// How long an idle token stays at each node, and the interval between announcements, in
        /// milliseconds.
        heartbeat: Duration = "500" in 10..=60_000,
        /// How long the nodes wait for an announcement before a majority regenerates the token, in
        /// milliseconds. This is also the longest lease that a client can get.
        token_timeout: Duration = "4500" in ..=600_000,
    }
}

/// A node of the ring.
pub static NODE: Role = Role {
    name: "tokenring-node",
    about: "A node of a token ring, which grants the lock to one client at a time.",
    variables: (Settings::PREFIX, Settings::VARIABLES),
    arguments: &["TOKENRING_ID", "TOKENRING_NEXT"],
    address,
    other_addresses: |_| Ok(Vec::new()),
    start: |chassis| Box::pin(node(chassis)),
};

/// All roles of this system.
pub static ROLES: &[&Role] = &[&NODE];

fn address(environment: &Environment) -> anyhow::Result<SocketAddr> {
    let (settings, machines) = read_settings(environment)?;
    if settings.id.is_none() && environment.get("ENSEMBLE_EXIT_WITH_PARENT") != Some("on") {
        // The node asks for its name before it listens.
        return Ok(([127, 0, 0, 1], 0).into());
    }
    let (me, _) = config(&settings, &machines)?;
    chassis::resolve(&me.address, "this node")
}

fn read_settings(environment: &Environment) -> anyhow::Result<(Settings, Vec<Peer>)> {
    let settings: Settings = environment.read()?;
    let machines = machines::read(&settings.machines)?;
    Ok((settings, machines))
}

fn config(settings: &Settings, machines: &[Peer]) -> anyhow::Result<(Peer, Config)> {
    let name = settings.id.as_ref().context("TOKENRING_ID must be set; see `--help`")?;
    let me = match (find_machine(machines, name), &settings.address) {
        (Ok(machine), _) => machine.clone(),
        (Err(_), Some(address)) => machines::added(machines, name, address)?,
        (Err(error), None) => {
            bail!("TOKENRING_ID: {error}; to join as a new member, set TOKENRING_ADDRESS")
        }
    };
    if let Some(next) = &settings.next {
        ensure!(machines.contains(&me), "TOKENRING_NEXT must be unset for a node that joins");
        find_machine(machines, next).context("TOKENRING_NEXT")?;
    }
    let Settings { heartbeat, token_timeout, .. } = *settings;
    ensure!(
        token_timeout >= 6 * heartbeat,
        "TOKENRING_TOKEN_TIMEOUT_MS ({token_timeout:?}) must be at least six times \
         TOKENRING_HEARTBEAT_MS ({heartbeat:?}), or a token in use would be considered lost"
    );
    let member = |peer: &Peer| Member { name: peer.name.clone(), address: peer.address.clone() };
    let initial = machines.iter().map(|peer| (peer.id, member(peer))).collect();
    let joins_as = (!machines.contains(&me)).then(|| member(&me));
    let config = Config { joins_as, ..Config::new(me.id, initial, heartbeat, token_timeout) };
    Ok((me, config))
}

/// Prompts for the names that are not set, as in the original spec (`docs/origin.md`). Returns
/// the prompt, unless the node was started with a name and a list of machines, as in a container.
async fn open_prompt(chassis: &mut Chassis) -> anyhow::Result<Option<Prompt>> {
    let (settings, machines) = read_settings(&chassis.environment)?;
    if settings.id.is_some() {
        return Ok(machines::is_file(&settings.machines).then(|| Prompt::open(chassis)).flatten());
    }
    let Some(mut prompt) = Prompt::open(chassis) else { return Ok(None) };
    let name = prompt.ask_machine("Name of this machine", &machines).await;
    chassis.environment.set("TOKENRING_ID", name.context("TOKENRING_ID")?);
    if settings.next.is_none() {
        let next = prompt.ask("Name of the next machine").await?;
        chassis.environment.set("TOKENRING_NEXT", next);
    }
    chassis.update_address(&NODE)?;
    Ok(Some(prompt))
}

/// Fails if the token would not go from `me` to `next`. It skips machines that aren't running.
async fn check_next(chassis: &Chassis, all: &[Peer], me: &Peer, next: &str) -> anyhow::Result<()> {
    let after_me = all.iter().cycle().skip_while(|peer| peer.id != me.id).skip(1);
    for Peer { name, address, .. } in
        after_me.take_while(|peer| peer.name != next && peer.id != me.id)
    {
        if chassis.connector.connect(address, PROBE_DEADLINE).await.is_ok() {
            bail!(
                "TOKENRING_NEXT is {next}, but the next running node in the ring is {name} at \
                 {address}; set TOKENRING_NEXT to {name}, or reorder every node's machine list"
            );
        }
    }
    Ok(())
}

/// Returns the machine that gets the token in Le Lann's ring.
fn next_machine(settings: &Settings, machines: &[Peer], me: &Peer) -> anyhow::Result<Peer> {
    let place = machines.iter().position(|machine| machine == me).with_context(|| {
        format!(
            "node {} cannot join, because the textbook ring has fixed members; add it to \
             TOKENRING_MACHINES on all nodes, or unset ENSEMBLE_TEXTBOOK",
            me.name
        )
    })?;
    match &settings.next {
        Some(next) => find_machine(machines, next).cloned(),
        None => Ok(machines[(place + 1) % machines.len()].clone()),
    }
}

async fn node(mut chassis: Chassis) -> anyhow::Result<()> {
    let prompt = open_prompt(&mut chassis).await?;
    let (settings, machines) = read_settings(&chassis.environment)?;
    let (me, config) = config(&settings, &machines)?;
    let name = me.name.clone();
    let names = machines.iter().map(|peer| &*peer.name).collect::<Vec<_>>().join(",");
    let (mode, protocol) = if chassis.common.textbook {
        let next = next_machine(&settings, &machines, &me)?;
        let protocol = TokenRing::textbook(config.clone(), next.id);
        (Mode::Textbook(next), protocol)
    } else {
        if let Some(next) = &settings.next {
            check_next(&chassis, &machines, &me, next).await?;
        }
        let opened = Storage::open(Path::new(&settings.directory), &name, &names);
        let (storage, record) = opened.context("TOKENRING_DIRECTORY")?;
        (Mode::Robust(storage), TokenRing::new(config.clone(), record.as_slice(), chassis::seed()))
    };
    // A stopping node passes the token on before the shutdown proceeds.
    let stop = std::mem::take(&mut chassis.shutdown);
    // Nodes with different machines would count different majorities, so they reject each other.
    let cluster = format!("{} of {names}", settings.ring);
    let (inbox, receiver) = Inbox::new();
    let prints_token = prompt.is_some();
    if let Some(prompt) = prompt {
        print(format_args!("Running on {name}@{}. Type start, lock or unlock.", me.address));
        let address = std::slice::from_ref(&me.address);
        let client = Client::new(chassis.connector.clone(), address, COMMAND_DEADLINE)?;
        tokio::spawn(prompt::run(prompt, client));
    }
    let seeds = Some(machines.clone());
    // A machine that replaces another one has only its name in common with it.
    let directory = (!chassis.common.textbook).then(|| settings.directory.into());
    let uniqueness = Some(Uniqueness { identity: me.id.0, directory });
    let identity =
        Identity { system: "tokenring", version: VERSION, cluster, me, seeds, uniqueness };
    let peers = Peers::new(&chassis, identity, inbox.clone(), ());
    machines.into_iter().for_each(|peer| peers.add(peer));
    let ring = config.initial;
    let events = chassis.events.clone();
    let service = Service::new(inbox.clone(), peers.clone(), mode, events, ring, prints_token);
    tokio::spawn(service.clone().link_to_next(config.me));
    let limit = LEAVE_TIMEOUTS * config.token_timeout;
    tokio::spawn(service.clone().leave_on_shutdown(stop, chassis.shutdown.clone(), limit));
    let mut services = service.add_to(Services::default());
    let driver = drive(config.me, protocol, service, receiver, chassis.faults.clone());
    let driver = peers.unless_twin(&mut services, driver);
    let find_node = move |name: &str| peers.find_node(name);
    chassis.serve_protocol(&name, services, inbox, find_node, |_| (), driver).await
}
