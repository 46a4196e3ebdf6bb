//! The files of the page, which are compiled into the program, and the security headers of all
//! responses.

use axum::Router;
use axum::extract::Path;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use tower_http::compression::CompressionLayer;

use super::reject;

/// The page loads only its own files, and runs no inline scripts.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
                      img-src 'self' data:; connect-src 'self'; form-action 'none'; \
                      base-uri 'none'; frame-ancestors 'none'";

macro_rules! files {
    ($directory:literal: $($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("../../", $directory, "/", $name)))),*]
    };
}

const FILES: &[(&str, &str)] = files![
    "page":
    "http.js",
    "bar.js",
    "faults.js",
    "commands.js",
    "actions.js",
    "control.js",
    "terminal.js",
    "table.js",
    "size.js",
    "starter.js",
    "nemesis.js",
    "diagram.js",
    "dom.js",
    "favicon.svg",
    "feed.js",
    "flights.js",
    "format.js",
    "guarantees.js",
    "history.js",
    "index.html",
    "layout.js",
    "logs.js",
    "links.js",
    "login.js",
    "main.js",
    "panel.js",
    "overview.js",
    "run.js",
    "spans.js",
    "state.js",
    "stream.js",
    "style.css",
    "system.js",
    "recording.js",
    "glyph.js",
    "traces.js",
    "tree.js",
    "values.js",
    "waterfall.js",
];

const SIMULATOR_FILES: &[(&str, &str)] = files![
    "simulator":
    "app.js",
    "controls.js",
    "diagram.js",
    "export.js",
    "index.html",
    "inspector.js",
    "main.js",
    "narration.js",
    "player.js",
    "run.js",
    "setup.js",
    "stage.js",
    "style.css",
];

/// Serves the page compressed. The files contain no secrets, so compression cannot leak any.
pub(super) fn files<S: Clone + Send + Sync + 'static>() -> Router<S> {
    Router::new()
        .route("/", get(async || file(FILES, "index.html")))
        .route("/page/{file}", get(async |Path(name): Path<String>| file(FILES, &name)))
        .route("/simulate/{system}", get(async || file(SIMULATOR_FILES, "index.html")))
        .route(
            "/simulator/{file}",
            get(async |Path(name): Path<String>| file(SIMULATOR_FILES, &name)),
        )
        .route("/panel/{system}/{file}", get(async |Path(names): Path<_>| panel_file(names)))
        // The same files under other URLs, because older browsers do not retry a module's URL.
        .route(
            "/panel/{system}/{attempt}/{file}",
            get(async |Path((system, _, name)): Path<(_, u32, _)>| panel_file((system, name))),
        )
        .layer(CompressionLayer::new())
}

fn panel_file((system, name): (String, String)) -> Response {
    let panel = catalog::PANELS.iter().find(|panel| panel.system == system);
    file(panel.map_or(&[], |panel| panel.scripts), &name)
}

fn file(files: &[(&str, &'static str)], name: &str) -> Response {
    let Some((_, text)) = files.iter().find(|(known, _)| *known == name) else {
        return reject(StatusCode::NOT_FOUND, "the page has no such file");
    };
    let content_type = match name.rsplit_once('.').map(|(_, extension)| extension) {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    ([(header::CONTENT_TYPE, content_type)], *text).into_response()
}

pub(super) async fn add_security_headers(mut response: Response) -> Response {
    let headers = response.headers_mut();
    // A report has inline scripts, so it brings its own policy.
    headers.entry(header::CONTENT_SECURITY_POLICY).or_insert(HeaderValue::from_static(POLICY));
    for (name, value) in [
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        // Another version of the console may have another page.
        (header::CACHE_CONTROL, "no-store"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;

    use axum::body::{self, Body};
    use axum::http::Request;
    use tower::ServiceExt as _;

    use super::*;

    #[test]
    fn all_files_are_served() {
        for (directory, files) in [("page", FILES), ("simulator", SIMULATOR_FILES)] {
            let entries = fs::read_dir(format!("{}/{directory}", env!("CARGO_MANIFEST_DIR")));
            let names = entries.expect("a directory").map(|it| it.expect("readable").file_name());
            let known = files.iter().map(|(name, _)| name.into());
            assert_eq!(names.collect::<BTreeSet<_>>(), known.collect());
        }
    }

    /// Only the files of a panel get new URLs for a retry, so the page must load all others first.
    #[test]
    fn page_imports_all_its_modules() {
        for (name, _) in FILES.iter().filter(|(name, _)| name.ends_with(".js")) {
            let is_imported = FILES.iter().any(|(_, text)| text.contains(&format!("\"./{name}\"")));
            assert!(is_imported || *name == "main.js", "import {name} in system.js");
        }
    }

    /// Requests a file. Returns the encoding of the response, and its length in bytes.
    async fn fetch(path: &str, accepts: &str) -> (Option<HeaderValue>, usize) {
        let request = Request::get(path).header(header::ACCEPT_ENCODING, accepts);
        let response = files::<()>().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        assert_eq!(response.status(), StatusCode::OK, "{path}");
        let encoding = response.headers().get(header::CONTENT_ENCODING).cloned();
        (encoding, body::to_bytes(response.into_body(), usize::MAX).await.unwrap().len())
    }

    #[tokio::test]
    async fn gzip_reduces_a_file_to_a_third() {
        let whole = FILES.iter().find(|(name, _)| *name == "style.css").expect("it is there").1;
        for (accepts, coding, limit) in
            [("gzip", Some("gzip"), whole.len() / 3), ("identity", None, whole.len())]
        {
            let (encoding, bytes) = fetch("/page/style.css", accepts).await;
            assert_eq!(encoding, coding.map(HeaderValue::from_static));
            assert!((1..=limit).contains(&bytes), "{bytes} bytes");
        }
    }

    #[tokio::test]
    async fn each_panel_is_sent_in_50_kb() {
        for panel in catalog::PANELS {
            let mut bytes = 0;
            for (name, _) in panel.scripts {
                bytes += fetch(&format!("/panel/{}/{name}", panel.system), "gzip").await.1;
            }
            assert!(bytes <= 50_000, "the panel of {} has {bytes} bytes", panel.system);
        }
    }
}
