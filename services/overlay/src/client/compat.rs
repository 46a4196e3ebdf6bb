//! Calls in the course's protocol, `OverlayNode`.

use std::time::Duration;

use chassis::client::request;
use overlay_protocol::Role;
use proto::compat;

use super::{Answer, Client, CourseMetrics, Missing, Operation, Refusal, Team};
use crate::config::Config;

impl Client {
    pub(super) async fn course_forward(
        &self,
        payload: &[u8],
        operation: Operation,
        team: Team,
        deadline: Duration,
    ) -> Result<Answer, Refusal> {
        let lacks = |what| {
            Refusal::Invalid(format!(
                "this process does not have our service, and the course's protocol has no {what}"
            ))
        };
        if operation != Operation::Process {
            return Err(lacks("other operation than `process`"));
        }
        if team != Team::Unspecified {
            return Err(lacks("choice of the team"));
        }
        let payload = str::from_utf8(payload).map_err(|_| lacks("other payload than UTF-8"))?;
        let message = compat::Request { payload: payload.to_owned(), hops: Vec::new() };
        let response = self.course.clone().forward(request(message, deadline)).await?;
        let result = response.into_inner().result;
        if result.is_empty() {
            let reason = "the result is empty, which means that the process is overloaded; retry";
            return Err(Refusal::Failed(reason.into()));
        }
        let reason = || "not in the result".to_owned();
        let missing = left_out(&result).into_iter();
        let missing = missing.map(|process| Missing { process, reason: reason(), part: None });
        let missing = missing.collect::<Vec<_>>();
        let complete = missing.is_empty();
        Ok(Answer { result, complete, visits: Vec::new(), missing, detours: Vec::new() })
    }

    pub(super) async fn course_metrics(
        &self,
        deadline: Duration,
    ) -> Result<CourseMetrics, Refusal> {
        let request = request(compat::MetricsRequest {}, deadline);
        Ok(self.course.clone().get_metrics(request).await?.into_inner())
    }
}

/// The processes that a result such as `A|B|C-processed;B-processed` should name, but does not.
/// The course's protocol leaves a dead process out silently, so this compares the result with the
/// course's configuration, from the process that the result begins with.
fn left_out(result: &str) -> Vec<String> {
    let config = Config::read(None).expect("the built-in configuration is valid");
    let named = result.split(['|', ';']).map(|part| part.trim_end_matches("-processed"));
    let named = named.collect::<Vec<_>>();
    let mut expected = Vec::from_iter(config.processes.get(named[0]));
    let mut left_out = Vec::new();
    while let Some(process) = expected.pop() {
        if !named.contains(&process.id.as_str()) {
            left_out.push(process.id.clone());
        }
        let neighbours = process.neighbors.iter().map(|id| &config.processes[id]);
        expected.extend(neighbours.filter(|next| match process.role {
            Role::Leader => next.role == Role::TeamLeader,
            Role::TeamLeader => next.role == Role::Worker && next.team == process.team,
            Role::Worker => false,
        }));
    }
    left_out.sort();
    left_out
}
