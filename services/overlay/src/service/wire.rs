//! Converts between `ensemble.overlay.v1` messages and the protocol's types, and validates messages
//! from neighbors.

use std::time::Duration;

use chassis::status::{Parsed, field_error};
use overlay_protocol::{
    Detour, Forwarded, MAX_TIMEOUT, Message, Missing, Operation, Range, Reason, Report, Task, Team,
    Topology, Visit, WordCount,
};
use proto::ensemble::overlay::v1 as pb;
use protocol::NodeId;

use crate::work;

/// How often a report may name each process, on average.
const MENTIONS_LIMIT: usize = 6;

pub(crate) fn operation(number: i32) -> Parsed<Operation> {
    match pb::Operation::try_from(number) {
        Ok(pb::Operation::Unspecified | pb::Operation::Process) => Ok(Operation::Process),
        Ok(pb::Operation::WordCount) => Ok(Operation::WordCount),
        Ok(pb::Operation::Digest) => Ok(Operation::Digest),
        Err(_) => Err(field_error(
            "operation",
            format!("unknown value {number}: expected PROCESS, WORD_COUNT or DIGEST"),
        )),
    }
}

/// Returns `None` for all teams.
pub(crate) fn team(number: i32) -> Parsed<Option<Team>> {
    match pb::Team::try_from(number) {
        Ok(pb::Team::Unspecified) => Ok(None),
        Ok(pb::Team::Green) => Ok(Some(Team::Green)),
        Ok(pb::Team::Pink) => Ok(Some(Team::Pink)),
        Err(_) => Err(field_error(
            "team",
            format!("unknown value {number}: expected GREEN, PINK or none"),
        )),
    }
}

pub(super) fn team_number(team: Team) -> pb::Team {
    match team {
        Team::Green => pb::Team::Green,
        Team::Pink => pb::Team::Pink,
    }
}

pub(super) fn detour(Detour { team, through }: Detour, topology: &Topology) -> pb::Detour {
    pb::Detour { team: team.name().into(), through: topology.process(through).name.clone() }
}

/// Parses the processes that a request has passed.
pub(crate) fn hops(names: &[String], topology: &Topology) -> Parsed<Vec<NodeId>> {
    let max = topology.processes.len();
    if names.len() > max {
        let reason = format!("there are {} hops, but only {max} processes", names.len());
        return Err(field_error("hops", reason));
    }
    let resolve = |(index, name): (usize, &String)| {
        let short: String = name.chars().take(40).collect();
        let unknown =
            || field_error(&format!("hops[{index}]"), format!("unknown process '{short}'"));
        topology.named(name).ok_or_else(unknown)
    };
    names.iter().enumerate().map(resolve).collect()
}

pub(super) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// Checks a message from a neighbor, and limits the timeout of a request. Returns the reason why
/// it is invalid.
pub(crate) fn check(message: &mut Message, topology: &Topology) -> Result<(), &'static str> {
    match message {
        Message::Request(request) => {
            request.task.timeout = request.task.timeout.min(MAX_TIMEOUT);
            check_part(request)?;
            check_processes(request.hops.iter(), topology)
        }
        Message::Response { outcome: Ok(Report { visits, missing, detours, .. }), .. } => {
            let visits =
                visits.iter().flat_map(|visit| visit.parent.iter().chain([&visit.process]));
            let missing = missing.iter().map(|missing| &missing.process);
            let detours = detours.iter().map(|detour| &detour.through);
            check_processes(visits.chain(missing).chain(detours), topology)
        }
        Message::Response { outcome: Err(_), .. }
        | Message::Cancel(_)
        | Message::Heartbeat { .. }
        | Message::Leaving
        | Message::Piece { .. }
        | Message::PieceReceived { .. } => Ok(()),
    }
}

fn check_processes<'a>(
    processes: impl Iterator<Item = &'a NodeId>,
    topology: &Topology,
) -> Result<(), &'static str> {
    let mut remaining = MENTIONS_LIMIT * topology.processes.len();
    for process in processes {
        remaining = remaining.checked_sub(1).ok_or("it names too many processes")?;
        topology.processes.get(process).ok_or("it names an unknown process")?;
    }
    Ok(())
}

fn check_part(request: &Forwarded) -> Result<(), &'static str> {
    let Task { operation, ref part, .. } = request.task;
    if !request.is_in_bounds() {
        return Err("its part is out of bounds");
    }
    let Range { offset, length } = request.range();
    let end = offset + length;
    let chunk = blake3::CHUNK_LEN as u64;
    let is_subtree =
        offset.is_multiple_of(chunk) && (end.is_multiple_of(chunk) || end == part.total);
    if operation == Operation::Digest && !is_subtree {
        Err("its part does not match a subtree of the hash")
    } else {
        Ok(())
    }
}

/// Converts a report to the response for this operation. `total` is the length of the payload.
pub(crate) fn response(
    operation: Operation,
    total: u64,
    report: Report,
    topology: &Topology,
) -> pb::ForwardResponse {
    let name = |id| topology.process(id).name.clone();
    let part = |Range { offset, length }| pb::Part { offset, length };
    let visit = |visit: Visit| {
        let info = topology.process(visit.process);
        pb::Visit {
            process_id: info.name.clone(),
            role: info.role.name().into(),
            team: info.team.name().into(),
            host: info.host,
            parent: visit.parent.map(name).unwrap_or_default(),
            queued_us: micros(visit.queued),
            total_us: micros(visit.total),
            part: visit.part.map(part),
        }
    };
    let missing = |missing: Missing| pb::Missing {
        process_id: name(missing.process),
        reason: match missing.reason {
            Reason::Unreachable => pb::missing::Reason::Unreachable,
            Reason::TimedOut => pb::missing::Reason::TimedOut,
            Reason::Busy => pb::missing::Reason::Busy,
            Reason::Visited => pb::missing::Reason::Visited,
        }
        .into(),
        part: missing.part.map(part),
    };
    let mut response = pb::ForwardResponse {
        visits: report.visits.into_iter().map(visit).collect(),
        missing: report.missing.into_iter().map(missing).collect(),
        detours: report.detours.into_iter().map(|it| detour(it, topology)).collect(),
        ..pb::ForwardResponse::default()
    };
    match operation {
        Operation::Process => response.result = report.text,
        Operation::WordCount => {
            let WordCount { lines, words, bytes } = report.count;
            response.result = format!("{lines} {words} {bytes}");
            response.word_count = Some(pb::WordCount { lines, words, bytes });
        }
        Operation::Digest => {
            if let Some(digest) = work::digest(total, &report.subtrees) {
                response.result = hex::encode(digest);
                response.digest = digest.to_vec().into();
            }
        }
    }
    response
}

#[cfg(test)]
mod tests {
    use overlay_protocol::{Part, Teams};
    use protocol::RequestId;

    use super::*;

    #[test]
    fn invalid_fields_are_named() {
        let topology = Topology::two_hosts();
        assert_eq!(hops(&vec!["A".into(); 10_000], &topology).unwrap_err().field, "hops");
        assert_eq!(hops(&["A".into(), "Q".into()], &topology).unwrap_err().field, "hops[1]");
        assert_eq!(operation(99).unwrap_err().field, "operation");
        assert_eq!(team(99).unwrap_err().field, "team");
    }

    #[test]
    fn messages_are_checked() {
        let request = |operation, offset, total, hop| {
            let part = Part { offset, total, bytes: "abc".into() };
            let teams = Teams::BOTH;
            let detour = true;
            let task = Task { operation, teams, detour, part, timeout: Duration::MAX };
            let mut message =
                Message::Request(Forwarded::new(RequestId(1), task, vec![NodeId(hop)]));
            let checked = check(&mut message, &Topology::two_hosts());
            let Message::Request(request) = message else { unreachable!() };
            assert_eq!(request.task.timeout, MAX_TIMEOUT);
            checked
        };
        assert_eq!(request(Operation::Digest, 1024, 1027, 6), Ok(()));
        for (operation, offset, total, hop, problem) in [
            (Operation::WordCount, u64::MAX, u64::MAX, 1, "its part is out of bounds"),
            (Operation::WordCount, 8, 10, 1, "its part is out of bounds"),
            (Operation::Digest, 1, 10, 1, "its part does not match a subtree of the hash"),
            (Operation::Process, 0, 3, 7, "it names an unknown process"),
        ] {
            assert_eq!(request(operation, offset, total, hop), Err(problem));
        }
        let response = |process| {
            let queued = Duration::ZERO;
            let total = Duration::ZERO;
            let visit = Visit { process, parent: None, queued, total, part: None };
            let outcome = Ok(Report { visits: vec![visit], ..Report::default() });
            check(
                &mut Message::Response { request_id: RequestId(1), outcome },
                &Topology::two_hosts(),
            )
        };
        assert_eq!(response(NodeId(6)), Ok(()));
        assert_eq!(response(NodeId(7)), Err("it names an unknown process"));
    }
}
