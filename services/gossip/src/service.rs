//! The gRPC service of a node, and the effects of the protocol.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use chassis::peers::{Peer, Peers};
use chassis::status::invalid;
use chassis::{Callers, Chassis, EffectHandler, Events, Inbox, Shutdown};
use gossip_protocol::{
    Gossip, KEY_LIMIT, Message, Notice, Request, Rumour, Spread, State, TEXT_LIMIT,
};
use proto::ensemble::gossip::v1 as pb;
use proto::ensemble::gossip::v1::gossip_service_server::{GossipService, GossipServiceServer};
use protocol::NodeId;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::sync::{broadcast, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status};

/// Rumours that wait for a slow watcher before it misses some.
const WATCH_LIMIT: usize = 1_024;
const WORDS: [&str; 8] = ["apple", "bridge", "cloud", "drum", "eagle", "forest", "glass", "honey"];

/// The service of a node. Clones share the state.
#[derive(Clone)]
pub(crate) struct Service(Arc<Shared>);

struct Shared {
    inbox: Inbox<Gossip>,
    peers: Peers<Gossip>,
    callers: Callers<Gossip, Outcome>,
    learned: broadcast::Sender<Rumour>,
    events: Events,
    shutdown: Shutdown,
}

/// The outcome of a request.
enum Outcome {
    Published(Spread),
    Read(Vec<Rumour>),
}

/// A node as the transport knows it.
pub(crate) fn peer(id: NodeId, address: &str) -> Peer {
    Peer { id, name: id.0.to_string(), address: address.to_owned() }
}

fn stopping() -> Status {
    Status::unavailable("this node is stopping")
}

fn to_message(rumour: Rumour) -> pb::Rumour {
    pb::Rumour {
        version: format!("{:?}", rumour.version),
        author: rumour.version.1.0,
        key: rumour.key.map(|key| key.to_string()),
        text: rumour.text.to_string(),
    }
}

impl Service {
    pub(crate) fn new(chassis: &Chassis, inbox: Inbox<Gossip>, peers: Peers<Gossip>) -> Self {
        Self(Arc::new(Shared {
            callers: Callers::new(inbox.clone(), Request::Forget),
            learned: broadcast::Sender::new(WATCH_LIMIT),
            events: chassis.events.clone(),
            shutdown: chassis.shutdown.clone(),
            inbox,
            peers,
        }))
    }

    pub(crate) fn server(&self) -> GossipServiceServer<Self> {
        GossipServiceServer::new(self.clone())
    }

    /// Sends random words as a Poisson process: the pauses are exponentially distributed.
    pub(crate) async fn send_words(self, mean: Duration) {
        let mut random = StdRng::seed_from_u64(chassis::seed());
        loop {
            let pause = tokio::time::sleep(mean.mul_f64((1.0 - random.random::<f64>()).ln().abs()));
            let word = WORDS[random.random_range(0..WORDS.len())];
            self.0.callers.ask(|ticket| Request::Publish(ticket, None, word.into())).await;
            pause.await;
        }
    }

    async fn read(&self, prefix: &str) -> Result<Vec<Rumour>, Status> {
        match self.0.callers.ask(|ticket| Request::Read(ticket, prefix.into())).await {
            Some(Outcome::Read(found)) => Ok(found),
            Some(Outcome::Published(_)) | None => Err(stopping()),
        }
    }
}

impl EffectHandler<Gossip> for Service {
    fn notify(&mut self, notice: Notice) {
        match notice {
            Notice::Address(node, address) => {
                self.0.peers.add(peer(node, &address));
            }
            Notice::Up(node) => self.0.events.tell(&format!("node {} is up", node.0)),
            Notice::Down(node) => self.0.events.tell(&format!("node {} is down", node.0)),
            // This fails if nobody watches.
            Notice::Learned(rumour) => drop(self.0.learned.send(rumour)),
            Notice::Published(ticket, spread) => {
                self.0.callers.settle(ticket, Outcome::Published(spread));
            }
            Notice::Read(ticket, found) => self.0.callers.settle(ticket, Outcome::Read(found)),
        }
    }

    async fn persist(&mut self, _: Vec<Infallible>) -> anyhow::Result<()> {
        Ok(())
    }

    fn send(&mut self, to: NodeId, message: Message) {
        // A lost message is repaired like any other.
        self.0.peers.send(to, &message);
    }
}

#[tonic::async_trait]
impl GossipService for Service {
    type WatchStream = ReceiverStream<Result<pb::WatchResponse, Status>>;

    async fn publish(
        &self,
        request: tonic::Request<pb::PublishRequest>,
    ) -> Result<Response<pb::PublishResponse>, Status> {
        let pb::PublishRequest { key, text } = request.into_inner();
        if text.len() > TEXT_LIMIT {
            return Err(invalid("text", format!("{} bytes; at most {TEXT_LIMIT}", text.len())));
        }
        if let Some(length) = key.as_ref().map(String::len)
            && !(1..=KEY_LIMIT).contains(&length)
        {
            return Err(invalid("key", format!("{length} bytes; 1 to {KEY_LIMIT}")));
        }
        let (key, text) = (key.map(Into::into), text.into());
        let outcome = self.0.callers.ask(|ticket| Request::Publish(ticket, key, text)).await;
        let Some(Outcome::Published(spread)) = outcome else { return Err(stopping()) };
        Ok(Response::new(pb::PublishResponse {
            version: format!("{:?}", spread.version),
            members: spread.members as u32,
            reached: spread.reached.len() as u32,
            rounds: spread.rounds(),
            messages: spread.messages(),
            half_us: spread.time_to_us(spread.members.div_ceil(2)),
            all_us: spread.time_to_us(spread.members),
        }))
    }

    async fn get(
        &self,
        request: tonic::Request<pb::GetRequest>,
    ) -> Result<Response<pb::GetResponse>, Status> {
        let key = request.into_inner().key;
        let mut found = self.read(&key).await?.into_iter();
        let entry = found.find(|rumour| rumour.key.as_deref() == Some(&*key)).map(to_message);
        let missing = || Status::not_found(format!("{key}: this node knows no such key"));
        Ok(Response::new(pb::GetResponse { entry: Some(entry.ok_or_else(missing)?) }))
    }

    async fn list(
        &self,
        request: tonic::Request<pb::ListRequest>,
    ) -> Result<Response<pb::ListResponse>, Status> {
        let found = self.read(&request.into_inner().prefix).await?;
        let entries = found.into_iter().map(to_message).collect();
        Ok(Response::new(pb::ListResponse { entries }))
    }

    async fn watch(
        &self,
        request: tonic::Request<pb::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let prefix = request.into_inner().prefix;
        let is_wanted = move |rumour: &Rumour| {
            let Some(prefix) = &prefix else { return true };
            rumour.key.as_ref().is_some_and(|key| key.starts_with(prefix))
        };
        let (mut learned, mut shutdown) = (self.0.learned.subscribe(), self.0.shutdown.clone());
        let (responses, stream) = mpsc::channel(1);
        tokio::spawn(async move {
            let mut missed = 0;
            loop {
                let rumour = tokio::select! {
                    rumour = learned.recv() => rumour,
                    () = responses.closed() => return,
                    () = shutdown.requested() => return,
                };
                match rumour {
                    Ok(rumour) if is_wanted(&rumour) => {
                        let rumour = Some(to_message(rumour));
                        let response = pb::WatchResponse { rumour, missed };
                        missed = 0;
                        // If this fails, the watcher has left.
                        let _ = responses.send(Ok(response)).await;
                    }
                    Ok(_) => (),
                    Err(broadcast::error::RecvError::Lagged(count)) => missed += count,
                    Err(broadcast::error::RecvError::Closed) => return,
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    async fn list_members(
        &self,
        _: tonic::Request<pb::ListMembersRequest>,
    ) -> Result<Response<pb::ListMembersResponse>, Status> {
        let view = self.0.inbox.view().await.ok_or_else(stopping)?;
        let members = view.members.into_iter().map(|(node, member)| pb::Member {
            id: node.0,
            address: member.address.to_string(),
            state: match member.state {
                State::Alive => pb::MemberState::Alive,
                State::Suspect => pb::MemberState::Suspect,
                State::Down => pb::MemberState::Down,
            }
            .into(),
        });
        Ok(Response::new(pb::ListMembersResponse { members: members.collect() }))
    }
}
