//! Middleware for all gRPC calls: metrics, traces, the caller's deadline and limits for request
//! bodies and unsent responses.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use axum::body::Bytes;
use futures_util::stream::poll_fn;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Body as _, Incoming};
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::base::status::{Outcome, code_name, exhausted, is_server_error};
use crate::server::body_limits::{BufferPool, LimitedBody};
use crate::server::deadline::time_left_in_headers;
use crate::server::gzip::{self, DecompressedBody};
use crate::server::idle::{ActiveCall, ActiveCalls, WatchedBody};
use crate::server::routes::{ResponseFuture, Routes};
use crate::telemetry::call_counts::{self, CallCounts};
use crate::telemetry::traffic::Counter;
use crate::telemetry::{RequestRate, Requests, ServedRequest, Span, Telemetry};

/// Handlers that check the deadline themselves return a more specific error, so they get this much
/// more time.
const DEADLINE_MARGIN: Duration = Duration::from_millis(100);
/// The memory for a process's unsent [`rejectable`] responses, in bytes.
const UNSENT_LIMIT: usize = 3 * CONNECTION_UNSENT_LIMIT;
/// One connection's part of it, so that a client that stops reading leaves room for the others.
pub(super) const CONNECTION_UNSENT_LIMIT: usize = 64 << 20;
/// A response of up to this many bytes is never rejected.
const SMALL_RESPONSE_BYTES: usize = 16 << 10;
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// An extension that marks a unary response to be encoded on another thread, because encoding it
/// here would delay the process's other work. It keeps a permit until it is sent or abandoned.
#[derive(Clone, Debug)]
pub struct LargeResponse(pub Arc<OwnedSemaphorePermit>);

#[derive(Clone)]
struct RejectableBytes(usize);

/// Lets the server replace this response with RESOURCE_EXHAUSTED if it is large, and too many
/// others are still waiting for their clients. The request must not have changed anything.
pub fn rejectable<T: Message>(mut response: tonic::Response<T>) -> tonic::Response<T> {
    let bytes = response.get_ref().encoded_len();
    if SMALL_RESPONSE_BYTES < bytes {
        response.extensions_mut().insert(RejectableBytes(bytes.min(CONNECTION_UNSENT_LIMIT)));
    }
    response
}

/// The state that all calls of a process share.
pub(crate) struct Calls {
    /// By `package.Service/Method`.
    known: BTreeMap<Arc<str>, MethodKind>,
    /// The label of all unknown methods.
    other: Arc<str>,
    requests: Requests,
    counts: Arc<[CallCounts]>,
    clients: Counter,
    buffers: BufferPool,
    unsent: BufferPool,
}

#[derive(Clone, Copy, Debug, Default)]
struct MethodKind {
    /// Whether the client sends a stream.
    is_streaming: bool,
    /// Whether either side sends a stream, in which case the call may last forever.
    is_long_lived: bool,
    /// Whether a call may start a trace. Subscriptions and [`UNTRACED_SERVICES`] only continue one.
    starts_trace: bool,
    is_peer_link: bool,
    /// Whether it belongs to one of the [`UNTRACED_SERVICES`].
    is_monitoring: bool,
    /// Its position in [`Calls::counts`], if it is a method for clients.
    position: Option<usize>,
}

/// Services that are called periodically.
const UNTRACED_SERVICES: [&str; 2] =
    ["grpc.health.v1.Health", "ensemble.observe.v1.ObserveService"];

/// Streams that are single requests. The others are subscriptions, which may last for days.
const STREAMED_REQUESTS: [&str; 3] = [
    "ensemble.overlay.v1.OverlayService/Query",
    "ensemble.text.v1.TextService/IsPrime",
    "Isprime/isprime",
];

/// Peer links are exempt from the body limits, so that clients cannot break them. The number of
/// links and the size of their messages have their own limits.
const PEER_LINK: &str = "ensemble.peers.v1.PeerService/Link";

/// One call. It counts as cancelled if it is dropped before its status is known.
pub(crate) struct Call {
    calls: Arc<Calls>,
    kind: MethodKind,
    request: ServedRequest,
    /// When the caller stops waiting, if it has said so.
    deadline: Option<Instant>,
    /// The place of a long-lived call among those of its connection.
    slot: Option<OwnedSemaphorePermit>,
    /// Makes a shutdown wait for this call.
    active: Option<ActiveCall>,
}

impl Calls {
    pub(crate) fn new(telemetry: &Arc<Telemetry>, clients: Counter) -> anyhow::Result<Self> {
        let mut known = BTreeMap::new();
        let mut counts = Vec::new();
        for descriptors in [proto::DESCRIPTORS, tonic_health::pb::FILE_DESCRIPTOR_SET] {
            let set = prost_types::FileDescriptorSet::decode(descriptors)
                .context("reading our own descriptors")?;
            for file in &set.file {
                for service in &file.service {
                    let name = match file.package() {
                        "" => service.name().to_owned(),
                        package => format!("{package}.{}", service.name()),
                    };
                    let untraced = UNTRACED_SERVICES.contains(&&*name);
                    known.extend(service.method.iter().map(|method| {
                        let is_streaming = method.client_streaming();
                        let is_long_lived = is_streaming || method.server_streaming();
                        let path = format!("{name}/{}", method.name());
                        let is_peer_link = path == PEER_LINK;
                        let is_request = !is_long_lived || STREAMED_REQUESTS.contains(&&*path);
                        let kind = MethodKind {
                            is_streaming,
                            is_long_lived,
                            starts_trace: !untraced && is_request,
                            is_peer_link,
                            is_monitoring: untraced,
                            position: (!untraced && !is_peer_link).then_some(counts.len()),
                        };
                        counts.push(CallCounts::new(&name, method));
                        (path.into(), kind)
                    }));
                }
            }
        }
        let counts = counts.into();
        call_counts::export(&telemetry.meter(), &counts);
        let requests = Requests::new(telemetry, "grpc");
        let other = "_OTHER".into();
        let unsent = BufferPool::new(UNSENT_LIMIT);
        Ok(Self { known, other, requests, counts, clients, buffers: BufferPool::default(), unsent })
    }

    /// Unknown methods share one label, because the number of labels must be bounded.
    pub(crate) fn begin<B>(
        self: &Arc<Self>,
        request: &Request<B>,
        connection: &RequestRate,
        active: &ActiveCalls,
    ) -> Call {
        let known = self.known.get_key_value(request.uri().path().trim_start_matches('/'));
        // A client such as a gRPC GUI keeps its reflection stream open between requests.
        let is_reflection = request.uri().path().starts_with("/grpc.reflection.");
        let unknown = MethodKind {
            is_streaming: is_reflection,
            is_long_lived: is_reflection,
            ..MethodKind::default()
        };
        let (method, kind) = known.unwrap_or((&self.other, &unknown));
        if let Some(position) = kind.position {
            self.counts[position].count_start();
        }
        let mut served = self.requests.start(method.clone());
        let parent = Span::from_headers(request.headers());
        if kind.starts_trace || (known.is_some() && parent.is_sampled()) {
            served = served.traced(parent, connection);
        }
        if kind.is_peer_link {
            served.discard();
        }
        // Health watches, reflection and streamed requests last until their clients close them, so
        // a shutdown waits for them only while messages flow.
        let is_open_ended =
            request.uri().path().starts_with("/grpc.") || (kind.is_streaming && kind.starts_trace);
        let active = (!is_open_ended).then(|| active.begin());
        Call {
            calls: self.clone(),
            kind: *kind,
            request: served,
            deadline: None,
            slot: None,
            active,
        }
    }
}

impl Call {
    /// The request is passed on before the future starts. That keeps the future small, which is
    /// copied several times on the way into its task.
    /// `slots` limits the connection's long-lived calls, and `unsent` its unsent responses.
    pub(crate) fn handle(
        mut self,
        routes: &Routes,
        slots: &Arc<Semaphore>,
        unsent: BufferPool,
        mut request: Request<Incoming>,
    ) -> ResponseFuture {
        if self.kind.is_long_lived {
            let Ok(slot) = slots.clone().try_acquire_owned() else {
                let reason =
                    "this connection has too many streams; close some, or open another connection";
                let response = Status::resource_exhausted(reason).into_http();
                return Box::pin(std::future::ready(self.record_response(response)));
            };
            self.slot = Some(slot);
        }
        let deadline = time_left_in_headers(request.headers());
        self.deadline = deadline.and_then(|left| Instant::now().checked_add(left));
        let is_gzip = !self.kind.is_peer_link && gzip::take_encoding(request.headers_mut());
        let request = request.map(|body| {
            if self.kind.is_peer_link {
                return Body::new(body);
            }
            let body = LimitedBody::new(body, self.kind.is_streaming, &self.calls.buffers);
            let active = self.active.as_ref().filter(|_| !self.kind.is_streaming);
            let body = WatchedBody::request(body, active);
            let clients = self.kind.position.map(|_| self.calls.clients.clone());
            let body = body.map_frame(move |frame| {
                if let Some((clients, bytes)) = clients.as_ref().zip(frame.data_ref()) {
                    clients.count_received(bytes.len());
                }
                frame
            });
            if is_gzip {
                // The decompressed messages need memory too.
                Body::new(LimitedBody::new(DecompressedBody::new(body), true, &self.calls.buffers))
            } else {
                Body::new(body)
            }
        });
        let handling = self.request.scope(routes.handle(request));
        Box::pin(async move {
            let mut response = match deadline {
                None => handling.await,
                Some(left) => {
                    let expired = || Status::deadline_exceeded("the request's deadline has passed");
                    tokio::time::timeout(left + DEADLINE_MARGIN, handling)
                        .await
                        .unwrap_or_else(|_| expired().into_http())
                }
            };
            if let Some(RejectableBytes(bytes)) = response.extensions_mut().remove() {
                let mut memory = [unsent.reservation(), self.calls.unsent.reservation()];
                if !memory.iter_mut().all(|reservation| reservation.grow_to(bytes)) {
                    let reason = "too many large responses are waiting to be read; retry shortly";
                    return self.record_response(exhausted(reason, RETRY_DELAY).into_http());
                }
                response = response.map(|body| holding(body, Arc::new(memory)));
            }
            if let Some(LargeResponse(memory)) = response.extensions_mut().remove() {
                let encoding = encode_on_another_thread(response.map(|body| holding(body, memory)));
                response = Box::pin(encoding).await;
            }
            self.record_response(response)
        })
    }

    /// Records the gRPC status: at once if it is in the headers, otherwise with the trailers.
    pub(crate) fn record_response(mut self, response: Response<Body>) -> Response<Body> {
        let kind = response.headers().get("content-type").map(|kind| kind.as_bytes());
        if !kind.is_some_and(|kind| kind.starts_with(b"application/grpc")) {
            // This is not a gRPC response.
            self.count_end(Code::Unknown);
            self.request.discard();
            return response;
        }
        if self.record_status(response.headers()) {
            return response;
        }
        response.map(|mut body| {
            let is_streamed_request = self.kind.is_long_lived && self.kind.starts_trace;
            if is_streamed_request && self.request.context().is_sampled() {
                body = traced(body, self.request.span(), self.request.context().clone());
            }
            let body = WatchedBody::response(body, self.active.as_ref());
            Body::new(body.map_frame(move |frame| {
                if let Some(trailers) = frame.trailers_ref() {
                    self.record_status(trailers);
                } else if let Some(bytes) = self.kind.position.and(frame.data_ref()) {
                    self.calls.clients.count_sent(bytes.len());
                }
                frame
            }))
        })
    }

    /// Records the status if the headers contain one. Returns whether they do.
    fn record_status(&mut self, headers: &HeaderMap) -> bool {
        let Some(Outcome { code, failure }) = Outcome::from_headers(headers) else { return false };
        self.count_end(if failure.is_some() { code } else { Code::Ok });
        // The console also polls a process that is still starting, and can't be observed yet.
        let failure = failure.filter(|_| is_server_error(code) && !self.kind.is_monitoring);
        self.request.end(code_name(code), failure.as_ref().map(|reason| reason as _));
        true
    }

    fn count_end(&mut self, code: Code) {
        if let Some(position) = self.kind.position.take() {
            self.calls.counts[position].count_end(code);
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.count_end(Code::Cancelled);
        // A client cancels both a call that has taken too long and one that it no longer needs,
        // such as a watch. Only the first is an error.
        if self.deadline.is_some_and(|deadline| deadline <= Instant::now() + DEADLINE_MARGIN) {
            let reason = "the client stopped waiting at its deadline";
            self.request.end(code_name(Code::DeadlineExceeded), Some(&reason));
        } else {
            self.request.end(code_name(Code::Cancelled), None);
        }
    }
}

/// Wraps the body of a streamed response. Its handler has already returned and does its work
/// whenever the stream is polled, so each poll needs the request's span.
fn traced(mut body: Body, span: tracing::Span, context: Span) -> Body {
    Body::new(StreamBody::new(poll_fn(move |task| {
        let _entered = context.enter();
        span.in_scope(|| Pin::new(&mut body).poll_frame(task))
    })))
}

/// Ties `memory` to the encoded bytes, which HTTP/2 buffers after it has dropped their body.
fn holding(body: Body, memory: Arc<dyn Send + Sync>) -> Body {
    struct Reserved {
        bytes: Bytes,
        _memory: Arc<dyn Send + Sync>,
    }
    impl AsRef<[u8]> for Reserved {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }
    let attach = move |bytes| Bytes::from_owner(Reserved { bytes, _memory: memory.clone() });
    Body::new(body.map_frame(move |frame| frame.map_data(&attach)))
}

async fn encode_on_another_thread(response: Response<Body>) -> Response<Body> {
    let (head, body) = response.into_parts();
    let runtime = tokio::runtime::Handle::current();
    match tokio::task::spawn_blocking(move || runtime.block_on(body.collect())).await {
        Ok(Ok(encoded)) => Response::from_parts(head, Body::new(encoded)),
        Ok(Err(_)) | Err(_) => Status::internal("the response cannot be encoded").into_http(),
    }
}
