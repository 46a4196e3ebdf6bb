//! A bottleneck link between clients and a server: it delays, queues and drops packets.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Bytes per second from the clients to the server.
const RATE: f64 = 20e6;
/// The propagation delay in each direction.
const DELAY: Duration = Duration::from_millis(25);
/// The longest time in the queue: one bandwidth-delay product.
const QUEUE: Duration = Duration::from_millis(50);
/// One in this many packets is lost.
const LOSS: u64 = 100;
const QUEUE_LIMIT: usize = 65_536;

/// A delayed packet: its delivery time, its bytes, the sending socket and the destination.
type Delayed = (Instant, Vec<u8>, Arc<UdpSocket>, SocketAddr);

pub(crate) async fn run(address: SocketAddr, server: SocketAddr) -> anyhow::Result<()> {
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
                tokio::spawn(relay_responses(link.clone(), clients.clone(), client, down.clone()));
                links.insert(client, link.clone());
                link
            }
        };
        let now = Instant::now();
        if now + QUEUE < idle_at || chassis::seed().is_multiple_of(LOSS) {
            continue;
        }
        idle_at = idle_at.max(now) + Duration::from_secs_f64(length as f64 / RATE);
        // A full queue drops the packet.
        let _ = up.try_send((idle_at + DELAY, buffer[..length].to_vec(), link, server));
    }
}

/// Carries the server's responses to one client.
async fn relay_responses(
    link: Arc<UdpSocket>,
    clients: Arc<UdpSocket>,
    client: SocketAddr,
    down: mpsc::Sender<Delayed>,
) {
    let mut buffer = vec![0; 1 << 16];
    while let Ok((length, _)) = link.recv_from(&mut buffer).await {
        let at = Instant::now() + DELAY;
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
