use std::fmt::Debug;

use protocol::{Input, Protocol};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use testing::process::free_address;
use testing::wait::until_ok;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

use super::*;
use crate::client::channel::Connector;
use crate::driver::inbox::{Inbox, InboxReceiver, Item, Stub};

#[derive(Clone, Debug, PartialEq)]
enum Event<M> {
    Message(u64, M),
    Unreachable(u64),
    WrongNode(u64),
}

/// Rejects node 9.
struct TestHooks<P: Protocol>(Inbox<P>);

#[tonic::async_trait]
impl<M: Clone + Debug + Send + 'static> Hooks for TestHooks<Stub<M>> {
    async fn verify(&self, peer: &Peer) -> Result<(), Status> {
        match peer.id.0 {
            9 => Err(rejection("NODE_9", "it is node 9".to_owned())),
            _ => Ok(()),
        }
    }

    async fn on_rejected(&self, peer: &Peer, code: &str, _: &str) {
        assert_eq!(code, OTHER_NODE);
        self.0.put(Input::Request(peer.id.0)).await;
    }
}

/// A node with a runtime of its own, so that it can die like a process.
struct Node<M: Clone + Debug + Send + 'static> {
    peers: Peers<Stub<M>>,
    inbox: InboxReceiver<Stub<M>>,
    runtime: Option<Runtime>,
}

impl<M: Clone + Debug + Send + 'static> Drop for Node<M> {
    fn drop(&mut self) {
        // Waits until its sockets are closed. An async test may not do that in its own thread.
        let runtime = self.runtime.take();
        std::thread::spawn(|| drop(runtime)).join().unwrap();
    }
}

fn peer(id: u64, address: &str) -> Peer {
    Peer { id: NodeId(id), name: format!("l{id}"), address: address.into() }
}

pub(super) fn identity(id: u64, address: &str) -> Identity {
    let me = peer(id, address);
    Identity { system: "test", version: 1, cluster: "a".into(), me, seeds: None, uniqueness: None }
}

fn new_links(
    identity: Identity,
    is_textbook: bool,
    inbox: Box<dyn AnyInbox>,
    hooks: Box<dyn Hooks>,
) -> Links {
    let mut chassis = Chassis::for_test();
    chassis.common.textbook = is_textbook;
    Links::new(&chassis, identity, inbox, hooks)
}

impl<M: Clone + Debug + Send + Serialize + DeserializeOwned + 'static> Node<M> {
    fn start(identity: Identity) -> Self {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build().unwrap();
        let (inbox, receiver) = Inbox::<Stub<M>>::new();
        let listener = std::net::TcpListener::bind(&identity.me.address).unwrap();
        listener.set_nonblocking(true).unwrap();
        let hooks = Box::new(TestHooks(inbox.clone()));
        let peers =
            Peers::<Stub<M>>::from_links(new_links(identity, false, Box::new(inbox), hooks));
        let service = peers.service();
        runtime.spawn(async move {
            let listener = TcpListener::from_std(listener).unwrap();
            let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
            Server::builder().add_service(service).serve_with_incoming(incoming).await
        });
        Self { peers, inbox: receiver, runtime: Some(runtime) }
    }

    fn send(&self, to: u64, message: &M) -> bool {
        let _context = self.runtime.as_ref().map(Runtime::enter);
        self.peers.send(NodeId(to), message, &HopSpans::default())
    }

    async fn next(&mut self) -> Event<M> {
        let item = timeout(Duration::from_secs(60), self.inbox.items.recv());
        match item.await.expect("in time").expect("the inbox is open") {
            Item::Input(Input::Message(from, message), _) => Event::Message(from.0, message),
            Item::Input(Input::Unreachable(peer), _) => Event::Unreachable(peer.0),
            Item::Input(Input::Request(peer), _) => Event::WrongNode(peer),
            Item::Input(Input::Transferring(_), _) => Box::pin(self.next()).await,
            Item::Input(Input::Start | Input::Synced(_) | Input::Timeout(()), _)
            | Item::View(_) => {
                unreachable!()
            }
        }
    }

    async fn next_message(&mut self) -> (u64, M) {
        loop {
            if let Event::Message(from, message) = self.next().await {
                return (from, message);
            }
        }
    }

    async fn wait_for_streams(&self, count: usize) {
        let open = || self.peers.0.streams.receiver_count();
        until_ok(async || (open() == count).then_some(()).ok_or(open())).await;
    }
}

/// Two nodes that know each other and are linked.
async fn pair<A, B>(a: &A, b: &B) -> (Node<A>, Node<B>)
where
    A: Clone + Debug + Send + Serialize + DeserializeOwned + 'static,
    B: Clone + Debug + Send + Serialize + DeserializeOwned + 'static,
{
    let addresses = [free_address(), free_address()];
    let mut one = Node::start(identity(1, &addresses[0]));
    let mut other = Node::start(identity(2, &addresses[1]));
    one.peers.add(peer(2, &addresses[1]));
    one.send(2, a);
    other.next().await;
    other.send(1, b);
    one.next_message().await;
    (one, other)
}

#[tokio::test]
async fn nodes_of_two_versions_work_together() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Old {
        Hello { id: u32 },
    }
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum New {
        Wave,
        Hello {
            #[serde(default)]
            age: u32,
            id: u32,
        },
    }
    let (mut old, mut new) = pair(&Old::Hello { id: 0 }, &New::Hello { age: 0, id: 0 }).await;
    new.send(1, &New::Wave);
    new.send(1, &New::Hello { age: 7, id: 2 });
    assert_eq!(old.next_message().await, (2, Old::Hello { id: 2 }), "no wave");
    old.send(2, &Old::Hello { id: 1 });
    assert_eq!(new.next_message().await, (1, New::Hello { age: 0, id: 1 }));
}

#[tokio::test]
async fn simultaneous_links_become_one_without_loss() {
    for _ in 0..20 {
        let (mut one, mut other) = pair(&0, &0).await;
        // Both close, so that both open a new link with the next message.
        for node in [&one, &other] {
            node.peers.links().values_mut().for_each(PeerLink::close);
            node.wait_for_streams(0).await;
        }
        for number in 1..=100 {
            one.send(2, &number);
            other.send(1, &number);
        }
        for number in 1..=100 {
            assert_eq!(one.next().await, Event::Message(2, number));
            assert_eq!(other.next().await, Event::Message(1, number));
        }
        one.wait_for_streams(1).await;
        other.wait_for_streams(1).await;
    }
}

#[tokio::test]
async fn killed_node_is_unreachable_and_linked_again_after_its_restart() {
    let (mut one, other) = pair(&0, &0).await;
    let identity = other.peers.0.identity.clone();
    drop(other);
    assert_eq!(one.next().await, Event::Unreachable(2));
    one.send(2, &1);
    assert_eq!(one.next().await, Event::Unreachable(2), "the port is closed");
    let error = one.peers.dial_error(NodeId(2)).expect("an attempt has failed");
    assert!(error.starts_with(&format!("{}: refused", identity.me.address)), "{error}");
    let other = Node::start(identity);
    other.peers.add(one.peers.0.identity.me.clone());
    other.send(1, &2);
    assert_eq!(one.next().await, Event::Message(2, 2));
    assert_eq!(one.peers.dial_error(NodeId(2)), None);
}

#[tokio::test]
async fn last_messages_arrive_before_a_node_closes() {
    let (one, mut other) = pair(&0, &0).await;
    for number in 1..=1000 {
        one.send(2, &number);
    }
    one.peers.close().await;
    drop(one);
    for number in 1..=1000 {
        assert_eq!(other.next().await, Event::Message(1, number));
    }
    assert_eq!(other.next().await, Event::Unreachable(1));
}

#[tokio::test]
async fn messages_in_flight_arrive_although_their_link_is_removed() {
    let (mut one, other) = pair(&0, &0).await;
    for number in 1..=1000 {
        other.send(1, &number);
    }
    one.peers.links().remove(&NodeId(2));
    for number in 1..=1000 {
        assert_eq!(one.next().await, Event::Message(2, number));
    }
}

#[tokio::test]
async fn node_returns_at_a_new_address_while_its_old_link_is_silent() {
    let (mut one, other) = pair(&0, &0).await;
    // The only thread of the old process blocks until the end of the test.
    let (_resume, paused) = std::sync::mpsc::channel::<()>();
    let (pause, is_paused) = oneshot::channel();
    other.runtime.as_ref().unwrap().spawn(async move { (pause.send(()), paused.recv()) });
    is_paused.await.unwrap();
    let mut moved: Node<i32> = Node::start(identity(2, &free_address()));
    moved.peers.add(one.peers.0.identity.me.clone());
    moved.send(1, &1);
    assert_eq!(one.next().await, Event::Unreachable(2));
    assert_eq!(one.next().await, Event::Message(2, 1));
    one.send(2, &2);
    assert_eq!(moved.next().await, Event::Message(1, 2));
}

#[test]
fn end_of_an_old_process_stream_does_not_close_its_successors() {
    let sent = Chassis::for_test().traffic.to("l2");
    let mut link = PeerLink::new(peer(2, "old:1"), sent);
    let [old, moved] = [(); 2].map(|()| StreamId::new(1, NodeId(2)));
    assert!(link.accept(old, 7).is_some() && link.accept(moved, 8).is_some());
    assert!(!link.end(old, true) && link.is_open());
    assert!(link.end(moved, true) && !link.is_open());
}

#[test]
fn twin_that_was_answered_last_continues_whichever_is_older() {
    let twin = |started_unix_us: u64, responsive_peers, answered_unix_us| pb::Handshake {
        address: started_unix_us.to_string(),
        started_unix_us,
        responsive_peers,
        answered_unix_us,
        ..<_>::default()
    };
    for (winner, loser) in [
        // A moved node, and the process that has woken up.
        (twin(50, 0, 60), twin(10, 0, 40)),
        // A node whose peers are down, and a fresh copy.
        (twin(10, 0, 40), twin(50, 0, 0)),
        (twin(10, 1, 60), twin(50, 1, 61)),
        (twin(50, 2, 60), twin(10, 1, 61)),
    ] {
        assert!(twins::outranks(&winner, &loser) && !twins::outranks(&loser, &winner));
    }
}

#[tokio::test]
async fn warning_stops_a_node_unless_it_is_late_or_the_twin_disproves_it() {
    let start = |id, identity_on_disk| {
        let uniqueness = Some(Uniqueness { identity: identity_on_disk, directory: None });
        Node::<i32>::start(Identity { uniqueness, ..identity(id, &free_address()) })
    };
    let [older, node, younger, stranger] = [start(1, 7), start(2, 7), start(3, 7), start(4, 8)];
    let mine = node.peers.0.incarnation;
    for (incarnation, twin, stops) in [
        (!mine, &older, false),
        (mine, &stranger, false),
        (mine, &younger, false),
        (mine, &older, true),
    ] {
        let Peer { id, address, .. } = twin.peers.0.identity.me.clone();
        Links::clone(&node.peers)
            .on_warning(pb::TwinWarning { incarnation, node: id.0, address })
            .await;
        assert_eq!(node.peers.verdict().is_some(), stops, "{id}");
    }
}

#[tokio::test]
async fn fingerprints_travel_over_links_that_are_open_already() {
    // Each node has the next one as its seed. The links open in order: 1-2, 2-3, 3-4.
    let peers = [1, 2, 3, 4].map(|id| peer(id, &free_address()));
    let mut nodes = [0, 1, 2, 3].map(|index| {
        let seeds = Some(peers.iter().skip(index + 1).take(1).cloned().collect());
        let node = Node::start(Identity { me: peers[index].clone(), seeds, ..identity(0, "") });
        peers.iter().for_each(|peer| node.peers.add(peer.clone()));
        node
    });
    for index in 0..3 {
        nodes[index].send(index as u64 + 2, &0);
        nodes[index + 1].next_message().await;
    }
    // These messages follow the fingerprints.
    for index in [2, 1] {
        nodes[index].send(index as u64, &0);
        nodes[index - 1].next_message().await;
    }
    assert_eq!(nodes[0].peers.installation().fingerprints().len(), 4);
}

#[tokio::test]
async fn long_and_deep_messages_do_not_break_the_link() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Nested {
        Text(String),
        Deeper(Vec<Self>),
    }
    let text = || Nested::Text("x".into());
    let (one, mut other) = pair(&text(), &text()).await;
    assert!(!one.send(2, &Nested::Text("x".repeat(MESSAGE_LIMIT))));
    let deep = (0..100).fold(text(), |inner, _| Nested::Deeper(vec![inner]));
    assert!(one.send(2, &deep));
    let longest = Nested::Text("x".repeat(MESSAGE_LIMIT - 100));
    assert!(one.send(2, &longest));
    assert!(other.next().await == Event::Message(1, longest));
    assert!(!one.send(3, &text()), "node 3 is unknown");
}

/// Returns the rejection that node 1 sends to a node with the changed identity.
async fn rejection_of(
    node: &Node<u32>,
    is_textbook: bool,
    change: impl FnOnce(&mut Identity),
) -> Status {
    let mut identity = identity(3, "127.0.0.1:3");
    change(&mut identity);
    let (inbox, _) = Inbox::<Stub<u32>>::new();
    let unknown = new_links(identity, is_textbook, Box::new(inbox), Box::new(()));
    let mut request = Request::new(tokio_stream::empty());
    attach_handshake(request.metadata_mut(), &unknown.handshake(NodeId(1), 1));
    let address = &node.peers.0.identity.me.address;
    let channel = Connector::new(None).connect(address, Duration::from_secs(60)).await.unwrap();
    let link = PeerServiceClient::new(channel).link(request).await;
    link.map(drop).expect_err("it is rejected")
}

#[tokio::test]
async fn full_link_reports_its_losses_and_still_answers_pings() {
    let (mut one, _other) = pair(&String::new(), &String::new()).await;
    // Nobody reads the other node's inbox, so its data connection fills up and stays full.
    while one.send(2, &"x".repeat(4_000)) {
        tokio::task::yield_now().await;
    }
    let links = one.peers.clone();
    tokio::spawn(async move { links.report_losses().await });
    assert!(one.next().await == Event::Unreachable(2));
    let missed_pings = || one.peers.0.monitor.lock().missed_pings(NodeId(2));
    one.peers.update_monitor(|monitor, now| monitor.ping(now, NodeId(2)));
    let pong = async {
        while 0 < missed_pings() {
            tokio::task::yield_now().await;
        }
    };
    timeout(Duration::from_secs(60), pong).await.expect("the ping overtakes the messages");
}

#[tokio::test]
async fn unknown_peers_are_rejected_with_the_reason() {
    let (one, _other) = pair(&0_u32, &0_u32).await;
    one.peers.add(peer(4, "127.0.0.1:4"));
    for (reason, change) in [
        // The name of a node that is only known from the settings.
        (OTHER_IDENTITY, (|node| node.me.name = "l4".into()) as fn(&mut Identity)),
        ("OTHER_SYSTEM", |node| node.system = "chat"),
        ("OTHER_VERSION", |node| node.version = 2),
        ("OTHER_CLUSTER", |node| node.cluster = "b".into()),
        // The id, the name and the address of a node that is linked.
        (OTHER_IDENTITY, |node| node.me.id = NodeId(2)),
        (OTHER_IDENTITY, |node| node.me.name = "l2".into()),
        (OTHER_IDENTITY, |node| node.me = peer(2, "127.0.0.1:3")),
        (OTHER_IDENTITY, |node| node.me.id = NodeId(1)),
        ("NODE_9", |node| node.me = peer(9, "127.0.0.1:9")),
    ] {
        let status = rejection_of(&one, false, change).await;
        let details = status.get_details_error_info().unwrap_or_else(|| panic!("{status}"));
        assert_eq!(details.reason, reason, "{status}");
    }
    let status = rejection_of(&one, true, |_| ()).await;
    assert!(status.message().contains("only l3 runs in textbook mode"), "{status}");
}

#[tokio::test]
async fn link_closes_when_it_is_idle_and_opens_again() {
    let (one, mut other) = pair(&0, &0).await;
    one.peers.close_unused_links();
    assert!(one.peers.links()[&NodeId(2)].is_open(), "it was used");
    one.peers.close_unused_links();
    assert!(!one.peers.links()[&NodeId(2)].is_open());
    one.send(2, &1);
    assert_eq!(other.next().await, Event::Message(1, 1));
}

#[tokio::test]
async fn protocol_learns_that_an_address_belongs_to_another_node() {
    let (mut one, other) = pair(&0, &0).await;
    one.peers.add(peer(5, &other.peers.0.identity.me.address));
    one.send(5, &1);
    assert_eq!(one.next().await, Event::WrongNode(5));
    assert_eq!(one.next().await, Event::Unreachable(5));
}

#[tokio::test]
async fn least_recently_used_link_is_replaced_at_the_limit() {
    let (inbox, _) = Inbox::<Stub<u32>>::new();
    let links = new_links(identity(0, "127.0.0.1:1"), false, Box::new(inbox), Box::new(()));
    let peers = Peers::<Stub<u32>>::from_links(links);
    let limit = LINKS_LIMIT as u64;
    for id in (1..=limit).chain([1, limit + 1]) {
        peers.add(peer(id, "127.0.0.1:1"));
        assert!(peers.send(NodeId(id), &0, &HopSpans::default()));
    }
    let links = peers.links();
    assert_eq!(links.len(), LINKS_LIMIT);
    assert_eq!([1, 2, 3].map(|id| links.contains_key(&NodeId(id))), [true, false, true]);
}
