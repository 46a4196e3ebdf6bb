//! A TCP proxy with limited bandwidth.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};

/// The bytes that cross the link at once.
const PIECE_BYTES: usize = 16 << 10;

/// Returns an address that leads to `server`, at no more than this rate in each direction of each
/// connection. The proxy runs until the test ends.
pub async fn to(server: &str, bytes_per_second: u32) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = server.to_owned();
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            tokio::spawn(relay(near, server.clone(), bytes_per_second));
        }
    });
    address
}

async fn relay(mut near: TcpStream, server: String, bytes_per_second: u32) -> io::Result<()> {
    let mut far = TcpStream::connect(server).await?;
    let (requests, client) = near.split();
    let (responses, server) = far.split();
    tokio::select! {
        result = copy(requests, server, bytes_per_second) => result,
        result = copy(responses, client, bytes_per_second) => result,
    }
}

async fn copy(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    bytes_per_second: u32,
) -> io::Result<()> {
    let mut piece = vec![0; PIECE_BYTES];
    while let count @ 1.. = from.read(&mut piece).await? {
        tokio::time::sleep(Duration::from_secs(count as u64) / bytes_per_second).await;
        to.write_all(&piece[..count]).await?;
    }
    Ok(())
}
