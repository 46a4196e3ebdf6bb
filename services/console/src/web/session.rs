//! Authentication. Logging in with the token returns a session id. The page sends the id in a
//! header, and keeps it in storage that only the page's origin can read. A cookie would not be
//! safe: browsers send cookies to every port of a host, including the ports on which other users
//! serve pages.
//!
//! A console that needs no login listens only on loopback, and relies on [`page::protect`] to
//! reject requests from other sites.

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use page::{Json, json_response, reject};
use serde::Deserialize;
use serde_json::json;
use subtle::ConstantTimeEq as _;

use super::Console;

/// The header with the session id. `Authorization` is left to a proxy in front of the console.
const HEADER: &str = "ensemble-session";

/// Who must log in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Login {
    Nobody,
    Everybody,
}

/// The token, and the session id that a login returns.
#[derive(Debug)]
pub(crate) struct Session {
    pub(super) login: Login,
    token: String,
    id: String,
}

impl Session {
    pub(crate) fn new(login: Login, token: String) -> Self {
        // The id changes at every start, so that browsers must log in again.
        Self { login, token, id: chassis::secret() }
    }

    fn is_authorized(&self, request: &Request) -> bool {
        let id = request.headers().get(HEADER);
        let has_session = id.is_some_and(|id| id.as_bytes().ct_eq(self.id.as_bytes()).into());
        has_session || self.login == Login::Nobody
    }
}

pub(super) async fn require_session(
    State(console): State<Console>,
    request: Request,
    next: Next,
) -> Response {
    if !console.0.session.is_authorized(&request) {
        let reason = "log in with POST /login first, and send the session id that it returns in \
                      the Ensemble-Session header";
        return reject(StatusCode::UNAUTHORIZED, reason);
    }
    next.run(request).await
}

pub(super) async fn session(State(console): State<Console>, request: Request) -> Response {
    let session = &console.0.session;
    json_response(&json!({
        "needs_token": session.login == Login::Everybody,
        "authorized": session.is_authorized(&request),
        "version": env!("CARGO_PKG_VERSION"),
    }))
}

#[derive(Debug, Deserialize)]
pub(super) struct LoginRequest {
    token: String,
}

pub(super) async fn login(
    State(console): State<Console>,
    Json(login): Json<LoginRequest>,
) -> Response {
    let session = &console.0.session;
    // Compares in constant time, so that the duration reveals nothing about the token.
    let differs = bool::from(session.token.as_bytes().ct_ne(login.token.as_bytes()));
    if differs && session.login != Login::Nobody {
        return reject(
            StatusCode::UNAUTHORIZED,
            "wrong token; use the value of CONSOLE_TOKEN, or the token in the console's log",
        );
    }
    json_response(&json!({ "session": session.id }))
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    #[test]
    fn only_the_session_of_this_start_is_accepted() {
        let request = |id: &str| Request::builder().header(HEADER, id).body(Body::empty()).unwrap();
        let start = || Session::new(Login::Everybody, "0123456789abcdef".into());
        let session = start();
        assert!(session.is_authorized(&request(&session.id)));
        for invalid in ["", &session.id[..8], &start().id] {
            assert!(!session.is_authorized(&request(invalid)), "{invalid}");
        }
        assert!(!session.is_authorized(&Request::default()));
    }
}
