//! `ensemble raft status`, which shows each node's own status and the leader's view of it.

use std::time::Duration;

use chassis::telemetry::Span;
use command::bytes::escape;
use command::{Cell, Color, Failure, Session, Table, paint};
use proto::ensemble::raft::v1 as pb;
use raft::client::Client;
use serde::{Serialize, Serializer};
use serde_json::json;
use tokio::task::JoinSet;

use super::maintenance::NO_SPACE;

/// How long a node may take to respond, without `--timeout`.
const DEADLINE: Duration = Duration::from_secs(2);

/// One node.
#[derive(Debug, Serialize)]
pub(crate) struct Row {
    /// Its id, if it or another node has reported it.
    pub(crate) node: Option<u64>,
    /// Where it listens, as `host:port`.
    pub(super) address: String,
    /// The node as the leader sees it.
    member: Option<Member>,
    /// The status that the node reported.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "serialize_status")]
    pub(crate) status: Option<pb::GetStatusResponse>,
    /// Why the node reported no status.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

/// A member as a node sees it.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Member {
    pub(super) id: u64,
    pub(super) address: String,
    pub(super) role: &'static str,
    pub(super) match_index: Option<u64>,
    pub(super) silent_ms: Option<u64>,
    pub(super) snapshot: bool,
}

/// Prints the state of every node, once or periodically.
pub(super) async fn run(
    session: &Session,
    client: &Client,
    watch: Option<f64>,
) -> Result<(), Failure> {
    loop {
        let rows = rows(session, client).await;
        session.respond(table(&rows), &rows).await;
        let Some(seconds) = watch else {
            require_one_cluster(&rows)?;
            return match rows.iter().filter(|row| row.status.is_some()).count() {
                0 => Err(unreachable()),
                responded if responded < rows.len() => Err(incomplete(session, &rows)),
                _ => Ok(()),
            };
        };
        tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
    }
}

/// Fails if one node leads its own cluster while another still counts on that node's old data.
pub(crate) fn require_one_cluster(rows: &[Row]) -> Result<(), Failure> {
    let statuses = || rows.iter().filter_map(|row| row.status.as_ref());
    for leader in statuses().filter(|status| status.role == "leader") {
        let knows_old_data = |other: &&pb::GetStatusResponse| {
            let is_member = members_of(other).iter().any(|member| member.id == other.id);
            let recorded = other.member_identities.get(&leader.id);
            is_member && recorded.is_some_and(|identity| *identity != leader.identity)
        };
        if let Some(other) = statuses().find(knows_old_data) {
            let failure = Failure::new(format!(
                "nodes {0} and {1} belong to different clusters, because one of them has lost its \
                 data, was recovered, or has another store's directory",
                leader.id, other.id
            ));
            return Err(failure.remedy("decide which data to keep, and wipe the other nodes"));
        }
    }
    Ok(())
}

/// Explains that only some nodes respond.
fn incomplete(session: &Session, rows: &[Row]) -> Failure {
    let silent = rows.iter().filter(|row| row.status.is_none()).map(|row| row.address.as_str());
    let silent: Vec<_> = silent.collect();
    let failure = Failure::new(format!("no response from {}", silent.join(", ")));
    if session.nodes("raft").len() < rows.len() {
        failure.remedy(
            "a slow node may need a longer --timeout; if you are outside the nodes' network, \
             forward a port to each node and list them all in --endpoints",
        )
    } else {
        failure
    }
}

pub(super) fn unreachable() -> Failure {
    Failure::new("no node is responding").unreachable()
}

/// The nodes that the frontend knows, and the other members of their cluster.
pub(super) async fn rows(session: &Session, client: &Client) -> Vec<Row> {
    let nodes = session.nodes("raft").into_iter().map(|node| (node.id.parse().ok(), node.address));
    let client = &client.with_deadline(session.timeout().unwrap_or(DEADLINE));
    let mut rows = request_statuses(client, nodes).await;
    let members = latest(&rows).map(members_of).unwrap_or_default();
    let others = members.into_iter().filter(|member| !rows.iter().any(|row| row.is_member(member)));
    let others = others.map(|member| (Some(member.id), member.address)).collect::<Vec<_>>();
    rows.extend(request_statuses(client, others).await);
    let members = latest(&rows).map(members_of).unwrap_or_default();
    for row in &mut rows {
        row.member = members.iter().find(|member| row.is_member(member)).cloned();
        row.node = row.node.or(row.member.as_ref().map(|member| member.id));
    }
    rows.sort_by_cached_key(|row| (row.node.is_none(), row.node, row.address.clone()));
    // Two addresses can lead to the same node.
    rows.dedup_by(|later, row| row.node.is_some() && row.node == later.node);
    rows
}

/// The status of the leader, or else of the most up-to-date node.
pub(super) fn latest(rows: &[Row]) -> Option<&pb::GetStatusResponse> {
    let statuses = rows.iter().filter_map(|row| row.status.as_ref());
    statuses.max_by_key(|status| (status.term, status.role == "leader", status.commit))
}

/// Requests the status of all nodes concurrently.
pub(crate) async fn request_statuses(
    client: &Client,
    nodes: impl IntoIterator<Item = (Option<u64>, String)>,
) -> Vec<Row> {
    let mut requests = JoinSet::new();
    for (id, address) in nodes {
        let client = client.clone();
        requests.spawn(Span::current().scope(async move {
            let status = client.send_to(&address, pb::GetStatusRequest {}).await;
            let error = status.as_ref().err().map(ToString::to_string);
            let status = status.ok();
            let node = status.as_ref().map(|status| status.id).or(id);
            Row { node, address, member: None, status, error }
        }));
    }
    requests.join_all().await
}

fn serialize_status<S: Serializer>(
    status: &Option<pb::GetStatusResponse>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let json = status.as_ref().map(|status| {
        json!({
            "id": status.id,
            "cluster": status.cluster,
            "role": status.role,
            "term": status.term,
            "leader": status.leader,
            "first_index": status.first_index,
            "last_index": status.last_index,
            "commit": status.commit,
            "applied": status.applied,
            "snapshot": status.snapshot,
            "log_bytes": status.log_bytes,
            "keys": status.keys,
            "store_bytes": status.store_bytes,
            "leases": status.leases,
            "sessions": status.sessions,
            "members": members_of(status),
            "change_pending": status.change_pending,
            "revision": status.revision,
            "compacted": status.compacted,
            "is_full": status.is_full,
            "problem": Some(&status.problem).filter(|problem| !problem.is_empty()),
        })
    });
    json.serialize(serializer)
}

pub(super) fn members_of(status: &pb::GetStatusResponse) -> Vec<Member> {
    let member = |status: &pb::MemberStatus| {
        let member = status.member.clone().unwrap_or_default();
        let role = match member.role() {
            pb::member::MemberRole::Unspecified => "unknown",
            pb::member::MemberRole::Voter => "voter",
            pb::member::MemberRole::Joining => "joining",
            pb::member::MemberRole::Learner => "learner",
        };
        let pb::Member { id, address, .. } = member;
        let pb::MemberStatus { match_index, silent_ms, snapshot, .. } = *status;
        Member { id, address, role, match_index, silent_ms, snapshot }
    };
    status.members.iter().map(member).collect()
}

impl Row {
    fn is_member(&self, member: &Member) -> bool {
        self.node.map_or(self.address == member.address, |id| id == member.id)
    }
}

fn table(rows: &[Row]) -> String {
    let mut table = Table::new([
        "NODE", "ADDRESS", "ROLE", "TERM", "LAST", "COMMIT", "APPLIED", "SNAPSHOT", "REVISION",
        "KEYS",
    ])
    .optional(["SNAPSHOT", "ADDRESS"]);
    for Row { node, address, status, error, .. } in rows {
        let node = node.map_or_else(|| "-".into(), |id| id.to_string());
        match status {
            Some(status) => table.row([
                node.into(),
                address.into(),
                role_cell(&status.role),
                status.term.into(),
                status.last_index.into(),
                status.commit.into(),
                status.applied.into(),
                status.snapshot.into(),
                status.revision.into(),
                status.keys.into(),
            ]),
            None => {
                let error = Cell::painted(error.as_deref().unwrap_or_default(), Color::Red);
                table.row([node.into(), address.into(), error]);
            }
        }
    }
    let note = match latest(rows) {
        Some(leader) if leader.role == "leader" && leader.change_pending => {
            "\na membership change is in progress"
        }
        Some(leader) if leader.role == "leader" => "",
        Some(follower) if follower.leader.is_some() => "\nthe leader is not responding",
        _ => "\nthere is no leader",
    };
    let mut text = format!("{table}{note}");
    if latest(rows).is_some_and(|status| status.is_full) {
        text += &format!("\n{}", paint(Color::Red, NO_SPACE));
    }
    for status in rows.iter().filter_map(|row| row.status.as_ref()) {
        if !status.problem.is_empty() {
            text += &format!("\nnode {}: {}", status.id, escape(status.problem.as_bytes()));
        }
    }
    text
}

fn role_cell(name: &str) -> Cell {
    let color = match name {
        "leader" => Color::Green,
        "follower" => return name.into(),
        _ => Color::Yellow,
    };
    Cell::painted(name.replace('_', " "), color)
}
