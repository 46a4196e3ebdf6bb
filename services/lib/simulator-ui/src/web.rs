//! The simulator's HTTP interface. It is stateless: every request carries the whole script.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::{StatusCode, header};
use axum::response::{Html, IntoResponse as _, Redirect, Response};
use axum::routing::{get, post};
use page::{Files, Json, json_response, reject};
use serde_json::{Value, json};
use simulator::{Query, Simulation};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::chapter::{self, Chapter};
use crate::entry::Entry;

/// How many scripts run at once. Each occupies a core.
const SIMULATIONS_LIMIT: usize = 2;
/// How long a script waits for others to finish.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long one script may run.
const COMPUTING_TIMEOUT: Duration = Duration::from_secs(30);
const BODY_LIMIT: usize = 1 << 20;
/// Among this many events, the page chooses the moment to draw on a topic's card.
const PREVIEW_EVENTS: usize = 40;

pub(crate) const FILES: Files = page::files![
    "page":
    "app.js",
    "chapter.html",
    "code.js",
    "contents.css",
    "contents.js",
    "controls.js",
    "diagram.js",
    "drawing.js",
    "editor.js",
    "export.js",
    "index.html",
    "inspector.js",
    "lesson.js",
    "main.js",
    "narration.js",
    "origin.js",
    "parts.js",
    "plain.js",
    "player.js",
    "preview.js",
    "progress.js",
    "recording-page.js",
    "recording.css",
    "recording.js",
    "run.js",
    "setup.js",
    "source.js",
    "style.css",
];

/// The state that all requests share.
struct Server {
    entries: Vec<Entry>,
    permits: Arc<Semaphore>,
}

/// The routes of a standalone simulator, for [`page::serve`]. `/` redirects to the lesson list.
pub fn routes(entries: &[Entry]) -> Router {
    let start = get(async || Redirect::temporary("simulate/"));
    let list = get(async || page::file(FILES, "index.html"));
    page_files(entries).merge(api(entries)).route("/", start).route("/simulate/", list)
}

/// The page at `/simulate/SYSTEM`, its files, the drawings and the chapters. They need no login.
/// The page links to `/` and to a list of all lessons at `/simulate/`, which the caller serves.
pub fn page_files<S: Clone + Send + Sync + 'static>(entries: &[Entry]) -> Router<S> {
    let index = get(async || page::file(FILES, "index.html"));
    let mut routes = page::directory("/simulator", FILES).route("/simulate/{system}", index);
    for Entry { simulation, drawing, .. } in entries {
        routes = routes.merge(page::directory(&format!("/drawing/{}", simulation.system), drawing));
    }
    routes.route("/chapter/{system}", get(read_chapter).with_state(entries.into()))
}

/// The page's API. These routes use CPU time, so a server with a login must protect them.
pub fn api<S: Clone + Send + Sync + 'static>(entries: &[Entry]) -> Router<S> {
    let permits = Arc::new(Semaphore::new(SIMULATIONS_LIMIT));
    Router::new()
        .route("/simulations", get(list))
        .route("/simulations/{system}", post(respond).layer(DefaultBodyLimit::max(BODY_LIMIT)))
        .with_state(Arc::new(Server { entries: entries.to_vec(), permits }))
}

/// The address of the simulator's page. `choice` is `("lesson", NAME)`, `("run", SCRIPT)`, or
/// `("text", LESSON)`.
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

/// The address of a run in the page, which opens at its violation.
pub fn link_to_violation(server: SocketAddr, system: &str, script: &str) -> String {
    link(server, system, Some(("run", script))) + "&at=end"
}

/// `GET /chapter/SYSTEM`: a topic's chapter.
async fn read_chapter(State(entries): State<Arc<[Entry]>>, Path(system): Path<String>) -> Response {
    match Entry::find(&entries, &system).and_then(|entry| chapter::page(entry, &entries)) {
        Some(page) => Html(page).into_response(),
        None => reject(StatusCode::NOT_FOUND, "there is no such chapter"),
    }
}

/// `GET /simulations`: the algorithms with their parameters, bugs, lessons and drawings.
async fn list(State(server): State<Arc<Server>>) -> Response {
    let describe = |Entry { simulation, drawing, chapter }: &Entry| {
        let mut description = simulation.describe();
        description["drawing"] = drawing.iter().map(|(name, _)| *name).collect();
        description["preview"] = preview(simulation);
        if let Some(Chapter { title, teaches, .. }) = chapter {
            description["chapter"] = json!({ "title": title, "teaches": teaches });
        }
        description
    };
    json_response(&server.entries.iter().map(describe).collect::<Value>())
}

/// The [`Query`] for the picture on a topic's card: the beginning of its first lesson.
fn preview(simulation: &Simulation) -> Value {
    let lesson = simulation.all_lessons().next();
    let script = lesson.map_or_else(|| "setup".to_owned(), |lesson| lesson.runs()[0].script());
    json!({ "script": script, "from": 0, "to": PREVIEW_EVENTS })
}

/// `POST /simulations/SYSTEM`: the response to a [`Query`].
async fn respond(
    State(server): State<Arc<Server>>,
    Path(system): Path<String>,
    Json(query): Json<Query>,
) -> Response {
    let Some(Entry { simulation, .. }) = Entry::find(&server.entries, &system) else {
        let systems = simulator::list(server.entries.iter().map(|entry| entry.simulation.system));
        return reject(StatusCode::NOT_FOUND, &format!("the simulator only supports {systems}"));
    };
    let Ok(Ok(permit)) = timeout(QUEUE_TIMEOUT, server.permits.clone().acquire_owned()).await
    else {
        let reason = format!("{SIMULATIONS_LIMIT} other simulations are running; try again later");
        return reject(StatusCode::SERVICE_UNAVAILABLE, &reason);
    };
    let work = spawn_blocking(move || {
        // The work continues if the browser closes the connection.
        let _permit = permit;
        let deadline = Instant::now() + COMPUTING_TIMEOUT;
        match query.respond(simulation, move || deadline <= Instant::now()) {
            Ok(json) => ([(header::CONTENT_TYPE, "application/json")], json).into_response(),
            Err(error) => reject(StatusCode::UNPROCESSABLE_ENTITY, &format!("{error:#}")),
        }
    });
    work.await.expect("a simulation catches its panics")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_files_are_served() {
        page::assert_all_listed(FILES, concat!(env!("CARGO_MANIFEST_DIR"), "/page"));
    }
}
