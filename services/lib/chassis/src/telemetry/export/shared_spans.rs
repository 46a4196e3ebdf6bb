//! Hands spans to the observers of this process. The consoles of several machines can then all
//! receive them, although each console listens only on its own loopback address. A console receives
//! its own spans in this way too, so it needs no connection to itself.

use axum::body::Bytes;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::transform::trace::tonic::group_spans_by_resource_and_scope;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SpanData, SpanExporter};
use prost::Message as _;
use tokio::sync::broadcast;

/// Batches buffered for a slow observer before it misses some.
pub(super) const BATCHES_LIMIT: usize = 16;

/// A span exporter that broadcasts each batch as an encoded `ExportTraceServiceRequest`.
#[derive(Debug)]
pub(super) struct SharedSpans {
    pub(super) batches: broadcast::Sender<Bytes>,
    pub(super) resource: Resource,
}

impl SpanExporter for SharedSpans {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let resource_spans = group_spans_by_resource_and_scope(batch, &(&self.resource).into());
        let encoded = ExportTraceServiceRequest { resource_spans }.encode_to_vec();
        // An error means that nobody is observing.
        let _ = self.batches.send(encoded.into());
        Ok(())
    }
}
