//! Forwards received spans to another collector through a bounded queue.
//!
//! Spans are dropped and counted when the queue is full, when the collector rejects them, or after
//! a minute of retries. At shutdown the queue gets a short time to drain.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chassis::client::Backoff;
use chassis::client::channel::{Channel, reason, transport_error};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use prost::Message as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Code, Status};
use tonic_prost::ProstCodec;
use tracing::{info, warn};

use super::Batch;

/// The deadline of one request.
pub(crate) const DEADLINE: Duration = Duration::from_secs(5);
/// The most bytes of all queued messages.
const BYTES_LIMIT: u32 = 4 << 20;
const MESSAGES_LIMIT: usize = 1024;
/// How long a message is retried.
const RETRY_LIMIT: Duration = Duration::from_secs(60);
/// The delays between two attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
const PATH: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

/// Forwards spans to another collector. Clones share the queue.
#[derive(Clone, Debug)]
pub(crate) struct Forwarder {
    queue: mpsc::Sender<QueuedBatch>,
    /// A permit for each byte that can still be queued.
    capacity: Arc<Semaphore>,
    counts: Arc<Counts>,
}

#[derive(Debug)]
struct QueuedBatch {
    batch: Batch,
    spans: u64,
    queued_at: Instant,
    _capacity: OwnedSemaphorePermit,
}

/// Counts of spans since the start.
#[derive(Debug, Default)]
struct Counts {
    accepted: AtomicU64,
    dropped: AtomicU64,
}

impl Forwarder {
    /// Starts a task that sends the queue until the process exits.
    pub(crate) fn start(channel: Channel) -> Self {
        let (queue, batches) = mpsc::channel(MESSAGES_LIMIT);
        let capacity = Arc::new(Semaphore::new(BYTES_LIMIT as usize));
        let counts = Arc::<Counts>::default();
        tokio::spawn(run(Grpc::new(channel), batches, counts.clone()));
        Self { queue, capacity, counts }
    }

    /// Queues a message with this number of spans, or drops it if the queue is full.
    pub(crate) fn forward(&self, batch: Batch, spans: u64) {
        let bytes = u32::try_from(batch.encoded_len()).unwrap_or(u32::MAX);
        let capacity = self.capacity.clone().try_acquire_many_owned(bytes);
        let is_queued = capacity.is_ok_and(|capacity| {
            let queued_at = Instant::now();
            self.queue
                .try_send(QueuedBatch { batch, spans, queued_at, _capacity: capacity })
                .is_ok()
        });
        if !is_queued {
            self.counts.dropped.fetch_add(spans, Ordering::Relaxed);
        }
    }

    /// Returns how many spans the other collector has accepted, and how many were dropped.
    pub(crate) fn counts(&self) -> (u64, u64) {
        let Counts { accepted, dropped } = &*self.counts;
        (accepted.load(Ordering::Relaxed), dropped.load(Ordering::Relaxed))
    }

    /// Waits until the queue is empty, for at most `timeout`.
    pub(crate) async fn finish(&self, timeout: Duration) {
        if tokio::time::timeout(timeout, self.capacity.acquire_many(BYTES_LIMIT)).await.is_err() {
            warn!("stopped before all spans were forwarded; the rest is lost");
        }
    }
}

async fn run(
    mut client: Grpc<Channel>,
    mut batches: mpsc::Receiver<QueuedBatch>,
    counts: Arc<Counts>,
) {
    let mut backoff = BACKOFF;
    while let Some(batch) = batches.recv().await {
        let accepted = deliver(&mut client, &batch, &mut backoff).await;
        counts.accepted.fetch_add(accepted, Ordering::Relaxed);
        counts.dropped.fetch_add(batch.spans - accepted, Ordering::Relaxed);
    }
}

/// Sends a message until it is accepted, rejected or too old. Returns the number of accepted spans.
async fn deliver(client: &mut Grpc<Channel>, queued: &QueuedBatch, backoff: &mut Backoff) -> u64 {
    loop {
        let status = match send(client, queued.batch.clone()).await {
            Ok(response) => {
                if backoff.is_active() {
                    backoff.reset();
                    info!("forwarding spans again");
                }
                let rejected = response.partial_success.map_or(0, |partial| partial.rejected_spans);
                return queued.spans.saturating_sub(rejected.unsigned_abs());
            }
            Err(status) => status,
        };
        if !backoff.is_active() {
            let reason = reason(&status);
            warn!(reason, "cannot forward spans; they wait in a queue until it is full");
        }
        let delay = backoff.next_delay();
        if !is_retryable(&status) || queued.queued_at.elapsed() > RETRY_LIMIT {
            return 0;
        }
        tokio::time::sleep(delay).await;
    }
}

async fn send(
    client: &mut Grpc<Channel>,
    batch: Batch,
) -> Result<ExportTraceServiceResponse, Status> {
    client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let request = chassis::client::request(batch, DEADLINE);
    let codec = ProstCodec::<Batch, ExportTraceServiceResponse>::default();
    let response = client.unary(request, PathAndQuery::from_static(PATH), codec).await?;
    Ok(response.into_inner())
}

/// Whether to retry, as OTLP defines it. Lost connections are always retried.
fn is_retryable(status: &Status) -> bool {
    transport_error(status).is_some()
        || matches!(
            status.code(),
            Code::Cancelled
                | Code::DeadlineExceeded
                | Code::ResourceExhausted
                | Code::Aborted
                | Code::OutOfRange
                | Code::Unavailable
                | Code::DataLoss
        )
}
