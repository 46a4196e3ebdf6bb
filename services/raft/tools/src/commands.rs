//! The `ensemble raft` commands, which run in the terminal, the shell and the console.

mod backup;
mod backup_file;
mod contents;
mod items;
mod keys;
mod leases;
mod lock;
mod maintenance;
mod members;
pub(crate) mod status;
mod txn;

use std::fmt::Display;

use chassis::client::channel::is_address;
use clap::Parser;
use command::bytes::escape;
use command::{Check, Commands, Failure, Run, Session, Usage, VIOLATED};
use proto::ensemble::raft::v1 as pb;
use proto::etcdserverpb::{RangeRequest, ResponseHeader};
use raft::client::{Client, Command, Error, LabService, Options};
use serde_json::json;

use self::backup::Backups;
use self::keys::Keys;
use self::leases::Leases;
use self::lock::Lock;
use self::maintenance::Maintenance;
use self::members::Members;
use self::txn::Txn;
use crate::PANEL;
use crate::examples::EXAMPLES;

/// The commands of the replicated store.
pub(crate) static COMMANDS: Commands = Commands::of::<Raft>(&EXAMPLES);

/// The exit code when a condition does not hold, and when a lock is not acquired or is lost.
const CONDITION_FAILED: u8 = 3;

/// Read and write the replicated store, and manage its nodes
#[derive(Debug, Parser)]
#[command(
    name = "raft",
    after_help = "In a terminal:
  ensemble raft watch
  ensemble raft shell

Exit codes: 0 success; 1 failure; 2 usage error; 3 the key does not exist, a condition does not
hold, a lock was not acquired or was lost, or a guarantee is violated"
)]
enum Raft {
    #[command(flatten)]
    Keys(Keys),
    Txn(Txn),
    Lock(Lock),
    /// Show the status of every node; exit with 1 if any does not respond
    Status {
        /// Refresh at this interval
        #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "1",
            value_parser = seconds)]
        watch: Option<f64>,
    },
    /// Show which node is the leader
    Leader,
    /// Transfer leadership to another node
    Transfer {
        /// The id of the new leader, which must be a voter [default: the one with the longest log]
        to: Option<u64>,
    },
    /// Take a snapshot on a node and discard the log entries that it covers
    Snapshot {
        /// The node: its id, its service or HOST:PORT [default: every node]
        node: Option<String>,
    },
    /// Temporarily disconnect a node from its peers and clients
    ///
    /// A node that does not listen on loopback must run with ENSEMBLE_FAULTS=on. This also works on
    /// a student's Lab 6 server; set RAFT_LAB_SERVICE if its gRPC service isn't named RaftService.
    #[command(allow_missing_positional = true)]
    Suspend {
        /// The node: its id, its service or HOST:PORT [default: the node that the shell is
        /// connected to]
        node: Option<String>,
        /// How long to suspend the node
        #[arg(value_parser = clap::value_parser!(u32).range(1..=600))]
        seconds: u32,
    },
    /// Grant, renew, revoke, show and list leases
    #[command(subcommand)]
    Lease(Leases),
    /// Add, promote, remove and list members
    #[command(subcommand)]
    Member(Members),
    #[command(flatten)]
    Maintenance(Maintenance),
    #[command(flatten)]
    Backups(Backups),
    Check(Check),
    /// Show the leader according to the connected node
    #[command(hide = true)]
    Getleader,
    /// Set a key through the connected node
    #[command(hide = true)]
    Setval {
        /// The key
        key: String,
        /// The value: the rest of the line
        #[arg(value_name = "VALUE", required = true)]
        text: Vec<String>,
    },
    /// Read a key through the connected node
    #[command(hide = true)]
    Getval {
        /// The key
        key: String,
    },
}

impl Run for Raft {
    const USAGE: Usage = Usage { value: true, escaped: true, ..Usage::REQUEST };

    fn usage(&self) -> Usage {
        if let Self::Backups(Backups::Recover { .. }) = self {
            return Usage::LOCAL;
        }
        if let Self::Lock(lock) = self {
            return lock.usage();
        }
        let has_address = matches!(self,
            Self::Snapshot { node: Some(node) } | Self::Suspend { node: Some(node), .. }
                if is_address(node));
        Usage {
            endpoints: !has_address,
            value: matches!(
                self,
                Self::Keys(Keys::Get { .. }) | Self::Leader | Self::Getval { .. }
            ),
            escaped: matches!(self, Self::Keys(_) | Self::Txn(_)),
            until_ctrl_c: matches!(
                self,
                Self::Keys(Keys::Watch { count: None, .. })
                    | Self::Status { watch: Some(_) }
                    | Self::Lease(Leases::Keep { once: false, .. })
            ),
            ..Usage::REQUEST
        }
    }

    async fn run(self, session: &Session) -> Result<(), Failure> {
        if let Self::Backups(Backups::Recover { directory }) = &self {
            // It needs no node, so there may be no address for a client.
            return backup::recover(session, directory).await;
        }
        let client = &session.client("raft", |addresses| {
            let options = Options { deadline: session.deadline(), ..Options::default() };
            Client::new(session.connector().clone(), addresses, options)
        })?;
        match self {
            Self::Keys(command) => command.run(session, client).await?,
            Self::Txn(command) => command.run(session, client).await?,
            Self::Lock(command) => command.run(session, client).await?,
            Self::Status { watch } => status::run(session, client, watch).await?,
            Self::Leader => {
                let leader = client.leader().await.map_err(failure("leader"))?;
                let text = format!("{} {}", leader.id, leader.address);
                session.value(format!("{}\n", leader.id), text, &leader).await;
            }
            Self::Transfer { to } => members::transfer(session, client, to).await?,
            Self::Snapshot { node } => members::snapshot(session, client, node).await?,
            Self::Suspend { node, seconds } => {
                let node = match node {
                    Some(name) => members::address(session, client, &name).await?,
                    None if session.is_shell() => connected_address(session, client).await?,
                    None => session.endpoint()?.ok_or_else(|| {
                        Failure::new("no node was given")
                            .remedy("use `suspend NODE SECONDS`")
                            .code(2)
                    })?,
                };
                let service = lab_service(session)?;
                let suspended = client.suspend_any_server(&node, &service, seconds).await;
                suspended.map_err(failure("suspend"))?;
                let response = json!({ "done": true, "suspended": seconds });
                session.respond(format!("suspended for {seconds} s"), response).await;
            }
            Self::Lease(command) => command.run(session, client).await?,
            Self::Member(command) => command.run(session, client).await?,
            Self::Maintenance(command) => command.run(session, client).await?,
            Self::Backups(command) => command.run(session, client).await?,
            Self::Check(check) => run_check(&check, session, client).await?,
            Self::Getleader => getleader(session, client).await?,
            Self::Setval { key, text } => {
                let request = pb::SetValRequest { key, value: text.join(" ") };
                let success = client
                    .send_to(&connected_address(session, client).await?, request)
                    .await?
                    .success;
                let text = if success { "done" } else { "not done" };
                session.respond(text, json!({ "success": success })).await;
                require_success(success)?;
            }
            Self::Getval { key } => getval(session, client, key).await?,
        }
        Ok(())
    }
}

async fn run_check(check: &Check, session: &Session, client: &Client) -> Result<(), Failure> {
    // Each of two separate clusters would pass the other checks.
    let rows = status::rows(session, client).await;
    status::require_one_cluster(&rows).map_err(|failure| failure.code(VIOLATED))?;
    let inconclusive = contents::compare(session, client, &rows).await?;
    check.run(session, &PANEL, probe(client, &rows)).await?;
    inconclusive.map_or(Ok(()), Err)
}

/// The request that `check` sends: a linearizable read, which needs a leader with a majority. A
/// full store still serves reads, so its alarm counts as a failure too.
async fn probe(client: &Client, rows: &[status::Row]) -> Result<(), Failure> {
    if status::latest(rows).is_some_and(|status| status.is_full) {
        return Err(Failure::new(maintenance::NO_SPACE));
    }
    let read = RangeRequest { key: "check".into(), count_only: true, ..RangeRequest::default() };
    client.send(read).await.map(drop).map_err(failure("get"))
}

/// Asks one of our nodes or a student's server for its leader, as the legacy client does.
async fn getleader(session: &Session, client: &Client) -> Result<(), Failure> {
    let address = connected_address(session, client).await?;
    let leader = client.leader_of_any_server(&address, &lab_service(session)?).await?;
    let text = match &leader {
        Some(leader) => format!("{} {}", leader.id, escape(leader.address.as_bytes())),
        None => "there is no leader".to_owned(),
    };
    session.respond(text, json!({ "leader": leader })).await;
    require_success(leader.is_some())
}

/// Reads a key as the legacy client does.
async fn getval(session: &Session, client: &Client, key: String) -> Result<(), Failure> {
    let request = pb::GetValRequest { key: key.clone() };
    let found = client.send_to(&connected_address(session, client).await?, request).await?;
    let value = found.success.then_some(found.value);
    let response = json!({ "success": found.success, "value": value });
    let text = value.as_deref().unwrap_or("None");
    session.value(format!("{text}\n"), text, response).await;
    if !found.success && !session.is_shell() {
        // The legacy response does not distinguish the two.
        let reason = format!("{key}: there is no such key, or the node cannot read it");
        return Err(Failure::new(reason).remedy("use `get` to find out which"));
    }
    require_success(found.success)
}

/// The address of the node that `connect` or `--endpoints` names, or else that of the leader.
async fn connected_address(session: &Session, client: &Client) -> Result<String, Failure> {
    if let Some(address) = session.endpoint()? {
        return Ok(address);
    }
    let leader = client.leader().await.map_err(failure("leader"))?;
    members::address(session, client, &leader.id.to_string()).await
}

/// The gRPC service under which `getleader` and `suspend` call a student's server.
fn lab_service(session: &Session) -> anyhow::Result<LabService> {
    LabService::new(session.setting(LabService::VARIABLE).as_deref())
}

/// Returns exit code 1 if a command of the legacy client (see `docs/origin.md`) did not succeed.
fn require_success(success: bool) -> Result<(), Failure> {
    if success { Ok(()) } else { Err(Failure::silent(1)) }
}

/// Runs a write in a session, so that it takes effect only once, however often it is sent.
async fn send_in_session<Q: Command>(client: &Client, write: Q) -> Result<Q::Response, Error> {
    let mut session = client.session();
    let outcome = session.send(write).await;
    // A session that cannot be closed expires after an hour.
    let _ = session.close().await;
    outcome
}

/// Turns an error into a failure that names the key or the command, and the remedy.
fn failure(subject: impl Display) -> impl FnOnce(Error) -> Failure {
    move |error| {
        let failure = Failure::new(format!("{subject}: {error}")).remedy(error.remedy());
        Failure { unreachable: matches!(error, Error::Unavailable(_)), ..failure }
    }
}

/// The revision of the store after a request.
fn revision_of(header: Option<ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

/// Parses a revision.
fn revision(argument: &str) -> Result<i64, &'static str> {
    argument.parse().ok().filter(|revision| *revision >= 0).ok_or("expected a number, 0 or more")
}

/// Parses a duration in seconds.
fn seconds(argument: &str) -> Result<f64, &'static str> {
    let seconds = argument.parse().ok().filter(|seconds| (0.1..=86_400.0).contains(seconds));
    seconds.ok_or("expected 0.1 to 86,400 seconds")
}
