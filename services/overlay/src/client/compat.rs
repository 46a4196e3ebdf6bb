//! Calls to `OverlayNode`, the service from the original spec (`docs/origin.md`).

use std::time::Duration;

use chassis::client::request;
use overlay_protocol::Topology;
use proto::compat;

use super::{Client, CompatMetrics, Error, Missing, Operation, Response, Team};

impl Client {
    pub(super) async fn compat_forward(
        &self,
        payload: &[u8],
        operation: Operation,
        team: Team,
        deadline: Duration,
    ) -> Result<Response, Error> {
        let unsupported = |feature| {
            Error::Invalid(format!(
                "this is a legacy server, and the compat protocol does not support {feature}"
            ))
        };
        if operation != Operation::Process {
            return Err(unsupported("operations other than `process`"));
        }
        if team != Team::Unspecified {
            return Err(unsupported("choosing a team"));
        }
        let payload =
            str::from_utf8(payload).map_err(|_| unsupported("payloads that aren't UTF-8"))?;
        let message = compat::Request { payload: payload.to_owned(), hops: Vec::new() };
        let response = self.compat.clone().forward(request(message, deadline)).await;
        let response = response.map_err(|status| {
            let error = Error::from(status);
            let Error::Unsupported(reason) = error else { return error };
            let method = "OverlayNode/Forward as in proto/compat/overlay.proto";
            Error::Unsupported(format!("{reason}, or give it {method}"))
        })?;
        let result = response.into_inner().result;
        if result.is_empty() {
            let reason = "the process returned an empty result, so it is overloaded; try again";
            return Err(Error::Failed(reason.into()));
        }
        let absent = |process| Missing { process, reason: "not in the result".into(), part: None };
        let missing: Vec<_> = omitted(&result).into_iter().map(absent).collect();
        let complete = missing.is_empty();
        Ok(Response { result, complete, visits: Vec::new(), missing, detours: Vec::new() })
    }

    pub(super) async fn compat_metrics(&self, deadline: Duration) -> Result<CompatMetrics, Error> {
        let request = request(compat::MetricsRequest {}, deadline);
        Ok(self.compat.clone().get_metrics(request).await?.into_inner())
    }
}

/// The processes that a result such as `A|B|C-processed;B-processed` should name, but does not.
/// The compat protocol silently omits a failed process, so this compares the result with the
/// original spec's topology, starting at the first process in the result.
fn omitted(result: &str) -> Vec<String> {
    let topology = Topology::two_hosts();
    let named = result.split(['|', ';']).map(|part| part.trim_end_matches("-processed"));
    let named = named.collect::<Vec<_>>();
    let mut expected = Vec::from_iter(topology.named(named[0]));
    let mut omitted = Vec::new();
    while let Some(process) = expected.pop() {
        let name = &topology.process(process).name;
        if !named.contains(&name.as_str()) {
            omitted.push(name.clone());
        }
        expected.extend(topology.children(process, topology.served_by_default(process)));
    }
    omitted.sort();
    omitted
}
