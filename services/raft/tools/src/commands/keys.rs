//! Commands that read and write keys.

use std::ffi::OsString;

use bytes::Bytes;
use clap::{Args, Subcommand};
use command::bytes::shortened;
use command::{Failure, File, Session};
use prost::Message as _;
use proto::etcdserverpb::compare::{CompareResult, TargetUnion};
use proto::etcdserverpb::request_op::Request as Operation;
use proto::etcdserverpb::{self as etcd, RangeRequest, RangeResponse};
use proto::mvccpb::KeyValue;
use raft::client::txn::{compare, operations};
use raft::client::{Client, Error, prefix_end};
use raft_store::REQUEST_LIMIT;
use serde_json::{Value, json};

use super::items::{Json, print_event, table, to_json};
use super::leases::lease_id;
use super::txn::first_item;
use super::{CONDITION_FAILED, failure, revision, revision_of, send_in_session};

/// The number of keys in the first page, which is small because their values may be large.
const FIRST_PAGE_KEYS: usize = 32;
const PAGE_KEYS_LIMIT: usize = 10_000;
/// The size that later pages aim at, and that is printed at once.
const PAGE_BYTES: usize = 2 << 20;

#[derive(Debug, Subcommand)]
pub(super) enum Keys {
    /// Set a key; exit with 3 if its condition does not hold
    #[command(after_help = "Examples:
  ensemble raft put greeting hello
  ensemble raft put picture - < picture.png
  ensemble raft put lock me --if-absent --lease 17
  ensemble raft put greeting hi --if-revision 4")]
    Put {
        /// The key, which must not be empty
        key: String,
        /// The value, or `-` to read it from standard input; at most 1.5 MiB including the key
        #[arg(value_name = "VALUE", allow_hyphen_values = true)]
        new: String,
        /// Delete the key when this lease expires or is revoked
        #[arg(long, value_name = "ID", value_parser = lease_id)]
        lease: Option<i64>,
        #[command(flatten)]
        flags: ConditionFlags,
    },
    /// Show the value of a key; exit with 3 if it does not exist
    #[command(after_help = "Examples:
  ensemble raft get greeting
  ensemble raft get picture --value > picture.png
  ensemble raft get greeting --revision 4
  ensemble raft get greeting --stale --json")]
    Get {
        /// The key
        key: String,
        /// Read the store as it was at this revision [default: now]
        #[arg(long, value_parser = revision)]
        revision: Option<i64>,
        /// Accept a possibly stale value from any node that responds
        #[arg(long)]
        stale: bool,
    },
    /// Delete a key; exit with 3 if it does not exist, or if its condition does not hold
    Delete {
        /// The key
        key: String,
        /// Delete all keys that begin with KEY, if there are any
        #[arg(long, conflicts_with = "ConditionFlags")]
        prefix: bool,
        #[command(flatten)]
        flags: ConditionFlags,
    },
    /// Set a key if it has the expected value; exit with 3 if it differs or does not exist
    Cas {
        /// The key
        key: String,
        /// The expected value
        #[arg(allow_hyphen_values = true)]
        expected: String,
        /// The new value, or `-` to read it from standard input
        #[arg(allow_hyphen_values = true)]
        new: String,
    },
    /// List keys in order, all at one revision
    #[command(after_help = "Examples:
  ensemble raft list
  ensemble raft list users/ --limit 10
  ensemble raft list users/ --after users/carol --json

Long values are shortened, except with --json.")]
    List {
        /// List only keys with this prefix [default: all keys]
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,
        /// The maximum number of keys to list
        #[arg(long, value_name = "NUMBER")]
        #[arg(value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..))]
        limit: Option<usize>,
        /// List only keys that sort after this one
        #[arg(long, value_name = "KEY")]
        after: Option<String>,
        /// Read the store as it was at this revision [default: now]
        #[arg(long, value_parser = revision)]
        revision: Option<i64>,
        /// Accept possibly stale values from any node that responds
        #[arg(long)]
        stale: bool,
    },
    /// Show changes to keys as they happen, until you press Ctrl-C
    ///
    /// Each change is shown once and in order, even if the node that reports them fails.
    #[command(after_help = "Examples:
  ensemble raft watch
  ensemble raft watch users/ --json
  ensemble raft watch --after 0 --count 10    the first ten changes, if they are still stored")]
    Watch {
        /// Watch only keys with this prefix [default: all keys]
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,
        /// Begin after this revision [default: now]
        #[arg(long, value_name = "REVISION", value_parser = revision)]
        after: Option<i64>,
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
    /// Only if the key was last set at this revision (its mod_revision)
    #[arg(long, value_name = "REVISION", value_parser = revision)]
    if_revision: Option<i64>,
    /// Only if the key has this value
    #[arg(long, value_name = "VALUE", allow_hyphen_values = true)]
    if_value: Option<String>,
}

impl ConditionFlags {
    fn comparison(self, session: &Session, key: &Bytes) -> Result<Option<etcd::Compare>, Failure> {
        let expected = match self {
            Self { if_absent: true, .. } => TargetUnion::CreateRevision(0),
            Self { if_revision: Some(revision), .. } => TargetUnion::ModRevision(revision),
            Self { if_value: Some(value), .. } => TargetUnion::Value(session.bytes(&value)?.into()),
            Self { .. } => return Ok(None),
        };
        Ok(Some(compare(key.clone(), CompareResult::Equal, expected)))
    }
}

impl Keys {
    pub(super) async fn run(self, session: &Session, client: &Client) -> Result<(), Failure> {
        match self {
            Self::Put { key, new, lease, flags } => {
                put(session, client, &key, &new, lease, flags).await
            }
            Self::Cas { key, expected, new } => {
                let if_value = Some(expected);
                let flags = ConditionFlags { if_absent: false, if_revision: None, if_value };
                put(session, client, &key, &new, None, flags).await
            }
            Self::Delete { key, prefix: true, .. } => delete_prefix(session, client, &key).await,
            Self::Delete { key, prefix: false, flags } => {
                delete(session, client, &key, flags).await
            }
            Self::Get { key, revision, stale } => {
                let request = RangeRequest {
                    key: session.bytes(&key)?.into(),
                    revision: revision.unwrap_or(0),
                    serializable: stale,
                    ..<_>::default()
                };
                let Some(item) = read(client, request).await.map_err(failure(&key))?.kvs.pop()
                else {
                    session.data(Value::Null).await;
                    return Err(Failure::no_such_key(&key));
                };
                let text = table(std::slice::from_ref(&item));
                let json = to_json(&item);
                session.value(item.value, text, json).await;
                Ok(())
            }
            Self::List { prefix, limit, after, revision, stale } => {
                let (mut key, range_end) = prefix_range(session.bytes(&prefix)?);
                if let Some(after) = after {
                    key = key.max(successor(&session.bytes(&after)?));
                }
                let revision = revision.unwrap_or(0);
                let serializable = stale;
                let request =
                    RangeRequest { key, range_end, revision, serializable, ..<_>::default() };
                list(session, client, request, limit.unwrap_or(usize::MAX)).await
            }
            Self::Watch { prefix, after, count } => {
                let (key, range_end) = prefix_range(session.bytes(&prefix)?);
                let start_revision = after.map_or(0, |after| after.saturating_add(1));
                let request =
                    etcd::WatchCreateRequest { key, range_end, start_revision, ..<_>::default() };
                watch(session, client, request, count).await
            }
        }
    }
}

/// The `key` and the `range_end` that select all keys with a prefix, which may be empty.
pub(super) fn prefix_range(prefix: Vec<u8>) -> (Bytes, Bytes) {
    let end = prefix_end(&prefix);
    (if prefix.is_empty() { successor(&prefix) } else { prefix.into() }, end)
}

/// The first possible key after this one.
fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

async fn put(
    session: &Session,
    client: &Client,
    key: &str,
    new: &str,
    lease: Option<i64>,
    flags: ConditionFlags,
) -> Result<(), Failure> {
    let value = match new {
        "-" => session.read::<false>(&File::from(OsString::from("-")), REQUEST_LIMIT).await?,
        _ => session.bytes(new)?,
    };
    if key.len() + value.len() > REQUEST_LIMIT {
        return Err(Failure::new(
            "the key and value add up to more than 1.5 MiB, which is the limit",
        ));
    }
    let bytes = session.bytes(key)?.into();
    let value = value.into();
    let lease = lease.unwrap_or(0);
    let request = etcd::PutRequest { key: bytes, value, lease, ..<_>::default() };
    let written = write_if(session, client, key, flags, Operation::RequestPut(request)).await?;
    print_write(session, key, "set", written).await;
    Ok(())
}

async fn delete(
    session: &Session,
    client: &Client,
    key: &str,
    flags: ConditionFlags,
) -> Result<(), Failure> {
    let request = etcd::DeleteRangeRequest { key: session.bytes(key)?.into(), ..<_>::default() };
    let written =
        write_if(session, client, key, flags, Operation::RequestDeleteRange(request)).await?;
    if written.previous.is_none() {
        session.data(json!({ "done": false, "current": null })).await;
        return Err(Failure::no_such_key(key));
    }
    print_write(session, key, "deleted", written).await;
    Ok(())
}

async fn delete_prefix(session: &Session, client: &Client, prefix: &str) -> Result<(), Failure> {
    let (key, range_end) = prefix_range(session.bytes(prefix)?);
    let request = etcd::DeleteRangeRequest { key, range_end, prev_kv: false };
    let response = send_in_session(client, request).await.map_err(failure("delete"))?;
    let deleted = response.deleted;
    let revision = revision_of(response.header);
    let text = format!("keys deleted: {deleted}; the store is at revision {revision}");
    session.respond(text, json!({ "done": true, "revision": revision, "deleted": deleted })).await;
    Ok(())
}

/// The outcome of a write whose condition held.
struct Write {
    revision: i64,
    /// The revision of the previous write, if the key existed.
    previous: Option<i64>,
}

/// Writes one key if the condition holds. Otherwise reports the state of the key, and fails.
async fn write_if(
    session: &Session,
    client: &Client,
    key: &str,
    flags: ConditionFlags,
    write: Operation,
) -> Result<Write, Failure> {
    let bytes = Bytes::from(session.bytes(key)?);
    let read = |keys_only| {
        Operation::RequestRange(RangeRequest { key: bytes.clone(), keys_only, ..<_>::default() })
    };
    let request = etcd::TxnRequest {
        compare: flags.comparison(session, &bytes)?.into_iter().collect(),
        // Unlike `prev_kv`, this leaves out the value, which a session may be unable to keep.
        success: operations([read(true), write]),
        failure: operations([read(false)]),
    };
    let response = send_in_session(client, request).await.map_err(failure(key))?;
    let item = first_item(&response);
    if response.succeeded {
        let previous = item.map(|item| item.mod_revision);
        return Ok(Write { revision: revision_of(response.header), previous });
    }
    let state = match item {
        Some(kv) => {
            format!("it has {} at revision {}", shortened(&kv.value), kv.mod_revision)
        }
        None => "there is no such key".into(),
    };
    session.data(json!({ "done": false, "current": item.map(to_json) })).await;
    Err(Failure::new(format!("{key}: the condition does not hold: {state}")).code(CONDITION_FAILED))
}

async fn print_write(session: &Session, key: &str, change: &str, write: Write) {
    let Write { revision, previous } = write;
    let before = previous.map(|previous| format!("it was at revision {previous}"));
    let before = before.unwrap_or_else(|| "it is new".into());
    let text = format!("{key} is {change} at revision {revision} ({before})");
    session
        .respond(text, json!({ "done": true, "revision": revision, "previous": previous }))
        .await;
}

async fn read(client: &Client, mut request: RangeRequest) -> Result<RangeResponse, Error> {
    if request.serializable {
        match client.send_to_any(request.clone()).await {
            // This node may not have the revision yet.
            Err(Error::Rejected(_)) if request.revision > 0 => request.serializable = false,
            outcome => return outcome,
        }
    }
    client.send(request).await
}

/// Prints the keys page by page, so that a large store does not have to fit into memory.
async fn list(
    session: &Session,
    client: &Client,
    mut request: RangeRequest,
    mut remaining: usize,
) -> Result<(), Failure> {
    let mut items = Vec::<KeyValue>::new();
    let mut bytes = 0;
    let mut page_keys = FIRST_PAGE_KEYS;
    loop {
        // To the store, 0 means no limit.
        request.limit = page_keys.min(remaining).max(1) as i64;
        let mut page = read(client, request.clone()).await.map_err(failure("list"))?;
        if request.revision == 0 {
            request.revision = revision_of(page.header);
        }
        page.kvs.truncate(remaining);
        remaining -= page.kvs.len();
        let next = page.kvs.last().filter(|_| page.more && remaining > 0);
        let next = next.map(|last| successor(&last.key));
        let page_bytes = page.encoded_len().max(1);
        page_keys = (page_keys * PAGE_BYTES / page_bytes).clamp(1, 8 * page_keys);
        page_keys = page_keys.min(PAGE_KEYS_LIMIT);
        bytes += page_bytes;
        items.append(&mut page.kvs);
        if next.is_none() || bytes >= PAGE_BYTES {
            session.list(&items, table, |item| Json(item.clone())).await;
            items = Vec::new();
            bytes = 0;
        }
        if page.more && remaining == 0 {
            session.progress("there are more keys; raise --limit, or continue with --after").await;
        }
        let Some(next) = next else { return Ok(()) };
        request.key = next;
    }
}

async fn watch(
    session: &Session,
    client: &Client,
    request: etcd::WatchCreateRequest,
    count: Option<u64>,
) -> Result<(), Failure> {
    let mut watch = client.watch(request).await.map_err(failure("watch"))?;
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
            Err(error @ Error::Compacted { earliest }) => {
                let remedy =
                    format!("run `list --revision {earliest}`, then `watch --after {earliest}`");
                return Err(failure("watch")(error).remedy(remedy));
            }
            Err(error) => return Err(failure("watch")(error)),
        }
    }
    Ok(())
}
