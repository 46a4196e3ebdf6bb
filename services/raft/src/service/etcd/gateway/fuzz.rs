//! The gateway's fuzz target. Each part of an input is a method name, a space and a body. Key
//! requests are executed on a single store, and all others are only parsed.

use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request;
use raft_protocol::{Index, StateMachine as _, Time};
use raft_store::{Query, Store};

use super::{REQUESTS_LIMIT, method, parse, to_json, transcode};
use crate::service::etcd::convert;

/// Executes the requests in these parts. Returns `None` if one is rejected.
pub fn run(parts: &[&[u8]]) -> Option<()> {
    let mut store = Store::default();
    for (index, part) in (1..).zip(parts) {
        let (name, body) = part.split_at(part.iter().position(|byte| *byte == b' ')?);
        let name = str::from_utf8(name).ok()?;
        let request = match name {
            "Range" => Request::RequestRange(last(name, body)?),
            "Put" => Request::RequestPut(last(name, body)?),
            "DeleteRange" => Request::RequestDeleteRange(last(name, body)?),
            "Txn" => Request::RequestTxn(last(name, body)?),
            "Watch" => return last::<pb::WatchRequest>(name, body).map(drop),
            "LeaseGrant" => return last::<pb::LeaseGrantRequest>(name, body).map(drop),
            _ => return None,
        };
        let operation = convert::decode(request).ok()?;
        let response = if operation.is_read_only() {
            store.query(&Query::Operation(operation), Time(0))
        } else {
            store.apply(Index(index), Time(0), Some(&operation.into())).response?
        };
        let response = convert::encode(response.outcome.ok()?, &pb::ResponseHeader::default());
        if let Some(pb::response_op::Response::ResponseTxn(response)) = response {
            to_json(&response, method(name).output());
        }
    }
    Some(())
}

fn last<I: prost::Message + Default>(name: &str, body: &[u8]) -> Option<I> {
    parse(body, &method(name), REQUESTS_LIMIT, transcode).ok()?.pop()
}
