//! The page's HTTP interface: its files, the event stream, the history, commands and faults.

mod cluster_command;
mod control;
mod example_traffic;
mod files;
mod idempotency;
mod run;
mod session;
mod stream;
mod traces;

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{DefaultBodyLimit, Query, State};
use axum::http::{StatusCode, header};
use axum::middleware;
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::{get, post};
use chassis::client::channel::Connector;
use chassis::{Chassis, Environment, Shutdown};
use command::Cache;
use command::watch::now;
use page::{Hosts, json_response, reject};
use prost::Message as _;
use proto::ensemble::observe::v1::LogLevel;
use serde::Deserialize;
use tokio::sync::{Semaphore, watch};

pub(crate) use self::example_traffic::spawn_senders;
pub(crate) use self::session::{Login, Session};
use crate::state::ClusterState;
use crate::traces::{Batch, Receiver, Stats, Traces};

/// The maximum size of a request, in bytes. A 1 MiB value can need this much as JSON.
const BODY_LIMIT: usize = 8 << 20;
/// The maximum size of a login request, in bytes.
const LOGIN_LIMIT: usize = 4 << 10;
/// The maximum number of viewers, which leaves some connections for spans and for the page.
const VIEWERS_LIMIT: usize = 2_048;
const COMMANDS_LIMIT: usize = 32;
/// How long a command waits for others to finish.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(2);

/// The state that all requests share.
#[derive(Clone)]
pub(crate) struct Console(Arc<Shared>);

struct Shared {
    connector: Connector,
    /// Commands read the systems' tokens from here.
    environment: Environment,
    /// Clients that commands reuse.
    cache: Cache,
    session: Session,
    /// The directory of the supervisor's control socket, under `ensemble up`.
    supervisor: Option<PathBuf>,
    state: Mutex<ClusterState>,
    traces: Arc<Mutex<Traces>>,
    /// Notifies viewers of a new frame.
    frames: watch::Sender<()>,
    viewers: Arc<Semaphore>,
    commands: Arc<Semaphore>,
    shutdown: Shutdown,
}

impl Console {
    pub(crate) fn new(
        chassis: &Chassis,
        session: Session,
        history_bytes: usize,
        supervisor: Option<PathBuf>,
    ) -> Self {
        let mut state = ClusterState::new(history_bytes);
        state.supervised = supervisor.is_some();
        Self(Arc::new(Shared {
            connector: chassis.connector.clone(),
            environment: chassis.environment.clone(),
            cache: Cache::default(),
            session,
            supervisor,
            state: Mutex::new(state),
            traces: Arc::default(),
            frames: watch::Sender::new(()),
            viewers: Arc::new(Semaphore::new(VIEWERS_LIMIT)),
            commands: Arc::new(Semaphore::new(COMMANDS_LIMIT)),
            shutdown: chassis.shutdown.clone(),
        }))
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, ClusterState> {
        self.0.state.lock().expect("the lock is not poisoned")
    }

    fn traces(&self) -> MutexGuard<'_, Traces> {
        self.0.traces.lock().expect("the lock is not poisoned")
    }

    pub(crate) fn receiver(&self) -> Receiver {
        Receiver::new(self.0.traces.clone())
    }

    /// Stores a batch of spans that a process has sent to its observers.
    pub(crate) fn add_spans(&self, encoded: Bytes) {
        if let Err(error) = Batch::decode(encoded).and_then(|batch| self.traces().add(&batch)) {
            tracing::debug!(%error, "a process has sent malformed spans");
        }
    }

    fn stats(&self) -> Stats {
        self.traces().stats()
    }

    /// Creates a frame of the latest changes, and notifies the viewers.
    pub(crate) fn publish_frame(&self) {
        let spans = self.stats();
        let frame = self.state().frame(now(), Some(spans));
        if frame.is_some() {
            self.0.frames.send_replace(());
        }
    }
}

/// The simulations of the catalog, each with its drawing and its chapter.
pub fn simulations() -> Vec<simulator_ui::Entry> {
    let entries = catalog::simulations().map(|simulation| simulator_ui::Entry {
        simulation,
        drawing: catalog::drawing(simulation.system),
        chapter: chapter(simulation.directory),
    });
    entries.collect()
}

/// The chapter in a directory of `services`, as its row in the course's table describes it.
fn chapter(directory: &str) -> Option<simulator_ui::Chapter> {
    let link = format!("](../services/{directory}/README.md) | ");
    let course = include_str!("../../../docs/course.md");
    let (title, cells) =
        course.lines().find_map(|row| row.strip_prefix("| [")?.split_once(&link))?;
    let (teaches, _) = cells.split_once(" |")?;
    Some(simulator_ui::Chapter { title, teaches, text: catalog::chapter(directory)? })
}

/// Returns all routes. The page's files and the login routes don't need a token.
pub(crate) fn pages(console: &Console) -> Router {
    let reason =
        "without CONSOLE_TOKEN the console accepts only requests to localhost or 127.0.0.1";
    let has_token = console.0.session.login == Login::Everybody;
    let hosts = if has_token { Hosts::Any } else { Hosts::Loopback { reason } };
    let simulations = simulations();
    let guarded = Router::new()
        .route("/events", get(stream::events))
        .route("/history", get(history))
        .route("/logs", get(logs))
        .route("/faults", post(control::inject_fault))
        .route("/control", post(control::control))
        .route("/run", post(run::run))
        .route("/traffic", post(example_traffic::switch))
        .route("/systems", get(run::systems))
        .route("/traces", get(traces::list))
        .route("/traces/{id}", get(traces::get))
        .route("/traces.otlp", get(traces::download))
        .merge(simulator_ui::api(&simulations))
        .route_layer(middleware::from_fn_with_state(<_>::default(), idempotency::reject_repeated))
        .route_layer(middleware::from_fn_with_state(console.clone(), session::require_session));
    let routes = Router::new()
        .merge(files::routes())
        .merge(simulator_ui::page_files(&simulations))
        .route("/simulate/", get(async || Redirect::temporary("../#/lessons")))
        .route("/session", get(session::session))
        .route("/login", post(session::login).layer(DefaultBodyLimit::max(LOGIN_LIMIT)))
        .merge(guarded)
        .layer(DefaultBodyLimit::max(BODY_LIMIT));
    page::protect(routes, hosts).with_state(console.clone())
}

#[derive(Debug, Deserialize)]
struct TimeRange {
    from: Option<u64>,
    to: Option<u64>,
}

async fn history(State(console): State<Console>, Query(range): Query<TimeRange>) -> Response {
    let from = range.from.unwrap_or(0);
    let to = range.to.unwrap_or(u64::MAX);
    let history = console.state().history(from, to);
    match history {
        Some(pieces) => {
            let pieces = pieces.into_iter().map(Ok::<_, Infallible>);
            let body = Body::from_stream(tokio_stream::iter(pieces));
            ([(header::CONTENT_TYPE, "application/json")], body).into_response()
        }
        None => reject(StatusCode::NOT_FOUND, "there is no history yet"),
    }
}

#[derive(Debug, Deserialize)]
struct LogQuery {
    node: String,
    /// The least severe level; all if unset.
    level: Option<String>,
    /// Only lines after this number are returned.
    after: Option<u64>,
}

/// `GET /logs`: the last log lines of a node.
async fn logs(State(console): State<Console>, Query(query): Query<LogQuery>) -> Response {
    let LogQuery { node, level, after } = query;
    let level = level.filter(|level| !level.is_empty()).unwrap_or_else(|| "trace".to_owned());
    let name = format!("LOG_LEVEL_{}", level.to_uppercase());
    let Some(min_level) = LogLevel::from_str_name(&name) else {
        let reason = format!("unknown level '{level}': expected error, warn, info, debug or trace");
        return reject(StatusCode::BAD_REQUEST, &reason);
    };
    match console.state().log(&node, min_level, after.unwrap_or(0)) {
        Some(lines) => json_response(&lines),
        None => reject(StatusCode::NOT_FOUND, &format!("unknown node '{node}'")),
    }
}
