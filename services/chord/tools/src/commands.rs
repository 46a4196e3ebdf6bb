//! The `ensemble chord` commands, which run in the terminal, the shell and the console.

mod check;
mod drawing;
mod keys;
mod nodes;
mod ring;
mod snapshot;

use chassis::client::channel::is_address;
use chord::client::{Client, Error, NodeClient};
use chord_protocol::Peer;
use clap::{Parser, Subcommand};
use command::{Commands, Failure, Run, Session, Usage};

use self::keys::Wording;
use self::snapshot::RingSnapshot;
use crate::examples::EXAMPLES;

/// The maximum number of a registry's nodes that a client uses.
const ENDPOINTS_LIMIT: usize = 16;

/// The commands of the hash ring.
pub(crate) static COMMANDS: Commands = Commands::of::<Chord>(&EXAMPLES);

/// Use the hash ring and inspect its nodes
#[derive(Debug, Parser)]
#[command(
    name = "chord",
    after_help = "Exit codes: 0 success; 1 failure; 2 usage error; 3 the key does not exist, a \
                  condition does not hold, or a guarantee is violated"
)]
struct Chord {
    /// Use the nodes listed by the registry at this HOST:PORT
    #[arg(long, global = true, value_name = "ADDRESS")]
    registry: Option<String>,
    /// Start the lookup at this node, given as a service name, an id or HOST:PORT [default: any]
    #[arg(long = "node", global = true, value_name = "NODE")]
    entry: Option<String>,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Set a key; exit with 3 if its condition does not hold
    Put {
        #[command(flatten)]
        put: keys::Put,
        /// Set the key only if it doesn't exist
        #[arg(long)]
        if_absent: bool,
    },
    Get(keys::Get),
    Delete(keys::Delete),
    List(keys::List),
    Locate(keys::Locate),
    Ring(ring::Arguments),
    Info(nodes::Info),
    Fingers(nodes::Fingers),
    Quit(nodes::Quit),
    Forget(nodes::Forget),
    Check(check::Arguments),
    /// Like `put --if-absent`, but with the legacy client's output
    Save {
        #[command(flatten)]
        put: keys::Put,
        /// Replace the value if the key already exists
        #[arg(long)]
        overwrite: bool,
    },
    /// Like `get`, but with the legacy client's output
    Find(keys::Get),
    /// Like `delete`, but with the legacy client's output
    Remove(keys::Delete),
    /// Show a registry's nodes or a node's neighbors, as the legacy client does
    #[command(name = "get_info")]
    GetInfo,
}

impl Action {
    fn is_about_nodes(&self) -> bool {
        matches!(
            self,
            Self::Ring(_)
                | Self::Info(_)
                | Self::Fingers(_)
                | Self::Quit(_)
                | Self::Forget(_)
                | Self::Check(_)
                | Self::GetInfo
        )
    }
}

impl Chord {
    /// The node that the user named by its address. The command then needs no other endpoint.
    fn node_address(&self) -> Option<&str> {
        let mut name = self.entry.as_deref();
        if let Action::Fingers(nodes::Fingers { node }) | Action::Quit(nodes::Quit { node }) =
            &self.action
        {
            name = Some(node);
        }
        name.filter(|name| is_address(name))
    }
}

impl Run for Chord {
    const USAGE: Usage = Usage { value: true, escaped: true, ..Usage::REQUEST };
    const OVERVIEW: Option<&str> = Some("ring --columns 0");

    fn usage(&self) -> Usage {
        let endpoints = self.registry.is_none() && self.node_address().is_none();
        let usage = Usage { endpoints, ..Usage::REQUEST };
        match &self.action {
            Action::Get(get) | Action::Find(get) => {
                Usage { value: !get.path, escaped: true, ..usage }
            }
            Action::Put { .. }
            | Action::Save { .. }
            | Action::Delete(_)
            | Action::Remove(_)
            | Action::List(_) => Usage { escaped: true, ..usage },
            Action::Locate(locate) => Usage { escaped: locate.key.is_some(), ..usage },
            Action::Ring(ring) => Usage { json: ring.columns.is_none(), ..usage },
            Action::Fingers(_)
            | Action::Quit(_)
            | Action::Info(_)
            | Action::Forget(_)
            | Action::Check(_)
            | Action::GetInfo => usage,
        }
    }

    async fn run(self, session: &Session) -> Result<(), Failure> {
        if self.entry.is_some() && self.action.is_about_nodes() {
            let failure = Failure::new("--node has no effect on this command");
            return Err(failure.remedy("remove it").code(2));
        }
        let mut context = Context::new(session, self.registry.clone(), self.node_address()).await?;
        if let Some(name) = &self.entry {
            let address = context.node(name).await?.address().to_owned();
            context.client = Client::new(session.connector(), &[address], session.deadline())?;
        }
        match self.action {
            Action::Put { put, if_absent } => put.run(&context, !if_absent, Wording::Plain).await,
            Action::Get(get) => get.run(&context, Wording::Plain).await,
            Action::Delete(delete) => delete.run(&context, Wording::Plain).await,
            Action::Save { put, overwrite } => put.run(&context, overwrite, Wording::Legacy).await,
            Action::Find(get) => get.run(&context, Wording::Legacy).await,
            Action::Remove(delete) => delete.run(&context, Wording::Legacy).await,
            Action::Locate(locate) => locate.run(&context).await,
            Action::List(list) => list.run(&context).await,
            Action::Ring(arguments) => arguments.run(&context).await,
            Action::Info(info) => info.run(&context).await,
            Action::Fingers(fingers) => fingers.run(&context).await,
            Action::Quit(quit) => quit.run(&context).await,
            Action::Forget(forget) => forget.run(&context).await,
            Action::Check(arguments) => arguments.run(&context).await,
            Action::GetInfo => nodes::get_info(&context).await,
        }
    }
}

/// A command's session, and its clients for the nodes and the registry.
struct Context<'a> {
    session: &'a Session,
    client: Client,
    /// The registry that the user named.
    registry: Option<NodeClient>,
}

impl<'a> Context<'a> {
    async fn new(
        session: &'a Session,
        registry: Option<String>,
        node: Option<&str>,
    ) -> Result<Self, Failure> {
        let connector = session.connector();
        let deadline = session.deadline();
        let client = |addresses: &[String]| Client::new(connector, addresses, deadline);
        let Some(address) = registry else {
            let client = match node {
                Some(address) => client(&[address.to_owned()])?,
                None => session.client("chord-node", client)?,
            };
            return Ok(Self { session, client, registry: None });
        };
        let registry = NodeClient::new(connector.clone(), &address, deadline);
        let registry = registry.map_err(explain("--registry"))?;
        let nodes = registry.registered().await.map_err(explain("--registry"))?;
        let addresses = nodes.iter().take(ENDPOINTS_LIMIT).map(|node| node.address.to_string());
        let client = client(&addresses.collect::<Vec<_>>()).map_err(explain("--registry"))?;
        Ok(Self { session, client, registry: Some(registry) })
    }

    /// The registry that the user named, or the one of this topology.
    fn registry(&self) -> Result<Option<NodeClient>, Error> {
        if self.registry.is_some() {
            return Ok(self.registry.clone());
        }
        let known = self.session.nodes("chord-registry").into_iter().next();
        known.map(|node| self.node_at(&node.address)).transpose()
    }

    fn node_at(&self, address: &str) -> Result<NodeClient, Error> {
        NodeClient::new(self.session.connector().clone(), address, self.session.deadline())
    }

    /// The service that runs a node, if the topology has it.
    fn service(&self, peer: &Peer) -> Option<String> {
        // In a container, a node's host name is its service name.
        let host = peer.address.split([':', '.']).next();
        let mut nodes = self.session.nodes("chord-node").into_iter();
        let node =
            nodes.find(|node| *node.address == *peer.address || Some(&*node.service) == host)?;
        Some(node.service).filter(|service| !is_address(service))
    }

    /// The name of a node: its service, or else its address.
    fn name(&self, peer: &Peer) -> String {
        self.service(peer).unwrap_or_else(|| peer.address.to_string())
    }

    /// A node in a sentence, such as `chord-3 (id 2)`.
    fn describe(&self, peer: &Peer) -> String {
        format!("{} (id {})", self.name(peer), peer.id)
    }

    /// The node with this id, this service or this `HOST:PORT`.
    async fn node(&self, name: &str) -> Result<NodeClient, Failure> {
        if self.registry.is_some() && is_address(name) {
            let reason = format!("--registry has no effect, because {name} is an address");
            return Err(Failure::new(reason).remedy("remove it").code(2));
        }
        // An id or a service of the local topology does not identify a node of another registry.
        if self.registry.is_none()
            && let Ok(node) = self.session.node("chord-node", name)
        {
            return Ok(self.node_at(&node.address)?);
        }
        let snapshot = RingSnapshot::take(self).await?;
        let mut nodes = snapshot.states();
        if let Some((address, _)) = nodes.find(|(_, state)| state.node.id.to_string() == name) {
            return Ok(self.node_at(address)?);
        }
        let nodes = join_or_dash(snapshot.states().map(|(_, state)| self.describe(&state.node)));
        Err(Failure::new(format!("unknown node '{name}'")).remedy(format!("use one of {nodes}")))
    }
}

/// Explains why a request for `subject` failed.
fn explain(subject: &str) -> impl Fn(Error) -> Failure {
    move |error| {
        let failure = Failure::new(format!("{subject}: {error}")).remedy(error.remedy());
        match error {
            Error::Unavailable(_) => failure.unreachable(),
            Error::Unknown(_) | Error::Invalid(_) | Error::Full(_) | Error::Rejected(_) => failure,
        }
    }
}

/// Joins the items into one line, or returns a dash if there are none.
fn join_or_dash(items: impl IntoIterator<Item = impl ToString>) -> String {
    let items: Vec<_> = items.into_iter().map(|item| item.to_string()).collect();
    if items.is_empty() { "-".into() } else { items.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_with_unknown_outcome_is_reported_as_such() {
        let error = explain("save k")(Error::Unknown("no response in time".into())).to_string();
        let expected = "save k: the outcome is unknown: no response in time; the request may \
            have taken effect; read the key to check";
        assert_eq!(error, expected);
    }
}
