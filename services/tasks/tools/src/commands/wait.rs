//! `ensemble tasks wait`: waits for the tasks that a filter selects when the command starts.

use std::time::Duration;

use chassis::client::CallError;
use command::{Failure, Session};
use serde_json::json;
use tasks::client::Client;
use tasks::task::{Filter, Task};
use tokio::time::{sleep, timeout};

use super::POLL_INTERVAL;
use super::run::{RECONNECT_DEADLINE, problem};

const PAGE: u32 = 500;
/// So many of the largest tasks fit into a response.
const SMALL_PAGE: u32 = 15;

pub(super) async fn run(client: &Client, filter: Filter, session: &Session) -> Result<(), Failure> {
    if filter == Filter::default() {
        let remedy = "name their ids, or use an option such as --label";
        return Err(Failure::new("no tasks are selected").remedy(remedy).code(2));
    }
    let ids = select(client, &filter).await?;
    if let Some(id) = filter.ids.iter().find(|id| ids.binary_search(id).is_err()) {
        return Err(Failure::new(format!("there is no task {id} that matches")));
    } else if ids.is_empty() {
        return Err(Failure::new("no task matches").remedy("see `ensemble tasks list`"));
    }
    let patient = client.with_deadline(RECONNECT_DEADLINE);
    let waiting = count_failures(&patient, &ids, session);
    let Ok(failed) = timeout(session.timeout().unwrap_or(Duration::MAX), waiting).await else {
        return Err(Failure::new("the tasks have not finished within the --timeout"));
    };
    let failed = failed?;
    let succeeded = ids.len() - failed;
    let text = format!("{succeeded} of {} succeeded", ids.len());
    session.respond(text, json!({ "count": ids.len(), "succeeded": succeeded })).await;
    if failed == 0 { Ok(()) } else { Err(Failure::silent(1)) }
}

/// The ids of all tasks that match, in ascending order.
async fn select(client: &Client, filter: &Filter) -> Result<Vec<i64>, CallError> {
    let mut ids = Vec::new();
    loop {
        let tasks = page(client, filter, ids.last().copied().unwrap_or(0)).await?;
        if tasks.is_empty() {
            ids.reverse();
            return Ok(ids);
        }
        ids.extend(tasks.iter().map(|task| task.id));
    }
}

async fn page(client: &Client, filter: &Filter, before: i64) -> Result<Vec<Task>, CallError> {
    match client.list(filter.clone(), before, PAGE).await {
        Err(CallError::Rejected(_)) => client.list(filter.clone(), before, SMALL_PAGE).await,
        listed => listed,
    }
}

async fn count_failures(client: &Client, ids: &[i64], session: &Session) -> Result<usize, Failure> {
    let mut failed = 0;
    let mut finished = 0;
    for chunk in ids.chunks(PAGE as usize) {
        let mut left = Filter { ids: chunk.to_vec(), ..Filter::default() };
        while let Some(first) = left.ids.first() {
            let mut tasks = page(client, &left, 0).await?;
            if tasks.is_empty() {
                return Err(Failure::new(format!("task {first} no longer exists")));
            }
            let listed = tasks.len();
            tasks.retain(|task| task.state.is_final());
            left.ids.retain(|id| tasks.iter().all(|task| task.id != *id));
            for problem in tasks.iter().rev().filter_map(problem) {
                failed += 1;
                session.progress(problem).await;
            }
            finished += tasks.len();
            session.status(format!("{finished} of {} have finished", ids.len())).await;
            if tasks.len() < listed {
                sleep(POLL_INTERVAL).await;
            }
        }
    }
    Ok(failed)
}
