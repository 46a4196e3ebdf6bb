//! The client of a process. A process without our service, such as a student's, is asked in the
//! course's protocol.

mod course;

use std::time::Duration;

use anyhow::Context as _;
use chassis::client::channel::{Channel, Connector, Loss, loss, reason};
use proto::compat::overlay_node_client::OverlayNodeClient;
use proto::ensemble::overlay::v1 as pb;
use proto::ensemble::overlay::v1::overlay_service_client::OverlayServiceClient;
use serde::{Deserialize, Serialize};
use tonic::{Code, Request, Status};
use tonic_types::StatusExt as _;

/// Limits a response, in bytes.
const ANSWER_LIMIT: usize = 4 << 20;

pub use proto::compat::MetricsResponse as CourseMetrics;
pub use proto::ensemble::overlay::v1::{GetMetricsResponse as Metrics, Operation, Team};

/// Sends requests to one process. Clones share its connection.
#[derive(Clone, Debug)]
pub struct Client {
    service: OverlayServiceClient<Channel>,
    course: OverlayNodeClient<Channel>,
}

/// The load of a process, in the protocol that it has.
#[derive(Clone, Debug)]
pub enum Load {
    /// From a process of ours.
    Ours(Metrics),
    /// From a process that has only the course's protocol.
    Course(CourseMetrics),
}

/// The combined result of all processes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Answer {
    /// The text, the counts like `wc`, or the digest like `b3sum`.
    pub result: String,
    /// Whether the result is complete. A count or a digest is complete if every byte was processed,
    /// by any worker.
    pub complete: bool,
    /// The processes that took part, in the order of the tree. The course's protocol has none.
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
    /// The process that sent the request to it. Empty for the client.
    pub asked_by: String,
    /// Time in its queue, in microseconds.
    pub queued_us: u64,
    /// Time from request to response, in microseconds.
    pub total_us: u64,
    /// First byte and number of bytes that it processed.
    pub part: Option<(u64, u64)>,
}

/// A process that did not contribute.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Missing {
    /// The process.
    pub process: String,
    /// `unreachable`, `late`, `busy` or `visited`; `not in the result` in the course's protocol.
    pub reason: String,
    /// First byte and number of bytes that were not processed as a result.
    pub part: Option<(u64, u64)>,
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
pub enum Refusal {
    /// A limit was reached. Retry after this time.
    Exhausted(Duration),
    /// The deadline passed.
    Expired,
    /// The request is invalid, so a retry does not help.
    Invalid(String),
    /// The process did not answer. It may have processed the request.
    Failed(String),
    /// The server does not have the service.
    Unsupported(String),
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Exhausted(after) => {
                write!(f, "too many requests are waiting; retry in {after:?}")
            }
            Self::Expired => write!(f, "no answer in time"),
            Self::Invalid(reason) | Self::Failed(reason) | Self::Unsupported(reason) => {
                f.write_str(reason)
            }
        }
    }
}

impl std::error::Error for Refusal {}

impl From<Status> for Refusal {
    fn from(status: Status) -> Self {
        let (code, message) = (status.code(), status.message());
        if matches!(loss(&status), Some(Loss::Unsent | Loss::Broken)) {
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
    /// The deadline passes first.
    pub async fn connect(
        connector: &Connector,
        address: &str,
        deadline: Duration,
    ) -> anyhow::Result<Self> {
        let channel = connector.connect(address, deadline).await?;
        let course = OverlayNodeClient::new(channel.clone());
        let service = OverlayServiceClient::new(channel).max_decoding_message_size(ANSWER_LIMIT);
        Ok(Self { service, course })
    }

    /// Sends a payload through the overlay and waits for the result, for at most `deadline`.
    ///
    /// # Errors
    ///
    /// The error says whether a retry can help.
    pub async fn forward(
        &self,
        payload: Vec<u8>,
        operation: Operation,
        team: Team,
        deadline: Duration,
    ) -> Result<Answer, Refusal> {
        let message = pb::ForwardRequest {
            payload: payload.into(),
            hops: Vec::new(),
            operation: operation.into(),
            team: team.into(),
            budget_ms: Some(u32::try_from(deadline.as_millis()).unwrap_or(u32::MAX)),
        };
        let payload = message.payload.clone();
        let mut request = Request::new(message);
        // The process returns a partial result at the end of its budget, so the call must last
        // slightly longer.
        request.set_timeout(deadline + Duration::from_millis(200));
        match self.service.clone().forward(request).await {
            Ok(answer) => Ok(Answer::new(answer.into_inner(), operation)),
            Err(status) if status.code() == Code::Unimplemented => {
                self.course_forward(&payload, operation, team, deadline).await
            }
            Err(status) => Err(status.into()),
        }
    }

    /// Returns the state of a process that may not be ours.
    ///
    /// # Errors
    ///
    /// The process does not answer before the deadline.
    pub async fn load(&self, deadline: Duration) -> anyhow::Result<Load> {
        match self.metrics(deadline).await {
            Err(error) if matches!(error.downcast_ref(), Some(Refusal::Unsupported(_))) => {
                Ok(Load::Course(self.course_metrics(deadline).await?))
            }
            metrics => metrics.map(Load::Ours),
        }
    }

    /// Returns the state of the process.
    ///
    /// # Errors
    ///
    /// The process does not answer before the deadline.
    pub async fn metrics(&self, deadline: Duration) -> anyhow::Result<Metrics> {
        let request = chassis::client::request(pb::GetMetricsRequest {}, deadline);
        let mut service = self.service.clone();
        let answer = tokio::time::timeout(deadline, service.get_metrics(request))
            .await
            .context("no answer in time")?;
        Ok(answer.map_err(Refusal::from)?.into_inner())
    }
}

fn range(part: Option<pb::Part>) -> Option<(u64, u64)> {
    part.map(|part| (part.offset, part.length))
}

impl Answer {
    fn new(answer: pb::ForwardResponse, operation: Operation) -> Self {
        let complete = match operation {
            Operation::WordCount | Operation::Digest => {
                answer.missing.iter().all(|missing| missing.part.is_none())
            }
            Operation::Process | Operation::Unspecified => answer.missing.is_empty(),
        };
        let visit = |visit: pb::Visit| Visit {
            process: visit.process_id,
            role: visit.role,
            team: visit.team,
            asked_by: visit.asked_by,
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
            result: answer.result,
            complete,
            visits: answer.visits.into_iter().map(visit).collect(),
            missing: answer.missing.into_iter().map(missing).collect(),
            detours: answer.detours.into_iter().map(detour).collect(),
        }
    }
}
