//! The connection of a worker to a master.

use std::pin::Pin;
use std::time::Duration;

use anyhow::Context as _;
use chassis::client::channel::{Channel, Connector, reason};
use proto::compat::core as document;
use proto::compat::core::node_service_client::NodeServiceClient;
use proto::ensemble::tasks::v1 as pb;
use proto::ensemble::tasks::v1::worker_service_client::WorkerServiceClient;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Code, Request, Status};

use super::{MESSAGE_LIMIT, authorized, wire};
use crate::access::TokenSource;
use crate::queue::Heartbeat;
use crate::task::{Report, Run, Spec};

/// Messages that wait to be sent.
const OUTGOING_LIMIT: usize = 4;
/// Servers of gRPC for Go close a connection that pings more than once in five minutes.
const LEGACY_PING_INTERVAL: Duration = Duration::from_secs(6 * 60);

/// A message of the worker.
#[derive(Debug, Default)]
pub(crate) struct Outgoing {
    pub(crate) heartbeat: Option<Heartbeat>,
    pub(crate) reports: Vec<Report>,
    /// The number of the last report.
    pub(crate) last_report: u64,
}

/// A message of the master.
#[derive(Debug)]
pub(crate) struct Incoming {
    pub(crate) assignments: Vec<(Run, Spec)>,
    pub(crate) cancelled: Vec<Run>,
    pub(crate) lost: Vec<Run>,
    pub(crate) acknowledged: u64,
    /// The number of a heartbeat, and the length of the lease in milliseconds. It is 0 if the lease
    /// has ended.
    pub(crate) renewed: Option<(u64, u64)>,
}

type Messages<T> = Pin<Box<dyn Stream<Item = anyhow::Result<T>> + Send>>;

/// A connection.
pub(crate) enum Link {
    /// A master of ours.
    Ours(mpsc::Sender<Outgoing>, Messages<Incoming>),
    /// A master of the document, which sends command lines.
    Old(Messages<String>),
}

/// Connects to a master.
pub(crate) async fn connect(
    connector: &Connector,
    address: &str,
    token: &TokenSource,
    deadline: Duration,
) -> anyhow::Result<Link> {
    let channel = connector.connect(address, deadline).await?;
    let token = token.read()?;
    let token = token.as_deref();
    let (sender, outgoing) = mpsc::channel(OUTGOING_LIMIT);
    let outgoing = ReceiverStream::new(outgoing).map(write_message);
    let mut client = WorkerServiceClient::new(channel);
    client = client.max_decoding_message_size(MESSAGE_LIMIT);
    let working = client.work(authorized(Request::new(outgoing), token)?);
    let failed = |status: Status| anyhow::anyhow!("{address}: {}", reason(&status));
    let broken = |status: Status| anyhow::anyhow!("{}", reason(&status));
    match tokio::time::timeout(deadline, working).await.context("no answer")? {
        Ok(messages) => {
            let messages = messages.into_inner().map(move |it| read_message(it.map_err(broken)?));
            Ok(Link::Ours(sender, Box::pin(messages)))
        }
        Err(status) if status.code() == Code::Unimplemented => {
            let channel =
                connector.connect_with_ping_interval(address, deadline, LEGACY_PING_INTERVAL);
            let request = Request::new(document::Request { action: "worker".into() });
            Ok(Link::Old(legacy_commands(channel.await?, authorized(request, token)?)))
        }
        Err(status) => Err(failed(status)),
    }
}

/// The commands of a legacy master. The call has no deadline, because a server in Go answers only
/// when it has the first command.
fn legacy_commands(channel: Channel, request: Request<document::Request>) -> Messages<String> {
    let (sender, commands) = mpsc::channel(1);
    tokio::spawn(async move {
        let forward = async {
            let mut stream = NodeServiceClient::new(channel).assign_task(request).await?;
            while let Some(command) = stream.get_mut().message().await? {
                // Fails when the worker has left, which ends this task.
                let _ = sender.send(Ok(command.data)).await;
            }
            Ok::<_, Status>(())
        };
        tokio::select! {
            () = sender.closed() => (),
            ended = forward => if let Err(status) = ended {
                let _ = sender.send(Err(anyhow::anyhow!("{}", reason(&status)))).await;
            },
        }
    });
    Box::pin(ReceiverStream::new(commands))
}

fn write_message(message: Outgoing) -> pb::WorkRequest {
    pb::WorkRequest {
        heartbeat: message.heartbeat.map(wire::write_heartbeat),
        reports: message.reports.into_iter().map(wire::write_report).collect(),
        last_report: message.last_report,
    }
}

fn read_message(message: pb::WorkResponse) -> anyhow::Result<Incoming> {
    let assignment = |assignment: pb::Assignment| {
        let run = assignment.run.context("a task without an id")?;
        let spec = assignment.spec.context("a task without a specification")?;
        let spec = wire::read_spec(spec).map_err(|error| anyhow::anyhow!("{error}"))?;
        anyhow::Ok((wire::read_run(run), spec))
    };
    let runs = |runs: Vec<pb::Run>| runs.into_iter().map(wire::read_run).collect();
    Ok(Incoming {
        assignments: message.assignments.into_iter().map(assignment).collect::<Result<_, _>>()?,
        cancelled: runs(message.cancelled),
        lost: runs(message.lost),
        acknowledged: message.acknowledged,
        renewed: (message.heartbeat > 0).then_some((message.heartbeat, message.lease_ms)),
    })
}
