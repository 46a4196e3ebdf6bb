//! The overload fault: more submissions, and more bytes, than a master lets wait for its database.
//! A submission is served once its task has run.

use chassis::client::channel::Channel;
use chassis::client::{CallError, request};
use fault_test::{BURST_TIMEOUT, Burst, Client, Failure, Reply, Wave, at_once};
use proto::ensemble::tasks::v1::task_service_client::TaskServiceClient;
use proto::ensemble::tasks::v1::{Spec, SubmitRequest};
use tasks::client;
use tasks::task::{SPEC_LIMIT, State};

use super::connect;
use crate::connect::credentials;

const CONNECTIONS: usize = 10;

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
            // The rest of the task needs some bytes too.
            send: |client, count| Box::pin(send(client, count, SPEC_LIMIT - 256)),
        },
    ],
    memory_mib: 768,
};

/// Submits tasks with this much input. It uses the generated client, because ours would retry.
async fn send(client: Client, count: usize, bytes: usize) -> Result<Vec<Reply>, Failure> {
    let (connector, token) = credentials(client.frontend())?;
    let address = client.addresses("task-master").remove(0);
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS.min(count) {
        let channel = connector.connect(&address, BURST_TIMEOUT).await?;
        connections.push((channel, connect(&client, BURST_TIMEOUT)?));
    }
    let submit = |number: usize| {
        // The master keeps finished tasks, so later bursts reuse the large ones of the first.
        let key = if bytes == 0 { String::new() } else { format!("{}-{number}", client.run()) };
        let command = "exit 0".to_owned();
        let spec = Spec { command, input: "a".repeat(bytes), key, priority: -1, ..Spec::default() };
        let (channel, tasks) = connections[number % CONNECTIONS].clone();
        run(channel, token.clone(), spec, tasks)
    };
    Ok(at_once(count, submit).await)
}

async fn run(master: Channel, token: Option<String>, spec: Spec, tasks: client::Client) -> Reply {
    let request = request(SubmitRequest { spec: Some(spec) }, BURST_TIMEOUT);
    let request = client::authorized(request, token.as_deref()).expect("the token was checked");
    let id = match TaskServiceClient::new(master).submit(request).await {
        Ok(response) => response.into_inner().id,
        Err(status) => return status.into(),
    };
    match final_state(&tasks, id).await {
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
