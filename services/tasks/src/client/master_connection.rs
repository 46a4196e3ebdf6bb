//! A worker's connection to a master.

use std::pin::Pin;
use std::time::Duration;

use anyhow::Context as _;
use chassis::client::channel::{Channel, Connector, Progress, reason};
use chassis::telemetry::{Span, read_instance, write_instance};
use chassis::{Flow, NetworkFaults, Traffic};
use proto::compat::core as compat;
use proto::compat::core::node_service_client::NodeServiceClient;
use proto::ensemble::tasks::v1 as pb;
use proto::ensemble::tasks::v1::worker_service_client::WorkerServiceClient;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Code, Request, Status};

use super::{MESSAGE_LIMIT, authorized, wire};
use crate::access::TokenSource;
use crate::network::transmit_each;
use crate::task::{Assignment, AttemptId};

const CONNECT_DEADLINE: Duration = Duration::from_secs(2);
/// The maximum number of messages that wait to be sent.
const OUTGOING_LIMIT: usize = 4;
/// Go's gRPC servers close a connection that pings more than once every five minutes.
const LEGACY_PING_INTERVAL: Duration = Duration::from_secs(6 * 60);

/// A message from the master.
#[derive(Debug)]
pub(crate) struct Incoming {
    pub(crate) assignments: Vec<Assignment>,
    pub(crate) cancelled: Vec<AttemptId>,
    pub(crate) lost: Vec<AttemptId>,
    pub(crate) acknowledged: u64,
    /// The response to a heartbeat.
    pub(crate) renewal: Option<Renewal>,
}

/// The renewal of a worker's lease.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Renewal {
    /// The number of the heartbeat that requested it.
    pub(crate) heartbeat: u64,
    /// The duration of the lease, or 0 if the lease has expired.
    pub(crate) lease_ms: u64,
}

type Messages<T> = Pin<Box<dyn Stream<Item = anyhow::Result<T>> + Send>>;

/// A worker's connection to a master.
pub(crate) enum MasterConnection {
    /// A master with `WorkerService`.
    Native {
        sender: mpsc::Sender<pb::WorkRequest>,
        messages: Messages<Incoming>,
        progress: Progress,
        /// Its `service.instance.id`, if it has sent one.
        instance: Option<String>,
    },
    /// A master built from the original spec (`docs/origin.md`), which only sends command lines.
    Legacy(Messages<String>),
}

/// Connects to a master.
pub(crate) async fn connect(
    connector: &Connector,
    address: &str,
    token: &TokenSource,
    own_instance: &str,
    network: &NetworkFaults,
    traffic: &Traffic,
) -> anyhow::Result<MasterConnection> {
    let mut channel = connector.connect(address, CONNECT_DEADLINE).await?;
    let progress = channel.track_progress(Duration::MAX);
    let token = token.read()?;
    let token = token.as_deref();
    let (sender, outgoing) = mpsc::channel(OUTGOING_LIMIT);
    let outgoing = transmit_each(ReceiverStream::new(outgoing), network, Flow::Outgoing);
    let sent = traffic.to("its master");
    let outgoing = outgoing.map(move |message| {
        sent.count();
        message
    });
    let mut client = WorkerServiceClient::new(channel);
    client = client.max_decoding_message_size(MESSAGE_LIMIT);
    let mut request = authorized(Request::new(outgoing), token)?;
    write_instance(request.metadata_mut(), own_instance);
    let working = async {
        network.transmit(Flow::Outgoing).await;
        let response = client.work(request).await;
        network.transmit(Flow::Incoming).await;
        response
    };
    let stream_error = |status: Status| anyhow::anyhow!("{}", reason(&status));
    let response = tokio::time::timeout(CONNECT_DEADLINE, working).await;
    match response.context("the master did not respond")? {
        Ok(messages) => {
            let instance = read_instance(messages.metadata());
            let messages = transmit_each(messages.into_inner(), network, Flow::Incoming);
            let messages =
                messages.map(move |message| read_message(message.map_err(stream_error)?));
            let messages = Box::pin(messages);
            Ok(MasterConnection::Native { sender, messages, progress, instance })
        }
        Err(status) if status.code() == Code::Unimplemented => {
            let channel = connector.connect_with_ping_interval(
                address,
                CONNECT_DEADLINE,
                LEGACY_PING_INTERVAL,
            );
            let request = Request::new(compat::Request { action: "worker".into() });
            let commands = legacy_commands(channel.await?, authorized(request, token)?);
            Ok(MasterConnection::Legacy(commands))
        }
        Err(status) => anyhow::bail!("{address}: {}", reason(&status)),
    }
}

/// Streams a legacy master's commands. The call has no deadline, because a Go server doesn't send
/// its response headers until it has the first command.
fn legacy_commands(channel: Channel, request: Request<compat::Request>) -> Messages<String> {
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
            result = forward => if let Err(status) = result {
                let _ = sender.send(Err(anyhow::anyhow!("{}", reason(&status)))).await;
            },
        }
    });
    Box::pin(ReceiverStream::new(commands))
}

fn read_message(message: pb::WorkResponse) -> anyhow::Result<Incoming> {
    let assignment = |assignment: pb::Assignment| {
        let attempt_id = assignment.attempt_id.context("the master sent a task without an id")?;
        let spec = assignment.spec.context("the master sent a task without a specification")?;
        let spec = wire::read_spec(spec)?;
        let parent_span = Span::from_text(&assignment.traceparent);
        anyhow::Ok(Assignment { attempt_id: wire::read_attempt_id(attempt_id), spec, parent_span })
    };
    let attempt_ids = |attempt_ids: Vec<pb::AttemptId>| {
        attempt_ids.into_iter().map(wire::read_attempt_id).collect()
    };
    Ok(Incoming {
        assignments: message.assignments.into_iter().map(assignment).collect::<Result<_, _>>()?,
        cancelled: attempt_ids(message.cancelled),
        lost: attempt_ids(message.lost),
        acknowledged: message.acknowledged,
        renewal: (message.heartbeat > 0)
            .then_some(Renewal { heartbeat: message.heartbeat, lease_ms: message.lease_ms }),
    })
}
