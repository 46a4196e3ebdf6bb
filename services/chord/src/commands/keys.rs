//! `ensemble chord save`, `find`, `remove`, `locate` and `list`.

use chord_protocol::{Hop, Mode, Reason, VALUE_LIMIT};
use command::bytes::{escape, put};
use command::{Cell, Colour, Failure, File, Table};
use serde_json::{Map, Value, json};

use super::{Context, explain, require};
use crate::client::{Reply, Target};

/// The maximum number of keys that a node sends at once.
const PAGE_KEYS: u32 = 512;

/// Save a key; exit with 3 if it exists, unless --overwrite is given
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble chord save Kazan 'capital of Tatarstan'
  ensemble chord save --overwrite Kazan 'third capital of Russia'
  ensemble chord save picture --file picture.png --path
  ensemble chord save picture - < picture.png")]
pub(super) struct Save {
    /// The key, 1 to 4,096 bytes
    key: String,
    /// The value, at most 1 MiB; words are joined by a space, and `-` reads standard input
    #[arg(required_unless_present = "file")]
    text: Vec<String>,
    /// The file that contains the value
    #[arg(long, conflicts_with = "text")]
    file: Option<File>,
    /// Replace the value of a key that exists
    #[arg(long)]
    overwrite: bool,
    /// Also show the path of the lookup
    #[arg(long)]
    path: bool,
}

/// Show the value of a key; exit with 3 if it does not exist
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble chord find Kazan
  ensemble chord find Kazan --path
  ensemble chord find picture --value > picture.png")]
pub(super) struct Find {
    /// The key
    key: String,
    /// Also show the path of the lookup
    #[arg(long)]
    pub(super) path: bool,
}

/// Remove a key; exit with 3 if it does not exist
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble chord remove Moscow
  ensemble chord remove Moscow --path")]
pub(super) struct Remove {
    /// The key
    key: String,
    /// Also show the path of the lookup
    #[arg(long)]
    path: bool,
}

/// Show which node is responsible for an id or a key
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble chord locate 22
  ensemble chord locate --key Kazan --path")]
pub(super) struct Locate {
    /// The id: 0 to 2^m − 1
    #[arg(required_unless_present = "key")]
    id: Option<u64>,
    /// The key, instead of an id
    #[arg(long, conflicts_with = "id")]
    pub(super) key: Option<String>,
    /// Also show the path of the lookup
    #[arg(long)]
    path: bool,
}

/// List the keys, one per line
///
/// Queries one node after another, so the keys are sorted by id. A key that is saved or removed
/// meanwhile may be listed or not.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble chord list
  ensemble chord list users/ --limit 10
  ensemble chord list | sort")]
pub(super) struct List {
    /// Only keys with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
    /// The maximum number of keys [default: all]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
}

impl Save {
    pub(super) async fn run(&self, context: &Context<'_>) -> Result<(), Failure> {
        let key = context.session.bytes(&self.key)?;
        let value = match &self.file {
            Some(file) => context.session.read(file).await?,
            None if self.text == ["-"] => {
                context.session.read(&File::<false>::from(std::ffi::OsString::from("-"))).await?
            }
            None => context.session.bytes(&self.text.join(" "))?,
        };
        if value.len() > VALUE_LIMIT {
            return Err(Failure::new("the value has more than 1 MiB, which is the limit"));
        }
        let saved = context.client.save(&key, &value, self.overwrite, mode(self.path)).await;
        let saved = saved.map_err(explain(&format!("save {}", self.key)))?;
        let (name, node) = (escape(&key), saved.owner.id);
        let text = match saved.outcome {
            true => format!("True, {name} is saved in node {node}"),
            false => format!("False, {name} is already exist in node {node}"),
        };
        let text = text + &path(&saved, self.path);
        context.session.respond(text, object(Some(saved.outcome), Some(&key), &saved)).await;
        require(saved.outcome)
    }
}

impl Find {
    pub(super) async fn run(&self, context: &Context<'_>) -> Result<(), Failure> {
        let key = context.session.bytes(&self.key)?;
        let found = context.client.find(&key, mode(self.path)).await;
        let found = found.map_err(explain(&format!("find {}", self.key)))?;
        let (name, node) = (escape(&key), found.owner.id);
        let mut json = object(Some(found.outcome.is_some()), Some(&key), &found);
        let text = match &found.outcome {
            Some(value) => {
                put(&mut json, "value", value);
                format!("True, {name} is saved in node {node}\n{}", escape(value))
            }
            None => format!("False, {name} does not exist in node {node}"),
        };
        let text = text + &path(&found, self.path);
        let is_found = found.outcome.is_some();
        match self.path {
            true => context.session.respond(text, json).await,
            false => context.session.value(found.outcome.unwrap_or_default(), text, json).await,
        }
        require(is_found)
    }
}

impl Remove {
    pub(super) async fn run(&self, context: &Context<'_>) -> Result<(), Failure> {
        let key = context.session.bytes(&self.key)?;
        let removed = context.client.remove(&key, mode(self.path)).await;
        let removed = removed.map_err(explain(&format!("remove {}", self.key)))?;
        let (name, node) = (escape(&key), removed.owner.id);
        let text = match removed.outcome {
            true => format!("True, {name} is removed from node {node}"),
            false => format!("False, {name} does not exist in node {node}"),
        };
        let text = text + &path(&removed, self.path);
        context.session.respond(text, object(Some(removed.outcome), Some(&key), &removed)).await;
        require(removed.outcome)
    }
}

impl Locate {
    pub(super) async fn run(&self, context: &Context<'_>) -> Result<(), Failure> {
        let key = self.key.as_deref().map(|key| context.session.bytes(key)).transpose()?;
        let target = match &key {
            Some(key) => Target::Key(key.clone().into()),
            None => Target::Id(self.id.unwrap_or_default()),
        };
        let located = context.client.locate(target, mode(self.path)).await;
        let subject = self.key.clone().unwrap_or_else(|| self.id.unwrap_or_default().to_string());
        let located = located.map_err(explain(&format!("locate {subject}")))?;
        let name = key.as_ref().map(|key| format!(", key {}", escape(key))).unwrap_or_default();
        let (node, id) = (&located.owner, located.id);
        let text = format!("Node {} at {} is responsible for {id}{name}", node.id, node.address);
        let text = text + &path(&located, self.path);
        context.session.respond(text, object(None, key.as_deref(), &located)).await;
        Ok(())
    }
}

impl List {
    pub(super) async fn run(&self, context: &Context<'_>) -> Result<(), Failure> {
        let prefix = context.session.bytes(&self.prefix)?;
        let mut remaining = self.limit.unwrap_or(u64::MAX);
        let mut after = None;
        loop {
            let limit =
                u32::try_from(remaining).map_or(PAGE_KEYS, |remaining| remaining.min(PAGE_KEYS));
            let page = context.client.list(&prefix, after, limit).await.map_err(explain("list"))?;
            for (id, key) in &page.keys {
                let mut json = Map::new();
                put(&mut json, "key", key);
                json.insert("id".into(), id.0.into());
                context.session.respond(escape(key), json).await;
            }
            remaining = remaining.saturating_sub(page.keys.len() as u64);
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
            if remaining == 0 {
                context.session.progress("there may be more keys; raise --limit to see them").await;
                return Ok(());
            }
        }
    }
}

/// With `--path` lookups are iterative, because only those measure the latency of each hop.
fn mode(path: bool) -> Option<Mode> {
    path.then_some(Mode::Iterative)
}

/// The result of an operation as JSON: whether it was done, the key, its id, the responsible node,
/// and the path of the lookup.
fn object<T>(done: Option<bool>, key: Option<&[u8]>, result: &Reply<T>) -> Map<String, Value> {
    let mut object = Map::new();
    if let Some(done) = done {
        object.insert("done".into(), done.into());
    }
    if let Some(key) = key {
        put(&mut object, "key", key);
    }
    object.insert("id".into(), result.id.0.into());
    object.insert("node".into(), json!(result.owner));
    object.insert("path".into(), result.path.iter().map(hop).collect());
    object
}

fn hop(hop: &Hop) -> Value {
    json!({
        "id": hop.peer.id,
        "address": hop.peer.address,
        "reason": reason(hop.reason),
        "responded": hop.responded,
        "latency_us": hop.latency.map(|latency| latency.as_micros() as u64),
    })
}

/// Why a lookup visited a node. Fingers and successors count from 1, as in the paper.
fn reason(reason: Reason) -> String {
    match reason {
        Reason::Entry => "entry node".into(),
        Reason::Finger(index) => format!("finger {} of the previous node", u64::from(index) + 1),
        Reason::Successor(index) => {
            format!("successor {} of the previous node", u64::from(index) + 1)
        }
        Reason::Responsible => "responsible".into(),
        Reason::Redirected => "redirected by the previous node".into(),
    }
}

/// The path of a lookup as a table, if the user wants it.
fn path<T>(result: &Reply<T>, is_wanted: bool) -> String {
    if !is_wanted {
        return String::new();
    }
    let mut table = Table::new(["HOP", "NODE", "ADDRESS", "REASON", "TIME"]);
    for (number, hop) in (1..).zip(&result.path) {
        let time = match hop.latency {
            _ if !hop.responded => Cell::painted("no response", Colour::Red),
            Some(latency) => format!("{:.1} ms", latency.as_secs_f64() * 1e3).into(),
            None => "-".into(),
        };
        let (id, address) = (hop.peer.id, &hop.peer.address);
        table.row([number.into(), id.into(), address.into(), reason(hop.reason).into(), time]);
    }
    format!("\n\n{table}")
}
