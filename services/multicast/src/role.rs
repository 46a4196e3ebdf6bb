//! The process `multicast-node`: its settings, startup and shutdown.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, bail, ensure};
use chassis::client::AnyNode;
use chassis::client::channel::check_address;
use chassis::peers::{Identity, Peer, Peers, Uniqueness, check_members, id_from_name};
use chassis::{Chassis, Inbox, Role, Services, Settings as _, drive};
use multicast_protocol::{Config, Layers, MAX_MEMBERS, Multicast, Textbook};
use prompt::{Prompt, Words, print};

use crate::client::{Author, Client};
use crate::service::{LinkHooks, Service, parse_members};

/// A node that joined later no longer counts toward a majority once it has been suspected for this
/// long.
const FORGET_AFTER: Duration = Duration::from_secs(30);
/// How long a node tries to leave the group at shutdown.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The history that a node keeps for rejoining nodes, in bytes.
const HISTORY_LIMIT: usize = 1 << 20;
/// How long a typed line or a random word waits for the group. People start the nodes one by one.
const SEND_DEADLINE: Duration = Duration::from_secs(24 * 60 * 60);
/// The mean time between two random words, if the user starts them at the prompt.
const OFFERED_WORD_INTERVAL: Duration = Duration::from_secs(1);

chassis::settings! {
    /// The settings of a node.
    struct Settings from "MULTICAST_" {
        /// This node's name, such as `2`.
        id: String = "",
        /// The initial members, as `1=host:port,2=host:port,…`. Each name must end with a number,
        /// and all nodes must use the same list.
        nodes: Option<String> = "",
        /// This node's address, as `host:port`, if it is not an initial member. Such a node joins
        /// the running group when it starts and leaves when it stops.
        address: Option<String> = "",
        /// A file that lists the initial members, as `{"l1": "host:port", …}`, for use instead of
        /// MULTICAST_NODES. The default is `peers.json`.
        peers: Option<String> = "",
        /// The group's name. Nodes from other groups are rejected.
        group: String = "ensemble",
        /// The interval between heartbeats, in milliseconds.
        heartbeat: Duration = "100" in 1..=60_000,
        /// How long a node can go without sending a heartbeat before it is removed from the view,
        /// in milliseconds.
        suspect: Duration = "500" in ..=600_000,
        /// The mean interval between the random words that this node sends, in milliseconds, or 0
        /// to send none. If unset, a node that reads its peers from a file asks whether to send
        /// words.
        word: Option<Duration> = "",
    }
}

/// A node of the group.
pub static NODE: Role = Role {
    name: "multicast-node",
    about: "A member of a group that delivers the same messages to everyone in the same order.",
    variables: (Settings::PREFIX, Settings::VARIABLES),
    arguments: &["MULTICAST_ID"],
    address: |environment| {
        let (me, _) = check_settings(&environment.read()?)?;
        chassis::resolve(&me.address, "the node")
    },
    other_addresses: |_| Ok(Vec::new()),
    start: |chassis| Box::pin(run(chassis)),
};

/// Every role of the group.
pub static ROLES: &[&Role] = &[&NODE];

/// Checks the settings. Returns this node, and the initial members.
fn check_settings(settings: &Settings) -> anyhow::Result<(Peer, Vec<Peer>)> {
    let (text, source) = match (&settings.nodes, &settings.peers) {
        (Some(_), Some(_)) => {
            bail!("MULTICAST_NODES and MULTICAST_PEERS both list the nodes; set only one of them")
        }
        (Some(nodes), None) => (nodes.clone(), "MULTICAST_NODES"),
        (None, file) => {
            let file = file.as_deref().unwrap_or("peers.json");
            let text = input::read_optional_file(file)?.with_context(|| {
                format!("cannot read {file}; create it, or list the nodes in MULTICAST_NODES")
            })?;
            (text, file)
        }
    };
    let mut nodes = parse_members(&text).with_context(|| source.to_owned())?;
    check_members(&nodes, MAX_MEMBERS).with_context(|| source.to_owned())?;
    nodes.sort_by_key(|node| node.id);
    let names = nodes.iter().map(|node| &*node.name).collect::<Vec<_>>().join(", ");
    let Settings { id, heartbeat, suspect, .. } = settings;
    let me = match (nodes.iter().find(|node| node.name == *id), &settings.address) {
        (Some(initial_member), _) => initial_member.clone(),
        (None, Some(address)) => joining_node(id, address, &nodes)
            .context("cannot join with this MULTICAST_ID and MULTICAST_ADDRESS")?,
        (None, None) => bail!(
            "MULTICAST_ID is {id}, but {source} lists only {names}; to join those nodes, set \
             MULTICAST_ADDRESS to this node's address"
        ),
    };
    ensure!(
        *suspect >= 2 * *heartbeat,
        "MULTICAST_SUSPECT_MS ({suspect:?}) must be at least twice MULTICAST_HEARTBEAT_MS \
         ({heartbeat:?}), or healthy nodes would be removed"
    );
    Ok((me, nodes))
}

/// Returns a node that is not an initial member, after checking that it clashes with none of them.
fn joining_node(name: &str, address: &str, members: &[Peer]) -> anyhow::Result<Peer> {
    check_address(address)?;
    let me = Peer { id: id_from_name(name)?, name: name.to_owned(), address: address.to_owned() };
    check_members(&[members, std::slice::from_ref(&me)].concat(), usize::MAX)?;
    Ok(me)
}

/// Starts sending random words and typed lines. Returns whether the node reads a terminal, as in
/// the original spec (`docs/origin.md`).
fn start_sending(chassis: &Chassis, settings: &Settings, me: &Peer) -> anyhow::Result<bool> {
    let prompt = if settings.nodes.is_none() { Prompt::open(chassis) } else { None };
    let address = std::slice::from_ref(&me.address);
    let client = Client(AnyNode::new(chassis.connector.clone(), address, SEND_DEADLINE)?);
    let generator = |mean| anyhow::Ok(send_words(client.author(&me.name), Words::new(mean)?));
    if let Some(mean) = settings.word.filter(|mean| !mean.is_zero()) {
        tokio::spawn(generator(mean)?);
    }
    let Some(prompt) = prompt else { return Ok(false) };
    print(format_args!("Running on {}@{}. Type a line to send it.", me.name, me.address));
    let offered = settings.word.is_none().then(|| generator(OFFERED_WORD_INTERVAL)).transpose()?;
    tokio::spawn(chat(prompt, client.author(&me.name), offered));
    Ok(true)
}

/// Asks whether to start the generator, if there is one, and then sends each typed line.
async fn chat(
    mut prompt: Prompt,
    mut author: Author,
    generator: Option<impl Future<Output = ()> + Send + 'static>,
) {
    if let Some(generator) = generator {
        let Ok(answer) = prompt.ask("Start generating words? y/n").await else { return };
        match &*answer.to_lowercase() {
            "y" | "yes" | "start" => drop(tokio::spawn(generator)),
            "n" | "no" | "ignore" => (),
            // The user has ignored the question, and is already chatting.
            _ => send(&mut author, answer).await,
        }
    }
    while let Some(line) = prompt.line().await {
        send(&mut author, line).await;
    }
}

async fn send_words(mut author: Author, mut words: Words) {
    loop {
        send(&mut author, words.next().await).await;
    }
}

async fn send(author: &mut Author, text: String) {
    if !text.is_empty()
        && let Err(error) = author.send(&[text]).await
    {
        print(format_args!("a message was not confirmed: {error}"));
    }
}

async fn run(chassis: Chassis) -> anyhow::Result<()> {
    let settings: Settings = chassis.environment.read()?;
    let (me, nodes) = check_settings(&settings)?;
    let is_textbook = chassis.common.textbook;
    ensure!(
        !is_textbook || nodes.iter().any(|node| node.id == me.id),
        "node {} cannot join, because Lamport's algorithm has fixed members; list it on all nodes \
         and restart them, or unset ENSEMBLE_TEXTBOOK",
        me.name
    );
    let prints_messages = start_sending(&chassis, &settings, &me)?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let protocol = Multicast::new(Config {
        me: me.id,
        layers: if is_textbook { Layers::Textbook(Textbook::USUAL) } else { Layers::ViewChanges },
        initial_members: nodes.iter().map(|node| node.id).collect(),
        contact: format!("{}={}", me.name, me.address),
        incarnation: now.as_millis() as u64,
        heartbeat: settings.heartbeat,
        suspect_after: settings.suspect,
        forget_after: settings.suspect + FORGET_AFTER,
        history_limit: HISTORY_LIMIT,
    });
    let (inbox, receiver) = Inbox::new();
    let identity = Identity {
        system: "multicast",
        version: 2,
        cluster: settings.group,
        me: me.clone(),
        seeds: Some(nodes.clone()),
        uniqueness: Some(Uniqueness { identity: me.id.0, directory: None }),
    };
    let initial_members =
        nodes.iter().map(|node| node.id.0.to_string()).collect::<Vec<_>>().join(", ");
    let may_stop = tokio::sync::watch::Sender::new(false);
    let hooks = LinkHooks { initial_members, may_stop: may_stop.subscribe() };
    let peers = Peers::new(&chassis, identity, inbox.clone(), hooks);
    for node in &nodes {
        peers.add(node.clone());
    }
    let service =
        Service::new(&chassis, inbox.clone(), peers.clone(), &nodes, may_stop, prints_messages);
    let leaving = tokio::spawn(service.clone().leave_at_shutdown(LEAVE_TIMEOUT));
    let mut services = service.add_to(Services::default().with(peers.service()));
    let driver = drive(me.id, protocol, service, receiver, chassis.faults.clone());
    let mut driver = Box::pin(peers.unless_twin(&mut services, driver));
    let find_node = move |name: &str| peers.find_node(name);
    chassis.serve_protocol(&me.name, services, inbox, find_node, |_| (), &mut driver).await?;
    // The server may stop before the node has left, because it does not wait for outgoing links.
    tokio::select! {
        Err(error) = driver => Err(error),
        result = leaving => Ok(result?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(id: &str, nodes: &str) -> anyhow::Result<String> {
        let variables = [("MULTICAST_ID", id), ("MULTICAST_NODES", nodes)];
        let to_owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        let address = NODE.check(&variables.map(to_owned).into_iter().collect());
        address.map(|address| address.to_string())
    }

    #[test]
    fn invalid_nodes_are_reported_by_name() {
        let nodes = "1=127.0.0.1:50111,2=127.0.0.1:50112";
        assert_eq!(check("2", nodes).unwrap(), "127.0.0.1:50112");
        let json = r#"{ "l1": "127.0.0.1:50111", "l2": "127.0.0.1:50112" }"#;
        assert_eq!(check("l2", json).unwrap(), "127.0.0.1:50112");
        for (id, nodes, expected) in [
            ("3", nodes, "MULTICAST_ID is 3, but MULTICAST_NODES lists only 1, 2"),
            ("1", "1=127.0.0.1:1,l1=127.0.0.1:2", "1 and l1 have the same number"),
            ("1", "1=127.0.0.1:1,2=127.0.0.1:1", "1 and 2 have the same address"),
            ("1", "1=127.0.0.1", "node 1 has the invalid address '127.0.0.1'"),
            ("1", "127.0.0.1:1", "'127.0.0.1:1' is not a valid node; expected NAME=HOST:PORT"),
            ("a", "a=127.0.0.1:1", "must end with a number, but 'a' does not"),
        ] {
            let error = format!("{:#}", check(id, nodes).unwrap_err());
            assert!(error.contains(expected), "{error}");
        }
    }
}
