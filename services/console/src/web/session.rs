//! Authentication. With a token, a login sets a session cookie; without one, the console is
//! reachable only on loopback. Requests from other sites are rejected, because the browser adds the
//! cookie to them.

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use chassis::client::channel::is_loopback;
use serde::Deserialize;
use serde_json::json;
use subtle::ConstantTimeEq as _;

use super::{Console, Json, json_response, reject};

const COOKIE: &str = "ensemble_session";

/// The token, and the value of the session cookie.
#[derive(Debug)]
pub(crate) struct Session {
    token: Option<String>,
    cookie: String,
    secure: bool,
}

impl Session {
    /// `secure` restricts the cookie to TLS.
    pub(crate) fn new(token: Option<String>, secure: bool) -> Self {
        // The cookie changes at every start, so that browsers must log in again.
        Self { token, cookie: chassis::secret(), secure }
    }

    pub(super) fn has_token(&self) -> bool {
        self.token.is_some()
    }

    fn is_authorized(&self, headers: &HeaderMap) -> bool {
        let Some(_) = &self.token else { return true };
        let cookies = headers.get_all(header::COOKIE).iter().filter_map(|it| it.to_str().ok());
        cookies.flat_map(|cookies| cookies.split(';')).any(|cookie| {
            let value = cookie.trim().strip_prefix(COOKIE).and_then(|it| it.strip_prefix('='));
            value.is_some_and(|value| value.as_bytes().ct_eq(self.cookie.as_bytes()).into())
        })
    }
}

pub(super) async fn require_session(
    State(console): State<Console>,
    request: Request,
    next: Next,
) -> Response {
    if !console.0.session.is_authorized(request.headers()) {
        return reject(StatusCode::UNAUTHORIZED, "log in with the token first: POST /login");
    }
    next.run(request).await
}

/// Rejects requests from other sites. Without a token it also rejects unknown host names, because
/// an attacker's host name may resolve to loopback (DNS rebinding).
pub(super) async fn reject_cross_site(
    State(has_token): State<bool>,
    request: Request,
    next: Next,
) -> Response {
    let headers = request.headers();
    let site = headers.get("sec-fetch-site").map(HeaderValue::as_bytes);
    // Other sites may link to the pages.
    let is_page = request.uri().path() == "/" || request.uri().path().starts_with("/simulate/");
    if site.is_some_and(|site| ![&b"same-origin"[..], b"none"].contains(&site)) && !is_page {
        return reject(StatusCode::FORBIDDEN, "the request comes from another site");
    }
    let host = request.uri().host().or_else(|| headers.get(header::HOST)?.to_str().ok());
    if !has_token && !host.is_some_and(is_loopback) {
        let reason =
            "without CONSOLE_TOKEN the console accepts only requests to localhost or 127.0.0.1";
        return reject(StatusCode::FORBIDDEN, reason);
    }
    next.run(request).await
}

pub(super) async fn session(State(console): State<Console>, headers: HeaderMap) -> Response {
    let session = &console.0.session;
    json_response(&json!({
        "needs_token": session.token.is_some(),
        "authorized": session.is_authorized(&headers),
        "version": env!("CARGO_PKG_VERSION"),
    }))
}

#[derive(Debug, Deserialize)]
pub(super) struct Login {
    token: String,
}

pub(super) async fn login(State(console): State<Console>, Json(login): Json<Login>) -> Response {
    let session = &console.0.session;
    // Compares in constant time, so that the duration reveals nothing about the token.
    let differs = |token: &String| bool::from(token.as_bytes().ct_ne(login.token.as_bytes()));
    if session.token.as_ref().is_some_and(differs) {
        return reject(
            StatusCode::UNAUTHORIZED,
            "wrong token; see CONSOLE_TOKEN, or the log of the console",
        );
    }
    let secure = if session.secure { "; Secure" } else { "" };
    let cookie = &session.cookie;
    let cookie = format!("{COOKIE}={cookie}; HttpOnly; SameSite=Strict; Path=/{secure}");
    ([(header::SET_COOKIE, cookie)], json_response(&json!({ "authorized": true }))).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cookies(cookies: &str) -> HeaderMap {
        let value = HeaderValue::from_str(cookies).expect("well formed");
        [(header::COOKIE, value)].into_iter().collect()
    }

    #[test]
    fn only_the_cookie_of_this_start_is_accepted() {
        let session = Session::new(Some("0123456789abcdef".into()), false);
        let valid = format!("a=b; {COOKIE}={}; c=d", session.cookie);
        assert!(session.is_authorized(&cookies(&valid)));
        let restarted = Session::new(Some("0123456789abcdef".into()), false);
        assert!(!restarted.is_authorized(&cookies(&valid)));
        let short = &valid[..valid.len() - 8];
        for invalid in ["", "a=b", COOKIE, &format!("{COOKIE}="), short] {
            assert!(!session.is_authorized(&cookies(invalid)), "{invalid}");
        }
        assert!(!session.is_authorized(&HeaderMap::new()));
        assert!(Session::new(None, false).is_authorized(&HeaderMap::new()));
    }
}
