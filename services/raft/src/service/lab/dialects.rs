//! Students write their own `raft.proto`, because the lab provides none. This module accepts the
//! usual differences, which are the service's name and the type of `Suspend`'s period, and explains
//! the calls that it cannot accept.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Mutex;

use axum::http::{Request, Response};
use chassis::GrpcService;
use prost::Message;
use proto::compat;
use proto::compat::raft_service_server::{RaftServiceServer, SERVICE_NAME};
use proto::ensemble::raft::v1 as pb;
use tonic::Status;
use tonic::body::Body;

use crate::client::LabService;
use crate::service::compat::CompatService;
use crate::service::lock;

const METHODS: [&str; 4] = ["RequestVote", "AppendEntries", "GetLeader", "Suspend"];
/// The most distinct warnings. Their texts depend on what callers send.
const WARNINGS_LIMIT: usize = 32;
/// A gRPC message follows a compression flag and its four-byte length.
const FRAME_HEADER_BYTES: usize = 5;
const SUSPEND_BYTES_LIMIT: usize = 1024;

/// The service of `compat/raft.proto` as a student's program expects it.
pub(in crate::service) struct Dialect {
    name: &'static str,
    server: RaftServiceServer<CompatService>,
}

impl Dialect {
    /// Returns the service under its usual name, and under `name` if that is another one.
    pub(in crate::service) fn all(
        name: &LabService,
        server: RaftServiceServer<CompatService>,
    ) -> impl Iterator<Item = Self> {
        let names = BTreeSet::from([SERVICE_NAME, name.to_string().leak()]);
        names.into_iter().map(move |name| Self { name, server: server.clone() })
    }
}

impl GrpcService for Dialect {
    fn name(&self) -> &'static str {
        self.name
    }

    fn handle(
        &self,
        request: Request<Body>,
    ) -> Pin<Box<dyn Future<Output = Response<Body>> + Send>> {
        let (mut head, mut body) = request.into_parts();
        let path = usual_path(self.name, head.uri.path());
        head.uri = path.parse().expect("it consists of parts of valid paths");
        let server = self.server.clone();
        Box::pin(async move {
            if path.ends_with("/Suspend") {
                body = with_float_period(body).await;
            }
            server.handle(Request::from_parts(head, body)).await
        })
    }
}

/// Converts a `Suspend` request whose period is an integer, as most clients declare it.
async fn with_float_period(body: Body) -> Body {
    let frame = axum::body::to_bytes(axum::body::Body::new(body), SUSPEND_BYTES_LIMIT).await;
    // The server rejects an empty body.
    let mut frame = frame.unwrap_or_default().to_vec();
    let message = frame.get(FRAME_HEADER_BYTES..);
    if let Some(Ok(pb::SuspendRequest { period })) = message.map(Message::decode) {
        let message = compat::SuspendRequest { period: period as f32 }.encode_to_vec();
        frame = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
    }
    Body::new(axum::body::Body::from(frame))
}

/// Translates a path in the service `name` to the one in `compat/raft.proto`. Other paths stay as
/// they are.
pub(crate) fn usual_path(name: &str, path: &str) -> String {
    match split(path) {
        Some((service, method)) if service == name => format!("/{SERVICE_NAME}/{method}"),
        _ => path.to_owned(),
    }
}

fn split(path: &str) -> Option<(&str, &str)> {
    path.strip_prefix('/')?.split_once('/')
}

/// Returns the error for an unknown path that looks like one of the lab's calls, and logs it.
pub(in crate::service) fn explain_unknown_call(path: &str) -> Option<Status> {
    let (service, method) = split(path)?;
    let service = LabService::new(Some(service)).ok()?;
    let letters = method.replace('_', "");
    let expected = METHODS.into_iter().find(|name| name.eq_ignore_ascii_case(&letters))?;
    let call = chassis::excerpt(path);
    let message = if method == expected {
        format!(
            "a lab server or client called {call}, but this node uses another service name; start \
             it with {}={}",
            LabService::VARIABLE,
            chassis::excerpt(service.to_string())
        )
    } else {
        format!(
            "a lab server or client called {call}, but the lab spells that method {expected}; \
             rename it in the caller's raft.proto"
        )
    };
    warn_once(&message);
    Some(Status::unimplemented(message))
}

/// Logs why a lab server cannot take part. Students' servers usually ignore failed calls, so this
/// is the only place where anyone sees the reason. Heartbeats would repeat it 20 times per second.
pub(super) fn warn_once(message: &str) {
    static LOGGED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut logged = lock(&LOGGED);
    if logged.len() < WARNINGS_LIMIT && logged.insert(message.to_owned()) {
        tracing::warn!("{message}");
    }
}
