//! A client for one overlay process. A legacy server offers only the service from the original spec
//! (`docs/origin.md`), so with such a server the client falls back to the compat protocol.

mod compat;

use std::time::{Duration, Instant};

use anyhow::Context as _;
use chassis::client::channel::{Channel, Connector, TransportError, reason, transport_error};
use proto::compat::overlay_node_client::OverlayNodeClient;
use proto::ensemble::overlay::v1 as pb;
use proto::ensemble::overlay::v1::overlay_service_client::OverlayServiceClient;
use serde::{Deserialize, Serialize};
use tonic::{Code, Request, Status, Streaming};
use tonic_types::StatusExt as _;

/// The maximum size of a response, in bytes.
const RESPONSE_LIMIT: usize = 4 << 20;
/// A process returns a partial result at the deadline, so a call must last slightly longer: this
/// much, plus a round trip.
const RESPONSE_MARGIN: Duration = Duration::from_millis(250);

pub use overlay_protocol::Range as Part;
pub use proto::compat::MetricsResponse as CompatMetrics;
pub use proto::ensemble::overlay::v1::query_response::Content;
pub use proto::ensemble::overlay::v1::worker_report::Outcome;
pub use proto::ensemble::overlay::v1::{
    GetMetricsResponse as Metrics, Operation, QueryRequest, QueryResponse, Team,
};

/// Sends requests to one process. Clones share its connection.
#[derive(Clone, Debug)]
pub struct Client {
    service: OverlayServiceClient<Channel>,
    compat: OverlayNodeClient<Channel>,
    /// How long connecting took, which is at least one round trip.
    round_trip: Duration,
}

/// A process's load, in the format of the protocol that it supports.
#[derive(Clone, Debug)]
pub enum Load {
    /// From a process with `OverlayService`.
    Native(Metrics),
    /// From a legacy server.
    Compat(CompatMetrics),
}

/// The combined result of all processes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Response {
    /// The text, the counts like `wc`, or the digest like `b3sum`.
    pub result: String,
    /// Whether the result is complete. A count or a digest is complete if every byte was processed,
    /// by any worker.
    pub complete: bool,
    /// The processes that took part, in the order of the tree. Empty in the compat protocol.
    pub visits: Vec<Visit>,
    /// The processes that did not take part.
    pub missing: Vec<Missing>,
    /// Teams that were reached without their leader.
    pub detours: Vec<Detour>,
}

/// The contribution of one process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Visit {
    /// The process.
    pub process: String,
    /// Its role.
    pub role: String,
    /// Its team.
    pub team: String,
    /// The number of its host, from 1.
    pub host: u32,
    /// The process that forwarded the request to it. Empty if a client sent it.
    pub parent: String,
    /// Time in its queue, in microseconds.
    pub queued_us: u64,
    /// Time from request to response, in microseconds.
    pub total_us: u64,
    /// The part of the payload that it processed.
    pub part: Option<Part>,
}

/// A process that did not contribute.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Missing {
    /// The process.
    pub process: String,
    /// `unreachable`, `timed_out` or `visited`; `not in the result` in the compat protocol.
    pub reason: String,
    /// The part of the payload that was not processed as a result.
    pub part: Option<Part>,
}

/// A team that was reached without its leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Detour {
    /// The team.
    pub team: String,
    /// The team leader that served it instead.
    pub through: String,
}

/// Why a request failed.
#[derive(Clone, Debug)]
pub enum Error {
    /// A limit was reached. Retry after this time.
    Exhausted(Duration),
    /// The deadline passed.
    Expired,
    /// The request is invalid, so a retry does not help.
    Invalid(String),
    /// The process did not respond. It may have processed the request.
    Failed(String),
    /// The server does not have the service.
    Unsupported(String),
}

impl std::fmt::Display for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Exhausted(after) => {
                write!(f, "too many requests are waiting; retry in {after:?}")
            }
            Self::Expired => write!(f, "the process did not respond in time"),
            Self::Invalid(reason) | Self::Failed(reason) | Self::Unsupported(reason) => {
                f.write_str(reason)
            }
        }
    }
}

impl std::error::Error for Error {}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        let code = status.code();
        let message = status.message();
        if matches!(
            transport_error(&status),
            Some(TransportError::NotSent | TransportError::Broken)
        ) {
            Self::Failed(reason(&status))
        } else if code == Code::Unimplemented {
            Self::Unsupported(reason(&status))
        } else if code == Code::ResourceExhausted {
            let after = status.get_details_retry_info().and_then(|info| info.retry_delay);
            Self::Exhausted(after.unwrap_or(Duration::from_millis(100)))
        } else if [Code::DeadlineExceeded, Code::Cancelled].contains(&code) {
            Self::Expired
        } else if [Code::InvalidArgument, Code::OutOfRange].contains(&code) {
            Self::Invalid(message.into())
        } else {
            Self::Failed(format!("{code:?}: {message}"))
        }
    }
}

impl Client {
    /// Connects to the process at `host:port`.
    ///
    /// # Errors
    ///
    /// The connection is refused, or the deadline passes first.
    pub async fn connect(
        connector: &Connector,
        address: &str,
        deadline: Duration,
    ) -> anyhow::Result<Self> {
        let started = Instant::now();
        let channel = connector.connect(address, deadline).await?;
        let compat = OverlayNodeClient::new(channel.clone());
        let service = OverlayServiceClient::new(channel).max_decoding_message_size(RESPONSE_LIMIT);
        Ok(Self { service, compat, round_trip: started.elapsed() })
    }

    /// Sends a payload through the overlay and waits for the result, for at most `deadline`.
    ///
    /// # Errors
    ///
    /// The variant of [`Error`] shows whether a retry can help.
    pub async fn forward(
        &self,
        payload: Vec<u8>,
        operation: Operation,
        team: Team,
        deadline: Duration,
    ) -> Result<Response, Error> {
        let margin = RESPONSE_MARGIN + self.round_trip;
        self.forward_with_margin(payload, operation, team, deadline, margin).await
    }

    /// Like [`Self::forward`], but waits for the response until `margin` after the deadline.
    pub async fn forward_with_margin(
        &self,
        payload: Vec<u8>,
        operation: Operation,
        team: Team,
        deadline: Duration,
        margin: Duration,
    ) -> Result<Response, Error> {
        let message = pb::ForwardRequest {
            payload: payload.into(),
            hops: Vec::new(),
            operation: operation.into(),
            team: team.into(),
            timeout_ms: Some(u32::try_from(deadline.as_millis()).unwrap_or(u32::MAX)),
        };
        let payload = message.payload.clone();
        let mut request = Request::new(message);
        request.set_timeout(deadline + margin);
        match self.service.clone().forward(request).await {
            Ok(response) => Ok(Response::new(response.into_inner(), operation)),
            Err(status) if status.code() == Code::Unimplemented => {
                self.compat_forward(&payload, operation, team, deadline).await
            }
            Err(status) => Err(status.into()),
        }
    }

    /// Starts a query. Its last message is a summary, which arrives within any `timeout`.
    ///
    /// # Errors
    ///
    /// The variant of [`Error`] shows whether a retry can help.
    pub async fn query(
        &self,
        query: QueryRequest,
        timeout: Option<Duration>,
    ) -> Result<Streaming<QueryResponse>, Error> {
        let mut request = Request::new(query);
        if let Some(timeout) = timeout {
            request.set_timeout(timeout);
        }
        Ok(self.service.clone().query(request).await?.into_inner())
    }

    /// Returns the load of the process, which may be a legacy server.
    ///
    /// # Errors
    ///
    /// The process does not respond before the deadline.
    pub async fn load(&self, deadline: Duration) -> anyhow::Result<Load> {
        match self.metrics(deadline).await {
            Err(error) if matches!(error.downcast_ref(), Some(Error::Unsupported(_))) => {
                Ok(Load::Compat(self.compat_metrics(deadline).await?))
            }
            metrics => metrics.map(Load::Native),
        }
    }

    /// Returns the metrics of a native process.
    ///
    /// # Errors
    ///
    /// The process does not respond before the deadline.
    pub async fn metrics(&self, deadline: Duration) -> anyhow::Result<Metrics> {
        let request = chassis::client::request(pb::GetMetricsRequest {}, deadline);
        let mut service = self.service.clone();
        let response = tokio::time::timeout(deadline, service.get_metrics(request))
            .await
            .context("the process did not respond in time")?;
        Ok(response.map_err(Error::from)?.into_inner())
    }
}

fn range(part: Option<pb::Part>) -> Option<Part> {
    part.map(|part| Part { offset: part.offset, length: part.length })
}

impl Response {
    fn new(response: pb::ForwardResponse, operation: Operation) -> Self {
        let complete = match operation {
            Operation::WordCount | Operation::Digest => {
                response.missing.iter().all(|missing| missing.part.is_none())
            }
            Operation::Process | Operation::Unspecified => response.missing.is_empty(),
        };
        let visit = |visit: pb::Visit| Visit {
            process: visit.process_id,
            role: visit.role,
            team: visit.team,
            host: visit.host,
            parent: visit.parent,
            queued_us: visit.queued_us,
            total_us: visit.total_us,
            part: range(visit.part),
        };
        let missing = |missing: pb::Missing| Missing {
            reason: missing.reason().as_str_name().trim_start_matches("REASON_").to_lowercase(),
            process: missing.process_id,
            part: range(missing.part),
        };
        let detour = |detour: pb::Detour| Detour { team: detour.team, through: detour.through };
        Self {
            result: response.result,
            complete,
            visits: response.visits.into_iter().map(visit).collect(),
            missing: response.missing.into_iter().map(missing).collect(),
            detours: response.detours.into_iter().map(detour).collect(),
        }
    }
}
