//! Rejects connections beyond a port's limit. If they stayed in the kernel's backlog, their clients
//! would appear to be connected and would wait forever.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

pub(super) const TOO_MANY_CONNECTIONS: &str =
    "the server has too many connections; retry later, or raise its ENSEMBLE_CONNECTIONS";
/// How many clients get [`LINGER`] at the same time. Further ones get a fiftieth of it.
const REJECTIONS_LIMIT: usize = 64;
/// How long a client has to read the reason.
const LINGER: Duration = Duration::from_secs(1);

/// The protocol of a port, which decides the format of the error.
#[derive(Clone, Copy, Debug)]
pub(super) enum PortKind {
    /// HTTP/1 or HTTP/2, perhaps within TLS.
    Http,
    /// A protocol of the role. Its clients get a line of text.
    Raw,
}

/// The rejections of one port that are in progress.
#[derive(Debug, Default)]
pub(super) struct Rejections {
    tasks: JoinSet<()>,
}

impl Rejections {
    pub(super) fn reject(&mut self, stream: TcpStream, kind: PortKind, reason: &'static str) {
        crate::log_limited!(WARN, "rejected connections", reason, "rejected a connection");
        while self.tasks.try_join_next().is_some() {}
        let linger = if self.tasks.len() < REJECTIONS_LIMIT { LINGER } else { LINGER / 50 };
        // The connection closes in any case.
        self.tasks.spawn(async move { drop(timeout(linger, respond(stream, kind, reason)).await) });
    }
}

async fn respond(mut stream: TcpStream, kind: PortKind, reason: &str) -> io::Result<()> {
    let response = match kind {
        PortKind::Raw => format!("error: {reason}\n").into_bytes(),
        PortKind::Http => http_error(&mut stream, reason).await?,
    };
    stream.write_all(&response).await?;
    stream.shutdown().await?;
    // Closing with unread input would reset the connection, which may discard the response.
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.map(drop)
}

async fn http_error(stream: &mut TcpStream, reason: &str) -> io::Result<Vec<u8>> {
    let mut start = [0; 3];
    stream.read_exact(&mut start).await?;
    Ok(match &start {
        // The preface of HTTP/2 gets empty settings, and GOAWAY with ENHANCE_YOUR_CALM (RFC 9113).
        b"PRI" => {
            let settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
            let header = [0, 0, 8 + reason.len() as u8, 7, 0, 0, 0, 0, 0];
            let last_stream_and_code = [0, 0, 0, 0, 0, 0, 0, 11];
            [&settings[..], &header, &last_stream_and_code, reason.as_bytes()].concat()
        }
        // A TLS handshake gets the fatal alert `internal_error`, which has no text (RFC 8446, 6).
        [22, ..] => vec![21, 3, 3, 0, 2, 2, 80],
        _ => {
            let head = "HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\nretry-after: 1";
            format!("{head}\r\n\r\n{reason}\n").into_bytes()
        }
    })
}
