//! A link between clients and a server: it delays, queues and drops packets.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::mpsc;
use tokio::time::Instant;

/// The properties of a link.
#[derive(Clone, Copy)]
pub(crate) struct Link {
    /// Bytes per second from the clients to the server.
    pub(crate) rate: f64,
    /// The propagation delay in each direction.
    pub(crate) delay: Duration,
    /// One in this many packets is lost.
    pub(crate) loss: u64,
}

pub(crate) const BOTTLENECK: Link =
    Link { rate: 20e6, delay: Duration::from_millis(25), loss: 100 };
/// The longest time in the queue: one bandwidth-delay product of the bottleneck.
const QUEUE: Duration = Duration::from_millis(50);
const QUEUE_LIMIT: usize = 65_536;

/// A delayed packet: its delivery time, its bytes, the sending socket and the destination.
type Delayed = (Instant, Vec<u8>, Arc<UdpSocket>, SocketAddr);

pub(crate) async fn run(address: SocketAddr, server: SocketAddr, link: Link) -> anyhow::Result<()> {
    let Link { rate, delay, loss } = link;
    let clients = Arc::new(UdpSocket::bind(address).await?);
    let up = deliver();
    let down = deliver();
    let mut links = HashMap::<SocketAddr, Arc<UdpSocket>>::new();
    let mut idle_at = Instant::now();
    let mut buffer = vec![0; 1 << 16];
    loop {
        let (length, client) = clients.recv_from(&mut buffer).await?;
        let link = match links.get(&client) {
            Some(link) => link.clone(),
            None => {
                let link = Arc::new(UdpSocket::bind("127.0.0.1:0").await?);
                tokio::spawn(relay_responses(
                    link.clone(),
                    clients.clone(),
                    client,
                    delay,
                    down.clone(),
                ));
                links.insert(client, link.clone());
                link
            }
        };
        let now = Instant::now();
        if now + QUEUE < idle_at || chassis::seed().is_multiple_of(loss) {
            continue;
        }
        idle_at = idle_at.max(now) + Duration::from_secs_f64(length as f64 / rate);
        // A full queue drops the packet.
        let _ = up.try_send((idle_at + delay, buffer[..length].to_vec(), link, server));
    }
}

/// Carries the server's responses to one client.
async fn relay_responses(
    link: Arc<UdpSocket>,
    clients: Arc<UdpSocket>,
    client: SocketAddr,
    delay: Duration,
    down: mpsc::Sender<Delayed>,
) {
    let mut buffer = vec![0; 1 << 16];
    while let Ok((length, _)) = link.recv_from(&mut buffer).await {
        let at = Instant::now() + delay;
        let _ = down.try_send((at, buffer[..length].to_vec(), clients.clone(), client));
    }
}

/// Spawns a task that sends each packet at its delivery time.
fn deliver() -> mpsc::Sender<Delayed> {
    let (sender, mut packets) = mpsc::channel::<Delayed>(QUEUE_LIMIT);
    tokio::spawn(async move {
        while let Some((at, packet, socket, target)) = packets.recv().await {
            tokio::time::sleep_until(at).await;
            let _ = socket.send_to(&packet, target).await;
        }
    });
    sender
}

/// Delays the bytes of TCP connections. Their handshakes and slow starts see no delay, which favors
/// the baseline.
pub(crate) async fn run_tcp(
    address: SocketAddr,
    server: SocketAddr,
    delay: Duration,
) -> anyhow::Result<()> {
    let listener = TcpListener::bind(address).await?;
    loop {
        let near = listener.accept().await?.0;
        let far = TcpStream::connect(server).await?;
        near.set_nodelay(true).and(far.set_nodelay(true))?;
        let (near_reader, near_writer) = near.into_split();
        let (far_reader, far_writer) = far.into_split();
        tokio::spawn(copy_late(near_reader, far_writer, delay));
        tokio::spawn(copy_late(far_reader, near_writer, delay));
    }
}

async fn copy_late(mut reader: OwnedReadHalf, mut writer: OwnedWriteHalf, delay: Duration) {
    let (sender, mut pieces) = mpsc::channel::<(Instant, Vec<u8>)>(QUEUE_LIMIT);
    tokio::spawn(async move {
        while let Some((at, piece)) = pieces.recv().await {
            tokio::time::sleep_until(at).await;
            let _ = writer.write_all(&piece).await;
        }
    });
    let mut buffer = vec![0; 1 << 16];
    while let Ok(length @ 1..) = reader.read(&mut buffer).await {
        let _ = sender.send((Instant::now() + delay, buffer[..length].to_vec())).await;
    }
}
