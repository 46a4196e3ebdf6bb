//! A node's gRPC service, and the handler that carries out the protocol's effects.

mod traces;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use chassis::peers::{Peer, Peers};
use chassis::status::{exhausted, invalid};
use chassis::{
    Chassis, EffectHandler, Events, HopSpans, Inbox, PendingRequests, Services, Shutdown, excerpt,
    log_limited, rejectable,
};
use gossip_protocol::{
    Gossip, KEY_LIMIT, MAP_LIMIT, Message, Notification, Rejection, Request, Rumor, State,
    TEXT_LIMIT, TOMBSTONES_LIMIT,
};
use prompt::{Prompt, Words, print};
use proto::ensemble::gossip::v1 as pb;
use proto::ensemble::gossip::v1::gossip_service_server::{GossipService, GossipServiceServer};
use protocol::{Input, NodeId, RequestId};
use tokio::sync::{Semaphore, broadcast, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status};

/// The number of rumors that are buffered for a slow watcher. Older ones are dropped.
const WATCH_LIMIT: usize = 1_024;
/// The number of lists that a node builds at once. A burst of long ones would delay SWIM's acks.
const LISTS_LIMIT: usize = 4;
/// How long a client should wait after a node had no room for its write.
const BUSY_DELAY: Duration = Duration::from_millis(50);
/// How often an interactive node checks whether it has its first connection.
const LINK_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The service of a node. Clones share the state.
#[derive(Clone)]
pub(crate) struct Service(Arc<Shared>);

struct Shared {
    inbox: Inbox<Gossip>,
    peers: Peers<Gossip>,
    pending: PendingRequests<Gossip, Notification>,
    learned: broadcast::Sender<Rumor>,
    lists: Semaphore,
    /// False while the node is catching up after its start.
    is_ready: watch::Sender<bool>,
    /// Whether the texts appear in the terminal, so that the log need not mention them.
    prints_texts: bool,
    events: Events,
    /// The signal to stop, and the end of the process, which follows the handover.
    stop: Shutdown,
    shutdown: Shutdown,
}

/// A node as the transport knows it.
pub(crate) fn peer(id: NodeId, address: &str) -> Peer {
    Peer { id, name: id.0.to_string(), address: address.to_owned() }
}

fn stopping() -> Status {
    Status::unavailable("this node is stopping")
}

fn check_key(key: &str) -> Result<(), Status> {
    match key.len() {
        1..=KEY_LIMIT => Ok(()),
        length => {
            Err(invalid("key", format!("must be 1 to {KEY_LIMIT} bytes long, but is {length}")))
        }
    }
}

fn missing(key: &str) -> Status {
    Status::not_found(format!("this node does not know the key '{key}'"))
}

fn rejected(key: &str, rejection: Rejection) -> Status {
    match rejection {
        Rejection::CatchingUp => Status::unavailable(
            "this node has just started, and is still catching up with the other members",
        ),
        Rejection::Stopping => stopping(),
        Rejection::UnknownKey => missing(key),
        Rejection::Busy => exhausted("too many writes are spreading; retry shortly", BUSY_DELAY),
        Rejection::MapFull => Status::failed_precondition(format!(
            "cannot add '{key}', because the map has reached its limit of {MAP_LIMIT} keys; delete \
             one first"
        )),
        Rejection::TooManyTombstones => Status::failed_precondition(format!(
            "cannot add '{key}', because this node has {TOMBSTONES_LIMIT} tombstones of deleted \
             keys; they expire within seconds, except in textbook mode"
        )),
        Rejection::ClockExhausted => Status::failed_precondition(
            "a member has used the highest possible version; stop all members, then start them \
             again",
        ),
    }
}

fn to_message(rumor: Rumor) -> pb::Rumor {
    pb::Rumor {
        version: format!("{:?}", rumor.version),
        author: rumor.version.author.0,
        key: rumor.key.map(|key| key.to_string()),
        text: rumor.text.to_string(),
        deleted: rumor.deleted,
    }
}

impl Service {
    pub(crate) fn new(
        chassis: &Chassis,
        inbox: Inbox<Gossip>,
        peers: Peers<Gossip>,
        is_ready: bool,
        prints_texts: bool,
        stop: Shutdown,
    ) -> Self {
        Self(Arc::new(Shared {
            pending: PendingRequests::new(inbox.clone(), Request::Cancel),
            learned: broadcast::Sender::new(WATCH_LIMIT),
            lists: Semaphore::new(LISTS_LIMIT),
            is_ready: watch::Sender::new(is_ready),
            events: chassis.events.clone(),
            shutdown: chassis.shutdown.clone(),
            prints_texts,
            stop,
            inbox,
            peers,
        }))
    }

    pub(crate) fn add_to(&self, services: Services) -> Services {
        services.with_ready(GossipServiceServer::new(self.clone()), self.0.is_ready.subscribe())
    }

    /// Hands over when the node is told to stop, for at most `limit`.
    pub(crate) async fn hand_over_at_stop(self, limit: Duration) {
        self.0.stop.clone().requested().await;
        self.0.inbox.put(Input::Request(Request::Stop)).await;
        tokio::time::sleep(limit).await;
        if self.0.shutdown.request() {
            self.0.events.publish("stops, although no member has confirmed that it has its map");
        }
    }

    async fn wait_until_ready(&self) {
        // This cannot fail, because the service holds the sender.
        let _ = self.0.is_ready.subscribe().wait_for(|is_ready| *is_ready).await;
    }

    /// Sends each line that the user types. The lines wait until one of the `others` is connected,
    /// because nothing repairs a textbook rumor that died before anyone could hear it.
    pub(crate) async fn send_lines(self, mut prompt: Prompt, others: Vec<NodeId>) {
        while !others.is_empty() && !others.iter().any(|node| self.0.peers.is_linked(*node)) {
            others.iter().for_each(|node| self.0.peers.connect(*node));
            tokio::time::sleep(LINK_CHECK_INTERVAL).await;
        }
        self.wait_until_ready().await;
        while let Some(text) = prompt.line().await {
            if text.is_empty() {
                continue;
            }
            let request = tonic::Request::new(pb::PublishRequest { key: None, text });
            if let Err(status) = self.publish(request).await {
                print(format_args!("the line was not sent: {}", status.message()));
            }
        }
    }

    fn on_learned(&self, rumor: Rumor) {
        let version = rumor.version;
        let author = version.author.0;
        if let Some(key) = &rumor.key {
            let verb = if rumor.deleted { "deleted" } else { "set" };
            let key = || excerpt(&**key);
            log_limited!(INFO, "keys", "learned that node {author} {verb} the key \"{}\"", key());
        } else if !self.0.prints_texts {
            log_limited!(INFO, "rumors", "learned rumor {version:?} from node {author}");
        }
        // This fails if there are no watchers.
        let _ = self.0.learned.send(rumor);
    }

    /// Sends random words, as in the original spec (`docs/origin.md`).
    pub(crate) async fn send_words(self, mut words: Words) {
        self.wait_until_ready().await;
        let mut text = words.next().await;
        loop {
            let request = tonic::Request::new(pb::PublishRequest { key: None, text });
            // The next interval runs during the publish, so that the words form a Poisson process.
            let (sent, next) = tokio::join!(self.publish(request), words.next());
            if let Err(status) = sent {
                print(format_args!("a word was not sent: {}", status.message()));
            }
            text = next;
        }
    }

    /// Prints the texts that this node receives from now on, with the names of their authors.
    pub(crate) fn print_texts(&self, machines: Vec<Peer>) -> impl Future<Output = ()> + use<> {
        let mut learned = self.0.learned.subscribe();
        async move {
            loop {
                match learned.recv().await {
                    Ok(Rumor { version, key: None, text, .. }) => {
                        let author = machines.iter().find(|machine| machine.id == version.author);
                        let name = author
                            .map_or(version.author.0.to_string(), |machine| machine.name.clone());
                        print(format_args!("{text} <- {name}"));
                    }
                    Ok(_) => (),
                    Err(broadcast::error::RecvError::Lagged(count)) => {
                        print(format_args!(
                            "{count} rumors were dropped because the output is too slow"
                        ));
                    }
                    Err(broadcast::error::RecvError::Closed) => return,
                }
            }
        }
    }

    async fn write(
        &self,
        key: &str,
        request: impl FnOnce(RequestId) -> Request,
    ) -> Result<pb::PublishResponse, Status> {
        match self.0.pending.call(request).await {
            Some(Notification::Published(_, spread)) => Ok(pb::PublishResponse {
                version: format!("{:?}", spread.version),
                members: spread.members as u32,
                reached: spread.reached.len() as u32,
                rounds: spread.rounds(),
                messages: spread.messages(),
                half_us: spread.time_to_us(spread.members.div_ceil(2)),
                all_us: spread.time_to_us(spread.members),
            }),
            Some(Notification::Rejected(_, rejection)) => Err(rejected(key, rejection)),
            Some(_) | None => Err(stopping()),
        }
    }

    async fn read(&self, prefix: &str) -> Result<Vec<Rumor>, Status> {
        match self.0.pending.call(|request_id| Request::Read(request_id, prefix.into())).await {
            Some(Notification::Read(_, found)) => Ok(found),
            Some(Notification::Rejected(_, rejection)) => Err(rejected(prefix, rejection)),
            Some(_) | None => Err(stopping()),
        }
    }
}

impl EffectHandler<Gossip> for Service {
    fn notify(&mut self, notification: Notification) {
        match notification {
            Notification::Address(node, address) => {
                self.0.peers.add(peer(node, &address));
            }
            // A starting node meets all members at once, and a stopping one loses them.
            Notification::Up(_) if !*self.0.is_ready.borrow() => (),
            Notification::Down(_) if self.0.stop.is_requested() => (),
            Notification::Up(node) => {
                self.0.events.publish(&format!("learned that node {} is up", node.0))
            }
            Notification::Down(node) => {
                self.0.events.publish(&format!("considers node {} down", node.0))
            }
            Notification::CaughtUp => {
                self.0.events.publish("has joined the group, and knows its rumors");
                self.0.is_ready.send_replace(true);
            }
            Notification::GaveUpCatchingUp => {
                self.0.events.publish("could not catch up, and may be missing some rumors");
                self.0.is_ready.send_replace(true);
            }
            Notification::HandedOver => drop(self.0.shutdown.request()),
            Notification::Learned(rumor) => self.on_learned(rumor),
            Notification::Forgot(Rumor { deleted: true, .. }) => (),
            // To a watcher, the value is deleted now. This fails if there are no watchers.
            Notification::Forgot(value) => {
                drop(self.0.learned.send(Rumor { text: "".into(), deleted: true, ..value }));
            }
            Notification::Published(request_id, _)
            | Notification::Rejected(request_id, _)
            | Notification::Read(request_id, _) => {
                self.0.pending.complete(request_id, notification)
            }
        }
    }

    async fn persist(&mut self, _: Vec<Infallible>) -> anyhow::Result<()> {
        Ok(())
    }

    fn send(&mut self, to: NodeId, message: Message, spans: HopSpans) {
        // The link may drop the message, as the protocol expects of any network.
        self.0.peers.send(to, &message, &spans);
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
            return Err(invalid(
                "text",
                format!("must be at most {TEXT_LIMIT} bytes long, but is {}", text.len()),
            ));
        }
        key.as_deref().map(check_key).transpose()?;
        let publish =
            |request_id| Request::Publish(request_id, key.as_deref().map(Arc::from), text.into());
        self.write(key.as_deref().unwrap_or_default(), publish).await.map(Response::new)
    }

    async fn delete(
        &self,
        request: tonic::Request<pb::DeleteRequest>,
    ) -> Result<Response<pb::DeleteResponse>, Status> {
        let key = request.into_inner().key;
        check_key(&key)?;
        let spread =
            self.write(&key, |request_id| Request::Delete(request_id, key.as_str().into())).await?;
        Ok(Response::new(pb::DeleteResponse { spread: Some(spread) }))
    }

    async fn get(
        &self,
        request: tonic::Request<pb::GetRequest>,
    ) -> Result<Response<pb::GetResponse>, Status> {
        let key = request.into_inner().key;
        let mut found = self.read(&key).await?.into_iter();
        let entry = found.find(|rumor| rumor.key.as_deref() == Some(&*key)).map(to_message);
        Ok(Response::new(pb::GetResponse { entry: Some(entry.ok_or_else(|| missing(&key))?) }))
    }

    async fn list(
        &self,
        request: tonic::Request<pb::ListRequest>,
    ) -> Result<Response<pb::ListResponse>, Status> {
        let _turn = self.0.lists.acquire().await;
        let found = self.read(&request.into_inner().prefix).await?;
        let entries = found.into_iter().map(to_message).collect();
        Ok(rejectable(Response::new(pb::ListResponse { entries })))
    }

    async fn watch(
        &self,
        request: tonic::Request<pb::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let prefix = request.into_inner().prefix;
        let is_wanted = move |rumor: &Rumor| {
            let Some(prefix) = &prefix else { return true };
            rumor.key.as_ref().is_some_and(|key| key.starts_with(prefix))
        };
        let mut learned = self.0.learned.subscribe();
        let mut shutdown = self.0.shutdown.clone();
        let (responses, stream) = mpsc::channel(1);
        tokio::spawn(async move {
            let mut missed = 0;
            loop {
                let rumor = tokio::select! {
                    rumor = learned.recv() => rumor,
                    () = responses.closed() => return,
                    () = shutdown.requested() => return,
                };
                match rumor {
                    Ok(rumor) if is_wanted(&rumor) => {
                        let rumor = Some(to_message(rumor));
                        let response = pb::WatchResponse { rumor, missed };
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
