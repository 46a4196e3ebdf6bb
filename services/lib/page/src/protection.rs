//! Protects a page from the other sites that are open in the same browser.

use std::net::IpAddr;

use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use axum::{Router, middleware};

use crate::json::reject;

/// A page loads only its own files, and runs only the inline scripts in the console's and the
/// simulator's `index.html`. If you change one, the browser logs the hash that it needs.
const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self' \
                      'sha256-HG5Pfn4J0fe/r+uEUsewd9IKu6CUQjfOOOJeu91adow=' \
                      'sha256-g6pGE6TMyM/hc215FV9Ddr7+AdpPkbI6/KvuUhBnGgQ=' \
                      'sha256-+DFP5YAhzuTH/w6ZEM0B7iabrHt4tXRsr14ap1JyTec='; \
                      img-src 'self' data:; connect-src 'self'; form-action 'none'; \
                      base-uri 'none'; frame-ancestors 'none'";

/// The host names under which a server accepts requests.
#[derive(Clone, Copy, Debug)]
pub enum Hosts {
    /// For a server that requires a login.
    Any,
    /// For a server without a login, because an attacker's host name may resolve to loopback (DNS
    /// rebinding).
    Loopback {
        /// The error for any other name.
        reason: &'static str,
    },
}

/// Rejects requests from other sites and for other hosts, and adds the security headers.
pub fn protect<S: Clone + Send + Sync + 'static>(routes: Router<S>, hosts: Hosts) -> Router<S> {
    routes
        .layer(middleware::from_fn_with_state(hosts, reject_cross_site))
        .layer(middleware::map_response(add_security_headers))
}

async fn reject_cross_site(State(hosts): State<Hosts>, request: Request, next: Next) -> Response {
    let headers = request.headers();
    let site = headers.get("sec-fetch-site").map(HeaderValue::as_bytes);
    // Other sites may link to the pages.
    let is_page = request.uri().path() == "/" || request.uri().path().starts_with("/simulate/");
    if site.is_some_and(|site| ![&b"same-origin"[..], b"none"].contains(&site)) && !is_page {
        return reject(StatusCode::FORBIDDEN, "the request comes from another site");
    }
    let host = request.uri().host().or_else(|| headers.get(header::HOST)?.to_str().ok());
    if let Hosts::Loopback { reason } = hosts
        && !host.is_some_and(is_loopback)
    {
        return reject(StatusCode::FORBIDDEN, reason);
    }
    next.run(request).await
}

/// Whether a host, with or without a port, is this machine.
fn is_loopback(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => host.split(':').next(),
    };
    name.is_some_and(|name| {
        name == "localhost" || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    })
}

async fn add_security_headers(mut response: Response) -> Response {
    let headers = response.headers_mut();
    // A report has inline scripts, so it brings its own policy.
    headers.entry(header::CONTENT_SECURITY_POLICY).or_insert(HeaderValue::from_static(POLICY));
    for (name, value) in [
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        // Another version of the program may have another page.
        (header::CACHE_CONTROL, "no-store"),
        // Otherwise nginx holds back events and a command's output until its buffer is full.
        (HeaderName::from_static("x-accel-buffering"), "no"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_only_resemble_loopback_are_rejected() {
        for host in ["localhost", "localhost:8080", "127.0.0.1:8080", "[::1]:8080"] {
            assert!(is_loopback(host), "{host}");
        }
        for host in ["", "localhost.evil.example", "127.0.0.1.evil.example:80", "[::2]:1"] {
            assert!(!is_loopback(host), "{host}");
        }
    }
}
