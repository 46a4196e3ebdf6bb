//! The `ensemble gossip` commands, which the terminal, the shell and the console share.

use std::ffi::OsString;

use chassis::client::AnyNode;
use chassis::client::channel::reason;
use clap::{Parser, Subcommand};
use command::bytes::escape;
use command::{Cell, Check, Color, Commands, Failure, File, Run, Session, Table, Usage, paint};
use gossip::client::{Client, MemberState, Rumor, Spread};
use serde_json::{Value, json};

use crate::PANEL;
use crate::examples::EXAMPLES;

/// The commands of the group.
pub(crate) static COMMANDS: Commands = Commands::of::<Gossip>(&EXAMPLES);

/// Spread rumors in a group, and use its replicated map
#[derive(Debug, Parser)]
#[command(
    name = "gossip",
    after_help = "In a terminal:
  ensemble gossip watch

Exit codes: 0 success; 1 failure; 2 wrong usage; 3 the key does not exist, or a guarantee is
violated"
)]
struct Gossip {
    /// The node to use, given as an id, a service name or HOST:PORT [default: any]
    #[arg(long, global = true)]
    node: Option<String>,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Broadcast a text, and show how it spread
    Send {
        /// The text; multiple arguments are joined with spaces
        #[arg(required = true)]
        text: Vec<String>,
    },
    /// Show the rumors that a node receives from now on
    Watch {
        /// Show only keys with this prefix
        prefix: Option<String>,
    },
    /// Show the members and their states, as one node sees them
    Members,
    /// Set a key in the replicated map
    Put {
        /// The key, which must be 1 to 256 bytes long
        key: String,
        /// The value, at most 1,024 bytes long, or `-` to read it from standard input
        #[arg(value_name = "VALUE", allow_hyphen_values = true)]
        text: String,
    },
    /// Delete a key from the replicated map; exit with 3 if it does not exist
    Delete {
        /// The key
        key: String,
    },
    /// Show a key's value as one node sees it; exit with 3 if the key does not exist
    Get {
        /// The key
        key: String,
    },
    /// List the keys and values as one node sees them
    List {
        /// List only keys with this prefix
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,
        /// The maximum number of keys [default: all]
        #[arg(long, value_name = "NUMBER")]
        #[arg(value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..))]
        limit: Option<usize>,
    },
    Check(Check),
}

impl Run for Gossip {
    const USAGE: Usage = Usage { value: true, ..Usage::REQUEST };
    const OVERVIEW: Option<&str> = Some("members");

    fn usage(&self) -> Usage {
        Usage {
            endpoints: self.node.is_none(),
            value: matches!(self.action, Action::Get { .. }),
            until_ctrl_c: matches!(self.action, Action::Watch { .. }),
            ..Usage::REQUEST
        }
    }

    async fn run(self, session: &Session) -> Result<(), Failure> {
        if self.node.is_some() && matches!(self.action, Action::Check(_)) {
            let failure = Failure::new("`check` compares all nodes, so it cannot use --node");
            return Err(failure.remedy("remove that option").code(2));
        }
        let connect = |addresses: &[String]| {
            AnyNode::new(session.connector().clone(), addresses, session.deadline()).map(Client)
        };
        let client = match &self.node {
            Some(name) => connect(&[session.node("gossip-node", name)?.address])?,
            None => session.client("gossip-node", connect)?,
        };
        if matches!(self.action, Action::Send { .. } | Action::Put { .. }) {
            // Read first, because a read fails over from a paused node and a write does not. The
            // write then reuses the connection.
            client.members().await?;
        }
        match self.action {
            Action::Send { text } => {
                let spread = client.publish(None, &text.join(" ")).await?;
                session.respond(describe(&spread), spread_json(&spread)).await;
            }
            Action::Put { key, text } => {
                let text = if text == "-" { read_value(session).await? } else { text };
                let spread = client.publish(Some(&key), &text).await?;
                session.respond(describe(&spread), spread_json(&spread)).await;
            }
            Action::Delete { key } => {
                // The node would accept the deletion of a key that is deleted already.
                let missing = || Failure::no_such_key(&key);
                client.get(&key).await?.ok_or_else(missing)?;
                let spread = client.delete(&key).await?.ok_or_else(missing)?;
                session.respond(describe(&spread), spread_json(&spread)).await;
            }
            Action::Watch { prefix } => watch(&client, prefix.as_deref(), session).await?,
            Action::Members => members(&client, session).await?,
            Action::Get { key } => {
                let Some(entry) = client.get(&key).await? else {
                    session.data(Value::Null).await;
                    return Err(Failure::no_such_key(&key));
                };
                let escaped = escape(entry.text.as_bytes());
                session.value(&*entry.text, escaped, rumor_json(&entry)).await;
            }
            Action::List { prefix, limit } => {
                let mut entries = client.list(&prefix).await?;
                let count = entries.len();
                entries.truncate(limit.unwrap_or(usize::MAX));
                let mut table = Table::new(["KEY", "VALUE", "SET BY"]);
                for entry in &entries {
                    let [key, text] =
                        [entry.key(), &entry.text].map(|field| escape(field.as_bytes()));
                    table.row([key.into(), text.into(), entry.author.into()]);
                }
                let all = entries.iter().map(rumor_json).collect::<Vec<_>>();
                session.respond(table, all).await;
                if entries.len() < count {
                    session.progress("there are more keys; raise --limit to see them").await;
                }
            }
            Action::Check(check) => check.run(session, &PANEL, probe(&client, session)).await?,
        }
        Ok(())
    }
}

/// Sends the probe request for `check`. A member serves reads even when it is cut off, so this asks
/// whether it can reach the others. Members that have left the cluster stay on its list, but don't
/// count.
async fn probe(client: &Client, session: &Session) -> Result<(), Failure> {
    let mut lost = client.members().await?;
    lost.retain(|member| member.state() != MemberState::Alive);
    for node in session.nodes("gossip-node") {
        if lost
            .iter()
            .any(|member| member.id.to_string() == node.id || member.address == node.address)
        {
            let failure = Failure::new(format!("a member cannot reach {}", node.service));
            return Err(failure.remedy("see `ensemble gossip members`"));
        }
    }
    Ok(())
}

async fn members(client: &Client, session: &Session) -> Result<(), Failure> {
    let members = client.members().await?;
    let mut table = Table::new(["NODE", "ADDRESS", "STATE"]);
    let mut all = Vec::new();
    for member in members {
        let (state, color) = match member.state() {
            MemberState::Alive => ("alive", Color::Green),
            MemberState::Suspect => ("suspect", Color::Yellow),
            MemberState::Down | MemberState::Unspecified => ("down", Color::Red),
        };
        let id = member.id;
        let address = &member.address;
        table.row([id.into(), address.into(), Cell::painted(state, color)]);
        all.push(json!({ "id": id, "address": address, "state": state }));
    }
    session.respond(table, all).await;
    Ok(())
}

/// Reads a value from standard input.
async fn read_value(session: &Session) -> Result<String, Failure> {
    let bytes = session
        .read::<false>(&File::from(OsString::from("-")), gossip_protocol::TEXT_LIMIT)
        .await?;
    String::from_utf8(bytes)
        .map_err(|_| Failure::new("the value is not valid UTF-8").remedy("only text can be stored"))
}

/// Prints rumors until the node stops.
async fn watch(client: &Client, prefix: Option<&str>, session: &Session) -> Result<(), Failure> {
    let mut watch = client.watch(prefix).await?;
    loop {
        let response = watch.next().await.map_err(|status| {
            Failure::new(format!("the watch has ended: {}", reason(&status)))
                .remedy("run it again to watch another node")
        })?;
        if response.missed > 0 {
            let missed =
                format!("{} rumors were dropped because the output is too slow", response.missed);
            session.progress(missed).await;
        }
        if let Some(rumor) = response.rumor {
            let author = paint(Color::BrightBlack, format!("{}:", rumor.author));
            let text = match &rumor.key {
                Some(key) if rumor.deleted => format!("{key} is deleted"),
                Some(key) => format!("{key} = {}", rumor.text),
                None => rumor.text.clone(),
            };
            let text = escape(text.as_bytes());
            session.respond(format!("{author} {text}"), rumor_json(&rumor)).await;
        }
    }
}

fn rumor_json(rumor: &Rumor) -> Value {
    let Rumor { version, author, key, text, deleted } = rumor;
    json!({ "version": version, "author": author, "key": key, "text": text, "deleted": deleted })
}

fn spread_json(spread: &Spread) -> Value {
    let Spread { version, members, reached, rounds, messages, half_us, all_us } = spread;
    json!({
        "version": version, "members": members, "reached": reached, "rounds": rounds,
        "messages": messages, "half_us": half_us, "all_us": all_us,
    })
}

fn describe(spread: &Spread) -> String {
    let Spread { members, reached, rounds, messages, .. } = spread;
    let cost = format!("{rounds} rounds, {messages} messages");
    let ms = |time: Option<u64>| time.map(|us| us as f64 / 1_000.0);
    match (ms(spread.half_us), ms(spread.all_us)) {
        (Some(half), Some(all)) => format!(
            "all {members} members have it after {all:.1} ms, half of them after {half:.1} ms: \
             {cost}"
        ),
        _ if *reached == 1 && *messages == 0 => format!(
            "the node has it and is spreading it among {members} members; none has confirmed it \
             yet (with --textbook, none ever will), so use `watch` or `get` to see it arrive"
        ),
        _ => format!(
            "{reached} of {members} members confirmed it in time, and the rest will \
             receive it when they can: {cost}"
        ),
    }
}
