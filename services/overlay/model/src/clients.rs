//! Parses the requests that a script can send.
//!
//! | request | meaning |
//! |---|---|
//! | `process`, `process pink` | each process adds its name to a text |
//! | `count one two`, `count bytes=900` | counts the given words, or generated ones |
//! | `hash bytes=100000` | computes the digest of a generated text |
//! | … `team=pink detour=no timeout=500ms hops=B,E` | options for the three requests above |
//! | … `faulty=F`, `faulty=none`, `within=900ms` | who may be missing, and how long it may take |
//! | `cancel 1` | the client that sent the run's first request disconnects |
//! | `leave` | the process begins its graceful shutdown |
//! | `work 200ms` | the worker takes this long for each part from now on |

use std::sync::LazyLock;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use overlay_protocol::{Operation, Part, Task, Team, Teams};
use protocol::{NodeId, RequestId};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use simulator::Call;

use crate::node::{Job, Request};
use crate::{TOPOLOGY, name};

pub(crate) const BYTES_LIMIT: u64 = 4_000_000;
pub(crate) const TIME_LIMIT: Duration = Duration::from_secs(60);
/// Repeating a short text is much faster than generating a long one.
const REPETITIONS: u64 = 16;

/// Lines of words, a few of them very long. All generated payloads are slices of this text.
static TEXT: LazyLock<Part> = LazyLock::new(|| {
    let mut random = StdRng::seed_from_u64(0);
    let mut text = Vec::new();
    while (text.len() as u64) < BYTES_LIMIT / REPETITIONS {
        let longest: u32 = if random.random_bool(0.002) { 800 } else { 12 };
        let length = random.random_range(0..longest) as usize;
        text.resize(text.len() + length, random.random_range(b'a'..=b'z'));
        text.push(if random.random_bool(0.1) { b'\n' } else { b' ' });
    }
    Part::whole(text.repeat(REPETITIONS as usize).into())
});

/// Parses a request, using `timeout` unless the request sets its own.
pub(crate) fn parse(call: Call, words: &[&str], timeout: Duration) -> Result<Request> {
    let (options, words): (Vec<&str>, Vec<_>) = words.iter().partition(|word| word.contains('='));
    let (operation, teams, text) = match words[..] {
        ["process"] => (Operation::Process, Teams::BOTH, String::new()),
        ["process", team] => (Operation::Process, parse_team(team)?, String::new()),
        ["count", ..] => (Operation::WordCount, Teams::BOTH, words[1..].join(" ")),
        ["hash", ..] => (Operation::Digest, Teams::BOTH, words[1..].join(" ")),
        ["cancel", id] => return Ok(Request::Cancel(RequestId(id.parse()?))),
        ["leave"] => return Ok(Request::Leave),
        ["work", time] => return Ok(Request::SetWorkTime(parse_time(time)?)),
        _ => bail!("unknown request: expected 'count WORDS', 'process' or 'process TEAM'"),
    };
    let part = Part::whole(text.into());
    let task = Task { operation, teams, detour: true, part, timeout };
    let mut job = Job { task, hops: Vec::new(), faulty: None, within: None };
    options.into_iter().try_for_each(|option| set_option(&mut job, option))?;
    let is_served = job.task.teams.iter().any(|team| TOPOLOGY.serves(call.node, team));
    ensure!(is_served, "{} does not serve this team", name(call.node));
    Ok(Request::Forward(call.id, job))
}

fn set_option(Job { task, hops, faulty, within }: &mut Job, option: &str) -> Result<()> {
    match option.split_once('=') {
        Some(("team", team)) => task.teams = parse_team(team)?,
        Some(("detour", "no")) => task.detour = false,
        Some(("timeout", time)) => task.timeout = parse_time(time)?,
        Some(("hops", names)) => *hops = parse_processes(names)?,
        Some(("faulty", "none")) => *faulty = Some(Vec::new()),
        Some(("faulty", names)) => *faulty = Some(parse_processes(names)?),
        Some(("within", time)) => *within = Some(parse_time(time)?),
        Some(("bytes", bytes)) => {
            let bytes = bytes.parse::<u64>().ok().filter(|bytes| *bytes <= BYTES_LIMIT);
            let bytes = bytes.with_context(|| format!("bytes must be 0 to {BYTES_LIMIT}"))?;
            // The offset depends on the length, so that payloads of different lengths differ.
            let start = bytes * 97 % (BYTES_LIMIT - bytes + 1);
            task.part = Part::whole(TEXT.bytes.slice(start as usize..(start + bytes) as usize));
        }
        _ => bail!("unknown option: try bytes=9, team=pink, detour=no, timeout=5ms or hops=B,E"),
    }
    Ok(())
}

fn parse_processes(names: &str) -> Result<Vec<NodeId>> {
    let process = |name| TOPOLOGY.named(name).context("processes are letters from A to F");
    names.split(',').map(process).collect()
}

fn parse_team(word: &str) -> Result<Teams> {
    let team = Team::ALL.into_iter().find(|team| team.name() == word);
    Ok(team.context("unknown team: expected 'green' or 'pink'")?.into())
}

fn parse_time(word: &str) -> Result<Duration> {
    let number = |unit| word.strip_suffix(unit)?.parse().ok();
    let time = number("ms").map(Duration::from_millis).or(number("us").map(Duration::from_micros));
    time.filter(|time| *time <= TIME_LIMIT)
        .context("expected a time such as 250us or 500ms, up to 60000ms")
}
