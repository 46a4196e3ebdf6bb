//! The gRPC service of a node, and how the node performs the effects of the protocol.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chassis::peers::{Hooks, Peer, Peers};
use chassis::server::status::{invalid, status_with_reason};
use chassis::{Chassis, EffectHandler, Events, Inbox, Services, Shutdown};
use multicast_protocol::{
    Batch, Clock, History, Message, Multicast, Notification, POST_LIMIT, Phase, Post, Request,
    Stamp,
};
use proto::ensemble::multicast::v1 as pb;
use proto::ensemble::multicast::v1::get_status_response::Phase as PbPhase;
use proto::ensemble::multicast::v1::multicast_service_server::{
    MulticastService, MulticastServiceServer,
};
use protocol::{Input, NodeId};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Response, Status};

/// What a node keeps for watchers that are slow or were away, in bytes.
const HISTORY_LIMIT: usize = 16 << 20;
/// Responses that wait for a slow watcher.
const RESPONSE_LIMIT: usize = 16;
/// Batches that a watcher takes at once.
const CHUNK: usize = 16;
const NAME_LIMIT: usize = 64;
/// A watcher receives something at least this often.
const ALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// The service of one process. Clones share it.
#[derive(Clone)]
pub(crate) struct Service(Arc<Shared>);

struct Shared {
    inbox: Inbox<Multicast>,
    peers: Peers<Multicast>,
    /// Author and number of the posts whose callers wait. They receive whether it was delivered.
    callers: Mutex<BTreeMap<(u64, u64), oneshot::Sender<bool>>>,
    history: Mutex<History>,
    last: watch::Sender<Stamp>,
    phase: watch::Sender<Phase>,
    is_ready: watch::Sender<bool>,
    events: Events,
    shutdown: Shutdown,
}

impl Service {
    pub(crate) fn new(chassis: &Chassis, inbox: Inbox<Multicast>, peers: Peers<Multicast>) -> Self {
        Self(Arc::new(Shared {
            inbox,
            peers,
            callers: Mutex::default(),
            history: Mutex::new(History::new(HISTORY_LIMIT)),
            last: watch::Sender::new(Stamp::ZERO),
            phase: watch::Sender::new(Phase::Joining),
            is_ready: watch::Sender::new(false),
            events: chassis.events.clone(),
            shutdown: chassis.shutdown.clone(),
        }))
    }

    pub(crate) fn add_to(&self, services: Services) -> Services {
        services.with_ready(MulticastServiceServer::new(self.clone()), self.0.is_ready.subscribe())
    }

    fn answer(&self, author: u64, number: u64, delivered: bool) {
        let mut callers = self.0.callers.lock().expect("no holder panics");
        if let Some(caller) = callers.remove(&(author, number)) {
            // The caller may have stopped waiting.
            let _ = caller.send(delivered);
        }
    }

    /// Fails unless this node takes part.
    fn check_phase(&self) -> Result<(), Status> {
        match *self.0.phase.borrow() {
            Phase::Member => Ok(()),
            Phase::Joining => Err(Status::unavailable("the node has not joined the group yet")),
            Phase::CutOff => Err(Status::unavailable(
                "the node cannot reach a majority of the nodes, and has stopped",
            )),
        }
    }

    /// Sends what is delivered until the watcher leaves or this node stops.
    async fn watch(
        self,
        mut position: Stamp,
        responses: mpsc::Sender<Result<pb::WatchResponse, Status>>,
    ) {
        let mut last = self.0.last.subscribe();
        let mut phase = self.0.phase.subscribe();
        let mut shutdown = self.0.shutdown.clone();
        loop {
            last.borrow_and_update();
            let (batches, is_incomplete) = self.after(position);
            for (index, batch) in batches.iter().enumerate() {
                position = batch.stamp;
                let response = response(batch, is_incomplete && index == 0);
                if responses.send(Ok(response)).await.is_err() {
                    return;
                }
            }
            if !batches.is_empty() {
                continue;
            }
            let problem = tokio::select! {
                _ = last.changed() => continue,
                () = tokio::time::sleep(ALIVE_INTERVAL) => match self.check_phase() {
                    Ok(()) => Ok(pb::WatchResponse::default()),
                    Err(status) => Err(status),
                },
                _ = phase.wait_for(|phase| *phase == Phase::CutOff) => {
                    Err(self.check_phase().err().unwrap_or_else(|| Status::unavailable("stopped")))
                }
                () = shutdown.requested() => Err(Status::unavailable("the node stops")),
                () = responses.closed() => return,
            };
            let is_end = problem.is_err();
            if responses.send(problem).await.is_err() || is_end {
                return;
            }
        }
    }

    /// The next batches after a position, and whether some before them are missing.
    fn after(&self, position: Stamp) -> (Vec<Batch>, bool) {
        let history = self.0.history.lock().expect("no holder panics");
        let is_incomplete = !history.knows(position);
        (history.after(position).take(CHUNK).cloned().collect(), is_incomplete)
    }

    /// The position before the batches with the latest `count` messages.
    fn before_latest(&self, count: u32) -> Stamp {
        let history = self.0.history.lock().expect("no holder panics");
        let mut left = count as usize;
        for batch in history.after(history.start()).rev() {
            if left == 0 {
                return batch.stamp;
            }
            let texts = batch.posts.iter().map(|post| post.texts.len()).sum();
            left = left.saturating_sub(texts);
        }
        history.start()
    }
}

fn response(batch: &Batch, incomplete: bool) -> pb::WatchResponse {
    let post = |post: &Post| pb::Post {
        author: post.author,
        number: post.number,
        name: post.name.clone(),
        texts: post.texts.clone(),
    };
    let Stamp { clock, sender } = batch.stamp;
    pb::WatchResponse {
        position: Some(pb::Position { clock: clock.0, sender: sender.0 }),
        posts: batch.posts.iter().map(post).collect(),
        members: batch.members.iter().map(|member| member.0).collect(),
        incomplete,
    }
}

#[tonic::async_trait]
impl MulticastService for Service {
    type WatchStream = ReceiverStream<Result<pb::WatchResponse, Status>>;

    async fn send(
        &self,
        request: tonic::Request<pb::SendRequest>,
    ) -> Result<Response<pb::SendResponse>, Status> {
        let pb::SendRequest { author, number, name, texts } = request.into_inner();
        if name.len() > NAME_LIMIT {
            return Err(invalid("name", format!("{} bytes; at most {NAME_LIMIT}", name.len())));
        }
        let post = Post { author, number, name, texts };
        if post.texts.is_empty() || post.size() > POST_LIMIT {
            let problem = format!("{} bytes with headers; 1 to {POST_LIMIT}", post.size());
            return Err(invalid("texts", problem));
        }
        self.check_phase()?;
        let (answer, delivered) = oneshot::channel();
        self.0.callers.lock().expect("no holder panics").insert((author, number), answer);
        self.0.inbox.put(Input::Request(Request::Send(post))).await;
        match delivered.await {
            Ok(true) => Ok(Response::new(pb::SendResponse {})),
            Ok(false) | Err(_) => {
                self.check_phase()?;
                Err(Status::unavailable("the group has changed meanwhile, or is overloaded"))
            }
        }
    }

    async fn watch(
        &self,
        request: tonic::Request<pb::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        self.check_phase()?;
        let pb::WatchRequest { after, latest } = request.into_inner();
        let position = match after {
            Some(pb::Position { clock, sender }) => {
                Stamp { clock: Clock(clock), sender: NodeId(sender) }
            }
            None => self.before_latest(latest),
        };
        let (responses, receiver) = mpsc::channel(RESPONSE_LIMIT);
        tokio::spawn(self.clone().watch(position, responses));
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn get_status(
        &self,
        _: tonic::Request<pb::GetStatusRequest>,
    ) -> Result<Response<pb::GetStatusResponse>, Status> {
        let state = self.0.inbox.view().await;
        let state = state.ok_or_else(|| Status::unavailable("the node stops"))?;
        let phase = match state.phase {
            Phase::Joining => PbPhase::Joining,
            Phase::Member => PbPhase::Member,
            Phase::CutOff => PbPhase::CutOff,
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
                if !batch.members.is_empty() {
                    let members = batch.members.iter().map(ToString::to_string);
                    let members = members.collect::<Vec<_>>().join(", ");
                    events.tell(&format!("the members are {members}"));
                }
                let stamp = batch.stamp;
                history.lock().expect("no holder panics").push(batch);
                last.send_replace(stamp);
            }
            Notification::Skipped(stamp) => {
                events.tell("some messages are missing: this node was away for too long");
                history.lock().expect("no holder panics").restart(stamp);
            }
            Notification::Confirmed(author, number) => self.answer(author, number, true),
            Notification::Rejected(author, number) => self.answer(author, number, false),
            Notification::Changed(new) => {
                events.tell(match new {
                    Phase::Joining => "waits until the others accept it",
                    Phase::Member => "is a member",
                    Phase::CutOff => "cannot reach a majority of the nodes, and has stopped",
                });
                phase.send_replace(new);
                self.0.is_ready.send_replace(new == Phase::Member);
            }
            Notification::Replaced => events.tell(
                "another process has run as this node, so this one joins again: give each its own \
                 MULTICAST_ID",
            ),
        }
    }

    async fn persist(&mut self, _: Vec<()>) -> anyhow::Result<()> {
        Ok(())
    }

    fn send(&mut self, to: NodeId, message: Message) {
        self.0.peers.send(to, &message);
    }
}

/// Rejects links from all other nodes, because the protocol would ignore them.
pub(crate) struct NodeList(pub(crate) Vec<Peer>);

#[tonic::async_trait]
impl Hooks<Multicast> for NodeList {
    async fn verify(&self, peer: &Peer) -> Result<(), Status> {
        if self.0.iter().any(|node| node.id == peer.id) {
            return Ok(());
        }
        let why = format!("node {} is not listed here: give all nodes the same list", peer.name);
        let code = Code::FailedPrecondition;
        Err(status_with_reason("ensemble.multicast", code, "NOT_LISTED", why, []))
    }
}
