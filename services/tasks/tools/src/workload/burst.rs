//! The overload fault: more submissions, and more bytes, than a master lets wait for its database,
//! and reads of a large task. A submission is served once its task has run.

use chassis::client::channel::Channel;
use chassis::client::{CallError, request};
use fault_test::{BURST_TIMEOUT, Burst, Client, Failure, Reply, Wave, call_at_once, read_at_once};
use proto::ensemble::tasks::v1::task_service_client::TaskServiceClient;
use proto::ensemble::tasks::v1::{GetRequest, GetResponse, Spec, SubmitRequest};
use tasks::client;
use tasks::task::{SPEC_LIMIT, State};

use super::connect;
use crate::connect::credentials;

const CONNECTIONS: usize = 10;
/// The rest of a task needs some bytes too.
const INPUT_BYTES: usize = SPEC_LIMIT - 256;

pub(super) static BURST: Burst = Burst {
    waves: &[
        Wave {
            count: 5_000,
            what: "small tasks",
            send: |client, count| Box::pin(send(client, count, 0)),
        },
        Wave {
            count: 300,
            what: "tasks of 1 MiB",
            send: |client, count| Box::pin(send(client, count, INPUT_BYTES)),
        },
        Wave {
            count: 1_000,
            what: "unread gets of 1 MiB",
            send: |client, count| Box::pin(get(client, count)),
        },
    ],
    memory_mib: 768,
};

/// Submits tasks with this much input. It uses the generated client, because ours would retry.
async fn send(client: Client, count: usize, bytes: usize) -> Result<Vec<Reply>, Failure> {
    let (connector, token) = credentials(client.frontend())?;
    let masters = &client.addresses("task-master")[..1];
    let followers = (0..CONNECTIONS).map(|_| connect(&client, BURST_TIMEOUT));
    let followers = followers.collect::<Result<Vec<_>, _>>()?;
    let run = |master, number| {
        let submitted = submit(master, token.clone(), spec(&client, number, bytes));
        let tasks = followers[number % CONNECTIONS].clone();
        async move {
            Ok(match submitted.await {
                Ok(id) => await_result(&tasks, id).await,
                Err(reply) => reply,
            })
        }
    };
    call_at_once(&connector, masters, count, run).await
}

/// Reads one large task.
async fn get(client: Client, count: usize) -> Result<Vec<Reply>, Failure> {
    let (connector, token) = credentials(client.frontend())?;
    let masters = &client.addresses("task-master")[..1];
    let master = connector.connect(&masters[0], BURST_TIMEOUT).await?;
    let id = match submit(master, token.clone(), spec(&client, 0, INPUT_BYTES)).await {
        Ok(id) => id,
        Err(reply) => return Ok(vec![reply]),
    };
    let request = || {
        let request = request(GetRequest { id }, BURST_TIMEOUT);
        client::authorized(request, token.as_deref()).expect("the token was checked")
    };
    let is_correct = |found: GetResponse| {
        found.task.and_then(|task| task.spec).is_some_and(|spec| spec.input.len() == INPUT_BYTES)
    };
    let path = "/ensemble.tasks.v1.TaskService/Get";
    read_at_once(&connector, masters, count, path, request, is_correct).await
}

fn spec(client: &Client, number: usize, bytes: usize) -> Spec {
    // The master keeps finished tasks, so later bursts reuse the large ones of the first.
    let key = if bytes == 0 { String::new() } else { format!("{}-{number}", client.run()) };
    let command = "exit 0".to_owned();
    Spec { command, input: "a".repeat(bytes), key, priority: -1, ..Spec::default() }
}

async fn submit(master: Channel, token: Option<String>, spec: Spec) -> Result<i64, Reply> {
    let request = request(SubmitRequest { spec: Some(spec) }, BURST_TIMEOUT);
    let request = client::authorized(request, token.as_deref()).expect("the token was checked");
    Ok(TaskServiceClient::new(master).submit(request).await?.into_inner().id)
}

async fn await_result(tasks: &client::Client, id: i64) -> Reply {
    match final_state(tasks, id).await {
        Ok(State::Succeeded) => Reply::Served,
        Ok(state) => Reply::Wrong(format!("task {id} has the state {state}")),
        Err(error) => Reply::Wrong(format!("task {id}: {error}")),
    }
}

async fn final_state(tasks: &client::Client, id: i64) -> Result<State, CallError> {
    let mut events = tasks.follow(id, 0, false);
    while events.next().await?.is_some() {}
    Ok(tasks.show(id).await?.task.state)
}
