//! Authentication. A login with the token sets a session cookie. Where some need no login, the
//! console is reachable only on loopback. [`page::protect`] rejects requests from other sites,
//! because the browser adds the cookie to them.

use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use chassis::OtherUser;
use page::{Json, json_response, reject};
use serde::Deserialize;
use serde_json::json;
use subtle::ConstantTimeEq as _;

use super::Console;

const COOKIE: &str = "ensemble_session";

/// Who must log in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Login {
    Nobody,
    /// The other users of this machine. They cannot, because nobody knows the token.
    OtherUsers,
    Everybody,
}

/// The token, and the value of the session cookie.
#[derive(Debug)]
pub(crate) struct Session {
    pub(super) login: Login,
    token: String,
    cookie: String,
    secure: bool,
}

impl Session {
    /// `secure` restricts the cookie to TLS.
    pub(crate) fn new(login: Login, token: String, secure: bool) -> Self {
        // The cookie changes at every start, so that browsers must log in again.
        Self { login, token, cookie: chassis::secret(), secure }
    }

    fn needs_token(&self, request: &Request) -> bool {
        match self.login {
            Login::Nobody => false,
            Login::OtherUsers => request.extensions().get::<OtherUser>().is_some(),
            Login::Everybody => true,
        }
    }

    fn is_authorized(&self, request: &Request) -> bool {
        !self.needs_token(request) || self.has_cookie(request.headers())
    }

    fn has_cookie(&self, headers: &HeaderMap) -> bool {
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
    if !console.0.session.is_authorized(&request) {
        let reason = match console.0.session.login {
            Login::OtherUsers => "this console belongs to another user; `ensemble ps` shows yours",
            Login::Nobody | Login::Everybody => "log in with the token first: POST /login",
        };
        return reject(StatusCode::UNAUTHORIZED, reason);
    }
    next.run(request).await
}

pub(super) async fn session(State(console): State<Console>, request: Request) -> Response {
    let session = &console.0.session;
    json_response(&json!({
        "needs_token": session.needs_token(&request),
        "of_another_user": request.extensions().get::<OtherUser>().is_some(),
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
    use axum::http::HeaderValue;

    use super::*;

    fn cookies(cookies: &str) -> HeaderMap {
        let value = HeaderValue::from_str(cookies).expect("well formed");
        [(header::COOKIE, value)].into_iter().collect()
    }

    #[test]
    fn only_the_cookie_of_this_start_is_accepted() {
        let start = || Session::new(Login::Everybody, "0123456789abcdef".into(), false);
        let session = start();
        let valid = format!("a=b; {COOKIE}={}; c=d", session.cookie);
        assert!(session.has_cookie(&cookies(&valid)));
        assert!(!start().has_cookie(&cookies(&valid)));
        let short = &valid[..valid.len() - 8];
        for invalid in ["", "a=b", COOKIE, &format!("{COOKIE}="), short] {
            assert!(!session.has_cookie(&cookies(invalid)), "{invalid}");
        }
        assert!(!session.is_authorized(&Request::default()));
    }
}
