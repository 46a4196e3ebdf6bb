//! A node's gRPC service, and the handler that carries out the protocol's effects.

mod traces;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chassis::peers::{Hooks, Peer, Peers, id_from_name, parse_nodes, rejection};
use chassis::status::{exhausted, invalid};
use chassis::{
    Chassis, EffectHandler, Events, HopSpans, Inbox, InjectedFaults, Services, Shutdown, advice,
    log_limited,
};
use multicast_protocol::{
    Batch, Clock, History, MAX_POST_BYTES, Message, Multicast, Notification, Phase, Post, PostId,
    Request, Timestamp,
};
use prompt::print;
use proto::ensemble::multicast::v1 as pb;
use proto::ensemble::multicast::v1::get_status_response::Phase as PbPhase;
use proto::ensemble::multicast::v1::multicast_service_server::{
    MulticastService, MulticastServiceServer,
};
use protocol::{Input, NodeId};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::codegen::Bytes;
use tonic::{Response, Status};

/// The history that a node keeps for slow or reconnecting watchers, in bytes.
const HISTORY_LIMIT: usize = 16 << 20;
/// The maximum number of responses that are buffered for a slow watcher.
const MAX_BUFFERED_RESPONSES: usize = 16;
/// The number of batches that a watcher reads from the history at once.
const BATCHES_PER_READ: usize = 16;
/// How long a client should wait after a node had no room for its post.
const BUSY_DELAY: Duration = Duration::from_millis(50);
const MAX_NAME_BYTES: usize = 64;
/// A watcher receives a response at least this often.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// The service of one process. Clones share it.
#[derive(Clone)]
pub(crate) struct Service(Arc<Shared>);

struct Shared {
    inbox: Inbox<Multicast>,
    peers: Peers<Multicast>,
    /// The posts whose clients are waiting to hear whether they were delivered.
    waiters: Mutex<BTreeMap<PostId, oneshot::Sender<Result<(), Status>>>>,
    history: Mutex<History>,
    last: watch::Sender<Timestamp>,
    phase: watch::Sender<Phase>,
    is_ready: watch::Sender<bool>,
    may_stop: watch::Sender<bool>,
    is_textbook: bool,
    /// The services that run the initial members in our topology.
    services: Vec<String>,
    /// Whether to print the delivered messages, as in the original spec (`docs/origin.md`).
    prints_messages: bool,
    events: Events,
    faults: InjectedFaults,
    shutdown: Shutdown,
}

impl Service {
    pub(crate) fn new(
        chassis: &Chassis,
        inbox: Inbox<Multicast>,
        peers: Peers<Multicast>,
        members: &[Peer],
        may_stop: watch::Sender<bool>,
        prints_messages: bool,
    ) -> Self {
        Self(Arc::new(Shared {
            inbox,
            peers,
            waiters: Mutex::default(),
            history: Mutex::new(History::new(HISTORY_LIMIT)),
            last: watch::Sender::new(Timestamp::ZERO),
            phase: watch::Sender::new(Phase::Joining),
            is_ready: watch::Sender::new(false),
            may_stop,
            is_textbook: chassis.common.textbook,
            services: members.iter().map(|member| format!("multicast-{}", member.id.0)).collect(),
            prints_messages,
            events: chassis.events.clone(),
            faults: chassis.faults.clone(),
            shutdown: chassis.shutdown.clone(),
        }))
    }

    pub(crate) fn add_to(&self, services: Services) -> Services {
        let service = self.clone();
        services
            .with_ready(MulticastServiceServer::new(self.clone()), self.0.is_ready.subscribe())
            .explained_by(move || std::future::ready(service.waiting()))
    }

    /// Describes what this node is waiting for, and what the user can do about it.
    fn waiting(&self) -> Option<String> {
        self.check_phase().err()?;
        Some(match self.0.peers.rejection() {
            Some(rejection) => format!("waits to join the group, and {rejection}"),
            None if self.0.is_textbook => format!(
                "waits for all nodes, because the textbook version needs every one of them and \
                 does not let a restarted node rejoin; {}",
                advice::restart_together("multicast", &self.0.services)
            ),
            None if self.0.peers.is_slow() => {
                "is left out of the view, because its links are much slower than the other nodes'; \
                 it rejoins once they have recovered, or if ENSEMBLE_LINK_MARGIN_MS allows for them"
                    .to_owned()
            }
            None => format!(
                "waits for a majority of the members, or for all nodes if a majority has \
                 restarted; {}",
                advice::start("multicast", "multicast-node")
            ),
        })
    }

    /// Leaves the group at shutdown, or gives up after `timeout`. Then closes the links.
    pub(crate) async fn leave_at_shutdown(self, timeout: Duration) {
        self.0.shutdown.clone().requested().await;
        let leave = async {
            self.0.inbox.put(Input::Request(Request::Leave)).await;
            let _ = self.0.may_stop.subscribe().wait_for(|may_stop| *may_stop).await;
        };
        if tokio::time::timeout(timeout, leave).await.is_err() {
            self.0.events.publish(
                "is stopping before it could leave, so the group will treat it as crashed",
            );
            self.0.may_stop.send_replace(true);
        }
        self.0.peers.close().await;
    }

    /// Shows the messages of a batch in the terminal, or mentions them in the log.
    fn report_delivery(&self, batch: &Batch) {
        let time = batch.timestamp.clock.count();
        let sender = batch.timestamp.sender.0;
        if self.0.prints_messages {
            for Post { name, texts, .. } in batch.posts.iter() {
                for text in texts {
                    print(format_args!("{name} says: {text} (Lamport time {time})"));
                }
            }
        } else if !batch.posts.is_empty() {
            log_limited!(
                INFO,
                "delivered messages",
                "delivered {} from node {sender} with Lamport timestamp {time}",
                match batch.posts.iter().map(|post| post.texts.len()).sum() {
                    1_usize => "a message".to_owned(),
                    count => format!("{count} messages"),
                }
            );
        }
    }

    fn respond(&self, post: PostId, outcome: Result<(), Status>) {
        let mut waiters = self.0.waiters.lock().expect("not poisoned");
        if let Some(waiter) = waiters.remove(&post) {
            // The client may have stopped waiting.
            let _ = waiter.send(outcome);
        }
    }

    /// Fails unless this node is a member.
    fn check_phase(&self) -> Result<(), Status> {
        match *self.0.phase.borrow() {
            Phase::Member => Ok(()),
            Phase::Joining => Err(Status::unavailable("the node has not joined the group yet")),
            Phase::NoQuorum => Err(Status::unavailable(
                "the node cannot reach a majority of the nodes, or is too slow for them, so it has \
                 stopped delivering messages",
            )),
        }
    }

    /// Streams the delivered batches until the watcher disconnects or this node stops.
    async fn watch(
        self,
        mut position: Timestamp,
        responses: mpsc::Sender<Result<pb::WatchResponse, Status>>,
    ) {
        let mut last = self.0.last.subscribe();
        let mut phase = self.0.phase.subscribe();
        let mut shutdown = self.0.shutdown.clone();
        // Any response from a paused node would keep its client from trying another one.
        self.0.faults.wait_until_resumed().await;
        let keep_alive_is_due = async || {
            tokio::time::sleep(KEEP_ALIVE_INTERVAL).await;
            self.0.faults.wait_until_resumed().await;
        };
        let start = Some(write_position(position));
        if responses.send(Ok(pb::WatchResponse { start, ..Default::default() })).await.is_err() {
            return;
        }
        loop {
            last.borrow_and_update();
            let (batches, is_incomplete) = self.after(position);
            for (index, batch) in batches.iter().enumerate() {
                position = batch.timestamp;
                let response = response(batch, is_incomplete && index == 0);
                if responses.send(Ok(response)).await.is_err() {
                    return;
                }
            }
            if !batches.is_empty() {
                continue;
            }
            let response = tokio::select! {
                _ = last.changed() => continue,
                () = keep_alive_is_due() => {
                    self.check_phase().map(|()| pb::WatchResponse::default())
                }
                _ = phase.wait_for(|phase| *phase == Phase::NoQuorum) => {
                    let status = self.check_phase().err();
                    Err(status.unwrap_or_else(|| Status::unavailable("the node lost its quorum")))
                }
                () = shutdown.requested() => Err(Status::unavailable("the node is stopping")),
                () = responses.closed() => return,
            };
            let is_last = response.is_err();
            if responses.send(response).await.is_err() || is_last {
                return;
            }
        }
    }

    /// The next batches after a position, and whether some before them are missing.
    fn after(&self, position: Timestamp) -> (Vec<Batch>, bool) {
        let history = self.0.history.lock().expect("not poisoned");
        let is_incomplete = !history.contains(position);
        (history.after(position).take(BATCHES_PER_READ).cloned().collect(), is_incomplete)
    }

    /// The position before the batches with the latest `count` messages.
    fn before_latest(&self, count: u32) -> Timestamp {
        let history = self.0.history.lock().expect("not poisoned");
        let mut remaining = count as usize;
        for batch in history.after(history.start()).rev() {
            if remaining == 0 {
                return batch.timestamp;
            }
            let texts = batch.posts.iter().map(|post| post.texts.len()).sum();
            remaining = remaining.saturating_sub(texts);
        }
        history.start()
    }
}

fn interrupted() -> Status {
    Status::unavailable("the group changed during the request; try again")
}

fn response(batch: &Batch, incomplete: bool) -> pb::WatchResponse {
    let post = |post: &Post| pb::Post {
        author: post.author,
        sequence: post.sequence,
        name: post.name.clone(),
        texts: post.texts.clone(),
    };
    pb::WatchResponse {
        position: Some(write_position(batch.timestamp)),
        posts: batch.posts.iter().map(post).collect(),
        members: batch.members.iter().map(|member| member.0).collect(),
        incomplete,
        start: None,
    }
}

fn write_position(Timestamp { clock, sender }: Timestamp) -> pb::Position {
    pb::Position { clock: clock.0, sender: sender.0 }
}

#[tonic::async_trait]
impl MulticastService for Service {
    type WatchStream = ReceiverStream<Result<pb::WatchResponse, Status>>;

    async fn send(
        &self,
        request: tonic::Request<pb::SendRequest>,
    ) -> Result<Response<pb::SendResponse>, Status> {
        let pb::SendRequest { author, sequence, name, texts } = request.into_inner();
        if name.len() > MAX_NAME_BYTES {
            return Err(invalid(
                "name",
                format!("{} bytes exceed the limit of {MAX_NAME_BYTES}", name.len()),
            ));
        }
        let post = Post { author, sequence, name, texts };
        if post.size() > MAX_POST_BYTES {
            let problem =
                format!("{} bytes with headers exceed the limit of {MAX_POST_BYTES}", post.size());
            return Err(invalid("texts", problem));
        }
        self.check_phase()?;
        let (responder, delivered) = oneshot::channel();
        self.0.waiters.lock().expect("not poisoned").insert(post.id(), responder);
        self.0.inbox.put(Input::Request(Request::Send(post))).await;
        let outcome = delivered.await.unwrap_or_else(|_| Err(interrupted()));
        if outcome.is_err() {
            self.check_phase()?;
        }
        outcome.map(|()| Response::new(pb::SendResponse {}))
    }

    async fn watch(
        &self,
        request: tonic::Request<pb::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        self.check_phase()?;
        let pb::WatchRequest { after, latest } = request.into_inner();
        let position = match after {
            Some(pb::Position { clock, sender }) => {
                Timestamp { clock: Clock(clock), sender: NodeId(sender) }
            }
            None => self.before_latest(latest),
        };
        let (responses, receiver) = mpsc::channel(MAX_BUFFERED_RESPONSES);
        tokio::spawn(self.clone().watch(position, responses));
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn get_status(
        &self,
        _: tonic::Request<pb::GetStatusRequest>,
    ) -> Result<Response<pb::GetStatusResponse>, Status> {
        let state = self.0.inbox.view().await;
        let state = state.ok_or_else(|| Status::unavailable("the node is stopping"))?;
        let phase = match state.phase {
            Phase::Joining => PbPhase::Joining,
            Phase::Member => PbPhase::Member,
            Phase::NoQuorum => PbPhase::NoQuorum,
        };
        Ok(Response::new(pb::GetStatusResponse {
            phase: phase.into(),
            view: state.view,
            members: state.members.iter().map(|member| member.0).collect(),
            clock: state.clock,
        }))
    }
}

impl EffectHandler<Multicast> for Service {
    fn notify(&mut self, notification: Notification) {
        let Shared { history, last, phase, events, .. } = &*self.0;
        match notification {
            Notification::Delivered(batch) => {
                self.report_delivery(&batch);
                // When all nodes stop together, each departure makes a new view.
                if !batch.members.is_empty() && !self.0.shutdown.is_requested() {
                    let members = batch.members.iter().map(|member| member.0.to_string());
                    let members = members.collect::<Vec<_>>().join(", ");
                    events.publish(&format!("installed a view with the members {members}"));
                }
                let timestamp = batch.timestamp;
                history.lock().expect("not poisoned").push(batch);
                last.send_replace(timestamp);
            }
            Notification::Skipped(timestamp) => {
                events.publish("has missed messages, because it was out of the view for too long");
                history.lock().expect("not poisoned").reset(timestamp);
            }
            Notification::Received(..) => (),
            Notification::Confirmed(post) => self.respond(post, Ok(())),
            Notification::Rejected(post) => self.respond(post, Err(interrupted())),
            Notification::Busy(post) => {
                let status = exhausted("too many messages are waiting; retry shortly", BUSY_DELAY);
                self.respond(post, Err(status));
            }
            Notification::PhaseChanged(new) => {
                events.publish(match new {
                    Phase::Joining => "waits for a view that includes it",
                    Phase::Member => "is a member",
                    Phase::NoQuorum => {
                        "cannot reach a majority of the nodes, or is too slow for them, so it has \
                         stopped delivering"
                    }
                });
                phase.send_replace(new);
                self.0.is_ready.send_replace(new == Phase::Member);
            }
            Notification::Discovered(_, contact) => match parse_members(&contact) {
                Ok(nodes) => nodes.into_iter().take(1).for_each(|node| self.0.peers.add(node)),
                Err(error) => events.publish(&format!("cannot reach a new node: {error}")),
            },
            Notification::MayStop => {
                self.0.may_stop.send_replace(true);
            }
            Notification::Replaced => events.publish(
                "is rejoining because another process has used its id; give each process its own \
                 MULTICAST_ID",
            ),
        }
    }

    async fn persist(&mut self, _: Vec<()>) -> anyhow::Result<()> {
        Ok(())
    }

    fn send(&mut self, to: NodeId, message: Message, spans: HopSpans) {
        self.0.peers.send(to, &message, &spans);
    }
}

/// Parses a list of nodes whose names end with their ids. A node's contact in the protocol is such
/// a list with a single entry.
pub(crate) fn parse_members(text: &str) -> anyhow::Result<Vec<Peer>> {
    let with_id = |node: Peer| Ok(Peer { id: id_from_name(&node.name)?, ..node });
    parse_nodes(text)?.into_iter().map(with_id).collect()
}

/// Rejects nodes with other initial members, which could form a second group. Keeps the links open
/// while this node leaves.
pub(crate) struct LinkHooks {
    /// The ids of the initial members, such as `1, 2, 3`.
    pub(crate) initial_members: String,
    pub(crate) may_stop: watch::Receiver<bool>,
}

#[tonic::async_trait]
impl Hooks for LinkHooks {
    fn details(&self, _: NodeId) -> Bytes {
        self.initial_members.clone().into()
    }

    async fn check_details(&self, peer: &Peer, details: &[u8]) -> Result<(), Status> {
        let ours = &self.initial_members;
        let theirs = String::from_utf8_lossy(details);
        if *ours == theirs {
            return Ok(());
        }
        let message = format!(
            "node {} lists the initial members {theirs}, not {ours}; give all nodes the same list, \
             and set MULTICAST_ADDRESS on any node that joins later",
            peer.name
        );
        Err(rejection("OTHER_INITIAL_MEMBERS", message))
    }

    async fn before_close(&self) {
        let _ = self.may_stop.clone().wait_for(|may_stop| *may_stop).await;
    }
}
