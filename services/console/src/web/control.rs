//! Breaks and repairs nodes. `POST /faults` asks the node itself, and `POST /control` asks the
//! `ensemble up` supervisor.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use chassis::client::inject::Injection;
use command::watch::now;
use page::{Json, json_response, reject};
use serde::Deserialize;
use serde_json::json;

use super::Console;
use super::cluster_command::{check_target, without_supervisor};
use crate::messages::Node;
use crate::supervisor::{self, Control, Request, Verb};

#[derive(Debug, Deserialize)]
pub(super) struct FaultRequest {
    node: String,
    #[serde(flatten)]
    fault: Injection,
}

/// `POST /faults`: injects a fault into a node, or heals it.
pub(super) async fn inject_fault(
    State(console): State<Console>,
    Json(FaultRequest { node: key, fault }): Json<FaultRequest>,
) -> Response {
    let target =
        |node: &Node| (node.service.clone(), node.address.clone(), node.check_accepts_faults());
    let node = console.state().nodes.get(&key).map(target);
    let Some((service, address, accepted)) = node else {
        return reject(StatusCode::NOT_FOUND, &format!("unknown node '{key}'"));
    };
    if let Err(reason) = accepted {
        return reject(StatusCode::BAD_GATEWAY, &reason.to_string());
    }
    // The time of the request, so that the fault is listed before its effects.
    let at = now();
    if let Err(reason) = fault.inject(&console.0.connector, &address).await {
        return reject(StatusCode::BAD_GATEWAY, &format!("{service}: {reason}"));
    }
    console.state().add_fault(at, &key, &fault);
    json_response(&json!({ "ok": true }))
}

/// `POST /control`: starts, stops, kills or resumes a service, without waiting for the result.
pub(super) async fn control(
    State(console): State<Console>,
    Json(control): Json<Control>,
) -> Response {
    let Some(socket) = &console.0.supervisor else {
        let command = format!("{:?}", control.verb).to_lowercase();
        return reject(StatusCode::NOT_IMPLEMENTED, &without_supervisor(&command, &control.name));
    };
    if matches!(control.verb, Verb::Stop | Verb::Kill)
        && let Err(reason) = check_target(&control.name, &console.state().nodes)
    {
        return reject(StatusCode::FORBIDDEN, &reason.to_string());
    }
    let Ok(_permit) = console.0.commands.try_acquire() else {
        return reject(StatusCode::TOO_MANY_REQUESTS, "too many commands are running; retry soon");
    };
    match supervisor::send(socket, Request::Control(control)).await {
        Ok(()) => json_response(&json!({ "ok": true })),
        Err(reason) => reject(StatusCode::BAD_GATEWAY, &format!("{reason:#}")),
    }
}
