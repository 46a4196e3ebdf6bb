//! The `ensemble multicast` commands, which the terminal, the shell and the console share.

use std::pin::pin;

use chassis::client::AnyNode;
use chassis::telemetry::Span;
use clap::Parser;
use command::bytes::escape;
use command::{Cell, Check, Color, Commands, Failure, Run, Session, Table, Usage, paint};
use multicast::client::pb::WatchResponse;
use multicast::client::{Client, clock_count};
use multicast_protocol::{MAX_POST_BYTES, Phase, Status};
use serde_json::json;
use tokio::task::JoinSet;

use crate::PANEL;
use crate::examples::EXAMPLES;

const COLORS: [Color; 5] = [Color::Green, Color::Yellow, Color::Blue, Color::Magenta, Color::Cyan];

/// The commands of the ordered chat.
pub(crate) static COMMANDS: Commands = Commands::of::<Multicast>(&EXAMPLES);

/// Chat in a group where everyone sees the messages in the same order
#[derive(Debug, Parser)]
#[command(
    name = "multicast",
    after_help = "In a terminal:
  ensemble multicast chat ann
  echo hello | ensemble multicast chat bob"
)]
enum Multicast {
    /// Send the lines that you type, and print what everyone writes
    ///
    /// Exits at the end of the input, once all of your lines are delivered.
    Chat {
        /// Your name
        #[arg(default_value = "guest")]
        name: String,
        #[command(flatten)]
        start: Start,
    },
    /// Send one message, and wait until every member has it
    Send {
        /// The message; multiple arguments are joined with spaces
        #[arg(required = true)]
        text: Vec<String>,
        /// Your name
        #[arg(long, default_value = "guest")]
        name: String,
        /// The node to send from, given as an id, a service name or HOST:PORT [default: any that
        /// responds]
        #[arg(long)]
        node: Option<String>,
        /// Send it from every member at the same moment, to get concurrent messages
        #[arg(long, conflicts_with = "node")]
        all: bool,
    },
    /// Print what everyone writes, until Ctrl-C
    Watch {
        #[command(flatten)]
        start: Start,
        /// Exit after this many messages
        #[arg(long, value_name = "MESSAGES")]
        count: Option<usize>,
    },
    /// Show the state of all nodes
    Members,
    Check(Check),
}

#[derive(Clone, Copy, Debug, clap::Args)]
struct Start {
    /// Begin with about this many earlier messages
    #[arg(long, value_name = "MESSAGES", default_value_t = 20)]
    latest: u32,
}

impl Run for Multicast {
    const OVERVIEW: Option<&str> = Some("members");

    fn usage(&self) -> Usage {
        let until_ctrl_c = matches!(self, Self::Chat { .. } | Self::Watch { count: None, .. });
        let endpoints = !matches!(self, Self::Send { node: Some(_), .. });
        Usage { until_ctrl_c, endpoints, ..Usage::REQUEST }
    }

    async fn run(self, session: &Session) -> Result<(), Failure> {
        let connect = |addresses: &[String]| {
            AnyNode::new(session.connector().clone(), addresses, session.deadline()).map(Client)
        };
        let client = if let Self::Send { node: Some(name), .. } = &self {
            connect(&[session.node("multicast-node", name)?.address])?
        } else {
            session.client("multicast-node", connect)?
        };
        match self {
            Self::Chat { name, start } => chat(session, &client, &name, start).await,
            Self::Send { text, name, all: true, .. } => {
                send_from_all(session, &name, &text.join(" ")).await
            }
            Self::Send { text, name, .. } => {
                client.author(&name).send(&[text.join(" ")]).await?;
                session.respond("delivered", json!({ "delivered": true })).await;
                Ok(())
            }
            Self::Watch { start, count } => {
                let mut watch = client.watch(start.latest);
                let mut remaining = count.unwrap_or(usize::MAX);
                while remaining > 0 {
                    remaining -= print(session, &watch.next().await?, remaining).await;
                }
                Ok(())
            }
            Self::Members => members(session).await,
            Self::Check(check) => check.run(session, &PANEL, probe(&client)).await,
        }
    }
}

/// Sends the probe request for `check`: an empty post, which the group has to order but no chat
/// displays.
async fn probe(client: &Client) -> Result<(), Failure> {
    Ok(client.author("check").post(&[]).await?)
}

async fn send_from_all(session: &Session, name: &str, text: &str) -> Result<(), Failure> {
    let mut authors = Vec::new();
    for (node, view) in session.views::<Status>("multicast-node").await? {
        if view.is_some_and(|view| view.phase == Phase::Member) {
            let connector = session.connector().clone();
            let client = Client(AnyNode::new(connector, &[node.address], session.deadline())?);
            // Connecting takes longer than a multicast, so the sends would follow each other.
            client.status().await?;
            authors.push(client.author(name));
        }
    }
    let count = authors.len();
    if count == 0 {
        return Err(Failure::new("no node is currently a member of the group")
            .remedy("start the nodes, or heal their faults"));
    }
    let mut sends = JoinSet::new();
    for mut author in authors {
        let texts = [text.to_owned()];
        sends.spawn(Span::current().scope(async move { author.send(&texts).await }));
    }
    sends.join_all().await.into_iter().collect::<Result<(), _>>()?;
    let summary = format!("delivered from {count} nodes, ordered by clock and then by sender");
    session.respond(summary, json!({ "delivered": true, "senders": count })).await;
    Ok(())
}

async fn chat(session: &Session, client: &Client, name: &str, start: Start) -> Result<(), Failure> {
    let mut author = client.author(name);
    let mut watch = client.watch(start.latest);
    let me = author.id;
    // The watch opens before the first line is sent, so that it cannot miss its delivery.
    watch.open().await?;
    let mut writing = pin!(async {
        let mut buffer = Vec::new();
        loop {
            let input = session.input().await?;
            buffer.extend_from_slice(&input);
            let line_end = buffer.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
            let end = if input.is_empty() { buffer.len() } else { line_end };
            let lines = buffer[..end].split_inclusive(|byte| *byte == b'\n');
            let text: String = lines.map_while(|line| str::from_utf8(line).ok()).collect();
            buffer.drain(..end);
            let lines = text.lines().filter(|line| !line.is_empty()).map(str::to_owned);
            author.send(&lines.collect::<Vec<_>>()).await?;
            if text.len() < end {
                let problem = "a line is not UTF-8, so only the lines before it were sent";
                return Err(Failure::new(problem).remedy("convert it, for example with iconv"));
            }
            if buffer.len() > MAX_POST_BYTES {
                let problem = format!("a line of the input is longer than {MAX_POST_BYTES} bytes");
                return Err(Failure::new(problem).remedy("split it, for example with fold"));
            }
            if input.is_empty() {
                return Ok::<u64, Failure>(author.sequence);
            }
        }
    });
    let mut last_sent = None;
    let mut last_seen = 0;
    while last_sent.is_none_or(|last| last_seen < last) {
        tokio::select! {
            sent = &mut writing, if last_sent.is_none() => last_sent = Some(sent?),
            batch = watch.next() => {
                let batch = batch?;
                print(session, &batch, usize::MAX).await;
                let my_posts = batch.posts.iter().filter(|post| post.author == me);
                last_seen = my_posts.map(|post| post.sequence).max().unwrap_or(last_seen);
                if batch.incomplete {
                    // This author's messages may be among the missing ones.
                    last_seen = u64::MAX;
                }
            }
        }
    }
    Ok(())
}

/// Prints up to `limit` messages of a batch. Returns how many.
async fn print(session: &Session, batch: &WatchResponse, limit: usize) -> usize {
    if batch.incomplete {
        session.progress("some earlier messages are missing").await;
    }
    let position = batch.position.unwrap_or_default();
    let clock = clock_count(position);
    let node = position.sender;
    if !batch.members.is_empty() {
        let members = batch.members.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let text = paint(Color::BrightBlack, format!("the members are {members}"));
        session.respond(text, json!({ "clock": clock, "members": batch.members })).await;
    }
    let mut count = 0;
    for post in &batch.posts {
        let color = COLORS[post.name.bytes().map(usize::from).sum::<usize>() % COLORS.len()];
        let name = paint(color, escape(post.name.as_bytes()));
        for text in post.texts.iter().take(limit - count) {
            let line = format!("{name}: {}", escape(text.as_bytes()));
            let json = json!({ "clock": clock, "node": node, "name": post.name, "text": text });
            session.respond(line, json).await;
            count += 1;
        }
    }
    count
}

async fn members(session: &Session) -> Result<(), Failure> {
    let nodes = session.views::<Status>("multicast-node").await?;
    if nodes.iter().all(|(_, view)| view.is_none()) {
        return Err(Failure::new("no node responds").unreachable());
    }
    let mut table = Table::new(["NODE", "STATE", "VIEW", "MEMBERS", "CLOCK"]);
    let mut rows = Vec::new();
    for (node, state) in nodes {
        let state = state.as_ref();
        let (name, color) = match state.map(|state| state.phase) {
            None => ("no response", Color::Red),
            Some(Phase::Member) => ("member", Color::Green),
            Some(Phase::NoQuorum) => ("no quorum", Color::Red),
            Some(Phase::Joining) => ("joining", Color::Yellow),
        };
        let members: Vec<_> =
            state.iter().flat_map(|state| &state.members).map(|id| id.0).collect();
        let listed = members.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let [view, clock] = state.map_or([0; 2], |state| [state.view, state.clock.into()]);
        let painted = Cell::painted(name, color);
        table.row([(&node.id).into(), painted, view.into(), listed.into(), clock.into()]);
        rows.push(json!({
            "node": node.id, "state": name, "view": view, "members": members, "clock": clock,
            "nodes": state.map(|state| state.nodes),
        }));
    }
    session.respond(table, rows).await;
    Ok(())
}
