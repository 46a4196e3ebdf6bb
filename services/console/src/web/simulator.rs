//! The HTTP interface of the simulator. It keeps no state: each request has the whole script.

use std::convert::Infallible;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::StatusCode;
use axum::response::{Redirect, Response};
use axum::routing::{get, post};
use serde::Deserialize;
use serde_json::{Value, json};
use stepper::Simulation;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::local::serve_page;
use super::{Json, json_response, reject};

/// How many scripts run at once. Each occupies a core.
const SIMULATIONS_LIMIT: usize = 2;
/// How long a script waits for others to finish.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
const BODY_LIMIT: usize = 256 << 10;

pub(super) fn routes<S: Clone + Send + Sync + 'static>() -> Router<S> {
    Router::new()
        .route("/simulations", get(list))
        .route("/simulations/{system}", post(record).layer(DefaultBodyLimit::max(BODY_LIMIT)))
        .with_state(Arc::new(Semaphore::new(SIMULATIONS_LIMIT)))
}

/// Serves the simulator alone, without a login, on a listener on loopback. `/` leads to `system`.
pub async fn serve(listener: TcpListener, system: &'static str) -> Infallible {
    let start = get(async move || Redirect::temporary(&format!("/simulate/{system}")));
    serve_page(listener, routes().route("/", start)).await
}

/// The address of the simulator's page. `choice` is `("lesson", NAME)` or `("run", SCRIPT)`.
pub fn link(server: SocketAddr, system: &str, choice: Option<(&str, &str)>) -> String {
    let mut link = format!("http://{server}/simulate/{system}");
    let Some((name, value)) = choice else { return link };
    link += &format!("#{name}=");
    for byte in value.bytes() {
        match byte {
            b' ' => link.push('+'),
            _ if byte.is_ascii_alphanumeric() || b"-_=;".contains(&byte) => link.push(byte.into()),
            _ => _ = write!(link, "%{byte:02X}"),
        }
    }
    link
}

/// `GET /simulations`: the algorithms with their parameters, bugs and lessons.
async fn list() -> Response {
    let describe = |simulation: &Simulation| {
        let mut description = json!(simulation);
        let bugs = simulation.workload.bugs.iter();
        description["parameters"] = json!(simulation.all_parameters());
        description["bugs"] =
            bugs.map(|it| json!({ "name": it.name, "about": it.about })).collect();
        description["lessons"] = simulation.all_lessons().map(|lesson| json!(lesson)).collect();
        description
    };
    json_response(&catalog::simulations().map(describe).collect::<Value>())
}

#[derive(Deserialize)]
struct RecordRequest {
    script: String,
    /// The index of the first wanted event, and the one after the last.
    from: usize,
    to: usize,
}

/// `POST /simulations/SYSTEM`: some events of a run.
async fn record(
    State(permits): State<Arc<Semaphore>>,
    Path(system): Path<String>,
    Json(RecordRequest { script, from, to }): Json<RecordRequest>,
) -> Response {
    let Some(simulation) = catalog::simulations().find(|it| it.system == system) else {
        let systems = stepper::list(catalog::simulations().map(|it| it.system));
        return reject(StatusCode::NOT_FOUND, &format!("the simulator runs only {systems}"));
    };
    let Ok(Ok(permit)) = timeout(QUEUE_TIMEOUT, permits.acquire_owned()).await else {
        let reason = format!("{SIMULATIONS_LIMIT} other simulations are running; try again");
        return reject(StatusCode::SERVICE_UNAVAILABLE, &reason);
    };
    let work = spawn_blocking(move || {
        // The work continues if the browser closes the connection.
        let _permit = permit;
        match simulation.record(&script, from..to) {
            Ok(recording) => json_response(&recording),
            Err(reason) => reject(StatusCode::UNPROCESSABLE_ENTITY, &reason),
        }
    });
    work.await.expect("a simulation catches its panics")
}
