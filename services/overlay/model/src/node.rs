//! A simulated process, which drives the real [`Overlay`] and performs the work that it asks for.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt::{self, Debug};
use std::time::Duration;

use overlay_protocol::{
    self as overlay, Config, Forwarded, Message, Notification, Operation, Overlay, Part, Range,
    Report, SubtreeHash, Task, Topology, View, WordCount, WorkResult,
};
use protocol::{Effect, Input, LinkReport, NodeId, Outbox, Protocol, RequestId};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

#[derive(Debug)]
pub enum Request {
    Forward(RequestId, Job),
    Cancel(RequestId),
    Leave,
    /// Sets how long each part takes from now on.
    SetWorkTime(Duration),
}

/// A client's task, and the processes that it claims to have visited.
#[derive(Clone, Debug)]
pub struct Job {
    pub(crate) task: Task,
    pub(crate) hops: Vec<NodeId>,
    /// The only processes that have a fault, if the script says so. No others may be missing.
    pub(crate) faulty: Option<Vec<NodeId>>,
    /// How soon the script expects the response.
    pub(crate) within: Option<Duration>,
}

impl Job {
    /// A part of the payload. It is empty if the range is outside the payload.
    pub(crate) fn bytes(&self, Range { offset, length }: Range) -> &[u8] {
        self.task.part.bytes.get(offset as usize..(offset + length) as usize).unwrap_or_default()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    Heartbeat,
    Expire(RequestId),
    /// The work on a part is done.
    Work(RequestId),
}

/// Shows only an id's last digits, because each process starts its ids at a random number.
impl Debug for Timer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Heartbeat => f.write_str("Heartbeat"),
            Self::Expire(id) => write!(f, "Expire-{}", id.0 % 10_000),
            Self::Work(id) => write!(f, "Work-{}", id.0 % 10_000),
        }
    }
}

impl From<overlay::Timer> for Timer {
    fn from(timer: overlay::Timer) -> Self {
        match timer {
            overlay::Timer::Heartbeat => Self::Heartbeat,
            overlay::Timer::Expire(id) => Self::Expire(id),
        }
    }
}

/// The time that a worker needs for a part.
#[derive(Clone, Copy, Debug)]
pub(crate) enum WorkTime {
    Fixed(Duration),
    /// Most parts are fast, some take up to a second, and a few outlast every deadline.
    Random,
}

#[derive(Debug)]
pub struct Node {
    overlay: Overlay,
    random: StdRng,
    work_time: WorkTime,
    /// The parts in progress. Work continues even if the request is cancelled or expires.
    parts: BTreeMap<RequestId, (Operation, Part)>,
    /// The time of the last step, on the node's own clock.
    pub(crate) now: Duration,
    pub(crate) is_leaving: bool,
    /// The jobs whose clients are waiting for a response, with their arrival times.
    pub(crate) jobs: BTreeMap<RequestId, (Job, Duration)>,
    /// The subrequests that have no response yet, and their receivers.
    pub(crate) subrequests: BTreeMap<RequestId, NodeId>,
    /// The last job that has completed, with the time and the result.
    pub(crate) completed: Option<(Job, Duration, Report)>,
}

impl Node {
    pub(crate) fn new(config: Config, topology: Topology, work_time: WorkTime, seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        Self {
            overlay: Overlay::new(config, topology, &mut random),
            random,
            work_time,
            parts: BTreeMap::new(),
            now: Duration::ZERO,
            is_leaving: false,
            jobs: BTreeMap::new(),
            subrequests: BTreeMap::new(),
            completed: None,
        }
    }

    /// Returns the input to pass to the protocol, if there is one.
    fn translate(&mut self, input: Input<Self>) -> Option<Input<Overlay>> {
        Some(match input {
            Input::Start => Input::Start,
            Input::Message(from, message) => {
                if let Message::Response { request_id, .. } = &message {
                    self.subrequests.remove(request_id);
                }
                Input::Message(from, message)
            }
            Input::Unreachable(peer) => Input::Unreachable(peer),
            Input::Synced(count) => Input::Synced(count),
            Input::Transferring(peer) => Input::Transferring(peer),
            Input::Timeout(Timer::Heartbeat) => Input::Timeout(overlay::Timer::Heartbeat),
            Input::Timeout(Timer::Expire(id)) => Input::Timeout(overlay::Timer::Expire(id)),
            Input::Timeout(Timer::Work(id)) => {
                let (operation, part) = self.parts.remove(&id)?;
                Input::Request(overlay::Request::WorkDone(id, work(operation, &part)))
            }
            Input::Request(Request::Forward(id, job)) => {
                self.jobs.insert(id, (job.clone(), self.now));
                Input::Request(overlay::Request::Forward(id, job.task, job.hops))
            }
            Input::Request(Request::Cancel(id)) => {
                self.jobs.remove(&id);
                Input::Request(overlay::Request::Cancel(id))
            }
            Input::Request(Request::Leave) => {
                self.is_leaving = true;
                Input::Request(overlay::Request::Leave)
            }
            Input::Request(Request::SetWorkTime(time)) => {
                self.work_time = WorkTime::Fixed(time);
                return None;
            }
        })
    }

    fn perform(&mut self, effect: Effect<Overlay>, out: &mut Outbox<Self>) {
        match effect {
            Effect::Arm(timer, after) => out.arm(timer.into(), after),
            Effect::Disarm(timer) => out.disarm(timer.into()),
            Effect::Send(to, message) => {
                match message {
                    Message::Request(Forwarded { id, .. })
                    | Message::Piece { request_id: id, .. } => self.subrequests.insert(id, to),
                    Message::Cancel(request_id) => self.subrequests.remove(&request_id),
                    Message::Response { .. }
                    | Message::Heartbeat { .. }
                    | Message::Leaving
                    | Message::PieceReceived { .. } => None,
                };
                out.send(to, message);
            }
            Effect::Notify(notification) => {
                match &notification {
                    Notification::Work(id, operation, part) => {
                        self.parts.insert(*id, (*operation, part.clone()));
                        out.arm(Timer::Work(*id), self.draw_work_time());
                    }
                    Notification::Completed(id, report) => {
                        let job = self.jobs.remove(id);
                        self.completed = job.map(|(job, _)| (job, self.now, report.clone()));
                    }
                    Notification::Rejected(id, _) | Notification::Expired(id) => {
                        self.jobs.remove(id);
                    }
                    Notification::Routed(..)
                    | Notification::Listed(..)
                    | Notification::Event(_) => (),
                }
                out.notify(notification);
            }
        }
    }

    fn draw_work_time(&mut self) -> Duration {
        let range_ms = match (self.work_time, self.random.random_range(0..20)) {
            (WorkTime::Fixed(time), _) => return time,
            (WorkTime::Random, 0) => return Duration::from_secs(3_600),
            (WorkTime::Random, 1..=4) => 0..1_000,
            (WorkTime::Random, _) => 0..50,
        };
        Duration::from_millis(self.random.random_range(range_ms))
    }
}

impl Protocol for Node {
    type Message = Message;
    type Timer = Timer;
    type Request = Request;
    type Notification = Notification;
    type Record = Infallible;
    type View = View;

    const USES_HINTS: bool = true;

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        self.now = now;
        let Some(input) = self.translate(input) else { return };
        let mut effects = Outbox::default();
        self.overlay.step(now, input, &mut effects);
        effects.drain().for_each(|effect| self.perform(effect, out));
    }

    fn on_resume(&mut self, duration: Duration) {
        self.overlay.on_resume(duration);
    }

    fn set_links(&mut self, report: &LinkReport) {
        self.overlay.set_links(report);
    }

    fn view(&self) -> View {
        self.overlay.view()
    }
}

fn work(operation: Operation, part: &Part) -> WorkResult {
    match operation {
        Operation::WordCount => WorkResult::Count(count(&part.bytes)),
        Operation::Process | Operation::Digest => {
            WorkResult::Subtrees(subtrees(part.offset, &part.bytes))
        }
    }
}

/// Counts like `wc`.
pub(crate) fn count(bytes: &[u8]) -> WordCount {
    let lines = bytes.iter().filter(|byte| **byte == b'\n').count() as u64;
    let words = bytes.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    WordCount { lines, words: words.count() as u64, bytes: bytes.len() as u64 }
}

/// A cheap stand-in for BLAKE3 subtrees: one value for each half of a part.
pub(crate) fn subtrees(offset: u64, bytes: &[u8]) -> Vec<SubtreeHash> {
    let (left, right) = bytes.split_at(bytes.len() / 2);
    let subtree = |(offset, bytes): (u64, &[u8])| SubtreeHash {
        range: Range { offset, length: bytes.len() as u64 },
        value: [bytes.iter().fold(0, |sum, byte| sum ^ byte); 32],
    };
    [(offset, left), (offset + left.len() as u64, right)].map(subtree).into()
}
