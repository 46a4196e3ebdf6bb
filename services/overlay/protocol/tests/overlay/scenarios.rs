//! The additional commands of the overlay's scripts: clients send and cancel requests, and workers
//! process them. The traces hide heartbeats and timers, and show each message only when it is sent.
//!
//! | command | effect |
//! |---|---|
//! | `request A forward 1` | a client sends a request with the id 1 |
//! | … `operation=words text="one two"` | or `digest length=65536` |
//! | … `teams=pink detour=no timeout=500ms hops=B,E` | options of the request |
//! | `request A cancel 1` | the client cancels the request |
//! | `request E leave` | E starts its graceful shutdown |
//! | `slow F`, `finish F` | F works until `finish` instead of 5 ms |
//! | `verbose` | shows the hidden lines from now on |
//!
//! Processes are A to F. Their request ids are numbered in order of appearance: `#q1`.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;

use goldenscript::ArgumentConsumer;
use overlay_protocol::{
    Config, Notification, Operation, Overlay, Part, Request, Task, Team, Topology, WorkResult,
};
use protocol::{NodeId, RequestId, Trace};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use simulator::golden::Scenario;
use simulator::{Simulator, Step};

use crate::ms;
use crate::requests::work;

type Outcome<T> = Result<T, Box<dyn Error>>;

/// A scenario with these limits for active and queued requests.
#[derive(Default)]
pub(crate) struct OverlayScenario<const ACTIVE: usize, const QUEUE: usize> {
    slow: BTreeSet<NodeId>,
    unfinished: BTreeMap<NodeId, Vec<(RequestId, WorkResult)>>,
    is_verbose: bool,
    /// The request ids of the processes, in order of appearance.
    request_ids: Vec<String>,
}

impl<const ACTIVE: usize, const QUEUE: usize> Scenario for OverlayScenario<ACTIVE, QUEUE> {
    type Protocol = Overlay;

    fn create(me: NodeId, _: Vec<std::convert::Infallible>, seed: u64) -> Overlay {
        let heartbeat = ms(500);
        let failure_timeout = ms(2_000);
        let active_limit = ACTIVE;
        let queue_limit = QUEUE;
        let config = Config { me, active_limit, queue_limit, heartbeat, failure_timeout };
        Overlay::new(config, Topology::two_hosts(), &mut StdRng::seed_from_u64(seed))
    }

    fn find_node(name: &str) -> Option<NodeId> {
        Topology::two_hosts().named(name)
    }

    fn request(&mut self, arguments: &mut ArgumentConsumer<'_>) -> Outcome<Request> {
        let verb = arguments.next_pos();
        if verb == Some("leave") {
            return Ok(Request::Leave);
        }
        let request_id = RequestId(arguments.next_pos().ok_or("expected a request id")?.parse()?);
        match verb {
            Some("forward") => {
                let hops = arguments.take_key("hops").unwrap_or_default();
                let hops = hops.split_terminator(',').map(process).collect::<Outcome<_>>()?;
                Ok(Request::Forward(request_id, task(arguments)?, hops))
            }
            Some("cancel") => Ok(Request::Cancel(request_id)),
            verb => Err(format!("unknown request {verb:?}").into()),
        }
    }

    fn command(
        &mut self,
        simulator: &mut Simulator<Overlay>,
        name: &str,
        arguments: &mut ArgumentConsumer<'_>,
    ) -> Outcome<bool> {
        match name {
            "verbose" => self.is_verbose = true,
            "slow" => {
                self.slow.insert(process(arguments.next_pos().ok_or("expected a process")?)?);
            }
            "finish" => {
                let node = process(arguments.next_pos().ok_or("expected a process")?)?;
                self.slow.remove(&node);
                for (request_id, result) in self.unfinished.remove(&node).unwrap_or_default() {
                    simulator.request(node, Request::WorkDone(request_id, result));
                }
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn on_step(&mut self, simulator: &mut Simulator<Overlay>, step: Step<Overlay>) {
        for notification in step.notifications {
            let Notification::Work(request_id, operation, part) = notification else { continue };
            let result = work(operation, &part);
            if self.slow.contains(&step.node) {
                self.unfinished.entry(step.node).or_default().push((request_id, result));
            } else {
                let done = Request::WorkDone(request_id, result);
                simulator.request_at(step.now + ms(5), step.node, done);
            }
        }
    }

    fn format_trace(&mut self, trace: String) -> String {
        let hidden = [" Heartbeat", "> arm ", "> disarm ", "< start", "< from "];
        let all = self.is_verbose;
        let shown = |line: &&str| all || !hidden.iter().any(|word| line.contains(word));
        let lines = trace.lines().filter(shown);
        let lines: Vec<_> = lines.map(str::to_owned).collect();
        lines.iter().map(|line| self.rename(line) + "\n").collect()
    }
}

impl<const ACTIVE: usize, const QUEUE: usize> OverlayScenario<ACTIVE, QUEUE> {
    /// Replaces node ids and request ids by readable names.
    fn rename(&mut self, line: &str) -> String {
        let mut renamed = String::new();
        let mut rest = line;
        while let Some(at) = rest.find(['n', '#']) {
            let is_inside_word =
                rest[..at].ends_with(|before: char| before.is_ascii_alphanumeric());
            renamed.push_str(&rest[..at]);
            let digits = rest[at + 1..].find(|after: char| !after.is_ascii_digit());
            let (word, after) = rest[at..].split_at(digits.map_or(rest.len() - at, |end| end + 1));
            let number = word.strip_prefix('n').and_then(|number| number.parse().ok());
            match number.filter(|_| !is_inside_word).map(NodeId) {
                Some(node) => renamed.push_str(&Topology::two_hosts().process(node).name),
                None if word.starts_with('#') && word.len() > 6 => {
                    renamed.push_str(&self.name(word))
                }
                None => renamed.push_str(word),
            }
            rest = after;
        }
        renamed + rest
    }

    fn name(&mut self, request_id: &str) -> String {
        let known = self.request_ids.iter().position(|known| known == request_id);
        let index = known.unwrap_or_else(|| {
            self.request_ids.push(request_id.into());
            self.request_ids.len() - 1
        });
        format!("#q{}", index + 1)
    }
}

fn process(name: &str) -> Outcome<NodeId> {
    let node = Topology::two_hosts().named(name);
    Ok(node.ok_or_else(|| format!("unknown process {name}"))?)
}

fn task(arguments: &mut ArgumentConsumer<'_>) -> Outcome<Task> {
    let operation = match arguments.take_key("operation").unwrap_or("process") {
        "process" => Operation::Process,
        "words" => Operation::WordCount,
        "digest" => Operation::Digest,
        name => return Err(format!("unknown operation {name}").into()),
    };
    let teams = match arguments.take_key("teams").unwrap_or("green,pink") {
        "green,pink" => Team::ALL.into_iter().collect(),
        "green" => Team::Green.into(),
        "pink" => Team::Pink.into(),
        name => return Err(format!("unknown team {name}").into()),
    };
    let length = arguments.take_key("length").map_or(Ok(0), str::parse)?;
    let bytes = arguments.take_key("text").map_or(vec![0; length], |text| text.as_bytes().to_vec());
    let timeout = arguments.take_key("timeout").unwrap_or("1000ms");
    let timeout = timeout.strip_suffix("ms").ok_or("a timeout is in ms")?.parse()?;
    Ok(Task {
        operation,
        teams,
        detour: arguments.take_key("detour") != Some("no"),
        part: Part::whole(bytes.into()),
        timeout: ms(timeout),
        trace: Trace::default(),
    })
}
