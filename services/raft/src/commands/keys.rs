//! Commands that read and write keys.

use std::ffi::OsString;

use clap::{Args, Subcommand};
use command::bytes::{escape, put, shortened};
use command::{Colour, Failure, File, Session, Table, paint};
use pb::condition::Condition;
use proto::ensemble::raft::v1 as pb;
use raft_protocol::store::VALUE_LIMIT;
use serde_json::{Map, Value, json};

use super::{failure, send_in_session};
use crate::client::{Client, Error, deleted};

/// The exit code when a condition does not hold.
const CONDITION_FAILED: u8 = 3;
/// The maximum number of items in one page.
const PAGE_LIMIT: u64 = 10_000;

#[derive(Debug, Subcommand)]
pub(super) enum Keys {
    /// Set a key; exit with 3 if its condition does not hold
    #[command(after_help = "Examples:
  ensemble raft put greeting hello
  ensemble raft put picture - < picture.png
  ensemble raft put lock me --if-absent --lease 17
  ensemble raft put greeting hi --if-version 4")]
    Put {
        /// The key, 1 to 4,096 bytes
        key: String,
        /// The value, at most 1 MiB; `-` reads it from standard input
        #[arg(value_name = "VALUE", allow_hyphen_values = true)]
        new: String,
        /// Delete the key when this lease expires or is revoked
        #[arg(long, value_name = "ID")]
        lease: Option<u64>,
        #[command(flatten)]
        flags: ConditionFlags,
    },
    /// Show the value of a key; exit with 1 if it does not exist
    #[command(after_help = "Examples:
  ensemble raft get greeting
  ensemble raft get picture --value > picture.png
  ensemble raft get greeting --stale --json")]
    Get {
        /// The key
        key: String,
        /// Accept a stale value, from any node that responds
        #[arg(long)]
        stale: bool,
    },
    /// Delete a key; exit with 1 if it does not exist, with 3 if its condition does not hold
    Delete {
        /// The key
        key: String,
        #[command(flatten)]
        flags: ConditionFlags,
    },
    /// Set a key if it has the expected value; exit with 3 if it has another one or none
    Cas {
        /// The key
        key: String,
        /// The value that it must have
        #[arg(allow_hyphen_values = true)]
        expected: String,
        /// Its new value; `-` reads it from standard input
        #[arg(allow_hyphen_values = true)]
        new: String,
    },
    /// List keys in order
    #[command(after_help = "Examples:
  ensemble raft range
  ensemble raft range users/ --limit 10
  ensemble raft range users/ --after users/carol --json

Long values are shortened, except with --json.")]
    Range {
        /// The prefix of the keys [default: all keys]
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,
        /// The maximum number of keys to list
        #[arg(long, value_name = "NUMBER")]
        limit: Option<u64>,
        /// Only keys after this one
        #[arg(long, value_name = "KEY")]
        after: Option<String>,
        /// Accept stale values, from any node that responds
        #[arg(long)]
        stale: bool,
    },
    /// Show every change of keys as it happens, until Ctrl-C
    ///
    /// Each change is shown once and in order, even if the node that reports them fails.
    #[command(after_help = "Examples:
  ensemble raft watch
  ensemble raft watch users/ --json
  ensemble raft watch --after 0 --count 10    the first ten changes, if they are still stored")]
    Watch {
        /// The prefix of the keys [default: all keys]
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,
        /// Begin after this version [default: now]
        #[arg(long, value_name = "VERSION")]
        after: Option<u64>,
        /// Exit after this many changes
        #[arg(long, value_name = "NUMBER")]
        count: Option<u64>,
    },
}

/// The condition of a write.
#[derive(Debug, Args)]
#[group(multiple = false)]
pub(super) struct ConditionFlags {
    /// Only if the key does not exist
    #[arg(long)]
    if_absent: bool,
    /// Only if the key was last set at this version
    #[arg(long, value_name = "VERSION")]
    if_version: Option<u64>,
    /// Only if the key has this value
    #[arg(long, value_name = "VALUE", allow_hyphen_values = true)]
    if_value: Option<String>,
}

impl ConditionFlags {
    fn condition(self, session: &Session) -> Result<Option<pb::Condition>, Failure> {
        let condition = match self {
            Self { if_absent: true, .. } => Condition::Absent(pb::Empty {}),
            Self { if_version: Some(version), .. } => Condition::Version(version),
            Self { if_value: Some(value), .. } => Condition::Value(session.bytes(&value)?.into()),
            Self { .. } => return Ok(None),
        };
        Ok(Some(pb::Condition { condition: Some(condition) }))
    }
}

impl Keys {
    pub(super) async fn run(self, session: &Session, client: &Client) -> Result<(), Failure> {
        match self {
            Self::Put { key, new, lease, flags } => {
                put_if(session, client, &key, &new, lease, flags).await
            }
            Self::Cas { key, expected, new } => {
                let flags =
                    ConditionFlags { if_absent: false, if_version: None, if_value: Some(expected) };
                put_if(session, client, &key, &new, None, flags).await
            }
            Self::Delete { key, flags } => {
                let (bytes, condition) = (session.bytes(&key)?.into(), flags.condition(session)?);
                let request = pb::DeleteRequest { key: bytes, condition, ..<_>::default() };
                let outcome =
                    send_in_session(client, request).await.map(deleted).map_err(failure(&key))?;
                if outcome.done && outcome.previous.is_none() {
                    session.data(json!({ "done": false, "current": null })).await;
                    return Err(missing(&key));
                }
                print_write(session, &key, "deleted", outcome).await
            }
            Self::Get { key, stale } => {
                let bytes = session.bytes(&key)?.into();
                let request = pb::GetRequest { key: bytes, stale, ..<_>::default() };
                let response = match stale {
                    true => client.send_to_any(request).await,
                    false => client.send(request).await,
                };
                let Some(item) = response.map_err(failure(&key))?.item else {
                    session.data(Value::Null).await;
                    return Err(missing(&key));
                };
                let (text, json) = (table(std::slice::from_ref(&item)), to_json(&item));
                session.value(item.value, text, json).await;
                Ok(())
            }
            Self::Range { prefix, limit, after, stale } => {
                let prefix = session.bytes(&prefix)?.into();
                let after = after.map(|after| session.bytes(&after)).transpose()?.map(Into::into);
                let request = pb::RangeRequest { prefix, after, stale, ..<_>::default() };
                list(session, client, request, limit).await
            }
            Self::Watch { prefix, after, count } => {
                watch(session, client, session.bytes(&prefix)?, after, count).await
            }
        }
    }
}

async fn put_if(
    session: &Session,
    client: &Client,
    key: &str,
    new: &str,
    lease: Option<u64>,
    flags: ConditionFlags,
) -> Result<(), Failure> {
    let (condition, value) = (flags.condition(session)?, value(session, new).await?);
    let (bytes, value) = (session.bytes(key)?.into(), value.into());
    let request = pb::PutRequest { key: bytes, value, lease, condition, ..<_>::default() };
    print_write(session, key, "set", send_in_session(client, request).await.map_err(failure(key))?)
        .await
}

/// The bytes of a new value.
async fn value(session: &Session, argument: &str) -> Result<Vec<u8>, Failure> {
    let value = match argument {
        "-" => session.read::<false>(&File::from(OsString::from("-"))).await?,
        _ => session.bytes(argument)?,
    };
    match value.len() {
        0..=VALUE_LIMIT => Ok(value),
        _ => Err(Failure::new("the value has more than 1 MiB, which is the limit")),
    }
}

fn missing(key: &str) -> Failure {
    Failure::new(format!("{key}: there is no such key"))
}

/// Prints the outcome of a write.
async fn print_write(
    session: &Session,
    key: &str,
    change: &str,
    outcome: pb::PutResponse,
) -> Result<(), Failure> {
    let pb::PutResponse { done, version, previous, current } = outcome;
    if done {
        let before = previous.map(|previous| format!("it was at version {previous}"));
        let before = before.unwrap_or_else(|| "it is new".into());
        let text = format!("{key} is {change} at version {version} ({before})");
        let response = json!({ "done": true, "version": version, "previous": previous });
        session.respond(text, response).await;
        return Ok(());
    }
    let state = match &current {
        Some(it) => format!("it has {} at version {}", shortened(&it.value), it.version),
        None => "there is no such key".into(),
    };
    session.data(json!({ "done": false, "current": current.as_ref().map(to_json) })).await;
    Err(Failure::new(format!("{key}: the condition does not hold: {state}")).code(CONDITION_FAILED))
}

/// Prints the keys page by page, so that a large store does not have to fit into memory.
async fn list(
    session: &Session,
    client: &Client,
    mut request: pb::RangeRequest,
    mut remaining: Option<u64>,
) -> Result<(), Failure> {
    loop {
        // Without a limit, the node chooses the size of the page.
        request.limit = remaining.map_or(0, |remaining| remaining.min(PAGE_LIMIT) as u32);
        let page = match (remaining, request.stale) {
            (Some(0), _) => Ok(<_>::default()),
            (_, true) => client.send_to_any(request.clone()).await,
            (_, false) => client.send(request.clone()).await,
        };
        let pb::RangeResponse { items, more, .. } = page.map_err(failure("range"))?;
        session.respond(table(&items), items.iter().map(to_json).collect::<Value>()).await;
        remaining = remaining.map(|remaining| remaining.saturating_sub(items.len() as u64));
        request.after = match items.last() {
            Some(last) if more && remaining != Some(0) => Some(last.key.clone()),
            _ => return Ok(()),
        };
    }
}

async fn watch(
    session: &Session,
    client: &Client,
    prefix: Vec<u8>,
    after: Option<u64>,
    count: Option<u64>,
) -> Result<(), Failure> {
    let mut watch = client.watch(prefix, after).await.map_err(failure("watch"))?;
    session.progress("watching for changes").await;
    let mut remaining = count;
    while remaining != Some(0) {
        match watch.next().await {
            Ok(event) => {
                print_event(session, event).await;
                remaining = remaining.map(|remaining| remaining - 1);
            }
            // The watch resumes where it was when a node can be reached.
            Err(error @ Error::Unavailable(_)) => {
                session.progress(format!("watch: {error}; retrying")).await;
            }
            Err(error) => return Err(failure("watch")(error)),
        }
    }
    Ok(())
}

async fn print_event(session: &Session, event: pb::Event) {
    let item = event.item.unwrap_or_default();
    let (kind, colour) = match (event.deleted, event.expired) {
        (false, _) => ("set", Colour::Green),
        (true, false) => ("deleted", Colour::Red),
        (true, true) => ("expired", Colour::Yellow),
    };
    let mut text = format!("{} {} {}", event.version, paint(colour, kind), escape(&item.key));
    let mut json = to_json(&item);
    if event.deleted {
        let mut object = Map::new();
        put(&mut object, "key", &item.key);
        json = object.into();
    } else {
        text = format!("{text} {}", shortened(&item.value));
    }
    json["version"] = event.version.into();
    json["event"] = kind.into();
    session.respond(text, json).await;
}

fn table(items: &[pb::Item]) -> Table {
    let mut table = Table::new(["KEY", "VERSION", "CREATED", "LEASE", "VALUE"]);
    for pb::Item { key, value, version, created, lease } in items {
        let lease = lease.map_or_else(|| "-".to_owned(), |lease| lease.to_string());
        let value = shortened(value);
        table.row([escape(key).into(), version.into(), created.into(), lease.into(), value.into()]);
    }
    table
}

fn to_json(item: &pb::Item) -> Value {
    let mut object = Map::new();
    put(&mut object, "key", &item.key);
    put(&mut object, "value", &item.value);
    object.insert("version".into(), item.version.into());
    object.insert("created".into(), item.created.into());
    object.insert("lease".into(), item.lease.into());
    object.into()
}
