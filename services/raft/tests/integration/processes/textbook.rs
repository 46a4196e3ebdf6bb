//! Tests Lab 6 on real nodes with `ENSEMBLE_TEXTBOOK=on`, both alone and with a lab server that the
//! test controls. The `model/scripts/lab-*` scripts test the lab's rules for timers and roles.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::http::Uri;
use axum::response::IntoResponse as _;
use chassis::GrpcService as _;
use chassis::RpcResult;
use chassis::client::channel::Channel;
use proto::compat::raft_service_client::RaftServiceClient;
use proto::compat::raft_service_server::{RaftService, RaftServiceServer};
use proto::compat::{self as lab, AppendEntriesRequest, RequestVoteRequest};
use proto::ensemble::raft::v1 as pb;
use raft::client::LabService;
use raft_tools::SYSTEM;
use testing::commands::Shell;
use testing::process::{Process, command};
use testing::wait::{until, until_logged};
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Code, Request, Response, Status};
use tonic_prost::ProstCodec;

use super::cluster::{RaftCluster, get, put};

const TEXTBOOK: (&str, &str) = ("ENSEMBLE_TEXTBOOK", "on");
/// Timeouts with which a node starts no election during a test.
const NO_TIMEOUT: [(&str, &str); 2] =
    [("RAFT_ELECTION_MIN_MS", "60000"), ("RAFT_ELECTION_MAX_MS", "120000")];

/// A lab server that never times out. It grants every vote, and acknowledges every heartbeat.
#[derive(Clone, Default)]
struct LabServer(Arc<Mutex<LabState>>);

#[derive(Clone, Copy, Debug, Default)]
struct LabState {
    term: i64,
    leader: i64,
    heartbeats: u64,
    /// The period of the last `Suspend`, for a server that declares it as an integer.
    suspended: u8,
}

impl LabServer {
    /// Starts a server whose gRPC service has this name.
    fn start(address: &str, name: &str) -> Self {
        let server = Self::default();
        let handler = server.clone();
        let routes = axum::Router::new()
            .route(&format!("/{name}/{{method}}"), axum::routing::post(|call| handler.serve(call)))
            .fallback(async || Status::unimplemented("Method not found!").into_http::<Body>());
        let router = Server::builder().add_routes(routes.into());
        tokio::spawn(
            router.serve_with_incoming(TcpIncoming::bind(address.parse().unwrap()).unwrap()),
        );
        server
    }

    async fn serve(self, call: axum::extract::Request) -> axum::response::Response {
        let (mut head, mut body) = call.into_parts();
        let method = head.uri.path().rsplit('/').next().unwrap().to_owned();
        head.uri = Uri::try_from(format!("/RaftService/{method}")).unwrap();
        if method == "Suspend" {
            // After gRPC's five-byte prefix, the tag 8 begins field 1 as an integer. Like Python's
            // protobuf, this server skips the field in any other encoding.
            if let [8, seconds, ..] = axum::body::to_bytes(body, 100).await.unwrap()[5..] {
                self.0.lock().unwrap().suspended = seconds;
            }
            body = vec![0; 5].into();
        }
        let call = axum::http::Request::from_parts(head, Body::new(body));
        RaftServiceServer::new(self).handle(call).await.into_response()
    }

    fn state(&self) -> LabState {
        *self.0.lock().unwrap()
    }
}

#[tonic::async_trait]
impl RaftService for LabServer {
    async fn request_vote(
        &self,
        request: Request<RequestVoteRequest>,
    ) -> RpcResult<lab::RequestVoteResponse> {
        let mut state = self.0.lock().unwrap();
        let result = state.term < request.get_ref().term;
        state.term = state.term.max(request.get_ref().term);
        Ok(Response::new(lab::RequestVoteResponse { term: state.term, result }))
    }

    async fn append_entries(
        &self,
        request: Request<AppendEntriesRequest>,
    ) -> RpcResult<lab::AppendEntriesResponse> {
        let AppendEntriesRequest { term, leader_id } = request.into_inner();
        let mut state = self.0.lock().unwrap();
        let success = state.term <= term;
        if success {
            *state =
                LabState { term, leader: leader_id, heartbeats: state.heartbeats + 1, ..*state };
        }
        Ok(Response::new(lab::AppendEntriesResponse { term: state.term, success }))
    }

    async fn get_leader(
        &self,
        _: Request<lab::GetLeaderRequest>,
    ) -> RpcResult<lab::GetLeaderResponse> {
        let leader_id = self.state().leader.try_into().unwrap();
        let address = if leader_id == 0 { "" } else { "leader:1" }.to_owned();
        Ok(Response::new(lab::GetLeaderResponse { leader_id, address }))
    }

    async fn suspend(&self, _: Request<lab::SuspendRequest>) -> RpcResult<lab::SuspendResponse> {
        Ok(Response::new(lab::SuspendResponse {}))
    }

    async fn set_val(&self, _: Request<lab::SetValRequest>) -> RpcResult<lab::SetValResponse> {
        Err(Status::unimplemented("it belongs to the next lab"))
    }

    async fn get_val(&self, _: Request<lab::GetValRequest>) -> RpcResult<lab::GetValResponse> {
        Err(Status::unimplemented("it belongs to the next lab"))
    }
}

/// The lab's calls to one of our nodes.
struct Caller(RaftServiceClient<Channel>);

impl Caller {
    async fn new(cluster: &RaftCluster, id: u64) -> Self {
        cluster.status(id).await;
        Self(RaftServiceClient::new(cluster.channel(id).await))
    }

    async fn request_vote(&mut self, term: i64, candidate_id: i64) -> Result<(i64, bool), Status> {
        let response = self.0.request_vote(RequestVoteRequest { term, candidate_id }).await?;
        Ok((response.get_ref().term, response.get_ref().result))
    }

    async fn heartbeat(&mut self, term: i64, leader_id: i64) -> Result<(i64, bool), Status> {
        let response = self.0.append_entries(AppendEntriesRequest { term, leader_id }).await?;
        Ok((response.get_ref().term, response.get_ref().success))
    }

    async fn leader(&mut self) -> (i32, String) {
        let leader = self.0.get_leader(lab::GetLeaderRequest {}).await.unwrap().into_inner();
        (leader.leader_id, leader.address)
    }
}

/// Repeats a call while a busy machine keeps the node from responding in time.
async fn response(
    node: &Process,
    mut call: impl AsyncFnMut() -> Result<(i64, bool), Status>,
) -> (i64, bool) {
    until(node, async || call().await.ok()).await
}

#[tokio::test]
async fn two_of_the_three_servers_of_config_conf_elect_a_leader() {
    let cluster = RaftCluster::new(3, &[]);
    let line = |id| format!("{id} {}\n", cluster.nodes.address(id).replace(':', " "));
    let directory = cluster.nodes.directory();
    std::fs::write(directory.join("config.conf"), [1, 2, 3].map(line).concat()).unwrap();
    let servers = ["1", "2"].map(|id| {
        let mut server = command(env!("CARGO_BIN_EXE_raft-node"));
        Process::run(server.arg(id).current_dir(directory).envs([TEXTBOOK]))
    });
    until_logged(&servers[0], cluster.nodes.address(1)).await;
    let leader = cluster.client().leader().await.unwrap();
    assert_eq!(leader.address, cluster.nodes.address(leader.id));
    until(&servers[0], async || cluster.is_ready(1).await.then_some(())).await;
}

#[tokio::test]
async fn default_mode_explains_its_wait_and_rejects_a_lab_server() {
    let mut cluster = RaftCluster::new(3, &[]);
    cluster.nodes.run_all([1, 2]);
    until_logged(&cluster.nodes[1], "or let any majority elect").await;
    let mut caller = Caller::new(&cluster, 1).await;
    for outcome in [caller.request_vote(7, 3).await, caller.heartbeat(7, 3).await] {
        assert!(outcome.unwrap_err().message().contains("ENSEMBLE_TEXTBOOK=on"));
    }
    assert_eq!(cluster.status(1).await.term, 0);
}

#[tokio::test]
async fn node_votes_once_for_a_lab_server_and_follows_its_heartbeats() {
    let mut cluster = RaftCluster::new(3, &[TEXTBOOK]);
    cluster.nodes.run_with(1, &NO_TIMEOUT);
    let node = &cluster.nodes[1];
    let named = |id: u8| (id.into(), cluster.nodes.address(id.into()).to_owned());
    let mut caller = Caller::new(&cluster, 1).await;
    let status = cluster.status(1).await;
    assert_eq!((status.term, status.role.as_str()), (0, "follower"));
    assert_eq!(caller.leader().await, (0, String::new()));

    assert_eq!(response(node, async || caller.request_vote(1, 2).await).await, (1, true));
    assert_eq!(response(node, async || caller.request_vote(1, 3).await).await, (1, false));
    assert_eq!(caller.leader().await, named(2));

    assert_eq!(response(node, async || caller.heartbeat(4, 3).await).await, (4, true));
    assert_eq!(response(node, async || caller.heartbeat(1, 2).await).await, (4, false));
    assert_eq!(caller.leader().await, named(3));
    assert_eq!(cluster.client().leader().await.unwrap().id, 3);
    let error = cluster.client().send_to(cluster.nodes.address(1), put("k", "1")).await;
    assert!(error.unwrap_err().to_string().contains("node 3 is a lab server"));
    assert!(!cluster.is_ready(1).await);

    for (term, id, code) in [
        (-1, 2, Code::InvalidArgument),
        (9, 1, Code::FailedPrecondition),
        (9, -1, Code::FailedPrecondition),
    ] {
        assert_eq!(caller.request_vote(term, id).await.unwrap_err().code(), code);
    }
    // Our nodes call each other like this until they are linked.
    let mut request = Request::new(RequestVoteRequest { term: 9, candidate_id: 2 });
    request.metadata_mut().insert("ensemble-node", "true".parse().unwrap());
    caller.0.request_vote(request).await.unwrap_err();

    caller.0.suspend(lab::SuspendRequest { period: 600.0 }).await.unwrap();
    assert_eq!(caller.heartbeat(4, 3).await.unwrap_err().code(), Code::DeadlineExceeded);
}

#[tokio::test]
async fn lab_server_elects_a_node_but_holds_no_copy_of_an_entry() {
    let mut cluster = RaftCluster::new(3, &[TEXTBOOK]);
    let server = LabServer::start(cluster.nodes.address(3), "RaftService");
    cluster.nodes.run(1);
    let node = &cluster.nodes[1];
    until(node, async || (server.state().leader == 1).then_some(())).await;
    // A later term in the response to a heartbeat deposes the leader, which then wins again.
    *server.0.lock().unwrap() = LabState { term: 1_000, ..LabState::default() };
    until(node, async || (server.state().leader == 1).then_some(())).await;
    assert!(1_000 < server.state().term);

    let client = cluster.client_within(Duration::from_millis(500));
    until(node, async || {
        client.send_to(cluster.nodes.address(1), put("k", "1")).await.unwrap_err();
        (0 < cluster.status(1).await.last_index).then_some(())
    })
    .await;
    let heartbeats = server.state().heartbeats;
    until(node, async || (heartbeats + 5 < server.state().heartbeats).then_some(())).await;
    assert_eq!(cluster.status(1).await.commit, 0);

    cluster.nodes.run(2);
    cluster.client().session().send(put("k", "2")).await.unwrap();
}

#[tokio::test]
async fn lab_server_gets_no_vote_from_a_node_with_entries_and_deletes_none() {
    let mut cluster = RaftCluster::new(3, &[TEXTBOOK]);
    cluster.nodes.run_all([1, 2]);
    cluster.client().session().send(put("k", "1")).await.unwrap();
    let mut caller = Caller::new(&cluster, 1).await;
    let node = &cluster.nodes[1];
    let (_, is_granted) = response(node, async || caller.request_vote(1_000, 3).await).await;
    assert!(!is_granted);
    // A faulty lab server leads without a majority.
    response(node, async || caller.heartbeat(2_000, 3).await).await;
    let found = until(node, async || cluster.client().send(get("k")).await.ok()).await;
    assert_eq!(found.count, 1);
}

#[tokio::test]
async fn lab_server_with_another_service_name_is_explained_and_joins_with_the_setting() {
    let mut cluster = RaftCluster::new(3, &[TEXTBOOK]);
    let server = LabServer::start(cluster.nodes.address(3), "lab.RaftNode");
    // The period is an integer, as in most students' clients. `GetLeader` ignores it.
    let call = async |cluster: &RaftCluster, path: &'static str| {
        cluster.status(1).await;
        let mut client = Grpc::new(cluster.channel(1).await);
        client.ready().await.unwrap();
        let request = Request::new(pb::SuspendRequest { period: 1 });
        let codec = ProstCodec::<_, ()>::default();
        client.unary(request, path.parse().unwrap(), codec).await
    };
    cluster.nodes.run(1);
    let advice = "no method RequestVote in a service named RaftService; set RAFT_LAB_SERVICE";
    until_logged(&cluster.nodes[1], advice).await;
    for (path, advice) in [
        ("/lab.RaftNode/GetLeader", "start it with RAFT_LAB_SERVICE=lab.RaftNode"),
        ("/RaftService/get_leader", "the lab spells that method GetLeader"),
    ] {
        assert!(call(&cluster, path).await.unwrap_err().message().contains(advice));
        until_logged(&cluster.nodes[1], advice).await;
    }

    cluster.nodes.run_with(1, &[("RAFT_LAB_SERVICE", "lab.RaftNode")]);
    until(&cluster.nodes[1], async || (server.state().leader == 1).then_some(())).await;
    call(&cluster, "/lab.RaftNode/Suspend").await.unwrap();
}

#[tokio::test]
async fn getleader_and_suspend_work_on_a_lab_server() {
    let cluster = RaftCluster::new(2, &[]);
    let server = LabServer::start(cluster.nodes.address(1), "RaftService");
    let shell = Shell::at_endpoint(SYSTEM.commands, cluster.nodes.address(1));
    assert_eq!(shell.run("getleader").await.text, "there is no leader\n");
    server.0.lock().unwrap().leader = 2;
    assert_eq!(shell.succeed("getleader").await.text, "2 leader:1\n");
    shell.succeed("suspend 7").await;
    assert_eq!(server.state().suspended, 7);

    let other = LabService::new(Some("server")).unwrap();
    let result = cluster.client().leader_of_any_server(cluster.nodes.address(1), &other).await;
    let error = result.unwrap_err().to_string();
    assert!(error.contains("service named server; set RAFT_LAB_SERVICE"), "{error}");
}

#[tokio::test]
async fn each_mode_keeps_its_own_data() {
    let mut cluster = RaftCluster::start(1, &[]).await;
    cluster.client().session().send(put("k", "default")).await.unwrap();
    cluster.nodes.run_with(1, &[TEXTBOOK]);
    assert_eq!(cluster.client().send(get("k")).await.unwrap().count, 0);
    cluster.client().session().send(put("k", "textbook")).await.unwrap();
    for (variables, value) in [(&[][..], "default"), (&[TEXTBOOK], "textbook")] {
        cluster.nodes.run_with(1, variables);
        assert_eq!(cluster.client().send(get("k")).await.unwrap().kvs[0].value, value);
    }
}
