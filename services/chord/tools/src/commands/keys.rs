//! `ensemble chord put`, `get`, `delete`, `list` and `locate`.

use chord::client::{Reply, Target};
use chord_protocol::{Mode, PAGE_KEYS, VALUE_LIMIT};
use chord_store::HopView;
use command::bytes::{escape, put};
use command::{Cell, Color, Failure, File, Table};
use serde_json::{Map, Value, json};

use super::{Context, explain};

/// The exit code when `--if-absent` finds that the key exists.
const CONDITION_FAILED: u8 = 3;

/// How a command reports its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wording {
    Plain,
    /// "True, …" and "False, …", as the legacy client prints (see `docs/origin.md`).
    Legacy,
}

impl Wording {
    /// Reports a command whose key is missing or exists. `text` is empty, the legacy response, or
    /// the path of the lookup.
    async fn fail(
        self,
        context: &Context<'_>,
        text: String,
        json: Map<String, Value>,
        failure: Failure,
    ) -> Result<(), Failure> {
        match text.trim_start() {
            "" => context.session.data(json).await,
            // A script must not take this text for a value.
            text if self == Self::Legacy => context.session.value([], text, json).await,
            text => context.session.respond(text, json).await,
        }
        let is_reported = self == Self::Legacy && context.session.is_shell();
        Err(if is_reported { Failure::silent(failure.code) } else { failure })
    }
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble chord put Kazan 'capital of Tatarstan'
  ensemble chord put --if-absent Kazan 'third capital of Russia'
  ensemble chord put picture --file picture.png --path
  ensemble chord put picture - < picture.png")]
#[group(skip)]
pub(super) struct Put {
    /// The key, 1 to 4,096 bytes
    key: String,
    /// The value, up to 1 MiB; multiple words are joined with spaces, and `-` reads standard input
    #[arg(required_unless_present = "file")]
    text: Vec<String>,
    /// Read the value from this file
    #[arg(long, conflicts_with = "text")]
    file: Option<File>,
    /// Also show the lookup's path
    #[arg(long)]
    path: bool,
}

/// Show the value of a key; exit with 3 if it does not exist
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble chord get Kazan
  ensemble chord get Kazan --path
  ensemble chord get picture --value > picture.png")]
pub(super) struct Get {
    /// The key
    key: String,
    /// Also show the lookup's path
    #[arg(long)]
    pub(super) path: bool,
}

/// Delete a key; exit with 3 if it does not exist
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble chord delete Moscow
  ensemble chord delete Moscow --path")]
pub(super) struct Delete {
    /// The key
    key: String,
    /// Also show the lookup's path
    #[arg(long)]
    path: bool,
}

/// Show which node is responsible for an id or a key
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble chord locate 22
  ensemble chord locate --key Kazan --path")]
pub(super) struct Locate {
    /// The id, from 0 to 2^m − 1
    #[arg(required_unless_present = "key")]
    id: Option<u64>,
    /// Locate this key instead of an id
    #[arg(long, conflicts_with = "id")]
    pub(super) key: Option<String>,
    /// Also show the lookup's path
    #[arg(long)]
    path: bool,
}

/// List the keys, one per line
///
/// This queries one node after another, so the keys are sorted by id. A key that is saved or
/// removed in the meantime may or may not be listed.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble chord list
  ensemble chord list users/ --limit 10
  ensemble chord list | sort")]
pub(super) struct List {
    /// List only the keys with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
    /// The maximum number of keys to list [default: all]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
}

impl Put {
    pub(super) async fn run(
        &self,
        context: &Context<'_>,
        overwrite: bool,
        wording: Wording,
    ) -> Result<(), Failure> {
        let key = context.session.bytes(&self.key)?;
        let value = match &self.file {
            Some(file) => context.session.read(file, VALUE_LIMIT).await?,
            None if self.text == ["-"] => {
                context
                    .session
                    .read(&File::<false>::from(std::ffi::OsString::from("-")), VALUE_LIMIT)
                    .await?
            }
            None => context.session.bytes(&self.text.join(" "))?,
        };
        if value.len() > VALUE_LIMIT {
            return Err(Failure::new("the value is larger than the limit of 1 MiB"));
        }
        let saved = context.client.save(&key, &value, overwrite, mode(self.path)).await;
        let saved = saved.map_err(explain(&self.key))?;
        let name = escape(&key);
        let node = saved.owner.id;
        let text = match (wording, saved.outcome) {
            (Wording::Plain, true) => {
                format!("{name} is set at {}", context.describe(&saved.owner))
            }
            (Wording::Plain, false) => String::new(),
            (Wording::Legacy, true) => format!("True, {name} is saved in node {node}"),
            (Wording::Legacy, false) => format!("False, {name} is already exist in node {node}"),
        };
        let text = text + &path(context, &saved, self.path);
        let json = object(Some(saved.outcome), Some(&key), &saved);
        if !saved.outcome {
            let exists =
                Failure::new(format!("{name}: the condition does not hold: the key exists"));
            return wording.fail(context, text, json, exists.code(CONDITION_FAILED)).await;
        }
        context.session.respond(text, json).await;
        Ok(())
    }
}

impl Get {
    pub(super) async fn run(&self, context: &Context<'_>, wording: Wording) -> Result<(), Failure> {
        let key = context.session.bytes(&self.key)?;
        let found = context.client.find(&key, mode(self.path)).await;
        let found = found.map_err(explain(&self.key))?;
        let name = escape(&key);
        let node = found.owner.id;
        let mut json = object(Some(found.outcome.is_some()), Some(&key), &found);
        let text = match (wording, found.outcome.as_deref().map(escape)) {
            (Wording::Plain, value) => value.unwrap_or_default(),
            (Wording::Legacy, Some(value)) => {
                format!("True, {name} is saved in node {node}\n{value}")
            }
            (Wording::Legacy, None) => format!("False, {name} does not exist in node {node}"),
        };
        let text = text + &path(context, &found, self.path);
        let Some(value) = found.outcome else {
            return wording.fail(context, text, json, Failure::no_such_key(&self.key)).await;
        };
        put(&mut json, "value", &value);
        if self.path {
            context.session.respond(text, json).await
        } else {
            context.session.value(value, text, json).await
        }
        Ok(())
    }
}

impl Delete {
    pub(super) async fn run(&self, context: &Context<'_>, wording: Wording) -> Result<(), Failure> {
        let key = context.session.bytes(&self.key)?;
        let removed = context.client.remove(&key, mode(self.path)).await;
        let removed = removed.map_err(explain(&self.key))?;
        let name = escape(&key);
        let node = removed.owner.id;
        let text = match (wording, removed.outcome) {
            (Wording::Plain, true) => {
                format!("{name} is deleted at {}", context.describe(&removed.owner))
            }
            (Wording::Plain, false) => String::new(),
            (Wording::Legacy, true) => format!("True, {name} is removed from node {node}"),
            (Wording::Legacy, false) => format!("False, {name} does not exist in node {node}"),
        };
        let text = text + &path(context, &removed, self.path);
        let json = object(Some(removed.outcome), Some(&key), &removed);
        if !removed.outcome {
            return wording.fail(context, text, json, Failure::no_such_key(&self.key)).await;
        }
        context.session.respond(text, json).await;
        Ok(())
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
        let node = &located.owner;
        let id = located.id;
        let text = format!("{} is responsible for id {id}{name}", context.describe(node));
        let text = text + &path(context, &located, self.path);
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
            let limit = remaining.min(PAGE_KEYS as u64) as u32;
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
    object.insert("path".into(), result.path.iter().map(|hop| json!(HopView::from(hop))).collect());
    object
}

/// The path of a lookup as a table, if the user wants it.
fn path<T>(context: &Context<'_>, result: &Reply<T>, is_wanted: bool) -> String {
    if !is_wanted {
        return String::new();
    }
    let mut table = Table::new(["HOP", "NODE", "REASON", "TIME"]);
    // The node at which a lookup begins takes no hop.
    for (number, hop) in (0..).zip(&result.path) {
        let time = match hop.latency {
            _ if !hop.responded => Cell::painted("no response", Color::Red),
            Some(latency) => format!("{:.1} ms", latency.as_secs_f64() * 1e3).into(),
            None => "-".into(),
        };
        let node = context.describe(&hop.peer);
        table.row([number.into(), node.into(), hop.reason.to_string().into(), time]);
    }
    format!("\n\n{table}")
}
