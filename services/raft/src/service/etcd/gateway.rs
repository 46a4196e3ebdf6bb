//! etcd's JSON gateway, which offers each API call as an HTTP POST for clients without gRPC, such
//! as Patroni and curl.
//!
//! Messages use protobuf's JSON mapping, with bytes in base64. A streaming call reads all its
//! requests from the body first, and then sends one line for each response. Requests that could
//! have come from a web page are rejected, because any site could otherwise write to a store on
//! loopback.

pub(in crate::service) mod fuzz;

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::LazyLock;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, StatusCode, Uri, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodRouter, get, post};
use chassis::LargeResponse;
use chassis::telemetry::record_http_requests;
use prost::Message;
use prost_reflect::prost_types::FileDescriptorSet;
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, MessageDescriptor, MethodDescriptor,
    SerializeOptions,
};
use proto::etcdserverpb::auth_server::Auth;
use proto::etcdserverpb::cluster_server::Cluster;
use proto::etcdserverpb::kv_server::Kv;
use proto::etcdserverpb::lease_server::Lease;
use proto::etcdserverpb::maintenance_server::Maintenance;
use proto::etcdserverpb::{SnapshotRequest, SnapshotResponse};
use proto::v3electionpb::LeaderRequest;
use proto::v3electionpb::election_server::Election;
use proto::v3lockpb::lock_server::Lock;
use serde_json::json;
use serde_json::value::RawValue;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::metadata::MetadataMap;
use tonic::{Code, Extensions, Status};

use super::budget::EncodingCost;
use super::{VERSION, left_out};
use crate::service::Service;

/// The current path prefix, followed by the ones from etcd 3.3 and 3.2.
const PREFIXES: [&str; 3] = ["/v3", "/v3beta", "/v3alpha"];
/// The maximum size of a request body, in bytes.
const BODY_LIMIT: usize = 4 << 20;
/// The maximum number of requests in the body of a streaming call.
const REQUESTS_LIMIT: usize = 10_000;
/// A header with this prefix becomes gRPC metadata.
const METADATA_PREFIX: &str = "grpc-metadata-";
/// The conversion copies a response twice, and Base64 makes it longer.
const JSON_COST: EncodingCost = EncodingCost(3);
const JSON: [(HeaderName, &str); 1] = [(header::CONTENT_TYPE, "application/json")];

/// The descriptors of etcd's API. Most nodes never need them.
static DESCRIPTORS: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let mut set = FileDescriptorSet::decode(proto::DESCRIPTORS).expect("compiled by the build");
    let packages = ["etcdserverpb", "mvccpb", "v3electionpb", "v3lockpb"];
    set.file.retain(|file| packages.contains(&file.package()));
    set.file.iter_mut().for_each(|file| file.source_code_info = None);
    DescriptorPool::from_file_descriptor_set(set).expect("etcd's files import no others")
});

/// `/version`, and the calls under `/v3`.
pub(in crate::service) fn routes(service: Service) -> Router {
    macro_rules! unary {
        ($name:literal, $call:path) => {
            unary_route(&service, $name, |node, request| {
                Box::pin(async move { Ok($call(&node, typed(request)?).await?.map(erased)) })
            })
        };
    }
    let watch = streaming_route(&service, "Watch", |service, metadata, requests| {
        service.watch_stream(metadata, tokio_stream::iter(requests).map(Ok))
    });
    let keep_alive = streaming_route(&service, "LeaseKeepAlive", |service, metadata, requests| {
        service.keep_alive_stream(metadata, tokio_stream::iter(requests).map(Ok))
    });
    let observe = streaming_route(&service, "Observe", |service, metadata, mut requests| {
        let LeaderRequest { name } = requests.pop().unwrap_or_default();
        service.observe_stream(metadata, name)
    });
    let revoke = unary!("LeaseRevoke", Lease::lease_revoke);
    let time_to_live = unary!("LeaseTimeToLive", Lease::lease_time_to_live);
    let leases = unary!("LeaseLeases", Lease::lease_leases);
    let calls = Router::new()
        .route("/kv/range", unary!("Range", Kv::range))
        .route("/kv/put", unary!("Put", Kv::put))
        .route("/kv/deleterange", unary!("DeleteRange", Kv::delete_range))
        .route("/kv/txn", unary!("Txn", Kv::txn))
        .route("/kv/compaction", unary!("Compact", Kv::compact))
        .route("/kv/lease/revoke", revoke.clone())
        .route("/kv/lease/timetolive", time_to_live.clone())
        .route("/kv/lease/leases", leases.clone())
        .route("/watch", watch)
        .route("/lease/grant", unary!("LeaseGrant", Lease::lease_grant))
        .route("/lease/revoke", revoke)
        .route("/lease/keepalive", keep_alive)
        .route("/lease/timetolive", time_to_live)
        .route("/lease/leases", leases)
        .route("/lock/lock", unary!("Lock", Lock::lock))
        .route("/lock/unlock", unary!("Unlock", Lock::unlock))
        .route("/election/campaign", unary!("Campaign", Election::campaign))
        .route("/election/proclaim", unary!("Proclaim", Election::proclaim))
        .route("/election/leader", unary!("Leader", Election::leader))
        .route("/election/observe", observe)
        .route("/election/resign", unary!("Resign", Election::resign))
        .route("/auth/status", unary!("AuthStatus", Auth::auth_status))
        .route("/auth/disable", unary!("AuthDisable", Auth::auth_disable))
        .route("/auth/user/list", unary!("UserList", Auth::user_list))
        .route("/auth/role/list", unary!("RoleList", Auth::role_list))
        .route("/{*other}", post(async |uri: Uri| error_response(&left_out::error(uri.path()))))
        .route("/cluster/member/add", unary!("MemberAdd", Cluster::member_add))
        .route("/cluster/member/remove", unary!("MemberRemove", Cluster::member_remove))
        .route("/cluster/member/update", unary!("MemberUpdate", Cluster::member_update))
        .route("/cluster/member/promote", unary!("MemberPromote", Cluster::member_promote))
        .route("/cluster/member/list", unary!("MemberList", Cluster::member_list))
        .route("/maintenance/hash", unary!("Hash", Maintenance::hash))
        .route("/maintenance/hashkv", unary!("HashKV", Maintenance::hash_kv))
        .route("/maintenance/snapshot", streaming_route(&service, "Snapshot", snapshot))
        .route("/maintenance/transfer-leadership", unary!("MoveLeader", Maintenance::move_leader))
        .route("/maintenance/alarm", unary!("Alarm", Maintenance::alarm))
        .route("/maintenance/status", unary!("Status", Maintenance::status))
        .route("/maintenance/defragment", unary!("Defragment", Maintenance::defragment))
        .route_layer(middleware::from_fn(reject_browsers));
    let calls = record_http_requests(calls, &service.0.telemetry);
    let version = json!({ "etcdserver": VERSION, "etcdcluster": "3.5.0" }).to_string();
    let routes = Router::new().route("/version", get((JSON, version)));
    PREFIXES.into_iter().fold(routes, |routes, prefix| routes.nest(prefix, calls.clone()))
}

fn snapshot(
    service: &Service,
    metadata: &MetadataMap,
    mut requests: Vec<SnapshotRequest>,
) -> ReceiverStream<Result<SnapshotResponse, Status>> {
    let service = service.clone();
    let message = requests.pop().unwrap_or_default();
    let request = tonic::Request::from_parts(metadata.clone(), Extensions::new(), message);
    let (sender, receiver) = tokio::sync::mpsc::channel(1);
    tokio::spawn(async move {
        let mut parts = match service.snapshot(request).await {
            Ok(response) => response.into_inner(),
            Err(status) => Box::pin(tokio_stream::once(Err(status))),
        };
        while let Some(part) = parts.next().await
            && sender.send(part).await.is_ok()
        {}
    });
    ReceiverStream::new(receiver)
}

/// Browsers add `Origin` to every POST. Old ones omit it for forms, but a form can send JSON only
/// as `text/plain`.
async fn reject_browsers(request: Request, next: Next) -> Response {
    let kind = request.headers().get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    let is_text = kind.is_some_and(|kind| kind.to_ascii_lowercase().starts_with("text/plain"));
    if is_text || request.headers().contains_key(header::ORIGIN) {
        return error_response(&Status::permission_denied(
            "web pages may not call the store; send application/json without an Origin header",
        ));
    }
    next.run(request).await
}

/// A unary method without its message types, so that [`unary_route`] is compiled once, rather than
/// for each of thirty methods.
type UnaryMethod = fn(Service, tonic::Request<DynamicMessage>) -> UnaryCall;
type UnaryCall = Pin<Box<dyn Future<Output = Result<tonic::Response<ToJson>, Status>> + Send>>;
/// A response, which converts itself to JSON when it is given its descriptor.
type ToJson = Box<dyn FnOnce(MessageDescriptor) -> String + Send>;

fn typed<I: Message + Default>(
    request: tonic::Request<DynamicMessage>,
) -> Result<tonic::Request<I>, Status> {
    let (metadata, extensions, message) = request.into_parts();
    Ok(tonic::Request::from_parts(metadata, extensions, transcode(message)?))
}

fn erased(response: impl Message + 'static) -> ToJson {
    Box::new(move |descriptor| to_json(&response, descriptor))
}

fn unary_route(service: &Service, name: &'static str, call: UnaryMethod) -> MethodRouter {
    let service = service.clone();
    post(move |request: Request| async move {
        let response = async {
            let method = method(name);
            let (metadata, mut requests) = read(request, &method, 1, Ok).await?;
            let message = requests.pop().unwrap_or_else(|| DynamicMessage::new(method.input()));
            let mut request = tonic::Request::from_parts(metadata, Extensions::new(), message);
            request.extensions_mut().insert(JSON_COST);
            let (_, to_json, extensions) = call(service, request).await?.into_parts();
            let is_large = extensions.get::<LargeResponse>().is_some();
            let convert = move || (extensions, JSON, to_json(method.output()));
            if !is_large {
                return Ok(convert());
            }
            let converted = tokio::task::spawn_blocking(convert).await;
            converted.map_err(|_| Status::internal("the response cannot be encoded"))
        };
        match response.await {
            Ok(response) => response.into_response(),
            Err(status) => error_response(&status),
        }
    })
}

fn streaming_route<I, O, S>(
    service: &Service,
    name: &'static str,
    call: fn(&Service, &MetadataMap, Vec<I>) -> S,
) -> MethodRouter
where
    I: Message + Default + 'static,
    O: Message + 'static,
    S: Stream<Item = Result<O, Status>> + Send + Unpin + 'static,
{
    let service = service.clone();
    post(move |request: Request| async move {
        let method = method(name);
        let mut responses = match read(request, &method, REQUESTS_LIMIT, transcode).await {
            Ok((metadata, requests)) => call(&service, &metadata, requests),
            Err(status) => return error_response(&status),
        };
        // The first response decides the HTTP status.
        let first = responses.next().await;
        if let Some(Err(status)) = &first {
            return error_response(status);
        }
        let lines = tokio_stream::iter(first).chain(responses).map(move |response| {
            Ok::<_, Infallible>(match response {
                Ok(response) => format!("{{\"result\":{}}}\n", to_json(&response, method.output())),
                Err(status) => error_line(&status),
            })
        });
        (JSON, Body::from_stream(lines)).into_response()
    })
}

/// The names of etcd's methods are unique across its services.
fn method(name: &str) -> MethodDescriptor {
    let mut services = DESCRIPTORS.services();
    let found = services.find_map(|service| service.methods().find(|method| method.name() == name));
    found.expect("a route names a method of etcd.proto")
}

/// Returns the metadata of a request, and the 1 to `limit` messages in its body.
async fn read<I>(
    request: Request,
    method: &MethodDescriptor,
    limit: usize,
    convert: fn(DynamicMessage) -> Result<I, Status>,
) -> Result<(MetadataMap, Vec<I>), Status> {
    let (head, body) = request.into_parts();
    let body = read_body(body).await?;
    Ok((metadata(&head.headers), parse(&body, method, limit, convert)?))
}

fn parse<I>(
    body: &[u8],
    method: &MethodDescriptor,
    limit: usize,
    convert: fn(DynamicMessage) -> Result<I, Status>,
) -> Result<Vec<I>, Status> {
    let malformed = |error: &dyn std::error::Error| Status::invalid_argument(error.to_string());
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let text = if body.trim_ascii().is_empty() { b"{}" } else { body };
    let mut messages = Vec::new();
    for object in serde_json::Deserializer::from_slice(text).into_iter::<&RawValue>() {
        let object = object.map_err(|error| malformed(&error))?;
        if messages.len() == limit {
            let message = format!("unexpected data in the body; send at most {limit} JSON objects");
            return Err(Status::invalid_argument(message));
        }
        let parsed = DynamicMessage::deserialize_with_options(method.input(), object, &options);
        messages.push(convert(parsed.map_err(|error| malformed(&error))?)?);
    }
    Ok(messages)
}

fn transcode<I: Message + Default>(message: DynamicMessage) -> Result<I, Status> {
    message.transcode_to().map_err(|error| Status::invalid_argument(error.to_string()))
}

async fn read_body(body: Body) -> Result<Bytes, Status> {
    let mut chunks = body.into_data_stream();
    let mut bytes = Vec::new();
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(|error| Status::from_error(error.into_inner()))?;
        if BODY_LIMIT < bytes.len() + chunk.len() {
            return Err(Status::invalid_argument("etcdserver: request is too large"));
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes.into())
}

fn metadata(headers: &HeaderMap) -> MetadataMap {
    let entries = headers.iter().filter_map(|(name, value)| {
        let name = HeaderName::try_from(name.as_str().strip_prefix(METADATA_PREFIX)?).ok()?;
        Some((name, value.clone()))
    });
    MetadataMap::from_headers(entries.collect())
}

fn to_json(message: &impl Message, descriptor: MessageDescriptor) -> String {
    let mut dynamic = DynamicMessage::new(descriptor);
    dynamic.transcode_from(message).expect("the descriptor is that of the message");
    let mut serializer = serde_json::Serializer::new(Vec::new());
    let options = SerializeOptions::new().use_proto_field_name(true);
    dynamic.serialize_with_options(&mut serializer, &options).expect("writes to memory");
    String::from_utf8(serializer.into_inner()).expect("JSON is UTF-8")
}

fn error_response(status: &Status) -> Response {
    let code = status.code() as i32;
    let message = status.message();
    let body = json!({ "error": message, "code": code, "message": message });
    let mut response = (http_status(status.code()), JSON, body.to_string()).into_response();
    // A removed node closes the connection.
    let connection = status.metadata().as_ref().get(header::CONNECTION);
    response.headers_mut().extend(connection.map(|value| (header::CONNECTION, value.clone())));
    response
}

/// The last line of a stream that fails. It has the fields of both versions of grpc-gateway.
fn error_line(status: &Status) -> String {
    let code = status.code() as i32;
    let http_code = http_status(status.code()).as_u16();
    let message = status.message();
    let error =
        json!({ "code": code, "grpc_code": code, "http_code": http_code, "message": message });
    format!("{}\n", json!({ "error": error }))
}

/// Maps a gRPC code to an HTTP status, as grpc-gateway does.
fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
