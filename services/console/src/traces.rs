//! Receives spans from all processes and keeps the most recent ones in memory.
//!
//! Spans stay encoded until a page asks for them. When the stored spans reach the memory limit, the
//! oldest ones are dropped. Nothing is written to disk.

mod receiver;
#[cfg(test)]
mod tests;
mod view;

use std::collections::VecDeque;
use std::sync::Arc;

use axum::body::Bytes;
use prost::{DecodeError, Message as _};
use serde::Serialize;

pub(crate) use self::receiver::Receiver;
pub(crate) use self::view::{Filter, Trace, list, otlp_json};

/// The maximum total size of the stored spans, in bytes.
const BYTES_LIMIT: u64 = 8 << 20;
/// The maximum size of an encoded span, in bytes.
const SPAN_LIMIT: usize = 64 << 10;
/// The maximum size of an encoded resource or scope, which is stored with each of its spans.
const SOURCE_LIMIT: usize = 4 << 10;
/// The memory of a kept span besides its encoded bytes.
const SPAN_OVERHEAD: u64 = 80;

/// An `ExportTraceServiceRequest`. Only the outer levels of received messages are decoded at once,
/// because a decoded span may take a hundred times the memory of its encoding.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Batch {
    /// Each is an encoded `ResourceSpans`.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    processes: Vec<Bytes>,
}

/// `ResourceSpans` or `ScopeSpans`: both have the same structure.
#[derive(Clone, PartialEq, prost::Message)]
struct Group {
    /// The encoded resource or scope.
    #[prost(bytes = "bytes", tag = "1")]
    source: Bytes,
    /// The encoded `ScopeSpans` or spans.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    parts: Vec<Bytes>,
}

impl Group {
    fn of_one(source: &Bytes, part: Bytes) -> Self {
        Self { source: source.clone(), parts: vec![part] }
    }
}

/// The ids of a span. Its other fields are skipped.
#[derive(Clone, PartialEq, prost::Message)]
struct SpanIds {
    #[prost(bytes = "bytes", tag = "1")]
    trace: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    span: Bytes,
}

/// A span that is still encoded. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct StoredSpan {
    trace_id: u128,
    /// `ResourceSpans` with this span alone.
    encoded: Arc<[u8]>,
}

impl StoredSpan {
    /// Returns `None` if the span is too large, or has no valid ids.
    fn new(resource: &Bytes, scope: &Bytes, span: Bytes) -> Result<Option<Self>, DecodeError> {
        let ids = SpanIds::decode(span.clone())?;
        let trace_id = <[u8; 16]>::try_from(&*ids.trace).map_or(0, u128::from_be_bytes);
        let span_id = <[u8; 8]>::try_from(&*ids.span).map_or(0, u64::from_be_bytes);
        let is_small = span.len() <= SPAN_LIMIT && resource.len().max(scope.len()) <= SOURCE_LIMIT;
        if trace_id == 0 || span_id == 0 || !is_small {
            return Ok(None);
        }
        let part = Group::of_one(scope, span).encode_to_vec();
        let encoded = Group::of_one(resource, part.into()).encode_to_vec();
        Ok(Some(Self { trace_id, encoded: encoded.into() }))
    }

    fn memory(&self) -> u64 {
        self.encoded.len() as u64 + SPAN_OVERHEAD
    }
}

/// Counts of spans since the start, except for `kept` and `bytes`.
/// Always `received = kept + dropped + invalid`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Stats {
    pub(crate) received: u64,
    pub(crate) kept: u64,
    /// Spans that were dropped for newer ones.
    pub(crate) dropped: u64,
    pub(crate) invalid: u64,
    /// The memory of the kept spans.
    pub(crate) bytes: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Traces {
    /// In order of arrival.
    spans: VecDeque<StoredSpan>,
    stats: Stats,
}

impl Traces {
    /// Adds all valid spans of a message. Returns the number of its spans, and of the invalid ones.
    ///
    /// # Errors
    ///
    /// A part of the message is malformed. Spans before it were added.
    pub(crate) fn add(&mut self, batch: &Batch) -> Result<(u64, u64), DecodeError> {
        let before = self.stats;
        for process in &batch.processes {
            let process = Group::decode(process.clone())?;
            for part in process.parts {
                let part = Group::decode(part)?;
                for span in part.parts {
                    self.push(StoredSpan::new(&process.source, &part.source, span)?);
                }
            }
        }
        let Stats { received, invalid, .. } = self.stats;
        Ok((received - before.received, invalid - before.invalid))
    }

    /// Adds a span, or counts it if it is invalid.
    fn push(&mut self, span: Option<StoredSpan>) {
        self.stats.received += 1;
        let Some(span) = span else {
            self.stats.invalid += 1;
            return;
        };
        self.stats.bytes += span.memory();
        self.spans.push_back(span);
        while self.stats.bytes > BYTES_LIMIT
            && let Some(oldest) = self.spans.pop_front()
        {
            self.stats.bytes -= oldest.memory();
            self.stats.dropped += 1;
        }
        self.stats.kept = self.spans.len() as u64;
    }

    pub(crate) fn stats(&self) -> Stats {
        self.stats
    }

    /// Returns the spans of all traces whose id is wanted, in order of arrival.
    pub(crate) fn find(&self, is_wanted: impl Fn(u128) -> bool) -> Vec<StoredSpan> {
        self.spans.iter().filter(|span| is_wanted(span.trace_id)).cloned().collect()
    }
}
