//! Tests a node's watch stream the way etcd's clients use it.

use chassis::client::channel::Channel;
use chassis::client::inject::{Direction, Injection};
use proto::etcdserverpb::request_op::Request as Operation;
use proto::etcdserverpb::watch_client::WatchClient;
use proto::etcdserverpb::watch_create_request::FilterType;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{self as etcd, WatchCreateRequest, WatchResponse};
use raft::client::prefix_end;
use raft::client::txn::operations;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use super::cluster::{RaftCluster, TEST_TIMEOUT, put};

/// A stream without the retries of the typed client, and with gRPC's default limit of 4 MiB.
pub(crate) struct Stream {
    requests: mpsc::Sender<etcd::WatchRequest>,
    responses: Streaming<WatchResponse>,
}

impl Stream {
    pub(crate) async fn open(channel: Channel) -> Self {
        let (requests, receiver) = mpsc::channel(8);
        let responses = WatchClient::new(channel).watch(ReceiverStream::new(receiver)).await;
        Self { requests, responses: responses.unwrap().into_inner() }
    }

    /// Sends a request, and returns the next response.
    async fn call(&mut self, request: RequestUnion) -> WatchResponse {
        self.requests.send(etcd::WatchRequest { request_union: Some(request) }).await.unwrap();
        self.next().await
    }

    pub(crate) async fn create(&mut self, request: WatchCreateRequest) -> WatchResponse {
        let response = self.call(RequestUnion::CreateRequest(request)).await;
        assert!(response.created, "{response:?}");
        response
    }

    async fn receive(&mut self) -> Result<WatchResponse, Status> {
        let response = tokio::time::timeout(TEST_TIMEOUT, self.responses.message()).await;
        Ok(response.expect("the stream is silent")?.expect("it ended without a reason"))
    }

    pub(crate) async fn next(&mut self) -> WatchResponse {
        self.receive().await.unwrap()
    }

    /// Waits until the stream fails.
    pub(crate) async fn failure(mut self) -> Status {
        self.receive().await.unwrap_err()
    }

    /// Requests progress. Returns the events before it, and its revision.
    async fn events_until_progress(&mut self) -> (Vec<String>, i64) {
        let mut response = self.call(RequestUnion::ProgressRequest(<_>::default())).await;
        let mut lines = Vec::new();
        while response.watch_id != -1 {
            lines.extend(describe(&response));
            response = self.next().await;
        }
        assert_eq!(response.events, []);
        (lines, revision(&response))
    }
}

/// A watch of the keys with this prefix.
pub(crate) fn watch_of(prefix: &'static str) -> WatchCreateRequest {
    let key = prefix.into();
    let range_end = prefix_end(prefix.as_bytes());
    WatchCreateRequest { key, range_end, ..<_>::default() }
}

fn revision(response: &WatchResponse) -> i64 {
    response.header.unwrap().revision
}

/// Each event as `watch: TYPE key@revision`, with the previous value if there is one.
fn describe(response: &WatchResponse) -> impl Iterator<Item = String> {
    response.events.iter().map(|event| {
        let kind = event.r#type().as_str_name();
        let item = event.kv.as_ref().unwrap();
        let previous =
            event.prev_kv.as_ref().map(|item| format!(" was {}", item.value.escape_ascii()));
        let key = item.key.escape_ascii();
        let previous = previous.unwrap_or_default();
        format!("{}: {kind} {key}@{}{previous}", response.watch_id, item.mod_revision)
    })
}

async fn start() -> (RaftCluster, Stream) {
    let cluster = RaftCluster::start(1, &[]).await;
    let stream = Stream::open(cluster.channel(1).await).await;
    (cluster, stream)
}

#[tokio::test]
async fn each_watch_of_a_stream_gets_its_own_events() {
    let (cluster, mut stream) = start().await;
    let client = cluster.client();
    client.send(put("a", "1")).await.unwrap();
    let without = |filter: FilterType| vec![filter.into()];
    for (id, request) in (0..).zip([
        WatchCreateRequest { prev_kv: true, ..watch_of("a") },
        WatchCreateRequest { filters: without(FilterType::Noput), ..watch_of("a") },
        WatchCreateRequest { filters: without(FilterType::Nodelete), ..watch_of("a") },
        WatchCreateRequest { key: "a".into(), start_revision: 4, ..<_>::default() },
    ]) {
        let created = stream.create(request).await;
        assert_eq!((created.watch_id, revision(&created)), (id, 2));
    }
    client.send(put("a", "2")).await.unwrap();
    client.send(put("ab", "3")).await.unwrap();
    client.send(etcd::DeleteRangeRequest { key: "a".into(), ..<_>::default() }).await.unwrap();
    client.send(put("b", "4")).await.unwrap();
    let (mut events, progress) = stream.events_until_progress().await;
    // The sort is stable, so it keeps the order of each watch.
    events.sort_by_key(|line| line.chars().next());
    let expected = [
        "0: PUT a@3 was 1",
        "0: PUT ab@4",
        "0: DELETE a@5 was 2",
        "1: DELETE a@5",
        "2: PUT a@3",
        "2: PUT ab@4",
        "3: DELETE a@5",
    ];
    assert_eq!((events, progress), (expected.map(String::from).into(), 6));
}

#[tokio::test]
async fn id_of_a_watch_is_taken_until_it_is_cancelled() {
    let (cluster, mut stream) = start().await;
    let with_id = |prefix| WatchCreateRequest { watch_id: 7, ..watch_of(prefix) };
    assert_eq!(stream.create(with_id("a")).await.watch_id, 7);
    let duplicate = stream.create(with_id("b")).await;
    assert!(duplicate.canceled && duplicate.cancel_reason.contains("duplicate"), "{duplicate:?}");
    assert_eq!(duplicate.watch_id, -1);
    let cancel = RequestUnion::CancelRequest(etcd::WatchCancelRequest { watch_id: 7 });
    let cancelled = stream.call(cancel).await;
    assert_eq!((cancelled.watch_id, cancelled.canceled), (7, true));
    assert!(!stream.create(with_id("b")).await.canceled);
    for key in ["a", "b"] {
        cluster.client().send(put(key, "")).await.unwrap();
    }
    assert_eq!(stream.events_until_progress().await.0, ["7: PUT b@3"]);
}

#[tokio::test]
async fn watch_starts_at_the_compacted_revision_but_not_before() {
    let (cluster, mut stream) = start().await;
    let client = cluster.client();
    client.send(put("a", "1")).await.unwrap();
    client.send(etcd::DeleteRangeRequest { key: "a".into(), ..<_>::default() }).await.unwrap();
    client.send(etcd::CompactionRequest { revision: 3, physical: false }).await.unwrap();
    let from = |start_revision| WatchCreateRequest { start_revision, ..watch_of("a") };
    assert!(!stream.create(from(2)).await.canceled);
    let cancelled = stream.next().await;
    assert_eq!((cancelled.watch_id, cancelled.canceled, cancelled.compact_revision), (0, true, 3));
    stream.create(from(3)).await;
    assert_eq!(stream.events_until_progress().await.0, ["1: DELETE a@3"]);
}

#[tokio::test]
async fn idle_watch_is_notified_of_progress() {
    let (cluster, mut stream) = start().await;
    stream.create(watch_of("a")).await;
    stream.create(WatchCreateRequest { progress_notify: true, ..watch_of("a") }).await;
    cluster.client().send(put("b", "")).await.unwrap();
    loop {
        let response = stream.next().await;
        assert_eq!((response.watch_id, response.events.len()), (1, 0));
        if revision(&response) == 2 {
            break;
        }
    }
}

#[tokio::test]
async fn long_history_is_split_between_revisions_and_precedes_the_progress() {
    let (cluster, mut stream) = start().await;
    let write = |key| Operation::RequestPut(put(key, vec![b'x'; 200 << 10]));
    let success = operations(["a1", "a2", "a3"].map(write));
    let request = etcd::TxnRequest { success, ..<_>::default() };
    for _ in 0..12 {
        cluster.client().send(request.clone()).await.unwrap();
    }
    stream.create(WatchCreateRequest { start_revision: 1, ..watch_of("a") }).await;
    let mut response = stream.call(RequestUnion::ProgressRequest(<_>::default())).await;
    let mut revisions = Vec::new();
    while response.watch_id != -1 {
        assert_eq!(response.events.len() % 3, 0);
        revisions
            .extend(response.events.iter().map(|event| event.kv.as_ref().unwrap().mod_revision));
        response = stream.next().await;
    }
    assert_eq!(revisions, (2..=13).flat_map(|revision| [revision; 3]).collect::<Vec<_>>());
    assert_eq!(revision(&response), 13);
}

#[tokio::test]
async fn stream_ends_when_its_node_is_cut_off() {
    let cluster = RaftCluster::start(3, &[("ENSEMBLE_FAULTS", "on")]).await;
    let (leader, follower) = cluster.leader_and_follower().await;
    let mut streams = Vec::new();
    for id in [leader, follower] {
        let mut stream = Stream::open(cluster.channel(id).await).await;
        stream.create(watch_of("a")).await;
        streams.push(stream);
    }
    for id in [leader, follower] {
        let partition = Injection::Partition { peers: Vec::new(), direction: Direction::Both };
        cluster.inject(id, partition).await;
    }
    for stream in streams {
        let status = stream.failure().await;
        assert_eq!(status.code(), Code::Unavailable);
        // etcd's Go client would give up the watch after "etcdserver: no leader".
        assert!(status.message().starts_with("this node cannot reach a leader"), "{status}");
    }
}

#[tokio::test]
async fn revision_above_the_message_limit_arrives_in_fragments() {
    let (cluster, mut stream) = start().await;
    let client = cluster.client();
    for number in 0..7 {
        client.send(put(format!("a{number}"), vec![0; 700 << 10])).await.unwrap();
    }
    stream.create(WatchCreateRequest { fragment: true, prev_kv: true, ..watch_of("a") }).await;
    let range_end = prefix_end(b"a");
    let deletion = etcd::DeleteRangeRequest { key: "a".into(), range_end, prev_kv: false };
    client.send(deletion).await.unwrap();
    for expected in [(2, true), (2, true), (2, true), (1, false)] {
        let response = stream.next().await;
        assert_eq!((response.events.len(), response.fragment), expected);
    }
}
