//! Workers and masters of the document, beside ours.

use std::pin::Pin;

use chassis::channel::Connector;
use proto::documents::core::node_service_client::NodeServiceClient;
use proto::documents::core::node_service_server::{NodeService, NodeServiceServer};
use proto::documents::core::{Request as Action, Response as Command};
use tasks::task::{Spec, State, Target};
use testing::process::{Process, free_address};
use testing::server::Server;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Request, Response, Status};

use crate::cluster::{Cluster, DEADLINE, shell_command, until_logged};

#[tokio::test]
async fn old_worker_receives_tasks_for_every_worker() {
    let cluster = Cluster::start(0, &[]);
    cluster.client().workers().await.unwrap();
    let channel = Connector::new(None).connect(&cluster.addresses[0], DEADLINE).await.unwrap();
    let mut client = NodeServiceClient::new(channel);
    client.report_status(Action::default()).await.unwrap();
    let mut commands = client.assign_task(Action::default()).await.unwrap().into_inner();
    let for_one = cluster.client().submit(shell_command("not for it")).await.unwrap();
    let argv = vec!["echo".into(), "a b".into()];
    let spec = Spec { argv, target: Target::All, ..Spec::default() };
    let id = cluster.client().submit(spec).await.unwrap();
    let command =
        tokio::time::timeout(DEADLINE, commands.message()).await.unwrap().unwrap().unwrap();
    assert_eq!(command.data, "echo 'a b'");
    cluster.until(id, |task| task.state == State::Succeeded).await;
    let parts = cluster.client().show(id).await.unwrap().parts;
    assert_eq!(parts.iter().map(|part| &*part.reason).collect::<Vec<_>>(), ["sent"]);
    cluster.until(for_one, |task| task.state == State::Queued).await;
}

/// Sends one command, and nothing more.
struct OldMaster(String);

#[tonic::async_trait]
impl NodeService for OldMaster {
    type AssignTaskStream = Pin<Box<dyn Stream<Item = Result<Command, Status>> + Send>>;

    async fn report_status(&self, _: Request<Action>) -> Result<Response<Command>, Status> {
        Ok(Response::new(Command::default()))
    }

    async fn assign_task(
        &self,
        _: Request<Action>,
    ) -> Result<Response<Self::AssignTaskStream>, Status> {
        let command = tokio_stream::once(Ok(Command { data: self.0.clone() }));
        Ok(Response::new(Box::pin(command.chain(tokio_stream::pending()))))
    }
}

#[tokio::test]
async fn worker_prints_the_output_of_commands_from_an_old_master() {
    let mut master = Server::bind().await;
    let service = NodeServiceServer::new(OldMaster("echo hello world".into()));
    master.serve(tonic::transport::Server::builder().add_service(service)).await;
    for (programs, logged) in [("", "\"message\":\"hello world\""), ("id", "does not run")] {
        let variables = [
            ("TASKS_ADDRESS", free_address()),
            ("TASKS_MASTERS", master.address()),
            ("TASKS_PROGRAMS", programs.into()),
        ];
        let worker = Process::start(env!("CARGO_BIN_EXE_task-worker"), variables);
        until_logged(&worker, logged).await;
    }
}
