//! The HTTP interface of `--watch`: a page that shows a running test and injects faults.
//!
//! The page uses the style and the scripts of the console, which serves these routes. The console
//! also rejects requests from other sites.

use std::collections::BTreeSet;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{Html, IntoResponse as _, Response};
use axum::routing::{MethodRouter, get, post};
use serde_json::{Value, json};
use tokio::sync::mpsc::error::TrySendError;

use crate::live::{Command, Live, View};
use crate::options::LATENCY_LIMIT_MS;

/// The most messages in one response. The page animates only a sample of them.
const MESSAGES_LIMIT: usize = 300;
/// A report is one file: it runs its inline script, and loads and sends nothing.
const REPORT_POLICY: &str = "default-src 'none'; script-src 'unsafe-inline'; \
                             style-src 'unsafe-inline'; form-action 'none'; base-uri 'none'; \
                             frame-ancestors 'none'";

/// The page of a running test at `/`, and its report at `/report` when the test is over.
pub fn routes(live: Live) -> Router {
    Router::new()
        .route("/", file("text/html", include_str!("../page/index.html")))
        .route("/watch/style.css", file("text/css", include_str!("../page/style.css")))
        .route("/watch/main.js", file("text/javascript", include_str!("../page/main.js")))
        .route("/watch/stage.js", file("text/javascript", include_str!("../page/stage.js")))
        .route("/state/{after}", get(state))
        .route("/logs/{node}", get(log))
        .route("/commands", post(command))
        .route("/report", get(report))
        .with_state(live)
}

/// A finished report at `/`.
pub fn report_routes(html: String) -> Router {
    let html = Bytes::from(html);
    Router::new().route("/", get(async move || report_response(html)))
}

fn file(media_type: &'static str, text: &'static str) -> MethodRouter<Live> {
    get(async move || ([(header::CONTENT_TYPE, format!("{media_type}; charset=utf-8"))], text))
}

/// `GET /state/NUMBER`: the view, the verdict, and the last messages after that number.
async fn state(State(live): State<Live>, Path(after): Path<u64>) -> Response {
    let state = live.state();
    let first_new = state.messages.partition_point(|(number, _)| *number <= after);
    let first = first_new.max(state.messages.len().saturating_sub(MESSAGES_LIMIT));
    json_response(&json!({
        "workload": state.workload,
        "view": state.view,
        "messages": state.messages.range(first..).collect::<Vec<_>>(),
        "verdict": state.result.as_ref().map(|(verdict, _)| verdict),
    }))
}

/// `GET /logs/NODE`: the last lines of the log of a node.
async fn log(State(live): State<Live>, Path(node): Path<String>) -> Response {
    let state = live.state();
    let Some(index) = state.view.nodes.iter().position(|(name, _)| *name == node) else {
        return reject(StatusCode::NOT_FOUND, &format!("there is no node {node}"));
    };
    json_response(&json!(state.logs.get(index).map_or(&[][..], Vec::as_slice)))
}

/// `POST /commands`: passes a [`Command`] to the test.
async fn command(State(live): State<Live>, headers: HeaderMap, body: Bytes) -> Response {
    // The forms of other sites cannot send this content type.
    let content_type = headers.get(header::CONTENT_TYPE);
    if !content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/json")) {
        return reject(StatusCode::UNSUPPORTED_MEDIA_TYPE, "use content-type: application/json");
    }
    let command = match serde_json::from_slice(&body) {
        Ok(command) => command,
        Err(error) => {
            return reject(StatusCode::BAD_REQUEST, &format!("malformed command: {error}"));
        }
    };
    if let Err(reason) = validate(&command, &live.state().view) {
        return reject(StatusCode::UNPROCESSABLE_ENTITY, &reason);
    }
    match live.commands.try_send(command) {
        Ok(()) => json_response(&json!({ "ok": true })),
        Err(TrySendError::Closed(_)) => reject(StatusCode::CONFLICT, "the test is over"),
        Err(TrySendError::Full(_)) => {
            reject(StatusCode::TOO_MANY_REQUESTS, "earlier commands are waiting; try again")
        }
    }
}

fn validate(command: &Command, view: &View) -> Result<(), String> {
    match command {
        Command::Partition { nodes, .. } => {
            let all: BTreeSet<_> = view.nodes.iter().map(|(name, _)| name).collect();
            let side: BTreeSet<_> = nodes.iter().collect();
            if let Some(unknown) = side.difference(&all).next() {
                Err(format!("there is no node {unknown}"))
            } else if side.is_empty() || side == all {
                Err("a partition needs a node on each side; select some nodes, not all".to_owned())
            } else {
                Ok(())
            }
        }
        Command::Latency { milliseconds } if *milliseconds > LATENCY_LIMIT_MS => {
            Err(format!("the latency is at most {LATENCY_LIMIT_MS} ms"))
        }
        Command::Latency { .. } | Command::Heal | Command::Finish => Ok(()),
    }
}

/// `GET /report`: the report of the finished test.
async fn report(State(live): State<Live>) -> Response {
    match &live.state().result {
        Some((_, html)) => report_response(html.clone().into()),
        None => reject(StatusCode::NOT_FOUND, "there is no report until the test is over"),
    }
}

fn report_response(html: Bytes) -> Response {
    ([(header::CONTENT_SECURITY_POLICY, REPORT_POLICY)], Html(html)).into_response()
}

fn json_response(value: &Value) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], value.to_string()).into_response()
}

fn reject(status: StatusCode, reason: &str) -> Response {
    (status, json_response(&json!({ "error": reason }))).into_response()
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    async fn send(live: &Live, body: &Value) -> u16 {
        let content_type = (header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let headers = HeaderMap::from_iter([content_type]);
        command(State(live.clone()), headers, body.to_string().into()).await.status().as_u16()
    }

    #[tokio::test]
    async fn only_valid_commands_reach_the_test() {
        let (live, mut commands) = Live::new();
        live.state().view.nodes = vec![("n1".to_owned(), "up"), ("n2".to_owned(), "up")];
        let partition = |nodes: &[&str]| json!({ "command": "partition", "nodes": nodes });
        for (body, status) in [
            (partition(&[]), 422),
            (partition(&["n3"]), 422),
            (partition(&["n1", "n2", "n1"]), 422),
            (json!({ "command": "latency", "milliseconds": 60_001 }), 422),
            (json!({ "command": "explode" }), 400),
            (partition(&["n2"]), 200),
        ] {
            assert_eq!(send(&live, &body).await, status, "{body}");
        }
        let expected = Command::Partition { nodes: vec!["n2".to_owned()], is_one_way: false };
        assert_eq!(commands.try_recv(), Ok(expected));
        drop(commands);
        assert_eq!(send(&live, &json!({ "command": "heal" })).await, 409);
    }
}
