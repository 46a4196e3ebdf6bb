//! A minimal HTTP/1.1 client.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

/// The response timeout, which must be longer than the timeout for a script in the page.
const TIMEOUT: Duration = Duration::from_secs(360);

/// Sends a request to `host:port`, and returns the status and the body of the response.
pub fn request(
    address: &str,
    method: &str,
    path: &str,
    body: Option<&str>,
) -> io::Result<(u16, String)> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let body = body.unwrap_or_default();
    write!(
        stream,
        "{method} {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )?;
    let mut stream = BufReader::new(stream);
    let mut line = String::new();
    stream.read_line(&mut line)?;
    let status = line.split(' ').nth(1).and_then(|status| status.parse().ok());
    let status = status.ok_or_else(|| io::Error::other(format!("no status: {line}")))?;
    // chromedriver keeps the connection open after the body. Without a length, the body ends with
    // the connection.
    let mut length = u64::MAX;
    while !line.trim().is_empty() {
        line.clear();
        stream.read_line(&mut line)?;
        let (name, value) = line.split_once(':').unwrap_or_default();
        if name.eq_ignore_ascii_case("content-length") {
            length = value.trim().parse().map_err(io::Error::other)?;
        }
    }
    let mut body = String::new();
    stream.take(length).read_to_string(&mut body)?;
    Ok((status, body))
}

/// Reads the metrics at `host:port`, and returns how many calls to this method have ended with this
/// status, such as `OK`.
pub fn served_requests(address: &str, method: &str, status: &str) -> u64 {
    let (_, metrics) = request(address, "GET", "/metrics", None).expect("it serves metrics");
    let parts = [
        "rpc_server_call_duration_seconds_count{".to_owned(),
        format!("rpc_method=\"{method}\""),
        format!("rpc_response_status_code=\"{status}\""),
    ];
    let line = metrics.lines().find(|line| parts.iter().all(|part| line.contains(part)));
    line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).unwrap_or(0)
}

/// Waits until the metrics at `host:port` report this peer as reachable (`"1"`) or unreachable
/// (`"0"`), or don't report it.
pub async fn until_reported(address: &str, peer: &str, expected: Option<&str>) {
    let label = format!("peer=\"{peer}\"");
    crate::wait::until_ok(async || {
        let (_, metrics) =
            request(address, "GET", "/metrics", None).map_err(|it| it.to_string())?;
        let mut lines = metrics.lines().filter(|line| line.starts_with("ensemble_peer_reachable"));
        let value = lines.find(|line| line.contains(&label)).and_then(|it| it.rsplit(' ').next());
        if value == expected { Ok(()) } else { Err(metrics) }
    })
    .await;
}
