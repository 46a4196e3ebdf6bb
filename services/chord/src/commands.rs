//! `ensemble chord …`, in the terminal, the shell and the console.

mod check;
mod drawing;
mod keys;
mod nodes;
mod ring;
mod snapshot;

use chassis::client::channel::is_address;
use clap::{Parser, Subcommand};
use command::{Commands, Failure, Run, Session, Usage};

use self::snapshot::RingSnapshot;
use crate::client::{Client, Error, NodeClient};

/// The maximum number of nodes of a registry that a client uses.
const ENDPOINTS_LIMIT: usize = 16;
/// The exit code if a key unexpectedly exists or is missing.
const CONDITION_FAILED: u8 = 3;

/// The commands of the hash ring.
pub static COMMANDS: Commands = Commands::of::<Chord>();

/// Use the hash ring, and inspect its nodes
#[derive(Debug, Parser)]
#[command(
    name = "chord",
    after_help = "Examples:
  ensemble chord save Kazan 'capital of Tatarstan'
  ensemble chord find Kazan --path
  ensemble chord ring
  ensemble chord list
  ensemble chord check

Exit codes: 0 success; 1 failure; 2 wrong usage; 3 the key of save exists, that of find or remove
does not exist, or a guarantee is violated"
)]
struct Chord {
    /// Use the nodes that this registry lists, as HOST:PORT
    #[arg(long, global = true, value_name = "ADDRESS")]
    registry: Option<String>,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    Save(keys::Save),
    Find(keys::Find),
    Remove(keys::Remove),
    Locate(keys::Locate),
    List(keys::List),
    Ring(ring::Arguments),
    Info(nodes::Info),
    Fingers(nodes::Fingers),
    Quit(nodes::Quit),
    Forget(nodes::Forget),
    Check(check::Arguments),
    /// Show a registry's nodes, or the neighbours of a node, as the legacy client does
    #[command(name = "get_info", hide = true)]
    GetInfo,
}

impl Run for Chord {
    const USAGE: Usage = Usage { value: true, escaped: true, ..Usage::REQUEST };

    fn usage(&self) -> Usage {
        let usage = Usage { endpoints: self.registry.is_none(), ..Usage::REQUEST };
        match &self.action {
            Action::Find(find) => Usage { value: !find.path, escaped: true, ..usage },
            Action::Save(_) | Action::Remove(_) | Action::List(_) => {
                Usage { escaped: true, ..usage }
            }
            Action::Locate(locate) => Usage { escaped: locate.key.is_some(), ..usage },
            Action::Ring(ring) => Usage { json: ring.columns.is_none(), ..usage },
            Action::Fingers(nodes::Fingers { node }) | Action::Quit(nodes::Quit { node }) => {
                Usage { endpoints: usage.endpoints && !is_address(node), ..usage }
            }
            Action::Info(_) | Action::Forget(_) | Action::Check(_) | Action::GetInfo => usage,
        }
    }

    async fn run(self, session: &Session) -> Result<(), Failure> {
        let context = Context::new(session, self.registry).await?;
        match self.action {
            Action::Save(save) => save.run(&context).await,
            Action::Find(find) => find.run(&context).await,
            Action::Remove(remove) => remove.run(&context).await,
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

/// The session of a command, and its clients for the nodes and the registry.
struct Context<'a> {
    session: &'a Session,
    client: Client,
    /// The registry that the user named.
    registry: Option<NodeClient>,
}

impl<'a> Context<'a> {
    async fn new(session: &'a Session, registry: Option<String>) -> Result<Self, Failure> {
        let (connector, deadline) = (session.connector(), session.deadline());
        let client = |addresses: &[String]| Client::new(connector, addresses, deadline);
        let Some(address) = registry else {
            let client = session.client("chord-node", client)?;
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
        let ids = join_or_dash(snapshot.states().map(|(_, state)| state.node.id));
        Err(Failure::new(format!("there is no node {name}"))
            .remedy(format!("use HOST:PORT or one of {ids}")))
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

/// Fails with exit code 3 unless its condition was met.
fn require(condition: bool) -> Result<(), Failure> {
    if condition { Ok(()) } else { Err(Failure::silent(CONDITION_FAILED)) }
}

/// The items in one line; a dash if there is none.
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
        let expected = "save k: the outcome is unknown: no response in time; it may have been \
            executed; read the key before a retry";
        assert_eq!(error, expected);
    }
}
